"""Connections to the client ports of a cluster in the protocol of Redis.

The sockets never block, so the same code serves both clients (dkv/_client/drivers.py). All
deadlines are times of `time.monotonic`.
"""

import contextlib
import errno
import itertools
import math
import os
import random
import socket
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from typing import Any

from dkv import errors
from dkv._client.cuts import LOOK_S, Cuts
from dkv._client.drivers import Driver
from dkv._client.resp import Reader, encoded
from dkv._client.routes import Dial
from dkv._client.sockets import NODE_NAME, OTHER_NAME, tls_context

GREETING_S = 1.0
"""The time for a node to greet, before the next one is asked. It doubles with each round.

The first node gets at most a third of the timeout.
"""

PAUSE_S = 0.1
"""Between two rounds."""

QUIET_S = 0.25
"""After so much silence, `Connection.on_silence` is called. The time doubles up to 2 s."""

_LAST_LOOK_S = 0.01
_PIECE_BYTES = 1 << 18
_UNREACHABLE = (errno.EHOSTDOWN, errno.EHOSTUNREACH, errno.ENETDOWN, errno.ENETUNREACH)

_ERRORS: dict[str, type[errors.Error]] = {
    "NOAUTH": errors.UnauthenticatedError,
    "WRONGPASS": errors.UnauthenticatedError,
    "NOPERM": errors.PermissionDeniedError,
    "OOM": errors.BusyError,
    "TRYAGAIN": errors.BusyError,
    "NOREPLICAS": errors.UnavailableError,
}
_LASTING = (errors.UnauthenticatedError, errors.PermissionDeniedError)


def _error_of(text: str) -> errors.Error:
    word, _, detail = text.partition(" ")
    return _ERRORS.get(word, errors.PreconditionError)(detail)


class Connection:
    """One connection. Its failures are an `OSError`, after which it must be closed."""

    def __init__(self, driver: Driver, node: str, connected: socket.socket, cuts: Cuts) -> None:
        self.node, self._driver, self._cuts = node, driver, cuts
        self._is_greeting = False
        self._socket: Any = connected
        self._blocked: tuple[type[OSError], ...] = (BlockingIOError,)
        self.reader = Reader(_error_of)
        self._is_reading = False  # stays set after Ctrl-C, which only a subscription outlasts
        self._pid = os.getpid()
        self.on_silence: Callable[[], Awaitable[bool]] | None = None
        """Tells whether it makes sense to keep waiting."""

    def close(self) -> None:
        """Closes it. In the child of a fork, the parent's connection stays."""
        self._socket.close()

    def interrupt(self) -> None:
        """Ends the wait of another thread or task, which then closes the connection."""
        if not self.is_inherited:
            self._cuts = Cuts()
            with contextlib.suppress(OSError):  # the method of a TLS socket would turn TLS off
                socket.socket.shutdown(self._socket, socket.SHUT_RDWR)

    def __del__(self) -> None:
        if hasattr(self, "_socket"):
            self.close()

    @property
    def is_inherited(self) -> bool:
        """Whether it belongs to the parent of this process."""
        return self._pid != os.getpid()

    async def _do(self, call: Callable[[], Any], writes: bool, deadline: float) -> Any:
        while True:
            if self._is_cut(writes):
                await self._await_ready(writes, deadline)
                continue
            try:
                return call()
            except self._blocked as blocked:
                if not isinstance(blocked, BlockingIOError):  # TLS may need the other direction
                    writes = isinstance(blocked, self._blocked[-1])
            await self._await_ready(writes, deadline)

    def _is_cut(self, writes: bool) -> bool:
        return self._cuts.holds(self.node, writes=writes) and (writes or not self._is_greeting)

    async def _is_ready(self, writes: bool, seconds: float) -> bool:
        end = time.monotonic() + seconds
        while self._is_cut(writes):
            if (seconds := end - time.monotonic()) <= 0:
                return False
            await self._driver.sleep(min(seconds, LOOK_S))
        return await self._driver.ready(self._socket.fileno(), writes, seconds)

    async def _await_ready(self, writes: bool, deadline: float) -> None:
        quiet_s = QUIET_S if self.on_silence else math.inf
        while (left := deadline - time.monotonic()) > 0:
            if await self._is_ready(writes, min(left, quiet_s)):
                return
            if left <= quiet_s or not self.on_silence:
                break
            if not await self.on_silence() or time.monotonic() >= deadline:
                deadline = time.monotonic() + _LAST_LOOK_S
            quiet_s = min(2 * quiet_s, 2)
        raise TimeoutError("no answer in time")

    async def encrypt(self, context: Any, name: str, deadline: float) -> None:
        """Begins TLS. The node's certificate must have this name."""
        import ssl

        self._blocked = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)
        self._socket = context.wrap_socket(
            self._socket, server_hostname=name, do_handshake_on_connect=False
        )
        with self._greeting():
            await self._do(self._socket.do_handshake, False, deadline)

    async def send(self, command: Sequence[bytes], deadline: float) -> None:
        """Sends one command."""
        await self._send(memoryview(encoded(command)), deadline)

    async def _send(self, rest: memoryview, deadline: float) -> None:
        def send_some() -> Any:
            return self._socket.send(rest)

        while rest:
            rest = rest[await self._do(send_some, True, deadline) :]

    async def _receive_more(self, deadline: float) -> None:
        await self._do(self._read, False, deadline)

    def _read(self) -> None:
        if self._is_reading:
            raise ConnectionError("an interruption may have dropped a part of its reply")
        self._is_reading = True
        try:
            more = self._socket.recv(1 << 16)
        except self._blocked:
            self._is_reading = False
            raise
        if not more:
            raise ConnectionError("it has closed the connection")
        self.reader.feed(more)
        self._is_reading = False

    async def exchange(self, data: bytes, n: int, patience_s: float) -> list[Any]:
        """Sends `n` encoded commands, and returns their answers, which may be errors.

        Times out after `patience_s` without progress.
        """
        for at in range(0, len(data), _PIECE_BYTES):
            await self._send(
                memoryview(data)[at : at + _PIECE_BYTES], time.monotonic() + patience_s
            )
        while len(self.reader.replies) < n:
            await self._receive_more(time.monotonic() + patience_s)
        return [self.reader.replies.popleft() for _ in range(n)]

    async def receive(self, deadline: float) -> Any:
        """The next answer. Raises one that is an error. After `TimeoutError` it can go on."""
        while not self.reader.replies:
            await self._receive_more(deadline)
        answer = self.reader.replies.popleft()
        if isinstance(answer, errors.Error):
            answer.nodes = (self.node,)
            raise answer
        return answer

    async def ask(self, command: Sequence[bytes], deadline: float) -> Any:
        """Sends a command, and receives its answer."""
        await self.send(command, deadline)
        return await self.receive(deadline)

    async def greet(self, command: Sequence[bytes], deadline: float) -> None:
        """Like `ask`, for a command that only prepares the connection. See rule 3 of cuts.py."""
        with self._greeting():
            await self.ask(command, deadline)

    @contextlib.contextmanager
    def _greeting(self) -> Iterator[None]:
        self._is_greeting = True
        try:
            yield
        finally:
            self._is_greeting = False

    async def is_idle(self) -> bool:
        """Whether it is open and its own, and nothing has arrived."""
        try:
            if not self.is_inherited:
                await self.receive(0)
        except (OSError, errors.Error) as error:
            return isinstance(error, TimeoutError) and self.reader.is_empty
        return False


