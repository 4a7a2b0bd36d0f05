"""Reads JSON lines: the readable form of an export (_exports.py), and files that people write.

A line with a "version" comes from an export. Such a file must have its last line, and no unknown
field. Its checksum may be that of the lines as they are, or as `dkv export` would write them, so
other line ends and other spacing do no harm.
"""

import base64
import json
import re
import zlib
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Any, NoReturn

from dkv._transfer._exports import (
    FORMAT,
    LIBRARIES_FORMAT,
    RECEIPTS,
    RECEIPTS_FORMAT,
    DamagedError,
    Record,
    checksum_with,
    extent_in,
    joined,
    later_format,
    readable_line,
)
from dkv._transfer._rows import (
    NEW,
    LineError,
    Reading,
    collection,
    database_of,
    end_of,
    is_database,
    record,
    shown,
    type_error,
    type_named,
    type_of,
)
from dkv._version import __version__
from dkv.version import Version

DEPTH_MAX = 100
"""Objects and lists inside each other, in a value."""

NO_DATA = re.compile(r"[\s\ufeff]*(#|//|```|\Z)")
"""Matches blank lines, comments, and the fences of Markdown."""

_RECORD_FIELDS = frozenset(
    ("key", "key_base64", "value", "value_base64", "version", "expires_ms", "ttl", "database")
)
_ITEMS_FIELDS = frozenset(("items", "items_base64"))
_COLLECTION_FIELDS = _RECORD_FIELDS - {"value", "value_base64"} | _ITEMS_FIELDS | {"type", "more"}
_LAST_FIELDS = frozenset(("records", "crc32", "extent"))
_TOO_DEEP = f"has objects or lists that are nested more than {DEPTH_MAX} deep"

Fields = dict[str, Any]


# ---- JSON ----


class _Digits(str):
    """A number as it is written. A float would turn 1.10 into 1.1, and round long numbers."""


def _integer(text: str) -> int | _Digits:
    return _Digits(text) if text == "-0" else int(text)


def _number(field: Any) -> Any:
    """For a field whose amount counts, and not its spelling."""
    return float(field) if isinstance(field, _Digits) else field


def _constant(name: str) -> NoReturn:
    raise LineError(f"has {name}, which JSON does not allow; put it in quotes")


def _without_repetition(pairs: list[tuple[str, Any]]) -> Fields:
    fields = dict(pairs)
    if len(fields) < len(pairs):
        ((name, _),) = Counter(name for name, _ in pairs).most_common(1)
        raise LineError(f"has the field {shown(name)} twice")
    return fields


_DECODER = json.JSONDecoder(
    object_pairs_hook=_without_repetition,
    parse_float=_Digits,
    parse_int=_integer,
    parse_constant=_constant,
)
_ENCODER = json.JSONEncoder(ensure_ascii=False)


def _fields_of(line: str) -> Fields:
    text = line.replace("\ufeff", " ", line.startswith("\ufeff")).rstrip()  # from joined files
    try:
        fields = _DECODER.decode(text)
    except json.JSONDecodeError as error:
        if error.pos >= len(text):
            raise LineError(
                "ends in the middle of an object: the file is cut off, or has objects with several "
                "lines, which `jq -c .` joins"
            ) from None
        raise LineError(
            f"is damaged, or no JSON: {error.msg.removesuffix(' at')} at column {error.pos + 1:,}, "
            f"near {shown(text[max(0, error.pos - 20) : error.pos + 20])}"
        ) from None
    except RecursionError:
        raise LineError(_TOO_DEEP) from None
    except ValueError:
        raise LineError("has a number with too many digits; put it in quotes") from None
    if not isinstance(fields, dict):
        raise LineError('is no JSON object, such as {"key": "a", "value": 1}')
    return fields


def _as_json(value: Any, depth: int = 0) -> str:
    if not isinstance(value, dict | list):
        return value if isinstance(value, _Digits) else _ENCODER.encode(value)
    if depth == DEPTH_MAX:
        raise LineError(_TOO_DEEP)
    if isinstance(value, list):
        return "[" + ",".join([_as_json(item, depth + 1) for item in value]) + "]"
    pairs = [f"{_ENCODER.encode(name)}:{_as_json(item, depth + 1)}" for name, item in value.items()]
    return "{" + ",".join(pairs) + "}"


def _stored(value: Any, errors: str = "strict") -> bytes:
    """A string stands for its text, anything else for its JSON."""
    try:
        return (value if isinstance(value, str) else _as_json(value)).encode(errors=errors)
    except UnicodeEncodeError:
        raise LineError(r"has half of a surrogate pair (\ud800 to \udfff)") from None


