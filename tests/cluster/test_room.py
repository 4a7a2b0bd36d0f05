"""Plans know how much room a change needs, and moves leave some for clients."""

import contextlib
import os
import re
import subprocess

import pytest
import small_disks
from archives import command
from processes import PATIENCE_S, Running, free_ports, wait_until

import dkv

SESSIONS = {f"session:{i}": b"data" for i in range(40)}


@contextlib.contextmanager
def filled(directory, nodes, disks, values, **options):
    """A cluster with so many values of 50 kB, whose first nodes can store 16 MiB each."""
    with contextlib.ExitStack() as stack:
        for i in range(disks):
            stack.enter_context(small_disks.mounted(directory / f"n{i + 1}", 34))
        cluster = dkv.Cluster(nodes, directory=directory, limits={"segment": 4 << 20}, **options)
        client = stack.enter_context(stack.enter_context(cluster).client(timeout=PATIENCE_S))
        client.put_many({f"file:{i}": bytes(50_000) for i in range(values)})
        yield cluster, client


def test_the_status_counts_the_end_of_a_burst(tmp_path):
    def excess():
        return [node.disk_used_bytes - node.log_bytes for node in client.status().values()]

    with filled(tmp_path, 3, 3, 200) as (_, client):
        assert min(excess()) >= 0
        wait_until(lambda: max(excess()) < 2 << 20, "writes beside a measurement count only once")


def test_a_removal_that_cannot_fit_is_refused_everywhere(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    with filled(tmp_path, 5, 3, 1) as (cluster, client):
        early = client.plan(remove=["n4", "n5"])
        assert not early.warnings
        client.put_many({f"file:{i}": bytes(50_000) for i in range(370)})
        for begin in early.apply, client.plan(replication=5).apply, lambda: cluster.resize(3):
            with pytest.raises(dkv.NoSpaceError, match="do not fit into the disk of n1") as caught:
                begin()
            assert (caught.value.outcome, caught.value.nodes) == ("not applied", ("n1", "n2", "n3"))
        said = command(cluster, "plan", "remove", "n4", "n5")[1]
        assert re.search(
            r"disk after full index after full .* 1[12]\d\.\d %.*will be refused", said
        )
        status, said = command(cluster, "apply")
        assert status and "the change is refused" in said
        assert client.plan().epoch == early.epoch and len(cluster.nodes) == 5


@pytest.mark.slow
def test_a_forced_change_waits_while_clients_write(tmp_path):
    with filled(tmp_path, 5, 3, 370) as (cluster, client):
        with pytest.raises(dkv.TimeoutError):
            client.plan(remove=["n4", "n5"]).apply(force=True, timeout=0)
        wait_until(lambda: len(client.change().full) == 3, "the moves have stopped")
        assert "free some space, or run `dkv cancel`" in str(client.change())
        client.put_many(SESSIONS)
        assert command(cluster, "cancel")[0] == 0


@pytest.mark.slow
def test_a_small_move_fits_on_a_disk_that_other_programs_have_nearly_filled(tmp_path):
    with small_disks.mounted(tmp_path / "disk", 400) as disk:
        with (disk / "other").open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, 368 << 20)
        with filled(disk / "cluster", 1, 0, 20) as (cluster, client):
            status = client.status()["n1"]
            assert status.disk_used_bytes > 0.95 * status.disk_limit_bytes
            cluster.remove(cluster.add())
            assert len(list(client.keys())) == 20
            client.put_many(SESSIONS)


@pytest.mark.slow
def test_a_plan_says_how_much_free_space_a_new_node_needs(tmp_path):
    with (
        dkv.Cluster(1, directory=tmp_path) as cluster,
        cluster.client(timeout=PATIENCE_S) as client,
    ):
        client.put_many({f"file:{i}": bytes(50_000) for i in range(200)})
        assert "is unknown" not in str(client.plan())
        said = str(client.plan(replace={"n1": dkv.Member("n2", "127.0.0.1:1")}))
    megabytes = float(re.search(r"n2 is unknown.* over ([\d.]+) MB of free", said)[1])
    assert 10 / 0.95 < megabytes - (288 << 20) / 1e6 < 13


