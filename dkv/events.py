"""The events of keys, for `Client.events` and `Client.enable_events`.

These are the keyspace notifications of Redis clients: one setting turns them on for both, and a
subscription is one to a pattern of channels (dkv/channels.py).
"""

import contextlib
import re
import time
from collections.abc import Callable, Sequence
from typing import Literal, NamedTuple, get_args

from dkv import errors
from dkv._client.calls import key_bytes, key_text
from dkv._client.client_port import Connection
from dkv._timeout import Seconds
from dkv.channels import _NAME_MAX, _Async, _Blocking, _Channels, _Shared, _text
from dkv.ring import Key

__all__ = ["AsyncEvents", "Event", "EventClass", "Events"]

EventClass = Literal[
    "generic", "string", "list", "set", "hash", "sorted_set", "stream", "expired", "evicted"
]
"""Events that are turned on together. "generic" has those of any type, such as `del`."""

_SETTING = b"notify-keyspace-events"
_LETTERS = dict(zip(get_args(EventClass), "g$lshztxe", strict=True))
_ALL = frozenset(_LETTERS.values())
_BY_KEY = "K"
"""The letter for channels that are named after keys."""


class Event(NamedTuple):
    """What has happened to a key."""

    name: str
    """Such as "set", "del", "hset" or "expired". "gap" says that events may have been lost."""

    key: bytes
    """The whole key. For a gap, the prefix of the subscription."""


def _letters(classes: Sequence[EventClass]) -> frozenset[str]:
    for name in classes:
        if not isinstance(name, str) or name not in _LETTERS:
            raise errors.InvalidArgumentError(
                f"{name!r} is no class of events; these are: {', '.join(_LETTERS)}"
            )
    return frozenset(_LETTERS[name] for name in classes) or _ALL


async def _read(connection: Connection, deadline: float) -> set[str]:
    """The letters that are on."""
    answer = await connection.ask([b"CONFIG", b"GET", _SETTING], deadline)
    return set(answer[1].decode().replace("A", "".join(_ALL))) if answer else set()


async def _change(owner: _Channels, edit: Callable[[set[str]], set[str]], timeout_ms: int) -> None:
    """Repeating a change does no harm, so any failure leads to the next node."""
    owner.check_open()
    deadline = time.monotonic() + timeout_ms / 1000

    async def change(connection: Connection) -> None:
        before = await _read(connection, deadline)
        after = edit(before)
        letters = "".join(sorted(after)) if after & _ALL else ""
        try:  # even without a change: it waits until all nodes follow the latest one
            await connection.ask([b"CONFIG", b"SET", _SETTING, letters.encode()], deadline)
        except errors.PermissionDeniedError:
            if after != before:
                raise

    (await owner.ports.open(change, deadline)).close()


async def _enable(owner: _Channels, classes: Sequence[EventClass], timeout_ms: int) -> None:
    letters = _letters(classes) | {_BY_KEY}
    await _change(owner, lambda before: before | letters, timeout_ms)


async def _disable(owner: _Channels, classes: Sequence[EventClass], timeout_ms: int) -> None:
    letters = _letters(classes)
    await _change(owner, lambda before: before - letters, timeout_ms)


class _OfPrefix(_Shared[Event]):
    def __init__(self, owner: _Channels, prefix: Key, timeout: Seconds | None) -> None:
        self._prefix, self._is_off = key_bytes(prefix), False
        self._head = b"__keyspace@%d__:" % owner.database
        escaped = re.sub(rb"[*?[\\]", rb"\\\g<0>", self._prefix)
        if len(escaped) > (most := _NAME_MAX - len(self._head) - 1):
            raise errors.InvalidArgumentError(
                f"the prefix of events has at most {most:,} bytes, not {len(escaped):,}; "
                "each of * ? [ \\ counts twice"
            )
        super().__init__(owner, (), self._head + escaped + b"*", "bytes", timeout)

    def __repr__(self) -> str:
        return f"<dkv.events.{type(self).__name__} of {key_text(self._prefix)}>"

    async def _begin(self, connection: Connection, deadline: float) -> None:
        if not self.gaps:  # only at first: the setting needs a majority
            with contextlib.suppress(errors.PermissionDeniedError):
                letters = await _read(connection, deadline)
                self._is_off = _BY_KEY not in letters or not letters & _ALL
        await super()._begin(connection, deadline)

    async def _subscribe(self) -> None:
        await super()._subscribe()
        if self._is_off:
            self._disconnect()
            raise errors.PreconditionError(
                "events are off, or notify-keyspace-events lacks the letter K: "
                "call `enable_events` first"
            )

    def _tell_gap(self, why: str) -> None:
        """The program gets it after the next subscription, so it can then read what it missed."""
        self._early.append([self._head + self._prefix, b"gap"])

    def _item(self, answer: list[bytes]) -> Event:
        return Event(_text(answer[-1]), answer[-2].removeprefix(self._head))


class Events(_OfPrefix, _Blocking[Event]):
    """An iterator over the events of keys with a prefix; `Client.events` explains it."""


class AsyncEvents(_OfPrefix, _Async[Event]):
    """`Events` for `async for`. It begins with `await`, `async with`, or the loop."""
