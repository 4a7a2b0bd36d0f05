"""Draws pictures for notebooks as SVG, without a plotting library.

`ring_picture` computes the layout for a ring, `dkv._views.widget` that for a cluster.
`dkv._views.png` draws the same pictures as PNG.
"""

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from html import escape
from math import ceil, cos, pi, sin
from textwrap import wrap
from typing import TYPE_CHECKING, NamedTuple

from dkv import _teams
from dkv._views import balance, teams
from dkv._views.display import NO_FORMULAS
from dkv._views.palette import INK, LINE, SOFT, WHITE, node_colours

if TYPE_CHECKING:
    from dkv.ring import Ring

_SLICES = 720  # resolution of the circle: a screen cannot show 256,000 tokens
_SIZE = 300  # width and height of the circle's picture in pixels
_OUTER, _INNER = (122, 34), (92, 14)  # radius and width of the bands
_LABEL = 22  # room for the label of a band, above and below the circle
_ROWS = 16  # rows of the legend before it gets another column
_COLUMNS = 4  # maximum number of columns of the legend
_LAP = 0.0003  # overlap of adjacent arcs, as a fraction of the circle, so that no gap is visible
_ROW = 18  # height of a row of the legend
_SHOWN = 100  # maximum number of nodes in the legend


class Band(NamedTuple):
    """The slices of a circle that belong to one node."""

    colour: str
    radius: float
    """The radius of the middle of the band."""

    width: float
    slices: list[tuple[float, float]]
    """Begin and end of each slice, clockwise from the top, as fractions of the circle."""


class Box(NamedTuple):
    """A filled rectangle."""

    x: float
    y: float
    width: float
    height: float
    colour: str
    corner: float = 0
    """The radius of its corners."""


class Text(NamedTuple):
    """A line of text. `y` is the position of its baseline."""

    x: float
    y: float
    text: str
    colour: str = INK
    size: int = 12
    anchor: str = "start"
    """Which part of the text is at `x`: "start", "middle" or "end"."""


@dataclass(frozen=True)
class Picture:
    """The parts of a picture. Positions are in pixels from its upper left corner."""

    width: int
    height: int
    centre: tuple[float, float]
    """The centre of the bands."""

    bands: list[Band]
    boxes: list[Box]
    texts: list[Text]


def ring_picture(ring: "Ring") -> Picture:
    """The circle, a legend with each node's shares, and how even they are.

    The outer band shows which node owns each part of the circle, the inner band each node's part of
    all copies.
    """
    colour = node_colours(ring.nodes, ring.teams)
    rows, boxes, texts, width = _legend(ring, colour)
    height = max(_SIZE + 2 * _LABEL, rows * _ROW + 50)
    centre, top = (_SIZE / 2, height / 2), (height - rows * _ROW) / 2
    held = ring.replica_shares()
    copies = {node: held[node] / ring.replication for node in colour}
    pointers, labels = _labels(*centre)
    letters = int((_SIZE + width - 20) / 6.4)
    verdict = [line for one in balance.sentences(ring) for line in wrap(one, letters)]
    return Picture(
        _SIZE + width,
        height + len(verdict) * _ROW + 14,
        centre,
        bands=[
            *_bands(_owned_slices(ring), colour, *_OUTER),
            *_bands(_sums(copies), colour, *_INNER),
        ],
        boxes=[*pointers, *(box._replace(x=_SIZE + box.x, y=top + box.y) for box in boxes)],
        texts=[
            *_caption(ring, *centre),
            *labels,
            *(Text(10, height + 20 + i * _ROW, line, INK) for i, line in enumerate(verdict)),
            *(text._replace(x=_SIZE + text.x, y=top + text.y) for text in texts),
        ],
    )


