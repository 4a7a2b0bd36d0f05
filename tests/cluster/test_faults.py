"""`Cluster` cuts and slows the links of real nodes, and slows and fills their disks.

Times are only compared with lower limits, which a busy machine cannot break.
"""

import doctest
import itertools
import math
import os
import select
import shlex
import socket
import subprocess
import sys
import time
from datetime import timedelta
from functools import partial

import pytest
from click.testing import CliRunner
from processes import PATIENCE_S, wait_for_success, wait_until

import dkv
from dkv import cli, errors, node_program
from dkv._cluster import faults
from dkv.sim import LogNormal


@pytest.fixture(scope="module")
def shared():
    with dkv.Cluster(3) as cluster:
        yield cluster


@pytest.fixture
def cluster(shared):
    yield shared
    shared.heal()
    for node in shared.nodes:
        shared.slow_disk(node)
        shared.free_disk(node)
    await_health(shared)


@pytest.fixture
def client(cluster):
    with cluster.client(timeout=PATIENCE_S) as client:
        yield client


def await_health(cluster):
    """Each node can write to all others."""
    with cluster.client(timeout=PATIENCE_S) as client:
        for node in cluster.nodes:
            key = key_of(cluster, node)
            wait_for_success(lambda key=key: client.put(key, b"healthy"))


def key_of(cluster, owner):
    return next(key for i in itertools.count() if cluster.ring.owner(key := f"k{i}") == owner)


def seconds_of(function):
    began = time.monotonic()
    function()
    return time.monotonic() - began


def result_of(call):
    """Repeats the call until it succeeds."""
    results = []
    wait_for_success(lambda: results.append(call()))
    return results[0]


def records(client):
    return {node: one and one.records for node, one in client.status().items()}


def test_a_partition_keeps_writes_from_a_node_until_it_heals(cluster, client):
    before = records(client)["n1"]
    cluster.partition({"n1"}, ["n2", "n3"])
    with pytest.raises((errors.UnavailableError, errors.TimeoutError)):
        client.put(key_of(cluster, "n2"), b"all", timeout=0.5)
    key = next(k for i in itertools.count() if cluster.ring.owner(k := f"new{i}") == "n2")
    put = result_of(lambda: client.put(key, b"majority", write="quorum"))
    assert set(put.replicas) == {"n2", "n3"}
    assert records(client)["n1"] == before  # and clients still reach it
    cluster.heal()
    wait_until(lambda: client.verify().converged, "the replicas are identical")
    assert records(client)["n1"] > before


def test_a_short_cut_only_delays_messages_and_one_way_cuts_one_direction():
    """n1 gets the write at once, but its confirmation waits."""
    with dkv.Cluster(2, timing={"silence_ms": 60_000}) as cluster, cluster.client() as client:
        await_health(cluster)
        before = records(client)["n1"]
        cluster.partition({"n1"}, {"n2"}, one_way=True)
        host, port = cluster.plain_address("n2").split(":")
        key = next(k for i in itertools.count() if cluster.ring.owner(k := f"new{i}") == "n2")
        with socket.create_connection((host, int(port)), timeout=PATIENCE_S) as redis:
            redis.sendall(f"SET {key} value\r\n".encode())
            wait_until(lambda: records(client)["n1"] > before, "n1 has the write")
            assert not select.select([redis], [], [], 0.2)[0]
            cluster.heal()
            assert redis.recv(100) == b"+OK\r\n"


@pytest.mark.parametrize(
    ("arguments", "size", "least"),
    [
        ({"latency": 0.1}, 1, 0.2),
        ({"latency": (0.1, 0.15), "one_way": True}, 1, 0.1),
        ({"latency": LogNormal(0.1, 0.101)}, 1, 0.18),
        ({"bytes_per_second": 1e6}, 300_000, 0.3),
    ],
)
def test_a_slow_link_delays_writes(cluster, client, arguments, size, least):
    for other in ("n2", "n3"):
        cluster.slow_link("n1", other, **arguments)
    assert seconds_of(lambda: client.put(key_of(cluster, "n1"), bytes(size))) >= least


