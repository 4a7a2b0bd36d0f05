"""Stores the records of an import."""

import contextlib
import functools
import secrets
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING

from dkv._client import encoding
from dkv._client.calls import Level, key_text, level_number
from dkv._client.encoding import Type
from dkv._client.requests import NO_WATCH, Watch, checked
from dkv._transfer import _fields, _large
from dkv._transfer._exports import RECEIPTS, Record
from dkv._transfer._parts import EXPIRING_HASH, Parts, items_in
from dkv._transfer._rows import NEW, now_ms
from dkv.errors import BusyError, ConditionError, Error
from dkv.version import Version

if TYPE_CHECKING:
    from dkv.client import Client

THREADS = 32
"""Collections that are stored as new writes at once."""

REQUEST_BYTES = (2 << 20) - (64 << 10)
"""The items in one request: DKV_COMMANDS_BYTES_MAX, less room for the keys and other arguments."""

_HLC_FLAGS = 3
"""DKV_HLC_FLAGS in csrc/common/model/record.h."""

_LARGE = threading.Semaphore(2)
"""Each request for a large collection may fill 32 MiB of a node's memory."""

_ADDS = {Type.HASH: b"HSET", Type.SET: b"SADD", Type.ZSET: b"ZADD", Type.LIST: b"RPUSH"}


def store(
    client: "Client", records: Sequence[Record], write: Level, *, as_new: bool
) -> list[bool | Error]:
    """Stores records in the database of the client. Says whether each is now the newest of its key.

    Unless they are stored as new, records keep their versions, so newer ones stay. Any client can
    store receipts.
    """
    if as_new:
        records = [record._replace(version=NEW) for record in records]
    records = list(map(_large.with_parts, records))
    # Only the copy of a write can bring a type. A new or large collection needs commands.
    by_commands = [bool(one.parts or (one.type and one.version == NEW)) for one in records]
    puts = [record for record, is_new in zip(records, by_commands, strict=True) if not is_new]
    others = [record for record, is_new in zip(records, by_commands, strict=True) if is_new]
    copied = iter(
        client._native.copy_many(
            [record.key for record in puts],
            [record.value for record in puts],
            [(*record.version, record.expires_ms, record.type) for record in puts],
            level_number(write),
            client._ms(None),
            ... if records and records[0].database == RECEIPTS else None,
        )
    )
    with ThreadPoolExecutor(THREADS) as threads:
        replaced = threads.map(lambda record: _result(_replace, client, record, write), others)
        results = [next(replaced if is_new else copied) for is_new in by_commands]
    return [result if isinstance(result, bool | Error) else True for result in results]


class Restorer:
    """Stores records as new writes like `store`, but sends small collections in one batch.

    Only a copy can carry a type, and a copy needs a version. So the first collection is written
    with commands, and the others borrow its time. Those whose key has a later version fall back
    to commands. An origin of our own and a rising time keep two values from sharing a version.
    """

    def __init__(self) -> None:
        self._version = Version(0, secrets.randbits(63) | 1)

    def _renew(self, client: "Client", record: Record, write: Level) -> bool:
        """Stores the record. Returns whether that has yielded a new version."""
        _replace(client, record, write)
        (exists,), state = _large._run(client, record.key, [b"EXISTS"])
        version = Version(state[0] & ~_HLC_FLAGS, self._version[1])
        if not exists or version <= self._version:
            return False
        self._version = version
        return True

    def store(self, client: "Client", records: list[Record], write: Level) -> list[bool | Error]:
        """The records must have distinct keys, unless they have expired."""
        now, done = now_ms(), set()
        alive = (one for one in records if not 0 < one.expires_ms <= now)
        small = [one for one in alive if one.type and not one.parts]
        if len(small) > 1 and _result(self._renew, client, small[0], write) is True:
            copies = [one._replace(version=self._version) for one in small[1:]]
            results = [True, *store(client, copies, write, as_new=False)]
            done = {one.key for one, result in zip(small, results, strict=True) if result is True}
        others = [one for one in records if one.key not in done]
        stored = iter(store(client, others, write, as_new=True))
        return [one.key in done or next(stored) for one in records]


