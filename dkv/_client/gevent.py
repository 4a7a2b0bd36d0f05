"""Lets other greenlets run while a call of the client waits.

The extension module waits in the kernel, which gevent cannot notice. So in a program that has
imported gevent, a thread makes the call, and the greenlet waits for the thread. Other programs use
the extension module directly, and pay nothing.

The wait for a thread is a part of the call's timeout: the extension module gets the rest of it.
"""

import functools
import importlib
import inspect
import math
import os
import re
import sys
import time
from collections.abc import Callable
from typing import Any, cast

from dkv import _net, errors

THREADS = 64
"""The calls that run at once; more wait for a thread. Idle threads end after some seconds."""

_WRITES = frozenset(
    ("put", "delete", "write", "command", "transaction", "put_many", "copy_many", "delete_many")
)


def connect(*arguments: Any) -> _net.Client:
    """Like `_net.Client`."""
    if "gevent" not in sys.modules or _waits_in_gevent():
        return _net.Client(*arguments)
    return cast(_net.Client, _Cooperative(_cooperative(_net.Client)(*arguments)))


def _waits_in_gevent() -> bool:
    """The client in Python (dkv/_portable) needs no threads if gevent has patched its waits."""
    monkey = sys.modules.get("gevent.monkey")
    return bool(
        inspect.isfunction(_net.Client.get) and monkey and monkey.is_module_patched("select")
    )


def unwrapped(client: _net.Client) -> _net.Client:
    """The object of the extension module behind a result of `connect`."""
    return getattr(client, "wrapped", client)


def is_in_greenlet() -> bool:
    """Whether other greenlets of this thread could run while the caller waits."""
    if "gevent" not in sys.modules:
        return False
    hub = sys.modules["gevent._hub_local"].get_hub_if_exists()
    return hub is not None and hub is not sys.modules["gevent"].getcurrent()


def sleep(seconds: float) -> None:
    """Lets these greenlets run."""
    sys.modules["gevent"].sleep(seconds)


def event() -> Any:
    """Like a `threading.Event`, but these greenlets run while one waits for it."""
    return importlib.import_module("gevent.event").Event()


class _Cooperative:
    """Has the methods of `_net.Client`."""

    def __init__(self, wrapped: _net.Client) -> None:
        self.wrapped = wrapped

    def __getattr__(self, name: str) -> Any:
        method = _cooperative(getattr(self.wrapped, name))
        setattr(self, name, method)
        return method


def _parameters(function: Any) -> list[str]:
    """For compiled code, `inspect` would call `ast.parse`, which early versions of Python 3.11
    cannot run in several threads at once."""
    if text := getattr(function, "__text_signature__", None):
        return re.findall(r"[(,]\s*(\w+)", text)
    return list(inspect.signature(function).parameters)


def _cooperative(function: Any) -> Callable[..., Any]:
    """Exactly those functions of the extension module that wait for nodes have a timeout."""
    names = _parameters(function)
    if "timeout_ms" not in names:
        return cast(Callable[..., Any], function)
    timeout_at, has_many = names.index("timeout_ms"), names[0] in ("keys", "nodes")

    def call(*arguments: Any) -> Any:
        if not is_in_greenlet():
            return function(*arguments)
        began, threads = time.monotonic(), _threads()
        if not threads.free.acquire(timeout=arguments[timeout_at] / 1000):
            failure = functools.partial(_timeout_error, function.__name__, arguments[timeout_at])
            if has_many:  # such a call returns an error for each key or node
                return [failure() for _ in arguments[0]]
            raise failure()
        result, error = threads.run(_outcome, function, arguments, timeout_at, began)
        if error is not None:
            raise error
        return result

    return call


def _timeout_error(name: str, timeout_ms: int) -> errors.Error:
    return errors.TimeoutError(
        f"nothing was sent within {timeout_ms:,} ms: other greenlets used all {THREADS} threads",
        outcome="not applied" if name in _WRITES else None,
    )


class _Threads:
    """The threads for the greenlets of one hub. The hub's own few threads also resolve names."""

    def __init__(self, hub: Any) -> None:
        self.pid = os.getpid()
        self.free = importlib.import_module("gevent.lock").Semaphore(THREADS)
        """Calls wait here, because they could not leave the queue of the pool."""

        self._pool = importlib.import_module("gevent.threadpool").ThreadPool(THREADS, hub)

    def run(self, function: Callable[..., Any], *arguments: Any) -> Any:
        """For a caller that has acquired `free`. Releases it when the function has ended, which
        may be after the greenlet was killed."""
        try:
            future = self._pool.spawn(function, *arguments)
        except BaseException:
            self.free.release()
            raise
        future.rawlink(lambda _: self.free.release())
        return future.get()


def _threads() -> _Threads:
    hub = sys.modules["gevent"].get_hub()
    # After a fork, gevent replaces the threads of a pool only in its next turn, and forgets the
    # calls that wait.
    if not hasattr(hub, "dkv_threads") or hub.dkv_threads.pid != os.getpid():
        hub.dkv_threads = _Threads(hub)
    return cast(_Threads, hub.dkv_threads)


def _outcome(
    function: Callable[..., Any], arguments: tuple[Any, ...], timeout_at: int, began: float
) -> tuple[Any, BaseException | None]:
    """gevent would print an exception that ends the work of a thread."""
    left_ms = max(1, arguments[timeout_at] - math.floor((time.monotonic() - began) * 1000))
    try:
        return function(*arguments[:timeout_at], left_ms, *arguments[timeout_at + 1 :]), None
    except BaseException as error:
        return None, error
