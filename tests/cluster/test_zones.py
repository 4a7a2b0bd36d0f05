"""A node without a zone does not slip into a cluster with zones, and zones can be corrected."""

import json
import re

import pytest
from archives import command
from click.testing import CliRunner
from processes import PATIENCE_S

import dkv
from dkv import cli
from dkv.plan import changed_ring
from dkv.sim import World

ZONED = [dkv.Member(f"n{i}", zone=zone) for i, zone in enumerate("abc", 1)]


@pytest.fixture(scope="module")
def cluster():
    with dkv.Cluster(ZONED, teams=True) as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def own_plan_file(tmp_path_factory, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path_factory.mktemp("state")))


def zones(ring):
    return "".join(member.zone or "-" for member in ring.members)


def test_plans_in_a_script_name_missing_and_inherited_zones(cluster):
    assert "zones, but not n4" in command(cluster, "plan", "add", "n4=127.0.0.1:1")[1]
    assert "but not" not in command(cluster, "plan", "add", "n4=127.0.0.1:1", "--zone=a")[1]
    replace = "plan", "replace", "n2", "with", "n4=127.0.0.1:1"
    assert "n4 gets the zone b of n2" in command(cluster, *replace)[1]
    assert "gets the zone" not in command(cluster, *replace, "--zone=d")[1]


@pytest.mark.parametrize(
    ("words", "answer", "expected"),
    [("add", "\nb\n", "b"), ("replace n3 with", "\n", "c"), ("replace n3 with", "d\n", "d")],
)
def test_a_terminal_asks_for_the_zone(cluster, monkeypatch, words, answer, expected):
    monkeypatch.setattr("dkv.cli.zones._is_interactive", lambda: True)
    line = f"plan {words} n4=127.0.0.1:1 --connect {cluster.address('n1')} --timeout {PATIENCE_S}"
    done = CliRunner().invoke(cli.main, line.split(), answer)
    assert done.exit_code == 0 and "zones a, b, c. Which zone is n4 in?" in done.output
    assert f'"n4", "127.0.0.1:1", "n4", "{expected}"' in cli.changes.plan_file().read_text()


def test_lists_show_zones(cluster):
    for line in ("status", "ring"):
        assert re.findall(r"n\d 1 ([abc]) ", command(cluster, line)[1]) == [*"abc"]
    report = json.loads(command(cluster, "status", "--json")[1])
    assert report["zones"] == {"n1": "a", "n2": "b", "n3": "c"}


@pytest.mark.parametrize(
    ("words", "cause"),
    [("n1", "ID=ZONE"), ("n9=a", "no node 'n9'"), ("n1=a n1=b", "one zone"), ("n1=a/?", "zone")],
)
def test_a_wrong_correction_is_refused(cluster, words, cause):
    status, said = command(cluster, "plan", "zone", *words.split())
    assert status == 2 and cause in said


def test_corrected_zones_give_teams_that_span_them():
    before = dkv.Ring(6, teams=True)
    wanted = dict(zip(before.nodes, "aabbcc", strict=True))
    after, _ = changed_ring(before, zones=wanted)
    assert [sorted(map(wanted.get, team)) for team in after.teams] == [[*"abc"]] * 2
    assert not any(after.outage(zones=zone).without_majority for zone in "abc")


def test_a_world_warns_like_a_cluster():
    world = World(ZONED)
    with pytest.warns(RuntimeWarning, match="but not n4"):
        world.add("n4")
    with pytest.warns(RuntimeWarning, match="but not n5"):
        world.replace("n4", "n5")
    world.replace("n5", "n6", zone="a")
    world.replace("n6", "n7")
    assert zones(world.ring) == "abca"


@pytest.mark.slow
@pytest.mark.parametrize("teams", [False, True])
def test_a_missing_zone_is_reported_until_it_is_corrected(tmp_path, teams):
    values = {f"key{i}": b"value" for i in range(100)}
    with dkv.Cluster(ZONED, teams=teams, directory=tmp_path) as cluster:
        with cluster.client(timeout=PATIENCE_S) as client:
            client.put_many(values)
        with pytest.warns(RuntimeWarning, match="but not n4"):
            cluster.add("n4")
        assert "dkv plan zone n4=ZONE" in command(cluster, "doctor")[1]
        assert command(cluster, "plan", "zone", "n4=a")[0] == command(cluster, "apply")[0] == 0
        assert "plan zone" not in command(cluster, "doctor")[1]
    with dkv.Cluster(directory=tmp_path) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        assert zones(client.ring) == "abca"
        assert not client.ring.outage(zones="a").without_majority
        assert all(client.get(key) == value for key, value in values.items())
