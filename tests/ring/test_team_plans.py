"""Rings with teams: their balance, what changes move, and what earlier releases make of them."""

import hashlib
import itertools
import pickle
import random
from dataclasses import replace

import pytest

from dkv import Member, Ring, _core
from dkv._portable import core as portable
from dkv._portable import ring as portable_ring
from dkv.plan import changed_ring
from dkv.ring import _fields_of


def ends_of(ring):
    return sorted({token for node in ring.nodes for token in ring.tokens(node)})


def sets_of(ring):
    return {frozenset(ring.list_at(end)) for end in ends_of(ring)}


def fields_of(ring):
    return [_fields_of(member) for member in ring.members]


def on_hosts(hosts, each):
    return [Member(f"n{i + 1}", host=f"h{i // each}") for i in range(hosts * each)]


@pytest.mark.parametrize("copies", range(1, 6))
def test_a_cluster_grows_into_even_teams_and_shrinks_again(copies):
    ring = Ring(copies, copies, teams=True)
    removals = [{"remove": f"n{i}"} for i in range(4 * copies, copies, -1)]
    for edit in [{"add": 1}] * len(removals) + removals:
        ring = ring.what_if(**edit).ring
        assert ring.balance < 1.15
        if len(ring.nodes) % copies == 0:
            assert sets_of(ring) == set(map(frozenset, ring.teams))
            assert ring.balance < 1.045
            assert max(ring.shares().values()) * len(ring.nodes) < 1.045


@pytest.mark.parametrize("nodes", [7, 11, 24, 100, pytest.param(1000, marks=pytest.mark.slow)])
def test_a_new_cluster_is_even(nodes):
    assert Ring(nodes, teams=True).balance < 1.05


@pytest.mark.parametrize(("hosts", "each"), [(1, 12), (2, 6), (3, 4), (4, 3), (6, 2)])
def test_teams_are_complete_with_several_nodes_on_a_host(hosts, each):
    ring = Ring(on_hosts(hosts, each), teams=True)
    assert sets_of(ring) == set(map(frozenset, ring.teams)) and len(ring.teams) == 4


def test_the_reads_of_a_dead_owner_go_to_both_partners():
    ring = Ring(6, teams=True)
    lists = [ring.replicas(f"key{i}") for i in range(3000)]
    assert 0.5 < lists.count(("n1", "n2", "n3")) / lists.count(("n1", "n3", "n2")) < 2


def test_a_team_that_leaves_gives_equal_parts_to_the_others():
    ring = Ring(12, teams=True).what_if(remove=["n4", "n5", "n6"]).ring
    assert len(sets_of(ring)) == 3 and ring.balance < 1.01


def test_regrouping_mends_scattered_removals():
    scattered = Ring(12, teams=True).what_if(remove=["n1", "n5", "n9"]).ring
    ring = scattered.what_if(regroup=True).ring
    assert len(sets_of(scattered)) > len(sets_of(ring)) == 3
    assert ("n10", "n11", "n12") in ring.teams and ring.balance < 1.02
    assert ring.what_if(regroup=True).ring == ring == pickle.loads(pickle.dumps(ring))


@pytest.mark.parametrize("copies", range(1, 6))
def test_regrouping_n_nodes_moves_nothing_extra(copies):
    assert Ring(copies, copies).what_if(regroup=True).moved == 0
    for added in 1, copies, 2 * copies:
        change = Ring(copies, copies).what_if(add=added, regroup=True)
        assert change.moved == change.minimum and change.ring.balance < 1.15


@pytest.mark.parametrize("copies", [1, 2, 4])
def test_teams_follow_the_number_of_copies(copies):
    ring, _ = changed_ring(Ring(12, teams=True), replication=copies)
    assert len(sets_of(ring)) == len(ring.teams) == 12 // copies and ring.balance < 1.02