def _owned_slices(ring: "Ring") -> list[tuple[str, float, float]]:
    """Returns (node, begin, end) for each part of the circle that a node owns."""
    slices: list[tuple[str, float, float]] = []
    for i in range(_SLICES):
        node = ring.list_at((2 * i + 1) * 2**63 // _SLICES)[0]
        begin = i / _SLICES
        if slices and slices[-1][0] == node:
            begin = slices.pop()[1]
        slices.append((node, begin, (i + 1) / _SLICES))
    return slices


def _sums(shares: dict[str, float]) -> list[tuple[str, float, float]]:
    sums, begin = [], 0.0
    for node, share in shares.items():
        sums.append((node, begin, begin + share))
        begin += share
    return sums


def _bands(
    slices: list[tuple[str, float, float]], colour: dict[str, str], radius: float, width: float
) -> Iterator[Band]:
    """Returns one band for each node. Adjacent slices overlap a little."""
    of_node: dict[str, list[tuple[float, float]]] = defaultdict(list)
    for node, begin, end in slices:
        of_node[node].append((begin, end + _LAP))
    return (Band(colour[node], radius, width, parts) for node, parts in of_node.items())


def _labels(x: float, y: float) -> tuple[list[Box], list[Text]]:
    """The names of the two bands, each with a line that ends in a dot on its band."""
    edge, boxes = _SIZE / 2, []
    for dot, end in ((y - _OUTER[0], y - edge), (y + _INNER[0], y + edge)):
        for colour, half in ((WHITE, 2), (INK, 0.6)):
            radius = half + 2
            boxes.append(Box(x - half, min(dot, end), 2 * half, abs(end - dot), colour))
            boxes.append(Box(x - radius, dot - radius, 2 * radius, 2 * radius, colour, radius))
    return boxes, [
        Text(x, y - edge - 6, "outer band: who owns each position", anchor="middle"),
        Text(x, y + edge + 13, "inner band: each node's share of all copies", anchor="middle"),
    ]


def _caption(ring: "Ring", x: float, y: float) -> list[Text]:
    n = len(ring.nodes)
    detail = teams.summary(ring) if ring.teams else f"{ring.intervals:,} intervals"
    return [
        Text(x, y - 8, f"{n} node" + "s" * (n > 1), INK, 18, "middle"),
        Text(x, y + 14, f"replication {ring.replication}", SOFT, 12, "middle"),
        Text(x, y + 31, detail, SOFT, 12, "middle"),
    ]


def _legend(ring: "Ring", colour: dict[str, str]) -> tuple[int, list[Box], list[Text], int]:
    """Returns the number of rows, the parts and the width.

    A bar is the share of all keys that a node holds, and the mark on it is its even share.
    """
    shares, even, owned = ring.replica_shares(), ring.even_shares(), ring.shares()
    nodes = list(colour)[:_SHOWN]
    team = _teams.labels(ring.teams)
    lines = len(nodes) + (len(shares) > _SHOWN)
    columns = min(ceil(lines / _ROWS), _COLUMNS)
    together = ring.replication if team and columns > 1 else 1  # a column ends after a team
    rows = ceil(lines / columns / together) * together
    indent = 58 if team else 0
    name_width = indent + 30 + 7.2 * max(map(len, nodes))
    column = name_width + 172
    scale = 50 / max(*shares.values(), *even.values())
    decimals = 1 if max(owned.values()) >= 0.01 else 2
    figures = (("holds", shares, 106, INK), ("owns", owned, 158, SOFT))
    boxes = []
    texts = [
        Text(i * column + name_width + right, -6, title, ink, anchor="end")
        for i in range(columns)
        for title, _, right, ink in figures
    ]
    for i, node in enumerate(nodes):
        x, y = i // rows * column, i % rows * _ROW
        if team and (y == 0 or team[node] != team[nodes[i - 1]]):
            texts.append(Text(x + 4, y + 13, f"team {team[node]}", SOFT))
            boxes.append(Box(x + 4, y - 1, column - 18, 1, LINE))
        boxes.append(Box(x + indent + 4, y + 3, 11, 11, colour[node], corner=2))
        boxes.append(Box(x + name_width, y + 5, scale * shares[node], 7, colour[node]))
        boxes.append(Box(x + name_width + scale * even[node] - 0.5, y + 2, 1, 13, INK))
        texts.append(Text(x + indent + 21, y + 13, node))
        for _, values, right, ink in figures:
            share = f"{100 * values[node]:.{decimals}f} %"
            texts.append(Text(x + name_width + right, y + 13, share, ink, anchor="end"))
    if len(shares) > _SHOWN:
        x, y = (lines - 1) // rows * column, (lines - 1) % rows * _ROW
        texts.append(Text(x + 4, y + 13, f"and {len(shares) - _SHOWN} more", SOFT))
    return rows, boxes, texts, ceil(columns * column)


# ---- SVG ----


def to_svg(picture: Picture) -> str:
    """The picture as SVG."""
    width, height = picture.width, picture.height
    return "\n".join(
        [
            f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" '
            f'viewBox="0 0 {width} {height}" font-family="sans-serif" font-size="12" '
            f'class="{NO_FORMULAS}">',
            '<rect width="100%" height="100%" fill="white"/>',
            f'<g transform="translate({picture.centre[0]:g} {picture.centre[1]:g})" fill="none">',
            *map(_band_svg, picture.bands),
            "</g>",
            *map(_box_svg, picture.boxes),
            *map(_text_svg, picture.texts),
            "</svg>",
        ]
    )


def _band_svg(band: Band) -> str:
    """Draws a band as one path of arcs."""
    arcs = []
    for begin, end in band.slices:
        if end - begin > 0.5:  # one arc covers at most half of the circle
            half = (begin + end) / 2
            arcs += [_arc(begin, half + _LAP, band.radius), _arc(half, end, band.radius)]
        else:
            arcs.append(_arc(begin, end, band.radius))
    return f'<path stroke="{band.colour}" stroke-width="{band.width:g}" d="{"".join(arcs)}"/>'


def _arc(begin: float, end: float, radius: float) -> str:
    (x1, y1), (x2, y2) = [
        (radius * sin(2 * pi * turn), -radius * cos(2 * pi * turn)) for turn in (begin, end)
    ]
    return f"M{x1:.1f} {y1:.1f}A{radius:g} {radius:g} 0 0 1 {x2:.1f} {y2:.1f}"


def _box_svg(box: Box) -> str:
    corner = f' rx="{box.corner:g}"' if box.corner else ""
    return (
        f'<rect x="{box.x:.1f}" y="{box.y:g}" width="{box.width:.1f}" height="{box.height:g}"'
        f'{corner} fill="{box.colour}"/>'
    )


def _text_svg(text: Text) -> str:
    size = f' font-size="{text.size}"' if text.size != 12 else ""
    anchor = f' text-anchor="{text.anchor}"' if text.anchor != "start" else ""
    return (
        f'<text x="{text.x:.1f}" y="{text.y:g}"{size}{anchor} fill="{text.colour}">'
        f"{escape(text.text)}</text>"
    )