@pytest.mark.slow
@pytest.mark.parametrize("speed", [{}, {"bytes_per_second": 1e8}])
def test_another_speed_releases_what_waits(cluster, client, speed):
    """Otherwise these writes would take days."""

    def slow_links(**arguments):
        for other in ("n2", "n3"):  # any node may coordinate
            cluster.slow_link("n1", other, **arguments)

    for slow in (slow_links, partial(cluster.slow_disk, "n1")):
        slow(bytes_per_second=1)
        with pytest.raises(errors.Error):
            client.put(key_of(cluster, "n1"), bytes(100_000), timeout=0.3)
        slow(**speed)
        await_health(cluster)


def test_a_slow_disk_delays_writes(cluster, client):
    cluster.slow_disk("n2", bytes_per_second=1e6)
    assert seconds_of(lambda: client.put("key", bytes(300_000))) >= 0.3
    cluster.slow_disk("n2", latency=0.04)  # each put waits for two jobs: 0.8 s on average
    assert seconds_of(lambda: [client.put("key", b"value") for _ in range(20)]) >= 0.3


def test_a_full_disk_refuses_the_next_write_and_no_file_grows(cluster, client):
    def size():
        return sum(file.stat().st_size for file in (cluster.directory / "n2").iterdir())

    client.put("key", b"before")
    before = size()
    cluster.fill_disk("n2")
    cluster.heal()  # only for links
    assert [node for node, one in client.status().items() if one.full] == ["n2"]
    with pytest.raises(errors.NoSpaceError):
        client.put(key_of(cluster, "n2"), b"small")
    client.put("other", bytes(500_000), write="quorum")
    assert client.get("key", read="all") == b"before" and size() == before
    cluster.free_disk("n2")
    assert not client.status()["n2"].full
    wait_until(lambda: client.verify().converged, "the replicas are identical")


def test_errors_name_only_the_full_node(cluster, client):
    cluster.fill_disk("n2")
    for owner in ("n2", "n1", "n3"):
        key = key_of(cluster, owner)
        for write in (partial(client.put, key, b"value"), partial(client.delete, key)):
            with pytest.raises(errors.NoSpaceError) as caught:
                write()
            assert [node for node in cluster.nodes if node in str(caught.value)] == ["n2"]


@pytest.mark.slow  # conditional deletions wait for room
@pytest.mark.parametrize("nodes", [1, 3])
def test_a_refused_deletion_gets_no_advice_to_delete(nodes):
    with dkv.Cluster(nodes, nodes) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        version = client.put("key", b"value").version
        for node in cluster.nodes:
            cluster.fill_disk(node)
        for options in ({}, {"if_version": version}) * 2:
            with pytest.raises(errors.NoSpaceError, match="free space on the disk") as caught:
                client.delete("key", **options)
            assert "delete keys" not in str(caught.value)


@pytest.mark.slow
def test_a_change_that_waits_for_a_full_member_warns_and_goes_on(monkeypatch):
    def make_room(text):
        heard.append(text)
        cluster.free_disk("n1")

    heard = []
    monkeypatch.setattr("dkv._cluster.membership.FULL_S", 0.1)
    monkeypatch.setattr("dkv._cluster.membership.warn", make_room)
    with dkv.Cluster(2, 1) as cluster:
        await_health(cluster)
        # A disk that is full before this check would get the change refused.
        monkeypatch.setattr("dkv._admin.room.check", lambda uses: cluster.fill_disk("n1"))
        cluster.remove("n2")
    assert len(heard) == 1 and "the disk of node n1 is full" in heard[0]


def test_no_node_with_room_restarts_while_a_full_one_lacks_writes():
    def check(node):
        return CliRunner().invoke(
            cli.main, ["restart", "--check", node, "--connect", cluster.address("n1")]
        )

    with dkv.Cluster(3) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        cluster.fill_disk("n2")
        wait_until(lambda: client.status()["n2"].full, "n2 notices its disk")
        wait_until(lambda: check("n1").exit_code == 0, "n1 may stop")
        client.put("missed", b"value", write="quorum")
        wait_until(lambda: client.status()["n2"].dirty, "n2 notices the write")
        wait_until(lambda: check("n2").exit_code == 0, "n2 may stop")
        refused = check("n1")
        assert refused.exit_code == 3 and "n2 lacks writes" in refused.output
        pids = {node: cluster.pid(node) for node in cluster.nodes}
        with pytest.raises(dkv.TimeoutError, match="n2 lacks writes"):
            cluster._restart_each(["n1"], 0.1)
        with pytest.raises(dkv.TimeoutError, match=r"n2 .* its disk is full"):
            cluster.rolling_restart(timeout=0.1)
        assert [node for node, pid in pids.items() if cluster.pid(node) != pid] == ["n2"]
        cluster.free_disk("n2")
        wait_until(lambda: check("n1").exit_code == 0, "n1 may stop")


