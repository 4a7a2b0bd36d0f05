"""Estimates which fraction of the keys of a membership change have arrived on their new nodes.

A node fills all its new token ranges at once, so they are complete only near the end. Until then,
its number of records shows how far it is, compared with the nodes that get no keys.
"""

import functools
from collections import Counter
from collections.abc import Mapping

from dkv.results import NodeStatus
from dkv.ring import CIRCLE, Ring

RECORDS_MIN = 1000
"""If a node gets fewer records than this, chance would decide the estimate."""

ESTIMATE_MAX = 0.99


def copied(before: Ring, after: Ring, answers: Mapping[str, NodeStatus]) -> float:
    """`answers` are from the nodes that know the current step. The others count as empty."""
    ranges, gains = _arriving(before, after)
    if not ranges:
        return 1.0
    held = before.replica_shares()
    others = [node for node in held if node in answers and node not in ranges]
    total = max((answers[node].records / held[node] for node in others if held[node]), default=0.0)

    def fraction(node: str) -> float:
        answer, had = answers[node], total * held.get(node, 0.0)
        complete = max(0.0, 1 - (answer.shares - answer.shares_in_sync) / ranges[node])
        expected = total * gains[node]
        estimate = (answer.records - had) / expected if expected >= RECORDS_MIN else 0.0
        return max(complete, min(estimate, ESTIMATE_MAX))

    return sum(n * fraction(node) for node, n in ranges.items() if node in answers) / ranges.total()


@functools.lru_cache(maxsize=1)
def _arriving(before: Ring, after: Ring) -> tuple[Counter[str], dict[str, float]]:
    """What each node gets from other nodes: how many token ranges, and which share of the ring."""
    rings = (before, after)
    ends = sorted({token for ring in rings for node in ring.nodes for token in ring.tokens(node)})
    ranges: Counter[str] = Counter()
    shares: dict[str, float] = {}
    for start, end in zip([ends[-1] - CIRCLE, *ends], ends, strict=False):
        for node in set(after.list_at(end)) - set(before.list_at(end)):
            ranges[node] += after.replication if after.teams else 1  # a range for each owner
            shares[node] = shares.get(node, 0.0) + (end - start) / CIRCLE
    return ranges, shares
