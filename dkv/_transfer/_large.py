"""Reads and writes streams, and values of more than 1 MiB; see csrc/commands/value/dump.h."""

import os
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from dkv import errors
from dkv._client.blocking import is_unfinished
from dkv._client.calls import Level, key_text
from dkv._client.client_port import Connection, Ports
from dkv._client.drivers import BLOCKING, complete
from dkv._client.encoding import LONG_STRING, VALUE_MAX, Type, is_about_long
from dkv._client.requests import NO_WATCH, Watch, checked
from dkv._transfer import _fields, _parts, _streams
from dkv._transfer._exports import Record
from dkv._transfer._parts import END_BYTES, EXPIRING_HASH, Parts
from dkv._transfer._rows import NEW
from dkv.version import Version

if TYPE_CHECKING:
    from dkv.client import Client

ATTEMPTS = 10
PAUSE_S = 0.5
"""How often an export begins a key, or an import sends a part, and the pause in between."""

AT_ONCE_BYTES = 64 << 10
"""An import writes so small a stream with one request."""

LONG_S = 120
"""The time for a part with a long item; DKV_HEAVY_MS."""

_TEMPORARY = (errors.UnavailableError, errors.TimeoutError, errors.BusyError)


class UnfinishedError(errors.PreconditionError):
    """The key has only some of its items."""


def _run(
    client: "Client",
    key: bytes,
    *commands: list[bytes],
    watch: Watch = NO_WATCH,
    write: Level | None = None,
) -> tuple[list[Any], Watch]:
    whole = [[name, key, *rest] for name, *rest in commands]
    answers, state = client._commands(key, whole, watch, write, None)
    return [checked(key, answer) for answer in answers], state


# ---- reading ----


def _count(part: bytes) -> int:
    return int.from_bytes(part[:4], "little")


def _part(client: "Client", key: bytes, command: list[bytes]) -> bytes | None:
    try:
        (part,), _ = _run(client, key, command)
    except errors.InvalidArgumentError as error:
        if "upgrade this client" not in error.message:
            raise
        pieces: list[bytes] = []
        while more := _run(client, key, [*command, b"%d" % len(pieces)])[0][0]:
            pieces += more
        return b"".join(pieces)
    return part  # type: ignore[no-any-return]


def _sequence(client: "Client", key: bytes, handle: bytes, number: int) -> Iterator[bytes]:
    place = 0
    while part := _part(client, key, [b"DKV.DUMP", handle, b"%d" % number, b"%d" % place]):
        yield part
        place += _count(part)


def _pairs(parts: Iterator[bytes]) -> Iterator[tuple[bytes, bytes]]:
    return (pair for part in parts for pair in _parts.items_in(Type.HASH, part))


def _read_once(client: "Client", key: bytes) -> Record | None:
    (dumped, end_ms), state = _run(client, key, [b"DKV.DUMP"], [b"PEXPIRETIME"])
    if dumped is None:
        return None
    kind, value, handle = dumped
    record = Record(key, value, Version(*state[:2]), max(end_ms, 0), kind, client.database)
    return completed(client, record, handle)


def completed(client: "Client", record: Record, handle: bytes, time_ms: int = 0) -> Record:
    """The record with its parts, given the value and the handle that DKV.DUMP answers.

    A snapshot passes its time, which decides what fields have expired.
    """
    key, value, kind = record.key, record.value, record.type
    if is_unfinished([kind, value, handle]):
        raise UnfinishedError(
            f"an import of the key {key_text(key)} has not ended: repeat it, or delete the key"
        )
    if not handle:
        return record
    if kind == LONG_STRING:
        (value,) = _parts.items_in(Type.LIST, next(_sequence(client, key, handle, 0)))
        return record._replace(value=value, type=Type.STRING)
    if kind == Type.HASH and value:
        time_ms = time_ms or int.from_bytes(value[_fields.HEAD.size :], "little")
        fields, rows = (_sequence(client, key, handle, number) for number in (2, 1))
        return _fields.completed(record, value, fields, rows, time_ms)
    if kind == Type.STREAM:
        entries, others = (_pairs(_sequence(client, key, handle, number)) for number in (0, 1))
        parts = Parts.of(kind, _streams.rows_of(value, entries, others))
    else:
        parts = Parts(kind)
        for part in _sequence(client, key, handle, 0):
            parts.add(part)
    return record._replace(value=b"", parts=parts)


def read(client: "Client", key: bytes) -> Record | None:
    """A key of any type and size, as it was at one moment. None if it does not exist."""
    for _ in range(ATTEMPTS - 1):
        try:
            return _read_once(client, key)
        except _TEMPORARY:  # perhaps the nodes have freed the pages of that moment
            time.sleep(PAUSE_S)
    return _read_once(client, key)


def without_activity(record: Record) -> Record:
    """Drops the rows of a stream that 0.4.0 would refuse to import."""
    if record.type != Type.STREAM or not record.parts:
        return record
    rows = (row for part in record.parts for row in _streams.decode(part) if "active_ms" not in row)
    return record._replace(parts=Parts.of(Type.STREAM, rows))


# ---- writing ----


