"""Explains why the fullest node has more than an even share.

Its excess has three parts: the ring gives it more of the circle, it has got outsized keys, and
the remaining keys scatter. Hashing puts each key on it with a probability p, so that scatter has
the variance p(1 - p) times the sum of the keys' squared weights.
"""

from collections.abc import Iterator
from statistics import NormalDist

import numpy as np

from dkv._analysis import tables
from dkv._analysis.keyset import Array, Layout, highest
from dkv._views import balance
from dkv._views.display import Column, percent
from dkv._views.report import Rows
from dkv.analysis import Balance, Cause

_FALSE_ALARMS = 0.01
_OUTSIZED_SHARE, _OUTSIZED_TIMES = 0.02, 5  # of a node's even load, and of the median key
_NOTABLE = 1.05  # a smaller imbalance needs no list of causes
_NAMED = 3  # keys, and prefixes, for each measure


def explain(layout: Layout) -> tuple[Rows[Balance], Rows[Cause]]:
    rows, causes = [], []
    for measure in layout.keys.measures:
        if layout.keys[measure].any():
            row, found = _explained(layout, measure)
            rows.append(row)
            causes += found
    columns = (
        *tables.words("measure", "node"),
        Column("has", "times", tables.times),
        Column("chance explains", "chance", _up_to),
        *tables.words("cause"),
    )
    of_causes = (
        *tables.words("measure", "node", "kind"),
        Column("name", "name", tables.key_text, is_text=True),
        Column("of the node's load", "share", percent),
    )
    notes = balance.sentences(layout.ring)[1:]
    return (
        Rows(
            "The fullest node, relative to an even share", rows, columns, notes=notes, kind=Balance
        ),
        Rows("What causes the imbalance", causes, of_causes, kind=Cause),
    )


def _up_to(times: float) -> str:
    return f"up to {tables.times(times)}"


def _scatter(weights: Array, p: float, nodes: int) -> float:
    """The excess that no node is likely to pass. The second term corrects for skew."""
    squares = weights**2
    if p >= 1 or not (total := squares.sum()):
        return 0
    z = NormalDist().inv_cdf(1 - _FALSE_ALARMS / nodes)
    skew = max(0, 1 - 2 * p) * (squares * weights).sum() / total
    return float(z * (p * (1 - p) * total) ** 0.5 + (z * z - 1) / 6 * skew)


def _explained(layout: Layout, measure: str) -> tuple[Balance, list[Cause]]:
    weights, all_times = layout.keys[measure].astype(float), layout.times(measure)
    at, total = int(np.argmax(all_times)), weights.sum()
    times, even = float(all_times[at]), layout.even(measure)[at]
    share, fair = layout.by_node(measure, layout.widths)[at], even * total
    is_here = np.repeat((layout.serving(measure) == at).any(axis=1), layout.counts)
    is_outsized = weights > _OUTSIZED_SHARE * fair
    if is_outsized.any():
        is_outsized &= weights > _OUTSIZED_TIMES * np.quantile(weights, 0.5, method="lower")
    scatter = _scatter(weights[~is_outsized], even, len(all_times))
    outsized = np.flatnonzero(is_outsized & is_here)
    parts = {"placement": (share - even) * total}
    if is_outsized.any():
        name = "large keys" if measure == "size" else "hot keys"
        parts[name] = weights[outsized].sum() - share * weights[is_outsized].sum()
    if (rest := (times - 1) * fair - sum(parts.values())) > scatter:
        parts["key names" if rest > 2 * scatter else "chance"] = rest
    chance = float(1 + scatter / fair)
    cause = "chance" if times <= chance else max(parts, key=parts.__getitem__)
    cause = "none" if times < 1.005 else cause
    node = layout.ring.nodes[at]
    row = Balance(measure, node, times, chance, cause in ("none", "chance"), cause)
    if times < _NOTABLE or row.by_chance:
        return row, []
    top = outsized[highest(weights[outsized], _NAMED)] if share < 0.999 else ()
    found = [("key", layout.keys.name(one), weights[one]) for one in top]
    if cause != "placement":
        found += _prefixes(layout, weights, is_here, share)
    return row, [
        Cause(measure, node, kind, name, float(load), float(load / (times * fair)))
        for kind, name, load in found
    ]


def _prefixes(
    layout: Layout, weights: Array, is_here: Array, share: float
) -> Iterator[tuple[str, bytes, float]]:
    """Those that account for a fifth of the node's excess, or more."""
    groups = layout.keys["prefix"]
    here = np.bincount(groups, weights * is_here)
    excess = here - share * np.bincount(groups, weights)
    for group in highest(excess, _NAMED) if len(here) > 1 else ():
        name = layout.keys.prefix(int((groups == group).argmax()))
        if name and excess[group] >= excess.sum() / 5:
            yield "prefix", name, here[group]
