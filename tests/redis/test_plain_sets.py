"""A plain SET, MSET or FLUSH needs a majority, and waits for the other live replicas."""

import time

import pytest
import redis

import dkv

KEYS = [f"session:{i}" for i in range(200)]


def connect(cluster, node):
    url = f"redis://{cluster.plain_address(node)}"
    return redis.Redis.from_url(url, socket_timeout=30, retry=None, single_connection_client=True)


@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_logins_go_on_without_one_node_and_it_returns_no_old_value(fault):
    with dkv.Cluster(3) as cluster, connect(cluster, "n1") as client:
        assert client.mset(dict.fromkeys(KEYS, "old"))
        assert client.wait(2, 0) == 2
        getattr(cluster, fault)("n3")
        assert client.setex(KEYS[0], 3600, "new") and client.get(KEYS[0]) == b"new"
        assert client.wait(2, 0) == 1
        assert client.mset(dict.fromkeys(KEYS, "new"))
        (cluster.start if fault == "kill" else cluster.resume)("n3")
        with connect(cluster, "n3") as other:
            assert other.mget(KEYS) == [b"new"] * len(KEYS)


@pytest.mark.slow
def test_a_flush_through_a_node_that_has_just_returned_deletes_the_keys_that_it_missed():
    with dkv.Cluster(3) as cluster, connect(cluster, "n1") as client:
        assert client.set("before", 1)
        cluster.kill("n3")
        assert client.flushdb() and client.get("before") is None
        assert client.mset({f"key{i}": i for i in range(5000)})
        cluster.start("n3")
        with connect(cluster, "n3") as other:
            assert other.flushdb()
        assert client.keys() == []


def test_a_pipeline_through_a_node_without_the_keys_goes_on_too():
    with dkv.Cluster(5) as cluster, connect(cluster, "n1") as client:
        assert client.mset(dict.fromkeys(KEYS, "old"))
        cluster.kill("n4")
        client.mget(KEYS)  # n1 notices the death
        with client.pipeline(transaction=False) as pipeline:
            for key in KEYS:
                pipeline.set(key, "new")
            assert all(pipeline.execute())
        assert client.mget(KEYS) == [b"new"] * len(KEYS)


@pytest.mark.slow
def test_no_set_fails_when_one_of_five_nodes_hangs():
    with dkv.Cluster(5) as cluster, connect(cluster, "n1") as client:
        assert client.mset(dict.fromkeys(KEYS, "old"))
        cluster.pause("n4")
        assert client.mset(dict.fromkeys(KEYS, "new"))
        assert client.mget(KEYS) == [b"new"] * len(KEYS)


@pytest.mark.slow
def test_the_first_sets_outlast_the_handshake_with_a_node_that_hangs():
    """That takes longer than a write has to begin."""
    with dkv.Cluster(3, timing={"silence_ms": 1500}) as cluster, connect(cluster, "n1") as client:
        time.sleep(2)  # the links of the start close; asking for the status would open them
        cluster.pause("n3")
        assert client.mset(dict.fromkeys(KEYS, "new"))
        assert client.mget(KEYS) == [b"new"] * len(KEYS)


def test_a_put_still_needs_all_replicas_and_a_set_needs_two():
    with dkv.Cluster(3) as cluster, cluster.client() as own, connect(cluster, "n1") as client:
        cluster.kill("n3")
        with pytest.raises(dkv.Error):
            own.put("key", b"value")
        assert client.set("key", "value")
        cluster.kill("n2")
        with pytest.raises(redis.ResponseError, match=r"^(NOREPLICAS|UNKNOWN) "):
            client.set("key", "other")
