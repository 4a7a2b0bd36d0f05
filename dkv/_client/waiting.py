"""Runs one waiting read for each key of a watch; csrc/common/model/wait.h describes such a read."""

import asyncio
import functools
import math
from collections.abc import Callable
from typing import Any, Protocol, TypeAlias

from dkv import _net
from dkv._client import gevent as _gevent
from dkv.errors import Error

Seen: TypeAlias = tuple[int, int, int, bool]
"""A state of a key; see dkv_seen in csrc/common/model/wait.h."""

NOTHING_SEEN: Seen = (0, 0, 0, False)

Options: TypeAlias = tuple[Seen, bool, int]
"""The known state, whether the answer omits the value, and the timeout in milliseconds."""

News: TypeAlias = tuple[bytes | None, int, Seen]
"""The value, its type, and the new state."""

Ended: TypeAlias = list[tuple[int, News | Error | None]]
"""The index of a key, and the end of its wait. None: the key has not changed."""

SIGNAL_CHECK_S = 0.2

GREENLET_PAUSE_S = 0.01
"""Greenlets look for answers so often. In threads, they would keep other calls waiting."""


class Waits(Protocol):
    """The waits of one watch."""

    def start(self, index: int, options: Options) -> None:
        """Begins a wait for a key, unless it has one."""

    async def take(self, seconds: float) -> Ended:
        """The waits that have ended. Returns when there is one, after `seconds`, or earlier."""

    def close(self) -> None:
        """Cancels all waits."""


class BlockingWaits:
    """`Waits` for the blocking client."""

    def __init__(self, client: _net.Client, keys: tuple[bytes, ...]) -> None:
        waits = getattr(client, "make_waits", _net.Waits)  # a simulated client has its own
        self._native: _net.Waits = waits(_gevent.unwrapped(client), keys)

    def start(self, index: int, options: Options) -> None:
        """See `Waits`."""
        self._native.start(index, options)

    async def take(self, seconds: float) -> Ended:
        """See `Waits`."""
        if not _gevent.is_in_greenlet():
            return self._native.take(math.ceil(min(seconds, SIGNAL_CHECK_S) * 1000))
        _gevent.sleep(min(seconds, GREENLET_PAUSE_S))
        return self._native.take(0)

    def close(self) -> None:
        """See `Waits`."""
        self._native.close()


class AsyncWaits:
    """`Waits` for asyncio."""

    def __init__(
        self, wait: Callable[[bytes, Options], "asyncio.Future[Any]"], keys: tuple[bytes, ...]
    ) -> None:
        self._wait, self._keys = wait, keys
        self._running: dict[int, asyncio.Future[Any]] = {}
        self._ended: dict[int, Any] = {}
        self._wakes = asyncio.Event()

    def start(self, index: int, options: Options) -> None:
        """See `Waits`."""
        if index in self._running or index in self._ended:
            return
        call = self._running[index] = self._wait(self._keys[index], options)
        call.add_done_callback(functools.partial(self._note, index))

    def _note(self, index: int, call: asyncio.Future[Any]) -> None:
        del self._running[index]
        if not call.cancelled():
            self._ended[index] = call.exception() or call.result()
        self._wakes.set()

    async def take(self, seconds: float) -> Ended:
        """See `Waits`."""
        if not self._ended:
            self._wakes.clear()
            timer = asyncio.get_running_loop().call_later(min(seconds, 60), self._wakes.set)
            try:
                await self._wakes.wait()
            finally:
                timer.cancel()
        ended, self._ended = self._ended, {}
        return list(ended.items())

    def close(self) -> None:
        """See `Waits`."""
        for call in self._running.values():
            call.cancel()
        self._wakes.set()
