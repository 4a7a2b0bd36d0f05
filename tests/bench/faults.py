"""Measures what clients notice of one failing node: `make bench-faults`.

    python tests/bench/faults.py                                       # the whole matrix
    python tests/bench/faults.py --faults hung --nodes 3 --victims n2  # one run
    python tests/bench/faults.py --faults none --with distant --base main
    python tests/bench/faults.py --tables own --clients Celery --nodes 6 --teams

The tables go to the standard output, and the findings of each run to the standard error. `make`
takes options in BENCH_ARGS. The nodes have default settings. The victim of each fault:

  none         has no fault: this control shows the machine's noise
  dead         is killed, and later starts with its data
  hung         is paused with SIGSTOP
  cut-off      exchanges no messages with other nodes
  broken-link  exchanges no messages with one other node; both count as healthy, and have clients
  slow-link    has a delay of 50 ms in each direction on all its links
  slow-disk    needs up to 1 s for each read, write and sync
  full         has no free disk space

Redis gets the same work while its primary dies or hangs. It has two replicas, `appendfsync always`,
and three Sentinels with `down-after-milliseconds` lowered to 1,000. In the table `other`, its
clients time out after 1 s, and ask a Sentinel whenever they reconnect.

In the table `own`, the clients' own node dies, hangs or is cut off. That is n1 for Sentinel
clients, and each node in turn for dkv's client. The exit status is 1 if a confirmed job is lost,
a worker exits, or work does not resume during the fault. A pause above its target is marked: 6 s,
or 1 s for dkv's client. The applications run side by side with their printed settings, each with a
producer and a worker. The victim returns about 2.5 s after all have resumed.

The rest of this text describes the table `other`, whose clients use healthy nodes. Each kind of
work has a client at up to three of them. Clients begin a turn every 80 ms, time out after 20 s, and
never retry. They read their writes back through another node; a GET that misses one is stale.

The table adds up the counts of all victims, and shows their worst times. The longest wait covers
requests and the delivery of jobs and messages, but not the values of 1.1 MB. After an error, it
lasts until that client's next success. Its target is 0.8 s. The median ratio divides a command's
median latency during the fault by that before it. Its target is 3. A cell that misses its target
names the request.

Each run has a new cluster, and lasts at least 1 s before the fault, 2.5 s during it, and 1.5 s
after the nodes have reconnected. Clients of one kind begin their turns together, so they contend
for shared keys. One more client reads at the victim, so that it holds leases, and is not checked.

The work of a turn, and what counts as lost or doubled:

  sessions   SET of 200 bytes, or every third time 20 KB; another client sets 1.1 MB every 0.8 s.
             A key lacks its last value.
  deletions  DEL of an older key, and SET of a new one.
             DEL misses its key, or the key comes back.
  counters   INCR of a shared key.
             Two replies are equal, or the total is wrong.
  locks      SET NX of a shared key, and a script that releases it.
             A lock has two holders or none, or is lost.
  pops       RPUSH to a list on which workers wait with BLPOP.
             A job disappears or arrives twice.
  scripts    A script changes two shared counters.
             As for counters, or the two disagree.
  cache      SET of 1 KB in a cache that is far below its budget.
             Any key is evicted.
  messages   Four pipelined PUBLISHes, with a subscriber at each of the clients' nodes.
             A message arrives twice or out of order.

An open subscription must get every message, and none may be closed. The exception is the victim's
subscriber behind a broken link: it can really miss messages, so it may be closed before it gets a
later one, and its waits don't count. Nobody publishes at the victim.

Harsh conditions, for --with:

  busy       runs eight busy processes next to the nodes
  distant    delays all links by 40 ms in each direction
  clocks     sets the clock of every second node 400 ms ahead

The exit status is 1 if any of dkv's counts is above zero; times don't affect it. With --base,
errors and closed subscriptions count only if this tree has more of them, or if one of its nodes
crashes. To compare errors under overload, use `--faults none --seconds 30 --with busy --base main`.
"""

import argparse
import itertools
import shutil
import sys
import tempfile
from collections import defaultdict
from functools import partial
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1]))

import real_redis
from bench import check
from fault_matrix import nodes, own_node, run, sentinel
from fault_matrix.record import CHECKS, CLOSED, ERROR, MISSED, STALE, WRONG

