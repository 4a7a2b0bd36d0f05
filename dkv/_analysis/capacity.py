"""Finds a cluster size that fits the keys, by placing them on rings of growing size."""

import bisect
import functools
import math
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from typing import Any

import numpy as np

from dkv._admin import room
from dkv._analysis import assumed, spread, tables
from dkv._analysis.columns import constant
from dkv._analysis.keyset import REQUESTS, Array, KeySet, Layout, highest
from dkv._views.charts import Chart, Series
from dkv._views.display import Column, Table, percent
from dkv._views.palette import AMBER, BLUE, RED
from dkv._views.report import Rows, counted
from dkv._views.svg import Picture
from dkv._views.trouble import WARNING_PERCENT
from dkv.analysis import Capacity, OversizedKey, Resource
from dkv.errors import InvalidArgumentError
from dkv.ring import _NODES_MAX, Member, Ring

_FULL = WARNING_PERCENT / 100
_DISK_RESERVE = room.reserve() + 3 * room.SEGMENT_BYTES  # the log's own slack is three segments
_ALL_LOSSES_MAX = 24  # in larger clusters, only the loss of a few nodes is tried
_BESIDE_INDEX = 1.7 * 2**30


class _Search:
    """`demands` has what each key needs of each resource, and `limits` what a node offers."""

    def __init__(
        self,
        keys: KeySet,
        like: Ring,
        demands: Mapping[str, Array],
        limits: Mapping[str, float],
        growth: float,
    ) -> None:
        self._keys, self._like, self._demands, self._limits = keys, like, demands, limits
        self._growth = growth
        self._zones = sorted({member.zone for member in like.members} - {""}) or [""]
        copies = like.replication
        # Incomplete teams and unequal zones would waste their additional nodes.
        step = copies if like.teams else len(self._zones) if len(self._zones) <= copies else 1
        self.sizes = [n for n in range(step, _NODES_MAX + 1, step) if n >= max(2, copies)]
        # Without teams, each new node makes the batches between all nodes smaller.
        self._writes_scale = bool(like.teams) or copies == 1
        self.layout = functools.lru_cache(2)(self._layout)
        self.full = functools.cache(self._full)
        self.full_after_loss = functools.cache(self._full_after_loss)

    def _layout(self, n: int) -> Layout:
        members = [Member(f"n{i + 1}", zone=self._zones[i % len(self._zones)]) for i in range(n)]
        ring = Ring(members, self._like.replication, teams=bool(self._like.teams))
        return Layout(self._keys, ring)

    def with_teams(self) -> "_Search":
        like = assumed.deployed(self.layout(max(self.sizes[0], len(self._zones))).ring)
        return _Search(self._keys, like, self._demands, self._limits, self._growth)

    def needed(self, resource: str) -> float:
        copies = 1 if resource == "reads" else self._like.replication
        return float(self._demands[resource].sum()) * self._growth * copies

    def _ranges(self, layout: Layout, resource: str) -> Array:
        """The fraction of a node that each range takes, after growth."""
        sums = layout.sums(self._demands[resource])
        grown = sums + (self._growth - 1) * sums.sum() * layout.widths
        return np.asarray(grown / self._limits[resource])

    def _all_writes(self) -> float:
        """The fraction of a node that the writes of the whole cluster take."""
        return self.needed("writes") / self._like.replication / self._limits["writes"]

    @property
    def needs_teams(self) -> bool:
        """Whether the writes are too many for any cluster without teams."""
        return "writes" in self._limits and not self._writes_scale and self._all_writes() > _FULL

    def _nodes(self, layout: Layout, resource: str) -> Array:
        if resource == "writes" and not self._writes_scale:
            return np.full(len(layout.ring.nodes), self._all_writes())
        return layout.by_node(resource, self._ranges(layout, resource))

    def _full(self, n: int) -> dict[str, float]:
        return {one: float(self._nodes(self.layout(n), one).max()) for one in self._limits}

    def _full_after_loss(self, n: int) -> dict[str, float]:
        """The worst of two states: a node is down, and it has been removed."""
        layout, worst = self.layout(n), dict(self.full(n))
        if "reads" in worst and layout.ring.replication > 1:
            taken = np.zeros((n, n))
            np.add.at(taken, tuple(layout.lists.T[:2]), self._ranges(layout, "reads"))
            worst["reads"] = float((taken + self._nodes(layout, "reads")).max())
        lost: Iterable[int] = range(n if n > layout.ring.replication else 0)
        if n > _ALL_LOSSES_MAX:
            lost = {at for one in worst for at in highest(self._nodes(layout, one), 3)}
        for at in lost:
            after = Layout(self._keys, layout.ring.without_node(layout.ring.nodes[at]))
            for one in worst:
                worst[one] = max(worst[one], float(self._nodes(after, one).max()))
        return worst

    def placement(self, n: int | None) -> Iterator[str]:
        """The notes for the answer that `n` nodes are needed."""
        if "writes" in self._limits and not self._writes_scale:
            yield "Without teams, the whole cluster is assumed to take as many writes as one node."
        yield from assumed.placement(self.layout(n or self.sizes[0]).ring)

    def smallest(self, resources: list[str], least: float = 0) -> int | None:
        """Tries each size while clusters are small. Later it leaps, and bisects the last leap."""

        def fits(n: int) -> bool:
            states = self.full, self.full_after_loss
            return all(state(n)[one] <= _FULL for state in states for one in resources)

        least = max(least, *(self.needed(one) / self._limits[one] / _FULL for one in resources))
        low = at = bisect.bisect_left(self.sizes, least)
        while low < len(self.sizes):
            if fits(self.sizes[at]):
                return self.sizes[bisect.bisect_left(self.sizes, True, low, at, key=fits)]
            leap = 1 if self.sizes[at] <= _ALL_LOSSES_MAX else at // 4
            low, at = at + 1, min(at + leap, len(self.sizes) - 1)
        return None


