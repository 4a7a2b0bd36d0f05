"""Watches, which follow the state of keys; made by `Client.watch` and `TypedMapping.watch`."""

import functools
import hashlib
import math
import time
from collections import deque
from collections.abc import Callable, Sequence
from types import TracebackType
from typing import Any, NamedTuple

from dkv import _workers
from dkv._client import encoding, large
from dkv._client.calls import key_bytes, key_text
from dkv._client.drivers import complete
from dkv._client.waiting import NOTHING_SEEN, News, Waits
from dkv._closing import Closing
from dkv._timeout import Seconds, wait_seconds
from dkv._unpicklable import Unpicklable
from dkv._warn import warn
from dkv.codecs import Codec, decoded
from dkv.errors import (
    BusyError,
    Error,
    InvalidArgumentError,
    OutOfMemoryError,
    PermissionDeniedError,
    PreconditionError,
    UnauthenticatedError,
    WrongTypeError,
)
from dkv.errors import TimeoutError as DkvTimeoutError

__all__ = ["KEYS_MAX", "AsyncWatch", "Change", "Watch"]

KEYS_MAX = 1000
"""The keys of one watch."""

_WAIT_MS = 2000
"""A node answers after this time even without a change, so the client notices one that hangs."""

_PAUSE_S = 0.1
"""After a wait has failed."""

_LASTING = (InvalidArgumentError, PermissionDeniedError, PreconditionError, UnauthenticatedError)

_ITEMS_MAX = 100_000
"""A program that watches a long queue for a signal must not download it after each push."""

_READS: dict[int, list[bytes]] = {  # the command that counts the items, and the one that reads them
    encoding.Type.HASH: [b"HLEN", b"HGETALL"],
    encoding.Type.SET: [b"SCARD", b"SMEMBERS"],
    encoding.Type.ZSET: [b"ZCARD", b"ZRANGE", b"0", b"-1", b"WITHSCORES"],
    encoding.Type.LIST: [b"LLEN", b"LRANGE", b"0", b"-1"],
}

_Convert = Callable[[bytes, Any, int], Any]
"""Makes the value of a change from the key, the stored bytes or the items, and their type."""


class Change(NamedTuple):
    """A state of a watched key."""

    key: Any
    """As it was passed to `watch`."""

    value: Any
    """None if the key does not exist. A collection is a dict, a set or a list.

    Also None for a stream, and for a collection above both 1 MiB and 100,000 items.
    """

    exists: bool
    """Tells an absent key from a value that the codec reads as None."""


def _content(codec: Codec[Any], key: bytes, stored: Any, kind: int) -> Any:
    """A value of any type, with its items as the classes of the collections return them."""
    item = functools.partial(decoded, codec, key)
    if kind == encoding.Type.STRING:
        return item(stored)
    if not stored:
        return None
    content = encoding.decode(kind, stored) if isinstance(stored, bytes) else stored
    try:
        if not isinstance(content, dict):
            return (set if kind == encoding.Type.SET else list)(map(item, content))
        if kind == encoding.Type.ZSET:
            return {item(member): score for member, score in content.items()}
    except TypeError as error:
        raise InvalidArgumentError(
            f"the codec cannot read the members of {key_text(key)}: {error}"
        ) from error
    return {name.decode(errors="surrogateescape"): item(one) for name, one in content.items()}


def _decoder(codec: Codec[Any]) -> _Convert:
    return functools.partial(_content, codec)


def _checked(names: Sequence[Any], to_key: Callable[[Any], bytes]) -> dict[bytes, Any]:
    """The name of each key. A key that is named twice counts once."""
    named: dict[bytes, Any] = {}
    for name in names:
        named.setdefault(to_key(name), name)
    if not 1 <= len(named) <= KEYS_MAX:
        raise InvalidArgumentError(f"a watch needs 1 to {KEYS_MAX:,} keys, not {len(named):,}")
    return named


def _warn_of_patterns(named: dict[bytes, Any]) -> None:
    """Keys of arbitrary bytes contain stars by chance."""
    for key, name in named.items():
        if "*" in name if isinstance(name, str) else key.endswith(b":*"):
            warn(
                f"a watch takes no pattern: this one follows only the key {key_text(key)}",
                UserWarning,
            )
            return


