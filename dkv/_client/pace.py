"""Limits the bytes that pipelines, long values and the portable client have in flight.

A write that was sent cannot be taken back. If it waits behind hundreds of MiB for a slow disk, it
times out, and its outcome is unknown. So the client keeps what the nodes could not finish soon.
For the other calls of the native client, csrc/net/client/window.c does that.

1. The limit is about as much as has lately finished within `TARGET_S`. It at most doubles with
   each round trip, and falls to half of what was in flight when a node refuses a request.
   Only the oldest request raises it: the room would fill with those for the slowest replica.
2. A request stops counting after `STALE_S`: it waits for something else, such as a hung node.
3. A call that finds no room reserves the next, unless it has had the previous turn.
"""

import math
import os
import random
import threading
import time
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from dkv import errors

if TYPE_CHECKING:
    from dkv._client.drivers import Driver

LEAST_BYTES, FIRST_BYTES, MOST_BYTES = 1 << 20, 2 << 20, 16 << 20
SMALL_BYTES = 64 << 10
"""Smaller writes do not wait behind larger ones."""

REQUEST_BYTES = 100
"""What a request counts besides its keys and values."""

TARGET_S, STALE_S = 0.4, 3.0
IDLE_S = 1.0
"""After so long without a request, the limit starts over."""

POLL_S, RESERVED_S = 0.005, 0.1
"""How often a call asks for room, and how long its reservation lasts if it stops asking."""

FIRST_PAUSE_S, LONGEST_PAUSE_S = 0.01, 0.25

TRANSIENT = frozenset((errors.BusyError, errors.TimeoutError))


@dataclass(eq=False, slots=True)
class Turn:
    """The room of one request, or of a part of a pipeline."""

    size: int
    began: float
    crowd: int
    """The bytes that were in flight then, including its own."""


class Pace:
    """Any number of threads or tasks may use it."""

    def __init__(self) -> None:
        self._reset()

    def _reset(self) -> None:
        self._pid, self._lock = os.getpid(), threading.RLock()
        self._turns: OrderedDict[Turn, None] = OrderedDict()
        self._limit, self._bytes, self._ended = FIRST_BYTES, 0, -math.inf
        self._latest = 0
        self._reserved = 0, 0, -math.inf  # by which call, how many bytes, and until when

    @property
    def limit(self) -> int:
        """In bytes."""
        is_idle = not self._turns and time.monotonic() > self._ended + IDLE_S
        return FIRST_BYTES if is_idle else self._limit

    async def turn(self, driver: "Driver", call: object, size: Callable[[], int]) -> Turn:
        """Waits until `begin` succeeds."""
        while not (turn := self.begin(call, size())):
            await driver.sleep(POLL_S * (1 if self._reserved[0] == id(call) else 4))
        return turn

    def begin(self, call: object, size: int, *, may_reserve: bool = True) -> Turn | None:
        """None: there is no room yet. A request above the limit runs alone."""
        if self._pid != os.getpid():
            self._reset()
        with self._lock:
            now, self._limit = time.monotonic(), self.limit
            while self._turns and (oldest := next(iter(self._turns))).began < now - STALE_S:
                self._forget(oldest, now)
                self._limit = LEAST_BYTES
            holder, reserved, until = self._reserved
            if holder == id(call) or until < now:
                reserved = 0
            ahead = self._bytes + reserved
            if ahead > 0 and ahead + size > self._limit:
                if may_reserve and not reserved and self._latest != id(call):
                    self._reserved = id(call), size, now + RESERVED_S
                return None
            if not reserved:
                self._reserved = 0, 0, -math.inf
            self._latest, turn = id(call), Turn(size, now, self._bytes + size)
            self._bytes, self._turns[turn] = turn.crowd, None  # Ctrl-C cannot come in between
            return turn

    def _forget(self, turn: Turn, now: float) -> None:
        del self._turns[turn]
        self._bytes, self._ended = self._bytes - turn.size, now

    def end(self, turn: Turn, *, is_refused: bool = False) -> None:
        """Frees the room, and learns from the time that it was taken."""
        if self._pid != os.getpid():
            return
        with self._lock:
            if turn not in self._turns:
                return
            oldest = next(iter(self._turns))
            self._forget(turn, now := time.monotonic())
            speed = 0.5 if is_refused else TARGET_S / max(now - turn.began, TARGET_S / 2)
            if speed < 1:
                limit = min(self._limit, turn.crowd * speed)
            elif oldest is turn and 2 * turn.crowd > self._limit:
                limit = self._limit + turn.size * (speed - 1)
            else:  # it says nothing about more, or about the requests that it has overtaken
                return
            self._limit = round(min(max(limit, LEAST_BYTES), MOST_BYTES))


def is_refusal(result: object, *, writes: bool) -> bool:
    """Whether a request has failed without effect, and only because the nodes were too slow."""
    if not isinstance(result, errors.Error) or type(result) not in TRANSIENT:
        return False
    return not writes or result.outcome == "not applied"


def pause_after(refusals: int) -> float:
    """The seconds before the next try."""
    longest = min(FIRST_PAUSE_S * 2.0 ** min(refusals, 10), LONGEST_PAUSE_S)
    return random.SystemRandom().uniform(longest / 2, longest)


def stalled(seconds: float, *, writes: bool) -> errors.Error:
    """The error of a request that is given up before it was sent."""
    return errors.BusyError(
        f"not sent: the nodes have completed nothing for {seconds:g} s",
        outcome="not applied" if writes else None,
    )
