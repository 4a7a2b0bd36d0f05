"""Scripted simulations: how a cluster behaves under particular faults."""

import contextlib
import dataclasses
import subprocess
import sys
import threading
from collections.abc import Callable

import pytest

from dkv import errors
from dkv.client import Level
from dkv.sim import Difference, Durability, Held, Kind, Latency, LogNormal, World

KEY = "key"


def others(world: World, node: str) -> set[str]:
    return set(world.nodes) - {node}


def without_replica(world: World, key: str = KEY) -> str:
    return next(node for node in world.nodes if node not in world.ring.replicas(key))


def holders(world: World, key: str = KEY) -> set[str]:
    return {node for node, version in world.versions(key).items() if version}


# ---- reproducibility ----


def run_script(seed: int) -> World:
    world = World(5, seed=seed)
    for i in range(20):
        world.put(f"key {i}", bytes(i))
    world.power_cut("n2")
    for i in range(20):
        world.get(f"key {i}")
    world.start("n2")
    world.run(seconds=1)
    return world


def test_the_same_calls_give_the_same_trace() -> None:
    first, again, other = run_script(1), run_script(1), run_script(2)
    assert first.trace == again.trace
    assert first.trace_hash == again.trace_hash != other.trace_hash


def run_with_all_faults(seed: int) -> World:
    """Runs a world in which every kind of fault happens."""
    world = World(
        {f"n{i}": {"zone": f"z{i % 3}", "host": f"h{i % 4}"} for i in range(8)},
        seed=seed,
        latency=LogNormal(0.000_2, 0.01),
        break_=0.001,
        drop=0.01,
        duplicate=0.01,
        reorder=0.01,
        segment_bytes=65536,
    )
    n0, n1, n2, n3, n4, n5, n6, n7 = world.nodes

    def work() -> None:
        for i in range(60):
            kind: Kind = "get" if i % 3 == 0 else "delete" if i % 7 == 0 else "put"
            value = bytes(i * 300) if kind == "put" else b""
            levels: tuple[Level, ...] = ("one", "quorum", "all")
            world.submit(kind, f"key {i % 20}", value, level=levels[i % 3], timeout=1)
            world.run(seconds=0.005)

    def restart_with(node: str, fault: Callable[[str], None]) -> None:
        world.kill(node)
        fault(node)
        world.start(node)

    steps: list[Callable[[], None]] = [
        lambda: world.partition({n0, n1}, {n2, n3}),
        lambda: world.partition({n4}, {n5}, one_way=True),
        lambda: world.slow_link(n1, n6, latency=LogNormal(0.01, 0.1), bytes_per_second=10_000),
        lambda: world.slow_disk(n5, latency=0.05, bytes_per_second=100_000),
        lambda: world.skew(n2, 300),
        lambda: world.pause(n3),
        lambda: world.kill(n4),
        lambda: world.power_cut(n6),
        lambda: restart_with(n7, world.wipe),
        lambda: world.start(n4),
        lambda: world.flip_bit(n4),
        lambda: world.start(n6),
        lambda: world.fail_reads(n6, 3),
        lambda: world.make_unreadable(n5),
        lambda: world.fill_disk(n0),
        lambda: world.fail_syncs(n1),
        lambda: world.resume(n3),
        lambda: world.free_disk(n0),
        lambda: restart_with(n4, world.lose_file),
        lambda: world.heal(),
        lambda: world.start(n1),
        lambda: world.stop(n2),
        lambda: world.start(n2),
    ]
    for step in steps:
        work()
        step()
    work()
    world.run(seconds=10)
    return world


def test_a_world_with_all_faults_is_reproducible() -> None:
    first, again, other = (run_with_all_faults(seed) for seed in (1, 1, 2))
    assert first.trace == again.trace and first.history == again.history
    assert first.differences() == again.differences()
    assert first.trace_hash == again.trace_hash != other.trace_hash
    faults = {"partition", "slow_link", "slow_disk", "skew", "pause", "kill", "power_cut", "wipe"}
    faults |= {"flip", "read_error", "capacity", "sync_error", "resume", "lose_file", "heal"}
    faults |= {"unreadable"}
    assert faults <= {entry.kind for entry in first.trace}


def test_another_process_gives_the_same_trace() -> None:
    program = (
        "from dkv.sim import campaign; run = campaign(5);"
        "print(run.trace_hash, run.events, run.violation)"
    )
    printed = {
        subprocess.run(
            [sys.executable, "-c", program], check=True, capture_output=True, text=True
        ).stdout
        for _ in range(2)
    }
    assert len(printed) == 1


