"""The event `expired` comes once for each key, although nobody reads the key."""

import collections
import contextlib
import time

import pytest
import redis
from processes import PATIENCE_S, wait_until

import dkv


def connect(cluster, node):
    return redis.Redis.from_url(f"redis://{cluster.plain_address(node)}", socket_timeout=PATIENCE_S)


@contextlib.contextmanager
def hearing(cluster, node):
    """Yields a function that awaits exactly these keys. It fails if the node closes it."""
    host, port = cluster.plain_address(node).rsplit(":", 1)
    connection = redis.Connection(host=host, port=int(port), socket_timeout=PATIENCE_S, protocol=2)

    def expect(keys):
        heard = collections.Counter(connection.read_response()[2].decode() for _ in keys)
        assert heard == collections.Counter(keys)
        with connect(cluster, node) as client:  # it ends after the turn of the second replica
            client.set("last", "value", px=1200)
        assert connection.read_response()[2] == b"last"

    try:
        connection.send_command("SUBSCRIBE", "__keyevent@0__:expired")
        connection.read_response()
        yield expect
    finally:
        connection.disconnect()


def write(client, count, **end):
    keys = [f"key {i}" for i in range(count)]
    for first in range(0, count, 1000):
        with client.pipeline(transaction=False) as pipeline:
            for key in keys[first : first + 1000]:
                pipeline.set(key, "value", **end)
            pipeline.execute()
    return keys


def turn_on(client):
    assert client.config_set("notify-keyspace-events", "Ex")


@pytest.mark.parametrize(
    "victim", ["n1", *(pytest.param(node, marks=pytest.mark.release) for node in ("n2", "n3"))]
)
def test_keys_of_all_types_expire_while_a_node_is_down(dkv_cluster, victim):
    writes = {
        "string": ("SET", "value"),
        "long string": ("SET", bytes(1_500_000)),
        "hash": ("HSET", "field", "value"),
        "tree": ("RPUSH", *range(3000)),
        "set": ("SADD", "member"),
        "sorted set": ("ZADD", 1, "member"),
        "stream": ("XADD", "*", "field", "value"),
    }
    node = "n3" if victim == "n2" else "n2"
    with connect(dkv_cluster, node) as client, hearing(dkv_cluster, node) as expect:
        turn_on(client)
        dkv_cluster.kill(victim)
        client.pipeline().set("renewed", "value", px=300).persist("renewed").execute()
        for key, (name, *arguments) in writes.items():
            client.execute_command(name, key, *arguments)
            client.pexpire(key, 100)
        expect(list(writes))
        assert client.keys() == [b"renewed"]


@pytest.mark.long
def test_idle_nodes_find_more_keys_in_their_stores_than_they_have_timers(tmp_path):
    with (
        dkv.Cluster(5, 3, directory=tmp_path, limits=dkv.Limits(index_memory=1 << 20)) as cluster,
        connect(cluster, "n1") as client,
        hearing(cluster, "n2") as expect,
    ):
        keys = write(client, 6000, px=3000)
        turn_on(client)
        expect(keys)


@pytest.mark.release
@pytest.mark.alone
def test_timers_outlast_a_crash_of_all_nodes(dkv_cluster):
    with connect(dkv_cluster, "n1") as client:
        turn_on(client)
        keys = write(client, 100, ex=15)
    for node in dkv_cluster:
        dkv_cluster.kill(node)
    for node in dkv_cluster:
        dkv_cluster.start(node, wait=False)
    dkv_cluster.wait_ready()
    with hearing(dkv_cluster, "n2") as expect:
        expect(keys)


@pytest.mark.release
@pytest.mark.parametrize("replication", [1, 3])
def test_keys_that_move_are_announced(tmp_path, replication):
    """They end before, during and after the move."""
    with (
        dkv.Cluster(replication, replication, directory=tmp_path) as cluster,
        connect(cluster, "n1") as client,
        hearing(cluster, "n1") as expect,
    ):
        turn_on(client)
        keys = write(client, 1000)
        with client.pipeline(transaction=False) as pipeline:
            for i, key in enumerate(keys):
                pipeline.pexpire(key, 100 + 10 * i)
            pipeline.execute()
        cluster.resize(replication + 2)
        expect(keys)


@pytest.mark.release
@pytest.mark.alone
def test_100_000_keys_end_at_once_and_clients_go_on(dkv_cluster):
    with connect(dkv_cluster, "n1") as client, hearing(dkv_cluster, "n2") as expect:
        turn_on(client)
        end = int(time.time()) + 30
        keys = write(client, 100_000, exat=end)
        wait_until(lambda: time.time() > end + 0.2, "the keys end")
        assert [client.incr("counter") for _ in range(50)] == list(range(1, 51))
        expect(keys)
