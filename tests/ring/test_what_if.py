"""Compares the predicted effect of adding and removing nodes with the rings before and after."""

import pickle
from fractions import Fraction
from typing import Any

import numpy as np
import pandas as pd
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import dkv
from dkv import Member, Ring
from dkv.plan import changed_ring

CIRCLE = 2**64
few = settings(max_examples=60, deadline=None)


@st.composite
def changes(draw: st.DrawFn) -> tuple[Ring, list[Member], list[str]]:
    """A ring with few tokens, nodes to add and nodes to remove."""
    zones = st.sampled_from(["", "east", "west"])
    indices = st.lists(st.integers(0, 40), min_size=1, max_size=9, unique=True).map(sorted)

    def member(node: str) -> Member:
        return Member(node, zone=draw(zones), token_indices=draw(indices))

    before = [member(f"n{i}") for i in range(draw(st.integers(1, 8)))]
    replication = draw(st.integers(1, min(4, len(before))))
    added = [member(f"x{i}") for i in range(draw(st.integers(0, 3)))]
    spare = len(before) + len(added) - replication
    ids = st.sampled_from([m.id for m in before])
    removed = draw(st.lists(ids, unique=True, max_size=min(spare, len(before))))
    return Ring(before, replication), added, removed


def replicas_that_move(old: Ring, new: Ring) -> Fraction:
    """By definition: for each range between tokens of either ring, the nodes that gain it."""
    ends = sorted({t for ring in (old, new) for node in ring.nodes for t in ring.tokens(node)})
    moved = 0
    for after, upto in zip([ends[-1] - CIRCLE, *ends], ends, strict=False):
        moved += (upto - after) * len({*new.list_at(upto)} - {*old.list_at(upto)})
    return Fraction(moved, CIRCLE * new.replication)


@few
@given(changes())
def test_moved_and_minimum_follow_their_definitions(change: Any) -> None:
    ring, added, removed = change
    rest = [member for member in ring.members if member.id not in removed]
    answer = ring._change_to(Ring([*rest, *added], ring.replication))
    assert answer.moved == float(replicas_that_move(ring, answer.ring))
    before, after = ring.replica_shares(), answer.ring.replica_shares()
    assert answer.per_node == {
        node: (before.get(node, 0.0), after.get(node, 0.0)) for node in {**before, **after}
    }
    gains = sum(max(0, now - then) for then, now in answer.per_node.values())
    assert answer.minimum == pytest.approx(gains / ring.replication)
    assert answer.minimum <= answer.moved


@pytest.mark.slow
@few
@given(st.integers(1, 12), st.integers(1, 5))
def test_without_zones_a_join_moves_the_minimum(n: int, replication: int) -> None:
    ring = Ring([f"n{i}" for i in range(n)], min(n, replication))
    answer = ring._change_to(ring.with_node("newcomer"))
    assert answer.moved == answer.minimum
    assert answer.moved == pytest.approx(answer.per_node["newcomer"][1] / ring.replication)
    back = answer.ring._change_to(answer.ring.without_node("newcomer"))
    assert back.ring == ring and back.moved == back.minimum == answer.moved


def test_a_replacement_takes_over_exactly_the_keys_of_the_old_node() -> None:
    ring = Ring(["n1", "n2", "n3", "n4"], replication=2)
    answer = ring.what_if(add=Member("n5", token_name="n3"), remove="n3")
    share = ring.replica_shares()["n3"]
    assert answer.per_node["n5"] == (0.0, share) and answer.per_node["n3"] == (share, 0.0)
    assert answer.moved == answer.minimum == pytest.approx(share / 2)


@pytest.mark.parametrize("teams", [False, True])
def test_previews_and_plans_choose_the_same_tokens(teams: bool) -> None:
    ring = Ring(4, teams=teams)
    for edits in {"add": "x"}, {"remove": "n2"}, {"regroup": True}:
        planned, _ = changed_ring(ring, **edits)
        assert ring.what_if(**edits).ring == planned
        ring = planned
    assert ring.what_if(replace={"x": "y"}).ring == changed_ring(ring, replace_nodes={"x": "y"})[0]


def test_nothing_changes_when_nothing_is_added_or_removed() -> None:
    ring = Ring(["n1", "n2"], replication=1)
    assert (ring.what_if().ring, ring.what_if().moved, ring.what_if().minimum) == (ring, 0, 0)


def test_one_or_several_nodes_can_be_given() -> None:
    ring = Ring(["a", "b", "c"], replication=1)
    one = ring.what_if(add="d", remove="a")
    assert one == ring.what_if(add=["d"], remove=["a"]) == ring.what_if(add={"d": {}}, remove={"a"})
    assert one == ring.what_if(add=Member("d"), remove=iter("a"))
    assert pickle.loads(pickle.dumps(one)) == one
    assert one.ring.nodes == ("b", "c", "d")


