"""Reads see every confirmed write although a link is broken, and still work with one replica."""

import asyncio

import pytest
import redis
from processes import wait_until

import dkv

KEYS = [f"session:{i}" for i in range(12)]


def connect(cluster, node):
    return redis.from_url(f"redis://{cluster.plain_address(node)}", socket_timeout=60)


def test_no_redis_read_is_stale_behind_a_broken_link():
    """n1 cannot reach n3, which has been answering from its own copies."""
    with dkv.Cluster(3) as cluster, connect(cluster, "n1") as r, connect(cluster, "n3") as far:
        r.mset(dict.fromkeys(KEYS, "old"))
        for _ in range(10):
            assert far.mget(KEYS) == [b"old"] * len(KEYS)
        cluster.partition(["n1"], ["n3"])
        for key in KEYS:
            r.set(key, "newer", ex=1000)
            assert (far.get(key), far.mget(key), far.strlen(key)) == (b"newer", [b"newer"], 5)
            assert far.ttl(key) > 0


@pytest.mark.slow
def test_the_last_replica_answers_with_long_values_too():
    """GET and MGET need no majority, whatever the size."""
    long = b"x" * 1_100_000
    with dkv.Cluster(3) as cluster, connect(cluster, "n1") as r:
        r.set("short", "x")
        r.set("long", long)
        assert r.get("long") == long
        with cluster.client(timeout=30) as client:
            wait_until(lambda: client.verify().converged, "n1 has the value without its lock")
        cluster.kill("n2")
        cluster.kill("n3")
        assert (r.get("short"), r.get("absent"), r.get("long")) == (b"x", None, long)
        assert r.mget("short", "absent", "long") == [b"x", None, long]


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_a_python_client_with_quorum_writes_reads_fresh_values(fault):
    """It passes over a node that is cut off, and turns to it only when no other one is left."""

    async def read(cluster):
        async with dkv.aio.connect(cluster, write="quorum", timeout=30) as db:
            return [await db.get(key) for key in KEYS] + await db.get_many(KEYS)

    with dkv.Cluster(3) as cluster, cluster.client(write="quorum", timeout=30) as client:
        client.put_many(dict.fromkeys(KEYS, "old"), write="all")
        cluster.partition(["n1"], ["n2", "n3"])
        with connect(cluster, "n2") as r, connect(cluster, "n1") as alone:
            r.mset(dict.fromkeys(KEYS, "new"))
            assert alone.get(KEYS[0]) == b"old"
        found = [client.get(key) for key in KEYS] + client.get_many(KEYS)
        assert set(found + asyncio.run(read(cluster))) == {b"new"}
        for node in ("n2", "n3"):
            getattr(cluster, fault)(node)
        assert client.get_many([*KEYS, "absent"]) == [b"old"] * len(KEYS) + [None]


@pytest.mark.release
def test_a_python_client_waits_for_a_slow_majority():
    """The node that is cut off would answer sooner."""
    with dkv.Cluster(3) as cluster, cluster.client(write="quorum", timeout=30) as client:
        client.put("key", "old", write="all")
        cluster.partition(["n1"], ["n2", "n3"])
        with connect(cluster, "n2") as r, connect(cluster, "n1") as alone:
            r.set("key", "new")
            assert alone.get("key") == b"old"
        cluster.slow_link("n2", "n3", latency=0.35)
        assert client.get("key") == b"new"
