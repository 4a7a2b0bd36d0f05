"""`recover` lets real processes go on when most nodes of their cluster are gone for good."""

import contextlib
from pathlib import Path

import pytest
from processes import PATIENCE_S, run_dkv, wait_until

import dkv
from dkv import errors
from dkv.client import ClusterMap
from dkv.recovery import make_recovery

KEYS = {f"key {i}": b"value %d" % i for i in range(200)}


def lose(cluster: dkv.Cluster, *nodes: str, wipe: bool = False) -> None:
    for node in nodes:
        cluster.kill(node)
        if wipe:
            cluster.wipe(node)


def test_one_of_three_nodes_goes_on_and_gets_company(tmp_path: Path) -> None:
    with dkv.Cluster(3, 3, directory=tmp_path) as cluster, cluster.client() as client:
        client.put_many(KEYS)
        lose(cluster, "n2", "n3", wipe=True)
        with pytest.raises(errors.UnavailableError, match=r"n2, n3.*dkv recover") as refused:
            client.plan(remove="n2")
        assert refused.value.nodes == ("n2", "n3")
        before = client.status()["n1"]
        status, output = run_dkv(cluster, "recover")
        assert status == 0 and "n2, n3" in output and "1 copy instead of 3" in output
        assert "No key is lost" in output and "Nothing has changed" in output
        after = client.status()["n1"]
        assert before and after and before.epoch == after.epoch
        status, output = run_dkv(cluster, "recover", "--force")
        assert status == 0 and "done: n1\n" in output
        assert client.get_many(KEYS) == list(KEYS.values())
        client.put("key 7", "new")
        cluster.add()
        cluster.add()
        client.plan(replication=3).apply()
        status, output = run_dkv(cluster, "verify")
        assert status == 0 and "converged" in output
        cluster.kill("n1")
        assert client.get("key 7") == b"new" and client.get("key 8") == KEYS["key 8"]


@pytest.mark.slow
def test_keys_survive_if_one_of_their_nodes_does(tmp_path: Path) -> None:
    lost = ("n1", "n2", "n3")
    with dkv.Cluster(5, 3, directory=tmp_path) as cluster, cluster.client() as client:
        client.put_many(KEYS)
        ring = client.ring
        gone = {key for key in KEYS if set(ring.replicas(key)) <= set(lost)}
        lose(cluster, *lost)
        recovery = client.recover()
        assert recovery.lost == lost and recovery.nodes == ("n4", "n5")
        assert recovery.replication == 2 and 0 < recovery.gone < 0.3 and gone
        assert client.recover(force=True) == recovery
        assert client.nodes == ("n4", "n5")
        cluster.add("n6")
        assert (cluster.directory / "n1").exists()  # its data may be the last copy
        for key, value in KEYS.items():
            assert client.get(key, default=None) == (None if key in gone else value)
        client.put_many(dict.fromkeys(gone, "again"))
        assert client.verify(timeout=30).converged

        cluster.start("n2", wait=False)  # with its old data
        wait_until(lambda: not cluster.alive("n2"), lambda: cluster.logs("n2"), PATIENCE_S)
        assert "declared lost" in cluster.logs("n2") and "--join" in cluster.logs("n2")
        assert client.verify(timeout=30).converged
        assert all(client.get(key) == b"again" for key in gone)


def test_nodes_that_were_leaving_stay_if_they_are_needed(cluster3: dkv.Cluster) -> None:
    """Three of five nodes remain, but two of these were about to leave."""
    nodes = [dkv.Member(f"n{i}") for i in range(1, 6)]
    answer = cluster3.status()["n1"]
    status = {"n1": None, "n2": None, "n3": answer, "n4": answer, "n5": answer}
    for replication, remaining in ((3, ("n3", "n4", "n5")), (1, ("n3",))):
        ring = dkv.Ring(nodes[:3], replication)
        known = ClusterMap(4, ring, step=3, adds=(), removes=tuple(nodes[3:]))
        recovery = make_recovery(known, status)
        assert recovery.lost == ("n1", "n2") and recovery.nodes == remaining
        assert recovery.replication == replication


@pytest.mark.slow
def test_a_node_that_was_only_frozen_learns_that_it_is_lost(tmp_path: Path) -> None:
    """One of two nodes is only half, so it needs a recovery too."""
    with dkv.Cluster(2, 2, directory=tmp_path) as cluster, cluster.client(timeout=2) as client:
        client.put_many(KEYS)
        cluster.pause("n2")
        assert client.recover(force=True).lost == ("n2",)
        client.put("key 1", "new")
        cluster.resume("n2")
        # n2 asks n1 about its part of the keys, unless it has learned it already
        with contextlib.suppress(dkv.Error), dkv.connect(cluster.address("n2")) as late:
            late.get_many([f"missing {i}" for i in range(50)])
        wait_until(lambda: not cluster.alive("n2"), lambda: cluster.logs("n2"), PATIENCE_S)
        assert "declared lost" in cluster.logs("n2")
        assert client.get("key 1") == b"new" and client.nodes == ("n1",)


@pytest.mark.slow
def test_a_cluster_with_new_disks_can_change_again(tmp_path: Path) -> None:
    """Two of three nodes have forgotten how they voted."""
    with dkv.Cluster(3, 3, directory=tmp_path) as cluster, cluster.client() as client:
        client.put_many(KEYS)
        lose(cluster, "n2", "n3", wipe=True)
        cluster.start("n2")
        cluster.start("n3")
        with pytest.raises(errors.UnavailableError):
            client.plan(weights={"n1": 2}).apply()
        status, output = run_dkv(cluster, "recover")
        assert status == 0 and "All nodes answer" in output
        status, output = run_dkv(cluster, "recover", "--force")
        assert status == 0 and "done: n1, n2, n3" in output
        client.plan(weights={"n1": 2}).apply()
        assert client.get_many(KEYS) == list(KEYS.values())
        assert client.verify(timeout=30).converged
