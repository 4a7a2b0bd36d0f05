"""Applications lose nothing through the life of a release."""

import contextlib
import json
import re

import redis
from lab.applications import Celery, Writer
from lab.shell import IMAGE, eventually, examples

EVICT = """
kubectl create --raw /api/v1/namespaces/default/pods/dkv-4/eviction -f - \
    <<< '{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "dkv-4"}}'
"""
TEAMS = (("dkv-0", "dkv-1", "dkv-2"), ("dkv-3", "dkv-4", "dkv-5"))


def changes(kube, client):
    """Makes one change after the other, and yields the number of replicas after each."""
    founders = kube.uids()
    kube.manual("Scaling")
    assert len(client.status()) == 6 and not ((change := client.change()) and change.step < 3)
    yield 6
    assert client.status().teams == TEAMS
    assert "adds dkv-3, dkv-4, dkv-5 to" in kube("kubectl logs -l app=dkv --tail=-1")
    kube("kubectl scale statefulset/dkv --replicas=3")
    yield 3
    kube.upgrade("--set replicas=6")
    yield 6
    before = kube.uids()
    assert client.status().teams == TEAMS and founders < before
    kube.manual("Restarts and upgrades")
    yield 6
    assert not before & kube.uids()
    kube("kubectl delete pod dkv-0 dkv-2")
    yield 6
    kube(f"kubectl wait pdb/dkv --for=condition=DisruptionAllowed; {EVICT}")
    yield 6
    store = client.status()["dkv-1"].store_id
    kube.manual("When something fails")
    yield 6
    assert eventually(lambda: client.status()["dkv-1"], "dkv-1 answers").store_id != store


def work_through_changes(kube, url):
    kube.manual("Connecting")
    settings, password = kube.directory / "celeryconfig.py", kube.secret("password")
    with contextlib.ExitStack() as stack:
        add = stack.enter_context
        applications = [
            writer := add(Writer(kube.client())),
            add(Celery(kube.directory / "printed", settings, DKV_PASSWORD=password)),
            add(Celery(kube.directory / "url", REDIS_URL=f"{url}/1")),
        ]
        for one in applications:
            one.proceeds()
        for replicas in changes(kube, writer.client):
            kube.await_ready(replicas)
            for one in applications:
                one.proceeds()
        for one in applications:
            one.finish()
    return writer


def rewind_a_flushall(kube, url, writer):
    status, restore = examples("kubernetes.md", "Backups")[1].splitlines()
    # A backup that stops saves a last moment, so the archive has all writes.
    kube("kubectl rollout restart deploy/dkv-backup; kubectl rollout status deploy/dkv-backup")
    with redis.Redis.from_url(url) as flushing, kube.client() as client:
        flushing.flushall()
        assert not list(client.keys())
        printed = eventually(lambda: re.search(r"--at (\S+)", kube(status)), "the fall is saved")
        kube(restore.replace("10m", printed[1]))
        writer.check(client)


def test_scaling_restarts_a_lost_volume_a_flushall_and_a_reinstallation(kube, s3):
    kube.manual("Kubernetes")
    kube.manual("Backups")
    kube.upgrade("--set users.default.admin=true")
    url = f"redis://:{kube.secret('password')}@dkv-redis:6379"
    writer = work_through_changes(kube, url)
    rewind_a_flushall(kube, url, writer)

    values = json.loads(kube("helm get values dkv -o json"))
    assert values["image"].startswith(IMAGE) and values["replicas"] == 6
    kube("helm get values dkv -o yaml > values.yaml; helm uninstall dkv --wait")
    eventually(lambda: not kube.pods(), "all pods are gone")
    saved = set(s3.objects)
    kube("helm install dkv dkv.tgz --values values.yaml --wait")
    kube.await_ready(6)
    with kube.client() as client, redis.Redis.from_url(url) as same_password:
        writer.check(client)
        assert same_password.set("reinstalled", "yes")
    eventually(lambda: set(s3.objects) - saved, "the backup continues its archive")
    kube("kubectl exec dkv-0 -- dkv verify --timeout 60")
