"""Compares ways to place the same keys on the same nodes."""

from collections.abc import Iterable
from dataclasses import replace
from numbers import Integral
from statistics import median_low
from typing import Any

import numpy as np

from dkv._analysis import assumed, tables
from dkv._analysis.failure import pair_losses
from dkv._analysis.keyset import MEASURES, KeySet, Layout
from dkv._analysis.movement import Moves
from dkv._views.charts import Chart, Series
from dkv._views.display import Column, percent
from dkv._views.palette import AMBER, BLUE, GREEN, PURPLE, RED, TEAL
from dkv._views.report import Rows, counted
from dkv._views.svg import Picture
from dkv.analysis import Placement, Placements
from dkv.errors import InvalidArgumentError
from dkv.plan import _with_own_tokens
from dkv.ring import _NODES_MAX, _TOKENS, Ring, _rare

_COLUMNS = (
    *tables.words("placement"),
    *(Column(measure, measure, tables.times) for measure in MEASURES),
    Column("a join moves", "moved_by_join", percent),
    Column("a switch", "moved_by_switch", percent),
    Column("risky pairs", "risky_pairs", _rare),
    Column("worst pair", "worst_pair", _rare),
)
_LEGEND = (
    "× compares the fullest node with an even share. Moves are shares of the stored bytes.",
    "A join adds one node that is placed like the others, which keep their tokens.",
    "If a risky pair fails, some keys lose their majority; the last column shows how many.",
)


def placements(keys: KeySet, ring: Ring, tokens: Iterable[int]) -> Placements:
    rings, notes = {"current": ring}, list(_LEGEND)
    for n in tokens if isinstance(tokens, Iterable) else [tokens]:
        rings[counted(n, "token", "tokens")] = _with_tokens(ring, n)
    if len({member.weight for member in ring.members}) == 1:
        rings["teams"] = ring.what_if(regroup=True).ring
    else:
        notes.append("Teams are left out, because they need equal weights.")
    notes += assumed.placement(ring, 'the row "teams" applies')
    now = Layout(keys, ring)
    judged = {one: _judged(now, Layout(keys, one)) for one in set(rings.values())}
    rows = [Placement(name, **judged[one]) for name, one in rings.items()]
    title = f"Placements for {counted(len(ring.nodes), 'node', 'nodes')}"
    return Placements(_picture(title, rows), Rows(title, rows, _COLUMNS, notes=notes), rings)


def _with_tokens(ring: Ring, n: Any) -> Ring:
    most = 16 * _TOKENS // max(member.weight for member in ring.members)
    if not isinstance(n, Integral) or not 1 <= int(n) <= most:
        raise InvalidArgumentError(f"tokens must be numbers from 1 to {most:,}, not {n!r}")
    n = int(n)
    members = (
        replace(one, token_name="", token_indices=None if n == _TOKENS else range(n * one.weight))
        for one in ring.members
    )
    return Ring(members, ring.replication)


def _joined(ring: Ring) -> Ring:
    """The ring with one more of its lightest nodes. `what_if` would also even out the others."""
    weight = min(member.weight for member in ring.members)
    (new,) = ring._newcomers(1, ring.members, None)
    new = _with_own_tokens(replace(new, weight=weight), ring.members)
    if not ring.teams:
        tokens = median_low(assumed.tokens_of(one) for one in ring.members if one.weight == weight)
        new = replace(new, token_indices=range(tokens))
    return ring.with_node(new)


def _judged(now: Layout, layout: Layout) -> dict[str, Any]:
    keys, ring = layout.keys, layout.ring
    without_majority, joined = pair_losses(layout)[3], None
    if len(ring.nodes) < _NODES_MAX:
        joined = Moves(layout, Layout(keys, _joined(ring))).share
    return {
        **{m: float(layout.times(m).max()) if m in keys.columns else None for m in MEASURES},
        "moved_by_join": joined,
        "moved_by_switch": Moves(now, layout).share,
        "risky_pairs": int(np.count_nonzero(without_majority)) / max(1, len(without_majority)),
        "worst_pair": int(without_majority.max(initial=0)) / max(1, len(keys)),
    }


def _picture(title: str, rows: list[Placement]) -> Picture:
    def values(name: str) -> list[float | None]:
        return [getattr(row, name) for row in rows]

    chart, names = Chart(title), [row.placement for row in rows]
    colours = zip(MEASURES, (BLUE, AMBER, GREEN, PURPLE), strict=True)
    chart.bars(
        names, *(Series(f"fullest node: {m}", values(m), tables.times, c) for m, c in colours)
    )
    chart.bars(
        names,
        Series("bytes that a join moves", values("moved_by_join"), percent, TEAL),
        Series("pairs that break a majority", values("risky_pairs"), _rare, RED, whole=1),
        Series("keys hit by the worst pair", values("worst_pair"), _rare, RED),
    )
    return chart.picture()
