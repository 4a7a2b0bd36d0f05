"""Replicas become identical without reads, and `dkv verify` proves it. Real processes."""

import json
import threading

import pytest
from processes import run_dkv, wait_for_status

import dkv


def verify(cluster: dkv.Cluster, *options: str) -> tuple[int, str]:
    """Runs `dkv verify`; returns its exit status and output."""
    return run_dkv(cluster, "verify", "--timeout", "30", *options)


def put_until_done(client: dkv.Client, items: dict[str, bytes]) -> None:
    """Puts all items at level quorum, and repeats the puts that fail."""
    left = items
    while left:
        results = client.put_many(left, write="quorum", errors="return")
        left = {
            key: value
            for (key, value), result in zip(left.items(), results, strict=True)
            if isinstance(result, dkv.Error)
        }


@pytest.fixture
def cluster(tmp_path):
    with dkv.Cluster(5, 3, directory=tmp_path) as cluster:
        yield cluster


@pytest.mark.slow
def test_replicas_are_identical_after_writes_to_a_healthy_cluster(cluster):
    with cluster.client() as client:
        client.put_many({f"key {i}": b"value" for i in range(1000)})
        client.delete_many([f"key {i}" for i in range(10)])
        certificate = client.verify()
    assert certificate.converged
    assert (certificate.keys, certificate.records, certificate.tombstones) == (990, 1000, 10)
    assert certificate.epoch == 1 and certificate.intervals >= 5 * 256
    assert certificate.unreachable == () and certificate.not_in_sync == {}
    status, output = verify(cluster)
    assert status == 0 and "converged" in output and "990 keys" in output
    status, output = verify(cluster, "--json")
    assert status == 0 and output == json.dumps(certificate.to_dict(), indent=2) + "\n"


@pytest.mark.slow
def test_verify_is_inconclusive_while_a_node_is_down(cluster):
    cluster.kill("n4")
    with cluster.client() as client:
        certificate = client.verify(timeout=2)
    assert not certificate.converged and certificate.keys is None
    assert certificate.unreachable == ("n4",)
    status, output = verify(cluster)
    assert status == 3 and "no answer: n4" in output


@pytest.mark.slow
def test_verify_reaches_a_node_as_soon_as_it_is_back(cluster):
    """Even if the client has just failed to connect to it several times."""
    with cluster.client() as client:
        for _ in range(5):
            cluster.kill("n2")
            for _ in range(3):
                client.put_many(
                    {f"key {i}": b"new" for i in range(300)}, write="quorum", errors="return"
                )
            cluster.start("n2")
            assert client.verify().unreachable == ()


def test_a_node_gets_the_writes_that_it_missed_without_any_read(cluster):
    with cluster.client() as client:
        client.put_many({f"key {i}": b"old" for i in range(3000)})
        cluster.kill("n2")
        put_until_done(client, {f"key {i}": b"new" for i in range(3000)})
        cluster.start("n2")
        assert client.verify(timeout=60).converged
        missed = sum("n2" in client.ring.replicas(f"key {i}") for i in range(3000))
        wait_for_status(client, "n2", lambda status: status.round_age_ms > 0)
        after = client.status()
        sent = sum(status.heal_sent for status in after.values())
        assert after["n2"].heal_fetched + sent >= missed
        assert client.get_many([f"key {i}" for i in range(3000)]) == [b"new"] * 3000


def test_a_wiped_node_comes_back_complete_and_in_sync(cluster):
    with cluster.client() as client:
        client.put_many({f"key {i}": b"value" for i in range(3000)})
        before = client.status()["n3"]
        cluster.kill("n3")
        cluster.wipe("n3")
        cluster.start("n3")
        assert client.verify(timeout=60).converged
        after = wait_for_status(client, "n3", lambda status: status.in_sync)
        assert after.store_id != before.store_id
        assert after.records == before.records <= after.heal_fetched
        assert after.shares_in_sync == after.shares
        wait_for_status(client, "n3", lambda status: status.round_age_ms > 0)
        assert client.verify().not_in_sync == {}
    status, output = verify(cluster)
    assert status == 0 and "3,000 keys" in output


def test_short_differences_during_writes_are_not_reported(cluster):
    stop = threading.Event()

    def write() -> None:
        with cluster.client() as client:
            while not stop.wait(0.05):  # without a pause, some range would always differ
                client.put_many({f"key {i}": b"value" for i in range(100)})

    writer = threading.Thread(target=write)
    writer.start()
    try:
        with cluster.client() as client:
            for _ in range(5):
                assert client.verify(timeout=30).converged
    finally:
        stop.set()
        writer.join()