def test_impossible_changes_are_refused() -> None:
    ring = Ring(["a", "b", "c"], replication=2)
    for arguments, sentence in [
        ({"remove": "x"}, "there is no node 'x'"),
        ({"add": "a"}, "there is already a node 'a'"),
        ({"remove": ["a", "b"]}, "replication 2 needs at least 2 nodes, not 1"),
        ({"add": -1}, "-1 is no number of nodes"),
        ({"add": 10**12}, "1 to 1,024"),
        ({"zone": "east"}, "remove_zones removes one"),
        ({"add": Member("d", zone="west"), "zone": "east"}, "d has the zone 'west'"),
        ({"remove_zones": "east"}, "there is no zone 'east' in this ring: it has none"),
        ({"remove": "a", "weights": {"a": 2}}, "there is no node 'a'"),
        ({"weights": {"a": 17}}, "weight must be 1 to 16"),
        ({"replication": 0}, "replication must be 1 to 5"),
    ]:
        with pytest.raises(dkv.errors.InvalidArgumentError, match=sentence):
            ring.what_if(**arguments)  # type: ignore[arg-type]


def test_with_many_nodes_only_the_largest_changes_are_shown() -> None:
    ring = Ring([f"n{i}" for i in range(40)])
    lines = repr(ring.what_if(add="newcomer", remove="n7")).splitlines()
    assert len(lines) == 25
    assert {line.split()[0] for line in lines[1:3]} == {"newcomer", "n7"}
    assert lines[21] == "  and 21 nodes whose shares change less"


def zoned(**sizes: int) -> Ring:
    return Ring({f"{zone}{i}": {"zone": zone} for zone, n in sizes.items() for i in range(n)})


def test_a_number_stands_for_nodes_with_the_next_free_ids() -> None:
    ring = Ring(5)
    assert ring == Ring(["n1", "n2", "n3", "n4", "n5"]) == Ring(np.int64(5))
    assert ring.what_if(add=2) == ring.what_if(add=["n6", "n7"])
    assert ring.what_if(add=0).ring == ring
    assert Ring(["n1", "n3", "n4"]).what_if(add=1, remove="n4").ring.nodes == ("n1", "n3", "n5")
    heir = Ring(["n1", Member("x", token_name="n3")], 1)
    assert heir.what_if(add=1).ring.nodes == ("n1", "n4", "x")
    for wrong in (True, 2.5):
        with pytest.raises(TypeError):
            Ring(wrong)
    with pytest.raises(TypeError, match="name the nodes"):
        ring.what_if(remove=2)


def test_counted_nodes_fill_the_smallest_zones_and_get_the_tokens_of_a_plan() -> None:
    change = zoned(a=3, b=2, c=1).what_if(add=3)
    assert sorted(one.zone for one in change.ring.members) == list("aaabbbccc")
    assert change.ring.balance < 1.15
    few_tokens = Ring([Member(f"n{i}", token_indices=range(64)) for i in range(1, 11)])
    assert len(few_tokens.what_if(add=1).ring.tokens("n11")) == 64


def test_a_whole_zone_joins_and_leaves() -> None:
    ring = zoned(a=2, b=2, c=2)
    grown = ring.what_if(add=2, zone="d")
    assert grown == ring.what_if(add={"n7": {"zone": "d"}, "n8": {"zone": "d"}})
    assert grown == ring.what_if(add=["n7", "n8"], zone="d")
    assert grown.moved == pytest.approx(1 / 4, abs=0.03)
    assert grown.ring.what_if(remove_zones="d").ring == ring
    assert grown.ring.what_if(remove_zones=["a", "d"], remove="b0").ring.nodes == ("b1", "c0", "c1")
    with pytest.raises(dkv.InvalidArgumentError, match="pass remove_zones='a'"):
        ring.what_if(remove="a")


def test_weights_may_be_a_column_of_pandas() -> None:
    weights = pd.DataFrame(Ring(3)).set_index("node")["weight"] + [0, 1, 2]
    assert [one.weight for one in Ring(3).what_if(weights=weights).ring.members] == [1, 2, 3]


@pytest.mark.parametrize("indices", [None, range(0, 512, 2)])
def test_a_weight_moves_little_more_than_the_keys_of_its_node(indices: range | None) -> None:
    ring = Ring([Member(f"n{i}", token_indices=indices) for i in range(4)], 1)
    change = ring.what_if(weights={"n0": 2})
    before, after = change.per_node["n0"]
    assert after == pytest.approx(2 / 5, abs=0.04)
    assert change.moved == pytest.approx(after - before, rel=0.05)  # a plan also evens out others
    assert len(change.ring.what_if(weights={"n0": 1}).ring.tokens("n0")) == 256
    with pytest.raises(dkv.InvalidArgumentError, match="weight must be"):
        ring.what_if(weights={"n0": 10**12})


def test_another_copy_moves_and_a_dropped_one_does_not() -> None:
    more, fewer = Ring(5).what_if(replication=4), Ring(5).what_if(replication=2)
    assert (more.ring, more.moved) == (Ring(5, 4), 1 / 4)
    assert Ring(5)._change_to(Ring(5, 2)).moved == 0
    assert fewer.ring == changed_ring(Ring(5), replication=2)[0] and fewer.moved < 0.01


def test_a_number_of_nodes_is_an_integer():
    with pytest.raises(TypeError, match="must be an integer"):
        Ring(5).what_if(add=2.0)


def test_a_number_is_an_unknown_node_as_in_release_0_3_0():
    with pytest.raises(dkv.InvalidArgumentError, match="there is no node 5"):
        Ring(5).without_node(5)
