"""While one node has a full disk or index, the clients of the others notice nothing."""

import itertools

import pytest
from processes import PATIENCE_S, wait_until
from redis_clients import connect

import dkv

MIB = 1 << 20
SCRIPT = "for _, key in ipairs(KEYS) do redis.call('incr', key) end return #KEYS"


def small_writes(client, name):
    a, b, c, jobs, taken = (f"{name}:{i}" for i in range(5))
    assert client.incr(a) == 1 and client.set(a, 5) and client.set(b, 1, nx=True, ex=3600)
    assert client.eval(SCRIPT, 3, a, b, c) == 3
    assert client.pipeline().incr(a).rpush(jobs, "1", "2").execute() == [7, 2]
    assert client.lmove(jobs, taken) == "1" and client.blpop(jobs, 0) == (jobs, "2")
    with client.pipeline() as watching:
        watching.watch(a)
        watching.multi()
        assert watching.set(a, 8).sadd(jobs, "x").execute() == [True, 1]
    assert client.set(c, "v" * 20_000) and client.set(name, "v" * 20_000)
    assert client.delete(b, c) == 2 and client.mget(a, b, c) == ["8", None, None]


def large_writes(client, name):
    assert client.set(name, "v" * (MIB + 1)) and len(client.get(name)) == MIB + 1
    assert client.hset(f"{name}:h", mapping=dict.fromkeys(range(100), "v" * 1000)) == 100
    assert client.hset(f"{name}:h", "more", 1) == 1 and client.rename(f"{name}:h", name)
    assert client.xadd(f"{name}:x", {"a": 1}) and len(client.hgetall(name)) == 101


def fill_disk(cluster, node):
    cluster.fill_disk(node)


def fill_index(cluster, node):
    cluster.stop(node)
    file = cluster.configuration(node)
    file.write_text(file.read_text().replace("limits: {}", f"limits: {{index_memory: {MIB}}}"))
    cluster.start(node)
    numbers = itertools.count()
    with cluster.client(write="quorum", database=2, timeout=PATIENCE_S) as client:

        def is_full():
            client.put_many({str(next(numbers)): "" for _ in range(5000)})
            return (status := cluster.status()[node]) and status.index_full

        wait_until(is_full, "the index is not full")


def cases():
    for fill, nodes in itertools.product((fill_disk, fill_index), (3, 5)):
        for full in (f"n{i + 1}" for i in range(nodes)):
            is_usual = full == "n2" and (fill, nodes) in ((fill_disk, 5), (fill_index, 3))
            yield pytest.param(
                fill, nodes, full, marks=pytest.mark.long if is_usual else pytest.mark.release
            )


@pytest.mark.parametrize(("fill", "nodes", "full"), list(cases()))
def test_no_request_fails_and_no_key_is_missing(fill, nodes, full):
    pages = [f"page:{i}" for i in range(50)]
    with dkv.Cluster(nodes) as cluster, cluster.client(timeout=PATIENCE_S) as admin:
        healthy = [node for node in cluster.nodes if node != full]
        admin.set_cache(1, "64MiB")
        with connect(cluster, healthy[0], db=1) as cache:
            cache.mset(dict.fromkeys(pages, "v"))
            fill(cluster, full)
            for node, database in itertools.product(healthy, (0, 1)):
                with connect(cluster, node, db=database) as client:
                    for turn in range(4):
                        small_writes(client, f"small:{node}:{turn}")
                    large_writes(client, f"large:{node}")
            assert cache.exists(*pages) == len(pages)
