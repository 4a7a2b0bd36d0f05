"""The answers of `Ring.analyze`, compared with a count key by key."""

import dataclasses
import itertools
import pickle
import sys
from collections import Counter
from xml.etree import ElementTree

import numpy as np
import pandas as pd
import pytest

import dkv
from dkv import Member, Ring, _core, viz
from dkv._views.report import Rows
from dkv._views.svg import to_svg

KEYS = [f"{('user', '{cart}')[i % 2]}:{i}" for i in range(600)]
TABLE = pd.DataFrame({"key": KEYS, "size": range(600), "reads": range(600, 0, -1), "writes": 2})
TABLE["database"] = TABLE.index % 3
MANY = [f"user:{i}" for i in range(10_000)]
RINGS = {
    "plain": Ring(5),
    "teams": Ring(7, teams=True),
    "zones": Ring([Member(f"n{i}", zone="ab"[i % 2], weight=1 + i // 5) for i in range(1, 6)], 2),
    "one copy": Ring([Member(f"n{i}", token_indices=[i]) for i in range(1, 5)], 1),
    "five copies": Ring(7, 5, teams=True),
}
each_ring = pytest.mark.parametrize("ring", RINGS.values(), ids=RINGS)


def placed(ring):
    return {
        row: ring.list_at(_core.key_hash(row.key, row.database)[0]) for row in TABLE.itertuples()
    }


def answers(report):
    capacity = report.capacity(memory="8GB")
    return report, report.what_if(add=1), report.outage(), capacity, report.placements(())


@each_ring
def test_nodes_and_zones_have_the_sums_of_their_keys(ring):
    report, lists = ring.analyze(TABLE), placed(ring)
    for one in report.nodes:
        own = [row for row, nodes in lists.items() if one.node in nodes]
        assert (one.keys, one.writes) == (len(own), 2 * len(own))
        assert one.size == sum(len(row.key) + row.size for row in own)
        assert one.reads == sum(row.reads for row in own if lists[row][0] == one.node)
    zones = [(one.zone, one.nodes, one.keys) for one in report.zones]
    assert zones == ([("a", 2, 600), ("b", 3, 600)] if ring.members[0].zone else [])
    assert str(Ring(3).analyze(TABLE).on(ring)) == str(report)


def test_chance_explains_ordinary_keys_but_not_chosen_ones_or_unequal_zones():
    ring = Ring(12, teams=True)
    reports = (ring.analyze([f"{n}:{i}" for i in range(200)]) for n in range(50))
    assert sum(one.balance[0].by_chance for one in reports) >= 48
    chosen = [key for key in MANY[:2000] if ring.owner(key) == "n1"]
    assert ring.analyze(chosen).balance[0].cause == "key names"
    uneven = Ring({node: {"zone": node[0]} for node in ["a1", "a2", "b1", "b2", "c1"]})
    report = uneven.analyze(MANY)
    assert (report.balance[0].node, report.balance[0].cause) == ("c1", "placement")
    assert "whose weights differ" in str(report)


@pytest.mark.parametrize("measure", ["size", "reads", "writes"])
def test_an_outsized_key_and_its_prefix_are_named(measure):
    report = Ring(12).analyze([*MANY, "page:home"], **{measure: [10] * len(MANY) + [50_000]})
    verdict = report.balance[-1]
    assert verdict.node in Ring(12).replicas("page:home") and not verdict.by_chance
    assert verdict.cause == ("large keys" if measure == "size" else "hot keys")
    assert [one.name for one in report.causes if one.measure == measure] == [b"page:home", b"page:"]


@each_ring
@pytest.mark.parametrize("edits", [{"remove": ["n1", "n2"]}, {"replication": 4}], ids=str)
def test_the_moving_copies_are_the_difference_of_the_rings(ring, edits):
    move = ring.analyze(TABLE).what_if(**edits)
    before, after = placed(ring), placed(move.ring)
    gained = [(row.key, node) for row in before for node in {*after[row]} - {*before[row]}]
    lost = {(row.key, node) for row in before for node in {*before[row]} - {*after[row]}}
    assert sorted((one.key, one.target) for one in move.keys) == sorted(gained)
    sources = [(one.key, one.source) for one in move.keys if one.source]
    assert len(lost.intersection(sources)) == len(sources) == min(len(lost), len(gained))
    flows = Counter((one.source, one.target) for one in move.keys)
    assert {(one.source, one.target): one.keys for one in move.flows} == flows
    assert move.minimum <= move.size == sum(one.size for one in move.keys)


def test_the_plot_of_a_movement_shows_the_given_keys():
    ring = RINGS["teams"]
    move = ring.analyze(["a"], size=9).what_if(remove=ring.owner("a"))
    assert move.size == move.minimum == 10
    assert viz.plot_movement(move).get_title() == "33.3 % of all replicas move"


@each_ring
def test_an_outage_counts_losses_and_finds_the_worst_pair(ring):
    report, lists, n = ring.analyze(TABLE), placed(ring), ring.replication

    def losses(down):
        left = np.array([len({*nodes} - {*down}) for nodes in lists.values()])
        return (left == 0).sum(), (2 * left <= n).sum(), (left < n).sum()

    worst = report.outage()
    assert losses(worst.down) == max(map(losses, itertools.combinations(ring.nodes, 2)))
    for one in worst.pairs:
        assert dataclasses.astuple(one)[:1:-1] == losses((one.first, one.second))
    for found in worst, report.outage(["n1", "n2", "n3"]), report.outage([]):
        assert (found.without_copy, found.without_majority, found.affected) == losses(found.down)
        up = {row: [one for one in nodes if one not in found.down] for row, nodes in lists.items()}
        left = {row.key: len(nodes) for row, nodes in up.items() if len(nodes) < n}
        assert {one.key: one.copies_left for one in found.keys} == left
        for one in found.nodes:
            assert one.after == sum(row.reads for row in up if up[row][:1] == [one.node])


def test_a_zone_can_fail():
    assert RINGS["zones"].analyze(KEYS).outage(zones="a").down == ("n2", "n4")


@pytest.mark.parametrize("teams", [False, True])
def test_the_recommended_cluster_is_the_smallest_that_can_lose_a_node(teams):
    report = Ring(3, teams=teams).analyze(MANY[:2000], size="1MB")
    found = report.capacity(disk="3GB", memory="8GB")

    def fits(n):
        rings = map(Ring(n, teams=teams).without_node, Ring(n).nodes)
        most = max(one.disk for ring in rings for one in report.on(ring).nodes)
        return 2 * most <= 0.8 * (3e9 - 7.5 * 2**26)

    assert found.resource == "disk" and found.ring == Ring(found.nodes, teams=teams)
    assert fits(found.nodes) and not fits(found.nodes - (3 if teams else 1))
    assert report.capacity(disk="3GB", overwrites=False).nodes < found.nodes


def test_growth_and_the_scarcest_resource_decide():
    report = RINGS["zones"].analyze(MANY, size=10, reads=1)
    assert report.capacity(disk="1TB", memory="4GB").resource == "copies"
    grown = report.capacity(disk="1TB", memory="4GB", growth=50_000)
    assert grown.resource == "memory" and grown.nodes in range(28, 40, 2)  # 42 GB, at 1.6 GB each
    assert report.capacity(reads=12_500).nodes == 2 < report.capacity(reads=12_400).nodes
    assert report.capacity(memory="4GB", growth=1e9).nodes is None
    for wrong in {"growth": 0.5}, {"disk": 500}, {"disk": "much"}, {"writes": 5}, {"reads": 0}:
        with pytest.raises(dkv.InvalidArgumentError, match=next(iter(wrong))):
            report.capacity(memory="4GB", **wrong)


def test_more_nodes_do_not_help_a_key_that_is_too_large_or_hot():
    report = Ring(3).analyze(["large", "hot", "c"], size=["9GB", 1, 1], reads=[1, 900, 1])
    found = report.capacity(disk="10GB", reads=1000)
    assert found.nodes is None and "the other keys need 3 nodes" in str(found)
    assert {one.key: one.resource for one in found.oversized} == {"large": "disk", "hot": "reads"}
    assert "hot key hot gets 99.8 %" in str(report.capacity(disk="1TB"))
    assert "limit of 64 MiB" in report.notes[0]


@pytest.mark.slow
def test_placements_trade_balance_against_risk():
    report = Ring(12).analyze(MANY)
    current, few, many, teams = report.placements([2, 256])
    assert current == dataclasses.replace(many, placement="current")
    assert few.keys > 1.2 > many.keys == report.balance[0].times
    assert many.risky_pairs == 1 > few.risky_pairs > teams.risky_pairs == 12 / 66
    assert many.worst_pair < 0.08 and teams.worst_pair == pytest.approx(0.25, abs=0.02)
    regrouping = report.what_if(regroup=True)
    assert teams.moved_by_switch == regrouping.size / (3 * report.size)
    assert "least" not in str(regrouping) + str(regrouping.effect)
    assert "equal weights" in str(RINGS["zones"].analyze(KEYS).placements(()))


@pytest.mark.parametrize("how", [{"tokens": 1}, {"tokens": 4}, {}, {"teams": True}], ids=str)
def test_placements_show_what_a_plain_join_moves(how):
    before, after = Ring(12, **how), Ring(13, **how)
    if "teams" in how:
        after = before.what_if(add=1).ring
    moved = sum(len(key) * ("n13" in after.replicas(key)) for key in KEYS)
    current, other, _ = before.analyze(KEYS).placements([how.get("tokens", 256)])
    assert current.moved_by_join == moved / (3 * len("".join(KEYS))) > 0
    assert "teams" in how or other.moved_by_join == current.moved_by_join


@pytest.mark.parametrize(
    ("ring", "placement", "differs"),
    [
        (Ring(6), "256 tokens per node, without teams", True),
        (Ring(6, tokens=1), "1 token per node, without teams", True),
        (Ring(6, teams=True), "2 teams", False),
        (RINGS["zones"], "256 to 512 tokens per node, without teams", False),
    ],
    ids=str,
)
def test_each_answer_names_its_placement_and_says_if_a_deployment_differs(ring, placement, differs):
    report = ring.analyze(TABLE)
    for answer in (
        report,
        report.what_if(),
        report.outage(),
        report.outage("n1"),
        report.placements([]),
    ):
        assert f"Placement: {placement}." in str(answer)
        assert ("teams=True (--teams)" in str(answer)) == differs
    capacity = str(report.capacity(disk="1TB"))  # of a new cluster with equal nodes
    assert ("Placement: 1 team." if ring.teams else "256 tokens per node, without") in capacity
    assert ("dkv deploy" in capacity) != bool(ring.teams)


def test_an_outage_without_teams_gives_the_figure_of_a_deployment():
    deployed = Ring(6, teams=True).analyze(MANY).outage().losses[1].share
    assert f"the worst pair costs {100 * deployed:.1f} %" in str(Ring(6).analyze(MANY).outage())


def test_writes_scale_only_with_teams():
    plain, teams = (Ring(6, teams=one).analyze(MANY[:2000], writes=1) for one in (False, True))
    needed = plain.capacity(writes=2000, growth=2)
    assert needed.ring == teams.capacity(writes=2000, growth=2).ring and needed.ring.teams
    assert f"You need {needed.nodes} nodes in teams" in str(needed)
    large = plain.capacity(writes=4000_000, memory="40MB", growth=1000)
    assert large.nodes > 6 and not large.ring.teams and large.resources[1].full == 0.5
    assert not Ring(6, 1).analyze(MANY[:2000], writes=1).capacity(writes=1000).ring.teams


@pytest.mark.parametrize("ring", [RINGS["teams"], RINGS["zones"]], ids=["teams", "zones"])
@pytest.mark.parametrize("keys", [TABLE, []], ids=["table", "empty"])
def test_reports_and_their_tables_survive_pickling(ring, keys):
    def check(original):
        copy = pickle.loads(pickle.dumps(original))
        assert type(copy) is type(original) and repr(copy) == repr(original)
        return copy

    report = ring.analyze(keys)
    for answer in *answers(report), report.capacity(reads=100):
        copy = check(answer)
        assert copy._picture() == answer._picture()
        for name in (one.name for one in dataclasses.fields(answer)):
            if isinstance(table := getattr(answer, name), Rows):
                assert list(check(table)) == list(table) == list(getattr(copy, name))
    assert list(map(str, answers(check(report)))) == list(map(str, answers(report)))
    change = ring.what_if(add=1)
    for result in ring, change, ring.outage("n1"), ring.diff(change.ring), ring.members:
        assert check(result) == result


@pytest.mark.parametrize(("nodes", "rows"), [(1, 1), (3, 0), (3, 600), (12, 600), (100, 600)])
def test_each_answer_is_a_short_text_a_picture_and_tables(nodes, rows):
    report = Ring(nodes, min(nodes, 3), teams=True).analyze(TABLE[:rows])
    for answer in answers(report):
        lines = str(answer).splitlines()
        assert len(lines) < 45
        for table in answer, *answer._parts():
            frame = table.to_pandas()
            assert len(frame.columns) and (frame.empty or frame.equals(pd.DataFrame(table)))
        if rows:
            picture = answer._picture()
            assert lines[0] in ElementTree.fromstring(to_svg(picture)).itertext()
            for box in picture.boxes:
                assert 0 <= box.x <= picture.width - box.width
                assert 0 <= box.y <= picture.height - box.height


def test_keys_stay_text(monkeypatch):
    monkeypatch.setitem(sys.modules, "matplotlib.style", None)  # so the pictures are SVG
    keys = [b"<script>\x1b\xff$x$:%d" % i for i in range(50)]
    report = Ring(6, teams=True).analyze(keys, reads=[1000] + [1] * 49)
    for answer in *answers(report)[:4], report.capacity(reads=500):
        html = answer._repr_html_()
        assert "<script" not in html and "&lt;script&gt;" in html and "\x1b" not in str(answer)


def test_sizing_names_a_value_that_no_cluster_accepts():
    answer = dkv.Ring(3).analyze(["film"], size="1GB").capacity(disk="1TB")
    assert "limit of 64 MiB for a string, such as that of film" in str(answer)
