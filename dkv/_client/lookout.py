"""Lets locks and `memoize` wait with a watch, and poll where there are no watches."""

import contextlib
import time
from collections.abc import Mapping
from typing import Any

from dkv._client.drivers import Driver
from dkv.errors import Error
from dkv.watches import _LASTING, _Shared


class Lookout:
    """Ends the pause between two attempts as soon as another one makes sense."""

    def __init__(self, client: Any, driver: Driver) -> None:
        self._client, self._driver = client, driver
        self._polls = False  # the cluster has no watches, or none for this user
        self._has_woken = False

    async def wait(self, wanted: Mapping[bytes, bool], seconds: float, pause_s: float) -> None:
        """Waits until one of the keys exists (True) or is absent (False), for `seconds` at most.
        Without watches, it sleeps for `pause_s` instead."""
        deadline = time.monotonic() + seconds
        if self._has_woken:  # and has lost: competitors must not all try at each change
            self._has_woken = False
            await self._driver.sleep(min(seconds, pause_s))
        if not self._polls:
            try:
                with contextlib.closing(_Shared(self._client, list(wanted), None)) as watch:
                    while change := await watch._next(max(deadline - time.monotonic(), 0)):
                        if change.exists == wanted[change.key]:
                            self._has_woken = True
                            break
            except Error as error:
                self._polls = isinstance(error, _LASTING)
            else:
                return
        await self._driver.sleep(min(seconds, pause_s))
