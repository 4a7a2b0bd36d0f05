"""What a client knows of its cluster, and to which nodes it sends a request.

It follows csrc/common/model/tries.h, but sends a write that has left again only if it has a ticket
(tickets.py) or is a transaction with an id. Puts at the levels `all` and `one` have neither.
"""

import math
import os
import random
import time
from collections import deque
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from dkv import errors
from dkv._portable import commands, proto
from dkv._portable.arguments import Member, error_of
from dkv._portable.exchange import Ask, Exchange, Flight, Job, Lost, Pool, Vigil
from dkv._portable.link import NO_GRPC, SESSION
from dkv._portable.proto import Message
from dkv._portable.ring import Ring
from dkv._portable.tables import ALL, C
from dkv._portable.tickets import FENCE_S, PAUSE_S, Tries, Writer
from dkv.version import Version

PATIENCE_S, PATIENCE_GROWS = 0.25, 8
"""After so much silence the client asks the next replica. If all were silent, the request itself
may be slow. Each try starts over, so the patience must grow fast."""

SUSPECT_S = 0.05
"""The patience with a node that has failed lately, and is the last hope for a missing key."""

AVOID_S = C["LAGS_MS"] / 1000
"""For so long, a node that has failed, or lacks a write, is asked last."""

WRITE_GRACE_S, WAIT_GRACE_S = 0.1, 1.0
MAP_PAUSE_S, MAP_NODES = 1.0, 4
RESTART_PAUSE_S = 0.03
_LEVEL_QUORUM, _LEVEL_ALL = 2, 3
HASTY_BYTES = 65536
BYTES_PER_S = 100_000
"""On a slow link, the question for a sign of life waits behind the request."""

HASTY, WAITING = Vigil(0.1, 0.15, True), Vigil(0.25, 0.15, True)
LAST_HOPE = Vigil(0.125, 0.375, False)
"""For a fresh get that would otherwise return the copy of a node that is cut off."""

_NO_ADDRESS = "it has no address in the cluster map"
_OUTCOMES: tuple[errors.Outcome | None, ...] = (None, "applied", "not applied", "unknown")
_OF_ONE_NODE = "UNAVAILABLE PRECONDITION DATA_LOSS NO_MEMORY IO CANCELLED PROTOCOL EPOCH INTERNAL"

_Answer = tuple[str, Message]
"""A node and its reply."""

_Turns = deque[tuple[str, float]]
"""The nodes that are still to be asked, and the patience with each."""


class Request(NamedTuple):
    """An operation for a Session."""

    kind: str
    """Its field in the message Request."""
    fields: Message
    key: bytes
    database: int
    convert: Callable[[Message], Any]
    """Makes the result from the body of the reply."""
    writes: bool = False
    copies: Version | None = None

    @property
    def has_outcome(self) -> bool:
        """A transaction has one even if it only reads."""
        return self.writes or self.kind == "transaction"

    @property
    def needs_all(self) -> bool:
        """Whether it is a write that every replica must confirm."""
        return self.is_ordinary and self.fields["level"] in (0, _LEVEL_ALL)

    @property
    def is_ordinary(self) -> bool:
        """Whether it is a put or delete without a condition."""
        return self.kind in ("put", "typed_put", "delete") and not self.fields.get("condition")

    @property
    def takes_ticket(self) -> bool:
        """Whether another node could find out its outcome."""
        if self.is_ordinary:
            return self.fields["level"] == _LEVEL_QUORUM and not self.copies
        return self.writes and self.kind != "transaction"

    @property
    def size(self) -> int:
        """About its length in bytes."""
        return sum(len(one) for one in self.fields.values() if isinstance(one, bytes))


class _Visit(NamedTuple):
    """A request's turn at one node."""

    address: str
    is_owner: bool
    patience_s: float
    may_leave: bool
    """A replica that is not suspected is left to ask."""
    are_others_well: bool
    """Otherwise all may be overloaded, and haste would only add work."""
    is_last_hope: bool


def version_in(message: Message) -> Version:
    """Its field `version`."""
    found = message.get("version", {})
    return Version(found.get("hlc", 0), found.get("origin", 0))


