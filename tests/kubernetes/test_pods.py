"""A pod joins when it starts, and ends only when the cluster can spare it."""

import shutil
import subprocess
import sys

import pytest
from fake_kubernetes import has_all_values
from processes import wait_until

import dkv
from dkv._kubernetes import identity, joining


def ids(client):
    return {one.cluster_id for one in client.status().values()}


# ---- scaling ----


def test_a_pod_joins_and_leaves(pods):
    pods.install(4)
    pods.api.replicas = 3
    pods.delete(3).ends()
    pods.nodes[3].ends()
    assert has_all_values(pods.await_members(3))


@pytest.mark.slow
def test_three_pods_join_as_a_team_leave_together_and_return_on_their_volumes(pods):
    pods.install(3)
    for _ in range(2):
        pods.api.replicas = 6
        pods.start(3, 4)
        pods.nodes[3].await_log("waits to join: not running yet: db-5")
        pods.start(5)
        client = pods.await_members(6)
        assert client.ring.teams == (("db-0", "db-1", "db-2"), ("db-3", "db-4", "db-5"))
        assert any("adds db-3, db-4, db-5 to" in pods.nodes[i].log for i in (3, 4, 5))
        pods.api.replicas = 3
        hooks = [pods.delete(i) for i in (5, 4, 3)]
        for step in (*hooks, *(pods.nodes[i] for i in (3, 4, 5))):
            step.ends()
        assert any("removes db-3, db-4, db-5 from" in hook.log for hook in hooks)
        assert has_all_values(pods.await_members(3))
        pods.kill(3, 4, 5)


@pytest.mark.slow
def test_pods_that_never_start_or_have_just_died_are_left_out(pods, monkeypatch):
    pods.install(3)
    pods.api.replicas = 6
    pods.start(3, 4)
    pods.nodes[3].await_log("waits to join: not running yet: db-5")
    pods.kill(4)
    joining.join(pods.enter(3, monkeypatch), gather_s=0)
    assert has_all_values(pods.await_members(4))


@pytest.mark.slow
def test_new_pods_join_when_dns_caches_can_know_them(pods):
    client = pods.install(3)
    pods.api.replicas = 4
    pods.start(3, DKV_POD_PAUSE_SECONDS="3600")
    pods.nodes[3].await_log("waits to join: the new pods have just started")
    assert (client.change(), len(client.nodes)) == (None, 3)
    pods.kill(3)
    pods.start(3, DKV_POD_PAUSE_SECONDS="2")
    assert has_all_values(pods.await_members(4))


@pytest.mark.slow
def test_a_new_pod_is_not_ready_before_it_has_its_keys(pods, monkeypatch):
    client = pods.install(3)
    pods.kill(1)  # holds the change in its first step
    pods.api.replicas = 4
    pods.start(3)
    with pytest.raises(dkv.TimeoutError):
        client.plan(add=pods.enter(3, monkeypatch).members(4)[3:]).apply(timeout=1)
    pods.nodes[3].await_log("a change is running (step 1 of 4), and waits for db-1")

    def is_joining():
        reply = pods.probe(3)
        assert reply != "ready"
        return reply == "joining the cluster"

    wait_until(is_joining, "the node says that it is joining")
    pods.start(1)
    wait_until(lambda: pods.probe(3) == "ready", "the node is ready")
    assert (change := client.change()) is None or change.step > 2


@pytest.mark.slow
def test_a_new_pod_waits_for_a_dead_member_and_can_be_scaled_away_meanwhile(pods):
    client = pods.install(3)
    pods.kill(1)
    pods.api.replicas = 4
    pods.start(3)
    pods.nodes[3].await_log("waits to join: no answer from db-1")
    pods.nodes[3].await_log("its pod adds it automatically")
    pods.api.replicas = 3
    pods.delete(3).ends()
    pods.nodes[3].await_log("the StatefulSet does not ask for this pod")
    assert (client.change(), len(client.nodes)) == (None, 3)


@pytest.mark.slow
def test_scaling_down_never_gives_up_a_dead_pod(pods):
    client = pods.install(5)
    pods.kill(4)
    pods.api.replicas = 3
    hook = pods.delete(3)
    hook.waits("no answer from db-4, whose keys must move too")
    (event,) = pods.api.events
    assert (event["type"], event["involvedObject"]["uid"]) == ("Warning", "first")
    assert "no answer from db-4" in event["message"] and "scale up again" in event["message"]
    assert (client.change(), len(client.nodes)) == (None, 5)
    pods.start(4)
    hook.ends()
    assert has_all_values(pods.await_members(3))


