"""`make bench-queues`: job queues on three nodes, beside Redis with three synced copies.

    python tests/bench/queues.py [--seconds 1.5] [--rounds 3] [--only TEXT]

`make bench` includes these rows, and measures them with the wheel. The clients use all three nodes.
Each library runs on Redis twice: directly, and through wait_relay.py. DKV_NODE chooses the node.
"""

import argparse
import contextlib
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import peers
from peers import Case, Peer

ROOT = Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT / "tests"))
import task_queues  # noqa: E402

WORKERS = 4
WAITING = 10
WARMUP_S = 0.3
LIBRARY_S = 1.0  # the shortest run of a library: it finishes only some hundred jobs in this time
BULK = 100  # jobs in one call of addBulk or push_bulk
WITH_WAIT = "Redis with WAIT"

Figures = dict[str, float]

LOADS = {
    "job script, 16 clients": Case("job", 100, 16, 100_000_000),
    "job script, 1 client": Case("job", 100, 1, 100_000_000),
    "MULTI of 2 keys, 1 client": Case("MULTI", 8, 1, 1),
    "script with 7 undeclared keys, 1 client": Case("undeclared", 8, 1, 1),
}
STEADY = {name: name for name in ("Celery", "dramatiq", "Sidekiq", "asynq")}
STEADY["BullMQ, concurrency 1"] = "BullMQ"


@dataclass(frozen=True)
class Backlog:
    """One worker process works off jobs that were added before its start."""

    library: str
    concurrency: int
    jobs_per_second: int  # the backlog lasts at this rate; a faster store has shorter runs


BACKLOGS = {
    "BullMQ, concurrency 50": Backlog("BullMQ", 50, 2000),
    "Sidekiq, 32 threads": Backlog("Sidekiq", 32, 5000),
}
ADDING = {"BullMQ, addBulk": "BullMQ"}
LIBRARIES = STEADY | ADDING | {work: backlog.library for work, backlog in BACKLOGS.items()}
WORK = [*LOADS, *LIBRARIES]


def chosen(text: str) -> list[str]:
    """The kind of work with this title, or else all whose title contains the text."""
    return [text] if text in WORK else [work for work in WORK if text in f"queues: {work}"]


def stores(work: str, directory: Path) -> list[Peer]:
    """The stores for this work, not yet started."""
    dkv = peers.DkvPlain("dkv", directory / "dkv", 3, entries=3)
    if work in LOADS:  # tcp_load sends WAIT itself
        return [dkv, peers.Redis(WITH_WAIT, directory / "waiting", synced=True)]
    redis = peers.Redis("Redis", directory / "redis", synced=True)
    return [dkv, redis, peers.RelayedRedis(WITH_WAIT, directory / "waiting")]


def run_load(store, work, seconds):
    """One run of tcp_load."""
    case = LOADS[work]
    run = store.run(case, (case.outstanding, 1, "redis"), WARMUP_S, seconds)
    return {"per_second": run.per_second, "servers_us": run.servers_us, "busiest": run.busiest}


@contextlib.contextmanager
def producing(store: Peer, library: str, **settings: str) -> Iterator[task_queues.Queue]:
    """Yields a queue without workers."""
    with (
        tempfile.TemporaryDirectory() as directory,
        task_queues.Queue(library, directory, store.addresses[0], **settings) as queue,
    ):
        yield queue


@contextlib.contextmanager
def working(store, library):
    """Yields a queue whose workers are ready."""
    with producing(store, library) as queue:
        for i in range(WORKERS):
            queue.start_worker(store.addresses[(i + 1) % len(store.addresses)])
        queue.wait_working()
        yield queue


def keep_busy(queue: task_queues.Queue, seconds: float) -> int:
    """Adds a job for each one that is finished. Returns their number."""
    before, end = len(queue.finished), time.monotonic() + seconds
    while time.monotonic() < end:
        queue.add(len(queue.finished) + WORKERS + WAITING - queue.added)
        queue.wait_finished(len(queue.finished) + 1)
    return len(queue.finished) - before


def keep_adding(queue: task_queues.Queue, seconds: float) -> int:
    """Adds one bulk of jobs after the other. Returns the number of jobs."""
    before, end = queue.added, time.monotonic() + seconds
    while time.monotonic() < end:
        queue.add(BULK)
        queue.wait_added()
    return queue.added - before


def work_off(queue: task_queues.Queue, seconds: float, jobs: int) -> int:
    """Waits until the time is over or so many jobs are finished. Returns their number."""
    before, end = len(queue.finished), time.monotonic() + seconds
    while time.monotonic() < end and len(queue.finished) < before + jobs:
        if len(queue.finished) == queue.added:
            raise RuntimeError("the backlog is used up: raise its jobs_per_second")
        time.sleep(0.01)  # waking up for each job would take CPU time from the worker
        queue.wait_finished(len(queue.finished) + 1)
    return len(queue.finished) - before


