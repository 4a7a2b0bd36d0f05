"""`make bench-cliffs`: where does dkv cost more than twice as much CPU time as Redis?

    python tests/bench/cliffs.py [PATTERN ...] [--check] [--large 200000] [--beside DKV_NODE]

It starts three dkv nodes with default settings, and a Redis primary with two replicas and
`appendfsync always`. Both get the same bytes, at one server, and each batch of writes ends with
WAIT 2 0. dkv's answers must equal those of Redis, apart from an order or an id that Redis does not
promise. `make bench` includes all rows, which take about three minutes.

A row is an operation and a way to send it:

    1       one connection, one command at a time
    64      64 connections, each with one command in flight
    pipe    one connection, pipelines of 100 commands
    bulk    one connection, pipelines of 1,000 commands

The stores take five turns for each row. The table shows the CPU time of all three servers for one
operation, in the median turn. A row that loads data shows the mean instead. For a large hash or
sorted set, that includes the sweeps and merges of the next 12 seconds. Other rows miss such later
work. Items and small values have 100 bytes. A small collection has ten items.

The rows that do the most harm come first: those that are common, and far above twice the time.
The targets are for the wheel on an idle machine. With --check, the exit code is 1 if a ratio is
more than 15 % above its target.
"""

import argparse
import contextlib
import json
import math
import re
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import TypedDict

import cliffs_measure
import peers
from cliffs_data import FINAL_READS, data_sets
from cliffs_measure import Measurement, Store, prepare
from cliffs_rows import GOAL, Row, all_rows

ROOT = Path(__file__).resolve().parents[2]
LARGE = 200_000
TOLERANCE = 1.15


class Result(TypedDict):
    row: str
    use: int
    target: float
    dkv_us: float
    redis_us: float
    beside_us: list[float]


def ratio(result: Result) -> float:
    return result["dkv_us"] / result["redis_us"]


def misses(result: Result) -> bool:
    return ratio(result) > result["target"] * TOLERANCE


def harm(result: Result) -> float:
    """How common the row is, times the number of doublings above the goal."""
    return result["use"] * max(0, math.log2(ratio(result) / GOAL))


def markdown(results: Sequence[Result]) -> str:
    """The table, and a line that sums it up."""
    heads = ["", "dkv, µs", "Redis, µs", "ratio", "target"]
    heads += [f"ratio of build {i + 2}" for i in range(len(results[0]["beside_us"]))]
    table = [heads, ["---"] * len(heads)]
    for r in sorted(results, key=lambda r: (harm(r), ratio(r)), reverse=True):
        figures = [f"{figure:,.1f}" for figure in (r["dkv_us"], r["redis_us"], ratio(r))]
        target = f"{r['target']:.1f}" + ", missed" * misses(r)
        others = [f"{us / r['redis_us']:.1f}" for us in r["beside_us"]]
        table.append([r["row"], *figures, target, *others])
    above, missed = sum(ratio(r) > GOAL for r in results), sum(map(misses, results))
    summary = f"Above twice the time: {above} of {len(results)} rows. Targets missed: {missed}."
    return "\n".join([*(f"| {' | '.join(cells)} |" for cells in table), "", summary])


def start(stack: contextlib.ExitStack, beside: Sequence[str]) -> list[Store]:
    """dkv, its other builds, and Redis."""
    scratch = tempfile.TemporaryDirectory(prefix="dkv-bench-", dir=ROOT / "build")
    directory = Path(stack.enter_context(scratch))
    servers: list[peers.Peer] = [
        peers.DkvPlain(node or "dkv", directory / f"dkv{i}", 3, entries=3, node=node)
        for i, node in enumerate([None, *beside])
    ]
    servers.append(peers.Redis("Redis", directory / "redis", synced=True))
    return [Store(stack.enter_context(each), stack) for each in servers]


def measure(
    rows: Sequence[Row], large: int = LARGE, scale: float = 1, beside: Sequence[str] = ()
) -> list[Result]:
    """Each row can run without the others."""
    results, unloaded = [], data_sets(large)
    with contextlib.ExitStack() as stack:
        stores = start(stack, beside)
        for row in rows:
            unloaded.pop(row.op.makes, None)
            for name in [name for name in row.op.needs if name in unloaded]:
                prepare(stores, unloaded.pop(name))
                time.sleep(cliffs_measure.SETTLE_S if name.startswith("large") else 0.1)
            ours, *others, theirs = (s * 1e6 for s in Measurement(row, stores, scale).run())
            print(f"{row.name}:", *(f"{us:.1f}" for us in (ours, *others, theirs)), file=sys.stderr)
            results.append(
                Result(
                    row=row.name,
                    use=row.op.use,
                    target=row.target,
                    dkv_us=ours,
                    redis_us=theirs,
                    beside_us=others,
                )
            )
        for command in FINAL_READS:
            if len({store.connections[0].ask(command) for store in stores}) > 1:
                raise RuntimeError(f"in the end, dkv and Redis differ in {command[:2]}")
    return results


def measure_all(only: str) -> list[Result]:
    """For `make bench`: measures the rows with this text, and prints their table."""
    rows = [row for row in all_rows(LARGE) if only in f"command, cliffs: {row.name}"]
    results = measure(rows) if rows else []
    if results:
        print(f"\nordinary operations; CPU time of the servers\n\n{markdown(results)}")
    return results


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("patterns", nargs="*", default=[""], help="only rows that match one")
    parser.add_argument("--check", action="store_true", help="exit 1 if a row misses its target")
    parser.add_argument("--large", type=int, default=LARGE, help="items of a large collection")
    parser.add_argument("--scale", type=float, default=1, help="so many times the operations")
    parser.add_argument("--beside", action="append", default=[], help="another dkv-node program")
    parser.add_argument("--json", type=Path, help="also write the rows to this file")
    parser.add_argument("--list", action="store_true", help="print the names of the rows")
    given = parser.parse_args(arguments)
    rows = [r for r in all_rows(given.large) if any(re.search(p, r.name) for p in given.patterns)]
    if not rows:
        parser.error("no row matches; --list prints their names")
    if given.list:
        print(*(row.name for row in rows), sep="\n")
        return 0
    results = measure(rows, given.large, given.scale, given.beside)
    if given.json:
        given.json.write_text(json.dumps(results, indent=1) + "\n")
    print(markdown(results))
    return int(given.check and any(map(misses, results)))


if __name__ == "__main__":
    sys.exit(main())