def _limits(keys: KeySet, given: Mapping[str, Any]) -> dict[str, float]:
    limits = {}
    for name, value in given.items():
        if value is None:
            continue
        if (
            len(keys)
            and name != "memory"
            and (m := name.replace("disk", "size")) not in keys.measures
        ):
            raise InvalidArgumentError(f"a limit for {name} needs the {m} of each key")
        has = constant(name if name in REQUESTS else "size", value, name)
        least = {"disk": _DISK_RESERVE, "memory": 1 << 20}.get(name, 0)
        if has <= least:
            raise InvalidArgumentError(
                f"{name} must be more than {tables.text_of(name)(least)} per node, not {value!r}"
            )
        limits[name] = has / 2 if name == "memory" else has - least
    if not limits:
        raise InvalidArgumentError("name a node's disk, memory, reads or writes, such as 500GB")
    return limits


def capacity(
    keys: KeySet, ring: Ring, given: Mapping[str, Any], growth: float, overwrites: bool
) -> Capacity:
    if isinstance(growth, str) or not 1 <= growth < math.inf:
        raise InvalidArgumentError(
            f"growth is a factor of at least 1, such as 1.5 for 50 % more, not {growth!r}"
        )
    limits = _limits(keys, given)
    columns = keys.columns | {
        "disk": keys["disk"] * (1 + bool(overwrites)),
        "memory": keys["index"],
    }
    demands = {name: columns.get(name, keys["keys"]) for name in limits}
    oversized = _take_oversized(keys, demands, limits)
    search = _Search(keys, ring, demands, limits, growth)
    if needs_teams := search.needs_teams:
        search = search.with_teams()
    alone = {name: search.smallest([name]) for name in limits}
    n = search.smallest(list(limits), max(one or math.inf for one in alone.values()))
    full, after = (search.full(n), search.full_after_loss(n)) if n else ({}, {})
    rows = [
        Resource(name, alone[name], search.needed(name), limit, full.get(name), after.get(name))
        for name, limit in limits.items()
    ]
    decides = max(rows, key=lambda one: (one.nodes or math.inf, one.full_after_loss or 0)).resource
    if oversized:
        decides = oversized[0].resource
    elif n == search.sizes[0]:
        decides = "copies"
    title = _title(keys, n, decides, len(oversized), search.sizes[-1], needs_teams)
    notes = [*_notes(keys, ring, limits, growth, overwrites), *search.placement(n)]
    if needs_teams:
        notes.append("Without teams, no cluster is enough, because its writes don't scale.")
    return Capacity(
        _picture(title, rows),
        nodes=None if oversized else n,
        resource=decides,
        ring=search.layout(n).ring if n and not oversized else None,
        resources=_Resources(title, rows, _COLUMNS, notes=notes),
        oversized=oversized,
    )


