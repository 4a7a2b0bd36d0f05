"""The connections of a `dkv.aio.Client`: one *link* for each event loop that uses it.

A link has a blocking client, which connects in a thread. From then on the loop drives that client
through `dkv._net.Turns`. Calls that come earlier wait in the link, and begin in their order.
"""

import asyncio
import contextlib
import copy
import functools
import os
import threading
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any

from dkv import _net, _redirect, _workers
from dkv._client import gevent as _gevent
from dkv._client.aio_call import Call
from dkv._client.aio_threads import in_thread, refuse_trio
from dkv._client.calls import no_such_key
from dkv._client.drivers import ASYNC
from dkv._client.port import Port
from dkv.channels import _Channels

if TYPE_CHECKING:
    from dkv.client import Client

_ANSWER, _NOTICE, _TIMER = 0, 1, 2

Loop = asyncio.AbstractEventLoop


def running_loop() -> Loop | None:
    """The event loop that is running in this thread."""
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


class _Attachment:
    """Lets an event loop drive a connected client."""

    def __init__(self, client: "Client", loop: Loop) -> None:
        self._loop, self._pid = loop, os.getpid()
        self._timer: asyncio.TimerHandle | None = None
        kind: type[Call[Any]] = type("Call", (Call,), {"__slots__": (), "__doc__": Call.__doc__})
        native, create_call = _gevent.unwrapped(client._native), functools.partial(kind, loop=loop)
        turns = getattr(native, "make_turns", _net.Turns)  # a simulated client has its own
        self.turns = kind._turns = turns(native, create_call, self._schedule, no_such_key)
        self._descriptors = self.turns.descriptors()  # none without compiled code
        for reason, descriptor in zip((_ANSWER, _NOTICE), self._descriptors, strict=False):
            loop.add_reader(descriptor, self.turns.turn, reason)

    def _schedule(self, seconds: float) -> None:
        if self._timer:
            self._timer.cancel()
        self._timer = self._loop.call_later(seconds, self.turns.turn, _TIMER)

    def close(self) -> None:
        """Any thread may call this, once."""
        if self._pid != os.getpid():  # the parent still uses the sockets
            return
        with contextlib.suppress(RuntimeError):  # the loop is closed
            if self._loop.is_running() and self._loop is not running_loop():
                self._loop.call_soon_threadsafe(self.close)
                return
            if self._timer:
                self._timer.cancel()
            for descriptor in self._descriptors:
                self._loop.remove_reader(descriptor)
            self.turns.close()


class Link:
    """A client's connection for one event loop."""

    def __init__(self, client: "Client") -> None:
        self.client = client
        self.loop: Loop | None = None
        self.turns: _net.Turns | None = None
        """None while calls must go through `when_open`."""

        self.was_awaited = client._is_connected
        self.blocks = 0
        """The `async with` blocks that use it."""

        self.channels, self.port = _Channels(client, ASYNC), Port(client, ASYNC)
        self._attachment: _Attachment | None = None
        self._opening: asyncio.Task[None] | None = None
        self._waiting: list[tuple[Call[Any], Callable[[], Awaitable[Any]]]] = []
        if client._origin.follows:
            _redirect.register(self)  # newer than its client, so it detaches first

    def when_open(self, start: Callable[[], Awaitable[Any]]) -> Call[Any]:
        """Connects, and then calls `start`. After a failure, the next call tries again."""
        assert self.loop
        call: Call[Any] = Call(loop=self.loop)
        self._waiting.append((call, start))
        if not self._opening or self._opening.done():
            self._opening = self.loop.create_task(self._open())
        return call

    async def _open(self) -> None:
        failure = None
        try:
            while not self.client._is_connected:
                await in_thread(self.client._connect_for_call)
            self.attach()
        except Exception as error:
            failure = error
        except BaseException:
            for call, _ in self._waiting:
                call.cancel()
            raise
        waiting, self._waiting = self._waiting, []
        for call, start in waiting:
            if call.done():
                continue
            try:
                if failure:
                    raise failure if len(waiting) == 1 else copy.copy(failure)
                call._follow(start())
            except Exception as error:
                call.set_exception(error)

    def attach(self) -> None:
        """For a link whose client is connected."""
        if self.loop and not self.turns:
            self._attachment = _Attachment(self.client, self.loop)
            self.turns = self._attachment.turns

    def detach(self) -> None:
        """Ends all calls with an error."""
        attachment, self._attachment = self._attachment, None
        if attachment:
            attachment.close()
        self.channels.close()
        self.port.close()

    def _follow(self, has_moved: bool) -> None:
        """See `dkv._redirect.Follower`."""
        if self.client._was_closed_by_test or (has_moved and self.client._is_connected):
            self.turns = None
            self.detach()
            self.channels, self.port = _Channels(self.client, ASYNC), Port(self.client, ASYNC)


class Links:
    """All links of a client. Those of closed loops end when the next one begins."""

    def __init__(self, client: "Client") -> None:
        self._by_loop: dict[Loop, Link] = {}
        self._latest = Link(client)  # if it has no loop yet, the next one gets it
        self._mutex = threading.RLock()

    def current(self) -> Link:
        """The link of the running loop. Outside of any loop, it is one without a loop, unless the
        program has opened the client in a loop that is idle now."""
        if _workers.worker and self._latest.client._origin.follows:
            _workers.follow()
        try:
            return self._by_loop[asyncio.get_running_loop()]
        except (KeyError, RuntimeError):
            loop = running_loop()
        if not loop:
            refuse_trio()
        with self._mutex:
            former = self._latest.loop
            is_idle = former and not (former.is_closed() or former.is_running())
            if former and (loop or not (is_idle and self._latest.was_awaited)):
                self._latest = Link(self._latest.client._twin())
            if loop:
                for ended in [one for one in self._by_loop if one.is_closed()]:
                    link = self._by_loop.pop(ended)
                    link.detach()
                    link.client.close()
                self._latest.loop, self._by_loop[loop] = loop, self._latest
            return self._latest

    def client(self) -> "Client":
        """The blocking client of the running loop, or else the latest one."""
        return (self.current() if running_loop() else self._latest).client

    def reopened(self) -> Link:
        """Like `current`, but replaces a link that was closed."""
        with self._mutex:
            if self.current().client._is_closed:
                del self._by_loop[asyncio.get_running_loop()]
            return self.current()
