"""Runs many operations at once in one thread.

An operation is a generator, a *flight*. It yields an `Ask`, and gets the node's reply or a `Lost`.
Each blocking call has its own `Exchange`, which borrows connections from the client's `Pool`. So
there are no locks, and the blocking client has no thread.
"""

import itertools
import math
import os
import selectors
import struct
import time
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from dkv import errors
from dkv._client import sockets
from dkv._client.cuts import Cuts
from dkv._client.pace import POLL_S, Pace
from dkv._client.routes import Routes
from dkv._portable import proto
from dkv._portable.arguments import error_of
from dkv._portable.link import SESSION, Link, failure

SLICE_S = 0.1
"""The longest sleep. So another thread can close the client, and Ctrl-C works on Windows."""

WORK_S = 0.01
"""Flights run for so long between two looks at the connections. Otherwise thousands that fail
without I/O would use up the time of requests that wait to be sent."""

HUNG_S = 1.0
"""A connection that has owed an answer for so long is replaced when nobody waits for it."""

BATCH_BYTES = 1 << 18
WINDOW = 256

PING = proto.encode("Request", {"get": {"level": 1}})
"""A get without id and key asks for a sign of life."""


class Vigil(NamedTuple):
    """How a request that may take long notices that its node has failed."""

    every_s: float
    """Between two signs of life."""
    within_s: float
    """The time for each."""
    leaves_ailing: bool


class Lost(NamedTuple):
    """There is no reply."""

    error: errors.Error
    was_sent: bool


Flight = Generator["Ask", Any, Any]


@dataclass(eq=False, slots=True)
class Ask:
    """A request in a Session, or a unary call. Without an address, it is a pause.

    A pause with a `pace` ends with a `Turn` as soon as there is room for `size()` bytes.
    """

    deadline: float
    address: str = ""
    method: str = SESSION
    body: bytes = b""
    patience_s: float = math.inf
    """Gives up if the node is silent for so long before the request is sent, or if `is_prompt`."""
    is_prompt: bool = False
    vigil: Vigil | None = None
    pace: Pace | None = None
    size: Callable[[], int] = int
    makes_way: bool = False
    """After this pause, the flight waits until all others of its job have ended or made way."""
    since: float = field(default_factory=time.monotonic)
    was_sent: bool = False
    line: "_Line | None" = None
    id: int = 0


class Job:
    """Flights of which `window` run at once. `results` gets the result or error of each."""

    def __init__(self, flights: Iterable[Flight], n: int, window: int = WINDOW) -> None:
        self._waiting: Iterator[tuple[int, Flight]] = enumerate(flights)
        self.left, self._window = n, window
        self.results: list[Any] = [None] * n
        self.asks: set[Ask] = set()
        self._aside: list[tuple[int, Flight]] = []
        self.is_abandoned = False

    def first(self) -> list[tuple[int, Flight]]:
        """The flights that begin at once, with their indexes."""
        return list(itertools.islice(self._waiting, self._window))

    def end(self, index: int, result: object) -> list[tuple[int, Flight]]:
        """Records a flight's result, and returns the flights that go on in its place."""
        self.results[index] = result
        self.left -= 1
        return self._successors()

    def set_aside(self, index: int, flight: Flight) -> list[tuple[int, Flight]]:
        """Like `end`, for a flight that makes way."""
        self._aside.append((index, flight))
        return self._successors()

    def _successors(self) -> list[tuple[int, Flight]]:
        if following := next(self._waiting, None):
            return [following]
        if len(self._aside) < self.left:
            return []
        self._waiting, self._aside = iter(self._aside), []
        return self.first()


