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


def small_cluster(directory, **timing) -> dkv.Cluster:
    limits = dkv.Limits(index_memory=1 << 20, segment=4 << 20)
    return dkv.Cluster(3, directory=directory, limits=limits, timing={"forget_ms": 500, **timing})


def left_behind(client: dkv.Client) -> set[str]:
    answers = [one for one in client.status().values() if one]
    return {peer.id for one in answers for peer in one.peers if peer.left_behind}


def put_short_lived(client: dkv.Client, batch: int) -> list[dkv.Error]:
    values = {f"{batch} {key}": b"x" * 300 for key in KEYS[:1000]}
    results = client.put_many(values, write="quorum", ttl=0.1, errors="return")
    return [one for one in results if isinstance(one, dkv.Error)]


def await_return(cluster: dkv.Cluster, client: dkv.Client) -> None:
    """Starts n1 with its old data, in which all KEYS exist."""
    cluster.start("n1")
    wait_until(lambda: "while this one was away" in cluster.logs("n1"), lambda: cluster.logs("n1"))

    def is_whole() -> bool:
        return all(one and one.in_sync for one in client.status().values())

    wait_until(lambda: is_whole() and not left_behind(client), lambda: str(client.status()))
    assert client.get_many(KEYS, read="all") == [None] * 2000
    assert client.get("kept", read="all") == b"value"


@pytest.mark.slow
def test_a_threatening_backlog_is_purged_without_a_dead_node(tmp_path):
    with small_cluster(tmp_path) as cluster, cluster.client() as client:
        client.put_many(dict.fromkeys([*KEYS, "kept"], b"value"))
        cluster.kill("n1")
        delete_all(client)
        for batch in range(10):
            assert not put_short_lived(client, batch)
        wait_until(lambda: tombstones(client) == [None, 0, 0], lambda: str(client.status()))
        assert left_behind(client) == {"n1"}
        assert "purged without n1" in run_dkv(cluster, "status")[1]

        def findings() -> list[list[str]]:
            """Until a slow round of purging has ended, there is a second one."""
            return [list(one.nodes) for one in client.doctor() if one.check == "deletions"]

        wait_until(lambda: findings() == [["n1"]], lambda: str(client.doctor()))
        assert cluster.logs("n2").count("node n1 is left behind") == 1
        await_return(cluster, client)


@pytest.mark.slow
def test_with_the_setting_never_only_an_operator_leaves_a_node_behind(tmp_path):
    """Until then, the errors and the status name the node, and count the expired keys."""
    with small_cluster(tmp_path, absence_ms="never") as cluster, cluster.client() as client:
        client.put_many(dict.fromkeys([*KEYS, "kept"], b"value"))
        cluster.kill("n1")
        delete_all(client)
        assert any(put_short_lived(client, batch) for batch in range(100))

        def names_it() -> bool:
            errors = put_short_lived(client, 100)
            return bool(errors) and all("wait for n1" in str(one) for one in errors)

        wait_until(names_it, lambda: str(put_short_lived(client, 100)[:1]))
        wait_until(lambda: client.status()["n2"].waiting_deletions > 15_000, "too few wait")
        wait_until(lambda: "deletions wait for n1" in run_dkv(cluster, "status")[1], "unnamed")
        assert "delete keys" not in run_dkv(cluster, "status")[1].split("refused (")[0]
        assert not left_behind(client)

        client.declare_lost("n1")
        wait_until(lambda: not put_short_lived(client, 101), lambda: str(client.status()))
        wait_until(lambda: tombstones(client) == [None, 0, 0], lambda: str(client.status()))
        await_return(cluster, client)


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
