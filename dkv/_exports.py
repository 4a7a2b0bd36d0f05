"""Files with all keys and values of a cluster, as `dkv export` writes and `dkv import` reads them.

The compact form begins with the line "dkv export 2". Blocks follow: the length of the compressed
data and its CRC-32, 4 bytes each, and the data. Inside are records: the lengths of key and value (2
and 4 bytes), the two parts of the version and the end (8 bytes each), the key and the value. An
empty block ends the file. All numbers are little-endian. In files that begin with "dkv export 1",
records have no end.

The readable form has one JSON object per line: {"key": ..., "value": ..., "version": [..., ...]}.
Keys that expire have "expires_ms", too. Bytes that are not UTF-8 are in "key_base64" and
"value_base64". The last line has the number of records and the CRC-32 of all lines before it:
{"records": 2, "crc32": 305419896}. dkv/_json_lines.py reads this form.

The readers refuse all that they do not know, because it may change what a record means. So a later
compact form needs a higher number, and a later readable form a new field.
"""

import base64
import json
import re
import struct
import zlib
from collections.abc import Callable, Iterable, Iterator
from typing import Any, BinaryIO, NamedTuple, TypeAlias

from dkv._version import __version__
from dkv.errors import InvalidArgumentError
from dkv.version import Version

FORMAT = 2
MAGIC = b"dkv export %d\n" % FORMAT
FORMER_MAGIC = b"dkv export 1\n"
ANY_MAGIC = re.compile(rb"dkv export (\d+)\b")
BLOCK_BYTES = 1 << 20
BLOCK_MAX = 64 << 20

_HEAD = struct.Struct("<II")
_RECORD = struct.Struct("<HIQQQ")
_FORMER_RECORD = struct.Struct("<HIQQ")
_MAGIC_BYTES_MAX = 32
_ENCODER = json.JSONEncoder(ensure_ascii=False)

_UNKNOWN_BLOCK = (
    "a block of the file has the right checksum, but holds something other than records"
)


class Record(NamedTuple):
    """A key with its value and version."""

    key: bytes
    value: bytes
    version: Version
    expires_ms: int = 0
    """When the key expires, in milliseconds since 1970; 0: never."""


Write: TypeAlias = Callable[[bytes], object]


class DamagedError(InvalidArgumentError):
    """The file is damaged or incomplete, or has something that dkv cannot import."""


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
        block = stream.decompress(data, BLOCK_MAX)
    except zlib.error:
        block = b""
    if not block or not stream.eof or stream.unused_data:
        raise DamagedError(_UNKNOWN_BLOCK)
    return block


def _form_of(magic: bytes) -> struct.Struct:
    if magic in (MAGIC, FORMER_MAGIC):
        return _RECORD if magic == MAGIC else _FORMER_RECORD
    if (later := ANY_MAGIC.match(magic)) and int(later[1]) > FORMAT:
        raise DamagedError(
            f"this export has format {int(later[1])}, but dkv {__version__} reads only formats up "
            f"to {FORMAT}; import it with the later version of dkv that wrote it"
        )
    raise DamagedError("the first line of this export is damaged")


def read_compact(file: BinaryIO) -> Iterator[Record]:
    """The records of a file. Raises `DamagedError` after the records before the damage."""
    form = _form_of(file.readline(_MAGIC_BYTES_MAX))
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


def text_fields(name: str, data: bytes) -> dict[str, str]:
    """The field of JSON for a key or a value."""
    try:
        return {name: data.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": base64.b64encode(data).decode()}


def readable_line(record: Record) -> bytes:
    """The line of a record."""
    fields: dict[str, Any] = text_fields("key", record.key) | text_fields("value", record.value)
    fields["version"] = record.version
    if record.expires_ms:
        fields["expires_ms"] = record.expires_ms
    return _ENCODER.encode(fields).encode() + b"\n"


def write_readable(records: Iterable[Record], write: Write) -> int:
    """Writes the records as lines of JSON and returns their number."""
    count = checksum = 0
    for line in map(readable_line, records):
        checksum = zlib.crc32(line, checksum)
        count += 1
        write(line)
    write(json.dumps({"records": count, "crc32": checksum}).encode() + b"\n")
    return count
