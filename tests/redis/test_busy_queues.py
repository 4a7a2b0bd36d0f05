"""What busy queues save on real nodes: groups of transactions, parked pops, local queries."""

import socket
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from processes import wait_until
from redis_clients import connect

import dkv

ADD = "redis.call('rpush', KEYS[1], ARGV[1]) return redis.call('incr', KEYS[2])"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory, n_nodes):
    with dkv.Cluster(n_nodes, 3, directory=tmp_path_factory.mktemp("busy")) as cluster:
        yield cluster


def syncs(cluster):
    return sum(status.syncs for status in cluster.status().values())


def test_pipelined_scripts_share_their_syncs(cluster):
    with connect(cluster) as client, client.pipeline(transaction=False) as pipeline:
        for i in range(1000):
            pipeline.eval(ADD, 2, "piped", "piped count", i)
        before = syncs(cluster)
        assert pipeline.execute() == list(range(1, 1001))
        assert syncs(cluster) - before < 1000  # a single one needs six
        assert client.lrange("piped", 0, -1) == [str(i) for i in range(1000)]


def test_a_script_at_a_limit_or_beyond_a_light_request_fails_no_other(cluster):
    at_limit = "redis.call('incr', KEYS[2]) return string.rep('x', 300000000)"
    many_keys = "for i = 1, 2000 do redis.call('set', 'many' .. i, i) end return 'done'"
    with connect(cluster) as client, client.pipeline(transaction=False) as pipeline:
        for script in ADD, at_limit, ADD, many_keys, ADD:
            pipeline.eval(script, 2, "limited", "limited count", "job")
        first, failed, *rest = pipeline.execute(raise_on_error=False)
        assert isinstance(failed, redis.ResponseError) and [first, *rest] == [1, 2, "done", 3]


def test_busy_workers_on_all_nodes_get_each_job_once(cluster):
    def work(node):
        with connect(cluster, node) as client:
            return list(iter(lambda: client.blpop(["busy", "later"], 0)[1], "end"))

    jobs = [str(i) for i in range(600)]
    with ThreadPoolExecutor(2 * len(cluster.nodes)) as pool, connect(cluster, "n2") as client:
        workers = [pool.submit(work, node) for node in [*cluster.nodes] * 2]
        for job in jobs:
            client.rpush("busy" if int(job) % 50 else "later", job)
        client.rpush("later", *["end"] * len(workers))
        assert sorted(job for worker in workers for job in worker.result()) == sorted(jobs)


@pytest.mark.parametrize("node", ["n1", "n2", "n3"])
def test_a_worker_that_has_left_while_it_was_parked_takes_no_job(cluster, node):
    host, _, port = cluster.plain_address(node).rpartition(":")
    key = f"left-{node}"
    with connect(cluster, "n1") as client:
        for _ in range(10):
            client.rpush(key, "a")
            with socket.create_connection((host, int(port)), timeout=60) as worker:
                worker.sendall(f"BLPOP {key} 0\r\n".encode() * 2)
                assert worker.recv(100).endswith(b"$1\r\na\r\n")
                worker.shutdown(socket.SHUT_WR)
                assert worker.recv(100) == b""
            assert client.rpush(key, "b") == 1 and client.lpop(key) == "b"


def test_with_plain_query_one_a_last_node_answers_reads_but_no_pop():
    with dkv.Cluster(3, 3) as cluster:
        cluster.stop("n3")
        with cluster.configuration("n3").open("a") as file:
            file.write("listen: {plain_query: one}\n")
        cluster.start("n3")
        cluster.wait_ready()
        with connect(cluster, "n3") as client, connect(cluster, "n1") as other:
            for i in range(200):
                (client if i % 2 else other).hset("hash", "field", i)
                assert client.hget("hash", "field") == str(i)
            cluster.kill("n1")
            cluster.kill("n2")
            wait_until(lambda: client.hgetall("hash") == {"field": "199"}, "n3 answers alone")
            with pytest.raises(redis.ResponseError, match="NOREPLICAS"):
                client.blpop("list", 1)


@pytest.mark.slow
def test_a_busy_first_key_starves_no_later_one(cluster):
    def work():
        with connect(cluster, "n3") as client:
            while client.brpop(["high", "low"], 0)[1] != "end":
                pass

    with ThreadPoolExecutor(1) as pool, connect(cluster, "n2") as client:
        worker = pool.submit(work)
        try:
            for i in range(2000):
                client.lpush("high", i)
                if i == 50:
                    client.lpush("low", *range(20))
                if i > 50 and not client.llen("low"):
                    break
                time.sleep(0.005)
            assert not client.llen("low")
        finally:
            client.lpush("low", "end")
        worker.result()
