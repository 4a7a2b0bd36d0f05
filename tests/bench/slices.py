"""One side of check.py: runs a cluster, and measures it briefly for each line of standard input.

    python tests/bench/slices.py CLUSTER WORKLOAD

The arguments are those of `dkv.Cluster` and `dkv.bench.Workload`, as JSON. A workload with an `op`
is one of Redis commands instead. `dkv` may be the package of an earlier commit.
"""

import json
import sys
import tempfile
import time
from pathlib import Path

import dkv
from dkv import bench

WARMUP_S = 0.05
SLICE_S = 0.15


def cpu_seconds(pids):
    """As in dkv.bench today. Earlier commits count hundredths of a second, which is too coarse."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


def run_commands(op, size, keys, layout):
    """Like `main`, with tcp_load. `layout` is its connections and their depth."""
    import peers  # needs a package that has commands

    peers.LOADS = peers.TREE_LOADS
    case = peers.Case(op, size, layout[0] * layout[1], keys)
    with tempfile.TemporaryDirectory() as name, peers.DkvPlain(op, Path(name, "dkv"), 3) as store:
        store.fill(case)
        for _ in sys.stdin:
            run = store.run(case, (*layout, "redis"), WARMUP_S, SLICE_S)
            result = {
                "operations": run.operations,
                "operations_per_s": run.per_second,
                "cpu_us_per_operation": {"total": run.cpu_us},
                "reads": {"count": 0},
                "writes": {"count": run.operations, "p50_us": run.p50_us, "p99_us": run.p99_us},
            }
            print(json.dumps(result), flush=True)


def main():
    """Prints a line of JSON for each slice."""
    options, workload = (json.loads(argument) for argument in sys.argv[1:])
    bench.cpu_seconds = cpu_seconds
    if "op" in workload:
        run_commands(**workload)
        return
    with dkv.Cluster(3, **options) as cluster:
        addresses, load = list(cluster.addresses.values()), bench.Workload(**workload)
        for number, _ in enumerate(sys.stdin):
            result = bench.run(addresses, load, seconds=SLICE_S, warmup=WARMUP_S, fill=number == 0)
            if result.errors:
                sys.exit(f"operations failed: {result.errors}")
            print(json.dumps(result.to_dict()), flush=True)


if __name__ == "__main__":
    main()
