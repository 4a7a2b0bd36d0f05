"""The picture of a `Timeline`: the faults at the top, and a panel for each kind of operation."""

import itertools
import math
from collections.abc import Iterator, Mapping, Sequence
from textwrap import wrap
from typing import TYPE_CHECKING

from dkv._views import palette
from dkv._views.palette import FAINT, INK, SOFT, WASH
from dkv._views.svg import Box, Picture, Text

if TYPE_CHECKING:
    from dkv._bench.timeline import Slice, Timeline

_MEDIAN, _TAIL = palette.BLUE, palette.shaded(palette.BLUE, 0.65)
_LONGEST, _WAITING = palette.AMBER, palette.shaded(palette.AMBER, 0.6)
_ERRORS = {"UNAVAILABLE": palette.PINK, "DEADLINE": palette.RED, "NO_SPACE": palette.PURPLE}
_OTHER_ERRORS = (palette.BROWN, palette.TEAL, INK, palette.YELLOW)
_WIDTH, _LEFT, _RIGHT = 880, 62, 14
_ROW = 20  # of text
_ROWS_MAX = 8  # of faults; further ones that overlap have no name
_LATENCIES, _FAILURES = 84, 20  # the heights of the two parts of a panel
_PANEL = _ROW + 6 + _LATENCIES + 6 + _FAILURES + 10
_LETTER = 6.6  # about the width of one

Part = Box | Text


class _Scales:
    """Converts times and latencies to pixels. All panels have the same scales."""

    def __init__(self, timeline: "Timeline", slices: Sequence["Slice"]) -> None:
        self.begin, self.end = timeline.begin, max(timeline.end, timeline.begin + timeline.step)
        self.step = timeline.step
        times = [us for one in slices for us in (one.p50_us, one.max_us, one.wait_us) if us]
        self.lowest = math.floor(math.log10(min(times, default=1000)))
        self.highest = max(math.ceil(math.log10(max(times, default=1000))), self.lowest + 2)

    def x(self, time: float) -> float:
        share = min(1, (time - self.begin) / (self.end - self.begin))
        return _LEFT + (_WIDTH - _LEFT - _RIGHT) * share

    def depth(self, us: float) -> float:
        """From the top of the latencies."""
        return _LATENCIES * (self.highest - math.log10(us)) / (self.highest - self.lowest)


def timeline_picture(timeline: "Timeline", title: str) -> Picture:
    slices = timeline.slices
    scales = _Scales(timeline, slices)
    codes = sorted({code for one in slices for code in one.errors})
    others = itertools.cycle(_OTHER_ERRORS)
    colours = {code: _ERRORS.get(code) or next(others) for code in codes}
    parts: list[Part] = []
    top = 6
    for line, size in ((timeline._subject, 15), (title, 12)):
        if line:
            parts.append(Text(_LEFT, top + 13, line, size=size))
            top += _ROW + 2
    names, rows = _fault_names(timeline, scales, top)
    top += rows * _ROW + 4
    for name, summary in timeline._summaries().items():
        parts.append(Text(_LEFT, top + 16, name, size=13))
        letters = int((_WIDTH - _LEFT - _RIGHT) / _LETTER) - len(name)
        for i, line in enumerate(wrap(summary, max(letters, 40))):
            top += 14 if i else 0
            parts.append(Text(_WIDTH - _RIGHT, top + 16, line, SOFT, 11, "end"))
        parts += _background(timeline, scales, top + _ROW + 6)
        for one in slices:
            if one.name == name:
                parts += _slice(one, scales, colours, top + _ROW + 6)
        top += _PANEL
    legend = list(_legend(colours, top + 32))
    parts += [*names, *_time_axis(scales, top - 10), *legend]
    boxes = [part for part in parts if isinstance(part, Box)]
    texts = [part for part in parts if isinstance(part, Text)]
    return Picture(_WIDTH, round(legend[-1].y) + 10, (0, 0), [], boxes, texts)