WAIT_MAX_S, RATIO_MAX = 0.8, 3
PAUSE_MAX_S, DKV_PAUSE_MAX_S = 6, 1
say = partial(print, file=sys.stderr, flush=True)


def parse():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--tables", nargs="+", choices=("other", "own"), help="whose node fails; default: both")
    add("--clients", nargs="+", choices=own_node.CLIENTS, help="only these rows of the table `own`")
    add("--faults", nargs="+", choices=("none", *nodes.FAULTS), default=("none", *nodes.FAULTS))
    add("--nodes", nargs="+", type=int, default=(3, 5), help="sizes of clusters")
    add("--teams", action="store_true", help="places keys on teams of nodes")
    add("--victims", nargs="+", metavar="NODE", help="such as n2; default: each node in turn")
    add("--seconds", type=float, default=run.DURING_S, help="least duration of each fault")
    add("--with", nargs="+", choices=nodes.CONDITIONS, default=(), dest="conditions")
    add("--base", help="also runs this commit, or the built tree in this directory")
    add("--stores", nargs="+", choices=("dkv", "redis"), help="default: redis only in a full run")
    add("--times", action="store_true", help="prints the times of each kind of request")
    add("--keep", type=Path, metavar="DIRECTORY", help="keeps the nodes' logs and data there")
    options = parser.parse_args()
    options.stores = options.stores or (["dkv"] if sys.argv[1:] else ["dkv", "redis"])
    options.tables = options.tables or (["own"] if options.clients else ["other", "own"])
    if min(options.nodes) < 3:
        parser.error("a cluster needs three nodes to survive a fault")
    if unknown := set(options.victims or ()).difference(names(max(options.nodes))):
        parser.error(f"no cluster has a node {min(unknown)}")
    if "dkv" not in options.stores and set(options.faults).isdisjoint(sentinel.FAULTS):
        parser.error(f"Redis has only the faults {' and '.join(sentinel.FAULTS)}")
    if "redis" in options.stores and not real_redis.SERVER:
        parser.error("Redis is not installed: install redis-tools, or use --stores dkv")
    return options


def names(size):
    return [f"n{number + 1}" for number in range(size)]


def program_of(base):
    program = Path(base, "dkv/bin/dkv-node")
    if program.exists():
        return program.resolve()
    say(f"building {base}")
    check.build_base(base)
    return check.TREE / "dkv/bin/dkv-node"


def dkv_runs(options):
    """Yields the store's name, size, fault, victim, and a context manager that starts it."""
    programs = {"dkv": None} | ({"base": program_of(options.base)} if options.base else {})
    for fault, size in itertools.product(options.faults, options.nodes):
        victims = [one for one in names(size) if not options.victims or one in options.victims]
        for victim in victims[:1] if fault == "none" else victims:
            for name, program in programs.items():
                directory = None
                if options.keep:
                    options.keep.mkdir(parents=True, exist_ok=True)
                    prefix = f"{name}-{size}-{fault}-{victim}-"
                    directory = tempfile.mkdtemp(prefix=prefix, dir=options.keep)
                starting = nodes.running(
                    size, fault, victim, options.conditions, program, directory, teams=options.teams
                )
                yield name, size, fault, victim, starting


def redis_runs(options):
    for fault in options.faults:
        if fault in sentinel.FAULTS:
            yield "Redis with Sentinel", 3, fault, "primary", sentinel.running(fault)


def worst(figures, form, target):
    """The highest figure of these mappings. If it misses the target, with its kind of request."""
    pairs = [(value, request) for one in figures for request, value in one.items()]
    if not pairs:
        return "–"
    value, request = max(pairs)
    return f"{value:{form}}" + (f" ({request})" if value > target else "")


def times(records):
    return (
        worst([one.longest_waits() for one in records], ".2f", WAIT_MAX_S),
        worst([one.ratios() for one in records], ".1f", RATIO_MAX),
    )


def say_times(record):
    medians = [record.medians(phase) for phase in ("before", "during")]
    for request, longest in sorted(record.longest_waits().items()):
        usual, during = (1000 * one.get(request, float("nan")) for one in medians)
        say(f"    {request:20} median {usual:6.1f} -> {during:6.1f} ms, longest {longest:.2f} s")


