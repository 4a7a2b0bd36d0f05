"""Deleting keys frees a full disk, also after a crash, and a node with a full disk can restart."""

import random
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from processes import wait_until

import dkv

DISK_MIB = 40
VALUE = bytes(50_000)


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """The data directory of n2, on a small file system of its own."""
    path = tmp_path / "n2"
    path.mkdir()
    command = ["mount", "-t", "tmpfs", "-o", f"size={DISK_MIB}m", "tmpfs", str(path)]
    mounted = subprocess.run(command, capture_output=True, text=True)
    if mounted.returncode != 0:
        pytest.skip(f"this user cannot mount a small disk: {mounted.stderr.strip()}")
    yield path
    subprocess.run(["umount", "--lazy", str(path)], check=True)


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
