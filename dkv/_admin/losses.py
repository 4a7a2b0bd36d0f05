"""Declares a node lost: `Client.declare_lost`."""

import time
from typing import TYPE_CHECKING

from dkv._admin.waits import can_lose, lacks_majority
from dkv.errors import BusyError, Error, InvalidArgumentError, PreconditionError
from dkv.plan import SILENCE_S, _ask_any

if TYPE_CHECKING:
    from dkv._admin.admin import Admin

DECLARE_TIMEOUT_MS = 2000
"""The timeout of one request of `declare_lost`, so that nodes can be asked again."""

DECLARE_PAUSE_S = 0.2

NO_OTHER_NODE = "the cluster has no other node that could wait for its data"


def declare_lost(client: "Admin", node: str, timeout_ms: int) -> dict[str, Error | None]:
    """Tells all other nodes, and lets a running change go on without the node."""
    known, status = client._latest(min(DECLARE_TIMEOUT_MS, timeout_ms))
    if node not in known.nodes:
        raise InvalidArgumentError(
            f"there is no node {node!r} in this cluster; its nodes are {', '.join(known.nodes)}"
        )
    if status[node]:
        raise PreconditionError(
            f"node {node} answers, so it is not lost: stop it first if its data may be given up"
        )
    gone = {node, *known.given_up(status)}
    others = tuple(one for one in known.nodes if one not in gone)
    results = _tell(client, others, node, time.monotonic() + timeout_ms / 1000)
    if None not in results.values():
        first = next((error for error in results.values() if error), None)
        raise first or PreconditionError(NO_OTHER_NODE)
    if can_lose(status) and not lacks_majority(known, status):  # otherwise see `Change.advice`
        _end_wait(client, node, timeout_ms)
    return results


def _tell(
    client: "Admin", nodes: tuple[str, ...], lost: str, deadline: float
) -> dict[str, Error | None]:
    """Nodes answer BUSY while they try to reach the lost node, so these are asked again."""
    results: dict[str, Error | None] = {}
    while nodes:
        left_ms = max(1, round((deadline - time.monotonic()) * 1000))
        answers = client._native.declare_lost(nodes, lost, min(DECLARE_TIMEOUT_MS, left_ms))
        for node, answer in zip(nodes, answers, strict=True):
            results[node] = answer if isinstance(answer, Error) else None
        nodes = tuple(node for node, error in results.items() if isinstance(error, BusyError))
        if time.monotonic() + DECLARE_PAUSE_S >= deadline:
            break
        if nodes:
            time.sleep(DECLARE_PAUSE_S)
    return results


def _end_wait(client: "Admin", lost: str, timeout_ms: int) -> None:
    """Asks for a map in which the node is lost. Asks again if another step was decided first."""

    def ask(node: str) -> None:
        client._native.lose(node, lost, timeout_ms)
        client._native.update(node, timeout_ms)

    deadline = time.monotonic() + SILENCE_S
    while (known := client._map()).step and lost in known.nodes and lost not in known.lost:
        try:
            _ask_any(client, ask, f"the change goes on without {lost}")
        except (BusyError, PreconditionError) as error:
            has_gone_on = client._latest(timeout_ms)[0].epoch > known.epoch
            if time.monotonic() > deadline or not (has_gone_on or isinstance(error, BusyError)):
                raise
            time.sleep(DECLARE_PAUSE_S)
        else:
            return
