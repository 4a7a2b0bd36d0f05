"""Reads files with the reader of `dkv import`, and backup archives."""

import itertools
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, BinaryIO

from dkv import backup
from dkv._analysis import stored
from dkv._analysis.columns import Choice, Wanted
from dkv._analysis.keyset import Batch
from dkv._backup.chains import no_progress
from dkv._backup.planning import Scope
from dkv._backup.times import At
from dkv._transfer import _imports, _tables
from dkv._transfer._exports import Record
from dkv._transfer._rows import Reading, now_ms, shown
from dkv.errors import InvalidArgumentError

_BATCH_CHARACTERS = 1 << 20


def from_path(path: str, wanted: Wanted, encoding: str | None, notes: list[str]) -> Iterator[Batch]:
    """ "-" is the standard input."""
    if path == "-":
        yield from _from_file(sys.stdin.buffer, wanted, encoding, notes)
    elif path.startswith("s3://") or (path and Path(path).is_dir()):
        with backup._load(
            path, At.of("latest"), None, no_progress, Scope(None, None, b"")
        ) as found:
            yield from stored.from_contents(found, wanted, notes)
    elif path and Path(path).exists():
        with Path(path).open("rb") as file:
            yield from _from_file(file, wanted, encoding, notes)
    else:
        raise InvalidArgumentError(f"there is no file {path!r}; if that is a key, put it in a list")


def _from_file(
    file: BinaryIO, wanted: Wanted, encoding: str | None, notes: list[str]
) -> Iterator[Batch]:
    def read_table(head: list[str], rest: Iterable[str], reading: Reading) -> Iterator[Any]:
        return _from_table(head, rest, reading, wanted, notes)

    try:
        "".encode(encoding or "utf-8")
    except LookupError:
        raise InvalidArgumentError(f"there is no text encoding {encoding!r}") from None
    reading = Reading(encoding=encoding)
    found: Iterator[Any] = _imports.read(file, reading, read_table)
    first = list(itertools.islice(found, 1))
    found = itertools.chain(first, found)
    if first and isinstance(first[0], Record):
        found = stored.from_records(found, now_ms(), wanted, notes)
    yield from found
    reading.notes.pop("idle expiry", None)
    for note in reading.notes.values():
        fact = note.partition("; --")[0].replace("imported", "counted").replace("import ", "try ")
        notes.append(f"{fact[0].upper()}{fact[1:]}.")


def _from_table(
    head: list[str], rest: Iterable[str], reading: Reading, wanted: Wanted, notes: list[str]
) -> Iterator[Batch] | Iterator[Record]:
    """Records for a table that is meant for `dkv import`, and batches for any other."""
    key = str(wanted.get("key", "key"))
    names = _tables.header(head, key)
    if _is_for_import(set(map(_tables._folded, names)), wanted):
        return _tables.read(head, rest, reading)
    if len(names) <= 1 and "key" not in wanted and list(map(_tables._folded, names)) != [key]:
        notes.append(
            f"Each line counts as a key. If {shown(head[0].strip())} is a header, name it as the "
            "key column."
        )
        lines = enumerate(itertools.chain(head, rest), 1)
        rows = ((number, 1, [line.rstrip("\r\n")]) for number, line in lines if line.strip())
        return _batches(rows, Choice([key], wanted, notes))
    reading.key = key
    return _batches(_tables.cells(head, rest, reading), Choice(names, wanted, notes))


def _is_for_import(names: set[str], wanted: Wanted) -> bool:
    """Whether the table has columns that only an import understands, and none of ours."""
    ours = names & {"size", "reads", "writes"} or names.intersection(
        _tables._folded(str(one)) for one in wanted.values()
    ) - {"key", "value"}
    theirs = names & {"escaped", "type", "db", "ttl", "expires_ms"}
    return {"key", "value"} <= names and bool(theirs) and not ours


def _batches(rows: Iterator[tuple[int, int, list[str]]], choice: Choice) -> Iterator[Batch]:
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
