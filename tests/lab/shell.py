"""Types commands in the lab, above all those of the manual."""

import base64
import json
import os
import re
import subprocess
import sys
import time
from pathlib import Path

from manual import BLOCK

import dkv
import support

HERE = Path(__file__).parent
NODE = "10.244.0.1"
IMAGE = "registry.example.org/dkv-node"
PATIENCE_S = 600

# The lab is one small machine. It has no network, so the Makefile has built the wheel.
ADAPTATIONS = r"""
helm() {
    case $1 in
    install) command helm "$@" --set antiAffinity=false,resources.requests.cpu=50m \
        --set resources.requests.memory=128Mi ;;
    *) command helm "$@" ;;
    esac
}
make() { [ "$*" = wheel ]; }
"""


def examples(page, heading, language="sh"):
    sections = re.split("^#+ ", (support.ROOT / "docs" / page).read_text(), flags=re.M)
    (section,) = (text for text in sections if text.startswith(f"{heading}\n"))
    return [text for written_in, text in BLOCK.findall(section) if written_in == language]


def eventually(condition, description):
    """Like `processes.wait_until`, for conditions that are costly and take their time."""
    deadline = time.monotonic() + PATIENCE_S
    while not (value := condition()):
        assert time.monotonic() < deadline, f"timed out: {description}"
        time.sleep(1)
    return value


class Shell:
    def __init__(self, directory):
        self.directory = directory

    def attempt(self, script):
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        return subprocess.run(
            ["bash", "-euo", "pipefail", "-c", ADAPTATIONS + script],
            cwd=self.directory,
            env=os.environ | {"PATH": path},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=2 * PATIENCE_S,
        )

    def __call__(self, script):
        done = self.attempt(script)
        assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
        return done.stdout


class Kubernetes(Shell):
    """With the release "dkv" in the namespace "default"."""

    def manual(self, heading, number=0, page="kubernetes.md"):
        return self(examples(page, heading)[number])

    def upgrade(self, options):
        self(f"helm upgrade dkv dkv.tgz --reuse-values --force-conflicts --wait {options}")

    def secret(self, key, name="dkv"):
        found = json.loads(self(f"kubectl get secret {name} -o json"))
        return base64.b64decode(found["data"][key]).decode()

    def pods(self):
        listed = json.loads(self("kubectl get pods -l app=dkv -o json"))["items"]
        return {pod["metadata"]["name"]: pod for pod in listed}

    def uids(self):
        return {pod["metadata"]["uid"] for pod in self.pods().values()}

    def await_log(self, pod, text):
        eventually(lambda: text in self.attempt(f"kubectl logs {pod}").stdout, f"{pod}: {text}")

    def await_ready(self, replicas):
        """Waits until exactly so many pods exist, all are ready, and they are the members."""

        def is_ready(pod):
            conditions = {one["type"]: one["status"] for one in pod["status"].get("conditions", ())}
            return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]

        eventually(
            lambda: [is_ready(pod) for pod in self.pods().values()] == [True] * replicas,
            f"{replicas} ready pods",
        )
        code = "import dkv; c = dkv.connect(); print(c.change(), len(c.nodes))"
        ask = f"kubectl exec dkv-0 -- /opt/dkv/bin/python -c '{code}'"
        eventually(lambda: self.attempt(ask).stdout == f"None {replicas}\n", "all are members")

    def client(self, password=None, user="default", secret="dkv"):
        authority = self.directory / "authority.pem"
        authority.write_text(self.secret("authority.pem", secret))
        return dkv.connect(
            "dkv://dkv-0:7001,dkv-1:7001,dkv-2:7001?write=quorum",
            tls=authority,
            user=user,
            password=password or self.secret("password", secret),
        )
