"""Measures continuous backups against their targets. Run it with `make bench-backups`.

Three nodes on this machine hold --keys small keys, and the archive is a directory. CPU times are
those of all processes. Fails if a figure misses its target, which is printed beside it. The full
restore is known to miss its own, half the CPU time of `dkv import`: it sends an ordinary write for
each key, and the nodes' work alone costs about that much.
"""

import argparse
import contextlib
import itertools
import os
import random
import statistics
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

import archives
import backup_week
from processes import peak_mib, run_dkv, wait_until

import dkv
from dkv import backup
from dkv._bench.cpu_time import cpu_seconds

CHANGES = 1000
ROUNDS = 7
RECOVERY_S = 30
PARTS = ("list", "changes", "restore", "lag", "week")


def value():
    return os.urandom(16).hex()


def put(client, numbers):
    client.put_many({f"key:{n}": value() for n in numbers})


def fill(client, start, end):
    for first in range(start, end, 10_000):
        put(client, range(first, min(first + 10_000, end)))


def cpu_s(cluster):
    """Of the nodes, of this process, and of its children that have ended."""
    pids = [os.getpid(), *map(cluster.pid, cluster.nodes)]
    return cpu_seconds(pids) + sum(os.times()[2:4])


def queue(home, items):
    def stored():
        archives.save(client, home / "list")
        return sum(path.stat().st_size for path in home.glob("list/*/*"))

    with dkv.Cluster(3) as cluster, cluster.client(timeout=60) as client:
        for _ in range(0, items, 5000):
            client.command("RPUSH", "queue", *(os.urandom(32) for _ in range(5000)))
        before = stored()
        for _ in range(CHANGES):
            client.command("RPUSH", "queue", os.urandom(32))
            client.command("LPOP", "queue")
        yield "bytes stored for 1,000 pushes and pops", stored() - before, 2 * 32 * CHANGES


def round_ms(cluster, client, url, keys):
    """The median cost of a round that finds CHANGES changed keys."""
    stop, marks = threading.Event(), []

    def between_rounds(phase, *_):
        if phase == "saved":
            ended = cpu_s(cluster)
            put(client, random.sample(range(keys), CHANGES))
            marks.append((ended, cpu_s(cluster)))
            if len(marks) > ROUNDS:
                stop.set()

    backup.run(client, url, every=0.2, stop=stop, progress=between_rounds)
    return 1000 * statistics.median(b[0] - a[1] for a, b in itertools.pairwise(marks[:-1]))


def loading_s(*words):
    with dkv.Cluster(3) as new:
        before = cpu_s(new)
        status, text = run_dkv(new, *words, "--timeout=60", timeout=3600)
        assert status == 0, text
        return cpu_s(new) - before


def restore(cluster, client, home):
    archives.save(client, home / "keys")
    assert run_dkv(cluster, "export", home / "export", "--timeout=60", timeout=3600)[0] == 0
    imported = loading_s("import", home / "export")
    yield "CPU s of an import", imported, None
    yield "CPU s of a restore", loading_s("restore", home / "keys"), imported / 2


def write_steadily(cluster, keys, stop):
    """Tries 1,000 writes a second, and returns the confirmed rate."""
    began, sent, confirmed = time.monotonic(), 0, 0
    with cluster.client(write="quorum") as client:
        while not stop.wait(max(0, began + sent / 1000 - time.monotonic())):
            sent += 100
            with contextlib.suppress(dkv.Error):
                put(client, random.sample(range(keys), 100))
                confirmed += 100
    return confirmed / (time.monotonic() - began)


def worst_lag_s(url, after_s):
    """Watches for longer than one round."""
    time.sleep(after_s)
    return max(time.sleep(0.25) or backup.status(url).lag for _ in range(60))


def lag(cluster, url, keys):
    def has_caught_up():
        time.sleep(1)
        return any(url.glob("*/*.list")) and backup.status(url).lag < 10

    stop = threading.Event()
    with ThreadPoolExecutor(1) as thread, contextlib.ExitStack() as stack:
        rate = thread.submit(write_steadily, cluster, keys, stop)
        stack.callback(stop.set)
        with archives.process(cluster, url) as running:
            wait_until(has_caught_up, "the first copy", 3600)
            yield "s of lag", worst_lag_s(url, 0), 20
            peak = peak_mib(running.pid)
        running = stack.enter_context(archives.process(cluster, url))
        yield "s of lag, 30 s after the backup was killed", worst_lag_s(url, RECOVERY_S), 20
        for name, fault in (("hangs", cluster.pause), ("dies", cluster.kill)):
            fault("n1")
            yield f"s of lag, 30 s after a node {name}", worst_lag_s(url, RECOVERY_S), 20
            if name == "hangs":
                cluster.resume("n1")
                cluster.wait_ready()
        peak = max(peak, peak_mib(running.pid))
        yield "MB of the backup process", peak * 2**20 / 1e6, 100 + keys * 100 / 1e6
    yield "writes a second meanwhile", rate.result(), None


def figures(home, keys, parts):
    if "list" in parts:
        yield from queue(home, keys)
    if "week" in parts:
        with dkv.Cluster(3) as cluster, cluster.client(timeout=60) as client:
            fill(client, 0, backup_week.KEYS)
            for identity in (None, home / "identity"):
                yield from backup_week.figures(cluster, client, identity)
    if {"list", "week"}.issuperset(parts):
        return
    with dkv.Cluster(3) as cluster, cluster.client(timeout=60) as client:
        fill(client, 0, keys // 10)
        if "changes" in parts:
            few = round_ms(cluster, client, home / "few", keys // 10)
            yield f"CPU ms for 1,000 changes among {keys // 10:,}", few, None
        fill(client, keys // 10, keys)
        if "changes" in parts:
            many = round_ms(cluster, client, home / "keys", keys)
            yield f"CPU ms for 1,000 changes among {keys:,}", many, 2 * few
        if "restore" in parts:
            yield from restore(cluster, client, home)
        if "lag" in parts:
            yield from lag(cluster, home / "lag", keys)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=1_000_000, help="at least 10,000")
    parser.add_argument("--only", nargs="+", choices=PARTS, default=PARTS)
    options = parser.parse_args()
    if options.keys < 10 * CHANGES:
        parser.error("--keys must be at least 10,000")
    misses = 0
    with tempfile.TemporaryDirectory() as home:
        for name, figure, limit in figures(Path(home), options.keys, options.only):
            misses += (is_missed := limit is not None and figure > limit)
            target = "" if limit is None else f"  at most {limit:,.1f}" + ": MISSED" * is_missed
            print(f"{name:48}{figure:10,.1f}{target}", flush=True)
    return bool(misses)


if __name__ == "__main__":
    sys.exit(main())