class _Shared(Unpicklable):
    """The code that both kinds of watches share; see dkv._client.drivers.

    Each key is in `_due`, has a wait, or is in `_ready`. Its next wait begins only when the caller
    has taken the change before. So a slow caller skips states, and nothing piles up.

    A wait cannot return a long string. Its key then gets a wait without the value, and a get when
    the caller takes the change. The items of a collection above 1 MiB are read at that time too.
    """

    def __init__(
        self,
        client: Any,
        names: Sequence[Any],
        convert: _Convert | None,
        timeout: Seconds | None = None,
        to_key: Callable[[Any], bytes] = key_bytes,
        reads_large: bool = True,
    ) -> None:
        named = _checked(names, to_key)
        self._keys, self._names = tuple(named), tuple(named.values())
        if convert:
            _warn_of_patterns(named)
        self._convert = convert  # None: the nodes send no values
        self._timeout = math.inf if timeout is None else wait_seconds(timeout)
        self._patience_s = client._ms(None) / 1000
        self._waits: Waits = client._waits(self._keys)
        self._seen = [NOTHING_SEEN] * len(named)
        self._due = dict.fromkeys(range(len(named)), 0.0)  # when the next wait begins
        self._ready: dict[int, News | Error] = {}
        self._first = deque(range(len(named)))  # their first states come in this order
        self._failing: dict[int, tuple[float, Error]] = {}  # since when, and the latest error
        self._client, self._reads_large = client, reads_large and bool(convert)
        self._long: set[int] = set()  # their waits omit the value
        self._digests: dict[int, bytes] = {}  # of the latest change, if it had a long value
        self._delivery: tuple[int, News | Error, bool] | None = None  # see `_take_back`
        self._closed = False

    def __repr__(self) -> str:
        more = f" and {len(self._keys) - 1:,} more" if len(self._keys) > 1 else ""
        return f"<dkv.watches.{type(self).__name__} of {key_text(self._keys[0])}{more}>"

    def close(self) -> None:
        """Ends the watch, and with it the loop. Any thread or task may call this."""
        self._closed = True
        self._waits.close()

    async def _next(self, seconds: float) -> Change | None:
        """None if the watch is closed, or after so many seconds."""
        try:
            return await self._follow(seconds)
        except BaseException:  # Ctrl-C may have dropped an answer
            self._due |= dict.fromkeys(set(range(len(self._keys))) - self._ready.keys(), 0.0)
            raise

    async def _follow(self, seconds: float) -> Change | None:
        deadline, has_looked = time.monotonic() + seconds, False
        while not self._closed:
            _workers.follow()
            if (index := self._choose()) is not None:
                fetch = self._fetch_long if index in self._long else self._fetch_items
                if await fetch(index):
                    return self._deliver(index)
                continue
            now = time.monotonic()
            if has_looked and now >= deadline:
                return None
            for index in [index for index, due in self._due.items() if due <= now]:
                omits_value = not self._convert or index in self._long
                self._waits.start(index, (self._seen[index], omits_value, _WAIT_MS))
                del self._due[index]
            until = min([deadline, *self._due.values()])
            for index, outcome in await self._waits.take(max(until - now, 0)):
                self._note(index, outcome)
            has_looked = True
        self._waits.close()
        return None

    async def _fetch_items(self, index: int) -> bool:
        """Like `_fetch_long`, for a collection whose news lack its items."""
        news, key = self._ready[index], self._keys[index]
        if isinstance(news, Error) or news[0] or news[1] not in _READS or not self._reads_large:
            return True
        count, read, *options = _READS[news[1]]

        async def ask(*command: bytes) -> Any:
            (answer,), _ = await large.commands(self._client, key, [list(command)])
            if isinstance(answer, Error):
                raise answer
            return answer

        try:
            if news[0] is None or await ask(count, key) > _ITEMS_MAX:
                return True
            found = await ask(read, key, *options)
            items: Any = dict(found) if news[1] == encoding.Type.ZSET else found
            outcome: News | Error | None = (items, news[1], news[2]) if items else None
        except WrongTypeError:  # the key has changed again
            outcome = None
        except (InvalidArgumentError, OutOfMemoryError, PreconditionError):
            return True  # too large even for a large request, or the cluster offers none
        except Error as error:
            outcome = error
        del self._ready[index]
        self._note(index, outcome)
        return index in self._ready

    async def _fetch_long(self, index: int) -> bool:
        """Adds the value to a key's news. Returns False if the key must wait again instead."""
        if isinstance(news := self._ready[index], Error):
            return True
        try:
            call = self._client.get(self._keys[index], b"", read="quorum")
            value = await self._client._port.driver.result(call)
        except WrongTypeError:
            value = b""
        except Error as error:
            value = error
        del self._ready[index]
        self._long.remove(index)
        if isinstance(value, _LASTING):
            self._failing[index] = 0.0, value
            self._ready[index] = value
        elif isinstance(value, Error):
            self._note(index, value)
        elif len(value) <= encoding.VALUE_MAX:  # the key has changed again
            self._note(index, None)
        elif (digest := hashlib.sha256(value).digest()) == self._digests.get(index):
            self._seen[index] = news[2]  # the previous get was ahead of its wait
            self._note(index, None)
        else:
            self._note(index, (value, encoding.Type.STRING, news[2]))
            self._digests[index] = digest
        return index in self._ready

    def _note(self, index: int, outcome: News | Error | None) -> None:
        now = time.monotonic()
        if not isinstance(outcome, Error):
            if index not in self._long:
                self._failing.pop(index, None)
            if outcome is None:
                self._due[index] = now
            else:
                self._ready[index] = outcome
            return
        if encoding.is_about_long(outcome) and index not in self._long:
            self._long.add(index)
            self._due[index] = now
            return
        since = self._failing.get(index, (now,))[0]
        self._failing[index] = since, outcome
        # A watch that has begun outlasts every outage, but not a limit of the nodes.
        gives_up = isinstance(outcome, BusyError) or self._seen[index] == NOTHING_SEEN
        if isinstance(outcome, _LASTING) or (gives_up and now - since >= self._patience_s):
            self._ready[index] = outcome
        else:
            self._due[index] = now + _PAUSE_S

    def _choose(self) -> int | None:
        if self._first:
            return self._first[0] if self._first[0] in self._ready else None
        return next(iter(self._ready), None)

    def _deliver(self, index: int) -> Change:
        self._delivery = index, self._ready[index], bool(self._first)
        if self._first:
            self._first.popleft()
        self._due[index] = 0.0
        news, key = self._ready.pop(index), self._keys[index]
        if isinstance(news, Error):
            self._failing.pop(index, None)
            news.message = f"key {key_text(key)}: {news.message}"
            raise news
        stored, kind, self._seen[index] = news
        if len(stored or b"") <= encoding.VALUE_MAX:
            self._digests.pop(index, None)
        if stored is None or not self._convert:
            return Change(self._names[index], None, stored is not None)
        return Change(self._names[index], self._convert(key, stored, kind), True)

    def _take_back(self) -> None:
        """Undoes `_deliver`, or a part of it, because Ctrl-C keeps the change from the caller."""
        if self._delivery:
            index, self._ready[index], was_first = self._delivery
            self._due.pop(index, None)
            if was_first and index not in self._first:
                self._first.appendleft(index)

    async def _next_in_time(self) -> Change | None:
        change = await self._next(self._timeout)
        if change or self._closed:
            return change
        reason = next((f": {error}" for _, error in self._failing.values()), "")
        raise DkvTimeoutError(f"the watch has seen no change for {self._timeout:g} s{reason}")


class Watch(_Shared, Closing):
    """An iterator over the states of some keys; `Client.watch` explains it."""

    def __iter__(self) -> "Watch":
        return self

    def __next__(self) -> Change:
        self._delivery = None
        try:
            if change := complete(self._next_in_time()):
                return change
        except Error:
            raise
        except BaseException:
            self._take_back()
            raise
        raise StopIteration


class AsyncWatch(_Shared):
    """A `Watch` for `async for` and `async with`, made by `dkv.aio.Client.watch`."""

    def __aiter__(self) -> "AsyncWatch":
        return self

    async def __anext__(self) -> Change:
        if change := await self._next_in_time():
            return change
        raise StopAsyncIteration

    async def aclose(self) -> None:
        """Like `close`, for `contextlib.aclosing`."""
        self.close()

    async def __aenter__(self) -> "AsyncWatch":
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()
