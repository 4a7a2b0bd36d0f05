"""In a world, a faulty node fails only those keys of a bulk call that need it."""

import time

import pytest

import dkv
from dkv._portable.exchange import WINDOW
from dkv.sim import World, _scheduler


def items_of(n, value=b"v"):
    return dict.fromkeys((f"k{i}" for i in range(n)), value)


def failures_of(client, items, writes=False):
    try:
        client.put_many(items) if writes else client.get_many(items, read="all")
    except dkv.Error as error:
        return error.failures
    return {}


def keys_on(world, node, items):
    ring = world.ring
    return {key for key in items if node in ring.replicas(key)}


@pytest.mark.parametrize("writes", [False, True])
def test_a_hung_node(writes):
    items = items_of(3000)
    with World(6, seed=1, trace=False) as world, world.client(timeout=2) as client:
        client.put_many(items)
        world.pause("n1")
        assert set(failures_of(client, items, writes)) == keys_on(world, "n1", items)


@pytest.mark.slow
def test_a_stalled_disk_and_large_values():
    items = items_of(600, bytes(100_000))
    with World(6, seed=1, trace=False) as world, world.client(timeout=2) as client:
        client.put_many(items)
        world.slow_disk("n1", latency=60)
        client.put_many(items, write="quorum")
        failures = failures_of(client, items)
        assert set(failures) == keys_on(world, "n1", items)
        assert dkv.TimeoutError in map(type, failures.values())  # they were sent


def test_a_node_that_resumes_while_it_is_asked_for_a_sign_of_life_does_not_hang():
    items = items_of(1500)
    with World(6, seed=1, trace=False) as world, world.client(timeout=2) as client:
        client.put_many(items)
        world.pause("n1")
        world.spawn(lambda: (time.sleep(2.3), world.resume("n1")))
        assert not failures_of(client, items)


@pytest.mark.parametrize("fault", ["pause", "power_cut"])
def test_writes_for_a_silent_node_stop_after_the_first_that_time_out(fault):
    items = items_of(1500)
    with World(6, seed=1, trace=False) as world, world.client(timeout=0.5) as client:
        client.put_many(items)
        getattr(world, fault)("n1")
        failures = failures_of(client, items, writes=True)
        assert set(failures) == keys_on(world, "n1", items)
        assert sum(error.outcome == "unknown" for error in failures.values()) <= WINDOW


def test_a_large_call_is_no_loop_around_the_clock(monkeypatch):
    monkeypatch.setattr(_scheduler, "GLANCES_MAX", 1000)
    with World(3, seed=1, trace=False) as world, world.client() as client:
        assert not failures_of(client, items_of(1000), writes=True)
