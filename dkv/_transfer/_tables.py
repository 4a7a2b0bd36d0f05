"""Reads and writes CSV and TSV.

The header is the first line that names the wanted columns. It also shows the separator. Cells are
text: the reader guesses no numbers and no dates.

`write` makes the columns key, value, expires_ms, escaped, type and database. If "escaped" says
"percent", the key and the value of that row are percent-encoded, as in a URL. This carries bytes
that are no text, and keeps a spreadsheet from running a cell as a formula. The value of a
collection is JSON, like "items" in _exports.py. A large one has a row for each part, and in all but
the last one, a plus follows the type. In other tables, "type" and "database" may mean something
else. There, a type counts only if it is one of dkv's, and a database only if it is a number.
"""

import csv
import io
import itertools
import json
import re
import unicodedata
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from typing import TypeVar
from urllib.parse import unquote_to_bytes

from dkv._transfer._exports import DamagedError, Record, Write, items_of, joined, split
from dkv._transfer._json_lines import collection_in
from dkv._transfer._parts import NAMES
from dkv._transfer._rows import (
    LINE_MAX,
    NEW,
    LineError,
    Reading,
    database_of,
    end_of,
    is_database,
    record,
    shown,
    type_error,
    type_named,
    type_of,
)

Item = TypeVar("Item")

SEPARATORS = ",;\t|"
PERCENT = "percent"

_RUN_LINES, _RUN_CHARACTERS = 256, 1 << 20
_OPTIONAL = ("ttl", "expires_ms", "escaped")
_HINTS = ("type", "database", "db")
_TOTALS = re.compile(r"(grand |sub)?(totals?|sum)( \(.*\))? ?:?", re.IGNORECASE)
_REDIS_COMMAND = re.compile(r"(?i)(select \d+\s*$|([hm]?set|hmset|setex|[sz]add|[lr]push) \S+ \S)")
_RULE = re.compile(r":?-+:?")
_ENCODER = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"))


# ---- writing ----

# A spreadsheet that expects another separator also begins a cell behind that one.
_CONTROLS = r"\x00-\x1f\x7f-\x9f\udc80-\udcff"
_BY_PLACE = r"\A\s|\s\Z|(?:\A|(?<=[;|]))[\s\"]*[-=+@－＝＋＠]"
_UNSAFE = re.compile(f"[{_CONTROLS}]|{_BY_PLACE}")
_ESCAPED_BY_PLACE = re.compile(f"(?![{_CONTROLS}])({_BY_PLACE})")
_NUMBER = re.compile(r"[-+][0-9]+(\.[0-9]+)?")


def _percent(text: str) -> str:
    return "%" + text.encode(errors="surrogateescape").hex("%").upper()


_ESCAPES = {code: chr(code) for code in range(0x800)} | {
    code: _percent(chr(code))
    for code in (*range(0x20), ord("%"), *range(0x7F, 0xA0), *range(0xDC80, 0xDD00))
}


def _escaped(cell: str) -> str:
    """A call for each character would take minutes for a long, binary value."""
    parts = enumerate(_ESCAPED_BY_PLACE.split(cell))
    return "".join(_percent(part) if i % 2 else part.translate(_ESCAPES) for i, part in parts)


def _text(data: bytes) -> str:
    return data.decode(errors="surrogateescape")


def write(records: Iterable[Record], out: Write) -> int:
    """Writes the records as CSV, one line each, and returns their number."""
    line = io.StringIO()
    writer = csv.writer(line, lineterminator="\n")
    out(b"key,value,expires_ms,escaped,type,database\n")
    count = 0
    for one in split(records):
        value = _ENCODER.encode(items_of(one, _text)) if one.type else _text(one.value)
        cells = [_text(one.key), value]
        is_unsafe = any(_UNSAFE.search(cell) and not _NUMBER.fullmatch(cell) for cell in cells)
        if is_unsafe:
            cells = list(map(_escaped, cells))
        escaped = PERCENT if is_unsafe else ""
        kind = NAMES[one.type] + "+" * one.has_more
        writer.writerow([*cells, one.expires_ms or "", escaped, kind, one.database])
        out(line.getvalue().encode())
        line.seek(0)
        line.truncate()
        count += not one.has_more
    return count


# ---- the header ----


def _folded(name: str) -> str:
    return unicodedata.normalize("NFKC", name).lstrip("\ufeff").strip().casefold()


def _cells_of(line: str, separator: str) -> list[str]:
    try:
        return next(csv.reader([line], delimiter=separator, skipinitialspace=True), [])
    except csv.Error:
        return []