def _title(
    keys: KeySet, n: int | None, decides: str, oversized: int, most: int, needs_teams: bool
) -> str:
    nodes = f"{n or most:,} nodes" + " in teams" * needs_teams
    if oversized:
        return (
            f"More nodes cannot help: {counted(oversized, 'key is', 'keys are')} too much for one "
            "node"
        ) + f"; the other keys need {nodes}" * (n is not None and oversized < len(keys))
    if n is None:
        return f"Even {nodes} are too few, because of {decides}"
    if decides == "copies":
        return f"{nodes} are enough: the smallest cluster has room"
    return f"You need {nodes}, because of {decides}"


def _take_oversized(
    keys: KeySet, demands: dict[str, Array], limits: Mapping[str, float]
) -> Rows[OversizedKey]:
    """Removes from `demands` what no node could bear."""
    parts = []
    for name, limit in limits.items():
        is_over = demands[name] > _FULL * limit
        rows = np.flatnonzero(is_over)
        parts.append((rows, np.full(len(rows), name, object), demands[name][rows] / limit))
        demands[name] = np.where(is_over, 0, demands[name])
    rows, names, full = map(np.concatenate, zip(*parts, strict=True))
    order = np.argsort(-full, kind="stable")
    order = order[np.sort(np.unique(rows[order], return_index=True)[1])]  # each key's worst
    arrays = [*keys.described(rows[order])[:2], names[order], full[order]]
    columns = (*tables.KEY, *tables.words("resource"), Column("of one node", "full", percent))
    return tables.ManyRows("Split these keys, or use larger nodes", OversizedKey, arrays, columns)


def _notes(
    keys: KeySet, ring: Ring, limits: Mapping[str, float], growth: float, overwrites: bool
) -> Iterator[str]:
    yield from spread.too_long(keys)
    grown = f", with {growth:,.10g} times the data" * (growth != 1)
    yield f"No node may be over {WARNING_PERCENT} % full after one is lost{grown}."
    if "disk" in limits and overwrites:
        yield "Disks get room for twice the data, because overwrites make the log grow."
    if limits.get("memory", math.inf) < _BESIDE_INDEX:
        yield "The index gets half of the memory, but a busy node can need 1.7 GiB beside it."
    if ring.replication == 1:
        yield "With one copy, the keys of a lost node are gone."
    for name in REQUESTS:
        if name in keys.columns and name not in limits and (total := keys[name].sum()):
            row = int(np.argmax(keys[name]))
            if (share := keys[name][row] / total) >= min(0.1, 1 / len(ring.nodes)):
                yield (
                    f"The hot key {tables.key_text(keys.name(row))} gets {percent(share)} of "
                    f"today's {name}, which more nodes cannot spread."
                )


_COLUMNS = (
    *tables.words("resource"),
    Column("nodes", "nodes"),
    Column("needed", "needed_text"),
    Column("usable per node", "limit_text"),
    Column("fullest node", "full", percent),
    Column("after a loss", "full_after_loss", percent),
)


class _Resources(Rows[Resource]):
    """Each row has its own unit."""

    def _table(self) -> Table:
        table = super()._table()
        rows = [
            {
                **row,
                **{
                    f"{name}_text": tables.text_of(row["resource"])(row[name])
                    for name in ("needed", "limit")
                },
            }
            for row in table.rows
        ]
        return replace(table, rows=rows)


def _picture(title: str, rows: list[Resource]) -> Picture:
    chart = Chart(title)
    chart.bars(
        [one.resource for one in rows],
        Series(
            "nodes needed",
            [one.nodes or _NODES_MAX + 1 for one in rows],
            lambda n: "too many" if n > _NODES_MAX else tables.amount(n),
            BLUE,
        ),
        Series("fullest node", [one.full for one in rows], percent, AMBER, whole=1),
        Series("after losing a node", [one.full_after_loss for one in rows], percent, RED, whole=1),
    )
    return chart.picture()
