"""Reads the keys of a running Redis, for `dkv import redis://host:port`.

It only reads there. It asks for the size of each value first, so it never fetches one that is far
too large for dkv, and holds a bounded number of bytes.
"""

import contextlib
import functools
import os
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from dkv import errors
from dkv._addresses import DATABASES
from dkv._encoding import NAMES, Type, encode
from dkv._transfer._exports import Record
from dkv._transfer._rows import EXPIRES_MAX_MS, KEY_MAX, NEW, VALUE_MAX, Reading, now_ms, shown

SCAN_KEYS = 1000
FETCH_BYTES = 8 << 20
EXAMPLES = 3

ITEMS_MAX = VALUE_MAX // 4
"""Each item of a collection takes 4 bytes besides its own."""

MEMORY_MAX = 32 << 20
"""Redis needs less memory than this for each collection that dkv can store."""

_GONE, _NO_END = -2, -1
"""Answers to PTTL."""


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
}
_STRING = _KINDS[b"string"]

_Found = tuple[bytes, _Kind]


def _command(words: str, key: bytes) -> tuple[Any, ...]:
    name, *rest = words.split()
    return name, key, *rest


def _too_large(kind: _Kind) -> str:
    what = "value" if kind is _STRING else NAMES[kind.type]
    return f"with a {what} of more than {VALUE_MAX:,} bytes"


def _value(kind: _Kind, answer: Any) -> bytes | None:
    """The bytes for the answer to `kind.read`; None if the key is gone."""
    if kind is _STRING or not answer:
        return answer if isinstance(answer, bytes) else None
    if kind.type == Type.ZSET:
        answer = dict(zip(answer[::2], map(float, answer[1::2]), strict=True))
    return encode(kind.type, answer if isinstance(answer, dict) else list(answer))


def is_url(source: str) -> bool:
    """Whether the argument of `dkv import` names a Redis."""
    return source.startswith(("redis://", "rediss://"))


class Source:
    """Some databases of a Redis."""

    def __init__(self, servers: dict[int, Any], reading: Reading) -> None:
        self._servers = servers
        self._server: Any = None
        self._reading = reading
        self._total = sum(server.dbsize() for server in servers.values())
        self._seen = 0
        self._examples: dict[str, list[str]] = {}
        self.refused: Counter[str] = Counter()
        """The number of keys that dkv cannot take, for each reason."""

    @property
    def databases(self) -> list[int]:
        """The numbers of the databases that are read."""
        return list(self._servers)

    def share(self) -> float:
        """About which share of the keys was read."""
        return min(1.0, self._seen / max(1, int(self._total)))

    def refusals(self) -> Iterator[str]:
        """A line for each reason, with some of its keys."""
        for reason, count in self.refused.most_common():
            more = ", ..." * (count > EXAMPLES)
            yield f"{count:,} {reason}: {', '.join(self._examples[reason])}{more}"

    def _refuse(self, key: bytes, reason: str) -> None:
        self.refused[reason] += 1
        if self.refused[reason] <= EXAMPLES:
            self._examples.setdefault(reason, []).append(shown(key))

    def _refuse_for(self, key: bytes, error: Exception) -> None:
        self._refuse(key, f"that Redis did not return ({type(error).__name__})")

    def _note_gone(self, key: bytes) -> None:
        self._reading.note(
            "gone", f"keys such as {shown(key)} expired or were deleted during the import"
        )

    def _ask(self, commands: Iterable[tuple[Any, ...]]) -> list[Any]:
        """The answers or errors of the commands."""
        pipeline = self._server.pipeline(transaction=False)
        for command in commands:
            pipeline.execute_command(*command)
        return list(pipeline.execute(raise_on_error=False))

    def _typed(self, keys: list[bytes]) -> Iterator[_Found]:
        """The keys whose names and types dkv can take."""
        for key, name in zip(keys, self._ask(("TYPE", key) for key in keys), strict=True):
            if isinstance(name, Exception):
                self._refuse_for(key, name)
            elif name == b"none":
                self._note_gone(key)
            elif name not in _KINDS:
                self._refuse(key, f"of the type {shown(name)}")
            elif not 0 < len(key) <= KEY_MAX:
                self._refuse(key, f"with a key that is empty or has more than {KEY_MAX:,} bytes")
            else:
                yield key, _KINDS[name]

    def _sized(self, found: list[_Found]) -> Iterator[tuple[_Found, int]]:
        """The keys whose values may fit into dkv, each with about its size."""
        collections: list[_Found] = []
        lengths = self._ask(_command(kind.length, key) for key, kind in found)
        for (key, kind), length in zip(found, lengths, strict=True):
            if isinstance(length, Exception):
                self._refuse_for(key, length)
            elif length > (VALUE_MAX if kind is _STRING else ITEMS_MAX):
                self._refuse(key, _too_large(kind))
            elif kind is _STRING:
                yield (key, kind), length
            else:
                collections.append((key, kind))
        usages = self._ask(("MEMORY USAGE", key, "SAMPLES", 0) for key, _ in collections)
        for (key, kind), usage in zip(collections, usages, strict=True):
            if not isinstance(usage, int):  # the command may be disabled
                yield (key, kind), FETCH_BYTES
            elif usage > MEMORY_MAX:
                self._refuse(key, _too_large(kind))
            else:
                yield (key, kind), usage

    def _groups(self, keys: list[bytes]) -> Iterator[list[_Found]]:
        """The keys to fetch, in groups with about FETCH_BYTES."""
        group: list[_Found] = []
        total = 0
        for found, size in self._sized(list(self._typed(keys))):
            group.append(found)
            total += size
            if total >= FETCH_BYTES:
                yield group
                group, total = [], 0
        yield group

    def _fetch(self, group: list[_Found], database: int) -> Iterator[Record]:
        asked_ms = now_ms()
        answers = self._ask(
            _command(one, key) for key, kind in group for one in (kind.read, "PTTL")
        )
        for (key, kind), answer, left_ms in zip(group, answers[::2], answers[1::2], strict=True):
            if isinstance(answer, Exception) or isinstance(left_ms, Exception):
                self._refuse_for(key, answer if isinstance(answer, Exception) else left_ms)
            elif (value := _value(kind, answer)) is None or left_ms == _GONE:
                self._note_gone(key)
            elif len(value) > VALUE_MAX:
                self._refuse(key, _too_large(kind))
            elif asked_ms + left_ms > EXPIRES_MAX_MS:
                self._refuse(key, "with an expiry after the year 10889")
            else:
                end_ms = 0 if left_ms == _NO_END else asked_ms + left_ms
                yield Record(key, value, NEW, end_ms, kind.type, database)

    def records(self, *, any_database: bool = False) -> Iterator[Record]:
        """All keys that exist from the beginning to the end. Redis may list some of them twice.

        Refuses those in databases that dkv lacks, unless `any_database` is set.
        """
        for database, server in self._servers.items():
            self._server, cursor = server, None
            while cursor != 0:
                cursor, keys = self._server.scan(cursor or 0, count=SCAN_KEYS)
                if database < DATABASES or any_database:
                    for group in self._groups(keys):
                        yield from self._fetch(group, database)
                else:
                    for key in keys:
                        self._refuse(key, f"in database {database}, which dkv does not have")
                self._seen += len(keys)


