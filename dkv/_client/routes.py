"""Connects to a member directly or through a gateway, by the rules of csrc/net/rpc/route.h."""

import contextlib
import math
import socket
import struct
import time
from collections.abc import Sequence
from typing import Any

from dkv._client import names
from dkv._client.names import Steps

HEAD_START_S, SHORT_HEAD_START_S = 0.15, 0.02
GATEWAY_S = 2.0
PAUSE_S = 1.0
RENEW_S = 60.0
POLL_MIN_S, POLL_MAX_S = 0.001, 0.05

_BEGIN = b"\xd4via"  # see csrc/net/rpc/gateway.h


class _NoGatewayError(ConnectionError):
    """The node is too old for that, has no room, or belongs to another cluster."""


class _NoMemberError(ConnectionError):
    """The gateway cannot reach the member either."""


def _ask(gateway: str, request: bytes) -> Steps:
    with contextlib.ExitStack() as unless_accepted:
        connected: socket.socket = yield from names.connect(gateway)
        unless_accepted.enter_context(connected)
        answer = b""
        with contextlib.suppress(ConnectionError):
            connected.send(request)
            while missing := len(_BEGIN) + 1 - len(answer):
                yield None
                with contextlib.suppress(BlockingIOError):
                    if not (more := connected.recv(missing)):
                        break
                    answer += more
        if answer == _BEGIN + b"\0":
            raise _NoMemberError("the gateway cannot reach it")
        if answer != _BEGIN + b"\1":
            raise _NoGatewayError("connection closed")
        unless_accepted.pop_all()
        return connected


def _within(seconds: float, steps: Steps) -> Steps:
    deadline = time.monotonic() + seconds
    with contextlib.closing(steps):
        try:
            while True:
                waits_for = next(steps)
                if time.monotonic() >= deadline:
                    raise TimeoutError("no answer in time")
                yield waits_for
        except StopIteration as end:
            connected: socket.socket = end.value
            return connected


class Routes:
    """What a client knows of the ways to its members.

    `members` are those of its first map, as the tuples of the extension module.
    """

    def __init__(self, seeds: Sequence[str], cluster_id: int, members: Sequence[Any]) -> None:
        self.seeds, self.cluster_id = list(seeds), cluster_id
        self._first = 0
        listed = [address for _, grpc, *_, plain in members for address in (grpc, plain) if address]
        ports = {names.split(address)[1] for address in listed}
        given = {names.split(seed)[1] for seed in seeds}
        self.have_other_ports = bool(given) and ports.isdisjoint(given)
        self.have_worked = self.has_one_copy = False
        self._only = listed if seeds and len(members) == 1 else []
        self._has_one_member = True
        self.direct: set[str] = set()
        """The addresses of members that it has reached without a gateway."""
        self._pauses: dict[str, float] = {}

    def follow(self, n_members: int, replication: int) -> None:
        """Call it with each later map."""
        self._has_one_member, self.has_one_copy = n_members == 1, replication == 1

    def keeps_given(self, address: str) -> bool:
        """Whether that is the only node, which is reached at a seed (client/transport.h)."""
        return self._has_one_member and address in self._only

    def for_another_client(self, advertised: list[str]) -> list[str]:
        """The seeds for a further client of this cluster. Some of the given ones may have left."""
        is_still_alone = set(advertised).issubset(self._only)
        return self.seeds if is_still_alone or self.have_other_ports else self.seeds + advertised

    def head_start_s(self, node: str, address: str, is_session: bool) -> float:
        """How long the direct attempt runs alone. 0: it waits until the detour has failed."""
        host = names.split(address)[0]
        if not self.seeds:
            return math.inf
        if self.have_other_ports and (host.startswith("127.") or host in ("::1", "localhost")):
            return 0
        if not self.have_worked and time.monotonic() < self._pauses.get(node, 0):
            return math.inf
        if address not in self.direct:
            return SHORT_HEAD_START_S if self.have_worked else HEAD_START_S
        is_needed = not is_session or self.has_one_copy
        return HEAD_START_S if is_needed and not names.as_ip(address) else math.inf

    def detour(self, node: str, seconds: float = GATEWAY_S) -> Steps:
        """Asks one gateway after the other, and gives each so much time."""
        id, first = node.encode(), self._first
        request = _BEGIN + struct.pack("<BBQ", 0, len(id), self.cluster_id) + id
        for turn in range(len(self.seeds)):
            at = self._first = (first + turn) % len(self.seeds)
            try:
                connected = yield from _within(seconds, _ask(self.seeds[at], request))
            except OSError as error:
                if isinstance(error, _NoMemberError) or turn == len(self.seeds) - 1:
                    self._pauses[node] = time.monotonic() + PAUSE_S
                    raise
            else:
                break
        self.have_worked = True
        return connected

    def to_client_port(self, node: str, address: str) -> Steps:
        """For the only node. Its seed may be the gRPC port, where Redis's protocol needs a detour.

        A node that is no gateway probably has its client port on the host of the seed.
        """
        with contextlib.suppress(_NoGatewayError):
            return (yield from self.detour(node, GATEWAY_S if self.seeds[1:] else math.inf))
        seed = self.seeds[self._first]
        if not self.have_other_ports:
            seed = f"{seed.rpartition(':')[0]}:{names.split(address)[1]}"
        return (yield from names.connect(seed))