def print_markdown(heads, lines):
    for line in [heads, ["---"] * len(heads), *lines]:
        print(f"| {' | '.join(map(str, line))} |")
    print(flush=True)


def print_table(rows):
    heads = ["fault", "store", "nodes", *CHECKS, "longest wait, s", "median ratio"]
    lines = []
    for (name, size, fault), records in rows.items():
        counts = [f"{sum(one.count(kind) for one in records):,}" for kind in CHECKS]
        wait, ratio = times(records)
        if name.startswith("Redis"):  # most requests during its fault fail
            ratio = "–"
        lines.append([fault.replace("-", " "), name, str(size), *counts, wait, ratio])
    print_markdown(heads, lines)


def has_failed(rows):
    def total(store, *checks):
        return sum(one.count(*checks) for row in rows if row[0] == store for one in rows[row])

    is_worse = any(total("dkv", kind) > total("base", kind) for kind in (ERROR, CLOSED))
    has_crashed = any(one.crashed for row in rows if row[0] == "dkv" for one in rows[row])
    return is_worse or has_crashed or total("dkv", STALE, WRONG, MISSED) > 0


def other_node_fails(options, runs):
    """Prints the table `other`, and returns whether a check has failed."""
    rows = defaultdict(list)
    for name, size, fault, victim, starting in runs:
        with starting as store:
            record = run.run(store, during_s=options.seconds)
        rows[name, size, fault].append(record)
        wait, ratio = times([record])
        what = "no fault" if fault == "none" else f"{victim} {fault}"
        say(f"{name}, {size} nodes, {what}: longest wait {wait}, median ratio {ratio}")
        for line in record.lines():
            say(f"    {line}")
        if options.times:
            say_times(record)
    print_table(rows)
    return has_failed(rows)


def print_own_table(rows):
    lines = []
    for (name, client), by_fault in rows.items():
        target = DKV_PAUSE_MAX_S if client == "dkv" else PAUSE_MAX_S
        pauses = [
            worst([{"too long": one.pause_s} for one in by_fault[fault]], ".1f", target)
            for fault in own_node.FAULTS
        ]
        runs = itertools.chain(*by_fault.values())
        counts = [(len(one.runs), len(one.lost), one.repeated, one.has_exited) for one in runs]
        lines.append(
            [client, name, *pauses, *(f"{sum(one):,}" for one in zip(*counts, strict=True))]
        )
    faults = [f"{fault.replace('-', ' ')}, s" for fault in own_node.FAULTS]
    print_markdown(["client", "store", *faults, "jobs", "lost", "extra runs", "exits"], lines)


def own_node_fails(options, runs):
    """Prints the table `own`, and returns whether a check has failed."""
    rows, failed = defaultdict(lambda: defaultdict(list)), False
    for name, size, fault, victim, starting in runs:
        affected = {own_node.MASTER: own_node.CLIENTS, "primary": own_node.CLIENTS.keys() - {"dkv"}}
        chosen = dict.fromkeys(options.clients or own_node.CLIENTS)
        clients = [one for one in chosen if one in affected.get(victim, ["dkv"])]
        if fault not in own_node.FAULTS or not clients:
            continue
        with starting as store, tempfile.TemporaryDirectory() as directory:
            for one in own_node.run(store, clients, directory, options.seconds):
                rows[name, one.name][fault].append(one)
                say(
                    f"{name}, {size} nodes, {victim} {fault}: {one.name} pauses {one.pause_s:.1f} s"
                )
                if one.has_failed:
                    say(f"    lost {sorted(one.lost)}, exit {one.has_exited}\n{one.log()[-3000:]}")
                    failed |= name == "dkv"
            if options.keep:
                kept = options.keep / f"{name}-{size}-{fault}-{victim}-clients"
                shutil.copytree(directory, kept, dirs_exist_ok=True)
    if rows:
        print_own_table(rows)
    return failed


def main():
    options, failed = parse(), False
    for table in options.tables:
        runs = ({"dkv": dkv_runs, "redis": redis_runs}[store](options) for store in options.stores)
        measure = {"other": other_node_fails, "own": own_node_fails}[table]
        failed |= measure(options, itertools.chain(*runs))
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
