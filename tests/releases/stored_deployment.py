"""A cluster that `dkv deploy` has set up, for stored.py. Releases from 0.5.0 on.

    prod/        the operator's directory
    db1/ ...     each machine's configuration, certificates, systemd unit and data

The machines are those of tests/machines.py, with real sshd and a stand-in for systemd. The archive
leaves out their copies of dkv-node, so the installed dkv sends its own.
"""

import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import redis
from isolation import PATIENCE_S, BrokenError, wait_until_met
from stored_machines import issue_again

import dkv

sys.path.append(str(Path(__file__).resolve().parents[1]))
import machines

ON_MACHINES = ("etc/dkv", "etc/default", "etc/systemd", "state/dkv")
VALUES = {f"app:{i}": b"value %d" % i for i in range(20)}
PASSWORD = "open sesame"


def run(line: str) -> str:
    """Runs the command `dkv`, with the password as its input."""
    command = [sys.executable, "-m", "dkv", *line.split()]
    done = subprocess.run(command, input=PASSWORD, capture_output=True, text=True)
    assert done.returncode == 0, f"dkv {line}: {done.stdout}{done.stderr}"
    return done.stdout


def copy_files(network: machines.Network, source: Path, target: Path) -> None:
    """Copies what the deployment consists of."""
    for part in ("prod", *(f"{name}/{one}" for name in network.servers for one in ON_MACHINES)):
        shutil.copytree(source / part, target / part, dirs_exist_ok=True)


def login(server: machines.Server, user: str) -> redis.Redis:
    """A Redis client of this machine's node."""
    options = {"ssl": True, "ssl_ca_certs": "prod/tls/authority.pem", "socket_timeout": PATIENCE_S}
    return redis.Redis(server.ip, 8001, username=user, password=PASSWORD, **options)


def deploy(network: machines.Network, top: str) -> None:
    """Deploys a cluster with zones, a setting and a user, and copies its files to `top`."""
    for server in network.servers.values():
        machines.imitate_systemd(server)
    run("deploy prod db1 db2 db3 --zones a,b,c")
    run(f"renew --days {dkv.tls.VALID_DAYS_MAX} --directory prod")
    run("config set limits.segment=4MiB --directory prod")
    run("user add shop --prefix app: --password-stdin --directory prod")
    with login(network.servers["db1"], "shop") as shop:
        shop.mset(VALUES)
    run("down --directory prod")
    copy_files(network, network.directory, Path(top))


def take_over(network: machines.Network, top: str) -> None:
    """Starts the deployment in `top`, finishes its upgrade, and adds a user."""
    for server in network.servers.values():
        machines.imitate_systemd(server)
    copy_files(network, Path(top), network.directory)
    run("deploy prod")
    with dkv.Cluster.attach("prod") as cluster, cluster.client(timeout=PATIENCE_S) as client:
        wait_until_met(client)
        assert [member.zone for member in client.ring.members] == ["a", "b", "c"]
        dkv.upgrade.finish(client)
    run("user add later --password-stdin --directory prod")
    assert str(4 << 20) in run("config list --directory prod")
    assert "shop: reads app:*; writes app:*" in run("user list --directory prod")
    for server in network.servers.values():
        for user in ("shop", "later"):
            with login(server, user) as port:
                assert port.mget(list(VALUES)) == list(VALUES.values())


def on_three_machines(work: Callable[[machines.Network, str], None], top: Path) -> None:
    """Runs `work` in a process that has its own network."""
    with tempfile.TemporaryDirectory() as directory:
        try:
            machines.run_in_network(work, 3, Path(directory), top)
        except AssertionError as error:
            raise BrokenError(error) from None


def make(top: Path) -> dict[str, Any]:
    """Stores the deployment, and returns what to expect."""
    on_three_machines(deploy, top)
    return {"certificates valid": [time.time(), time.time() + (dkv.tls.VALID_DAYS_MAX - 1) * 86400]}


def check(top: Path, expected: dict[str, Any]) -> None:
    """The installed dkv manages the deployment, which keeps its data, users and settings."""
    first, last = expected["certificates valid"]
    if not first < time.time() < last:
        issue_again(top / "prod", ["n1", "n2", "n3"])
    on_three_machines(take_over, top)
