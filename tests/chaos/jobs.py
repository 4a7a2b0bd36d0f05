"""Producers and consumers of two lists, through the Redis ports of all nodes.

No job may be popped twice, and none whose push was refused. A job whose push was confirmed must be
popped, unless a pop with an unknown outcome has taken it.
"""

import itertools
import random
from collections import Counter

from chaos.workers import Workers, through

LISTS = ["jobs/0", "jobs/1"]
CONSUMERS = 4


class Queue(Workers):
    def __init__(self, ports):
        super().__init__()
        self.ports = ports
        self.numbers = itertools.count()
        self.pushed = {}  # the outcome for each job
        self.popped = []

    def working(self):
        return self.repeating([self.produce] * 2 + [self.consume] * CONSUMERS, 0.02)

    def produce(self):
        job = b"%d" % next(self.numbers)
        self.pushed[job], _ = through(
            random.choice(self.ports), lambda port: port.rpush(random.choice(LISTS), job)
        )
        self.count(f"pushes {self.pushed[job]}")

    def consume(self):
        outcome, found = through(random.choice(self.ports), lambda port: port.blpop(LISTS, 0.5))
        self.count("popped" if found else f"empty pops {outcome}")
        if found:
            self.popped.append(found[1])

    def check(self):
        """Call it when the faults are over."""
        for name in LISTS:
            outcome, left = through(self.ports[0], lambda port, name=name: port.lrange(name, 0, -1))
            assert outcome == "applied"
            self.popped += left
        times = Counter(self.popped)
        for job, n in times.items():
            if n > 1 or self.pushed[job] == "not applied":
                self.violations.append(f"job {job} ({self.pushed[job]}) was popped {n} times")
        lost = [job for job, outcome in self.pushed.items() if outcome == "applied"]
        lost = [job for job in lost if job not in times]
        self.counts["confirmed jobs that no consumer got"] = len(lost)
        if len(lost) > self.counts["empty pops unknown"]:
            self.violations.append(f"jobs are lost: {lost}")
