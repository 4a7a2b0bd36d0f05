"""`make bench-scale`: how capacity grows with the nodes, as if each had its own core and disk.

    python tests/bench/scale.py --nodes 3 12 --only SET jobs --runs 1 --no-redis

It reports the CPU time per operation at the busiest node, next to Redis Cluster. Each node adds 128
requests in flight, 1,000 keys with 100-byte values, and 16 queues. Both stores keep three synced
copies. `make` measures the wheel's node; DKV_NODE names another node program. The rows:

  get, put              one of dkv's clients per node, as if each ran on its own machine
  GET, HGET, SET, INCR  Redis connections that wait for each reply
  jobs                  the same, with a script that changes three keys of a queue and adds a fourth
  pipelined-GET         only on request: 32 connections per node, with pipelines of 16
  BullMQ                only on request: one real queue with four workers; needs Node.js

Redis clients send any key to any node of dkv. With Redis Cluster they go straight to the key's
primary, give each queue a hash tag, and follow each write with `WAIT 2 0`.

Many nodes that share a few cores would mostly measure the scheduler. So unmodified servers run in
slow motion, with the preloaded slow_motion.c:

- The clocks of servers and clients are slowed, and timeouts stretch accordingly. Only BullMQ's own
  processes keep the real clock.
- A server sleeps whenever it has used more CPU time than has passed on its clock. Requests then
  form batches, as on a saturated core. Clients have no such limit, and their time doesn't count.
- The data is kept in memory. Each sync takes 200 µs, and is charged 30 µs of CPU time.
- The network is the loopback interface, with no added delay.

Each run has new clusters, and sizes and stores take turns. After a warm-up for the read leases, a
measurement lasts at least 80 ms of the servers' time, and six operations per client. That is too
short to include log merges. The servers share the processor's caches, so compare only the ratios.

The line of each run shows dkv's packets to peers and to its own clients, the syncs and the
wake-ups, per operation. `busy` is the load of the busiest node's core. `late` is the share of the
time that a server waited for a real core. Above 0.5, use a quieter machine or a larger --slower.

The exit status is 1 if an operation has failed, or a counter differs from the number of successful
replies. In slow motion with teams, it is also 1 if a ratio to three nodes is more than 15 % above
its target in scale_report.py. GET on six nodes is known to miss its target of 0.8: half of the
requests are forwarded, which costs nearly as much as the second team adds.
"""

import argparse
import contextlib
import dataclasses
import json
import os
import resource
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import scale_report as report
from scale_report import BASE, DKV, REDIS, Result
from scale_rows import ROWS, Load
from scale_stores import DkvCluster, RedisCluster, Store
from slow_motion import SlowMotion

OUT = Path(__file__).resolve().parents[2] / "build/bench"
WARM_TURNS = 20  # operations per client; a node treats one as a writer after 16 (plain/gather.c)
LEASES_S = 0.8  # of GETs, until read leases cover all keys; before that, they cost half more
MEASURED_TURNS = 6
SAMPLE_S = 0.02  # real time, like the next one
PHASE_MAX_S = 120


@contextlib.contextmanager
def started(name: str, n: int, options: argparse.Namespace) -> Iterator[tuple[Store, SlowMotion]]:
    """A new cluster and its clock."""
    with contextlib.ExitStack() as stack:
        shared, data = (
            Path(stack.enter_context(tempfile.TemporaryDirectory(dir=parent)))
            for parent in ("/dev/shm", "/var/tmp" if options.real else "/dev/shm")
        )
        motion = SlowMotion(shared, options.real)
        if name == REDIS:
            store = RedisCluster(name, data / "redis", n)
        else:
            node = options.base if name == BASE else None
            store = DkvCluster(name, data / "dkv", n, entries=n, node=node, teams=options.teams)
        with mock.patch.dict(os.environ, motion.environment):
            stack.enter_context(store)
        yield store, motion


