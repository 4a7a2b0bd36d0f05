"""Clusters of real nodes begin in teams, keep them through changes, and can be regrouped."""

import pytest

import dkv
from dkv.plan import begin

VALUES = {b"key%d" % i: b"%d" % i for i in range(200)}


def fill(client):
    for key, value in VALUES.items():
        client.put(key, value)


def check(client):
    assert sorted(client.keys()) == sorted(VALUES)
    assert {key: client.get(key, read="all") for key in VALUES} == VALUES


def test_a_cluster_begins_in_teams_and_keeps_them(tmp_path):
    with dkv.Cluster(4, teams=True, directory=tmp_path) as cluster, cluster.client() as client:
        assert client.ring == cluster.ring
        assert client.ring.teams == (("n1", "n2", "n3"), ("n4",))
        fill(client)
    with dkv.Cluster(directory=tmp_path) as cluster, cluster.client() as client:
        assert client.ring == cluster.ring
        cluster.add()
        cluster.kill("n2")
        cluster.replace("n2")
        cluster.remove("n4")
        assert cluster.ring.teams == (("n1", "n3", "n6"), ("n5",))
        check(client)


@pytest.mark.slow
def test_a_busy_client_has_a_coordinator_in_each_team_instead_of_a_relay():
    with dkv.Cluster(6, teams=True) as cluster:
        workload = dkv.bench.Workload(size=10, keys=2000, read_share=1)
        dkv.bench.run(cluster, workload, seconds=0.1, warmup=0)  # writes all keys first
        status = cluster.status()
        for team in cluster.ring.teams:
            assert sum(status[node].puts for node in team) > 800


def test_regrouping_three_nodes_moves_nothing():
    with dkv.Cluster(3) as cluster, cluster.client() as client:
        fill(client)
        plan = client.plan(regroup=True)
        assert plan.keys == plan.effect.moved == 0
        plan.apply()
        assert client.ring.teams == (("n1", "n2", "n3"),)
        check(client)


@pytest.mark.slow
def test_teams_form_change_their_size_and_end():
    with dkv.Cluster(6) as cluster, cluster.client() as client:
        fill(client)
        for edit, sizes in [({"regroup": True}, [3, 3]), ({"replication": 2}, [2, 2, 2])]:
            client.plan(**edit).apply()
            assert [len(team) for team in client.ring.teams] == sizes
            check(client)
        plan = client.plan(weights={"n1": 2})
        assert "Teams need equal weights, so this plan ends them" in str(plan)
        plan.apply()
        assert not client.ring.teams
        assert "this plan forms none" in str(client.plan(regroup=True))
        check(client)


def test_nodes_refuse_a_plan_that_ignores_teams():
    with dkv.Cluster(4, teams=True) as cluster, cluster.client() as client:
        members = client.ring.members
        for ring in dkv.Ring(members[1:]), dkv.Ring(members, 2):
            with pytest.raises(dkv.InvalidArgumentError, match="would break the cluster's teams"):
                begin(client, client.plan().epoch, ring, "", 30_000)
        assert client.change() is None
