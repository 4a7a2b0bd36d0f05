"""Clients that write and read all the time and check that the cluster keeps its promises.

Each key has only one writer, so its last confirmed write is known. A read at level `one` must
succeed if one replica of the key

- has confirmed the last write that was confirmed before the read began, and has not lost its disk
  since (or is in sync again),
- is running and not paused, and
- is connected with the reading client in both directions,

all this from `SETTLE_S` before the read begins until it ends, whatever happens to other nodes and
connections. While keys move, they may have other replicas than before, so this must hold for all
nodes. Such a read is *checked*: it must return a value, though another replica may return an
older one. Failures of other reads are only counted.

NOT_FOUND is checked by the same rule, with one exception. A replica that missed the write and
cannot reach the others answers NOT_FOUND for itself alone. The client then asks the other replicas,
but waits at most `SILENCE_S` for a silent one. So NOT_FOUND is not checked if the read took longer
than that and the key was created after the first fault (older keys are on all replicas).
"""

import contextlib
import itertools
import random
import threading
import time
from collections import Counter, defaultdict
from dataclasses import dataclass, field

import dkv
from chaos import crowd
from chaos.faults import Outages, disk, link
from dkv.errors import BusyError, NotFoundError, TimeoutError, UnavailableError
from dkv.version import Version

WRITERS, READERS = 4, 3
KEYS = 400  # of each writer, stored before the first fault
KEYS_MAX = 20_000  # of each writer, at the end
DELETED_EVERY = 8  # every 8th of the first keys is deleted at times, and not read at level `one`
PERIOD_S = 0.005  # minimum pause between two operations of a thread
SETTLE_S = 3.0  # a connection attempt may take 1 s, and so may the pause before the next one
SILENCE_S = 0.04  # HEDGE_MAX_MS in csrc/net/client/internal.h
READ_TIMEOUT_S = 5.0
TIMEOUT_S = 2.0
SLOWEST = 3  # number of slow reads in the report
EXPECTED_ERRORS = (UnavailableError, TimeoutError, BusyError)  # faults may cause these


@dataclass
class Confirmed:
    """The last confirmed write of a key; `value` is None for a deletion."""

    value: bytes | None
    version: Version
    replicas: tuple[str, ...]


@dataclass
class Load:
    """What the clients have written, and the broken promises that they have found."""

    clients: dict[str, "dkv.Client"]
    outages: Outages
    nodes: tuple[str, ...] = ()
    """If keys move: all nodes that may have faults."""

    confirmed: dict[str, Confirmed] = field(default_factory=dict)
    unknown: dict[str, set] = field(default_factory=lambda: defaultdict(set))
    """By key: the values of writes whose outcome is unknown."""
    deleting: set[str] = field(default_factory=set)  # keys with a deletion in flight
    keys: list[int] = field(default_factory=lambda: [KEYS] * WRITERS)
    violations: list[str] = field(default_factory=list)
    counts: Counter = field(default_factory=Counter)
    slowest: list[tuple[float, str]] = field(default_factory=list)  # of the checked reads
    stop: threading.Event = field(default_factory=threading.Event)

    def client(self, number):
        """Returns name and client for thread `number`."""
        name = sorted(self.clients)[number % len(self.clients)]
        return name, self.clients[name]


def key_of(writer, n):
    """Returns the nth key of a writer."""
    return f"{writer}/{n}"


def is_deleted_at_times(n):
    return n < KEYS and n % DELETED_EVERY == 0


# ---- writers ----


def write(load, writer, n, value):
    """Puts a value, or deletes the key if `value` is None. The key has no other writer."""
    key = key_of(writer, n)
    if value is None:
        load.deleting.add(key)
    write_one(load, load.client(writer)[1], key, value)
    load.deleting.discard(key)  # only after write_one has recorded the outcome


def write_one(load, client, key, value):
    """Writes once and records the outcome."""
    try:
        if value is None:
            result = client.delete(key, write="quorum", timeout=TIMEOUT_S)
        else:
            result = client.put(key, value, write="quorum", timeout=TIMEOUT_S)
    except EXPECTED_ERRORS as error:
        load.counts[f"writes {error.outcome}"] += 1
        if error.outcome != "not applied":
            load.unknown[key].add(value)
        return
    load.counts["writes confirmed"] += 1
    before = load.confirmed.get(key)
    if before and result.version <= before.version:
        load.violations.append(f"{key}: {result.version} was assigned after {before.version}")
    load.confirmed[key] = Confirmed(value, result.version, result.replicas)


def write_first(load):
    """Stores the keys that all replicas hold before the first fault."""
    client = load.clients[min(load.clients)]
    items = {key_of(*one): b"first" for one in itertools.product(range(WRITERS), range(KEYS))}
    items |= crowd.ITEMS
    for (key, value), result in zip(items.items(), client.put_many(items, timeout=60), strict=True):
        load.confirmed[key] = Confirmed(value, result.version, result.replicas)


