"""Campaigns: a random cluster with a random workload and random faults, all from one seed, and a
check whether dkv kept its promises."""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, fields, replace
from typing import TYPE_CHECKING, Any

from dkv import _core, _former
from dkv.errors import InvalidArgumentError
from dkv.sim.records import Operation
from dkv.sim.world import NS, World, checked_seed

FAULTS: tuple[str, ...] = _core.fault_names()
"""The kinds of faults in a campaign."""

LIMITS_HOLD_FROM = 1000
_SEARCHED_MAX = 1_000_000


@dataclass(frozen=True, slots=True)
class Violation:
    """A promise that dkv did not keep."""

    rule: str
    """The name of the rule that failed."""

    sentence: str
    """What should be true."""

    operations: tuple[int, ...]
    """The numbers of the operations involved."""

    text: str
    """What happened instead."""


@dataclass(frozen=True, slots=True)
class Excuse:
    """Something that campaigns could not check, and how often."""

    name: str
    limit: float
    """The largest share of the cases, for many campaigns with all kinds of faults."""

    unit: str
    """What the cases are: campaigns, or some kind of keys."""

    sentence: str
    excused: int
    cases: int

    def __str__(self) -> str:
        share = self.excused / max(self.cases, 1)
        return (
            f"{self.name}: {self.excused:,} of {self.cases:,} {self.unit} "
            f"({share:.1%}, limit {self.limit:.1%}): {self.sentence}"
        )


@dataclass(frozen=True, slots=True)
class Campaign:
    """The result of a campaign."""

    seed: int
    violation: Violation | None
    faults: dict[str, int]
    """The kinds of faults that the seed chose, with the number of faults of each kind."""

    nodes: int
    replication: int
    operations: int
    applied: int
    """Successful writes."""

    found: int
    """Reads that returned a value."""

    messages: int
    events: int
    trace_hash: int
    seconds: float
    """Virtual time."""

    world: World
    """The world in its final state. A pickled campaign runs again when you first use this."""

    excuses: tuple[Excuse, ...] = ()
    """What was not checked."""

    misses_alone: int = 0
    """Reads of missing keys that needed only one replica."""

    snapshots: int = 0
    """Snapshots that were read and checked."""

    parts: tuple[str, ...] = ()
    """The optional workloads and drills that the seed drew."""

    evictions: int = 0
    """Keys that were evicted beside the other workloads, since the last start of each node."""

    notices: int = 0
    """Cached keys that a tracking client dropped because of a notice."""

    notifications: int = 0
    """Keyspace notifications that a subscriber had to get."""

    moments: int = 0
    """Moments of a continuous backup that were compared with their snapshots."""

    bundles: int = 0
    """Messages that carried the steps of several keys of transactions."""

    _arguments: dict[str, Any] = field(default_factory=dict, repr=False, compare=False)
    """Those of `campaign`, apart from the seed."""

    def __reduce__(self) -> tuple[Any, ...]:
        names = (one.name for one in fields(self) if one.name != "world")
        return _without_world, ({name: getattr(self, name) for name in names},)

    if not TYPE_CHECKING:  # it would hide misspelt attributes

        def __getattr__(self, name: str) -> World:
            if name != "world":
                raise AttributeError(f"'Campaign' object has no attribute {name!r}")
            object.__setattr__(self, name, campaign(self.seed, **self._arguments).world)
            return self.world


def _without_world(values: dict[str, Any]) -> Campaign:
    copy = object.__new__(Campaign)
    for name, value in values.items():
        object.__setattr__(copy, name, value)
    return copy


def _mask_of(faults: Collection[str]) -> int:
    unknown = sorted(set(faults) - set(FAULTS))
    if unknown:
        raise InvalidArgumentError(f"there is no fault {unknown[0]!r}")
    return sum(1 << FAULTS.index(fault) for fault in set(faults))


def parts_of(seed: int, faults: Collection[str] = FAULTS) -> tuple[str, ...]:
    """The optional workloads and drills of a campaign, without running it."""
    drawn = _core.campaign_parts(checked_seed(seed), _mask_of(faults))
    return tuple(part for part in drawn if drawn[part])


def seeds_with(*parts: str, faults: Collection[str] = FAULTS, first: int = 1) -> Iterator[int]:
    """The seeds from `first` on whose campaigns have all these parts."""
    known = _core.campaign_parts(0, 0)
    for part in parts:
        if part not in known:
            raise InvalidArgumentError(f"there is no part {part!r}; choose from {', '.join(known)}")
    latest = first
    for seed in itertools.count(first):
        if set(parts).issubset(parts_of(seed, faults)):
            yield seed
            latest = seed
        elif seed - latest > _SEARCHED_MAX:
            raise InvalidArgumentError(f"{_SEARCHED_MAX:,} seeds in a row lack one of these parts")


