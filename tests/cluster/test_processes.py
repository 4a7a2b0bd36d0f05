"""dkv.Cluster starts, breaks, restarts and stops real processes."""

import json
import os
import shutil
import signal
import socket
import subprocess
from pathlib import Path

import pytest
from processes import is_running, run_python, wait_until

import dkv
from dkv import node_program
from dkv._cluster.process import Process
from dkv.errors import (
    InvalidArgumentError,
    LockedError,
    PreconditionError,
    TimeoutError,
    UnavailableError,
)


def test_nodes_are_real_processes_and_end_with_the_cluster():
    with dkv.Cluster(2, 2) as cluster:
        pids = [cluster.pid(node) for node in cluster.nodes]
        directory = cluster.directory
        for pid in pids:
            assert "dkv-node" in Path(f"/proc/{pid}/cmdline").read_text()
    assert not any(is_running(pid) for pid in pids)
    assert not directory.exists()


def test_a_killed_node_comes_back_on_its_port_with_its_data(tmp_path):
    with dkv.Cluster(3, 3, directory=tmp_path) as cluster, cluster.client() as client:
        client.put("key", b"value")
        address = cluster.address("n2")
        cluster.kill("n2")
        assert not cluster.alive("n2")
        cluster.start("n2")
        assert cluster.address("n2") == address
        assert client.get("key", read="all") == b"value"


def test_a_client_works_again_after_all_nodes_were_restarted():
    with dkv.Cluster(3, 3) as cluster, cluster.client() as client:
        client.put_many({f"key{i}": b"value" for i in range(50)})
        for end in (cluster.stop, cluster.kill):
            for node in cluster.nodes:
                end(node)
            for node in cluster.nodes:
                cluster.start(node)
            cluster.wait_ready()
            assert client.get("key0") == b"value"
            client.put("key0", b"value")


def test_start_can_return_before_the_node_is_ready():
    with dkv.Cluster(2, 2) as cluster:
        cluster.kill("n2")
        cluster.configuration("n2").write_text("no configuration")
        cluster.start("n2", wait=False)
        wait_until(lambda: cluster.exit_status("n2") == 2, "n2 should end")
        with pytest.raises(UnavailableError, match="n2 did not start"):
            cluster.start("n2")


SLOW_NODE = """#!/bin/sh
i=0
while [ $i -lt {lines} ]; do
    {report}
    sleep 0.2
    i=$((i + 1))
done
exec {program} "$@"
"""


def slow_node(tmp_path: Path, report: str) -> Path:
    """A node that needs six seconds before it listens, and calls `report` every 0.2 s."""
    program = tmp_path / "slow-node"
    program.write_text(SLOW_NODE.format(lines=30, report=report, program=node_program.path()))
    program.chmod(0o755)
    return program


@pytest.mark.slow
def test_waits_for_a_node_that_reports_progress(tmp_path, monkeypatch):
    with dkv.Cluster(1, 1) as cluster:
        cluster.stop("n1")
        monkeypatch.setattr(
            cluster._processes["n1"], "_program", slow_node(tmp_path, "echo reading >&2")
        )
        cluster.start("n1", wait=False)
        cluster.wait_ready(timeout=3)
        assert cluster.logs("n1").count("reading") == 30


def test_gives_up_a_node_without_progress(tmp_path, monkeypatch):
    with dkv.Cluster(1, 1) as cluster:
        cluster.stop("n1")
        monkeypatch.setattr(cluster._processes["n1"], "_program", slow_node(tmp_path, ":"))
        cluster.start("n1", wait=False)
        with pytest.raises(TimeoutError, match="n1 is not listening"):
            cluster.wait_ready(timeout=1)
        cluster.kill("n1")


def test_the_port_of_a_dead_node_refuses_connections_and_stays_reserved():
    with dkv.Cluster(1, 1) as cluster:
        cluster.kill("n1")
        host, port = cluster.address("n1").split(":")
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection((host, int(port)))
        with socket.socket() as other, pytest.raises(OSError, match="in use"):
            other.bind((host, int(port)))


def test_a_directory_keeps_the_data_for_the_next_cluster(tmp_path):
    for _ in range(2):
        with dkv.Cluster(3, 2, directory=tmp_path) as cluster, cluster.client() as client:
            client.put("kept", (client.get("kept") if _ else b"") + b"x")
    with dkv.Cluster(3, 2, directory=tmp_path) as cluster, cluster.client() as client:
        assert client.get("kept") == b"xx"


