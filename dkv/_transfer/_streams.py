"""A stream as exports have it, and its conversion to the bytes of csrc/commands/value/stream.h.

A stream is a series of *rows*, which are objects of JSON:

    {"id": "5-0", "fields": ["name", "value", ...]}
    {"group": "g", "last_id": "5-0", "entries_read": 1}
    {"group": "g", "consumer": "c", "seen_ms": 1700000000000}
    {"group": "g", "consumer": "c", "active_ms": 1700000000000}
    {"group": "g", "consumer": "c", "id": "5-0", "delivered_ms": 1700000000000, "deliveries": 1}
    {"last_id": "5-0", "max_deleted_id": "0-0", "entries_added": 1}

The entries ascend, and so do the pending entries of each group. Otherwise the order does not
matter. "entries_read" and "active_ms" may be null. A consumer without "active_ms" was
active when it was last seen. Without the last row, the stream ends with its last entry. In this
module and in compact files, names and values are text in Latin-1, one character for each byte.
"""

import json
import re
import struct
from collections.abc import Callable, Iterable, Iterator
from typing import Any, TypeAlias

from dkv._client.encoding import LONG_MAX

Row: TypeAlias = dict[str, Any]

NAME_MAX = 1024
ENTRY_MAX = 2 * LONG_MAX
"""The fields and values of an entry, with 4 more bytes for each."""

_ENTRY = frozenset(("id", "fields"))
_GROUP = frozenset(("group", "last_id", "entries_read"))
_CONSUMER = frozenset(("group", "consumer", "seen_ms"))
_ACTIVITY = frozenset(("group", "consumer", "active_ms"))
_PENDING = frozenset(("group", "consumer", "id", "delivered_ms", "deliveries"))
_HEAD = frozenset(("last_id", "max_deleted_id", "entries_added"))
_KINDS = (_ENTRY, _GROUP, _CONSUMER, _ACTIVITY, _PENDING, _HEAD)

_ID_TEXT = re.compile(r"([0-9]{1,20})-([0-9]{1,20})")
_ID = struct.Struct(">QQ")
_LENGTH = struct.Struct("<I")
_NUMBER = struct.Struct("<Q")
_UNKNOWN = (1 << 64) - 1


def text(data: bytes) -> str:
    """A name or a value for a row."""
    return data.decode("latin-1")


def raw(name: str) -> bytes:
    """The bytes of a name or a value in a row."""
    return name.encode("latin-1")


def id_bytes(name: Any) -> bytes:
    """An id as bytes, which sort as the ids do."""
    found = _ID_TEXT.fullmatch(name) if isinstance(name, str) else None
    if not found or max(int(found[1]), int(found[2])) > _UNKNOWN:
        raise ValueError(f"the id {name!r:.60}, which is not like '1700000000000-0'")
    return _ID.pack(int(found[1]), int(found[2]))


def _id_text(data: bytes) -> str:
    return "{}-{}".format(*_ID.unpack(data))


def size(row: Row) -> int:
    """About how many bytes a row takes."""
    if "fields" in row:
        return 32 + sum(map(len, row["fields"])) + 4 * len(row["fields"])
    return 64 + len(row.get("group", "")) + len(row.get("consumer", ""))


def encode(rows: list[Row]) -> bytes:
    """Some rows as a part."""
    return json.dumps(rows, ensure_ascii=False, separators=(",", ":")).encode()


def decode(part: bytes) -> list[Row]:
    """The rows of a part. Raises `ValueError` if it is no array of rows."""
    try:
        rows = json.loads(part.decode())
    except (ValueError, RecursionError):
        raise ValueError("a part that is no JSON") from None
    return converted(rows, _latin)


def _latin(name: Any) -> str:
    if not isinstance(name, str) or not (name.isascii() or max(name) <= "\xff"):
        raise ValueError("a name or a value that is no text")
    return name


def converted(rows: Any, convert: Callable[[Any], str]) -> list[Row]:
    """The rows with other names and values. Raises `ValueError` if one has unknown fields."""
    if not isinstance(rows, list):
        raise ValueError("items that are no JSON array")
    return [_converted(row, convert) for row in rows]


def _converted(row: Any, convert: Callable[[Any], str]) -> Row:
    if not isinstance(row, dict) or row.keys() not in _KINDS:
        raise ValueError(f"an item that dkv does not know: {row!r:.80}")
    if "fields" not in row:
        return row | {name: convert(row[name]) for name in ("group", "consumer") if name in row}
    if not isinstance(fields := row["fields"], list) or not fields or len(fields) % 2:
        raise ValueError('an entry whose "fields" are no array of names and values')
    return {"id": row["id"], "fields": list(map(convert, fields))}


