"""Shows calls and faults in their order: as text, and as a picture for notebooks."""

import warnings
from collections.abc import Iterable, Iterator, Mapping

from dkv._views.calls import Call, Fault, plain
from dkv._views.events import Row, rows_of
from dkv._views.palette import AMBER, BLUE, BROWN, GREEN, INK, LINE, PURPLE, RED, SOFT, TEAL, shaded
from dkv._views.svg import Box, Picture, Text, to_svg
from dkv.errors import InvalidArgumentError

ROWS = 60
"""The default for the number of events that a timeline shows."""

_COLUMNS = 76  # of the text of an event
_LINES_MAX = 6  # of one text
_LANES = 12  # clients that get a lane in the picture
_LANE, _LINE, _LETTER = 16, 18, 7.2  # pixels
_COLOURS = (BLUE, GREEN, PURPLE, TEAL, BROWN)
_INKS = {"call": INK, "error": RED, "fault": shaded(AMBER, -0.25), "gap": SOFT}


class Timeline:
    """Calls, their outcomes and faults. It is text in a terminal, and a picture in a notebook."""

    def __init__(
        self,
        title: Iterable[str],
        calls: Iterable[Call],
        faults: Iterable[Fault] = (),
        marked: Mapping[int, str] | None = None,
        rows: int = ROWS,
    ) -> None:
        if rows < 1:
            raise InvalidArgumentError(f"rows must be at least 1, not {rows}")
        self._title = [line for text in title for line in _wrapped(text, _COLUMNS + 20, True)]
        self._rows = rows_of(calls, faults, marked or {}, rows)

    def __repr__(self) -> str:
        lines = list(self._title)
        width = max((len(_who(row)) for row in self._rows), default=0)
        for row in self._rows:
            margin = f"{'!' if row.notes else ' '} {_when(row):>10}  {_who(row):{width}}"
            for text, _ in _lines(row):
                lines.append(f"{margin}  {text}")
                margin = " " * (width + 16)
        return "\n".join(lines)

    def _repr_svg_(self) -> str:
        return to_svg(self._picture())

    def _repr_png_(self) -> tuple[bytes, dict[str, int]] | None:
        """The same picture for untrusted notebooks. Needs matplotlib."""
        from dkv._views.png import to_png

        with warnings.catch_warnings():
            warnings.simplefilter("ignore", UserWarning)  # its font lacks the letters of some keys
            return to_png(self._picture())

    def _picture(self) -> Picture:
        """The faults and each client have a lane, with a bar for as long as something lasts."""
        rows = self._rows
        clients = sorted({row.client for row in rows} - {0})[:_LANES]
        lanes = {client: 92 + _LANE * i for i, client in enumerate([0, *clients])}
        who_x = 92 + _LANE * len(lanes)
        text_x = who_x + 8 + _LETTER * max((len(_who(row)) for row in rows), default=0)
        width = round(max(text_x + 12 + _LETTER * _COLUMNS, 20 + _LETTER * (_COLUMNS + 20)))
        texts = [Text(10, 22 + _LINE * i, line, INK, 13) for i, line in enumerate(self._title)]
        tops, boxes = [16 + _LINE * len(texts)], []
        for row in rows:
            y, lines = tops[-1], list(_lines(row))
            tops.append(y + _LINE * len(lines) + 2)
            if row.notes or row.kind == "fault":
                wash = shaded(RED if row.notes else AMBER, 0.9)
                boxes.append(Box(4, y, width - 8, tops[-1] - y - 1, wash))
            texts.append(Text(76, y + 14, _when(row), SOFT, anchor="end"))
            texts.append(Text(who_x, y + 14, _who(row), shaded(_colour(row.client), -0.25)))
            for i, (text, ink) in enumerate(lines):
                texts.append(Text(text_x + 14 * bool(i), y + 14 + _LINE * i, text, ink))
        boxes += [Box(x - 0.5, tops[0], 1, tops[-1] - tops[0], LINE) for x in lanes.values()]
        boxes += _marks(rows, tops, lanes)
        return Picture(width, tops[-1] + 8, (0, 0), [], boxes, [one for one in texts if one.text])


class HasTimeline:
    """The base class of objects that print and display as their timeline."""

    def timeline(self) -> Timeline:
        """The calls and their outcomes."""
        raise NotImplementedError

    def __repr__(self) -> str:
        return repr(self.timeline())

    def _repr_svg_(self) -> str:
        return self.timeline()._repr_svg_()

    def _repr_png_(self) -> tuple[bytes, dict[str, int]] | None:
        return self.timeline()._repr_png_()


def _marks(rows: list[Row], tops: list[int], lanes: dict[int, int]) -> list[Box]:
    """A dot for each event, and a bar from it to the last event before its end."""
    bars, dots = [], []
    for i, row in enumerate(rows):
        if row.kind == "gap" or row.client not in lanes:
            continue
        x, y, colour, last = lanes[row.client], tops[i] + 10, _colour(row.client), i
        while last + 1 < len(rows) and _lasts_until(row, rows[last + 1]):
            last += 1
        if last > i:
            bars.append(Box(x - 2.5, y, 5, tops[last] - tops[i], shaded(colour, 0.45)))
        dots.append(Box(x - 4.5, y - 4.5, 9, 9, RED if row.kind == "error" else colour, 4.5))
    return bars + dots


def _lasts_until(row: Row, later: Row) -> bool:
    is_its_end = later.client == row.client and not later.until
    return later.time < row.until or (later.time == row.until and (is_its_end or not later.client))


def _colour(client: int) -> str:
    return _COLOURS[(client - 1) % len(_COLOURS)] if client else AMBER


def _when(row: Row) -> str:
    return "" if row.kind == "gap" else f"{row.time:.3f} s"


def _who(row: Row) -> str:
    return f"client {row.client}" if row.client else "fault" * (row.kind == "fault")


def _lines(row: Row) -> Iterator[tuple[str, str]]:
    """The lines of an event, each with its colour."""
    parts = [(row.text, _INKS[row.kind]), (row.details, SOFT), *((one, RED) for one in row.notes)]
    for text, ink in parts:
        yield from ((line, ink) for line in _wrapped(text, _COLUMNS))


def _wrapped(text: str, columns: int, has_lines: bool = False) -> list[str]:
    """A few lines without control characters. They break at a space if they can."""
    from rich.cells import cell_len  # some characters are twice as wide

    text, lines = text[: 2 * _LINES_MAX * columns], []
    for rest in map(plain, text.split("\n") if has_lines else [text]):
        while rest:
            end = min(len(rest), columns)
            while cell_len(rest[:end]) > columns:
                end -= 1
            if end < len(rest):
                end = rest.rfind(" ", end // 2, end) + 1 or end
            lines.append(rest[:end].rstrip())
            rest = rest[end:]
    return lines if len(lines) <= _LINES_MAX else [*lines[: _LINES_MAX - 1], "..."]
