"""Runs the threads of a program in the time of a world.

Each of these threads is an *actor*, and only the one with the baton runs. It gives way only in
`wait`. There it runs the world until some actor can go on, and the seed chooses among those that
can. The thread that has entered the world is the *host*. The others stay parked while it is away.

What a world cannot run raises RuntimeError: a program would retry after a `dkv.Error`.
"""

import contextlib
import heapq
import itertools
import math
import os
import random
import threading
import weakref
from collections import deque
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, NamedTuple

from dkv.sim import _ctrl_c, _watchdog

if TYPE_CHECKING:
    from dkv.sim.world import World

NS = 1_000_000_000

LIMIT_S = 3600
"""A program that needs more simulated time is stuck."""

POLLS_MAX, POLLING_S, VARIETY_MIN = 100_000, 60, 100
"""So is a program that has waited so often, over at least so many seconds, with fewer different
calls and results. An hour of polling would take minutes, and gigabytes for its operations."""

CLEANUP_S = 60
"""An actor that must end gets this time for its `finally` blocks."""

SHED_MAX = 8
"""So many released operations get a turn to free their values, whenever a client has news."""

GLANCES_MAX = 2_000_000
"""A program that reads the clock so often without a wait in between waits for it to move."""

ENDING_S = 1.0
"""The real time that an actor gets to give way, or to end."""

_FOREIGN = (
    "this call belongs to another simulated world, that of an earlier seed: make a new "
    "world.client() in each run, or use dkv.connect(), whose clients go to the world that runs"
)
_NO_THREADS = (
    "a simulated world cannot run a plain thread or another process: inside `with world:`, "
    "use world.spawn, a ThreadPoolExecutor or asyncio"
)

_join = threading.Thread.join


class Ended(BaseException):
    """Unwinds an actor that must not go on."""


class Actor:
    """A thread of the program."""

    def __init__(self, scheduler: "Scheduler", thread: threading.Thread, name: str) -> None:
        self.scheduler, self.thread, self.name = scheduler, thread, name
        self.baton = threading.Lock()
        self.baton.acquire()
        self.until: Callable[[], object] = bool
        self.deadline_ns: float = 0
        self.is_stalled = False
        self.serves: Actor | None = None
        """For one of dkv's own threads, the actor that has started it. They stall together."""
        self.must_unwind = False
        """Its present wait raises `Ended`."""
        self.is_ended = False
        """All its waits do, and it needs no baton any more."""
        self.clients: set[int] = set()
        """The numbers of those that it has used."""
        self.cpu_clock = _watchdog.cpu_clock()
        """Until the thread runs, this is the clock of the one that has started it."""
        self.imports = 0
        """The imports that it is running."""
        self.refusals = 0
        """How often it has got `Ended` since `is_ended`."""

    def world(self) -> "World":
        """The world in which it runs."""
        world = self.scheduler.world()
        assert world
        return world


class _Here(threading.local):
    actor: Actor | None = None


here = _Here()
"""`here.actor` is the calling thread, if that is an actor."""


class Source(NamedTuple):
    """The program for which some code works.

    The threads that it starts inherit this, and so does the work that it gives to the event loop of
    an older thread, because asyncio and anyio pass the context on.
    """

    scheduler: "weakref.ref[Scheduler]"
    host: threading.Thread


source: ContextVar[Source | None] = ContextVar("dkv.sim", default=None)


def stranger() -> Source | None:
    """The program for which the caller works without being an actor, even if that has ended."""
    found = None if here.actor else source.get()
    return found if found and found.host is not threading.current_thread() else None


def refuse_stranger() -> None:
    """Raises an error for such a caller, and makes its run fail."""
    if found := stranger():
        scheduler = found.scheduler()
        raise scheduler.refuse_thread() if scheduler else RuntimeError(_NO_THREADS)


