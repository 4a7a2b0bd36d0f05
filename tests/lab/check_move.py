"""A cluster from the manifest and the nodes of 0.5.0 moves to the chart while it runs."""

import re
import shutil

from lab.applications import Writer
from lab.shell import HERE
from test_upgrade import RELEASES

import dkv
import support

OLD = support.ROOT / "build/releases" / RELEASES["0.5.0"][0]  # the Makefile has built it
CLAIMS = "kubectl get pvc -o jsonpath='{.items[*].metadata.uid}'"


def install_as_in_the_old_manual(kube):
    (kube.directory / "image").mkdir()
    shutil.copy(OLD / "dkv/bin/dkv-node", kube.directory / "image")
    steps = "FROM dkv-node\nCOPY dkv-node /usr/local/bin/\n"
    (kube.directory / "image/Dockerfile").write_text(steps)
    kube(f"docker build -t dkv-node:0.5.0 image; {HERE}/publish.sh dkv-node:0.5.0")
    manifest = (OLD / "node/kubernetes.yaml").read_text()
    manifest = manifest.replace("image: dkv-node", "image: dkv-node:0.5.0")
    manifest = manifest.replace("cpu: 500m, memory: 2Gi", "cpu: 50m, memory: 128Mi")
    (kube.directory / "kubernetes.yaml").write_text(manifest)
    manual = (OLD / "docs/containers.md").read_text()
    kube(re.search(r"## Kubernetes.*?```sh\n(.*?)```", manual, re.DOTALL)[1])


def test_it_keeps_its_id_claims_and_certificates(kube):
    install_as_in_the_old_manual(kube)
    seeds = [f"dkv-{number}.dkv.default.svc:7001" for number in range(3)]
    client = dkv.connect(seeds, tls=kube.directory / "certs", write="quorum", timeout=30)
    with Writer(client) as writer:
        before, claims = client.status(), kube(CLAIMS)
        assert {one.version for one in before.values()} == {"0.5.0"}
        writer.proceeds()
        kube.manual("Moving from kubernetes.yaml", page="reference/versions.md")
        kube.await_ready(3)
        for node, now in client.status().items():
            assert now.cluster_id == before[node].cluster_id
            assert now.store_id == before[node].store_id
            assert now.version == dkv.__version__
        assert kube(CLAIMS) == claims

        kube("kubectl exec dkv-0 -- sh -c 'dkv plan regroup && dkv apply'")
        kube.upgrade("--set replicas=5")
        kube.await_ready(5)
        kube.manual("When something fails")
        kube.await_ready(5)
        assert client.status().teams == (("dkv-0", "dkv-1", "dkv-2"), ("dkv-3", "dkv-4"))
        assert client.get("greeting") == b"hello"
        writer.finish()