def store_missing(
    client: "Client",
    records: Sequence[Record],
    write: Level,
    *,
    is_dry: bool = False,
    in_doubt: set[bytes] | None = None,
) -> list[bool | Error]:
    """Stores the records whose keys do not exist, as new writes. Says whether it has stored each.

    Each write has the condition that its key is still missing. With `is_dry`, this only looks.
    `in_doubt` gets the keys whose write has an unknown outcome. Pass it again with these records:
    one counts as stored if its key has its value.
    """
    create = functools.partial(_create_once, set() if in_doubt is None else in_doubt)
    action = _is_missing if is_dry else create
    records = list(map(_large.with_parts, records))
    with ThreadPoolExecutor(THREADS) as threads:
        return list(threads.map(lambda record: _result(action, client, record, write), records))


def _parts(record: Record) -> Iterator[list[bytes]]:
    """The arguments that add all items. Only scores, which become text, can need two parts."""
    content = encoding.decode(record.type, record.value)
    if isinstance(content, list):
        yield content
    elif record.type == Type.HASH:
        yield [part for pair in content.items() for part in pair]
    else:
        part: list[bytes] = []
        size = 0
        for member, score in content.items():
            text = repr(score).encode()
            size += (length := 8 + len(text) + len(member))
            if size > REQUEST_BYTES:
                yield part
                part, size = [], length
            part += (text, member)
        yield part


def _result(
    action: Callable[["Client", Record, Level], bool],
    client: "Client",
    record: Record,
    write: Level,
) -> bool | Error:
    is_large = record.parts and record.parts.size > _large.AT_ONCE_BYTES
    try:
        with _LARGE if is_large else contextlib.nullcontext():
            return action(client, record, write)
    except ConditionError:  # this can also happen without a change
        return BusyError(f"the key {key_text(record.key)} changes all the time")
    except Error as error:
        return error


def _send(
    client: "Client", record: Record, commands: list[list[bytes]], watch: Watch, write: Level
) -> None:
    """Runs the commands, and gives the key its end, all at once."""
    key = record.key
    last = [[b"PEXPIREAT", key, b"%d" % record.expires_ms]] if record.expires_ms else []
    for answer in client._commands(key, [*commands, *last], watch, write, None)[0]:
        checked(key, answer)


def _replace(client: "Client", record: Record, write: Level) -> bool:
    if record.parts:
        return _large.store(client, record, record.parts, write)
    first = [[b"DEL", record.key]]
    for part in _parts(record):
        add = [_ADDS[Type(record.type)], record.key, *part]
        _send(client, record, [*first, add], NO_WATCH, write)
        first = []
    return True


def _is_missing(client: "Client", record: Record, _: Level) -> bool:
    return _large.absence(client, record.key, is_large=bool(record.parts)) is not None


def _checksum(record: Record) -> int:
    """Of the value. Only that of a list depends on the order of the items."""
    if not record.type:
        return hash(record.value)
    parts = record.parts or [record.value]
    items = (repr(item) for part in parts for item in items_in(record.type, part))
    return sum(map(hash, map(repr, enumerate(items)) if record.type == Type.LIST else items))


def is_same_value(one: Record, other: Record, slack_ms: int = 0) -> bool:
    """Whether both have the same type and content. The ends of fields may differ by `slack_ms`."""
    if EXPIRING_HASH in (types := {one.type, other.type}):
        return types.issubset(_fields.HASHES) and _fields.are_same(one, other, slack_ms)
    return (one.type, _checksum(one)) == (other.type, _checksum(other))


def _has_value(client: "Client", record: Record) -> bool:
    try:
        found = _large.read(client, record.key)
    except _large.UnfinishedError:
        return False
    return found is not None and is_same_value(found, record)


def _create_once(in_doubt: set[bytes], client: "Client", record: Record, write: Level) -> bool:
    try:
        is_created = _create(client, record, write)
    except Error as error:
        if error.outcome == "unknown":
            in_doubt.add(record.key)
        raise
    return is_created or (record.key in in_doubt and _has_value(client, record))


def _create(client: "Client", record: Record, write: Level) -> bool:
    parts, command = record.parts, [b"SET", record.key, record.value]
    if record.type and not parts:
        first, *more = _parts(record)
        command = [_ADDS[Type(record.type)], record.key, *first]
        if more:  # another client could write between two commands
            parts = Parts.of(record.type, items_in(record.type, record.value))
    if not (watch := _large.absence(client, record.key, is_large=bool(parts))):
        return False
    if parts:
        return _large.create(client, record, parts, write, watch)
    _send(client, record, [command], watch, write)
    return True
