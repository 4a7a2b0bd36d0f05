"""What `Ring.analyze` predicts is what real nodes do."""

import hashlib

import pandas as pd
import pytest
from click.testing import CliRunner
from processes import PATIENCE_S, wait_until

import dkv
from dkv import Member, cli
from dkv._views.display import keys_of

ITEMS = {f"{{tag}}:{i}": bytes(i) for i in range(300)}
ZONED = [Member(f"n{i}", zone="abc"[i % 3], weight=1 + i // 4) for i in range(1, 5)]


def copies(client):
    """Asks each node which of the keys its store has."""
    nodes = dict.fromkeys(client.status(), 0)
    return {
        (key, node)
        for key in ITEMS
        for node, answer in client._activity(key.encode(), nodes, PATIENCE_S).items()
        if answer["held_hlc"]
    }


def holds(client, report):
    held = {node: one and keys_of(one) for node, one in client.status().items()}
    return held == {one.node: one.keys for one in report.nodes}


@pytest.mark.parametrize(
    ("nodes", "teams"),
    [
        (4, False),
        pytest.param(4, True, marks=pytest.mark.slow),
        pytest.param(ZONED, False, marks=pytest.mark.release),
    ],
)
def test_exactly_the_predicted_copies_move(nodes, teams):
    with dkv.Cluster(nodes, teams=teams) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        client.put_many(ITEMS)
        assert holds(client, dkv.Ring(nodes, teams=teams).analyze(ITEMS))

        def check(change, **edits):
            report, before = cluster.ring.analyze(ITEMS), copies(client)
            move = report.what_if(**edits)
            change()
            wait_until(lambda: holds(client, report.on(move.ring)), "the old copies are gone")
            after = copies(client)
            assert after - before == {(one.key, one.target) for one in move.keys} != set()
            assert before - after == {(one.key, one.source) for one in move.keys}

        check(cluster.add, add=1)
        if teams or nodes is ZONED:
            check(lambda: cluster.remove("n2"), remove="n2")
            check(lambda: cluster.resize(6), add=2)
            check(lambda: cluster.replace("n1", "x"), replace={"n1": "x"})


@pytest.mark.slow
def test_exactly_the_predicted_keys_lose_their_majority():
    with dkv.Cluster(5) as cluster, cluster.client(timeout=PATIENCE_S, database=3) as client:
        client.put_many(ITEMS)
        worst = dkv.Ring(5).analyze(ITEMS, database=3).outage()
        for node in worst.down:
            cluster.kill(node)
        found = zip(ITEMS, client.get_many(ITEMS, read="quorum", errors="return"), strict=True)
        failed = {key for key, value in found if isinstance(value, dkv.Error)}
        assert failed == {one.key for one in worst.keys if one.loses == "their majority"} != set()


@pytest.mark.slow
def test_a_cluster_its_exports_and_its_backup_give_the_same_report(tmp_path):
    def tables(usage):
        nodes = [(one.node, one.keys, one.size, one.share) for one in usage.nodes]
        return nodes, *map(list, (usage.prefixes, usage.types, usage.sectors, usage.largest))

    def run(words):
        done = CliRunner().invoke(
            cli.main, f"{words} --connect {cluster.address('n1')} --timeout 60"
        )
        assert done.exit_code == 0, done.output
        return done.output

    with dkv.Cluster(4, 2) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        client.put_many(ITEMS)
        client.put(b"\xff\n", "binary", ttl=3600)
        client.command("HSET", "hash", "a", "x" * 900)
        client.command("ZADD", "zset", 1, "x" * 800)
        with cluster.client(timeout=PATIENCE_S, database=3) as other:
            other.put("hash", "elsewhere")
            assert tables(cluster.ring.analyze(other)) == tables(other.usage())
        ring, first = cluster.ring, tables(client.usage())
        for listing in client.sizes(), pd.DataFrame(client.sizes()):
            assert tables(ring.analyze(listing)) == first
        live = ring.analyze(cluster)
        assert live.keys == 304 and run("ring --stored") == f"{live}\n"
        paths = [tmp_path / name for name in ("keys.dkv", "keys.csv", "keys.jsonl", "archive")]
        for path, form in zip(paths, ("", "--csv", "--json"), strict=False):
            run(f"export {path} {form}")
        assert paths[1].read_text().startswith("key,value")
        dkv.backup.run(client, paths[3], once=True)
    for path in paths:
        assert tables(ring.analyze(path)) == tables(live) and list(ring.analyze(path)) == list(live)
        assert tables(ring.analyze(path, database=0)) == first
    with dkv.backup.open(paths[3]) as moment:
        assert tables(ring.analyze(moment)) == first


@pytest.mark.slow
def test_an_idle_client_and_its_mapping_report_what_the_nodes_hold():
    with dkv.Cluster(3, 2) as cluster, cluster.client(timeout=PATIENCE_S, database=3) as client:
        client.put_many(ITEMS)
        cluster.add()
        expected = list(cluster.ring.analyze(ITEMS, database=3))
        assert list(client.ring.analyze(client)) == expected
        client.put("other", "key")
        assert list(client.ring.analyze(client.mapping("{tag}:", codec="json"))) == expected
        assert dkv.Ring(7).analyze(client).ring == dkv.Ring(7)


@pytest.mark.slow
def test_a_user_gets_the_databases_that_it_may_list():
    hashed = CliRunner().invoke(cli.main, "password", input="secret").stdout.strip()
    web = {"password": hashed, "read": [""], "write": [""], "databases": [0, 2]}
    with dkv.Cluster(1, tls=True, users={"web": web}) as cluster:
        for database in range(3):
            with cluster.client(timeout=PATIENCE_S, database=database) as client:
                client.put("key", "value")
        url, ca = (
            f"dkv://web:secret@{cluster.address('n1')}",
            cluster.directory / "tls/authority.pem",
        )
        with dkv.connect(url, tls=ca, timeout=PATIENCE_S) as client:
            report = client.ring.analyze(client)
            assert report.keys == 2 and "Database 1 was left out" in str(report)
            with pytest.raises(dkv.PermissionDeniedError):
                client.ring.analyze(client, database=1)


def name(i):
    return hashlib.sha1(b"%d" % i).hexdigest()


def collections(command, item):
    def fill(client):
        words = [word for i in range(2000) for word in item(i)]
        for key in range(60):
            client.command(command, f"key:{key}", *words)

    return fill


FILLS = {
    "tiny": lambda client: client.put_many({f"user:{i}": "1" for i in range(100_000)}),
    "sessions": lambda client: client.put_many(
        {name(i): bytes(200) for i in range(40_000)}, ttl=900
    ),
    "files": lambda client: client.put_many({name(i): bytes(i) for i in range(6000)}),
    "long": lambda client: [client.command("SET", name(i), bytes(4 << 20)) for i in range(12)],
    "lists": collections("RPUSH", lambda i: [bytes(300)]),
    "hashes": collections("HSET", lambda i: [name(i), bytes(60)]),
    "sets": collections("SADD", lambda i: [name(i) * 2]),
    "sorted sets": collections("ZADD", lambda i: [i, name(i)]),
}


@pytest.mark.slow
@pytest.mark.parametrize(
    "fill",
    [
        pytest.param(fill, id=name, marks=[pytest.mark.release] * (name not in ("files", "hashes")))
        for name, fill in FILLS.items()
    ],
)
def test_disk_and_index_are_within_15_percent(fill, tmp_path):
    with dkv.Cluster(3, 2) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        fill(client)
        CliRunner().invoke(
            cli.main, f"export {tmp_path}/keys --connect {cluster.address('n1')} --timeout 60"
        )
        status = client.status()
        for source in client, tmp_path / "keys":
            for one in cluster.ring.analyze(source).nodes:
                disk = sum(
                    file.stat().st_size for file in (cluster.directory / one.node).rglob("*")
                )
                assert one.disk == pytest.approx(disk, rel=0.15)
                assert one.index == pytest.approx(status[one.node].index_used_bytes, rel=0.15)
