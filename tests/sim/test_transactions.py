"""Transactions in a simulated world."""

import pytest

from dkv import sim

TRANSFER = (("DECRBY", "alice", 10), ("INCRBY", "bob", 10))
AUDIT = (("GET", "alice"), ("GET", "bob"))


@pytest.mark.parametrize("after_us", range(0, 6000, 500))
def test_a_transfer_counts_once_whenever_its_coordinator_dies(after_us):
    world = sim.World(5)
    assert world.transaction(("MSET", "alice", 100, "bob", 0)) == ["OK"]
    world.run(1)
    coordinator = min(("alice", "bob"), key=world.ring.position)
    number = world.submit_transaction(*TRANSFER, id="payment")
    world.run(after_us / 1e6)
    world.kill(world.ring.replicas(coordinator)[0])
    first, killed = world.wait(number), world.time
    balances = [int(value) for value in world.transaction(*AUDIT)]
    assert world.time - killed < 3
    assert balances == [90, 10] or (balances == [100, 0] and first.outcome != "applied")
    assert world.transaction(*TRANSFER, id="payment") == [90, 10]
    assert world.transaction(*AUDIT) == [b"90", b"10"]
    assert "transaction alice [DECRBY alice 10; INCRBY bob 10]" in str(first)
