"""Learns which keys of a Redis change, by its client tracking in BCAST mode.

Redis names each changed key, but not its database, and sends a null for a flush. It says nothing
about SWAPDB, XSETID and the groups of streams.

The connection speaks RESP3, in which these messages need no channel: a user needs no right to one,
and the small output buffer of subscribers does not apply. A thread reads them whatever the import
is doing. It sends a PING after each pause, so it notices a connection that has become silent.
"""

import contextlib
import itertools
import socket
import threading
from collections.abc import Callable, Iterator
from typing import Any

from dkv import errors
from dkv._transfer._redis_connection import Connection

PAUSE_S = 0.05

BYTES_MAX = 128 << 20
"""The memory for the names of changed keys."""

_KEY_BYTES = 100
"""What Python needs for a key, besides its bytes."""


class _Push(list[Any]):
    """A message that answers no command."""


class _Refusal(str):
    """An error that Redis has answered."""

    __slots__ = ()


class Tracker:
    """The keys that have changed since they were last taken. Its length is their number."""

    def __init__(self, link: socket.socket, is_wanted: Callable[[bytes], bool] | None) -> None:
        self.was_flushed = False
        self.has_overflowed = False
        """Whether keys were dropped for lack of room. The reader resets this."""

        self._link, self._is_wanted = link, is_wanted
        self._file = link.makefile("rb", 1 << 20)
        self._keys: dict[bytes, None] = {}
        self._bytes = self._pongs = self._awaited = 0
        self._end: str | None = None
        self._state = threading.Condition()

    def __len__(self) -> int:
        return len(self._keys)

    def take(self, count: int) -> list[bytes]:
        """The keys that have waited longest."""
        with self._state:
            keys = list(itertools.islice(self._keys, count))
            for key in keys:
                del self._keys[key]
                self._bytes -= len(key) + _KEY_BYTES
        return keys

    def settle(self) -> None:
        """Waits for the news of all writes so far. Raises `ConnectionError` of redis-py."""
        import redis

        with self._state:
            # One PING may be in flight. Redis may answer the next before it sends the news of the
            # same turn of its loop.
            self._awaited = self._pongs + 3
            self._state.notify_all()
            self._state.wait_for(lambda: self._end or self._pongs >= self._awaited)
            if self._end and not self.was_flushed:
                raise redis.ConnectionError(self._end)

    def _read(self) -> Any:
        line = self._file.readline()
        if not line.endswith(b"\r\n"):
            raise ConnectionError("Redis has closed the connection")
        kind, rest = line[:1], line[1:-2]
        if kind == b"$":
            return self._file.read(int(rest) + 2)[:-2]
        if kind in b"*>%":
            items = [self._read() for _ in range(int(rest) * (2 if kind == b"%" else 1))]
            return _Push(items) if kind == b">" else items
        if kind == b"-":
            return _Refusal(rest.decode(errors="replace"))
        return None if kind == b"_" else rest

    def _ask(self, *words: bytes) -> Any:
        parts = (b"$%d\r\n%s\r\n" % (len(word), word) for word in words)
        self._link.sendall(b"*%d\r\n%s" % (len(words), b"".join(parts)))
        while isinstance(answer := self._read(), _Push):
            if answer[0] == b"invalidate":
                self._add(answer[1])
        return answer

    def _add(self, keys: list[bytes] | None) -> None:
        with self._state:
            self.was_flushed |= keys is None
            for key in keys or ():
                if key not in self._keys and (not self._is_wanted or self._is_wanted(key)):
                    self._keys[key] = None
                    self._bytes += len(key) + _KEY_BYTES
            if self._bytes > BYTES_MAX:
                self._keys, self._bytes, self.has_overflowed = {}, 0, True

    def _listen(self) -> None:
        why = "the connection was closed"
        try:
            while True:
                self._ask(b"PING")  # an error is as good an answer
                with self._state:
                    self._pongs += 1
                    self._state.notify_all()
                    self._state.wait_for(lambda: self._pongs < self._awaited, PAUSE_S)
        except (OSError, ValueError) as error:
            why = str(error) or why
        finally:
            with self._state:
                self._end = why
                self._state.notify_all()

    def _begin(self, name: str, prefix: bytes) -> None:
        import redis

        only = (b"PREFIX", prefix) if prefix else ()
        for command in ((b"HELLO", b"3"), (b"CLIENT", b"TRACKING", b"ON", b"BCAST", *only)):
            try:
                answer = self._ask(*command)
            except OSError as error:
                raise redis.ConnectionError(str(error)) from None
            if isinstance(answer, _Refusal):
                raise errors.PreconditionError(
                    f"--follow needs the client tracking of Redis 6 or later, but {name} answers "
                    f"{b' '.join(command[:2]).decode()} with: {answer}; allow it, or stop the "
                    "writers and import without --follow"
                )


@contextlib.contextmanager
def tracking(
    server: Connection, prefix: bytes, is_wanted: Callable[[bytes], bool] | None
) -> Iterator[Tracker]:
    """Tracks the wanted keys, all of which begin with `prefix`."""
    with server.another() as link:
        tracker = Tracker(link, is_wanted)
        with tracker._file:
            tracker._begin(server.name, prefix)
            thread = threading.Thread(target=tracker._listen, daemon=True)
            thread.start()
            try:
                yield tracker
            finally:
                with contextlib.suppress(OSError):  # that of a TLS socket would drop its TLS
                    socket.socket.shutdown(link, socket.SHUT_RDWR)
                thread.join()
