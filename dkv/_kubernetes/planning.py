"""Plans the changes that pods make, so that each team spans the zones."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

import dkv
from dkv._admin import room
from dkv._kubernetes.pod import Release
from dkv.errors import UnavailableError
from dkv.plan import Plan, changed_ring, check_majority, make_plan


def in_zones(members: Iterable[dkv.Member], zones: Mapping[str, str]) -> list[dkv.Member]:
    """The members with the zones of their pods. A single zone says nothing, and is left out."""
    members = list(members)
    placed = [replace(one, zone=zones.get(one.id, one.zone)) for one in members]
    is_informative = len({one.zone for one in placed}) > 1 or any(one.zone for one in members)
    return placed if is_informative else members


def next_ring(
    ring: dkv.Ring,
    zones: Mapping[str, str],
    add: Sequence[dkv.Member] = (),
    remove: Sequence[str] = (),
) -> tuple[dkv.Ring, dict[str, float]]:
    """Like `changed_ring`, but all members also get the zones of their pods."""
    placed = in_zones([*ring.members, *add], zones)
    staying = {one.id: one.zone for one in placed if one.id not in remove}
    return changed_ring(ring, add=placed[len(ring.members) :], remove=remove, zones=staying)


def plan(
    client: dkv.Client,
    zones: Mapping[str, str],
    add: Sequence[dkv.Member] = (),
    remove: Sequence[str] = (),
) -> Plan:
    """Like `Client.plan`, with `next_ring`."""
    known, status = client._latest(client._ms(None))
    check_majority(known, status)
    return make_plan(client, known, next_ring(known.ring, zones, add, remove), status)


def removal(client: dkv.Client, release: Release, replicas: int) -> Plan:
    """The plan that removes all surplus members. Raises an error if it cannot work now."""
    surplus = [node for node in client.nodes if release.is_surplus(node, replicas)]
    planned = plan(client, {}, remove=surplus)
    if planned.lost:
        raise UnavailableError(
            f"no answer from {planned.lost}, whose keys must move too: repair these pods, or give "
            "them up with `dkv plan remove`"
        )
    if planned.awaited:
        raise UnavailableError(f"no answer from {', '.join(planned.awaited)}")
    room.check({"disk": planned.disk, "index": planned.index})
    return planned


def lateness(planned: Plan, grace_s: float) -> str | None:
    """A sentence, if Kubernetes would kill the surplus pods before their keys have moved."""
    if planned.seconds <= grace_s:
        return None
    return (
        f"the keys need about {planned.seconds:.0f} seconds to move, but Kubernetes kills the pods "
        f"after {grace_s:.0f}: raise terminationGracePeriodSeconds before you scale down"
    )
