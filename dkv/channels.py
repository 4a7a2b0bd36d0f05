"""Publish and subscribe, for `Client.publish` and `Client.subscribe`.

Nodes serve channels in the protocol of Redis. So each subscription has a connection of its own to
the client port of one node, and the publications of a client share another one.
"""

import functools
import math
import time
import weakref
from collections import deque
from collections.abc import Generator, Iterable, Sequence
from types import TracebackType
from typing import Any, Generic, NamedTuple, TypeVar

from dkv import _workers, errors
from dkv._client.calls import key_bytes, key_text
from dkv._client.client_port import Connection, Ports
from dkv._client.drivers import Driver, complete
from dkv._client.encoding import LONG_MAX
from dkv._client.gate import Gate
from dkv._client.requests import argument
from dkv._closing import Closing
from dkv._sequences import refuse_table
from dkv._timeout import Seconds, wait_seconds
from dkv._unpicklable import Unpicklable
from dkv._warn import warn
from dkv.codecs import AnyCodec, codec_of, decoded
from dkv.ring import Key

__all__ = ["AsyncSubscription", "Message", "Subscription"]

_Item = TypeVar("_Item")
_Self = TypeVar("_Self", bound="_Shared[Any]")

_NAME_MAX = 1024
_LOOK_S = 0.2
"""A subscription that waits looks so often whether it was closed."""

_BEGIN_S = 2.0  # a node may wait for a silent peer before it confirms a subscription
_PING_S = 1.0
"""After this silence it asks its node for a sign of life, and waits for the client's timeout."""


class Message(NamedTuple):
    """What somebody has published."""

    channel: str
    value: Any
    pattern: str | None = None
    """The pattern of the subscription that the channel matches, if it came through one."""


def _name(channel: Key) -> bytes:
    if len(name := key_bytes(channel)) > _NAME_MAX:
        raise errors.InvalidArgumentError(
            f"the name of a channel has at most {_NAME_MAX:,} bytes, not {len(name):,}"
        )
    return name


def _text(name: bytes) -> str:
    return name.decode(errors="surrogateescape")


def _give_up() -> None:
    raise errors.TimeoutError("earlier messages of this client have taken too long")


class _Channels:
    """The part of a client that publishes, and that its subscriptions share."""

    def __init__(self, client: Any, driver: Driver) -> None:
        """`client` is a blocking one. A circle of references would delay its end."""
        self.driver, self.ports = driver, Ports(weakref.proxy(client), driver)
        self.client = weakref.ref(client)
        self.timeout_s = client._ms(None) / 1000
        self._is_closed = False
        self._idle: list[Connection] = []
        self._gate = Gate(driver, 1)

    @property
    def database(self) -> int:
        return int(self.ports._client.database)

    def close(self) -> None:
        self._is_closed = True
        idle, self._idle = self._idle, []
        for connection in idle:
            connection.close()

    def check_open(self) -> None:
        if self._is_closed:
            raise errors.PreconditionError("the client is closed")

    async def publish(self, channel: Key, value: Any, codec: AnyCodec, timeout_ms: int) -> int:
        try:
            self.check_open()
            command = [b"PUBLISH", _name(channel), argument(codec_of(codec).dumps(value))]
            if len(command[2]) > LONG_MAX:
                raise errors.InvalidArgumentError(
                    f"a message has at most {LONG_MAX:,} bytes, not {len(command[2]):,}"
                )
            deadline = time.monotonic() + timeout_ms / 1000
            return await self._gate.run(
                lambda: self._publish(command, deadline), timeout_ms / 1000, _give_up
            )
        except errors.Error as error:
            error.outcome = error.outcome or "not applied"
            raise

    async def _publish(self, command: list[bytes], deadline: float) -> int:
        counts: list[int] = []

        async def send(connection: Connection) -> None:
            try:
                counts.append(await connection.ask(command, deadline))
            except OSError as error:
                if isinstance(error, errors.Error):
                    raise
                kind = errors.TimeoutError if isinstance(error, TimeoutError) else None
                raise (kind or errors.UnavailableError)(
                    f"subscribers may have got the message or not: {connection.node}: {error}",
                    outcome="unknown",
                    nodes=[connection.node],
                ) from None

        connection = self._idle.pop() if self._idle else None
        try:
            if connection and await connection.is_idle():
                await send(connection)
        except errors.Error as error:  # after a refusal, nobody has got the message
            if error.outcome == "unknown":
                raise
        finally:
            if connection and not counts:
                self.ports.avoid(connection)
        if not (connection and counts):
            connection = await self.ports.open(send, deadline)
        self._idle.append(connection)
        if self._is_closed:
            self.close()
        return counts[0]


