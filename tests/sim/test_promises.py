"""Scenarios in which dkv once broke a promise, each as short as possible."""

import pytest

import dkv
from dkv.sim import World

KEY = "key"


def others(world: World, node: str) -> list[str]:
    return [name for name in world.nodes if name != node]


def test_a_store_restored_from_an_old_copy_is_noticed_and_repaired() -> None:
    """P3: it does not count as in sync, and its old records disappear."""
    world = World(3)
    world.put(KEY, b"old")
    world.put("deleted", b"old")
    world.copy_disk("n2")
    world.put(KEY, b"new")
    world.delete("deleted")
    world.run(seconds=1)
    world.kill("n2")
    world.restore_disk("n2")
    world.start("n2")
    world.run(seconds=0.5)
    assert world.trace.filter("log", node="n2", text="old copy")
    for node in others(world, "n2"):
        world.kill(node)
    assert world.get(KEY) == b"new"
    with pytest.raises(dkv.NotFoundError):
        world.get("deleted")


def test_a_former_store_is_noticed_when_it_returns() -> None:
    """P3: n1 runs for a while without its data directory, with an empty one in its place."""
    world = World(3)
    world.put("deleted", b"old")
    world.run(seconds=1)
    world.kill("n1")
    world.copy_disk("n1")
    world.wipe("n1")
    world.start("n1")
    world.run(seconds=3)
    for node in others(world, "n1"):  # these connect again, and hear that n1 is in sync
        world.kill(node)
        world.start(node)
        world.run(seconds=3)
    world.delete("deleted")
    world.run(seconds=2)
    assert not world.trace.filter("log", text="remembers later writes")
    world.kill("n1")
    world.restore_disk("n1")
    world.start("n1")
    world.run(seconds=0.5)
    assert world.trace.filter("log", node="n1", text="remembers later writes")
    world.run(seconds=3)
    world.partition(["n1"], others(world, "n1"))
    with pytest.raises(dkv.NotFoundError):  # n1 is in sync again, so it may answer alone
        world.get("deleted", via="n1")


def test_confirmed_keys_are_not_reported_as_missing_after_a_restore() -> None:
    """P3: n1 and n2 confirm a write, n2 goes back and hears of it, then n1 dies."""
    world = World(3)
    world.put("before", b"value")
    world.copy_disk("n2")
    world.partition(["n3"], ["n1", "n2"])
    world.run(seconds=2)
    world.put(KEY, b"value", write="quorum", via="n1")
    world.run(seconds=1)
    world.kill("n2")
    world.restore_disk("n2")
    world.slow_link("n1", "n2", latency=0.05)
    world.start("n2")
    world.run(seconds=0.22)  # enough for the handshake, but not for a repair
    world.kill("n1")
    world.heal()
    with pytest.raises(dkv.UnavailableError):
        world.get(KEY, read="quorum")


def test_a_put_confirmed_by_all_replicas_wins_over_an_earlier_one() -> None:
    """P6: the earlier one came from a clock that is ahead, and the coordinator has missed it."""
    world = World(3)
    world.put(KEY, b"first")
    ahead, missing, other = world.ring.replicas(KEY)
    world.skew(ahead, 400)
    world.kill(missing)
    world.run(seconds=2)
    earlier = world.put(KEY, b"earlier", write="quorum", via=ahead)
    for node in (ahead, other):  # so that the missed write does not come before the next one
        world.slow_link(node, missing, latency=0.05, one_way=True)
    world.start(missing)
    world._last_seen = dkv.Version(0, 0)  # another client, which does not know the earlier write
    later = world.put(KEY, b"later", via=missing)
    assert later.version > earlier.version
    world.run(seconds=2)
    assert world.get(KEY, read="all") == b"later"


def test_a_clock_that_was_wrong_for_seconds_locks_no_client_out() -> None:
    """P6: the client has seen a version that is three hours ahead."""
    world = World(3)
    for node in world.nodes:  # now the clocks have been compared
        world.put(KEY, b"value", via=node)
    world.skew("n1", 3 * 3600 * 1000)
    world.put(KEY, b"from the future", via="n1")
    world.skew("n1", 0)
    world.run(seconds=3)
    for i in range(20):
        world.put(f"other {i}", b"value")
    world.put(KEY, b"now")
    assert world.get(KEY, read="all") == b"now"


def test_a_write_that_reaches_its_coordinator_late_replaces_no_later_one() -> None:
    """P6: the coordinator is paused and receives the write only when its client has given up."""
    world = World(3)
    owner, other, _ = world.ring.replicas(KEY)
    world.pause(owner)
    with pytest.raises(dkv.TimeoutError) as caught:
        world.put(KEY, b"earlier", write="quorum", via=owner, timeout=2)
    assert caught.value.outcome == "unknown"
    world.put(KEY, b"later", write="quorum", via=other)
    world.resume(owner)
    world.run(seconds=2)
    assert world.get(KEY, read="all") == b"later"


def test_replicas_become_identical_after_their_coordinator_has_died() -> None:
    """P3: one replica got the last write, and has at most an idle link to the coordinator."""
    world = World(3)
    coordinator, reached, missed = world.ring.replicas(KEY)
    world.put(KEY, b"old", via=coordinator)
    world.partition([coordinator, reached], [missed])
    world.submit("put", KEY, b"new", level="all", via=coordinator)
    world.run(seconds=0.02)
    world.power_cut(coordinator)
    world.heal()
    assert world.versions(KEY)[reached] != world.versions(KEY)[missed]
    world.run(seconds=31)
    assert world.versions(KEY)[reached] == world.versions(KEY)[missed]
