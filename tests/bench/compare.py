"""`make bench`: compares dkv with Redis, Valkey, etcd and memcached on this machine.

    python tests/bench/compare.py [--seconds 2] [--rounds 3] [--only TEXT] [--json FILE]

Every store runs with three copies of all data. Each round measures all stores in turn, so that
other work on this machine affects all of them. The table shows the round with the median CPU time.
Its last two columns compare each run with the yardstick's in the same round, and show the median
ratio. The measurements of queues.py, cliffs.py, large.py and situations.py follow. report.py reads
the file with the results.

dkv's load comes from `dkv bench`, the others' from tests/bench/*_load.c. All use the same keys and
values, and check every answer. Misses are measured after a second of them, when the replicas hold
leases. Gets from etcd are serializable reads. Valkey runs if `valkey-server` is on the PATH.
"""

import argparse
import contextlib
import itertools
import json
import shutil
import signal
import statistics
import tempfile
from dataclasses import asdict
from pathlib import Path

import cliffs
import large
import peers
import queues
import situations
from peers import Case
from rich.console import Console
from rich.table import Table

ROOT = Path(__file__).resolve().parents[2]
FAST = Path("/dev/shm")

SERVERS = {"Redis": "redis-server", "Valkey": "valkey-server"}  # those that are installed take part
MISS_WARMUP_S = 1.0  # a replica answers misses alone when it has compared their token range
ANY_KEY = 100_000_000  # so many that hardly any key is chosen twice

CASES = [
    Case("put", 1000, 1, 10_000),
    Case("put", 1000, 64, 10_000),
    Case("put", 1000, 1024, 10_000),
    Case("get", 1000, 1, 10_000),
    Case("get", 1000, 64, 10_000),
    Case("get", 1000, 1024, 10_000),
    Case("miss", 1000, 1, 10_000),
    Case("miss", 1000, 64, 10_000),
    Case("put", 1000, 8, 10_000, processes=8),
    Case("get", 1000, 8, 10_000, processes=8),
    Case("create", 1000, 1, ANY_KEY),
    Case("create", 1000, 64, ANY_KEY),
    Case("put", 1000, 1, 10_000, threads=64),
    Case("get", 1000, 1, 10_000, threads=64),
    Case("transfer", 100, 1, 10_000),
    Case("transfer", 100, 64, 10_000),
    Case("put", 100, 64, 10_000),
    Case("get", 100, 64, 10_000),
    Case("put", 1 << 20, 8, 50),
    Case("get", 1 << 20, 8, 50),
    Case("LPUSH", 1000, 64, 10_000),
    Case("lock", 32, 64, 10_000),
    Case("INCR", 8, 64, 1),
    Case("INCR", 8, 1000, 1),
    *(Case(op, 1000, n, 10_000, nodes=12) for op in ("put", "get") for n in (1, 64)),
]
WITHOUT_KEYS = ("create", "miss", "lock", "INCR")  # these need no keys in advance

NOTES = """\
When a put is confirmed, the value is
  dkv, synced            on disk on 3 nodes (fdatasync; writes that arrive together share one)
  dkv, in memory         the same, but in a memory file system, where fdatasync costs nothing
  dkv, Redis port        the same, through the Redis protocol
  dkv, with TLS          the same as dkv, synced; all connections are encrypted
  dkv, gRPC              the same as dkv, synced; the client uses gRPC instead of dkv's own protocol
  Redis, synced          on disk on all 3 servers (appendfsync always; WAIT 2 0 for both replicas)
  Redis, with TLS        the same; all connections are encrypted
  Valkey, ...            the same as Redis; only if valkey-server is on the PATH
  Redis, in memory       in the memory of all 3 servers (WAIT 2 0), not in a file
  etcd, synced           on disk on 2 of 3 members (a Raft majority)
  memcached, 3 copies    in the memory of all 3 servers; the client writes to each, without repair

"create" is a put that succeeds only if the key does not exist: if_absent in dkv, SET NX in Redis,
a transaction in etcd. "miss" is a get of a key that does not exist. "transfer" reads two random
keys, and changes both in a transaction.

With 12 nodes, Redis has 4 primaries with 2 replicas each, and dkv has 4 teams. The connections are
divided among the primaries. For dkv, they all go to one node, or are divided among four.

The rows "command" go through the Redis protocol. Each list has ten items of 100 bytes, and an LPUSH
includes an LTRIM that keeps it so. A lock is two steps, as in redis-py's Lock: SET NX PX, and then
a script that releases the lock. INCR is a pipeline for one key.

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
this machine. The last two columns compare with the row that has a *: synced Redis or Valkey,
whichever needs less CPU time, or else etcd. That row has the same encryption and, for clients of
the Redis protocol, the same connections."""