def test_the_next_cluster_in_a_directory_reuses_ports_that_are_free(tmp_path):
    with dkv.Cluster(2, 2, directory=tmp_path) as cluster:
        first = cluster.addresses
    with dkv.Cluster(2, 2, directory=tmp_path) as cluster:
        assert cluster.addresses == first
    with socket.socket() as other:
        other.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # after connections that ended
        other.bind(("127.0.0.1", int(first["n1"].split(":")[1])))
        other.listen()
        with dkv.Cluster(2, 2, directory=tmp_path) as cluster:
            assert cluster.address("n1") != first["n1"]
            assert cluster.address("n2") == first["n2"]


def test_data_of_another_cluster_with_the_same_name_is_refused(tmp_path):
    for name in ("mine", "other"):
        with dkv.Cluster(3, 3, directory=tmp_path / name) as cluster, cluster.client() as client:
            client.put("key", name)
    data = tmp_path / "mine" / "n2"
    data.rename(tmp_path / "aside")
    shutil.copytree(tmp_path / "other" / "n2", data)
    with pytest.raises(UnavailableError, match="another cluster that is also named local"):
        dkv.Cluster(3, 3, directory=tmp_path / "mine")
    shutil.rmtree(data)
    (tmp_path / "aside").rename(data)
    with dkv.Cluster(3, 3, directory=tmp_path / "mine") as cluster, cluster.client() as client:
        assert client.get("key", read="all") == b"mine"


def test_a_client_does_not_use_a_cluster_that_took_over_the_addresses(tmp_path):
    with dkv.Cluster(1, directory=tmp_path / "mine") as cluster:
        addresses = cluster.addresses
        client = cluster.client(timeout=2)
        client.put("key", b"mine")
    description = json.loads((tmp_path / "mine/cluster.json").read_text())  # with its ports
    (tmp_path / "other").mkdir()
    (tmp_path / "other/cluster.json").write_text(json.dumps(description | {"cluster_id": "7" * 16}))
    with client, dkv.Cluster(1, directory=tmp_path / "other") as other:
        assert other.addresses == addresses
        for call in (lambda: client.get("key"), lambda: client.put("key", b"mine")):
            with pytest.raises(UnavailableError, match="another cluster") as caught:
                call()
            assert caught.value.outcome != "unknown"


def contents(directory: Path) -> dict[Path, bytes]:
    """Returns the contents of all files except logs, which may grow at any time."""
    files = (path for path in directory.iterdir() if path.is_file() and path.suffix != ".log")
    return {path: path.read_bytes() for path in files}


def test_a_directory_in_use_is_refused_and_not_changed(tmp_path):
    with dkv.Cluster(1, 1, directory=tmp_path) as cluster:
        before = contents(tmp_path)
        with pytest.raises(LockedError, match=f"already running in {tmp_path}"):
            dkv.Cluster(1, 1, directory=tmp_path)
        assert contents(tmp_path) == before
        assert cluster.alive("n1")
    dkv.Cluster(1, 1, directory=tmp_path).close()


def test_a_node_that_another_program_started_is_left_alone(tmp_path):
    cluster = dkv.Cluster(1, 1, directory=tmp_path)
    configuration = cluster.configuration("n1")
    cluster.close()
    before = contents(tmp_path)
    node = subprocess.Popen([node_program.path(), "--config", configuration], stderr=-1, text=True)
    try:
        while "listening" not in node.stderr.readline():
            assert node.poll() is None
        with pytest.raises(LockedError, match="a node is already running"):
            dkv.Cluster(1, 1, directory=tmp_path)
        assert contents(tmp_path) | before == contents(tmp_path)
    finally:
        node.terminate()
        node.communicate(timeout=20)


def test_a_node_that_another_program_started_keeps_its_data(tmp_path):
    with dkv.Cluster(2, 2, directory=tmp_path) as cluster:
        cluster.kill("n1")
        command = [node_program.path(), "--config", cluster.configuration("n1")]
        node = subprocess.Popen(command, stderr=-1, text=True)
        try:
            while "listening" not in node.stderr.readline():
                assert node.poll() is None
            with pytest.raises(PreconditionError, match="n1 is running"):
                cluster.wipe("n1")
            assert any((tmp_path / "n1").iterdir())
        finally:
            node.terminate()
            node.communicate(timeout=20)


