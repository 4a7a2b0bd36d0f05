"""Measures what clients notice of planned restarts: `make bench-restarts`.

    python tests/bench/restarts.py [--nodes 5] [--keys 200000] [--restarts 20]

tests/chaos/restarts.py describes the load. The exit status is 1 if a request has failed, or a read
was old.
"""

import argparse
import itertools
import sys
from functools import partial
from pathlib import Path

import dkv

sys.path.insert(0, str(Path(__file__).parents[1]))

from chaos import restarts


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--nodes", type=int, default=5)
    parser.add_argument("--keys", type=int, default=200_000)
    parser.add_argument("--restarts", type=int, default=20)
    options = parser.parse_args()
    with dkv.Cluster(options.nodes) as cluster:
        nodes = itertools.islice(itertools.cycle(cluster.nodes), options.restarts)
        steps = [partial(cluster.restart, node) for node in nodes]
        report = restarts.run(cluster, options.keys, steps, passes=50)
        opening_ms = max(status.opening_ms for status in cluster.status().values())
    print(f"{options.restarts} restarts of {options.nodes} nodes with {options.keys:,} keys")
    print(f"opening a store took up to {opening_ms} ms")
    print(f"{'client':10}{'operation':11}{'requests':>9}{'longest':>10}")
    for row, count in sorted(report.requests.items()):
        print(f"{row[0]:10}{row[1]:11}{count:9,}{report.longest_s[row]:8.2f} s")
    print(f"failed requests and wrong answers: {len(report.faults)}", *report.faults[:20], sep="\n")
    return 1 if report.faults else 0


if __name__ == "__main__":
    sys.exit(main())
