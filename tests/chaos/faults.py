"""Makes a schedule of faults from a seed, and applies the faults to real processes.

Faults overlap in time: several nodes may be down at once, and partitions come on top. Only the loss
of a disk waits until all other faults are over and all replicas are identical. A confirmed write is
on two or three replicas, so at least one of them survives. Other faults may begin while the empty
disk is still being filled.

Each fault in the schedule has a start time (in seconds of the run, not counting the waits before
lost disks), a kind, a target and a duration. The same seed gives the same schedule, but the timing
of the processes differs from run to run.
"""

import random
import threading
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from processes import wait_for_status, wait_until

import dkv
from chaos.relay import Pair, Relay

HEAL_TIMEOUT_S = 180.0

KINDS = {  # relative frequencies
    "kill": 3,
    "restart": 1,
    "pause": 3,
    "isolate": 2,
    "split": 2,
    "separate": 2,
    "client": 2,
    "reset": 1,
}
MODES = ("drop", "drop", "one way", "refuse")


@dataclass(frozen=True)
class Fault:
    """One fault. A partition blocks messages between `pairs`; other faults concern `node`."""

    at_s: float
    kind: str
    duration_s: float = 0
    node: str = ""
    mode: str = ""
    pairs: tuple[Pair, ...] = ()

    def __str__(self) -> str:
        pairs = " ".join(f"{a}>{b}" for a, b in self.pairs)
        words = (self.kind, self.node, self.mode, pairs)
        return f"at {self.at_s:.2f} s for {self.duration_s:.2f} s: {' '.join(filter(None, words))}"


# ---- the schedule ----


@dataclass(frozen=True)
class Plan:
    """The parameters of a schedule."""

    nodes: tuple[str, ...]
    clients: tuple[str, ...]
    seconds: float
    gap_s: float  # average time between the starts of two faults
    duration_max_s: float
    wipe_every_s: float


def schedule(rand: random.Random, plan: Plan) -> Iterator[Fault]:
    """Yields faults in order of time. Every kind occurs once before any kind is repeated."""
    at_s, next_wipe_s = 0.5, plan.wipe_every_s
    busy_until_s = dict.fromkeys(plan.nodes, 0.0)
    first = rand.sample(list(KINDS), len(KINDS))
    while at_s < plan.seconds:
        if at_s >= next_wipe_s:
            next_wipe_s += plan.wipe_every_s
            node = rand.choice(plan.nodes)
            fault = Fault(at_s, "wipe", rand.uniform(0, 2), node)
            busy_until_s = dict.fromkeys(plan.nodes, at_s) | {node: at_s + fault.duration_s + 1}
        else:
            kind = first.pop() if first else rand.choices(list(KINDS), list(KINDS.values()))[0]
            idle = [node for node in plan.nodes if busy_until_s[node] <= at_s]
            fault = make_fault(rand, plan, at_s, kind, idle)
            busy_until_s[fault.node] = at_s + fault.duration_s + 1
        yield fault
        at_s += rand.uniform(0, 2 * plan.gap_s)


def processes(rand: random.Random, plan: Plan) -> Iterator[Fault]:
    """Yields faults of processes only, which may overlap, also on one node."""
    at_s = 0.5
    while at_s < plan.seconds:
        kind = rand.choice(("kill", "restart", "pause"))
        yield Fault(at_s, kind, rand.uniform(0, plan.duration_max_s), rand.choice(plan.nodes))
        at_s += rand.uniform(0, 2 * plan.gap_s)


def make_fault(rand, plan, at_s, kind, idle):
    """Returns a fault of this kind, or a partition if the kind needs a node and none is idle."""
    duration_s = rand.uniform(1, plan.duration_max_s)
    if kind in ("kill", "restart", "pause"):
        if idle:
            duration_s = rand.uniform(0, plan.duration_max_s / 2) if kind != "pause" else duration_s
            return Fault(at_s, kind, duration_s, rand.choice(idle))
        kind = "separate"
    mode = rand.choice(MODES)
    left, right = sides(rand, plan, kind)
    pairs = [
        (a, b) for a in left for b in right if plan.clients.count(a) + plan.clients.count(b) < 2
    ]
    if mode != "one way":
        pairs += [(b, a) for a, b in pairs]
    elif rand.random() < 0.5:
        pairs = [(b, a) for a, b in pairs]
    if kind == "reset":
        return Fault(at_s, kind, pairs=tuple(pairs))
    return Fault(at_s, kind, duration_s, "", mode, tuple(pairs))


def sides(rand, plan, kind):
    """Returns the two groups of nodes and clients that a partition separates."""
    nodes = rand.sample(plan.nodes, len(plan.nodes))
    clients = rand.sample(plan.clients, rand.randrange(len(plan.clients) + 1))
    if kind == "split":
        others = [client for client in plan.clients if client not in clients]
        return nodes[:2] + clients, nodes[2:] + others
    if kind == "client":
        return [rand.choice(plan.clients)], nodes[: rand.randrange(1, 4)]
    if kind == "separate":
        return nodes[:1], nodes[1:2]
    return nodes[:1], nodes[1:] + clients


# ---- what is broken now ----