def test_the_hash_does_not_depend_on_keeping_the_trace() -> None:
    kept, dropped = World(3, trace=True), World(3, trace=False)
    for world in (kept, dropped):
        world.put(KEY, b"value")
    assert kept.trace_hash == dropped.trace_hash
    assert kept.trace and not dropped.trace


# ---- reading and writing ----


def test_a_put_is_on_all_replicas_and_nowhere_else() -> None:
    world = World(8)
    result = world.put(KEY, b"value")
    assert set(result.replicas) == holders(world) == set(world.ring.replicas(KEY))
    assert world.get_versioned(KEY).version == result.version


@pytest.mark.parametrize("value", [b"", b"v", bytes(range(256)) * 4096])
def test_values_of_all_sizes_come_back(value: bytes) -> None:
    world = World(4)
    world.put(KEY, value)
    for node in world.nodes:
        assert world.get(KEY, via=node) == value
    assert world.get(KEY, read="all") == value


def test_a_deleted_key_is_absent() -> None:
    world = World(3)
    world.put(KEY, b"value")
    world.delete(KEY)
    with pytest.raises(errors.NotFoundError):
        world.get(KEY)
    assert holders(world) == set()


def test_keys_and_values_beyond_the_limits_are_refused() -> None:
    world = World(3)
    for key, value in (("", b""), (b"k" * 16385, b""), (KEY, bytes(2**20 + 1))):
        with pytest.raises(errors.InvalidArgumentError):
            world.put(key, value)
    assert world.history == []


def test_concurrent_operations_do_not_disturb_each_other() -> None:
    world = World(5)
    numbers = [world.submit("put", f"key {i}", bytes([i])) for i in range(200)]
    assert all(world.wait(number).error is None for number in numbers)
    assert [world.get(f"key {i}") for i in range(200)] == [bytes([i]) for i in range(200)]


def test_nodes_that_start_in_sync_contact_only_the_nodes_they_need() -> None:
    """Otherwise each node first contacts all others."""
    for in_sync in (True, False):
        world = World(20, in_sync=in_sync)
        if in_sync:
            with pytest.raises(errors.NotFoundError):
                world.get(KEY)
            assert len(world.trace.filter("connect")) < 5
        world.put(KEY, b"value")
        world.run(seconds=10)
        assert (len(world.trace.filter("connect")) < 20) == in_sync


def test_a_node_that_was_never_up_is_reported_when_it_is_needed() -> None:
    """Until then it is no news for an operator: the nodes of a new cluster start one by one."""
    world = World(3)
    world.kill("n3")
    world.run(seconds=1)

    def reports() -> int:
        return len(world.trace.filter("log", text="n3 is down"))

    assert reports() == 2  # by n1 and n2, at level DEBUG
    for _ in range(2):
        with pytest.raises(errors.UnavailableError):
            world.put(KEY, b"value")
        assert reports() == 4  # and by both coordinators


@pytest.mark.long
def test_a_cluster_of_a_thousand_nodes_works() -> None:
    world = World(1000, in_sync=True, trace=False)
    for i in range(100):
        world.put(f"key {i}", b"value")
    victim = world.ring.owner("key 0")
    world.kill(victim)
    assert all(world.get(f"key {i}") == b"value" for i in range(100))
    world.start(victim)
    world.run(seconds=5)
    assert world.put("key 0", b"new").replicas[0] == victim
    assert world.converged()


# ---- nodes that end ----


@pytest.mark.parametrize("kill", [World.kill, World.power_cut, World.pause])
def test_reads_succeed_when_the_owner_is_gone(kill: Callable[[World, str], None]) -> None:
    world = World(5)
    world.put(KEY, b"value")
    kill(world, world.ring.owner(KEY))
    began = world.time
    assert world.get(KEY) == b"value"
    assert world.time - began < 1


def test_a_put_needs_all_replicas_unless_it_asks_for_a_quorum() -> None:
    world = World(5)
    world.put(KEY, b"old")
    victim = world.ring.replicas(KEY)[1]
    world.kill(victim)
    world.run(seconds=1)
    with pytest.raises(errors.UnavailableError, match="at level quorum it would succeed") as caught:
        world.put(KEY, b"new")
    assert caught.value.outcome == "not applied"
    assert caught.value.nodes == (victim,)
    assert world.get(KEY) == b"old"
    assert victim not in world.put(KEY, b"new", write="quorum").replicas