def test_an_unusable_directory_gives_a_clear_error(tmp_path):
    (tmp_path / "file").write_text("")
    (tmp_path / "cluster.json").write_text("{")
    for directory in (tmp_path / "file", tmp_path / "file" / "below", "/proc/nowhere"):
        with pytest.raises(InvalidArgumentError, match=f"directory {directory} cannot be used: "):
            dkv.Cluster(1, 1, directory=directory)
    with pytest.raises(PreconditionError, match="does not describe a cluster"):
        dkv.Cluster(1, 1, directory=tmp_path)


def test_the_exit_status_of_a_node_is_available(tmp_path):
    with dkv.Cluster(2, 2, directory=tmp_path) as cluster:
        assert cluster.exit_status("n1") is None
        os.kill(cluster.pid("n1"), signal.SIGABRT)
        wait_until(lambda: not cluster.alive("n1"), "n1 should end")
        assert cluster.exit_status("n1") == -signal.SIGABRT
        assert repr(cluster) == f"<dkv.Cluster in {tmp_path}: n1 ended, n2 running>"


def test_closing_the_last_cluster_restores_the_signal_handlers():
    with dkv.Cluster(1), dkv.Cluster(1):
        assert signal.getsignal(signal.SIGTERM) is not signal.SIG_DFL
    assert signal.getsignal(signal.SIGTERM) is signal.SIG_DFL


@pytest.mark.parametrize(("nodes", "copies"), [(1, 1), (2, 2), (4, 3)])
def test_replication_is_three_or_the_number_of_nodes(nodes, copies):
    with dkv.Cluster(nodes) as cluster, cluster.client() as client:
        assert cluster.ring.replication == copies
        assert len(client.put("key", b"value").replicas) == copies


def test_a_paused_node_is_shown_as_that():
    with dkv.Cluster(2) as cluster:
        cluster.pause("n1")
        assert cluster.state("n1") == "paused" and "n1 paused, n2 running" in repr(cluster)
        cluster.resume("n1")
        assert cluster.state("n1") == "running"
        os.kill(cluster.pid("n2"), signal.SIGSTOP)  # by somebody else
        wait_until(lambda: "n2 paused" in repr(cluster), "n2 should be paused")
        cluster.kill("n2")
        assert cluster.state("n2") == "ended"


def test_a_directory_is_refused_if_nodes_or_replication_differ(tmp_path):
    dkv.Cluster(3, 3, directory=tmp_path).close()
    for nodes, replication in ((4, 3), (3, 2), ({"n1": {"weight": 2}, "n2": {}, "n3": {}}, 3)):
        with pytest.raises(PreconditionError, match="other nodes or another replication"):
            dkv.Cluster(nodes, replication, directory=tmp_path)


def test_a_wiped_node_has_lost_its_data(tmp_path):
    with dkv.Cluster(3, 3, directory=tmp_path) as cluster, cluster.client() as client:
        client.put("key", b"value")
        cluster.stop("n1")
        assert any((tmp_path / "n1").iterdir())
        cluster.wipe("n1")
        assert not (tmp_path / "n1").exists()
        cluster.start("n1")
        assert client.get("key") == b"value"


def test_reads_succeed_while_the_owner_is_paused():
    with dkv.Cluster(3, 3) as cluster, cluster.client() as client:
        client.put("key", b"value")
        owner = cluster.ring.owner("key")
        cluster.pause(owner)
        assert client.get("key") == b"value"
        cluster.resume(owner)
        cluster.wait_ready()
        assert client.get("key", read="all") == b"value"


def test_a_stalled_node_causes_hedged_reads_within_their_limit():
    with dkv.Cluster(3, 3) as cluster, cluster.client() as client:
        client.put("key", b"value")
        for _ in range(1000):
            client.get("key")
        owner = cluster.ring.owner("key")
        before = client.stats()
        for _ in range(20):  # the first round is usually enough
            cluster.pause(owner)
            assert client.get("key") == b"value"
            cluster.resume(owner)
            for _ in range(20):
                client.get("key")
            after = client.stats()
            if after.hedged > before.hedged:
                break
        assert after.hedged > before.hedged
        assert after.hedged - before.hedged <= (after.reads - before.reads) / 20 + 10


