"""Measures changes of a running cluster: how long they take, and what other requests notice.

    python tests/bench/moves.py [--keys 100000] [--rate 800] [--rounds 3]

Three copies of each key, with values of 1,000 bytes. Nodes join, leave, and replace a node that was
killed and has lost its disk:

1. without other requests
2. with a constant rate of puts and gets, and without a limit for the speed of the change
3. with the same requests, and the default limit

The script prints the times, and how many records were moved: the minimum is what the node that
joins or leaves holds. For (2) and (3) it also prints the 99th percentile of the latency without a
change and during it. A node more on the same machine costs time by itself, so a join is compared
with the time after it, everything else with the time before. A virtual machine may lose its
processors to other machines, which changes the percentile far more than dkv does. So only requests
count that began while this did not happen; the script prints their part.
"""

import argparse
import bisect
import itertools
import random
import statistics
import subprocess
import sys
import threading
import time
from pathlib import Path
from typing import NamedTuple

import dkv

THREADS = 8
VALUE = b"x" * 1000
QUIET_S = 12.0
DECLARED_S = 0.5  # from the kill until all nodes know that the dead one is lost
SLICE_S = 0.25  # how often the stolen time is read
FULL_SPEED = 1 << 30


def request(client, keys, chosen):
    """Performs a random put or get; returns its kind and its error."""
    key = f"key{chosen.randrange(keys)}"
    writes = chosen.random() < 0.5
    try:
        if writes:
            client.put(key, VALUE)
        else:
            client.get(key)
    except dkv.Error as error:
        return writes, type(error).__name__
    return writes, ""


def stolen():
    """The time for which this virtual machine has waited for a processor, in ticks."""
    return int(Path("/proc/stat").read_text().split()[8])


def load(addresses, keys, rate):
    """Sends requests at a constant rate until the input ends, then prints a line for each."""
    rows, slices = [], [(time.monotonic(), stolen())]
    stop = threading.Event()

    def watch():
        while not stop.wait(SLICE_S):
            slices.append((time.monotonic(), stolen()))

    def run(client, number):
        chosen = random.Random(number)
        due = time.monotonic() + number / rate
        while not stop.wait(max(0.0, due - time.monotonic())):
            began = time.monotonic()
            writes, error = request(client, keys, chosen)
            ended = time.monotonic()
            rows.append((began, ended - began, writes, error))
            # The schedule ignores `ended`, or one stall would align all threads for ever.
            due += THREADS / rate

    with dkv.connect(addresses) as client:
        threads = [threading.Thread(target=run, args=(client, i)) for i in range(THREADS)]
        threads.append(threading.Thread(target=watch))
        for thread in threads:
            thread.start()
        sys.stdin.read()
        stop.set()
        for thread in threads:
            thread.join()
    for began, took, writes, error in rows:
        i = bisect.bisect(slices, (began,))
        is_calm = i < len(slices) and slices[i][1] - slices[i - 1][1] <= 1
        print(f"{began}\t{took}\t{int(writes)}\t{int(is_calm)}\t{error}")


class Request(NamedTuple):
    """A request of the load."""

    began: float
    took: float
    writes: bool
    is_calm: bool
    error: str


class Load:
    """A process that sends requests to a cluster."""

    def __init__(self, cluster, keys, rate):
        command = [sys.executable, __file__, "--load", ",".join(cluster.addresses.values())]
        command += ["--keys", str(keys), "--rate", str(rate)]
        self.process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )

    def end(self):
        """Stops the requests; returns them."""
        lines = self.process.communicate()[0].splitlines()
        rows = [line.split("\t") for line in lines]
        return [Request(float(r[0]), float(r[1]), r[2] == "1", r[3] == "1", r[4]) for r in rows]


