"""Nodes make a session wait instead of refusing it, and bulk calls end when nothing completes."""

import os
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from processes import PATIENCE_S

import dkv

LARGE = os.urandom(1 << 20)


def peak_mib(cluster, node):
    status = Path(f"/proc/{cluster.pid(node)}/status").read_text()
    return int(status.split("VmHWM:")[1].split()[0]) >> 10


@pytest.mark.slow
@pytest.mark.parametrize("level", ["one", "quorum"])
def test_large_answers_after_small_ones_are_not_refused(level):
    """After the small answers, the client asks for 1,024 values at once, as earlier releases do.
    They have no second try, so the node must not refuse any. Nor may it buffer them all."""
    nodes = 1 if level == "one" else 3
    with dkv.Cluster(nodes, nodes) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        small, large = [f"small:{i}" for i in range(500)], [f"large:{i}" for i in range(20)]
        client.put_many(dict.fromkeys(small, b"") | dict.fromkeys(large, LARGE))
        before = peak_mib(cluster, "n1")
        client.get_many(small, read=level)
        assert client.get_many(large * 20, read=level).count(LARGE) == 400
        assert not any(node.refused_busy for node in client.status().values())
        if not os.environ.get("DKV_NODE"):  # a sanitizer keeps freed memory
            assert peak_mib(cluster, "n1") - before < 150


@pytest.mark.slow
def test_many_clients_read_large_values_without_losing_their_connections():
    """Together they ask for much more than the node's buffers hold."""
    together = threading.Barrier(16)

    def read(_):
        with cluster.client(timeout=PATIENCE_S) as client:
            client.get_many(["small"] * 200)
            together.wait(PATIENCE_S)
            return client.get_many(["large"] * 40).count(LARGE)

    with dkv.Cluster(1, 1) as cluster, ThreadPoolExecutor(16) as pool:
        with cluster.client(timeout=PATIENCE_S) as client:
            client.put_many({"small": b"", "large": LARGE})
        cluster.slow_disk("n1", latency=0.01)  # so that their reads overlap
        assert list(pool.map(read, range(16))) == [40] * 16


def test_a_session_waits_at_the_limit_of_requests():
    limits = {"requests": 16}
    with dkv.Cluster(1, 1, limits=limits) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        client.put_many({str(i): "" for i in range(500)})
        assert client.status()["n1"].refused_busy == 0


@pytest.mark.slow
def test_a_bulk_call_outlasts_its_timeout_while_it_makes_progress():
    """The disk needs at least five seconds for these values."""
    with dkv.Cluster(1, 1) as cluster, cluster.client(timeout=3) as client:
        cluster.slow_disk("n1", bytes_per_second=10 << 20)
        assert len(client.put_many({str(i): LARGE for i in range(50)})) == 50


def test_a_bulk_call_ends_when_nothing_completes():
    """It doesn't take another timeout for each thousand keys."""
    with dkv.Cluster(1, 1) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        client.put("first", "")
        cluster.pause("n1")
        results = client.put_many({str(i): "" for i in range(20_000)}, timeout=0.2, errors="return")
        cluster.resume("n1")
    assert {(type(error), error.outcome) for error in results[1024:]} == {
        (dkv.BusyError, "not applied")
    }
    assert "not sent" in str(results[-1])


def test_the_last_value_of_a_key_in_a_bulk_call_wins(client3):
    pairs = [(f"repeated:{i % 3}", LARGE if i < 6 else str(i)) for i in range(12)]
    client3.put_many(pairs)
    assert client3.get_many(f"repeated:{i}" for i in range(3)) == [b"9", b"10", b"11"]