class Pool:
    """What all calls of a client share: its credentials, and its idle connections."""

    def __init__(self, files: Any, login: bytes) -> None:
        self.is_closed = self.keeps_calls = False
        self.cluster_id = self.latest_epoch = 0
        self.mark: dict[str, int] = {}
        """What nodes learn of the client's map; see csrc/common/ring/map_mark.h."""
        self.idle: dict[tuple[str, str], list[Link]] = {}
        self.routes, self.cuts = Routes((), 0, ()), Cuts()
        self.nodes: dict[str, str] = {}
        """The ids of the members, by their addresses."""
        self.heard: dict[str, float] = {}
        """When a session with each address has last brought replies."""
        self._files, self._login = files, login
        self._stamps: list[Any] = []
        self._context: Any = None
        try:
            self._tls()
        except OSError as error:
            why = f"{error.filename or ', '.join(filter(None, files))}: {error.strerror}"
            if getattr(error, "reason", None) == "KEY_VALUES_MISMATCH":
                why = f"{files[1]}: is not the private key of {files[0]}"
            raise errors.InvalidArgumentError(why) from None

    def _tls(self) -> Any:
        """Reads files that have changed. While they are incomplete, the former ones stay."""
        try:
            found = [os.stat(file) for file in self._files if file]  # noqa: PTH116
            if (stamps := [(one.st_mtime_ns, one.st_size) for one in found]) != self._stamps:
                self._context, self._stamps = sockets.tls_context(self._files), stamps
        except OSError:
            if not self._context:
                raise
        return self._context

    def borrow(self, ask: Ask) -> Link:
        """An idle connection that still works, or a new one."""
        idle = self.idle.get((ask.address, ask.method), [])
        while True:
            try:
                link = idle.pop()
            except IndexError:
                timeout_ms = 2**32 - 1 if ask.method == SESSION else _left_ms(ask)
                place = self.nodes.get(ask.address, ""), ask.address, ask.method
                return Link(self.routes, self.cuts, *place, self._login, self._tls(), timeout_ms)
            try:
                while link.pid == os.getpid() and link.advance() is not None:
                    pass  # replies for which nobody waits any more
                if link.pid == os.getpid() and not _is_spent(link):
                    return link
            except (OSError, ValueError, EOFError, errors.Error):
                pass
            link.close()

    def give_back(self, link: Link) -> None:
        """Keeps or closes a connection that no request waits for."""
        needs_gateway = link.renews < math.inf and link.address not in self.routes.direct
        keeps_calls = self.keeps_calls or needs_gateway
        keeps = link.method == SESSION or (keeps_calls and link.takes_more_calls)
        if keeps and link.is_open and not link.has_output and not self.is_closed:
            self.idle.setdefault((link.address, link.method), []).append(link)
        else:
            link.close()


def _left_ms(ask: Ask) -> int:
    return max(1, round((ask.deadline - time.monotonic()) * 1000))


def _is_spent(link: Link) -> bool:
    """Whether it hangs, or has used a gateway for long enough."""
    now = time.monotonic()
    return 0 < link.owes_since < now - HUNG_S or now >= link.renews


class _Line:
    """A connection with its requests."""

    def __init__(self, link: Link) -> None:
        self.link = link
        self.asks: dict[int, Ask] = {}
        self.unsent: deque[Ask] = deque()
        self.cancelled: list[int] = []
        self.reply = b""
        self.pings = False

    def keep_vigil(self, ask: Ask, vigil: Vigil, now: float) -> float:
        """Returns when to call it again, or a time that has come if the node has failed."""
        link = self.link
        if not ask.was_sent:
            return now + vigil.every_s
        if vigil.leaves_ailing and link.ails and link.signed > ask.since:
            return now
        if link.pinged > link.signed:
            return min(max(link.pinged, link.heard) + vigil.within_s, now + vigil.every_s)
        if now < (due := max(ask.since, link.signed) + vigil.every_s):
            return due
        self.pings, link.pinged = True, now
        return now + min(vigil.every_s, vigil.within_s)