def stores(disk, fast, nodes):
    """The stores with so many server processes, not yet started."""
    servers = {name: server for name, server in SERVERS.items() if shutil.which(server)}
    teams = nodes > 3
    found = [
        peers.Dkv("dkv, synced", disk / "dkv", nodes, teams=teams),
        peers.DkvPlain("dkv, Redis port", disk / "plain", nodes, teams=teams),
        *(
            peers.Redis(f"{name}, synced", disk / name, synced=True, nodes=nodes, server=server)
            for name, server in servers.items()
        ),
    ]
    if nodes > 3:
        four = peers.DkvPlain("dkv, 4 Redis ports", disk / "four", nodes, entries=4, teams=teams)
        return [*found, four]
    return [
        *found,
        peers.Dkv("dkv, gRPC", disk / "grpc", nodes, plain=False),
        peers.Dkv("dkv, with TLS", disk / "tls", nodes, tls=True),
        peers.DkvPlain("dkv, Redis port with TLS", disk / "plain-tls", nodes, encrypted=True),
        *(
            peers.Redis(f"{name}, with TLS", disk / server, True, encrypted=True, server=server)
            for name, server in servers.items()
        ),
        peers.Etcd("etcd, synced", disk / "etcd"),
        peers.Dkv("dkv, in memory", fast / "dkv", nodes),
        peers.Redis("Redis, in memory", fast / "redis", synced=False),
        peers.Memcached("memcached, 3 copies", fast / "memcached"),
    ]


def layouts(store, case):
    """The ways in which a store takes part in a case. Leaves out those that show nothing new."""
    if "in memory" in store.name and case.op not in ("put", "create"):
        return []
    if "TLS" in store.name and store.protocol == "redis" and case.size < 1 << 20:
        return []
    if case.op in ("miss", "transfer") and store.name in ("dkv, gRPC", "dkv, with TLS"):
        return []
    return store.layouts(case)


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
    nodes = f"{case.nodes} nodes, " if case.nodes != 3 else ""
    return f"{nodes}{case.op} {size}, {many}{case.outstanding} outstanding"


def measure(case, running, arguments, console):
    """Measures one case; returns its rows: (store, layout, the run of each round)."""
    runs = {}
    warmup = max(arguments.warmup, MISS_WARMUP_S * (case.op == "miss"))
    for round in range(arguments.rounds):
        for store in running:
            for name, layout in layouts(store, case):
                with console.status(f"{title(case)}: {store.name}, round {round + 1}"):
                    run = store.run(case, layout, warmup, arguments.seconds)
                runs.setdefault((store.name, name), []).append(run)
    return [(store, layout, found) for (store, layout), found in runs.items()]


def yardstick(row, rows):
    """The row with which this one is compared, or None."""
    store, layout, _ = row
    kind = "with TLS" if "TLS" in store else "synced"
    others = [other for other in rows if other[0] in [f"{name}, {kind}" for name in SERVERS]]
    others = others or [other for other in rows if other[0] == f"etcd, {kind}"]
    if not others:
        return None
    wanted = layout if any(other[1] == layout for other in others) else others[0][1]
    alike = (other for other in others if other[1] == wanted)
    return min(alike, key=lambda other: median(other[2]).cpu_us)


def ratio(runs, others, name):
    """The median ratio of a result to that of another store in the same round."""
    pairs = zip(runs, others, strict=True)
    return statistics.median(getattr(run, name) / getattr(other, name) for run, other in pairs)