# ---- one line ----


def _field(fields: Fields, name: str, *, is_key: bool) -> bytes:
    if name not in fields:
        alike = [other for other in fields if other.casefold() == name.casefold()]
        if len(alike) != 1:
            names = ", ".join(map(shown, list(fields)[:10])) or "none"
            raise LineError(
                f"has no field {shown(name)}; its fields: {names}; "
                f"--{'key' if is_key else 'value'} FIELD selects another"
            )
        name = alike[0]
    if fields[name] is None:
        raise LineError(f"has null as {shown(name)}; write a text, or remove the line")
    if is_key and type(fields[name]) not in (str, int):
        raise LineError(f"has a {shown(name)} that is neither a string nor a whole number")
    return _stored(fields[name])


def _bytes_of(fields: Fields, name: str) -> bytes:
    encoded = f"{name}_base64"
    if encoded not in fields:
        return _field(fields, name, is_key=name == "key")
    if name in fields:
        raise LineError(f'has both "{name}" and "{encoded}"')
    return _from_base64(encoded, fields[encoded])


def _from_base64(name: str, text: Any) -> bytes:
    try:
        return base64.b64decode(_number(text), validate=True)
    except (ValueError, TypeError):
        raise LineError(f'has a "{name}" that is not Base64') from None


def _known_fields(fields: Fields) -> frozenset[str]:
    """The fields that an export may have in this line."""
    names = fields.keys()
    is_string = "value" in names or "value_base64" in names or names.isdisjoint(_ITEMS_FIELDS)
    return _RECORD_FIELDS if is_string else _COLLECTION_FIELDS


def _collection_of(fields: Fields) -> tuple[bytes, int]:
    """The value and the type."""
    kind, encoded = type_of(fields.get("type")), "items_base64"
    if encoded not in fields:
        return collection(kind, fields["items"], _stored), kind
    if "items" in fields:
        raise LineError(f'has both "items" and "{encoded}"')
    return collection(kind, fields[encoded], lambda text: _from_base64(encoded, text)), kind


def collection_in(cell: bytes, kind: int) -> bytes:
    """The bytes of a collection whose items are JSON in the cell of a table."""
    try:
        items = _DECODER.decode(cell.decode(errors="surrogateescape"))
    except (ValueError, RecursionError):
        raise LineError("has a collection whose items are no JSON") from None
    return collection(kind, items, lambda item: _stored(item, "surrogateescape"))


def _typed_value(fields: Fields, kind: int) -> bytes:
    """The bytes of a collection whose items are in "value", as tools that dump Redis write it."""
    try:
        if others := fields.keys() & {"value_base64", *_ITEMS_FIELDS}:
            raise LineError(f'has "{min(others)}" next to a "type" and a value')
        if type(value := fields["value"]) is str:
            return collection_in(_stored(value), kind)
        return collection(kind, value, _stored)
    except LineError as error:
        raise type_error(error) from None


def _is_version(parts: Any) -> bool:
    return (
        isinstance(parts, list)
        and len(parts) == 2
        and all(type(part) is int and 0 <= part < 1 << 64 for part in parts)
    )


def _unknown(name: str) -> LineError:
    return LineError(
        f"has the field {shown(name)}, which dkv {__version__} does not know and would lose; if a "
        "later version of dkv wrote the file, import it with that version"
    )


def _chosen_record(fields: Fields, reading: Reading) -> Record:
    """The record of a line whose fields --key and --value name."""
    is_record = _is_version(fields.get("version")) and fields.keys() <= _known_fields(fields)
    if is_record or fields in ({"format": 3}, {"format": 4}, {"format": LIBRARIES_FORMAT}):
        raise LineError("comes from `dkv export`: import the file without --key and --value")
    if "ttl" in fields or "expires_ms" in fields:
        reading.note_idle_expiry("field")
    key = _field(fields, reading.key or "key", is_key=True)
    value = _field(fields, reading.value, is_key=False) if reading.value else _stored(fields)
    return record(key, value)


