"""Commands that wait, such as BLPOP.

Nodes run a command of dkv's protocol at once. So the client repeats it whenever a watch of its keys
says that it may succeed. Only that command takes an item, so a caller that waits holds nothing, and
the wait outlasts the failure of a node. All callers that wait for a key compete for each item.

A key refuses commands during its import (value/dump.h). A caller waits for the end of that.
"""

import contextlib
import functools
import time
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, TypeVar

from dkv._client.drivers import Driver
from dkv.errors import Error, InvalidArgumentError
from dkv.watches import _Shared

Result = TypeVar("Result")

IMPORT_PAUSE_S = 0.2
"""Between the looks at a key that is being imported."""


async def until(
    client: Any,
    driver: Driver,
    keys: Sequence[bytes],
    attempt: Callable[[], Awaitable[Result | None]],
    seconds: float,
    *,
    on_change: bool = False,
) -> Result | None:
    """The first result of `attempt` that is not None; None after `seconds`.

    Calls it at once, and again while one of the keys exists. With `on_change`, for keys that also
    exist when there is nothing to take, calls it again after each change.
    """
    deadline = time.monotonic() + seconds
    if seconds:
        attempt = functools.partial(_past_imports, client, driver, keys, attempt, deadline)
    result = await attempt()
    while result is None and time.monotonic() < deadline:
        # A list can lose its item and get an equal one, which is no change for the same watch.
        with contextlib.closing(_Shared(client, keys, None)) as watch:
            while await _has_news(watch, deadline, on_change):
                if (result := await attempt()) is not None or not on_change:
                    break
    return result


def is_unfinished(dumped: list[Any] | None) -> bool:
    """Whether this answer to DKV.DUMP is that for a key whose import has not ended."""
    return dumped is not None and bool(dumped[0]) and not any(dumped[1:])


async def _is_in_import(client: Any, driver: Driver, key: bytes) -> bool:
    try:
        call = client._commands(key, [[b"DKV.DUMP", key]], (0, 0, 0, False), None, None)
        (dumped,), _ = await driver.result(call)
    except Error:
        return False
    return isinstance(dumped, list) and is_unfinished(dumped)


async def _past_imports(
    client: Any,
    driver: Driver,
    keys: Sequence[bytes],
    attempt: Callable[[], Awaitable[Result | None]],
    deadline: float,
) -> Result | None:
    """An import may end just after it has refused an attempt, so only a second refusal counts."""
    was_refused = False
    while True:
        try:
            return await attempt()
        except InvalidArgumentError as error:
            if was_refused or error.outcome != "not applied":
                raise
        was_refused = True
        for key in keys:
            while await _is_in_import(client, driver, key):
                was_refused = False
                if (left := deadline - time.monotonic()) <= 0:
                    return None
                await driver.sleep(min(left, IMPORT_PAUSE_S))


async def _has_news(watch: _Shared, deadline: float, on_change: bool) -> bool:
    try:
        while (left := deadline - time.monotonic()) > 0 and (change := await watch._next(left)):
            if change.exists or on_change:
                return True
    except Error as error:
        error.outcome = "not applied"
        raise
    return False
