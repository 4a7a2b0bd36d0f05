"""Chooses tokens for a plan, by the method of csrc/common/ring/balance.c.

It tries fewer candidates and gives up sooner, because Python is slower. So the tokens differ.
"""

import bisect
import itertools
from collections import Counter
from collections.abc import Sequence
from typing import Any

from dkv._portable.arguments import TOKENS_MAX, Member, members_of
from dkv._portable.ring import CIRCLE, Rule, has_team, indices_of, lists_of, token_of, walk_from

OWNERS = 0.25
GOOD_ENOUGH = 1.045
CANDIDATES = 256
FAILURES_MAX = 16
STEPS = 100_000
"""The intervals that each of the three phases may look at. That takes some seconds."""

Mark = tuple[int, int, int]
"""A position, its member, and its index among the possible tokens of that member."""

Effect = dict[int, list[float]]
"""For some members, the change of the part that they hold, and of the part that they own."""


def _fill(total: float, weights: list[int], least: float, most: list[int]) -> list[float]:
    low, high = 0.0, total + 1
    for _ in range(100):
        level = (low + high) / 2
        parts = [min(max(level * w, least), top) for w, top in zip(weights, most, strict=True)]
        low, high = (level, high) if sum(parts) < total else (low, level)
    return parts


def _fair_shares(replication: int, members: list[Member], rule: Rule) -> list[float]:
    groups: dict[Any, list[int]] = {}
    for m, domain in enumerate(rule.domains):
        groups.setdefault(domain, []).append(m)
    spreads = len(groups) >= replication
    weights = [[members[m].weight for m in group] for group in groups.values()]
    most = [1 if spreads else len(some) for some in weights]
    totals = _fill(replication, [sum(some) for some in weights], 0 if spreads else 1, most)
    fair: dict[int, float] = {}
    for group, some, total in zip(groups.values(), weights, totals, strict=True):
        fair.update(zip(group, _fill(total, some, 0, [1] * len(some)), strict=True))
    return [fair[m] for m in range(len(members))]


