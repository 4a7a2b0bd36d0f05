"""Stops nodes before SIGTERM or SIGHUP ends the program.

By default these signals end Python at once: temporary directories would stay, and nodes inside the
process would not stop cleanly. So while a cluster or a node exists, a handler stops the nodes,
removes temporary directories, and then ends the process by the same signal: nothing is printed, no
`finally` runs, and the parent process sees that signal. If the program handles or ignores one of
these signals itself, that does not change.

Python runs the handler in the main thread, between any two instructions. So the callbacks must not
wait for a lock that the interrupted code may hold. As with Ctrl-C, a signal that comes in the
instant before `time.sleep` or a similar call begins is handled only after this call.
"""

import contextlib
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from types import FrameType
from typing import NoReturn

SIGNALS = tuple(getattr(signal, name) for name in ("SIGTERM", "SIGHUP") if hasattr(signal, name))
"""Windows lacks the second."""

_callbacks: list[Callable[[], None]] = []
_lock = threading.RLock()
_deferring_thread: int | None = None
"""The thread that is inside `deferring_signals`."""

_pending_signal: int | None = None
"""A signal that arrived while the main thread was inside `deferring_signals`."""


def register(callback: Callable[[], None]) -> bool:
    """Calls `callback` before a signal ends the program, until `unregister`.

    Returns False if SIGTERM would still end the program at once: only the main thread can install
    the handler.
    """
    _callbacks.append(callback)
    _replace_handler(signal.SIG_DFL, _on_signal)
    return signal.getsignal(signal.SIGTERM) is not signal.SIG_DFL


def unregister(callback: Callable[[], None]) -> None:
    """Undoes `register`. A second call does nothing."""
    with contextlib.suppress(ValueError):
        _callbacks.remove(callback)
    if not _callbacks:
        _replace_handler(_on_signal, signal.SIG_DFL)


@contextlib.contextmanager
def deferring_signals() -> Iterator[None]:
    """Lets a signal end or interrupt the program only after the block.

    For short blocks that create something and record it, so that the callback can clean it up.
    """
    global _deferring_thread
    try:
        with _lock, _holding_interrupts():
            _deferring_thread = threading.get_ident()
            try:
                yield
            finally:
                _deferring_thread = None
    finally:
        if _pending_signal is not None and threading.current_thread() is threading.main_thread():
            _end_program(_pending_signal)


@contextlib.contextmanager
def _holding_interrupts() -> Iterator[None]:
    """Calls other handlers after the block. That of Ctrl-C, for example, raises an exception."""
    held: list[int] = []
    handlers: dict[int, Callable[[int, FrameType | None], object]] = {}
    try:
        for number in (signal.SIGINT, *SIGNALS):
            handler = signal.getsignal(number)
            if callable(handler) and handler != _on_signal:
                with contextlib.suppress(ValueError):  # only the main thread runs handlers
                    signal.signal(number, lambda number, _: held.append(number))
                    handlers[number] = handler
        yield
    finally:
        for each in reversed(handlers):  # Ctrl-C is last, because its handler raises an exception
            signal.signal(each, handlers[each])
        for each in held:
            handlers[each](each, None)


def _replace_handler(old: object, new: "signal._HANDLER") -> None:
    for number in SIGNALS:
        if signal.getsignal(number) == old:
            with contextlib.suppress(ValueError):  # not the main thread
                signal.signal(number, new)


def _on_signal(number: int, _frame: FrameType | None) -> None:
    global _pending_signal
    if _deferring_thread == threading.get_ident():
        _pending_signal = number
    else:
        _end_program(number)


def _end_program(number: int) -> NoReturn:
    _lock.acquire()  # never released: other threads start no more nodes
    for each in (*SIGNALS, signal.SIGINT):
        signal.signal(each, signal.SIG_IGN)
    if "dkv._net" in sys.modules:
        sys.modules["dkv._net"].ending()  # threads whose calls fail now print no traceback
    for callback in _callbacks[::-1]:  # a copy, because callbacks unregister themselves
        with contextlib.suppress(Exception):
            callback()
    signal.signal(number, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, [number])
    os.kill(os.getpid(), number)
    os._exit(128 + number)  # process 1 of a container survives the signal


# ---- fork ----

_masks = threading.local()


def _before_fork() -> None:
    """Blocks the signals, because a child would lose them until its Python is ready."""
    _masks.before = signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS if _callbacks else ())


def _unblock() -> None:
    signal.pthread_sigmask(signal.SIG_SETMASK, _masks.before)


def _reset_child() -> None:
    """The nodes belong to the parent, so a child does not stop them."""
    global _lock, _deferring_thread, _pending_signal
    _callbacks.clear()
    _lock, _deferring_thread, _pending_signal = threading.RLock(), None, None
    _replace_handler(_on_signal, signal.SIG_DFL)
    _unblock()


if hasattr(os, "register_at_fork"):  # not on Windows
    os.register_at_fork(before=_before_fork, after_in_parent=_unblock, after_in_child=_reset_child)