class Scheduler:
    """The actors of one world, and what they wait for."""

    def __init__(self, world: "World") -> None:
        self.native, self.world, seed = world._native, weakref.ref(world), world.seed
        self.random, self.bytes = random.Random(f"random {seed}"), random.Random(f"bytes {seed}")
        """For the program's `random`, and its `os.urandom`."""
        self.uuids: dict[str, int | None] = {}
        """What the module `uuid` remembers of the program's previous calls."""
        self.on_end: dict[int, Callable[[], object]] = {}
        """What to do when the operation with this number has ended."""
        self.watchers: list[Callable[[], object]] = []
        """Called whenever an actor waits, or a client has news."""
        self.actors: list[Actor] = []
        """The host is the first, while it is inside."""
        self.failure: RuntimeError | None = None
        """Why the host cannot go on."""
        self.refusal: RuntimeError | None = None
        """The first error that a plain thread, or the client of another world, has got."""
        self.is_explored = False
        """Whether `explore` has made the world. No other world may use it then."""
        self.has_strangers = False
        """Whether the program has given work to a plain thread."""
        self.owner = threading.current_thread()
        """The thread that may enter."""
        self._pid = os.getpid()
        self.limit_ns = 0
        """At this time the program is stuck."""
        self.sends = 0
        """How often the clients have sent commands to a client port."""
        self.numbers = itertools.count(1)
        """For all that needs an order or a hash that repeats."""
        self._choices = random.Random(f"actors {seed}")
        self._timers: list[tuple[int, int, Callable[[], object]]] = []
        self._released: deque[int] = deque()
        self._running: Actor | None = None
        self._wants_baton = False  # the host does, after Ctrl-C
        self._is_blocked = False
        self._waits = self._spins = self._glances = 0
        self._polls_max = self._polls_from_ns = 0
        self._is_polling = False

    # ---- time ----

    @property
    def now_ns(self) -> int:
        """The time of the world."""
        return self.native.counts()[0]

    @property
    def requests(self) -> int:
        """How many the clients have made."""
        return self.native.counts()[1] + self.sends

    def glance_ns(self) -> int:
        """The same for the program's clocks."""
        self._glances += 1
        if self._glances > GLANCES_MAX:
            self._glances = 0
            raise RuntimeError(
                "the program reads the clock in a loop, but simulated time passes only while it "
                "waits: call time.sleep in that loop"
            )
        return self.now_ns

    def excuse_glances(self) -> None:
        """The program is in a call of a client, which reads the clock for each of its keys."""
        self._glances = 0

    def allow(self, seconds: float) -> None:
        """The next seconds pass on purpose, so they do not make the program stuck."""
        self.limit_ns += round(seconds * NS)
        self._count_polls(max(self._polls_from_ns, self.now_ns + round(seconds * NS)))

    def later(self, seconds: float, function: Callable[[], object]) -> None:
        """Calls a function that does not wait."""
        due_ns = self.now_ns + max(math.ceil(seconds * NS), 1000)
        heapq.heappush(self._timers, (due_ns, next(self.numbers), function))

    # ---- memory ----

    def release(self, number: int) -> None:
        """No client needs the values of this operation any more. They go when no node does."""
        self._released.append(number)

    def _shed(self) -> None:
        """Tries a few of them in turn, because one may wait for a paused node."""
        for _ in range(min(len(self._released), SHED_MAX)):
            if not self.native.shed(number := self._released.popleft()):
                self._released.append(number)

    # ---- entering ----

    @property
    def is_inside(self) -> bool:
        """Whether the calling thread is one of the actors."""
        return here.actor is not None and here.actor.scheduler is self

    @property
    def has_host(self) -> bool:
        """Whether a thread has entered."""
        return self._running is not None

    def refuse_thread(self) -> RuntimeError:
        """The error for a thread that is no actor."""
        error = RuntimeError(_NO_THREADS)
        self.refusal = self.refusal or error
        return error

    @contextlib.contextmanager
    def hosting(self) -> Iterator[None]:
        """Makes the calling thread the host."""
        if here.actor and self.is_explored:
            here.actor.scheduler.refusal = here.actor.scheduler.refusal or RuntimeError(_FOREIGN)
            raise RuntimeError(_FOREIGN)
        is_owner = threading.current_thread() is self.owner and os.getpid() == self._pid
        if self.has_host or not is_owner:
            raise self.refuse_thread()
        host, outer, outer_source = Actor(self, self.owner, "program"), here.actor, source.get()
        self.failure, self._is_blocked, self._is_polling = None, False, False
        self.limit_ns = self.now_ns + LIMIT_S * NS
        self._count_polls(self.now_ns)
        try:
            self.actors.insert(0, host)
            here.actor = self._running = host
            source.set(Source(weakref.ref(self), self.owner))
            yield
        except Ended:
            if not self.failure:
                raise
            raise self.failure from None
        else:
            if self.failure:  # the program has caught it
                raise self.failure
        finally:
            here.actor, self._running = outer, None
            source.set(outer_source)
            self.actors.remove(host)

    # ---- waiting ----

    def check(self) -> Actor:
        """The calling thread, which must be an actor that may go on."""
        actor = here.actor
        if actor is None or actor.scheduler is not self:
            raise self.refuse_thread()
        if actor.is_ended:
            actor.refusals += 1
            if actor.refusals > 10_000 and actor.thread is not self.owner:
                actor.baton.acquire()  # it catches everything in a loop, so it stays parked
            raise Ended
        if actor.must_unwind:
            actor.must_unwind = False
            raise Ended
        return actor

    def wait(self, until: Callable[[], object], seconds: float | None = None) -> bool:
        """Waits until the condition holds, or for `seconds`. Returns whether it holds.

        The condition is checked when another actor waits, and when a client has news.
        """
        actor = self.check()
        wait_ns = math.inf if seconds is None else seconds * NS
        self._spins = self._spins + 1 if wait_ns < 1000 else 0
        least_ns = 1000 << min(self._spins // 200, 10)  # so a busy loop gets to its timeout
        deadline_ns = self.now_ns + max(wait_ns, least_ns)
        self._waits, self._glances = self._waits + 1, 0
        if self._waits > self._polls_max:
            self._check_polls(actor)
        with _ctrl_c.Deferred():
            while True:
                actor.until, actor.deadline_ns = until, deadline_ns
                if (chosen := self._choose()) is not actor:
                    self._park(actor, chosen)
                if not _ctrl_c.deliver() or until() or self.now_ns >= deadline_ns:
                    break  # otherwise the handler has not raised, so the wait goes on
        self.check()
        if actor is self.actors[0] and self.now_ns >= self.limit_ns:
            self._fail_as_stuck(actor)
        return bool(until())

    def sleep(self, seconds: float) -> None:
        """Lets time pass."""
        self.wait(bool, seconds)

    def _count_polls(self, from_ns: int) -> None:
        self._polls_max, self._polls_from_ns = self._waits + POLLS_MAX, from_ns

    def _check_polls(self, actor: Actor) -> None:
        now_ns, from_ns = self.now_ns, self._polls_from_ns
        if now_ns < from_ns:
            self._count_polls(from_ns)
        elif now_ns >= from_ns + POLLING_S * NS:
            if actor.world()._log.variety(from_ns / NS) < VARIETY_MIN:
                self.limit_ns, self._is_polling = now_ns, True
            self._count_polls(now_ns)

    def _fail_as_stuck(self, host: Actor) -> None:
        if self.failure:
            host.is_ended = True
            raise Ended
        self.limit_ns += CLEANUP_S * NS
        what = "has not ended after an hour of simulated time"
        if self._is_polling:
            what = f"has polled {POLLS_MAX:,} times, and its calls bring nothing new"
        advice = "to let more time pass on purpose, call world.run"
        if self.has_strangers:
            advice = f"it may be waiting for a thread, but {_NO_THREADS}"
        self.failure = RuntimeError(f"the program is stuck: it {what}; {advice}")
        raise self.failure

    def _choose(self) -> Actor:
        """Runs the world until an actor can go on."""
        now_ns, timers = self.now_ns, self._timers
        while now_ns < self.limit_ns and not self._wants_baton:
            for number in self.native.ended(self.on_end):
                self._spins = 0
                self.on_end.pop(number, bool)()
            self._shed()
            while timers and timers[0][0] <= now_ns:
                heapq.heappop(timers)[2]()
            for watcher in self.watchers:
                watcher()
            awake = [one for one in self.actors if not (one.serves or one).is_stalled]
            if ready := [one for one in awake if one.deadline_ns <= now_ns or one.until()]:
                if self._is_interrupted() and self._running is not self.actors[0]:
                    break
                return self._choices.choice(ready) if len(ready) > 1 else ready[0]
            ends = [self.limit_ns, *(one.deadline_ns for one in awake)]
            now_ns = self.native.advance(math.ceil(min(ends + [one[0] for one in timers[:1]])))
            if self._is_interrupted():
                break
        return self.actors[0]

    def _is_interrupted(self) -> bool:
        """Whether Ctrl-C waits for the host."""
        return bool(_ctrl_c.pending) and self.owner is threading.main_thread()

    def _park(self, actor: Actor, successor: Actor | None) -> None:
        """Returns when the actor has the baton again. Meanwhile it watches the one that runs."""
        watchdog = _watchdog.Watchdog()
        try:
            if successor:
                self._running = successor
                successor.baton.release()
            while not actor.baton.acquire(timeout=_watchdog.LOOK_S):
                _ctrl_c.deliver()
                running = self._running
                error = running and watchdog.look(running.thread, running.cpu_clock, self._waits)
                if running and error:
                    self._give_up(actor, running, error)
        except BaseException:
            if actor.thread is self.owner:
                self._take_baton(actor)
            raise

    def _give_up(self, actor: Actor, blocked: Actor, error: RuntimeError) -> None:
        self._is_blocked = True
        if actor.thread is self.owner:
            self.failure = error
            raise error
        if blocked.thread is self.owner:  # otherwise the host notices it too
            if not self.failure:
                self.failure = error
                _watchdog.interrupt(self.owner, error)
            actor.is_ended = True
            self.actors.remove(actor)
            raise Ended  # which frees its locks

    def _take_baton(self, host: Actor) -> None:
        """An actor that does not give way is left behind, and ends at its next wait."""
        self._wants_baton = True
        try:
            host.baton.acquire(timeout=ENDING_S)
        finally:
            if (running := self._running) and running is not host:
                running.is_ended = True
                self.actors.remove(running)
            self._running, self._wants_baton = host, False

    # ---- other actors ----

    def adopt(self, thread: threading.Thread) -> None:
        """Lets a thread that is about to start run as an actor."""
        starter = self.check()
        actor, run = Actor(self, thread, thread.name), thread.run
        if thread.name.partition(" ")[0] == "dkv":
            actor.serves = starter.serves or starter

        def act() -> None:
            here.actor, actor.cpu_clock = actor, _watchdog.cpu_clock()
            source.set(Source(weakref.ref(self), self.owner))
            with contextlib.suppress(Ended):
                try:
                    self._park(actor, None)
                    self.check()
                    run()
                finally:
                    del thread.run
                    self._leave(actor)

        thread.run, thread.daemon = act, True  # type: ignore[method-assign]
        self.actors.append(actor)

    def _leave(self, actor: Actor) -> None:
        if actor.is_ended:
            return
        self.actors.remove(actor)
        successor = self.actors[0]
        try:
            successor = self._choose()
        finally:
            self._running = successor
            successor.baton.release()

    def latest(self) -> Actor:
        """The actor of the program that has run last, or the host if that one has ended."""
        actor = self._running and (self._running.serves or self._running)
        return actor if actor and actor in self.actors else self.actors[0]

    def is_actor(self, thread: Any) -> bool:
        """Whether the thread is an actor that has not ended."""
        return any(one.thread is thread for one in self.actors)

    def end_all_but(self, kept: list[Actor]) -> None:
        """The host calls this to unwind other actors. Their `finally` blocks may still wait."""

        def others() -> list[Actor]:
            return [one for one in self.actors if one not in kept]

        threads = [one.thread for one in others()]
        try:
            if threads and not (self._is_blocked or kept[0].is_ended):
                for actor in self.actors:
                    actor.is_stalled = False
                for actor in others():
                    actor.must_unwind, actor.deadline_ns = True, 0
                self.limit_ns = self.now_ns + 2 * CLEANUP_S * NS
                self.wait(lambda: not others(), CLEANUP_S)
        finally:
            for actor in others():
                actor.is_ended = True
                self.actors.remove(actor)
                actor.baton.release()
                _join(actor.thread, ENDING_S)
        for thread in threads:
            _join(thread, ENDING_S)
