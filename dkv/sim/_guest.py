"""Stands in for dkv._net in a world, so that the ordinary clients work there.

The portable client turns calls into requests, and replies into results. The simulator's client
(csrc/simulator/sim/clients.c) routes and repeats the requests, by the rules of the compiled one.

An operation is a *flight*, as in dkv/_portable/exchange.py. Here it yields the number of a
simulated operation to wait for its end, or an `Ask` for a pause or for a node's sign of life.
"""

import asyncio
import functools
import time
from collections import deque
from collections.abc import Callable, Iterable
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from dkv import errors
from dkv._client.client_port import Connection
from dkv._client.drivers import Driver
from dkv._client.pace import Pace
from dkv._portable import client, proto, waiting
from dkv._portable.exchange import Ask, Exchange, Flight, Job, Lost
from dkv._portable.operations import Operations
from dkv._portable.session import PATIENCE_S, Request, Session, body_of, error_in, version_in
from dkv.ring import _fields_of
from dkv.sim import _sockets
from dkv.sim._ctrl_c import Deferred
from dkv.sim._loop import check_loop
from dkv.version import Version

if TYPE_CHECKING:
    from dkv.sim.world import World

_LISTING = (
    *("token", "tag", "prefix", "database", "with_values", "with_gaps", "with_sizes"),
    *("one_token", "any_type", "any_size", "if_current"),
)
_SNAPSHOT = ("action", "snapshot", "database", "key", "token", "tag", "with_values")
_CALLS = {
    "KV/ListKeys": ("list_keys", "ListKeysRequest", _LISTING),
    "KV/ListDatabase": ("list_keys", "ListKeysRequest", _LISTING),
    "KV/Snapshot": ("snapshot", "SnapshotRequest", _SNAPSHOT),
}
"""The method of `_core.World`, the request, and its fields in the order of the arguments."""

_Flying = tuple[Job, int, Flight, Callable[[], object]]
"""A flight with its job, its index there, and what to do when the job has ended."""


