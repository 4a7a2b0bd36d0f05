"""Runs calls of the blocking client in threads, for `dkv.aio`."""

import asyncio
import contextlib
import itertools
import sys
import threading
from collections.abc import AsyncIterator, Callable, Generator, Iterator
from concurrent import futures
from typing import Any, TypeVar

from dkv._client.encoding import VALUE_MAX

Result = TypeVar("Result")

PAGE = 1000
"""Keys that a thread lists at once."""


def refuse_trio() -> None:
    """For code that has found no running event loop of asyncio."""
    try:
        sys.modules["trio.lowlevel"].current_task()
    except (KeyError, AttributeError, RuntimeError):  # trio is not loaded, or does not run here
        return
    raise RuntimeError(
        "dkv.aio needs asyncio, but this task runs in trio: use anyio's asyncio backend, or call "
        "the client of dkv.connect through trio.to_thread.run_sync"
    ) from None


def event_loop() -> asyncio.AbstractEventLoop:
    """Like `asyncio.get_running_loop`, with a clear error in trio."""
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        refuse_trio()
        raise


async def in_thread(
    function: Callable[[], Result], discard: Callable[[Result], object] = id
) -> Result:
    """With `asyncio.to_thread`, a call would wait behind others, however short its timeout is, and
    the process could not exit before a cancelled call has ended.

    After a cancellation, `discard` gets the result. It must not block.
    """
    result: futures.Future[Result] = futures.Future()

    def work() -> None:
        if result.set_running_or_notify_cancel():
            try:
                result.set_result(function())
            except BaseException as error:
                result.set_exception(error)

    def abandon(done: "futures.Future[Result]") -> None:
        if not done.cancelled() and done.exception() is None:
            discard(done.result())

    awaited = asyncio.wrap_future(result, loop=event_loop())
    threading.Thread(target=work, name="dkv", daemon=True).start()
    try:
        return await awaited
    except asyncio.CancelledError:
        result.add_done_callback(abandon)
        raise


def _page_of(items: Iterator[Any]) -> list[Any]:
    """The next items. A pair with a long value is the last one, so memory stays bounded."""
    page = []
    for item in itertools.islice(items, PAGE):
        page.append(item)
        if type(item) is tuple and isinstance(item[1], bytes) and len(item[1]) > VALUE_MAX:
            break
    return page


async def listing(items: Iterator[Result]) -> AsyncIterator[Result]:
    """The same items, for `async for`. A thread waits for the nodes."""
    try:
        while some := await in_thread(lambda: _page_of(items)):
            for item in some:
                yield item
    finally:
        if isinstance(items, Generator):
            with contextlib.suppress(ValueError):  # after a cancellation, a thread still uses it
                await in_thread(items.close)
