"""Whether a node may be stopped now, for `dkv restart --check` and `Cluster.rolling_restart`."""

import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import TYPE_CHECKING

from dkv.errors import TimeoutError

if TYPE_CHECKING:
    from dkv._admin.admin import Admin
    from dkv.client import Client
    from dkv.results import NodeStatus

POLL_S = 0.02
POLL_MAX_S = 0.3
STATUS_TIMEOUT_S = 2.0
CONNECT_S = 5.0
REDIS_WAIT_MS = 4000
"""See DKV_REDIS_WAIT_MS in csrc/common/model/deadlines.h. dkv's client waits a little longer."""

Answers = Mapping[str, "NodeStatus | None"]


def _has_caught_up(status: "NodeStatus") -> bool:
    """Version 0.1.0 lacks this metric, but has comparisons to do until then."""
    return bool(status.get("caught_up", status.get("in_sync") and not status.get("dirty")))


def survey(client: "Admin", ask: Callable[[], Answers] | None = None) -> Answers:
    """The status of all nodes, after they have tried to connect to each other.

    An idle node does not know whether it reaches the others. A comparison makes it find that out.
    Version 0.1.0 is not asked for one, because it would then seem not to have caught up.
    `ask` replaces `client.status`.
    """
    ask = ask or client.status
    first = ask()
    asked = tuple(node for node, one in first.items() if one and one.get("caught_up"))
    if not asked:
        return first
    client._native.shares(asked, (0,) * len(asked), True, round(STATUS_TIMEOUT_S * 1000))
    deadline = time.monotonic() + CONNECT_S
    while True:
        time.sleep(POLL_S)
        answers = ask()
        peers = (peer for status in answers.values() if status for peer in status.peers)
        waits = any(peer.reach == "connecting" and answers.get(peer.id) for peer in peers)
        if not waits or time.monotonic() > deadline:
            return answers


def obstacles(
    answers: Answers, node: str | None = None, *, stopping: Collection[str] = ()
) -> dict[str, str]:
    """What is wrong with each node that has to take over from `node`. None: from any node.

    `stopping` has the nodes that the caller is about to stop. Without it, a full node is an
    obstacle only if it has not caught up.
    """
    found = _full_nodes(answers, stopping)
    for other, status in answers.items():
        if other == node:
            continue
        if status is None:
            found[other] = "does not answer"
        elif not _has_caught_up(status):
            found[other] = "has not caught up" + ", and its disk is full" * bool(status.get("full"))
        elif missed := [
            peer.id
            for peer in status.peers
            if peer.reach == "down" and peer.id != node and answers.get(peer.id)
        ]:
            found[other] = f"cannot reach {', '.join(missed)}"
    return found


def _full_nodes(answers: Answers, stopping: Collection[str]) -> dict[str, str]:
    """The full nodes that lack writes. They can only take over from nodes that are full too."""
    present = {node: one for node, one in answers.items() if one}
    if all(present[node].get("full") for node in stopping if node in present):
        return {}
    return {
        node: "lacks writes, because its disk is full"
        for node, one in present.items()
        if one.get("full") and one.get("dirty")
    }


def full_first(answers: Answers, nodes: Iterable[str]) -> list[str]:
    """The others may have to wait for a full node, which a new setting or version may cure."""
    full = {node for node, one in answers.items() if one and one.get("full")}
    return sorted(nodes, key=lambda node: node not in full)


def unconnected(
    status: Answers,
    expected: Collection[str],
    apart: Collection[frozenset[str]] = (),
) -> tuple[str, ...]:
    """The `expected` nodes that do not answer or are not connected to all others.

    A node connects to another only when it needs it. Until then `reach` is "unknown".
    """
    all_run = not apart and all(id in expected for id in status)
    return tuple(
        id
        for id in sorted(status.keys() & expected)  # the others have left
        if (answer := status[id]) is None
        or (all_run and answer.get("founding"))
        or any(
            peer.id in expected and peer.reach not in ("up", "unknown")
            for peer in answer.peers
            if frozenset((id, peer.id)) not in apart
        )
    )


def describe(found: Mapping[str, str]) -> str:
    """The obstacles as a phrase."""
    return "; ".join(f"{node} {what}" for node, what in found.items())


def remarks(status: "NodeStatus | None", replication: int) -> Iterator[str]:
    """Sentences about what clients will notice when the node with this status restarts."""
    if status is None:
        yield "It does not answer."
        return
    opening_ms = status.get("opening_ms", -1)
    if opening_ms >= 0:
        yield f"At its last start, it opened its store in {opening_ms / 1000:.1f} s."
    if opening_ms >= REDIS_WAIT_MS:
        yield "Writes at the level all may not wait that long."
    if replication == 1:
        yield "Its keys have no other replica, so requests for them fail until it is back."
    elif status.get("feature_level", 1) < 2:
        yield "Until `dkv upgrade finish`, writes at the level all fail while it is down."


def wait(
    client: "Client",
    timeout: float,
    only: str | None = None,
    *,
    without: Collection[str] = (),
    stopping: Collection[str] = (),
) -> None:
    """Waits until there are no `obstacles`, or the node `only` is none. `without` doesn't count."""
    deadline, pause = time.monotonic() + timeout, POLL_S
    while True:
        answers = client.status(timeout=STATUS_TIMEOUT_S)
        counted = {node: one for node, one in answers.items() if node not in without}
        found = obstacles(counted, stopping=stopping)
        found = {node: what for node, what in found.items() if only in (None, node)}
        if not found:
            return
        if time.monotonic() > deadline:
            raise TimeoutError(f"after {timeout:g} s, {describe(found)}", nodes=tuple(found))
        time.sleep(pause)
        pause = min(2 * pause, POLL_MAX_S)
