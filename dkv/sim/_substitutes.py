"""What an actor gets in the place of the real clocks, random numbers and waits."""

import asyncio
import importlib
import os
import queue
import random
import threading
import time
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from dkv._client.drivers import Driver
from dkv._client.interruptions import Signal
from dkv.sim import _threads
from dkv.sim._loop import Loop, check_loop, refuse_network
from dkv.sim._patches import Patch, for_actors
from dkv.sim._scheduler import NS, Actor

WALL_START_S = 1_700_000_000  # as in csrc/simulator/sim/world.c
MONOTONIC_START_S = 100_000
"""Programs take 0 for a time long ago."""
UUID_EPOCH_TICKS = 0x01B21DD213814000  # from 1582 to 1970, in units of 100 ns


def _clocks() -> Iterator[Patch]:
    def clock(start_s: int, in_ns: bool = False) -> Any:
        def read(actor: Actor, _: Any) -> float:
            ns = start_s * NS + actor.scheduler.glance_ns()
            return ns if in_ns else ns / NS

        return for_actors(read)

    def sleep(actor: Actor, real: Any, seconds: float) -> None:
        if not seconds >= 0:
            real(seconds)  # raises
        actor.scheduler.sleep(seconds)

    for name in ("time", "monotonic", "perf_counter"):
        start_s = WALL_START_S if name == "time" else MONOTONIC_START_S
        yield time, name, clock(start_s)
        yield time, f"{name}_ns", clock(start_s, in_ns=True)
    yield threading, "_time", clock(MONOTONIC_START_S)
    yield queue, "time", clock(MONOTONIC_START_S)
    yield time, "sleep", for_actors(sleep)


def _randomness() -> Iterator[Patch]:
    """An import happens only in the first of many runs. So it must not draw from the seed."""

    def importing(actor: Actor, real: Any, *arguments: Any) -> Any:
        actor.imports += 1
        try:
            return real(*arguments)
        finally:
            actor.imports -= 1

    def drawn(generator: str, name: str) -> Any:
        def draw(actor: Actor, real: Any, *arguments: Any, **options: Any) -> Any:
            own = getattr(getattr(actor.scheduler, generator), name)
            return (real if actor.imports else own)(*arguments, **options)

        return for_actors(draw)

    def seed(_: Actor, real: Any, generator: Any, a: Any = None, version: int = 2) -> None:
        real(generator, os.urandom(32) if a is None else a, version)

    def uuid1(_: Actor, __: Any, node: Any = None, clock_seq: Any = None) -> uuid.UUID:
        """The original asks libuuid, or remembers the time of the previous call."""
        ticks, drawn = time.time_ns() // 100 + UUID_EPOCH_TICKS, uuid.uuid4()
        sequence = drawn.clock_seq if clock_seq is None else clock_seq & 0x3FFF
        stamp = ticks & 0xFFFFFFFF, ticks >> 32 & 0xFFFF, ticks >> 48
        place = drawn.node if node is None else node
        return uuid.UUID(fields=(*stamp, sequence >> 8, sequence & 0xFF, place), version=1)

    def ordered_uuid(actor: Actor, real: Any, *arguments: Any, **options: Any) -> Any:
        """The original continues from its previous call, which may have had the real time."""
        module = vars(uuid)
        outside = {name: one for name, one in module.items() if name.startswith("_last_")}
        module.update(actor.scheduler.uuids or dict.fromkeys(outside, 0))
        try:
            return real(*arguments, **options)
        finally:
            actor.scheduler.uuids = {name: module[name] for name in outside}
            module.update(outside)

    yield uuid, "uuid1", for_actors(uuid1)
    for name in ("uuid6", "uuid7"):
        if hasattr(uuid, name):  # since Python 3.14
            yield uuid, name, for_actors(ordered_uuid)
    yield importlib.import_module("importlib._bootstrap"), "_find_and_load", for_actors(importing)
    yield os, "urandom", drawn("bytes", "randbytes")
    yield random, "_urandom", drawn("bytes", "randbytes")  # for `secrets` and `SystemRandom`
    yield random.Random, "seed", for_actors(seed)
    for name in ("random", "getrandbits", "gauss", "seed", "getstate", "setstate"):
        yield random, name, drawn("random", name)
    for name in ("random", "getrandbits"):  # the other functions of the module call these
        yield vars(random)["_inst"], name, drawn("random", name)


def _waits() -> Iterator[Patch]:
    def real_time(actor: Actor, real: Any, loop: Any) -> Any:
        """A notebook has a real loop, which goes on during an `await` inside `with world:`."""
        return real(loop) if isinstance(loop, Loop) else _threads.outside(real, loop)

    def if_simulated(actor: Actor, real: Any, loop: Any, *arguments: Any) -> Any:
        check_loop(loop, actor.scheduler)
        return real(loop, *arguments)

    def wait_for_signal(actor: Actor, real: Any, signal: Signal, seconds: float) -> Any:
        actor.scheduler.wait(lambda: not signal._unset.locked(), seconds)
        return real(signal, 0)

    async def ready(actor: Actor, _: Any, __: Any, of: Any, writes: bool, seconds: float) -> bool:
        if not hasattr(of, "is_ready"):
            refuse_network()
        return actor.scheduler.wait(lambda: of.is_ready(writes), seconds)

    for module in asyncio, asyncio.events:
        yield module, "new_event_loop", for_actors(lambda actor, _: Loop(actor.scheduler))
    yield asyncio.BaseEventLoop, "time", for_actors(real_time)
    for name in ("run_forever", "run_in_executor"):
        yield asyncio.BaseEventLoop, name, for_actors(if_simulated)
    yield threading.Thread, "join", for_actors(_threads.join_thread)
    yield threading.Condition, "wait", for_actors(_threads.wait_condition)
    yield ThreadPoolExecutor, "shutdown", for_actors(_threads.shut_down)
    yield Signal, "wait", for_actors(wait_for_signal)
    yield Driver, "ready", for_actors(ready)


def substitutes() -> list[Patch]:
    """All of them."""
    return [*_clocks(), *_randomness(), *_waits()]
