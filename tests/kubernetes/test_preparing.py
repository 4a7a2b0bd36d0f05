"""Helm's job refuses a change that would lose keys, and completes the Secret."""

import base64
import json

import pytest
from processes import wait_until

import dkv
from dkv import tls
from dkv._kubernetes import preparing, secret


@pytest.fixture
def prepare(pods, monkeypatch):
    def run(replicas=3, name="db", **more):
        task = {"name": name, "replicas": replicas, **more}
        monkeypatch.setenv("DKV_POD_TASK", json.dumps(task))
        preparing.prepare(patience_s=0)

    pods.enter(0, monkeypatch)
    return run


# ---- the Secret ----


@pytest.fixture
def complete(pods, prepare):
    """Returns the files of the Secret."""

    def run(hosts=("db-0",), passwords=("password",)):
        prepare(secret={"metadata": {}, "hosts": hosts, "passwords": passwords})
        return {key: base64.b64decode(text) for key, text in pods.api.secret["data"].items()}

    return run


def changed(before, after):
    return {key for key in before | after if before.get(key) != after.get(key)}


def test_the_secret_is_made_once_and_gets_the_passwords_of_new_users(complete):
    first = complete()
    assert first.keys() == {*secret.TLS_FILES, "password"} and complete() == first
    second = complete(passwords=["password", "password-shop"])
    assert changed(first, second) == {"password-shop"}
    assert second["password"] != second["password-shop"]


def test_only_the_certificate_changes_if_it_lacks_a_name_or_is_old(complete, monkeypatch, tmp_path):
    first, second = complete(), complete(hosts=["db-0", "*.db"])
    (tmp_path / "client.pem").write_bytes(second["client.pem"])
    assert changed(first, second) == {"client.pem"} and "*.db" in tls.hosts(tmp_path, "client")
    monkeypatch.setattr(secret, "RENEW_S", 0)
    assert changed(second, complete()) == {"client.pem"}


def test_a_ca_without_its_key_is_not_replaced(pods, complete):
    complete()
    del pods.api.secret["data"]["authority.key"]
    before = dict(pods.api.secret["data"])
    with pytest.raises(dkv.InvalidArgumentError, match=r"authority\.key: is missing"):
        complete()
    assert pods.api.secret["data"] == before


# ---- names ----


def test_a_dependency_does_not_replace_the_cluster_of_0_6_0(pods, prepare):
    with pytest.raises(dkv.PreconditionError, match="fullnameOverride=db"):
        prepare(name="db-dkv", formerName="db")
    del pods.api.metadata["labels"]  # it is the parent's own StatefulSet
    prepare(name="db-dkv", formerName="db")


# ---- scaling down ----


def test_only_a_scale_down_needs_a_running_cluster(pods, prepare):
    pods.api.replicas = 6
    for replicas in (0, 6, 9):
        prepare(replicas)
    with pytest.raises(dkv.PreconditionError, match="cannot scale down to 3 replicas"):
        prepare(3)


@pytest.mark.slow
@pytest.mark.parametrize("dead", [1, 4])
def test_a_scale_down_needs_all_nodes(pods, prepare, dead):
    client = pods.install(5)
    prepare(3)
    assert (client.change(), len(client.nodes)) == (None, 5)
    pods.kill(dead)
    with pytest.raises(dkv.PreconditionError, match=f"no answer from db-{dead}"):
        prepare(3)


@pytest.mark.slow
def test_pods_that_never_joined_can_always_go(pods, prepare):
    pods.install(3)
    pods.kill(1)
    pods.api.replicas = 6
    prepare(3)


@pytest.mark.slow
def test_a_scale_down_needs_time(pods, prepare):
    pods.install(4)
    pods.api.grace_s = 0
    with pytest.raises(dkv.PreconditionError, match="raise terminationGracePeriodSeconds"):
        prepare(3)


@pytest.mark.slow
def test_keys_that_do_not_fit_fail_helm_and_give_kubectl_an_event(pods):
    (settings := pods.directory / "settings.yaml").write_text("limits: {index_memory: 1MiB}")
    client = pods.install(6, DKV_NODE_SETTINGS=str(settings))
    client.put_many({f"more {i}": b"" for i in range(26_000)})
    job = pods.prepare(DKV_POD_TASK=json.dumps({"name": "db", "replicas": 3}))
    job.ends(status=1)
    assert "cannot scale down to 3 replicas" in job.log and "limits.index_memory" in job.log
    pods.api.replicas = 3
    (hook := pods.delete(5)).waits("the change is refused")
    assert "raise limits.index_memory" in pods.api.events[0]["message"]

    # The room can also run out while the keys move.
    hook.kill()
    with pytest.raises(dkv.TimeoutError):
        client.plan(remove=["db-3", "db-4", "db-5"]).apply(force=True, timeout=1)
    wait_until(lambda: client.change().index_full, "an index is full")
    pods.delete(4).await_log("; the index of db-")
    assert "db-4 cannot leave" in (said := pods.api.events[-1]["message"]) and "is full" in said
