"""The rest of docs/kubernetes.md works as printed."""

import json
import urllib.request
from base64 import b64encode

import pytest
import redis
import yaml
from lab.applications import Writer
from lab.shell import IMAGE, eventually, examples

import dkv

OPERATOR_TYPE = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: PLURAL.monitoring.coreos.com}
spec:
  group: monitoring.coreos.com
  scope: Namespaced
  names: {kind: KIND, plural: PLURAL}
  versions:
    - name: v1
      served: true
      storage: true
      schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
"""
CLAIM = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: archive}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
"""
FREEZE = "kill -STOP $(grep -lx dkv-node /proc/[0-9]*/comm | cut -d/ -f3)"


def logins(password, user="default"):
    """How many of the three nodes accept it."""
    accepted = 0
    for number in range(3):
        try:
            with redis.Redis(f"dkv-{number}.dkv", 8001, username=user, password=password) as client:
                accepted += client.ping()
        except redis.AuthenticationError:
            pass
    return accepted


def run_application(kube, code):
    """Runs Python in a pod that has the manual's variables."""
    container = yaml.safe_load(*examples("kubernetes.md", "Connecting", "yaml")) | {
        "name": "application",
        "image": f"{IMAGE}:0.7.0",
        "command": ["/opt/dkv/bin/python", "-c", code],
        "workingDir": "/ca",
        "volumeMounts": [{"name": "ca", "mountPath": "/ca"}],
        "securityContext": kube.pods()["dkv-0"]["spec"]["containers"][0]["securityContext"],
    }
    authority = {"secretName": "dkv", "items": [{"key": "authority.pem", "path": "authority.pem"}]}
    spec = {
        "containers": [container],
        "restartPolicy": "Never",
        "volumes": [{"name": "ca", "secret": authority}],
        "securityContext": kube.pods()["dkv-0"]["spec"]["securityContext"],
    }
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "application"}, "spec": spec}
    (kube.directory / "pod.json").write_text(json.dumps(pod))
    kube("kubectl create -f pod.json")
    phase = "kubectl get pod application -o jsonpath={.status.phase}"
    eventually(lambda: kube(phase) in ("Succeeded", "Failed"), "the application ends")
    return kube("kubectl logs application")


def test_applications_connect_and_passwords_change_without_a_restart(kube):
    kube.manual("Kubernetes")
    (code,) = examples("kubernetes.md", "Connecting", "python")
    code += "import redis\nclient.put('greeting', 'hello')\n"
    code += "print(redis.Redis.from_url(os.environ['REDIS_URL']).get('greeting'))"
    assert run_application(kube, code) == "b'hello'\n"
    with pytest.raises(redis.AuthenticationError), redis.Redis("dkv-redis") as anonymous:
        anonymous.get("greeting")

    pods, old, authority = kube.uids(), kube.secret("password"), kube.secret("authority.pem")
    printed = kube.manual("Users and passwords")
    new, shop = kube.secret("password"), kube.secret("password-shop")
    assert shop in printed and kube.secret("authority.pem") == authority
    kube("kubectl annotate pods -l app=dkv refresh=1")  # the kubelet then updates files sooner
    eventually(lambda: logins(new) == 3, "all nodes have the new password")
    assert (logins(old), logins(shop, "shop")) == (0, 3)
    with kube.client(shop, "shop") as client, pytest.raises(dkv.PermissionDeniedError):
        client.get("greeting")

    kube.upgrade("--set replicas=4")
    kube.await_ready(4)
    assert kube.secret("password") == new and pods < kube.uids()
    kube("helm rollback dkv")
    kube.await_ready(3)
    assert kube.secret("password") == new
    kube("""kubectl patch secret dkv --patch '{"stringData": {"password": ""}}'""")
    kube("kubectl annotate pods -l app=dkv --overwrite refresh=2")
    for pod in kube.pods():
        kube.await_log(pod, "the former users stay")
    assert logins(new) == 3


