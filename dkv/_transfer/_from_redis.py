"""Reads the keys of a running Redis, for `dkv import redis://host:port`.

It only reads there. It asks for the size of each value first, and reads streams and large
collections in parts (_redis_parts.py). So it holds a bounded number of bytes.
"""

import contextlib
import re
from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple

from dkv import errors
from dkv._client.addresses import DATABASES
from dkv._client.encoding import NAMES, Type, encode
from dkv._transfer import _redis_parts
from dkv._transfer._exports import Record
from dkv._transfer._left_out import LeftOut
from dkv._transfer._libraries import are_hidden
from dkv._transfer._parts import EXPIRING_HASH, Field, Parts, in_tree_order, items_in
from dkv._transfer._redis_connection import Command, Connection, connected, lacks_command
from dkv._transfer._rows import (
    EXPIRES_MAX_MS,
    KEY_MAX,
    LONG_MAX,
    NEW,
    VALUE_MAX,
    Reading,
    now_ms,
    shown,
)

SCAN_KEYS = 1000
FETCH_BYTES = 8 << 20

PROBED_DATABASES = 4096
"""Without INFO, the import looks for keys in so many databases at most."""

ITEMS_MAX = VALUE_MAX // 4
"""Each item of a collection takes 4 bytes besides its own, so one with more is above 1 MiB."""

MEMORY_MAX = 32 << 20
"""Redis needs less memory than this for each collection of up to 1 MiB."""

_GONE, _NO_END = -2, -1
"""Answers to PTTL and HPTTL."""


class _Kind(NamedTuple):
    """How to read a type. The key follows the first word of each command."""

    type: Type
    length: str
    read: str


_KINDS = {
    b"string": _Kind(Type.STRING, "STRLEN", "GET"),
    b"hash": _Kind(Type.HASH, "HLEN", "HGETALL"),
    b"set": _Kind(Type.SET, "SCARD", "SMEMBERS"),
    b"zset": _Kind(Type.ZSET, "ZCARD", "ZRANGE 0 -1 WITHSCORES"),
    b"list": _Kind(Type.LIST, "LLEN", "LRANGE 0 -1"),
    b"stream": _Kind(Type.STREAM, "XLEN", ""),
}
_STRING = _KINDS[b"string"]

_TOO_LARGE = f"with a value of more than {LONG_MAX:,} bytes"

Found = tuple[bytes, _Kind]
"""A key, and how to read it."""


def _command(words: str, key: bytes) -> Command:
    name, *rest = words.split()
    return name, key, *rest


def _value(kind: _Kind, answer: Any) -> bytes | None:
    """The bytes for the answer to `kind.read`; None if the key is gone."""
    if kind is _STRING or not answer:
        return answer if isinstance(answer, bytes) else None
    if kind.type == Type.ZSET:
        answer = dict(zip(answer[::2], map(float, answer[1::2]), strict=True))
    elif kind.type == Type.HASH:
        answer = dict(zip(answer[::2], answer[1::2], strict=True))
    return encode(kind.type, answer)


