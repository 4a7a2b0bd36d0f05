"""Measures what clients notice of a new large cluster, and of a node that joins.

    python tests/bench/changes.py [new] [join]

All settings are the defaults. `moves.py` measures more kinds of changes, and takes much longer.
"""

import multiprocessing
import random
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from multiprocessing.connection import Connection
from pathlib import Path
from typing import NamedTuple

import dkv

NEW_NODES, NEW_KEYS = 100, 10_000
JOIN_KEYS = 100_000
VALUE = b"x" * 1000
THREADS = 4
WARM_S = 1.0
BASELINE_S = 3.0


class NewCluster(NamedTuple):
    failed: int  # puts
    seconds: float  # of `put_many`, without the start of the nodes


class Join(NamedTuple):
    seconds: float
    p99_before: float  # of the puts, in seconds
    p99_during: float


def new_cluster(directory: Path) -> NewCluster:
    """Starts 100 nodes in the empty `directory`, and at once writes 10,000 keys."""
    values = {f"key{i}": b"%d" % i * 20 for i in range(NEW_KEYS)}
    with dkv.Cluster(NEW_NODES, directory=directory) as cluster, cluster.client() as client:
        began = time.monotonic()
        results = client.put_many(values, errors="return")
        seconds = time.monotonic() - began
    return NewCluster(sum(isinstance(one, dkv.Error) for one in results), seconds)


def _write(addresses: list[str], parent: Connection) -> None:
    """Writes until the parent sends something, then sends the start and duration of each put."""
    is_over = False

    def run(number: int) -> list[tuple[float, float]]:
        chosen, puts = random.Random(number), []
        while not is_over:
            key = f"key{chosen.randrange(JOIN_KEYS)}"
            began = time.monotonic()
            client.put(key, VALUE)
            puts.append((began, time.monotonic() - began))
        return puts

    with dkv.connect(addresses) as client, ThreadPoolExecutor(THREADS) as pool:
        threads = [pool.submit(run, number) for number in range(THREADS)]
        try:
            parent.send("writing")
            parent.recv()
        finally:
            is_over = True
        parent.send([put for thread in threads for put in thread.result()])


def _p99(puts: list[tuple[float, float]], since: float, until: float) -> float:
    durations = sorted(took for began, took in puts if since <= began < until)
    return durations[len(durations) * 99 // 100]


def join_under_writes(directory: Path) -> Join:
    """Adds a fourth node to three with 100,000 keys of 1 KB, while four threads write.

    The threads have a process of their own, so that they do not wait for this one's interpreter.
    If a put fails, that process prints the error, and this function raises `EOFError`.
    """
    with dkv.Cluster(3, directory=directory) as cluster:
        with cluster.client() as client:
            client.put_many({f"key{i}": VALUE for i in range(JOIN_KEYS)})
        context = multiprocessing.get_context("spawn")
        writer, parent = context.Pipe()
        process = context.Process(target=_write, args=(list(cluster.addresses.values()), parent))
        process.start()
        parent.close()
        try:
            writer.recv()
            time.sleep(WARM_S + BASELINE_S)
            began = time.monotonic()
            cluster.add()
            ended = time.monotonic()
            writer.send("stop")
            puts = writer.recv()
        finally:
            process.kill()
            process.join()
    return Join(ended - began, _p99(puts, began - BASELINE_S, began), _p99(puts, began, ended))


def main() -> None:
    for name in sys.argv[1:] or ("new", "join"):
        with tempfile.TemporaryDirectory(prefix="dkv-") as directory:
            print({"new": new_cluster, "join": join_under_writes}[name](Path(directory)))


if __name__ == "__main__":
    main()
