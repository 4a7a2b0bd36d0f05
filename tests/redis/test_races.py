"""Plain SETs race commands, transactions and expiry. Nobody gets an error."""

import itertools
import random
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from redis_clients import connect

import dkv


def race(pool, *rivals):
    """Runs the functions at almost the same time, and returns their results."""

    def run(rival):
        time.sleep(random.uniform(0, 0.004))
        return rival()

    return list(pool.map(run, rivals))


def jitter(cluster):
    for a, b in itertools.combinations(cluster.nodes, 2):
        cluster.slow_link(a, b, latency=(0.0001, 0.004))


@pytest.mark.parametrize("rounds", [8, pytest.param(200, marks=pytest.mark.release)])
def test_a_set_races_transactions_that_read_and_expire_its_key(rounds):
    """Celery sets the size of a chord while a worker reports a part of it."""
    with dkv.Cluster(3, standalone=True) as cluster, ThreadPoolExecutor(2) as pool:
        worker, producer = connect(cluster, "n1"), connect(cluster, "n2")
        jitter(cluster)
        for i in range(rounds):
            keys = [f"size{i}.{k}" for k in range(10)]
            sets, multi = producer.pipeline(transaction=False), worker.pipeline()
            for key in keys:
                sets.set(key, 7)
                multi.get(key).expire(key, 600)
            _, seen = race(pool, sets.execute, multi.rpush("parts", i).execute)
            assert worker.mget(keys) == ["7"] * len(keys) and seen[-1] == i + 1
            assert [worker.ttl(key) > 0 for key in keys] == seen[1::2]


@pytest.mark.slow
@pytest.mark.parametrize("nodes", [3, pytest.param(5, marks=pytest.mark.release)])
def test_a_set_races_increments_through_two_other_nodes(nodes):
    orders = {(1, 2, "100"), (1, 101, "101"), (101, 102, "102")}
    with dkv.Cluster(nodes, standalone=True) as cluster, ThreadPoolExecutor(3) as pool:
        clients = [connect(cluster, node) for node in ("n1", "n2", "n3")]
        jitter(cluster)
        for i in range(20):
            keys = [f"k{i}.{k}" for k in range(10)]
            pipes = [client.pipeline(transaction=False) for client in clients]
            for key in keys:
                pipes[0].set(key, 100)
                pipes[1].incr(key)
                pipes[2].incr(key)
            _, first, second = race(pool, *(pipe.execute for pipe in pipes))
            for a, b, value in zip(first, second, clients[0].mget(keys), strict=True):
                assert (min(a, b), max(a, b), value) in orders


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["kill", "pause"])
@pytest.mark.parametrize("nodes", [3, pytest.param(5, marks=pytest.mark.release)])
def test_two_writes_race_just_as_a_replica_fails(nodes, fault):
    """The slow link makes them collide, and nothing of the race gets to n3 before it fails."""
    orders = {("True", "100"), ("True", "7"), ("1", "100"), ("101", "101")}
    keys = [f"k{i}" for i in range(160)]
    with dkv.Cluster(nodes, standalone=True) as cluster, ThreadPoolExecutor(2) as pool:
        clients = [connect(cluster, node) for node in ("n1", "n2")]
        for client, i in itertools.product(clients, range(10)):
            client.set(f"opens links {i}", 1)
        sets, rivals = (client.pipeline(transaction=False) for client in clients)
        for key in keys:
            sets.set(key, 100)
        for key in keys[:80]:
            rivals.set(key, 7)
        for key in keys[80:]:
            rivals.incr(key)
        cluster.slow_link("n1", "n2", latency=0.03)
        cluster.pause("n3")
        running = [pool.submit(pipe.execute) for pipe in (rivals, sets)]
        if fault == "kill":
            time.sleep(0.03)
            cluster.kill("n3")
        replies, _ = (future.result() for future in running)
        assert set(zip(map(str, replies), clients[0].mget(keys), strict=True)) <= orders


@pytest.mark.slow
def test_the_last_event_of_a_key_that_was_renewed_late_is_set():
    def renew_late(key):
        client.set(key, 1, px=50)
        time.sleep(random.uniform(0.12, 0.17))
        client.set(key, 1)

    with dkv.Cluster(3, standalone=True) as cluster, ThreadPoolExecutor(40) as pool:
        client = connect(cluster, "n1")
        client.config_set("notify-keyspace-events", "K$x")
        jitter(cluster)
        listener = client.pubsub()
        listener.psubscribe("__keyspace@0__:*")
        assert listener.get_message(timeout=30)
        list(pool.map(renew_late, range(300)))
        for node in cluster.nodes:  # the events of one node keep their order
            connect(cluster, node).set(node, 1)
        last = {}
        while len(last) < 300 + len(cluster.nodes):
            message = listener.get_message(timeout=30)
            last[message["channel"]] = message["data"]
        assert set(last.values()) == {"set"}
