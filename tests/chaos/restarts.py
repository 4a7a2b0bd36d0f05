"""Planned restarts under load, which no client may notice.

Threads use dkv's client and redis-py, both with their default settings. Each one writes and reads
keys of its own, so it knows the right answer to each read. All of them increment one counter.
"""

import contextlib
import random
import threading
import time
from collections import Counter
from dataclasses import dataclass, field

import redis
from processes import wait_until

import dkv

COUNTER = "counter"
FIRST = b"0"


@dataclass
class Report:
    requests: Counter = field(default_factory=Counter)
    """By kind of client and operation."""

    longest_s: Counter = field(default_factory=Counter)
    """Likewise."""

    faults: list = field(default_factory=list)
    """Failed requests and wrong answers."""


class Worker(threading.Thread):
    """`put`, `get` and `increment` are functions of its client."""

    def __init__(self, kind, keys, stop, put, get, increment):
        super().__init__()
        self.kind, self.keys, self.stop = kind, keys, stop
        self.calls = {"put": put, "get": get, "increment": increment}
        self.passes = 0
        self.written = {}
        self.report = Report()

    def call(self, name, *arguments):
        began = time.monotonic()
        result = self.calls[name](*arguments)
        row = self.kind, name
        self.report.requests[row] += 1
        self.report.longest_s[row] = max(self.report.longest_s[row], time.monotonic() - began)
        return result

    def run(self):
        chosen = random.Random(self.keys[0])
        while not self.stop.is_set():
            self.passes += 1
            key, value = chosen.choice(self.keys), str(self.passes).encode()
            try:
                self.check(key)
                self.call("put", key, value)
                self.written[key] = value
                self.check(key)
                self.call("increment", COUNTER)
            except (dkv.Error, redis.RedisError) as error:
                self.report.faults.append(f"{self.kind}: {error!r}")

    def check(self, key):
        found, expected = self.call("get", key), self.written.get(key, FIRST)
        if found != expected:
            self.report.faults.append(f"{self.kind}: {key} is {found}, not {expected}")


def start_workers(cluster, keys, stop, stack):
    """A worker of each kind for each node. A Redis client knows only this node."""
    workers, parts = [], 2 * len(cluster.nodes)
    for i, node in enumerate(cluster.nodes):
        host, port = cluster.plain_address(node).split(":")
        own = stack.enter_context(cluster.client())
        other = stack.enter_context(redis.Redis(host, int(port)))
        workers += [
            Worker("dkv", keys[2 * i :: parts], stop, own.put, own.get, own.increment),
            Worker("redis-py", keys[2 * i + 1 :: parts], stop, other.set, other.get, other.incr),
        ]
    for worker in workers:
        worker.start()
        stack.callback(worker.join)
    stack.callback(stop.set)
    return workers


def await_progress(workers, passes):
    """So that requests are in flight when the next node stops, instead of waiting for the last."""
    aims = [(worker, worker.passes + passes) for worker in workers]
    wait_until(lambda: all(worker.passes >= aim for worker, aim in aims), "all clients go on")


def run(cluster, n_keys, restarts, passes):
    """Calls each function of `restarts`, and checks all keys afterwards. Returns a `Report`.

    Before each call and after the last one, every worker makes `passes` passes of four requests.
    """
    keys = [f"key{i}" for i in range(n_keys)]
    with cluster.client(timeout=60) as client:
        client.put_many(dict.fromkeys(keys, FIRST))
        with contextlib.ExitStack() as stack:
            workers = start_workers(cluster, keys, threading.Event(), stack)
            for restart in restarts:
                await_progress(workers, passes)
                restart()
            await_progress(workers, passes)
        total, expected = Report(), dict.fromkeys(keys, FIRST)
        for worker in workers:
            total.requests += worker.report.requests
            total.longest_s |= worker.report.longest_s
            total.faults += worker.report.faults
            expected |= worker.written
        increments = sum(n for (_, name), n in total.requests.items() if name == "increment")
        expected[COUNTER] = str(increments).encode()
        found = client.get_many(list(expected), read="quorum")
    total.faults += [
        f"in the end, {key} is {value}, not {expected[key]}"
        for key, value in zip(expected, found, strict=True)
        if value != expected[key]
    ]
    return total