def watch(
    load: Load, motion: SlowMotion, pids: list[int], seconds: float, turns: int
) -> list[float]:
    """Waits for `seconds`, and for `turns` operations per client. Returns the operations and each
    server's CPU time, per second. Replies come in batches, so it fits lines to many samples."""
    until, goal = motion.seconds() + seconds, load.succeeded() + turns * load.clients
    deadline = time.monotonic() + PHASE_MAX_S
    times, samples = [], []
    while len(times) < 2 or times[-1] < until or samples[-1][0] < goal:
        if time.monotonic() > deadline and load.succeeded() < goal:
            raise TimeoutError("the cluster serves hardly any requests")
        if times:
            time.sleep(SAMPLE_S)
        times.append(motion.seconds())
        samples.append([load.succeeded(), *map(motion.cpu_seconds, pids)])
    return [statistics.linear_regression(times, each).slope for each in zip(*samples, strict=True)]


def measure(row: str, store: Store, motion: SlowMotion, options: argparse.Namespace) -> Result:
    pids = store.pids()
    factor = options.slower or max(12, 2 * len(pids))
    seconds = options.seconds or (1 if options.real else 0.08)
    needs_leases = store.name != REDIS and ROWS[row].command.startswith("GET")
    load = Load(row, store, motion)
    try:
        motion.slow_down(max(1, factor // 3))  # the warm-up may use the whole machine
        watch(load, motion, [], 0, 1)
        watch(load, motion, [], LEASES_S if needs_leases else seconds, WARM_TURNS)
        motion.slow_down(factor)
        watch(load, motion, [], seconds / 8, 1)
        before, began, done = motion.counts(pids), time.monotonic(), load.succeeded()
        rate, *cpu = watch(load, motion, pids, seconds, MEASURED_TURNS)
        counts, done = motion.counts(pids) - before, load.succeeded() - done
        late = counts["late"] / (time.monotonic() - began) / len(pids)
        motion.slow_down(max(1, factor // 3))
    finally:
        load.stop()
        motion.slow_down(1)
    times_us = (max(cpu) / rate * 1e6, sum(cpu) / rate * 1e6)
    shares = (counts[name] / done for name in ("packets", "syncs", "wakes"))
    return Result(store.name, len(pids), row, rate, *times_us, *shares, late, load.errors())


def run_once(options: argparse.Namespace) -> Iterator[Result]:
    """Measures each size of each store, so that a slow minute of the machine spoils one run."""
    rows = [row for row in ROWS if row in options.only]
    for n in options.nodes:
        plan = {DKV: rows, BASE: rows if options.base else []}
        if options.redis and n % 3 == 0:
            plan[REDIS] = [row for row in rows if ROWS[row].command]
        for name in filter(plan.get, plan):
            with started(name, n, options) as (store, motion):
                yield from (measure(row, store, motion, options) for row in plan[name])


def parse(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--nodes", type=int, nargs="+", default=report.SIZES, help="the sizes of the clusters")
    add("--only", nargs="+", choices=ROWS, default=list(report.TARGETS), help="the rows")
    add("--runs", type=int, default=5, help="the table has their medians")
    add("--no-teams", dest="teams", action="store_false", help="place keys without teams")
    add("--no-redis", dest="redis", action="store_false", help="leave out Redis Cluster")
    add("--base", type=Path, help="another dkv-node, which takes turns with this one")
    add("--real", action="store_true", help="real time, and real disks in /var/tmp")
    add("--slower", type=int, help="the clocks' factor; default: twice the nodes, at least 12")
    add("--seconds", type=float, help="of a measurement at least, by the servers' clock")
    add("--json", type=Path, default=OUT / "scale.json", help="gets the results of all runs")
    add("--chart", type=Path, help="the SVG file to draw")
    return parser.parse_args(arguments)


def main(arguments: list[str]) -> int:
    options, results = parse(arguments), []
    resource.setrlimit(resource.RLIMIT_NOFILE, [resource.getrlimit(resource.RLIMIT_NOFILE)[1]] * 2)
    options.json.parent.mkdir(parents=True, exist_ok=True)
    for _ in range(options.runs):
        for result in run_once(options):
            print(result, flush=True)
            results.append(result)
            options.json.write_text(json.dumps(list(map(dataclasses.asdict, results))))
    lines = report.medians(results)
    print(f"\nµs of CPU time per operation at the busiest node\n\n{report.markdown(lines)}\n")
    if options.chart:
        report.draw(lines, options.chart)
    problems = [str(result) for result in results if result.errors]
    if options.teams and not options.real:
        problems += report.misses(lines)
    print(*problems, sep="\n")
    return int(bool(problems))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
