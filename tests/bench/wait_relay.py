"""A relay in front of a Redis primary that answers a write only when a replica has it, too.

    python tests/bench/wait_relay.py PORT PRIMARY_PORT

With `appendfsync always`, a replica syncs before it acknowledges. So clients get dkv's guarantee.

Each client has its own connection to Redis, with one batch in flight (wait_batches.py). The relay
ends a batch with the ECHO of a random mark, and with `WAIT 1 0` if the batch may write. It holds
the answers until it has found these two. The ECHO has two purposes: the relay need not parse
answers, and WAIT covers a pop that was blocked. Redis 7.0 would wait only for the writes before
that pop began. Later versions wait only for commands that have reached the replication stream
without blocking, so there the relay also adds a PUBLISH to such a batch.
"""

import contextlib
import re
import secrets
import select
import socket
import sys
from collections.abc import Callable

import redis
from wait_batches import Batches, Commands, Kind

HOST = "127.0.0.1"
READ_BYTES = 120_000  # malloc maps larger buffers, which is slow
CLOSE_TIMEOUT_S = 5
SCRIPTS = frozenset({b"eval", b"evalsha", b"fcall"})  # their answers do not show if they wrote

MARK = b"$32\r\n%s\r\n" % secrets.token_hex(16).encode()
ECHO = b"*2\r\n$4\r\nECHO\r\n" + MARK
PUBLISH = b"*3\r\n$7\r\nPUBLISH\r\n" + MARK + b"$0\r\n\r\n"
WAIT = b"*3\r\n$4\r\nWAIT\r\n$1\r\n1\r\n$1\r\n0\r\n"
# What the relay adds to a batch, and what Redis answers to that.
ENDINGS = {
    Kind.READS: (ECHO, re.compile(re.escape(MARK))),
    Kind.WRITES: (ECHO + WAIT, re.compile(re.escape(MARK) + rb":\d+\r\n")),
    Kind.POPS: (ECHO + PUBLISH + WAIT, re.compile(re.escape(MARK) + rb"(:\d+\r\n){2}")),
    Kind.OPEN: (b"", None),
}


class Side:
    """One of the two connections of a session. It uses epoll, which is cheaper than asyncio."""

    def __init__(
        self, connection: socket.socket, poll: select.epoll, receive: Callable[[bytes], None]
    ) -> None:
        self.connection, self._poll, self._receive = connection, poll, receive
        self._unsent = bytearray()
        connection.setblocking(False)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        poll.register(connection, select.EPOLLIN)

    def send(self, data: bytes | bytearray) -> None:
        was_full = bool(self._unsent)
        self._unsent += data
        with contextlib.suppress(BlockingIOError):
            del self._unsent[: self.connection.send(self._unsent)]
        if was_full != bool(self._unsent):
            self._poll.modify(
                self.connection, select.EPOLLIN | (0 if was_full else select.EPOLLOUT)
            )

    def handle(self, events: int) -> None:
        """Raises ConnectionError at the end of the connection."""
        if events & select.EPOLLOUT:
            self.send(b"")
        if events != select.EPOLLOUT:
            if not (data := self.connection.recv(READ_BYTES)):
                raise ConnectionError
            self._receive(data)

    def close(self) -> None:
        """Sends the rest first, if the other end still reads."""
        with self.connection, contextlib.suppress(OSError):
            self.connection.settimeout(CLOSE_TIMEOUT_S)
            self.connection.sendall(self._unsent)


class Session:
    """A client and its connection to Redis."""

    def __init__(
        self, client: socket.socket, server: socket.socket, poll: select.epoll, commands: Commands
    ) -> None:
        self.client = Side(client, poll, self._on_requests)
        self.server = Side(server, poll, self._on_answers)
        self._batches = Batches(commands)
        self._held = bytearray()
        self._awaited: re.Pattern[bytes] | None = None  # ends the answers to the batch in flight

    def _on_requests(self, data: bytes) -> None:
        self._batches.add(data)
        self._send_batch()

    def _send_batch(self) -> None:
        if not self._awaited:
            batch, kind = self._batches.take()
            if batch:
                ending, self._awaited = ENDINGS[kind]
                self.server.send(batch + ending)

    def _on_answers(self, data: bytes) -> None:
        if not self._awaited:
            self.client.send(data)
            return
        searched = max(0, len(self._held) - 2 * len(MARK))
        self._held += data
        if found := self._awaited.search(self._held, searched):
            answers = self._held[: found.start()] + self._held[found.end() :]
            self._held, self._awaited = bytearray(), None
            self._send_batch()
            self.client.send(answers)


def commands_of(port: int) -> Commands:
    """Asks Redis which of its commands write, and which block."""
    with redis.Redis(HOST, port, decode_responses=True) as server:
        writing, blocking = (
            frozenset(name.partition("|")[0].encode() for name in server.acl_cat(category))
            for category in ("write", "blocking")
        )
        is_7_0 = server.info()["redis_version"].startswith("7.0.")
    return Commands(writing | SCRIPTS, blocking, frozenset() if is_7_0 else writing & blocking)


def serve(port: int, primary_port: int) -> None:
    commands = commands_of(primary_port)
    sides: dict[int, tuple[Side, Side]] = {}  # by file descriptor: its side, and the other one
    with socket.create_server((HOST, port)) as listener, select.epoll() as poll:
        poll.register(listener, select.EPOLLIN)
        print("listening", flush=True)
        while True:
            for fd, events in poll.poll():
                if fd in sides:
                    try:
                        sides[fd][0].handle(events)
                    except (ConnectionError, ValueError):
                        for side in sides[fd]:
                            del sides[side.connection.fileno()]
                            side.close()
                elif fd == listener.fileno():
                    client, _ = listener.accept()
                    server = socket.create_connection((HOST, primary_port))
                    session = Session(client, server, poll, commands)
                    sides[client.fileno()] = session.client, session.server
                    sides[server.fileno()] = session.server, session.client
                    break  # the remaining events may name former owners of these descriptors


if __name__ == "__main__":
    serve(int(sys.argv[1]), int(sys.argv[2]))
