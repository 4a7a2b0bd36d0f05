"""Stands in for dkv._net.Waits and dkv._net.Turns, whose operations outlast a call."""

import asyncio
import contextlib
import math
import socket
import threading
import time
from collections.abc import Callable
from typing import Any

from dkv import errors
from dkv._portable.arguments import bytes_of
from dkv._portable.client import Client
from dkv._portable.exchange import Exchange, Flight, Job
from dkv._portable.operations import DETAILED, GET, or_default

IDLE_S = 1.0
"""The thread of an asyncio client ends when it has had nothing to do for so long."""


class Waits:
    """The waiting reads of a blocking watch. They go on only during `take`."""

    def __init__(self, client: Client, keys: tuple[bytes, ...]) -> None:
        self._ops, self._keys = client.ops, keys
        self._busy = threading.Lock()
        self._start_over()

    def _start_over(self) -> None:
        self._running: dict[Job, int] = {}
        self._indices: set[int] = set()
        self._ended: list[Job] = []
        self._exchange = Exchange(self._ops.session.pool, self._ended.append)
        self._is_working = False

    def _begin_work(self) -> None:
        """After Ctrl-C, the connections are in an unknown state. The watch starts all again."""
        self._ops.session.check_open()
        if self._is_working:
            self._start_over()
        self._is_working = True

    def _check_free(self) -> None:
        if self._busy.locked():
            raise RuntimeError("another thread is using this watch")

    def start(self, index: int, options: Any, /) -> None:
        self._check_free()
        with self._busy:
            self._begin_work()
            if index not in self._indices:
                job = Job([self._ops.wait(self._keys[index], options)], 1, 1)
                self._running[job] = index
                self._indices.add(index)
                self._exchange.start(job)
            self._is_working = False

    def take(self, wait_ms: int, /) -> list[tuple[int, Any]]:
        self._check_free()
        with self._busy:
            self._begin_work()
            end = time.monotonic() + wait_ms / 1000
            self._exchange.turn(0)
            while not self._ended and (left := end - time.monotonic()) > 0:
                if self._exchange.is_idle:
                    time.sleep(left)
                self._exchange.turn(left)
            ended = [(self._running.pop(job), job.results[0]) for job in self._ended]
            self._indices.difference_update(index for index, _ in ended)
            self._ended.clear()
            self._is_working = False
            return ended

    def close(self) -> None:
        if not self._busy.locked():
            with self._busy:
                was_interrupted, self._is_working = self._is_working, True
                if not was_interrupted:
                    self._exchange.close()
                self._start_over()


