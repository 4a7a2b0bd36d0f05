"""The picture of a `Usage`: where keys and bytes lie on the ring, and how much each node holds."""

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from dkv._views import display
from dkv._views.palette import AMBER, BLUE, FAINT, SOFT
from dkv._views.svg import Band, Box, Picture, Text

if TYPE_CHECKING:
    from dkv.usage import NodeUsage, SectorUsage, Usage

_KEYS, _BYTES = BLUE, AMBER
_SIZE = 320  # width and height of the ring's part
_RADIUS = 88
_INSIDE, _OUTSIDE = 32, 66  # the longest bars
_NODES = 14  # the fullest ones are shown
_ROW, _BAR, _FIGURE = 20, 90, 75


def _around(sectors: Sequence["SectorUsage"]) -> Iterator[Band]:
    most_keys, most_bytes = max(one.keys for one in sectors), max(one.size for one in sectors)
    yield Band(FAINT, _RADIUS, 1, [(0, 1)])
    for one in sectors:
        if one.keys:
            where = [(one.start, one.start + 0.8 / len(sectors))]
            inside = max(1, _INSIDE * one.keys / most_keys)
            outside = max(1, _OUTSIDE * one.size / most_bytes)
            yield Band(_KEYS, _RADIUS - 2 - inside / 2, inside, where)
            yield Band(_BYTES, _RADIUS + 2 + outside / 2, outside, where)


def _bars(nodes: Sequence["NodeUsage"], left: float, top: int) -> Iterator[Box | Text]:
    columns = (
        ("keys (inside)", _KEYS, [one.keys for one in nodes], display.number),
        ("bytes (outside)", _BYTES, [one.size for one in nodes], display.size),
    )
    for i, (title, colour, values, text) in enumerate(columns):
        x = left + i * (_BAR + _FIGURE)
        yield Text(x, top - 8, title, colour)
        for row, value in enumerate(values):
            y, length = top + row * _ROW, _BAR * value / max(values)
            yield Box(x, y + 4, length, 11, colour)
            yield Text(x + length + 5, y + 14, text(value), SOFT)


def usage_picture(usage: "Usage") -> Picture:
    """Needs at least one key."""
    nodes = sorted(usage.nodes[:_NODES], key=lambda one: (len(one.node), one.node))
    top, middle = (_SIZE - len(nodes) * _ROW) // 2 + 4, _SIZE / 2
    left = _SIZE + 25 + 7.2 * max(len(one.node) for one in nodes)
    parts = list(_bars(nodes, left, top))
    texts = [
        Text(middle, middle - 3, f"{usage.keys:,} keys", _KEYS, anchor="middle"),
        Text(middle, middle + 14, display.size(usage.size), _BYTES, anchor="middle"),
        *(Text(_SIZE + 15, top + i * _ROW + 14, one.node) for i, one in enumerate(nodes)),
        *(part for part in parts if isinstance(part, Text)),
    ]
    if more := len(usage.nodes) - len(nodes):
        texts.append(Text(_SIZE + 15, _SIZE - 4, f"and {more:,} nodes with fewer bytes", SOFT))
    return Picture(
        round(left + 2 * (_BAR + _FIGURE)),
        _SIZE,
        (middle, middle),
        list(_around(usage.sectors)),
        [part for part in parts if isinstance(part, Box)],
        texts,
    )
