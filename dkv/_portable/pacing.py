"""When a request may leave, and whether it is sent again after a node was too busy for it.

It follows rules 1, 4, 5, 7, 9 and 10 of csrc/net/client/window.h. The client has three windows for
the keys of each owner: for reads, for small writes and for large ones. Writes that need all
replicas share two more. A request's timeout begins when its window has room for it.
"""

import itertools
import math
import time
from collections.abc import Callable, Iterator

from dkv import errors
from dkv._client import pace
from dkv._portable.exchange import PING, Ask, Flight, Lost
from dkv._portable.link import SESSION
from dkv._portable.ring import key_hash
from dkv._portable.session import Request, Session

FIRST_ANSWER_BYTES = 64 << 10
GRACE = 1 / 8
"""The part of a timeout that a node has for a sign of life, and that a request waits longer."""

LATE_READS = 6
"""How often a read that has timed out is sent again. A disk may have stalled for good."""

_QUORUM, _ALL = 2, 3


class Progress:
    """When one of some requests has last completed, and when one has last run out of time."""

    completed = missed = -math.inf
    _rounds = -math.inf, -math.inf
    """When the first request of each of the last two rounds has run out of time."""

    def note_miss(self, sent: float, now: float) -> None:
        """A request belongs to a new round if it was sent after the first miss of the last one."""
        self.missed = now
        if sent >= self._rounds[1]:
            self._rounds = self._rounds[1], now

    def is_stuck(self, since: float, seconds: float) -> bool:
        """Whether two rounds in a row have run out of time."""
        since = max(self.completed, since)
        return self._rounds[0] > since and self.missed - since >= 1.5 * seconds


class Bulk(Progress):
    """What the requests of a call for many keys share."""

    def __init__(self, began: float = 0) -> None:
        self.began = began or time.monotonic()


class Window(pace.Pace, Progress):
    """A read counts as much as the largest recent answer."""

    def __init__(self) -> None:
        super().__init__()
        self.answer_bytes = FIRST_ANSWER_BYTES
        self.doubts: dict[str, float] = {}
        """The replicas of requests that have run out of time, and when that last happened."""
        self.hangs: dict[str, float] = {}
        """When some of these have last given no sign of life."""


def _size_of(result: object) -> int:
    if isinstance(result, tuple):
        result = result[0]
    return len(result) if isinstance(result, bytes) else 0


