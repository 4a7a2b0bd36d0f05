"""The same experiments run on a `Cluster` and on a `World`."""

import asyncio
import time
from concurrent.futures import ThreadPoolExecutor
from inspect import signature

import pytest
from processes import PATIENCE_S

import dkv
from dkv import Member, Ring, aio
from dkv.sim import World

SHARED = [
    "client",
    "status",
    "wait_ready",
    "state",
    "alive",
    "kill",
    "stop",
    "start",
    "pause",
    "resume",
    "wipe",
    "restart",
    "rolling_restart",
    "add",
    "remove",
    "replace",
    "resize",
    "partition",
    "slow_link",
    "heal",
    "slow_disk",
    "fill_disk",
    "free_disk",
]
ONLY_REAL = [
    "address",
    "addresses",
    "attach",
    "close",
    "configuration",
    "configure",
    "destroy",
    "move_old_data",
    "remove_user",
    "renew_certificates",
    "set_user",
    "users",
    "exit_status",
    "logs",
    "machine",
    "pid",
    "plain_address",
    "upgrade",
]
VALUES = {f"key:{i}": b"%d" % i for i in range(100)}

on_both = pytest.mark.parametrize("kind", [World, dkv.Cluster])
slow_if_real = pytest.mark.parametrize(
    "kind", [World, pytest.param(dkv.Cluster, marks=pytest.mark.slow)]
)


def until(condition):
    """Uses the clock of the world, if there is one."""
    deadline = time.monotonic() + PATIENCE_S
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.01)


def outcome(call):
    try:
        call()
    except dkv.Error as error:
        return error.outcome
    return "applied"


def assert_placed_like(ring, cluster, client):
    """Each node has exactly its keys."""
    assert cluster.nodes == ring.nodes and cluster.ring.teams == ring.teams
    assert not ring.diff(cluster.ring)
    assert client.get_many(list(VALUES), read="all") == list(VALUES.values())
    wanted = {node: sum(node in ring.replicas(key) for key in VALUES) for node in ring.nodes}
    until(lambda: {id: one and one.records for id, one in cluster.status().items()} == wanted)


@pytest.mark.parametrize("name", SHARED)
def test_a_verb_has_the_same_arguments(name):
    real, simulated = (
        {p.name: (p.kind, p.default) for p in signature(getattr(kind, name)).parameters.values()}
        for kind in (dkv.Cluster, World)
    )
    if name == "start":  # a world without clients has never waited here
        assert simulated["wait"][1] is None
        simulated["wait"] = simulated["wait"][0], True
    assert list(real.items()) == list(simulated.items())


def test_a_world_lacks_only_what_needs_real_processes():
    lacking = [name for name in dir(dkv.Cluster) if name[0] != "_" and not hasattr(World, name)]
    assert lacking == sorted(ONLY_REAL)


@on_both
def test_a_client_loses_only_its_answers(kind):
    with kind(3) as cluster, cluster.client() as client, cluster.client(read="quorum") as other:
        cluster.partition(cluster.nodes, {client}, one_way=True)
        assert outcome(lambda: client.increment("payments")) == "unknown"
        until(lambda: other.get("payments", None) == b"1")
        cluster.heal()
        until(lambda: outcome(lambda: client.get("payments")) == "applied")
        assert client.increment("payments") == 2


@on_both
def test_an_asyncio_client_loses_only_its_answers(kind):
    async def pay(db):
        async with db:
            with pytest.raises(dkv.Error) as caught:
                await db.increment("payments")
        return caught.value.outcome

    with kind(3) as cluster, cluster.client(read="quorum") as other:
        db = aio.connect(cluster if kind is dkv.Cluster else None)
        cluster.partition(cluster.nodes, {db}, one_way=True)
        assert asyncio.run(pay(db)) == "unknown"
        until(lambda: other.get("payments", None) == b"1")


@slow_if_real
def test_a_split_brain(kind):
    def put_left(key, value, level):
        return outcome(lambda: left.put(key, value, write=level, timeout=1))

    with kind(3) as cluster, cluster.client() as left, cluster.client() as right:
        cluster.partition({"n1", left}, {"n2", "n3", right})
        assert put_left("size", "large", "quorum") != "applied"
        until(lambda: put_left("colour", "red", "one") == "applied")
        until(lambda: outcome(lambda: right.put("colour", "blue", write="quorum")) == "applied")
        until(lambda: outcome(lambda: left.get("colour")) == "applied")
        assert (left.get("colour"), right.get("colour")) == (b"red", b"blue")
        cluster.heal()
        cluster.wait_ready()
        assert right.get("colour", read="all") == b"blue"


@slow_if_real
def test_changes_move_the_keys_that_the_ring_predicts(kind):
    ring = Ring({"n1": {"zone": "x"}, "n2": {"zone": "x"}, "n3": {"zone": "y"}}, 2)
    with kind(ring) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        client.put_many(VALUES)
        assert cluster.add() == "n4"
        assert_placed_like(ring := ring.what_if(add=1).ring, cluster, client)
        cluster.remove("n1")
        assert_placed_like(ring := ring.what_if(remove="n1").ring, cluster, client)
        cluster.kill("n2")
        assert cluster.replace("n2") == "n1"  # the id is free again
        assert_placed_like(ring := ring.what_if(replace={"n2": "n1"}).ring, cluster, client)
        cluster.restart("n1")
        cluster.add(heavy := Member("big", weight=2, zone="z"))
        assert_placed_like(ring.what_if(add=heavy).ring, cluster, client)
        with pytest.raises(dkv.InvalidArgumentError, match="no node 'n2'"):
            cluster.kill("n2")