class GuestSession:
    """Stands in for the `Session` of the portable client."""

    def __init__(self, world: "World", number: Callable[[], int]) -> None:
        self.world, self.scheduler, self._number = world, world._scheduler, number
        self.last_seen, self.reads, self.passed_over = Version(0, 0), 0, 0
        self.is_closed = False
        self.windows: dict[Any, Any] = {}
        self.pool = SimpleNamespace(mark={}, heard={})
        self._flying: dict[int | Ask, _Flying] = {}
        self._queues: dict[Pace, deque[Ask]] = {}

    @property
    def number(self) -> int:
        """The number of the client in its world."""
        return self._number()

    @property
    def view(self) -> Any:
        """For dkv/_portable/pacing.py. A node's address is its name."""
        addresses = {node: node for node in self.world._index}
        return SimpleNamespace(ring=self.world.ring._native, addresses=addresses)

    def check_open(self) -> None:
        """Raises an error after `close`."""
        if self.is_closed:
            raise errors.PreconditionError("this client is closed")

    def close(self) -> None:
        """Ends all calls with an error."""
        self.is_closed = True
        while self._flying:
            lost = Lost(errors.CancelledError("the client was closed"), True)
            self._resume(next(iter(self._flying)), lost)

    # ---- requests ----

    def _encode(self, request: Request, timeout_ms: int) -> bytes:
        fields = request.fields | {"timeout_ms": timeout_ms}
        if request.writes and request.kind in ("put", "delete", "command") and any(self.last_seen):
            fields["last_seen"] = self.last_seen._asdict()
        body: Any = {request.kind: fields}
        if request.database and request.kind != "transaction":
            inner = {"database": request.database, request.kind.removeprefix("typed_"): fields}
            body = {"in_database": inner}
        if request.copies:
            body |= {"copies": True, "version": request.copies._asdict()}
        return proto.encode("RequestBatch", {"requests": [body]})

    def perform(self, request: Request, token: int, timeout_ms: int) -> Any:
        """The flight of one request."""
        native = self.scheduler.native
        self.reads += not request.has_outcome and request.kind != "wait"
        try:
            self.check_open()
            number = native.ask(self.number, self._encode(request, timeout_ms))
        except errors.Error as error:
            error.outcome = "not applied" if request.has_outcome else None
            raise
        try:
            if lost := (yield number):
                lost.error.outcome = "unknown" if request.has_outcome else None
                raise lost.error
            (reply,) = proto.decode("ReplyBatch", native.answer(number))["replies"]
        finally:
            self.scheduler.release(number)
        body = body_of(reply)
        self.last_seen = max(self.last_seen, version_in(body))
        if "error" not in reply:
            return request.convert(body)
        failure = error_in(reply)
        failure.outcome = failure.outcome or ("unknown" if request.has_outcome else None)
        raise failure

    def call(self, node: str, method: str, request: bytes, reply: str, timeout_ms: int) -> Flight:
        """The flight of a call to one node."""
        if method not in _CALLS:
            raise errors.PreconditionError(f"the nodes of a simulated world do not serve {method}")
        name, message, fields = _CALLS[method]
        asked = proto.completed(message, proto.decode(message, request))
        asked["action"] = proto.decode(message, request).get("action")  # as a number
        yield from self._reach(node, timeout_ms)
        serve = getattr(self.scheduler.native, name)
        return proto.decode(reply, serve(self.world._index[node], *map(asked.get, fields)))

    def status(self, node: str, timeout_ms: int) -> Flight:
        """The flight of a request for a node's status."""
        yield from self._reach(node, timeout_ms)
        if reply := self.world._status_reply(node):
            return reply
        raise errors.UnavailableError(f"{node} does not answer")

    def shares(self, node: str, first: int, differ: bool, bounds: bytes, timeout_ms: int) -> Flight:
        """The flight of a request for the digests of a node's shares, or of some spans."""
        yield from self._reach(node, timeout_ms)
        reply = self.scheduler.native.shares(self.world._index[node], first, differ, bounds)
        return proto.completed("SharesReply", proto.decode("SharesReply", reply))

    def _is_silent(self, node: str) -> bool:
        native, index = self.scheduler.native, self.world._index[node]
        return bool(native.client_cuts(self.number, index)) or native.state(index) == "paused"

    def _reach(self, node: str, timeout_ms: int) -> Flight:
        deadline = time.monotonic() + timeout_ms / 1000
        while self._is_silent(node):
            if time.monotonic() >= deadline:
                raise errors.TimeoutError(f"{node} has not answered in time")
            yield Ask(min(deadline, time.monotonic() + PATIENCE_S))
        yield Ask(time.monotonic())

    # ---- running flights ----

    def start(self, job: Job, on_end: Callable[[], object] = bool) -> Job:
        """Begins the job. `on_end` must not wait."""
        self.check_open()
        self.scheduler.check()
        self._fly(job, job.first(), on_end)
        return job

    def abandon(self, job: Job) -> None:
        """Nobody waits for the job any more. Requests that have left may still take effect."""
        for awaited, (of, _, flight, _) in list(self._flying.items()):
            if of is job:
                del self._flying[awaited]
                flight.close()

    def run_all(self, flights: Iterable[Flight], n: int) -> list[Any]:
        """Waits for `n` flights, and returns the result or the error of each."""
        job = Job(flights, n)
        with self.world._entered(), Deferred():
            try:
                self.start(job)
                self.scheduler.wait(lambda: not job.left)
            finally:
                if job.left:
                    self.abandon(job)
        return job.results

    run = Session.run

    def _fly(
        self,
        job: Job,
        flights: list[tuple[int, Flight]],
        on_end: Callable[[], object],
        answer: object = None,
    ) -> None:
        """Runs flights until they wait, and likewise their successors. The first gets `answer`."""
        ready = deque(flights)
        while ready:
            index, flight = ready.popleft()
            self.scheduler.excuse_glances()
            try:
                self._await(flight.send(answer), (job, index, flight, on_end))
            except StopIteration as end:
                ready += job.end(index, end.value)
            except errors.Error as error:
                ready += job.end(index, error)
            except Exception as error:  # it would hit whichever actor is running the world
                failure = errors.InternalError(repr(error))
                failure.__cause__ = error
                ready += job.end(index, failure)
            answer = None
        if not job.left:
            on_end()

    def _await(self, awaited: int | Ask, flying: _Flying) -> None:
        self._flying[awaited] = flying
        if isinstance(awaited, int):
            self.scheduler.on_end[awaited] = functools.partial(self._go_on, awaited, None)
            return
        if awaited.address and self._gives_sign_of_life(awaited.address):
            self.scheduler.later(0, functools.partial(self._go_on, awaited, {}))
            return
        expire = functools.partial(self._expire, awaited)
        self.scheduler.later(awaited.deadline - time.monotonic(), expire)
        if awaited.pace:
            self._queues.setdefault(awaited.pace, deque()).append(awaited)

    def _gives_sign_of_life(self, node: str) -> bool:
        """The machine of a killed process does: it refuses the connection."""
        is_off = self.world._log.lasts("power_cut", node) and not self.world.alive(node)
        return not is_off and not self._is_silent(node)

    def _expire(self, ask: Ask) -> None:
        """A node that has come back meanwhile answers the question that has waited for it."""
        is_back = ask.address and self._gives_sign_of_life(ask.address)
        self._go_on(ask, {} if is_back else Lost(errors.TimeoutError("the pause is over"), False))

    def _resume(self, awaited: int | Ask, answer: object) -> None:
        if not (flying := self._flying.pop(awaited, None)):
            return
        job, index, flight, on_end = flying
        if isinstance(awaited, Ask) and awaited.makes_way:
            self._fly(job, job.set_aside(index, flight), on_end)
        else:
            self._fly(job, [(index, flight)], on_end, answer)

    def _go_on(self, awaited: int | Ask, answer: object) -> None:
        """Resumes a flight, and then those for which its window now has room."""
        self._resume(awaited, answer)
        for pace, queue in list(self._queues.items()):
            while queue:
                if queue[0] in self._flying:
                    if not (turn := pace.begin(self, queue[0].size())):
                        break
                    self._resume(queue[0], turn)
                queue.popleft()


