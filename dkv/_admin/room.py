"""Estimates whether the keys of a membership change fit on their new nodes.

The nodes protect themselves: a move waits where only a margin of a disk or index is left. This
module has the same numbers as csrc/core/heal/margin.h, to refuse such a change before it begins.
"""

import math
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from dkv._views import display
from dkv._views.trouble import WARNING_PERCENT
from dkv.errors import NoSpaceError, OutOfMemoryError
from dkv.results import Newcomer, NodeStatus
from dkv.ring import Ring, WhatIf

MARGIN = 0.05
URGENT_MARGIN = 0.01
MARGIN_BASE_MAX = 20 << 30
STEP_BYTES = 3 << 19
"""A move may stop this far from the margin: a record, and the space that the log reserves ahead."""
CATALOG_ENTRY_BYTES = 56
"""What a record takes on the disk beside the log, with a key of typical length."""
INDEX_ENTRY_BYTES = 42
SEGMENT_BYTES = 64 << 20  # by default

CURES = {"disk": "free some space", "index": "raise limits.index_memory"}

Answers = Mapping[str, NodeStatus | None]


@dataclass(frozen=True, slots=True)
class Use:
    """About how many bytes of a node's disk or index a change needs: see `Plan.disk`."""

    after: int
    """When the change is over. For a disk, this includes the files of other programs."""

    peak: int
    """During the change, in which a node has both its old keys and its new ones."""

    gained: int
    """The part of `peak` that moves to this node."""

    limit: int | None
    """At which the node refuses writes. None if unknown, as for a node that is not running."""

    own: int = 0
    """The part of `peak` that this node's keys take."""


Uses = Mapping[str, Mapping[str, Use]]
"""By "disk" or "index", and then by node."""


def gained_shares(before: Ring, effect: WhatIf) -> dict[str, float]:
    """The fraction of all keys that each node receives. It may give up others."""
    if effect.moved == effect.minimum:  # none does both; comparing large rings takes seconds
        return {node: max(0.0, new - old) for node, (old, new) in effect.per_node.items()}
    gained = dict.fromkeys(effect.ring.nodes, 0.0)
    for change in before.diff(effect.ring):
        for node in set(change.after_nodes).difference(change.before):
            gained[node] += change.share
    return gained


# ---- estimating ----


def newcomers(status: Answers) -> dict[str, Newcomer]:
    """The latest report of each node that waits to join."""
    reports = (report for one in status.values() if one for report in one.get("newcomers", ()))
    return {one.id: one for one in sorted(reports, key=lambda one: -one.age_ms)}


def _first_answers(ring: Ring, status: Answers) -> Iterator[tuple[str, NodeStatus]]:
    """What the new nodes of `ring` will say about their room once they have joined."""
    reports = newcomers(status)
    hosts = Counter(member.host or member.id for member in ring.members)
    for member in ring.members:
        if member.id in status or not (one := reports.get(member.id)):
            continue
        size = one.disk_used_bytes + one.disk_free_bytes
        sharing = hosts[member.host or member.id] if one.shares_index else 1
        fields = dict.fromkeys(("log_bytes", "live_bytes", "index_used_bytes"), 0) | {
            "disk_used_bytes": one.disk_used_bytes,
            "disk_limit_bytes": max(1, size - reserve(one.segment_bytes)) if size else 0,
            "index_limit_bytes": one.index_bytes // sharing,
        }
        yield member.id, NodeStatus(fields)


def estimate(effect: WhatIf, gained: Mapping[str, float], status: Answers) -> Uses:
    """Assumes that keys are spread evenly over the ring."""
    answers = {node: one for node, one in status.items() if one and node in effect.per_node}
    held = sum(effect.per_node[node][0] for node in answers) or math.inf
    all_entries = sum(map(_entries, answers.values())) / held
    all_bytes = sum(map(_stored_bytes, answers.values())) / held
    caches = (cache for one in answers.values() for cache in one.get("caches", ()))
    all_cached = sum(cache.used - cache.persistent for cache in caches) / held
    budget = max((one.get("cache_size_bytes", 0) for one in answers.values()), default=0)
    answers.update(_first_answers(effect.ring, status))

    def disk_bytes(share: float, cached_max: float) -> float:
        return share * (all_bytes - all_cached) + min(share * all_cached, cached_max)

    disk, index = {}, {}
    for node in effect.ring.nodes:
        (old, new), one = effect.per_node[node], answers.get(node)
        shares = (old, old + gained[node], new)
        # When room is short, every node evicts the caches that take over a quarter of its disk.
        quarter = (_limit(one, "disk") or math.inf) / 4
        cached_max = max(old * all_cached, min(budget, quarter))
        disk[node] = _use(one, "disk", [disk_bytes(share, cached_max) for share in shares])
        index[node] = _use(one, "index", [s * all_entries * INDEX_ENTRY_BYTES for s in shares])
    for nodes in _sharing_a_disk(effect.ring, answers):
        disk |= _summed({node: disk[node] for node in nodes}, answers)
    return {"disk": disk, "index": index}


def _entries(answer: NodeStatus) -> int:
    return answer.records + int(answer.get("pages", 0))


def _stored_bytes(answer: NodeStatus) -> int:
    return answer.live_bytes + CATALOG_ENTRY_BYTES * _entries(answer)


def _limit(answer: NodeStatus | None, part: str) -> int | None:
    return (answer.get(f"{part}_limit_bytes") or None) if answer else None


