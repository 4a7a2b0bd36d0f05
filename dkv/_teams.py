"""How tokens express teams; see csrc/common/ring/teams.h."""

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dkv.ring import Member

TOKEN_NAME = "dkv.teams"
BADGE_MIN = 4096
TEAMS_MAX = 1024
FEATURE_LEVEL = 6  # DKV_FEATURE_TEAMS


def team_of(token_name: str, indices: Sequence[int] | None) -> int | None:
    """The number of the team of a member with these tokens, if it has one."""
    if token_name != TOKEN_NAME or not indices or indices[-1] < BADGE_MIN:
        return None
    return indices[-1] % TEAMS_MAX


def teams_of(members: Iterable["Member"]) -> tuple[tuple[str, ...], ...]:
    """The ids in each team, with n9 before n10."""
    teams: dict[int, list[str]] = {}
    for member in sorted(members, key=lambda member: (len(member.id), member.id)):
        if (number := team_of(member.token_name, member.token_indices)) is not None:
            teams.setdefault(number, []).append(member.id)
    return tuple(tuple(teams[number]) for number in sorted(teams))


def labels(teams: Sequence[Sequence[str]]) -> dict[str, int]:
    """Each node's team as displays count them: its position in `Ring.teams`, from 1."""
    return {node: label for label, team in enumerate(teams, 1) for node in team}
