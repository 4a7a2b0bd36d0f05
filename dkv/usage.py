"""Where the keys and their bytes are: the results of `Client.usage` and `Client.sizes`.

Both list the keys, but fetch no values. A *size* is the number of bytes of a key and its value, as
one replica stores them. A collection has a few bytes more for each item, and a large sorted set has
its members twice.
"""

import heapq
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from math import ceil
from typing import TYPE_CHECKING, Any, TypeAlias

from dkv import _core
from dkv._client.encoding import NAMES
from dkv._views import display
from dkv._views.display import Column, number, percent
from dkv._views.report import Report, Rows, printable
from dkv.errors import InvalidArgumentError

if TYPE_CHECKING:
    from dkv._views.svg import Picture
    from dkv.ring import Ring

PREFIXES_MAX = 10_000
"""With more different prefixes, the small ones are dropped."""

LARGEST_MAX = 10_000
SECTORS = 120
_WIDTH = 60  # of a key in a table

_Listed: TypeAlias = tuple[bytes, int, int, int, int]
"""Key, type, size, items, and the time to live in milliseconds."""


@dataclass(frozen=True, slots=True)
class KeySize:
    """How large a key is, and how long it lives."""

    key: bytes
    type: str
    """ "string", "hash", "set", "zset", "list" or "stream"."""

    size: int
    """The bytes of the key and its value."""

    items: int | None
    """None for a string."""

    ttl: float | None
    """The seconds until it expires. None: never."""

    @classmethod
    def _of(cls, listed: _Listed) -> "KeySize":
        key, kind, size, items, ttl_ms = listed
        return cls(key, NAMES[kind], size, items if kind else None, ttl_ms / 1000 or None)


@dataclass(frozen=True, slots=True)
class PrefixUsage:
    """The keys that begin with a prefix, without those that a longer prefix has taken."""

    prefix: bytes
    keys: int
    size: int
    share: float
    """Of the size of all keys, from 0 to 1."""

    expiring: int
    """How many of the keys have a time to live."""


@dataclass(frozen=True, slots=True)
class TypeUsage:
    """The keys of one type. The fields are like those of `PrefixUsage`."""

    type: str
    keys: int
    size: int
    share: float
    expiring: int


@dataclass(frozen=True, slots=True)
class NodeUsage:
    """The keys of which a node is a replica."""

    node: str
    keys: int
    size: int
    share: float
    """Of the size of all keys. The shares of all nodes add up to the number of copies."""


@dataclass(frozen=True, slots=True)
class SectorUsage:
    """The keys in one of 120 equal parts of the ring."""

    start: float
    """As a fraction of the circle."""

    keys: int
    size: int


@dataclass(frozen=True, slots=True, repr=False)
class Usage(Report):
    """Keys and bytes by prefix, type and node, and the largest keys.

    Notebooks show it as a picture and tables. `pandas.DataFrame` accepts each of the tables.

    >>> results = client.put_many({"du:user:1": "Ada", "du:user:2": "Bob", "du:log:1": "x" * 900})
    >>> usage = client.usage("du:")
    >>> [(row.prefix, row.keys, row.size) for row in usage.prefixes]
    [(b'du:log:', 1, 908), (b'du:user:', 2, 24)]
    >>> usage.largest[0].key
    b'du:log:1'
    """

    keys: int
    size: int
    """The bytes of all keys and values, each counted once."""

    is_exact: bool
    """False if there were over 10,000 prefixes. Then `prefixes` has only the large ones, and their
    figures may be too low. The other tables are always exact."""

    prefixes: Rows[PrefixUsage]
    types: Rows[TypeUsage]
    nodes: Rows[NodeUsage]
    largest: Rows[KeySize]
    sectors: Rows[SectorUsage]

    def _parts(self) -> Sequence[Rows[Any]]:
        if not self.keys:
            return (self.prefixes,)
        return self.prefixes, self.types, self.nodes, self.largest

    def _picture(self) -> "Picture | None":
        from dkv._views.usage_picture import usage_picture

        return usage_picture(self) if self.keys else None


# ---- counting ----


@dataclass(slots=True)
class _Sum:
    keys: int = 0
    size: int = 0
    expiring: int = 0


def _prefix_of(key: bytes, start: int, separator: bytes, depth: int) -> bytes:
    """`key` up to the `depth`-th separator after `start`, or up to its last one."""
    end = start
    for _ in range(depth):
        at = key.find(separator, end)
        if at < 0:
            break
        end = at + len(separator)
    return key[:end]


def _large_ones(prefixes: dict[bytes, _Sum]) -> defaultdict[bytes, _Sum]:
    """Half of them at most. Keys come in random order, so a common prefix soon stays."""
    n = PREFIXES_MAX // 4
    by_size = heapq.nlargest(n, prefixes.items(), key=lambda one: one[1].size)
    by_keys = heapq.nlargest(n, prefixes.items(), key=lambda one: one[1].keys)
    return defaultdict(_Sum, by_size + by_keys)


