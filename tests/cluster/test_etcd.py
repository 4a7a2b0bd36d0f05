"""Clusters whose changes are decided by a real etcd, which restarts, fails and is restored."""

import contextlib
import shutil
import signal
import socket
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from processes import PATIENCE_S, Running, free_ports, run_dkv, wait_until

import dkv
from dkv import errors

pytestmark = pytest.mark.long


class Etcd:
    """A server of Debian's package etcd-server."""

    def __init__(self, directory: Path, ports: list[int]) -> None:
        *ports, unused = ports
        self.data = directory / "data"
        self.log = directory / "etcd.log"
        self.address, self.peers = (f"127.0.0.1:{port}" for port in ports)
        self.registry = f"etcd://127.0.0.1:{unused},{self.address}"  # the first one never answers
        self.process: subprocess.Popen[bytes] | None = None
        self.start()

    def start(self) -> None:
        urls = {
            "listen-client-urls": f"http://{self.address}",
            "advertise-client-urls": f"http://{self.address}",
            "listen-peer-urls": f"http://{self.peers}",
            "initial-advertise-peer-urls": f"http://{self.peers}",
            "initial-cluster": f"default=http://{self.peers}",
            "data-dir": str(self.data),
        }
        options = [f"--{name}={value}" for name, value in urls.items()]
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(["etcd", *options], stdout=log, stderr=log)
        wait_until(self.listens, self.log.read_text)

    def listens(self) -> bool:
        host, port = self.address.split(":")
        with contextlib.suppress(OSError):
            socket.create_connection((host, int(port)), timeout=1).close()
            return True
        return False

    def stop(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait(PATIENCE_S)
            self.process = None


@pytest.fixture
def etcd(tmp_path: Path) -> Iterator[Etcd]:
    with free_ports(3) as ports:
        server = Etcd(tmp_path, ports)
        yield server
        server.stop()


@pytest.fixture
def cluster(etcd: Etcd, tmp_path: Path) -> Iterator[dkv.Cluster]:
    directory = tmp_path / "cluster"
    with dkv.Cluster(3, 3, directory=directory, registry=etcd.registry) as cluster:
        with cluster.client() as client:
            client.put("key", b"value")
            await_registry(client, "agrees")
        yield cluster


def await_registry(client: dkv.Client, state: str) -> None:
    def is_so() -> bool:
        return {one and one.registry_state for one in client.status().values()} == {state}

    wait_until(is_so, lambda: str([one and one.registry_state for one in client.status().values()]))


def test_a_cluster_changes_with_etcd(cluster: dkv.Cluster, etcd: Etcd, tmp_path: Path) -> None:
    """A machine that only knows etcd joins, and a dead node is replaced."""
    place = f"{etcd.registry}/local"
    with free_ports(1) as (port,), contextlib.ExitStack() as stack:
        joins = ["--join", place, "--node", "n7", "--data", str(tmp_path / "new")]
        node = Running(tmp_path / "new.log", *joins)
        stack.callback(node.close)
        node.await_log("waits to join", "dkv plan add n7=HOST:PORT")
        with dkv.connect(place) as client:
            client.plan(add=dkv.Member("n7", address=f"127.0.0.1:{port}")).apply()
            assert client.nodes == ("n1", "n2", "n3", "n7")
            cluster.kill("n2")
            cluster.wipe("n2")
            client.plan(remove="n2").apply()
            assert client.get("key") == b"value" and client.verify().converged
            await_registry(client, "agrees")
        status, output = run_dkv(cluster, "status", "--connect", place)
        assert status == 0 and "n7" in output
        with pytest.raises(errors.UnavailableError, match="no cluster with the name other"):
            dkv.connect(f"etcd://{etcd.address}/other")
        with pytest.raises(errors.InvalidArgumentError, match="host:port/cluster"):
            dkv.connect(f"etcd://{etcd.address}")


def test_one_of_two_operators_is_refused(cluster: dkv.Cluster) -> None:
    with cluster.client() as one, cluster.client() as two, ThreadPoolExecutor(2) as pool:
        plans = [one.plan(weights={"n1": 2}), two.plan(weights={"n2": 2})]
        failures = [each.exception() for each in [pool.submit(plan.apply) for plan in plans]]
        assert {type(failure) for failure in failures} == {type(None), errors.PreconditionError}
        winner, first, second = (one, 2, 1) if failures[0] is None else (two, 1, 2)
        assert [member.weight for member in winner.ring.members] == [first, second, 1]


def test_an_outage_of_etcd_stops_changes_only(cluster: dkv.Cluster, etcd: Etcd) -> None:
    with cluster.client() as client:
        plan = client.plan(weights={"n1": 2})
        etcd.stop()
        with pytest.raises(errors.UnavailableError, match=f"{etcd.address} does not answer"):
            plan.apply()
        await_registry(client, "silent")
        client.put("key", b"new value")
        assert client.get("key") == b"new value"
        status, output = run_dkv(cluster, "status")
        assert status == 0 and "registry silent" in output and etcd.address in output
        assert any(one.check == "membership" for one in client.doctor())
        cluster.stop("n3")
        cluster.start("n3")
        assert client.get("key") == b"new value"
        etcd.start()
        await_registry(client, "agrees")
        plan.apply()


def test_a_change_continues_when_etcd_is_back(cluster: dkv.Cluster, etcd: Etcd) -> None:
    with cluster.client() as client:
        cluster.pause("n3")
        with pytest.raises(errors.TimeoutError):
            client.plan(weights={"n1": 2}).apply(timeout=0)
        etcd.stop()
        cluster.resume("n3")
        await_registry(client, "silent")
        assert client.change()
        etcd.start()
        wait_until(lambda: client.change() is None, lambda: str(client.change()))
        assert client.ring.members[0].weight == 2


def test_a_change_is_cancelled_when_etcd_is_back(cluster: dkv.Cluster, etcd: Etcd) -> None:
    with cluster.client() as client:
        cluster.stop("n3")
        with pytest.raises(errors.TimeoutError):
            client.plan(weights={"n1": 2}).apply(timeout=0)
        assert etcd.process
        etcd.process.send_signal(signal.SIGSTOP)
        with pytest.raises(errors.UnavailableError, match="is cancelled as soon as they answer"):
            client.cancel_change(timeout=0.7)  # the node waits twice as long for etcd
        etcd.process.send_signal(signal.SIGCONT)
        cluster.start("n3", wait=False)
        wait_until(lambda: client.change() is None, lambda: str(client.change()))
        assert client.ring.members[0].weight == 1


def test_a_restored_backup_of_etcd_undoes_no_change(cluster: dkv.Cluster, etcd: Etcd) -> None:
    """Neither does an etcd that has lost all its data."""
    with cluster.client() as client:
        etcd.stop()
        shutil.copytree(etcd.data, etcd.data.with_name("backup"))
        etcd.start()
        for weight in (2, 3):
            client.plan(weights={"n1": weight}).apply()
            etcd.stop()
            shutil.rmtree(etcd.data)
            if weight == 2:
                etcd.data.with_name("backup").rename(etcd.data)
            etcd.start()
            wait_until(lambda: "was it restored" in logs(cluster), lambda: logs(cluster))
            await_registry(client, "agrees")
            assert client.ring.members[0].weight == weight


def logs(cluster: dkv.Cluster) -> str:
    return "".join(map(cluster.logs, cluster.nodes))


def test_a_cluster_with_the_same_name_is_refused(cluster: dkv.Cluster, tmp_path: Path) -> None:
    lines = cluster.configuration("n1").read_text().splitlines()
    lines[1] = f"data: {tmp_path / 'other'}"
    with free_ports(2) as (port, plain):
        file = tmp_path / "other.yaml"
        text = "\n".join(lines).replace(cluster.address("n1"), f"127.0.0.1:{port}")
        text = text.replace(cluster.plain_address("n1"), f"127.0.0.1:{plain}")
        file.write_text(text.replace("replication: 3", "replication: 2"))
        node = Running(tmp_path / "other.log", "--config", str(file))
        with contextlib.closing(node):
            assert node.process.wait(PATIENCE_S) == 3
            assert "has another map of cluster local" in node.log


def test_a_cluster_that_votes_ignores_a_registry(tmp_path: Path) -> None:
    with dkv.Cluster(2, 2, directory=tmp_path) as cluster:
        with cluster.client() as client:
            client.plan(weights={"n1": 2}).apply()
        cluster.stop("n1")
        file = cluster.configuration("n1")
        file.write_text(file.read_text().replace("nodes:", "registry: etcd://127.0.0.1:1\nnodes:"))
        cluster.start("n1")
        assert "the nodes of this cluster vote" in cluster.logs("n1")


def test_survivors_of_most_nodes_recover(cluster: dkv.Cluster) -> None:
    """The operator's decision gets into etcd, which decides on later changes again."""
    cluster.kill("n2")
    cluster.kill("n3")
    with cluster.client() as client:
        client.recover(force=True)
        assert client.nodes == ("n1",)
        await_registry(client, "agrees")
        cluster.add()
        assert client.get("key") == b"value"
        await_registry(client, "agrees")
        assert client.verify().converged