class Dial:
    """One connection in the making. It is used like a `Race`, but `pending` may be empty.

    Without a `node`, it connects to the address itself.
    """

    def __init__(
        self, routes: Routes, node: str, address: str, *, is_session: bool, is_redis: bool = False
    ) -> None:
        self._routes, self._address, self._began = routes, address, time.monotonic()
        self.host = names.split(address)[0]
        """The one that the certificate must name."""
        self._direct, head_start_s = names.connect(address), math.inf
        if node and routes.keeps_given(address):
            seed = routes.seeds[0]
            self._direct = routes.to_client_port(node, address) if is_redis else names.connect(seed)
            self._address, self.host = seed, names.split(seed)[0]
        elif node:
            head_start_s = routes.head_start_s(node, address, is_session)
        self._begins = {self._direct: 0 if head_start_s else math.inf}
        """The attempts that have not failed, and when each begins at the latest."""
        if head_start_s < math.inf:
            self._begins[routes.detour(node)] = self._began + head_start_s
        self._error: tuple[type[OSError], tuple[Any, ...]] = OSError, ()
        self.pending: list[socket.socket] = []
        self.due = 0.0
        self.renews = math.inf
        """When to replace the connection, because it has taken a detour."""

    def close(self) -> None:
        """Ends the attempts."""
        while self._begins:
            self._begins.popitem()[0].close()

    def advance(self) -> socket.socket | None:
        """Returns the socket if there is one. Raises the error of the direct attempt."""
        now, self.pending, self.due = time.monotonic(), [], math.inf
        for attempt, begins in tuple(self._begins.items()):
            if now < begins and len(self._begins) > 1:
                self.due = min(self.due, begins)
                continue
            try:
                race = next(attempt)
            except StopIteration as end:
                return self._finish(attempt, end.value)
            except OSError as error:
                if isinstance(error, _NoMemberError) and self._needs_gateway():
                    raise
                del self._begins[attempt]
                self.due = now
                if attempt is self._direct:
                    self._error = type(error), error.args
            else:
                poll_s = min(POLL_MIN_S + (now - self._began) / 8, POLL_MAX_S)
                self.due = min(self.due, race.due if race else now + poll_s)
                self.pending += race.pending if race else ()
        if not self._begins:
            raise self._error[0](*self._error[1])
        return None

    def _needs_gateway(self) -> bool:
        is_likely = self._routes.have_worked or self._begins.get(self._direct) == math.inf
        return is_likely and self._address not in self._routes.direct

    def _finish(self, winner: Steps, connected: socket.socket) -> socket.socket:
        if winner is self._direct:
            self._routes.direct.add(self._address)
        else:
            self.renews = time.monotonic() + RENEW_S
        self.close()
        return connected