def _used_databases(
    server_of: Callable[[int], Any], reading: Reading, named: int | None
) -> list[int]:
    """The databases to read: the one that the address names, or all that have keys."""
    import redis

    try:
        info = server_of(named or 0).info()
    except redis.ResponseError:  # the user may lack the right
        used = [0]
        with contextlib.suppress(redis.ResponseError):
            for number in range(1, DATABASES if named is None else 0):
                used += [number] * bool(server_of(number).dbsize())
        return used if named is None else [named]
    if info.get("cluster_enabled") and "dkv_node" not in info:  # dkv's nodes list all keys
        reading.note("cluster", "this is one node of a Redis Cluster: import each of its primaries")
    used = sorted(int(name[2:]) for name in info if re.fullmatch(r"db\d+", name))
    if named is None:
        return used or [0]
    if others := ", ".join(str(number) for number in used if number != named):
        reading.note(
            "databases",
            f"other databases of this Redis have keys, too: {others}; an address without "
            f"/{named} imports all",
        )
    return [named]


@contextlib.contextmanager
def opened(url: str, timeout: float, reading: Reading) -> Iterator[Source]:
    """Connects, and turns the errors of redis-py into those of dkv. No message has the password."""
    try:
        import redis
    except ImportError:
        raise errors.PreconditionError(
            "importing from Redis needs redis-py, the extra `redis` of dkv: pip install redis"
        ) from None
    try:
        parts = urlsplit(url)
        if not parts.hostname or not re.fullmatch(r"/?[0-9]*", parts.path):
            raise ValueError
        if "#" in url or "@" in parts.query:  # the host would be a part of the password
            raise ValueError
        pool: Any = redis.ConnectionPool.from_url(
            url,
            password=os.environ.get("REDISCLI_AUTH"),
            protocol=2,
            socket_timeout=timeout,
            socket_connect_timeout=timeout,
        )
        pool.connection_kwargs["decode_responses"] = False
        pool.connection_class(**pool.connection_kwargs)  # checks the options; does not connect
    except (ValueError, TypeError, redis.RedisError):
        raise errors.InvalidArgumentError(
            "write the address of Redis as redis://[USER:PASSWORD@]HOST[:PORT][/DATABASE], with "
            "options that redis-py knows; percent-encode / ? # and @ in a password"
        ) from None
    name = f"Redis at {parts.netloc.rpartition('@')[2]}"
    pools = contextlib.ExitStack()

    @functools.cache
    def server_of(database: int) -> Any:
        options = pool.connection_kwargs | {"db": database}
        own = redis.ConnectionPool(connection_class=pool.connection_class, **options)
        pools.callback(own.disconnect)
        return redis.Redis(connection_pool=own)

    try:
        databases = _used_databases(server_of, reading, pool.connection_kwargs.get("db"))
        yield Source({number: server_of(number) for number in databases}, reading)
    except redis.AuthenticationError as error:
        raise errors.UnauthenticatedError(
            f"{name} refuses the login: {error} (set REDISCLI_AUTH to its password)"
        ) from None
    except (redis.ConnectionError, redis.TimeoutError) as error:
        raise errors.UnavailableError(f"{name} does not answer: {error}") from None
    except redis.RedisError as error:
        raise errors.PreconditionError(f"{name} answers with an error: {error}") from None
    finally:
        pools.close()