def p99(rows, writes, since, until):
    """The 99th percentile of the latencies of puts or gets that began in this time, in ms."""
    rows = [row for row in rows if row.writes == writes and since <= row.began < until]
    found = sorted(row.took for row in [row for row in rows if row.is_calm] or rows)
    return 1000 * found[len(found) * 99 // 100]


def change(cluster, kind):
    """Performs the change; returns the seconds that it takes."""
    if kind == "replacement":
        cluster.kill("n2")
        cluster.wipe("n2")
    began = time.monotonic()
    if kind == "join":
        cluster.add()
    elif kind == "removal":
        cluster.remove("n4")
    else:
        cluster.replace("n2")
    return time.monotonic() - began


def excess(before, client):
    """The records that nodes have transferred since the status `before`, divided by those of n4."""
    after = client.status()
    old, new = (
        sum(one.heal_fetched + one.heal_sent for one in x.values()) for x in (before, after)
    )
    return (new - old) / (before.get("n4") or after["n4"]).records


def check_failures(rows, kind, began):
    """Only a dead node fails requests: puts, until the change has begun and declared it lost."""
    for start, _, writes, _, error in rows:
        is_excused = kind == "replacement" and writes and start < began + DECLARED_S
        assert not error or is_excused, f"{error}, {start - began:.2f} s after the change began"


def measure(kind, keys, rate, limits):
    """Returns seconds, moved records / minimum, the part of the requests that count, and for gets
    and puts the p99 without and with the change."""
    nodes = 4 if kind == "removal" else 3
    with dkv.Cluster(nodes, 3, limits=limits) as cluster, cluster.client() as client:
        items = ((f"key{i}", VALUE) for i in range(keys))
        while batch := dict(itertools.islice(items, 5000)):
            client.put_many(batch)
        time.sleep(3)
        before = client.status()
        if not rate:
            return change(cluster, kind), excess(before, client), 1.0, []
        requests = Load(cluster, keys, rate)
        time.sleep(2 + QUIET_S)
        began = time.monotonic()
        took = change(cluster, kind)
        ended = time.monotonic()
        time.sleep(1 + QUIET_S * (kind == "join"))
        rows = requests.end()
        moved = excess(before, client)
    check_failures(rows, kind, began)
    start = ended + 1 if kind == "join" else began - QUIET_S
    times = [
        (p99(rows, writes, start, start + QUIET_S), p99(rows, writes, began, ended))
        for writes in (False, True)
    ]
    return took, moved, statistics.mean(row.is_calm for row in rows), times


def describe(found):
    """The results of some rounds in words."""
    text = ", ".join(f"{took:.2f}" for took, *_ in found) + " s"
    text += f"; moved {max(moved for _, moved, *_ in found):.2f} × the minimum"
    if not found[0][3]:
        return text
    text += f"; {statistics.mean(calm for _, _, calm, _ in found):.0%} of the requests count"
    for i, name in enumerate(("gets", "puts")):
        pairs = [times[i] for *_, times in found]
        ratio = statistics.median(during / usual for usual, during in pairs)
        rounds = ", ".join(f"{usual:.1f} → {during:.1f}" for usual, during in pairs)
        text += f"; p99 of {name} × {ratio:.2f} ({rounds} ms)"
    return text


def main():
    """Measures, and prints a line for each kind of change."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--load", help=argparse.SUPPRESS)
    parser.add_argument("--keys", type=int, default=100_000)
    parser.add_argument("--rate", type=float, default=800, help="requests per second")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", default="", help="only lines that contain this text")
    arguments = parser.parse_args()
    if arguments.load:
        load(arguments.load, arguments.keys, arguments.rate)
        return
    ways = {
        "idle": (0, None),
        "with requests, full speed": (arguments.rate, {"repair": FULL_SPEED}),
        "with requests, default speed": (arguments.rate, None),
    }
    for way, (rate, limits) in ways.items():
        for kind in ("join", "removal", "replacement"):
            if arguments.only not in f"{kind}, {way}":
                continue
            found = [measure(kind, arguments.keys, rate, limits) for _ in range(arguments.rounds)]
            print(f"{kind}, {way}: {describe(found)}", flush=True)


if __name__ == "__main__":
    main()