def test_a_power_cut_of_all_machines_loses_nothing_confirmed() -> None:
    world = World(5)
    versions = {f"key {i}": world.put(f"key {i}", bytes([i])).version for i in range(50)}
    for node in world.nodes:
        world.power_cut(node)
    for node in world.nodes:
        world.start(node)
    for key, version in versions.items():
        assert world.get_versioned(key, read="all").version == version


def test_an_unconfirmed_write_is_unknown_until_the_next_write() -> None:
    world = World(3, disk=0.01)
    world.put(KEY, b"old")
    number = world.submit("put", KEY, b"new", via=world.ring.owner(KEY))
    world.run(seconds=0.002)
    world.power_cut(world.ring.replicas(KEY)[2])
    operation = world.wait(number)
    assert (operation.error, operation.outcome) == ("UNAVAILABLE", "unknown")
    assert operation.version is not None
    world.start(world.ring.replicas(KEY)[2])
    world.run(seconds=3)
    assert world.get(KEY) in (b"old", b"new")
    assert world.put(KEY, b"newer").version > operation.version
    assert world.get(KEY, read="all") == b"newer"


def test_concurrent_writes_of_one_key_through_all_replicas_are_applied() -> None:
    world = World(3)
    for _ in range(3):  # from now on the client chooses the versions
        world.put(KEY, b"first")
    numbers = []
    for i in range(600):
        numbers.append(world.submit("put", KEY, bytes([i % 256]), via=world.nodes[i % 3]))
        world.run(seconds=0.000_02)
    assert {world.wait(number).outcome for number in numbers} == {"applied"}


def test_a_clean_stop_leads_to_a_clean_start() -> None:
    world = World(3)
    world.put(KEY, b"value")
    world.stop("n2")
    assert world.state("n2") == "ended"
    world.start("n2")
    assert [entry for entry in world.trace if entry.kind == "start"][-1].text.startswith("clean")
    assert world.versions(KEY)["n2"]


def test_a_write_that_expires_during_a_pause_is_not_applied() -> None:
    world = World(4, seed=3)
    node = without_replica(world)
    number = world.submit("put", KEY, b"value", via=node, timeout=0.1)
    world.run(seconds=0.000_6)  # its links are being opened
    world.pause(node)
    world.run(seconds=0.3)
    world.resume(node)
    assert world.wait(number).outcome == "not applied"
    world.run(seconds=1)
    assert holders(world) == set()


# ---- the network ----


def test_a_majority_works_without_the_minority() -> None:
    world = World(3)
    world.put(KEY, b"old")
    world.partition({"n1"}, {"n2", "n3"})
    world.run(seconds=3)
    world.put(KEY, b"new", write="quorum", via="n2")
    assert world.get(KEY, read="quorum", via="n3") == b"new"
    with pytest.raises(errors.Error):
        world.get(KEY, read="quorum", via="n1")  # so n1 knows that its open links are dead
    with pytest.raises(errors.UnavailableError):
        world.put(KEY, b"other", write="quorum", via="n1")
    assert world.get(KEY, via="n1") == b"old"  # at level one n1 returns its own value
    world.heal()
    world.run(seconds=3)
    assert world.get(KEY, read="quorum", via="n1") == b"new"


def test_a_one_way_partition_blocks_writes_only_if_no_replica_reaches_all() -> None:
    world = World(3)
    world.put(KEY, b"value")
    world.partition({"n1"}, {"n2"}, one_way=True)
    with pytest.raises(errors.UnavailableError):
        world.get(KEY, read="all", via="n1")
    assert len(world.put(KEY, b"around", via="n1").replicas) == 3
    world.partition({"n1"}, {"n2", "n3"}, one_way=True)
    with pytest.raises(errors.Error) as caught:
        world.put(KEY, b"new", via="n1", timeout=4)
    assert caught.value.outcome in ("not applied", "unknown")
    world.heal()
    world.run(seconds=5)
    world.put(KEY, b"newer", via="n1")


def test_a_read_at_level_all_needs_all_answers() -> None:
    world = World(3)
    world.put(KEY, b"value")
    world.run(seconds=2)
    world.partition({"n1"}, {"n2", "n3"})
    with pytest.raises(errors.TimeoutError):
        world.get(KEY, read="all", via="n1", timeout=0.1)