def members_in(found: Message) -> list[Member]:
    """Those members of a map that hold keys."""
    return [member_in(one) for one in found["members"] if not one.get("leaves")]


def member_in(one: Message) -> Member:
    """The message Member as a tuple."""
    texts = {name: one.get(name, "") for name in ("address", "host", "zone", "token_name", "plain")}
    indices = tuple(one.get("token_indices", ())) or None
    return Member(one["id"], weight=one.get("weight", 1), token_indices=indices, **texts)


class View:
    """A cluster map. It never changes."""

    def __init__(self, found: Message) -> None:
        self.clock_ahead_ms = found.get("now_ms", 0) - time.time() * 1000  # the ring takes time
        self.map, self.former = found, found
        if former := found.get("former"):
            same = [
                m for m in found["members"] if m.get("number", 0) in former.get("unchanged", ())
            ]
            both = sorted(former.get("members", []) + same, key=lambda m: m.get("number", 0))
            self.former = former | {"members": both}
        self.for_reads = self.former if found.get("move") in (1, 2) else found
        self.ring = Ring(self.for_reads["replication"], members_in(self.for_reads))
        self.addresses = {m["id"]: m.get("plain") or m.get("address", "") for m in found["members"]}
        self._lack_plain = {one["id"] for one in found["members"] if "plain" not in one}

    def explain(self, node: str, error: errors.Error) -> errors.Error:
        """Without a client port, a node closes the connection at its gRPC port."""
        if node in self._lack_plain and error.message == "connection closed":
            error.message += f"; {NO_GRPC}"
        return error


def body_of(reply: Message) -> Message:
    """The result or the error in a Reply."""
    return next(
        (one for name, one in reply.items() if name != "lent" and isinstance(one, dict)), {}
    )


def error_in(reply: Message) -> errors.Error:
    """The exception for a Reply that has an error."""
    found = reply["error"]
    error = error_of(found.get("code", 0), found.get("message", ""))
    if found.get("type"):
        error = errors.WrongTypeError(error.message)
    error.outcome = _OUTCOMES[min(found.get("outcome", 0), 3)]
    error.nodes, error.holding = tuple(found.get("missing", ())), tuple(found.get("holding", ()))
    error.version = version if any(version := version_in(found)) else None
    if "reason" in found and (name := ALL["enums"]["Reason"].get(str(found["reason"]))):
        error.reason = name.upper()
    if "previous" in found:
        vars(error)["_values"] = commands.answers(found["previous"], NotImplemented)
    return error


def _failure(request: Request, failures: dict[str, errors.Error], is_open: bool) -> errors.Error:
    """One error for the failures of all nodes. `is_open`: the last one may have the write."""
    listed = list(failures.values())
    ends = is_open or isinstance(listed[-1], errors.CancelledError)
    cause = listed[-1] if ends else max(listed, key=lambda error: error.outcome is not None)
    why = "; ".join(f"{node}: {error}" if node else str(error) for node, error in failures.items())
    verb = request.kind.removeprefix("typed_")
    text = f"the {verb} failed: {why}"
    if is_open:
        text = f"the outcome of the {verb} is unknown: {why}; {C['ADVICE_UNKNOWN']}"
    elif request.writes:
        text = f"the {verb} was {'refused' if cause.outcome else 'not sent'}: {why}"
        text += "; nothing was written"
    error = type(cause)(text, nodes=[node for node in failures if node])
    error.outcome = "unknown" if is_open else "not applied" if request.has_outcome else None
    error.reason = cause.reason
    error.holding = max(one.holding for one in listed)
    return error