def _living(pairs: list[bytes], ends: list[int]) -> Iterator[Field]:
    """Leaves out the fields that have expired or were deleted since they were read."""
    for at, end in enumerate(ends or [_NO_END] * (len(pairs) // 2)):
        if end > EXPIRES_MAX_MS:
            raise ValueError("a field expires after the year 10889")
        if end != _GONE:
            yield pairs[2 * at], pairs[2 * at + 1], max(end, 0)


def is_url(source: str) -> bool:
    """Whether the argument of `dkv import` names a Redis."""
    return source.startswith(("redis://", "rediss://", "unix://"))


class Source:
    """Some databases of a Redis."""

    def __init__(self, server: Connection, reading: Reading, prefix: bytes) -> None:
        self.server = server
        self.left_out = LeftOut()
        self._ask = server.ask
        self._reading = reading
        self._key_max = KEY_MAX - len(prefix)
        self._sizes = _used_databases(server, reading)
        self._total = sum(self._sizes.values())
        self._fields_can_expire: bool | None = None
        self._seen = self._database = 0

    @property
    def databases(self) -> list[int]:
        """The numbers of the databases that are read."""
        return list(self._sizes)

    @property
    def was_empty(self) -> bool:
        """Whether no database had a key at the beginning, as far as this user can see."""
        return not self._total and not databases_in(self.server.info)

    def was_emptied(self) -> bool:
        """Whether a database that had keys at the beginning has none now."""
        return any(size and not _size_of(self.server, one) for one, size in self._sizes.items())

    def share(self) -> float:
        """About which share of the keys was read."""
        return min(1.0, self._seen / max(1, self._total))

    def begin_again(self) -> None:
        """Precedes another reading of all keys."""
        self.left_out = LeftOut()
        self._total, self._seen = max(self._total, self._seen), 0

    def _select(self, database: int) -> None:
        self.server.select(database)
        self._database = database

    def _refuse(self, key: bytes, reason: str) -> None:
        self.left_out.add(self._database, key, reason)

    def _refuse_for(self, key: bytes, error: Exception) -> None:
        self._refuse(key, f"that Redis did not return ({type(error).__name__})")

    def _note_gone(self, key: bytes) -> None:
        self._reading.note(
            "gone", f"keys such as {shown(key)} expired or were deleted during the import"
        )

    def typed(self, database: int, keys: list[bytes], *, any_database: bool) -> Iterator[Found]:
        """The keys whose names and types dkv can take.

        Refuses those in a database that dkv lacks, unless `any_database` is set.
        """
        self._select(database)
        self.left_out.forget(database, keys)
        for key, name in zip(keys, self._ask(("TYPE", key) for key in keys), strict=True):
            if isinstance(name, Exception):
                self._refuse_for(key, name)
            elif name == b"none":
                self._note_gone(key)
            elif database >= DATABASES and not any_database:
                self._refuse(key, f"in database {database}, which dkv does not have")
            elif name not in _KINDS:
                self._refuse(key, f"of the type {shown(name)}")
            elif not 0 < len(key) <= self._key_max:
                limit = f"{self._key_max:,} bytes"
                self._refuse(key, f"with a key that is empty or has more than {limit}")
            else:
                yield key, _KINDS[name]

    def _sized(self, found: list[Found], large: list[Found]) -> Iterator[tuple[Found, int]]:
        """The keys to read at once, each with about its size. Adds the others to `large`."""
        collections: list[Found] = []
        lengths = self._ask(_command(kind.length, key) for key, kind in found)
        for (key, kind), length in zip(found, lengths, strict=True):
            if isinstance(length, Exception):
                self._refuse_for(key, length)
            elif kind is _STRING and length > LONG_MAX:
                self._refuse(key, _TOO_LARGE)
            elif kind is _STRING:
                yield (key, kind), length
            elif kind.type == Type.STREAM or length > ITEMS_MAX:
                large.append((key, kind))
            else:
                collections.append((key, kind))
        usages = self._ask(("MEMORY", "USAGE", key, "SAMPLES", 0) for key, _ in collections)
        for (key, kind), usage in zip(collections, usages, strict=True):
            if not isinstance(usage, int):  # the command may be disabled
                yield (key, kind), FETCH_BYTES
            elif usage > MEMORY_MAX:
                large.append((key, kind))
            else:
                yield (key, kind), usage

    def _groups(self, keys: list[Found], large: list[Found]) -> Iterator[list[Found]]:
        """The keys to fetch, in groups with about FETCH_BYTES."""
        group: list[Found] = []
        total = 0
        for found, size in self._sized(keys, large):
            group.append(found)
            total += size
            if total >= FETCH_BYTES:
                yield group
                group, total = [], 0
        yield group

    def _ends_of_fields(self, hashes: dict[bytes, list[bytes]]) -> dict[bytes, Any]:
        """For each key, an error, or the ends of these fields: a time, _NO_END or _GONE.

        Empty for a Redis before 7.4.
        """
        if hashes and self._fields_can_expire is None:
            (answer,) = self._ask([("HPTTL", next(iter(hashes)), "FIELDS", 1, "field")])
            self._fields_can_expire = not lacks_command(answer)
        if not self._fields_can_expire:
            return {}
        asked_ms = now_ms()
        answers = self._ask(
            ("HPTTL", key, "FIELDS", len(names), *names) for key, names in hashes.items()
        )
        return {
            key: answer
            if isinstance(answer, Exception)
            else [ms if ms < 0 else asked_ms + ms for ms in answer]
            for key, answer in zip(hashes, answers, strict=True)
        }

    def _read(self, group: list[Found]) -> Iterator[tuple[Found, Any, int, list[int]]]:
        """The answers to `kind.read` and to PTTL, and any `_ends_of_fields`."""
        answers = self._ask(
            _command(one, key) for key, kind in group for one in (kind.read, "PTTL")
        )
        read = list(zip(group, answers[::2], answers[1::2], strict=True))
        ends_of = self._ends_of_fields(
            {
                key: answer[::2]
                for (key, kind), answer, _ in read
                if kind.type == Type.HASH and answer and isinstance(answer, list)
            }
        )
        for (key, kind), answer, left_ms in read:
            ends = ends_of.get(key, [])
            if failed := [one for one in (answer, left_ms, ends) if isinstance(one, Exception)]:
                self._refuse_for(key, failed[0])
            else:
                yield (key, kind), answer, left_ms, ends

    def _fetch(self, group: list[Found], database: int) -> Iterator[Record]:
        asked_ms = now_ms()
        for (key, kind), answer, left_ms, ends in self._read(group):
            if any(end != _NO_END for end in ends):
                fields = _living(answer, ends)
                yield from self._in_parts(key, EXPIRING_HASH, fields, database)
            elif (value := _value(kind, answer)) is None or left_ms == _GONE:
                self._note_gone(key)
            elif len(value) > LONG_MAX and kind is _STRING:
                self._refuse(key, _TOO_LARGE)
            elif len(value) > VALUE_MAX and kind is not _STRING:
                yield from self._in_parts(key, kind.type, items_in(kind.type, value), database)
            else:
                record = Record(key, value, NEW, 0, kind.type, database)
                yield from self._ending(record, asked_ms, left_ms)

    def _ending(self, record: Record, asked_ms: int, left_ms: int) -> Iterator[Record]:
        """The record with its end, if dkv can take that."""
        if asked_ms + left_ms > EXPIRES_MAX_MS:
            self._refuse(record.key, "with an expiry after the year 10889")
        else:
            yield record._replace(expires_ms=0 if left_ms == _NO_END else asked_ms + left_ms)

    def _scanned_fields(self, key: bytes) -> Iterator[Field]:
        for pairs in _redis_parts.scanned(self.server, "HSCAN", key):
            asked = {key: pairs[::2]} if pairs else {}
            if isinstance(ends := self._ends_of_fields(asked).get(key, []), Exception):
                raise ends
            yield from _living(pairs, ends)

    def _in_parts(
        self, key: bytes, kind: int, items: Iterable[Any], database: int
    ) -> Iterator[Record]:
        """The record with these items, which may still come from Redis, unless it is refused."""
        import redis

        try:
            parts = in_tree_order(Parts.of(kind, items))
            asked_ms, left_ms = now_ms(), self.server.one("PTTL", key)
        except errors.Error:
            raise
        except redis.ResponseError as error:
            if self._ask([("EXISTS", key)]) == [0]:
                self._note_gone(key)
            else:
                self._refuse_for(key, error)
        except ValueError:
            name = NAMES[Type.HASH if kind == EXPIRING_HASH else kind]
            self._refuse(key, f"with an item in a {name} that is beyond dkv's limits")
        else:
            if left_ms == _GONE or not parts.count:
                self._note_gone(key)
            else:
                record = Record(key, b"", NEW, 0, parts.type, database, parts)
                yield from self._ending(record, asked_ms, left_ms)

    def _fetch_large(self, key: bytes, kind: _Kind, database: int) -> Iterator[Record]:
        before = self._ask([(kind.length, key)])
        if kind.type == Type.HASH:
            records = list(self._in_parts(key, EXPIRING_HASH, self._scanned_fields(key), database))
        else:
            items = _redis_parts.items(self.server, kind.type, key)
            records = list(self._in_parts(key, kind.type, items, database))
        if records and kind.type == Type.LIST and self._ask([(kind.length, key)]) != before:
            self._reading.note(
                "changed",
                f"large lists such as {shown(key)} changed while they were read, so items may be "
                "missing or repeated: stop the writers, and import again",
            )
        yield from records

    def pages(
        self, database: int, is_wanted: Callable[[bytes], bool] | None
    ) -> Iterator[list[bytes]]:
        """The names of all keys that exist from the beginning to the end. Some may come twice."""
        cursor = None
        while cursor != b"0":
            self._select(database)
            cursor, listed = self.server.one("SCAN", cursor or 0, "COUNT", SCAN_KEYS)
            yield list(filter(is_wanted, listed)) if is_wanted else listed
            self.server.check()
            self._seen += len(listed)

    def read(self, database: int, found: list[Found]) -> Iterator[Record]:
        """The records of these keys, except those that are gone or refused."""
        self._select(database)
        large: list[Found] = []
        for group in self._groups(found, large):
            yield from self._fetch(group, database)
        for key, kind in large:
            yield from self._fetch_large(key, kind, database)

    def lacks(self, database: int, keys: list[bytes]) -> list[bytes]:
        """The keys that do not exist. A key that the user may not read is not among them."""
        import redis

        self._select(database)
        answers = self._ask(("EXISTS", key) for key in keys)
        for answer in answers:
            if not isinstance(answer, int | redis.exceptions.NoPermissionError):
                raise answer
        return [key for key, answer in zip(keys, answers, strict=True) if answer == 0]

    def records(
        self, *, any_database: bool = False, is_wanted: Callable[[bytes], bool] | None = None
    ) -> Iterator[Record]:
        """The records of `pages`, for all databases.

        Neither reads nor refuses a key for which `is_wanted` is false.
        """
        for database in self._sizes:
            for keys in self.pages(database, is_wanted):
                found = list(self.typed(database, keys, any_database=any_database))
                yield from self.read(database, found)
        self.note_the_rest()

    def note_the_rest(self) -> None:
        """Notes what the source may have besides the keys that it has listed."""
        _note_other_databases(self.server, self._reading)
        _note_the_rest(self.server, self._reading, self._seen)
        _note_settings(self.server, self._reading)


def databases_in(info: dict[str, str]) -> list[int]:
    """The databases that have keys, according to INFO."""
    return sorted(int(name[2:]) for name in info if re.fullmatch(r"db\d+", name))


def _size_of(server: Connection, database: int) -> int:
    server.select(database)
    return int(server.one("DBSIZE"))


def _probed_databases(server: Connection, reading: Reading) -> dict[int, int]:
    """The databases that have keys, with their numbers of keys, for a user without INFO."""
    import redis

    sizes = {0: _size_of(server, 0)}
    try:
        for number in range(1, PROBED_DATABASES):
            sizes[number] = _size_of(server, number)
    except redis.exceptions.NoPermissionError:
        reading.note(
            "databases",
            f"this user may use neither INFO nor SELECT {number}, so the databases from {number} "
            "on were not read",
        )
    except redis.ResponseError:  # there are no more
        pass
    return {number: size for number, size in sizes.items() if size} or {0: 0}


def _used_databases(server: Connection, reading: Reading) -> dict[int, int]:
    """The databases to read and their sizes: the one in the address, or all that have keys."""
    named = server.named_database
    if named is None and not server.info:
        return _probed_databases(server, reading)
    used = databases_in(server.info) if named is None else [named]
    return {number: _size_of(server, number) for number in used or [0]}


def _note_other_databases(server: Connection, reading: Reading) -> None:
    named = server.named_database
    others = ", ".join(str(number) for number in databases_in(server.info) if number != named)
    if named is not None and others:
        reading.note(
            "databases",
            f"other databases of this Redis have keys, too: {others}; an address without "
            f"/{named} imports all",
        )


def _hello(server: Connection) -> dict[bytes, Any]:
    """What HELLO, which needs no right, tells a user without INFO."""
    (answer,) = [None] if server.info else server.ask([("HELLO", 2)])
    return dict(zip(answer[::2], answer[1::2], strict=True)) if type(answer) is list else {}


def is_shard(server: Connection) -> bool:
    """Whether this is a node of a Redis Cluster. Each of dkv's own nodes lists all keys."""
    info = server.info
    is_cluster = info.get("cluster_enabled") == "1" or _hello(server).get(b"mode") == b"cluster"
    return is_cluster and "dkv_node" not in info


def _note_the_rest(server: Connection, reading: Reading, n_keys: int) -> None:
    info, hello = server.info, _hello(server)
    if is_shard(server):
        reading.note("cluster", "this is one node of a Redis Cluster: import each of its primaries")
    if info.get("master_link_status", "up") != "up":
        reading.note(
            "replica",
            f"this replica lost its primary {int(info['master_link_down_since_seconds']):,} "
            "seconds ago, and lacks later writes",
        )
    if hello.get(b"role") == b"replica":
        doubt = "only INFO could show that it has synchronised, and this user may not use it"
        if not n_keys:
            raise errors.PreconditionError(f"{server.name} is a replica without keys; {doubt}")
        reading.note("replica", f"this Redis is a replica; {doubt}")
    if are_hidden(server):
        reading.note(
            "functions", "the functions were left out: this user may not use FUNCTION LIST"
        )


def _note_settings(server: Connection, reading: Reading) -> None:
    """Names those that programs may depend on, if this user may read them."""
    policy = server.info.get("maxmemory_policy", "noeviction")
    if policy != "noeviction" and server.info.get("maxmemory", "0") != "0":
        option = " --volatile" if policy.startswith("volatile") else ""
        reading.note(
            "eviction",
            f"this Redis evicts keys ({policy}), and the import copies no settings: give each "
            f"cache a budget with `dkv cache DATABASE --size SIZE{option}`",
        )
    match server.ask([("CONFIG", "GET", "notify-keyspace-events")]):
        case [[_, bytes(letters)]] if letters:
            reading.note(
                "events",
                f"this Redis has notify-keyspace-events {shown(letters)}, and the import copies no "
                "settings: set the same letters in dkv with CONFIG SET",
            )


@contextlib.contextmanager
def opened(url: str, timeout: float, reading: Reading, prefix: bytes = b"") -> Iterator[Source]:
    """Connects. The source refuses keys that would be too long with `prefix` before them."""
    with connected(url, timeout) as server:
        yield Source(server, reading, prefix)
