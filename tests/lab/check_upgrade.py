"""An installation of 0.6.0's chart and nodes is upgraded in place, while it runs."""

import json
import shutil

from lab.applications import Writer
from lab.shell import HERE, IMAGE
from test_upgrade import RELEASES

import dkv
import support

OLD = support.ROOT / "build/releases" / RELEASES["0.6.0"][0]  # the Makefile has built it
STEPS = """
FROM dkv-node
USER root
RUN rm -r /opt/dkv/lib/python3.11/site-packages/dkv
COPY dkv /opt/dkv/lib/python3.11/site-packages/dkv
COPY libraries /libraries
RUN cp -n /libraries/* /usr/lib/*-linux-gnu/
USER dkv
"""
# Unlike a wheel, a build from source needs these.
LIBRARIES = """
mkdir image/libraries
ldd image/dkv/*.so image/dkv/bin/dkv-node | awk '/=>/ {print $3}' | sort -u |
    xargs cp -t image/libraries
"""


def build_the_old_release(kube):
    shutil.copytree(OLD / "dkv", kube.directory / "image/dkv")
    kube(LIBRARIES)
    (kube.directory / "image/Dockerfile").write_text(STEPS)
    kube(f"docker build -t {IMAGE}:0.6.0 image; {HERE}/publish.sh {IMAGE}:0.6.0")
    kube(f"docker run --rm --entrypoint dkv {IMAGE}:0.6.0 files chart.tgz > old.tgz")


def what_must_stay(kube):
    listed = json.loads(kube("kubectl get statefulset,service,pdb,pvc -o json"))["items"]
    objects = {one["metadata"]["uid"]: one["spec"].get("selector") for one in listed}
    return objects, kube("kubectl get secret dkv -o jsonpath={.data}")


def versions(client):
    return {one.version for one in client.status().values()}


def test_it_keeps_its_objects_claims_password_and_ca(kube):
    build_the_old_release(kube)
    kube(f"helm install dkv old.tgz --set image={IMAGE}:0.6.0 --wait")
    kube.await_ready(3)
    with Writer(kube.client()) as writer:
        before = what_must_stay(kube)
        assert versions(writer.client) == {"0.6.0"}
        upgrade = f"helm upgrade dkv dkv.tgz --reset-then-reuse-values --set image={IMAGE}:0.7.0"
        for command, version in (upgrade, dkv.__version__), ("helm rollback dkv 1", "0.6.0"):
            kube(f"{command} --wait")
            kube.await_ready(3)
            assert versions(writer.client) == {version} and what_must_stay(kube) == before
            writer.proceeds()

        # Other names need a new certificate, from the CA that the old chart has made.
        certificate = kube.secret("client.pem")
        kube(f"{upgrade},clusterDomain=example.org --wait")
        kube.await_ready(3)
        assert kube.secret("client.pem") != certificate
        kube("kubectl exec dkv-0 -- dkv upgrade finish")
        writer.finish()


def test_as_a_dependency_it_keeps_the_name_of_the_release(kube):
    build_the_old_release(kube)
    options = f"--set dkv.image={IMAGE}:0.7.0,dkv.replicas=0"
    kube("mkdir -p app/charts; echo '{apiVersion: v2, name: app, version: 1.0.0}' > app/Chart.yaml")
    kube(f"cp old.tgz app/charts/dkv.tgz; command helm install dkv app {options}")
    before = what_must_stay(kube)
    kube(f"cp dkv.tgz app/charts; helm upgrade dkv app {options}")
    assert what_must_stay(kube) == before

    # Like Argo CD, which renders without seeing the cluster, and runs the hooks first.
    kube(f"helm template dkv app {options} -s charts/dkv/templates/prepare.yaml > hooks.yaml")
    kube("kubectl apply -f hooks.yaml")
    kube.await_log("job/dkv-dkv-prepare", "fullnameOverride=dkv")
