"""`make bench-features`: what eviction, client tracking and keyspace notifications cost.

    python tests/bench/features.py [--seconds 1] [--rounds 5] [--only TEXT]

Each row has two clusters of three nodes, one with the feature and one without: nodes go on
reporting writes for minutes after the last tracking client. Runs alternate between the two. A run
ends when the work that it has caused is done, and fails if the feature has had no effect.
"""

import argparse
import contextlib
import itertools
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import peers
import queues
import redis

import dkv

sys.path.append(str(Path(__file__).resolve().parents[1]))
from processes import PATIENCE_S, wait_until

DEPTH = 64  # commands in one pipeline
KEYS = 10_000
VALUE = bytes(100)
BUDGET = 1 << 20  # less than KEYS need
TTL_MS = 100


class Work:
    """Pipelines of SET through each node in turn. Subclasses add a feature."""

    def __init__(self, store: peers.Peer, stack: contextlib.ExitStack, *, is_on: bool) -> None:
        self.store, self.is_on = store, is_on
        self._stack = stack
        self._numbers = itertools.count(KEYS)
        self.admin = stack.enter_context(dkv.connect(store.addresses[0]))
        self.admin.put_many({str(i): VALUE for i in range(KEYS)})
        self.connections = [self.connect(address) for address in store.addresses]
        if is_on:
            self.turn_on()

    def connect(self, address: str, protocol: int = 3) -> redis.Connection:
        host, _, port = address.rpartition(":")
        made = redis.Connection(host, int(port), protocol=protocol, socket_timeout=PATIENCE_S)
        self._stack.callback(made.disconnect)
        return made

    def turn_on(self) -> None:
        raise NotImplementedError

    def command(self, number: int) -> tuple[Any, ...]:
        return "SET", number % KEYS, VALUE

    def await_effects(self, operations: int) -> None:
        raise NotImplementedError

    def run(self, seconds: float) -> int:
        """Returns the number of operations."""
        operations, end = 0, time.monotonic() + seconds
        while time.monotonic() < end:
            for one in self.connections:
                commands = map(self.command, itertools.islice(self._numbers, DEPTH))
                one.send_packed_command(one.pack_commands(commands))
            for one in self.connections * DEPTH:
                one.read_response()
            operations += DEPTH * len(self.connections)
        if self.is_on:
            self.await_effects(operations)
        return operations


def call(connection: redis.Connection, *command: Any) -> Any:
    connection.send_command(*command)
    return connection.read_response()


class Eviction(Work):
    """Each new key displaces an old one."""

    def turn_on(self) -> None:
        self.admin.set_cache(0, BUDGET, force=True)

    def command(self, number: int) -> tuple[Any, ...]:
        return "SET", number, VALUE

    def await_effects(self, operations: int) -> None:
        wait_until(lambda: 0 < self.admin.caches()[0].used <= BUDGET, "the cache does not shrink")


class CachedReads(Work):
    """Each key is read so seldom that every read is passed on to its replicas."""

    def turn_on(self) -> None:
        self.admin.set_cache(0, 100 * BUDGET, force=True)

    def command(self, number: int) -> tuple[Any, ...]:
        return "GET", number % KEYS

    def await_effects(self, operations: int) -> None:
        assert self.admin.caches()


class WritesWhileTracking(Work):
    """Each node has a client that tracks another key."""

    def turn_on(self) -> None:
        for address in self.store.addresses:
            tracker = self.connect(address)
            call(tracker, "CLIENT", "TRACKING", "ON")
            call(tracker, "GET", "another")

    def await_effects(self, operations: int) -> None:
        for one in self.connections:
            assert b"tracking_clients:1\r" in call(one, "INFO", "clients")


class TrackedReads(WritesWhileTracking):
    def turn_on(self) -> None:
        for one in self.connections:
            call(one, "CLIENT", "TRACKING", "ON")

    def command(self, number: int) -> tuple[Any, ...]:
        return "GET", number % KEYS


class Events(Work):
    """One subscriber gets an event for each command."""

    letters, event = "E$", "set"

    def turn_on(self) -> None:
        self._subscriber = self.connect(self.store.addresses[0], protocol=2)
        call(self._subscriber, "CONFIG", "SET", "notify-keyspace-events", self.letters)
        call(self._subscriber, "SUBSCRIBE", f"__keyevent@0__:{self.event}")

    def await_effects(self, operations: int) -> None:
        for _ in range(operations):
            self._subscriber.read_response()


class EventsOfHashes(Events):
    letters, event = "Eh", "hset"

    def command(self, number: int) -> tuple[Any, ...]:
        return "HSET", f"hash:{number % KEYS}", "field", b"%100d" % number


class Expired(Events):
    letters, event = "Ex", "expired"

    def command(self, number: int) -> tuple[Any, ...]:
        return "SET", number, VALUE, "PX", TTL_MS


ROWS: dict[str, Callable[..., Work]] = {
    "eviction: SET of a new key in a full cache": Eviction,
    "eviction: GET in a cache": CachedReads,
    "tracking: SET while each node has a tracking client": WritesWhileTracking,
    "tracking: GET of such a client": TrackedReads,
    "events: SET": Events,
    "events: HSET": EventsOfHashes,
    "`expired`: SET with PX, and its expiry": Expired,
}


def measure(kind: Callable[..., Work], seconds: float, rounds: int) -> list[float]:
    """The median CPU time of the nodes for one operation in µs, with the feature off and on."""
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        runs: dict[Work, list[float]] = {}
        for name in ("off", "on"):
            store = stack.enter_context(peers.DkvPlain(name, directory / name, 3, entries=3))
            work = kind(store, stack, is_on=name == "on")
            work.run(queues.WARMUP_S)
            runs[work] = []
        for work in [*runs] * rounds:
            figures = queues.metered(work.store, lambda work=work: work.run(seconds))
            runs[work].append(figures["servers_us"])
    return [statistics.median(times) for times in runs.values()]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seconds", type=float, default=1, help="of one run")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--only", default="", help="the rows whose title contains this text")
    options = parser.parse_args()
    print("| Feature and operation | Off | On |\n|---|---|---|")
    for title, kind in ROWS.items():
        if options.only in title:
            off, on = measure(kind, options.seconds, options.rounds)
            print(f"| {title} | {off:.1f} µs | {on:.1f} µs |", flush=True)


if __name__ == "__main__":
    main()