class _Paced:
    """One request, from its wait for room to its result."""

    def __init__(self, session: Session, request: Request, ms: int, bulk: Bulk) -> None:
        self.session, self.request, self.bulk, self.ms = session, request, bulk, ms
        self.token, self.seconds = key_hash(request.key, request.database)[0], ms / 1000
        replicas, level = session.view.ring.list_at(self.token), request.fields.get("level")
        is_shared, self.own_bytes = request.needs_all, request.size
        needs_all = is_shared or level == _ALL or len(replicas) <= 1 + (level == _QUORUM)
        self.needed = replicas if needs_all else ()
        self.misses = 0
        """How often it has timed out, if it is a read."""
        self.missed = bulk.began
        self.timeout: errors.Error | None = None
        """When it last has, and with which error."""
        kind = "" if is_shared else replicas[0], request.writes, self.own_bytes > pace.SMALL_BYTES
        self.window: Window = session.windows.get(kind) or session.windows.setdefault(
            kind, Window()
        )

    def _size(self) -> int:
        answer_bytes = 0 if self.request.writes else self.window.answer_bytes
        return self.own_bytes + pace.REQUEST_BYTES + answer_bytes

    def _stalled(self) -> errors.Error:
        return self.timeout or pace.stalled(self.seconds, writes=self.request.has_outcome)

    def _hangs(self, node: str) -> Flight:
        """Whether the call has waited for this node for its timeout, and it stays silent."""
        window, now, seconds, began = self.window, time.monotonic(), self.seconds, self.bulk.began
        doubted, heard = window.doubts.get(node, -math.inf), self.session.pool.heard
        if doubted < began or now < began + seconds * 3 / 4:
            return False
        if now < window.hangs.get(node, -math.inf) + seconds:
            return True
        address = self.session.view.addresses.get(node)
        if address and heard.get(address, -math.inf) < doubted:
            answer = yield Ask(now + seconds * GRACE, address, SESSION, PING)
            if isinstance(answer, Lost) and isinstance(answer.error, errors.TimeoutError):
                # The question may wait behind slow requests. Their answers are signs of life too.
                if time.monotonic() < heard.get(address, -math.inf) + seconds:
                    return False
                window.hangs[node] = now
                return True
        window.doubts.pop(node, None)
        return False

    def _advanced(self) -> float:
        """When its call began, or for a read, when any key of the call has last completed.

        The reads of several windows may wait for the same disk.
        """
        return max(self.bulk.began, -math.inf if self.request.has_outcome else self.bulk.completed)

    def _check(self) -> Flight:
        """Raises an error if it would only run out of time, like earlier requests of its call."""
        if any(one.is_stuck(self._advanced(), self.seconds) for one in (self.window, self.bulk)):
            raise self._stalled()
        for node in self.needed:
            if (yield from self._hangs(node)):
                raise self._stalled()

    def _wait(self) -> Flight:
        """Returns a turn. Waits as long as other requests complete, or for their second round."""
        window, since = self.window, time.monotonic()
        while True:
            yield from self._check()
            latest = max(since, self._advanced(), window.completed, window.missed)
            end = latest + self.seconds * (1 + GRACE)
            if time.monotonic() >= end:
                self.bulk.note_miss(since, time.monotonic())
                raise self._stalled()
            answer = yield Ask(end, pace=window, size=self._size)
            if not isinstance(answer, Lost):
                return answer
            if isinstance(answer.error, errors.CancelledError):
                answer.error.outcome = "not applied" if self.request.has_outcome else None
                raise answer.error

    def _confirm(self, turn: pace.Turn) -> Flight:
        """Gives the turn back if `_check` fails."""
        try:
            yield from self._check()
        except BaseException:
            self.window.end(turn, is_refused=True)
            raise

    def _note_completion(self, result: object) -> None:
        window = self.window
        window.completed = self.bulk.completed = time.monotonic()
        window.answer_bytes = max(_size_of(result), window.answer_bytes * 7 // 8)

    def _pause_after(
        self, error: errors.Error, refusals: int, began: float, sent: float
    ) -> float | None:
        """The seconds before it is sent again. None: `error` is its result.

        Its first try began at `began`, and its latest at `sent`.
        """
        now, pause_s = time.monotonic(), pace.pause_after(refusals)
        # After a timeout, the other keys of the call must be making progress: lately, or in the
        # case of a read, at any time since its previous timeout or the start of the call. Late
        # reads are sent again together, so the last of them may have had no others beside it.
        patience_s = self.seconds / (1 if isinstance(error, errors.BusyError) else 2)
        has_time = now + pause_s < max(began, self.bulk.completed) + patience_s
        if isinstance(error, errors.TimeoutError) and not self.request.has_outcome:
            has_time = (has_time or self.bulk.completed > self.missed) and self.misses < LATE_READS
            self.misses, self.missed, self.timeout = self.misses + 1, now, error
        if not has_time or isinstance(error, errors.TimeoutError):
            self.window.note_miss(sent, now)
            self.bulk.note_miss(sent, now)
            self.window.doubts.update(dict.fromkeys(self.needed, now))
        is_refusal = pace.is_refusal(error, writes=self.request.has_outcome)
        return pause_s if has_time and is_refusal else None

    def run(self) -> Flight:
        """Like `Session.perform`."""
        window, bulk, began = self.window, self.bulk, None
        for refusals in itertools.count():
            turn = window.begin(self, self._size(), may_reserve=False) or (yield from self._wait())
            if max(window.missed, bulk.missed) > bulk.began:
                yield from self._confirm(turn)
            began, is_slow = began or turn.began, False
            try:
                result = yield from self.session.perform(self.request, self.token, self.ms)
            except errors.Error as error:
                if not (is_slow := type(error) in pace.TRANSIENT):
                    self._note_completion(None)
                    raise
                if (pause_s := self._pause_after(error, refusals, began, turn.began)) is None:
                    raise
            else:
                self._note_completion(result)
                for node in self.needed if window.doubts else ():
                    window.doubts.pop(node, None)
                return result
            finally:
                window.end(turn, is_refused=is_slow)
            yield Ask(time.monotonic() + pause_s, makes_way=self.misses > 0)
        raise AssertionError


def paced(session: Session, request: Request, ms: int, bulk: Bulk | None) -> Flight:
    """Like `Session.perform`. `bulk` is None for a call with one key."""
    if request.kind == "wait":
        return session.perform(request, key_hash(request.key, request.database)[0], ms)
    return _Paced(session, request, ms, bulk or Bulk()).run()


def in_order(keys: list[bytes], flight: Callable[[int], Flight]) -> Iterator[Flight]:
    """`flight(i)` for each key. Those of a repeated key run one after the other."""
    if len(set(keys)) == len(keys):
        return map(flight, range(len(keys)))
    places: dict[bytes, list[int]] = {}
    for i, key in enumerate(keys):
        places.setdefault(key, []).append(i)
    results: dict[int, object] = {}

    def ordered(i: int) -> Flight:
        """The first flight of a key does the work of all."""
        for place in places.pop(keys[i], ()):
            try:
                results[place] = yield from flight(place)
            except errors.Error as error:
                results[place] = error
        while i not in results:
            yield Ask(time.monotonic() + 4 * pace.POLL_S)
        if isinstance(result := results.pop(i), errors.Error):
            raise result
        return result

    return map(ordered, range(len(keys)))
