"""The tests here run only with `make test-kubernetes`, inside the lab that lab.sh starts."""

import shutil
import subprocess
import threading

import fake_s3
import pytest
import real_s3
from lab.shell import HERE, IMAGE, NODE, Kubernetes, Shell, examples

import support

DESCRIBE = """
kubectl get pods,pvc -A
kubectl get events --field-selector type=Warning | tail -n 20
for pod in $(kubectl get pods -o name); do echo "== $pod"; kubectl logs --tail=40 $pod || true; done
"""
CLEAN = """
for release in $(helm list -q); do helm uninstall $release; done
kubectl delete statefulset,deployment,pod --all --grace-period=1
kubectl delete pvc,secret,pdb,job,role,rolebinding --all
kubectl delete serviceaccount --field-selector metadata.name!=default
kubectl delete configmap,service --field-selector metadata.name!=kubernetes
"""


@pytest.fixture(scope="session", autouse=True)
def image(tmp_path_factory):
    """Builds the image as the manual says. Elsewhere, the tests would erase a real namespace."""
    if subprocess.run(["bash", "-c", ". $0; require_lab", HERE / "common.sh"]).returncode:
        pytest.exit("these tests run only with `make test-kubernetes`", returncode=1)
    shell = Shell(tmp_path_factory.mktemp("image"))
    shutil.copytree(support.ROOT / "node", shell.directory / "node")
    shell('cp -r "$LAB/dist" .')
    shell(*examples("containers.md", "Containers"))
    shell(f"docker tag dkv-node {IMAGE}:0.7.0; docker tag dkv-node {IMAGE}:0.7.1")
    shell(f"{HERE}/publish.sh {IMAGE}; docker image prune --force --filter until=24h")
    shell("kubectl label namespace default pod-security.kubernetes.io/enforce=restricted")


@pytest.fixture
def kube(tmp_path):
    shell = Kubernetes(tmp_path)
    shell("docker run --rm --entrypoint dkv dkv-node files chart.tgz > dkv.tgz")
    yield shell
    print(shell.attempt(DESCRIBE).stdout)  # pytest shows this after a failure
    shell(CLEAN)


@pytest.fixture
def s3(tmp_path):
    """A bucket that pods can reach, and the file s3.env for it."""
    with fake_s3.Server(NODE) as server:
        (tmp_path / "s3.env").write_text(
            f"AWS_ENDPOINT_URL=http://{NODE}:{server.server_port}\n"
            f"AWS_ACCESS_KEY_ID={real_s3.ACCESS_KEY}\n"
            f"AWS_SECRET_ACCESS_KEY={real_s3.SECRET_KEY}\n"
            "AWS_EC2_METADATA_DISABLED=true\n"
        )
        threading.Thread(target=server.serve_forever).start()
        yield server
        server.shutdown()