class _Search:
    def __init__(self, replication: int, members: list[Member], new: list[int]) -> None:
        self.n, self.members, self.rule = replication, members, Rule(replication, members)
        self.fair = _fair_shares(replication, members, self.rule)
        self.goal, self.owners, self.steps = list(self.fair), OWNERS, 0
        old = [m for m in range(len(members)) if m not in new]
        self.marks = sorted(self._mark(m, i) for m in old for i in indices_of(members[m]))
        self.marks = sorted(self.marks + [self._mark(m, 0) for m in new])
        self.counts = Counter(mark[1] for mark in self.marks)
        self.untried = [itertools.count(indices_of(one)[-1] + 1) for one in members]
        self.parts = [[0.0, 0.0] for _ in members]
        effect: Effect = {}
        for at, chosen in enumerate(lists_of(self.rule, self.marks)):
            self._note(effect, chosen, self._width(at))
        self._add(effect)

    def _mark(self, member: int, index: int) -> Mark:
        return token_of(self.members[member], index), member, index

    def _width(self, at: int) -> float:
        return (self.marks[at][0] - self.marks[at - 1][0]) % CIRCLE / CIRCLE

    def _note(self, effect: Effect, chosen: list[int], part: float) -> None:
        for member in chosen:
            effect.setdefault(member, [0.0, 0.0])[0] += part
        effect[chosen[0]][1] += part

    def _add(self, effect: Effect) -> None:
        for member, (held, owned) in effect.items():
            self.parts[member][0] += held
            self.parts[member][1] += owned

    def _toggle(self, mark: Mark) -> int:
        """Adds the mark and returns 1, or removes it and returns -1."""
        at = bisect.bisect_left(self.marks, mark)
        sign = -1 if self.marks[at : at + 1] == [mark] else 1
        self.marks[at : at + (sign < 0)] = [mark] * (sign > 0)
        self.counts[mark[1]] += sign
        return sign

    def _effect(self, mark: Mark, adds: bool) -> Effect:
        if adds:
            self._toggle(mark)
        at = bisect.bisect_left(self.marks, mark)
        walk = itertools.islice(walk_from(self.marks, at + 1), len(self.marks) - 1)
        others, read = itertools.tee(walk)
        last = set(self.rule.choose(others))
        without = []  # the walk up to the last member of that list: earlier walks need no more
        while last:
            without.append(next(read))
            last.discard(without[-1])
        within = [mark[1], *without]
        effect: Effect = {}
        for i in range(at, at - len(self.marks) + 1, -1):
            if i < at:
                within, without = [self.marks[i][1], *within], [self.marks[i][1], *without]
            within, without = list(dict.fromkeys(within)), list(dict.fromkeys(without))
            has, lacks = self.rule.choose(within), self.rule.choose(without)
            self.steps += 1
            if has == lacks:
                break
            self._note(effect, has if adds else lacks, self._width(i))
            self._note(effect, lacks if adds else has, -self._width(i))
        if adds:
            self._toggle(mark)
        return effect

    def _gain(self, effect: Effect) -> float:
        gain = 0.0
        for m, (held, owned) in effect.items():
            had, owns = self.parts[m][0] - self.goal[m], self.n * self.parts[m][1] - self.goal[m]
            before = had**2 + self.owners * owns**2
            after = (had + held) ** 2 + self.owners * (owns + self.n * owned) ** 2
            gain += (before - after) / self.fair[m]
        return gain

    def improve(self, gets: int | None, loses: int | None, steps: int, must: bool) -> bool:
        """Gives a token to one member, or takes one from the other: whichever helps more."""
        edits: list[tuple[float, Mark, Effect]] = []

        def consider(marks: Any, adds: bool) -> None:
            until = self.steps + steps
            for mark in itertools.takewhile(lambda _: self.steps <= until, marks):
                effect = self._effect(mark, adds)
                edits.append((self._gain(effect), mark, effect))

        if gets is not None and self.counts[gets] < TOKENS_MAX:
            indices = itertools.islice(self.untried[gets], CANDIDATES)
            consider((self._mark(gets, index) for index in indices), True)
        if loses is not None and self.counts[loses] > 1:
            consider([mark for mark in self.marks if mark[1] == loses], False)
        if not edits or ((best := max(edits, key=lambda edit: edit[0]))[0] <= 0 and not must):
            return False
        self._toggle(best[1])
        self._add(best[2])
        return True

    def resize(self, member: int, wanted: int, steps: int) -> None:
        """Each new token should bring an equal part of the fair share."""
        while (has := self.counts[member]) != wanted:
            self.goal[member] = self.fair[member] * min((has + 1) / wanted, 1)
            gets, loses = (member, None) if has < wanted else (None, member)
            self.improve(gets, loses, steps, must=True)

    def adjust(self, only: int | None, steps: int) -> None:
        """Changes the tokens of `only`, or of any member, until none holds too much."""
        until, failures = self.steps + steps, 0
        while failures < FAILURES_MAX and self.steps < until:
            loads = [part[0] / fair for part, fair in zip(self.parts, self.fair, strict=True)]
            if max(loads) <= GOOD_ENOUGH:
                return
            poor, rich = loads.index(min(loads)), loads.index(max(loads))
            gets, loses = (poor, rich) if only is None else (only, only)
            failures = 0 if self.improve(gets, loses, steps // 16, must=False) else failures + 1
            if failures == 2:
                self.owners = 0


def balance(
    replication: int, members: Sequence[Any], n_tokens: Sequence[int], /
) -> tuple[tuple[tuple[int, ...] | None, ...], tuple[float, ...]]:
    """The token indices and the fair share of each member; see dkv_balance."""
    checked = members_of(replication, members)
    if has_team(checked[0]):
        fair = _fair_shares(replication, checked, Rule(replication, checked))
        return tuple(tuple(indices_of(one)) for one in checked), tuple(fair)
    wanted = {m: min(n, TOKENS_MAX) for m, n in enumerate(n_tokens) if n}
    new = [m for m in wanted if checked[m].token_indices is None]
    search = _Search(replication, checked, new)
    for member, n in wanted.items():
        search.resize(member, n, STEPS // sum(wanted.values()))
    for member in new:
        search.adjust(member, STEPS // len(new))
    search.adjust(None, STEPS)
    chosen: list[list[int]] = [[] for _ in checked]
    for _, member, index in sorted(search.marks, key=lambda mark: mark[2]):
        chosen[member].append(index)
    return tuple(
        None if one.token_indices is None and own == list(indices_of(one)) else tuple(own)
        for one, own in zip(checked, chosen, strict=True)
    ), tuple(search.fair)