class Guest(client.Client):
    """Stands in for dkv._net.Client."""

    session: Any

    def __init__(self, world: "World", number: Callable[[], int], database: int) -> None:
        self.world, self.session = world, GuestSession(world, number)
        self.ops, self._run = Operations(self.session, database), self.session.run

    def close(self) -> None:
        self.session.close()

    def keep_connections(self) -> None:
        """It has none."""

    def has_users(self) -> bool:
        return False

    def update(self, node: str, timeout_ms: int, /) -> None:
        """It always has the latest map."""

    def status(self, nodes: tuple[str, ...], timeout_ms: int, /) -> Any:
        flights = (self.session.status(node, timeout_ms) for node in nodes)
        return self.session.run_all(flights, len(nodes))

    def shares(self, nodes: tuple[str, ...], firsts: Any, differ: bool, timeout_ms: int, /) -> Any:
        ask = functools.partial(
            self.session.shares, differ=differ, bounds=b"", timeout_ms=timeout_ms
        )
        return self.session.run_all(map(ask, nodes, firsts), len(nodes))

    def spans(self, nodes: tuple[str, ...], bounds: bytes, timeout_ms: int, /) -> Any:
        flights = (self.session.shares(node, 0, False, bounds, timeout_ms) for node in nodes)
        return self.session.run_all(flights, len(nodes))

    def top(self, nodes: tuple[str, ...], timeout_ms: int, /) -> Any:
        raise errors.PreconditionError("the nodes of a simulated world do not count their load")

    def epoch(self) -> int:
        self.session.check_open()
        return self.world._native.epoch()

    def map(self) -> Any:
        ring = self.world.ring
        now = ring.replication, [_fields_of(member) for member in ring.members]
        return "sim", self.epoch(), *now, 0, [], [], now, [], False, 0

    async def connect_port(self, node: str, driver: Driver, deadline: float) -> Connection:
        """For dkv/_client/client_port.py."""
        return await _sockets.connect(self.world, self.session.number, node, driver, deadline)

    def make_turns(self, *arguments: Any) -> "_Turns":
        """Stands in for dkv._net.Turns."""
        return _Turns(*arguments)

    def make_waits(self, _: object, keys: tuple[bytes, ...]) -> "_Waits":
        """Stands in for dkv._net.Waits."""
        return _Waits(self, keys)


class _Turns(waiting.Turns):
    """Needs no thread."""

    def __init__(self, guest: Guest, *arguments: Any) -> None:
        check_loop(asyncio.get_running_loop(), guest.session.scheduler)
        super().__init__(guest, *arguments)
        self._session: GuestSession = guest.session

    def _order(self, order: Callable[[Exchange, Job], None], job: Job) -> None:
        def end() -> None:
            self._ended.append(job)
            if not self._loop.is_closed():
                self._loop.call_soon(self.turn)

        if order is Exchange.abandon:
            self._session.abandon(job)
        else:
            self._session.start(job, end)


class _Waits:
    def __init__(self, guest: Guest, keys: tuple[bytes, ...]) -> None:
        self._ops, self._keys = guest.ops, keys
        self._session: GuestSession = guest.session
        self._jobs: dict[int, Job] = {}
        self._is_taking = False

    def start(self, index: int, options: Any, /) -> None:
        if self._is_taking:  # Ctrl-C may have ended a flight, so the watch starts all again
            self.close()
            self._is_taking = False
        if index not in self._jobs:
            flight = self._ops.wait(self._keys[index], options)
            self._jobs[index] = self._session.start(Job([flight], 1))

    def take(self, wait_ms: int, /) -> list[tuple[int, Any]]:
        def ended() -> list[int]:
            return [index for index, job in self._jobs.items() if not job.left]

        self._session.check_open()
        self._is_taking = True
        self._session.scheduler.wait(ended, wait_ms / 1000)
        self._is_taking = False
        return [(index, self._jobs.pop(index).results[0]) for index in ended()]

    def close(self) -> None:
        while self._jobs:
            self._session.abandon(self._jobs.popitem()[1])