def keep_writing(load, writer, rand):
    """Overwrites the keys of this writer and adds new ones."""
    for round in itertools.count():
        if load.stop.wait(PERIOD_S):
            return
        if load.keys[writer] < KEYS_MAX and rand.random() < 0.2:
            load.keys[writer] += 1
        n = rand.choice((rand.randrange(load.keys[writer]), load.keys[writer] - 1))
        deletes = is_deleted_at_times(n) and rand.random() < 0.5
        value = f"{writer}/{n} {round} ".encode() * (1 + round % 30)
        write(load, writer, n, None if deletes else value)


# ---- readers ----


def keep_reading(load, reader, rand):
    """Reads confirmed keys at level `one`."""
    name, client = load.client(reader)
    while not load.stop.wait(PERIOD_S):
        writer = rand.randrange(WRITERS)
        n = rand.randrange(load.keys[writer])
        if not is_deleted_at_times(n) and (confirmed := load.confirmed.get(key_of(writer, n))):
            read(load, name, client, key_of(writer, n), confirmed, is_first=n < KEYS)


def read(load, name, client, key, confirmed, *, is_first):
    """Reads once at level `one`, and checks the result if the read must succeed."""
    began, error = time.monotonic(), None
    try:
        if not client.get(key, timeout=READ_TIMEOUT_S):
            load.violations.append(f"{key}: read an empty value, which was never written")
    except (NotFoundError, *EXPECTED_ERRORS) as caught:
        error = caught
    was_slow = time.monotonic() - began > SILENCE_S
    is_excused = isinstance(error, NotFoundError) and not is_first and was_slow
    is_checked = not is_excused and was_reachable(load, name, confirmed, began)
    count(load, name, key, confirmed, began, error, is_checked)
    if error and is_checked:
        load.violations.append(f"{key}: {error!r} of {name}, {confirmed}, at {time.time():.3f}")


def count(load, name, key, confirmed, began, error, is_checked):
    """Updates the numbers of the report."""
    load.counts["gets checked" if is_checked else "gets not checked"] += 1
    if is_checked:
        took_s = time.monotonic() - began
        description = (
            f"{took_s:.3f} s until {time.time():.3f}: {key} of {name}, held by {confirmed.replicas}"
        )
        load.slowest = sorted([*load.slowest, (took_s, description)])[-SLOWEST:]
    elif error:
        load.counts[f"gets not checked: {error.code}"] += 1


def was_reachable(load, name, confirmed, began):
    """Whether a replica with the confirmed value was certainly reachable since before `began`."""
    if load.nodes:
        return load.outages.none_since(began - SETTLE_S, load.nodes)
    return any(
        load.outages.none_since(began - SETTLE_S, (node, disk(node), link(name, node)))
        for node in confirmed.replicas
    )


def keep_reading_at_quorum(load, reader, rand):
    """Reads all kinds of keys at level `quorum`."""
    _, client = load.client(reader)
    while not load.stop.wait(PERIOD_S):
        writer = rand.randrange(WRITERS)
        read_quorum(load, client, key_of(writer, rand.randrange(load.keys[writer])))


def read_quorum(load, client, key):
    """Reads once at level `quorum`; an answer must not be older than the last confirmed write."""
    before = load.confirmed.get(key)
    try:
        found = client.get_versioned(key, read="quorum", timeout=TIMEOUT_S)
    except NotFoundError:
        if before and before.value is not None and not may_be_deleted(load, key, before):
            load.violations.append(f"{key}: not found at quorum, although {before} was confirmed")
    except EXPECTED_ERRORS:
        load.counts["quorum gets refused"] += 1
    else:
        load.counts["quorum gets"] += 1
        if before and found.version < before.version:
            load.violations.append(f"{key}: quorum read {found} after {before}")


def may_be_deleted(load, key, before):
    """Whether a deletion of `key` is in flight, has an unknown outcome, or followed `before`.

    `deleting` must be checked first: a key leaves it only after the outcome has been recorded.
    """
    if key in load.deleting or None in load.unknown[key]:
        return True
    return load.confirmed[key].version != before.version


# ---- all threads together ----


def run_job(load, job, number, seed):
    """Runs `job` in a thread and records an unexpected exception as a violation."""
    try:
        job(load, number, random.Random(seed))
    except Exception as error:
        load.violations.append(f"{job.__name__} {number}: {error!r}")


@contextlib.contextmanager
def running(load, rand):
    """Runs each writer and reader in a thread of its own until the end of the block."""
    jobs = [(keep_writing, n) for n in range(WRITERS)]
    jobs += [(keep_reading, n) for n in range(READERS)] + [(keep_reading_at_quorum, 0)]
    threads = [
        threading.Thread(target=run_job, args=(load, job, n, rand.random())) for job, n in jobs
    ]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        load.stop.set()
        for thread in threads:
            thread.join()
