"""`make bench-io-threads`: what I/O threads do for the node that all Redis clients use.

    python tests/bench/io_threads.py --tls
    python tests/bench/io_threads.py --slow-motion --only GET SET

384 connections send the commands of `make bench-scale` to one of three nodes, and wait for each
reply. Clusters with and without I/O threads take turns. The summary has the medians of the runs.

By default, clocks and disks are real, and the node has eight I/O threads. Few cores cannot run them
at once, so this measures CPU time per operation: that of the I/O threads, and the `rest`, which
limits the node. The summary compares the rest, and the sum, with a node without I/O threads.

--slow-motion measures operations per second instead, with four I/O threads. It works as scale.py
describes, but each I/O thread has a simulated core of its own. Waking such a core takes 20 µs, and
so does waking the node when the last of them has finished. Real cores would also compete for locks
and cache lines. If the machine is busy, late threads make the gain look smaller: use --slower then.

The exit status is 1 if an operation has failed, or if a figure misses its target by more than 15 %.
The targets for CPU time apply with --tls.
"""

import argparse
import contextlib
import os
import resource
import statistics
import sys
import tempfile
from collections import Counter, defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple
from unittest import mock

import scale
from scale_rows import ROWS, Load
from scale_stores import DkvCluster
from slow_motion import SlowMotion

REST_MAX = {"GET": 0.3, "SET": 0.4, "INCR": 0.65}  # of the CPU time without I/O threads ...
SUM_MAX = 1.15  # ... like this one, for the same rows
GAIN_MIN = {"GET": 2, "SET": 2}
TOLERANCE = 0.15  # for the rest and the gain
LEASES_S = 1


class Run(NamedTuple):
    """In slow motion only `rate` is measured, and otherwise only the CPU times."""

    errors: int
    rate: float = 0
    io_us: float = 0
    rest_us: float = 0


@contextlib.contextmanager
def started(threads: int, options: argparse.Namespace) -> Iterator[tuple[DkvCluster, SlowMotion]]:
    """A new cluster and its clock."""
    with contextlib.ExitStack() as stack:
        shared, data = (
            Path(stack.enter_context(tempfile.TemporaryDirectory(dir=parent)))
            for parent in ("/dev/shm", "/var/tmp" if options.real else "/dev/shm")
        )
        motion = SlowMotion(shared, options.real)
        limits = {"io_threads": threads}
        store = DkvCluster("dkv", data / "dkv", 3, encrypted=options.tls, limits=limits)
        with mock.patch.dict(os.environ, {} if options.real else motion.environment):
            stack.enter_context(store)
        yield store, motion


def cpu_us(pid: int) -> Counter[str]:
    """The CPU time of the I/O threads, and that of the rest."""
    sums: Counter[str] = Counter()
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(OSError):  # the thread has ended
            kind = "io" if (thread / "comm").read_text() == "dkv-io\n" else "rest"
            sums[kind] += int((thread / "schedstat").read_text().split()[0]) // 1000
    return sums


def measure_cpu(row: str, store: DkvCluster, motion: SlowMotion, seconds: float) -> Run:
    pid, load = store.pids()[0], Load(row, store, motion)
    try:
        scale.watch(load, motion, [], 0, 1)
        scale.watch(load, motion, [], LEASES_S if "GET" in row else 0, scale.WARM_TURNS)
        before, done = cpu_us(pid), load.succeeded()
        scale.watch(load, motion, [], seconds, scale.MEASURED_TURNS)
        used, done = cpu_us(pid) - before, load.succeeded() - done
    finally:
        load.stop()
    return Run(load.errors(), io_us=used["io"] / done, rest_us=used["rest"] / done)


def measure(threads: int, options: argparse.Namespace) -> Iterator[tuple[str, Run]]:
    with started(threads, options) as (store, motion):
        for row in options.only:
            if options.real:
                run = measure_cpu(row, store, motion, options.seconds or 1)
                text = f"I/O threads {run.io_us:5.1f} µs  rest {run.rest_us:5.1f} µs"
            else:
                result = scale.measure(row, store, motion, options)
                run = Run(result.errors, rate=result.per_second)
                text = f"{run.rate:8,.0f} per second  late {result.late:.2f}"
            print(f"{row:14} {threads} threads  {text}  errors {run.errors}", flush=True)
            yield row, run


def median(runs: list[Run]) -> Run:
    return Run(*map(statistics.median, zip(*runs, strict=True)))


def compare(row: str, alone: Run, helped: Run, options: argparse.Namespace) -> bool:
    """Prints the summary of a row. Returns whether it meets its targets."""
    if options.real:
        rest = helped.rest_us / alone.rest_us
        total = rest + helped.io_us / alone.rest_us
        text = f"rest {rest:.2f}, sum {total:.2f} of {alone.rest_us:.1f} µs"
        has_target = options.tls and row in REST_MAX
        is_met = not has_target or (rest <= REST_MAX[row] * (1 + TOLERANCE) and total <= SUM_MAX)
    else:
        gain = helped.rate / alone.rate
        text = f"{gain:.2f} times {alone.rate:,.0f} per second"
        is_met = gain >= GAIN_MIN.get(row, 0) * (1 - TOLERANCE)
    print(f"{row:14} {text}{'' if is_met else ': misses its target'}")
    return is_met


def parse(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    rows = [name for name, row in ROWS.items() if row.command]
    add("--only", nargs="+", choices=rows, default=list(REST_MAX), help="the rows")
    add("--tls", action="store_true", help="encrypt all connections")
    add("--slow-motion", dest="real", action="store_false", help="a core for each I/O thread")
    add("--threads", type=int, choices=range(1, 65), metavar="N", help="of each node")
    add("--runs", type=int, default=3, help="for each cluster")
    add("--slower", type=int, default=24, help="the clocks' factor in slow motion")
    add("--seconds", type=float, help="of a measurement at least, by the servers' clock")
    options = parser.parse_args(arguments)
    options.threads = options.threads or (8 if options.real else 4)
    return options


def main(arguments: list[str]) -> int:
    options, runs = parse(arguments), defaultdict(list)
    resource.setrlimit(resource.RLIMIT_NOFILE, [resource.getrlimit(resource.RLIMIT_NOFILE)[1]] * 2)
    for threads in [0, options.threads] * options.runs:
        for row, run in measure(threads, options):
            runs[row, threads].append(run)
    print()
    are_met = [
        compare(row, median(runs[row, 0]), median(runs[row, options.threads]), options)
        for row in options.only
    ]
    has_errors = any(run.errors for some in runs.values() for run in some)
    return int(has_errors or not all(are_met))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
