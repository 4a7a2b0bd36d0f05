"""`make bench-large`: lists, streams and sets of a million items, beside those of ten items.

    python tests/bench/large.py [--seconds 2] [--rounds 3] [--items N] [--only TEXT] [--no-redis]

`make bench` includes the rows for dkv. They count only the CPU time of the servers: three nodes,
and Redis with three synced copies. Each operation in flight has a connection of its own.
cliffs.py measures large hashes and sorted sets.
"""

import argparse
import contextlib
import itertools
import random
import socket
import statistics
import tempfile
import time
from pathlib import Path

import peers

ROOT = Path(__file__).resolve().parents[2]
FEW = 10
BATCH = 1000  # commands in a pipeline
WARMUP_S = 0.3
SERIAL = itertools.count(10**9)

# `i` is the number of an item, and `n` a new number. Items have 100 bytes.
ADD = {
    "list": "RPUSH {key} {i:0100}",
    "stream": "XADD {key} * f {i:099}",
    "set": "SADD {key} {i:0100}",
}
# Operations take turns, so that a collection keeps its size.
WORK = {
    "push and pop": ("list", ["LPUSH {key} {n:0100}", "RPOP {key}"]),
    "XADD": ("stream", ["XADD {key} MAXLEN {size} * f {n:099}"]),
    "XADD, XREADGROUP and XACK": (
        "stream",
        [
            "XADD {key} MAXLEN {size} * f {n:099}",
            "XREADGROUP GROUP g c COUNT 1 STREAMS {key} >",
            "XACK {key} g {id}",
        ],
    ),
    "SADD and SREM": ("set", ["SADD {key} {own:0100}", "SREM {key} {own:0100}"]),
    "SISMEMBER": ("set", ["SISMEMBER {key} {i:0100}"]),
}
READS = ("SISMEMBER",)


class Connection:
    """Sends inline commands."""

    def __init__(self, address):
        host, _, port = address.rpartition(":")
        self.socket = socket.create_connection((host, int(port)), timeout=60)
        self.file = self.socket.makefile("rb")
        self.fields = {"id": "0-1"}

    def close(self):
        self.file.close()
        self.socket.close()

    def send(self, lines):
        self.socket.sendall("".join(f"{line}\r\n" for line in lines).encode())

    def read(self):
        line = self.file.readline().decode().rstrip()
        if line[0] == "-":
            raise RuntimeError(line)
        if line[0] == "$" and line != "$-1":
            return self.file.read(int(line[1:]) + 2)[:-2].decode()
        return [self.read() for _ in range(int(line[1:]))] if line[0] == "*" else line

    def run(self, lines):
        self.send(lines)
        return [self.read() for _ in lines]


def fill(store, kind, size):
    """Makes a collection with pipelines. Returns the CPU seconds of the servers."""
    key, began = f"k{size}", store.cpu_seconds()
    with contextlib.closing(Connection(store.addresses[0])) as connection:
        for first in range(0, size, BATCH):
            numbers = range(first, min(size, first + BATCH))
            connection.run([ADD[kind].format(key=key, i=i) for i in numbers])
        if kind == "stream":
            connection.run([f"XGROUP CREATE {key} g 0"])
    return store.cpu_since(began)[0]


def keep_busy(store, connections, work, size, seconds):
    """Returns the number of operations."""
    waits = ["WAIT 2 0"] if isinstance(store, peers.Redis) and work not in READS else []
    end, operations = time.monotonic() + seconds, 0
    while time.monotonic() < end:
        for connection in connections:
            connection.fields["own"] = next(SERIAL)
        for command in WORK[work][1]:
            for connection in connections:
                numbers = {"i": random.randrange(size), "n": next(SERIAL)}
                line = command.format(key=f"k{size}", size=size, **numbers, **connection.fields)
                connection.send([line, *waits])
            for connection in connections:
                answer, *_ = [connection.read() for _ in range(1 + len(waits))]
                if command.startswith("XREADGROUP") and answer:
                    connection.fields["id"] = answer[0][1][0][0]
            operations += len(connections)
    return operations


