"""Judges how even a ring is, for its pictures, `Ring.what_if`, plans and `dkv ring`.

It counts copies, because they fill the disks and take the writes. The shares of the owners can be
even while one node stores every key. The measure ignores zones and hosts: an uneven ring is no
better because they leave it no choice.
"""

from collections import Counter
from typing import TYPE_CHECKING, NamedTuple

from dkv._views.display import percent

if TYPE_CHECKING:
    from dkv.ring import Member, Ring

UNEVEN = 1.15
"""Hashed tokens alone rarely make a ring so uneven."""


class Fullest(NamedTuple):
    """The node that holds most, relative to its even share."""

    member: "Member"
    share: float
    times: float


def even_shares(ring: "Ring") -> dict[str, float]:
    """Divides the copies by weight. What a heavy node cannot hold goes to the lighter ones."""
    copies, weight = float(ring.replication), sum(member.weight for member in ring.members)
    shares = dict.fromkeys(ring.nodes, 1.0)
    for member in sorted(ring.members, key=lambda member: -member.weight):
        if copies * member.weight >= weight:
            copies, weight = copies - 1, weight - member.weight
        else:
            shares[member.id] = copies * member.weight / weight
    return shares


def fullest(ring: "Ring") -> Fullest:
    """The first of them, if there are several."""
    held, even = ring.replica_shares(), even_shares(ring)
    nodes = (Fullest(one, held[one.id], held[one.id] / even[one.id]) for one in ring.members)
    return max(nodes, key=lambda one: one.times)


def sentences(ring: "Ring", begin: str = "The") -> list[str]:
    """How full the fullest node is, and the cause if that is its zone or host."""
    member, share, times = fullest(ring)
    relative = " for its weight" * (share < max(ring.replica_shares().values()))
    found = [
        f"{begin} fullest node{relative}, {member.id}, holds {percent(share)} of all keys: "
        f"{times:.2f} times an even share."
    ]
    weights: Counter[tuple[str, str]] = Counter()
    for one in ring.members:
        weights[_domain(one)] += one.weight
    own, (heaviest, most) = _domain(member), weights.most_common(1)[0]
    has_groups = len(weights) < len(ring.members)
    if times >= UNEVEN and ring.replication > 1 and has_groups and weights[own] < most:
        found.append(
            f"Copies go to different {heaviest[0]}s, whose weights differ: "
            f"{own[1]} has {weights[own]}, {heaviest[1]} has {most}."
        )
    return found


def _domain(member: "Member") -> tuple[str, str]:
    """The group of nodes that holds as few copies of a key as possible."""
    return ("zone", member.zone) if member.zone else ("host", member.host)
