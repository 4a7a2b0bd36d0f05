"""`make bench-machines`: what three machines gain from several nodes each, in slow motion.

    python tests/bench/nodes_per_machine.py --nodes-per-machine 4 8 --only put SET --runs 1

Each node has the equivalent of a core and a disk; scale.py explains how, and describes the rows.
The table has the capacity relative to one node per machine, by the busiest node's CPU time.

dkv's own clients find each key's node. Redis clients are measured twice: all on one port, as with
the URL of `dkv user add`, and spread over the ports of one machine.

The exit status is 1 if an operation has failed, or if four nodes per machine miss a target.
"""

import argparse
import contextlib
import dataclasses
import os
import resource
import statistics
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import scale
from scale_report import DKV, Result
from scale_rows import ROWS
from scale_stores import DkvCluster
from slow_motion import SlowMotion

import dkv

MACHINES = "abc"
OWN, ONE_PORT, SPREAD = "dkv's client", "one port", "spread over the ports"
TARGETS = {"put": 3, "get": 2}  # with four nodes per machine

Times = dict[tuple[str, str, int], list[float]]  # by row, clients and nodes per machine


@contextlib.contextmanager
def started(count: int, clients: str) -> Iterator[tuple[DkvCluster, SlowMotion]]:
    """A new cluster with `count` nodes on each machine, and the addresses for these clients."""
    nodes = [dkv.Member(f"{host}{i + 1}", host=host) for host in MACHINES for i in range(count)]
    entries = {OWN: len(nodes), ONE_PORT: 1, SPREAD: count}[clients]
    with contextlib.ExitStack() as stack:
        shared = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/dev/shm")))
        motion = SlowMotion(shared, is_real=False)
        store = DkvCluster(DKV, shared / "dkv", nodes, entries=entries, teams=True)
        with mock.patch.dict(os.environ, motion.environment):
            stack.enter_context(store)
        yield store, motion


def measure(count: int, clients: str, options: argparse.Namespace) -> Iterator[Result]:
    """Runs the chosen rows that these clients have."""
    rows = {row: ROWS[row] for row in options.only if bool(ROWS[row].command) == (clients != OWN)}
    if not rows:
        return
    if clients == ONE_PORT:  # further connections would only wait for the same node
        rows = {
            name: dataclasses.replace(row, clients=len(MACHINES) * row.clients, grows=False)
            for name, row in rows.items()
        }
    with started(count, clients) as (store, motion), mock.patch.dict(ROWS, rows):
        yield from (scale.measure(row, store, motion, options) for row in rows)


def gains(times: Times) -> dict[tuple[str, str, int], float]:
    """The capacity relative to one node per machine, which has only one port."""
    median = {key: statistics.median(runs) for key, runs in times.items()}
    return {
        (row, clients, count): median[row, OWN if clients == OWN else ONE_PORT, 1] / time_us
        for (row, clients, count), time_us in median.items()
        if count > 1
    }


def misses(found: dict[tuple[str, str, int], float]) -> list[str]:
    return [
        f"{row}: {found[row, OWN, 4]:.2f} misses the target of {target}"
        for row, target in TARGETS.items()
        if found.get((row, OWN, 4), target) < target
    ]


def parse(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    rows = [name for name, row in ROWS.items() if row.grows]
    add("--nodes-per-machine", type=int, nargs="+", default=[4], help="to compare with one")
    add("--only", nargs="+", choices=rows, default=["get", "put", "GET", "SET", "INCR", "jobs"])
    add("--runs", type=int, default=3, help="the table has their medians")
    add("--slower", type=int, help="the clocks' factor; default: twice the nodes, at least 12")
    add("--seconds", type=float, help="of a measurement at least, by the servers' clock")
    parser.set_defaults(real=False)
    return parser.parse_args(arguments)


def main(arguments: list[str]) -> int:
    options, problems = parse(arguments), []
    resource.setrlimit(resource.RLIMIT_NOFILE, [resource.getrlimit(resource.RLIMIT_NOFILE)[1]] * 2)
    times: Times = {}
    for count in sorted({1, *options.nodes_per_machine}) * options.runs:
        for clients in (OWN, ONE_PORT, SPREAD) if count > 1 else (OWN, ONE_PORT):
            for result in measure(count, clients, options):
                print(f"{clients:22}{result}", flush=True)
                times.setdefault((result.row, clients, count), []).append(result.busiest_us)
                problems += [str(result)] * bool(result.errors)
    found = gains(times)
    print("\n| Requests | Clients | Nodes per machine | Capacity |\n|---|---|---|---|")
    for (row, clients, count), gain in found.items():
        print(f"| {row} | {clients} | {count} | {gain:.1f} |")
    problems += misses(found)
    print(*problems, sep="\n")
    return int(bool(problems))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
