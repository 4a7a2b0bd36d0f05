"""One broken link, or one dead replica, does not stop the writes that the other nodes can do."""

import contextlib
import functools
import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from chaos import views
from processes import wait_for_status, wait_for_success, wait_until

import dkv


def port_of(cluster, node):
    return redis.Redis.from_url(f"redis://{cluster.plain_address(node)}")


def is_set(port):
    with contextlib.suppress(redis.ResponseError):
        return port.set("key", "value")


@pytest.mark.slow
def test_writes_and_repairs_go_around_each_broken_link():
    with (
        dkv.Cluster(3) as cluster,
        views.relayed(cluster, ()) as relay,
        views.connect(cluster, relay, None) as client,
    ):
        records = 1
        for a, b in itertools.combinations(cluster.nodes, 2):
            relay.set({(a, b): "refuse", (b, a): "refuse"})
            for node in cluster.nodes:  # until all have noticed which links work
                with port_of(cluster, node) as port:
                    wait_until(functools.partial(is_set, port), f"{node} takes writes")
                    assert all(port.set("key", i) for i in range(5))
            wait_for_success(lambda: client.put("key", "value"))
            for i in range(5):
                client.put("key", str(i))

            keys = [f"{a} {b} {i}" for i in range(30)]
            client.put_many(dict.fromkeys(keys, "value"), write="quorum")
            records += len(keys)
            for node in (a, b):
                wait_for_status(client, node, lambda status, n=records: status.records == n)
            relay.set({(a, b): "pass", (b, a): "pass"})


def test_redis_ports_write_one_key_at_once_while_a_replica_is_dead():
    with dkv.Cluster(3) as cluster:
        for node in ("n1", "n2"):
            cluster.stop(node)
            with cluster.configuration(node).open("a") as file:
                file.write("listen: {plain_write: quorum}\n")
            cluster.start(node)
        cluster.kill("n3")
        together = threading.Barrier(2, timeout=60)

        def write(node):
            with port_of(cluster, node) as port:
                wait_until(lambda: is_set(port), f"{node} takes writes")
                return [(together.wait(), is_set(port))[1] for _ in range(100)]

        with ThreadPoolExecutor(2) as pool:
            assert list(pool.map(write, ("n1", "n2"))) == [[True] * 100] * 2