def _portions(parts: Parts) -> Iterator[tuple[int, list[Any]]]:
    """The number of a sequence, and as many items for it as a request should add."""
    for part in parts:
        items = _parts.items_in(parts.type, part)
        if parts.type == EXPIRING_HASH:
            for some in _parts.divided(parts.type, items):
                yield 0, [(name, value) for name, value, _ in some]
                if ends := [
                    (one, end.to_bytes(END_BYTES, "little")) for one, _, end in some if end
                ]:
                    yield 1, ends
            continue
        if parts.type != Type.STREAM:
            yield from ((0, some) for some in _parts.divided(parts.type, items))
            continue
        for number in (0, 1):
            rows = (row for row in items if ("fields" not in row) == number)
            pairs = (pair for row in rows for pair in _streams.stored(row))
            yield from ((number, some) for some in _parts.divided(Type.HASH, pairs))


def with_parts(record: Record) -> Record:
    """A long string travels like a list with one item."""
    if record.type or len(record.value) <= VALUE_MAX:
        return record
    return record._replace(parts=Parts.of(Type.LIST, [record.value]))


def _send_long(client: "Client", command: list[bytes]) -> None:
    """Only the Redis port takes such a command. It must be one that may be repeated."""
    deadline = time.monotonic() + LONG_S

    async def send(connection: Connection) -> None:
        await connection.ask(command, deadline)

    complete(Ports(client, BLOCKING).open(send, time.monotonic() + client._ms(None) / 1000)).close()


class _Load:
    """One try to replace a key."""

    def __init__(self, client: "Client", record: Record, write: Level) -> None:
        self._client, self._record, self._write = client, record, write
        has_pairs = record.type in (Type.STREAM, EXPIRING_HASH)
        self._kind = Type.HASH if has_pairs else record.type or Type.LIST
        self._id = os.urandom(8)
        self._given = 0
        self.has_begun = False
        """Whether a request of its own has replaced the key with an unfinished one."""

    def run(self, parts: Parts, watch: Watch) -> None:
        """Raises `ConditionError` if the key has changed since `watch`."""
        steps = [self._step(b"BEGIN", b"%d" % self._record.type)]
        if parts.size > AT_ONCE_BYTES:
            self._send(*steps, watch=watch)
            steps, watch, self.has_begun = [], NO_WATCH, True
        for number, items in _portions(parts):
            if not steps:
                self._add(number, items)
                continue
            part = _parts.encode(self._kind, items)
            steps.append(self._step(b"ADD", b"%d" % number, part))
            self._given += _count(part)
        end = self._step(b"END", parts.head, b"%d" % self._record.expires_ms)
        if steps:
            self._send(*steps, end, watch=watch)
        else:
            self._send_any(end)

    def _step(self, *words: bytes) -> list[bytes]:
        return [b"DKV.LOAD", self._id, b"%d" % self._given, *words]

    def _send(self, *steps: list[bytes], watch: Watch = NO_WATCH) -> None:
        _run(self._client, self._record.key, *steps, watch=watch, write=self._write)

    def _send_any(self, step: list[bytes]) -> None:
        """The step may have a long item, or meet one."""
        name, *rest = step
        if len(rest[-1]) <= VALUE_MAX:
            try:
                return self._send(step)
            except errors.InvalidArgumentError as error:
                if not is_about_long(error):
                    raise
        return _send_long(self._client, [name, self._record.key, *rest])

    def _add(self, number: int, items: list[Any]) -> None:
        part = _parts.encode(self._kind, items)
        for left in reversed(range(ATTEMPTS)):
            try:
                self._send_any(self._step(b"ADD", b"%d" % number, part))
            except errors.InvalidArgumentError:  # perhaps they touch too many pages
                if len(items) == 1:
                    raise
                self._add(number, items[: len(items) // 2])
                self._add(number, items[len(items) // 2 :])
                return
            except _TEMPORARY:
                if not left:
                    raise
                time.sleep(PAUSE_S)
            else:
                self._given += _count(part)
                return


def store(client: "Client", record: Record, parts: Parts, write: Level) -> bool:
    """Replaces the key, and returns whether the record is its newest value now.

    This is a new write. But if the record has a version, a key with a later one stays as it is.
    Raises `ConditionError` if the key changes just then.
    """
    watch = NO_WATCH
    if record.version != NEW:
        (dumped,), watch = _run(client, record.key, [b"DKV.DUMP"])
        if watch[:2] >= record.version and not is_unfinished(dumped):
            return watch[:2] == record.version
    _Load(client, record, write).run(parts, watch)
    return True


def absence(client: "Client", key: bytes, *, is_large: bool) -> Watch | None:
    """The state of a missing key; None if it exists.

    For a value that travels in parts, what a failed import has left of it counts as missing.
    """
    (exists,), watch = _run(client, key, [b"EXISTS"])
    if exists and is_large:
        (dumped,), watch = _run(client, key, [b"DKV.DUMP"])
        exists = dumped is not None and not is_unfinished(dumped)
    return None if exists else watch


def create(client: "Client", record: Record, parts: Parts, write: Level, watch: Watch) -> bool:
    """Writes a key whose `absence` is `watch`. False: another client has written it meanwhile.

    Raises `ConditionError` if that was before the first part, or if the key is missing again.
    """
    load = _Load(client, record, write)
    try:
        load.run(parts, watch)
    except errors.InvalidArgumentError as error:
        (dumped,), _ = _run(client, record.key, [b"DKV.DUMP"])
        if dumped is None and load.has_begun:
            raise errors.ConditionError(error.message) from None
        if dumped is None or is_unfinished(dumped):
            raise
        return False
    return True
