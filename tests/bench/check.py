"""`make bench-check BASE=rev`: compares the speed of this tree with that of another commit.

    python tests/bench/check.py --base REV [--rounds 4] [--percent 10] [--grpc] [--only TEXT]

Builds the other commit in a worktree below build/. On a shared machine the speed changes from one
second to the next. So both trees keep a cluster running, and take turns in slices of a fraction of
a second. Each pair of slices gives a ratio, and each round has new processes. The table shows the
median of the ratios, and the interval that contains it with a probability of 95 %.

The exit status is 1 if a workload needs over --percent more CPU time per operation than before.
Such a workload is measured twice as long before it counts. With --grpc, the clients use gRPC
instead of dkv's own protocol, and the rows for Redis commands are left out.
"""

import argparse
import contextlib
import json
import math
import os
import statistics
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path

from rich.console import Console
from rich.table import Table

ROOT = Path(__file__).resolve().parents[2]
TREE = ROOT / "build" / "bench-base"
PAIRS = 10  # of slices in each round


@dataclass
class Row:
    """One workload, and the ratios of this tree's results to the other commit's."""

    name: str
    workload: dict[str, object]
    cpu: list[float] = field(default_factory=list)
    rate: list[float] = field(default_factory=list)
    p50: list[float] = field(default_factory=list)
    p99: list[float] = field(default_factory=list)

    def is_worse(self, percent) -> bool:
        """Whether this tree needs over so much more CPU time."""
        return statistics.median(self.cpu) > 1 + percent / 100


def rows():
    """Returns all workloads."""
    made = []
    for op, share in (("put", 0.0), ("get", 1.0)):
        for kb, outstanding in ((1, 1), (1, 64), (1, 1024), (100, 8)):
            workload = {"size": 1000 * kb, "outstanding": outstanding, "read_share": share}
            made.append(Row(f"{op} {kb} KB × {outstanding}", workload))
    for name, share in (("ycsb-a", 0.5), ("ycsb-b", 0.95), ("ycsb-c", 1.0)):
        made.append(Row(name, {"read_share": share, "distribution": "zipfian"}))
    for op, size, keys, layout in (("HSET", 1000, 1000, (4, 16)), ("MULTI", 8, 1, (1, 1))):
        workload = {"op": op, "size": size, "keys": keys, "layout": layout}
        made.append(Row(f"command {op} × {math.prod(layout)}", workload))
    return made


def git(*arguments, directory=ROOT):
    """Runs git; returns what it prints."""
    command = ["git", "-C", str(directory), *arguments]
    done = subprocess.run(command, capture_output=True, text=True)
    if done.returncode != 0:
        raise SystemExit(done.stderr.strip())
    return done.stdout.strip()


def build_base(revision):
    """Checks out the other commit below build/ and builds it."""
    revision = git("rev-parse", "--verify", f"{revision}^{{commit}}")
    git("worktree", "prune")
    if TREE.exists():
        git("checkout", "--quiet", "--force", "--detach", revision, directory=TREE)
    else:
        git("worktree", "add", "--detach", str(TREE), revision)
    if not (TREE / "dkv" / "bench.py").exists():
        raise SystemExit(f"{revision} has no `dkv bench`, so it cannot be measured")
    command = [sys.executable, "setup.py", "-q", "build_ext", "--inplace"]
    built = subprocess.run(command, cwd=TREE, capture_output=True, text=True)
    if built.returncode != 0:
        raise SystemExit(f"{revision} does not build:\n{built.stderr}")


@contextlib.contextmanager
def slices_of(tree, row, grpc):
    """Runs slices.py with the package of `tree`; yields a function that measures one slice."""
    has_choice = any(tree.glob("csrc/**/rpc/native.h"))  # early commits have only gRPC
    cluster = {"plain": False} if grpc and has_choice else {}
    command = [sys.executable, Path(__file__).with_name("slices.py")]
    command += [json.dumps(cluster), json.dumps({"keys": 1000, **row.workload})]
    environment = {name: value for name, value in os.environ.items() if name != "DKV_NODE"}
    environment["PYTHONPATH"] = str(tree)
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(command, env=environment, text=True, **pipes) as process:

        def measure():
            print(file=process.stdin, flush=True)
            line = process.stdout.readline()
            if not line:
                raise SystemExit(f"{tree}: {row.name} has failed")
            return json.loads(line)

        measure()  # writes the keys
        yield measure


def slower(new, old, quantile):
    """Returns the ratio of a latency; of gets or puts, whichever has become slower."""
    kinds = [kind for kind in ("reads", "writes") if new[kind]["count"] and old[kind]["count"]]
    return max(new[kind][quantile] / old[kind][quantile] for kind in kinds)


def add_pair(row, new, old):
    """Adds the results of two slices, unless the machine has stood still during one of them."""
    if not new["operations"] or not old["operations"]:
        return
    row.cpu.append(new["cpu_us_per_operation"]["total"] / old["cpu_us_per_operation"]["total"])
    row.rate.append(new["operations_per_s"] / old["operations_per_s"])
    row.p50.append(slower(new, old, "p50_us"))
    row.p99.append(slower(new, old, "p99_us"))


def compare(row, arguments):
    """Adds rounds to a row. The two trees take turns in being started and measured first."""
    for number in range(arguments.rounds):
        with contextlib.ExitStack() as stack:
            trees = [ROOT, TREE] if number % 2 else [TREE, ROOT]
            sides = {one: stack.enter_context(slices_of(one, row, arguments.grpc)) for one in trees}
            for _ in range(PAIRS):
                found = {tree: sides[tree]() for tree in trees}
                add_pair(row, found[ROOT], found[TREE])
                trees.reverse()


def interval(values):
    """The 95 % confidence interval of the median, from the ranks of the values."""
    ordered = sorted(values)
    low = max(0, int(len(ordered) / 2 - 0.98 * math.sqrt(len(ordered))))
    return f"{ordered[low]:.2f} – {ordered[-1 - low]:.2f}"


def main():
    """Measures, prints the table and returns the exit status."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--base", default="HEAD")
    parser.add_argument("--rounds", type=int, default=4)
    parser.add_argument("--percent", type=float, default=10.0)
    parser.add_argument("--grpc", action="store_true")
    parser.add_argument("--only", default="", help="only rows whose name contains this text")
    arguments = parser.parse_args()
    console = Console() if Console().is_terminal else Console(width=120)
    with console.status(f"building {arguments.base}"):
        build_base(arguments.base)
    found = [row for row in rows() if arguments.only in row.name]
    has_commands = any(TREE.glob("csrc/**/value"))  # early commits have none
    if arguments.grpc or not has_commands:
        found = [row for row in found if "op" not in row.workload]
    table = Table(box=None, padding=(0, 2, 0, 0))
    table.add_column(f"this tree / {git('describe', '--always', directory=TREE)}")
    for head in ("CPU time/op", "95 %", "ops/s", "median latency", "p99", ""):
        table.add_column(head, justify="right")
    for row in found:
        with console.status(row.name):
            compare(row, arguments)
            if row.is_worse(arguments.percent):
                compare(row, arguments)
        ratios = [f"{statistics.median(row.cpu):.2f}", interval(row.cpu)]
        ratios += [f"{statistics.median(values):.2f}" for values in (row.rate, row.p50, row.p99)]
        table.add_row(row.name, *ratios, "worse" if row.is_worse(arguments.percent) else "")
    console.print(table)
    return int(any(row.is_worse(arguments.percent) for row in found))


if __name__ == "__main__":
    sys.exit(main())
