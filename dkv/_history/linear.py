"""Decides whether the steps of one key are linearizable.

This is a depth-first search that remembers where it was. It passes the answers in their order, and
gives a step its place only when an answer needs that. So its cost grows with the number of calls
that overlap, and hardly with the length of the history. Three rules cut it short:

1. A read that fits the present value takes its place at once.
2. A write with an unknown outcome gets a place only before a step that observes the value.
3. Of equal writes with an unknown outcome, the earliest goes first.

The campaigns' checker, csrc/simulator/campaign/checks/linear.c, does not serve here: it takes 128
calls, needs versions and an empty key at first, and the portable wheel lacks it.
"""

import dataclasses
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from dkv._history.staleness import reads_of
from dkv._history.steps import Content, State, Step, Vague

MOVES, MOVES_PER_STEP = 200_000, 20
"""The search gives up after so many moves, which take a few seconds."""


class TooHard(Exception):
    """The search has given up."""


class _Place(NamedTuple):
    answers: int
    """So many answers have been passed."""
    state: State
    early: frozenset[Step]
    """The steps that have a place, but whose answer is still ahead."""
    used: int
    """A bit for each optional step that has a place."""
    needs_observer: bool = False


class _Equals(NamedTuple):
    """Optional steps that do the same, in the order in which they began."""

    steps: list[Step]
    first_bit: int


def conflict(steps: Sequence[Step]) -> list[Step]:
    """Nothing if there is an order. Otherwise some steps, of which the last one has no place."""
    for read in reads_of(steps):
        if read.newer and read.is_traced:
            return [one for one in (read.source, read.newer, read.step) if one]
    steps = _with_versions(steps)
    misfit = _Search(steps).misfit()
    return [*_rivals(steps, misfit), misfit] if misfit else []


def _with_versions(steps: Sequence[Step]) -> list[Step]:
    """A condition on a version also demands the value that had it."""
    values = {one.version: one.written if one.writes else one.found for one in steps if one.version}
    return [
        dataclasses.replace(one, found=values[one.if_version]) if one.if_version in values else one
        for one in steps
    ]


def _rivals(steps: list[Step], misfit: Step) -> list[Step]:
    """The last step before `misfit`, those since then, and the writes of what they have found."""
    since = max((one.began for one in steps if one.ended < misfit.began), default=misfit.began)
    begun = [one for one in steps if one.began < misfit.ended and one is not misfit]
    near = {one for one in begun if since < one.ended and not one.is_optional}
    latest = {one.written: one for one in sorted(begun, key=lambda one: one.began) if one.writes}
    near |= {latest[one.found] for one in (*near, misfit) if one.found in latest}
    return sorted(near, key=lambda one: one.began)


class _Search:
    def __init__(self, steps: list[Step]) -> None:
        steps = sorted(steps, key=lambda one: one.began)
        required = [one for one in steps if not one.is_optional]
        self._answers = sorted(required, key=lambda one: one.ended)
        self._running = list(_running_at(self._answers, required[::-1]))
        self._has_versions = any(one.if_version for one in steps)
        equals: dict[object, list[Step]] = {}
        for one in steps:
            if one.is_optional:
                equals.setdefault((one.found, one.written, one.by, one.if_version), []).append(one)
        self._observers: list[_Equals] = []
        self._plain: dict[Content, _Equals] = {}
        bit = 0
        for some in equals.values():
            if some[0].observes:
                self._observers.append(_Equals(some, bit))
            else:
                self._plain[some[0].written] = _Equals(some, bit)
            bit += len(some)
        self._moves_left = MOVES + MOVES_PER_STEP * len(steps)

    def misfit(self) -> Step | None:
        """The first step whose answer no order gets past."""
        path = [iter([_Place(0, (Vague.ANY, None), frozenset(), 0)])]
        seen: set[_Place] = set()
        furthest = 0
        while path:
            if (place := next(path[-1], None)) is None:
                path.pop()
            elif (place := self._settled(place)) not in seen:
                if place.answers == len(self._answers):
                    return None
                seen.add(place)
                furthest = max(furthest, place.answers)
                path.append(self._moves(place))
        return self._answers[furthest]

    def _settled(self, place: _Place) -> _Place:
        """Places the reads that fit, and passes the answers of the steps that have a place."""
        at, state, early, used, needs_observer = place
        while at < len(self._answers):
            reads = (one for one in self._running[at] if not (one.writes or one in early))
            if fitting := [one for one in reads if one.after(state) == state]:
                early, needs_observer = early.union(fitting), False
            if self._answers[at] not in early:
                break
            early, at = early - {self._answers[at]}, at + 1
        return _Place(at, state, early, used, needs_observer)

    def _moves(self, place: _Place) -> Iterator[_Place]:
        at, state, early, used, needs_observer = place
        waiting = [one for one in self._running[at] if one not in early]
        for one in waiting:
            if (one.observes or not needs_observer) and (after := self._after(one, state)):
                yield _Place(at, after, early | {one}, used)
        for steps, bit in self._observers + ([] if needs_observer else self._plain_for(waiting)):
            taken = (used >> bit & (1 << len(steps)) - 1).bit_count()
            is_ready = taken < len(steps) and steps[taken].began < self._answers[at].ended
            if is_ready and (after := self._after(steps[taken], state)):
                yield _Place(at, after, early, used | 1 << bit + taken, True)

    def _plain_for(self, waiting: list[Step]) -> list[_Equals]:
        """The optional puts and deletes that the next step could observe."""
        values = dict.fromkeys(one.found for one in waiting if one.observes)
        if self._observers or any(isinstance(value, Vague) for value in values):
            return list(self._plain.values())
        return [self._plain[value] for value in values if value in self._plain]

    def _after(self, step: Step, state: State) -> State | None:
        self._moves_left -= 1
        if self._moves_left < 0:
            raise TooHard
        after = step.after(state)
        return after if self._has_versions or not after else (after[0], None)


def _running_at(answers: list[Step], later: list[Step]) -> Iterator[list[Step]]:
    """The steps in progress at each answer. Takes `later` apart, whose last step begins first.

    Writes are in the order of their versions, which nearly always is the right one.
    """
    running: list[Step] = []
    for answer in answers:
        while later and later[-1].began < answer.ended:
            running.append(later.pop())
        running.sort(key=lambda one: (one.version or (), one.ended))
        yield running
        running = [one for one in running if one is not answer]
