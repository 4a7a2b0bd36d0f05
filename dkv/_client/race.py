"""Connects to whichever address of a host answers first, like rpc/race.h. It never waits."""

import contextlib
import errno
import os
import selectors
import socket
import time
from collections.abc import Sequence
from typing import Any

from dkv._client import sockets

TURN_S = 0.1
ADDRESSES_MAX = 16
WINNERS_MAX = 4096

_winners: dict[frozenset[Any], Any] = {}
"""The last winner among these addresses starts first: some requests wait for less than a turn."""


class Race:
    """`found` is a result of `getaddrinfo`. Raises `OSError` when all addresses have failed."""

    def __init__(self, found: Sequence[Any]) -> None:
        places = list(dict.fromkeys((one[0], one[4]) for one in found))[:ADDRESSES_MAX]
        last_winner = _winners.get(frozenset(places))
        self._places = sorted(places, key=lambda place: place != last_winner)
        self._turn = 0
        self._failed: set[Any] = set()
        self._error: tuple[Any, ...] = ()
        self.pending: dict[socket.socket, Any] = {}
        self.due = 0.0
        """Call `advance` at this time, or when one of the `pending` sockets can be written."""
        self._take_turn()

    def close(self) -> None:
        """Ends the pending attempts."""
        while self.pending:
            self.pending.popitem()[0].close()

    def advance(self) -> socket.socket | None:
        """Returns the connected, non-blocking socket if there is one, and closes the others."""
        with sockets.selector() as selector:
            for attempt in self.pending:
                selector.register(attempt, selectors.EVENT_WRITE, attempt)
            ended: list[socket.socket] = [key.data for key, _ in selector.select(0)]
        for attempt in ended:
            place = self.pending.pop(attempt)
            if not (code := attempt.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)):
                self._remember(place)
                self.close()
                return attempt
            attempt.close()
            is_refused = code == errno.ECONNREFUSED  # Windows has no text for its number
            text = "Connection refused" if is_refused else os.strerror(code)
            self._note_failure(place, code, text)
        if ended or time.monotonic() >= self.due:
            self._take_turn()
        return None

    def _take_turn(self) -> None:
        while len(self._failed) < len(self._places):
            place = self._places[self._turn % len(self._places)]
            self._turn += 1
            try:
                if place not in self.pending.values():
                    self.pending[_begin(*place)] = place
            except OSError as error:
                self._note_failure(place, *error.args)
            else:
                self.due = time.monotonic() + TURN_S
                return
        raise OSError(*self._error)

    def _note_failure(self, place: Any, *arguments: Any) -> None:
        self._failed.add(place)
        if self._error[:1] != (errno.ECONNREFUSED,):
            self._error = arguments

    def _remember(self, winner: Any) -> None:
        if len(_winners) >= WINNERS_MAX:
            _winners.clear()
        if len(self._places) > 1:
            _winners[frozenset(self._places)] = winner


def _begin(family: int, address: Any) -> socket.socket:
    attempt = socket.socket(family, socket.SOCK_STREAM)
    try:
        attempt.setblocking(False)
        attempt.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        attempt.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        with contextlib.suppress(BlockingIOError):
            attempt.connect(address)
    except BaseException:
        attempt.close()
        raise
    return attempt
