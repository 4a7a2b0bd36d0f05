"""Which copies move between two rings."""

from collections.abc import Iterator
from dataclasses import replace

import numpy as np

from dkv._analysis import assumed, tables
from dkv._analysis.keyset import Array, KeySet, Layout, Ranges
from dkv._views import teams
from dkv._views.charts import Chart, Series
from dkv._views.display import LISTED_MAX, Column, percent
from dkv._views.palette import AMBER, BLUE
from dkv._views.report import Rows, counted
from dkv._views.svg import Picture
from dkv.analysis import Flow, MovedKey, Movement, NodeChange
from dkv.ring import Ring, WhatIf

_FLOWS_SHOWN = 8
_ENDS = (Column("from", "source", is_text=True), Column("to", "target", is_text=True))


class Moves(Ranges):
    """Move i takes the range `moving[i]` from `sources[i]` to `targets[i]`, which index `names`.

    If several replicas of a range change, they are paired in ring order.
    """

    def __init__(self, before: Layout, after: Layout) -> None:
        super().__init__(before.keys, np.union1d(before.ends, after.ends))
        self.nodes = tables.shown_order(before.ring, after.ring)
        self.names = np.array([*self.nodes, None], object)
        old, new = self._lists(before), self._lists(after)
        is_same = old[:, :, None] == new[:, None, :]
        is_lost, is_gained = ~is_same.any(axis=2), ~is_same.any(axis=1)
        losers = np.full((len(old), max(is_same.shape[1:])), len(self.nodes))
        losers[is_lost.nonzero()[0], is_lost.cumsum(axis=1)[is_lost] - 1] = old[is_lost]
        is_gained[self.counts == 0] = False
        self.moving, self.targets = is_gained.nonzero()[0], new[is_gained]
        self.sources = losers[self.moving, is_gained.cumsum(axis=1)[is_gained] - 1]
        self.sizes = self.sums(before.keys["size"])[self.moving]
        copies = max(before.ring.replication, after.ring.replication)
        self.share = float(self.sizes.sum() / max(1, copies * before.keys["size"].sum()))

    def _lists(self, layout: Layout) -> Array:
        numbers = np.array(list(map(self.nodes.index, layout.ring.nodes)))
        return np.asarray(numbers[layout.lists[np.searchsorted(layout.ends, self.ends)]])


def movement(keys: KeySet, ring: Ring, change: WhatIf) -> Movement:
    layouts = Layout(keys, ring), Layout(keys, change.ring)
    moves = Moves(*layouts)
    loads = [
        dict(zip(layout.ring.nodes, layout.load(measure).tolist(), strict=True))
        for measure in ("keys", "size")
        for layout in layouts
    ]
    nodes = [NodeChange(node, *(load.get(node, 0) for load in loads)) for node in moves.nodes]
    moved, flows, size = _keys(keys, moves), _flows(moves), int(moves.sizes.sum())
    minimum = sum(max(0, one.size_after - one.size_before) for one in nodes)
    title = (
        f"{counted(len(moved), 'copy moves', 'copies move')}: {tables.size(size)}, "
        f"{percent(moves.share)} of the stored bytes"
    ) + f" (the least possible: {tables.size(minimum)})" * (not change._regroups)
    notes = [*_members(ring, change.ring), *teams.advice(ring, change.ring)]
    keeps_placement = bool(ring.teams) == bool(change.ring.teams)
    notes += assumed.placement(ring if keeps_placement else change.ring)
    of_flows = (*_ENDS, *tables.figures("keys", "size"))
    of_nodes = tables.words("node") + [
        Column(f"{measure} {when}", f"{measure}_{when}", tables.text_of(measure))
        for measure in ("keys", "size")
        for when in ("before", "after")
    ]
    n = len(keys) or 1
    all_copies = n * max(ring.replication, change.ring.replication)
    return Movement(
        _picture(title, nodes, flows, (ring, change.ring)),
        ring=change.ring,
        copies=len(moved),
        size=size,
        minimum=minimum,
        effect=replace(
            change,
            moved=len(moved) / all_copies,
            minimum=sum(max(0, one.keys_after - one.keys_before) for one in nodes) / all_copies,
            per_node={one.node: (one.keys_before / n, one.keys_after / n) for one in nodes},
        ),
        flows=Rows(title, flows, of_flows, "pairs", notes, rows_max=_FLOWS_SHOWN, kind=Flow),
        nodes=Rows("Before and after the change", nodes, of_nodes, "nodes"),
        keys=moved,
    )


def _members(before: Ring, after: Ring) -> Iterator[str]:
    """Names the new nodes, because the prediction holds only for these ids and zones."""
    new = [one for one in after.members if one.id not in before]
    names = [one.id + f" in zone {one.zone}" * bool(one.zone) for one in new[:LISTED_MAX]]
    if more := len(new) - len(names):
        names.append(f"and {more:,} more")
    if new:
        yield f"Joining: {', '.join(names)}."


def _flows(moves: Moves) -> list[Flow]:
    n = len(moves.names)
    pairs, groups = np.unique(moves.sources * n + moves.targets, return_inverse=True)
    sums = (np.bincount(groups, one) for one in (moves.counts[moves.moving], moves.sizes))
    ends = moves.names[pairs // n], moves.names[pairs % n]
    flows = map(Flow, *ends, *(one.astype(int).tolist() for one in sums))
    return sorted(flows, key=lambda flow: -flow.size)


def _keys(keys: KeySet, moves: Moves) -> Rows[MovedKey]:
    rows, places = moves.rows(moves.moving)
    order = np.argsort(-keys["size"][rows], kind="stable")
    ends = (moves.names[one][places[order]] for one in (moves.sources, moves.targets))
    columns = (*tables.KEY, *tables.figures("size"), *_ENDS)
    arrays = [*keys.described(rows[order]), *ends]
    return tables.ManyRows("The copies that move", MovedKey, arrays, columns)


def _picture(
    title: str, nodes: list[NodeChange], flows: list[Flow], rings: tuple[Ring, Ring]
) -> Picture:
    chart = Chart(title)
    chart.columns(
        "size after the change; dark nodes gain",
        [one.size_after for one in nodes],
        [one.size_before for one in nodes],
        "before",
        tables.size,
        AMBER,
        strong=[one.size_after > one.size_before for one in nodes],
    )
    chart.names([one.node for one in nodes], rings[0].members + rings[1].members)
    if shown := flows[:_FLOWS_SHOWN]:
        which = f", largest {len(shown)} of {len(flows):,} flows" * (len(flows) > len(shown))
        chart.bars(
            [f"{one.source or 'new copy'} → {one.target}" for one in shown],
            Series(f"size{which}", [one.size for one in shown], tables.size, AMBER),
            Series("keys", [one.keys for one in shown], tables.amount, BLUE),
        )
    return chart.picture()