def _use(answer: NodeStatus | None, part: str, sizes: Sequence[float]) -> Use:
    """`sizes`: of the node's share before, during and after the change."""
    before, peak, after = sizes
    now, limit = before, _limit(answer, part)
    if answer and limit:
        # A node that lacks room for a move frees its dead records.
        dead = answer.log_bytes - answer.live_bytes if part == "disk" else 0
        now = max(0, answer[f"{part}_used_bytes"] - dead)
    gained = round(peak - before)
    return Use(max(0, round(now + after - before)), round(now) + gained, gained, limit, round(peak))


def _sharing_a_disk(ring: Ring, answers: Mapping[str, NodeStatus]) -> Iterator[list[str]]:
    """Groups of nodes on one host whose disks have the same size, and could hold all their logs."""
    groups: dict[tuple[str, int], list[str]] = {}
    for member in ring.members:
        if member.host and (limit := _limit(answers.get(member.id), "disk")):
            groups.setdefault((member.host, limit >> 20), []).append(member.id)
    for nodes in groups.values():
        logs = sum(answers[node].log_bytes for node in nodes)
        # Each node has measured its disk at a different moment.
        if len(nodes) > 1 and all(answers[node].disk_used_bytes >= 0.9 * logs for node in nodes):
            yield nodes


def _summed(uses: Mapping[str, Use], answers: Mapping[str, NodeStatus]) -> dict[str, Use]:
    """Each of these uses includes the present files of the other nodes, but not their changes."""
    repeated = sum(sorted(answers[node].disk_used_bytes for node in uses)[:-1])
    after = max(0, sum(use.after for use in uses.values()) - repeated)
    peak = max(0, sum(use.peak for use in uses.values()) - repeated)
    return {node: replace(use, after=after, peak=peak) for node, use in uses.items()}


# ---- judging ----


def reserve(segment: int | None = None) -> int:
    """The free space at which a node refuses writes."""
    return (segment or SEGMENT_BYTES) * 9 // 2


def _most(part: str, limit: int, others: int, is_urgent: bool) -> float:
    """The use at which a move waits. `others`: the bytes on a disk that are not this node's."""
    margin = URGENT_MARGIN if is_urgent else MARGIN
    if part == "index":
        return limit * (1 - margin)
    return limit - margin * min(max(0, limit - others), MARGIN_BASE_MAX) - STEP_BYTES


def _too_small(uses: Uses, part: str, is_urgent: bool) -> dict[str, str]:
    """For each node that lacks room, how much. A disk that is below its reserve needs more,
    but its node does not say how much."""
    return {
        node: f"{node} (at least {display.size(math.ceil(missing))} too little)"
        for node, use in uses[part].items()
        if use.limit is not None and use.gained
        if (missing := use.peak - _most(part, use.limit, use.peak - use.own, is_urgent)) > 0
    }


def _lack(part: str, short: Mapping[str, str]) -> str:
    return f"keys do not fit into the {part} of {display.listed(list(short.values()))}"


def check(uses: Uses) -> None:
    """Raises an error if the change would have to wait for room."""
    for part, error in ("disk", NoSpaceError), ("index", OutOfMemoryError):
        if short := _too_small(uses, part, is_urgent=False):
            raise error(
                f"the change is refused, because its {_lack(part, short)}: {CURES[part]}, delete "
                "keys, or use more nodes",
                outcome="not applied",
                nodes=tuple(short),
            )


def warnings(uses: Uses, is_urgent: bool) -> Iterator[str]:
    """Sentences about nodes that gain too much. `is_urgent`: the change removes a dead node."""
    for part, by_node in uses.items():
        if short := _too_small(uses, part, is_urgent):
            result = (
                "The change will wait for room. To avoid that, replace the dead node with one that "
                "has room for its keys."
                if is_urgent
                else "This plan will be refused."
            )
            yield f"The {_lack(part, short)}. {result}"
        elif high := [
            f"{node} ({percent} %)"
            for node, use in by_node.items()
            if use.limit and (percent := 100 * use.after // use.limit) >= WARNING_PERCENT
            if use.gained >= use.limit / 100
        ]:
            yield f"Afterwards the {part} is nearly full at {display.listed(high)}."


def is_exhausted(answer: NodeStatus, part: str, is_urgent: bool) -> bool:
    """Whether the node has reached the margin at which moves wait."""
    limit, used = _limit(answer, part), answer.get(f"{part}_used_bytes", 0)
    return bool(limit and used >= _most(part, limit, used - answer.log_bytes, is_urgent))


# ---- showing ----


def unchecked(uses: Uses, members: Sequence[str]) -> Iterator[str]:
    """A sentence about the nodes that are not `members` yet, and have not reported their room."""
    disk, index = uses["disk"], uses["index"]
    if new := [node for node, use in index.items() if node not in members and use.limit is None]:
        used = max(disk[node].peak for node in new) + STEP_BYTES
        limit = min(used / (1 - MARGIN), used + MARGIN * MARGIN_BASE_MAX)
        yield (
            f"The room of {display.listed(new)} is unknown. Start new nodes before you apply the "
            "plan, so that it can check them. Each needs over "
            f"{display.size(math.ceil(limit) + reserve())} of free disk space, which includes the "
            "default reserve."
        )


def with_columns(table: display.Table, uses: Uses) -> display.Table:
    """Adds each node's use afterwards to the table of a change."""
    rows, columns = [dict(row) for row in table.rows], list(table.columns)
    for part, by_node in uses.items():
        columns.append(display.Column(f"{part} after", f"{part}_bytes", display.size))
        columns.append(display.Column("full", f"{part}_full", display.percent))
        for row in rows:
            use = by_node.get(row["node"])
            row[f"{part}_bytes"] = use.after if use else None
            row[f"{part}_full"] = use.after / use.limit if use and use.limit else None
    return replace(table, rows=rows, columns=tuple(columns))
