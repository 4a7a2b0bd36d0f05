"""The future that the reads and writes of `dkv.aio.Client` return."""

import asyncio
from collections.abc import Awaitable, Coroutine
from typing import TYPE_CHECKING, Any, ClassVar, TypeVar

from dkv import _net
from dkv._client import large as _large

Result = TypeVar("Result")

if TYPE_CHECKING:  # at run time, its methods alone make a `Call` a coroutine

    class _Future(asyncio.Future[Result], Coroutine[Any, Any, Result]): ...

else:
    _Future = asyncio.Future


class Call(_Future[Result]):
    """A call that has begun: await it, or pass it to `asyncio.gather` and the like.

    It is a future, because `asyncio.gather` needs a third of the time for futures. It is also a
    coroutine, so that `asyncio.create_task` accepts it.
    """

    __module__ = "dkv.aio"  # its public name
    __slots__ = ("_fallback",)

    _turns: ClassVar[_net.Turns | None] = None
    _fallback: tuple[Any, ...]
    """If set: a function of dkv._client.long_strings, the client, and the call's arguments."""

    def set_exception(self, exception: type | BaseException, /) -> None:
        """Ends the call, unless it can go on as a large request."""
        if _large.is_too_large(exception):  # this may happen before `_fallback` is set
            self.get_loop().call_soon(self._fall_back, exception)
        else:
            super().set_exception(exception)

    def _fall_back(self, refusal: Any) -> None:
        if self.done():
            return
        if not hasattr(self, "_fallback"):
            super().set_exception(refusal)
            return
        work, client, *arguments = self._fallback
        del self._fallback
        self._follow(work(client, refusal, *arguments))

    def _follow(self, work: Awaitable[Result]) -> None:
        """Runs `work` as a task, and ends with it."""
        task = asyncio.ensure_future(work, loop=self.get_loop())

        def finish(_: object) -> None:
            if task.cancelled():
                self.cancel()
            elif (error := task.exception()) and not self.done():
                self.set_exception(error)
            elif not self.done():
                self.set_result(task.result())

        task.add_done_callback(finish)
        self.add_done_callback(lambda _: task.cancel())

    def cancel(self, msg: Any | None = None) -> bool:
        """Cancels the call, also at the node."""
        if self._turns and not self.done():
            self._turns.abandon(self)
        return super().cancel(msg)

    def send(self, value: None) -> "Call[Result]":
        """Continues the coroutine."""
        if self.done():
            raise StopIteration(self.result())
        self._asyncio_future_blocking = True
        return self

    def throw(self, error: BaseException | type[BaseException], *_: object) -> None:
        """Ends the coroutine with this error."""
        raise error

    def close(self) -> None:
        """Ends the coroutine."""
        self.cancel()
