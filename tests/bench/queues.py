"""`make bench-queues`: job queues on dkv, beside Redis with three synced copies.

    python tests/bench/queues.py [--seconds 1] [--rounds 3] [--only TEXT] [--node X] [--base X]

`make bench` includes these rows, and measures them with the wheel. The clients use all nodes. Each
library runs on Redis twice: directly, and through wait_relay.py. The stores take short turns, and
the workers of the others are paused meanwhile. An error or a lost or repeated job ends the run.

The job script changes three keys of a queue and adds a fourth. Libraries have one producer, four
workers that run one job at a time, and up to ten jobs waiting, unless the row says otherwise. Idle
workers of dramatiq and asynq poll after 10 ms instead of a second. asynq needs Go. In the rows
without a library, Redis's clients wait for both replicas. The relay's CPU time counts apart.

--node measures a wheel, a built tree or a dkv-node program in place of this tree. --base adds one
of these, or a commit, as a further store. The larger clusters have teams, except with these two
options or DKV_NODE, because older versions lack them. `--only Lua` chooses the work that scripts
dominate.
"""

import argparse
import contextlib
import itertools
import os
import signal
import statistics
import sys
import tempfile
import time
import zipfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import check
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
SETTLE_S = 0.1  # for workers to acknowledge their last jobs
ALONE_S = 1.1  # so long after a producer's last job, the worker's node coordinates
EMPTIED_JOBS = 6500
BASE = "base"
WITH_WAIT = "Redis with WAIT"

Figures = dict[str, float]

CROWDED = "48 queues, 12 nodes"  # has no base, because versions before 0.5.0 return errors
WAITS = "job script and WAIT, 6 nodes"  # otherwise only Redis gets WAIT, which dkv does not need
LARGER = {
    "job script, 6 nodes": Case("job", 100, 16, 100_000_000, nodes=6),
    WAITS: Case("job", 100, 16, 100_000_000, nodes=6),
    "job script, 12 nodes": Case("job", 100, 16, 100_000_000, nodes=12),
    "48 queues, 3 nodes": Case("queues", 100, 384, 100_000_000),
    CROWDED: Case("queues", 100, 384, 100_000_000, nodes=12),
}
LOADS = {
    "job script, 16 clients": Case("job", 100, 16, 100_000_000),
    "job script, 1 client": Case("job", 100, 1, 100_000_000),
    **LARGER,
    "MULTI of 2 keys, 1 client": Case("MULTI", 8, 1, 1),
    "script with 7 undeclared keys, 1 client": Case("undeclared", 8, 1, 1),
}
STEADY = {name: name for name in ("Celery", "dramatiq", "Sidekiq", "asynq")}
STEADY["BullMQ, concurrency 1"] = "BullMQ"


@dataclass(frozen=True)
class Backlog:
    """One worker process works off jobs that were added while it was paused."""

    library: str
    concurrency: int
    jobs_per_second: int  # the backlog lasts at this rate; a faster store has shorter runs


BACKLOGS = {
    "BullMQ, concurrency 50": Backlog("BullMQ", 50, 2000),
    "Sidekiq, 32 threads": Backlog("Sidekiq", 32, 5000),
}
ADDING = {"BullMQ, addBulk": "BullMQ"}
EMPTYING = {"RQ, empty()": "RQ"}
LIBRARIES = STEADY | ADDING | EMPTYING
LIBRARIES |= {work: backlog.library for work, backlog in BACKLOGS.items()}
WORK = [*LOADS, *LIBRARIES]
LUA = ["job script, 16 clients", *LARGER, "dramatiq", "asynq", *EMPTYING]
LUA += ["BullMQ, concurrency 1", "BullMQ, concurrency 50"]


def chosen(text: str) -> list[str]:
    """The kind of work with this title, or else all whose title contains the text."""
    if text == "Lua":
        return LUA
    return [text] if text in WORK else [work for work in WORK if text in f"queues: {work}"]


def stores(work: str, directory: Path, base: Path | None) -> list[Peer]:
    """The stores for this work, not yet started."""
    nodes = LOADS[work].nodes if work in LOADS else 3
    teams = nodes > 3 and not base and "DKV_NODE" not in os.environ
    dkv = [peers.DkvPlain("dkv", directory / "dkv", nodes, entries=nodes, teams=teams)]
    if base and work != CROWDED:
        dkv.append(peers.DkvPlain(BASE, directory / BASE, nodes, entries=nodes, node=base))
    for store in dkv:
        store.sends_wait = work == WAITS
    if work in LOADS:  # tcp_load sends WAIT to Redis itself
        return [*dkv, peers.Redis(WITH_WAIT, directory / "waiting", synced=True)]
    redis = peers.Redis("Redis", directory / "redis", synced=True)
    return [*dkv, redis, peers.RelayedRedis(WITH_WAIT, directory / "waiting")]


