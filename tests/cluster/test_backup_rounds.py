"""The rounds of continuous backups on real nodes, with an archive in memory."""

import contextlib
import itertools
import struct

import pytest
import redis
from processes import wait_until

import dkv
from dkv import _core
from dkv._backup import rounds, saved
from dkv._backup.rounds import Ledger, Outcome
from dkv._client.encoding import Type
from dkv._transfer import _exporting, _large, _parts
from dkv._transfer._exports import DamagedError, Record

SHARES, SUMS, VERSIONS, RECORDS, RESOLVE, PAGES = range(6, 12)
WHOLE_RING = struct.pack("<QQ", 0, 2**64 - 1)


def content_of(records):
    found = {}
    for record in records:
        value = record.value
        if record.parts:
            value = [item for part in record.parts for item in _parts.items_in(record.type, part)]
            value = sorted(value) if record.type in (Type.HASH, Type.SET) else value
        found[record.database, record.key] = value, record.type, record.expires_ms
    return found


def exported(cluster):
    with contextlib.ExitStack() as stack:
        export = _exporting.Export(
            lambda number: stack.enter_context(cluster.client(database=number or 0)),
            None,
            lambda error: None,  # nobody writes, so it needs no snapshot
        )
        stack.callback(export.close)
        export.begin(lambda: None)
        return content_of(export.records(b"", lambda *_: None))


class Backup:
    def __init__(self, client):
        self.client, self.ledger, self.batches = client, Ledger(), []

    def run(self, seconds=60, **options):
        return rounds.run_round(self.client, self.ledger, self.batches.append, seconds, **options)

    def catch_up(self):
        """Returns the bytes that it has added."""
        before = len(self.batches)
        wait_until(lambda: self.run().time_ms, "no round is a moment")
        return sum(len(part) for batch in self.batches[before:] for part in batch[:-1])

    def pages(self):
        return dict(saved.pages_in(b"".join(batch.pages for batch in self.batches)))

    def records(self, ledger=None):
        ledger, seen = self.ledger if ledger is None else ledger, Ledger()
        chosen = ledger.select(b"".join(batch.records for batch in self.batches) * 2, seen)
        assert seen.sum() == ledger.sum()
        records = list(saved.records_in(chosen))
        assert len(records) == len(ledger)
        return records

    def content(self):
        page_of = self.pages().get
        return content_of(saved.completed(record, page_of) for record in self.records())


@pytest.fixture
def cluster():
    with dkv.Cluster(3, faults=True) as running:
        yield running


@pytest.fixture
def backup(cluster):
    with cluster.client(write="quorum", timeout=60) as client:
        yield Backup(client)


def ask(snapshot, action, question, size=0, database=0):
    request = (action, snapshot._handle, database, question, size, 0, True, 30_000)
    (answer,) = snapshot._client._native.snapshot(("n1",), *request)
    if isinstance(answer, dkv.Error):
        raise answer
    return answer[4]


@pytest.mark.slow
def test_a_moment_equals_an_export_for_every_type_and_size(cluster, backup):
    host, port = cluster.plain_address("n1").rsplit(":", 1)
    with redis.Redis(host, int(port), db=3, socket_timeout=60) as server:
        for n in (2, 100, 2500):
            names = [b"%d" % i + b"x" * 500 for i in range(n)]
            server.rpush(f"list{n}", *names)
            server.sadd(f"set{n}", *names)
            server.hset(f"hash{n}", mapping=dict.fromkeys(names, "v"))
            server.zadd(f"zset{n}", dict(zip(names, itertools.count())))
        for i in range(60):
            server.xadd("stream", {"n": "x" * 100 * i})
        server.xgroup_create("stream", "group", "0")
        server.xreadgroup("group", "ada", {"stream": ">"}, count=50)
        server.xgroup_create("empty", "group", mkstream=True)
        server.set("long", bytes(range(256)) * 40_000, ex=1000)
        server.hset("hash100", "long", b"y" * 2_000_000)
        backup.client.put_many({f"wide{i}": bytes(1 << 20) for i in range(9)} | {"k" * 16384: ""})
        backup.catch_up()
        assert backup.content() == exported(cluster)
        assert max(sum(map(len, batch[:-1])) for batch in backup.batches) < 8 << 20
        assert backup.catch_up() == 0
        server.lpop("list2500", 5)
        server.zadd("zset2500", {"new": 7})
        server.delete("set100", "long")
        assert 0 < backup.catch_up() < 20_000
        assert backup.content() == exported(cluster)