def test_nodes_die_with_the_process_that_started_them():
    script = "import dkv, os, time; c = dkv.Cluster(2, 2); print(*(c.pid(n) for n in c.nodes), "
    script += "c.directory, flush=True); c.pause('n1'); os.kill(os.getpid(), 9)"
    done = run_python(script)
    assert done.returncode == -signal.SIGKILL
    *pids, _ = done.stdout.split()
    for pid in pids:
        wait_until(lambda pid=pid: not is_running(int(pid)), f"process {pid} should end")


def test_a_node_that_cannot_start_is_reported_with_the_end_of_its_log(tmp_path):
    (tmp_path / "n2").write_text("a file where the data directory belongs")
    with pytest.raises(UnavailableError, match="n2 did not start") as caught:
        dkv.Cluster(3, 3, directory=tmp_path)
    assert caught.value.nodes == ("n2",)
    assert str(tmp_path / "n2") in str(caught.value)


def test_a_failed_node_is_reported_while_others_are_still_starting(monkeypatch, tmp_path):
    program = tmp_path / "dkv-node"
    program.write_text("#!/bin/sh\ncase $2 in */n2.yaml) echo gone; exit 3;; esac\nexec sleep 60\n")
    program.chmod(0o755)
    monkeypatch.setenv("DKV_NODE", str(program))
    with pytest.raises(UnavailableError, match=r"n2 did not start.*\ngone") as caught:
        dkv.Cluster(3, 3)
    assert caught.value.nodes == ("n2",)


def test_a_port_in_use_is_reported():
    with socket.socket() as other:
        other.bind(("127.0.0.1", 0))
        other.listen()
        port = other.getsockname()[1]
        with pytest.raises(UnavailableError, match=f"port {port} cannot be used"):
            dkv.Cluster(1, 1, port=port)


def test_the_port_of_a_changed_cluster_must_be_free(tmp_path):
    """The other nodes look for the node there."""
    with dkv.Cluster(2, directory=tmp_path) as cluster, cluster.client() as client:
        client.plan(weights={"n1": 2}).apply()
        port = int(cluster.address("n2").split(":")[1])
    with socket.socket() as other:
        other.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        other.bind(("127.0.0.1", port))
        other.listen()
        with pytest.raises(UnavailableError, match="node n2 needs it, so stop the other program"):
            dkv.Cluster(directory=tmp_path)


def test_a_node_that_has_just_left_does_not_fail_the_start(cluster3, monkeypatch):
    """It may end between the two questions whether it runs and whether it listens."""
    ended = subprocess.Popen(["true"])
    ended.wait()
    with socket.socket() as port, socket.socket() as plain:
        port.bind(("127.0.0.1", 0))
        plain.bind(("127.0.0.1", 0))
        process = Process("n9", cluster3.directory, port, plain)
        monkeypatch.setattr(process, "_process", ended)
        assert not process.listens() and not process.should_answer


def test_impossible_calls_are_refused_with_a_reason(cluster3):
    for call in (cluster3.kill, cluster3.start, cluster3.logs, cluster3.address):
        with pytest.raises(InvalidArgumentError, match="no node 'n9'"):
            call("n9")
    with pytest.raises(PreconditionError, match="already running"):
        cluster3.start("n1")
    with pytest.raises(PreconditionError, match="kill or stop it first"):
        cluster3.wipe("n1")
    with pytest.raises(InvalidArgumentError):
        dkv.Cluster(2, replication=3)


def test_status_has_an_entry_for_every_node(cluster3):
    status = cluster3.status()
    assert sorted(status) == ["n1", "n2", "n3"]
    assert all(status.values())


def test_zones_and_weights_reach_the_nodes():
    nodes = {"a": {"zone": "east", "weight": 2}, "b": {"zone": "east"}, "c": {"zone": "west"}}
    with dkv.Cluster(nodes, replication=2) as cluster, cluster.client() as client:
        assert client.ring == cluster.ring


def test_dkv_node_in_the_environment_selects_the_program(monkeypatch, tmp_path):
    monkeypatch.setenv("DKV_NODE", str(tmp_path / "nowhere"))
    with pytest.raises(PreconditionError, match="build it with: make"):
        dkv.Cluster(1, 1)


@pytest.mark.parametrize("id", [".", ".."])
def test_no_node_gets_the_directory_of_others(id, tmp_path):
    with pytest.raises(dkv.InvalidArgumentError, match="choose another id"):
        dkv.Cluster([id], directory=tmp_path / "cluster")
    with dkv.Cluster(1) as cluster, pytest.raises(dkv.InvalidArgumentError, match="another id"):
        cluster.add(id)