def _find_header(head: list[str], reading: Reading) -> tuple[int, str]:
    """The index of the header among the first lines, and its separator."""
    wanted = [reading.key or "key"]
    if reading.value or not reading.key:
        wanted.append(reading.value or "value")
    tries = [
        (index, separator, [name for name in map(_folded, _cells_of(line, separator)) if name])
        for index, line in enumerate(head)
        for separator in SEPARATORS
    ]
    fitting = [one for one in tries if all(_folded(name) in one[2] for name in wanted)]
    if fitting:
        # A title may consist of the name of the key's column.
        index, separator, names = min(
            fitting, key=lambda one: (len(one[2]) < 2, one[0], -len(one[2]))
        )
        below = next((at for at in range(index + 1, len(head)) if head[at].strip()), None)
        rivals = [one for one in fitting if one[0] == below and len(one[2]) > 1]
        if rivals and below != index + 1:  # a blank line sets a title apart
            return max(rivals, key=lambda one: len(one[2]))[:2]
        if rivals and head[index] != head[index + 1] and "escaped" not in names:
            reading.note(
                "two headers",
                f"line {index + 1} was read as the header, but line {index + 2} could be one, too; "
                "if the first is a title, remove it and import again",
            )
        return index, separator
    index, separator, _ = max(tries, key=lambda one: len(one[2]))
    if _REDIS_COMMAND.match(next((line for line in head if line.strip()), "")):
        raise DamagedError(
            "this file has commands of Redis: send them to a node with `redis-cli --pipe`, or to a "
            "Redis, and import redis://HOST:PORT"
        )
    cells = ", ".join(map(shown, _cells_of(head[index], separator)[:20]))
    raise DamagedError(
        "this file is not a dkv export, not JSON lines, and has no header with the "
        f"column{'s' * (len(wanted) > 1)} {' and '.join(map(shown, wanted))}; line {index + 1} has "
        f"{cells}; name the columns with --key and --value, or add a header"
    )


def header(head: list[str], key: str) -> list[str]:
    """The names in the header with the column `key`, or else in the likeliest header."""
    try:
        index, separator = _find_header(head, Reading(key))
        names = _cells_of(head[index], separator)
    except DamagedError:
        names = max((_cells_of(line, one) for line in head[:3] for one in SEPARATORS), key=len)
    return [name.strip() for name in names]


