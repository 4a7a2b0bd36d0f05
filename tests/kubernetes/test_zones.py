"""Teams span the zones, in whichever order Kubernetes has placed the pods."""

import collections
import random

import pytest
from fake_kubernetes import has_all_values
from processes import wait_until

import dkv
from dkv._kubernetes import planning


def zones_of(letters):
    return {f"db-{i}": zone for i, zone in enumerate(letters)}


def spans(ring, zones):
    """The zones of each team."""
    return sorted("".join(sorted(zones[node] for node in team)) for team in ring.teams)


def members(numbers):
    return [dkv.Member(f"db-{i}", address=f"db-{i}:7001") for i in numbers]


def await_spans(pods, count, wanted):
    client = pods.await_members(count)
    wait_until(
        lambda: not client.change() and {one.id: one.zone for one in client.ring.members} == wanted,
        lambda: "\n".join(node.log for node in pods.nodes.values()),
    )
    assert has_all_values(client)
    return spans(client.ring, wanted)


@pytest.mark.parametrize("seed", range(5))
def test_twelve_pods_in_any_order_form_four_teams_that_span_three_zones(seed):
    zones = zones_of(random.Random(seed).sample("abc" * 4, 12))
    founded = dkv.Ring(members(range(3)), teams=True)
    at_once = planning.next_ring(founded, zones, add=members(range(3, 12)))[0]
    upgraded = planning.next_ring(dkv.Ring(members(range(12)), teams=True), zones)[0]
    in_steps = founded
    for first in (3, 6, 9):
        in_steps = planning.next_ring(in_steps, zones, add=members(range(first, first + 3)))[0]
    for ring in (at_once, upgraded, in_steps):
        assert spans(ring, zones) == ["abc"] * 4 and ring.balance < 1.05
    smaller = planning.next_ring(at_once, {}, remove=["db-9", "db-10", "db-11"])[0]
    counts = collections.Counter(zones[node] for node in smaller.nodes)
    assert spans(smaller, zones).count("abc") == min(counts.values())


def test_zones_move_no_key_that_is_in_the_right_place():
    ring = dkv.Ring(members(range(12)), teams=True)
    after = planning.next_ring(ring, zones_of("abcbcacababc"))[0]
    assert after.teams == ring.teams and ring._change_to(after).moved == 0


@pytest.mark.parametrize("zones", [{}, zones_of("aaaaaa")], ids=["no zones", "one zone"])
def test_without_several_zones_the_map_has_none(zones):
    ring = dkv.Ring(members(range(6)), teams=True)
    assert planning.next_ring(ring, zones)[0] == ring


def test_a_cluster_without_teams_gets_zones_but_no_teams():
    zones = zones_of("aabbcc")
    ring = planning.next_ring(dkv.Ring(members(range(3))), zones, add=members(range(3, 6)))[0]
    assert not ring.teams and {one.id: one.zone for one in ring.members} == zones


@pytest.mark.slow
def test_founders_in_one_zone_part_when_pods_join_and_meet_again_when_they_leave(pods):
    pods.api.zones = zones_of("aabbcc")
    pods.install(6)
    assert await_spans(pods, 6, pods.api.zones) == ["abc", "abc"]
    pods.api.replicas = 3
    for hook in [pods.delete(i) for i in (3, 4, 5)]:
        hook.ends()
    assert await_spans(pods, 3, zones_of("aab")) == ["aab"]


@pytest.mark.slow
def test_a_cluster_that_began_without_zones_learns_them_when_a_pod_restarts(pods):
    pods.install(6)
    pods.api.zones = zones_of("aabbcc")
    pods.kill(0)
    pods.start(0)
    assert await_spans(pods, 6, pods.api.zones) == ["abc", "abc"]
