"""Gives members the tokens of their teams, exactly as csrc/common/ring/team_plan.c does."""

import bisect
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from dkv._portable.arguments import Member, members_of
from dkv._portable.ring import CIRCLE, Ring, has_team, indices_of, position
from dkv._portable.roster import Roster
from dkv._teams import BADGE_MIN, TEAMS_MAX, TOKEN_NAME

TEAM_TOKENS = 64
TEAMS_MIN = 4
TOKENS_MAX = BADGE_MIN - 1
WIDTH_SHIFT = 16
TOLERANCE = 100
PIECES = 32


@dataclass(slots=True)
class _Token:
    position: int
    index: int
    width: int
    holders: list[int]
    team: int | None = None


def _position_of(index: int) -> int:
    return position(f"{TOKEN_NAME}:{index}")


class _Plan:
    def __init__(self, roster: Roster, before: Ring | None, regroups: bool) -> None:
        self.roster, self.regroups = roster, regroups
        self.n_needed = max(len(roster.teams), TEAMS_MIN) * TEAM_TOKENS
        self.parts = dict.fromkeys(roster.teams, 0)
        self.old = {number: roster.old.intersection(team) for number, team in roster.teams.items()}
        self.complete = {t for t, team in roster.teams.items() if len(team) == roster.replication}
        former = filter(has_team, before.members if before else ())
        indices = set(range(self.n_needed)).union(*map(indices_of, former))
        marks = sorted((_position_of(index), index) for index in indices if index < TOKENS_MAX)
        self.tokens = []
        for i, (end, index) in enumerate(marks):
            ids = before.list_at(end) if before else ()
            holders = sorted(roster.successors[id] for id in ids if id in roster.successors)
            width = (end - marks[i - 1][0]) % CIRCLE >> WIDTH_SHIFT
            self.tokens.append(_Token(end, index, width, holders))
        self.widest = sorted(self.tokens, key=lambda token: -token.width)

    def _give(self, token: _Token, teams: Sequence[int]) -> None:
        """To the poorest of these teams, if there is one."""
        if teams:
            if token.team is not None:
                self.parts[token.team] -= token.width
            token.team = min(teams, key=self.parts.__getitem__)
            self.parts[token.team] += token.width

    def _keepers(self, token: _Token) -> list[int]:
        teams = dict.fromkeys(self.roster.team_of[node] for node in token.holders)
        return [team for team in teams if self.old[team].issubset(token.holders)]

    def _adopters(self, token: _Token) -> list[int]:
        if self.regroups:
            kept = {team: len(old.intersection(token.holders)) for team, old in self.old.items()}
            if not (most := max(kept.values())):
                return sorted({min(kept), *self.complete})
            return [team for team, n in kept.items() if n == most]
        return [
            team
            for team, old in self.old.items()
            if not old or not self.parts[team] or self.roster.fits(*old.union(token.holders))
        ]

    def deal(self) -> None:
        """Step 2."""
        for token in self.widest:
            if len(teams := self._keepers(token)) == 1:
                self._give(token, teams)
        for find in self._keepers, self._adopters:
            for token in self.widest:
                if token.team is None:
                    self._give(token, find(token))

    def even_out(self) -> None:
        """Step 3."""
        parts, givers = self.parts, list(self.parts)
        goal = (CIRCLE >> WIDTH_SHIFT) // len(parts)
        takers = [team for team in parts if self.regroups or not parts[team] or not self.old[team]]
        while takers and givers:
            poor, rich = min(takers, key=parts.__getitem__), max(givers, key=parts.__getitem__)
            surplus, lack = parts[rich] - goal, goal - parts[poor]
            if max(lack, surplus if self.regroups else 0) <= goal // TOLERANCE:
                return
            gifts = [one for one in self.widest if one.team == rich and one.width < surplus + lack]
            wanted = min(surplus, lack, goal if poor in self.complete else goal // PIECES)
            if misses := [abs(one.width - wanted) for one in gifts]:
                self._give(gifts[misses.index(min(misses))], [poor])
            else:
                givers.remove(rich)

    def _members(self, token: _Token) -> list[int]:
        return [] if token.team is None else list(self.roster.teams[token.team])

    def _with_stand_ins(self, token: _Token, loads: list[int]) -> list[int]:
        chosen, team_of = self._members(token), self.roster.team_of

        def rank(node: int) -> tuple[int, int]:
            has_partner = any(team_of[node] == team_of[other] for other in chosen)
            joins = not self.regroups and node not in self.roster.old
            return 2 if joins or node in token.holders else has_partner, -loads[node]

        for groups, n_groups in self.roster.spreads:
            while len(chosen) < self.roster.replication:
                if len(taken := {groups[node] for node in chosen}) == n_groups:
                    break
                chosen.append(max((m for m, of in enumerate(groups) if of not in taken), key=rank))
        return chosen

    def choose_holders(self) -> None:
        """Step 4."""
        n = self.roster.replication
        loads = [self.parts[team] // n for _, team in sorted(self.roster.team_of.items())]

        def count_stand_ins(token: _Token, width: int) -> None:
            if len(members := self._members(token)) < self.roster.replication:
                for node in set(token.holders).difference(members):
                    loads[node] += width

        for token in self.widest:
            count_stand_ins(token, token.width)
        for token in self.widest:
            count_stand_ins(token, -token.width)
            token.holders = sorted(self._with_stand_ins(token, loads))
            count_stand_ins(token, token.width)

    def _badge(self, team: int) -> int:
        for index in range(BADGE_MIN + team, 2**32, TEAMS_MAX):
            at = bisect.bisect_left(self.tokens, _position_of(index), key=lambda one: one.position)
            if self.tokens[at % len(self.tokens)].team == team:
                break
        return index

    def members(self) -> list[Member]:
        """With their new tokens."""
        badges = {team: self._badge(team) for team in self.parts}
        indices = {node: [badges[team]] for node, team in self.roster.team_of.items()}
        for token, after in zip(self.tokens, [*self.tokens[1:], None], strict=True):
            is_alike = after and (after.team, after.holders) == (token.team, token.holders)
            if token.index < self.n_needed or not is_alike:
                for node in token.holders:
                    indices[node].append(token.index)
        return [
            one._replace(token_name=TOKEN_NAME, token_indices=tuple(sorted(indices[node])))
            for node, one in enumerate(self.roster.members)
        ]


def plan_teams(
    replication: int,
    members: Sequence[Any],
    former_replication: int,
    former: Sequence[Any] | None,
    regroups: bool,
    /,
) -> list[Member]:
    """The members with the tokens of their teams; see dkv_teams_plan."""
    checked = members_of(replication, members)
    if len({one.weight for one in checked}) > 1:
        return [
            one._replace(token_name=one.id, token_indices=None)
            if one.token_name == TOKEN_NAME
            else one
            for one in checked
        ]
    before = None if former is None else Ring(former_replication, former)
    continues = before and has_team(before.members[0]) and before.replication == replication
    regroups = regroups or not continues or len(checked) == replication
    roster = Roster(replication, checked, before.members if before else (), regroups)
    plan = _Plan(roster, before, regroups)
    plan.deal()
    plan.even_out()
    plan.choose_holders()
    return sorted(plan.members())
