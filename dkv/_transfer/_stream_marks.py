"""Finds the streams whose groups have changed, about which client tracking is silent.

A *mark* is a hash of all that XINFO STREAM FULL says, except the entries and the times at which
consumers were last seen: each poll changes those. The mark is taken before the stream is read, so a
change in between causes another copy. The counts of commands in INFO say when to compare the marks.
A command that dkv does not know may have changed any stream silently, as XACKDEL of Redis 8.2 does.
"""

from collections.abc import Iterator
from typing import Any, NamedTuple

from dkv._transfer import _redis_parts
from dkv._transfer._command_counts import is_missing
from dkv._transfer._redis_connection import Connection

PENDING_MAX = 1000
"""XINFO sends as many entries as pending ones, so XPENDING lists the rest, without their times."""

STREAMS_AT_ONCE = 100

_IGNORED = (b"entries", b"seen-time", b"active-time")
_NESTED = (b"groups", b"consumers")

_FOR_ANY_STREAM = ("xgroup", "xsetid")
_FOR_GROUPS = ("xreadgroup", "xack", "xclaim", "xautoclaim")


class _Mark(NamedTuple):
    has_groups: bool
    code: int


def _fields(answer: list[Any]) -> dict[bytes, Any]:
    return dict(zip(answer[::2], answer[1::2], strict=True))


def _essence(answer: list[Any]) -> list[Any]:
    return [
        list(map(_essence, value)) if name in _NESTED else value
        for name, value in _fields(answer).items()
        if name not in _IGNORED
    ]


def _divided(keys: list[bytes]) -> Iterator[list[bytes]]:
    return (keys[at : at + STREAMS_AT_ONCE] for at in range(0, len(keys), STREAMS_AT_ONCE))


class StreamMarks:
    """The marks of all streams, as they were copied."""

    def __init__(self, server: Connection, calls: dict[str, int]) -> None:
        """`calls` says how often Redis has run each command. It is empty if Redis does not tell."""
        self._server, self._calls = server, calls
        self._marks: dict[int, dict[bytes, _Mark]] = {}

    def _full(self, counts: dict[bytes, int]) -> dict[bytes, list[Any]]:
        """After an error, the key has vanished or is left out."""
        answers = self._server.ask(
            ("XINFO", "STREAM", key, "FULL", "COUNT", min(count, PENDING_MAX))
            for key, count in counts.items()
        )
        return {key: one for key, one in zip(counts, answers, strict=True) if type(one) is list}

    def _read(self, database: int, keys: list[bytes]) -> Iterator[tuple[bytes, _Mark]]:
        self._server.select(database)
        found = self._full(dict.fromkeys(keys, 1))
        pending = {
            key: {one[b"name"]: one[b"pel-count"] for one in map(_fields, _fields(full)[b"groups"])}
            for key, full in found.items()
        }
        most = {key: max(of.values(), default=0) for key, of in pending.items()}
        found |= self._full({key: count for key, count in most.items() if count > 1})
        for key, of in pending.items():
            rest = [self._all_pending(key, name) for name in of if of[name] > PENDING_MAX]
            yield key, _Mark(bool(of), hash(repr((_essence(found[key]), rest))))

    def _all_pending(self, key: bytes, group: bytes) -> int | None:
        import redis

        try:
            found = _redis_parts.pending(self._server, key, group)
            return sum(hash((entry, owner, deliveries)) for entry, owner, _, deliveries in found)
        except redis.ResponseError:  # the group has vanished
            return None

    def forget(self, database: int, keys: list[bytes]) -> None:
        """These keys have changed, and may be no streams any more."""
        if marks := self._marks.get(database):
            for key in keys:
                marks.pop(key, None)

    def mark(self, database: int, streams: list[bytes]) -> None:
        """Precedes the reading of these streams."""
        for some in _divided(streams):
            self._marks.setdefault(database, {}).update(self._read(database, some))

    def changed(self, calls: dict[str, int]) -> Iterator[tuple[int, list[bytes]]]:
        """The changed ones among some streams at a time, for the caller to copy. It may pause or
        give up in between."""
        before = self._calls
        was_reset = calls.get("info", 0) <= before.get("info", 0)
        ran = {name for name, _ in calls.items() ^ before.items()}
        are_all = was_reset or any(
            is_missing(one) or one.startswith(_FOR_ANY_STREAM) for one in ran
        )
        are_some = not ran.isdisjoint(_FOR_GROUPS)
        for database, marks in list(self._marks.items()) if are_all or are_some else ():
            for some in _divided([key for key in marks if are_all or marks[key].has_groups]):
                found = self._read(database, some)
                yield database, [key for key, mark in found if mark != marks.get(key, mark)]
        self._calls = calls
