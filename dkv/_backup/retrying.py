"""Decides what an error of a target means, for backups, restores and checks alike.

Targets raise `OSError`, whose number gives one of three kinds:

- A *passing* error, such as a broken connection, is retried here. Callers see it only after that.
- A *lasting* error takes an operator to fix. It ends a backup that has not saved anything yet.
- Any other error, such as a full disk or a missing file, goes straight to the caller.
"""

import contextlib
import errno
import functools
import logging
import random
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar
from typing import ParamSpec, TypeVar

PATIENCE_S = 60.0
"""How long a request is retried after its first failure."""

NEVER_REACHED = errno.EDESTADDRREQ
FIRST_CONTACT_S = 3.0
"""A server that has never replied gets less time, because its address is probably wrong."""

PAUSE_S = 0.1
PAUSE_MAX_S = 4.0
COUNTED_STRETCH = 5
"""Counted attempts have longer pauses, so that they last about as long as those of boto3."""

_PASSING = {
    errno.EAGAIN,
    errno.ECONNABORTED,
    errno.ECONNRESET,
    errno.EHOSTDOWN,
    errno.EHOSTUNREACH,
    errno.EIO,  # a timeout of a network file system
    errno.ENETUNREACH,
    errno.ESTALE,
    errno.ETIMEDOUT,
    NEVER_REACHED,
}
_LASTING = {
    errno.EACCES,
    errno.EINVAL,
    errno.ELOOP,
    errno.ENAMETOOLONG,
    errno.ENOSYS,
    errno.ENOTDIR,
    errno.ENOTSUP,
    errno.EPERM,
    errno.EROFS,
    NEVER_REACHED,
}

_stops: ContextVar[tuple[Callable[[], bool], ...]] = ContextVar("stops", default=())
_P = ParamSpec("_P")
_T = TypeVar("_T")


def is_lasting(error: Exception) -> bool:
    """Whether waiting is unlikely to help."""
    return isinstance(error, OSError) and error.errno in _LASTING


def retried(request: Callable[_P, _T], attempts: int = 0) -> Callable[_P, _T]:
    """Retries a target's method after passing errors, with growing pauses.

    A number of `attempts` replaces the time limit.
    """
    stretch = COUNTED_STRETCH if attempts else 1

    @functools.wraps(request)
    def patient(*arguments: _P.args, **options: _P.kwargs) -> _T:
        failures, failed_at, pause_s = 0, 0.0, PAUSE_S
        while True:
            try:
                return request(*arguments, **options)
            except OSError as error:
                now = time.monotonic()
                failures, failed_at = failures + 1, failed_at or now
                patience_s = FIRST_CONTACT_S if error.errno == NEVER_REACHED else PATIENCE_S
                is_over = failures >= attempts if attempts else now >= failed_at + patience_s
                if error.errno not in _PASSING or is_over:
                    raise
                if now >= failed_at + FIRST_CONTACT_S:
                    _warn(error.strerror, now // PATIENCE_S)
                if not _pause(stretch * random.uniform(pause_s / 2, pause_s)):
                    raise
                pause_s = min(2 * pause_s, PAUSE_MAX_S)

    return patient


@functools.lru_cache(16)
def _warn(why: str, period: float) -> None:
    """The cache limits this to one line for each cause and period, however many threads wait."""
    logging.getLogger("dkv.backup").warning("waiting for the archive: %s", why)


def _pause(seconds: float) -> bool:
    """False if the retries were stopped."""
    due = time.monotonic() + seconds
    while not any(is_stopped() for is_stopped in _stops.get()):
        if (left := due - time.monotonic()) <= 0:
            return True
        time.sleep(min(left, PAUSE_S))
    return False


@contextlib.contextmanager
def until(is_stopped: Callable[[], bool]) -> Iterator[None]:
    """Once that is true, this thread and its `Threads` no longer retry."""
    token = _stops.set((*_stops.get(), is_stopped))
    try:
        yield
    finally:
        _stops.reset(token)


class Threads(ThreadPoolExecutor):
    """Threads that use a target. Without this, Ctrl-C would have to wait for their retries."""

    def __init__(self, count: int, name: str = "") -> None:
        self._cancelled = threading.Event()
        super().__init__(count, name, _stops.set, ((*_stops.get(), self._cancelled.is_set),))

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """`cancel_futures` also ends the retries of running requests."""
        if cancel_futures:
            self._cancelled.set()
        super().shutdown(wait, cancel_futures=cancel_futures)
