"""WAIT and WAITAOF wait for a slow or hung replica, but not for a dead one."""

import contextlib
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from processes import wait_until
from redis_clients import connect

import dkv

KEYS = [f"order:{i}" for i in range(40)]  # so that every node has some
SCRIPT = "for _, key in ipairs(KEYS) do redis.call('set', key, 1) end"


@pytest.fixture(scope="module")
def cluster():
    with dkv.Cluster(5, 3, faults=True) as started:
        yield started


@pytest.fixture
def client(cluster):
    with connect(cluster, single_connection_client=True) as opened:
        assert opened.mset(dict.fromkeys(KEYS, 0))
        wait_until(lambda: opened.waitaof(1, 2, 0) == [1, 2], "all replicas are up")
        yield opened


@contextlib.contextmanager
def slow_replica(cluster, latency=0.4):
    cluster.slow_disk("n3", latency=latency)
    try:
        yield
    finally:
        cluster.slow_disk("n3")


def pipeline(client, *commands):
    client.connection.send_packed_command(client.connection.pack_commands(commands))
    return [client.connection.read_response() for _ in commands]


def fall_behind(client):
    def is_behind():
        return client.mset(dict.fromkeys(KEYS, 1)) and client.wait(0, 0) == 1

    wait_until(is_behind, "writes leave the slow replica out")


WRITES = {
    "set": [("SET", key, 1) for key in KEYS],
    "incr": [("INCR", key) for key in KEYS],
    "del": [("DEL", *KEYS)],
    "multi": [("MULTI",), *(("INCR", key) for key in KEYS), ("EXEC",)],
    "script": [("EVAL", SCRIPT, len(KEYS), *KEYS)],
    "undeclared": [("EVAL", SCRIPT.replace("KEYS", "ARGV"), 0, *KEYS)],
}


@pytest.mark.slow
@pytest.mark.parametrize("kind", WRITES)
def test_both_commands_wait_for_a_slow_disk(cluster, client, kind):
    with slow_replica(cluster), connect(cluster, single_connection_client=True) as other:
        fall_behind(other)
        assert pipeline(client, *WRITES[kind], ("WAIT", 2, 0))[-1] == 2
        assert pipeline(client, *WRITES[kind], ("WAITAOF", 1, 9, 0))[-1] == [1, 2]


@pytest.mark.slow
def test_a_timeout_ends_the_wait_and_multi_never_waits(cluster, client):
    with slow_replica(cluster):
        wait_until(lambda: fall_behind(client) or client.wait(2, 1) == 1, "a timeout")
        assert client.mget(KEYS) == ["1"] * len(KEYS)
        fall_behind(client)
        assert pipeline(client, ("MULTI",), ("WAIT", 2, 0), ("EXEC",))[-1] == [1]
        assert client.wait(2, 0) == 2


@pytest.mark.slow
def test_another_client_can_unblock_a_wait(cluster, client):
    number = client.client_id()

    def is_unblocked():
        fall_behind(client)
        waiting = pool.submit(client.wait, 2, 0)
        wait_until(lambda: other.client_unblock(number, error=True) or waiting.done(), "its end")
        return waiting.exception()

    with slow_replica(cluster), connect(cluster) as other, ThreadPoolExecutor() as pool:
        error = wait_until(is_unblocked, "CLIENT UNBLOCK meets the wait")
        assert isinstance(error, redis.ResponseError) and "UNBLOCKED" in str(error)
        assert client.wait(2, 0) == 2


@pytest.mark.slow
@pytest.mark.parametrize("kind", WRITES)
def test_a_dead_replica_counts_only_after_it_has_returned(cluster, client, kind):
    cluster.kill("n3")
    try:
        pipeline(client, *WRITES[kind])
        assert (client.wait(2, 0), client.waitaof(1, 2, 0)) == (1, [1, 1])
    finally:
        cluster.start("n3")
    wait_until(lambda: client.wait(2, 0) == 2, "n3 has the writes")
    cluster.wait_ready()


def test_the_syncs_of_a_transaction_are_awaited(client):
    assert pipeline(client, *WRITES["multi"], ("WAITAOF", 1, 2, 0))[-1] == [1, 2]


@pytest.mark.slow
def test_no_number_of_writes_or_idle_connections_lowers_the_count(cluster, client):
    keys = [f"{i:16000}" for i in range(40)]
    with connect(cluster, single_connection_client=True) as idle:
        assert idle.msetnx(dict.fromkeys(keys, 1))
        client.eval(SCRIPT, len(keys), *keys)
        assert client.waitaof(1, 2, 0) == idle.waitaof(1, 2, 0) == [1, 2]


@pytest.mark.slow
def test_a_hung_replica_is_awaited_until_the_timeout(cluster, client):
    with connect(cluster) as other, ThreadPoolExecutor() as pool:
        cluster.pause("n3")
        try:
            fall_behind(client)
            assert client.wait(2, 0) == 1  # so n3 counts as down
            waiting = pool.submit(client.wait, 2, 600_000)
            wait_until(lambda: "b" in {c["flags"] for c in other.client_list()}, "WAIT blocks")
        finally:
            cluster.resume("n3")
        assert waiting.result() == 2


@pytest.mark.slow
def test_a_dead_node_without_the_key_does_not_matter(cluster, client):
    key, other, *_ = (k for k in KEYS if "n3" not in cluster.ring.replicas(k))
    writes = {
        "multi": [("MULTI",), ("INCR", key), ("INCR", other), ("EXEC",)],
        "incr": [("INCR", key)],
        "undeclared": [("EVAL", SCRIPT.replace("KEYS", "ARGV"), 0, key, other)],
        "large": [("SET", key, bytes(2 << 20))],
        "no change": [("SET", key, 1), ("SETNX", key, 2), ("MSETNX", key, 2, other, 2)],
        "conditional": [("SET", key, 1, "XX"), ("SET", key, 1, "NX"), ("DEL", key), ("DEL", key)],
        "only reads": [("MULTI",), ("GET", key), ("GET", other), ("EXEC",)],
    }
    cluster.kill("n3")
    try:
        assert client.set(key, 1) and client.wait(2, 0) == 2
        for kind, commands in writes.items():
            replies = pipeline(client, *commands, ("WAIT", 2, 0), ("WAITAOF", 1, 2, 0))
            assert replies[-2:] == [2, [1, 2]], kind
        fall_behind(client)
        assert client.wait(2, 600_000) == 1
    finally:
        cluster.start("n3")
    cluster.wait_ready()


@pytest.mark.slow
@pytest.mark.parametrize("level", ["one", "quorum"])
def test_it_waits_for_more_replicas_than_the_write_level(level):
    with dkv.Cluster(3) as cluster:
        cluster.stop("n1")
        with cluster.configuration("n1").open("a") as file:
            file.write(f"listen: {{plain_write: {level}, plain_read: quorum}}\n")
        cluster.start("n1")
        with connect(cluster, single_connection_client=True) as client:
            assert client.set("a", 1) and client.incr("b")
            wait_until(lambda: client.wait(2, 0) == 2, "all replicas have the writes")
            cluster.kill("n3")
            assert client.set("a", 2) and client.wait(2, 0) == 1


@pytest.mark.slow
def test_a_joining_node_is_no_missing_copy():
    with (
        dkv.Cluster(3) as cluster,
        connect(cluster, single_connection_client=True) as client,
        ThreadPoolExecutor() as pool,
    ):
        joining = pool.submit(cluster.add)
        while not joining.done():
            assert pipeline(client, *WRITES["script"], ("WAIT", 2, 600_000))[-1] == 2
        joining.result()
