"""The commands that create a record of an export in a Redis of version 6.2 or later.

They are ordinary commands, because hosted servers may forbid RESTORE, and its format changes. Each
carries at most one part (_parts.py). The first command replaces the key.
"""

import heapq
import itertools
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

from dkv._client.encoding import Type
from dkv._transfer import _parts
from dkv._transfer._exports import Record
from dkv._transfer._redis_connection import Command
from dkv._transfer._streams import Row, id_bytes, raw


class Step(NamedTuple):
    """A command, and the answer that it must get; None: any but an error."""

    command: Command
    answer: Any = None

    @property
    def size(self) -> int:
        """The bytes of its key and data."""
        return sum(len(one) for one in self.command if type(one) is bytes)


def steps(record: Record, *, counts_entries: bool) -> Iterator[Step]:
    """`counts_entries`: whether streams have the counters that came with Redis 7.0."""
    key = record.key
    if not record.type:
        end = ("PXAT", record.expires_ms) if record.expires_ms else ()
        yield Step(("SET", key, record.value, *end))
        return
    yield Step(("DEL", key))
    if record.type == Type.STREAM:
        yield from _Stream(record).steps(counts_entries)
    else:
        yield from _collection(record)
    if record.expires_ms:  # last, or a part could create the key again after its end
        yield Step(("PEXPIREAT", key, record.expires_ms))


def _items(record: Record) -> Iterator[Any]:
    for part in record.parts or [record.value]:
        yield from _parts.items_in(record.type, part)


def _collection(record: Record) -> Iterator[Step]:
    key, length = record.key, 0
    for items in _parts.divided(record.type, _items(record)):
        length += len(items)
        if record.type == Type.LIST:  # the length shows a part that was repeated or lost
            yield Step(("RPUSH", key, *items), length)
        elif record.type == Type.SET:
            yield Step(("SADD", key, *items))
        elif record.type == Type.HASH:
            yield Step(("HSET", key, *itertools.chain.from_iterable(items)))
        elif record.type == _parts.EXPIRING_HASH:
            yield from _fields(key, items)
        else:
            pairs = ((repr(score), member) for member, score in items)
            yield Step(("ZADD", key, *itertools.chain.from_iterable(pairs)))


def _fields(key: bytes, fields: list[_parts.Field]) -> Iterator[Step]:
    """Redis 7.4 has no HSETEX."""
    yield Step(("HSET", key, *(word for name, value, _ in fields for word in (name, value))))
    by_end: dict[int, list[bytes]] = {}
    for name, _, end_ms in fields:
        by_end.setdefault(end_ms, []).append(name)
    for end_ms, names in by_end.items():
        if end_ms:
            yield Step(("HPEXPIREAT", key, end_ms, "FIELDS", len(names), *names))


def _order(row: Row) -> bytes:
    return id_bytes(row["id"])


class _Stream:
    """Only XCLAIM makes an entry pending for a given consumer, and it needs that entry.

    So a pending entry that was deleted or trimmed gets a placeholder, which is removed at the end.
    """

    def __init__(self, record: Record) -> None:
        self._record, self._key = record, record.key
        self._length = 0
        self._trimmed = 0
        """The placeholders before the first entry."""

        self._deleted: list[str] = []
        """The ids of the other ones."""

    def _rows(self, *, of_entries: bool) -> Iterator[Row]:
        return (row for row in _items(self._record) if ("fields" in row) == of_entries)

    def steps(self, counts_entries: bool) -> Iterator[Step]:
        key = self._key
        others = list(self._rows(of_entries=False))
        (head,) = (row for row in others if "group" not in row)
        groups = [row for row in others if "entries_read" in row]
        pending = [row for row in others if "id" in row]
        yield from self._entries(sorted(pending, key=_order))
        if not self._length and not pending:  # XADD cannot make a stream whose last id is 0-0
            yield Step(("XGROUP", "CREATE", key, "empty", 0, "MKSTREAM"))
            yield Step(("XGROUP", "DESTROY", key, "empty"))
        for row in groups:
            yield Step(("XGROUP", "CREATE", key, raw(row["group"]), row["last_id"]))
        for row in others:
            if "seen_ms" in row:
                names = raw(row["group"]), raw(row["consumer"])
                yield Step(("XGROUP", "CREATECONSUMER", key, *names))
        yield from map(self._claim, pending)
        yield from (Step(("XDEL", key, name)) for name in self._deleted)
        if self._trimmed:  # XDEL would raise the highest deleted id
            yield Step(("XTRIM", key, "MAXLEN", self._length))
        yield Step(("XLEN", key), self._length)
        yield from self._counters(head, groups, counts_entries)

    def _entries(self, pending: Iterable[Row]) -> Iterator[Step]:
        # Of the rows with one id, that of the entry comes first.
        rows = heapq.merge(self._rows(of_entries=True), pending, key=_order)
        for name, same in itertools.groupby(rows, lambda row: row["id"]):
            if fields := next(same).get("fields"):
                self._length += 1
            elif self._length:
                self._deleted.append(name)
            else:
                self._trimmed += 1
            yield Step(("XADD", self._key, name, *map(raw, fields or ("", ""))))

    def _claim(self, row: Row) -> Step:
        owner = raw(row["group"]), raw(row["consumer"])
        state = ("TIME", row["delivered_ms"], "RETRYCOUNT", row["deliveries"])
        command = ("XCLAIM", self._key, *owner, 0, row["id"], *state, "FORCE", "JUSTID")
        return Step(command, [row["id"].encode()])

    def _counters(self, head: Row, groups: list[Row], counts_entries: bool) -> Iterator[Step]:
        command = ("XSETID", self._key, head["last_id"])
        if not counts_entries:
            yield Step(command)
            return
        added, deleted = head["entries_added"], head["max_deleted_id"]
        yield Step((*command, "ENTRIESADDED", added, "MAXDELETEDID", deleted))
        for row in groups:  # only now, because a server may limit this counter to the stream's
            if (read := row["entries_read"]) is not None:
                place = raw(row["group"]), row["last_id"]
                yield Step(("XGROUP", "SETID", self._key, *place, "ENTRIESREAD", read))
