"""Files with all keys and values of a cluster, as `dkv export` writes and `dkv import` reads them.

The compact form begins with the line "dkv export 2". Blocks follow: the length of the compressed
data and its CRC-32, 4 bytes each, and the data. Inside are records: the lengths of key and value (2
and 4 bytes), the two parts of the version and the end (8 bytes each), the key and the value. An
empty block ends the file. All numbers are little-endian. In files that begin with "dkv export 1",
records have no end.

The readable form has one JSON object per line: {"key": ..., "value": ..., "version": [..., ...]}.
Keys that expire have "expires_ms", too. Bytes that are not UTF-8 are in "key_base64" and
"value_base64". The last line has the number of records and the CRC-32 of all lines before it:
{"records": 2, "crc32": 305419896}.

The readers refuse all that they do not know, because it may change what a record means. So a later
compact form needs a higher number, and a later readable form a new field.
"""

import base64
import json
import re
import struct
import zlib
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from typing import Any, BinaryIO, NamedTuple, TypeAlias

from dkv._version import __version__
from dkv.errors import InvalidArgumentError
from dkv.version import Version

FORMAT = 2
MAGIC = b"dkv export %d\n" % FORMAT
FORMER_MAGIC = b"dkv export 1\n"
BLOCK_BYTES = 1 << 20
BLOCK_MAX = 64 << 20

_HEAD = struct.Struct("<II")
_RECORD = struct.Struct("<HIQQQ")
_FORMER_RECORD = struct.Struct("<HIQQ")
_ANY_MAGIC = re.compile(rb"dkv export (\d+)\b")
_MAGIC_BYTES_MAX = 32

_UNKNOWN_BLOCK = (
    "a block of the file has the right checksum, but holds something other than records"
)

_RECORD_FIELDS = frozenset(("key", "key_base64", "value", "value_base64", "version", "expires_ms"))
_LAST_FIELDS = frozenset(("records", "crc32"))


class Record(NamedTuple):
    """A key with its value and version."""

    key: bytes
    value: bytes
    version: Version
    expires_ms: int = 0
    """When the key expires, in milliseconds since 1970; 0: never."""


Write: TypeAlias = Callable[[bytes], object]


class DamagedError(InvalidArgumentError):
    """The file is damaged or incomplete, or no export that this version of dkv knows."""


# ---- the compact form ----


def _block(parts: list[bytes]) -> bytes:
    data = zlib.compress(b"".join(parts), 1)
    return _HEAD.pack(len(data), zlib.crc32(data)) + data


def write_compact(records: Iterable[Record], write: Write) -> int:
    """Writes the records and returns their number."""
    write(MAGIC)
    count = size = 0
    parts: list[bytes] = []
    for key, value, version, expires_ms in records:
        parts += (_RECORD.pack(len(key), len(value), *version, expires_ms), key, value)
        size += len(key) + len(value)
        count += 1
        if size >= BLOCK_BYTES:
            write(_block(parts))
            parts, size = [], 0
    if parts:
        write(_block(parts))
    write(_HEAD.pack(0, 0))
    return count


def _read_block(file: BinaryIO) -> bytes:
    head = file.read(_HEAD.size)
    length, checksum = _HEAD.unpack(head) if len(head) == _HEAD.size else (-1, 0)
    if not 0 <= length <= BLOCK_MAX:
        raise DamagedError("the file is damaged" if length > 0 else "the file ends too early")
    data = file.read(length)
    if len(data) < length:
        raise DamagedError("the file ends too early")
    if zlib.crc32(data) != checksum:
        raise DamagedError("the file is damaged: a checksum is wrong")
    if not data:
        return b""
    stream = zlib.decompressobj()
    try:
        block = stream.decompress(data)
    except zlib.error:
        block = b""
    if not block or not stream.eof or stream.unused_data:
        raise DamagedError(_UNKNOWN_BLOCK)
    return block


def _read_compact(file: BinaryIO, form: struct.Struct) -> Iterator[Record]:
    while block := _read_block(file):
        at = 0
        while at < len(block):
            key_at = at + form.size
            if key_at > len(block):
                raise DamagedError(_UNKNOWN_BLOCK)
            key_len, value_len, hlc, origin, *end = form.unpack_from(block, at)
            value_at = key_at + key_len
            at = value_at + value_len
            if at > len(block):
                raise DamagedError(_UNKNOWN_BLOCK)
            yield Record(block[key_at:value_at], block[value_at:at], Version(hlc, origin), *end)
    if file.read(1):
        raise DamagedError("the file continues after its end: it is damaged")