def test_a_comparison_finds_missing_changed_and_surplus_keys(backup):
    client = backup.client
    client.put_many({f"k{i}": i for i in range(500)})
    backup.catch_up()
    before = backup.ledger.sum()
    client.delete("k1")
    client.put_many({"k2": "other", "new": "value"})
    client.put_many({"k3": "", "brief": ""}, ttl=0.001)
    wait_until(lambda: not client.exists("k3") and not client.exists("brief"), "no expiry")
    found = rounds.compare(client, backup.ledger)
    assert {record.key for record in backup.records(found.missing)} == {b"k1", b"k3"}
    assert [record[:2] for record in backup.records(found.changed)] == [(b"k2", b"2")]
    assert list(found.surplus()) == [(0, b"new")]
    assert backup.ledger.sum() == before
    assert backup.ledger.entry(b"k1", 0) in b"".join(batch.entries for batch in backup.batches)
    assert backup.ledger.entry(b"k1", 1) is None


@pytest.mark.slow
def test_rounds_that_end_early_add_up_to_a_moment(cluster, backup):
    backup.client.put_many({f"k{i}": i for i in range(10_000)})
    backup.client.list("list").extend(["x" * 600] * 2000)
    assert backup.run(seconds=0).time_ms is None

    def save_one_batch():
        before = len(backup.batches)
        backup.ledger = Ledger()
        for batch in backup.batches:
            backup.ledger.apply(batch.entries, batch.page_ids)
        backup.content()  # each root has its pages
        return backup.run(stop=lambda: len(backup.batches) > before).time_ms

    wait_until(save_one_batch, "no round is a moment")
    assert len(backup.batches) > 3 and backup.content() == exported(cluster)


@pytest.mark.slow
def test_a_few_keys_are_found_among_many_tombstones(backup):
    backup.client.delete_many(f"k{i}" for i in range(20_000))
    backup.client.put("alive", "1")
    with backup.client.snapshot() as snapshot:
        assert len(ask(snapshot, VERSIONS, WHOLE_RING)) == 4 + 1
    backup.catch_up()
    assert list(backup.content()) == [(0, b"alive")]


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["kill", "pause", "slow_disk", "slow_link"])
def test_one_failing_node_stops_neither_this_round_nor_the_next(cluster, backup, fault):
    faults = {
        "slow_disk": lambda node: cluster.slow_disk(node, latency=2),
        "slow_link": lambda node: [
            cluster.slow_link(node, peer, latency=0.5) for peer in ("n2", "n3")
        ],
    }
    backup.client.put_many({f"k{i}": "old" for i in range(8000)}, write="all")

    def take_with_all_nodes():
        with backup.client.snapshot() as snapshot:
            if snapshot._handle[-1] != 0b111:
                return False
            one = rounds._Round(snapshot, backup.ledger, only_compares=False)
            one._carry(*one.core.next(), lambda: False)
            if one._failures:
                return False
            (faults.get(fault) or getattr(cluster, fault))("n1")
            assert one.run(backup.batches.append, 60, lambda: False).time_ms
            return True

    wait_until(take_with_all_nodes, "a node is never a witness")
    assert len(backup.content()) == 8000
    backup.client.put("k1", "new")
    backup.catch_up()
    assert backup.content()[0, b"k1"][0] == b"new"
    cluster.kill("n2")
    if fault != "kill":
        cluster.kill("n1")
    outcome = backup.run()
    assert outcome.time_ms is None and "majority" in str(outcome.error)


@pytest.mark.slow
def test_a_round_that_a_change_interrupts_reports_no_outage(cluster, backup):
    backup.client.put("key", "value", write="all")
    with backup.client.snapshot() as snapshot:
        one = rounds._Round(snapshot, backup.ledger, only_compares=False)
        cluster.resize(4)
        outcome = one.run(backup.batches.append, 60, lambda: False)
    assert outcome.time_ms is None and "normal while nodes join" in str(outcome.error)


@pytest.mark.slow
def test_a_join_and_a_removal_make_a_backup_save_nothing_again(cluster, backup):
    backup.client.put_many({f"k{i}": i for i in range(2000)}, write="all")
    backup.catch_up()
    cluster.resize(5)
    assert backup.catch_up() == 0
    cluster.remove("n1")
    assert backup.catch_up() == 0
    backup.client.delete_many(f"k{i}" for i in range(0, 2000, 7))
    backup.catch_up()
    assert backup.content() == exported(cluster)