def test_a_restart_that_waits_for_a_full_node_names_the_cause():
    with dkv.Cluster(3) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        cluster.fill_disk("n2")
        client.put("missed", b"value", write="quorum")
        cluster.restart("n2")
        with pytest.raises(dkv.TimeoutError, match="n2 has not caught up, and its disk is full"):
            cluster.rolling_restart(timeout=0.1)


@pytest.mark.parametrize(
    ("call", "message"),
    [
        (lambda c: c.partition({"n1"}, {"n2", "n9"}), "no node 'n9'"),
        (lambda c: c.partition("n1", "n2"), "a set or a list"),
        (lambda c: c.partition(["n1"]), "two groups"),
        (lambda c: c.slow_disk("n1", latency=timedelta(minutes=2)), "0 to 60 seconds"),
        (lambda c: c.slow_link("n1", "n9", latency=1), "no node 'n9'"),
        (lambda c: c.slow_link("n9", "n1", latency=1, one_way=True), "no node 'n9'"),
        (lambda c: c.slow_link("n1", "n2", latency=(2, 1)), "low, high"),
        (lambda c: c.slow_link("n1", "n2", bytes_per_second=math.nan), "bytes_per_second"),
        (lambda c: c.slow_disk("n1", bytes_per_second=math.inf), "bytes_per_second"),
        (lambda c: c.slow_disk("n1", latency=-1), "0 to 60 seconds"),
        (lambda c: c.fill_disk("n9"), "no node 'n9'"),
    ],
)
def test_a_wrong_argument_causes_no_fault(shared, call, message):
    with pytest.raises(errors.InvalidArgumentError, match=message):
        call(shared)
    assert not list(shared.directory.glob("*.faults"))


@pytest.mark.parametrize(
    "wrong", [{"latency": "50ms"}, {"latency": (0, "1")}, {"bytes_per_second": "1M"}]
)
def test_a_speed_of_the_wrong_type_is_named(shared, wrong):
    for slow in (partial(shared.slow_link, "n1", "n2"), partial(shared.slow_disk, "n1")):
        with pytest.raises(TypeError, match=f"{next(iter(wrong))} must be a number"):
            slow(**wrong)


def test_a_node_ignores_wrong_lines_and_says_so(cluster, client):
    file = cluster.directory / "n1.faults"
    wrong = ["cut", "link n2 2 1 0 0", "link n2 0 1 1 0", "disk -1 0", "cut " + "n" * 999, "\0"]
    file.write_text("\n".join([*wrong, "full"]))
    wait_until(lambda: client.status()["n1"].full, "the last line counts")
    file.unlink()
    assert all(f"line {i + 1} is no fault" in cluster.logs("n1") for i in range(len(wrong)))


@pytest.mark.long
def test_faults_outlast_restarts_and_pauses_with_tls(tmp_path):
    with dkv.Cluster(3, tls=True, directory=tmp_path) as cluster:
        cluster.pause("n1")
        cluster.kill("n3")
        cluster.partition({"n1"}, {"n2", "n3"})
        cluster.fill_disk("n3")
        cluster.resume("n1")
        cluster.start("n3")
        with cluster.client(timeout=PATIENCE_S) as client:
            assert client.status()["n3"].full
            cluster.free_disk("n3")
            cluster.restart("n1", timeout=PATIENCE_S)  # does not wait for the other side
            key = key_of(cluster, "n2")
            put = result_of(lambda: client.put(key, b"value", write="quorum"))
            assert set(put.replicas) == {"n2", "n3"} and records(client)["n1"] == 0
        cluster.fill_disk("n2")
    with dkv.Cluster(tls=True, directory=tmp_path) as again:  # a new cluster begins healthy
        await_health(again)


