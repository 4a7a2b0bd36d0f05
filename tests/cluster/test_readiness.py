"""A node that was away catches up before it is ready, and serves nothing old meanwhile."""

import http.client

import redis
from processes import wait_for_status, wait_until

import dkv

KEYS = [f"key {i}" for i in range(2000)]
CRAWLS = {"repair": 1 << 20}  # 256 small records per second while clients work


def probe(cluster, node, path="/ready"):
    connection = http.client.HTTPConnection(cluster.plain_address(node), timeout=10)
    try:
        connection.request("GET", path)
        answer = connection.getresponse()
        return answer.status, answer.read().decode().strip()
    except OSError:
        return None, ""
    finally:
        connection.close()


def wait_ready(cluster, node, meanwhile=lambda: None):
    wait_until(lambda: (meanwhile(), probe(cluster, node)[0])[1] == 200, f"{node} is ready")


def test_restarts_that_wait_for_ready_lose_nothing_from_memory():
    with dkv.Cluster(3, durability="memory") as cluster, cluster.client(timeout=20) as client:
        client.put_many(dict.fromkeys(KEYS, "value"))
        for node in cluster.nodes:
            cluster.stop(node)
            cluster.start(node, wait=False)
            wait_ready(cluster, node)
            assert wait_for_status(client, node, lambda _: True).records == len(KEYS)
        assert client.get_many(KEYS) == [b"value"] * len(KEYS)


def test_a_node_that_has_missed_deletions_asks_the_others():
    with dkv.Cluster(3, limits=CRAWLS) as cluster, cluster.client(timeout=20) as client:
        client.put_many(dict.fromkeys(KEYS, "value"))
        cluster.kill("n1")
        client.delete_many(KEYS, write="quorum")
        cluster.start("n1")
        assert client.get_many(KEYS) == [None] * len(KEYS)
        for node in cluster.nodes:  # n2 and n3 ask n1 first for its keys
            with redis.Redis.from_url(f"redis://{cluster.plain_address(node)}") as port:
                assert port.mget(KEYS) == [None] * len(KEYS)
        wait_ready(cluster, "n1")
        assert client.status()["n1"].tombstones == len(KEYS)


def test_a_node_that_is_alone_serves_reads_but_is_not_ready():
    with dkv.Cluster(3) as cluster, cluster.client(timeout=20) as client:
        client.put("key", "value")
        cluster.kill("n2")
        cluster.stop("n1")
        cluster.start("n1")
        wait_ready(cluster, "n1")  # one dead node does not prevent it
        cluster.kill("n3")
        alone = (503, "this node reaches no other one")
        wait_until(lambda: probe(cluster, "n1") == alone, "n1 notices it")
        assert probe(cluster, "n1", "/health") == (200, "serving")
        assert client.get("key") == b"value"
        cluster.start("n2")
        wait_ready(cluster, "n1")


def test_the_second_copy_is_filled_at_full_speed():
    """At the limit, this would take longer than the test waits."""
    keys = [f"key {i}" for i in range(30_000)]
    with dkv.Cluster(2, limits=CRAWLS) as cluster, cluster.client(timeout=20) as client:
        client.put_many(dict.fromkeys(keys, "value"))
        cluster.kill("n1")
        cluster.wipe("n1")
        cluster.start("n1", wait=False)
        wait_ready(cluster, "n1", meanwhile=lambda: client.get_many(keys[:10]))