def metered(store: Peer, run: Callable[[], int]) -> Figures:
    """The figures of one run of a library, which returns its number of jobs."""
    began, before, relay_before = time.monotonic(), store.cpu_seconds(), store.relay_seconds()
    jobs = run()
    seconds = time.monotonic() - began
    cpu_s, busiest = store.cpu_since(before)
    figures = {"per_second": jobs / seconds, "servers_us": cpu_s / jobs * 1e6, "busiest": busiest}
    if relay_s := store.relay_seconds() - relay_before:
        figures["relay_us"] = relay_s / jobs * 1e6
    return figures


def run_steady(store: Peer, work: str, seconds: float, rounds: int) -> Iterator[Figures]:
    """The runs of a producer and workers that keep pace with each other."""
    with working(store, STEADY[work]) as queue:
        for _ in range(rounds):
            keep_busy(queue, WARMUP_S)
            yield metered(store, lambda: keep_busy(queue, seconds))
            queue.wait_finished()


def run_adding(store: Peer, work: str, seconds: float, rounds: int) -> Iterator[Figures]:
    """The runs of a producer alone."""
    with producing(store, ADDING[work], BULK=str(BULK)) as queue:
        queue.wait_added()
        keep_adding(queue, LIBRARY_S)
        for _ in range(rounds):
            yield metered(store, lambda: keep_adding(queue, seconds))


def run_backlog(store: Peer, work: str, seconds: float, rounds: int) -> Iterator[Figures]:
    """The runs of a worker alone."""
    backlog = BACKLOGS[work]
    rate, settings = backlog.jobs_per_second, {"CONCURRENCY": str(backlog.concurrency)}
    with producing(store, backlog.library, BULK=str(BULK), **settings) as queue:
        queue.add(int(rate * (rounds * seconds + 1.5 * LIBRARY_S)))  # some remain at the end
        queue.wait_added()
        queue.start_worker(store.addresses[-1])
        queue.wait_finished(1)
        work_off(queue, LIBRARY_S, int(rate * LIBRARY_S))
        for _ in range(rounds):
            yield metered(store, lambda: work_off(queue, seconds, int(rate * seconds)))


def measure(work, directory, seconds, rounds):
    """Returns the median figures of each store, or None if the library is not installed."""
    if work in LIBRARIES and not task_queues.prepare(LIBRARIES[work]):
        return None
    with contextlib.ExitStack() as stack:
        runs = {stack.enter_context(store): [] for store in stores(work, directory)}
        if work in LOADS:
            for store in [*runs] * rounds:
                runs[store].append(run_load(store, work, seconds))
        else:  # idle workers poll, so the stores do not take turns
            run = run_steady if work in STEADY else run_adding if work in ADDING else run_backlog
            for store, found in runs.items():
                found += run(store, work, max(seconds, LIBRARY_S), rounds)
    return {
        store.name: {name: statistics.median(run[name] for run in found) for name in found[0]}
        for store, found in runs.items()
    }


def compared(found: dict[str, Figures], name: str, digits: int) -> Iterator[str]:
    """The cells for one figure: that of dkv, and for each Redis its own and the ratio."""
    own = found["dkv"][name]
    yield f"{own:,.0f}"
    for store in "Redis", WITH_WAIT:
        other = found[store][name] if store in found else None
        yield from (f"{other:,.0f}", f"{own / other:.{digits}f}") if other else ("", "")


def markdown(results):
    """The table for the results of `measure`, by their kind of work."""
    others = ["Redis", "ratio", "with WAIT", "ratio"]
    heads = ["", "per second", *others, "CPU µs", *others, "relay", "busiest node"]
    table = [heads, ["---"] * len(heads)]
    for work, found in results.items():
        cells = [work, *compared(found, "per_second", 2), *compared(found, "servers_us", 1)]
        relay_us = found.get(WITH_WAIT, {}).get("relay_us")
        cells.append(f"{relay_us:,.0f}" if relay_us else "")
        table.append([*cells, f"{100 * found['dkv']['busiest']:.0f} %"])
    return "\n".join(" ".join(f"| {' | '.join(cells)} |".split()) for cells in table)


def measure_all(only, seconds, rounds):
    """Measures the chosen kinds of work, prints their table, and returns the results."""
    results = {}
    for work in chosen(only):
        with tempfile.TemporaryDirectory(prefix="dkv-bench-", dir=ROOT / "build") as directory:
            if found := measure(work, Path(directory), seconds, rounds):
                results[work] = found
            else:
                print(f"{work} is left out, because its tools are not installed")
    if results:
        print(f"\nqueues; CPU time is that of the servers\n\n{markdown(results)}")
    return results


def main():
    """Measures the build of this tree."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--seconds", type=float, default=1.5, help="length of each run")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", default="", help="the row with this title, or all with this text")
    arguments = parser.parse_args()
    if not chosen(arguments.only):
        parser.error(f"no row has this text. The rows are: {'; '.join(WORK)}")
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # stops the servers
    peers.LOADS = peers.TREE_LOADS
    measure_all(arguments.only, arguments.seconds, arguments.rounds)


if __name__ == "__main__":
    main()
