"""A write that its client has given up replaces no later write when its coordinator wakes up."""

import contextlib

import pytest
from processes import wait_for_success

import dkv

KEYS = [f"key {i}" for i in range(6)]


@pytest.mark.slow
@pytest.mark.parametrize("earlier", [0, 1, 5], ids=["new client", "one write", "five writes"])
def test_a_paused_coordinator_applies_no_write_that_was_given_up(earlier):
    with dkv.Cluster(3) as cluster, cluster.client() as other:
        other.put_many(dict.fromkeys(KEYS, b"first"))
        owner = cluster.ring.owner(KEYS[0])
        keys = [key for key in KEYS if cluster.ring.owner(key) == owner]
        # At this level the owner coordinates all writes of its keys.
        clients = [cluster.client(timeout=1.5, write="quorum") for _ in keys]
        for client, key in zip(clients, keys, strict=True):
            for _ in range(earlier):
                client.put(key, b"first")
        cluster.pause(owner)
        for client, key in zip(clients, keys, strict=True):
            with contextlib.suppress(dkv.TimeoutError, dkv.UnavailableError):
                client.put(key, b"given up")
        for key in keys:
            wait_for_success(lambda key=key: other.put(key, b"later", write="quorum"))
        cluster.resume(owner)
        cluster.wait_ready()
        assert other.verify(timeout=30).converged
        assert other.get_many(keys, read="all") == [b"later"] * len(keys)
        for client in clients:
            client.close()


@pytest.mark.slow
def test_a_put_at_quorum_leaves_a_paused_coordinator():
    with dkv.Cluster(3) as cluster, cluster.client(write="quorum", timeout=30) as client:
        owner = cluster.ring.owner("key")
        client.put("key", b"first")
        cluster.pause(owner)
        assert owner not in client.put("key", b"second").replicas
        client.put("key", b"third")
        cluster.resume(owner)
        cluster.wait_ready()
        assert client.verify().converged
        assert client.get("key", read="all") == b"third"
