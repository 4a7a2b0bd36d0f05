"""A data directory that went back in time is noticed, and the node gets its newer records back.

A node hears how far the logs of others have come with each answer to a write, otherwise within a
second.
"""

import shutil
import time

import pytest

import dkv


def test_a_restored_directory_is_noticed(tmp_path):
    with dkv.Cluster(3, directory=tmp_path) as cluster, cluster.client(write="quorum") as client:
        client.put_many({f"key {i}": b"old" for i in range(500)})
        shutil.copytree(tmp_path / "n2", tmp_path / "copy")  # while the node runs
        client.put_many({f"key {i}": b"new" for i in range(500)})
        assert client.verify(timeout=30).converged
        time.sleep(2)  # by now the others know how far n2 has come
        cluster.kill("n2")
        shutil.rmtree(tmp_path / "n2")
        (tmp_path / "copy").rename(tmp_path / "n2")
        cluster.start("n2")
        assert client.verify(timeout=30).converged
        assert "restored from an old copy" in cluster.logs("n2")
        for node in ("n1", "n3"):
            cluster.kill(node)
        found = client.get_many([f"key {i}" for i in range(500)])
        assert set(found) == {b"new"}


@pytest.mark.slow
def test_a_truncated_log_is_noticed(tmp_path):
    """The last megabyte of confirmed records is cut off after a kill."""
    with dkv.Cluster(3, directory=tmp_path) as cluster, cluster.client(write="quorum") as client:
        client.put_many({f"key {i}": bytes(1000) for i in range(500)})
        assert client.verify(timeout=30).converged
        time.sleep(2)  # by now the others know how far n2 has come
        cluster.kill("n2")
        segment = max((tmp_path / "n2").glob("*.seg"), key=lambda path: path.name)
        with segment.open("r+b") as file:
            file.truncate(100_000)
        cluster.start("n2")
        assert client.verify(timeout=30).converged
        assert "has lost its end" in cluster.logs("n2")
