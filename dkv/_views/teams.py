"""Describes a ring's teams, and advises on them, for tables, pictures, plans and `dkv doctor`."""

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from dkv._views.display import listed
from dkv._views.report import counted

if TYPE_CHECKING:
    from dkv.ring import Ring


def incomplete(ring: "Ring") -> list[tuple[str, ...]]:
    """The teams with fewer than N members."""
    return [team for team in ring.teams if len(team) < ring.replication]


def summary(ring: "Ring") -> str:
    """For example "3 teams, 1 incomplete"."""
    lacking = len(incomplete(ring))
    return counted(len(ring.teams), "team", "teams") + f", {lacking:,} incomplete" * bool(lacking)


def regrouped(ring: "Ring") -> "Ring | None":
    """The ring after regrouping, if that would reduce the number of groups that share keys."""
    if len(ring.nodes) == ring.replication or (ring.teams and len(incomplete(ring)) < 2):
        return None
    after = ring._followed_by(ring.members, ring.replication, regroup=True)
    return after if 0 < len(after.teams) < len(ring.teams or ring.nodes) else None


def advice(before: "Ring", after: "Ring", *, is_over: bool = False) -> Iterator[str]:
    """What a membership change means for the teams, and how to get complete ones.

    If the change `is_over`, the advice names only nodes that remain.
    """
    copies, growth = after.replication, len(after.nodes) - len(before.nodes)
    if not after.teams:
        if growth > 0 and len(before.nodes) == copies and regrouped(after):
            yield (
                "This cluster has no teams, so more nodes add space but little speed. Apply "
                "`dkv plan regroup` first: it moves no keys now, but many once the cluster has "
                "grown."
            )
        return
    lacking = incomplete(after)
    if not lacking or after.teams == before.teams:
        return
    if growth < 0:
        yield _removal(after if is_over else before, after)
    if better := regrouped(after):
        yield (
            f"That leaves {summary(after)}. `dkv plan regroup` can merge them into "
            f"{summary(better)}."
        )
    elif growth >= 0:
        yield _completion(after, lacking)


def _names(teams: Sequence[Sequence[str]]) -> str:
    return listed([f"({' '.join(team)})" for team in teams])


def _removal(before: "Ring", after: "Ring") -> str:
    staying, lacking = set(after.nodes), incomplete(before)
    split = [team for team in before.teams if 0 < len(staying.intersection(team)) < len(team)]
    best = [team for team in dict.fromkeys((*lacking, *split)) if staying.intersection(team)]
    return (
        f"Nodes are best removed as whole teams{', incomplete ones first' * bool(lacking)}: "
        f"{_names(best or incomplete(after))}."
    )


def _completion(ring: "Ring", lacking: Sequence[Sequence[str]]) -> str:
    missing = len(ring.teams) * ring.replication - len(ring.nodes)
    more = counted(missing, "more node", "more nodes")
    if len({member.zone for member in ring.members}) > 1:
        more += " in other zones"
    elif 1 < len({member.host for member in ring.members}) < len(ring.nodes):
        more += " on other hosts"
    who = f"teams {_names(lacking)} need" if lacking[1:] else f"team {_names(lacking)} needs"
    effect = (
        "the cluster gains space but little speed"
        if len(ring.nodes) < 2 * ring.replication
        else "the load is less even"
    )
    return f"The {who} {more}. Until then, other nodes stand in, and {effect}."
