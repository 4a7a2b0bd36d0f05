"""`make bench-check BASE=rev`: compares the speed of this tree with that of another commit.

    python tests/bench/check.py --base REV [--rounds 5] [--seconds 1] [--percent 10] [--grpc]

Builds the other commit in a worktree below build/. Measures both in turn, each with its own `dkv
bench`, so that other work on this machine affects both. The ratio of a workload is the median of
its rounds. If a workload seems to be slower, the same number of rounds is added before it counts.
The exit status is 1 if a workload needs over --percent more CPU time per operation than before.
With --grpc, the clients use gRPC instead of dkv's own protocol.
"""

import argparse
import json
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
RUN_TIMEOUT_S = 300


@dataclass
class Row:
    """One workload, and the ratio of this tree's result to the other commit's for each round."""

    name: str
    options: tuple[str, ...]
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
    for op, share in (("put", "0"), ("get", "1")):
        for size, outstanding in (("1KB", 1), ("1KB", 64), ("1KB", 1024), ("100KB", 8)):
            options = ("--size", size, "--outstanding", str(outstanding), "--read-share", share)
            made.append(Row(f"{op} {size}, {outstanding} outstanding", options))
    for name in ("ycsb-a", "ycsb-b", "ycsb-c"):
        made.append(Row(name, ("--size", "1KB", "--outstanding", "64", "--workload", name)))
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


def grpc_options(tree):
    """The options with which a tree's `dkv bench` uses gRPC. Early commits know nothing else."""
    if not (tree / "csrc" / "rpc" / "native.h").exists():
        return []
    return ["--grpc"]


def measure(tree, row, arguments):
    """Runs a tree's own `dkv bench` once; returns its results."""
    command = [sys.executable, "-m", "dkv", "bench", "--json", "--keys", "1000", *row.options]
    command += ["--seconds", str(arguments.seconds), "--warmup", "0.3"]
    command += grpc_options(tree) if arguments.grpc else []
    environment = {name: value for name, value in os.environ.items() if name != "DKV_NODE"}
    environment["PYTHONPATH"] = str(tree)
    done = subprocess.run(
        command, cwd=tree, env=environment, capture_output=True, text=True, timeout=RUN_TIMEOUT_S
    )
    if done.returncode != 0:
        raise SystemExit(f"{tree}: {row.name}: {done.stderr}")
    return json.loads(done.stdout)


def slower(new, old, quantile):
    """Returns the ratio of a latency; of gets or puts, whichever has become slower."""
    kinds = [kind for kind in ("reads", "writes") if new[kind]["count"] and old[kind]["count"]]
    return max(new[kind][quantile] / old[kind][quantile] for kind in kinds)


def compare(row, arguments):
    """Adds rounds to a row. The two trees take turns in being measured first."""
    for i in range(arguments.rounds):
        trees = (ROOT, TREE) if i % 2 == 0 else (TREE, ROOT)
        found = {tree: measure(tree, row, arguments) for tree in trees}
        new, old = found[ROOT], found[TREE]
        cpu = [result["cpu_us_per_operation"]["total"] for result in (new, old)]
        row.cpu.append(cpu[0] / cpu[1])
        row.rate.append(new["operations_per_s"] / old["operations_per_s"])
        row.p50.append(slower(new, old, "p50_us"))
        row.p99.append(slower(new, old, "p99_us"))


def main():
    """Measures, prints the table and returns the exit status."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--base", default="HEAD")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=1.0)
    parser.add_argument("--percent", type=float, default=10.0)
    parser.add_argument("--grpc", action="store_true")
    parser.add_argument("--only", default="", help="only rows whose name contains this text")
    arguments = parser.parse_args()
    console = Console()
    with console.status(f"building {arguments.base}"):
        build_base(arguments.base)
    found = [row for row in rows() if arguments.only in row.name]
    table = Table(box=None, padding=(0, 2, 0, 0))
    table.add_column(f"this tree / {git('describe', '--always', directory=TREE)}")
    for head in ("CPU time/op", "min – max", "ops/s", "median latency", "p99", ""):
        table.add_column(head, justify="right")
    for row in found:
        with console.status(row.name):
            compare(row, arguments)
            if row.is_worse(arguments.percent):
                compare(row, arguments)
        ratios = [f"{statistics.median(row.cpu):.2f}", f"{min(row.cpu):.2f} – {max(row.cpu):.2f}"]
        ratios += [f"{statistics.median(values):.2f}" for values in (row.rate, row.p50, row.p99)]
        table.add_row(row.name, *ratios, "worse" if row.is_worse(arguments.percent) else "")
    console.print(table)
    return int(any(row.is_worse(arguments.percent) for row in found))


if __name__ == "__main__":
    sys.exit(main())
