"""Limits how many calls of a client run at once, in a way that no interruption can break.

A semaphore counts, so a release that is lost or repeated spoils it for good. A gate has a line of
calls instead, of which the first ones may run. Leaving the line twice does no harm.
"""

import contextlib
import os
import time
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

from dkv._client.drivers import Driver
from dkv._client.interruptions import finishing

Result = TypeVar("Result")


class _Place:
    signal: Any = None
    """Only while its call waits."""


class Gate:
    """Any number of threads, or the tasks of one event loop, may use it."""

    def __init__(self, driver: Driver, width: int) -> None:
        self._driver, self._width = driver, width
        self._lines: dict[int, list[_Place]] = {}  # by process: a fork copies no calls

    async def run(
        self, work: Callable[[], Awaitable[Result]], seconds: float, on_delay: Callable[[], object]
    ) -> Result:
        """Runs `work` in its turn. Until then, it calls `on_delay` whenever `seconds` have passed,
        which may raise an error."""
        line, place = self._lines.setdefault(os.getpid(), []), _Place()

        async def in_turn() -> Result:
            line.append(place)
            if place not in line[: self._width]:
                await self._wait(line, place, seconds, on_delay)
            return await work()

        return await finishing(in_turn, lambda: self._leave(line, place))

    async def _wait(
        self, line: list[_Place], place: _Place, seconds: float, on_delay: Callable[[], object]
    ) -> None:
        place.signal, due = self._driver.signal(), time.monotonic() + seconds
        while place not in line[: self._width]:
            if (left := due - time.monotonic()) > 0:
                await self._driver.wait(place.signal, left)
                place.signal.clear()
            else:
                on_delay()
                due = time.monotonic() + seconds
        place.signal = None

    def _leave(self, line: list[_Place], place: _Place) -> None:
        with contextlib.suppress(ValueError):
            line.remove(place)
        for first in line[: self._width]:
            if signal := first.signal:
                signal.set()
