"""The measurements of `make bench` that are no steady load.

Each is a function that gets an empty directory, and returns its figures by their labels.
"""

import functools
import socket
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import backups
import changes
import peers
import redis

import dkv
from dkv import bench

sys.path.append(str(Path(__file__).resolve().parents[1]))
from chaos import views
from chaos.relay import HOST, Relay

VALUE = bytes(1000)


def median_s(call, times):
    """The median duration of a call."""
    durations = []
    for _ in range(times):
        start = time.perf_counter()
        call()
        durations.append(time.perf_counter() - start)
    return statistics.median(durations)


def prefixes(directory):
    """Lists 100 keys among many others, right after these were written.

    Nodes remember a search for some seconds, so each listing has a prefix of its own.
    """
    figures, times = {}, 7
    names = [f"wanted {number}:" for number in range(4 * times)]
    wanted = {name: {f"{name}{i}".encode() for i in range(100)} for name in names}

    def list_next(listing):
        prefix = names.pop()
        assert set(listing(prefix)) == wanted[prefix]

    with (
        dkv.Cluster(3, directory=directory) as cluster,
        cluster.client() as client,
        redis.Redis(*cluster.plain_address("n1").split(":")) as port,
    ):
        client.put_many({key: VALUE for keys in wanted.values() for key in keys})
        listings = {
            "dkv's client": client.keys,
            "SCAN MATCH": lambda prefix: port.scan_iter(f"{prefix}*"),
        }
        for others in (200_000, 2_000_000):
            load = bench.Workload(size=100, keys=others, read_share=1)
            bench.run(cluster.addresses.values(), load, seconds=0.1, warmup=0)
            for name, listing in listings.items():
                took_s = median_s(functools.partial(list_next, listing), times)
                figures[f"among {others:,} others, {name}, ms"] = 1000 * took_s
    return figures


def python_program(directory):
    """One thread gets and puts one value of 1,000 bytes after the other."""
    with (
        dkv.Cluster(3, directory=directory / "dkv") as cluster,
        cluster.client() as client,
        redis.Redis(*cluster.plain_address("n1").split(":")) as port,
        peers.Redis("Redis", directory / "redis", synced=True) as server,
        redis.Redis(*server.addresses[0].split(":")) as other,
    ):

        def put_and_wait():
            other.pipeline(transaction=False).set("key", VALUE).wait(2, 0).execute()

        calls = {
            "put, dkv's client": lambda: client.put("key", VALUE),
            "put, redis-py with dkv": lambda: port.set("key", VALUE),
            "put, redis-py with Redis": put_and_wait,
            "get, dkv's client": lambda: client.get("key"),
            "get, redis-py with dkv": lambda: port.get("key"),
            "get, redis-py with Redis": lambda: other.get("key"),
        }
        rounds = [{name: median_s(call, 300) for name, call in calls.items()} for _ in range(5)]
    return {f"{name}, µs": 1e6 * statistics.median(one[name] for one in rounds) for name in calls}


def round_trip_s(delay_s):
    """The time that a byte and its answer need through a relay."""
    with (
        socket.create_server((HOST, 0)) as listener,
        Relay({("a", "b"): listener.getsockname()[1]}, delay_s) as relay,
        socket.create_connection(relay.address("a", "b").split(":")) as a,
        listener.accept()[0] as b,
    ):

        def there_and_back():
            a.sendall(b"x")
            b.sendall(b.recv(1))
            a.recv(1)

        return median_s(there_and_back, 30)


def latencies_s(directory, delay_s):
    """The median latencies of a client that is next to all nodes, which are apart."""
    with (
        dkv.Cluster(3, directory=directory) as cluster,
        views.relayed(cluster, (), delay_s) as relay,
    ):
        cluster.wait_ready()
        with views.connect(cluster, relay, None) as client:
            calls = {
                "put": lambda: client.put("key", VALUE),
                "get": lambda: client.get("key"),
                "get of a missing key": lambda: client.get("missing", None),
                "increment": lambda: client.increment("counter"),
            }
            return {name: median_s(call, 41) for name, call in calls.items()}


def distance(directory):
    """Counts latencies in round trips between the nodes."""
    figures = {}
    for ms in (1, 20):
        delay_s = ms / 2000
        trip_s = round_trip_s(delay_s)
        figures[f"{ms} ms: a round trip with the relay, ms"] = 1000 * trip_s
        for name, latency_s in latencies_s(directory / str(ms), delay_s).items():
            figures[f"{ms} ms: {name}, round trips"] = latency_s / trip_s
    return figures


def hundred_nodes(directory):
    """Writes 10,000 keys to a cluster that has just started, five times."""
    runs = [changes.new_cluster(directory / str(run)) for run in range(5)]
    return {
        "failed puts in five runs": sum(run.failed for run in runs),
        "longest put_many, s": max(run.seconds for run in runs),
    }


def join(directory):
    """Adds a node while four threads write."""
    found = changes.join_under_writes(directory)
    return {
        "duration, s": found.seconds,
        "p99 of puts before, ms": 1000 * found.p99_before,
        "p99 of puts meanwhile, ms": 1000 * found.p99_during,
    }


def hot_transfers(directory, clients=16, seconds=4):
    """Many clients move money between the same two keys."""

    def transfer(tx):
        a, b = tx.get_many(["a", "b"])
        tx.put("a", int(a) - 1)
        tx.put("b", int(b) + 1)

    def work(_):
        durations = []
        with cluster.client() as client:
            while time.monotonic() < end:
                durations.append(median_s(lambda: client.transaction(transfer), 1))
        return durations

    with dkv.Cluster(3, directory=directory) as cluster, cluster.client() as control:
        control.put_many({"a": 0, "b": 0})
        end = time.monotonic() + seconds
        with ThreadPoolExecutor(clients) as pool:
            done = list(pool.map(work, range(clients)))
        counts = [len(durations) for durations in done]
        assert int(control.get("b", read="quorum")) == sum(counts)
    return {
        "transfers per second": sum(counts) / seconds,
        "transfers of the slowest client / the fastest": min(counts) / max(counts),
        "longest transfer, ms": 1000 * max(map(max, done)),
    }


def watcher(directory):
    """Measures from the beginning of a put until another client's watch returns it."""
    with (
        dkv.Cluster(3, directory=directory) as cluster,
        cluster.client() as writer,
        cluster.client() as client,
        client.watch("key") as changes,
        ThreadPoolExecutor(1) as pool,
    ):
        next(changes)
        durations = []
        for number in range(200):
            heard = pool.submit(lambda: (next(changes).value, time.perf_counter()))
            time.sleep(0.01)
            start = time.perf_counter()
            writer.put("key", number)
            value, end = heard.result()
            assert int(value) == number
            durations.append(1000 * (end - start))
    return {"median, ms": statistics.median(durations), "longest of 200, ms": max(durations)}


ALL = {
    "listing 100 keys with a prefix": prefixes,
    "100 new nodes": hundred_nodes,
    "a fourth node joins": join,
    "a Python program": python_program,
    "distant nodes": distance,
    "16 clients transfer between two keys": hot_transfers,
    "a watcher hears of a put": watcher,
    "backups": backups.backups,
}