# ---- the readable form ----


def _text_fields(name: str, data: bytes) -> dict[str, str]:
    try:
        return {name: data.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": base64.b64encode(data).decode()}


def write_readable(records: Iterable[Record], write: Write) -> int:
    """Writes the records as lines of JSON and returns their number."""
    count = checksum = 0
    for key, value, version, expires_ms in records:
        fields: dict[str, Any] = _text_fields("key", key) | _text_fields("value", value)
        fields["version"] = version
        if expires_ms:
            fields["expires_ms"] = expires_ms
        line = json.dumps(fields, ensure_ascii=False).encode() + b"\n"
        checksum = zlib.crc32(line, checksum)
        count += 1
        write(line)
    write(json.dumps({"records": count, "crc32": checksum}).encode() + b"\n")
    return count


class _LineError(Exception):
    """Reading a line would lose a part of it. The text continues "line 7 ..."."""


def _without_repetition(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    fields = dict(pairs)
    if len(fields) < len(pairs):
        ((name, _),) = Counter(name for name, _ in pairs).most_common(1)
        raise _LineError(f"has the field {json.dumps(name)} twice")
    return fields


_DECODER = json.JSONDecoder(object_pairs_hook=_without_repetition)


def _fields_of(line: bytes) -> dict[str, Any]:
    fields = _DECODER.decode(line.decode())
    if not isinstance(fields, dict):
        raise TypeError
    if unknown := fields.keys() - (_LAST_FIELDS if "records" in fields else _RECORD_FIELDS):
        raise _LineError(
            f"has the field {json.dumps(min(unknown))}, which dkv {__version__} does not know and "
            "would lose; if a later version of dkv wrote the file, import it with that version"
        )
    return fields


def _bytes_of(fields: dict[str, Any], name: str) -> bytes:
    encoded = f"{name}_base64"
    if name not in fields:
        return base64.b64decode(fields[encoded], validate=True)
    if encoded in fields:
        raise _LineError(f'has both "{name}" and "{encoded}"')
    if type(fields[name]) not in (str, int):  # others do not keep their spelling
        raise _LineError(f'has a "{name}" that is no string')
    return str(fields[name]).encode()


def _read_readable(first: bytes, file: BinaryIO) -> Iterator[Record]:
    count = checksum = 0
    line = first
    while line:
        try:
            fields = _fields_of(line)
            if "records" in fields:
                expected = int(fields["records"])
                break
            version = Version(*map(int, fields["version"]))
            end = int(fields.get("expires_ms", 0))
            yield Record(_bytes_of(fields, "key"), _bytes_of(fields, "value"), version, end)
        except _LineError as error:
            raise DamagedError(f"line {count + 1:,} {error}") from None
        except (ValueError, TypeError, KeyError, OverflowError, RecursionError):
            raise DamagedError(f"line {count + 1:,} is damaged, or no line of an export") from None
        count += 1
        checksum = zlib.crc32(line, checksum)
        line = file.readline()
    else:
        raise DamagedError("the file ends too early: its last line is missing")
    if expected != count:
        raise DamagedError(f"the file has {count:,} records instead of {expected:,}")
    if file.read(1):
        raise DamagedError("the file continues after its last line")
    if fields.get("crc32", checksum) != checksum:
        raise DamagedError(
            "the file was changed or is damaged: its checksum is wrong; if you have edited it, "
            'remove "crc32" from its last line'
        )


# ---- both ----


def read(file: BinaryIO) -> Iterator[Record]:
    """The records of a file in either form.

    Raises `DamagedError` where the file is damaged, ends too early or has something unknown, after
    the records before.
    """
    first = file.readline(_MAGIC_BYTES_MAX)
    if first in (MAGIC, FORMER_MAGIC):
        yield from _read_compact(file, _RECORD if first == MAGIC else _FORMER_RECORD)
    elif first.startswith(b"{"):
        line = first if first.endswith(b"\n") else first + file.readline()
        yield from _read_readable(line, file)
    elif (later := _ANY_MAGIC.match(first)) and int(later[1]) > FORMAT:
        raise DamagedError(
            f"this export has format {int(later[1])}, but dkv {__version__} reads only formats up "
            f"to {FORMAT}; import it with the later version of dkv that wrote it"
        )
    else:
        raise DamagedError("this file is not a dkv export")
