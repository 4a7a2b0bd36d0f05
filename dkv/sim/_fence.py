"""Keeps a program, and all that it starts, away from real clusters and other real services.

A *stranger* is code that works for a program but is no actor; see `Source`. The fence stands while
a thread is inside a world, and until the last of a program's strangers has ended.
"""

import asyncio
import contextlib
import contextvars
import functools
import multiprocessing.pool
import os
import socket
import ssl
import subprocess
import threading
import weakref
from collections.abc import Callable, Iterator
from concurrent.futures import Executor, ProcessPoolExecutor, ThreadPoolExecutor
from multiprocessing import popen_fork
from multiprocessing.process import BaseProcess
from typing import Any

from dkv import _redirect
from dkv.sim import _threads
from dkv.sim._guests import guards
from dkv.sim._loop import Loop, refuse_network
from dkv.sim._patches import Patch, Patches
from dkv.sim._scheduler import here, refuse_stranger, source, stranger


def _for_programs(fenced: Callable[..., Any]) -> Callable[[Any], Any]:
    """Actors and strangers call `fenced`, which first gets the original."""

    def make(real: Any) -> Any:
        @functools.wraps(real)
        def either(*arguments: Any, **options: Any) -> Any:
            if (here.actor or stranger()) and _threads.caller(2) not in _threads.TOOLS:
                return fenced(real, *arguments, **options)
            return real(*arguments, **options)

        return either

    return make


def _refuse(*_: object, **__: object) -> None:
    refuse_stranger()
    refuse_network()


def _note_stranger() -> None:
    if (found := source.get()) and (scheduler := found.scheduler()):
        scheduler.has_strangers = True


def _start_thread(real: Any, thread: threading.Thread) -> None:
    """The client's own threads, such as the one that renews a lock, become actors."""
    if here.actor and _threads.caller() == "dkv":
        _threads.start_as_actor(here.actor.scheduler, thread)
        return
    inherited, run, fence = source.get(), thread.run, contextlib.ExitStack()

    def run_fenced() -> None:
        with fence:
            source.set(inherited)
            run()

    _note_stranger()
    fence.enter_context(standing())
    thread.run = run_fenced  # type: ignore[method-assign]
    fence.callback(vars(thread).pop, "run", None)
    if inherited:
        _threads.strangers[thread] = inherited.scheduler
    try:
        _threads.outside(real, thread)
    except Exception:
        fence.close()
        raise


class _Hold:
    """The fence stands for as long as this exists."""

    def __init__(self) -> None:
        fence = contextlib.ExitStack()
        fence.enter_context(standing())
        weakref.finalize(self, fence.close).atexit = False


_hold: contextvars.ContextVar[_Hold] = contextvars.ContextVar("dkv.sim fence")


def _fenced(context: contextvars.Context | None = None) -> contextvars.Context:
    """A context for work in another thread, which may begin after the end of the world."""
    _note_stranger()
    context = contextvars.copy_context() if context is None else context
    if context.get(source) and _hold not in context:
        context = context.copy()
        context.run(_hold.set, _Hold())
    return context


def _older_threads() -> Iterator[Patch]:
    """The usual ways to give them work."""

    def call_soon(real: Any, loop: Any, *arguments: Any, context: Any = None) -> Any:
        is_simulated = isinstance(loop, Loop)
        return real(loop, *arguments, context=context if is_simulated else _fenced(context))

    def submit(real: Any, executor: Any, /, *arguments: Any, **options: Any) -> Any:
        if here.actor:
            return _threads.submit(here.actor, executor, *arguments, **options)
        return real(executor, _fenced().run, *arguments, **options)

    def give_task(real: Any, pool: Any) -> None:
        if not isinstance(pool, multiprocessing.pool.ThreadPool):
            _refuse()
        if pool._task_handler not in _threads.strangers:
            if here.actor:
                raise here.actor.scheduler.refuse_thread()
            refuse_stranger()
        real(pool)

    yield asyncio.BaseEventLoop, "call_soon_threadsafe", _for_programs(call_soon)
    yield ThreadPoolExecutor, "submit", _for_programs(submit)
    yield multiprocessing.pool.Pool, "_check_running", _for_programs(give_task)


def _sockets() -> Iterator[Patch]:
    def connect(real: Any, own: socket.socket, address: Any) -> Any:
        """A datagram needs no answer. A socket that is left open would cause a warning."""
        if own.type != socket.SOCK_DGRAM:
            own.close()
            _refuse()
        return real(own, address)

    def send(real: Any, own: socket.socket, *arguments: Any, **options: Any) -> Any:
        """For connections from before the world. An event loop wakes itself by an unnamed one."""
        if own.type != socket.SOCK_DGRAM and (own.family != socket.AF_UNIX or own.getpeername()):
            _refuse()
        return real(own, *arguments, **options)

    for name in ("connect", "connect_ex"):
        yield socket.socket, name, _for_programs(connect)
    for name in ("send", "sendall", "sendmsg"):
        yield socket.socket, name, _for_programs(send)
    yield ssl.SSLSocket, "send", _for_programs(send)
    yield socket.socket, "accept", _for_programs(_refuse)
    yield socket, "create_connection", _for_programs(_refuse)


def _processes() -> Iterator[Patch]:
    """Other programs may run, but their clients find a variable that forbids them to connect."""

    def barred(environment: Any) -> dict[Any, Any]:
        return {**(os.environ if environment is None else environment), _redirect.FROM_WORLD: "1"}

    def popen(real: Any, *arguments: Any, env: Any = None, **options: Any) -> None:
        real(*arguments, env=barred(env), **options)

    def spawn(real: Any, path: Any, words: Any, env: Any, /, **options: Any) -> Any:
        return real(path, words, barred(env), **options)

    def system(real: Any, command: Any) -> Any:
        return real(f"export {_redirect.FROM_WORLD}=1\n{os.fsdecode(command)}")

    yield subprocess.Popen, "__init__", _for_programs(popen)
    yield os, "posix_spawn", _for_programs(spawn)
    yield os, "posix_spawnp", _for_programs(spawn)
    yield os, "system", _for_programs(system)
    yield os, "fork", _for_programs(_refuse)
    yield BaseProcess, "start", _for_programs(_refuse)
    yield popen_fork.Popen, "__init__", _for_programs(_refuse)  # if `start` was bound earlier


_FENCE = Patches(
    [
        (threading.Thread, "start", _for_programs(_start_thread)),
        *_older_threads(),
        *_sockets(),
        *_processes(),
        *guards(),
    ]
)


@functools.cache
def _against_pool(kind: type) -> Patches:
    return Patches([(kind, "submit", _for_programs(_refuse))])


@contextlib.contextmanager
def standing() -> Iterator[None]:
    """Holds the fence. joblib has its own copy of `ProcessPoolExecutor`, and reuses its workers."""
    name = ProcessPoolExecutor.__name__
    pools: list[type] = [kind for kind in Executor.__subclasses__() if kind.__name__ == name]
    with contextlib.ExitStack() as held:
        for patches in _FENCE, *map(_against_pool, pools):
            patches.hold()
            held.callback(patches.release)
        yield
