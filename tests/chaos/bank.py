"""Clients that move money between accounts, audit them, and watch them.

- Each of dkv's clients repeats a transfer with its id until it is confirmed, and sometimes once
  more. So the final balances are known exactly. A transfer also counts itself in a further key.
- Redis clients move money between tills with MULTI. They repeat nothing, so only the sum is known.
- Auditors read all accounts and tills in one transaction, and must always find the same sum.
- Watchers must never see a count of transfers fall, and must end at the final state of all keys.
"""

import contextlib
import functools
import random
import threading
import time
from collections import Counter

from processes import wait_until

from chaos.load import EXPECTED_ERRORS
from chaos.workers import Workers, through

ACCOUNTS = [f"account/{i}" for i in range(8)]
TILLS = [f"till/{i}" for i in range(3)]
START = 1000
SUM = START * len(ACCOUNTS + TILLS)


class Bank(Workers):
    def __init__(self, control, clients, ports):
        super().__init__()
        self.control, self.clients, self.ports = control, clients, ports
        self.tallies = [f"transfers/{number}" for number in range(len(clients))]
        self.keys = ACCOUNTS + TILLS + self.tallies
        self.moved = [Counter() for _ in clients]  # what each client has added to each key
        self.seen = [{} for _ in clients]  # by the watcher of each client
        control.put_many(dict.fromkeys(ACCOUNTS + TILLS, START) | dict.fromkeys(self.tallies, 0))

    def working(self):
        steps = [functools.partial(self.transfer, number) for number in range(len(self.clients))]
        steps += [functools.partial(self.audit, client) for client in self.clients[:2]]
        return self.repeating([*steps, self.multi], 0.02)

    def transfer(self, number):
        tally, amount = self.tallies[number], random.randint(1, 9)
        payer, payee = random.sample(ACCOUNTS, 2)
        changes = {payer: -amount, payee: amount, tally: 1}
        nth = self.moved[number][tally] + 1

        def move(tx):
            for (key, change), value in zip(changes.items(), tx.get_many(changes), strict=True):
                tx.put(key, int(value) + change)
            return int(tx.get(tally))

        left = random.choice((1, 1, 1, 2))
        while left:
            try:
                counted = self.clients[number].transaction(move, id=f"{tally}/{nth}")
            except EXPECTED_ERRORS as error:
                self.count(f"attempts {error.outcome}")
                time.sleep(0.05)
                continue
            left -= 1
            if counted != nth:
                self.violations.append(f"{tally}: transfer {nth} has counted as {counted}")
        self.moved[number].update(changes)
        self.count("transfers")

    def multi(self):
        payer, payee = random.sample(TILLS, 2)
        outcome, _ = through(
            random.choice(self.ports),
            lambda port: port.pipeline().decrby(payer, 5).incrby(payee, 5).execute(),
        )
        self.count(f"MULTIs {outcome}")

    def audit(self, client):
        with contextlib.suppress(*EXPECTED_ERRORS):
            found = client.transaction(lambda tx: tx.get_many(ACCOUNTS + TILLS))
            self.count("audits")
            if sum(map(int, found)) != SUM:
                self.violations.append(f"an audit has found {found}")

    @contextlib.contextmanager
    def watching(self):
        """Lets each client watch all keys until the end of the block."""
        watches = [client.watch(*self.keys) for client in self.clients]
        threads = [
            threading.Thread(target=self.follow, args=pair)
            for pair in zip(watches, self.seen, strict=True)
        ]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            for watch, thread in zip(watches, threads, strict=True):
                watch.close()
                thread.join()

    def follow(self, watch, seen):
        try:
            for change in watch:
                key, value = change.key, int(change.value)
                if key in self.tallies and value < seen.get(key, 0):
                    self.violations.append(f"a watch of {key} went from {seen[key]} to {value}")
                seen[key] = value
                self.count("changes seen")
        except Exception as error:
            self.violations.append(f"a watch has ended: {error!r}")

    def check(self):
        """Call it when the faults and the transfers are over."""
        values = self.control.get_many(self.keys, read="quorum", timeout=30)
        final = dict(zip(self.keys, map(int, values), strict=True))
        for key in ACCOUNTS + self.tallies:
            expected = START * (key in ACCOUNTS) + sum(moved[key] for moved in self.moved)
            if final[key] != expected:
                self.violations.append(f"{key} is {final[key]}, not {expected}")
        if sum(final[key] for key in ACCOUNTS + TILLS) != SUM:
            self.violations.append(f"the sum has changed: {final}")
        wait_until(
            lambda: all(seen == final for seen in self.seen), lambda: f"{self.seen} {final}", 60
        )
        for key in self.keys:  # an increment would fail if the key were still locked
            assert self.control.increment(key, 0) == final[key]
