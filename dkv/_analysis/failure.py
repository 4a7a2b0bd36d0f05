"""What keys lose when nodes fail, who serves their reads, and which two nodes are worst."""

import itertools
from collections.abc import Collection, Iterator
from typing import Any

import numpy as np

from dkv._analysis import assumed, tables
from dkv._analysis.keyset import REQUESTS, Array, KeySet, Layout
from dkv._views.charts import Chart, Series
from dkv._views.display import Column, listed, number
from dkv._views.palette import AMBER, BLUE, GREEN
from dkv._views.report import Rows
from dkv._views.svg import Picture
from dkv.analysis import AffectedKey, Failure, Loss, Pair, Takeover
from dkv.ring import Ring, _rare


def _thresholds(ring: Ring) -> dict[str, int]:
    """How many of a key's replicas must be down for each loss."""
    n = ring.replication
    return {"a copy": 1, "their majority": (n + 1) // 2, "every copy": n}


def pair_losses(layout: Layout) -> list[Array]:
    """The columns of `Pair`, worst first."""
    names = np.array(layout.ring.nodes, object)
    shared = np.zeros((len(names), len(names)), np.int64)
    for one, other in itertools.permutations(layout.lists.T, 2):
        np.add.at(shared, (one, other), layout.counts)
    first, second = np.triu_indices(len(names), 1)
    held, both = layout.load("keys"), shared[first, second]
    at_least = {1: held[first] + held[second] - both, 2: both}
    losses = [at_least.get(n, 0 * both) for n in _thresholds(layout.ring).values()]
    order = np.lexsort([-one for one in losses])
    return [column[order] for column in (names[first], names[second], *losses)]


def failure(keys: KeySet, ring: Ring, chosen: Collection[str] | None) -> Failure:
    layout = Layout(keys, ring)
    pairs = _pairs(layout)
    which = ", the worst pair" * (chosen is None and len(pairs) > 1)
    notes = _placement(layout) if chosen is None else assumed.placement(ring)
    if chosen is None:
        chosen = (pairs[0].first, pairs[0].second) if pairs else ring.nodes
    down = tuple(node for node in tables.shown_order(ring) if node in chosen)
    is_down = np.array([node in chosen for node in ring.nodes])[layout.lists]
    lost = is_down.sum(axis=1)
    title = f"Outage of {listed(down) or 'no node'}{which}"
    losses, reads = _losses(layout, lost), _reads(layout, is_down)
    survivors = [one for one in reads if one.node not in chosen]
    of_losses = (
        Column("keys that lose", "loses", is_text=True),
        *tables.figures("keys"),
        Column("share", "share", _rare),
        *tables.figures("size", *REQUESTS),
    )
    condition = "" if "reads" in keys.columns else ", if each key is read once"
    return Failure(
        _picture(title, layout, losses, reads, condition, down),
        down=down,
        affected=losses[0].keys,
        without_majority=losses[1].keys,
        without_copy=losses[2].keys,
        losses=Rows(title, losses, of_losses, notes=notes),
        nodes=Rows(
            f"Who takes over the reads{condition}",
            sorted(survivors, key=lambda one: one.before - one.after),
            tables.words("node") + tables.figures("before", "after"),
            "nodes",
            rows_max=tables.FEW,
            kind=Takeover,
        ),
        keys=_keys(layout, lost),
        pairs=pairs,
    )


def _placement(layout: Layout) -> Iterator[str]:
    """Teams change the worst pair most, so the note has their figure."""
    keys, ring = layout.keys, layout.ring
    if not assumed.lacks_teams(ring):
        return assumed.placement(ring)
    worst = pair_losses(Layout(keys, assumed.deployed(ring)))[3].max(initial=0)
    share = _rare(int(worst) / max(1, len(keys)))
    return assumed.placement(ring, f"the worst pair costs {share} of the keys their majority")


def _pairs(layout: Layout) -> Rows[Pair]:
    arrays = pair_losses(layout)
    columns = (
        *tables.words("first", "second"),
        Column("keys that lose a copy", "affected", number),
        Column("their majority", "without_majority", number),
        Column("every copy", "without_copy", number),
    )
    risky = f"{np.count_nonzero(arrays[3]):,} of {len(arrays[3]):,}"
    return tables.ManyRows(
        f"The worst pairs: {risky} cost some keys their majority", Pair, arrays, columns
    )


def _losses(layout: Layout, lost: Array) -> list[Loss]:
    keys, rows = layout.keys, []
    sums = {m: layout.sums(keys[m]) for m in ("keys", "size", *REQUESTS) if m in keys.columns}
    for name, copies in _thresholds(layout.ring).items():
        found: dict[str, Any] = dict.fromkeys(REQUESTS)
        found |= {measure: one[lost >= copies].sum().item() for measure, one in sums.items()}
        rows.append(Loss(name, share=found["keys"] / (len(keys) or 1), **found))
    return rows


def _reads(layout: Layout, is_down: Array) -> list[Takeover]:
    """A read goes to the first replica that is up."""
    nodes, keys = layout.ring.nodes, layout.keys
    reads = layout.sums(keys.columns.get("reads", keys["keys"])).astype(float)
    first_up = layout.lists[np.arange(len(reads)), is_down.argmin(axis=1)]
    after = np.bincount(first_up, reads * ~is_down.all(axis=1), len(nodes))
    rows = list(map(Takeover, nodes, layout.by_node("reads", reads).tolist(), after.tolist()))
    return [rows[nodes.index(node)] for node in tables.shown_order(layout.ring)]


def _keys(layout: Layout, lost: Array) -> Rows[AffectedKey]:
    keys, copies = layout.keys, layout.ring.replication
    lost = np.repeat(lost.astype(np.int8), layout.counts)
    rows = np.flatnonzero(lost)
    rows = rows[np.lexsort((-keys.columns.get("reads", keys["size"])[rows], -lost[rows]))]
    names = np.empty(copies + 1, object)
    for name, least in _thresholds(layout.ring).items():
        names[least:] = name
    arrays = [*keys.described(rows), copies - lost[rows].astype(int), names[lost[rows]]]
    columns = (*tables.KEY, *tables.figures("size"), Column("copies left", "copies_left"))
    return tables.ManyRows("The affected keys", AffectedKey, arrays, columns)


def _picture(
    title: str,
    layout: Layout,
    losses: list[Loss],
    reads: list[Takeover],
    condition: str,
    down: Collection[str],
) -> Picture:
    chart, keys = Chart(title), layout.keys
    series = []
    for measure, colour in ("keys", BLUE), ("size", AMBER), ("reads", GREEN):
        if measure in keys.measures:
            total = float(keys[measure].sum()) or 1
            shares = [getattr(one, measure) / total for one in losses]
            series.append(Series(f"share of the {measure}", shares, _rare, colour, whole=1))
    chart.bars([f"lose {one.loses}" for one in losses], *series)
    chart.columns(
        f"reads during the outage{condition}; dark: over 5 % more",
        [one.after for one in reads],
        [one.before for one in reads],
        "before",
        tables.amount,
        GREEN,
        strong=[one.after > 1.05 * one.before for one in reads],
    )
    chart.crosses([one.node in down for one in reads])
    chart.names([one.node for one in reads], layout.ring.members)
    return chart.picture()
