"""`make bench-queues`: job queues on three nodes, beside Redis with three synced copies.

    python tests/bench/queues.py [--seconds 2] [--rounds 3] [--only TEXT]

`make bench` includes these rows, and measures them with the wheel. The clients use all three nodes.
"""

import argparse
import contextlib
import statistics
import sys
import tempfile
import time
from pathlib import Path

import peers
from peers import Case

ROOT = Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT / "tests"))
import task_queues  # noqa: E402

WORKERS = 4
WAITING = 10
WARMUP_S = 0.3
LIBRARY_S = 1.0  # the shortest run of a library: it finishes only some hundred jobs in this time

LOADS = {
    "job script, 16 clients": Case("job", 100, 16, 100_000_000),
    "job script, 1 client": Case("job", 100, 1, 100_000_000),
    "MULTI of 2 keys, 1 client": Case("MULTI", 8, 1, 1),
    "script with 7 undeclared keys, 1 client": Case("undeclared", 8, 1, 1),
}
WORK = [*LOADS, "Celery", "dramatiq", "Sidekiq", "asynq"]


def chosen(text):
    """The kinds of work whose title contains the text."""
    return [work for work in WORK if text in f"queues: {work}"]


def stores(directory):
    """Both stores, not yet started."""
    return [
        peers.DkvPlain("dkv", directory / "dkv", 3, entries=3),
        peers.Redis("Redis", directory / "redis", synced=True),
    ]


def run_load(store, work, seconds):
    """One run of tcp_load."""
    case = LOADS[work]
    run = store.run(case, (case.outstanding, 1, "redis"), WARMUP_S, seconds)
    return {"per_second": run.per_second, "servers_us": run.servers_us, "busiest": run.busiest}


@contextlib.contextmanager
def working(store, library):
    """Yields a queue whose workers are ready."""
    with (
        tempfile.TemporaryDirectory() as directory,
        task_queues.Queue(library, directory, store.addresses[0]) as queue,
    ):
        for i in range(WORKERS):
            queue.start_worker(store.addresses[(i + 1) % len(store.addresses)])
        queue.wait_working()
        yield queue


def keep_busy(queue, seconds):
    """Adds a job for each one that is finished."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        queue.add(len(queue.finished) + WORKERS + WAITING - queue.added)
        queue.wait_finished(len(queue.finished) + 1)


def run_library(store, queue, seconds):
    """One run of a library."""
    keep_busy(queue, WARMUP_S)
    jobs, began, before = len(queue.finished), time.monotonic(), store.cpu_seconds()
    keep_busy(queue, seconds)
    jobs, seconds = len(queue.finished) - jobs, time.monotonic() - began
    cpu_s, busiest = store.cpu_since(before)
    queue.wait_finished()
    return {"per_second": jobs / seconds, "servers_us": cpu_s / jobs * 1e6, "busiest": busiest}


def measure(work, directory, seconds, rounds):
    """Returns the median figures of each store, or None if the library is not installed."""
    if work not in LOADS and not task_queues.prepare(work):
        return None
    with contextlib.ExitStack() as stack:
        runs = {stack.enter_context(store): [] for store in stores(directory)}
        if work in LOADS:
            for store in [*runs] * rounds:
                runs[store].append(run_load(store, work, seconds))
        else:  # idle workers poll, so the stores do not take turns
            for store, found in runs.items():
                with working(store, work) as queue:
                    seconds = max(seconds, LIBRARY_S)
                    found += [run_library(store, queue, seconds) for _ in range(rounds)]
    return {
        store.name: {name: statistics.median(run[name] for run in found) for name in found[0]}
        for store, found in runs.items()
    }


def markdown(results):
    """The table for the results of `measure`, by their kind of work."""
    heads = ["", "per second", "Redis", "ratio", "CPU µs", "Redis", "ratio", "busiest node"]
    table = [heads, ["---"] * len(heads)]
    for work, found in results.items():
        cells = [work]
        for name, digits in ("per_second", 2), ("servers_us", 1):
            own, other = found["dkv"][name], found["Redis"][name]
            cells += [f"{own:,.0f}", f"{other:,.0f}", f"{own / other:.{digits}f}"]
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
    parser.add_argument("--seconds", type=float, default=2.0, help="length of each run")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", default="", help="only rows with this text")
    arguments = parser.parse_args()
    peers.LOADS = peers.TREE_LOADS
    measure_all(arguments.only, arguments.seconds, arguments.rounds)


if __name__ == "__main__":
    main()