def test_teams_need_equal_weights():
    unequal = {"a": {"weight": 2}, "b": {}, "c": {}, "d": {}}
    assert Ring(unequal, teams=True) == Ring(unequal)
    ring = Ring(6, teams=True)
    assert ring.what_if(weights=dict.fromkeys(ring.nodes, 2)).moved == 0
    ended, _ = changed_ring(ring, add=Member("n7", weight=2))
    assert not ended.teams and ended.balance < 1.05


def test_the_first_map_of_a_configuration_never_changes():
    """A node with a new disk computes it again, perhaps with a later release."""
    digest = hashlib.sha256()
    zoned = [Member(f"n{i}", zone="aabc"[i % 4]) for i in range(11)]
    for nodes, copies in itertools.product([5, 12, 40, on_hosts(4, 2), zoned], range(1, 6)):
        ring = Ring(nodes, copies, teams=True)
        tokens = [(member.token_name, member.token_indices) for member in ring.members]
        digest.update(repr((tokens, [ring.replicas(f"{i}") for i in range(50)])).encode())
    assert digest.hexdigest()[:16] == "dde0b972bac30a33"


# ---- random changes ----


def check_replicas(ring):
    """The plain walk, as in earlier releases, finds the replicas: the holders of the token."""
    python = portable.Ring(ring.replication, fields_of(ring))
    marks = sorted((end, m) for m, node in enumerate(ring.nodes) for end in ring.tokens(node))
    walked = portable_ring.lists_of(portable_ring.Rule(ring.replication, python.members), marks)
    after = marks[-1][0]
    for end, same in itertools.groupby(range(len(marks)), lambda i: marks[i][0]):
        places = list(same)
        assert {marks[i][1] for i in places} <= set(walked[places[0]])
        for position in after + 1, end:
            assert set(ring.list_at(position)) == {ring.nodes[m] for m in walked[places[0]]}
            assert ring.list_at(position) == python.list_at(position)
        after = end


def check_portable(before, members, copies, regroup):
    wanted = copies, [_fields_of(member) for member in members]
    arguments = (
        *wanted,
        *((before.replication, fields_of(before)) if before else (0, None)),
        regroup,
    )
    assert portable.plan_teams(*arguments) == _core.plan_teams(*arguments)


@pytest.mark.parametrize(
    "seed", [pytest.param(seed, marks=[pytest.mark.slow] * (seed > 2)) for seed in range(25)]
)
def test_keys_move_only_to_nodes_that_join_and_from_nodes_that_leave(seed):
    dice, ids = random.Random(seed), (f"n{i}" for i in itertools.count(1))
    copies, zones, hosts = seed % 5 + 1, dice.choice([0, 2, 3, 5]), dice.choice([0, 0, 1, 2, 4])

    def new():
        zone = f"z{dice.randrange(zones)}" if zones else ""
        return Member(next(ids), zone=zone, host=f"{zone}h{dice.randrange(hosts)}" if hosts else "")

    members = [new() for _ in range(copies + dice.randrange(10))]
    check_portable(None, members, copies, False)
    check_portable(Ring(members, copies), members, copies, True)
    ring = Ring(members, copies, teams=True)
    for kind in dice.choices(["add", "remove", "replace"], [3, 3, 1], k=8):
        old, added = dice.choice(ring.members), new()
        members = [one for one in ring.members if one != old]
        if kind == "replace":
            members.append(replace(old, id=added.id))
            after, _ = changed_ring(ring, replace_nodes={old.id: Member(added.id, host=old.host)})
        elif kind == "remove" and len(members) >= copies:
            after, _ = changed_ring(ring, remove=old.id)
        else:
            members += old, added
            after, _ = changed_ring(ring, add=added)
        for change in ring.diff(after):
            if moved := set(change.before) ^ set(change.after_nodes):
                assert len(moved) == 2 and moved >= set(ring.nodes) ^ set(after.nodes)
        check_portable(ring, members, copies, False)
        ring = after
    check_replicas(ring)
    check_portable(ring, ring.members, dice.randint(1, min(5, len(ring.nodes))), True)