class Session:
    """Any number of threads may use it."""

    view: View
    writer: Writer

    def __init__(self, pool: Pool) -> None:
        self.pool = pool
        self.last_seen = Version(0, 0)
        self.reads = self.passed_over = 0
        self.takes_marked = False
        self._suspects: dict[str, float] = {}  # until then, or until the node answers
        self._lagging: dict[str, float] = {}
        self.windows: dict[tuple[str, bool, bool], Any] = {}
        """See pacing.py."""
        self._next_look = 0.0
        self._look_ends = 0.0  # until then, a look is waiting for a node

    def check_open(self) -> None:
        """Raises an error after `close`."""
        if self.pool.is_closed:
            raise errors.PreconditionError("this client is closed")

    def run_all(self, flights: Iterable[Flight], n: int) -> list[Any]:
        """Waits for `n` flights, and returns the result or the error of each."""
        self.check_open()
        job, exchange = Job(flights, n), Exchange(self.pool)
        try:
            exchange.start(job)
            while job.left:
                exchange.turn(math.inf)
            exchange.close()
        except BaseException:
            exchange.drop()
            raise
        return job.results

    def run(self, flight: Flight) -> Any:
        """Waits for one flight."""
        results = self.run_all([flight], 1)
        if isinstance(results[0], errors.Error):
            raise results.pop()
        return results[0]

    # ---- unary calls, and the map ----

    def call_at(self, address: str, method: str, request: bytes, reply: str, ms: float) -> Flight:
        """Returns the message of the type `reply`."""
        body = request + proto.encode("MapRequest", {"cluster_id": self.pool.cluster_id})
        answer = yield Ask(time.monotonic() + ms / 1000, address, method, body)
        if isinstance(answer, Lost):
            if isinstance(answer.error, errors.TimeoutError) and not answer.was_sent:
                raise errors.UnavailableError(answer.error.message)  # so callers ask another node
            raise answer.error
        try:
            return proto.decode(reply, answer)
        except ValueError as error:
            raise errors.ProtocolError(str(error)) from None

    def call(self, node: str, method: str, request: bytes, reply: str, ms: float) -> Flight:
        """The same for a member."""
        if node not in self.view.addresses:
            raise errors.NotFoundError(f'the cluster has no node "{node}"')
        if not (address := self.view.addresses[node]):
            raise errors.UnavailableError(f"{node}: {_NO_ADDRESS}")
        try:
            return (yield from self.call_at(address, method, request, reply, ms))
        except errors.UnavailableError as error:
            raise self.view.explain(node, error) from None

    def update(self, node: str, ms: float) -> Flight:
        """Uses the map of this node if it is later."""
        found = yield from self.call(node, "KV/Map", b"", "ClusterMap", ms)
        if found["epoch"] > self.view.map["epoch"]:
            self.use(found)

    def use(self, found: Message) -> None:
        """Works with this map from now on."""
        view = View(found)
        self.pool.nodes = {address: node for node, address in view.addresses.items()}
        self.pool.routes.follow(len(found["members"]), found["replication"])
        self.view = view
        self.writer = Writer(self.view.clock_ahead_ms)
        self.takes_marked = found.get("takes_tickets", 0) > 1
        self.pool.cluster_id = found.get("cluster_id", 0)
        self.pool.mark = {"map_epoch": found["epoch"], "map_members": len(found["members"])}
        self.pool.latest_epoch = max(self.pool.latest_epoch, found["epoch"])
        for name in tuple(self.pool.idle):
            if name[0] not in self.view.addresses.values():
                self.pool.idle.pop(name, None)

    def look(self, first: str = "", deadline: float = math.inf) -> Flight:
        """Asks some nodes for a later map, until one answers."""
        self._next_look = time.monotonic() + MAP_PAUSE_S
        nodes = sorted(self.view.addresses, key=lambda node: (node != first, random.random()))
        for node in self._in_order(nodes)[:MAP_NODES]:
            if (left := deadline - time.monotonic()) <= 0:
                return
            self._look_ends = time.monotonic() + MAP_PAUSE_S
            try:
                yield from self.update(node, min(left, MAP_PAUSE_S) * 1000)
            except errors.Error:
                self._suspect(node)
            else:
                if self.view.map["epoch"] >= self.pool.latest_epoch:
                    self._next_look = 0.0 if first else self._next_look
                    return
            finally:
                self._look_ends = 0.0

    def _finds_later(self, view: View, end: float) -> Flight:
        """Whether there is a later map than `view`. Flights that fail together share one look."""
        if self.view is view and time.monotonic() >= self._next_look:
            yield from self.look(deadline=end)
        while self.view is view and time.monotonic() < min(end, self._look_ends):
            yield Ask(time.monotonic() + RESTART_PAUSE_S)
        return self.view is not view

    # ---- requests ----

    def _suspect(self, node: str) -> None:
        if not self._is_suspect(node):  # otherwise it might never get the full patience again
            self._suspects[node] = time.monotonic() + AVOID_S

    def _is_suspect(self, node: str) -> bool:
        return self._suspects.get(node, 0) > time.monotonic()

    def _in_order(self, nodes: Iterable[str]) -> list[str]:
        now = time.monotonic()
        return sorted(nodes, key=lambda n: (self._is_suspect(n), self._lagging.get(n, 0) > now))

    def _encode(
        self, request: Request, writer: Writer, tries: Tries, end: float, is_owner: bool
    ) -> bytes:
        fields = request.fields | {"timeout_ms": max(1, round((end - time.monotonic()) * 1000))}
        outer: Message = {}
        if request.kind == "get":
            fields["failover"] = not is_owner
        elif request.copies:
            outer = {"copies": True, "version": request.copies._asdict()}
        elif request.writes:
            if request.kind in ("put", "delete", "command") and any(self.last_seen):
                fields["last_seen"] = self.last_seen._asdict()
            outer = {"version": tries.version, "ticket": tries.ticket}
            if not tries.is_late and not tries.version:
                outer["begin_by_ms"] = round(writer.now_ms()) + 2 * C["DRIFT_MAX_MS"]
            if tries.expires_ms:
                fields |= {"ttl_ms": 0, "expires_ms": tries.expires_ms}
            if request.takes_ticket and not self.takes_marked:
                outer["borrows"] = writer.asks_for_level()
        if tries.only_borrows:
            outer = {"borrows": True, "ticket": {"origin": writer.origin}}
        body: Message = {request.kind: fields}
        inner = {"database": request.database, request.kind.removeprefix("typed_"): fields}
        if tries.only_borrows or (tries.is_in_doubt and tries.ticket):
            fields.pop("value", None)
            body = {"outcome_of": inner}
        elif request.database and request.kind != "transaction":
            body = {"in_database": inner}
        return proto.encode("Request", body | outer)

    def perform(self, request: Request, token: int, timeout_ms: int) -> Flight:
        """Returns the converted reply. Begins again after a restart, and with a new map."""
        end = time.monotonic() + timeout_ms / 1000
        self.reads += not request.has_outcome and request.kind != "wait"
        may_hurry = request.fields.get("level") != _LEVEL_ALL and request.size <= HASTY_BYTES
        tries = Tries(request.is_ordinary, may_hurry)
        while True:
            view = self.view
            try:
                node, reply = yield from self._try_replicas(request, tries, view, token, end)
            except errors.Error as error:
                if error.outcome == "unknown" or time.monotonic() + RESTART_PAUSE_S >= end:
                    raise
                if vars(error).pop("_restarting", False):
                    yield Ask(time.monotonic() + RESTART_PAUSE_S)
                    continue
                is_unreachable = isinstance(error, errors.UnavailableError)
                if is_unreachable and (yield from self._finds_later(view, end)):
                    continue
                raise
            is_behind = self.pool.latest_epoch > self.view.map["epoch"]
            if is_behind and time.monotonic() >= self._next_look:
                yield from self.look(node, end)
            body = body_of(reply)
            if "error" in reply:
                if request.has_outcome:
                    body.setdefault("outcome", _OUTCOMES.index("unknown"))
                is_final = body.get("outcome") == _OUTCOMES.index("applied")
                if tries.is_open and not is_final:
                    body["outcome"] = _OUTCOMES.index("unknown")
                raise error_in(reply)
            if request.kind != "get":
                missing = body.get("missing", ())
                self._lagging.update(dict.fromkeys(missing, time.monotonic() + AVOID_S))
            return request.convert(body)

    def _vigil(self, request: Request, tries: Tries, visit: _Visit, end: float) -> Vigil | None:
        """Rules 9 and 12."""
        if visit.is_last_hope:
            return LAST_HOPE
        if not visit.may_leave:
            return None
        hurries = self.takes_marked and visit.are_others_well and not tries.is_in_doubt
        if request.kind == "wait":
            return WAITING if hurries and request.fields["omits_value"] else None
        has_id = request.writes and request.fields.get("id")
        if hurries and (tries.only_borrows or tries.is_short or (has_id and tries.may_hurry)):
            return HASTY
        if tries.only_borrows or tries.ticket or has_id:
            least_s = 4 * PATIENCE_S
            most_s = max(least_s, (end - time.monotonic()) / 2)  # the next node needs time too
            return Vigil(PATIENCE_S, min(least_s + request.size / BYTES_PER_S, most_s), False)
        return None

    def _ask(self, request: Request, tries: Tries, visit: _Visit, end: float) -> Flight:
        """Asks one node, again if it says `stale`. Returns its reply, or `Lost`."""
        if self.pool.is_closed:
            return Lost(errors.CancelledError("the client was closed"), False)
        if not visit.address:
            return Lost(errors.UnavailableError(_NO_ADDRESS), False)
        if self.writer.pid != os.getpid():
            self.writer = Writer(self.writer.clock_ahead_ms)
        is_wait = request.kind == "wait"
        is_prompt = not (request.writes or is_wait or visit.is_last_hope)
        deadline = end + (WAIT_GRACE_S if is_wait else WRITE_GRACE_S * request.has_outcome)
        while True:
            writer, has_ticket = self.writer, self.takes_marked and request.takes_ticket
            ttl_ms = request.fields.get("ttl_ms", 0)
            tries.prepare(writer if has_ticket else None, self.last_seen.hlc, ttl_ms)
            body = self._encode(request, writer, tries, end, visit.is_owner)
            vigil = self._vigil(request, tries, visit, end)
            ask = Ask(deadline, visit.address, SESSION, body, visit.patience_s, is_prompt, vigil)
            reply = yield ask
            if isinstance(reply, Lost) or not self._learn(writer, tries, reply, ask.since):
                return reply

    def _learn(self, writer: Writer, tries: Tries, reply: Message, sent: float) -> bool:
        """Returns whether the same node gets the request again."""
        self.last_seen = max(self.last_seen, version_in(body_of(reply)))
        self.takes_marked |= "takes_marked" in reply
        if tries.only_borrows:
            tries.take_loan(reply.get("lent"))
            writer.take_loan(reply.get("lent"), sent)
            return True
        if not reply.get("error", {}).get("stale"):
            return False
        error = error_in(reply)
        if error.reason == "FEATURE_LEVEL":
            self.takes_marked = False
        if error.code == "DEADLINE" and tries.was_refused and time.monotonic() - sent >= FENCE_S:
            writer.shortens_at = time.monotonic() + PAUSE_S
        return tries.repeats(error.code, error.outcome == "not applied")

    def _try_replicas(
        self, request: Request, tries: Tries, view: View, token: int, end: float
    ) -> Flight:
        """Returns a node and its final reply, which may be an error."""
        replicas = view.ring.list_at(token)
        turns = deque((node, PATIENCE_S) for node in self._in_order(replicas))
        failures: dict[str, errors.Error] = {}
        fallback: _Answer | None = None
        restarting = False
        cut_off: set[str] = set()  # these nodes have refused a fresh get
        while turns and (not failures or time.monotonic() < end):
            node, patience_s = turns.popleft()
            if node in cut_off:  # all others have had their turn
                request.fields["fresh"] = False
            if fallback and self._is_suspect(node):
                if request.has_outcome or node in failures:
                    continue  # its silence would make the outcome of a refused write unknown
                if _has_value(request, fallback[1]):
                    continue
                patience_s = SUSPECT_S
            wait_s = (
                min(patience_s, (end - time.monotonic()) / 2) if turns or fallback else math.inf
            )
            address, is_owner = view.addresses.get(node, ""), node == replicas[0]
            may_leave = any(not self._is_suspect(other) for other, _ in turns)
            is_only = not any(self._is_suspect(other) for other in replicas if other != node)
            visit = _Visit(address, is_owner, wait_s, may_leave, is_only, bool(cut_off - {node}))
            reply = yield from self._ask(request, tries, visit, end)
            if isinstance(reply, Lost):
                error = failures[node] = view.explain(node, reply.error)
                self._suspect(node)
                if reply.was_sent and request.writes and not tries.only_borrows:
                    error.message = f"it was sent, but not answered ({error})"
                    tries.is_in_doubt = True
                    if not tries.ticket and not request.fields.get("id"):
                        raise _failure(request, failures, True)
                if isinstance(error, errors.CancelledError):
                    raise _failure(request, {"": error}, tries.is_open)
                if isinstance(error, errors.TimeoutError):
                    self.passed_over += bool(turns) and not request.has_outcome
                    turns.append((node, PATIENCE_GROWS * patience_s))
                    # All may have left while this client was idle, with addresses that stay silent.
                    is_stranded = len(failures) == len(replicas) and not reply.was_sent
                    may_move = is_stranded and not (fallback or tries.is_open)
                    if may_move and (yield from self._finds_later(view, end)):
                        moved = self._try_replicas(request, tries, self.view, token, end)
                        return (yield from moved)
                continue
            self._suspects.pop(node, None)
            if request.kind == "get" and (fallback or _is_finding(reply)):
                fallback, turns = _weigh(fallback, (node, reply), turns)
                continue
            if "error" not in reply:
                return node, reply
            error = failures[node] = error_in(reply)
            if _other_may_know(request, tries, error):
                tries.is_in_doubt = True
            elif reply["error"].get("restarting") and error.outcome != "unknown":
                restarting = True
                if error.nodes and not tries.is_open:  # all would say the same
                    vars(error)["_restarting"] = True
                    raise error
            elif isinstance(error, errors.NotFoundError) and error.nodes:
                fallback = node, reply  # one of these nodes may have the key
                turns = deque(turn for turn in turns if turn[0] in error.nodes)
            elif not _other_may_succeed(request, error):
                return node, reply
            elif request.fields.get("fresh") and error.code == "UNAVAILABLE":
                cut_off.add(node)
                turns.append((node, PATIENCE_S))
            elif error.nodes and error.outcome:
                fallback = fallback or (node, reply)
                if request.needs_all:  # a missing replica may hang, and cannot do better
                    turns = deque(turn for turn in turns if turn[0] not in error.nodes)
        if fallback and (request.kind == "get" or not (restarting or tries.is_open)):
            return fallback
        error = _failure(request, failures, tries.is_open)
        vars(error)["_restarting"] = restarting
        raise error


