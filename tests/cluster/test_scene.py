"""What `dkv watch` learns from the nodes of a running cluster."""

import contextlib
import threading
from pathlib import Path

import pytest
from processes import PATIENCE_S, wait_until

import dkv
from dkv._views import roster
from dkv._views.scene import COPY, Watch
from dkv.play import Live
from dkv.results import NodeStatus


@pytest.fixture
def cluster(tmp_path):
    with dkv.Cluster(3, 3, directory=tmp_path) as cluster:
        yield cluster


def test_a_look_shows_the_replicas_of_a_key_and_new_messages(cluster):
    with cluster.client() as client:
        watch = Watch(client)
        client.put("key", "old")
        watch.look("key")
        client.put("key", "new")
        client.get("key")
        look = watch.look("key")
        assert [replica["value"] for replica in look["key"]["replicas"]] == ["new"] * 3
        assert look["counts"]["writes"] == 1 <= look["counts"]["reads"]
        assert look["counts"]["failed_writes"] == 0 < look["counts"]["write_us"]
        paths = {(start, end) for start, end, kind, *_ in look["messages"] if kind == COPY}
        (coordinator,) = {start for start, _ in paths}
        assert {end for _, end in paths} == {0, 1, 2} - {coordinator}
        assert len(watch._values) == 1  # former values need no memory
        assert watch.look("nowhere")["key"]["replicas"][0]["value"] is None


def test_each_suggested_name_selects_its_key(cluster):
    keys = [bytes(range(256)), b"two\nlines", b" a", b"$'a'", rb"a\n", b"\\x41\xff", "ä".encode()]
    with cluster.client(timeout=PATIENCE_S) as client:
        client.put_many({key: str(number) for number, key in enumerate(keys)})
        live, values = Live(client), []
        for name in live.ring("page")["keys"]:
            value = live.watch("page").ask("get", name, "all")["value"]

            def is_shown(name=name, value=value):
                shown = live.look("page", name)["key"]
                return shown["name"] == name and shown["replicas"][0]["value"] == value

            assert name.isprintable()
            wait_until(is_shown, f"{name} is {value}")
            values.append(value)
        assert sorted(values) == list(map(str, range(len(keys))))


def test_a_look_shows_every_type_and_counts_as_no_request(cluster):
    def shown(key):
        return [replica["value"] for replica in watch.look(key)["key"]["replicas"]]

    def requests():
        return [(one.gets, one.failed) for one in client.status().values()]

    with cluster.client() as client:
        watch = Watch(client)
        client.put("s", "text")  # the names of the set and the stream begin like it
        client.command("HSET", "hash", "a", "1", "b", "2")
        client.command("SADD", "set", "a")
        client.command("ZADD", "zset", "1", "a")
        client.command("RPUSH", "list", *["x" * 1000] * 1200)
        client.command("XADD", "stream", "*", "a", "1")
        client.put("ends", "soon", ttl=0.05)
        wait_until(lambda: "ends" not in client, "the key expires")
        assert client.verify(timeout=PATIENCE_S).converged
        before = requests()
        expected = {"s": "text", "hash": "hash (2)", "set": "set (1)", "zset": "zset (1)"}
        expected |= {"list": "list (1,200)", "stream": "stream (1)", "ends": None}
        for key, text in expected.items():
            wait_until(lambda key=key, text=text: shown(key) == [text] * 3, f"{key} is {text}")
        assert requests() == before
        assert watch.look("s")["counts"]["reads"] == 0


@pytest.mark.slow
def test_a_look_shows_dead_and_silent_nodes_and_what_others_notice(cluster):
    with cluster.client(timeout=2) as client:
        watch = Watch(client)
        client.put("key", "old")
        watch.look("key")
        cluster.kill("n2")
        client.put("key", "new", write="quorum")
        look = watch.look("key")
        assert [node["state"] for node in look["nodes"]] == ["running", "ended", "running"]
        held = {replica["node"]: replica["value"] for replica in look["key"]["replicas"]}
        assert held == {0: "new", 1: "old", 2: "new"}
        notices = list(look["notices"])

        def is_noticed():
            notices.extend(watch.look("key")["notices"])
            return any("n2 is down" in notice["text"] for notice in notices)

        wait_until(is_noticed, lambda: f"no notice about n2: {notices}")
        cluster.start("n2")
        wait_until(
            lambda: all(one["value"] == "new" for one in watch.look("key")["key"]["replicas"]),
            "a node still has the old value",
        )
        cluster.pause("n3")
        assert watch.look("key")["nodes"][2]["state"] == "paused"
        cluster.resume("n3")


