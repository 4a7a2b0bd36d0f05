"""Lets one coroutine serve both the blocking client and that for asyncio.

Work of several steps is written once, as a coroutine that waits only through a driver. With the
blocking client, each call has ended when it returns. So the coroutine never waits, and `complete`
runs it without an event loop.
"""

import asyncio
import contextlib
import selectors
import sys
import threading
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from typing import Any, TypeVar

from dkv._client import gevent as _gevent
from dkv._client import sockets as _sockets
from dkv._client.aio_threads import event_loop, in_thread
from dkv._client.interruptions import CTRL_C_S, Signal

Result = TypeVar("Result")

Step = Callable[[], Coroutine[Any, Any, float | None]]
"""Does some work, and returns the seconds until the next time. None ends the repetition."""

LOOK_S = 0.01
"""The event loop of Windows cannot watch a socket. So a task looks at it this often."""


class _TimeLimit(BaseException):
    """Carries the `TimeoutError` of a signal handler past the code that handles the network's."""


def complete(work: Coroutine[Any, Any, Result]) -> Result:
    """The result of a coroutine that never waits."""
    try:
        work.send(None)
    except StopIteration as end:
        result: Result = end.value
        return result
    except _TimeLimit as limit:
        raise limit.args[0] from None
    raise RuntimeError("the coroutine has waited")


def iterated(items: AsyncIterator[Result]) -> Iterator[Result]:
    """The items of an asynchronous iterator that never waits."""

    async def step() -> list[Result]:
        async for item in items:
            return [item]
        return []

    while found := complete(step()):
        yield found[0]


class Driver:
    """The driver for the blocking client."""

    def __reduce__(self) -> str:
        return "BLOCKING" if self is BLOCKING else "ASYNC"  # code compares drivers with `is`

    async def result(self, call: Any) -> Any:
        """The result of a call of the client."""
        return call

    async def finished(self, call: Any) -> Any:
        """Like `result`. If the task is cancelled, this still waits for the end of the call."""
        return call

    async def shielded(self, work: Coroutine[Any, Any, Result]) -> Result:
        """Like `finished`, for a coroutine. Use it to clean up: anyio cancels every further
        `await` of a cancelled task, so that work needs a task of its own."""
        return await work

    async def blocking(self, function: Callable[[], object]) -> None:
        """Calls a function that blocks its thread."""
        function()

    async def sleep(self, seconds: float) -> None:
        """Waits."""
        try:
            time.sleep(seconds)
        except TimeoutError as error:
            raise _TimeLimit(error) from None

    def signal(self) -> Any:
        """An event for `wait`, with the methods `set` and `clear`."""
        return _gevent.event() if _gevent.is_in_greenlet() else Signal()

    async def wait(self, signal: Any, seconds: float) -> None:
        """Waits until the signal is set, for `seconds` at most."""
        signal.wait(seconds)

    async def ready(self, descriptor: int, writes: bool, seconds: float) -> bool:
        """Whether a socket can be read, or written, within `seconds`."""
        deadline = time.monotonic() + seconds
        with _sockets.selector() as sockets:
            sockets.register(descriptor, selectors.EVENT_WRITE if writes else selectors.EVENT_READ)
            try:
                while not sockets.select(min(deadline - time.monotonic(), CTRL_C_S)):
                    if time.monotonic() >= deadline:
                        return False
            except TimeoutError as error:
                raise _TimeLimit(error) from None
        return True

    def repeat(self, step: Step, first_s: float) -> Callable[[], object]:
        """Repeats `step` in the background. Returns a function that stops it."""
        stopped = Signal()

        def run() -> None:
            pause: float | None = first_s
            while pause is not None and not stopped.wait(pause):
                pause = complete(step())

        threading.Thread(target=run, name="dkv", daemon=True).start()
        return stopped.set


async def _wait_uncancelled(event: asyncio.Event) -> None:
    """Without its shield, anyio would cancel the wait again in each turn of the event loop."""
    scope = getattr(sys.modules.get("anyio"), "CancelScope", None)
    with scope(shield=True) if scope else contextlib.nullcontext():
        while not event.is_set():
            with contextlib.suppress(asyncio.CancelledError):
                await event.wait()


class _AsyncDriver(Driver):
    async def result(self, call: Any) -> Any:
        return await call

    async def finished(self, call: Any) -> Any:
        return await self.shielded(call)

    async def shielded(self, work: Coroutine[Any, Any, Result]) -> Result:
        try:
            running = asyncio.ensure_future(work, loop=event_loop())
        except RuntimeError:
            work.close()
            raise
        ended = asyncio.Event()
        running.add_done_callback(lambda _: ended.set())
        try:
            await ended.wait()
        except asyncio.CancelledError:
            await _wait_uncancelled(ended)
            if not running.cancelled():
                running.exception()  # otherwise asyncio would log it
            raise
        return running.result()

    async def blocking(self, function: Callable[[], object]) -> None:
        await in_thread(function)

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def signal(self) -> Any:
        return asyncio.Event()

    async def wait(self, signal: Any, seconds: float) -> None:
        timer = asyncio.get_running_loop().call_later(seconds, signal.set)
        try:
            await signal.wait()
        finally:
            timer.cancel()

    async def ready(self, descriptor: int, writes: bool, seconds: float) -> bool:
        loop, signal, times = event_loop(), asyncio.Event(), []

        def note() -> None:
            times.append(True)
            signal.set()

        try:
            (loop.add_writer if writes else loop.add_reader)(descriptor, note)
        except NotImplementedError:
            deadline = time.monotonic() + seconds
            while not await super().ready(descriptor, writes, 0):
                if time.monotonic() >= deadline:
                    return False
                await asyncio.sleep(LOOK_S)
            return True
        try:
            await self.wait(signal, seconds)
        finally:
            (loop.remove_writer if writes else loop.remove_reader)(descriptor)
        return bool(times)

    def repeat(self, step: Step, first_s: float) -> Callable[[], object]:
        async def run() -> None:
            pause: float | None = first_s
            while pause is not None:
                await asyncio.sleep(pause)
                pause = await step()

        return asyncio.create_task(run()).cancel


BLOCKING = Driver()
ASYNC: Driver = _AsyncDriver()
