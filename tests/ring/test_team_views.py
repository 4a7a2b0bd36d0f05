"""Tables and pictures show a ring's teams, and plans give advice that leads to complete ones."""

import pandas as pd
import pytest

from dkv import Ring, viz
from dkv._views import svg, teams
from dkv._views.widget import describe_world
from dkv.sim import replay


def advice(ring, **edits):
    return " ".join(teams.advice(ring, ring.what_if(**edits).ring))


@pytest.mark.parametrize(
    ("nodes", "edits", "text"),
    [
        (3, {"add": 1}, "team (n4) needs 2 more nodes."),
        (4, {"add": 1}, "space but little speed"),
        (6, {"add": 2}, "team (n7 n8) needs 1 more node."),
        ({zone: {"zone": zone} for zone in "abc"}, {"add": 1}, "2 more nodes in other zones"),
        (9, {"remove": "n5"}, "whole teams: (n4 n5 n6)."),
        (7, {"remove": "n2"}, "incomplete ones first: (n7) (n1 n2 n3)."),
        (12, {"remove": ["n1", "n4", "n7"]}, "can merge them into 3 teams."),
    ],
)
def test_a_change_that_leaves_incomplete_teams_gets_advice(nodes, edits, text):
    assert text in advice(Ring(nodes, teams=True), **edits)


def test_advice_after_a_removal_names_only_nodes_that_remain():
    ring = Ring(9, teams=True)
    (text,) = teams.advice(ring, ring.what_if(remove="n5").ring, is_over=True)
    assert text.endswith("incomplete ones first: (n4 n6).")


def test_whole_teams_need_no_advice():
    assert not advice(Ring(5, teams=True), add=1)
    assert not advice(Ring(9, teams=True), remove=["n4", "n5", "n6"])


def test_regrouping_is_suggested_only_if_it_helps():
    assert "moves no keys now" in advice(Ring(3), add=1)
    assert not advice(Ring(4), add=1)
    assert len(teams.regrouped(Ring(7)).teams) == 3
    zones = {node: {"zone": node[0]} for node in ["a1", "a2", "a3", "b1", "b2", "c1"]}
    heavy = Ring(6).what_if(weights={"n1": 2}).ring
    for ring in Ring(3), Ring(6, 1), Ring(7, teams=True), Ring(zones, teams=True), heavy:
        assert teams.regrouped(ring) is None


def test_tables_have_a_column_only_for_rings_with_teams():
    ring = Ring(4, teams=True)
    assert list(pd.DataFrame(ring)["team"]) == [1, 1, 1, 2]
    assert pd.DataFrame(ring.what_if(add=1)).set_index("node")["team"]["n5"] == 2
    assert "team" not in pd.DataFrame(Ring(4))


def test_pictures_keep_a_team_together():
    ring = Ring(11, teams=True)
    order = [node for team in ring.teams for node in team]
    texts = [one.text for one in svg.ring_picture(ring).texts]
    assert [text for text in texts if text in ring] == order
    assert "4 teams, 1 incomplete" in texts and texts[texts.index("team 4") + 1] == "n10"
    ax = viz.plot_balance(ring)
    assert [label.get_text() for label in ax.get_xticklabels()] == order
    assert [bar.get_height() for bar in ax.containers[0]] == [
        *map(ring.replica_shares().get, order)
    ]
    viz.plt.close(ax.figure)


def test_a_link_of_the_page_can_ask_for_teams():
    world = replay("nodes=5&teams=1&net=room&do=0,replace,2&at=10000000")
    assert describe_world(world)[0]["teams"] == [[0, 2, 5], [3, 4]]
    assert describe_world(replay("nodes=5"))[0]["teams"] == []