def _is_finding(reply: Message) -> bool:
    """Whether the reply to a get says what the key holds; see csrc/common/model/partial.h."""
    if "error" not in reply:
        return True
    return isinstance(error_in(reply), errors.NotFoundError | errors.WrongTypeError)


def _is_miss(reply: Message) -> bool:
    return "error" in reply and isinstance(error_in(reply), errors.NotFoundError)


def _has_value(request: Request, reply: Message) -> bool:
    return request.kind == "get" and not _is_miss(reply)


def _rank(finding: Message) -> tuple[Version, bool]:
    """A miss wins a tie, because the value may have expired meanwhile."""
    if _is_miss(finding):
        return version_in({"version": finding["error"].get("absent_since", {})}), True
    return version_in(body_of(finding)), False


def _weigh(kept: _Answer | None, new: _Answer, turns: _Turns) -> tuple[_Answer | None, _Turns]:
    """The best finding of a get so far, and the replicas that may know better."""
    if not _is_finding(reply := new[1]):
        return kept, turns
    missing = body_of(reply).get("missing", ())
    best = kept if kept and _rank(kept[1]) > _rank(reply) else new
    return best, deque(turn for turn in turns if turn[0] in missing)


def _other_may_know(request: Request, tries: Tries, error: errors.Error) -> bool:
    """Rules 6 and 7. The node may just be stopping, or be cut off."""
    if error.outcome != "unknown":
        is_final = request.kind == "transaction" and error.code in ("INVALID", "WRONGTYPE")
        return tries.is_in_doubt and error.code != "CONDITION" and not is_final
    if not tries.ticket:
        return request.writes and bool(request.fields.get("id"))
    may_be_alone = not error.nodes or request.fields["level"] != _LEVEL_ALL
    return not tries.is_in_doubt and error.code == "UNAVAILABLE" and may_be_alone


def _other_may_succeed(request: Request, error: errors.Error) -> bool:
    if request.has_outcome:
        return error.outcome == "not applied" and error.code in ("UNAVAILABLE", "CLOCK")
    is_late_wait = request.kind == "wait" and error.code in ("BUSY", "DEADLINE")
    return is_late_wait or error.code in _OF_ONE_NODE.split()
