"""When a request may leave, and whether it is sent again after a node was too busy for it.

Like csrc/net/client/window.c, the client has three windows for the keys of each owner: for reads,
for small writes and for large ones. A request's timeout begins when its window has room for it.
"""

import itertools
import math
import time
from collections.abc import Callable, Iterator

from dkv import errors
from dkv._client import pace
from dkv._portable.exchange import Ask, Flight, Lost
from dkv._portable.ring import key_hash
from dkv._portable.session import Request, Session

FIRST_ANSWER_BYTES = 64 << 10


class Window(pace.Pace):
    """A read counts as much as the largest recent answer."""

    completed = -math.inf
    answer_bytes = FIRST_ANSWER_BYTES

    def note(self, result: object) -> None:
        """A request has completed."""
        self.completed = time.monotonic()
        self.answer_bytes = max(_size_of(result), self.answer_bytes * 7 // 8)


class Bulk:
    """What the requests of a call for many keys share."""

    def __init__(self) -> None:
        self.completed = -math.inf
        self.failures = 0
        """In a row, because the nodes were too slow."""


def _size_of(result: object) -> int:
    if isinstance(result, tuple):
        result = result[0]
    return len(result) if isinstance(result, bytes) else 0


def _turn(window: Window, request: Request, seconds: float) -> Flight:
    """Waits as long as other requests complete."""

    def size() -> int:
        return own_bytes if request.writes else own_bytes + window.answer_bytes

    own_bytes, since = request.size + pace.REQUEST_BYTES, time.monotonic()
    turn = window.begin(request, size(), may_reserve=False)
    while not turn:
        answer = yield Ask(max(since, window.completed) + seconds, pace=window, size=size)
        if not isinstance(answer, Lost):
            turn = answer
        elif isinstance(answer.error, errors.CancelledError):
            answer.error.outcome = "not applied" if request.has_outcome else None
            raise answer.error
        elif time.monotonic() >= window.completed + seconds:
            raise pace.stalled(seconds, writes=request.has_outcome)
    return turn


def _repeated(session: Session, request: Request, token: int, ms: int, bulk: Bulk) -> Flight:
    kind = session.view.ring.list_at(token)[0], request.writes, request.size > pace.SMALL_BYTES
    window: Window = session.windows.get(kind) or session.windows.setdefault(kind, Window())
    began = None
    for refusals in itertools.count():
        turn = yield from _turn(window, request, ms / 1000)
        began, is_slow = began or turn.began, False
        try:
            result = yield from session.perform(request, token, ms)
        except errors.Error as error:
            if not (is_slow := type(error) in pace.TRANSIENT):
                window.note(None)
            # After a timeout, the other keys of the call must be making progress.
            patience_s = ms / (1000 if isinstance(error, errors.BusyError) else 2000)
            pause_s = pace.pause_after(refusals)
            if time.monotonic() + pause_s >= max(began, bulk.completed) + patience_s:
                raise
            if not pace.is_refusal(error, writes=request.has_outcome):
                raise
        else:
            window.note(result)
            return result
        finally:
            window.end(turn, is_refused=is_slow)
        yield Ask(time.monotonic() + pause_s)
    raise AssertionError


def paced(session: Session, request: Request, ms: int, bulk: Bulk | None) -> Flight:
    """Like `Session.perform`. `bulk` is None for a call with one key."""
    token, bulk = key_hash(request.key, request.database)[0], bulk or Bulk()
    if request.kind == "wait":
        return (yield from session.perform(request, token, ms))
    if bulk.failures >= pace.SECTION:
        raise pace.stalled(ms / 1000, writes=request.has_outcome)
    is_slow = False
    try:
        return (yield from _repeated(session, request, token, ms, bulk))
    except errors.Error as error:
        is_slow = type(error) in pace.TRANSIENT
        raise
    finally:
        if is_slow:
            bulk.failures += 1
        else:
            bulk.completed, bulk.failures = time.monotonic(), 0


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