def cpu_us(store, work, size, outstanding, seconds):
    """One run."""
    with contextlib.ExitStack() as stack:
        connections = [
            stack.enter_context(contextlib.closing(Connection(store.addresses[0])))
            for _ in range(outstanding)
        ]
        keep_busy(store, connections, work, size, WARMUP_S * seconds)
        before = store.cpu_seconds()
        operations = keep_busy(store, connections, work, size, seconds)
        return store.cpu_since(before)[0] / operations * 1e6


def measure_kind(store, kind, chosen, items, seconds, rounds):
    """Maps the title of each row to its figures with few and with many items."""
    fill(store, kind, FEW)
    tenth = fill(store, kind, items // 10)
    rows = {f"loading a {kind}, seconds for a tenth and for all": [tenth, fill(store, kind, items)]}
    for work, outstanding in itertools.product(chosen, (1, 64)):
        runs = [
            [cpu_us(store, work, size, outstanding, seconds) for size in (FEW, items)]
            for _ in range(rounds)
        ]
        medians = [statistics.median(column) for column in zip(*runs, strict=True)]
        rows[f"{work}, {outstanding} in flight"] = medians
    return rows


def bytes_of_a_push(store, size):
    """What the log of one replica grows by for a push of 1 KB. The median leaves out merges."""
    sizes = []
    with contextlib.closing(Connection(store.addresses[0])) as connection:
        for _ in range(8):
            sizes.append(store.status()["n1"]["log_bytes"])
            for i in range(100):
                connection.run([f"LPUSH k{size} {i:01000}"])
    return statistics.median(after - before for before, after in itertools.pairwise(sizes)) / 100


def markdown(results):
    """The table for the results of `measure_all`."""
    heads = ["", "few items", "many", "ratio", "Redis, few", "many"]
    table = [heads, ["---"] * len(heads)]
    for title, (few, many) in results["dkv"].items():
        other = [f"{figure:,.1f}" for figure in results.get("Redis", {}).get(title, [])] or ["", ""]
        table.append([title, f"{few:,.1f}", f"{many:,.1f}", f"{many / few:.2f}", *other])
    return "\n".join(f"| {' | '.join(cells)} |" for cells in table)


def measure_all(only, seconds, rounds, items=1_000_000, with_redis=True):
    """Measures the chosen rows, prints their table, and returns the results."""
    results = {}
    for kind in ADD:
        chosen = [
            work for work in WORK if WORK[work][0] == kind and only in f"large {kind}: {work}"
        ]
        for name in ["dkv", "Redis"][: 1 + with_redis] if chosen else []:
            with tempfile.TemporaryDirectory(prefix="dkv-bench-", dir=ROOT / "build") as directory:
                place = Path(directory) / name
                is_dkv = name == "dkv"
                store = peers.DkvPlain(name, place, 3) if is_dkv else peers.Redis(name, place, True)
                with store:
                    rows = measure_kind(store, kind, chosen, items, seconds, rounds)
                    if is_dkv and kind == "list":
                        written = [bytes_of_a_push(store, size) for size in (FEW, items)]
                        rows["bytes in a log for a push of 1 KB"] = written
                results.setdefault(name, {}).update(rows)
    if results:
        print(f"\n{FEW} and {items:,} items; CPU µs of the servers\n\n{markdown(results)}")
    return results


def main():
    """Measures the build of this tree."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seconds", type=float, default=2.0, help="length of each run")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--items", type=int, default=1_000_000)
    parser.add_argument("--only", default="", help="only rows with this text")
    parser.add_argument("--no-redis", action="store_true")
    given = parser.parse_args()
    measure_all(given.only, given.seconds, given.rounds, given.items, not given.no_redis)


if __name__ == "__main__":
    main()
