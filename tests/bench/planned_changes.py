"""Measures what clients notice of planned changes: `make bench-changes`.

    python tests/bench/planned_changes.py                              # the whole matrix
    python tests/bench/planned_changes.py --changes 3-to-6 --teams yes # one run

Each run has a new cluster. All kinds of work of faults.py run at once, with clients on every node,
including those that join or leave. There are three more kinds:

  large hash     HSET and HGET in a hash of which as many replicas as possible move.
  dkv's client   put, get and increment of such keys, and a watch.
  races          A SET and a DEL or EXPIRE of one key reach two nodes at once.

A client connects to another node when a leaving one closes its connection, and sends its unanswered
pipeline again. Any other closed connection is an error.

The exit status is 1 if any count is above zero. A wait above 1 s is marked with its request.
"""

import argparse
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1]))

from bench.faults import print_markdown, say, worst
from fault_matrix import changes
from fault_matrix.change_work import ChangeLoad
from fault_matrix.record import CHECKS
from fault_matrix.run import run

WAIT_MAX_S = 1


def parse():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--changes", nargs="+", choices=changes.CHANGES, default=changes.CHANGES)
    add("--teams", nargs="+", choices=("no", "yes"), default=("no", "yes"), help="at the start")
    add("--hash-mb", type=int, default=50, help="size of the large hash")
    add("--keep", type=Path, metavar="DIRECTORY", help="keeps the nodes' logs and data there")
    return parser.parse_args()


def measure(name, teams, options):
    directory = None
    if options.keep:
        options.keep.mkdir(parents=True, exist_ok=True)
        directory = tempfile.mkdtemp(prefix=f"{name}-", dir=options.keep)
    with changes.running(name, teams, options.hash_mb, directory) as store:
        return run(store, before_s=0.3, during_s=0, load_type=ChangeLoad)


def main():
    options, lines, failed = parse(), [], False
    for name, teams in changes.combinations(
        options.changes, [one == "yes" for one in options.teams]
    ):
        record = measure(name, teams, options)
        took = f"{record.phases['during'][0] - record.phases['before'][1]:.1f}"
        wait = worst([record.longest_waits()], ".2f", WAIT_MAX_S)
        say(f"{name}{' with teams' * teams}: took {took} s, longest wait {wait}")
        for line in record.lines():
            say(f"    {line}")
        counts = map(record.count, CHECKS)
        lines.append([name.replace("-", " "), "yes" if teams else "no", *counts, took, wait])
        failed |= bool(record.findings)
    print_markdown(["change", "teams", *CHECKS, "duration, s", "longest wait, s"], lines)
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