@slow_if_real
def test_a_cluster_regroups_and_is_resized(kind):
    with kind(2) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        client.put_many(VALUES)
        cluster.add(regroup=True)
        cluster.resize(5)
        assert cluster.ring.teams == (("n1", "n2"), ("n3", "n4"), ("n5",))
        cluster.resize(2)
        assert cluster.nodes == ("n1", "n2")
        assert_placed_like(cluster.ring, cluster, client)


@slow_if_real
def test_no_write_fails_during_restarts_and_a_join(kind):
    def count():
        done = 0
        while not is_over:
            client.put("last", done := done + 1)
            time.sleep(0.005)
        return done

    with kind(3) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        is_over, ids = False, {node: one.store_id for node, one in cluster.status().items()}
        with ThreadPoolExecutor() as pool:
            writer = pool.submit(count)
            try:
                cluster.rolling_restart()
                assert all(one.caught_up for one in cluster.status().values())
                cluster.add()
            finally:
                is_over = True
        assert int(client.get("last", read="all")) == writer.result() > 0
        assert ids.items() < {node: one.store_id for node, one in cluster.status().items()}.items()


@on_both
def test_start_returns_when_the_node_takes_writes_again(kind):
    with kind(3) as cluster, cluster.client() as client:
        client.put("key", "before")
        cluster.kill("n2")
        assert not cluster.alive("n2") and cluster.status()["n2"] is None
        assert outcome(lambda: client.put("key", "while it is down")) != "applied"
        cluster.start("n2")
        assert len(client.put("key", "after").replicas) == 3
        status = client.status()
        assert [one.node_id for one in status.values()] == ["n1", "n2", "n3"]
        assert all(one.records == 1 and one.unreachable == 0 for one in status.values())
        assert "good" in repr(cluster.status())


@on_both
def test_a_full_disk_refuses_writes_until_it_is_freed(kind):
    with kind(3) as cluster, cluster.client() as client:
        cluster.fill_disk("n2")
        assert [node for node, one in cluster.status().items() if one.full] == ["n2"]
        with pytest.raises(dkv.NoSpaceError):
            client.put("key", "value")
        cluster.free_disk("n2")
        assert not cluster.status()["n2"].full
        until(lambda: outcome(lambda: client.put("key", "value")) == "applied")


def test_a_world_stops_its_rolling_restart_if_a_full_node_misses_a_write():
    def miss_a_write():
        world.fill_disk("n3")
        client.put("missed", "value")

    with World(3) as world, world.client(write="one") as client:
        time.sleep(60)
        world.spawn(miss_a_write)  # runs while n1 restarts
        with pytest.raises(dkv.TimeoutError, match="n3 lacks writes"):
            world.rolling_restart(timeout=5)
        assert [node for node, one in world.status().items() if one.uptime_ms < 60_000] == ["n1"]


def test_a_world_restarts_a_full_node_first():
    with World(3) as world, world.client(write="quorum") as client:
        world.fill_disk("n2")
        client.put("missed", "value")
        until(lambda: world.status()["n2"].dirty)
        time.sleep(60)
        with pytest.raises(dkv.TimeoutError, match=r"n2 .* its disk is full"):
            world.rolling_restart(timeout=5)
        assert [node for node, one in world.status().items() if one.uptime_ms < 60_000] == ["n2"]
        world.free_disk("n2")
        world.rolling_restart()
        assert client.get("missed", read="all") == b"value"


@on_both
def test_a_paused_and_a_wiped_node_catch_up(kind):
    def has_caught_up(status):
        return status and status.records == 1 and status.in_sync

    with kind(3) as cluster, cluster.client(write="quorum") as client:
        cluster.pause("n1")
        assert cluster.state("n1") == "paused" and cluster.alive("n1")
        client.put("key", "value")
        cluster.resume("n1")
        cluster.stop("n2")
        cluster.wipe("n2")
        cluster.start("n2")
        until(lambda: all(map(has_caught_up, cluster.status().values())))


@on_both
def test_impossible_changes_get_the_same_errors(kind):
    with kind(3) as cluster:
        for call, error, text in (
            (lambda: cluster.add("n1"), dkv.PreconditionError, "already a node n1"),
            (lambda: cluster.add("a b"), dkv.InvalidArgumentError, "A-Z a-z 0-9"),
            (lambda: cluster.add(machine="db1"), dkv.InvalidArgumentError, "'db1' cannot join"),
            (lambda: cluster.remove("n9"), dkv.InvalidArgumentError, "no node 'n9'"),
            (lambda: cluster.replace("n9"), dkv.InvalidArgumentError, "no node 'n9'"),
            (lambda: cluster.remove("n1"), dkv.InvalidArgumentError, "at least 3 nodes"),
            (lambda: cluster.partition("n1", "n2"), dkv.InvalidArgumentError, "a set or a list"),
        ):
            with pytest.raises(error, match=text):
                call()
        cluster.kill("n1")
        with pytest.raises(dkv.PreconditionError, match="n1 is not running"):
            cluster.restart("n1")
        cluster.kill("n2")
        with pytest.raises(dkv.UnavailableError, match="half of its nodes or more"):
            cluster.add()
        assert cluster.nodes == ("n1", "n2", "n3")
