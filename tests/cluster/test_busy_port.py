"""A busy Redis port in a cluster with more nodes than copies lets requests share messages."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

import dkv

KEYS = [f"key {i}" for i in range(300)]


@pytest.fixture(scope="module")
def cluster():
    with dkv.Cluster(6, 3) as cluster:
        yield cluster


def port_of(cluster, node):
    return redis.Redis.from_url(f"redis://{cluster.plain_address(node)}")


def set_all(port, keys, value):
    pipeline = port.pipeline(transaction=False)
    for key in keys:
        pipeline.set(key, value)
    assert all(pipeline.execute())


def test_a_busy_node_coordinates_the_writes_of_all_keys(cluster):
    """Otherwise the other nodes would issue half of the versions."""
    with port_of(cluster, "n1") as port, cluster.client() as client:
        for _ in range(200):  # until the node has links to all others, and feature level 2
            set_all(port, KEYS, "value")
            origins = [client.get_versioned(key, read="all").version.origin for key in KEYS]
            if max(map(origins.count, origins)) > 0.9 * len(KEYS):
                return
    pytest.fail("the node forwards its writes")


@pytest.mark.slow
def test_writes_of_a_busy_node_join_increments(cluster):
    """None of them ends as unknown, although the node does not know which keys are counters."""
    counters = [f"counter {i}" for i in range(12)]
    is_over = threading.Event()

    def increment(port):
        pipeline = port.pipeline(transaction=False)
        for key in counters:
            pipeline.incr(key)
        pipeline.execute()

    def go_on_incrementing(port):
        while not is_over.is_set():
            increment(port)

    with port_of(cluster, "n1") as one, port_of(cluster, "n2") as other:
        increment(other)
        with ThreadPoolExecutor(1) as pool:
            running = pool.submit(go_on_incrementing, other)
            try:
                for _ in range(60):
                    set_all(one, counters, 0)
            finally:
                is_over.set()
            running.result()


def test_many_connections_read_their_own_writes(cluster):
    def work(number):
        keys = [f"{number} {i}" for i in range(8)]
        with port_of(cluster, "n3") as port:
            for value in range(10):
                set_all(port, keys, value)
                pipeline = port.pipeline(transaction=False)
                for key in keys:
                    pipeline.get(key)
                assert pipeline.execute() == [b"%d" % value] * len(keys)
                assert port.get(keys[value % 8]) == b"%d" % value

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(work, range(8)))