def run_load(store: Peer, work: str, seconds: float) -> Iterator[Figures]:
    """The runs of tcp_load."""
    case = LOADS[work]
    while True:
        run = store.run(case, (case.outstanding, 1, "redis"), WARMUP_S, seconds)
        yield {"per_second": run.per_second, "servers_us": run.servers_us, "busiest": run.busiest}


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


def work_off(queue: task_queues.Queue) -> int:
    """Waits until all jobs are finished. Returns how many were left."""
    before = len(queue.finished)
    while len(queue.finished) < queue.added:
        time.sleep(0.005)  # waking up for each job would take CPU time from the worker
        queue.wait_finished(len(queue.finished) + 1)
    return len(queue.finished) - before


def check_jobs(store: Peer, queue: task_queues.Queue) -> None:
    """Fails unless each job runs exactly once."""
    queue.wait_finished()
    while queue.read_finished(SETTLE_S):
        pass
    if wrong := {n: queue.finished[n] for n in range(queue.added) if queue.finished[n] != 1}:
        raise RuntimeError(f"{store.name}: these jobs have not run exactly once: {wrong}")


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


def run_steady(store: Peer, work: str, seconds: float) -> Iterator[Figures]:
    """The runs of a producer and workers that keep pace with each other."""
    with working(store, STEADY[work]) as queue:
        keep_busy(queue, LIBRARY_S)
        while True:
            keep_busy(queue, WARMUP_S)
            figures = metered(store, lambda: keep_busy(queue, seconds))
            check_jobs(store, queue)
            with queue.paused_workers():  # idle ones poll
                yield figures


def run_adding(store: Peer, work: str, seconds: float) -> Iterator[Figures]:
    """The runs of a producer alone."""
    with producing(store, ADDING[work], BULK=str(BULK)) as queue:
        queue.wait_added()
        keep_adding(queue, LIBRARY_S)
        while True:
            yield metered(store, lambda: keep_adding(queue, seconds))


def run_backlog(store: Peer, work: str, seconds: float) -> Iterator[Figures]:
    """The runs of a worker alone."""
    backlog = BACKLOGS[work]
    rate, settings = backlog.jobs_per_second, {"CONCURRENCY": str(backlog.concurrency)}
    with producing(store, backlog.library, BULK=str(BULK), **settings) as queue:
        queue.start_worker(store.addresses[-1])
        queue.add(int(rate * LIBRARY_S))
        queue.wait_added()
        figures = None
        while True:
            check_jobs(store, queue)
            with queue.paused_workers():
                if figures:
                    yield figures
                queue.add(int(rate * seconds))
                queue.wait_added()
                if isinstance(store, peers.DkvPlain):
                    time.sleep(ALONE_S)
            figures = metered(store, lambda: work_off(queue))


def run_emptying(store: Peer, _work: str, _seconds: float) -> Iterator[Figures]:
    """The runs of RQ's `empty()`. Its jobs are copies of one, because RQ adds them slowly."""
    import redis
    import rq

    ids = [f"{number:036}" for number in range(EMPTIED_JOBS)]
    url = f"redis://{store.addresses[0]}?protocol=2"
    with redis.Redis.from_url(url, socket_timeout=task_queues.PATIENCE_S) as client:
        queue = rq.Queue(connection=client)
        fields = queue.create_job("os.getpid").to_dict()
        for turn in itertools.count():
            with client.pipeline(transaction=False) as pipeline:
                for job in ids:
                    pipeline.hset(f"rq:job:{turn}{job}", mapping=fields)
                pipeline.rpush(queue.key, *(f"{turn}{job}" for job in ids)).execute()
            figures = metered(store, queue.empty)
            if left := client.keys("rq:job:*"):
                raise RuntimeError(f"{store.name}: {len(left)} jobs are left")
            yield figures


def runs_of(store: Peer, work: str, seconds: float) -> Iterator[Figures]:
    """An endless series of runs. Closing it stops the clients."""
    if work in LOADS:
        return run_load(store, work, seconds)
    kinds = {run_steady: STEADY, run_adding: ADDING, run_backlog: BACKLOGS, run_emptying: EMPTYING}
    run = next(run for run, titles in kinds.items() if work in titles)
    return run(store, work, max(seconds, LIBRARY_S))


