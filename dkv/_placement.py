"""The ring that a new `Cluster` or `World` begins with, and the zones of later nodes."""

import functools
from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace

from dkv._warn import warn
from dkv.ring import Member, Nodes, Ring, _is_count, _members_of, _usual_replication


def members_of(nodes: int | Nodes) -> list[Member]:
    """In the order in which they are given."""
    return _members_of([f"n{i + 1}" for i in range(nodes)] if _is_count(nodes) else nodes)


def first_ring(nodes: int | Nodes, replication: int | None, teams: bool) -> Ring:
    """The ring that these arguments ask for. They take precedence over a ring in `nodes`."""
    if isinstance(nodes, Ring):
        if replication in (None, nodes.replication) and (nodes.teams or not teams):
            return nodes
        replication = nodes.replication if replication is None else replication
    members = members_of(nodes)
    copies = _usual_replication(members) if replication is None else replication
    return Ring(members, copies, teams=teams)


def without_tokens(members: Iterable[Member]) -> list[Member]:
    """The members with the tokens that they have by default."""
    return [replace(member, token_name="", token_indices=None) for member in members]


@functools.lru_cache(maxsize=1)  # a cluster asks for each of its nodes
def recipe(ring: Ring) -> tuple[tuple[Member, ...], bool]:
    """The members and the `teams` that make `ring`. They name tokens only if they must."""
    plain = without_tokens(ring.members)
    if ring.teams and Ring(plain, ring.replication, teams=True) == ring:
        return tuple(plain), True
    return ring.members, False


def by_seniority(ring: Ring) -> list[str]:
    """The nodes, with those last that leave first when the cluster shrinks."""
    teams = sorted(ring.teams, key=len, reverse=True) or [ring.nodes]
    return [node for team in teams for node in team]


def without_zones(members: Collection[Member]) -> list[str]:
    """The ids of the members without a zone, if others have one."""
    lacking = [one.id for one in members if not one.zone]
    return lacking if len(lacking) < len(members) else []


def lack_of_zones(members: Collection[Member]) -> Iterator[str]:
    """A sentence, if only some of the members have a zone."""
    if lacking := without_zones(members):
        yield (
            f"Other nodes have zones, but not {', '.join(lacking)}, so two copies of a key may "
            "end up in one zone. Name the zone of each new node, or set it with `dkv plan zone`."
        )


def warn_of_missing_zones(ring: Ring, new: Iterable[Member], replaced: str | None = None) -> None:
    """Warns if nodes join a ring with zones, and neither have nor inherit one."""
    zoned = [one for one in ring.members if one.zone]
    if all(one.id != replaced for one in zoned):
        for sentence in lack_of_zones([*zoned, *new]):
            warn(sentence)
