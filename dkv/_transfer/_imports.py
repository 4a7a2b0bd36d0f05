"""Finds out from its content what a file is, and reads its records in bounded memory."""

import codecs
import contextlib
import gzip
import io
import itertools
import re
import zlib
from collections.abc import Iterator
from typing import Any, BinaryIO, cast

from dkv._transfer import _exports, _json_lines, _tables
from dkv._transfer._exports import DamagedError, Record
from dkv._transfer._rows import LINE_MAX, Reading

HEAD_LINES = 100
HEAD_CHARACTERS = 1 << 20
"""The header of a table, or the first line of JSON, must begin within both limits."""

HEADER_MAX = 8 << 20
"""Characters in the first line of a table. So a file that is no text is refused quickly."""

RDB = re.compile(rb"REDIS\d{4}|VALKEY\d{3}")
_AOF_BASE = re.compile(rb"(?s)(REDIS|VALKEY)\d.*\xfa.aof-(base|preamble)\xc0\x01")
"""An append-only file may begin with an RDB file, which lacks all later writes."""

_BLOCK_CHARACTERS = 2048
_START_BYTES = 512
_GZIP = b"\x1f\x8b"
_UNPACK = "unpack it into `dkv import -`"
_START_REDIS = "start a Redis with it, and import redis://HOST:PORT"
_FOREIGN = {
    rb"PK\x03\x04": "a ZIP archive or a spreadsheet: unpack it, or save it as CSV",
    rb"\xd0\xcf\x11\xe0": "a spreadsheet: save it as CSV",
    rb"PAR1\x15": "a Parquet file: save it as CSV",
    rb"SQLite format 3\x00": "an SQLite database: export a table as CSV",
    _AOF_BASE.pattern: f"part of an AOF of Redis: {_START_REDIS}",
    RDB.pattern: "a dump of Redis: load it with the command `dkv import`",
    rb"(?s).{257}ustar(\x0000|  \x00)": "a tar archive: unpack it",
    rb"\x28\xb5\x2f\xfd": f"compressed with zstd: {_UNPACK}",
    rb"\xfd7zXZ": f"compressed with xz: {_UNPACK}",
    rb"BZh\d1AY": f"compressed with bzip2: {_UNPACK}",
    _GZIP: f"compressed twice: {_UNPACK}",
}
_BYTE_ORDER_MARKS = {
    codecs.BOM_UTF8: "utf-8-sig",
    codecs.BOM_UTF32_LE: "utf-32",  # begins like that of UTF-16
    codecs.BOM_UTF32_BE: "utf-32",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
}
_ARRAY = re.compile(r'\s*\[\s*([\[\]{"]|\Z)')
_HASH_TAG = re.compile(r"\{[\w.:-]+\}")
_AOF = re.compile(r"(#[^\n]*\n)*\s*(\*\d+\s+\$\d+\s|file \S.* seq \d+ type [bhi]\b)")
"""The first command of an append-only file, or the first line of their manifest."""

# Decoders work ahead of the line that is read. So they mark bad bytes, with a character that no
# valid text has.
_MARK = "\udcff"
codecs.register_error("dkv.mark", lambda error: (_MARK, cast(UnicodeDecodeError, error).end))


class _Again(io.RawIOBase):
    """Reads `start`, and then the rest of a file. Closing it leaves the file open."""

    def __init__(self, start: bytes, file: BinaryIO | gzip.GzipFile) -> None:
        self._start = io.BytesIO(start)
        self._file = cast(io.BufferedIOBase, file)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        return self._start.readinto(buffer) or self._file.readinto(buffer)


def _peeked(file: BinaryIO | gzip.GzipFile) -> tuple[bytes, BinaryIO]:
    """The first bytes, and a file that still has them. Works with pipes, too."""
    start = file.read(_START_BYTES)
    return start, io.BufferedReader(_Again(start, file))


@contextlib.contextmanager
def unpacked(file: BinaryIO) -> Iterator[tuple[bytes, BinaryIO]]:
    """Like `_peeked`, for the content of a file that gzip may have compressed."""
    try:
        start, file = _peeked(file)
        if start.startswith(_GZIP):
            start, file = _peeked(gzip.GzipFile(fileobj=file, mode="rb"))
        yield start, file
    except EOFError:
        raise DamagedError("the compressed file ends too early") from None
    except (gzip.BadGzipFile, zlib.error) as error:
        raise DamagedError(f"the compressed file is damaged: {error}") from None


def start_of_rdb(file: BinaryIO) -> tuple[bytes | None, BinaryIO]:
    """The first bytes of the content if it is an RDB file, and a file that still has all bytes."""
    start = file.read(_START_BYTES)
    if start.startswith(_GZIP):
        start += file.read(8 * _START_BYTES)  # its header and its code tables come first
    if file.seekable():
        file.seek(-len(start), io.SEEK_CUR)
    else:
        file = io.BufferedReader(_Again(start, file))
    if start.startswith(_GZIP):
        with contextlib.suppress(zlib.error):  # `read` reports it
            start = zlib.decompressobj(wbits=31).decompress(start, _START_BYTES)
    return start if RDB.match(start) and not _AOF_BASE.match(start) else None, file


