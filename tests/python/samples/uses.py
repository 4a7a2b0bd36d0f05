"""A user's program that uses all of dkv's public interface. Tests type-check it and run it."""

import json
import sys
from collections.abc import Mapping, MutableMapping, MutableSequence, MutableSet, Sequence
from datetime import timedelta
from pathlib import Path

from typing_extensions import assert_type

import dkv
from dkv import bench, errors, sim


def read_and_write(client: dkv.Client) -> None:
    assert_type(client.put("key", b"value"), dkv.PutResult)
    assert_type(client.put(b"key", "value", write="quorum", timeout=2), dkv.PutResult)
    client.put(bytearray(b"key"), memoryview(b"value"), write="one")
    assert_type(client.get("key"), bytes)
    assert_type(client.get("absent", None), bytes | None)
    assert_type(client.get("absent", 0, read="all"), bytes | int)
    assert_type("key" in client, bool)
    found = client.get_versioned("key", read="quorum", timeout=1.5)
    assert_type(found, dkv.GetResult)
    value, version, replicas = found
    assert_type(value, bytes)
    assert_type(version, dkv.Version)
    assert_type(replicas, tuple[str, ...])
    assert_type(client.delete("key", write="all"), dkv.PutResult)
    print(found.version.time.isoformat(), found.version > dkv.Version(0, 0), str(version))


class Numbers:
    def dumps(self, numbers: list[int]) -> str:
        return " ".join(map(str, numbers))

    def loads(self, stored: bytes) -> list[int]:
        return [int(word) for word in stored.split()]


def objects(client: dkv.Client) -> None:
    client["number"] = 5
    assert_type(client["number"], bytes)
    assert_type(client.expire("number", timedelta(minutes=1)), bool)
    client.put_many({"x": 1, "y": 2.5}, ttl={"x": 60})
    client.put_many([("x", 1), ("y", 2)], ttl=[60, None])
    names: MutableMapping[str, str] = client.mapping("name:", codec="str")
    assert_type(names.get("1"), str | None)
    assert_type(client.mapping("raw:").pop("1", None), bytes | None)
    client.mapping("json:", codec=json)["1"] = {}
    lists = client.mapping("list:", codec=Numbers())
    assert_type(lists.update_value("1", lambda numbers: [*numbers, 1], []), list[int])
    assert_type(lists["1"], list[int])
    assert_type(client.mapping("wait:", codec=timedelta).get("1"), timedelta | None)
    assert_type(client.list("waits", codec=list[timedelta])[:1], list[list[timedelta]])

    @client.memoize(ttl=timedelta(minutes=5))
    def double(number: int) -> int:
        return 2 * number

    class Shop:
        @client.memoize(key=lambda self, item: item)
        def price(self, item: str) -> float:
            return 2.5

    assert_type(double(2), int)
    double.forget(2)
    assert_type(Shop().price("tea"), float)


def collections(client: dkv.Client) -> None:
    user: MutableMapping[str, str] = client.hash("user", codec="str")
    assert_type(user.get("name"), str | None)
    assert_type(client.hash("user").increment("visits"), int)
    assert_type(client.hash("user").increment("weight", 0.5), float)
    tags: MutableSet[bytes] = client.set("tags")
    tags |= {b"new"}
    assert_type(client.set("tags", codec="str") & {"new"}, set[str])
    assert_type(client.sorted_set("points", codec="str").by_rank(0, 3), list[tuple[str, float]])
    rows: MutableSequence[list[int]] = client.list("rows", codec=Numbers())
    rows.append([1, 2])
    assert_type(client.list("rows", codec=Numbers())[:1], list[list[int]])
    client.command("HINCRBY", "user", "visits", 1, timeout=5)


async def awaited(db: dkv.aio.Client) -> None:
    @db.memoize()
    async def double(number: int) -> int:
        return 2 * number

    assert_type(await double(2), int)
    await double.forget(2)
    assert_type(await db.hash("user", codec="str").get("name"), str | None)
    assert_type(await db.list("rows", codec=Numbers()).popleft(), list[int])
    assert_type(await db.mapping("name:", codec="str").get("1"), str | None)


def many_keys(client: dkv.Client) -> None:
    assert_type(client.put_many({"a": b"1", "b": b"2"}), list[dkv.PutResult])
    client.put_many({b"a": bytearray(b"1")}, write="quorum", timeout=1)
    client.put_many((f"{i}", b"") for i in range(3))
    assert_type(client.put_many([("a", b"1")], errors="return"), list[dkv.PutResult | dkv.Error])
    assert_type(client.get_many(["a", b"b"]), list[bytes | None])
    for result in client.get_many(["a", ""], read="one", errors="return"):
        if isinstance(result, dkv.Error):
            print(result.code)
        elif result is not None:
            assert_type(result, bytes)
    assert_type(client.delete_many(iter(["a", "b"])), list[dkv.PutResult])
    assert_type(client.delete_many(["c"], errors="return"), list[dkv.PutResult | dkv.Error])


def failures(client: dkv.Client) -> None:
    try:
        client.get("absent")
    except KeyError as error:
        print(error)
    try:
        client.put_many([("", b""), ("key", b"")], timeout=1)
    except errors.InvalidArgumentError as error:
        assert_type(error.outcome, errors.Outcome | None)
        assert_type(error.version, dkv.Version | None)
        assert_type(error.nodes, tuple[str, ...])
        assert_type(error.holding, tuple[str, ...])
        for key, failure in error.failures.items():
            print(key, failure.message, failure.grpc_status)
    except (dkv.UnavailableError, dkv.TimeoutError, dkv.BusyError) as error:
        raise SystemExit(f"{error.code}: {error}") from error