def measure(work, directory, seconds, rounds, base=None):
    """Returns the median figures of each store, or None if the library is not installed."""
    if work in LIBRARIES and not task_queues.prepare(LIBRARIES[work]):
        return None
    with contextlib.ExitStack() as stack:
        series = {}
        for store in map(stack.enter_context, stores(work, directory, base)):
            series[store.name] = runs_of(store, work, seconds)
            stack.callback(series[store.name].close)
        runs = {store: [] for store in series}
        for number in range(rounds):
            for store in reversed(series) if number % 2 else series:
                runs[store].append(next(series[store]))
    return {
        store: {name: statistics.median(run[name] for run in found) for name in found[0]}
        for store, found in runs.items()
    }


def compared(found: dict[str, Figures], name: str, digits: dict[str, int]) -> Iterator[str]:
    """The cells for one figure: that of dkv, and its ratio to that of each store in `digits`."""
    own = found["dkv"][name]
    yield f"{own:,.0f}"
    for store, n in digits.items():
        other = found[store][name] if store in found else None
        yield f"{own / other:.{n}f}" if other else ""


def markdown(results):
    """The manual's table for the results of `measure`, by their kind of work."""
    base = {BASE: 2} if any(BASE in found for found in results.values()) else {}
    others = ["relative to Redis", "with WAIT", *base]
    heads = ["", "per second", *others, "CPU time, µs", *others, "relay, µs", "busiest node, µs"]
    table = [heads, ["---"] * len(heads)]
    for work, found in results.items():
        cells = [work, *compared(found, "per_second", {"Redis": 2, WITH_WAIT: 2} | base)]
        cells += compared(found, "servers_us", {"Redis": 1, WITH_WAIT: 1} | base)
        relay_us = found.get(WITH_WAIT, {}).get("relay_us")
        cells.append(f"{relay_us:,.0f}" if relay_us else "")
        table.append([*cells, f"{found['dkv']['busiest'] * found['dkv']['servers_us']:,.0f}"])
    return "\n".join(" ".join(f"| {' | '.join(cells)} |".split()) for cells in table)


def measure_all(only, seconds, rounds, base=None):
    """Measures the chosen kinds of work, prints their table, and returns the results."""
    results = {}
    for work in chosen(only):
        with tempfile.TemporaryDirectory(prefix="dkv-bench-", dir=ROOT / "build") as directory:
            if found := measure(work, Path(directory), seconds, rounds, base):
                results[work] = found
            else:
                print(f"{work} is left out, because its tools are not installed")
    if results:
        print(f"\nqueues; CPU time is that of the servers\n\n{markdown(results)}")
    return results


def node_in(path: Path, directory: Path) -> Path:
    """The node of a tree, or of a wheel, which it unpacks into `directory`; or else `path`."""
    if not path.exists():
        raise SystemExit(f"{path} does not exist")
    if path.suffix == ".whl":
        with zipfile.ZipFile(path) as wheel:
            wheel.extractall(directory)
        (directory / "dkv/bin/dkv-node").chmod(0o755)
        path = directory
    return (path / "dkv/bin/dkv-node" if path.is_dir() else path).resolve()


def main():
    """Measures the build of this tree."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seconds", type=float, default=1.0, help="length of each run")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", default="", help="the row with this title, or all with this text")
    parser.add_argument("--node", type=Path, help="a wheel, tree or program to measure")
    parser.add_argument("--base", type=Path, help="a commit, wheel, tree or program to compare")
    arguments = parser.parse_args()
    if not chosen(arguments.only):
        parser.error(f"no row has this text. The rows are: {'; '.join(WORK)}")
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # stops the servers
    peers.LOADS = peers.TREE_LOADS
    if arguments.base and not arguments.base.exists():
        check.build_base(str(arguments.base))
        arguments.base = check.TREE
    with tempfile.TemporaryDirectory(prefix="dkv-nodes-", dir=ROOT / "build") as unpacked:
        if arguments.node:
            os.environ["DKV_NODE"] = str(node_in(arguments.node, Path(unpacked, "dkv")))
        base = arguments.base and node_in(arguments.base, Path(unpacked, BASE))
        measure_all(arguments.only, arguments.seconds, arguments.rounds, base)


if __name__ == "__main__":
    main()