def _check(separator: bytes, depth: int, largest: int) -> None:
    if not separator:
        raise InvalidArgumentError("the separator is empty")
    if depth < 1:
        raise InvalidArgumentError(f"depth must be at least 1, not {depth}")
    if not 0 <= largest <= LARGEST_MAX:
        raise InvalidArgumentError(f"largest must be 0 to {LARGEST_MAX:,}, not {largest:,}")


def _measure(
    keys: Iterable[_Listed],
    ring: "Ring",
    database: int,
    *,
    start: int,
    separator: bytes,
    depth: int,
    largest: int,
) -> Usage:
    """`start`: the length of the prefix that all keys have."""
    _check(separator, depth, largest)
    prefixes: defaultdict[bytes, _Sum] = defaultdict(_Sum)
    types, sectors = [_Sum() for _ in NAMES], [_Sum() for _ in range(SECTORS)]
    lists: defaultdict[Sequence[str], _Sum] = defaultdict(_Sum)  # at most one for each token
    heap: list[tuple[int, _Listed]] = []
    is_exact = True
    for listed in keys:
        key, kind, size, _, ttl_ms = listed
        token = _core.key_hash(key, database)[0]
        group = prefixes[_prefix_of(key, start, separator, depth)]
        for one in group, types[kind], lists[ring.list_at(token)], sectors[token * SECTORS >> 64]:
            one.keys += 1
            one.size += size
            one.expiring += ttl_ms > 0
        if len(prefixes) > PREFIXES_MAX:
            prefixes, is_exact = _large_ones(prefixes), False
        if len(heap) < largest:
            heapq.heappush(heap, (size, listed))
        elif heap and size > heap[0][0]:
            heapq.heapreplace(heap, (size, listed))
    n, size = sum(one.keys for one in types), sum(one.size for one in types)
    return Usage(
        keys=n,
        size=size,
        is_exact=is_exact,
        prefixes=_prefix_rows(prefixes, n, size, is_exact),
        types=_type_rows(types, size),
        nodes=_node_rows(ring, lists, size),
        largest=_key_rows(listed for _, listed in sorted(heap, reverse=True)),
        sectors=_sector_rows(sectors),
    )


# ---- tables ----

_SUMS = (Column("keys", "keys", number), Column("size", "size", display.size))
_SHARE = Column("share", "share", percent)
_EXPIRING = Column("with a time to live", "expiring", number)


def _by_size(row: Any) -> int:
    return -int(row.size)


def _prefix_text(prefix: bytes) -> str:
    return printable(prefix, _WIDTH) if prefix else "(no prefix)"


def _key_text(key: bytes) -> str:
    return printable(key, _WIDTH)


def _ttl_text(ttl: float) -> str:
    return display.duration(ceil(ttl))


def _prefix_rows(
    prefixes: dict[bytes, _Sum], n: int, size: int, is_exact: bool
) -> Rows[PrefixUsage]:
    rows = (
        PrefixUsage(prefix, one.keys, one.size, one.size / (size or 1), one.expiring)
        for prefix, one in sorted(prefixes.items())
    )
    note = f"There are over {PREFIXES_MAX:,} prefixes, so these figures may be too low."
    return Rows(
        f"{n:,} key{'s' * (n != 1)}, {display.size(size)}",
        sorted(rows, key=_by_size),
        (Column("prefix", "prefix", _prefix_text, is_text=True), *_SUMS, _SHARE, _EXPIRING),
        "prefixes",
        () if is_exact else (note,),
    )


def _type_rows(types: Sequence[_Sum], size: int) -> Rows[TypeUsage]:
    rows = (
        TypeUsage(name, one.keys, one.size, one.size / (size or 1), one.expiring)
        for name, one in zip(NAMES, types, strict=True)
        if one.keys
    )
    columns = (Column("type", "type", is_text=True), *_SUMS, _SHARE, _EXPIRING)
    return Rows("By type", sorted(rows, key=_by_size), columns, "types")


def _node_rows(ring: "Ring", lists: dict[Sequence[str], _Sum], size: int) -> Rows[NodeUsage]:
    sums = {node: _Sum() for node in ring.nodes}
    for replicas, one in lists.items():
        for node in replicas:
            sums[node].keys += one.keys
            sums[node].size += one.size
    rows = (
        NodeUsage(node, one.keys, one.size, one.size / (size or 1)) for node, one in sums.items()
    )
    columns = (Column("node", "node", is_text=True), *_SUMS, _SHARE)
    return Rows("By node, with all copies", sorted(rows, key=_by_size), columns, "nodes")


def _key_rows(keys: Iterable[_Listed]) -> Rows[KeySize]:
    columns = (
        Column("key", "key", _key_text, is_text=True),
        Column("type", "type", is_text=True),
        Column("size", "size", display.size),
        Column("items", "items", number),
        Column("expires in", "ttl", _ttl_text),
    )
    return Rows("The largest keys", map(KeySize._of, keys), columns, "keys")


def _sector_rows(sectors: Sequence[_Sum]) -> Rows[SectorUsage]:
    rows = (SectorUsage(i / SECTORS, one.keys, one.size) for i, one in enumerate(sectors))
    return Rows("Around the ring", rows, (Column("from", "start", percent), *_SUMS), "sectors")
