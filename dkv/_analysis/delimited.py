"""Reads tables of text: CSV, TSV, and columns with spaces between them."""

import csv
import itertools
from collections.abc import Iterable, Iterator
from typing import TypeAlias

from dkv._analysis import formats
from dkv._analysis.columns import Choice, Wanted, by_number, is_name, is_number, option
from dkv._analysis.formats import SPACE, Shape
from dkv._analysis.keyset import Batch
from dkv._transfer import _tables
from dkv._transfer._exports import Record
from dkv._transfer._rows import LINE_MAX, Reading
from dkv.errors import InvalidArgumentError

_BATCH_CHARACTERS = 1 << 20
_SEPARATED = {",": "commas", ";": "semicolons", "\t": "tabs", "|": "bars", SPACE: "spaces"}

_Runs: TypeAlias = Iterator[tuple[int, int, list[str]]]
"""Rows, or runs of them: the number of the first line, the number of rows, and all cells."""


def with_named_key(
    head: list[str], rest: Iterable[str], reading: Reading, wanted: Wanted, notes: list[str]
) -> Iterator[Batch] | Iterator[Record]:
    """Reads as `dkv import` does. Records for a table that is meant for it, else batches."""
    key = str(wanted.get("key", "key"))
    names = _tables.header(head, key)
    if _is_for_import(set(map(_tables._folded, names)), wanted):
        return _tables.read(head, rest, reading)
    if is_number(key):
        notes.append(
            f"The first row counts as a header, with a column called {key}. If it is data, pass "
            f"{option('header', False)}."
        )
    reading.key = key
    return _batches(_tables.cells(head, rest, reading), Choice(names, wanted, notes))


def _is_for_import(names: set[str], wanted: Wanted) -> bool:
    """Whether the table has columns that only an import understands, and none of ours."""
    ours = names & {"size", "reads", "writes"} or names.intersection(
        _tables._folded(str(one)) for one in wanted.values()
    ) - {"key", "value"}
    theirs = names & {"escaped", "type", "db", "ttl", "expires_ms"}
    return {"key", "value"} <= names and bool(theirs) and not ours


def with_shape(
    head: list[str],
    rest: Iterable[str],
    shape: Shape,
    header: bool | None,
    reading: Reading,
    wanted: Wanted,
    notes: list[str],
) -> Iterator[Batch]:
    """Reads a table that may have no header."""
    above = _title_lines(head, shape)
    if any(map(str.strip, head[:above])):
        notes.append(f"The table begins in line {above + 1}; the lines above it were left out.")
    rows = _rows(itertools.chain(head[above:], rest), above + 1, shape, reading)
    if not (first := next(rows, None)):
        return iter(())
    cells = first[2]
    has_header = _is_header(cells, shape, wanted) if header is None else header
    names = cells if has_header else [f"col{at + 1}" for at in range(len(cells))]
    if "key" not in wanted and len(names) > 1 and "key" not in map(_tables._folded, names):
        raise formats.lacks_key(cells)
    choice = Choice(names, by_number(wanted, names), notes)
    notes.append(f"The columns are separated by {_SEPARATED[shape.separator]}: {choice}.")
    if header is None:
        notes.append(
            f"Line {first[0]} counts as {'a header' if has_header else 'data'}. "
            f"If that is wrong, pass {option('header', not has_header)}."
        )
    if has_header:  # files that were joined repeat it
        return _batches(_without(cells, rows), choice)
    return _batches(itertools.chain([first], rows), choice)


def _without(header: list[str], rows: _Runs) -> _Runs:
    width = len(header)
    for number, count, cells in rows:
        if header[0] not in cells[::width]:
            yield number, count, cells
            continue
        for at in range(count):
            if (row := cells[at * width : (at + 1) * width]) != header:
                yield number + at, 1, row


def _title_lines(head: list[str], shape: Shape) -> int:
    """The number of lines above the first that can be a row."""
    for at, line in enumerate(head):
        cells = formats.cells_of(line, shape.separator)
        is_row = len(cells) == shape.width or any(
            formats.is_amount(cells[one]) for one in shape.numeric if 0 < one < len(cells)
        )
        is_row |= line.count('"') % 2 == 1  # a cell continues in the next line
        is_padded = shape.width > 2 and not any(cells[1:])  # by a spreadsheet
        if is_row and any(cells) and not is_padded and not line.startswith(("# ", "#\t")):
            return at
    return 0


def _is_header(cells: list[str], shape: Shape, wanted: Wanted) -> bool:
    """Whether a column is wanted by name, or the row has only text above columns of numbers."""
    if any(is_name(one) for one in wanted.values()):
        return True
    if shape.numeric:
        return not any(cell[:1].isdigit() or formats.is_amount(cell) for cell in cells)
    return "key" in map(_tables._folded, cells)


def _rows(lines: Iterator[str], number: int, shape: Shape, reading: Reading) -> _Runs:
    """The first run has one row. Rows of another width are errors: their cells may be shifted."""
    separator, width = shape.separator, shape.width

    def run(some: list[str], text: str) -> list[str]:
        cells = [] if " " in text else _tables._split(some, text, separator, width)
        return cells if all(cells[::width]) else []

    csv.field_size_limit(LINE_MAX)
    if separator == SPACE:
        numbered = (one for one in enumerate(lines, number) if one[1].strip())
        rows: _Runs = ((at, 1, formats.cells_of(line, SPACE)) for at, line in numbered)
    else:
        rows = _tables._rows(lines, number, separator, reading, False, run)
    for row in rows:
        at, count, cells = row
        if len(cells) == count * width:
            yield row
        elif cells[0].partition(" ")[0] != "#":  # a comment
            raise InvalidArgumentError(
                f"line {at:,} has {len(cells):,} cells instead of {width:,}; a cell that contains "
                f"{_SEPARATED[separator]} needs double quotes"
            )


def _batches(rows: _Runs, choice: Choice) -> Iterator[Batch]:
    """Keeps only the chosen cells, and few of them at a time, because values can be long."""
    numbers: list[int] = []
    columns: dict[int, list[str]] = {at: [] for at in choice.places.values()}
    characters = 0

    def batch() -> Batch:
        return choice.batch(columns.__getitem__, lambda row: f"line {numbers[row]:,}")

    for number, count, cells in rows:
        numbers += range(number, number + count)
        for at, column in columns.items():
            column += (part := cells[at :: len(cells) // count])
            characters += count + len("".join(part))
        if characters > _BATCH_CHARACTERS:
            yield batch()
            numbers, columns, characters = [], {at: [] for at in columns}, 0
    if numbers:
        yield batch()
