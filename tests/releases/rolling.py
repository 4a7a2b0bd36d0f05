"""Checks that a running cluster can be upgraded one node at a time, and rolled back.

    python rolling.py OLD_TREE NEW_TREE [--secured]

Each tree is a built checkout of dkv. Three old nodes are replaced by new ones, by old ones, and by
new ones again; then the upgrade is finished. Meanwhile a client of each build writes at the level
quorum. Nodes keep their directories and configuration files. After each step both clients read
every write that either has had confirmed, from all replicas. A mixed cluster must also take writes
at the level all, and agree on a change of its map. If the old build has commands and transactions,
both clients run those as well (rolling_commands.py). `--secured`: with TLS and users.

Prints the number of failures last: a lost write, or a failed step.
"""

import argparse
import contextlib
import json
import os
import random
import select
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import isolation
from isolation import BrokenError

NODES = ("n1", "n2", "n3")
# What each client gets confirmed while a node is down, and after it is back.
PROGRESS = {"confirmed": 20, "commands": 10, "transfers": 5}
ANSWER_S = 120
RETRY_S = 20
PASSWORD = "rolling along"
JSON_LOG = ("--log-format", "json")
REFUSALS = ("message_refused", "map_refused", "peer_mismatch", "not_authenticated")


class Build:
    """A build of dkv: its node, its command, and its running client."""

    def __init__(self, name: str, tree: Path, home: Path) -> None:
        self.name, self.home = name, home
        self.environment = os.environ | {"PYTHONPATH": str(tree.absolute())}
        self.program = self.run("-c", "from dkv import node_program; print(node_program.path())")
        if not Path(self.program).resolve().is_relative_to(tree.resolve()):
            raise BrokenError(f"{tree} is not built")

    def run(self, *arguments: str, **variables: str) -> str:
        """Runs Python with this build, and returns its output."""
        environment = self.environment | variables
        command = [sys.executable, *arguments]
        done = subprocess.run(
            command, cwd=self.home, env=environment, capture_output=True, text=True
        )
        if done.returncode:
            raise BrokenError(f"{' '.join(arguments)}: {done.stderr}")
        return done.stdout.strip()

    def start_client(self, options: dict[str, Any], stack: contextlib.ExitStack) -> None:
        """Starts the client, which ends with `stack`."""
        script = Path(__file__).resolve().with_name("rolling_client.py")
        self.client = subprocess.Popen(
            [sys.executable, script, self.name, json.dumps(options)],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            bufsize=0,
            cwd=self.home,
            env=self.environment,
        )
        stack.enter_context(self.client)
        stack.callback(self.client.kill)

    def ask(self, order: str) -> Any:
        """Has the client carry out a method of `Load`."""
        with contextlib.suppress(BrokenPipeError):
            self.client.stdin.write(f"{order}\n".encode())
        is_ready = select.select([self.client.stdout], [], [], ANSWER_S)[0]
        line = self.client.stdout.readline() if is_ready else b""
        answer = json.loads(line) if line else {"error": "no answer"}
        if "error" in answer:
            raise BrokenError(f"the {self.name} client, {order}: {answer['error']}")
        return answer["result"]


def secure(old: Build) -> dict[str, Any]:
    """Makes certificates and users with the old build. Returns the keys for the configuration."""
    hosts = dict.fromkeys(NODES, (isolation.HOST,))
    old.run(
        "-c", f"import pathlib, dkv.tls as t; t.issue(pathlib.Path('tls'), {hosts}, ['client'])"
    )
    stored = old.run("-c", f"import dkv.tls as t; print(t.stored_password({PASSWORD!r}))")
    rights = {"read": [""], "write": [""], "admin": True}
    if old.run("-c", "import dkv; print(hasattr(dkv.Client, 'database'))") == "True":
        rights["databases"] = [0, 1]
    return {"tls": "tls", "users": {"client": rights, "ops": rights | {"password": stored}}}


def configure(home: Path, more: dict[str, Any], stack: contextlib.ExitStack) -> dict[str, str]:
    """Writes the files of the nodes, and returns their addresses."""
    grpc, plain = (
        {node: isolation.address_of(stack.enter_context(isolation.reserve())) for node in NODES}
        for _ in range(2)
    )
    members = {node: {"address": grpc[node], "plain": plain[node]} for node in NODES}
    common = {"cluster": "rolling", "replication": 3, "nodes": members, **more}
    common |= {"cluster_id": f"{random.getrandbits(64) | 1:016x}"}
    for node in NODES:
        (home / f"{node}.yaml").write_text(json.dumps(common | {"node": node, "data": node}))
    return grpc