@pytest.mark.slow
def test_with_tls_only_an_admin_who_may_read_all_keys_gets_answers():
    full = {"password": "secret", "admin": True, "read": [""], "databases": "all"}
    lesser = {"reader": {"admin": False}, "narrow": {"read": ["k"]}, "local": {"databases": [0]}}
    users = {"backup": full} | {name: full | less for name, less in lesser.items()}
    with dkv.Cluster(3, tls=True, users=users) as cluster:
        with cluster.client(timeout=60) as client:
            client.put("key", bytes(1 << 20))
        with cluster.client(user="backup", password="secret") as client:
            backup = Backup(client)
            backup.catch_up()
            assert list(backup.content()) == [(0, b"key")]
        for name in lesser:
            with cluster.client(user=name, password="secret", timeout=60) as client:
                with pytest.raises(dkv.PermissionDeniedError, match=f"{name} may not"):
                    Backup(client).catch_up()
                with client.snapshot() as snapshot:
                    for action in range(SHARES, PAGES + 1):
                        with pytest.raises(dkv.PermissionDeniedError):
                            ask(snapshot, action, b"k" * 16)


def test_nodes_refuse_malformed_questions_and_bound_their_answers(client3):
    keys = [f"bounded:{i}" for i in range(3)]
    client3.put_many(dict.fromkeys(keys, bytes(600_000)))
    hashes = b"".join(struct.pack("<QQ", *h) for h in sorted(_core.key_hash(k, 0) for k in keys))
    with client3.snapshot() as snapshot:
        client3.delete_many(keys)
        for action in range(SUMS, PAGES + 1):
            for question in (b"", bytes(17), bytes(16 * 2049), WHOLE_RING * 2):
                with pytest.raises(dkv.InvalidArgumentError, match="a backup's question must"):
                    ask(snapshot, action, question)
        with pytest.raises(dkv.InvalidArgumentError, match="must name none"):
            ask(snapshot, RESOLVE, hashes, database=16)
        for action in (RECORDS, RESOLVE) if snapshot._handle[-1] & 1 else (RESOLVE,):
            assert 600_000 < len(ask(snapshot, action, hashes, size=2**40)) < 601_000


def test_damaged_and_unfinished_trees_are_reported(backup):
    backup.client.list("list").extend(["x" * 100] * 100)
    backup.client.command("DKV.LOAD", "half", "12345678", 0, "BEGIN", 4)
    backup.catch_up()
    half, whole = sorted(backup.records())
    assert whole == Record(*whole[:6]) and {whole.version} == {dkv.Version(*whole.version)}
    pages = backup.pages()
    with pytest.raises(_large.UnfinishedError):
        saved.completed(half, pages.get)
    name, page = next(iter(pages.items()))
    for wrong in (None, page[:-1], b"\xff" * len(page)):
        with pytest.raises(DamagedError, match="list"):
            saved.completed(whole, (pages | {name: wrong}).get)
    batch = rounds.Batch(*map(b"".join, zip(*(one[:-1] for one in backup.batches), strict=True)))
    for read in (
        lambda: Ledger().apply(batch.entries[:-1]),
        lambda: Ledger().apply(batch.entries, b"", batch.labels[:-1]),
        lambda: Ledger().select(batch.records[:-1], Ledger()),
        lambda: list(saved.records_in(batch.records[:-1])),
        lambda: list(saved.pages_in(batch.pages[:-1])),
    ):
        with pytest.raises(dkv.InvalidArgumentError, match=r"malformed|truncated"):
            read()
    backup.client.close()
    with pytest.raises(dkv.Error, match="closed"):
        backup.run()


@pytest.mark.parametrize("answer", [b"", b"\1", b"\1\0\0\0x", (b"\x18" + bytes(27)) * 2])
def test_a_malformed_answer_gives_no_moment(answer):
    one = _core.BackupRound(Ledger(), 1, False, [])
    assert one.next() == (SHARES, [(0, b"")])
    one.answer(0, b"\1" + WHOLE_RING)
    assert one.next() == (SUMS, [(0, WHOLE_RING)])
    one.answer(0, answer)
    for _ in range(2):
        with pytest.raises(dkv.ProtocolError):
            one.next()


def test_rounds_get_longer_until_there_is_a_moment_and_pauses_are_no_shorter():
    pace = rounds.Pace(10)
    pauses = [pace.after(Outcome(None, None, 0.5), pace.seconds) for _ in range(8)]
    assert pauses == [5, 10, 20, 40, 80, 160, 300, 300]
    assert (pace.after(Outcome(1, None, 1), 1), pace.seconds) == (9, 5)
    assert (pace.after(Outcome(None, dkv.BusyError(), 0), 0.1), pace.seconds) == (1, 5)
