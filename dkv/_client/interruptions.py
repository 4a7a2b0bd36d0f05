"""Means for code that an exception may interrupt at any point.

Ctrl-C, or a time limit that raises from a signal handler, arrives at the start of a Python
function, at the end of a loop's body, or after a call of compiled code. That includes `finally`
blocks, `__exit__`, and the code of events, semaphores and futures in Python's library, whose
inner locks then stay locked. The client keeps working because it follows three rules:

1. A call takes a connection out of its pool, and puts it back only after a complete exchange.
2. Whatever else a call holds, it takes and frees within `finishing`, or it expires by itself.
3. An object that outlasts a call, such as a watch, either changes its state in assignments with no
   call between them, or notices the interruption and starts over.

For the cancellation of tasks, see `Driver.shielded` in drivers.py.
"""

import contextlib
import contextvars
import functools
import threading
import weakref
from collections.abc import Awaitable, Callable
from typing import Any, Generic, TypeVar, cast

Result = TypeVar("Result")
Method = TypeVar("Method", bound=Callable[..., Any])

CTRL_C_S = 0.5
"""On Windows, Ctrl-C does not end a wait for a socket or a lock. So a wait has parts this long."""


async def finishing(work: Callable[[], Awaitable[Result]], end: Callable[[], object]) -> Result:
    """Like `try` and `finally`, but also if `end` itself is interrupted. So it may run twice."""
    try:
        try:
            return await work()
        finally:
            end()
    except BaseException:
        end()
        raise


class Signal:
    """Like a `threading.Event` for one waiter, whose `wait` also clears it."""

    def __init__(self) -> None:
        self._unset = threading.Lock()
        self.clear()

    def set(self) -> None:
        """Ends the present wait, or else the next one."""
        with contextlib.suppress(RuntimeError):  # it is set already
            self._unset.release()

    def clear(self) -> None:
        """Undoes `set`."""
        self._unset.acquire(blocking=False)

    def wait(self, seconds: float) -> bool:
        """Whether it was set within `seconds`."""
        return self._unset.acquire(timeout=min(seconds, threading.TIMEOUT_MAX))


class Background(Generic[Result]):
    """Calls a function in a new thread, like a thread pool with one future."""

    def __init__(self, function: Callable[[], Result]) -> None:
        self._ended = Signal()
        self._results: list[Result] = []
        self._failures: list[BaseException] = []
        self._thread = threading.Thread(target=self._run, args=[function], name="dkv", daemon=True)
        self._thread.start()

    def _run(self, function: Callable[[], Result]) -> None:
        try:
            self._results.append(function())
        except BaseException as error:
            self._failures.append(error)
        self._ended.set()

    def result(self) -> Result:
        """Waits for the function, and returns or raises what it has. Call it only once."""
        while not self._ended.wait(CTRL_C_S):
            pass
        self._thread.join()
        if self._failures:
            raise self._failures.pop()
        return self._results.pop()


# ---- with statements ----
#
# No code can catch an interruption at the very start of `__exit__`. But a `with` statement looks
# that method up just before it calls `__enter__`, and holds the result until it ends in any way.
# So a weak reference to that result tells when the statement is over.

_latest_exit: contextvars.ContextVar["weakref.ref[functools.partial[Any]]"]
_latest_exit = contextvars.ContextVar("dkv exit")


class _Exit:
    def __init__(self, method: Callable[..., Any]) -> None:
        self._method = method

    def __get__(self, manager: object, owner: type | None = None) -> Callable[..., Any]:
        if manager is None:
            return self._method
        bound = functools.partial(self._method, manager)
        _latest_exit.set(weakref.ref(bound))
        return bound


def watched_exit(method: Method) -> Method:
    """A decorator for `__exit__`, which `after_statement` needs."""
    return cast(Method, _Exit(method))


def after_statement(manager: object, callback: Callable[[object], object]) -> object:
    """For `__enter__`. Returns a token, and passes it to `callback` if it still exists when the
    `with` statement has ended. Returns None if the caller is no such statement."""
    latest = _latest_exit.get(None)
    bound = latest() if latest else None
    return weakref.ref(bound, callback) if bound and bound.args[0] is manager else None
