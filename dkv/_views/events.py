"""Turns calls and faults into the rows of a timeline, with notes on those that often are bugs.

A timeline has one row for each event, and not an axis of time: calls take milliseconds, and faults
take seconds. A note states only what the calls prove.
"""

import itertools
import math
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Literal

from dkv._views.calls import Call, Fault

SLOW_S = 0.1
"""A call that takes so long shows its duration, and may get a second row for its end."""

_ROUTINE = ("enter", "exit", "close")
_FIRST, _LAST = 2, 8  # rows that a shortened timeline keeps at its ends

Kind = Literal["call", "error", "fault", "gap"]


@dataclass
class Row:
    """One event."""

    time: float
    kind: Kind
    text: str
    client: int = 0
    """0 for a fault."""
    until: float = 0
    """When the call or fault that begins in this row has ended."""
    details: str = ""
    notes: list[str] = field(default_factory=list)
    """Why the row deserves a look."""


def rows_of(
    calls: Iterable[Call], faults: Iterable[Fault], marked: Mapping[int, str], most: int
) -> list[Row]:
    """At most so many events, in order. `marked` has a note for the `id` of some calls."""
    calls = [call for call in calls if call.error or call.name not in _ROUTINE]
    notes: dict[int, list[str]] = {number: [note] for number, note in marked.items()}
    for call, note in (*_unknown_outcomes(calls), *_lost_locks(calls)):
        notes.setdefault(id(call), []).append(note)
    rows = [row for one in faults for row in _fault_rows(one)]
    firsts = [Row(call.start, "call", "", call.client, _end_of(call)) for call in calls]
    rows = sorted(rows + firsts, key=lambda row: row.time)
    following = {id(row): after.time for row, after in itertools.pairwise(rows)}
    ends = []
    for call, row in zip(calls, firsts, strict=True):
        text = request(call) + f" [{call.commands}]" * bool(call.commands)
        is_slow = call.start + SLOW_S <= row.until < math.inf
        if is_slow and following.get(id(row), math.inf) < row.until:
            row.text, text = f"{text} ...", f"... {text}"
            ends.append(row := Row(row.until, "call", "", call.client))
        row.text, row.details = text + _result(call), call.message
        row.kind, row.notes = "error" if call.error else "call", notes.get(id(call), [])
    # At one time, a fault ends before the call that has waited for that, and then others begin.
    rows = sorted(ends + rows, key=lambda row: (row.time, bool(row.client or row.until)))
    return _shortened(rows, most, set(marked.values()))


def _end_of(one: Call | Fault) -> float:
    return math.inf if one.end is None else one.end


def _duration(seconds: float) -> str:
    return f"{seconds:,.1f} s" if seconds >= 1 else f"{1000 * seconds:.0f} ms"


def request(call: Call) -> str:
    """The call as the program has written it."""
    key = f"'{call.key}'" if call.key else ""
    return f"{call.name}({', '.join(filter(None, (key, call.arguments)))})"


def _result(call: Call) -> str:
    if call.end is None:
        return " has not ended"
    text = f" -> {call.error or call.result or 'ok'}"
    if call.end - call.start >= SLOW_S:
        text += f" after {_duration(call.end - call.start)}"
    return f"{text}, {call.outcome}" if call.outcome in ("applied", "not applied") else text


def _fault_rows(fault: Fault) -> Iterator[Row]:
    text = f"{fault.name.replace('_', ' ')} {fault.target}".strip()
    yield Row(fault.start, "fault", text, until=_end_of(fault))
    if fault.end is not None and fault.end > fault.start:
        yield Row(fault.end, "fault", f"end of {text}, after {_duration(fault.end - fault.start)}")


# ---- notes ----


def _unknown_outcomes(calls: list[Call]) -> Iterator[tuple[Call, str]]:
    """Writes that may have been applied, and the same calls after them."""
    unknown: dict[tuple[int, str], Call] = {}
    for call in calls:
        same = call.client, request(call)
        if (first := unknown.get(same)) and _end_of(first) <= call.start:
            yield call, f"repeats the call from {first.start:.3f} s, whose outcome is unknown"
            if call.outcome != "not applied":
                del unknown[same]
        if call.outcome == "unknown":
            unknown[same] = call
            yield call, "outcome unknown: it may have been applied"


def _lost_locks(calls: list[Call]) -> Iterator[tuple[Call, str]]:
    """Locks that got a new holder without a release, and what the old holder did afterwards."""
    holders: dict[str, int] = {}
    lost: dict[int, dict[str, int]] = {}  # for a client: its former locks, and who took them
    for call in sorted(calls, key=lambda one: _end_of(one) if _acquires(one) else one.start):
        own = lost.setdefault(call.client, {})
        if _acquires(call):
            own.pop(call.key, None)
            if holder := holders.get(call.key):
                yield call, f"gets the lock although client {holder} has not released it"
                if holder != call.client:
                    lost[holder][call.key] = call.client
            holders[call.key] = call.client
        elif call.name == "lock.release":
            if taker := own.pop(call.key, 0):
                yield call, f"client {call.client} has lost the lock '{call.key}' to client {taker}"
            elif call.result == "False":
                yield call, "the lock has expired before this release"
            if holders.get(call.key) == call.client:
                del holders[call.key]
        elif not call.name.startswith("lock."):
            for key, taker in own.items():
                yield call, f"client {call.client} has lost the lock '{key}' to client {taker}"


def _acquires(call: Call) -> bool:
    has_succeeded = call.end is not None and not call.error and call.result != "False"
    return call.name == "lock.acquire" and has_succeeded


# ---- long runs ----


def _shortened(rows: list[Row], most: int, urgent: set[str]) -> list[Row]:
    """Keeps the rows with notes, the ends of the run, and then what is closest to a note."""
    if len(rows) <= most:
        return rows
    distances = [0 if row.notes else len(rows) - i for i, row in enumerate(rows)]
    for i in range(1, len(rows)):
        distances[i] = min(distances[i], distances[i - 1] + 1)
    for i in reversed(range(len(rows) - 1)):
        distances[i] = min(distances[i], distances[i + 1] + 1)

    def rank(i: int) -> tuple[bool, bool, float, int]:
        is_at_end = i < _FIRST or i >= len(rows) - min(_LAST, most // 4)
        weight = 1 if rows[i].kind == "call" else 0.25
        return urgent.isdisjoint(rows[i].notes), not is_at_end, distances[i] * weight, i

    kept, after = [], 0
    for i in [*sorted(sorted(range(len(rows)), key=rank)[:most]), len(rows)]:
        if left_out := rows[after:i]:
            kept.append(_gap(left_out))
        kept += rows[i : i + 1]
        after = i + 1
    return kept


def _gap(rows: list[Row]) -> Row:
    text = f"{len(rows):,} more row{'s' * (len(rows) != 1)}"
    if noted := sum(bool(row.notes) for row in rows):
        text += f", {noted:,} with a note"
    return Row(rows[0].time, "gap", f"({text})")
