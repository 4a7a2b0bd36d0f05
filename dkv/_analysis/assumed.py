"""Names the placement that an answer assumes, and says if a deployed cluster would differ."""

from collections.abc import Iterator

from dkv._placement import without_tokens
from dkv._views import teams
from dkv.ring import _TOKENS, Member, Ring


def tokens_of(member: Member) -> int:
    return _TOKENS * member.weight if member.token_indices is None else len(member.token_indices)


def deployed(ring: Ring) -> Ring:
    """The ring of a new cluster with these nodes, as `dkv deploy` and the chart make it."""
    return Ring(without_tokens(ring.members), ring.replication, teams=True)


def lacks_teams(ring: Ring) -> bool:
    """Whether it has none, although `deployed` has."""
    return not ring.teams and len({member.weight for member in ring.members}) == 1


def placement(ring: Ring, difference: str = "these figures differ") -> Iterator[str]:
    """The notes below a table."""
    if ring.teams:
        yield f"Placement: {teams.summary(ring)}."
        return
    counts = list(map(tokens_of, ring.members))
    least, most = min(counts), max(counts)
    tokens = f"{least:,} to " * (least < most) + f"{most:,} token" + "s" * (most > 1)
    yield f"Placement: {tokens} per node, without teams."
    if lacks_teams(ring):
        yield f"`dkv deploy` forms teams, where {difference}: try teams=True (--teams)."
