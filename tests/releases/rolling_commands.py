"""The commands and transactions of rolling_client.py, for releases from 0.2.0 on.

Threads keep them in flight while nodes stop. Both clients use the same accounts and collections.
"""

import collections
import itertools
import json
import random
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from isolation import BrokenError

import dkv

ACCOUNTS = [f"account {i}" for i in range(12)]
TELLERS = 2  # threads that make transfers
RETRY_S = 60
PAUSE_S = 0.005
SCRIPT = "return redis.call('RPUSH', KEYS[1], ARGV[1])"
# For each key: the words before and after a new item, and the command that returns all items.
COLLECTIONS = {
    "hash": (["HSET", "hash"], ["value"], ["HKEYS", "hash"]),
    "set": (["SADD", "set"], [], ["SMEMBERS", "set"]),
    "zset": (["ZADD", "zset", 1.5], [], ["ZRANGE", "zset", 0, -1]),
    "list": (["RPUSH", "list"], [], ["LRANGE", "list", 0, -1]),
    "scripted": (["EVAL", SCRIPT, 1, "scripted"], [], ["LRANGE", "scripted", 0, -1]),
}


class Commands:
    """Knows what each account must have, and which items each collection must or may have."""

    def __init__(self, name: str, client: "dkv.Client") -> None:
        self.name, self.client = name, client
        self.numbers = itertools.count()
        self.transfers: list[tuple[str, str, str, int]] = []  # id, payer, payee, amount
        self.items: list[tuple[str, str, bool]] = []  # key, item, whether it was confirmed
        self.failures: list[Exception] = []
        self.threads: list[threading.Thread] = []
        self.is_paused = True

    def add_item(self) -> None:
        """One command. After an unknown outcome, the item may be there once."""
        number = next(self.numbers)
        key, item = random.choice(list(COLLECTIONS)), f"{self.name} {number}"
        before, after, _ = COLLECTIONS[key]
        try:
            self.client.command(*before, item, *after)
            self.items.append((key, item, True))
        except dkv.Error as error:
            if error.outcome != "not applied":
                self.items.append((key, item, False))

    def transfer(self) -> None:
        """One transaction, which is repeated with its id until it has an answer."""
        id, amount = f"{self.name} {next(self.numbers)}", random.randrange(1, 1000)
        payer, payee = random.sample(ACCOUNTS, 2)

        def run(tx: Any) -> None:
            tx.put(payer, int(tx.get(payer, 0)) - amount)
            tx.command("INCRBY", payee, amount)
            tx.command("RPUSH", f"journal of {payer}", id)

        deadline = time.monotonic() + RETRY_S
        while True:
            try:
                self.client.transaction(run, id=id)
                break
            except dkv.Error:
                if time.monotonic() > deadline:
                    raise
                time.sleep(PAUSE_S)
        self.transfers.append((id, payer, payee, amount))

    def repeat(self, step: Callable[[], None]) -> None:
        """The work of one thread."""
        try:
            while not self.is_paused:
                step()
                time.sleep(PAUSE_S)
        except Exception as error:  # `count` reports it
            self.failures.append(error)

    def resume(self) -> None:
        """Starts the threads."""
        self.is_paused = False
        steps = [self.add_item, *[self.transfer] * TELLERS]
        self.threads = [threading.Thread(target=self.repeat, args=[s], daemon=True) for s in steps]
        for thread in self.threads:
            thread.start()

    def pause(self) -> None:
        """Lets the threads end, and notes what they have done."""
        self.is_paused = True
        for thread in self.threads:
            thread.join()
        self.count()
        Path(f"{self.name}.commands").write_text(json.dumps([self.transfers, self.items]))

    def count(self) -> dict[str, int]:
        """What has succeeded so far."""
        if self.failures:
            raise BrokenError(f"a thread has failed: {self.failures[0]!r}")
        commands = sum(is_confirmed for *_, is_confirmed in self.items)
        return {"commands": commands, "transfers": len(self.transfers)}

    def check(self) -> list[str]:
        """The keys that do not fit what both clients have noted."""
        balances = dict.fromkeys(ACCOUNTS, 0)
        readers = {key: words for key, (*_, words) in COLLECTIONS.items()}
        readers |= {f"journal of {one}": ["LRANGE", f"journal of {one}", 0, -1] for one in ACCOUNTS}
        least, most = ({key: collections.Counter[str]() for key in readers} for _ in range(2))
        for file in Path().glob("*.commands"):
            transfers, items = json.loads(file.read_text())
            for id, payer, payee, amount in transfers:
                balances[payer] -= amount
                balances[payee] += amount
                items.append((f"journal of {payer}", id, True))
            for key, item, is_confirmed in items:
                least[key][item] += is_confirmed
                most[key][item] += 1
        values = zip(ACCOUNTS, self.client.get_many(ACCOUNTS, read="all"), strict=True)
        wrong = [key for key, value in values if int(value or 0) != balances[key]]
        for key, words in readers.items():
            found = collections.Counter(item.decode() for item in self.client.command(*words))
            if not least[key] <= found <= most[key]:
                wrong.append(key)
        return wrong
