"""Collections that are trees of pages, on real nodes. tests/c/test_trees.c has their commands."""

import contextlib
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from redis_clients import connect

import dkv

N = 8000


def item(i):
    return f"{i:0400}"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """Two nodes are no replicas of a key, so they fetch its pages. The caches are small."""
    limits = dkv.Limits(cache_memory=1 << 20)
    with dkv.Cluster(5, 3, directory=tmp_path_factory.mktemp("five"), limits=limits) as cluster:
        yield cluster


@pytest.fixture
def clients(cluster):
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(connect(cluster, node)) for node in cluster.nodes]


def fill(clients, command, key, words):
    for number, first in enumerate(range(0, N, 1000)):
        arguments = [word for i in range(first, first + 1000) for word in words(i)]
        clients[number % len(clients)].execute_command(command, key, *arguments)


def test_all_types_grow_beyond_a_mib_through_any_node(clients):
    fill(clients, "HSET", "hash", lambda i: (i, item(i)))
    fill(clients, "SADD", "set", lambda i: [item(i)])
    fill(clients, "ZADD", "zset", lambda i: (-i, item(i)))
    fill(clients, "RPUSH", "list", lambda i: [item(i)])
    for i, client in enumerate(clients):
        at = 1500 * i + 7
        assert client.hget("hash", at) == client.lindex("list", at) == item(at)
        assert client.sismember("set", item(at)) and client.zrank("zset", item(at)) == N - 1 - at
        assert [client.type(key) for key in ("hash", "zset")] == ["hash", "zset"]
    client = clients[0]
    assert dict(client.hscan_iter("hash")) == {str(i): item(i) for i in range(N)}
    assert client.lpos("list", item(N - 1)) == N - 1
    assert 400 * N < client.memory_usage("set") < 410 * N
    assert client.object("encoding", "zset") == "skiplist"
    assert client.smembers("set") == set(map(item, range(N)))
    with pytest.raises(redis.ResponseError, match="WRONGTYPE"):
        client.get("hash")
    assert client.expire("hash", 1000) and client.hset("hash", "new", 1) and client.ttl("hash") > 0
    assert client.set("set", "small") and clients[1].get("set") == "small"
    assert client.delete("hash", "zset", "list") == 3 and not client.exists("hash", "zset", "list")


@pytest.mark.slow
def test_rename_brings_all_pages_to_the_replicas_of_the_other_key(clients):
    fill(clients, "RPUSH", "name0", lambda i: [item(i)])
    for i, client in enumerate(clients):
        assert client.rename(f"name{i}", f"name{i + 1}")
    parts = [clients[0].lrange("name5", first, first + 3999) for first in range(0, N, 4000)]
    assert parts[0] + parts[1] == [item(i) for i in range(N)]


@pytest.mark.slow
def test_a_command_may_have_megabytes_or_very_many_items(clients):
    assert clients[0].rpush("many", *["x"] * 70_000) == 70_000
    assert clients[0].rpush("at once", *map(item, range(N))) == N
    assert clients[1].lrange("at once", 0, -1) == list(map(item, range(N)))


@pytest.mark.long
def test_at_level_3_too_many_items_at_once_are_refused_with_advice(level_3):
    with connect(level_3) as client:
        with pytest.raises(redis.ResponseError, match="send fewer items at once"):
            client.rpush("at once", *[item(0)] * N)
        assert not client.exists("at once")
        fill([client], "SADD", "set", lambda i: [item(i)])
        with pytest.raises(redis.ResponseError, match="use SSCAN"):
            client.smembers("set")


@pytest.mark.slow
def test_workers_on_all_nodes_move_each_job_once(clients):
    fill(clients, "ZADD", "due", lambda i: (i, item(i)))
    fill(clients, "SADD", "pool", lambda i: [item(i)])
    script = """
        local due = redis.call('zrange', KEYS[1], 0, 9)
        redis.call('zrem', KEYS[1], unpack(due))
        redis.call('rpush', KEYS[2], unpack(due))
        return redis.call('spop', KEYS[3], 3)
    """

    def work(client):
        moved = [job for _ in range(20) for job in client.eval(script, 3, "due", "ready", "pool")]
        return moved + [client.spop("pool") for _ in range(20)]

    with ThreadPoolExecutor(len(clients)) as pool:
        popped = [job for jobs in pool.map(work, clients) for job in jobs]
    assert len(set(popped)) == 400 == N - clients[0].scard("pool")
    assert clients[1].lrange("ready", 0, -1) == [item(i) for i in range(1000)]
    assert clients[2].zcard("due") == N - 1000


def test_a_blocking_pop_takes_from_a_long_queue(clients):
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(clients[0].blmove, "queue", "taken", 50)
        fill(clients, "RPUSH", "queue", lambda i: [item(i)])
        assert waiting.result() == item(0)
    assert clients[3].brpop("queue", 50) == ("queue", item(N - 1))
