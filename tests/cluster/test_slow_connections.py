"""A write that has moved on from replicas that are slow to connect can return to them."""

import itertools
import threading

import pytest
from processes import PATIENCE_S

import dkv

SLOW_S = 1.0  # enough for the write to visit all three replicas


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["pause", "kill"])
def test_a_write_at_quorum_succeeds_whichever_replica_fails(fault):
    with dkv.Cluster(6, teams=True) as cluster, cluster.client() as other:
        team = next(one for one in other.status().teams if "n1" not in one)
        key = next(key for key in map(str, itertools.count()) if other.ring.owner(key) in team)

        def resume(nodes):
            for node in nodes:
                cluster.resume(node)

        for failing in team:
            slow = [node for node in team if node != failing]
            other.put(key, "all are up", timeout=PATIENCE_S)
            with dkv.connect(cluster.address("n1"), timeout=PATIENCE_S) as client:
                getattr(cluster, fault)(failing)
                for node in slow:
                    cluster.pause(node)
                timer = threading.Timer(SLOW_S, resume, [slow])
                timer.start()
                try:
                    client.put(key, failing, write="quorum")
                finally:
                    timer.join()
                assert client.get(key, read="quorum") == failing.encode()
            (cluster.resume if fault == "pause" else cluster.start)(failing)