def let_write(builds: list[Build]) -> None:
    """Waits until both clients have had further writes confirmed."""
    before = [build.ask("count") for build in builds]
    deadline = time.monotonic() + RETRY_S
    for build, counts in zip(builds, before, strict=True):
        aims = {name: counts[name] + more for name, more in PROGRESS.items() if name in counts}
        while any(build.ask("count")[name] < aim for name, aim in aims.items()):
            if time.monotonic() > deadline:
                raise BrokenError(f"the {build.name} client cannot write: {build.ask('count')}")
            time.sleep(0.1)


def check(builds: list[Build], level: int) -> None:
    """Both clients find the right value for each key, and the cluster has this feature level."""
    let_write(builds)
    for build in builds:
        build.ask("pause")
    if wrong := sorted({key for build in builds for key in build.ask("check")}):
        raise BrokenError(f"writes are lost: {wrong[:10]}")
    for build in builds:
        build.ask("verify")
    if (levels := builds[0].ask("levels")) != [level] * len(NODES):
        raise BrokenError(f"the nodes have the feature levels {levels}, not {level}")
    for build in builds:
        build.ask("resume")


def check_logs(home: Path) -> None:
    """No node has refused another one, or one of its messages."""
    for node in NODES:
        lines = (home / f"{node}.log").read_text().splitlines()
        events = [json.loads(line) for line in lines if line.startswith("{")]
        if refusals := [one for one in events if one["event"] in REFUSALS]:
            raise BrokenError(f"{node}: {refusals[0]}")
        if not events:
            raise BrokenError(f"{node} has logged no event")


def roll(old: Build, new: Build, is_secured: bool, stack: contextlib.ExitStack) -> None:
    """Upgrades, rolls back, upgrades again, and finishes."""
    addresses = configure(old.home, secure(old) if is_secured else {}, stack)
    seeds, builds = ",".join(addresses.values()), [old, new]

    def start(build: Build, node: str) -> isolation.Node:
        file = old.home / f"{node}.yaml"
        started = stack.enter_context(
            isolation.Node(build.program, file, addresses[node], *JSON_LOG)
        )
        started.wait()
        return started

    nodes = {node: start(old, node) for node in NODES}
    password = {"tls": {"authority": "tls/authority.pem"}, "user": "ops", "password": PASSWORD}
    for build, login in ((old, password), (new, {"tls": "tls"})):
        build.start_client({"seeds": seeds} | (login if is_secured else {}), stack)
        build.ask("connect")
    former, deadline = old.ask("highest_level"), time.monotonic() + RETRY_S
    while old.ask("levels") != [former] * len(NODES):
        if time.monotonic() > deadline:
            raise BrokenError(f"the new cluster does not reach feature level {former}")
        time.sleep(0.1)
    for build in builds:
        if former >= 2:
            build.ask("add_commands")
        build.ask("resume")
    let_write(builds)
    steps = [(build, node) for build in (new, old, new) for node in NODES]
    for step, (build, node) in enumerate(steps):
        is_killed = node == "n2"  # so that each build recovers the log of the other one
        print(f"{node} is {'killed' if is_killed else 'stopped'}, and becomes {build.name}")
        nodes[node].stop(kill=is_killed)
        let_write(builds)
        nodes[node] = start(build, node)
        check(builds, former)
        if node != NODES[-1] and step < 2 * len(NODES):  # the cluster is mixed
            builds[step % 2].ask("change")
    login = {"DKV_TLS": "tls"} if is_secured else {}
    if (latest := new.ask("highest_level")) <= former:
        raise BrokenError(f"the new build has no feature level above {former}")
    print(new.run("-m", "dkv", "upgrade", "finish", DKV_CONNECT=seeds, **login))
    check(builds, latest)
    old.ask("change")  # it edits a map whose level it does not know
    check(builds, latest)
    check_logs(old.home)
    for build in builds:
        print(f"writes of the {build.name} client: {build.ask('count')}")


def main() -> int:
    """Runs the check."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("old_tree", type=Path)
    parser.add_argument("new_tree", type=Path)
    parser.add_argument("--secured", action="store_true")
    given = parser.parse_args()
    with isolation.scratch() as home, contextlib.ExitStack() as stack:
        try:
            old, new = Build("old", given.old_tree, home), Build("new", given.new_tree, home)
            roll(old, new, given.secured, stack)
        except BrokenError as error:
            print(f"FAILED: {error}\nfailures: 1".replace(f"{home}/", ""))
            return 1
    print("failures: 0")
    return 0


if __name__ == "__main__":
    sys.exit(main())
