"""A change that could not finish without a member does not begin."""

import contextlib

import pytest
from archives import command
from processes import PATIENCE_S, wait_until

import dkv


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setattr("dkv.plan.RETURN_S", 0.0)
    with dkv.Cluster(3, 2) as cluster:
        yield cluster


def check_refused(client, call, reason):
    with pytest.raises(dkv.UnavailableError, match=f"{reason}: .*restart n3.*replace") as caught:
        call()
    assert (caught.value.outcome, caught.value.nodes) == ("not applied", ("n3",))
    assert client.change() is None


def test_a_dead_member_stops_every_change_but_its_replacement(cluster):
    with cluster.client() as client:
        plan = client.plan(remove="n3")  # it would hand over its keys
        cluster.kill("n3")
        for call in (
            plan.apply,
            lambda: client.plan(replication=3).apply(timeout=PATIENCE_S),
            cluster.add,
            lambda: cluster.remove("n2"),
        ):
            check_refused(client, call, "n3 does not answer")
        assert "refused unless it returns" in command(cluster, "plan", "weight", "n1", "2")[1]
        status, said = command(cluster, "apply")
        assert status and "the change is refused" in said
        assert client.plan().epoch == plan.epoch and list(cluster.addresses) == ["n1", "n2", "n3"]
    assert cluster.replace("n3") in cluster.nodes


@pytest.mark.slow
def test_so_does_a_member_that_hangs(cluster):
    with cluster.client(timeout=3) as client:
        plan = client.plan(replication=3)
        cluster.pause("n3")
        check_refused(client, plan.apply, "n3 does not answer")
        cluster.resume("n3")


@pytest.mark.slow
def test_so_does_a_disk_that_hangs(cluster):
    with cluster.client() as client:
        keys = (f"key {i}" for i in range(100))
        key = next(key for key in keys if "n3" in client.ring.replicas(key))
        cluster.slow_disk("n3", bytes_per_second=1000)
        with contextlib.suppress(dkv.TimeoutError, dkv.UnavailableError):
            client.put(key, bytes(500_000), write="one")
        wait_until(lambda: client.status()["n3"].disk_hangs, "n3 has noticed")
        check_refused(client, client.plan(replication=3).apply, "the disk of n3 hangs")
        cluster.kill("n3")


@pytest.mark.slow
def test_a_member_that_restarts_only_delays_the_change(cluster, monkeypatch):
    def start(text):
        assert "n3 does not answer: waiting" in text and client.change() is None
        cluster.start("n3", wait=False)

    monkeypatch.setattr("dkv.plan.RETURN_S", PATIENCE_S)
    monkeypatch.setattr("dkv.plan.print", start, raising=False)
    cluster.stop("n3")
    with cluster.client() as client:
        client.plan(replication=3).apply(progress=True)
        assert client.ring.replication == 3
