"""Files with all keys and values of a cluster, as `dkv export` writes and `dkv import` reads them.

The compact form begins with the line "dkv export 2". Blocks follow: the length of the compressed
data and its CRC-32, 4 bytes each, and the data. Inside are records: the lengths of key and value (2
and 4 bytes), the two parts of the version and the end (8 bytes each), the key and the value. An
empty block ends the file. All numbers are little-endian. In files that begin with "dkv export 1",
records have no end.

Format 3 adds the type and the database behind the end, a byte each. The value of a collection is
that of dkv/_encoding.py. An export uses format 2 as long as it can, so that earlier releases read
it. The line "dkv export 3" stands before the first block that needs more: at the beginning of the
file, or between two blocks. Earlier releases stop there.

The readable form has one JSON object per line: {"key": ..., "value": ..., "version": [..., ...]}.
Keys that expire have "expires_ms", too, and those outside database 0 have "database". A collection
has "type" and "items" instead of "value". Bytes that are not UTF-8 are in "key_base64",
"value_base64" and "items_base64". Earlier releases would ignore "database", so the line
{"format": 3} stops them before the first record that needs format 3. The last line has the number
of records and the CRC-32 of their lines: {"records": 2, "crc32": 305419896}. _json_lines.py
reads this form.

The readers refuse all that they do not know, because it may change what a record means. So a later
compact form needs a higher number, and a later readable form a new field.
"""

import base64
import json
import math
import re
import struct
import zlib
from collections.abc import Callable, Iterable, Iterator
from typing import Any, BinaryIO, NamedTuple, TypeAlias

from dkv import _encoding
from dkv._addresses import DATABASES
from dkv._version import __version__
from dkv.errors import InvalidArgumentError
from dkv.version import Version

FORMAT = 3
MAGIC = b"dkv export 2\n"
TYPED_MAGIC = b"dkv export 3\n"
TYPED_LINE = b'{"format": 3}\n'
ANY_MAGIC = re.compile(rb"dkv export (\d+)\b")
BLOCK_BYTES = 1 << 20
BLOCK_MAX = 64 << 20

_HEAD = struct.Struct("<II")
_RECORD = struct.Struct("<HIQQQ")
_TYPED_RECORD = struct.Struct("<HIQQQBB")
_FORMS = {b"dkv export 1\n": struct.Struct("<HIQQ"), MAGIC: _RECORD, TYPED_MAGIC: _TYPED_RECORD}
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

    type: int = _encoding.Type.STRING
    database: int = 0

    @property
    def needs_format_3(self) -> bool:
        """Whether earlier releases cannot store this record."""
        return bool(self.type or self.database)


Write: TypeAlias = Callable[[bytes], object]


class DamagedError(InvalidArgumentError):
    """The file is damaged or incomplete, or has something that dkv cannot import."""


# ---- the compact form ----


def _block(records: list[Record], is_typed: bool) -> bytes:
    parts: list[bytes] = []
    for key, value, version, expires_ms, kind, database in records:
        if is_typed:
            head = _TYPED_RECORD.pack(len(key), len(value), *version, expires_ms, kind, database)
        else:
            head = _RECORD.pack(len(key), len(value), *version, expires_ms)
        parts += (head, key, value)
    data = zlib.compress(b"".join(parts), 1)
    return _HEAD.pack(len(data), zlib.crc32(data)) + data


def _groups(records: Iterable[Record]) -> Iterator[list[Record]]:
    """The records of each block."""
    group: list[Record] = []
    size = 0
    for record in records:
        group.append(record)
        size += len(record.key) + len(record.value)
        if size >= BLOCK_BYTES:
            yield group
            group, size = [], 0
    if group:
        yield group


def write_compact(records: Iterable[Record], write: Write) -> int:
    """Writes the records and returns their number."""
    count, is_typed = 0, False
    for group in _groups(records):
        if not is_typed and any(record.needs_format_3 for record in group):
            is_typed = True
            write(TYPED_MAGIC)
        elif not count:
            write(MAGIC)
        write(_block(group, is_typed))
        count += len(group)
    write((b"" if count else MAGIC) + _HEAD.pack(0, 0))
    return count