class Outages:
    """Records which parts of the cluster are broken, and since when each other part has worked.

    A part is a node's name, or what `link` or `disk` returns.
    """

    def __init__(self):
        self._lock = threading.Lock()
        self._count = Counter()
        self._works_since = {}

    def begin(self, *parts) -> None:
        """Marks the parts as broken. Call this before the fault is applied."""
        with self._lock:
            self._count.update(parts)

    def end(self, *parts) -> None:
        """Ends one outage of each part. A part works again when all of its outages are over."""
        with self._lock:
            for part in parts:
                self._count[part] -= 1
                self._works_since[part] = time.monotonic()

    def none_since(self, start: float, parts: Iterable) -> bool:
        """Whether all of these parts have worked without interruption since `start`."""
        with self._lock:
            return not any(
                self._count[part] or self._works_since.get(part, 0) > start for part in parts
            )


def link(a, b):
    """All connections between two nodes, or between a node and a client."""
    return frozenset((a, b))


def disk(node):
    """The stored data of a node."""
    return ("disk", node)


# ---- applying faults ----


@dataclass
class FaultInjector:
    """Applies the faults of a schedule to a cluster."""

    cluster: dkv.Cluster
    relay: Relay | None  # None: there are no partitions
    client: "dkv.Client"  # not affected by partitions
    outages: Outages = field(default_factory=Outages)
    failures: list[str] = field(default_factory=list)
    counts: Counter = field(default_factory=Counter)
    _threads: list[threading.Thread] = field(default_factory=list)
    _lock: threading.Lock = field(default_factory=threading.Lock)
    _blocked: Counter = field(default_factory=Counter)  # number of partitions by pair and mode

    def __post_init__(self):
        self._locks = {node: threading.Lock() for node in self.cluster.nodes}

    def run(self, faults: Iterable[Fault]) -> None:
        """Applies all faults and returns when the last one is over."""
        began = time.monotonic()
        for fault in faults:
            time.sleep(max(0.0, began + fault.at_s - time.monotonic()))
            if fault.kind == "wipe":
                self.end()
                wait_healed(self.client)
                began = time.monotonic() - fault.at_s
            print(f"{time.time():.3f} {fault}", flush=True)
            self.counts[f"{fault.kind} {fault.mode}".strip()] += 1
            thread = threading.Thread(target=self._apply, args=[fault])
            self._threads.append(thread)
            thread.start()
        self.end()

    def end(self) -> None:
        """Waits until all faults are over."""
        for thread in self._threads:
            thread.join()
        self._threads = []

    def _apply(self, fault: Fault) -> None:
        try:
            if fault.pairs:
                self._partition(fault)
            else:
                with self._locks[fault.node]:  # a node under load may take two seconds to stop
                    getattr(self, f"_{fault.kind}")(fault)
        except Exception as error:
            self.failures.append(f"{fault}: {error!r} at {time.time():.3f}")

    def _kill(self, fault: Fault) -> None:
        self.outages.begin(fault.node)
        self.cluster.kill(fault.node)
        self._start_later(fault)

    def _restart(self, fault: Fault) -> None:
        self.outages.begin(fault.node)
        self.cluster.stop(fault.node)
        self._start_later(fault)

    def _wipe(self, fault: Fault) -> None:
        self.outages.begin(fault.node, disk(fault.node))
        self.cluster.kill(fault.node)
        self.cluster.wipe(fault.node)
        self._start_later(fault)
        self._wait_for_status(fault.node, lambda status: status.in_sync)
        self.outages.end(disk(fault.node))

    def _start_later(self, fault: Fault) -> None:
        time.sleep(fault.duration_s)
        self.cluster.start(fault.node, wait=False)
        self._wait_for_status(fault.node, lambda status: True)
        self.outages.end(fault.node)

    def _wait_for_status(self, node, condition):
        wait_for_status(self.client, node, condition, HEAL_TIMEOUT_S)

    def _pause(self, fault: Fault) -> None:
        self.outages.begin(fault.node)
        self.cluster.pause(fault.node)
        time.sleep(fault.duration_s)
        self.cluster.resume(fault.node)
        self.outages.end(fault.node)

    def _partition(self, fault: Fault) -> None:
        links = {link(*pair) for pair in fault.pairs}
        self.outages.begin(*links)
        if fault.kind == "reset":
            self.relay.reset(fault.pairs)
        else:
            mode = "refuse" if fault.mode == "refuse" else "drop"
            self._change(fault.pairs, mode, 1)
            time.sleep(fault.duration_s)
            self._change(fault.pairs, mode, -1)
        self.outages.end(*links)

    def _change(self, pairs: Iterable[Pair], mode: str, by: int) -> None:
        """Adds or removes a partition. A pair is connected again when its last partition ends."""
        with self._lock:
            modes = {}
            for pair in pairs:
                self._blocked[pair, mode] += by
                blocking = (m for m in ("refuse", "drop") if self._blocked[pair, m])
                modes[pair] = next(blocking, "pass")
            self.relay.set(modes)


def is_healed(status):
    """Whether a node is in sync and knows of no write that another replica may lack."""
    return status and status.in_sync and status.hints == 0 and status.dirty == 0


def wait_healed(client):
    """Waits until every node is in sync and knows of no difference."""
    wait_until(
        lambda: all(map(is_healed, client.status().values())),
        lambda: f"not healed: {client.status()}",
        HEAL_TIMEOUT_S,
    )
