"""Counts the puts whose outcome is unknown after `kill -9` of a node.

    python tests/bench/kills.py [--kills 20] [--clients 1] [--size 100]

Three nodes with three copies. Each client calls `put_many` at level quorum without a pause. One
node after the other is killed and started again. Every put has a value of its own. So quorum reads
show afterwards how many unknown puts have reached a living replica, and that no applied put is
lost.

A client cannot repeat its first writes, nor those that are a second old. So each kill waits for the
first answers, and its unknown puts do not count if the machine stalls around it.
"""

import argparse
import contextlib
import itertools
import random
import threading
import time
from dataclasses import dataclass, field

import dkv

PUTS = 4000
KEYS = 20_000
STALL_S = 0.4


@dataclass
class Load:
    """What the clients of one measurement have seen."""

    size: int
    puts: int = 0
    failed: int = 0
    unknown: list[tuple[str, bytes]] = field(default_factory=list)
    applied: dict[str, bytes] = field(default_factory=dict)
    slowest_s: float = 0.0
    stalled_s: float = 0.0  # by how much the sleeps before and after the kill were too long
    answered: threading.Semaphore = field(default_factory=lambda: threading.Semaphore(0))
    stop: threading.Event = field(default_factory=threading.Event)

    def run(self, client, number):
        """Puts values until `stop` is set."""
        chosen = random.Random(number)
        for turn in itertools.count():
            if self.stop.is_set():
                return
            keys = [f"{number}:{i}" for i in chosen.sample(range(KEYS), PUTS)]
            values = [f"{number} {turn} {key}".encode().ljust(self.size) for key in keys]
            items = dict(zip(keys, values, strict=True))
            began = time.monotonic()
            results = client.put_many(items, write="quorum", errors="return")
            self.slowest_s = max(self.slowest_s, time.monotonic() - began)
            if turn == 0:
                self.answered.release()
            for (key, value), result in zip(items.items(), results, strict=True):
                self.puts += 1
                if not isinstance(result, dkv.Error):
                    self.applied[key] = value
                    continue
                self.failed += 1
                if result.outcome == "unknown":
                    self.unknown.append((key, value))
                    self.applied.pop(key, None)


def kill(cluster, node, size, clients=1):
    """Kills `node` under load. Returns the load, and how many unknown puts can be read."""
    load = Load(size)
    with contextlib.ExitStack() as stack:
        own = [stack.enter_context(cluster.client()) for _ in range(clients)]
        threads = [threading.Thread(target=load.run, args=[c, i]) for i, c in enumerate(own)]
        for thread in threads:
            thread.start()
        for _ in threads:
            load.answered.acquire(timeout=60)
        # A node that doubts its time lends no versions, and the client asks again after a second.
        began, before_s, after_s = time.monotonic(), random.uniform(1.3, 1.6), 0.3
        time.sleep(before_s)
        cluster.kill(node)
        time.sleep(after_s)
        load.stalled_s = time.monotonic() - began - before_s - after_s
        load.stop.set()
        for thread in threads:
            thread.join()
        found = own[0].get_many([key for key, _ in load.unknown], read="quorum")
        kept = own[0].get_many(list(load.applied), read="quorum")
    assert kept == list(load.applied.values()), "an applied put is lost"
    readable = sum(a == value for a, (_, value) in zip(found, load.unknown, strict=True))
    return load, readable


def measure(kills, size=100, clients=1, report=lambda *row: None):
    """Returns the number of unknown puts after each of `kills` kills."""
    unknown = []
    with dkv.Cluster(3, 3) as cluster:
        while len(unknown) < kills:
            node = cluster.nodes[len(unknown) % 3]
            load, readable = kill(cluster, node, size, clients)
            if load.stalled_s < STALL_S:
                unknown.append(len(load.unknown))
                report(node, load, readable)
            cluster.start(node)
            cluster.wait_ready()
    return unknown


def main():
    """Measures, and prints a line for each kill."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--kills", type=int, default=20)
    parser.add_argument("--clients", type=int, default=1)
    parser.add_argument("--size", type=int, default=100, help="bytes of a value")
    arguments = parser.parse_args()

    def report(node, load, readable):
        print(
            f"{node} killed: {load.puts:6} puts, {load.failed} failed, {len(load.unknown)} unknown "
            f"({readable} of them readable), slowest batch {load.slowest_s:.2f} s",
            flush=True,
        )

    unknown = measure(arguments.kills, arguments.size, arguments.clients, report)
    print(f"unknown per kill: {sum(unknown) / len(unknown):.1f} on average, {max(unknown)} at most")


if __name__ == "__main__":
    main()