class Turns:
    """A thread runs the operations, because the event loop of Windows cannot watch sockets."""

    def __init__(
        self,
        client: Client,
        create_future: Callable[[], "asyncio.Future[Any]"],
        schedule: Callable[[float], None],
        explain: Callable[[bytes], str],
    ) -> None:
        client.session.check_open()
        self._client, self._ops = client, client.ops
        self._create_future, self._explain = create_future, explain
        self._loop = asyncio.get_running_loop()
        self._jobs: dict[asyncio.Future[Any], Job] = {}
        self._futures: dict[Job, tuple[asyncio.Future[Any], bool]] = {}
        self._lock = threading.Lock()  # guards the next four
        self._orders: list[tuple[Callable[[Exchange, Job], None], Job]] = []
        self._ended: list[Job] = []
        self._thread: threading.Thread | None = None
        self._bell: socket.socket

    # ---- the thread ----

    def _serve(self, alarm: socket.socket, bell: socket.socket) -> None:
        with alarm, bell:
            try:
                self._work(alarm)
            except Exception as error:  # no memory, or a bug: no task may wait for ever
                self._client.close()
                with self._lock:
                    self._thread = None
                self._loop.call_soon_threadsafe(self._fail, error)

    def _work(self, alarm: socket.socket) -> None:
        ended: list[Job] = []
        pool, busy_at = self._client.session.pool, time.monotonic()
        exchange = Exchange(pool, ended.append)
        with contextlib.closing(exchange):
            while True:
                with self._lock:
                    with contextlib.suppress(BlockingIOError):
                        alarm.recv(4096)
                    orders, self._orders = self._orders, []
                    if orders or not exchange.is_idle:
                        busy_at = time.monotonic()
                    elif pool.is_closed or time.monotonic() > busy_at + IDLE_S:
                        self._thread = None
                        return
                for order, job in orders:
                    order(exchange, job)
                exchange.turn(0 if pool.is_closed or orders else math.inf, alarm)
                if ended:
                    with self._lock:
                        self._ended += ended
                    ended.clear()
                    with contextlib.suppress(RuntimeError):  # the event loop is closed
                        self._loop.call_soon_threadsafe(self.turn)

    def _order(self, order: Callable[[Exchange, Job], None], job: Job) -> None:
        with self._lock:
            if not self._thread:
                alarm, self._bell = socket.socketpair()
                alarm.setblocking(False)
                self._thread = threading.Thread(
                    target=self._serve, args=(alarm, self._bell), name="dkv", daemon=True
                )
                self._thread.start()
            elif not self._orders:
                self._bell.send(b"!")
            self._orders.append((order, job))

    # ---- the event loop ----

    def descriptors(self) -> tuple[int, ...]:
        return ()

    def turn(self, reason: int = 0, /) -> None:
        with self._lock:
            ended, self._ended = self._ended, []
        for job in ended:
            future, is_list = self._futures.pop(job, (None, False))
            if future is None or (self._jobs.pop(future) and future.done()):
                continue
            if not is_list and isinstance(job.results[0], errors.Error):
                future.set_exception(job.results[0])
            else:
                future.set_result(job.results if is_list else job.results[0])

    def _fail(self, error: Exception) -> None:
        futures, self._jobs, self._futures = self._jobs, {}, {}
        for future in futures:
            if not future.done():
                future.set_exception(error)

    def _begin(self, job: Job, is_list: bool) -> Any:
        self._client.session.check_open()
        future = self._create_future()
        self._order(Exchange.start, job)
        self._jobs[future], self._futures[job] = job, (future, is_list)
        return future

    def _one(self, flight: Flight) -> Any:
        return self._begin(Job([flight], 1, 1), False)

    def _explained(self, flight: Flight, key: bytes) -> Flight:
        try:
            return (yield from flight)
        except errors.NotFoundError as error:
            error.message = self._explain(key)
            raise

    def start(
        self, op: int, key: Any, value: Any, level: int, ms: int, form: int, *more: Any
    ) -> Any:
        if op != GET:
            return self._one(self._ops.plain(op, key, value, level, ms, *more))
        key = bytes_of(key, "a key")
        flight = self._ops.get(key, level, ms, form)
        if more:
            return self._one(or_default(flight, *more))
        return self._one(flight if form == DETAILED else self._explained(flight, key))

    def write(self, *arguments: Any) -> Any:
        return self._one(self._ops.write(*arguments))

    def command(self, *arguments: Any) -> Any:
        return self._one(self._ops.command(*arguments))

    def transaction(self, *arguments: Any) -> Any:
        return self._one(self._ops.transaction(*arguments))

    def wait(self, *arguments: Any) -> Any:
        return self._one(self._ops.wait(*arguments))

    def check(self, items: list[Any], what: str, /) -> None:
        for item in items:
            bytes_of(item, what)

    def mixes_up(self, keys: list[Any], /) -> bool:
        """Whether writes of a key could swap if `start_many` got these keys in several parts."""
        return len({bytes_of(key, "a key") for key in keys}) < len(keys)

    def start_many(self, *arguments: Any) -> Any:
        return self._begin(Job(*self._ops.many(*arguments)), True)

    def abandon(self, future: "asyncio.Future[Any]", /) -> None:
        if job := self._jobs.pop(future, None):
            del self._futures[job]
            self._order(Exchange.abandon, job)

    def close(self) -> None:
        self._client.close()
        with self._lock:
            if thread := self._thread:
                self._bell.send(b"!")
        if thread:
            thread.join(IDLE_S)
        self.turn()