class _Standard:
    """Reads lines whose fields have dkv's names, and checks them against the last line."""

    def __init__(self, reading: Reading) -> None:
        self.reading = reading
        self.is_export = self.has_ended = self.has_receipts = False
        self.foreign_field: str | None = None
        self.count = self.checksum = self.standard_checksum = 0

    def take(self, line: str, fields: Fields) -> Record | None:
        """The record of a line; None for the lines of an export that have none."""
        if self.has_ended:
            raise DamagedError("the file continues after its last line")
        if "records" in fields and (self.is_export or fields.keys() <= _LAST_FIELDS):
            self._end(fields)
            return None
        if len(fields) == 1 and type(fields.get("format")) is int:
            if fields["format"] > FORMAT:
                raise later_format(fields["format"])
            self.has_receipts |= fields["format"] >= RECEIPTS_FORMAT
            return None
        if not fields.keys() <= _RECORD_FIELDS:
            fields = _without_repetition([(name.lower(), item) for name, item in fields.items()])
        version = NEW
        if "version" in fields:
            if not _is_version(fields["version"]):
                raise LineError('has a "version" other than the two whole numbers of `dkv export`')
            version, self.is_export = Version(*fields["version"]), True
        known = _known_fields(fields)
        unknown = fields.keys() - known
        if unknown and self.is_export:
            raise _unknown(min(unknown))
        key = _bytes_of(fields, "key")
        hints = self._hints(fields, unknown)
        if known is not _RECORD_FIELDS:
            value, kind = _collection_of(fields)
        elif (kind := hints.get("type", 0)) and fields.keys() & {"value", "value_base64"}:
            value = _typed_value(fields, kind)
        else:
            value = _bytes_of(fields, "value")
        for name in sorted(unknown):
            self.foreign_field = name
            if name not in hints:
                self.reading.leave_out("field", name)
        end = end_of(_number(fields.get("ttl")), _number(fields.get("expires_ms")), self.reading)
        if self.has_receipts and fields.get("database") == RECEIPTS and version != NEW and not kind:
            database = RECEIPTS
        else:
            database = database_of(fields.get("database"), hints.get("db"))
        found = record(key, value, version, end, kind, database)
        if "more" in known and "more" in fields:
            if not isinstance(fields["more"], bool):
                raise LineError('has a "more" that is neither true nor false')
            found = found._replace(has_more=fields["more"])
        self.count += 1
        self.checksum = zlib.crc32(line.encode(), self.checksum)
        if self.is_export:
            self.standard_checksum = zlib.crc32(readable_line(found), self.standard_checksum)
        return found

    def _hints(self, fields: Fields, unknown: set[str]) -> Fields:
        """The fields that count although no export has them: "db", and the number of a "type"."""
        if not unknown or not self.reading.takes_hints:
            return {}
        hints = {"db": fields["db"]} if "db" in unknown and is_database(fields["db"]) else {}
        if "type" not in unknown:
            return hints
        if fields["type"] == "stream" and isinstance(fields.get("value"), dict | list):
            raise type_error('has a stream, which dkv reads only from "items", as it exports them')
        kind = type_named(fields["type"])
        return hints if kind is None else hints | {"type": kind}

    def _end(self, fields: Fields) -> None:
        if unknown := fields.keys() - _LAST_FIELDS:
            raise _unknown(min(unknown))
        if self.foreign_field is not None:
            raise LineError(f"ends an export, but an earlier line {_unknown(self.foreign_field)}")
        if type(fields["records"]) is not int:
            raise LineError('is damaged: "records" is no whole number')
        if fields["records"] != self.count:
            raise DamagedError(
                f"the file has {self.count:,} records instead of {fields['records']:,}"
            )
        checksums = [self.checksum, self.standard_checksum if self.is_export else self.checksum]
        if "extent" in fields:
            extent = self.reading.ending.extent = extent_in(fields["extent"])
            checksums = [checksum_with(extent, one) for one in checksums]
        if fields.get("crc32", checksums[0]) not in checksums:
            raise DamagedError(
                "the file was changed or is damaged: its checksum is wrong; if you have edited it, "
                'remove "crc32" from its last line'
            )
        self.has_ended = self.reading.ending.is_reached = True


def read(lines: Iterable[str], reading: Reading) -> Iterator[Record]:
    """The records of the lines. Raises `DamagedError` after the records before the damage."""
    return joined(_read_lines(lines, reading))


def _read_lines(lines: Iterable[str], reading: Reading) -> Iterator[Record]:
    standard = _Standard(reading) if reading.is_standard else None
    for number, line in enumerate(lines, 1):
        if NO_DATA.match(line):
            continue
        try:
            fields = _fields_of(line)
            found = standard.take(line, fields) if standard else _chosen_record(fields, reading)
        except LineError as error:
            raise DamagedError(f"line {number:,} {error}") from None
        if found:
            yield found
    if standard and standard.is_export and not standard.has_ended:
        raise DamagedError(
            "the file ends too early: its last line is missing (to import a part of an export, "
            'remove "version" from its lines)'
        )
