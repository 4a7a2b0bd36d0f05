"""Latencies and errors over time, with the faults of that time: see `dkv.bench`."""

import threading
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from dkv._cluster.faults import Mark
from dkv._views import display
from dkv.errors import InvalidArgumentError

STEP_S = 0.1  # the length of a slice, unless there would be more than ...
SLICES_MAX = 600  # ... these: then it doubles
WAIT_S = STEP_S  # an operation that takes this long has waited; a shorter one leaves no gap


class Latencies:
    """Latencies of operations, exact to about 1 %."""

    def __init__(self, counts: Counter[int]) -> None:
        self._counts = counts
        self.count = counts.total()

    def quantile_us(self, share: float) -> float | None:
        """The latency in microseconds that this share of the operations did not exceed."""
        left = share * self.count
        for nanoseconds in sorted(self._counts):
            left -= self._counts[nanoseconds]
            if left <= 0:
                return nanoseconds / 1000
        return None

    def to_dict(self) -> dict[str, Any]:
        """Number of operations, median, high percentiles and maximum, for JSON."""
        shares = {"p50_us": 0.5, "p99_us": 0.99, "p999_us": 0.999, "max_us": 1.0}
        return {"count": self.count} | {
            name: self.quantile_us(share) if self.count else None for name, share in shares.items()
        }

    def __repr__(self) -> str:
        if not self.count:
            return "<Latencies of no operations>"
        p50, p99, most = (time_text(self.quantile_us(share)) for share in (0.5, 0.99, 1))
        return f"<Latencies of {self.count:,} operations: p50 {p50}, p99 {p99}, max {most}>"


def time_text(us: float | None) -> str:
    """A latency with three digits."""
    if us is None:
        return ""
    return f"{us / 1000:.3g} ms" if us < 999_500 else f"{us / 1e6:.3g} s"


@dataclass
class Counts:
    """Operations of one kind: the successful ones by nanoseconds, the others by error code."""

    latencies: Counter[int] = field(default_factory=Counter)
    errors: Counter[str] = field(default_factory=Counter)
    waits: Counter[int] = field(default_factory=Counter)
    """Those that took at least `WAIT_S`, by nanoseconds, whatever their outcome."""

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update({"waits": Counter()} | state)  # pickles of 0.4.0 have none


class Record:
    """Counts operations by their kind and by the slice of time in which they have ended."""

    def __init__(self) -> None:
        self.step = STEP_S
        self.counts: defaultdict[tuple[str, int], Counts] = defaultdict(Counts)
        self._lock = threading.RLock()

    def __getstate__(self) -> tuple[float, defaultdict[tuple[str, int], Counts]]:
        return self.step, self.counts

    def __setstate__(self, state: tuple[float, defaultdict[tuple[str, int], Counts]]) -> None:
        self.step, self.counts = state
        self._lock = threading.RLock()

    def add(
        self, name: str, at: float, latencies: Mapping[int, int], errors: Mapping[str, int]
    ) -> None:
        """Counts operations that ended `at` seconds after the beginning. For any thread."""
        if not latencies and not errors:
            return
        with self._lock:
            counts = self._counts_at(name, at)
            counts.latencies.update(latencies)
            counts.errors.update(errors)

    def add_waits(self, name: str, at: float, durations: Mapping[int, int]) -> None:
        """Like `add`, for operations with any outcome. Keeps only those that have waited."""
        if waits := {ns: n for ns, n in durations.items() if ns >= WAIT_S * 1e9}:
            with self._lock:
                self._counts_at(name, at).waits.update(waits)

    def _counts_at(self, name: str, at: float) -> Counts:
        while at >= self.step * SLICES_MAX:
            self._double_step()
        return self.counts[name, int(at / self.step)]

    def merge(self, other: "Record") -> None:
        """Adds the counts of another record with the same beginning."""
        while self.step < other.step:
            self._double_step()
        self._add_all(other.counts, other.step)

    def _double_step(self) -> None:
        former, self.counts = self.counts, defaultdict(Counts)
        self.step *= 2
        self._add_all(former, self.step / 2)

    def _add_all(self, counts: Mapping[tuple[str, int], Counts], step: float) -> None:
        for (name, index), one in counts.items():
            self.add(name, (index + 0.5) * step, one.latencies, one.errors)
            self.add_waits(name, (index + 0.5) * step, one.waits)


class Fault(NamedTuple):
    """Something that the program did to its `Cluster`, in seconds of a `Timeline`."""

    name: str
    """For example "n2 is dead" or "partition n1 | n2 n3"."""
    begin: float
    end: float
    """The same as `begin` for a moment, such as "n2 starts"."""


@dataclass(frozen=True)
class Slice:
    """The operations of one kind that have ended, or were waiting, in a short time."""

    name: str
    time: float
    """When the slice begins."""
    operations: int
    """The number of successful operations, to which the latencies belong."""
    p50_us: float | None
    p99_us: float | None
    max_us: float | None
    errors: dict[str, int]
    """The number of failed operations for each error code."""
    waiting: int = 0
    """The number of operations in progress that took 0.1 s or more, whatever their outcome."""
    wait_us: float | None = None
    """How long the slowest of those took in all."""


def faults_of(marks: Iterable[Mark], began: float, seconds: float) -> list[Fault]:
    """The marks of a cluster, in seconds since `began`. Those that still last end at `seconds`."""
    return [
        Fault(one.name, one.begin - began, seconds if one.end is None else one.end - began)
        for one in marks
    ]


