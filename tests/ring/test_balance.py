"""How even a ring is, and what it loses in an outage."""

import numpy as np
import pandas as pd
import pytest
from click.testing import CliRunner

import dkv
from dkv import Ring, cli
from dkv._views.balance import sentences

UNEVEN = Ring({node: {"zone": node[0]} for node in ("a1", "a2", "a3", "b1", "b2", "c1")})
VERDICT = "fullest node, c1, holds 100.0 % of all keys: 2.00 times an even share."
CAUSE = "Copies go to different zones, whose weights differ: c has 1, a has 3."


@pytest.mark.parametrize(
    ("weights", "replication", "shares"),
    [
        ([1, 1, 1, 1], 3, [0.75] * 4),
        ([1, 3], 1, [0.25, 0.75]),
        ([4, 2, 1, 1], 3, [1, 1, 0.5, 0.5]),
        ([16, 5, 1], 3, [1, 1, 1]),
    ],
)
def test_even_shares_follow_the_weights_up_to_all_keys(weights, replication, shares):
    ring = Ring({f"n{i}": {"weight": weight} for i, weight in enumerate(weights)}, replication)
    assert list(ring.even_shares().values()) == shares


def test_the_verdict_counts_copies_and_names_the_cause():
    assert max(UNEVEN.shares().values()) < 1.15 / 6 and UNEVEN.balance == 2
    assert sentences(UNEVEN) == [f"The {VERDICT}", CAUSE]
    change = UNEVEN.with_node("c2", zone="c").what_if(remove="c2")
    assert VERDICT in repr(change) and CAUSE in change._repr_html_()
    hosts = Ring({node: {"host": node[0]} for node in UNEVEN.nodes})
    assert sentences(hosts)[1] == CAUSE.replace("zone", "host")
    assert len(sentences(UNEVEN.what_if(add=3).ring)) == len(sentences(Ring(100))) == 1


def test_a_plan_and_the_command_line_say_so_too():
    with dkv.Cluster(UNEVEN.without_node("a3").members, durability="memory") as cluster:
        with cluster.client(timeout=30) as client:
            plan = client.plan(add=dkv.Member("a3", "127.0.0.1:1", zone="a"))
        shown = CliRunner().invoke(cli.main, ["ring", "--connect", cluster.address("a1")])
    assert plan.balance == 2 and plan.fair["c1"] == pytest.approx(1)
    assert f"Afterwards the {VERDICT}\n{CAUSE}" in repr(plan)
    assert "c1, holds 100.0 % of all keys: 1.67 times an even share." in shown.output


@pytest.mark.parametrize("replication", range(1, 6))
def test_an_outage_costs_what_counting_keys_finds(replication):
    ring, down = Ring(7, replication), ["n1", "n2", "n4", "n5", "n7"][: replication + 1]
    table = np.array(ring.nodes)[ring.replica_table(np.arange(50_000).astype("S5"))]
    left = (~np.isin(table, down)).sum(axis=1)
    counted = [left < replication, left <= replication / 2, left == 0]
    outage = ring.outage(down)
    assert [outage.affected, outage.without_majority, outage.without_copy] == pytest.approx(
        [one.mean() for one in counted], abs=0.01
    )


def test_zones_fail_as_a_whole():
    def shares(outage):
        return outage.affected, outage.without_majority, outage.without_copy

    assert shares(UNEVEN.outage()) == (0, 0, 0)
    assert shares(UNEVEN.outage(zones="a")) == (1, 0, 0)
    assert shares(UNEVEN.outage(zones=["a", "c"])) == (1, 1, 0)
    outage = UNEVEN.outage("b1", zones=["a", "c"])
    assert outage.nodes == ("a1", "a2", "a3", "b1", "c1")
    assert shares(outage) == (1, 1, UNEVEN.replica_shares()["b1"])
    assert shares(Ring([dkv.Member("n1", token_indices=[0])], 1).outage("n1")) == (1, 1, 1)
    with pytest.raises(dkv.InvalidArgumentError, match="no zone 'd' in this ring: it has a b c"):
        UNEVEN.outage(zones="d")
    with pytest.raises(dkv.InvalidArgumentError, match="pass zones='a'"):
        UNEVEN.outage("a")


def test_a_few_lost_keys_are_not_rounded_to_none():
    lines = repr(dkv.ring.Outage(("n1",), 0.5, 0.0004, 0.0000002)).splitlines()
    assert [line.split()[0] for line in lines[1:]] == ["50.0", "0.04", "2e-05"]


def test_pandas_gets_a_row_for_each_node():
    frame = pd.DataFrame(UNEVEN).set_index("node")
    assert frame.share.to_dict() == UNEVEN.replica_shares()
    assert frame.owned.to_dict() == UNEVEN.shares()
    assert frame.even_share.to_dict() == UNEVEN.even_shares()
    assert frame.groupby("zone").weight.sum().to_dict() == {"a": 3, "b": 2, "c": 1}
    assert tuple(row.node for row in UNEVEN) == UNEVEN.nodes and Ring(UNEVEN) == UNEVEN
    assert "c1" in UNEVEN and "c" not in UNEVEN


@pytest.mark.parametrize("sizes", [(3, 3), (3, 4)])
def test_numpy_takes_a_ring_for_one_object(sizes):
    rings = [Ring(size) for size in sizes]
    assert np.array(rings).tolist() == rings
    assert np.random.default_rng(1).choice(rings) in rings


def test_the_verdict_mentions_weights_if_another_node_holds_more():
    assert "fullest node for its weight, " in str(Ring(5).what_if(weights={"n1": 4}))


def test_previews_and_outages_name_their_placement():
    for report in dkv.Ring(6).outage("n1"), dkv.Ring(6).what_if(add=1):
        assert "tokens per node, without teams.\n`dkv deploy` forms teams" in repr(report)
    assert repr(dkv.Ring(3).outage("n1")).endswith("without teams.")
    assert repr(dkv.Ring(6, teams=True).outage("n1")).endswith("Placement: 2 teams.")
    assert "Placement: 3 teams." in dkv.Ring(6, teams=True).what_if(add=3)._repr_html_()
