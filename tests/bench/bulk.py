"""`make bench-bulk`: how fast bulk calls are, on healthy nodes and beside a slow disk.

    python tests/bench/bulk.py --nodes 5 --runs 1

Each run starts a cluster with three copies. One client writes new keys with a single `put_many` at
level `all`, and reads them back with `get_many`. In the rows with a slow disk, each write, sync and
read of one node takes up to 50 ms longer, 25 ms on average (`Cluster.slow_disk`). The figures are
medians.

The target: 20,000 puts of 1 kB per second beside the slow disk. The exit status is 1 if that is
missed by more than 15 %, or if any key fails.
"""

import argparse
import os
import statistics
import sys
import time
from typing import NamedTuple

from scale_report import TOLERANCE

import dkv

LATENCY_S = 0.05


class Row(NamedTuple):
    name: str
    value_bytes: int
    keys: int
    is_slow: bool
    target: float = 0  # puts per second


ROWS = (
    Row("1 kB", 1000, 100_000, is_slow=False),
    Row("1 kB, slow disk", 1000, 100_000, is_slow=True, target=20_000),
    Row("1 MiB", 1 << 20, 200, is_slow=False),
    Row("1 MiB, slow disk", 1 << 20, 200, is_slow=True),
)


def measure(row: Row, nodes: int) -> tuple[float, float]:
    """Puts and gets per second."""
    value = os.urandom(row.value_bytes)
    items = {f"key:{number}": value for number in range(row.keys)}
    with dkv.Cluster(nodes) as cluster, cluster.client() as client:
        if row.is_slow:
            cluster.slow_disk("n1", latency=LATENCY_S)
        began = time.monotonic()
        client.put_many(items)
        written = time.monotonic()
        found = client.get_many(items)
        read = time.monotonic()
    if found.count(value) != row.keys:
        sys.exit(f"{row.name}: some values were not read back")
    return row.keys / (written - began), row.keys / (read - written)


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--runs", type=int, default=3)
    options = parser.parse_args()
    print("| Values | Puts per second | Gets per second | Target |\n|---|---|---|---|")
    all_are_met = True
    for row in ROWS:
        runs = [measure(row, options.nodes) for _ in range(options.runs)]
        puts, gets = map(statistics.median, zip(*runs, strict=True))
        is_met = puts * TOLERANCE >= row.target
        all_are_met &= is_met
        verdict = "" if not row.target else "met" if is_met else "missed"
        print(f"| {row.name} | {puts:,.0f} | {gets:,.0f} | {verdict} |", flush=True)
    return 0 if all_are_met else 1


if __name__ == "__main__":
    sys.exit(main())
