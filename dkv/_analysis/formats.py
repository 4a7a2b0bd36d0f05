"""Tells a file's format from its first lines.

A list of keys can contain anything, so no single line decides: most lines must fit a format.
"""

import re
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from dkv._analysis import redis_cli
from dkv._analysis.columns import ROLES, Wanted, is_number, option
from dkv._transfer import _json_lines, _tables
from dkv._transfer._rows import Reading, shown
from dkv.errors import InvalidArgumentError

SPACE = " "
SEPARATORS = {"csv": "\t;|,", "tsv": "\t", "spaces": SPACE}
"""Those of each format of tables. Of two that fit equally well, the first is used."""

FORMATS = (*SEPARATORS, "jsonl", "parquet", "lines", "redis-keys", "monitor")

_JSON = re.compile(r"""\s*(\{\s*(["'}]|$)|\[\s*([\[\]{"]|$))""")
_AMOUNT = re.compile(r"\s*[-+]?[0-9]+(\.[0-9]+)?(e[-+]?[0-9]+)?( ?[kmgt]?i?b)?\s*", re.IGNORECASE)
_SPACED_CELL = re.compile(r'"((?:[^"\\]|\\.|"")*)"(?!\S)|(\S+)')


class Shape(NamedTuple):
    """What most lines look like if `separator` divides them."""

    separator: str
    width: int
    share: float
    """Of the lines that have this width."""

    numeric: list[int]
    """The columns that have numbers, except perhaps in the first row."""


def cells_of(line: str, separator: str) -> list[str]:
    if separator != SPACE:
        return _tables._cells_of(line, separator)
    if '"' not in line:
        return line.split()
    return [bare or quoted.replace('""', '"') for quoted, bare in _SPACED_CELL.findall(line)]


def is_amount(cell: str) -> bool:
    return bool(_AMOUNT.fullmatch(cell))


def shape_of(head: list[str], separators: str) -> Shape:
    """The likeliest one. Its width is 1 unless a separator fits most lines."""
    lines, shapes = _data(head), []
    for separator in separators:
        rows = [cells_of(line, separator) for line in lines]
        widths = Counter(map(len, reversed(rows)))  # a title loses a tie
        width, count = widths.most_common(1)[0] if rows else (0, 0)
        if width > 1 and 2 * count > len(rows):
            rows = [row for row in rows if len(row) == width]
            columns = enumerate(zip(*rows[1:] or rows, strict=True))
            numeric = [at for at, column in columns if _most(is_amount, column)]
            shapes.append(Shape(separator, width, count / len(lines), numeric))
    if shapes and shapes[0].separator == "\t":  # keys hardly ever have tabs
        return shapes[0]
    single = Shape(separators[-1], 1, 1, [])
    return max(shapes, key=lambda one: (one.share, len(one.numeric)), default=single)


def names_key(head: list[str], wanted: Wanted) -> bool:
    """Whether a header of CSV has the key's column.

    A number is a name only if it cannot be a position, or if the header is 0, 1 and so on.
    """
    key = str(wanted.get("key", "key"))
    names = list(map(_tables._folded, _tables.header(head, key)))
    if is_number(key):
        top = [name for name in _tables.header(_data(head)[:1] or head, key) if name]
        is_of_pandas = top == list(map(str, range(len(top))))
        return key in top and (is_of_pandas or int(key) > len(names))
    return _tables._folded(key) in names


def detect(head: list[str], wanted: Wanted, header: bool | None) -> str:
    """One of `FORMATS`. Raises if the file may be a table whose key column is unknown."""
    lines = _data(head) or head
    if _most(redis_cli.is_command, redis_cli.replies(lines)):
        return "monitor"
    if _JSON.match(lines[0]) and (
        _most(_JSON.match, lines) or lines[0].strip() in ("{", "[", "[{")
    ):
        return "jsonl"
    shape = shape_of(head, SEPARATORS["csv"] + SPACE)
    is_table = "key" in wanted or header
    is_named = header is not False and names_key(head, wanted)
    if is_named and (is_table or _is_header_plausible(head, shape)):
        return "csv"
    if not is_table:
        return _without_key(lines, shape, header)
    if shape.width == 1:
        return "lines" if is_number(wanted.get("key", 1)) else "csv"
    return "spaces" if shape.separator == SPACE else "csv"


def _is_header_plausible(head: list[str], shape: Shape) -> bool:
    """In a list, one of the keys may be "key"."""
    names = _tables.header(head, "key")
    at, _ = _tables._find_header(head, Reading("key"))
    if redis_cli.are_keys(head):  # or a table that is all in quotes
        return not at and "\\" not in "".join(head) and set(map(_tables._folded, names)) <= {*ROLES}
    is_on_top = len(_data(head[:at])) <= 1 or not _data(head[at - 1 : at])
    return is_on_top or len(names) == shape.width > 1 or "value" in map(_tables._folded, names)


def _without_key(lines: list[str], shape: Shape, header: bool | None) -> str:
    """The format of a file for which neither the user nor a header of CSV names a key column."""
    if redis_cli.are_keys(lines):
        return "redis-keys"
    is_spaced = shape.separator == SPACE and shape.width > 1
    rows = (cells_of(line, shape.separator) for line in lines)
    first = next((row for row in rows if len(row) == shape.width), [])
    has_names = header is None and any(not is_amount(first[at]) for at in shape.numeric)
    if is_spaced and has_names and "key" in map(_tables._folded, first):
        return "spaces"
    # Keys may contain spaces and numbers, but hardly begin with a time, as the rows of a trace do.
    is_trace = shape.width > 2 and len(shape.numeric) > 1 and 0 in shape.numeric
    if shape.width > 1 and (is_trace or not is_spaced):
        raise lacks_key(first)
    if _most(lambda line: "\ufffd" in line, lines):
        raise InvalidArgumentError(
            f"most lines are not text: name the file's {option('encoding', 'cp1252')}, or pass "
            f"{option('format', 'lines')} if each line is a binary key"
        )
    return "lines"


def lacks_key(first_row: list[str]) -> InvalidArgumentError:
    cells = ", ".join(f"{cell!r:.60}" for cell in first_row[:20])
    return InvalidArgumentError(
        f"there is no column 'key': choose the key column among {cells}, by name or by number, "
        f"such as {option('key', 1)}; if each line is a key, pass {option('format', 'lines')}"
    )


def list_notes(head: list[str]) -> Iterable[str]:
    """What else a file could be that is read as a list of keys."""
    yield (
        f"Each line counts as a key. If {shown(next(filter(str.strip, head)).strip())} is a "
        f"header, pass {option('header', True)}."
    )
    if (shape := shape_of(head, SPACE)).width > 1:
        yield (
            f"The lines look like {shape.width} columns with spaces between them. If they are, "
            f"choose one, such as {option('key', 1)}."
        )


def _data(lines: list[str]) -> list[str]:
    return [line for line in lines if not _json_lines.NO_DATA.match(line)]


def _most(fits: Callable[[str], object], lines: Sequence[str]) -> bool:
    return 2 * sum(map(bool, map(fits, lines))) > len(lines)