def test_a_look_follows_nodes_that_join_and_leave(cluster):
    with cluster.client() as client:
        watch = Watch(client)
        client.put("key", "value")
        first = watch.look("key")["epoch"]
        assert watch.ring()["epoch"] == first
        assert cluster.add() == "n4"
        cluster.remove("n2")
        wait_until(lambda: not watch.look("key")["change"], "the client hears of the last step")
        look, ring = watch.look("key"), watch.ring()
        assert look["epoch"] == ring["epoch"] > first
        assert ring["nodes"] == ["n1", "n2", "n3", "n4"]
        assert [node["state"] for node in look["nodes"]] == ["running", "out", "running", "running"]
        assert set(ring["owners"]) == {0, 2, 3}
        assert {one["node"]: one["value"] for one in look["key"]["replicas"]} == dict.fromkeys(
            (0, 2, 3), "value"
        )


def states(watch):
    return [node["state"] for node in watch.look("key")["nodes"]]


def sockets():
    """Those of this process."""
    found = set()
    for link in Path("/proc/self/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            found.add(str(link.readlink()))
    return {one for one in found if one.startswith("socket:")}


@pytest.mark.slow
@pytest.mark.parametrize("tls", [False, True])
def test_looks_keep_their_connections_and_replace_those_of_a_restarted_node(tls):
    with dkv.Cluster(3, tls=tls) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        client.put("key", "value")
        before, watch = sockets(), Watch(client)
        assert states(watch) == ["running"] * 3
        kept = sockets()
        assert len(kept - before) == 3 * 3 + 1  # status, activity, digests; the value of the key
        for _ in range(3):
            assert states(watch) == ["running"] * 3
        assert sockets() == kept
        cluster.kill("n2")
        cluster.start("n2")
        assert states(watch) == ["running"] * 3


@pytest.mark.slow
def test_a_slow_node_has_the_whole_timeout_to_answer(cluster):
    with cluster.client(timeout=PATIENCE_S) as client:
        watch = Watch(client)
        cluster.pause("n2")
        resuming = threading.Timer(1, cluster.resume, ["n2"])
        resuming.start()
        assert states(watch) == ["running"] * 3
        resuming.join()


@pytest.mark.slow
def test_looks_do_not_wait_for_a_silent_node_again_but_notice_its_return(cluster, monkeypatch):
    with cluster.client(timeout=2) as client:
        watch, asked, status = Watch(client), [], client._status
        cluster.pause("n2")
        assert states(watch)[1] == "paused"

        def noting(nodes, timeout_ms):
            asked.append((threading.current_thread() is threading.main_thread(), nodes))
            return status(nodes, timeout_ms)

        monkeypatch.setattr(client, "_status", noting)
        assert states(watch)[1] == "paused"
        assert {is_waiting for is_waiting, nodes in asked if "n2" in nodes} == {False}
        cluster.resume("n2")
        wait_until(lambda: states(watch) == ["running"] * 3, "n2 is shown again")


def test_the_table_has_the_load_of_each_node_and_dead_nodes_first(cluster):
    with cluster.client() as client:
        watch = Watch(client)
        assert [row["requests"] for row in watch.look("key")["roster"]["rows"]] == [None] * 3
        client.put("key", "value")
        table = watch.look("key")["roster"]
        assert (table["name"], table["versions"]) == ("local", [dkv.__version__])
        busiest = max(table["rows"], key=lambda row: row["requests"])
        assert busiest["requests"] > 0 and 0 < busiest["p50_ms"] <= busiest["p99_ms"]
        address = cluster.address("n3")
        cluster.kill("n3")
        first = watch.look("key")["roster"]["rows"][0]
        assert (first["node"], first["address"], first["state"]) == ("n3", address, "down")
        assert first["requests"] is first["disk"] is first["index"] is None


def test_the_table_warns_before_a_node_is_full(client3):
    good = dict(client3.status()["n1"], disk_used_bytes=0, index_limit_bytes=1000, caught_up=True)
    status = {
        node: NodeStatus(
            good | {"index_used_bytes": used, "index_full": used == 1000, "refusals": ()}
        )
        for node, used in {"n10": 0, "n2": 799, "n3": 800, "n4": 1000}.items()
    }
    members = [(dkv.Member(node), "running") for node in status]
    rows = roster.Roster().describe(members, status, None)["rows"]
    assert [(row["node"], row["state"], row["index"]["percent"]) for row in rows] == [
        ("n4", "index full", 100),
        ("n3", "index filling", 80),
        ("n2", "good", 79),
        ("n10", "good", 0),
    ]


@pytest.mark.slow
def test_the_table_shows_a_partition_while_it_lasts(cluster):
    def states():
        return [row["state"] for row in watch.look("key")["roster"]["rows"]]

    def is_shown():
        with contextlib.suppress(dkv.Error):
            client.put("key", "value", timeout=1)
        return "cannot reach" in "".join(states())

    with cluster.client() as client:
        watch = Watch(client)
        cluster.partition({"n1", "n2"}, {"n3"})
        wait_until(is_shown, "the partition is shown")
        cluster.heal()
        wait_until(lambda: states() == ["good"] * 3, "all nodes are good")
