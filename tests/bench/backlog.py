"""`make bench-backlog`: how fast task queues work with a backlog, and without one.

    python tests/bench/backlog.py [--jobs 100000] [--seconds 4] [--only TEXT]

One producer and two workers use three nodes. Adding and finishing jobs are measured separately.
"""

import argparse
import contextlib
import sys
import tempfile
import time
from pathlib import Path

import dkv

ROOT = Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT / "tests"))
import task_queues  # noqa: E402

LIBRARIES = ["Celery", "Sidekiq", "RQ", "BullMQ"]
FEW = 50  # so many waiting jobs are no backlog


@contextlib.contextmanager
def new_queue(library):
    """Yields a queue in a new cluster, and the addresses for its workers."""
    with (
        tempfile.TemporaryDirectory(prefix="dkv-bench-", dir=ROOT / "build") as name,
        dkv.Cluster(3, directory=Path(name, "nodes")) as cluster,
    ):
        addresses = [cluster.plain_address(node) for node in ("n1", "n2")]
        with task_queues.Queue(library, Path(name, "queue"), addresses[0]) as queue:
            yield queue, addresses


def add(queue, count):
    """Returns the seconds until the jobs are confirmed."""
    began = time.monotonic()
    queue.add(count)
    queue.wait_added()
    return time.monotonic() - began


def rates_without_backlog(library, seconds):
    """Jobs that are added, and finished, in a second. The producer and the workers take turns."""
    with new_queue(library) as (queue, addresses):
        for address in addresses:
            queue.start_worker(address)
        queue.wait_working()
        adding_s = working_s = jobs = 0
        while min(adding_s, working_s) < seconds:
            with queue.paused_workers():
                adding_s += add(queue, FEW)
            began = time.monotonic()
            queue.wait_finished()
            working_s += time.monotonic() - began
            jobs += FEW
    return jobs / adding_s, jobs / working_s


def rates_with_backlog(library, seconds, backlog):
    """The same for jobs that join the backlog, and for the first ones that leave it."""
    with new_queue(library) as (queue, addresses):
        add(queue, backlog)
        adding_s = 0
        while adding_s < seconds:
            adding_s += add(queue, FEW)
        for address in addresses:
            queue.start_worker(address)
        queue.wait_finished(4 * FEW)
        before, began = len(queue.finished), time.monotonic()
        while time.monotonic() < began + seconds and len(queue.finished) < queue.added:
            queue.wait_finished(len(queue.finished) + 1)
        working_s = time.monotonic() - began
        return (queue.added - backlog) / adding_s, (len(queue.finished) - before) / working_s


def main():
    """Prints a table."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--jobs", type=int, default=100_000, help="size of the backlog")
    parser.add_argument("--seconds", type=float, default=4.0, help="length of each measurement")
    parser.add_argument("--only", default="", help="only libraries with this text")
    given = parser.parse_args()
    print("| | added per second | without | ratio | finished per second | without | ratio |")
    print("| --- " * 7 + "|")
    for library in (name for name in LIBRARIES if given.only in name):
        without = rates_without_backlog(library, given.seconds)
        rates = rates_with_backlog(library, given.seconds, given.jobs)
        cells = (f"{a:,.0f} | {b:,.0f} | {a / b:.1f}" for a, b in zip(rates, without, strict=True))
        print(f"| {library} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
