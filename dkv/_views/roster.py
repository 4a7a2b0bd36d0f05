"""The table of `dkv watch`: a row for each node, shown by csrc/simulator/page/web/roster.js.

States are those of `dkv status`, and rates and latencies those of `dkv top`.
"""

from __future__ import annotations

import re
import time
from collections import deque
from typing import TYPE_CHECKING, Any

from dkv._views import display
from dkv._views.trouble import WARNING_PERCENT, percent_used
from dkv.results import NodeStatus
from dkv.top import NodeLoad, _Look, _Period

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from dkv.plan import Change
    from dkv.ring import Member

RECENT_S = 5
"""How far rates and latencies look back, like the page's other figures."""

_SAMPLE_S = 1
_COUNTS = ("uptime_ms", "failed", "request_duration_us")  # all that a sample must keep
_SILENT = {"ended": "down", "paused": "does not answer"}
_MOODS = ("bad", "busy", "good")
_HEALING = ("catching up", "not in sync")


class Roster:
    """Turns successive statuses into rows."""

    def __init__(self) -> None:
        self._name = ""
        self._samples: dict[str, deque[_Look]] = {}

    def describe(
        self,
        members: Iterable[tuple[Member, str]],
        status: Mapping[str, NodeStatus | None],
        change: Change | None,
    ) -> dict[str, Any]:
        """The cluster's name, its versions and the rows, with those that need attention first.

        Each member comes with its state in the scene, such as "ended".
        """
        answers = {node: one for node, one in status.items() if one}
        self._name = next((one.cluster for one in answers.values()), self._name)
        self._samples = {node: self._samples.get(node, deque()) for node in answers}
        look = _Look(time.monotonic(), None, answers, {})
        rows = [self._row(member, state, look, change) for member, state in members]
        rows.sort(key=lambda row: (_MOODS.index(row["mood"]), natural(row["node"])))
        versions = sorted({one.version for one in answers.values()}, key=natural)
        return {"name": self._name, "versions": versions, "rows": rows}

    def _row(
        self, member: Member, process: str, look: _Look, change: Change | None
    ) -> dict[str, Any]:
        node, answer = member.id, look.status.get(member.id)
        troubles = _troubles(answer) if answer else {_SILENT[process]: "bad"}
        if answer and (cut := [one for one in display.unreachable(answer) if one in look.status]):
            others = cut[0] if len(cut) == 1 else f"{len(cut)} nodes"
            troubles[f"cannot reach {others}"] = "busy"
        if change and node in (*change.adds, *change.removes):
            troubles["joining" if node in change.adds else "leaving"] = "busy"
        load = self._load(node, answer, look) if answer else NodeLoad(node, answers=False)
        return {
            "node": node,
            "address": member.address,
            "zone": member.zone,
            "state": ", ".join(troubles) or "good",
            "mood": min(troubles.values(), key=_MOODS.index, default="good"),
            "requests": load.requests_per_s,
            "failed": load.failed_per_s,
            "p50_ms": load.p50_ms,
            "p99_ms": load.p99_ms,
            "disk": _room(answer, "disk"),
            "index": _room(answer, "index"),
        }

    def _load(self, node: str, answer: NodeStatus, look: _Look) -> NodeLoad:
        """Unknown until the node has answered twice in a row."""
        samples = self._samples[node]
        while len(samples) > 1 and look.began - samples[0].began > RECENT_S:
            samples.popleft()
        load = _Period(node, samples[0], look).load() if samples else NodeLoad(node, answers=True)
        if not samples or look.began - samples[-1].began >= _SAMPLE_S:
            counts = NodeStatus({name: answer[name] for name in _COUNTS if name in answer})
            samples.append(look._replace(status={node: counts}))
        return load


def _troubles(answer: NodeStatus) -> dict[str, str]:
    """What is wrong with a node that answers, each with its mood."""
    found = {one: "busy" if one in _HEALING else "bad" for one in display.troubles_of(answer)}
    for part, full in (("disk", "full"), ("index", "index_full")):
        if percent_used(answer, part) >= WARNING_PERCENT and not answer.get(full):
            found[f"{part} filling"] = "busy"
    return found


def _room(answer: NodeStatus | None, part: str) -> dict[str, Any] | None:
    """How full the disk or the index is. None if the node does not say."""
    if not answer or not (limit := answer.get(f"{part}_limit_bytes")):
        return None
    percent = percent_used(answer, part)
    return {
        "percent": percent,
        "high": percent >= WARNING_PERCENT,
        "sizes": f"{display.size(answer[f'{part}_used_bytes'])} of {display.size(limit)}",
    }


def natural(name: str) -> str:
    """Sorts n2 before n10."""
    return re.sub(r"\d+", lambda digits: digits[0].zfill(20), name)