def test_a_lossy_network_loses_no_confirmed_write() -> None:
    world = World(5, seed=4, drop=0.02, duplicate=0.05, reorder=0.1, break_=0.001)
    confirmed = {}
    for i in range(300):
        try:
            confirmed[f"key {i % 30}"] = world.put(f"key {i % 30}", b"%d" % i, timeout=2).version
        except errors.Error as error:
            assert error.outcome in ("not applied", "unknown")
    assert len(confirmed) == 30
    for key, version in confirmed.items():
        for node in world.ring.replicas(key):
            held = world.versions(key)[node]
            assert held and held >= version


def round_trips(world: World, node: str, n: int = 200) -> list[float]:
    """The seconds of `n` reads that go from `node` to another and back."""
    key = next(
        key for key in (f"key {i}" for i in range(100)) if node not in world.ring.replicas(key)
    )
    world.put(key, b"value")
    world.get(key, via=node)  # opens the link
    return [
        operation.seconds or 0
        for operation in (world.wait(world.submit("get", key, via=node)) for _ in range(n))
    ]


@pytest.mark.parametrize(
    ("latency", "least", "median", "most"),
    [
        (0.01, 0.04, 0.041, 0.043),
        ((0.01, 0.03), 0.04, 0.08, 0.123),
        (LogNormal(0.01, 0.02), 0.015, 0.045, 0.2),
    ],
)
def test_messages_take_the_configured_latency(
    latency: Latency, least: float, median: float, most: float
) -> None:
    """A read through a node without the key takes four messages, plus the nodes' own time."""
    seconds = sorted(round_trips(World(4, seed=2, latency=latency, disk=0.000_1), "n1"))
    assert least <= seconds[0] and seconds[-1] <= most
    assert 0.8 * median < seconds[len(seconds) // 2] < 1.2 * median


def test_a_slow_link_delays_one_direction_or_both() -> None:
    world = World(2, replication=2, seed=2)
    world.run(seconds=1)

    def seconds() -> float:
        began = world.time
        world.put(KEY, b"value", via="n1")
        return world.time - began

    assert seconds() < 0.01
    world.slow_link("n1", "n2", latency=0.1, one_way=True)
    assert 0.1 < seconds() < 0.11
    world.slow_link("n1", "n2", latency=0.1)
    assert 0.2 < seconds() < 0.21
    world.slow_link("n1", "n2")
    assert seconds() < 0.01


def test_a_link_with_low_bandwidth_delays_large_messages() -> None:
    world = World(2, replication=2, seed=2)
    world.run(seconds=1)
    world.slow_link("n1", "n2", bytes_per_second=1_000_000)
    began = world.time
    numbers = [world.submit("put", f"key {i}", bytes(100_000), via="n1") for i in range(10)]
    assert all(world.wait(number).error is None for number in numbers)
    assert 1.0 < world.time - began < 1.1
    world.heal()
    began = world.time
    world.put(KEY, bytes(100_000), via="n1")
    assert world.time - began < 0.01


# ---- clocks ----


def test_a_later_write_wins_whatever_the_clocks_say() -> None:
    world = World(3)
    world.skew("n1", 200)
    first = world.put(KEY, b"first", via="n1")
    world.skew("n1", -200)
    second = world.put(KEY, b"second", via="n2")
    third = world.put(KEY, b"third", via="n1")
    assert first.version < second.version < third.version
    assert world.get(KEY) == b"third"


def test_a_node_with_a_wrong_clock_uses_the_time_of_the_others() -> None:
    world = World(3)
    world.put(KEY, b"value")
    for skew_ms in (3_600_000, -3_600_000, 0):
        world.skew("n1", skew_ms)
        for _ in range(8):  # clocks are compared while nodes talk
            world.get(KEY, read="all", via="n1")
            world.run(seconds=0.5)
        own, other = (world.put(f"{via}{skew_ms}", b"", via=via).version for via in ("n1", "n2"))
        assert abs((own.time - other.time).total_seconds()) < 1


# ---- disks ----


LARGE = bytes(300_000)
"""Larger than the space that a log reserves ahead of its end."""


def test_a_full_disk_refuses_writes_and_recovers_automatically() -> None:
    world = World(3)
    world.put(KEY, b"value")
    world.limit_disk("n2", 1)
    with pytest.raises(errors.Error):
        world.put(KEY, LARGE)
    world.run(seconds=1)
    with pytest.raises(errors.NoSpaceError) as caught:
        world.put(KEY, b"new")
    assert caught.value.outcome == "not applied"
    assert world.get(KEY) in (b"value", LARGE)
    world.limit_disk("n2", None)
    world.run(seconds=2)
    world.put(KEY, b"newer")
    assert world.get(KEY, read="all") == b"newer"


def test_writes_succeed_again_when_a_full_disk_is_freed() -> None:
    world = World(3)
    world.put(KEY, b"value")
    world.fill_disk("n2")
    with pytest.raises(errors.Error):
        world.put(KEY, LARGE)
    size = world.disk_bytes("n2")
    world.run(seconds=1)
    assert world.disk_bytes("n2") == size
    world.free_disk("n2")
    world.run(seconds=2)
    world.put(KEY, LARGE)
    assert world.disk_bytes("n2") > size


def test_a_slow_disk_delays_the_writes_that_need_it() -> None:
    world = World(3, seed=1)
    world.put(KEY, b"v")  # the first handshakes need several syncs, and could time out
    world.slow_disk("n2", latency=0.5)

    def median(level: Level) -> float:
        operations = [world.wait(world.submit("put", KEY, b"v", level=level)) for _ in range(21)]
        return sorted(operation.seconds or 0 for operation in operations)[10]

    assert median("all") > 0.2
    world.slow_disk("n2")
    world.run(seconds=2)
    assert median("all") < 0.01
    world.slow_disk("n2", bytes_per_second=1_000_000)
    began = world.time
    world.put(KEY, bytes(500_000))
    assert world.time - began > 0.5


def count_syncs(world: World, node: str) -> tuple[int, int]:
    """Counts the syncs of the log on the node's own thread, and those on a helper thread."""
    syncs = [e.text for e in world.trace if e.node == node and e.text.startswith("sync file 0.")]
    own = sum("blocked the node" in text for text in syncs)
    return own, len(syncs) - own


def test_the_thread_for_a_sync_depends_on_the_load() -> None:
    world = World(3, seed=1, in_sync=True)
    for i in range(50):
        world.put(f"key {i}", b"value")
    own, helper = count_syncs(world, "n1")
    assert own >= 40 and helper <= 5
    for i in range(50):
        world.submit("put", f"key {i}", b"value")
        world.run(seconds=0.000_1)
    world.run(seconds=1)
    own_later, helper_later = count_syncs(world, "n1")
    assert helper_later - helper > own_later - own


def test_a_stalled_disk_blocks_its_node_for_one_sync() -> None:
    world = World(3, seed=1, in_sync=True)
    world.put(KEY, b"value")
    before, _ = count_syncs(world, "n1")
    world.slow_disk("n1", latency=1)
    for _ in range(20):
        world.put(KEY, b"value", timeout=10)
    own, helper = count_syncs(world, "n1")
    assert own - before <= 3 and helper >= 17  # one in twenty is no stall


def test_unsynced_writes_survive_a_crash_but_not_always_a_power_cut() -> None:
    """Unsynced writes are in the page cache, which survives the process but not the machine."""
    lost = {World.kill: 0, World.power_cut: 0}
    for kill in lost:
        for seed in range(20):
            world = World(1, replication=1, seed=seed)
            world.run(seconds=1)
            world.slow_disk("n1", latency=1)
            world.submit("put", KEY, b"value")
            while not any("write file 0" in e.text for e in world.trace.filter("disk")):
                world.run(seconds=0.005)
            kill(world, "n1")
            world.start("n1")
            lost[kill] += not holders(world)
    assert lost[World.kill] == 0 < lost[World.power_cut] < 20


def test_each_durability_keeps_what_it_promises() -> None:
    """Counts how often one confirmed write survives the death of the process or the machine."""
    kept: dict[tuple[Durability, str], int] = {}
    durabilities: tuple[Durability, ...] = ("always", "interval", "memory")
    for durability in durabilities:
        for seed in range(20):
            for kill in (World.kill, World.power_cut):
                world = World(1, replication=1, seed=seed, durability=durability, interval=10)
                world.put(KEY, b"value")
                kill(world, "n1")
                world.start("n1")
                name = (durability, kill.__name__)
                kept[name] = kept.get(name, 0) + len(holders(world))
    assert kept["always", "kill"] == kept["always", "power_cut"] == kept["interval", "kill"] == 20
    assert 0 < kept["interval", "power_cut"] < 20
    assert kept["memory", "kill"] == kept["memory", "power_cut"] == 0


def test_a_node_stops_when_its_disk_fails_to_sync() -> None:
    world = World(3)
    confirmed = world.put(KEY, b"value").version
    world.run(seconds=1)  # until no other sync is in flight
    world.fail_syncs("n2")
    with pytest.raises(errors.Error) as caught:
        world.put(KEY, b"new")
    assert caught.value.outcome == "unknown"
    assert world.state("n2") == "ended"
    world.start("n2")
    world.run(seconds=3)
    version = world.versions(KEY)["n2"]
    assert version and version >= confirmed
    world.put(KEY, b"newer")


@pytest.mark.parametrize("nodes", [3, 5])
def test_a_value_in_memory_is_lost_with_its_last_replica(nodes: int) -> None:
    world = World(nodes, durability="memory")
    replicas = world.put(KEY, b"value").replicas
    world.run(seconds=1)
    for node in replicas[1:]:
        world.kill(node)
    for node in replicas[1:]:
        world.start(node)
    world.run(seconds=5)
    assert holders(world) == set(replicas)  # copied from the node that was left
    for node in replicas:
        world.kill(node)
    for node in replicas:
        world.start(node)
    world.run(seconds=5)
    with pytest.raises(errors.NotFoundError):
        world.get(KEY)


def test_a_read_error_is_covered_by_the_other_replicas() -> None:
    world = World(3)
    world.put(KEY, b"value")
    world.run(seconds=1)
    owner = world.ring.owner(KEY)
    world.fail_reads(owner)
    result = world.get_versioned(KEY, via=owner)
    assert result.value == b"value"
    assert owner not in result.replicas


def lose_everything(world: World, node: str) -> None:
    world.power_cut(node)
    world.wipe(node)
    world.start(node)


def lose_the_log(world: World, node: str) -> None:
    world.power_cut(node)
    world.lose_file(node)
    world.start(node)


def lose_the_log_and_kill_again(world: World, node: str) -> None:
    lose_the_log(world, node)
    world.power_cut(node)
    world.start(node)


@pytest.mark.parametrize("lose", [lose_everything, lose_the_log, lose_the_log_and_kill_again])
def test_a_node_that_lost_its_data_is_in_sync_again_after_healing(
    lose: Callable[[World, str], None],
) -> None:
    world = World(3)
    world.put(KEY, b"value")
    world.partition({"n1"}, {"n2", "n3"})
    lose(world, "n1")
    world.run(seconds=3)
    assert world.versions(KEY)["n1"] is None
    with pytest.raises(errors.UnavailableError):
        world.get(KEY, via="n1", timeout=3)
    world.heal()
    world.run(seconds=3)
    assert world.versions(KEY)["n1"] is not None
    assert world.converged()
    world.partition({"n1"}, {"n2", "n3"})
    assert world.get(KEY, via="n1") == b"value"
    with pytest.raises(errors.NotFoundError):
        world.get("no such key", via="n1")  # n1 is in sync, so it may answer alone


def test_damaged_records_are_read_from_the_other_replicas() -> None:
    world = World(3, segment_bytes=65536)
    for i in range(200):
        world.put(f"key {i}", b"%d" % i + bytes(1000))
    world.power_cut("n1")
    for _ in range(20):
        world.flip_bit("n1")
    world.start("n1")
    world.run(seconds=3)
    for i in range(200):
        assert world.get(f"key {i}", via="n1").startswith(b"%d" % i)


def test_unreadable_records_are_restored_from_another_replica() -> None:
    """Other replicas answer reads of these records; a minute later the node has them again."""
    world = World(3)
    keys = [key for i in range(600) if world.ring.owner(key := f"key {i}") == "n1"]
    values = {key: key.encode() + bytes(4000) for key in keys}
    for key, value in values.items():
        world.put(key, value)
    world.run(seconds=1)
    world.make_unreadable("n1")

    def served_by_others() -> list[str]:
        asked = {key: world.get_versioned(key, via="n1") for key in values}
        assert {key: result.value for key, result in asked.items()} == values
        return [key for key, result in asked.items() if "n1" not in result.replicas]

    lost = served_by_others()
    assert 0 < len(lost) < 10
    world.run(seconds=100)
    assert world.converged()
    assert served_by_others() == []
    assert all(holders(world, key) == set(world.nodes) for key in lost)


# ---- the Python interface ----


def test_history_and_trace_describe_what_happened() -> None:
    world = World(3)
    world.put(KEY, b"value")
    with pytest.raises(errors.NotFoundError):
        world.get("other", via="n2")
    put, get = world.history
    assert (put.kind, put.key, put.value, put.error, put.outcome, put.via) == (
        *("put", b"key", b"value", None, "applied", None),
    )
    assert (get.kind, get.error, get.outcome, get.via) == ("get", "NOT_FOUND", None, "n2")
    assert put.answered is not None and put.invoked < put.answered <= get.invoked
    kinds = {entry.kind for entry in world.trace}
    assert {"start", "connect", "message", "disk", "invoke", "request", "reply"} <= kinds
    times = [entry.time for entry in world.trace]
    assert times == sorted(times)
    assert world.messages == sum(entry.kind == "message" for entry in world.trace)


def test_the_trace_can_be_filtered() -> None:
    world = World(3)
    world.put(KEY, b"value")
    coordinator = world.trace.filter("request")[0].node
    sent = world.trace.filter("message", peer=coordinator, text="apply ")
    assert {entry.node for entry in sent} == others(world, coordinator or "")
    assert len(world.trace.filter(after=world.time)) < len(world.trace)
    assert world.trace.filter(before=world.time) == world.trace
    assert world.trace[-1] == world.trace[-2:][1]


def test_the_history_can_be_turned_into_a_table() -> None:
    """pandas.DataFrame accepts dataclass objects, which `dataclasses.asdict` turns into rows."""
    world = World(3)
    for i in range(3):
        world.put(f"key {i}", b"value")
    rows = [dataclasses.asdict(operation) for operation in world.history]
    assert [row["key"] for row in rows] == [b"key 0", b"key 1", b"key 2"]
    for row in rows:
        assert row["outcome"] == "applied"
        assert row["invoked"] + row["seconds"] == pytest.approx(row["answered"])


def test_replicas_that_differ_are_listed() -> None:
    world = World(4, seed=1)
    world.put(KEY, b"old")
    behind = world.ring.replicas(KEY)[1]
    world.kill(behind)
    world.run(seconds=1)
    assert world.converged()  # a stopped node is compared by its disk
    new = world.put(KEY, b"new", write="quorum").version
    (difference,) = world.differences()
    assert difference.key == KEY.encode() and difference.behind == (behind,)
    assert tuple(difference.held) == world.ring.replicas(KEY)
    world.wipe(behind)
    (difference,) = world.differences()
    assert difference.held == {
        node: None if node == behind else Held(new, False) for node in world.ring.replicas(KEY)
    }
    world.start(behind)
    world.run(seconds=3)
    world.delete(KEY)
    assert world.converged() and world.differences() == []


def test_comparing_the_replicas_changes_nothing() -> None:
    """The events are the same with and without the comparison."""
    hashes = set()
    for look in (False, True):
        world = World(4, seed=1)
        world.power_cut("n2")
        for i in range(20):
            world.submit("put", f"key {i}", b"value", level="quorum")
        world.run(seconds=0.01)
        if look:
            assert all(isinstance(one, Difference) for one in world.differences())
        world.start("n2")
        world.run(seconds=1)
        hashes.add(world.trace_hash)
    assert len(hashes) == 1


def test_invalid_arguments_are_refused() -> None:
    world = World(3)
    with pytest.raises(errors.InvalidArgumentError, match="n9"):
        world.kill("n9")
    with pytest.raises(errors.InvalidArgumentError):
        World(2, replication=3)
    with pytest.raises(errors.InvalidArgumentError):
        World(3, seed=-1)
    with pytest.raises(errors.InvalidArgumentError):
        World(3, drop=1.5)
    with pytest.raises(errors.InvalidArgumentError):
        World(3, latency=(2, 1))
    with pytest.raises(errors.InvalidArgumentError):
        world.slow_link("n1", "n2", bytes_per_second=0)
    with pytest.raises(IndexError):
        world.wait(0)


def test_nodes_do_not_wait_for_a_node_that_was_declared_lost() -> None:
    world = World(3)
    world.put(KEY, b"value")
    world.kill("n3")
    lose_everything(world, "n2")
    world.run(seconds=70)  # links that nobody uses are closed
    with pytest.raises(
        errors.BusyError, match=r"node n1 may be reachable, .* try again in a second"
    ):
        world.declare_lost("n1", to="n2")
    world.run(seconds=1)
    with pytest.raises(errors.PreconditionError, match=r"node n1 can be reached, .* try again in"):
        world.declare_lost("n1", to="n2")
    with pytest.raises(errors.PreconditionError, match="node n2 is this node itself"):
        world.declare_lost("n2", to="n2")
    world.kill("n1")
    with pytest.raises(errors.UnavailableError):
        world.get("nothing", via="n2")
    world.declare_lost("n3", to="n2")
    with pytest.raises(errors.NotFoundError):
        world.get("nothing", via="n2")
    with pytest.raises(errors.UnavailableError, match=r"n1 does not run.* start it first"):
        world.declare_lost("n3", to="n1")
    world.pause("n2")
    with pytest.raises(errors.UnavailableError, match=r"n2 is paused.* resume it first"):
        world.declare_lost("n3", to="n2")
    assert "declare_lost" in {entry.kind for entry in world.trace}


def test_a_refusal_counts_the_replicas_that_were_not_tried_yet() -> None:
    world = World(5)
    owner, dead, slow = world.ring.replicas(KEY)
    world.kill(dead)
    world.pause(slow)
    with pytest.raises(errors.UnavailableError) as refused:
        world.put(KEY, b"value", via=owner)
    world.resume(slow)
    assert "needs 3 of 3 replicas, at most 2 can take it" in str(refused.value)
    assert str(refused.value).endswith("at level quorum it may succeed")
    world.run(seconds=1)
    with pytest.raises(errors.UnavailableError) as refused:
        world.put(KEY, b"value")
    assert "needs 3 of 3 replicas, only 2 can take it" in str(refused.value)
    assert str(refused.value).endswith("at level quorum it would succeed")
    assert world.put(KEY, b"value", write="quorum").replicas


def test_replaced_stores_do_not_bring_each_other_in_sync() -> None:
    """All other stores are replaced first. Then a node returns with an empty store and is cut off
    before it has fetched anything. It must not take its store for that of a new cluster."""
    for ms in range(1, 40):
        world = World(3, seed=ms)
        world.run(seconds=1)
        world.put(KEY, b"value")
        world.kill("n1")
        world.wipe("n1")
        world.run(seconds=1)
        for node in ("n2", "n3"):
            lose_everything(world, node)
            world.run(seconds=5)
        world.start("n1")
        world.run(seconds=ms / 1000)
        world.partition(["n1"], ["n2", "n3"])
        world.run(seconds=1)
        with contextlib.suppress(errors.UnavailableError):
            assert world.get(KEY, via="n1") == b"value"


def test_the_disk_of_a_running_node_cannot_be_removed() -> None:
    world = World(3)
    for lose in (world.wipe, world.lose_file):
        with pytest.raises(errors.PreconditionError, match=r"n1 is running: .*kill\('n1'\)"):
            lose("n1")
    world.pause("n1")
    with pytest.raises(errors.PreconditionError, match="n1 is paused: wipe needs a stopped node"):
        world.wipe("n1")
    with pytest.raises(errors.PreconditionError, match=r"n1 is paused: .*resume\('n1'\)"):
        world.stop("n1")
    world.kill("n1")
    with pytest.raises(errors.PreconditionError, match=r"n1 has ended: .*start\('n1'\)"):
        world.stop("n1")
    world.wipe("n1")


def test_zones_and_weights_are_those_of_the_ring() -> None:
    nodes = {"a": {"zone": "east"}, "b": {"zone": "east"}, "c": {"zone": "west", "weight": 2}}
    world = World(nodes, replication=2)
    for i in range(20):
        assert "c" in world.put(f"key {i}", b"").replicas


def test_the_ring_is_not_read_while_another_thread_runs_the_world() -> None:
    world = World(3)
    refusals = set()
    for _ in range(1000):  # the first run is usually enough
        runs = threading.Thread(target=world.run, args=(3600,))
        runs.start()
        while runs.is_alive():
            try:
                assert world.ring.nodes == world.nodes
            except RuntimeError as error:
                refusals.add(str(error))
        if refusals:
            break
    assert refusals == {"another thread is using this world"}


def test_a_world_runs_on_unchanged_after_it_was_drawn() -> None:
    drawn, other = World(3, seed=1), World(3, seed=1)
    for number in range(10):
        assert "<svg" in drawn._repr_svg_()
        litter = [b"\xff" * size for size in range(500, 5000, 16)]  # reuses freed memory
        for world in (drawn, other):
            world.kill("n3")
            world.wait(world.submit("put", f"key {number}", litter[0], level="quorum", via="n1"))
            world.start("n3")
            world.run(seconds=3)
    assert drawn.converged() and drawn.trace == other.trace