class _Columns:
    """Knows from the header which cells of a row make a record."""

    def __init__(self, header: list[str], reading: Reading) -> None:
        self.reading = reading
        self.names = [name.strip() for name in header]
        self.folded = [_folded(name) for name in header]
        self.named = [at for at, name in enumerate(self.names) if name]
        # pandas writes the numbers of its rows into a first column without a name.
        self.unnamed = [at for at, name in enumerate(self.names) if at and not name]
        self.key = self._index(reading.key or "key")
        self.value = None
        if reading.value or not reading.key:
            self.value = self._index(reading.value or "value")
        self.needed = 1 + (self.named[-1] if self.value is None else max(self.key, self.value))
        self.optional: dict[str, int] = {}
        if reading.is_standard:
            has_hints = reading.takes_hints or "escaped" in self.folded
            names = _OPTIONAL + _HINTS if has_hints else _OPTIONAL
            self.optional = {name: self._index(name) for name in names if name in self.folded}
            for at in self.named:
                if at not in (self.key, self.value, *self.optional.values()):
                    reading.leave_out("column", self.names[at])
        elif "ttl" in self.folded or "expires_ms" in self.folded:
            reading.note_idle_expiry("column")
        if self.value is None:
            seen = set()
            for name in filter(None, self.names):
                if name in seen:
                    raise LineError(f"has the column {shown(name)} twice")
                seen.add(name)

    def _index(self, name: str) -> int:
        if self.names.count(name) == 1:
            return self.names.index(name)
        if (count := self.folded.count(_folded(name))) != 1:
            raise LineError(f"has {count} columns with the name {shown(name)}")
        return self.folded.index(_folded(name))

    def is_header(self, cells: list[str]) -> bool:
        """Whether the row repeats the header, as in files that were joined."""
        return (
            len(cells) == len(self.names)
            and cells[-1] == self.names[-1]
            and list(map(_folded, cells)) == self.folded
        )

    def checked(self, cells: list[str]) -> list[str]:
        """The row with a cell for each column."""
        if len(cells) == len(self.named) == len(self.names):
            return cells
        if len(cells) < self.needed:
            raise LineError(f"has only {len(cells)} of the {len(self.names)} cells of the header")
        cells = cells + [""] * (len(self.names) - len(cells))
        for at in (*self.unnamed, *range(len(self.names), len(cells))):
            if cells[at]:
                raise LineError(
                    f"has {shown(cells[at])} in column {at + 1}, which has no name in the header; "
                    "a cell that contains the separator needs double quotes"
                )
        if cells[0] and not self.names[0]:
            self.reading.note("unnamed", "the first column has no name and was left out")
        return cells

    def run(self, lines: list[str], text: str, separator: str) -> list[str]:
        """All cells of these lines, if each is a row that needs no repair or note. Else none."""
        width = len(self.names)
        if self.unnamed or not (self.names[0] or "unnamed" in self.reading.notes):
            return []
        cells = _split(lines, text, separator, width)
        if " " in text:
            framed = "\n".join(["", *cells, ""])
            if any(doubt in framed for doubt in (" \n", "\n ", "\n# ")):
                return []
        is_plain = (
            all(map(str.strip, cells[self.key :: width]))
            and self.names[-1] not in cells[width - 1 :: width]
            and "```" not in text
            and not _is_rule(cells[:width])
        )
        return cells if is_plain else []

    def record(self, cells: list[str]) -> Record:
        """The record of a row."""
        cells = self.checked(cells)
        key = cells[self.key]
        if self.value is None:
            row = {self.names[at]: cells[at] for at in self.named}
            return record(key.encode(), _ENCODER.encode(row).encode())
        more = {name: cells[at] for name, at in self.optional.items()}
        if (escaped := more.get("escaped", "")) not in ("", PERCENT):
            raise LineError(f'has {shown(escaped)} in the column "escaped", instead of "{PERCENT}"')
        decoded = unquote_to_bytes if escaped else str.encode
        end = end_of(more.get("ttl"), more.get("expires_ms"), self.reading)
        name = more.get("type", "")
        has_more = "escaped" in more and name.endswith("+") and name[:-1] in NAMES[1:]
        value, kind = self._typed(decoded(cells[self.value]), name[:-1] if has_more else name)
        database = database_of(self._database(more, "database"), self._database(more, "db"))
        found = record(decoded(key), value, NEW, end, kind, database)
        return found._replace(has_more=True) if has_more else found

    def _typed(self, cell: bytes, name: str) -> tuple[bytes, int]:
        """The value of a row, and its type."""
        kind = type_named(name) if name else 0
        if kind == 0:
            return cell, 0
        if "escaped" in self.optional:
            kind = type_of(name)
            return collection_in(cell, kind), kind
        if kind is None:
            self.reading.leave_out("column", "type")
            return cell, 0
        try:
            return collection_in(cell, kind), kind
        except LineError as error:
            raise type_error(error) from None

    def _database(self, more: dict[str, str], name: str) -> str:
        cell = more.get(name, "")
        if "escaped" in more or is_database(cell):
            return cell
        self.reading.leave_out("column", name)
        return ""


# ---- the rows ----


def _note_doubts(number: int, lines: list[str], separator: str, reading: Reading) -> None:
    """Names rows that are valid, but were probably meant otherwise."""
    if lines[0].startswith("# "):
        reading.note("comment", f"line {number:,} looks like a comment, but was read as a row")
    if len(lines) > 1 and separator == "\t":
        reading.note(
            "long cell",
            f"lines {number:,} to {number + len(lines) - 1:,} were read as one row, because a cell "
            'begins with "',
        )


def _split(lines: list[str], text: str, separator: str, width: int) -> list[str]:
    """The cells of the `lines` that make up `text`, or none unless each line has `width`."""
    if '"' in text:
        try:
            rows = list(csv.reader(lines, delimiter=separator, strict=True))
        except csv.Error:
            return []
        is_even = len(rows) == len(lines) and set(map(len, rows)) == {width}
        return list(itertools.chain.from_iterable(rows)) if is_even else []
    if set(map(str.count, lines, itertools.repeat(separator))) != {width - 1}:
        return []
    if "\r" in text:
        text = text.replace("\r\n", "\n").replace("\r", "\n")
    return text.removesuffix("\n").replace("\n", separator).split(separator)