def _fault_names(timeline: "Timeline", scales: _Scales, top: int) -> tuple[list[Part], int]:
    """A bar with a name for each fault, in the first row that has room; and the number of rows."""
    parts: list[Part] = []
    unnamed = 0
    taken: list[float] = []  # up to where each row is in use
    for name, begin, end in timeline.faults:
        left, right, width = scales.x(begin), scales.x(end), _LETTER * len(name)
        indent = 0 if end > begin else 4
        x = min(left + indent, _WIDTH - width)
        row = next((i for i, used in enumerate(taken) if used <= min(x, left)), len(taken))
        if row == _ROWS_MAX:
            unnamed += 1
            continue
        taken[row : row + 1] = [max(right - 1, x + width + 4)]
        y = top + row * _ROW
        if end > begin:
            parts.append(Box(left, y + 15, max(1, right - left), 3, SOFT))
        else:
            parts.append(Box(left - 0.5, y + 2, 1.2, 16, SOFT))
        parts.append(Text(x, y + 12, name, INK))
    if unnamed:
        parts.append(Text(_LEFT, top + _ROWS_MAX * _ROW + 12, f"and {unnamed:,} more", SOFT))
    return parts, len(taken) + bool(unnamed)


def _background(timeline: "Timeline", scales: _Scales, top: int) -> Iterator[Part]:
    """The faults, and the scales of a panel."""
    height, width = _LATENCIES + 6 + _FAILURES, _WIDTH - _LEFT - _RIGHT
    for _, begin, end in timeline.faults:
        yield Box(scales.x(begin), top, scales.x(end) - scales.x(begin), height, WASH)
    for time in sorted({time for _, begin, end in timeline.faults for time in (begin, end)}):
        yield Box(scales.x(time) - 0.4, top, 0.8, height, FAINT)
    for power in range(scales.lowest, scales.highest + 1):
        y = top + scales.depth(10**power)
        label = f"{10 ** (power - 3):g} ms" if power < 6 else f"{10 ** (power - 6)} s"
        yield Box(_LEFT, y, width, 0.6, FAINT)
        yield Text(_LEFT - 6, y + 4, label, SOFT, 10, "end")
    yield Box(_LEFT, top + height, width, 0.8, SOFT)
    yield Text(_LEFT - 6, top + height - 3, "failed", SOFT, 10, "end")


def _slice(one: "Slice", scales: _Scales, colours: Mapping[str, str], top: int) -> Iterator[Box]:
    x = scales.x(one.time)
    width = scales.x(one.time + scales.step) - x + 0.3  # so that no gap is visible
    if one.wait_us:
        longest = round(scales.depth(one.wait_us), 1)
        yield Box(x, top + longest, width, _LATENCIES - longest, _WAITING)
        yield Box(x, top + longest - 1, width, 2, _LONGEST)
    if one.p50_us and one.max_us:
        slowest, median = (round(scales.depth(us), 1) for us in (one.max_us, one.p50_us))
        yield Box(x, top + slowest, width, median - slowest, _TAIL)
        yield Box(x, top + median - 1, width, 2.4, _MEDIAN)
    bottom: float = top + _LATENCIES + 6 + _FAILURES
    total = one.operations + sum(one.errors.values())
    for code, count in sorted(one.errors.items()):
        height = max(3, round(_FAILURES * count / total, 1))  # a single failure is visible, too
        bottom -= height
        yield Box(x, bottom, width, height, colours[code])


def _time_axis(scales: _Scales, top: int) -> Iterator[Part]:
    steps = (factor * 10.0**power for power in itertools.count(-1) for factor in (1, 2, 5))
    step = next(one for one in steps if (scales.end - scales.begin) / one <= 12)
    for i in range(math.ceil(scales.begin / step), math.floor(scales.end / step) + 1):
        yield Box(scales.x(i * step) - 0.4, top, 0.8, 4, SOFT)
        yield Text(scales.x(i * step), top + 17, f"{i * step:g} s", SOFT, 11, "middle")


def _legend(colours: Mapping[str, str], y: int) -> Iterator[Part]:
    x: float = _LEFT
    entries = {"median": _MEDIAN, "up to the slowest": _TAIL, "waiting (0.1 s or more)": _WAITING}
    entries |= {f"share of {code}": colour for code, colour in colours.items()}
    for name, colour in entries.items():
        if x + 15 + _LETTER * len(name) > _WIDTH:
            x, y = _LEFT, y + _ROW
        yield Box(x, y - 9, 10, 10, colour)
        yield Text(x + 15, y, name, SOFT, 11)
        x += 26 + _LETTER * len(name)