def result(case, row, rows):
    """One row as plain data."""
    store, layout, runs = row
    run = median(runs)
    found = {"title": title(case), "case": asdict(case), "store": store, "layout": layout}
    found |= asdict(run) | {"cpu_us": run.cpu_us}
    if other := yardstick(row, rows):
        found["yardstick"] = other[0]
        found["cpu_ratio"] = ratio(runs, other[2], "cpu_us")
        found["p50_ratio"] = ratio(runs, other[2], "p50_us")
    return found


def add_rows(table, results):
    """Adds the results of one case to the table."""
    table.add_row(f"[bold]{results[0]['title']}")
    for row in results:
        table.add_row(
            f"{'*' if row.get('yardstick') == row['store'] else ' '} {row['store']}",
            row["layout"],
            f"{row['per_second']:,.0f}",
            ms(row["p50_us"]),
            ms(row["p99_us"]),
            *(f"{row[name]:,.1f}" for name in ("cpu_us", "client_us", "servers_us")),
            *(f"{row[name]:.2f}" if name in row else "" for name in ("cpu_ratio", "p50_ratio")),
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
    for head in (*results, "CPU / *", "p50 / *"):
        table.add_column(head, justify="right")
    return table


def parse():
    """Parses the command line."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--seconds", type=float, default=2.0, help="length of each run")
    parser.add_argument("--warmup", type=float, default=0.2)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--only", default="", help='only cases with this text, as in "put 1,000 B"')
    parser.add_argument("--json", type=Path, default=ROOT / "build/bench/results.json")
    return parser.parse_args()


@contextlib.contextmanager
def scratch(parent):
    """A directory that is removed at the end."""
    with tempfile.TemporaryDirectory(prefix="dkv-bench-", dir=parent) as name:
        yield Path(name)


def compare(cases, arguments, console):
    """Measures cases that have the same number of nodes; yields the results of each."""
    with contextlib.ExitStack() as stack:
        disk = stack.enter_context(scratch(ROOT / "build"))
        fast = stack.enter_context(scratch(FAST if FAST.is_dir() else None))
        with console.status("starting the stores"):
            running = [
                stack.enter_context(store)
                for store in stores(disk, fast, cases[0].nodes)
                if any(layouts(store, case) for case in cases)
            ]
        filled = {}
        for case in cases:
            needed = peers.COMMANDS.get(case.op, ["string"])[0], case.size
            for store in running:
                if case.op in WITHOUT_KEYS or not layouts(store, case):
                    continue
                if filled.get(store) != needed:
                    filled[store] = needed
                    with console.status(f"writing {case.keys:,} keys: {store.name}"):
                        store.fill(case)
            rows = measure(case, running, arguments, console)
            yield [result(case, row, rows) for row in rows]


def main():
    """Measures all cases and situations, prints them, and writes them to a file."""
    arguments = parse()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    console = Console() if Console().is_terminal else Console(width=160)
    cases = [case for case in CASES if arguments.only in title(case)]
    arguments.json.parent.mkdir(parents=True, exist_ok=True)
    results = {"rows": [], "situations": {}}
    table = new_table()
    for _, group in itertools.groupby(cases, lambda case: case.nodes):
        for rows in compare(list(group), arguments, console):
            add_rows(table, rows)
            results["rows"] += rows
    if cases:
        console.print(table)
        print(f"\nMedian of {arguments.rounds} runs of {arguments.seconds:g} s.\n{NOTES}")
    arguments.json.write_text(json.dumps(results, indent=1) + "\n")
    results["queues"] = queues.measure_all(arguments.only, arguments.seconds, arguments.rounds)
    results["cliffs"] = cliffs.measure_all(arguments.only)
    results["large"] = large.measure_all(
        arguments.only, arguments.seconds, arguments.rounds, with_redis=False
    )
    arguments.json.write_text(json.dumps(results, indent=1) + "\n")
    for name, situation in situations.ALL.items():
        if arguments.only in name:
            with console.status(name), scratch(ROOT / "build") as directory:
                results["situations"][name] = figures = situation(directory)
            console.print(f"\n[bold]{name}")
            for label, figure in figures.items():
                print(f"  {label:<70} {figure:>10,.4g}")
            arguments.json.write_text(json.dumps(results, indent=1) + "\n")


if __name__ == "__main__":
    main()