def _rows(
    lines: Iterator[str],
    number: int,
    separator: str,
    reading: Reading,
    is_export: bool,
    run: Callable[[list[str], str], list[str]] | None,
) -> Iterator[tuple[int, int, list[str]]]:
    """Yields the rows that are not blank: the number of the first line, a count, and the cells.

    The count is 1, except where `run` has split several lines at once, which is much faster.
    """
    taken: list[str] = []
    declined: deque[str] = deque()
    at_once = 2
    size = 0

    def take() -> Iterator[str]:
        nonlocal size
        while line := declined.popleft() if declined else next(lines, ""):
            size += len(line)
            if size > LINE_MAX:
                raise csv.Error(f"it has more than {LINE_MAX:,} characters")
            taken.append(line)
            yield line

    trims, spaced = not reading.keep_spaces, f"{separator} "
    try:
        for cells in csv.reader(take(), delimiter=separator, skipinitialspace=trims, strict=True):
            text = "".join(taken)
            is_fence = len(cells) == 1 and text.strip() == "```"
            if len(taken) == 1 and " " not in text and text[0].isalnum():  # needs no more checks
                yield number, 1, cells
            elif "".join(cells).strip() and not is_fence:
                kept = [cell.strip(" ") for cell in cells] if trims else cells
                if trims and (
                    kept != cells
                    or text.startswith(" ")
                    or text.count(spaced) > "\n".join(cells).count(spaced)
                ):
                    reading.note(
                        "spaces",
                        f"spaces around cells were removed, first in line {number:,}; "
                        "--keep-spaces keeps them",
                    )
                if not is_export:
                    _note_doubts(number, taken, separator, reading)
                yield number, 1, kept
            number, size = number + len(taken), 0
            taken.clear()
            while run and not declined and (some := list(itertools.islice(lines, at_once))):
                text = "".join(some)
                at_once = min(_RUN_LINES, 2 + len(some) * _RUN_CHARACTERS // len(text))
                if len(some) > 1 and (cells := run(some, text)):
                    yield number, len(some), cells
                    number += len(some)
                else:
                    declined.extend(some)
    except csv.Error as error:
        raise DamagedError(
            f"line {number:,} begins a row that cannot be read ({error}): a cell that begins with "
            '" must end with one, and each " inside it must be doubled'
        ) from None


def _is_rule(cells: list[str]) -> bool:
    """Whether the row is the second line of a table in Markdown."""
    return all(_RULE.fullmatch(cell.strip()) for cell in cells if cell)


def read(head: list[str], rest: Iterable[str], reading: Reading) -> Iterator[Record]:
    """The records of a table whose header is among the lines in `head`."""
    return joined(one for _, _, one in _read_rows(head, rest, reading, _Columns.record))


def cells(
    head: list[str], rest: Iterable[str], reading: Reading
) -> Iterator[tuple[int, int, list[str]]]:
    """Like `read`, but yields runs of rows: the first line's number, a count, and all the cells."""
    return _read_rows(head, rest, reading, _Columns.checked, convert_run=list)


def _read_rows(
    head: list[str],
    rest: Iterable[str],
    reading: Reading,
    convert: Callable[[_Columns, list[str]], Item],
    convert_run: Callable[[list[str]], Item] | None = None,
) -> Iterator[tuple[int, int, Item]]:
    def run(lines: list[str], text: str) -> list[str]:
        return columns.run(lines, text, separator)

    csv.field_size_limit(LINE_MAX)
    above, separator = _find_header(head, reading)
    if any(line.strip() for line in head[:above]):
        reading.note("title", f"the header is line {above + 1}; the lines above it were left out")
    is_export = "escaped" in map(_folded, _cells_of(head[above], separator))
    lines = itertools.chain(head[above:], rest)
    rows = _rows(lines, above + 1, separator, reading, is_export, run if convert_run else None)
    number, _, cells = next(rows, (above + 1, 1, []))
    try:
        columns = _Columns(cells, reading)
        for number, count, cells in rows:
            if convert_run and count > 1:
                yield number, count, convert_run(cells)
                number, cells = number + count - 1, cells[-len(columns.names) :]
            elif columns.is_header(cells):
                reading.note("header", f"line {number:,} repeats the header and was left out")
            elif separator == "|" and number == above + 2 and _is_rule(cells):
                reading.note("rule", f"line {number:,} underlines the header and was left out")
            else:
                yield number, 1, convert(columns, cells)
    except LineError as error:
        raise DamagedError(f"line {number:,} {error}") from None
    labels = (next(filter(None, cells), ""), *cells[columns.key : columns.key + 1])
    if number > above + 1 and not is_export and any(map(_TOTALS.fullmatch, labels)):
        reading.note("totals", f"line {number:,} looks like a row of totals, but was imported")
