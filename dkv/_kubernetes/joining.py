"""Adds a new pod to the cluster, and records the pods' zones. This runs beside the node."""

import time

import dkv
from dkv._admin import restart, room
from dkv._kubernetes import planning
from dkv._kubernetes.pod import Pod, running_change

GATHER_S = 60.0
"""How long new pods wait for each other. In one plan they form a team, and each key moves once."""


def join(pod: Pod, gather_s: float = GATHER_S) -> None:
    """Returns when the pod's node is a member, and the cluster knows the zones of its pods."""
    deadline = time.monotonic() + gather_s
    first_seen: dict[str, float] = {}

    def attempt() -> str | None:
        with pod.connect() as client:
            if reason := running_change(client):
                return reason
            if pod.name in client.nodes:
                _warn_of_members_without_pods(pod, client)
                return None
            return _add(pod, client, first_seen, gathers=time.monotonic() < deadline)

    pod.retry("join", attempt)
    pod.retry("record the zones", lambda: _record_zones(pod))


def _add(
    pod: Pod, client: dkv.Client, first_seen: dict[str, float], *, gathers: bool
) -> str | None:
    """Adds only nodes that run: a pod without a machine would block the change for good.

    A client that cannot resolve the names of a new team cannot write that team's keys. So this also
    waits until DNS caches have forgotten that the pods did not exist.
    """
    asked, status = time.monotonic(), client.status()
    waiting, now = room.newcomers(status), time.monotonic()
    for node in first_seen.keys() - waiting.keys():  # it may return with another address
        del first_seen[node]
    for node in waiting:
        first_seen.setdefault(node, now)
    new = [one for one in pod.members(pod.api.stateful_set().replicas) if one.id not in status]
    if pod.name not in (one.id for one in new):
        return "the StatefulSet does not ask for this pod"
    if silent := [node for node, answer in status.items() if not answer]:
        return f"no answer from {', '.join(silent)}"
    missing = [one.id for one in new if one.id not in waiting]
    if pod.name in missing or (missing and gathers):
        return f"not running yet: {', '.join(missing)}"
    adding = [one for one in new if one.id in waiting]
    if any(now < first_seen[one.id] + pod.pause_s for one in adding):
        return "the new pods have just started, and clients may not know their addresses yet"
    # A report stays listed for a few seconds after its node has ended.
    if any(asked - waiting[one.id].age_ms / 1000 < first_seen[one.id] for one in adding):
        return "the new pods have yet to confirm that they are still running"
    pod.log(f"adds {', '.join(one.id for one in adding)} to the cluster")
    planning.plan(client, pod.api.zones(), add=adding).apply()
    pod.log("has joined")
    return None


def _record_zones(pod: Pod) -> str | None:
    """Founders begin without zones, and a pod that has lost its volume may return in another."""
    if not (zones := pod.api.zones()):
        return None
    with pod.connect() as client:
        if reason := running_change(client):
            return reason
        members = list(client.ring.members)
        if planning.in_zones(members, zones) == members:
            return None
        status = client.status()
        if len({one.version for one in status.values() if one}) > 1:
            return None  # the last pod of this upgrade does it
        if obstacles := restart.obstacles(status):
            return restart.describe(obstacles)
        if deleted := [node for node in pod.api.terminating() if node in status]:
            return f"{deleted[0]} is stopping"
        try:
            planning.plan(client, pod.api.zones()).apply()  # by now, all pods are listed
        except (dkv.NoSpaceError, dkv.OutOfMemoryError) as error:
            pod.log(f"cannot spread the keys over the zones, until its next start: {error}")
        else:
            pod.log("has spread the keys over the zones")
    return None


def _warn_of_members_without_pods(pod: Pod, client: dkv.Client) -> None:
    """That happens if the cluster was stopped, and started again with fewer replicas."""
    status, replicas = client.status(), pod.api.stateful_set().replicas
    missing = [node for node in status if not status[node] and pod.is_surplus(node, replicas)]
    if missing and replicas:
        pod.log(
            f"{', '.join(missing)} still hold keys, but have no pods: scale to {len(status)} "
            "replicas, wait until they are ready, and then scale down"
        )
