"""How keys are spread: the tables of a `Usage`, the load of each node, and its picture."""

from collections.abc import Iterator
from typing import Any

import numpy as np

from dkv import _teams, usage
from dkv._analysis import assumed, imbalance, tables
from dkv._analysis.keyset import MEASURES, Array, KeySet, Layout, Ranges, highest
from dkv._client.encoding import LONG_MAX, NAMES
from dkv._views.charts import Chart
from dkv._views.display import Column
from dkv._views.palette import AMBER, BLUE, GREEN, PURPLE
from dkv._views.report import Rows, counted
from dkv._views.svg import Picture
from dkv.analysis import Analysis, NodeLoad, ZoneLoad
from dkv.ring import CIRCLE, Ring

_NODES_SHOWN = 12
_COLOURS = dict(zip(MEASURES, (BLUE, AMBER, GREEN, PURPLE), strict=True))


def spread(keys: KeySet, ring: Ring, largest: int) -> Analysis:
    layout, size = Layout(keys, ring), int(keys["size"].sum())
    prefixes, is_exact = _prefixes(keys)
    by_type = (np.bincount(keys["type"], one, len(NAMES)) for one in _summands(keys))
    ends = [(i * CIRCLE - 1) // usage.SECTORS for i in range(1, usage.SECTORS + 1)]
    sectors = Ranges(keys, np.array(ends, np.uint64))
    notes = (*keys.notes, *too_long(keys))
    nodes = _nodes(layout, size, (*assumed.placement(ring), *notes))
    balance, causes = imbalance.explain(layout)
    return Analysis(
        keys=len(keys),
        size=size,
        is_exact=is_exact,
        prefixes=usage._prefix_rows(prefixes, len(keys), size, is_exact),
        types=usage._type_rows(_sums(*by_type), size),
        nodes=nodes,
        largest=usage._key_rows(_listed(keys, row) for row in highest(keys["size"], largest)),
        sectors=usage._sector_rows(_sums(*map(sectors.sums, _summands(keys)))),
        zones=_zones(nodes),
        balance=balance,
        causes=causes,
        ring=ring,
        notes=notes,
        _keys=keys,
    )


def too_long(keys: KeySet) -> Iterator[str]:
    """A warning about values that no cluster would accept."""
    long = np.flatnonzero((keys["size"] > LONG_MAX) & (keys["type"] == 0)).tolist()
    if rows := [row for row in long if keys["size"][row] - len(keys.name(row)) > LONG_MAX]:
        yield (
            f"{counted(len(rows), 'value exceeds', 'values exceed')} the limit of 64 MiB for a "
            f"string, such as that of {tables.key_text(keys.name(rows[0]))}."
        )


def _summands(keys: KeySet) -> tuple[Array, Array, Array]:
    return keys["keys"], keys["size"], (keys["ttl_ms"] > 0).astype(np.int32)


def _sums(*columns: Array) -> list[usage._Sum]:
    return [usage._Sum(*map(int, row)) for row in zip(*columns, strict=True)]


def _listed(keys: KeySet, row: int) -> usage._Listed:
    kind, size, items, ttl = (int(keys[name][row]) for name in ("type", "size", "items", "ttl_ms"))
    return keys.name(row), kind, size, items, ttl


def _prefixes(keys: KeySet) -> tuple[dict[bytes, usage._Sum], bool]:
    sums = [np.bincount(keys["prefix"], one) for one in _summands(keys)]
    examples = np.empty(len(sums[0]), np.intp)
    examples[keys["prefix"]] = np.arange(len(keys))
    kept = np.arange(len(examples))
    if len(examples) > usage.PREFIXES_MAX:
        kept = np.union1d(*(highest(one, usage.PREFIXES_MAX // 2) for one in sums[:2]))
    names = map(keys.prefix, examples[kept].tolist())
    found = dict(zip(names, _sums(*(one[kept] for one in sums)), strict=True))
    return found, len(kept) == len(examples)


def _nodes(layout: Layout, size: int, notes: tuple[str, ...]) -> Rows[NodeLoad]:
    keys, ring, measures = layout.keys, layout.ring, (*MEASURES, "disk", "index")
    loads: dict[str, list[Any]] = {
        name: layout.load(name).tolist() if name in keys.columns else [None] * len(ring.nodes)
        for name in measures
    }
    teams = _teams.labels(ring.teams)
    rows = [
        NodeLoad(
            node=member.id,
            share=loads["size"][i] / (size or 1),
            zone=member.zone,
            team=teams.get(member.id),
            **{name: values[i] for name, values in loads.items()},
        )
        for i, member in enumerate(ring.members)
    ]
    title = (
        f"{counted(len(keys), 'key', 'keys')}, {tables.size(size)}, on "
        f"{counted(len(rows), 'node', 'nodes')} with {counted(ring.replication, 'copy', 'copies')}"
    )
    columns = (*tables.words("node", "zone"), Column("team", "team"), *tables.figures(*measures))
    rows.sort(key=usage._by_size)
    return Rows(title, rows, columns, "nodes", notes, rows_max=_NODES_SHOWN)


def _zones(nodes: Rows[NodeLoad]) -> Rows[ZoneLoad]:
    rows = []
    zones = sorted({one.zone for one in nodes})
    for zone in zones if any(zones) else ():
        own = [one for one in nodes if one.zone == zone]
        loads = ([getattr(one, measure) for one in own] for measure in MEASURES)
        sums: list[Any] = [None if None in values else sum(values) for values in loads]
        rows.append(ZoneLoad(zone, len(own), *sums))
    columns = (*tables.words("zone"), *tables.figures("nodes", *MEASURES))
    return Rows("By zone", rows, columns, "zones", kind=ZoneLoad)


def picture(report: Analysis) -> Picture:
    """A row of bars for each measure, with a line at the even share."""
    layout, nodes = Layout(report._keys, report.ring), tables.shown_order(report.ring)
    order = list(map(report.ring.nodes.index, nodes))
    chart = Chart(report.nodes._layout.title)
    for one in report.balance:
        verdict = f"{one.node} has {one.times:.2f} times an even share ({one.cause})"
        chart.columns(
            f"{one.measure}: {'even' if one.cause == 'none' else verdict}",
            layout.load(one.measure)[order].tolist(),
            (layout.even(one.measure)[order] * report._keys[one.measure].sum()).tolist(),
            "even share",
            tables.text_of(one.measure),
            _COLOURS[one.measure],
            strong=[one.cause != "none" and node == one.node for node in nodes],
        )
    chart.names(nodes, report.ring.members)
    return chart.picture()
