"""Measures changes of a running cluster: how long they take, and what other requests notice.

    python tests/bench/moves.py [--keys 100000] [--rate 800] [--rounds 3] [--repair BYTES]

Three copies of each key, with values of 1,000 bytes. Nodes join, leave, and replace a node that was
killed and has lost its disk:

1. without other requests
2. with a constant rate of puts and gets, and without a limit for the speed of the change
3. with the same requests, and the speed that adapts to them, or the one of --repair

The script prints the times, and how many records were moved: the minimum is what the node that
joins or leaves holds. For (3) it also prints the 99th percentile of the latency with and without
the change. On a shared machine this percentile varies tenfold within a minute. So a second cluster
with as many nodes and the same requests does not change, and the two take turns: while one runs for
half a second, the processes of the other one are stopped.
"""

import argparse
import bisect
import contextlib
import itertools
import os
import random
import signal
import statistics
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import dkv

THREADS = 8
VALUE = b"x" * 1000
WARM_S = 3.0
TURN_S = 0.5
EDGE_S = 0.05  # requests so close to the start or the end of a turn do not count
DECLARED_S = 0.5  # from the kill until all nodes know that the dead one is lost
FULL_SPEED = {"repair": 1 << 30}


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


def load(addresses, keys, rate):
    """Sends requests at a constant rate until the input ends, then prints a line for each."""
    rows = []
    stop = threading.Event()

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
            if ended - due > TURN_S / 2:  # the process was stopped
                due += (ended - due) // (THREADS / rate) * (THREADS / rate)

    with dkv.connect(addresses) as client:
        threads = [threading.Thread(target=run, args=(client, i)) for i in range(THREADS)]
        for thread in threads:
            thread.start()
        sys.stdin.read()
        stop.set()
        for thread in threads:
            thread.join()
    for began, took, writes, error in rows:
        print(f"{began}\t{took}\t{int(writes)}\t{error}")


class Load:
    """A process that sends requests to a cluster."""

    def __init__(self, cluster, keys, rate):
        self.cluster = cluster
        command = [sys.executable, __file__, "--load", ",".join(cluster.addresses.values())]
        command += ["--keys", str(keys), "--rate", str(rate)]
        self.process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )

    def send_signal(self, number):
        """Sends a signal to this process and to the nodes, also to one that is joining."""
        self.process.send_signal(number)
        for node in ("n1", "n2", "n3", "n4"):
            with contextlib.suppress(dkv.Error, ProcessLookupError):
                if pid := self.cluster.pid(node):
                    os.kill(pid, number)

    def end(self):
        """Stops the requests; returns for each one its start, duration, kind and error."""
        lines = self.process.communicate()[0].splitlines()
        rows = [line.split("\t") for line in lines]
        return [(float(row[0]), float(row[1]), row[2] == "1", row[3]) for row in rows]


def p99(rows, writes, turns):
    """The 99th percentile of the latencies of puts or gets in these turns, in ms."""
    starts = [since for since, _ in turns]
    found = []
    for began, took, is_put, _ in rows:
        since, until = turns[bisect.bisect(starts, began) - 1]
        if is_put == writes and since + EDGE_S <= began < until - EDGE_S:
            found.append(took)
    return 1000 * sorted(found)[len(found) * 99 // 100]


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
    for start, _, writes, error in rows:
        is_excused = kind == "replacement" and writes and start < began + DECLARED_S
        assert not error or is_excused, f"{error}, {start - began:.2f} s after the change began"


@contextlib.contextmanager
def filled(nodes, keys, limits):
    """Yields a cluster that holds the keys, and its client."""
    with dkv.Cluster(nodes, 3, limits=limits) as cluster, cluster.client() as client:
        items = ((f"key{i}", VALUE) for i in range(keys))
        while batch := dict(itertools.islice(items, 5000)):
            client.put_many(batch)
        time.sleep(3)
        yield cluster, client


def take_turns(changing, quiet, kind):
    """Performs the change; returns the turns of both loads, each as its start and end."""
    turns = {changing: [], quiet: []}
    with ThreadPoolExecutor(1) as pool:
        done = pool.submit(change, changing.cluster, kind)
        try:
            while not done.done():
                for runs, waits in ((changing, quiet), (quiet, changing)):
                    waits.send_signal(signal.SIGSTOP)
                    runs.send_signal(signal.SIGCONT)
                    since = time.monotonic()
                    time.sleep(TURN_S if turns[changing] else 2 * DECLARED_S)
                    turns[runs].append((since, time.monotonic()))
        finally:
            changing.send_signal(signal.SIGCONT)
            quiet.send_signal(signal.SIGCONT)
        done.result()
    return turns[changing], turns[quiet]


def compare(requests, kind, keys, rate, limits):
    """Returns the seconds of the change, and for gets and puts the p99 without and with it."""
    with filled(3 if kind == "replacement" else 4, keys, limits) as (cluster, _):
        others = Load(cluster, keys, rate)
        time.sleep(WARM_S)
        turns, other_turns = take_turns(requests, others, kind)
        usual = others.end()
    rows = requests.end()
    check_failures(rows, kind, turns[0][0])
    times = [(p99(usual, put, other_turns), p99(rows, put, turns)) for put in (False, True)]
    return sum(until - since for since, until in turns), times


def measure(kind, keys, rate, limits):
    """Returns seconds, moved records / minimum, and at a limited speed the percentiles."""
    with filled(4 if kind == "removal" else 3, keys, limits) as (cluster, client):
        before = client.status()
        if not rate:
            return change(cluster, kind), excess(before, client), []
        requests = Load(cluster, keys, rate)
        if limits == FULL_SPEED:
            time.sleep(WARM_S)
            began = time.monotonic()
            took, times = change(cluster, kind), []
            check_failures(requests.end(), kind, began)
        else:
            took, times = compare(requests, kind, keys, rate, limits)
        return took, excess(before, client), times


def describe(found):
    """The results of some rounds in words."""
    text = ", ".join(f"{took:.2f}" for took, _, _ in found) + " s"
    text += f"; moved {max(moved for _, moved, _ in found):.2f} × the minimum"
    for i, name in enumerate(("gets", "puts") if found[0][2] else ()):
        pairs = [times[i] for _, _, times in found]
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
    parser.add_argument("--repair", type=int, help="another limit for (3), in bytes per second")
    parser.add_argument("--only", default="", help="only lines that contain this text")
    arguments = parser.parse_args()
    if arguments.load:
        load(arguments.load, arguments.keys, arguments.rate)
        return
    slow = {"repair": arguments.repair} if arguments.repair else None
    ways = {
        "idle": (0, None),
        "with requests, full speed": (arguments.rate, FULL_SPEED),
        "with requests, limited speed": (arguments.rate, slow),
    }
    for way, (rate, limits) in ways.items():
        for kind in ("join", "removal", "replacement"):
            if arguments.only not in f"{kind}, {way}":
                continue
            found = [measure(kind, arguments.keys, rate, limits) for _ in range(arguments.rounds)]
            print(f"{kind}, {way}: {describe(found)}", flush=True)


if __name__ == "__main__":
    main()
