"""The event loop of an actor."""

import asyncio
import functools
import threading
from collections.abc import Callable
from typing import Any, NoReturn

from dkv.sim._scheduler import Scheduler, here
from dkv.sim._threads import strangers


def refuse_network(*_: object, **__: object) -> NoReturn:
    """Stands in for the functions that would reach something outside the world."""
    raise RuntimeError(
        "a simulated world cannot wait for real sockets or other processes: use the world's "
        "clients, and a stand-in for every other service"
    )


def check_loop(loop: object, scheduler: Scheduler) -> None:
    """Refuses a real event loop, or that of another world."""
    if not isinstance(loop, Loop) or loop.scheduler is not scheduler:
        raise RuntimeError(
            "this event loop does not belong to the simulated world: give the coroutine function "
            "to dkv.sim.explore or world.spawn, or call asyncio.run inside `with world:`"
        )


class _Task(asyncio.Task[Any]):
    """Sets of these have an order that repeats."""

    def __init__(self, loop: "Loop", coroutine: Any, **options: Any) -> None:
        self._number = next(loop.scheduler.numbers)
        super().__init__(coroutine, loop=loop, **options)

    def __hash__(self) -> int:
        return self._number


class Loop(asyncio.BaseEventLoop):
    """It watches only simulated sockets, which have the method `is_ready(writes)`."""

    _ready: Any
    _default_executor: Any

    def __init__(self, scheduler: Scheduler) -> None:
        super().__init__()
        self.scheduler, self._selector = scheduler, self
        self._sockets: dict[tuple[Any, bool], Callable[[], object]] = {}
        self.set_task_factory(_Task)  # type: ignore[arg-type]

    def select(self, seconds: float | None) -> list[Callable[[], object]]:
        """Waits, in the place of a selector."""
        if seconds == 0 and here.actor and here.actor.is_ended:
            return []  # so that asyncio.run can cancel its tasks
        if seconds == 0:
            self.scheduler.sleep(0)
        else:
            self.scheduler.wait(lambda: self._ready or self._due(), seconds)
        return self._due()

    def _due(self) -> list[Callable[[], object]]:
        return [call for (socket, writes), call in self._sockets.items() if socket.is_ready(writes)]

    def _process_events(self, due: list[Callable[[], object]]) -> None:
        for call in due:
            self.call_soon(call)

    def _write_to_self(self) -> None:
        """`select` sees new callbacks by itself. A plain thread's come at any simulated time."""
        if threading.current_thread() in strangers:
            self.scheduler.failure = self.scheduler.failure or self.scheduler.refuse_thread()

    def _watch(self, writes: bool, socket: Any, callback: Any, *arguments: Any) -> None:
        if not hasattr(socket, "is_ready"):
            refuse_network()
        self._sockets[socket, writes] = functools.partial(callback, *arguments)

    def _forget(self, writes: bool, socket: Any) -> bool:
        return self._sockets.pop((socket, writes), None) is not None

    def _ignore(self, *_: object) -> None:
        """Signals are no part of a world."""

    def default_exception_handler(self, context: dict[str, Any]) -> None:
        """Ctrl-C in a task has also ended the loop, so it needs no report."""
        if not isinstance(context.get("exception"), KeyboardInterrupt):
            super().default_exception_handler(context)

    async def shutdown_default_executor(self, timeout: float | None = None) -> None:
        """The original would start a plain thread."""
        if self._default_executor:
            self._default_executor.shutdown()

    add_reader: Any = functools.partialmethod(_watch, False)
    add_writer: Any = functools.partialmethod(_watch, True)
    remove_reader: Any = functools.partialmethod(_forget, False)
    remove_writer: Any = functools.partialmethod(_forget, True)
    add_signal_handler: Any = _ignore
    remove_signal_handler: Any = _ignore


for _name in (
    *("create_connection", "create_server", "create_datagram_endpoint", "getaddrinfo"),
    *("create_unix_connection", "create_unix_server", "subprocess_exec", "subprocess_shell"),
    *("sock_accept", "sock_connect", "sock_recv", "sock_recv_into", "sock_sendall"),
):
    setattr(Loop, _name, refuse_network)