def _read_block(head: bytes, file: BinaryIO) -> bytes:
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


def later_format(number: int) -> DamagedError:
    """The error for an export with this format."""
    return DamagedError(
        f"this export has format {number}, but dkv {__version__} reads only formats up to "
        f"{FORMAT}; import it with the later version of dkv that wrote it"
    )


def _form_of(magic: bytes) -> struct.Struct:
    if magic in _FORMS:
        return _FORMS[magic]
    if (later := ANY_MAGIC.match(magic)) and int(later[1]) > FORMAT:
        raise later_format(int(later[1]))
    raise DamagedError("the line with the format of this export is damaged")


def _records_of(block: bytes, form: struct.Struct) -> Iterator[Record]:
    at = 0
    while at < len(block):
        key_at = at + form.size
        if key_at > len(block):
            raise DamagedError(_UNKNOWN_BLOCK)
        key_len, value_len, hlc, origin, *more = form.unpack_from(block, at)
        value_at = key_at + key_len
        at = value_at + value_len
        found = Record(block[key_at:value_at], block[value_at:at], Version(hlc, origin), *more)
        is_known = not found.type or _encoding.is_valid(found.type, found.value)
        if at > len(block) or not is_known or found.database >= DATABASES:
            raise DamagedError(_UNKNOWN_BLOCK)
        yield found


def read_compact(file: BinaryIO) -> Iterator[Record]:
    """The records of a file. Raises `DamagedError` after the records before the damage."""
    form = _form_of(file.readline(_MAGIC_BYTES_MAX))
    while True:
        head = file.read(_HEAD.size)
        if form is _RECORD and head == MAGIC[: _HEAD.size]:  # as a length, far above BLOCK_MAX
            form = _form_of(head + file.readline(_MAGIC_BYTES_MAX))
        elif block := _read_block(head, file):
            yield from _records_of(block, form)
        else:
            break
    if file.read(1):
        raise DamagedError("the file continues after its end: it is damaged")


# ---- the readable form ----


def text_fields(name: str, data: bytes) -> dict[str, str]:
    """The field of JSON for a key or a value."""
    try:
        return {name: data.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": base64.b64encode(data).decode()}


def items_of(record: Record, text: Callable[[bytes], str]) -> Any:
    """The items of a collection for JSON: an object for a hash or a sorted set, or an array."""
    content = _encoding.decode(record.type, record.value)
    if isinstance(content, list):
        return list(map(text, content))
    if record.type == _encoding.Type.HASH:
        return {text(name): text(value) for name, value in content.items()}
    return {text(name): str(one) if math.isinf(one) else one for name, one in content.items()}


def value_fields(record: Record) -> dict[str, Any]:
    """The fields of JSON for a value of any type."""
    if not record.type:
        return text_fields("value", record.value)
    fields = {"type": _encoding.NAMES[record.type]}
    try:
        return fields | {"items": items_of(record, bytes.decode)}
    except UnicodeDecodeError:
        items = items_of(record, lambda data: base64.b64encode(data).decode())
        return fields | {"items_base64": items}


def readable_line(record: Record) -> bytes:
    """The line of a record."""
    fields: dict[str, Any] = text_fields("key", record.key) | value_fields(record)
    fields["version"] = record.version
    if record.expires_ms:
        fields["expires_ms"] = record.expires_ms
    if record.database:
        fields["database"] = record.database
    return _ENCODER.encode(fields).encode() + b"\n"


def write_readable(records: Iterable[Record], write: Write) -> int:
    """Writes the records as lines of JSON and returns their number."""
    count = checksum = 0
    is_typed = False
    for record in records:
        if not is_typed and record.needs_format_3:
            is_typed = True
            write(TYPED_LINE)
        line = readable_line(record)
        checksum = zlib.crc32(line, checksum)
        count += 1
        write(line)
    write(json.dumps({"records": count, "crc32": checksum}).encode() + b"\n")
    return count
