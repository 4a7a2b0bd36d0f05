"""Keys as arrays in ring order, and their sums for the nodes of any ring.

Keys are hashed and sorted once. Each range between tokens is then a slice of the arrays, so a
question about another ring costs one pass of additions.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, NamedTuple, TypeAlias

import numpy as np
import numpy.typing as npt

from dkv import _core
from dkv._client.addresses import DATABASES
from dkv._client.calls import key_bytes
from dkv._views.report import counted
from dkv.ring import CIRCLE, Ring
from dkv.usage import _prefix_of

Array: TypeAlias = npt.NDArray[Any]

BATCH_ROWS = 1 << 14
REQUESTS = ("reads", "writes")
MEASURES = ("keys", "size", *REQUESTS)
_TYPES: dict[str, Any] = {
    "key": object,
    "position": np.uint64,
    "prefix": np.uint64,
    "size": np.int64,
    "database": np.uint8,
    "type": np.uint8,
    "items": np.uint32,
    "ttl_ms": np.int64,
    "reads": np.float64,
    "writes": np.float64,
    "is_miss": np.bool_,
}


class Batch(NamedTuple):
    """Some checked rows of a source. All its batches have the same columns."""

    keys: list[Any]
    columns: dict[str, Any]
    """Those of `_TYPES` that it knows. "value_size" stands for a "size" without the key."""


@dataclass
class KeySet:
    """Distinct keys, ascending by position."""

    columns: dict[str, Array]
    """The numbers of `_TYPES` and `MEASURES`, and "row", "disk" and "index". `REQUESTS` may be
    missing. The prefixes are numbered from 0."""

    given: Array
    """The keys in the order of the source, because reordering objects is slow. See "row"."""

    separator: bytes
    depth: int
    has_sizes: bool
    notes: list[str]

    def __len__(self) -> int:
        return len(self["position"])

    def __getitem__(self, column: str) -> Array:
        return self.columns[column]

    @property
    def measures(self) -> list[str]:
        """Those that the data has."""
        return [m for m in MEASURES if m in self.columns and (m != "size" or self.has_sizes)]

    def name(self, row: int) -> bytes:
        return key_bytes(self.given[self["row"][row]])

    def prefix(self, row: int) -> bytes:
        return _prefix_of(self.name(row), 0, self.separator, self.depth)

    def described(self, rows: Array) -> list[Array]:
        """The first columns of a table of keys."""
        keys = self.given[self["row"][rows]]
        return [keys, self["database"][rows].astype(int), self["size"][rows]]


def collect(batches: Iterable[Batch], separator: bytes, depth: int, notes: list[str]) -> KeySet:
    """Hashes and sorts the keys. A repeated key has its last size, and the sum of its requests."""
    tokens = np.array([_core.key_hash(b"k", n)[0] for n in range(DATABASES)], np.uint64)
    shifts = tokens - tokens[0]
    parts = {name: [np.empty(0, _TYPES[name])] for name in ("key", "position", "prefix")}
    has_sizes = False
    for keys, given in batches:
        hashed = np.frombuffer(_core.hash_keys(keys, separator, depth), np.uint64)
        position, length, prefix = hashed.reshape(-1, 3).T
        has_sizes = "size" in given or "value_size" in given
        computed = {
            "key": keys,
            "position": position + shifts[np.asarray(given.get("database", 0), np.uint8)],
            "prefix": prefix,
            "size": length + np.ceil(given.pop("value_size", 0)),
        }
        for name, values in (computed | given).items():
            parts.setdefault(name, []).append(np.array(values, _TYPES[name]))
    positions = np.concatenate(parts.pop("position"))
    names = np.concatenate(parts.pop("key"))
    order = np.argsort(positions)
    positions = positions[order]
    starts = _run_starts(positions)
    last = np.maximum.reduceat(order, starts)
    sized = last
    if misses := parts.pop("is_miss", None):
        sized = _last_hits(np.concatenate(misses), order, starts, last)
    columns = {"position": positions[starts], "row": last, "keys": np.broadcast_to(1, len(starts))}
    for name, kind in _TYPES.items():
        if name in parts:
            whole = np.concatenate(parts.pop(name))
            columns[name] = (
                np.add.reduceat(whole[order], starts) if name in REQUESTS else whole[sized]
            )
        elif name not in ("key", "is_miss", *REQUESTS):
            columns.setdefault(name, np.broadcast_to(np.zeros(1, kind), len(starts)))
    columns["prefix"] = np.unique(columns["prefix"], return_inverse=True)[1]
    if repeats := len(order) - len(starts):
        notes.append(
            f"{counted(repeats, 'row repeats', 'rows repeat')} a key. Each key counts once, with "
            "its last size and the sum of its requests."
        )
    if kept := int(np.count_nonzero(sized != last)):
        notes.append(
            f"A size of 0 counts as a miss, so {counted(kept, 'key keeps', 'keys keep')} an "
            "earlier size."
        )
    if len(starts) and not has_sizes:
        notes.append("No sizes were given, so only the bytes of the keys themselves count.")
    return KeySet(columns, names, separator, depth, has_sizes, notes)


def _last_hits(is_miss: Array, order: Array, starts: Array, last: Array) -> Array:
    """For each key, its last row that is no miss, or else its `last` one."""
    if len(starts) == len(order) or not is_miss.any():
        return last
    hits = np.maximum.reduceat(np.where(is_miss[order], -1, order), starts)
    return np.where(hits < 0, last, hits)


def _run_starts(ordered: Array) -> Array:
    """Where each run of equal values begins."""
    is_first = np.ones(len(ordered), bool)
    is_first[1:] = ordered[1:] != ordered[:-1]
    return np.flatnonzero(is_first)


def highest(values: Array, n: int) -> Array:
    """The indices of the `n` highest values, descending. Ties keep their order."""
    if not (n := min(n, len(values))):
        return np.empty(0, np.intp)
    least = np.partition(values, -n)[-n]
    rows = np.concatenate([np.flatnonzero(values > least), np.flatnonzero(values == least)[:n]])[:n]
    return rows[np.argsort(-values[rows], kind="stable")]


class Ranges:
    """Divides keys at `ends`, which ascend to the last position of the circle."""

    def __init__(self, keys: KeySet, ends: Array) -> None:
        self.ends = ends
        stops = np.searchsorted(keys["position"], ends, "right")
        self.counts = np.diff(stops, prepend=0)
        self._starts = stops - self.counts

    def sums(self, values: Array) -> Array:
        """Takes a value for each key, and returns a sum for each range."""
        sums, used = np.zeros(len(self.ends), values.dtype), self.counts > 0
        sums[used] = np.add.reduceat(values, self._starts[used])
        return sums

    def rows(self, ranges: Array) -> tuple[Array, Array]:
        """The keys in these ranges, and for each the place of its range in `ranges`."""
        counts = self.counts[ranges]
        places = np.repeat(np.arange(len(ranges)), counts)
        offsets = self._starts[ranges] - (np.cumsum(counts) - counts)
        return np.arange(len(places)) + offsets[places], places


class Layout(Ranges):
    """Keys on a ring. The interval that wraps around zero is both the first and the last range."""

    def __init__(self, keys: KeySet, ring: Ring) -> None:
        row = np.dtype([("end", np.uint64), ("list", np.uint16, (ring.replication,))])
        table = np.frombuffer(ring._native.table(), row)
        super().__init__(keys, np.append(table["end"], np.uint64(CIRCLE - 1)))
        self.keys, self.ring = keys, ring
        self.lists = np.concatenate([table["list"], table["list"][:1]]).astype(np.intp)
        self.widths = np.diff(self.ends / float(CIRCLE), prepend=0)

    def serving(self, measure: str) -> Array:
        """For each range, the nodes that bear this measure."""
        return self.lists[:, :1] if measure == "reads" else self.lists

    def by_node(self, measure: str, sums: Array) -> Array:
        """Adds up the values of the ranges."""
        loads = np.zeros(len(self.ring.nodes), sums.dtype)
        for nodes in self.serving(measure).T:
            np.add.at(loads, nodes, sums)
        return loads

    def load(self, measure: str) -> Array:
        return self.by_node(measure, self.sums(self.keys[measure]))

    def even(self, measure: str) -> Array:
        """The fraction of the measure that each node would ideally bear."""
        weights: Array = np.array([member.weight for member in self.ring.members])
        owned: Array = weights / weights.sum()
        return owned if measure == "reads" else np.array([*self.ring.even_shares().values()])

    def times(self, measure: str) -> Array:
        """Each node's load, relative to its even share."""
        total = self.keys[measure].sum()
        if not total:
            return np.ones(len(self.ring.nodes))
        return np.asarray(self.load(measure) / (self.even(measure) * total))
