"""Says in words why nodes refuse requests, or soon will. host/trouble.h has the rules."""

from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING

from dkv._views import differences, display

if TYPE_CHECKING:
    from dkv.results import NodeStatus, Refusals
    from dkv.ring import Ring

WARNING_PERCENT = 80

RECENT_MS = 60_000
"""So long after a refusal, the state of a node still says that it is overloaded."""

SHOWN_MS = 3_600_000
"""Older refusals appear only in the fields of the status."""

_OVERLOADS = {"busy": "busy", "connections": "too many clients"}

_REFUSED = {"index": "new keys", "disk": "new values"}
_CURES = {
    "index": "Raise limits.index_memory, add nodes, or delete keys. dkv evicts only from caches "
    "(dkv cache). Deleted keys leave the index only after some minutes. Workers can still empty "
    "queues.",
    "disk": "Delete keys, free space on the disk, or add nodes. Workers can still empty queues.",
}


def _waiting(answer: "NodeStatus") -> int:
    return int(answer.get("waiting_deletions", answer.tombstones))


def deletions(answers: Mapping[str, "NodeStatus"]) -> Iterator[tuple[list[str], str, str]]:
    """The nodes that hold up purging or were left behind, what has happened, and what to do."""
    awaited = {one.deletions_wait_for: one for one in answers.values() if one.deletions_wait_for}
    for node, answer in awaited.items():
        waiting = max(map(_waiting, answers.values()))
        began = display.duration(answer.deletions_delay_ms / 1000)
        advice = (
            "It runs, but some nodes cannot reach it, or have not compared their records with "
            "it yet."
            if node in answers
            else "The other replicas of its keys keep deleted and expired keys and the decisions "
            "of transactions. Start it, or replace or remove it (dkv plan)."
        )
        yield [node], f"{waiting:,} deletions wait for {node}; this began {began} ago.", advice
    left = {peer.id for one in answers.values() for peer in one.peers if peer.left_behind}
    if nodes := sorted(left - answers.keys()):
        yield (
            nodes,
            f"left behind: deleted keys are purged without {display.listed(nodes)}.",
            "Such a node can return with its data, but writes at level one that only it has may "
            "be lost. Start it, or replace or remove it (dkv plan).",
        )


def cure(answers: Mapping[str, "NodeStatus"], part: str) -> str | None:
    """What makes room in the index or on the disk, if deletions don't because a node is away."""
    awaited = {one.get("deletions_wait_for", "") for one in answers.values()} - {"", *answers}
    if not awaited:
        return None
    more = "raise limits.index_memory" if part == "index" else "free space on the disk"
    return f"Deleted keys wait for {min(awaited)}: start or replace it, or {more}."


def overloads(answer: "NodeStatus") -> list[str]:
    """The words for the state of a node that has lately refused clients because of their load."""
    recent = {one.cause for one in answer.get("refusals", ()) if one.age_ms < RECENT_MS}
    return [text for cause, text in _OVERLOADS.items() if cause in recent]


def percent_used(answer: "NodeStatus", part: str) -> int:
    """How full the index or the disk is; 0 if the node does not say it."""
    limit = answer.get(f"{part}_limit_bytes")
    return int(100 * answer[f"{part}_used_bytes"] // limit) if limit else 0


def _room(answers: Mapping[str, "NodeStatus"], part: str, metric: str) -> Iterator[str]:
    full = [node for node, one in answers.items() if one.get(metric)]
    advice = cure(answers, part) or _CURES[part]
    if full:
        nodes, ending = display.listed(full), "s" * (len(full) == 1)
        yield f"{part} full: {nodes} refuse{ending} {_REFUSED[part]}. {advice}"
    percents = {node: percent_used(one, part) for node, one in answers.items() if node not in full}
    high = [node for node in percents if percents[node] >= WARNING_PERCENT]
    high.sort(key=lambda node: -percents[node])
    if high:
        nodes = display.listed([f"{node} ({percents[node]} %)" for node in high])
        yield (
            f"warning: the {part} is filling at {nodes}. At 100 %, a node refuses "
            f"{_REFUSED[part]}. {advice}"
        )


def _refusals(answers: Mapping[str, "NodeStatus"]) -> Iterator[str]:
    by_cause: dict[str, dict[str, Refusals]] = {}
    for node, answer in answers.items():
        for one in answer.get("refusals", ()):
            if one.age_ms < SHOWN_MS:
                by_cause.setdefault(one.cause, {})[node] = one
    for cause, by_node in by_cause.items():
        latest = min(by_node.values(), key=lambda one: one.age_ms)
        n = sum(one.requests for one in by_node.values())
        yield (
            f"refused ({cause}): {n:,} at {display.listed(list(by_node))} since the start; the "
            f"latest {display.duration(latest.age_ms / 1000)} ago: {latest.message}"
        )


def lost_majority(ring: "Ring", silent: Sequence[str]) -> str | None:
    """Two silent nodes can be harmless or an outage, depending on whether they share keys."""
    down = [node for node in silent if node in ring.nodes]
    if not 2 <= len(down) < len(ring.nodes):  # if none answers, the network is the likely cause
        return None
    if not (share := ring.outage(down).without_majority):
        return None
    return (
        f"Without {display.listed(down)}, {display.percent(share)} of the keys have no majority, "
        "so writes and commands on them fail."
    )


def sentences(answers: Mapping[str, "NodeStatus | None"]) -> Iterator[str]:
    """One for each trouble, however many nodes have it."""
    answering = {node: answer for node, answer in answers.items() if answer}
    yield from _room(answering, "index", "index_full")
    yield from _room(answering, "disk", "full")
    if waiting := max(
        (one.tombstones for one in answering.values() if one.get("index_full")), default=0
    ):
        yield f"deleted keys that are still in a full index: up to {waiting:,} at a node"
    if keeping := {node: n for node, one in answering.items() if (n := one.get("snapshots"))}:
        yield (
            f"open snapshots or exports: {max(keeping.values())} at "
            f"{display.listed(list(keeping))}. They keep disk space until they end."
        )
    if hanging := [node for node, one in answering.items() if one.get("disk_hangs")]:
        yield f"disk hangs: {display.listed(hanging)} cannot write. Check the disk."
    yield from differences.sentences(answering)
    yield from _refusals(answering)