class Exchange:
    """Only one thread at a time may use it. `on_end` gets each job that has ended."""

    def __init__(self, pool: Pool, on_end: Callable[[Job], object] = id) -> None:
        self._pool, self._on_end, self._pid = pool, on_end, os.getpid()
        self._lines: dict[object, _Line] = {}  # a Session by its address, a call by its Ask
        self._flights: dict[Ask, tuple[Job, int, Flight]] = {}
        self._ready: deque[tuple[Job, int, Flight, Any]] = deque()
        self._queues: dict[Pace, deque[Ask]] = {}
        self._due = math.inf

    @property
    def is_idle(self) -> bool:
        """Whether all jobs have ended."""
        return not self._flights and not self._ready

    def start(self, job: Job) -> None:
        """The job begins with the next turn."""
        self._begin(job, job.first())

    def abandon(self, job: Job) -> None:
        """Ends a job without results."""
        job.is_abandoned = True
        for ask in tuple(job.asks):
            self._end(ask, None)

    def close(self) -> None:
        """Abandons all jobs, and returns the connections."""
        for ask in tuple(self._flights):
            self._end(ask, None)
        self._ready.clear()
        self._queues.clear()
        for name, line in tuple(self._lines.items()):
            if self._pid == os.getpid():
                self._guarded(name, line, self._send)
        while self._lines:
            self._pool.give_back(self._lines.popitem()[1].link)

    def drop(self) -> None:
        """Like `close`, after Ctrl-C: the connections are in an unknown state, so nobody gets them.
        A notebook keeps the traceback, and with it this object."""
        for _, _, flight in self._flights.values():
            flight.close()  # it frees its room in the window
        for _, _, flight, _ in self._ready:
            flight.close()
        for line in self._lines.values():
            line.link.close()

    def turn(self, seconds: float, alarm: Any = None) -> None:
        """Sends, sleeps for `seconds` at most or until `alarm` can be read, and receives."""
        if self._pool.is_closed or self._pid != os.getpid():
            why = "the client was closed" if self._pool.is_closed else "the process has forked"
            self._pid = os.getpid()
            for name in tuple(self._lines):
                self._break(name, errors.CancelledError(why))
            for ask in tuple(self._flights):
                self._end(ask, Lost(errors.CancelledError(why), False))
        self._resume()
        self._admit()
        for name, line in tuple(self._lines.items()):
            self._guarded(name, line, self._send)
        if self._ready or (not self._flights and not alarm):
            seconds = 0
        elif self._queues:  # another thread may make room
            seconds = min(seconds, POLL_S)
        for name in self._select(
            max(0, min(seconds, SLICE_S, self._due - time.monotonic())), alarm
        ):
            self._guarded(name, self._lines[name], self._receive)
        if time.monotonic() >= self._due:
            self._expire()
        self._resume()

    # ---- flights ----

    def _begin(self, job: Job, flights: list[tuple[int, Flight]]) -> None:
        for index, flight in flights:
            self._ready.append((job, index, flight, None))

    def _resume(self) -> None:
        until = time.monotonic() + WORK_S
        while self._ready and time.monotonic() < until:
            self._step(*self._ready.popleft())

    def _step(self, job: Job, index: int, flight: Flight, reply: Any) -> None:
        if job.is_abandoned:
            return
        try:
            ask = flight.send(reply)
        except (StopIteration, errors.Error) as end:
            end.__traceback__ = None
            self._begin(job, job.end(index, end.value if isinstance(end, StopIteration) else end))
            if not job.left:
                self._on_end(job)
        else:
            self._flights[ask] = job, index, flight
            job.asks.add(ask)
            self._due = min(self._due, ask.deadline, ask.since + ask.patience_s)
            if ask.vigil:
                self._due = min(self._due, ask.since + ask.vigil.every_s)
            if ask.address:
                self._enqueue(ask)
            elif ask.pace:
                self._queues.setdefault(ask.pace, deque()).append(ask)

    def _admit(self) -> None:
        for pace, queue in tuple(self._queues.items()):
            while queue:
                if queue[0] in self._flights:
                    if not (turn := pace.begin(self, queue[0].size())):
                        break
                    self._end(queue[0], turn)
                    self._step(*self._ready.pop())  # at once, because it now holds the room
                queue.popleft()
            else:
                del self._queues[pace]

    def _enqueue(self, ask: Ask) -> None:
        name = ask.address if ask.method == SESSION else ask
        line = self._lines.get(name)
        if line and not line.asks and _is_spent(line.link):
            self._lines.pop(name).link.close()
        try:
            if name not in self._lines:
                self._lines[name] = _Line(self._pool.borrow(ask))
        except (OSError, ValueError) as error:
            self._end(ask, Lost(failure(error), False))
            return
        line = ask.line = self._lines[name]
        ask.id = line.link.last_id = line.link.last_id + 1
        line.asks[ask.id] = ask
        line.unsent.append(ask)

    def _end(self, ask: Ask, reply: Any) -> None:
        """Without a reply, the flight ends."""
        job, index, flight = self._flights.pop(ask)
        job.asks.discard(ask)
        if line := ask.line:
            if line.asks.pop(ask.id, None) and ask.was_sent and ask.method == SESSION:
                line.cancelled.append(ask.id)  # this does nothing to a write
            if ask in self._lines or not (line.asks or line.link.is_open):
                self._lines.pop(ask if ask.method != SESSION else ask.address, None)
                line.link.close()
        ask.line, ask.body = None, b""
        if reply is None:
            return
        if ask.makes_way:
            self._begin(job, job.set_aside(index, flight))
        else:
            self._ready.append((job, index, flight, reply))

    def _expire(self) -> None:
        now, self._due = time.monotonic(), math.inf
        for ask in tuple(self._flights):
            due = ask.deadline
            if ask.line and (ask.is_prompt or not ask.was_sent):
                due = min(due, max(ask.since, ask.line.link.heard) + ask.patience_s)
            if ask.line and ask.vigil:
                due = min(due, ask.line.keep_vigil(ask, ask.vigil, now))
            if due > now:
                self._due = min(self._due, max(due, now + 0.01))
            else:
                why = "no answer in time" if ask.was_sent else "could not connect in time"
                self._end(ask, Lost(errors.TimeoutError(why), ask.was_sent))

    # ---- connections ----

    def _select(self, seconds: float, alarm: Any) -> list[object]:
        races = {name: line.link.race for name, line in self._lines.items() if line.link.race}
        with sockets.selector() as selector:
            if alarm:
                selector.register(alarm, selectors.EVENT_READ)
            for name, line in self._lines.items():
                if events := line.link.events:
                    for one in races[name].pending if name in races else [line.link.socket]:
                        selector.register(one, events, name)
            for race in races.values():
                seconds = max(0, min(seconds, race.due - time.monotonic()))
            if selector.get_map():
                ready = [key.data for key, _ in selector.select(seconds) if key.data]
            else:  # Windows cannot select nothing
                ready = []
                time.sleep(seconds)
        due = [name for name, race in races.items() if race.due <= time.monotonic()]
        return list(dict.fromkeys(ready + due))

    def _guarded(self, name: object, line: _Line, work: Callable[[_Line], None]) -> None:
        try:
            work(line)
        except (OSError, ValueError, EOFError, errors.Error) as error:
            if isinstance(error, EOFError) and isinstance(name, Ask) and name.was_sent:
                name.line = None
                self._pool.give_back(self._lines.pop(name).link)
                self._end(name, line.reply)
                return
            # The node stops, has another cluster, or lacks members. It has performed none of these.
            is_foreign = line.link.method == SESSION and isinstance(error, errors.PreconditionError)
            if is_foreign or isinstance(error, EOFError):
                for ask in line.asks.values():
                    ask.was_sent = False
            self._break(name, errors.UnavailableError(str(error)) if is_foreign else failure(error))

    def _break(self, name: object, error: errors.Error) -> None:
        line = self._lines.pop(name)
        line.link.close()
        for ask in tuple(line.asks.values()):
            self._end(ask, Lost(type(error)(error.message), ask.was_sent))

    def _send(self, line: _Line) -> None:
        """A request leaves only after the welcome, so it can avoid a node that hangs."""
        link = line.link
        while (
            link.is_open and not link.has_output and (line.unsent or line.cancelled or line.pings)
        ):
            if link.method != SESSION:
                ask = line.unsent.pop()
                ask.was_sent = True
                link.send(struct.pack("<I", _left_ms(ask)) * (ask.id > 1) + ask.body)
                return
            requests = [proto.encode("Request", {"id": id}) + b"\x52\0" for id in line.cancelled]
            requests += [PING] * line.pings
            line.cancelled, line.pings, size = [], False, 0
            while line.unsent and (not size or size + len(line.unsent[0].body) < BATCH_BYTES):
                if (ask := line.unsent.popleft()).line:
                    requests.append(proto.encode("Request", {"id": ask.id}) + ask.body)
                    ask.was_sent, size = True, size + len(requests[-1])
            if requests:
                batch = {"requests": requests, "cluster_id": self._pool.cluster_id}
                link.send(proto.encode("RequestBatch", batch | self._pool.mark))

    def _receive(self, line: _Line) -> None:
        while (message := line.link.advance()) is not None:
            if line.link.method != SESSION:
                line.reply = message
                continue
            batch = proto.decode("ReplyBatch", message)
            self._pool.heard[line.link.address] = line.link.heard
            self._pool.latest_epoch = max(self._pool.latest_epoch, batch.get("epoch", 0))
            for reply in batch.get("replies", ()):
                if ask := line.asks.pop(reply.get("id", 0), None):
                    self._end(ask, reply)
                elif "id" not in reply:
                    code = error_of(reply.get("error", {}).get("code", 0), "").code
                    line.link.signed, line.link.ails = time.monotonic(), code == "UNAVAILABLE"
                    if line.link.ails:
                        self._due = 0
