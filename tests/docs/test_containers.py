"""The commands of docs/containers.md work with the files in node/; see tests/containers.py."""

import re
import shutil
import subprocess
import sys
import time
from pathlib import Path

import pytest
import yaml
from containers import Docker, Kubectl, Network, RefusedError
from processes import PATIENCE_S

import support

# For each of these commands, bash writes a line of words, and reads the status and the output.
FUNCTIONS = r"""
exec 3<&0 4>&1 </dev/null >/dev/null
imitate() {
    [ "${!#}" != - ] || set -- "$@" "$(cat)"
    { printf '%s\0' "$@"; echo; } >&4
    read -r status output <&3
    echo "$output"
    return "$status"
}
docker() { imitate docker "$@"; }
kubectl() { imitate kubectl "$@"; }
make() { [ "$*" = wheel ]; }
sleep() { command sleep 0.1; }
"""

# An application that connects once. For each line of its input, it checks all keys and adds some.
APPLICATION = """
import sys, dkv
from processes import wait_for_success, wait_until

values = {"greeting": b"hello"}
with dkv.connect(sys.argv[1], tls="../certs") as client:
    for line in sys.stdin:
        new = {f"key {len(values) + i}": b"value %d" % i for i in range(500)}
        wait_for_success(lambda: client.put_many(new))
        values |= new
        assert client.get_many(list(values)) == list(values.values())
        wait_until(lambda: client.verify().keys == len(values), "all replicas are identical")
        print(sum(held > 0 for held in client.verify().held.values()), "nodes", flush=True)
"""

# Passes connections on as `docker run -p` does, and uses them.
PUBLISHED = """
import redis, socket, threading

def pump(source, sink):
    while data := source.recv(65536):
        sink.sendall(data)

def serve(listener, port):
    while True:
        pair = listener.accept()[0], socket.create_connection(("single", port))
        for ends in (pair, pair[::-1]):
            threading.Thread(target=pump, args=ends, daemon=True).start()

for host, outer, inner in published:
    listener = socket.create_server((host, int(outer)))
    threading.Thread(target=serve, args=(listener, inner), daemon=True).start()
with dkv.connect("127.0.0.1:7001") as client:
    client.put("greeting", "hello")
assert redis.Redis("127.0.0.1", 8001).get("greeting") == b"hello"
"""


def examples(heading):
    sections = re.split("^#+ ", (support.ROOT / "docs/containers.md").read_text(), flags=re.M)
    (section,) = (text for text in sections if text.startswith(f"{heading}\n"))
    return re.findall(r"^```sh\n(.*?)^```$", section, re.DOTALL | re.MULTILINE)


class Operator:
    """Types the examples."""

    def __init__(self, network):
        self.network = network
        self.programs = {"docker": Docker(network), "kubectl": Kubectl(network)}
        self._deadlines = {}

    def run(self, example, refused=lambda: None):
        """Calls `refused` whenever an imitated command fails."""
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        command = ["bash", "-ec", FUNCTIONS + example]
        with subprocess.Popen(command, cwd=self.network.directory, text=True, **pipes) as bash:
            try:
                for line in bash.stdout:
                    print(
                        *self._answer(line.split("\0")[:-1], refused), file=bash.stdin, flush=True
                    )
                assert (bash.wait(PATIENCE_S), bash.stderr.read()) == (0, ""), example
            finally:
                bash.kill()

    def _answer(self, words, refused):
        deadline = self._deadlines.setdefault(tuple(words), time.monotonic() + PATIENCE_S)
        try:
            output = self.programs[words[0]](*words[1:])
        except RefusedError:
            assert time.monotonic() < deadline, words
            refused()
            return 1, ""
        self._deadlines.clear()
        return 0, output or ""


@pytest.fixture
def operator(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=":")
    monkeypatch.setenv("PYTHONPATH", str(support.ROOT / "tests"), prepend=":")
    with Network(tmp_path) as network:
        operator = Operator(network)
        operator.run(*examples("Containers"))
        yield operator


def test_one_line_starts_a_node(operator):
    operator.run(*examples("One node"))
    published = operator.programs["docker"].published
    operator.network.outside.python(f"published = {published}\n{PUBLISHED}")
    operator.network.execute("single", ["dkv", "get", "greeting"])
    assert list(operator.network.directory.glob("volume-dkv/data/*.seg"))


@pytest.mark.long
@pytest.mark.parametrize(
    ("heading", "file", "seed"),
    [
        ("Compose", "compose.yaml", "n1:7001"),
        ("Kubernetes", "kubernetes.yaml", "dkv-0.dkv.default.svc:7001"),
    ],
)
def test_a_cluster_starts_restarts_and_grows(operator, heading, file, seed):
    network = operator.network
    start, restart, grow = examples(heading)
    shutil.copy(support.ROOT / "node" / file, network.directory)
    operator.run(start)
    command = [*network.outside.enter, sys.executable, "-c", APPLICATION, seed]
    application = subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    )
    network.enter_context(application)
    network.callback(application.kill)

    def nodes_with_keys():
        print(file=application.stdin, flush=True)
        return application.stdout.readline()

    assert nodes_with_keys() == "3 nodes\n"
    former = set(network.addresses.values())
    operator.run(restart)
    assert not former & set(network.addresses.values())
    assert nodes_with_keys() == "3 nodes\n"
    operator.run(grow)
    assert nodes_with_keys() == "5 nodes\n"
    # The variables still name three nodes, and one of these loses its disk.
    network.losing_data = seed.partition(":")[0]
    operator.run(restart)
    assert "0 records (new)" in network.containers[network.losing_data].log()
    assert nodes_with_keys() == "5 nodes\n"


@pytest.mark.long
def test_a_restart_waits_for_a_dead_pod_and_all_pods_return_from_the_dead(operator):
    network, kubectl = operator.network, operator.programs["kubectl"]
    start, restart, _ = examples("Kubernetes")
    shutil.copy(support.ROOT / "node/kubernetes.yaml", network.directory)
    operator.run(start)
    network.kill(kubectl.host("dkv-1"))
    survivors, refusals = dict(network.containers), []

    def refused():
        refusals.append(dict(network.containers))
        if len(refusals) == 3:
            kubectl.start("dkv-1")

    operator.run(restart, refused)
    assert refusals[:3] == [survivors] * 3
    assert not set(survivors.values()) & set(network.containers.values())
    for pod in kubectl.pods:
        network.kill(kubectl.host(pod))
    for pod in kubectl.pods:
        kubectl.start(pod)
    operator.run(restart.splitlines()[-1])
    operator.run("kubectl exec dkv-2 -- dkv get greeting")


def test_a_service_keeps_each_redis_client_at_one_ready_node():
    text = (support.ROOT / "node/kubernetes.yaml").read_text()
    specs = {
        (one["kind"], one["metadata"]["name"]): one["spec"] for one in yaml.safe_load_all(text)
    }
    service, pod = specs["Service", "dkv-redis"], specs["StatefulSet", "dkv"]["template"]
    assert service["sessionAffinity"] == "ClientIP"
    assert service["selector"] == pod["metadata"]["labels"]
    assert not {"clusterIP", "publishNotReadyAddresses"} & service.keys()
    (port,), (container,) = service["ports"], pod["spec"]["containers"]
    assert {"name": port["targetPort"], "containerPort": 8001} in container["ports"]
    page = (support.ROOT / "docs/containers.md").read_text()
    assert f"rediss://dkv-redis.default.svc:{port['port']}" in page
