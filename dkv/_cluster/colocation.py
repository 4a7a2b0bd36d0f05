"""The rules for nodes that share a machine: they must not share keys, but they share its memory."""

from collections.abc import Collection, Mapping, Sequence

from dkv import settings
from dkv.ring import Ring

NODES_MAX = 64

_MIB = 1 << 20
FIXED_DEFAULTS = {
    "request_memory": 64 * _MIB,
    "receive_memory": 512 * _MIB,
    "write_memory": 64 * _MIB,
    "cache_memory": 16 * _MIB,
    "pipeline_memory": 512 * _MIB,
    "client_memory": 128 * _MIB,
}
"""The defaults of the other memory limits depend on a node's share of its machine already."""


def sharing_keys(ring: Ring, nodes: Collection[str]) -> list[str]:
    """Those of the nodes that hold a copy of the same key as another of them.

    >>> ring = Ring(6, teams=True)
    >>> sharing_keys(ring, ["n1", "n4"]), sharing_keys(ring, ["n1", "n2", "n4"])
    ([], ['n1', 'n2'])
    """
    members, found = set(ring.nodes).intersection(nodes), set()
    if len(members) > 1:
        for token in {token for node in ring.nodes for token in ring.tokens(node)}:
            if len(holders := members.intersection(ring.list_at(token))) > 1:
                found |= holders
    return sorted(found)


def restarting_together(ring: Ring, nodes: Sequence[str]) -> list[str]:
    """The first node, and others that can be down with it while no key lacks two copies.

    >>> restarting_together(Ring(6, teams=True), ["n1", "n2", "n4", "n5"])
    ['n1', 'n4']
    """
    if not sharing_keys(ring, nodes):
        return list(nodes)
    chosen: list[str] = []
    for node in nodes:
        if not sharing_keys(ring, [*chosen, node]):
            chosen.append(node)
    return chosen


def divided_limits(limits: Mapping[str, int | None], before: int, after: int) -> dict[str, int]:
    """The memory limits that change when `after` nodes share a machine instead of `before`.

    None falls below the least value that a node accepts.

    >>> divided_limits({"index_memory": 8 << 30}, 2, 4)["index_memory"] >> 30
    4
    """
    present = FIXED_DEFAULTS | {name: value for name, value in limits.items() if value}
    divided = {
        name: max(settings.RANGES[name][0], value * before // after // _MIB * _MIB)
        for name, value in present.items()
        if name.endswith("_memory") and after > before
    }
    return {name: value for name, value in divided.items() if value != present[name]}
