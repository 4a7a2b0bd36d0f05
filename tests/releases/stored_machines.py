"""A cluster on machines, for stored.py. Releases have them from 0.4.0 on.

    operator/     the directory of `dkv.Cluster(machines=...)`
    db1/ ...      the home directory of each machine

A stand-in for ssh runs the shells of all machines on this computer. The archive leaves out their
copies of dkv-node, so the installed dkv sends its own.
"""

import contextlib
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any
from unittest import mock

from isolation import HOST, PATIENCE_S, BrokenError, wait_until_met
from stored_types import MIB

import dkv

SSH = f"""#!/bin/sh
while [ "$1" != -- ]; do shift; done
[ -n "$3" ] || exec echo hostname {HOST}  # ssh -G
export HOME="${{0%/bin/ssh}}/$2" SSH_CONNECTION="{HOST} 50000 {HOST} 22"
mkdir -p "$HOME" && cd && exec sh -c "$3"
"""
VALUES = {f"app:{i}": b"value %d" % i for i in range(20)}
WEB = {"password": "open sesame", "read": ["app:"], "write": ["app:"]}


@contextlib.contextmanager
def machines_in(top: Path) -> Iterator[Path]:
    """Lets ssh lead to directories in `top`. Gives the operator's, and stops its nodes at last."""
    ssh, directory = top / "bin/ssh", top / "operator"
    ssh.parent.mkdir(parents=True)
    ssh.write_text(SSH)
    ssh.chmod(0o755)
    with mock.patch.dict(os.environ, PATH=f"{ssh.parent}:{os.environ['PATH']}"):
        try:
            yield directory
        finally:
            if (directory / "cluster.json").exists():
                down = [sys.executable, "-m", "dkv", "down", "--directory", directory]
                subprocess.run(down, stdout=subprocess.DEVNULL, cwd=top, check=True)
            shutil.rmtree(ssh.parent)


def describe(cluster: dkv.Cluster) -> dict[str, Any]:
    """What must stay the same when a later release starts the nodes."""
    with cluster.client(timeout=PATIENCE_S) as client:
        wait_until_met(client)
        status = client.status()
    return {
        "addresses": {node: cluster.address(node) for node in cluster.nodes},
        "machines": {node: cluster.machine(node) for node in cluster.nodes},
        "stores": {node: one.store_id for node, one in status.items()},
        "plain_write": {node: one.settings["plain_write"] for node, one in status.items()},
    }


def make(top: Path) -> dict[str, Any]:
    """Starts a cluster with TLS and a user, and replaces a machine. Returns what to expect."""
    with (
        machines_in(top) as directory,
        dkv.Cluster(
            machines=["db1", "db2", f"db3={HOST}"],
            directory=directory,
            port=27051,
            users={"web": WEB},
            listen={"plain_write": "set_all"},
            limits={"segment": 4 * MIB},
        ) as cluster,
    ):
        with cluster.client(timeout=PATIENCE_S) as client:
            client.put_many(VALUES)
        cluster.replace("n2", dkv.Member("n4", address=f"{HOST}:27054"), machine="db4")
        expected = describe(cluster)
    for file in (*top.rglob("dkv-node"), *top.rglob("log")):
        file.unlink()
    valid = [time.time(), time.time() + (dkv.tls.VALID_DAYS - 1) * 86400]
    return expected | {"made in": str(top), "certificates valid": valid}


def issue_again(directory: Path, nodes: Iterable[str]) -> None:
    """Replaces expired certificates and their CA, which dkv then sends like any other edit."""
    hosts = {node: dkv.tls.hosts(directory / "tls", node) for node in nodes}
    shutil.rmtree(directory / "tls")
    dkv.tls.issue(directory / "tls", hosts)
    for file in list(directory.parent.rglob("certs/*")):
        file.unlink()


def check(top: Path, expected: dict[str, Any]) -> None:
    """The directory alone is enough to start the nodes as they were, and to remove them."""
    with machines_in(top) as directory:
        for file in (directory / "cluster.json", *top.rglob("deployment.json")):  # absolute paths
            file.write_text(file.read_text().replace(expected["made in"], str(top)))
        first, last = expected["certificates valid"]
        if not first < time.time() < last:
            issue_again(directory, expected["addresses"])
        with dkv.Cluster(directory=directory) as cluster:
            for name, found in describe(cluster).items():
                if found != expected[name]:
                    raise BrokenError(f"the nodes have the {name} {found}, not {expected[name]}")
            with cluster.client(timeout=PATIENCE_S, user="web", password=WEB["password"]) as web:
                if web.get_many(list(VALUES), read="all") != list(VALUES.values()):
                    raise BrokenError("a value is missing, or has changed")
                with contextlib.suppress(dkv.PermissionDeniedError):
                    web.put("secret", "value")
                    raise BrokenError("a user has more permissions than before")
            cluster.destroy()
    if left := [path for path in top.glob("db*/**/*") if path.is_file()]:
        raise BrokenError(f"`destroy` has left files on the machines, such as {left[0]}")