def _encoding_of(start: bytes, given: str | None) -> str:
    for mark, encoding in _BYTE_ORDER_MARKS.items():
        if start.startswith(mark):
            return encoding
    if not given and re.match(rb"([^\0]\0){2}|(\0[^\0]){2}", start):
        return "utf-16-le" if start[0] else "utf-16-be"
    return given or "utf-8"


def _lines(file: BinaryIO, encoding: str) -> Iterator[str]:
    """The lines with their ends, which may be LF, CRLF or CR."""
    text = io.TextIOWrapper(file, encoding, "dkv.mark", newline="")
    return itertools.chain.from_iterable(_checked(_blocks(text), encoding))


def _blocks(text: io.TextIOWrapper) -> Iterator[list[str]]:
    """Several lines at a time, for speed. Only the last of each block can be long."""
    first = text.readline(HEADER_MAX + 1)
    if len(first) > HEADER_MAX and not first.lstrip().startswith("{"):
        raise DamagedError(f"line 1 is no JSON, and has more than {HEADER_MAX:,} characters")
    if len(first) > HEADER_MAX and not first.endswith(("\n", "\r")):
        first += text.readline(LINE_MAX + 1 - len(first))
    if first:
        yield [first]
    while block := text.read(_BLOCK_CHARACTERS):
        lines = io.StringIO(block, newline="").readlines()
        if not block.endswith("\n") and (rest := text.readline(LINE_MAX + 1)):
            if rest == "\n" or not block.endswith("\r"):
                rest = lines.pop() + rest
            lines.append(rest)
        yield lines


def _checked(blocks: Iterator[list[str]], encoding: str) -> Iterator[list[str]]:
    """Raises `DamagedError` for a bad line, after the lines before it."""
    count = 0
    for lines in blocks:
        if len(lines[-1]) > LINE_MAX or _MARK in lines[-1] or _MARK in "".join(lines[:-1]):
            at = next(at for at, one in enumerate(lines) if len(one) > LINE_MAX or _MARK in one)
            yield lines[:at]
            number = count + at + 1
            if len(lines[at]) > LINE_MAX:
                raise DamagedError(
                    f"line {number:,} has more than {LINE_MAX:,} characters, which is the limit; "
                    "each key needs a line of its own"
                )
            raise DamagedError(
                f"line {number:,} is damaged, or not {encoding.removesuffix('-sig').upper()}; name "
                "the encoding of the file, such as --encoding cp1252 for Excel in Western Europe"
            )
        yield lines
        count += len(lines)


def _read_text(lines: Iterator[str], reading: Reading) -> Iterator[Record]:
    head: list[str] = []
    size = 0
    for line in itertools.islice(lines, HEAD_LINES):
        head.append(line)
        size += len(line)
        if size > HEAD_CHARACTERS:
            break
    if not any(line.strip() for line in head) and len(head) < HEAD_LINES:
        raise DamagedError("the file is empty")
    first = next(itertools.filterfalse(_json_lines.NO_DATA.match, head), "")
    if _ARRAY.match(first):
        raise DamagedError(
            "this file is a JSON array, but each line must be one object; "
            "convert it: jq -c '.[]' FILE | dkv import -"
        )
    if first.lstrip().startswith("{") and not _HASH_TAG.match(first):
        return _json_lines.read(itertools.chain(head, lines), reading)
    return _tables.read(head, lines, reading)


def read(file: BinaryIO, reading: Reading) -> Iterator[Record]:
    """The records of an export, of JSON lines or of a table, which gzip may have compressed.

    Raises `DamagedError` where the file is damaged, ends too early or cannot be understood, after
    the records before.
    """
    try:
        with unpacked(file) as (start, content):
            for magic, advice in _FOREIGN.items():
                if re.match(magic, start):
                    raise DamagedError(f"this file is {advice}")
            if not _exports.ANY_MAGIC.match(start):
                encoding = _encoding_of(start, reading.encoding)
                if _AOF.match(start.decode(encoding, "dkv.mark")):  # its values need not be text
                    raise DamagedError(f"this file belongs to an AOF of Redis: {_START_REDIS}")
                yield from _read_text(_lines(content, encoding), reading)
            elif reading.is_standard:
                yield from _exports.read_compact(content, reading.ending)
            else:
                raise DamagedError("this file is a dkv export: import it without --key and --value")
    except UnicodeError as error:  # some decoders do not call the handler for errors
        raise DamagedError(f"the file does not have this encoding: {error}") from None
