"""Opens a file or a backup archive, and hands it to the reader of its format."""

import io
import itertools
import re
import sys
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, BinaryIO

from dkv import backup
from dkv._analysis import delimited, formats, json_logs, parquet, redis_cli, stored
from dkv._analysis.columns import Choice, Wanted, by_number, option
from dkv._analysis.keyset import Batch
from dkv._backup.chains import no_progress
from dkv._backup.planning import Scope
from dkv._backup.times import At
from dkv._transfer import _exports, _imports, _json_lines
from dkv._transfer._exports import Record
from dkv._transfer._rows import Reading, now_ms
from dkv._views.report import counted
from dkv.errors import InvalidArgumentError

_NOT_UTF_8 = re.compile("[\udc80-\udcff]")


@dataclass
class FileReader:
    """The arguments of `Ring.analyze` that concern files. None leaves it to the content."""

    wanted: Wanted
    notes: list[str]
    format: str | None
    header: bool | None
    encoding: str | None

    def __post_init__(self) -> None:
        if self.format not in (None, *formats.FORMATS):
            known = ", ".join(formats.FORMATS)
            raise InvalidArgumentError(f"there is no format {self.format!r}: choose among {known}")
        if self.header is not None and not isinstance(self.header, bool):
            raise TypeError(f"header must be True or False, not {self.header!r}")
        try:
            "".encode(self.encoding or "utf-8")
        except LookupError:
            raise InvalidArgumentError(f"there is no text encoding {self.encoding!r}") from None

    def read(self, path: str) -> Iterator[Batch]:
        """ "-" is the standard input."""
        is_directory = bool(path) and Path(path).is_dir()
        if path == "-":
            yield from self._from_file(sys.stdin.buffer)
        elif is_directory and (self.format == "parquet" or parquet.has_parts(Path(path))):
            yield from parquet.read(Path(path), self.wanted, self.notes)
        elif is_directory or path.startswith("s3://"):
            if self.format:
                raise InvalidArgumentError(f"{path!r} is no local file, so it has no format")
            with backup._load(
                path, At.of("latest"), None, no_progress, Scope(None, None, b"")
            ) as found:
                yield from stored.from_contents(found, self.wanted, self.notes)
        elif path and Path(path).exists():
            with Path(path).open("rb") as file:
                if file.seekable() and self._is_parquet(file.peek()):
                    yield from parquet.read(file, self.wanted, self.notes)
                else:
                    yield from self._from_file(file)
        else:
            raise InvalidArgumentError(
                f"there is no file {path!r}; if that is a key, put it in a list"
            )

    def _is_parquet(self, start: bytes) -> bool:
        return self.format in (None, "parquet") and start.startswith(parquet.MAGIC)

    def _from_file(self, file: BinaryIO) -> Iterator[Batch]:
        reading = Reading(encoding=self.encoding)
        try:
            with _imports.unpacked(file) as (start, content):
                found = self._from_content(start, content, reading)
                first = list(itertools.islice(found, 1))
                found = itertools.chain(first, found)
                if first and isinstance(first[0], Record):
                    found = stored.from_records(found, now_ms(), self.wanted, self.notes)
                yield from found
        except UnicodeError as error:
            raise InvalidArgumentError(f"the file does not have this encoding: {error}") from None
        reading.notes.pop("idle expiry", None)
        for note in reading.notes.values():
            fact = note.partition("; --")[0]
            fact = fact.replace("imported", "counted").replace("import ", "try ")
            self.notes.append(f"{fact[0].upper()}{fact[1:]}.")

    def _from_content(self, start: bytes, content: BinaryIO, reading: Reading) -> Iterator[Any]:
        """Batches, or records for a file that is meant for `dkv import`."""
        if self.format == "parquet" or self._is_parquet(start):  # from a pipe, or compressed
            return parquet.read(io.BytesIO(content.read()), self.wanted, self.notes)
        encoding = _imports._encoding_of(start, self.encoding)
        head, content = _head(content, encoding)
        is_empty = not any(map(str.strip, head))
        if is_empty or (self.format != "lines" and _is_no_text(start, encoding)):
            return _imports.read(content, reading)  # an export, or an error that says what it is
        kind = self.format or formats.detect(head, self.wanted, self.header)
        if kind in ("lines", "redis-keys", "monitor"):
            return self._from_list(kind, head, content, encoding)
        lines = _imports._lines(content, encoding)
        return self._from_table(kind, list(itertools.islice(lines, len(head))), lines, reading)

    def _from_list(
        self, kind: str, head: list[str], content: BinaryIO, encoding: str
    ) -> Iterator[Batch]:
        """Unlike a table, a list may have any bytes, and carriage returns within its lines."""
        errors = "surrogateescape" if encoding.startswith("utf-8") else "strict"
        has_line_feeds = any(line.endswith("\n") for line in head[:-1] or head)
        text = io.TextIOWrapper(content, encoding, errors, "\n" if has_line_feeds else "")
        if kind == "monitor":
            return redis_cli.from_monitor(text, self.wanted, self.notes)
        if kind == "redis-keys":
            return self._from_keys(redis_cli.keys(text, self.notes))
        if not self.format and self.header is None:
            self.notes += formats.list_notes(head)
        is_key = bool if self.format else str.strip
        numbered = enumerate((line.rstrip("\r\n") for line in text), 1)
        keys = (one for one in numbered if is_key(one[1]))
        return self._from_keys(itertools.islice(keys, bool(self.header), None), is_raw=True)

    def _from_table(
        self, kind: str, head: list[str], rest: Iterator[str], reading: Reading
    ) -> Iterator[Any]:
        wanted, notes = self.wanted, self.notes
        if kind == "jsonl" and json_logs.is_for_import(head, wanted):
            return _json_lines.read(itertools.chain(head, rest), reading)
        if kind == "jsonl":
            return json_logs.read(head, rest, wanted, notes)
        if kind != "spaces" and self.header is not False and formats.names_key(head, wanted):
            return delimited.with_named_key(head, rest, reading, wanted, notes)
        shape = formats.shape_of(head, formats.SEPARATORS[kind])
        return delimited.with_shape(head, rest, shape, self.header, reading, wanted, notes)

    def _from_keys(self, keys: Iterable[tuple[int, str]], is_raw: bool = False) -> Iterator[Batch]:
        """`keys` has each key after the number of its line."""
        choice = Choice(["key"], by_number(self.wanted, ["key"]), self.notes)
        binary = 0
        for some in stored.in_batches(keys):
            cells: list[Any] = [key for _, key in some]
            if not (text := "".join(cells)).isascii() and _NOT_UTF_8.search(text):
                cells = list(map(_text_or_bytes, cells))
                binary += sum(isinstance(key, bytes) for key in cells)
            yield choice.batch(lambda _: cells, lambda row: f"line {some[row][0]:,}")  # noqa: B023
        if binary and is_raw:
            self.notes.append(
                f"{counted(binary, 'line is', 'lines are')} not UTF-8. For text, name the file's "
                f"{option('encoding', 'cp1252')}. For binary keys, use `redis-cli --no-raw`, "
                "because its raw output can split or cut them."
            )


def _head(content: BinaryIO, encoding: str) -> tuple[list[str], BinaryIO]:
    """The first lines, and a file that still has them. The last may be cut off."""
    sample = content.read(_imports.HEAD_CHARACTERS)
    text = io.TextIOWrapper(io.BytesIO(sample), encoding, "replace", newline="")
    head = list(itertools.islice(text, _imports.HEAD_LINES))
    return head, io.BufferedReader(_imports._Again(sample, content))


def _is_no_text(start: bytes, encoding: str) -> bool:
    magics = *_imports._FOREIGN, _exports.ANY_MAGIC.pattern
    is_binary = any(re.match(magic, start) for magic in magics)
    return is_binary or bool(_imports._AOF.match(start.decode(encoding, "replace")))


def _text_or_bytes(key: str) -> str | bytes:
    return key.encode(errors="surrogateescape") if _NOT_UTF_8.search(key) else key