@pytest.mark.slow
def test_a_founder_stays_until_no_replicas_are_wanted(pods):
    pods.install(3)
    pods.api.replicas = 2
    hook = pods.delete(2)
    hook.waits("the cluster needs 3 replicas")
    assert "db-2 cannot leave the cluster: the cluster needs 3" in pods.api.events[0]["message"]
    pods.api.replicas = 0
    hook.ends()
    assert has_all_values(pods.await_members(3))


@pytest.mark.slow
def test_a_start_with_too_few_replicas_is_reported(pods):
    pods.install(4)
    pods.kill(0, 1, 2, 3)
    pods.api.replicas = 3
    pods.start(0, 1, 2)
    pods.nodes[0].await_log("db-3 still hold keys, but have no pods: scale to 4 replicas")


# ---- restarting ----


@pytest.mark.slow
def test_deleted_pods_stop_in_the_order_of_their_deletion(pods):
    pods.install(3)
    first, second = pods.delete(2), pods.delete(1)
    first.ends()
    second.waits("db-2 stops first")
    pods.kill(2)
    del pods.api.deleted["db-2"]
    second.waits("db-2 does not answer")
    pods.start(2)
    second.ends()


@pytest.mark.slow
def test_a_pod_waits_until_clients_can_find_the_nodes_that_have_just_started(pods):
    client = pods.install(3)
    hook = pods.delete(0, DKV_POD_PAUSE_SECONDS="3600")
    hook.waits("db-1 has just started")
    hook.kill()
    pause = client.status()["db-1"].uptime_ms // 1000 + 5
    pods.delete(0, DKV_POD_PAUSE_SECONDS=str(pause)).ends()
    assert client.status()["db-1"].uptime_ms >= 1000 * pause


@pytest.mark.slow
@pytest.mark.parametrize("dead", [(1,), (0, 1, 2)])
def test_a_pod_whose_node_is_dead_waits_for_nobody(pods, dead):
    pods.install(3)
    pods.api.deleted["db-0"] = "2020-01-01T00:00:00Z"
    pods.kill(*dead)
    pods.delete(1).ends()


# ---- the cluster id ----


@pytest.mark.slow
def test_the_id_differs_between_installations_with_the_same_name(pods, monkeypatch):
    def id_of_new_volume(number=0):
        shutil.rmtree(pods.volume(number), ignore_errors=True)
        return identity.cluster_id(pods.enter(number, monkeypatch))

    found = [id_of_new_volume()]
    assert id_of_new_volume(1) == found[0]
    pods.new_certificates()
    found.append(id_of_new_volume())
    for name in ("ca.crt", "namespace"):
        (pods.directory / "account" / name).write_text("another")
        found.append(id_of_new_volume())
    assert len(set(found)) == 4


@pytest.mark.slow
def test_the_id_outlasts_new_certificates_and_then_a_lost_volume(pods):
    before = ids(pods.install(3))
    pods.kill(0, 1, 2)
    pods.new_certificates()
    pods.start(0, 1, 2)
    pods.await_members(3)
    pods.kill(0)
    shutil.rmtree(pods.volume(0))
    pods.start(0)
    client = pods.await_members(3)
    assert ids(client) == before and has_all_values(client)


def test_a_given_id_replaces_that_of_the_volume(pods, monkeypatch):
    pod = pods.enter(0, monkeypatch)
    (pods.volume(0) / "cluster-id").write_text("1111111111111111\n")
    monkeypatch.setenv("DKV_NODE_CLUSTER_ID", "0123456789abcdef")
    assert identity.cluster_id(pod) == "0123456789abcdef"
    monkeypatch.delenv("DKV_NODE_CLUSTER_ID")
    assert identity.cluster_id(pod) == "0123456789abcdef"


def test_outside_a_pod_the_error_names_the_cause():
    command = [sys.executable, "-m", "dkv._kubernetes", "start"]
    done = subprocess.run(command, env={}, capture_output=True, text=True)
    assert done.returncode == 1 and "DKV_NODE_ID is not set: this runs only in" in done.stderr
