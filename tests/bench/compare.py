"""`make bench`: compares dkv with Redis, etcd and memcached on this machine.

    python tests/bench/compare.py [--seconds 1] [--rounds 3] [--only TEXT] [--nodes 3] [--json FILE]

Every store runs with three copies of all data. Each round measures all stores in turn, so that
other work on this machine affects all of them. The table shows the round with the median CPU time.
Its last two columns compare each run with Redis's in the same round, and show the median ratio.
"""

import argparse
import contextlib
import json
import shutil
import signal
import statistics
import tempfile
from dataclasses import asdict
from pathlib import Path

import peers
from peers import Case
from rich.console import Console
from rich.table import Table

ROOT = Path(__file__).resolve().parents[2]
FAST = Path("/dev/shm")

REDIS = "Redis, synced"  # the store that all others are compared with
ANY_KEY = 100_000_000  # so many that hardly any key is chosen twice

CASES = [
    Case("put", 1000, 1, 10_000),
    Case("put", 1000, 64, 10_000),
    Case("put", 1000, 1024, 10_000),
    Case("get", 1000, 1, 10_000),
    Case("get", 1000, 64, 10_000),
    Case("get", 1000, 1024, 10_000),
    Case("put", 1000, 8, 10_000, processes=8),
    Case("get", 1000, 8, 10_000, processes=8),
    Case("create", 1000, 1, ANY_KEY),
    Case("create", 1000, 64, ANY_KEY),
    Case("put", 1000, 1, 10_000, threads=64),
    Case("get", 1000, 1, 10_000, threads=64),
    Case("put", 100, 64, 10_000),
    Case("get", 100, 64, 10_000),
    Case("put", 1 << 20, 8, 50),
    Case("get", 1 << 20, 8, 50),
    Case("HSET", 1000, 64, 10_000),
    Case("HGET", 1000, 64, 10_000),
    Case("ZADD", 1000, 64, 10_000),
    Case("LPUSH", 1000, 64, 10_000),
    Case("lock", 32, 64, 10_000),
    Case("INCR", 8, 64, 1),
    Case("INCR", 8, 1000, 1),
]
WITHOUT_KEYS = ("create", "lock", "INCR")  # these need no keys in advance

NOTES = """\
When a put is confirmed, the value is
  dkv, synced            on disk on 3 nodes (fdatasync; writes that arrive together share one)
  dkv, in memory         the same, but in a memory file system, where fdatasync costs nothing
  dkv, Redis port        the same, through the Redis protocol
  dkv, with TLS          the same as dkv, synced; all connections are encrypted
  dkv, gRPC              the same as dkv, synced; the client uses gRPC instead of dkv's own protocol
  Redis, synced          on disk on all 3 servers (appendfsync always; WAIT 2 0 for both replicas)
  Redis, in memory       in the memory of all 3 servers (WAIT 2 0), not in a file
  etcd, synced           on disk on 2 of 3 members (a Raft majority)
  memcached, 3 copies    in the memory of all 3 servers; the client writes to each, without repair

"create" is a put that succeeds only if the key does not exist: if_absent in dkv, SET NX in Redis,
a transaction in etcd.

The rows "command" go through the Redis protocol. Each hash, sorted set and list has ten items of
100 bytes. HSET and ZADD change one of them, and HGET reads one. An LPUSH includes an LTRIM, which
keeps the list at ten items. A lock is two steps, as in redis-py's Lock: SET NX PX, and then a
script that releases the lock. INCR is a pipeline for one key.

One server answers a get. For a linearizable get, etcd's leader first asks the other members whether
it is still the leader.

Clients
  dkv                    its own C client in `dkv bench`, with one stream to each node; one thread,
                         or several threads that each wait for one operation at a time
  etcd                   one connection with unary calls, through the same gRPC library as dkv
  Redis, memcached       a C program with one epoll loop. "4 connections × 16" sends batches of 16
                         operations on each of 4 connections (for Redis, with one WAIT per batch of
                         puts); its latencies are those of whole batches

"CPU µs/op" is the CPU time per operation of the client and all servers together. They all run on
this machine. "CPU / Redis" and "p50 / Redis" compare with the first row of "Redis, synced";
for a command, with the row that has the same connections."""


def stores(stack, disk, fast, nodes, cases):
    """Starts the stores that take part in one of the cases."""
    started = [
        peers.Dkv("dkv, synced", disk / "dkv", nodes),
        peers.DkvPlain("dkv, Redis port", disk / "plain", nodes),
        peers.Dkv("dkv, with TLS", disk / "tls", nodes, tls=True),
        peers.Dkv("dkv, gRPC", disk / "grpc", nodes, plain=False),
        peers.Redis(REDIS, disk / "redis", synced=True),
        peers.Etcd("etcd, synced", disk / "etcd"),
        peers.Dkv("dkv, in memory", fast / "dkv", nodes),
        peers.Redis("Redis, in memory", fast / "redis", synced=False),
        peers.Memcached("memcached, 3 copies", fast / "memcached"),
    ]
    return [stack.enter_context(store) for store in started if any(map(store.layouts, cases))]