def inspect(client: dkv.Client) -> None:
    assert_type(client.ring, dkv.Ring)
    assert_type(client.nodes, tuple[str, ...])
    assert_type(client.last_seen, dkv.Version)
    for node, status in client.status(timeout=1).items():
        if status is not None:
            assert_type(status, dkv.NodeStatus)
            print(node, status.records, status.in_sync, [peer.reach for peer in status.peers])
            assert_type(status.peers, tuple[dkv.PeerStatus, ...])
    certificate = client.verify(timeout=30)
    assert_type(certificate, dkv.Certificate)
    assert_type(certificate.keys, int | None)
    for difference in certificate.differences:
        assert_type(difference, dkv.Difference)
        print(f"{difference.first:x}", dict(difference.records))


def a_cluster(directory: Path) -> None:
    members = [dkv.Member("a", zone="x"), dkv.Member("b", zone="y", weight=2), dkv.Member("c")]
    durability: dkv.Durability = "interval"
    limits: dkv.Limits = {"requests": 1000}
    with dkv.Cluster(members, 2, durability=durability, interval=0.05, limits=limits):
        pass
    with dkv.Cluster(members, 2, directory=directory, keep=True, name="mine") as cluster:
        assert_type(cluster.nodes, tuple[str, ...])
        assert_type(cluster.addresses, dict[str, str])
        with cluster.client(timeout=10) as client:
            read_and_write(client)
            many_keys(client)
            objects(client)
            collections(client)
            failures(client)
            inspect(client)
        with dkv.connect(cluster.addresses.values(), timeout=3.5) as client:
            client.put("key", "value")
        with cluster.client(write="quorum", read="quorum") as client:
            client.put("key", "value", write="all")
        node = cluster.ring.owner("key")
        assert_type(cluster.pid(node), int | None)
        cluster.pause(node)
        assert cluster.state(node) == "paused"
        cluster.resume(node)
        cluster.stop(node)
        cluster.start(node)
        cluster.kill(node)
        assert not cluster.alive(node)
        cluster.wipe(node)
        cluster.start(node)
        cluster.wait_ready(timeout=30)
        assert_type(cluster.status(), dkv.ClusterStatus)
        print(cluster.address(node), len(cluster.logs(node)), cluster.directory)
        load = bench.Workload(size=100, outstanding=8, read_share=0.5, keys=100)
        measured = bench.run(cluster.addresses.values(), load, seconds=0.2, warmup=0)
        assert_type(measured.per_second, float)
        assert_type(measured.reads.quantile_us(0.99), float | None)


def a_node(directory: Path) -> None:
    ring = dkv.Ring([dkv.Member("n1", address="127.0.0.1:1")], replication=1)
    with dkv.Node("n1", ring, data=directory / "n1", listen="127.0.0.1:0") as node:
        assert_type(node.address, str)
        assert_type(node.running, bool)
        assert_type(node.logs(), list[tuple[str, str]])
    node.stop()


def a_ring() -> None:
    ring = dkv.Ring(["n1", "n2", dkv.Member("n3", weight=2)], replication=2)
    assert_type(ring.replicas("key"), tuple[str, ...])
    assert_type(ring.owner(b"key"), str)
    assert_type(ring.position("key"), int)
    assert_type(ring.list_at(0), tuple[str, ...])
    assert_type(ring.tokens("n1"), tuple[int, ...])
    assert_type(ring.shares(), dict[str, float])
    assert_type(ring.replica_shares(), dict[str, float])
    assert_type(ring.members, tuple[dkv.Member, ...])
    print(ring.owners(["a", b"b"]).sum(), ring.replica_table(["a"]).shape, ring.intervals)
    larger = ring.with_node("n4", zone="z").with_node(dkv.Member("n5")).without_node("n1")
    assert_type(larger, dkv.Ring)
    change = ring.what_if(add="n4", remove=["n1"])
    assert_type(change, dkv.WhatIf)
    assert_type(change.per_node, Mapping[str, tuple[float, float]])
    for moved in ring.diff(change.ring)[:1]:
        assert_type(moved, dkv.RingChange)
        print(moved.share, moved.before, moved.after_nodes, ring == larger, hash(ring))


def a_simulated_world() -> None:
    world = sim.World(5, 3, seed=7, latency=(0.001, 0.002), reorder=0.0)
    assert_type(world.put("key", b"value", via="n1"), dkv.PutResult)
    assert_type(world.get("key"), bytes)
    assert_type(world.get_versioned("key", read="all"), dkv.GetResult)
    assert_type(world.delete("key", write="quorum"), dkv.PutResult)
    number = world.submit("get", "key", level="one", timeout=1)
    operation = world.wait(number)
    assert_type(operation, sim.Operation)
    world.partition({"n1"}, {"n2", "n3"}, one_way=True)
    world.heal()
    world.kill("n1")
    world.start("n1")
    world.run(seconds=1)
    assert_type(world.versions("key"), dict[str, dkv.Version | None])
    assert_type(world.history, Sequence[sim.Operation])
    for entry in world.trace:
        assert_type(entry, sim.TraceEntry)
    run = sim.campaign(1, faults=["kill"])
    assert_type(run.violation, sim.Violation | None)


def main(directory: Path) -> None:
    a_cluster(directory / "cluster")
    a_node(directory)
    a_ring()
    a_simulated_world()
    print(dkv.__version__)


if __name__ == "__main__":
    main(Path(sys.argv[1]))
