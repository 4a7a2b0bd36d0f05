"""Commands that wait, such as BLPOP.

Nodes run a command of dkv's protocol at once. So the client repeats it whenever a watch of its keys
says that it may succeed. Only that command takes an item, so a caller that waits holds nothing, and
the wait outlasts the failure of a node. All callers that wait for a key compete for each item.
"""

import contextlib
import time
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, TypeVar

from dkv._drivers import Driver
from dkv.errors import Error
from dkv.watches import _Shared

Result = TypeVar("Result")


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
    result = await attempt()
    while result is None and time.monotonic() < deadline:
        # A list can lose its item and get an equal one, which is no change for the same watch.
        with contextlib.closing(_Shared(client, keys, None)) as watch:
            while await _has_news(watch, deadline, on_change):
                if (result := await attempt()) is not None or not on_change:
                    break
    return result


async def _has_news(watch: _Shared, deadline: float, on_change: bool) -> bool:
    try:
        while (left := deadline - time.monotonic()) > 0 and (change := await watch._next(left)):
            if change.exists or on_change:
                return True
    except Error as error:
        error.outcome = "not applied"
        raise
    return False