@pytest.mark.long
def test_a_node_joins_during_a_fault_and_inherits_none_from_its_id():
    with dkv.Cluster(3) as cluster:
        cluster.slow_link("n1", "n2", latency=0.005)
        assert cluster.add() == "n4"
        cluster.fill_disk("n4")
        cluster.partition({"n4"}, {"n1", "n2", "n3"})
        cluster.kill("n4")
        cluster.remove("n4")
        assert cluster.add() == "n4"
        await_health(cluster)
        assert sorted(file.stem for file in cluster.directory.glob("*.faults")) == ["n1", "n2"]


def test_a_store_in_memory_can_be_full_too():
    with dkv.Cluster(1, durability="memory") as cluster, cluster.client() as client:
        cluster.fill_disk("n1")
        with pytest.raises(errors.NoSpaceError):
            client.put("key", b"value")
        cluster.free_disk("n1")
        client.put("key", b"value")


def test_a_node_that_was_not_started_for_experiments_ignores_the_file():
    with dkv.Cluster(1) as cluster:
        cluster.stop("n1")
        cluster.fill_disk("n1")
        command = [node_program.path(), "--config", cluster.configuration("n1")]
        with subprocess.Popen(command, stderr=subprocess.DEVNULL) as node:
            try:
                with result_of(lambda: dkv.connect(cluster.address("n1"))) as client:
                    wait_for_success(lambda: client.put("key", b"value"))
            finally:
                node.kill()


def test_an_earlier_release_starts_and_says_why_it_has_no_faults(tmp_path, monkeypatch):
    program = tmp_path / "dkv-node"
    program.write_text(
        '#!/bin/sh\n[ "$1" = --version ] && echo dkv-node 0.3.0 && exit\n'
        f'exec {shlex.quote(os.fspath(node_program.path()))} "$@"\n'
    )
    program.chmod(0o755)
    monkeypatch.setenv("DKV_NODE", str(program))
    with dkv.Cluster(1) as cluster:
        for call in (cluster.heal, lambda: cluster.fill_disk("n1")):
            with pytest.raises(errors.PreconditionError, match=r"dkv-node 0\.3\.0.*0\.4\.0"):
                call()


def test_the_fixtures_have_faults(dkv_cluster, dkv_client):
    dkv_cluster.fill_disk("n1")
    with pytest.raises(errors.NoSpaceError):
        dkv_client.put(key_of(dkv_cluster, "n1"), b"value")
    dkv_cluster.partition({"n1"}, {"n2"}, {"n3"})


SHARING_TESTS = """
import dkv, pytest

@pytest.fixture(scope="module")
def dkv_cluster():
    with dkv.Cluster(3) as cluster:
        cluster.slow_link("n1", "n3", latency=0.001)
        yield cluster

def test_that_leaves_faults(dkv_cluster):
    dkv_cluster.partition({"n1"}, {"n2"})
    dkv_cluster.fill_disk("n2")
    dkv_cluster.slow_disk("n3", latency=60)
    pytest.xfail()

def test_that_finds_only_those_of_the_fixture(dkv_client, dkv_cluster):
    dkv_client.put("key", "value", timeout=60)
    files = {file.stem: file.read_text() for file in dkv_cluster.directory.glob("*.faults")}
    assert files == {"n1": "link n3 1000 1000 0 0\\n", "n3": "link n1 1000 1000 0 0\\n"}
"""


@pytest.mark.slow
def test_a_cluster_that_tests_share_is_healthy_for_the_next_one(tmp_path):
    (tmp_path / "test_sharing.py").write_text(SHARING_TESTS)
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-p", "dkv._pytest_plugin"],
        cwd=tmp_path,
        env=os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
    )
    assert "1 passed, 1 xfailed in" in done.stdout, done.stdout + done.stderr


def test_the_examples_in_the_docstrings_work(cluster):
    failed, attempted = doctest.testmod(faults, extraglobs={"cluster": cluster})
    assert attempted > 0 == failed
