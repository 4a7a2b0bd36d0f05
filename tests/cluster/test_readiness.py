"""A node that was away catches up before it is ready, and serves nothing old meanwhile.

Nor is a node ready while the others cannot connect to it.
"""

import contextlib
import http.client

import pytest
import redis
from chaos.relay import Relay
from processes import run_dkv, wait_for_status, wait_until

import dkv

KEYS = [f"key {i}" for i in range(2000)]
CRAWLS = {"repair": 1 << 20}  # 256 small records per second while clients work
UNREACHED = (503, "waiting for other nodes to connect")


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


@pytest.mark.slow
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


@pytest.mark.slow
def test_the_second_copy_is_filled_at_full_speed():
    """At the limit, this would take longer than the test waits."""
    keys = [f"key {i}" for i in range(30_000)]
    with dkv.Cluster(2, limits=CRAWLS) as cluster, cluster.client(timeout=20) as client:
        client.put_many(dict.fromkeys(keys, "value"))
        cluster.kill("n1")
        cluster.wipe("n1")
        cluster.start("n1", wait=False)
        wait_ready(cluster, "n1", meanwhile=lambda: client.get_many(keys[:10]))


@contextlib.contextmanager
def gates(cluster):
    """Yields a function that lets only the given ones of n1 and n2 connect to n3."""
    pairs = [(node, "gate") for node in ("n1", "n2")]
    with Relay(dict.fromkeys(pairs, int(cluster.address("n3").split(":")[1]))) as relay:
        for pair in pairs:
            cluster.stop(pair[0])
            file = cluster.configuration(pair[0])
            file.write_text(file.read_text().replace(cluster.address("n3"), relay.address(*pair)))
            cluster.start(pair[0])
        yield lambda *nodes: relay.set({p: "pass" if p[0] in nodes else "refuse" for p in pairs})


def port_of(cluster, node):
    return redis.Redis.from_url(f"redis://{cluster.plain_address(node)}")


@pytest.mark.slow
@pytest.mark.parametrize(("informed", "wipes"), [([], False), (["n2"], False), (["n2"], True)])
def test_a_node_that_returns_is_ready_when_all_others_have_connected(informed, wipes):
    with dkv.Cluster(3) as cluster, gates(cluster) as admit:
        cluster.stop("n3")
        if wipes:
            cluster.wipe("n3")
        admit(*informed)
        cluster.start("n3", wait=False)
        answers = []

        def has_waited():
            answers.append(probe(cluster, "n3"))
            assert answers[-1][0] != 200
            return answers.count(UNREACHED) >= 20

        wait_until(has_waited, "n3 has caught up")
        wait_ready(cluster, "n2", meanwhile=has_waited)
        admit("n1", "n2")
        wait_ready(cluster, "n3")
        cluster.stop("n2")
        for node in ("n1", "n3"):
            with port_of(cluster, node) as port:
                assert [port.incr(f"{node} {i}") for i in range(6)] == [1] * 6


def test_a_running_node_is_ready_as_long_as_one_other_can_connect():
    with (
        dkv.Cluster(3, timing={"silence_ms": 500}) as cluster,
        gates(cluster) as admit,
        port_of(cluster, "n1") as port,
    ):

        def answer_after_a_write():
            with contextlib.suppress(redis.ResponseError):
                port.incr("counter")
            return probe(cluster, "n3")

        wait_ready(cluster, "n3")
        admit()
        wait_until(lambda: answer_after_a_write() == UNREACHED, "n3 notices it")
        admit("n2")
        wait_ready(cluster, "n3", meanwhile=answer_after_a_write)


@pytest.mark.slow
def test_a_node_of_a_new_cluster_notices_that_no_other_can_connect():
    with dkv.Cluster(3, timing={"silence_ms": 500}) as cluster, gates(cluster) as admit:
        for node in cluster.nodes:
            cluster.kill(node)
            cluster.wipe(node)
        admit()
        for node in cluster.nodes:
            cluster.start(node, wait=False)
        wait_until(lambda: probe(cluster, "n3") == UNREACHED, "n3 notices it")
        admit("n1", "n2")
        for node in cluster.nodes:
            wait_ready(cluster, node)


@pytest.mark.slow
def test_the_check_before_a_restart_finds_that_idle_nodes_cannot_connect():
    with dkv.Cluster(3, timing={"idle_ms": 200}) as cluster, gates(cluster) as admit:
        with dkv.connect(cluster.address("n3")) as client:
            wait_until(lambda: count_links(client) == 0, "the nodes are idle")
        admit("n2")
        seed = cluster.address("n3")
        status, output = run_dkv(cluster, "restart", "--check", "n2", "--connect", seed)
        assert status == 3
        assert "n1 cannot reach n3" in output


def count_links(client):
    answers = client.status().items()
    return sum(p.reach != "unknown" and p.id != node for node, s in answers for p in s.peers)


def test_probes_keep_only_one_link_of_an_idle_node():
    with dkv.Cluster(4, timing={"idle_ms": 500}) as cluster, cluster.client() as client:
        cluster.stop("n1")
        cluster.start("n1")
        wait_ready(cluster, "n1")

        def links():
            assert probe(cluster, "n1")[0] == 200
            return count_links(client)

        wait_until(lambda: links() == 1, "the links of the invitations are closed")