class Timeline:
    """Latencies and errors over time, for each kind of operation. Notebooks show it as a picture.

    Times are seconds since the measurement began. An operation counts at the time when it ends.
    If it takes 0.1 s or more, it also counts as waiting from its start to its end.
    """

    _subject = ""  # for pickles of 0.4.0

    def __init__(
        self,
        record: Record,
        names: Sequence[str],
        faults: Iterable[Fault],
        begin: float,
        end: float,
        subject: str = "",
    ) -> None:
        self._record = record
        self._subject = subject
        self.names = tuple(names)
        """The kinds of operations, such as "gets" and "puts"."""
        self.begin, self.end = begin, end
        self.step = record.step
        """The length of a slice: 0.1 s, or more in a measurement of over a minute."""
        self.faults = [
            Fault(one.name, max(one.begin, begin), min(one.end, end))
            for one in faults
            if one.begin <= end and one.end >= begin
        ]
        """What the program did to the cluster meanwhile."""
        self._indices = range(round(begin / self.step), int(end / self.step) + 1)

    def during(self, name: str) -> "Timeline":
        """The slices that lie within the first fault with this name."""
        for fault in self.faults:
            if fault.name == name:
                part = Timeline(
                    self._record, self.names, self.faults, fault.begin, fault.end, self._subject
                )
                part._indices = range(int(fault.begin / self.step) + 1, int(fault.end / self.step))
                return part
        known = ", ".join(map(repr, dict.fromkeys(one.name for one in self.faults))) or "none"
        raise InvalidArgumentError(f"this timeline has no fault {name!r}; it has {known}")

    def _total(self, name: str, indices: Iterable[int]) -> Counts:
        total = Counts()
        for index in indices:
            if counts := self._record.counts.get((name, index)):
                total.latencies.update(counts.latencies)
                total.errors.update(counts.errors)
        return total

    @property
    def latencies(self) -> dict[str, Latencies]:
        """The successful operations of each kind."""
        return {name: Latencies(self._total(name, self._indices).latencies) for name in self.names}

    @property
    def errors(self) -> dict[str, dict[str, int]]:
        """The number of failed operations of each kind, by error code."""
        return {name: dict(self._total(name, self._indices).errors) for name in self.names}

    def _waits(self, name: str) -> Iterator[tuple[range, int, int]]:
        """The waits that touch this timeline: their slices, their nanoseconds, and how many."""
        for (kind, last), counts in self._record.counts.items():
            for ns, n in counts.waits.items() if kind == name else ():
                first = max(int(last + 0.5 - ns / 1e9 / self.step), self._indices.start)
                if indices := range(first, min(last + 1, self._indices.stop)):
                    yield indices, ns, n

    @property
    def waits(self) -> dict[str, Latencies]:
        """The operations of each kind that took 0.1 s or more, whatever their outcome."""
        found = {name: Counter[int]() for name in self.names}
        for name, durations in found.items():
            for _, ns, n in self._waits(name):
                durations[ns] += n
        return {name: Latencies(durations) for name, durations in found.items()}

    @property
    def slices(self) -> list[Slice]:
        """All slices in the order of time. `pandas.DataFrame` turns them into a table."""
        waiting: Counter[tuple[str, int]] = Counter()
        longest_us: dict[tuple[str, int], float] = {}
        for name in self.names:
            for indices, ns, n in self._waits(name):
                for index in indices:
                    waiting[name, index] += n
                    longest_us[name, index] = max(ns / 1000, longest_us.get((name, index), 0))
        slices = []
        for index in self._indices:
            for name in self.names:
                counts = self._total(name, [index])
                done = Latencies(counts.latencies)
                p50, p99, most = (done.quantile_us(share) for share in (0.5, 0.99, 1))
                time = round(index * self.step, 6)
                errors = dict(counts.errors)
                waits = waiting[name, index], longest_us.get((name, index))
                slices.append(Slice(name, time, done.count, p50, p99, most, errors, *waits))
        return slices

    def _summaries(self) -> dict[str, str]:
        """The numbers of each kind as a line of text."""
        lines, errors, waits = {}, self.errors, self.waits
        for name, done in self.latencies.items():
            line = f"{display.number(done.count)} done"
            waited = waits[name]
            if done.count:
                p50, p99, most = (time_text(done.quantile_us(share)) for share in (0.5, 0.99, 1))
                line += f" (p50 {p50}, p99 {p99}" + (")" if waited.count else f", max {most})")
            if waited.count:
                line += f", {waited.count:,} waited up to {time_text(waited.quantile_us(1))}"
            failed = (f"{n:,} {code}" for code, n in sorted(errors[name].items()))
            lines[name] = ", ".join([line, *failed])
        return lines

    def _text(self, title: str) -> str:
        lines = [f"{self._subject}: {title}" if self._subject else title]
        lines += (f"  {name}: {line}" for name, line in self._summaries().items())
        for name, begin, end in self.faults[: display.ROWS_MAX]:
            lines.append(f"  {begin:.1f}{f' to {end:.1f}' if end > begin else ''} s: {name}")
        if len(self.faults) > display.ROWS_MAX:
            lines.append(f"  and {len(self.faults) - display.ROWS_MAX:,} more faults")
        return "\n".join(lines)

    def __repr__(self) -> str:
        return self._text(f"Timeline of {self.end - self.begin:.1f} s")

    def _repr_svg_(self, title: str = "") -> str:
        from dkv._views.svg import to_svg
        from dkv._views.timeline_picture import timeline_picture

        return to_svg(timeline_picture(self, title))

    def _repr_png_(self, title: str = "") -> tuple[bytes, dict[str, int]] | None:
        """The same picture for untrusted notebooks. Needs matplotlib."""
        from dkv._views.png import to_png
        from dkv._views.timeline_picture import timeline_picture

        return to_png(timeline_picture(self, title))