def median(runs):
    """Returns the run with the median CPU time."""
    middle = statistics.median_low(run.cpu_us for run in runs)
    return next(run for run in runs if run.cpu_us == middle)


def title(case):
    """Describes a case in words."""
    size = f"{case.size >> 20} MiB" if case.size >= 1 << 20 else f"{case.size:,} B"
    if case.op in peers.COMMANDS:
        on = "" if case.op in WITHOUT_KEYS else f" on {size}"
        return f"command {case.op}{on}, {case.outstanding:,} outstanding"
    if case.threads > 1:
        return f"{case.op} {size}, {case.threads} threads × 1 outstanding"
    many = f"{case.processes} processes × " if case.processes > 1 else ""
    return f"{case.op} {size}, {many}{case.outstanding} outstanding"


def measure(case, running, arguments, console):
    """Measures one case; returns its rows: (store, layout, the run of each round)."""
    runs = {}
    for round in range(arguments.rounds):
        for store in running:
            for name, layout in store.layouts(case):
                with console.status(f"{title(case)}: {store.name}, round {round + 1}"):
                    run = store.run(case, layout, arguments.warmup, arguments.seconds)
                runs.setdefault((store.name, name), []).append(run)
    return [(store, layout, found) for (store, layout), found in runs.items()]


def ratio(runs, others, name):
    """Formats the median ratio of a result to that of another store in the same round."""
    pairs = zip(runs, others, strict=False)
    ratios = [getattr(run, name) / getattr(other, name) for run, other in pairs]
    return f"{statistics.median(ratios):.2f}" if ratios else ""


def add_rows(table, case, rows):
    """Adds one case to the table."""
    of_redis = {layout: runs for store, layout, runs in rows if store == REDIS}
    first = next(iter(of_redis.values()), [])
    table.add_row(f"[bold]{title(case)}")
    for store, layout, runs in rows:
        run = median(runs)
        redis = of_redis[layout] if case.op in peers.COMMANDS else first
        table.add_row(
            f"  {store}",
            layout,
            f"{run.per_second:,.0f}",
            ms(run.p50_us),
            ms(run.p99_us),
            f"{run.cpu_us:,.1f}",
            f"{run.client_us:,.1f}",
            f"{run.servers_us:,.1f}",
            ratio(runs, redis, "cpu_us"),
            ratio(runs, redis, "p50_us"),
        )
    table.add_section()


def ms(us):
    """Formats microseconds as milliseconds."""
    return f"{us / 1000:.3f}" if us < 100_000 else f"{us / 1000:.0f}"


def new_table():
    """Returns an empty table with its column heads."""
    table = Table(box=None, padding=(0, 2, 0, 0))
    table.add_column("")
    table.add_column("")
    results = ("ops/s", "p50 ms", "p99 ms", "CPU µs/op", "client", "servers")
    for head in (*results, "CPU / Redis", "p50 / Redis"):
        table.add_column(head, justify="right")
    return table


def parse():
    """Parses the command line."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--seconds", type=float, default=1.0, help="length of each run")
    parser.add_argument("--warmup", type=float, default=0.3)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", default="", help='only cases with this text, as in "put 1,000 B"')
    parser.add_argument("--nodes", type=int, default=3, help="of dkv; the others have 3 servers")
    parser.add_argument("--json", type=Path, help="also write the results to this file")
    return parser.parse_args()


def main():
    """Measures all cases and prints the table."""
    arguments = parse()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    console = Console() if Console().is_terminal else Console(width=160)
    cases = [case for case in CASES if arguments.only in title(case)]
    found = []
    (ROOT / "build").mkdir(exist_ok=True)
    disk = Path(tempfile.mkdtemp(prefix="bench-", dir=ROOT / "build"))
    fast = Path(tempfile.mkdtemp(prefix="dkv-bench-", dir=FAST if FAST.is_dir() else None))
    with contextlib.ExitStack() as stack:
        stack.callback(shutil.rmtree, disk, ignore_errors=True)
        stack.callback(shutil.rmtree, fast, ignore_errors=True)
        with console.status("starting the stores"):
            running = stores(stack, disk, fast, arguments.nodes, cases)
        filled = None
        for case in cases:
            is_command = case.op in peers.COMMANDS
            needed = peers.COMMANDS[case.op][0] if is_command else "string", case.size
            if case.op not in WITHOUT_KEYS and filled != needed:
                filled = needed
                for store in running:
                    if is_command and not store.layouts(case):
                        continue
                    with console.status(f"writing {case.keys:,} keys: {store.name}"):
                        store.fill(case)
            found.append((case, measure(case, running, arguments, console)))
    table = new_table()
    for case, rows in found:
        add_rows(table, case, rows)
    console.print(table)
    print(f"\nMedian of {arguments.rounds} runs of {arguments.seconds:g} s.\n{NOTES}")
    if arguments.json:
        rows = [
            {"case": asdict(case), "store": store, "layout": layout, **asdict(median(runs))}
            for case, group in found
            for store, layout, runs in group
        ]
        arguments.json.write_text(json.dumps(rows, indent=1) + "\n")


if __name__ == "__main__":
    main()
