"""One side of check.py: runs a cluster, and measures it briefly for each line of standard input.

    python tests/bench/slices.py CLUSTER WORKLOAD

The arguments are those of `dkv.Cluster` and `dkv.bench.Workload`, as JSON. `dkv` may be the package
of an earlier commit.
"""

import json
import sys
import time

import dkv
from dkv import bench

WARMUP_S = 0.05
SLICE_S = 0.15


def cpu_seconds(pids):
    """As in dkv.bench today. Earlier commits count hundredths of a second, which is too coarse."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


def main():
    """Prints a line of JSON for each slice."""
    options, workload = (json.loads(argument) for argument in sys.argv[1:])
    bench.cpu_seconds = cpu_seconds
    with dkv.Cluster(3, **options) as cluster:
        addresses, load = list(cluster.addresses.values()), bench.Workload(**workload)
        for number, _ in enumerate(sys.stdin):
            result = bench.run(addresses, load, seconds=SLICE_S, warmup=WARMUP_S, fill=number == 0)
            if result.errors:
                sys.exit(f"operations failed: {result.errors}")
            print(json.dumps(result.to_dict()), flush=True)


if __name__ == "__main__":
    main()
