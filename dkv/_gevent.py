"""Lets other greenlets run while a call of the client waits.

The extension module waits in the kernel, which gevent cannot notice. So in a program that has
imported gevent, a thread makes the call, and the greenlet waits for the thread. Other programs use
the extension module directly, and pay nothing.
"""

import functools
import importlib
import os
import sys
from collections.abc import Callable
from typing import Any, cast

from dkv import _net

THREADS = 64
"""The calls that run at once; more wait for a thread. Idle threads end after some seconds."""

_NEVER_WAIT_FOR_NODES = ("epoch", "map", "last_seen", "stats", "close")


def connect(*arguments: Any) -> _net.Client:
    """Like `_net.Client`."""
    if "gevent" not in sys.modules:
        return _net.Client(*arguments)
    return cast(_net.Client, _Cooperative(_call(_net.Client, *arguments)))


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


class _Cooperative:
    """Has the methods of `_net.Client`."""

    def __init__(self, wrapped: _net.Client) -> None:
        self.wrapped = wrapped

    def __getattr__(self, name: str) -> Any:
        method = getattr(self.wrapped, name)
        if name not in _NEVER_WAIT_FOR_NODES:
            method = functools.partial(_call, method)
        setattr(self, name, method)
        return method


def _call(function: Callable[..., Any], *arguments: Any) -> Any:
    if not is_in_greenlet():
        return function(*arguments)
    hub = sys.modules["gevent"].get_hub()
    # The hub's own few threads also resolve names. After a fork, gevent replaces the threads of a
    # pool only in its next turn, and forgets the calls that wait.
    if not hasattr(hub, "dkv_threads") or hub.dkv_threads.pid != os.getpid():
        hub.dkv_threads = importlib.import_module("gevent.threadpool").ThreadPool(THREADS, hub)
    result, error = hub.dkv_threads.apply(_outcome, (function, arguments))
    if error is not None:
        raise error
    return result


def _outcome(
    function: Callable[..., Any], arguments: tuple[Any, ...]
) -> tuple[Any, BaseException | None]:
    """gevent would print an exception that ends the work of a thread."""
    try:
        return function(*arguments), None
    except BaseException as error:
        return None, error
