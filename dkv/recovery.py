"""The last resort if most nodes of a cluster are gone for good.

    print(client.recover())       # what would happen; nothing changes
    client.recover(force=True)

The nodes decide on every change of their cluster by a majority vote. If the majority is gone, the
others can neither remove the lost nodes nor add new ones. A recovery lets them go on alone.
"""

import time
from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

from dkv._timeout import Seconds
from dkv._views.display import percent
from dkv.errors import BusyError, UnavailableError
from dkv.plan import wait
from dkv.ring import Ring

if TYPE_CHECKING:
    from dkv._admin.admin import Admin, ClusterMap
    from dkv.results import NodeStatus

DECISION_S = 20.0
"""How long a recovery may wait until the remaining nodes agree that the others are gone."""

PAUSE_S = 0.2


@dataclass(frozen=True, slots=True)
class Recovery:
    """What a recovery does: the result of `Client.recover`. Printing it explains the effects."""

    lost: tuple[str, ...]
    """The nodes that do not answer. They count as lost for good."""

    nodes: tuple[str, ...]
    """The nodes that remain."""

    gone: float
    """The fraction of all keys whose nodes are all lost, so that their values are lost too."""

    replication_before: int
    replication: int
    """The number of copies of each value. It shrinks if fewer nodes remain."""

    def __str__(self) -> str:
        if not self.lost:
            return (
                "All nodes answer. A recovery still helps if changes do not go on, because half of "
                "the nodes or\nmore have got new disks; or if there is only one copy of each "
                "value, and a node that has lost\nsome cannot say which keys are missing. It "
                "deletes nothing, but lost keys then count as missing."
            )
        lines = [
            f"Lost for good, because there is no answer: {', '.join(self.lost)}.",
            f"Left, and deciding alone from now on: {', '.join(self.nodes)}.",
        ]
        if self.gone:
            lines.append(f"About {percent(self.gone)} of all keys are lost: no copy is left.")
        lines.append(
            "Other keys may lose writes that were confirmed at level quorum or one."
            if self.gone
            else "No key is lost, except for writes that were confirmed at level quorum or one."
        )
        if self.replication < self.replication_before:
            lines.append(
                f"Each value will have {_copies(self.replication)} instead of "
                f"{self.replication_before}: add nodes afterwards, then `dkv plan replication "
                f"{self.replication_before}`."
            )
        return "\n".join(lines)


def _copies(n: int) -> str:
    return "1 copy" if n == 1 else f"{n} copies"


def make_recovery(known: "ClusterMap", status: Mapping[str, "NodeStatus | None"]) -> Recovery:
    """Finds out which nodes answer, and what is lost without the others."""
    lost = tuple(node for node, answer in status.items() if answer is None)
    answering = tuple(node for node, answer in status.items() if answer)
    if not answering:
        raise UnavailableError("no node answers: start at least one that has its data", nodes=lost)
    # Nodes that were leaving stay if they are needed: see lose_members in ring/map_change.c.
    leaving = {member.id for member in known.removes}
    staying = tuple(node for node in answering if node not in leaving)
    nodes = staying if len(staying) >= known.ring.replication else answering
    members = {member.id: member for member in (*known.ring.members, *known.adds, *known.removes)}
    replication = min(known.ring.replication, len(nodes))
    after = Ring([members[node] for node in nodes], replication)
    gone = (part.share for part in known.ring.diff(after) if set(part.before) <= set(lost))
    return Recovery(lost, nodes, sum(gone), known.ring.replication, replication)


def recover(
    client: "Admin", timeout_ms: int, *, progress: bool, timeout: Seconds | None
) -> Recovery:
    """Declares the nodes lost that do not answer, and waits until the others have all keys."""
    deadline = time.monotonic() + DECISION_S
    while True:
        known, status = client._latest(timeout_ms)
        recovery = make_recovery(known, status)
        behind = [node for node, one in status.items() if one and one.epoch != known.epoch]
        try:
            if behind:
                raise BusyError(f"not ready, without the latest cluster map: {', '.join(behind)}")
            client._native.recover(recovery.nodes[0], known.epoch, recovery.lost, timeout_ms)
            break
        except BusyError:
            if time.monotonic() > deadline:
                raise
            time.sleep(PAUSE_S)
    client._native.update(recovery.nodes[0], timeout_ms)
    wait(client, progress=progress, timeout=timeout)
    return recovery
