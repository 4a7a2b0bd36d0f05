"""Lets the callers of one process take turns when they read and then change the same keys.

Of n callers that try at once, one succeeds and the others begin again: n² / 2 runs in all. So a
caller that has had a conflict joins a *line* for each of these keys, and so does one that finds a
line. It has the turn when it is first in all of them. Without conflicts there are no lines.

Turns only save work; the cluster still checks every write. So nobody needs to rely on them:

- A caller joins all its lines at once, and so no two callers wait for each other.
- A turn lasts for TURN_S at most, because the function may wait for a caller that is in the line.
- A call within a call that has a turn never waits.
- If the cluster does not answer, the lines end. Otherwise each caller would fail in its own turn.
"""

import asyncio
import contextvars
import itertools
import math
import os
import random
import threading
import time
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Hashable, Iterable, Mapping
from types import TracebackType
from typing import Any, TypeAlias, TypeVar

from dkv import errors
from dkv._client.drivers import BLOCKING, Driver

Result = TypeVar("Result")

TURN_S = 0.5

PAUSE_MIN_S, PAUSE_MAX_S = 0.002, 0.1
"""After a conflict with another process, `repeat` waits for a random part of a doubling pause."""

_FAR_BACK_S = 10 * TURN_S
"""Only the second of a line watches the time. The others look rarely, in case it has gone."""

_Name: TypeAlias = tuple[Hashable, int, bytes]
"""The event loop, or None for threads; the database; the key."""

_lines: dict[_Name, "OrderedDict[Turn, None]"] = {}
_mutex = threading.RLock()  # a signal handler or a finalizer may run while it is held
_outer: contextvars.ContextVar["Turn | None"] = contextvars.ContextVar("dkv turn", default=None)


def _forget_lines() -> None:
    """The child of a fork has none of the threads that wait."""
    global _mutex
    _mutex = threading.RLock()
    _lines.clear()


if hasattr(os, "register_at_fork"):  # not on Windows
    os.register_at_fork(after_in_child=_forget_lines)


class Turn:
    """The place of one call in the lines. Use it in a `with` statement."""

    def __init__(self, client: Any, driver: Driver) -> None:
        self._client, self._driver = client, driver
        self._names: list[_Name] = []  # of its lines
        self._last_names: list[_Name] = []  # the same, also after its time is over
        self._ends: float | None = None  # None: it does not have the turn
        self._signal: Any = None

        self.guesses: dict[bytes, bytes | None] = {}
        """The values that the callers before it have left, if they have used the same client."""

    def __enter__(self) -> "Turn":
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        if self._signal is None:
            return
        if _outer.get() is self:
            _outer.set(None)  # it would keep the client alive
        with _mutex:
            self._leave()
            if isinstance(error, errors.TimeoutError | errors.UnavailableError):
                for turn in _each(_lines.pop(name, ()) for name in self._last_names):
                    turn._leave()
                    turn._signal.set()

    def _names_of(self, keys: Iterable[bytes]) -> list[_Name]:
        loop = None if self._driver is BLOCKING else asyncio.get_running_loop()
        return [(loop, self._client.database, key) for key in sorted(keys)]

    def is_behind(self, keys: Iterable[bytes]) -> bool:
        """Whether others take turns with one of these keys, and this call has not asked for one."""
        if not _lines or self._signal is not None or _is_nested():
            return False
        return any(name in _lines for name in self._names_of(keys))

    async def take(self, keys: Iterable[bytes], deadline: float) -> bool:
        """Returns when this call has the turn, or at `deadline` by `time.monotonic`. Returns
        whether it has waited: then all that it knows about the keys is outdated."""
        names = self._names_of(keys)
        if not names or not set(names).isdisjoint(self._names):
            return False
        self.guesses = {}
        with _mutex:
            self._leave()
            if _is_nested():
                return False
            _outer.set(self)
            self._signal = self._driver.signal()
            self._names = self._last_names = names
            for name in names:
                _lines.setdefault(name, OrderedDict())[self] = None
            self._grant()
            if self._ends is not None:
                return False
        while (pause := self._look()) and (left := deadline - time.monotonic()) > 0:
            await self._driver.wait(self._signal, min(pause, left))
        return True

    def leave_values(self, values: Mapping[bytes, bytes | None]) -> None:
        """Tells the next callers what the keys hold now, which saves each of them a read."""
        if self._ends is None:
            return
        with _mutex:
            for name in self._names:
                for turn in _front(name)[1:]:
                    if turn._client is self._client and name[2] in values:
                        turn.guesses[name[2]] = values[name[2]]

    def _look(self) -> float:
        """Ends the turns before this one that are over. Returns the seconds until the next look, or
        0 if the wait is over."""
        with _mutex:
            self._signal.clear()
            for first in _each(_front(name)[:1] for name in self._names):
                if first is self:
                    continue
                first._grant()  # Ctrl-C may have kept the one before it from doing so
                if first._ends is not None and first._ends <= time.monotonic():
                    first._leave()
            self._grant()
            if self._ends is not None or not self._names:
                return 0
            is_near = any(self in _front(name) for name in self._names)
            return TURN_S / 4 if is_near else _FAR_BACK_S

    def _is_first(self, name: _Name) -> bool:
        return _front(name)[:1] == [self]

    def _grant(self) -> None:
        if self._names and self._ends is None and all(map(self._is_first, self._names)):
            self._ends = time.monotonic() + TURN_S

    def _leave(self) -> None:
        """After an interruption here, the turn still ends in time, like any other."""
        for name in (names := self._names):
            line = _lines.get(name, OrderedDict())
            line.pop(self, None)
            if not line:
                _lines.pop(name, None)
        self._names, self._ends = [], None
        for turn in _each(map(_front, names)):
            turn._grant()
            turn._signal.set()


def _each(lines: Iterable[Iterable[Turn]]) -> list[Turn]:
    """Each turn once. The order of a set would differ between two runs in the simulator."""
    return list(dict.fromkeys(itertools.chain.from_iterable(lines)))


def _front(name: _Name) -> list[Turn]:
    """The first two of a line."""
    return list(itertools.islice(_lines.get(name, ()), 2))


def _is_nested() -> bool:
    outer = _outer.get()
    return outer is not None and outer._ends is not None


async def repeat(
    client: Any, driver: Driver, key: bytes, attempt: Callable[[], Awaitable[tuple[bool, Result]]]
) -> Result:
    """Calls `attempt` until it succeeds. It reads a key, writes it if it is still the same, and
    returns whether it was, and a result."""
    pause = PAUSE_MIN_S
    with Turn(client, driver) as turn:
        if turn.is_behind([key]):
            await turn.take([key], math.inf)
        while True:
            has_succeeded, result = await attempt()
            if has_succeeded:
                return result
            if not await turn.take([key], math.inf):
                await driver.sleep(random.SystemRandom().uniform(0, pause))
                pause = min(2 * pause, PAUSE_MAX_S)