class Check:
    """Sees all rows of a stream, and raises `ValueError` if they do not fit together."""

    def __init__(self) -> None:
        self._last_id = bytes(_ID.size)
        self._count = 0
        self._head: Row | None = None
        self._groups: set[str] = set()
        self._consumers: set[tuple[str, str]] = set()
        self._owners: set[tuple[str, str]] = set()
        self._last_pending: dict[str, bytes] = {}

    def add(self, row: Row) -> None:
        """Checks the next row."""
        if "fields" in row:
            self._last_id = self._after(self._last_id, row["id"])
            self._count += 1
            if size(row) - 32 > ENTRY_MAX:
                raise ValueError(f"an entry of more than {ENTRY_MAX:,} bytes")
        elif "group" in row:
            self._add_to_group(row["group"], row)
        else:
            self._head = row

    def _add_to_group(self, group: str, row: Row) -> None:
        if max(len(group), len(row.get("consumer", ""))) > NAME_MAX:
            raise ValueError(f"a group or consumer whose name has more than {NAME_MAX:,} bytes")
        stored(row)
        if "id" in row:
            self._last_pending[group] = self._after(self._last_pending.get(group, b""), row["id"])
            self._owners.add((group, row["consumer"]))
        elif "seen_ms" in row:
            self._consumers.add((group, row["consumer"]))
        elif "consumer" not in row:
            self._groups.add(group)

    @staticmethod
    def _after(before: bytes, name: Any) -> bytes:
        if (found := id_bytes(name)) <= before:
            raise ValueError(f"the id {name}, which is not above the one before it")
        return found

    def head(self) -> bytes:
        """Checks the whole, and returns the head for a node."""
        if self._owners - self._consumers:
            raise ValueError("a pending entry whose consumer it lacks")
        if {group for group, _ in self._consumers} - self._groups:
            raise ValueError("a consumer whose group it lacks")
        if not self._head:
            return self._last_id + bytes(_ID.size) + _NUMBER.pack(self._count)
        last_id, added = id_bytes(self._head["last_id"]), _number(self._head, "entries_added")
        if last_id < self._last_id or self._head["entries_added"] < self._count:
            raise ValueError('more entries than its "last_id" or "entries_added" allow')
        return last_id + id_bytes(self._head["max_deleted_id"]) + added


# ---- to a node ----


def _number(row: Row, name: str) -> bytes:
    if type(number := row[name]) is not int or not 0 <= number <= _UNKNOWN:
        raise ValueError(f'the "{name}" {number!r:.60}, which is no whole number from 0 on')
    return _NUMBER.pack(number)


def _optional(row: Row, name: str) -> bytes:
    return _NUMBER.pack(_UNKNOWN) if row[name] is None else _number(row, name)


def _counted(name: str) -> bytes:
    return len(name).to_bytes(2, "little") + raw(name)


def stored(row: Row) -> list[tuple[bytes, bytes]]:
    """The items for a row: of the first sequence for an entry, and otherwise of the second."""
    if "fields" in row:
        fields = [_LENGTH.pack(len(field)) + raw(field) for field in row["fields"]]
        return [(id_bytes(row["id"]), _LENGTH.pack(len(fields)) + b"".join(fields))]
    if "group" not in row:
        return []
    if "consumer" not in row:
        read = _optional(row, "entries_read")
        return [(b"g" + raw(row["group"]), id_bytes(row["last_id"]) + read)]
    group, consumer = _counted(row["group"]), raw(row["consumer"])
    if "active_ms" in row:
        return [(b"q" + group + _counted(row["consumer"]), _optional(row, "active_ms"))]
    if "id" not in row:
        return [(b"c" + group + consumer, _number(row, "seen_ms"))]
    name, numbers = id_bytes(row["id"]), _number(row, "delivered_ms") + _number(row, "deliveries")
    return [
        (b"p" + group + name, numbers + consumer),
        (b"q" + group + _counted(row["consumer"]) + name, b""),
    ]


# ---- from a node ----


def _entry(name: bytes, value: bytes) -> Row:
    fields, at = [], _LENGTH.size
    while at < len(value):
        start = at + _LENGTH.size
        at = start + _LENGTH.unpack_from(value, at)[0]
        fields.append(text(value[start:at]))
    return {"id": _id_text(name), "fields": fields}


def _row_of_group(name: bytes, value: bytes) -> Row:
    if name.startswith(b"g"):
        (read,) = _NUMBER.unpack(value[_ID.size :])
        return {
            "group": text(name[1:]),
            "last_id": _id_text(value[: _ID.size]),
            "entries_read": None if read == _UNKNOWN else read,
        }
    end = 3 + int.from_bytes(name[1:3], "little")
    group, rest = text(name[3:end]), name[end:]
    if name.startswith(b"c"):
        return {"group": group, "consumer": text(rest), "seen_ms": _NUMBER.unpack(value)[0]}
    if name.startswith(b"q"):
        (ms,) = _NUMBER.unpack(value)
        active_ms = None if ms == _UNKNOWN else ms
        return {"group": group, "consumer": text(rest[2:]), "active_ms": active_ms}
    delivered_ms, deliveries = struct.unpack_from("<QQ", value)
    row = {"group": group, "consumer": text(value[16:]), "id": _id_text(rest)}
    return row | {"delivered_ms": delivered_ms, "deliveries": deliveries}


def rows_of(
    head: bytes, entries: Iterable[tuple[bytes, bytes]], others: Iterable[tuple[bytes, bytes]]
) -> Iterator[Row]:
    """All rows, given the head and the items of both sequences."""
    yield from (_entry(name, value) for name, value in entries)
    yield from (_row_of_group(name, value) for name, value in others if value)  # not the index
    yield {
        "last_id": _id_text(head[: _ID.size]),
        "max_deleted_id": _id_text(head[_ID.size : 2 * _ID.size]),
        "entries_added": _NUMBER.unpack(head[2 * _ID.size :])[0],
    }
