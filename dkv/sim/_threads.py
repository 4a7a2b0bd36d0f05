"""Threads, thread pools and conditions for actors.

Events, semaphores, queues, barriers and futures all wait in `threading.Condition.wait`, so they
work between actors. A plain `threading.Lock` is compiled code; see _watchdog.py.
"""

import contextlib
import functools
import sys
import threading
import weakref
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

from dkv.sim._ctrl_c import Deferred
from dkv.sim._scheduler import Actor, Ended, Scheduler, here

PATIENCE_S = 2.0
"""The real time for which the only actor waits for a plain thread."""

_WAITING = ("threading", "queue", "concurrent")
TOOLS = ("ipykernel", "IPython", "debugpy", "pydevd", "_pydevd_bundle", "_pydev_bundle")
"""These wait for threads of their own, for example to print."""

_start = threading.Thread.start

strangers: "weakref.WeakKeyDictionary[threading.Thread, weakref.ref[Scheduler]]"
strangers = weakref.WeakKeyDictionary()
"""The plain threads that programs have started."""


def outside(function: Callable[..., Any], *arguments: Any) -> Any:
    """Calls a function with the real clocks and waits."""
    actor = here.actor
    try:
        here.actor = None
        return function(*arguments)
    finally:
        here.actor = actor


def caller(depth: int = 3) -> str:
    """The package that has called a substitute, perhaps through a queue or the like."""
    frame: Any = sys._getframe(depth)
    while (name := str(frame.f_globals.get("__name__")).split(".")[0]) in _WAITING and frame.f_back:
        frame = frame.f_back
    return name


def start_actor(scheduler: Scheduler, name: str, function: Callable[[], object]) -> None:
    """Runs a function beside the caller."""
    start_as_actor(scheduler, threading.Thread(target=function, name=name))


def start_as_actor(scheduler: Scheduler, thread: threading.Thread) -> None:
    """The same for a thread that has not started."""
    with Deferred():
        scheduler.adopt(thread)
        outside(_start, thread)


def join_thread(actor: Actor, real: Any, thread: Any, timeout: float | None = None) -> None:
    """See `threading.Thread.join`."""
    scheduler = actor.scheduler
    if not scheduler.is_actor(thread) or scheduler.wait(
        lambda: not scheduler.is_actor(thread), timeout
    ):
        real(thread, timeout)


def _may_wait_for_thread(scheduler: Scheduler, timeout: float | None) -> bool:
    if len(scheduler.actors) > 1:
        return False
    if timeout is None:
        return threading.active_count() > 1
    return any(of() is scheduler and thread.is_alive() for thread, of in list(strangers.items()))


def wait_condition(actor: Actor, real: Any, condition: Any, timeout: float | None = None) -> bool:
    """See `threading.Condition.wait`."""
    if caller() in TOOLS or not condition._is_owned():
        return bool(real(condition, timeout))
    waiter = threading.Lock()
    waiter.acquire()
    condition._waiters.append(waiter)
    state = condition._release_save()
    try:
        patience_s = PATIENCE_S if timeout is None else max(0, min(timeout, PATIENCE_S))
        if _may_wait_for_thread(actor.scheduler, timeout) and waiter.acquire(timeout=patience_s):
            return True
        return actor.scheduler.wait(lambda: not waiter.locked(), timeout)
    finally:
        condition._acquire_restore(state)
        with contextlib.suppress(ValueError):
            condition._waiters.remove(waiter)


class Result(Future[Any]):
    """The future of an actor's function. Sets of them have an order that repeats."""

    def __init__(self, scheduler: Scheduler) -> None:
        super().__init__()
        self._number = next(scheduler.numbers)
        self.is_seen = False
        """Whether the program has asked for its end."""

    def __hash__(self) -> int:
        return self._number

    def result(self, timeout: float | None = None) -> Any:
        self.exception(timeout)
        return super().result()

    def exception(self, timeout: float | None = None) -> BaseException | None:
        error = super().exception(timeout)
        self.is_seen = True
        return error

    def fill(self, function: Callable[[], object]) -> None:
        """Calls the function, unless the future was cancelled."""
        if not self.set_running_or_notify_cancel():
            return
        try:
            result = function()
        except Ended:
            self.set_exception(RuntimeError("the simulated world has ended before this function"))
            raise
        except BaseException as error:
            self.set_exception(error)
        else:
            self.set_result(result)


class _Pool:
    """The tasks that the actors of one world have given to a `ThreadPoolExecutor`."""

    def __init__(self, scheduler: Scheduler) -> None:
        self.scheduler = weakref.ref(scheduler)
        self.tasks: deque[tuple[Result, Callable[[], object]]] = deque()
        self.workers = 0

    def work(self, initialize: Callable[[], object]) -> None:
        def after_initializing(function: Callable[[], object]) -> object:
            nonlocal initialize
            initialize()
            initialize = bool
            return function()

        try:
            while self.tasks:
                future, function = self.tasks.popleft()
                future.fill(functools.partial(after_initializing, function))
        finally:
            self.workers -= 1


def _pool_of(scheduler: Scheduler, executor: ThreadPoolExecutor) -> _Pool:
    pool: _Pool | None = vars(executor).get("_dkv_pool")
    if pool is None or pool.scheduler() is not scheduler:
        pool = vars(executor)["_dkv_pool"] = _Pool(scheduler)
    return pool


def submit(actor: Actor, executor: Any, function: Any, /, *given: Any, **options: Any) -> Result:
    """See `ThreadPoolExecutor.submit`."""
    if executor._shutdown:
        raise RuntimeError("cannot schedule new futures after shutdown")
    scheduler = actor.scheduler
    pool, future = _pool_of(scheduler, executor), Result(scheduler)
    pool.tasks.append((future, functools.partial(function, *given, **options)))
    if pool.workers < executor._max_workers:
        pool.workers += 1
        start_actor(scheduler, "pool", functools.partial(pool.work, _initializer_of(executor)))
    return future


def _initializer_of(executor: Any) -> Callable[[], object]:
    if create := getattr(executor, "_create_worker_context", None):  # since Python 3.14
        return lambda: create().initialize()
    return functools.partial(executor._initializer or bool, *executor._initargs)


def shut_down(
    actor: Actor, real: Any, executor: Any, wait: bool = True, *, cancel_futures: bool = False
) -> None:
    """See `ThreadPoolExecutor.shutdown`."""
    real(executor, wait, cancel_futures=cancel_futures)
    pool = _pool_of(actor.scheduler, executor)
    while cancel_futures and pool.tasks:
        future, _ = pool.tasks.popleft()
        if future.cancel():
            future.set_running_or_notify_cancel()
    if wait and pool.workers:
        actor.scheduler.wait(lambda: not pool.workers)
