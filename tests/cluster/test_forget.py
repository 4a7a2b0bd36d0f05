"""Deletions are forgotten for good, and no deleted key returns. Real processes."""

import shutil
import threading
import time
from array import array
from concurrent.futures import ThreadPoolExecutor

import pytest
from processes import run_dkv, wait_for_status, wait_until

import dkv
from dkv._admin.spans import Search

FORGET_MS = 1500
KEYS = [f"key {i}" for i in range(2000)]


@pytest.fixture
def cluster(tmp_path):
    with dkv.Cluster(3, 3, directory=tmp_path, timing={"forget_ms": FORGET_MS}) as cluster:
        yield cluster


def tombstones(client: dkv.Client) -> list[int | None]:
    return [one and one.tombstones for one in client.status().values()]


def await_none_left(client: dkv.Client) -> None:
    wait_until(lambda: set(tombstones(client)) == {0}, lambda: str(client.status()))


def delete_all(client: dkv.Client) -> None:
    """Deletes all keys while a node is down. The first attempts may still wait for it."""
    results = client.delete_many(KEYS, write="quorum", errors="return")
    failed = [key for key, one in zip(KEYS, results, strict=True) if isinstance(one, Exception)]
    client.delete_many(failed, write="quorum")


def test_deletions_are_forgotten_by_all_nodes(cluster):
    with cluster.client() as client:
        client.put_many(dict.fromkeys(KEYS, b"value"))
        client.delete_many(KEYS[100:])
        await_none_left(client)
        certificate = client.verify()
        assert certificate.converged
        assert (certificate.keys, certificate.tombstones) == (100, 0)
        assert all(one and one.forgotten_ms for one in client.status().values())
        assert client.get_many(KEYS) == [b"value"] * 100 + [None] * 1900


@pytest.mark.slow
def test_hot_keys_stop_neither_forgetting_nor_verify(cluster):
    stop = threading.Event()

    def heat() -> None:
        with cluster.client(write="one") as own:
            while not stop.is_set():
                own.put_many(dict.fromkeys(KEYS[:100], b"hot"), errors="return")

    with cluster.client() as client, ThreadPoolExecutor(2) as pool:
        client.put_many(dict.fromkeys(KEYS, b"value"))
        writers = [pool.submit(heat) for _ in range(2)]
        try:
            client.delete_many(KEYS[1000:])
            await_none_left(client)
            assert client.verify(timeout=30).converged
            # All tokens as one range: its digests are hardly ever equal.
            search, everything = Search(client._spans_of), {(0, 2**64 - 1): ("n1", "n2", "n3")}
            wait_until(lambda: search.step(everything, time.monotonic() + 5), lambda: "differs")
        finally:
            stop.set()
        for writer in writers:
            writer.result()


def test_nodes_list_the_versions_of_small_spans_only(cluster):
    with cluster.client() as client:
        client.put_many(dict.fromkeys(KEYS[:16], b"value"))
        client.put(KEYS[0], b"newer")
        [[span]] = client._spans_of(("n1",), [(0, 2**64 - 1)], 30)
        assert len(span.versions) == 16
        client.put(KEYS[16], b"value")
        [[span]] = client._spans_of(("n1",), [(0, 2**64 - 1)], 30)
        assert span.versions is None
        for bad in ([(2, 1)], [(0, 1)] * 513):
            [refusal] = client._native.spans(("n1",), array("Q", sum(bad, ())).tobytes(), 30_000)
            assert isinstance(refusal, dkv.InvalidArgumentError)


@pytest.mark.long
def test_expired_keys_leave_a_full_index():
    """The expired keys are all in the active segment, which only new keys would fill."""
    options = {"timing": {"forget_ms": FORGET_MS}, "limits": dkv.Limits(index_memory=1 << 20)}
    with dkv.Cluster(3, 3, **options) as cluster, cluster.client() as client:

        def refuses(prefix: str, **ttl: float) -> bool:
            values = {f"{prefix} {key}": b"" for key in KEYS}
            results = client.put_many(values, errors="return", **ttl)
            return any(isinstance(one, dkv.Error) for one in results)

        assert any(refuses(str(i), ttl=8) for i in range(50))
        wait_until(lambda: not refuses("later"), lambda: str(client.status()))


@pytest.mark.slow
def test_a_node_that_was_away_brings_no_deleted_key_back(cluster):
    """The others keep the deletions until it has heard of them."""
    with cluster.client() as client:
        client.put_many(dict.fromkeys(KEYS, b"value"))
        cluster.kill("n2")
        delete_all(client)

        def is_named() -> bool:
            return any(one and one.deletions_wait_for == "n2" for one in client.status().values())

        wait_until(is_named, lambda: str(client.status()))
        assert tombstones(client) == [2000, None, 2000]
        output = run_dkv(cluster, "status")[1]
        assert "2,000 deletions wait for n2" in output

        cluster.start("n2")
        await_none_left(client)
        certificate = client.verify()
        assert certificate.converged and certificate.records == 0
        assert client.get_many(KEYS, read="one") == [None] * 2000
        assert list(client.keys()) == []


@pytest.mark.slow
def test_a_dead_node_delays_only_the_deletions_of_its_own_keys(tmp_path):
    timing = {"forget_ms": FORGET_MS}
    with (
        dkv.Cluster(5, 3, directory=tmp_path, timing=timing) as cluster,
        cluster.client() as client,
    ):
        client.put_many(dict.fromkeys(KEYS, b"value"))
        cluster.kill("n2")
        delete_all(client)
        left = sum("n2" in client.ring.replicas(key) for key in KEYS)
        assert 0 < left < 2000

        def waiting() -> int:
            return sum(count for count in tombstones(client) if count)

        # Each of them has two other replicas.
        wait_until(lambda: waiting() == 2 * left, lambda: str(client.status()))
        cluster.start("n2")
        await_none_left(client)
        certificate = client.verify()
        assert certificate.converged and certificate.records == 0


@pytest.mark.slow
def test_an_old_copy_of_a_disk_brings_no_deleted_key_back(cluster, tmp_path):
    """Even if the other nodes have forgotten that the keys were deleted."""
    with cluster.client() as client:
        client.put_many(dict.fromkeys(KEYS, b"value"))
        cluster.stop("n3")
        shutil.copytree(tmp_path / "n3", tmp_path / "old")
        cluster.start("n3")
        client.delete_many(KEYS)
        await_none_left(client)
        cluster.kill("n3")
        shutil.rmtree(tmp_path / "n3")
        shutil.copytree(tmp_path / "old", tmp_path / "n3")
        cluster.start("n3")
        wait_for_status(client, "n3", lambda status: status.in_sync)
        await_none_left(client)
        certificate = client.verify()
        assert certificate.converged and certificate.records == 0
        assert client.get_many(KEYS) == [None] * 2000


@pytest.mark.slow
def test_a_backup_brings_back_keys_whose_deletion_was_forgotten(cluster, tmp_path):
    """They are new writes, so they stay. Keys that were changed later stay as they are."""
    backup = str(tmp_path / "backup.dkv")
    with cluster.client() as client:
        client.put_many(dict.fromkeys(KEYS, b"old"))
        assert run_dkv(cluster, "export", backup)[0] == 0
        client.delete_many(KEYS[100:])
        client.put("key 0", b"new")
        await_none_left(client)
        status, output = run_dkv(cluster, "import", backup)
        assert status == 0, output
        assert client.get_many(KEYS) == [b"new"] + [b"old"] * 1999
        client.delete_many(KEYS)
        await_none_left(client)
        assert client.verify().converged and list(client.keys()) == []
