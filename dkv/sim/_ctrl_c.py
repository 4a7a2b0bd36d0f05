"""Keeps Ctrl-C out of the code that runs a world, and makes sure that it still arrives.

An interruption there could leave the baton with no actor, or the clocks replaced for good. So it is
`Deferred`, and arrives at the end of that block or at the program's next wait. A second Ctrl-C
arrives at once. Only the main thread gets signals, so all of this does nothing in other threads.
"""

import importlib
import signal
import threading
from collections.abc import Callable
from typing import Any

_signal = importlib.import_module("_signal")  # the wrappers in `signal` take ten times as long


class _State(threading.local):
    is_deferring = False


_state = _State()

pending: list[Callable[[], object]] = []
"""The call of the program's handler that is overdue."""


def deliver() -> bool:
    """Calls the handler for a deferred Ctrl-C, which usually raises. Returns whether it did."""
    if not pending or threading.current_thread() is not threading.main_thread():
        return False
    pending.pop()()
    return True


class Deferred:
    """A context manager. The outermost one is the handler of SIGINT meanwhile."""

    _handler: Any = None
    _raised: BaseException | None = None

    def __enter__(self) -> "Deferred":
        self._was_deferring = _state.is_deferring
        try:
            _state.is_deferring = True
            handler = _signal.getsignal(signal.SIGINT)
            if type(handler) is not Deferred and callable(handler):
                self._replace(handler)
        except BaseException:
            _state.is_deferring = self._was_deferring
            raise
        return self

    def _replace(self, handler: object) -> None:
        self._handler = handler
        try:
            _signal.signal(signal.SIGINT, self)
        except ValueError:  # this is not the main thread
            self._handler = None

    def __exit__(self, *_: object) -> None:
        try:
            if self._handler and _signal.getsignal(signal.SIGINT) is self:
                _signal.signal(signal.SIGINT, self._handler)
        finally:
            _state.is_deferring = self._was_deferring
        if pending and not self._was_deferring:
            deliver()

    def __call__(self, number: int, frame: object) -> None:
        if _state.is_deferring and not pending:
            pending.append(lambda: self._handle(number, frame))
        else:
            pending.clear()
            self._handle(number, frame)

    def _handle(self, number: int, frame: object) -> None:
        try:
            self._handler(number, frame)
        except BaseException as error:
            self._raised = error
            raise

    def check(self) -> None:
        """Also raises an earlier Ctrl-C again: a program may catch it, and finalizers drop it."""
        deliver()
        if self._raised:
            raise self._raised


class Allowed:
    """A context manager for the program's own code inside a `Deferred` block."""

    def __enter__(self) -> None:
        self._was_deferring = _state.is_deferring
        deliver()
        _state.is_deferring = False

    def __exit__(self, *_: object) -> None:
        _state.is_deferring = self._was_deferring
