"""A scale-down loses no keys, even if it cannot work, or Kubernetes itself fails meanwhile."""

from lab.applications import Writer
from lab.shell import IMAGE, eventually

SURPLUS = ("dkv-3", "dkv-4", "dkv-5")
ZONES = "from dkv._kubernetes.pod import Pod; print(Pod.from_environment().api.zones()['dkv-5'])"


def install(kube, options=""):
    kube(f"helm install dkv dkv.tgz --set image={IMAGE}:0.7.0,replicas=6 {options} --wait")
    kube.await_ready(6)


def break_pod(kube, client, pod):
    """It stays down until it is deleted."""
    kube(f"kubectl set image pod/{pod} dkv=pause:latest")
    eventually(lambda: not client.status(timeout=2)[pod], f"{pod} is broken")


def signal(kube, service, name):
    kube(f'kill -{name} "$(cat "$LAB/state/{service}.pid")"')


def await_hooks(kube, reason):
    for pod in SURPLUS:
        kube.await_log(pod, f"waits to stop: {reason}")


def test_helm_refuses_a_scale_down_that_cannot_work(kube):
    kube("kubectl label node lab --overwrite topology.kubernetes.io/zone=east")
    ids = "podSecurityContext.runAsUser=1000680000,podSecurityContext.fsGroup=1000680000"
    install(kube, f"--set {ids}")  # like those of OpenShift
    assert kube(f'kubectl exec dkv-0 -- /opt/dkv/bin/python -c "{ZONES}"') == "east\n"
    with Writer(kube.client()) as writer:
        break_pod(kube, writer.client, "dkv-4")
        refused = kube.attempt("helm upgrade dkv dkv.tgz --reuse-values --set replicas=3")
        assert refused.returncode and "no answer from dkv-4" in refused.stderr, refused.stderr
        deleted = ["deletionTimestamp" in pod["metadata"] for pod in kube.pods().values()]
        assert deleted == [False] * 6
        writer.proceeds()

        kube("kubectl delete pod dkv-4")
        kube.await_ready(6)
        kube.upgrade("--set replicas=3")
        kube.await_ready(3)
        writer.finish()

    # If their namespace is deleted, the pods cannot ask the API any more.
    kube("kubectl delete rolebinding dkv; helm uninstall dkv --wait")
    eventually(lambda: not kube.pods(), "all pods are gone")


def test_a_scale_down_outlasts_a_restart_of_the_api_server_and_an_outage_of_dns(kube):
    install(kube)
    with Writer(kube.client()) as writer:
        writer.proceeds()
        writer.finish()
        break_pod(kube, writer.client, "dkv-1")  # holds the scale-down
    kube("kubectl scale statefulset/dkv --replicas=3")
    await_hooks(kube, "no answer from dkv-1")
    advice = "no answer from dkv-1. Fix that, or scale up again"
    eventually(lambda: advice in kube("kubectl describe statefulset dkv"), "an event appears")
    counts = "kubectl get statefulset dkv -o jsonpath={.spec.replicas},{.status.replicas}"
    assert kube(counts) == "3,6"  # the alert compares these

    signal(kube, "kube-apiserver", "KILL")
    await_hooks(kube, "the Kubernetes API")
    # A server that starts refuses requests until it has loaded the roles, which may be too short.
    kube("kubectl get rolebinding dkv -o yaml > binding.yaml; kubectl delete rolebinding dkv")
    await_hooks(kube, "the Kubernetes API replies 403")
    kube("kubectl create -f binding.yaml")

    signal(kube, "coredns", "STOP")
    try:
        hook = "timeout 40 /opt/dkv/bin/python -m dkv._kubernetes stop"
        assert kube.attempt(f"kubectl exec dkv-3 -- {hook}").returncode == 124
    finally:
        signal(kube, "coredns", "CONT")

    with kube.client() as client:
        assert all(client.status()[pod] for pod in SURPLUS)
        kube("kubectl delete pod dkv-1")
        kube.await_ready(3)
        writer.check(client)
