"""Bar charts, stacked from top to bottom into one `Picture`."""

import itertools
from collections.abc import Callable, Iterable, Iterator, Sequence
from math import ceil
from typing import TYPE_CHECKING, Any, NamedTuple

from dkv._views.palette import FAINT, INK, LINE, RED, SOFT, WASH, shaded
from dkv._views.report import printable
from dkv._views.svg import Box, Picture, Text

if TYPE_CHECKING:
    from dkv.ring import Member

_WIDTH, _MARGIN = 760, 10
_LEFT, _RIGHT = 84, _WIDTH - _MARGIN  # of the upright bars
_HEIGHT, _ROW = 72, 19
_LETTER = 7.2
_FIGURE = 76  # room for the number behind a bar


class Series(NamedTuple):
    """A column of horizontal bars."""

    title: str
    values: Sequence[float | None]
    text: Callable[[float], str]
    colour: str
    whole: float = 0
    """The value of a full bar, which is shaded. By default, the highest value fills the column."""


def _short(name: str, letters: float) -> str:
    return printable(name.encode(), max(3, int(letters)))


class Chart:
    """Each method draws below the previous one."""

    def __init__(self, title: str) -> None:
        self._boxes: list[Box] = []
        self._texts = [Text(_MARGIN, 22, _short(title, 98), size=14)]
        self._y = 30.0

    def columns(
        self,
        title: str,
        values: Sequence[float],
        marks: Sequence[float],
        legend: str,
        text: Callable[[float], str],
        colour: str,
        strong: Sequence[bool],
    ) -> None:
        """An upright bar for each node, and a line at its mark, which `legend` explains."""
        top, most = self._y + 34, max(*values, *marks)
        base, slot, scale = top + _HEIGHT, (_RIGHT - _LEFT) / len(values), _HEIGHT / (most or 1)
        gap = 0.14 * slot if slot > 3 else 0
        self._texts += [
            Text(_LEFT, top - 10, _short(title, 82)),
            Text(_RIGHT, top - 10, legend, SOFT, anchor="end"),
            Text(_LEFT - 6, top + 4, text(most), SOFT, 11, "end"),
            Text(_LEFT - 6, base + 3, "0", SOFT, 11, "end"),
        ]
        self._boxes += [
            Box(_RIGHT - _LETTER * len(legend) - 20, top - 15, 16, 1.5, INK),
            Box(_LEFT, top, _RIGHT - _LEFT, 1, LINE),
            Box(_LEFT, base, _RIGHT - _LEFT, 1, FAINT),
        ]
        for i, value in enumerate(values):
            shade, height = colour if strong[i] else shaded(colour, 0.55), scale * value
            self._boxes.append(
                Box(_LEFT + i * slot + gap, base - height, slot - 2 * gap, height, shade)
            )
        for mark, x, width in _runs(marks):
            self._boxes.append(Box(x, base - scale * mark - 0.75, width, 1.5, INK))
        self._y = base

    def crosses(self, is_down: Sequence[bool]) -> None:
        """Marks the nodes of the last upright bars that are down."""
        slot = (_RIGHT - _LEFT) / len(is_down)
        for i in itertools.compress(itertools.count(), is_down):
            mark = "down" if slot > 36 else "×"
            self._texts.append(Text(_LEFT + (i + 0.5) * slot, self._y - 2, mark, RED, 12, "middle"))

    def names(self, nodes: Sequence[str], members: Iterable["Member"]) -> None:
        """Labels the upright bars with as many nodes as fit, and with their zones."""
        slot, names = (_RIGHT - _LEFT) / len(nodes), [_short(node, 20) for node in nodes]
        step = ceil((_LETTER * max(map(len, names)) + 8) / slot)
        lines = step if len(nodes) <= 24 and step <= 3 else 1  # a few long names are staggered
        for i in range(0, len(nodes), step // lines):
            x = min(_LEFT + (i + 0.5) * slot, _WIDTH - _LETTER * len(names[i]) / 2)
            self._texts.append(Text(x, self._y + 16 + i % lines * 14, names[i], INK, 11, "middle"))
        self._y += 10 + 14 * lines
        zones = {member.id: member.zone for member in members}
        for zone, x, width in _runs([zones[node] for node in nodes]):
            if zone and width > 3 * _LETTER:
                name = _short(f"zone {zone}" if width > 120 else zone, width / _LETTER)
                self._boxes.append(Box(x + 3, self._y, width - 6, 1, SOFT))
                self._texts.append(Text(x + width / 2, self._y + 14, name, SOFT, 11, "middle"))
        self._y += 18 * any(zones.values())

    def bars(self, labels: Sequence[str], *all_series: Series) -> None:
        """A row for each label. A series without values is left out."""
        shown = [one for one in all_series if any(value is not None for value in one.values)]
        labels, top = [_short(label, 36) for label in labels], self._y + 30
        left = max(_LEFT, _MARGIN + _LETTER * max(map(len, labels)) + 10)
        width = (_RIGHT - left) / len(shown)
        self._texts += [Text(_MARGIN, top + i * _ROW + 13, one) for i, one in enumerate(labels)]
        for column, series in enumerate(shown):
            x, longest = left + column * width, width - _FIGURE
            most = max(series.whole, *(value or 0 for value in series.values)) or 1
            self._texts.append(Text(x, top - 6, series.title, SOFT))
            for i, value in enumerate(series.values):
                y, length = top + i * _ROW + 3, longest * (value or 0) / most
                if series.whole:
                    self._boxes.append(Box(x, y, longest, 12, WASH))
                self._boxes.append(Box(x, y, length, 12, series.colour))
                end = x + (longest if series.whole else length)
                self._texts.append(Text(end + 5, y + 10, series.text(value or 0)))
        self._y = top + len(labels) * _ROW

    def picture(self) -> Picture:
        boxes = [box for box in self._boxes if box.width and box.height]
        return Picture(_WIDTH, ceil(self._y) + _MARGIN, (0, 0), [], boxes, self._texts)


def _runs(values: Sequence[Any]) -> Iterator[tuple[Any, float, float]]:
    """The value, left edge and width of each run of upright bars with equal values."""
    x = float(_LEFT)
    for value, run in itertools.groupby(values):
        width = len(list(run)) * (_RIGHT - _LEFT) / len(values)
        yield value, x, width
        x += width
