"""Deleting keys frees a full disk, also after a crash, and a node with a full disk can restart."""

import itertools
import random
from collections.abc import Iterator
from pathlib import Path

import pytest
import small_disks
from processes import PATIENCE_S, wait_until

import dkv

DISK_MIB = 40
VALUE = bytes(50_000)


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """The data directory of n2, on a small file system of its own."""
    with small_disks.mounted(tmp_path / "n2", DISK_MIB) as path:
        yield path


def fill(client: dkv.Client) -> int:
    """Writes values to all replicas until one of them is full. Returns their number."""
    for number in range(DISK_MIB << 20):
        try:
            client.put(f"key {number}", VALUE, write="all")
        except dkv.NoSpaceError:
            return number
    raise AssertionError("the disk does not get full")


def accepts_values(client: dkv.Client) -> bool:
    try:
        client.put("new", VALUE, write="all")
    except dkv.NoSpaceError:
        return False
    return True


def test_deleted_keys_free_a_full_disk(small_disk: Path, tmp_path: Path) -> None:
    with dkv.Cluster(3, directory=tmp_path, limits={"segment": 4 << 20}) as cluster:
        with cluster.client(write="quorum") as client:
            n_keys = fill(client) + 200
            client.put_many({f"key {i}": VALUE for i in range(n_keys - 200, n_keys)})
            wait_until(lambda: "disk is almost full" in cluster.logs("n2"), "n2 has not logged it")
            cluster.kill("n2")
            cluster.start("n2")
            keys = [f"key {i}" for i in range(n_keys)]
            random.Random(1).shuffle(keys)
            for key in keys[: n_keys * 85 // 100]:
                client.delete(key)
            wait_until(lambda: accepts_values(client), "n2 still refuses values")
            fill(client)
        cluster.stop("n2")
        cluster.start("n2")
        assert "was not closed cleanly" not in cluster.logs("n2")


@pytest.mark.slow
def test_expired_keys_free_a_full_disk_that_has_missed_writes(
    small_disk: Path, tmp_path: Path
) -> None:
    """The node cannot catch up, so the cluster forgets nothing until the node has made room."""
    settings = {"limits": {"segment": 4 << 20}, "timing": {"forget_ms": 500}}
    with (
        dkv.Cluster(3, directory=tmp_path, **settings) as cluster,
        cluster.client(write="quorum") as client,
    ):
        numbers = itertools.count()

        def fill_further() -> bool:
            client.put_many({f"key {next(numbers)}": VALUE for _ in range(100)}, ttl=5)
            return "disk is almost full" in cluster.logs("n2")

        client.put("renewed", VALUE, ttl=5, write="all")
        wait_until(fill_further, "the disk of n2 does not get full")
        lasting = {"renewed": b"new"} | {f"lasting {i}": VALUE for i in range(20)}
        client.put_many(lasting)
        wait_until(lambda: accepts_values(client), "n2 still refuses values")
        assert client.verify(timeout=PATIENCE_S).converged
        left = {key.encode() for key in ("new", *lasting)}
        wait_until(lambda: set(client.keys()) == left, "other keys are left")
        assert client.get("renewed", read="all") == b"new"