class _Shared(Unpicklable, Generic[_Item]):
    """The code that all kinds of subscriptions share; see dkv._client.drivers."""

    gaps: int
    """How often it has lost its node, and with it perhaps some messages."""

    def __init__(
        self,
        owner: _Channels,
        channels: Sequence[Key],
        patterns: Key | Iterable[Key],
        codec: AnyCodec,
        timeout: Seconds | None,
    ) -> None:
        refuse_table(patterns, "patterns")
        listed = [patterns] if isinstance(patterns, str | bytes) else list(patterns)
        self._names = {
            b"SUBSCRIBE": [_name(channel) for channel in channels],
            b"PSUBSCRIBE": [_name(pattern) for pattern in listed],  # type: ignore[arg-type]
        }
        if not any(self._names.values()):
            raise errors.InvalidArgumentError("a subscription needs a channel or a pattern")
        self._owner, self._codec = owner, codec_of(codec)
        self._client = owner.client()  # which must live as long
        self._timeout = math.inf if timeout is None else wait_seconds(timeout)
        self._connection: Connection | None = None
        self._early: deque[list[bytes]] = deque()  # messages that came between confirmations
        self._silent_s = 0.0  # counts only while somebody waits
        self._has_pinged = self._is_closed = self._is_waiting = False
        self.gaps = 0

    def __repr__(self) -> str:
        first, *more = [name for names in self._names.values() for name in names]
        others = f" and {len(more):,} more" if more else ""
        return f"<dkv.channels.{type(self).__name__} of {key_text(first)}{others}>"

    def close(self) -> None:
        """Ends the subscription, and with it the loop. Any thread or task may call this."""
        self._is_closed = True
        if not self._is_waiting:
            self._disconnect()

    def _disconnect(self) -> None:
        connection, self._connection = self._connection, None
        if connection:
            connection.close()

    async def _begin(self, connection: Connection, deadline: float) -> None:
        """If the node hangs after its greeting, another one needs time too."""
        deadline = min(deadline, time.monotonic() + max(self._owner.timeout_s / 2, _BEGIN_S))
        for command, names in self._names.items():
            if names:
                await connection.send([command, *names], deadline)
            for _ in names:
                while (answer := await connection.receive(deadline))[0] != command.lower():
                    self._early.append(answer)

    def _tell_gap(self, why: str) -> None:
        warn(f"{self!r} may have missed messages: {why}")

    def _item(self, answer: list[bytes]) -> _Item:
        raise NotImplementedError

    async def _subscribe(self) -> None:
        self._owner.check_open()
        if self._connection or self._is_closed:
            return
        deadline = time.monotonic() + self._owner.timeout_s
        begin = functools.partial(self._begin, deadline=deadline)
        self._connection = await self._owner.ports.open(begin, deadline)
        self._silent_s, self._has_pinged = 0, False

    async def _receive(self, connection: Connection, deadline: float) -> list[bytes] | None:
        """None if nothing has come for a moment."""
        if connection.is_inherited:
            raise ConnectionError("the connection belongs to the parent process")
        began = time.monotonic()
        try:
            answer: list[bytes] = await connection.receive(min(deadline, began + _LOOK_S))
        except TimeoutError:
            self._silent_s += min(time.monotonic() - began, _LOOK_S)
            if self._silent_s >= _PING_S + self._owner.timeout_s:
                raise
            if self._silent_s >= _PING_S and not self._has_pinged:
                await connection.send([b"PING"], time.monotonic() + _PING_S)
                self._has_pinged = True
            return None
        self._silent_s, self._has_pinged = 0, False
        return answer

    async def _wait(self) -> list[bytes] | None:
        deadline = time.monotonic() + self._timeout
        while not self._is_closed:
            _workers.follow()
            await self._subscribe()
            if self._early:
                return self._early.popleft()
            if not (connection := self._connection):
                break
            try:
                answer = await self._receive(connection, deadline)
            except (OSError, errors.Error) as error:
                self._owner.ports.avoid(connection)
                self._connection, self.gaps = None, self.gaps + 1
                self._tell_gap(f"{connection.node}: {error}")
                continue
            if answer and answer[0] in (b"message", b"pmessage"):
                return answer
            if time.monotonic() >= deadline:
                raise errors.TimeoutError(f"no message has come for {self._timeout:g} s")
        return None

    async def _next(self) -> _Item | None:
        """None if the subscription is closed."""
        if self._is_waiting:
            raise errors.PreconditionError("another thread or task waits for this subscription")
        self._is_waiting = True
        try:
            answer = await self._wait()
        finally:
            self._is_waiting = False
            if self._is_closed or self._owner._is_closed:
                self._disconnect()
        return self._item(answer) if answer else None


class _Messages(_Shared[Message]):
    def _item(self, answer: list[bytes]) -> Message:
        _, *pattern, channel, stored = answer
        value = decoded(self._codec, channel, stored)
        return Message(_text(channel), value, _text(pattern[0]) if pattern else None)


class _Blocking(_Shared[_Item], Closing):
    def __iter__(self: _Self) -> _Self:
        return self

    def __next__(self) -> _Item:
        if message := complete(self._next()):
            return message
        raise StopIteration


class _Async(_Shared[_Item]):
    def __await__(self: _Self) -> Generator[Any, None, _Self]:
        yield from self._subscribe().__await__()
        return self

    def __aiter__(self: _Self) -> _Self:
        return self

    async def __anext__(self) -> _Item:
        if message := await self._next():
            return message
        raise StopAsyncIteration

    async def aclose(self) -> None:
        """Like `close`, for `contextlib.aclosing`."""
        self.close()

    async def __aenter__(self: _Self) -> _Self:
        await self._subscribe()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()


class Subscription(_Messages, _Blocking[Message]):
    """An iterator over the messages of some channels; `Client.subscribe` explains it."""


class AsyncSubscription(_Messages, _Async[Message]):
    """A `Subscription` for `async for`. It begins with `await`, `async with`, or the loop."""