def test_an_upgrade_with_tls_for_clients_and_prometheus(kube):
    for kind in ("ServiceMonitor", "PrometheusRule"):
        text = OPERATOR_TYPE.replace("KIND", kind).replace("PLURAL", f"{kind.lower()}s")
        kube(f"kubectl apply -f - <<< '{text}'")
    kube.manual("Kubernetes")
    with Writer(kube.client()) as writer:
        pods = kube.uids()
        kube.manual("Restarts and upgrades", 1)
        kube.await_ready(3)
        assert not pods & kube.uids()
        kube.upgrade("--set prometheus.enabled=true")
        kube("kubectl get servicemonitor/dkv prometheusrule/dkv")
        kube("kubectl annotate pods -l app=dkv refresh=1")
        password = kube.secret("password-prometheus")
        eventually(lambda: logins(password, "prometheus") == 3, "all nodes have the new user")
        login = {"Authorization": b"Basic " + b64encode(f"prometheus:{password}".encode())}
        request = urllib.request.Request("http://dkv-0.dkv:8001/metrics", headers=login)
        with urllib.request.urlopen(request) as reply:
            assert b"\ndkv_in_sync{" in reply.read()
        writer.finish()
    kube.upgrade("--set clientTLS=true")
    kube.await_ready(3)
    for domain in ("", ".default", ".default.svc", ".default.svc.cluster.local"):
        checks = {"ssl_ca_certs": kube.directory / "authority.pem", "ssl_check_hostname": True}
        for address in (f"dkv-redis{domain}:6379", f"dkv-0{domain}:8001"):
            url = f"rediss://:{kube.secret('password')}@{address}"
            with redis.Redis.from_url(url, **checks) as client:
                assert client.get("hot 0") == writer.values["hot 0"]


def test_mistakes_stop_no_writes(kube):
    kube.manual("Kubernetes")
    with Writer(kube.client()) as writer:
        pods = kube.uids()
        typo = kube.attempt("helm upgrade dkv dkv.tgz --reuse-values --set settings.limits.scrb=0")
        assert typo.returncode and "unknown key scrb" in typo.stderr, typo.stderr
        kube("helm rollback dkv 1")
        assert kube.attempt("helm rollback dkv 2").returncode
        assert "scrb" not in kube("kubectl get configmap dkv-settings -o yaml")
        assert kube.uids() == pods

        kube("kubectl scale statefulset/dkv --replicas=1")
        for pod in ("dkv-1", "dkv-2"):
            kube.await_log(pod, "waits to stop: the cluster needs 3 replicas")
        writer.proceeds()
        kube("kubectl scale statefulset/dkv --replicas=3")
        kube.await_ready(3)

        kube("kubectl set image statefulset/dkv dkv=pause:latest")
        eventually(lambda: not writer.client.status(timeout=2)["dkv-2"], "dkv-2 is broken")
        kube("kubectl delete pod dkv-0 --wait=false")
        kube.await_log("dkv-0", "waits to stop: dkv-2 ")
        writer.proceeds()
        kube("kubectl rollout undo statefulset/dkv; kubectl delete pod dkv-2")
        kube.await_ready(3)
        writer.finish()
    kube("kubectl scale statefulset/dkv --replicas=0")
    eventually(lambda: not kube.pods(), "all pods are gone")
    kube("kubectl scale statefulset/dkv --replicas=3")
    kube.await_ready(3)
    with kube.client() as client:
        writer.check(client)


def test_a_pod_that_hangs_when_it_is_deleted_is_replaced(kube):
    kube.manual("Kubernetes")
    kube.upgrade("--set settings.limits.cache_memory=32MiB")
    kube.await_ready(3)
    with Writer(kube.client()) as writer:
        kube(f"kubectl exec dkv-1 -- sh -c '{FREEZE}'")
        kube("kubectl delete pod dkv-1 --wait=false")
        assert "kills the node" in kube("kubectl logs --follow dkv-1")
        kube.await_ready(3)
        writer.finish()


def test_another_installation_with_the_same_name_is_refused_at_the_archive(kube):
    backup = "--set backup.claim=archive,backup.url=/backups"
    kube(f"kubectl create -f - <<< '{CLAIM}'")
    kube.manual("Kubernetes")
    with kube.client() as client:
        client.put("greeting", "hello")
    kube.upgrade(f"{backup}/first")
    status = "kubectl exec deploy/dkv-backup -- dkv backup status /backups/first"
    eventually(lambda: kube.attempt(status).returncode == 0, "the first moment is saved")
    kube.manual("Uninstalling")

    kube.manual("Certificates, and your own Secret")
    kube(f"helm upgrade dkv dkv.tgz --reuse-values {backup}/first")
    kube.await_log("deploy/dkv-backup", "is the archive of another cluster")
    kube.upgrade(f"{backup}/second --set replicas=4")
    kube.await_ready(4)
    kube("kubectl exec deploy/dkv-backup -- dkv restore /backups/first")
    with kube.client(secret="dkv-own") as client:
        assert client.get("greeting") == b"hello"