@pytest.mark.parametrize("part", ["disk", pytest.param("index", marks=pytest.mark.slow)])
def test_a_new_node_that_waits_is_checked(tmp_path, part):
    """The plan is older than the node. With other limits, the same node can join."""
    error, tight, values = {
        "disk": (dkv.NoSpaceError, "segment: 8 MiB", {str(i): bytes(50_000) for i in range(100)}),
        "index": (
            dkv.OutOfMemoryError,
            "segment: 4 MiB, index_memory: 1 MiB",
            {str(i): b"" for i in range(32_000)},
        ),
    }[part]

    @contextlib.contextmanager
    def waiting(limits):
        file = tmp_path / "n2.yaml"
        file.write_text(
            f"join: {cluster.address('n1')}\nnode: n2\ndata: {disk}/n2\nlimits: {limits}"
        )
        with contextlib.closing(Running(tmp_path / "n2.log", "--config", file)) as node:
            node.await_log("waits to join")
            yield

    with (
        small_disks.mounted(tmp_path / "disk", 40) as disk,
        free_ports(1) as (port,),
        dkv.Cluster(1) as cluster,
        cluster.client(timeout=PATIENCE_S) as client,
    ):
        client.put_many(values)
        edit = {"add": {"n2": f"127.0.0.1:{port}"}, "replication": 2}
        early = client.plan(**edit)
        with waiting("{" + tight + "}"):
            wait_until(lambda: "will be refused" in str(client.plan(**edit)), "n2 has reported")
            with pytest.raises(error, match=f"do not fit into the {part} of n2"):
                early.apply()
        with waiting("{segment: 4 MiB}"):
            wait_until(
                lambda: not re.search("refused|unknown", str(client.plan(**edit))), "n2 has room"
            )
            plan = client.plan(**edit)
            early.apply()
            status = client.status()
            assert plan.disk["n2"].limit == pytest.approx(status["n2"].disk_limit_bytes, rel=0.1)
            assert plan.index["n2"].limit == status["n2"].index_limit_bytes
            assert not status["n1"].newcomers


def test_a_node_that_has_joined_and_left_is_not_listed_as_waiting():
    with dkv.Cluster(1) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        cluster.add("n2")
        cluster.remove("n2")
        assert not client.status()["n1"].newcomers


@pytest.mark.slow
def test_a_cluster_checks_the_disk_of_a_node_that_it_starts(tmp_path):
    with (
        filled(tmp_path, 1, 0, 100, tls=True) as (cluster, client),
        small_disks.mounted(tmp_path / "n2", 22),
    ):
        epoch = client.plan().epoch
        with pytest.raises(dkv.NoSpaceError, match="do not fit into the disk of n2"):
            cluster.replace("n1", "n2")
        assert client.plan().epoch == epoch and list(cluster.addresses) == ["n1"]
        subprocess.run(["mount", "-o", "remount,size=40m", tmp_path / "n2"], check=True)
        assert cluster.replace("n1", "n2") == "n2"


@pytest.mark.slow
def test_the_index_counts_too():
    with (
        dkv.Cluster(2, 1, limits={"index_memory": 1 << 20}) as cluster,
        cluster.client(timeout=PATIENCE_S) as client,
    ):
        client.put_many({f"key {i}": b"" for i in range(32_000)})
        with pytest.raises(dkv.OutOfMemoryError, match=r"index of n1 .* limits\.index_memory"):
            cluster.remove("n2")
        with pytest.raises(dkv.OutOfMemoryError, match="do not fit into the index of n3"):
            cluster.add(dkv.Member("n3", weight=16))
        with pytest.raises(dkv.TimeoutError):
            client.plan(remove="n2").apply(force=True, timeout=0)
        wait_until(lambda: client.change().index_full == ("n1",), "the move has stopped")
        client.put_many(SESSIONS)


@pytest.mark.slow
def test_regrouping_needs_room_for_old_and_new_keys(tmp_path):
    with filled(tmp_path, 6, 6, 480) as (_, client):
        plan = client.plan(regroup=True)
        assert all(use.after < 0.9 * use.limit for use in plan.disk.values())
        with pytest.raises(dkv.NoSpaceError):
            plan.apply()


@pytest.mark.slow
def test_nodes_on_one_disk_need_room_for_each_other(tmp_path):
    members = [dkv.Member(id, host="db1") for id in ("n1", "n2")]
    with (
        small_disks.mounted(tmp_path / "disk", 44) as disk,
        filled(disk, members, 0, 290, replication=1) as (_, client),
    ):
        # While only one node has measured the disk, the plan just warns that it is nearly full.
        wait_until(
            lambda: "will be refused" in "".join(client.plan(replication=2).warnings),
            "both have measured the disk",
        )
        with pytest.raises(dkv.NoSpaceError):
            client.plan(replication=2).apply(timeout=PATIENCE_S)


@pytest.mark.slow
def test_a_dead_node_can_be_removed_or_replaced(tmp_path):
    with filled(tmp_path, 4, 3, 295) as (cluster, client):
        with pytest.raises(dkv.NoSpaceError):
            cluster.remove("n4")
        cluster.kill("n4")
        cluster.remove("n4")
        cluster.kill("n3")
        cluster.replace("n3")
        client.put_many(SESSIONS)


@pytest.mark.slow
def test_growth_ends_the_alarm_as_planned(tmp_path):
    def has_alarm():
        return any(one.check == "disk" and "n1" in one.nodes for one in client.doctor().findings)

    def is_as_planned():
        used = client.status()["n1"].disk_used_bytes
        return used == pytest.approx(plan.disk["n1"].after, rel=0.15)

    with filled(tmp_path, 3, 3, 280) as (cluster, client):
        assert has_alarm()
        plan = client.plan(add={"n4": "127.0.0.1:1"})
        cluster.add()
        wait_until(lambda: is_as_planned() and not has_alarm(), "n1 has freed the space")
