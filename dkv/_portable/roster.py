"""Decides which members form a team, exactly as csrc/common/ring/roster.c does."""

from collections import Counter
from collections.abc import Sequence

from dkv._portable.arguments import Member
from dkv._portable.ring import Rule
from dkv._teams import TEAMS_MAX, team_of


class Roster:
    """Nodes are indices in `members`."""

    def __init__(
        self, replication: int, members: Sequence[Member], former: Sequence[Member], regroups: bool
    ) -> None:
        self.replication, self._regroups = replication, regroups
        self.members = sorted(members, key=lambda one: (len(one.id), one.id))
        self.spreads = Rule(replication, self.members).passes
        self.successors = self._find_successors(former)
        """For the ids of former members, the nodes that have their keys."""
        self.old = set(self.successors.values())
        fewest = len(self._form(replication)) if regroups else TEAMS_MAX
        tries = map(self._form, range(replication + 1))
        self.teams = next(teams for teams in tries if len(teams) <= fewest)
        """By their numbers."""
        self.team_of = {node: number for number, team in self.teams.items() for node in team}

    def _find_successors(self, former: Sequence[Member]) -> dict[str, int]:
        new = {one.id: node for node, one in enumerate(self.members)}
        found = {one.id: new.pop(one.id) for one in former if one.id in new}
        for one in [one for one in former if one.id not in found]:
            for heir in (self.members[node] for node in new.values()):
                if (heir.token_name, heir.token_indices) == (one.token_name, one.token_indices):
                    found[one.id] = new.pop(heir.id)
                    break
        return found

    def fits(self, *nodes: int) -> bool:
        """Whether a key can have these nodes among its replicas."""
        room = self.replication - len(nodes)
        return room >= 0 and all(
            len({groups[one] for one in nodes}) + room >= min(n, self.replication)
            for groups, n in self.spreads
        )

    def _is_heir(self, node: int) -> bool:
        return node in self.old and self.members[node].id not in self.successors

    def _choose(self, team: list[int], waiting: list[int]) -> int | None:
        if len(team) == self.replication:
            return None
        (domains, _), (hosts, _), _ = self.spreads
        in_domain, on_host = (Counter(of[node] for node in waiting) for of in (domains, hosts))
        takes_old = self._regroups or self.old.isdisjoint(team)
        allowed = [node for node in waiting if takes_old or node not in self.old]
        allowed.sort(key=lambda node: (-in_domain[domains[node]], -on_host[hosts[node]]))
        return next((node for node in allowed if self.fits(*team, node)), None)

    def _form(self, up_to_size: int) -> dict[int, list[int]]:
        teams: list[list[int]] = [[] for _ in range(TEAMS_MAX)]
        nodes = range(len(self.members))
        for node in sorted(nodes, key=self._is_heir):
            number = team_of(self.members[node].token_name, self.members[node].token_indices)
            if number is not None and self.fits(*teams[number], node):
                teams[number].append(node)
        teams = [team if len(team) > up_to_size else [] for team in teams]
        waiting = sorted(set(nodes).difference(*teams))
        for team in sorted(teams, key=len, reverse=True):
            while waiting and (chosen := self._choose(team, waiting)) is not None:
                waiting.remove(chosen)
                team.append(chosen)
        return {number: team for number, team in enumerate(teams) if team}
