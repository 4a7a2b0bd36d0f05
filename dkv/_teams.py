"""How tokens express teams; see csrc/ring/teams.h."""

from collections.abc import Sequence

TOKEN_NAME = "dkv.teams"
BADGE_MIN = 4096
TEAMS_MAX = 1024


def team_of(token_name: str, indices: Sequence[int] | None) -> int | None:
    """The number of the team of a member with these tokens, if it has one."""
    if token_name != TOKEN_NAME or not indices or indices[-1] < BADGE_MIN:
        return None
    return indices[-1] % TEAMS_MAX