def campaign(seed: int, *, faults: Collection[str] = FAULTS, trace: bool = False) -> Campaign:
    """Runs the campaign of `seed`. The seed chooses some of the kinds in `faults`, and at least
    one unless these are all kinds. Of all kinds, a fifth of the seeds choose two or three, and
    another fifth one or none.

    After all faults have ended, the replicas must become identical.

    >>> campaign(1).violation is None
    True
    """
    faults = _former.kinds(faults)
    report, native = _core.World.campaign(checked_seed(seed), _mask_of(faults), trace)
    found = report["violation"]
    return Campaign(
        seed=seed,
        violation=found and Violation(found[0], found[1], tuple(found[2]), found[3]),
        faults=_former.FaultCounts(
            (fault, report["n_faults"][bit])
            for bit, fault in enumerate(FAULTS)
            if report["faults"] >> bit & 1
        ),
        nodes=report["n_nodes"],
        replication=report["replication"],
        operations=report["ops"],
        applied=report["applied"],
        found=report["found"],
        misses_alone=report["misses_alone"],
        snapshots=report["snapshots"],
        bundles=report["bundles"],
        moments=report["moments"],
        parts=parts_of(seed, faults),
        evictions=report["evictions"],
        notices=report["notices"],
        notifications=report["notifications"],
        messages=report["messages"],
        events=report["events"],
        trace_hash=report["trace_hash"],
        seconds=report["ns"] / NS,
        world=World._of_native(native, seed),
        excuses=tuple(
            Excuse(name, limit / 1000, *rest) for name, limit, *rest in report["excuses"]
        ),
        _arguments={"faults": tuple(faults), "trace": trace},
    )


# ---- many ----


@dataclass(slots=True)
class Tally:
    """The totals of many campaigns."""

    campaigns: int = 0
    operations: int = 0
    messages: int = 0
    events: int = 0
    seconds: float = 0.0
    faults: Counter[str] = field(default_factory=Counter)
    violated: int | None = None
    """The first seed with a violation; later campaigns are not counted."""

    excuses: tuple[Excuse, ...] = ()
    snapshots: int = 0
    """Snapshots that were read and checked."""

    def add(self, other: Tally) -> None:
        """Adds the next campaign, or several."""
        self.campaigns += other.campaigns
        self.operations += other.operations
        self.snapshots += other.snapshots
        self.messages += other.messages
        self.events += other.events
        self.seconds += other.seconds
        self.faults += other.faults
        self.violated = other.violated
        totals = {excuse.name: excuse for excuse in self.excuses}
        for one in other.excuses:
            known = totals.get(one.name, replace(one, excused=0, cases=0))
            totals[one.name] = replace(
                one, excused=known.excused + one.excused, cases=known.cases + one.cases
            )
        self.excuses = tuple(totals.values())

    def too_often(self) -> list[Excuse]:
        """The excuses above their limits. Shares of few campaigns vary much, so these may have as
        many excuses as are allowed in LIMITS_HOLD_FROM campaigns."""
        scale = max(1.0, LIMITS_HOLD_FROM / max(self.campaigns, 1))
        return [one for one in self.excuses if one.excused > one.limit * one.cases * scale]

    def __str__(self) -> str:
        faults = ", ".join(f"{count:,} {fault}" for fault, count in self.faults.most_common())
        return (
            f"{self.campaigns:,} campaigns, {self.seconds:,.0f} s of virtual time: "
            f"{self.operations:,} operations, {self.messages:,} messages, "
            f"{self.snapshots:,} snapshots checked, "
            f"{self.faults.total():,} faults ({faults or 'none'})"
        )


def run_many(seeds: Iterable[int], faults: Collection[str], jobs: int) -> Tally:
    """Runs the campaigns of these seeds, `jobs` at a time, until the first violation."""

    def run(seed: int) -> Tally:
        one = campaign(seed, faults=faults)
        return Tally(
            campaigns=1,
            operations=one.operations,
            messages=one.messages,
            events=one.events,
            seconds=one.seconds,
            faults=Counter(one.faults),
            violated=None if one.violation is None else seed,
            excuses=one.excuses,
            snapshots=one.snapshots,
        )

    total = Tally()
    with ThreadPoolExecutor(jobs) as pool:  # the simulator runs without the GIL
        for one in pool.map(run, seeds):
            total.add(one)
            if one.violated is not None:
                pool.shutdown(cancel_futures=True)
                break
    return total


# ---- in words ----


def describe(run: Campaign) -> Iterator[str]:
    """Describes a campaign that was run with its trace, line by line."""
    faults = ", ".join(f"{count} {fault}" for fault, count in run.faults.items())
    yield (
        f"seed {run.seed}: {run.nodes} nodes, {run.replication} replicas; "
        f"{run.operations} operations ({run.applied} applied, {run.found} found, "
        f"{run.misses_alone} missed alone), "
        f"{run.messages} messages, {run.snapshots} snapshots checked, faults: {faults or 'none'}; "
        f"with: {', '.join(run.parts) or 'nothing else'}; "
        f"{run.seconds:.1f} s; trace {run.trace_hash:016x}"
    )
    if run.violation is None:
        return
    yield f"VIOLATION {run.violation.rule}: {run.violation.sentence}"
    yield f"  found: {run.violation.text}"
    history = run.world.history
    concerned = [history[number] for number in run.violation.operations]
    for operation in concerned:
        yield f"  {operation}"
    if concerned:
        yield "history of the key:"
        yield from _around(history, concerned)
    yield "last events:"
    yield from (f"  {entry}" for entry in run.world.trace[-60:])


def _around(history: Sequence[Operation], concerned: Sequence[Operation]) -> Iterator[str]:
    """The operations on the key shortly before and during those concerned."""
    first, last = min(op.invoked for op in concerned), max(op.invoked for op in concerned)
    same_key = [op for op in history if op.key == concerned[0].key]
    before = [op for op in same_key if op.invoked < first][-20:]
    during = [op for op in same_key if first <= op.invoked <= last]
    yield from (f"  {operation}" for operation in before + during)
