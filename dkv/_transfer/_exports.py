"""Files with all keys and values of a cluster, as `dkv export` writes and `dkv import` reads them.

The compact form begins with the line "dkv export 2". Blocks follow: the length of the compressed
data and its CRC-32, 4 bytes each, and the data. Inside are records: the lengths of key and value (2
and 4 bytes), the two parts of the version and the end (8 bytes each), the key and the value. An
empty block ends the file. All numbers are little-endian. In files that begin with "dkv export 1",
records have no end.

Format 3 adds the type and the database behind the end, a byte each. The value of a collection is
that of dkv/_client/encoding.py. An export uses format 2 as long as it can, so that earlier releases
read it. The line "dkv export 3" stands before the first block that needs more: at the beginning of
the file, or between two blocks. Earlier releases stop there.

Format 4 adds streams, and collections of more than 1 MiB. Each of their parts (_parts.py) is a
record with the same key, version and end. In all but the last one, the type is higher by 128. Its
line "dkv export 4" stands before the first block that needs it, too.

Format 5 adds the receipts of transactions, which come last. They are strings in database 16. An
export that was asked for them names this format in its first line, so earlier releases refuse it
before any key. They would take a later line for damage: 0.2.0 expects none after "dkv export 3".

Format 6 adds the libraries of functions, which come first for the same reason. Each is a string in
database 16: its key is "library:" and its name, and its value is its code.

Format 7 adds the extent (_extent.py), and is named in the first line. What an export has left out
is known only at its end, so this is the last record: the string "extent" in database 16. Its value
is {"records": ..., "extent": ...}, with the number of records before it, to expose a lost block.

A hash with fields that expire has a type of its own (_parts.py), which earlier releases refuse.
It always comes in parts. In JSON, each of its values is a pair of the value and its end, or null.

The readable form has one JSON object per line: {"key": ..., "value": ..., "version": [..., ...]}.
Keys that expire have "expires_ms", too, and those outside database 0 have "database". A collection
has "type" and "items" instead of "value". Bytes that are not UTF-8 are in "key_base64",
"value_base64" and "items_base64". Earlier releases would ignore "database", so the line
{"format": 3} stops them before the first record that needs format 3, and likewise for 4 to 6. A
part that is not the last one has "more": true. The last line has the number of records and the
CRC-32 of their lines: {"records": 2, "crc32": 305419896}. Any "extent" is a further field of that
line, and its JSON ends the checksummed bytes. _json_lines.py reads this form.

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

from dkv import errors
from dkv._client import encoding
from dkv._client.addresses import DATABASES
from dkv._client.calls import key_text
from dkv._client.encoding import LONG_MAX, VALUE_MAX, Type
from dkv._transfer import _streams
from dkv._transfer._extent import Ending, Extent
from dkv._transfer._parts import EXPIRING_HASH, NAMES, Parts, content_of, items_in
from dkv._version import __version__
from dkv._views.report import text_fields
from dkv.errors import InvalidArgumentError
from dkv.version import Version

FORMAT = 7
RECEIPTS = DATABASES
"""The database of the receipts of transactions, and of libraries."""

RECEIPTS_FORMAT = 5
LIBRARIES_FORMAT = 6
EXTENT_FORMAT = 7
LIBRARY_PREFIX = b"library:"

MAGIC = b"dkv export 2\n"
TYPED_MAGIC = b"dkv export 3\n"
PARTS_MAGIC = b"dkv export 4\n"
RECEIPTS_MAGIC = b"dkv export 5\n"
LIBRARIES_MAGIC = b"dkv export 6\n"
EXTENT_MAGIC = b"dkv export 7\n"
ANY_MAGIC = re.compile(rb"dkv export (\d+)\b")
BLOCK_BYTES = 1 << 20
BLOCK_MAX = 8 * LONG_MAX - (1 << 20)

_HEAD = struct.Struct("<II")
_RECORD = struct.Struct("<HIQQQ")
_TYPED_RECORD = struct.Struct("<HIQQQBB")
_FORMS = {
    b"dkv export 1\n": struct.Struct("<HIQQ"),
    MAGIC: _RECORD,
    TYPED_MAGIC: _TYPED_RECORD,
    PARTS_MAGIC: _TYPED_RECORD,
    RECEIPTS_MAGIC: _TYPED_RECORD,
    LIBRARIES_MAGIC: _TYPED_RECORD,
    EXTENT_MAGIC: _TYPED_RECORD,
}
_EXTENT_KEY = b"extent"
_MORE = 128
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

    type: int = encoding.Type.STRING
    database: int = 0
    parts: Parts | None = None
    """In place of `value`, for a stream or a collection of more than 1 MiB."""

    has_more: bool = False
    """Only in a file: `value` is a part, and the next record has another one."""

    @property
    def format(self) -> int:
        """The lowest format that can hold this record of a file."""
        if self.database == RECEIPTS:
            return LIBRARIES_FORMAT if self.is_library else RECEIPTS_FORMAT
        if self.has_more or self.type in (Type.STREAM, EXPIRING_HASH):
            return 4
        return 3 if self.type or self.database else 2

    @property
    def vanishes_ms(self) -> int:
        """When the key or its last field expires; 0: never."""
        if not self.parts or self.parts.has_lasting:
            return self.expires_ms
        return min(self.expires_ms or self.parts.last_ms, self.parts.last_ms)

    @property
    def is_receipt(self) -> bool:
        """Whether this is a receipt as an export writes it."""
        is_string = not self.type and not self.has_more
        return self.database == RECEIPTS and is_string and self.key.startswith(b"r")

    @property
    def is_library(self) -> bool:
        """Likewise for a library of functions."""
        return self.database == RECEIPTS and not self.type and self.key.startswith(LIBRARY_PREFIX)


Write: TypeAlias = Callable[[bytes], object]

ExtentOf: TypeAlias = Callable[[], Extent]
"""Called after the last record."""


class DamagedError(InvalidArgumentError):
    """The file is damaged or incomplete, or has something that dkv cannot import."""


# ---- parts ----


def split(records: Iterable[Record]) -> Iterator[Record]:
    """The records for a file, which has one for each part."""
    for record in records:
        if not (parts := record.parts):
            yield record
            continue
        for number, part in enumerate(parts, 1):
            yield record._replace(value=part, parts=None, has_more=number < parts.count)


def _owner(record: Record) -> tuple[object, ...]:
    return record.key, record.version, record.type, record.database


def _with_parts(first: Record, rest: Iterator[Record]) -> Record:
    parts, latest = Parts(first.type), first
    parts.add(first.value)
    while latest.has_more:
        following = next(rest, None)
        if not following or _owner(following) != _owner(first):
            raise DamagedError(f"the file lacks the last part of the key {key_text(first.key)}")
        latest = following
        parts.add(latest.value)
    return first._replace(value=b"", parts=parts.end(), has_more=False)


def joined(records: Iterator[Record]) -> Iterator[Record]:
    """The opposite of `split`."""
    for record in records:
        if record.format < 4 and len(record.value) <= VALUE_MAX:
            yield record
            continue
        try:
            whole = _with_parts(record, records) if record.type else record
        except (errors.Error, UnicodeError):
            raise
        except ValueError as error:
            name = f"{NAMES[record.type]} {key_text(record.key)}"
            raise DamagedError(f"the {name} has {error}") from None
        yield whole


# ---- the compact form ----


def _block(records: list[Record], is_typed: bool) -> bytes:
    parts: list[bytes] = []
    for key, value, version, expires_ms, kind, database, _, has_more in records:
        if is_typed:
            marked = kind + _MORE * has_more
            head = _TYPED_RECORD.pack(len(key), len(value), *version, expires_ms, marked, database)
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


def write_compact(
    records: Iterable[Record], write: Write, lowest: int = 2, extent: ExtentOf | None = None
) -> int:
    """Writes the records in format `lowest` or a later one, and returns their number."""
    count = number = written = 0
    lowest = EXTENT_FORMAT if extent else lowest
    for group in _groups(split(records)):
        if (needed := max(lowest, *(record.format for record in group))) > number:
            number = needed
            write(b"dkv export %d\n" % number)
        write(_block(group, number > 2))
        count += sum(not record.has_more for record in group)
        written += len(group)
    if not count:
        write(b"dkv export %d\n" % lowest)
    if extent:
        value = json.dumps({"records": written, "extent": extent().fields()}).encode()
        write(_block([Record(_EXTENT_KEY, value, Version(1, 1), database=RECEIPTS)], True))
    write(_HEAD.pack(0, 0))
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


def _known(magic: bytes) -> bytes:
    if magic in _FORMS:
        return magic
    if (later := ANY_MAGIC.match(magic)) and int(later[1]) > FORMAT:
        raise later_format(int(later[1]))
    raise DamagedError("the line with the format of this export is damaged")


def _records_of(block: bytes, magic: bytes) -> Iterator[Record]:
    at, form = 0, _FORMS[magic]
    while at < len(block):
        key_at = at + form.size
        if key_at > len(block):
            raise DamagedError(_UNKNOWN_BLOCK)
        key_len, value_len, hlc, origin, *more = form.unpack_from(block, at)
        value_at = key_at + key_len
        at = value_at + value_len
        found = Record(block[key_at:value_at], block[value_at:at], Version(hlc, origin), *more)
        if magic >= PARTS_MAGIC and found.type > _MORE:
            found = found._replace(type=found.type - _MORE, has_more=True)
        is_stream = magic >= PARTS_MAGIC and found.type == Type.STREAM
        kind = Type.HASH if magic >= PARTS_MAGIC and found.type == EXPIRING_HASH else found.type
        is_known = not kind or is_stream or encoding.is_valid(kind, found.value)
        is_placed = found.database < DATABASES or (magic >= RECEIPTS_MAGIC and found.is_receipt)
        is_placed = is_placed or (magic >= LIBRARIES_MAGIC and found.is_library)
        is_placed = is_placed or (magic >= EXTENT_MAGIC and _is_extent(found))
        if at > len(block) or not is_known or not is_placed:
            raise DamagedError(_UNKNOWN_BLOCK)
        yield found


def _is_extent(record: Record) -> bool:
    return record.database == RECEIPTS and record.key == _EXTENT_KEY


def extent_in(fields: Any) -> Extent:
    """The extent that a file has as JSON."""
    if not (extent := Extent.from_fields(fields)):
        raise DamagedError("the extent of this export is damaged, or from a later version of dkv")
    return extent


def _checked_extent(record: Record, n_others: int) -> Extent:
    try:
        fields = json.loads(record.value)
        expected, extent = fields["records"], fields["extent"]
    except (ValueError, KeyError, TypeError, RecursionError):
        raise DamagedError(_UNKNOWN_BLOCK) from None
    if expected != n_others:
        raise DamagedError("the file is damaged: a block is missing or repeated")
    return extent_in(extent)


def read_compact(file: BinaryIO, ending: Ending | None = None) -> Iterator[Record]:
    """The records of a file. Raises `DamagedError` after the records before the damage."""
    return joined(_read_blocks(file, ending or Ending()))


def _read_blocks(file: BinaryIO, ending: Ending) -> Iterator[Record]:
    magic = _known(file.readline(_MAGIC_BYTES_MAX))
    count, last = 0, None
    while True:
        head = file.read(_HEAD.size)
        if magic >= MAGIC and head == MAGIC[: _HEAD.size]:  # as a length, above BLOCK_MAX
            magic = _known(head + file.readline(_MAGIC_BYTES_MAX))
        elif block := _read_block(head, file):
            for last in _records_of(block, magic):
                if not _is_extent(last):
                    count += 1
                    yield last
        else:
            break
    if file.read(1):
        raise DamagedError("the file continues after its end: it is damaged")
    if magic >= EXTENT_MAGIC:
        if not last or not _is_extent(last):
            raise DamagedError("the file is damaged: its last block is missing")
        ending.extent = _checked_extent(last, count)
    ending.is_reached = True


# ---- the readable form ----


def items_of(record: Record, text: Callable[[bytes], str]) -> Any:
    """The items of a collection for JSON: an object for a hash or a sorted set, or an array."""
    if record.type == Type.STREAM:
        return _streams.converted(json.loads(record.value), lambda name: text(_streams.raw(name)))
    if record.type == EXPIRING_HASH:
        fields = items_in(record.type, record.value)
        return {text(name): [text(value), end_ms or None] for name, value, end_ms in fields}
    content = content_of(record.type, record.value)
    if isinstance(content, list):
        return list(map(text, content))
    if record.type == encoding.Type.HASH:
        return {text(name): text(value) for name, value in content.items()}
    return {text(name): str(one) if math.isinf(one) else one for name, one in content.items()}


def value_fields(record: Record) -> dict[str, Any]:
    """The fields of JSON for a value of any type."""
    if not record.type:
        return text_fields("value", record.value)
    fields = {"type": NAMES[record.type]}
    more = {"more": True} if record.has_more else {}
    try:
        return fields | {"items": items_of(record, bytes.decode)} | more
    except UnicodeDecodeError:
        items = items_of(record, lambda data: base64.b64encode(data).decode())
        return fields | {"items_base64": items} | more


def readable_line(record: Record) -> bytes:
    """The line of a record."""
    fields: dict[str, Any] = text_fields("key", record.key) | value_fields(record)
    fields["version"] = record.version
    if record.expires_ms:
        fields["expires_ms"] = record.expires_ms
    if record.database:
        fields["database"] = record.database
    return _ENCODER.encode(fields).encode() + b"\n"


def checksum_with(extent: Extent, checksum: int) -> int:
    """Continues the checksum of the lines."""
    return zlib.crc32(json.dumps(extent.fields()).encode(), checksum)


def write_readable(
    records: Iterable[Record], write: Write, lowest: int = 2, extent: ExtentOf | None = None
) -> int:
    """Like `write_compact`, but as lines of JSON."""
    count = keys = checksum = 0
    number = 2
    for record in split(records):
        if (needed := max(lowest, record.format)) > number:
            number = needed
            write(b'{"format": %d}\n' % number)
        keys += not record.has_more
        line = readable_line(record)
        checksum = zlib.crc32(line, checksum)
        count += 1
        write(line)
    last: dict[str, Any] = {"records": count, "crc32": checksum}
    if extent:
        covered = extent()
        last |= {"crc32": checksum_with(covered, checksum), "extent": covered.fields()}
    write(json.dumps(last).encode() + b"\n")
    return keys
