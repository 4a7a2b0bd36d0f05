"""Operators create, see and regroup teams with the command `dkv`."""

import json
import re
import subprocess

import pandas as pd
import pytest
from archives import command
from click.testing import CliRunner
from processes import PATIENCE_S, Up

import dkv
from dkv import cli, node_program
from dkv._views.scene import Watch


def run(cluster, line):
    status, said = command(cluster, *line.split())
    assert status == 0, said
    return said


@pytest.mark.parametrize("options", [[], ["--teams"]])
def test_a_new_configuration_has_teams_on_request(options):
    text = CliRunner().invoke(cli.main, ["new-config", "n1=127.0.0.1:7001", *options]).stdout
    words = [node_program.path(), "--config", "-", "--node", "n1", "--print-config"]
    assert ("teams: true" in subprocess.check_output(words, input=text, text=True)) == bool(options)


def test_a_ring_is_computed_with_teams():
    assert re.findall(r"n\d (\d) ", run(None, "ring --nodes 4 --teams")) == [*"1112"]
    assert "team" not in run(None, "ring --nodes 4")
    assert command(None, "ring", "--teams")[0] == command(None, "play", "--teams", "seed=1")[0] == 2


def test_status_shows_teams_also_for_a_dead_node():
    with dkv.Cluster(4, teams=True) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        assert json.loads(run(cluster, "status --json"))["teams"] == [["n1", "n2", "n3"], ["n4"]]
        assert list(pd.DataFrame(client.status())["team"]) == [1, 1, 1, 2]
        assert Watch(client).ring()["teams"] == [[0, 1, 2], [3]]
        assert "best removed as whole teams" not in repr(client.plan(remove="n4"))
        assert "needs 1 more node" in repr(client.plan(add={"n5": "127.0.0.1:1"}))
        cluster.kill("n4")
        assert "n4 2 no answer" in command(cluster, "status")[1]


@pytest.mark.slow
def test_status_and_doctor_say_when_a_team_has_lost_its_majority():
    with dkv.Cluster(6, teams=True) as cluster:
        first, second = sorted(sorted(team) for team in cluster.ring.teams)  # n1 must stay
        cluster.kill(first[-1])
        cluster.kill(second[0])
        assert not any("no majority" in command(cluster, one)[1] for one in ("status", "doctor"))
        cluster.kill(second[1])
        share = cluster.ring.outage(second[:2]).without_majority
        for one in ("status", "doctor"):
            assert f"{100 * share:.1f} % of the keys have no majority" in command(cluster, one)[1]


@pytest.mark.slow
def test_up_begins_in_teams(tmp_path):
    with Up(tmp_path, "--nodes=3", "--replication=2", "--teams") as up:
        assert [up.column(node, 1) for node in ("n1", "n2", "n3")] == ["1", "1", "2"]


@pytest.mark.slow
def test_resize_keeps_a_team_that_a_client_has_formed():
    nodes = {f"n{i}": {"zone": zone} for i, zone in enumerate("aabb", 1)}
    with dkv.Cluster(nodes, 2) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        plan = client.plan(regroup=True)
        plan.apply()
        cluster.resize(2)
        assert cluster.nodes in plan.ring.teams


@pytest.mark.slow
def test_the_doctor_leads_to_teams_that_survive_a_restart(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    values, doctor = (
        {f"key {i}": b"x" * 5000 for i in range(60)},
        "doctor --skip=copies --skip=disk",
    )
    with dkv.Cluster(6, directory=tmp_path / "c") as cluster:
        with cluster.client(timeout=PATIENCE_S) as client:
            client.put_many(values)
            plan = client.plan(regroup=True)
            # The shares hardly change, but the estimate counts all that a node receives.
            assert plan.seconds >= plan.bytes / 6 / client.status()["n1"].repair_speed
        assert "`dkv plan regroup --connect" in command(cluster, *doctor.split())[1]
        said = run(cluster, "plan regroup")
        assert re.match(r"4\d\.\d % of all replicas move.*has 2 teams.*extra disk space", said)
        run(cluster, "apply")
        assert "regroup" not in command(cluster, *doctor.split())[1]
        said = run(cluster, "plan regroup")
        assert "nothing to regroup" in said and "dkv apply" not in said and "least" not in said
    with dkv.Cluster(directory=tmp_path / "c") as cluster:
        assert cluster.ring.teams == plan.ring.teams
        cluster.replace("n2")
        cluster.resize(3)
        assert cluster.nodes == ("n1", "n3", "n7")
        with cluster.client(timeout=PATIENCE_S) as client:
            assert {key: client.get(key, read="all") for key in values} == values
