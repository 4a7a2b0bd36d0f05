"""Reads the strings of a running Redis, for `dkv import redis://host:port`.

It only reads there. It asks for the length of each value first, so it never fetches one that dkv
cannot store, and holds a bounded number of bytes.
"""

import contextlib
import os
import re
from collections import Counter
from collections.abc import Iterator
from typing import Any
from urllib.parse import urlsplit

from dkv import errors
from dkv._exports import Record
from dkv._rows import EXPIRES_MAX_MS, KEY_MAX, NEW, VALUE_MAX, Reading, now_ms, shown

SCAN_KEYS = 1000
FETCH_BYTES = 8 << 20
EXAMPLES = 3

_GONE, _NO_END = -2, -1
"""Answers to PTTL."""


def is_url(source: str) -> bool:
    """Whether the argument of `dkv import` names a Redis."""
    return source.startswith(("redis://", "rediss://"))


class Source:
    """One database of a Redis."""

    def __init__(self, server: Any, reading: Reading) -> None:
        self._server = server
        self._reading = reading
        self._total = server.dbsize()
        self._seen = 0
        self._examples: dict[str, list[str]] = {}
        self.refused: Counter[str] = Counter()
        """The number of keys that dkv cannot take, for each reason."""

    def share(self) -> float:
        """About how much of the database was read."""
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

    def _ask(self, keys: list[bytes], *commands: str) -> list[Any]:
        """The answers or errors of the commands, key by key."""
        pipeline = self._server.pipeline(transaction=False)
        for key in keys:
            for command in commands:
                pipeline.execute_command(command, key)
        return list(pipeline.execute(raise_on_error=False))

    def _groups(self, keys: list[bytes]) -> Iterator[list[bytes]]:
        """The keys that dkv can take, in groups with about FETCH_BYTES."""
        group: list[bytes] = []
        others: list[bytes] = []
        size = 0
        for key, length in zip(keys, self._ask(keys, "STRLEN"), strict=True):
            if isinstance(length, Exception):
                if "WRONGTYPE" in str(length):
                    others.append(key)
                else:
                    self._refuse_for(key, length)
            elif not 0 < len(key) <= KEY_MAX:
                self._refuse(key, f"with a key that is empty or has more than {KEY_MAX:,} bytes")
            elif length > VALUE_MAX:
                self._refuse(key, f"with a value of more than {VALUE_MAX:,} bytes")
            else:
                group.append(key)
                size += length
                if size >= FETCH_BYTES:
                    yield group
                    group, size = [], 0
        yield group
        for key, kind in zip(others, self._ask(others, "TYPE"), strict=True):
            if isinstance(kind, Exception):
                self._refuse_for(key, kind)
            elif kind == b"none":
                self._note_gone(key)
            else:
                self._refuse(key, f"of the type {shown(kind)}")

    def _fetch(self, keys: list[bytes]) -> Iterator[Record]:
        asked_ms = now_ms()
        answers = self._ask(keys, "GET", "PTTL")
        for key, value, left_ms in zip(keys, answers[::2], answers[1::2], strict=True):
            if isinstance(value, Exception) or isinstance(left_ms, Exception):
                self._refuse_for(key, value if isinstance(value, Exception) else left_ms)
            elif value is None or left_ms == _GONE:
                self._note_gone(key)
            elif len(value) > VALUE_MAX:  # it has grown meanwhile
                self._refuse(key, f"with a value of more than {VALUE_MAX:,} bytes")
            elif asked_ms + left_ms > EXPIRES_MAX_MS:
                self._refuse(key, "with an expiry after the year 10889")
            else:
                yield Record(key, value, NEW, 0 if left_ms == _NO_END else asked_ms + left_ms)

    def records(self) -> Iterator[Record]:
        """All keys that exist from the beginning to the end. Redis may list some of them twice."""
        cursor = None
        while cursor != 0:
            cursor, keys = self._server.scan(cursor or 0, count=SCAN_KEYS)
            for group in self._groups(keys):
                yield from self._fetch(group)
            self._seen += len(keys)


def _note_other_keys(info: dict[str, Any], database: int, reading: Reading) -> None:
    if info.get("cluster_enabled") and "dkv_node" not in info:  # dkv's nodes list all keys
        reading.note("cluster", "this is one node of a Redis Cluster: import each of its primaries")
    others = [name[2:] for name in info if re.fullmatch(r"db\d+", name) and name != f"db{database}"]
    if others:
        reading.note(
            "databases",
            f"other databases of this Redis have keys, too: {', '.join(others)}; "
            f"to import one, end the address with /{others[0]}",
        )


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
    server: Any = redis.Redis(connection_pool=pool)
    try:
        source = Source(server, reading)
        with contextlib.suppress(redis.ResponseError):  # the user may lack the right
            _note_other_keys(server.info(), pool.connection_kwargs.get("db", 0), reading)
        yield source
    except redis.AuthenticationError as error:
        raise errors.UnauthenticatedError(
            f"{name} refuses the login: {error} (set REDISCLI_AUTH to its password)"
        ) from None
    except (redis.ConnectionError, redis.TimeoutError) as error:
        raise errors.UnavailableError(f"{name} does not answer: {error}") from None
    except redis.RedisError as error:
        raise errors.PreconditionError(f"{name} answers with an error: {error}") from None
    finally:
        pool.disconnect()
