"""Notices an actor that blocks outside the simulation, for example on a lock of a parked actor.

Such a thread uses no CPU time. So a long computation, or a busy machine, is no reason for an alarm.
"""

import contextlib
import signal
import sys
import threading
import time
import traceback
from collections.abc import Iterator

LOOK_S = 0.5
LOOKS = 6
"""An actor is blocked if nothing has changed at so many looks in a row."""

_DEBUGGERS = ("bdb", "pydevd", "_pydevd_bundle")

_errors: list[RuntimeError] = []
"""For the main thread, which `interrupt` wakes."""


def cpu_clock() -> int:
    """That of the calling thread. Asking for another's could crash if that is just ending."""
    return time.pthread_getcpuclockid(threading.get_ident())


class Watchdog:
    """Watches the running actor for a parked one."""

    def __init__(self) -> None:
        self._waits = self._cpu_ns = self._looks = 0

    def look(self, thread: threading.Thread, clock: int, waits: int) -> RuntimeError | None:
        """Returns an error if the thread is blocked. `waits` grows whenever an actor waits."""
        if (frame := sys._current_frames().get(thread.ident or 0)) is None:
            return None
        try:
            cpu_ns = time.clock_gettime_ns(clock)
        except OSError:  # the thread has just ended
            return None
        is_idle = waits == self._waits and cpu_ns == self._cpu_ns
        self._waits, self._cpu_ns, self._looks = waits, cpu_ns, (self._looks + 1) * is_idle
        modules = [str(one.f_globals.get("__name__")) for one, _ in traceback.walk_stack(frame)]
        if self._looks < LOOKS or any(name.split(".")[0] in _DEBUGGERS for name in modules):
            return None
        return RuntimeError(
            f"the program is blocked at {frame.f_code.co_filename}:{frame.f_lineno}, on something "
            "that a simulated world cannot run. If it is a threading.Lock that is held during a "
            "call or a sleep, use a threading.Semaphore; for a queue.SimpleQueue, use a queue.Queue"
        )


def interrupt(thread: threading.Thread, error: RuntimeError) -> None:
    """Raises the error in a blocked thread, if that is `interruptible`."""
    if thread is threading.main_thread() and signal.getsignal(signal.SIGURG) is _raise:
        _errors[:] = [error]
        signal.pthread_kill(thread.ident or 0, signal.SIGURG)


def _raise(*_: object) -> None:
    if _errors:
        raise _errors.pop()


@contextlib.contextmanager
def interruptible() -> Iterator[None]:
    """Only the main thread can be woken, through a signal that the program does not use."""
    is_main = threading.current_thread() is threading.main_thread()
    if not is_main or signal.getsignal(signal.SIGURG) is not signal.SIG_DFL:
        yield
        return
    signal.signal(signal.SIGURG, _raise)
    try:
        yield
    finally:
        signal.signal(signal.SIGURG, signal.SIG_DFL)
