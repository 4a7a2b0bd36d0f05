"""A client for rolling.py: runs in one of the two builds, and takes orders on its standard input.

python rolling_client.py NAME OPTIONS      OPTIONS: the arguments of dkv.connect, as JSON
"""

import json
import random
import select
import sys
import time
from pathlib import Path
from typing import Any

from isolation import PATIENCE_S, BrokenError, wait_until_met
from rolling_commands import Commands

import dkv

RETRY_S = 20


class Load:
    """Writes keys of its own, and knows which values each of them may have."""

    def __init__(self, name: str, options: dict[str, Any]) -> None:
        self.name, self.seeds, self.options = name, options.pop("seeds"), options
        self.commands: Commands | None = None
        self.stores: dict[str, Any] = {}
        self.random = random.Random(name)
        self.possible: dict[str, list[str | None]] = {}
        self.settled: list[str] = []  # keys without a write whose outcome is unknown
        self.counts = {"confirmed": 0, "not applied": 0, "unknown": 0}

    def connect(self) -> None:
        """Connects, and notes which data directory each node has."""
        deadline = time.monotonic() + RETRY_S
        while True:
            try:
                self.client = dkv.connect(self.seeds, **self.options)
                break
            except dkv.UnavailableError:  # on a busy machine, the first login can take too long
                if time.monotonic() > deadline:
                    raise
        wait_until_met(self.client)
        self.stores = {node: one.store_id for node, one in self.status().items()}

    def status(self) -> Any:
        """The status of each node, also of a slow one."""
        return self.client.status(timeout=PATIENCE_S)

    def add_commands(self) -> None:
        """From now on, threads run commands and transactions next to the writes."""
        self.commands = Commands(self.name, dkv.connect(self.seeds, database=1, **self.options))

    def write(self) -> None:
        """One write of some kind, to a new key or to an earlier one."""
        kind = self.random.choice(["put", "put", "put", "delete", "expiring", "conditional"])
        number = sum(self.counts.values())
        if self.settled and kind != "conditional" and self.random.random() < 0.5:
            key = self.settled.pop(self.random.randrange(len(self.settled)))
        else:
            key = f"{self.name} {number}"
        before = self.possible.get(key, [None])
        value = None if kind == "delete" else f"{number} " * (20_000 if number % 500 == 7 else 3)
        options = {"expiring": {"ttl": 86400}, "conditional": {"if_absent": True}}.get(kind, {})
        outcome = "confirmed"
        try:
            if value is None:
                self.client.delete(key, write="quorum")
            else:
                self.client.put(key, value, write="quorum", **options)
        except dkv.Error as error:
            outcome = "not applied" if error.outcome == "not applied" else "unknown"
        self.counts[outcome] += 1
        possible = {"confirmed": [value], "not applied": before, "unknown": [*before, value]}
        self.possible[key] = possible[outcome]
        if outcome != "unknown":
            self.settled.append(key)

    def count(self) -> dict[str, int]:
        """How its writes have ended so far, and how many commands and transfers have succeeded."""
        return self.counts | (self.commands.count() if self.commands else {})

    def pause(self) -> None:
        """Notes what its keys must be. There are no writes before `resume`."""
        Path(f"{self.name}.json").write_text(json.dumps(self.possible))
        if self.commands:
            self.commands.pause()

    def resume(self) -> None:
        """Goes on with writes."""
        if self.commands:
            self.commands.resume()

    def check(self) -> list[str]:
        """The keys of both clients that have a wrong value. Also writes to all replicas."""
        possible = {}
        for file in Path().glob("*.json"):
            possible |= json.loads(file.read_text())
        deadline = time.monotonic() + RETRY_S
        while True:
            try:
                self.client.put("to all replicas", self.name, write="all")
                values = self.client.get_many(list(possible), read="all")
                wrong = self.commands.check() if self.commands else []
                break
            except dkv.Error:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.2)
        pairs = zip(possible, values, strict=True)
        return wrong + [key for key, one in pairs if (one and one.decode()) not in possible[key]]

    def verify(self) -> None:
        """All replicas must become identical. Repairs must not hide that a node lost its data."""
        if not self.client.verify(timeout=PATIENCE_S).converged:
            raise BrokenError("the replicas differ")
        for node, status in self.status().items():
            if not status or status.damaged_records or status.store_id != self.stores[node]:
                raise BrokenError(f"{node} does not answer, has found damage, or has a new store")

    def change(self) -> None:
        """Lets the nodes agree on another cluster map."""
        first = self.client.ring.members[0]
        self.client.plan(weights={first.id: first.weight % 2 + 1}).apply()

    def highest_level(self) -> int:
        """The highest feature level that all nodes support."""
        return min(one.get("highest_feature_level", 1) for one in self.status().values())

    def levels(self) -> list[int]:
        """The feature level of each node."""
        return [one.get("feature_level", 1) for one in self.status().values() if one]


def serve(name: str, options: dict[str, Any]) -> None:
    """Writes, and carries out orders in between, until the standard input ends."""
    load, is_paused = Load(name, options), True
    while True:
        if not select.select([sys.stdin], [], [], None if is_paused else 0.002)[0]:
            load.write()
            continue
        order = sys.stdin.readline().strip()
        if not order:
            return
        is_paused = {"pause": True, "resume": False}.get(order, is_paused)
        try:
            answer = {"result": getattr(load, order)()}
        except (BrokenError, dkv.Error) as error:
            answer = {"error": f"{type(error).__name__}: {error}"}
        print(json.dumps(answer), flush=True)


if __name__ == "__main__":
    serve(sys.argv[1], json.loads(sys.argv[2]))
