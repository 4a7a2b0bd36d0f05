"""A node considers silent peers dead, and no others, however badly it runs itself."""

import random

import pytest

from dkv.sim import World

SILENCE_S = 1.5
ANSWER_S = 0.02  # until the answers of a resumed node arrive
PARTS = 12
PART_S = 300.0  # an hour in all

Pauses = dict[str, list[tuple[float, float]]]
"""From when to when each process did not run, in seconds of virtual time."""


def declarations(world: World) -> list[tuple[float, str, str]]:
    """When which node has declared which peer dead."""
    logs = world.trace.filter("log", text=" is down: ")
    return [(entry.time, str(entry.node), entry.text.split()[1]) for entry in logs]


def work(world: World, chosen: random.Random, seconds: float) -> None:
    """Clients write and read random keys for so many seconds."""
    end = world.time + seconds
    while world.time < end:
        kind = "put" if chosen.random() < 0.5 else "get"
        world.submit(kind, f"key {chosen.randrange(1000)}", b"value" if kind == "put" else b"")
        world.run(seconds=min(0.05, max(end - world.time, 1e-6)))


def pause_at_random(world: World, chosen: random.Random, seconds: float) -> Pauses:
    """Pauses a tenth of the nodes at any time, each for up to 3 s. Afterwards a node runs for at
    least as long as its peers need to notice that."""
    pauses: Pauses = {node: [(-SILENCE_S, -SILENCE_S)] for node in world.nodes}
    end = world.time + seconds
    while world.time < end:
        paused = [node for node in world.nodes if world.state(node) == "paused"]
        while len(paused) < len(world.nodes) // 10:
            rested = [node for node in world.nodes if pauses[node][-1][1] + 0.1 < world.time]
            node = chosen.choice(rested)
            world.pause(node)
            pauses[node].append((world.time, world.time + chosen.uniform(0.01, 3)))
            paused.append(node)
        first = min(paused, key=lambda node: pauses[node][-1][1])
        work(world, chosen, max(pauses[first][-1][1] - world.time, 0))
        world.resume(first)
    return pauses


@pytest.mark.parametrize(
    "seed", [1, *(pytest.param(seed, marks=pytest.mark.release) for seed in range(2, PARTS + 1))]
)
def test_an_hour_of_pauses_causes_no_false_alarm(seed: int) -> None:
    """Only nodes that are paused, or were a moment ago, are declared dead."""
    world = World(20, seed=seed, in_sync=True)
    pauses = pause_at_random(world, random.Random(seed), PART_S)
    found = declarations(world)
    assert found
    for time, node, peer in found:
        assert any(began <= time < ended + ANSWER_S for began, ended in pauses[peer]), (
            f"seed {seed}: at {time:.3f} s, {node} declared {peer} dead, which ran"
        )


@pytest.mark.parametrize("seed", range(1, 6))
def test_a_silent_node_is_noticed_after_its_time(seed: int) -> None:
    """Every node that needs it notices this within the same half second."""
    world = World(5, 5, seed=seed, in_sync=True)
    chosen = random.Random(seed)
    work(world, chosen, 5)
    began = world.time
    world.power_cut("n3")
    work(world, chosen, 3)
    found = {node: time - began for time, node, peer in declarations(world) if peer == "n3"}
    assert found.keys() == {"n1", "n2", "n4", "n5"}
    assert all(SILENCE_S - 0.05 <= passed <= SILENCE_S + 0.5 for passed in found.values()), found


def test_a_node_with_a_long_queue_declares_nobody_dead() -> None:
    """The answers of its peers have arrived, but wait behind other events."""
    world = World(5, 5, in_sync=True)
    chosen = random.Random(1)
    work(world, chosen, 1)
    world.slow_cpu("n1", per_event=0.04)
    work(world, chosen, 5)
    world.slow_cpu("n1")
    work(world, chosen, 5)
    assert not [peer for _, node, peer in declarations(world) if node == "n1"]


def test_a_node_with_a_long_queue_notices_a_silent_peer() -> None:
    """It waits twice as long, but not for ever."""
    world = World(5, 5, seed=2, in_sync=True)
    chosen = random.Random(2)
    work(world, chosen, 1)
    world.slow_cpu("n1", per_event=0.04)
    world.power_cut("n3")
    work(world, chosen, 2 * SILENCE_S + 1)
    assert {peer for _, node, peer in declarations(world) if node == "n1"} == {"n3"}
