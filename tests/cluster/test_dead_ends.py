"""While a majority of the nodes lives, an operator gets on without `dkv recover`."""

import contextlib
import subprocess
import sys

import pytest
from processes import (
    PATIENCE_S,
    Running,
    command_environment,
    free_ports,
    run_dkv,
    wait_for_success,
    wait_until,
)

import dkv
from dkv import errors

KEYS = {f"key {i}": b"value %d" % i for i in range(200)}


@pytest.fixture
def cluster(tmp_path):
    with dkv.Cluster(5, 3, directory=tmp_path / "cluster") as cluster:
        with cluster.client() as client:
            client.put_many(KEYS)
            wait_until(
                lambda: all(one.feature_level >= 2 for one in client.status().values()),
                "all nodes have met",
            )
        yield cluster


@contextlib.contextmanager
def waiting(cluster, tmp_path, command):
    """Runs `dkv COMMAND` without a terminal. Yields functions that wait for a text, and its end."""
    file = tmp_path / f"{command}.txt"
    with file.open("w") as output:
        process = subprocess.Popen(
            [sys.executable, "-m", "dkv", command],
            env=command_environment(cluster),
            stdout=output,
            stderr=subprocess.STDOUT,
        )

    def says(text):
        wait_until(lambda: text in file.read_text(), file.read_text)

    try:
        yield says, lambda: process.wait(PATIENCE_S)
    finally:
        process.kill()
        process.wait()


def check_keys(cluster, nodes):
    with dkv.connect(cluster.address("n1")) as client:
        assert client.nodes == nodes
        assert client.get_many(list(KEYS), read="all") == list(KEYS.values())
        client.put_many(KEYS)


@pytest.mark.slow
def test_one_plan_replaces_two_dead_nodes(cluster, tmp_path):
    cluster.kill("n4")
    cluster.kill("n5")
    with free_ports(2) as ports, contextlib.ExitStack() as stack:
        words = []
        for dead, new, port in zip(("n4", "n5"), ("n6", "n7"), ports, strict=True):
            joins = ["--join", cluster.address("n1"), "--node", new, "--data", tmp_path / new]
            node = Running(tmp_path / f"{new}.log", *joins)
            stack.callback(node.close)
            node.await_log(f"dkv plan replace OLD with {new}=HOST:PORT")
            words += [dead, "with", f"{new}=127.0.0.1:{port}"]
        assert run_dkv(cluster, "plan", "replace", *words[:-1])[0] == 2
        status, output = run_dkv(cluster, "plan", "replace", *words)
        assert status == 0 and "n4 does not answer" in output and "n5 does not answer" in output
        status, output = run_dkv(cluster, "apply")
        assert status == 0, output
        check_keys(cluster, ("n1", "n2", "n3", "n6", "n7"))


@pytest.mark.slow
def test_apply_names_the_command_that_ends_the_wait_for_a_second_dead_node(cluster, tmp_path):
    cluster.kill("n4")
    cluster.kill("n5")
    status, output = run_dkv(cluster, "plan", "remove", "n4")
    assert status == 0 and "n5 does not answer, and the change will wait for it" in output
    with waiting(cluster, tmp_path, "apply") as (says, end):
        says("Start or restart n5. If it is gone for good, run `dkv declare-lost n5 --yes`.")
        status, output = run_dkv(cluster, "declare-lost", "n5", "--yes")
        assert status == 0 and "no change of the cluster waits for n5" in output
        assert end() == 0
        says("done: n1, n2, n3\n")
    check_keys(cluster, ("n1", "n2", "n3"))


@pytest.mark.slow
def test_a_cancellation_goes_on_without_a_node_that_is_declared_lost(cluster, tmp_path):
    """The new node never starts, and n5 dies. It stays a member until the next change."""
    with free_ports(1) as (port,), cluster.client() as client:
        cluster.kill("n5")
        plan = client.plan(add=dkv.Member("n6", address=f"127.0.0.1:{port}"))
        with pytest.raises(errors.TimeoutError, match=r"Start n6 with `dkv-node --join`.*cancel"):
            plan.apply(timeout=0)
        with waiting(cluster, tmp_path, "cancel") as (says, end):
            says("dkv declare-lost n5 --yes")
            assert "n6" not in client.change().waits_for
            assert set(client.declare_lost("n5").values()) == {None}
            assert end() == 0
            says("n5 is lost, but still a member")
        client.plan(remove="n5").apply(timeout=PATIENCE_S)
    check_keys(cluster, ("n1", "n2", "n3", "n4"))


def test_without_a_majority_the_advice_is_to_recover(cluster):
    with free_ports(1) as (port,), cluster.client() as client:
        with pytest.raises(errors.TimeoutError):
            client.plan(add=dkv.Member("n6", address=f"127.0.0.1:{port}")).apply(timeout=0)
        for node in ("n3", "n4", "n5"):
            cluster.kill(node)
        assert "dkv recover" in str(client.change()) and "declare-lost" not in str(client.change())
        results = client.declare_lost("n5")  # the living nodes store it, but cannot vote on a map
        assert [node for node, error in results.items() if error is None] == ["n1", "n2"]
        assert "dkv recover" in str(client.change())


@pytest.mark.slow
def test_commands_tell_of_a_change_that_waits(cluster):
    cluster.kill("n2")
    cluster.kill("n3")
    with cluster.client() as client:
        with pytest.raises(errors.TimeoutError):
            client.plan(remove="n2").apply(timeout=0)
        client.cancel_change()
        assert client.change().is_cancelled
    status, said = run_dkv(cluster, "plan", "weight", "n1", "2")
    assert status == 0 and "dkv apply" not in said and "cancelled change is being undone" in said
    cluster.kill("n5")
    cluster.kill("n4")
    _, said = run_dkv(cluster, "declare-lost", "n5", "--yes")
    assert "n5 is declared lost" in said and "only with a majority" in said


def test_below_feature_level_2_a_change_waits_for_a_lost_node(tmp_path):
    """A new cluster has level 1 until all its nodes have met. n3 never starts."""
    with free_ports(3) as ports, contextlib.ExitStack() as stack:
        nodes = {f"n{i}": {"address": f"127.0.0.1:{port}"} for i, port in enumerate(ports, 1)}
        for id in ("n1", "n2"):
            file = tmp_path / f"{id}.yaml"
            file.write_text(f"cluster: c\nreplication: 3\nnodes: {nodes}\nnode: {id}\ndata: {id}\n")
            node = Running(tmp_path / f"{id}.log", "--config", file)
            stack.callback(node.close)
            node.await_log("listening")
        client = stack.enter_context(dkv.connect(nodes["n1"]["address"]))
        wait_for_success(lambda: client.put("key", "value", write="quorum"))
        with pytest.raises(errors.TimeoutError, match=r"Start or restart n3\..*`dkv recover`"):
            client.plan(weights={"n1": 2}).apply(timeout=0)
        assert client.declare_lost("n3") == {"n1": None, "n2": None}  # as in release 0.1.0
        assert "`dkv recover`" in " ".join(client.change().advice)
        with pytest.raises(errors.PreconditionError, match="dkv upgrade finish"):
            client._native.lose("n1", "n3", 5000)
