"""Reads a stream or a large collection from a running Redis, some items at a time.

The errors of Redis are raised.
"""

from collections.abc import Iterator
from typing import Any

from dkv._client.encoding import Type
from dkv._transfer._redis_connection import Connection
from dkv._transfer._rows import now_ms
from dkv._transfer._streams import Row, text

_FIRST_COUNT = 8
_COUNT_MAX = 1000
_ANSWER_BYTES = 1 << 20
_ID_PART_MAX = (1 << 64) - 1
_ID_MAX = b"%d-%d" % (_ID_PART_MAX, _ID_PART_MAX)


def _size(answer: Any) -> int:
    if isinstance(answer, list):
        return sum(map(_size, answer))
    return 8 + (len(answer) if isinstance(answer, bytes) else 0)


def _next_count(count: int, answer: list[Any]) -> int:
    """Redis limits an answer only by its number of items, so this follows their size."""
    return max(1, min(count * _ANSWER_BYTES // (1 + _size(answer)), 4 * count, _COUNT_MAX))


def scanned(server: Connection, command: str, key: bytes) -> Iterator[list[bytes]]:
    """The answers to HSCAN, SSCAN or ZSCAN. An item may come twice."""
    cursor, count = None, _FIRST_COUNT
    while cursor != b"0":
        cursor, found = server.one(command, key, cursor or 0, "COUNT", count)
        count = _next_count(count, found)
        yield found


def _list(server: Connection, key: bytes) -> Iterator[bytes]:
    place, count = 0, _FIRST_COUNT
    while found := server.one("LRANGE", key, place, place + count - 1):
        place, count = place + len(found), _next_count(count, found)
        yield from found


def items(server: Connection, kind: int, key: bytes) -> Iterator[Any]:
    """The members, pairs or rows of a key that is no hash."""
    if kind == Type.STREAM:
        yield from _stream(server, key)
    elif kind == Type.LIST:
        yield from _list(server, key)
    else:
        for found in scanned(server, "SSCAN" if kind == Type.SET else "ZSCAN", key):
            is_set = kind == Type.SET
            yield from found if is_set else zip(found[::2], map(float, found[1::2]), strict=True)


# ---- streams ----


def _fields(answer: list[Any]) -> dict[bytes, Any]:
    return dict(zip(answer[::2], answer[1::2], strict=True))


def _by_id(
    server: Connection, before: tuple[Any, ...], last: bytes, *after: str
) -> Iterator[list[Any]]:
    """The items of XRANGE or XPENDING, up to the id `last`. Redis 6.0 cannot exclude an id."""
    first, count = "-", _FIRST_COUNT
    while found := server.one(*before, first, last, *after, count):
        yield from found
        if found[-1][0] == last:
            return
        ms, number = map(int, found[-1][0].split(b"-"))
        first = f"{ms}-{number + 1}" if number < _ID_PART_MAX else f"{ms + 1}-0"
        count = _next_count(count, found)


def pending(server: Connection, key: bytes, group: bytes) -> Iterator[list[Any]]:
    """The id, the consumer, the idle time and the deliveries of each pending entry."""
    return _by_id(server, ("XPENDING", key, group), _ID_MAX)


def _group(server: Connection, key: bytes, info: dict[bytes, Any]) -> Iterator[Row]:
    """The copy of the group delivers again what the group in Redis delivers meanwhile."""
    name, last = info[b"name"], info[b"last-delivered-id"]
    group = {"group": text(name)}
    yield group | {"last_id": text(last), "entries_read": info.get(b"entries-read")}
    owners: dict[bytes, int] = {}
    for entry, owner, idle_ms, deliveries in pending(server, key, name):
        owners[owner] = 0
        is_released = idle_ms < 0  # by XNACK: anybody may claim it at once
        delivered_ms = 0 if is_released else max(0, now_ms() - idle_ms)
        delivery = {"id": text(entry), "delivered_ms": delivered_ms}
        yield group | {"consumer": text(owner)} | delivery | {"deliveries": deliveries}
    for consumer in map(_fields, server.one("XINFO", "CONSUMERS", key, name)):
        owners[consumer[b"name"]] = consumer[b"idle"]
        if (inactive_ms := consumer.get(b"inactive")) is not None:
            active_ms = None if inactive_ms < 0 else max(0, now_ms() - inactive_ms)
            yield group | {"consumer": text(consumer[b"name"]), "active_ms": active_ms}
    for owner, idle_ms in owners.items():
        yield group | {"consumer": text(owner), "seen_ms": max(0, now_ms() - idle_ms)}


def _stream(server: Connection, key: bytes) -> Iterator[Row]:
    """Reads the groups first, so that none is ahead of the entries."""
    for info in server.one("XINFO", "GROUPS", key):
        yield from _group(server, key, _fields(info))
    info = _fields(server.one("XINFO", "STREAM", key))
    last, count = info[b"last-generated-id"], 0
    for entry, fields in _by_id(server, ("XRANGE", key), last, "COUNT"):
        count += 1
        yield {"id": text(entry), "fields": list(map(text, fields))}
    yield {
        "last_id": text(last),
        "max_deleted_id": text(info.get(b"max-deleted-entry-id", b"0-0")),
        "entries_added": max(count, info.get(b"entries-added", 0)),
    }
