"""Programs that were written for earlier releases still do what they did."""

import dataclasses
import re
import subprocess
import sys
import warnings
from pathlib import Path

import pytest
from processes import PATIENCE_S

import dkv
import support
from dkv import _former, bench
from dkv.sim import FAULTS, Operation, World, campaign

RELEASES = sorted(
    file.stem.removeprefix("surface-") for file in Path(__file__).parent.glob("surface-*.json")
)

pytestmark = pytest.mark.filterwarnings("error::DeprecationWarning")


def former(function, *args, **keywords):
    """Makes a call that must give one warning, which points to the caller."""
    with pytest.warns(DeprecationWarning, match="is deprecated; use") as caught:
        result = function(*args, **keywords)
    assert [warning.filename for warning in caught] == [__file__]
    return result


@pytest.mark.parametrize("commit", RELEASES)
def test_the_examples_in_the_readme_of_a_release(commit):
    """Those that bring their own cluster."""
    command = ["git", "show", f"{commit}:README.md"]
    done = subprocess.run(command, cwd=support.ROOT, capture_output=True, text=True)
    if done.returncode:
        pytest.skip(f"this clone lacks the commit {commit}")
    examples = re.findall(r"^```python\n(.*?)^```", done.stdout, re.DOTALL | re.MULTILINE)
    examples = [one for one in examples if re.search(r"\b(Cluster|World)\(", one)]
    assert examples
    names = {}
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", ".* is deprecated; use", DeprecationWarning)
        for example in examples:
            exec(example, names)


def test_a_world_goes_the_same_way_under_former_names():
    old, new = former(World, 3, acquainted=True), World(3, in_sync=True)
    for world in (old, new):
        world.put("key", b"value")
    for name, present, node in (
        ("crash", "kill", "n1"),
        ("flip", "flip_bit", "n2"),
        ("spoil", "make_unreadable", "n1"),
    ):
        former(getattr(old, name), node)
        getattr(new, present)(node)
    for world in (old, new):
        world.run(seconds=1)
        world.put("other", b"value", write="quorum")
    assert old.trace_hash == new.trace_hash
    assert former(old.divergence) == new.differences() != []
    assert former(old.replicas_holding, key="other") == new.versions("other")
    assert [entry.node for entry in former(old.trace.filter, "crash")] == ["n1"]
    assert former(World.of_native, old._native, 1).trace_hash == old.trace_hash


@pytest.mark.slow
def test_the_fault_crash():
    old, new = former(campaign, 3, faults=["crash"]), campaign(3, faults=["kill"])
    assert old.trace_hash == new.trace_hash and "crash" not in FAULTS
    assert former(lambda: old.faults["crash"]) == new.faults["kill"] > 0
    assert former(old.faults.get, "crash") == new.faults["kill"]
    assert former(lambda: "crash" in old.faults)
    command = [sys.executable, "-m", "dkv.sim", "--seed", "3", "--fault", "crash"]
    done = subprocess.run(command, capture_output=True, text=True, check=True)
    assert f"trace {new.trace_hash:016x}" in done.stdout


def test_an_operation_with_its_former_fields():
    world = World(3)
    world.put("key", b"value")
    (operation,) = world.history
    fields = dataclasses.asdict(operation) | {"version": operation.version}
    assert Operation(*fields.values()) == operation
    for name in ("condition", "by", "total"):
        del fields[name]
    assert former(Operation, **fields) == former(Operation, *fields.values()) == operation


def test_the_former_names_of_bench(cluster3):
    first = (10, 1, 1, 1, 0.5, 100, "uniform")
    assert former(bench.Workload, *first, 2.5) == bench.Workload(*first, timeout=2.5)
    assert bench.Workload(*first, True) == bench.Workload(*first, if_absent=True)
    assert former(bench.usual_keys, 1 << 20) == 244
    assert former(lambda: bench.MIXES)["ycsb-a"] == (0.5, "zipfian")
    pids = bench.local_pids(cluster3.addresses.values())
    assert pids == sorted(map(cluster3.pid, cluster3.nodes)) and bench.cpu_seconds(pids) > 0


def test_the_status_of_a_cluster_serves_as_a_dict(cluster3):
    status, n1 = cluster3.status(), {"n1": None}
    answers = dict(status)
    assert former(lambda: status | n1) == answers | n1
    assert former(lambda: n1 | status) == former(lambda: status | status) == answers
    assert former(status.copy) == answers == status
    assert former(status.pop, "n2") is answers["n2"]
    former(status.update, n1)
    assert status == {"n1": None, "n3": answers["n3"]}


def test_the_status_of_a_node_with_its_former_fields(client3):
    status = client3.status(timeout=PATIENCE_S)["n1"]
    assert former(lambda: status.heal_sessions) == status.heal_repairs
    fields = {name: status.get(name) for name in _former.STATUS_KEYWORDS}
    made = former(dkv.NodeStatus, **fields | {"heal_sessions": 7})
    assert (made.heal_repairs, made.peers, repr(made)) == (7, status.peers, repr(status))
    with pytest.raises(TypeError, match="colour"):
        dkv.NodeStatus(colour="red")


def test_a_certificate_without_the_records_of_each_node(client3):
    fields = dataclasses.asdict(client3.verify(timeout=PATIENCE_S))
    del fields["held"]
    assert dkv.Certificate(**fields).converged


def test_a_cluster_passes_options_to_its_client(cluster3, tmp_path):
    with pytest.raises(dkv.InvalidArgumentError, match=re.escape(str(tmp_path))):
        cluster3.client(tls=tmp_path)


def test_a_node_from_a_configuration_without_a_cluster_id(tmp_path):
    config = {"node": "n1", "data": "n1", "cluster": "test", "replication": 1}
    config |= {"nodes": {"n1": {"address": "127.0.0.1:1"}}, "listen": "127.0.0.1:0"}
    for _ in range(2):  # the second time with its data
        with dkv.Node.from_config(config, tmp_path) as node:
            assert node.running


def test_the_manual_has_no_former_names():
    names = [*_former.WORLD_METHODS, "acquainted", "heal_sessions", "usual_keys", "MIXES"]
    used = re.compile(rf"(\.|\b(?=\w+[(=]))({'|'.join(names)})\b")
    for page in support.project_files("README.md", "docs/*.md"):
        assert not used.search(page.read_text()), page.name
