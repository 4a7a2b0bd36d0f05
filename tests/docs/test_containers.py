"""The commands of docs/containers.md work with the files in node/; see tests/containers.py."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from containers import Docker, Kubectl, Network
from processes import PATIENCE_S

import support

# Lets bash expand the arguments of these commands, and print them instead of running the programs.
PRINTING = 'docker() { printf \'%s\\0\' "$@"; }; kubectl() { docker "$@"; }'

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

    def run(self, example):
        for line in example.splitlines():
            done = subprocess.run(
                ["bash", "-ec", f"{PRINTING}; {line}"],
                cwd=self.network.directory,
                capture_output=True,
                text=True,
                timeout=PATIENCE_S,
            )
            assert (done.returncode, done.stderr) == (0, ""), line
            if program := self.programs.get(line.split()[0]):
                program(*done.stdout.split("\0")[:-1])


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