def _is_simulated(client: Any) -> bool:
    blocking = getattr(client, "_client", client)  # an asyncio client has one
    return hasattr(type(blocking._native), "connect_port")


def members_with_port(client: Any) -> list[Any]:
    """The nodes of a simulated world have a client port, but no address."""
    is_simulated = _is_simulated(client)
    return [member for member in client.ring.members if member.plain or is_simulated]


class Ports:
    """Opens connections with the certificates, the login and the database of a blocking client."""

    def __init__(self, client: Any, driver: Driver) -> None:
        self._client, self._driver = client, driver
        self._failed: dict[str, float] = {}  # when each node last failed

    def avoid(self, connection: Connection) -> None:
        """Closes a connection that has failed. Its node comes last from now on."""
        self._failed[connection.node] = time.monotonic()
        connection.close()

    async def _finish(self, dial: Dial, deadline: float) -> socket.socket:
        with contextlib.closing(dial):
            while not (connected := dial.advance()):
                if (now := time.monotonic()) >= deadline:
                    raise TimeoutError("no answer in time")
                seconds = max(0, min(dial.due, deadline) - now)
                if dial.pending:  # an earlier one is noticed at the end of the turn
                    await self._driver.ready(dial.pending[-1].fileno(), True, seconds)
                else:
                    await self._driver.sleep(seconds)
            return connected

    async def _connect(self, node: str, plain: str, name: str, deadline: float) -> Connection:
        routes, ring = self._client._routes, self._client.ring
        routes.follow(len(ring.members), ring.replication)
        dial = Dial(routes, node, plain, is_session=True, is_redis=True)
        connected = await self._finish(dial, deadline)
        connection = Connection(self._driver, node, connected, self._client._origin.cuts)
        try:
            if self._client._files[2]:  # they may have changed since the last connection
                await connection.encrypt(
                    tls_context(self._client._files), name or dial.host, deadline
                )
        except BaseException as error:
            connection.close()
            if name and getattr(error, "verify_code", None) in OTHER_NAME:
                return await self._connect(node, plain, "", deadline)
            raise
        return connection

    async def _reach(self, member: Any, deadline: float) -> Connection:
        """The gRPC port takes these connections too, if the client port has no TLS."""
        if _is_simulated(self._client):
            connect = self._client._native.connect_port
            connection: Connection = await connect(member.id, self._driver, deadline)
            return connection
        try:
            return await self._connect(member.id, member.plain, NODE_NAME, deadline)
        except OSError as error:
            if not _has_no_tls(error):
                raise
        return await self._connect(member.id, member.address, NODE_NAME, deadline)

    async def responds(self, node: str, seconds: float) -> bool:
        """Whether a node reacts to a new connection in time, even with a refusal."""
        deadline = time.monotonic() + seconds
        try:
            for member in self._members(node):
                with contextlib.closing(await self._reach(member, deadline)) as connection:
                    await connection.ask([b"PING"], deadline)
        except (OSError, errors.Error) as error:
            is_unreachable = isinstance(error, OSError) and error.errno in _UNREACHABLE
            return not (is_unreachable or isinstance(error, TimeoutError))
        return True

    async def _greet(self, connection: Connection, deadline: float) -> None:
        user, password = self._client._login
        if user:
            await connection.greet([b"AUTH", user.encode(), password.encode()], deadline)
        database = self._client.database
        await connection.greet([b"SELECT", b"%d" % database] if database else [b"PING"], deadline)

    async def _check_map(self, connection: Connection, deadline: float) -> None:
        """Raises an error if the node has forgotten the cluster (csrc/common/ring/map_mark.h)."""
        known = self._client._map()
        if known.epoch > 2:  # otherwise no map is early enough
            mark = (b"%d" % known.epoch, b"%d" % len(known.nodes))
            with contextlib.suppress(errors.PreconditionError):  # nodes before 0.7.0 lack it
                await connection.greet([b"DKV.MAP", *mark], deadline)

    def _members(self, node: str | None) -> list[Any]:
        members = members_with_port(self._client)
        if not members:
            raise errors.PreconditionError(
                "this call needs nodes with a client port (`plain` in the configuration)"
            )
        if node:
            return [member for member in members if member.id == node]
        random.SystemRandom().shuffle(members)
        return sorted(members, key=lambda member: self._failed.get(member.id, -math.inf))

    async def open(
        self, begin: Callable[[Connection], Any], deadline: float, node: str | None = None
    ) -> Connection:
        """A connection to any node, for which the coroutine `begin` has succeeded.

        After an `OSError` or a refusal it asks the next node. A missing right, or an error
        with an unknown outcome, ends the search. With `node`, it tries only that one, and once.
        """
        if not self._client._is_connected:
            await self._driver.blocking(self._client._connect_for_call)
        reasons: dict[str, Exception] = {}  # of all rounds, because the last one is cut short
        for rounds in itertools.count():
            failures: dict[str, Exception] = {}
            members = self._members(node)
            for member in members:
                if failures and time.monotonic() >= deadline:
                    break
                is_first_of_several = len(members) > 1 and not (rounds or failures)
                left_s = (deadline - time.monotonic()) / (3 if is_first_of_several else 1)
                soon = time.monotonic() + min(left_s, GREETING_S * 2 ** min(rounds, 6))
                connection = None
                try:
                    connection = await self._reach(member, soon)
                    await self._greet(connection, soon)
                    await self._check_map(connection, soon)
                    await begin(connection)
                    return connection
                except BaseException as error:
                    self._failed[member.id] = time.monotonic()
                    if connection:
                        connection.close()
                    if not _lets_go_on(error):
                        raise
                    failures[member.id] = error  # type: ignore[assignment]
            reasons |= {
                name: error
                for name, error in failures.items()
                if name not in reasons or not isinstance(error, TimeoutError)
            }
            _end_search(failures, reasons, 0 if node else deadline)
            await self._driver.sleep(PAUSE_S)
        raise AssertionError


def _has_no_tls(error: OSError) -> bool:
    """Whether the answer to the handshake was no TLS. OpenSSL's word depends on its version."""
    return getattr(error, "reason", None) in ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE")


def _lets_go_on(error: BaseException) -> bool:
    if isinstance(error, errors.Error):
        return not isinstance(error, _LASTING) and error.outcome != "unknown"
    return isinstance(error, OSError)


def _end_search(
    failures: dict[str, Exception], reasons: dict[str, Exception], deadline: float
) -> None:
    """Raises an error, unless another round makes sense. `failures` are those of the last one."""
    if failures and all(isinstance(error, errors.PreconditionError) for error in failures.values()):
        raise next(iter(failures.values()))
    if time.monotonic() + PAUSE_S >= deadline:
        text = "; ".join(f"{node}: {error}" for node, error in reasons.items())
        raise errors.UnavailableError(f"no node can be reached: {text}", nodes=list(reasons))
