"""Runs commands at the client port: pipelines, large requests, and commands without keys.

Each call has a connection to itself, and leaves it open for the next one. DKV.LEVELS gives that
connection the call's levels, and exact errors (redis/commands/own_client.c). It also shows
that the node responds, so a call moves past a dead or hung node before it has sent a write.

A node that hangs during a call is as silent as one that works on a large request. So a call that is
safe to retry sends a PING over a second connection, and leaves if that gets no reply either.
A node that is cut off from its peers does reply to PING. So a client at quorum gives a *brief* read
to another node after the same silence, without asking.
"""

import contextlib
import functools
import re
import time
import weakref
from collections.abc import Sequence
from typing import Any, NamedTuple

from dkv import errors
from dkv._client import own_ids
from dkv._client.calls import Level, awaits_all, level_number, level_or
from dkv._client.client_port import Connection, Ports
from dkv._client.drivers import Driver
from dkv._client.gate import Gate
from dkv._client.pace import Pace
from dkv._client.resp import encoded
from dkv._timeout import Seconds

CONNECTIONS_MAX = 32
"""Further calls wait for their turn, as long as earlier ones get replies."""

TRUSTED_S = 1.0
"""A connection that has been idle for longer is checked before its next call. A client at
quorum always checks it before a write that it could not retry."""

ATTEMPTS = 3
"""For a call that is safe to retry."""

RETRY_S = 50
"""No attempt begins later, because the receipt of the first one might expire (own_ids.py)."""

ALIVE_S = 0.4
"""A node that does not reply to a trivial command within this time counts as hung."""

SWEEP_S = 3600
"""The wait for a command that visits every key, while its node responds and no timeout is given."""

BUSY_BYTES_PER_S = 16 << 20
"""A long request may stall its node, which adds to `ALIVE_S`."""

BYTES_PER_S = 1 << 20
"""A node may stay silent for the timeout, plus the time to store the request at this speed."""

ONE, QUORUM, ALL = level_number("one"), level_number("quorum"), level_number("all")

_FAILURE = re.compile(r"DKV ([A-Z_]+) ([0-3]) (\S+) (.*)")
_OUTCOMES: tuple[errors.Outcome | None, ...] = (None, "applied", "not applied", "unknown")
_OUTAGES = frozenset((errors.UnavailableError, errors.TimeoutError))
_REFUSALS: dict[str, type[errors.Error]] = {
    "WRONGTYPE": errors.WrongTypeError,
    "NOPERM": errors.PermissionDeniedError,
    "NOAUTH": errors.UnauthenticatedError,
    "TRYAGAIN": errors.BusyError,
    "OOM": errors.OutOfMemoryError,
}


class Levels(NamedTuple):
    """The arguments of DKV.LEVELS."""

    read: int
    write: int
    awaits_all: bool
    halts: bool = False
    """After a refusal, the node refuses all commands that have not begun."""


class _Patience(NamedTuple):
    """The time limits of an attempt."""

    connect_s: float
    silence_s: float
    probe_s: float
    """0: it sends no probes."""
    trusted_s: float
    is_brief: bool = False
    """It leaves after a silence of `probe_s`."""


def levels_of(client: Any, write: Level | None, read: int = QUORUM) -> Levels:
    """Those of a command. A read at "one" is always fresh, and a write needs a majority."""
    return Levels(
        read if read in (QUORUM, ALL) else ONE,
        max(level_or(write, 0), QUORUM),
        awaits_all(write, client._write),
    )


def _error_of(text: str) -> errors.Error:
    if (found := _FAILURE.fullmatch(text)) and found[1] in errors.TABLE:
        error = errors.TABLE[found[1]](found[4], outcome=_OUTCOMES[int(found[2])])
        if found[3] == "RESTARTING":
            vars(error)["_is_restarting"] = True
        elif found[3] == "HALTED":
            vars(error)["_has_halted"] = True
        elif found[3] == "FEATURE_LEVEL":
            error.reason = "FEATURE_LEVEL"
        return error
    return _REFUSALS.get(text.partition(" ")[0], errors.InvalidArgumentError)(text)


async def _set_levels(connection: Connection, levels: Levels, deadline: float) -> None:
    command = [b"DKV.LEVELS", *(b"%d" % one for one in levels)]
    if levels.halts:
        with contextlib.suppress(errors.PreconditionError):  # nodes before 0.7.0 cannot halt
            return await connection.greet(command, deadline)
    try:
        await connection.greet(command[:-1], deadline)
    except errors.PreconditionError as error:
        error.message = f"{connection.node} is too old for this call: upgrade it to 0.5.0 or later"
        raise


class Port:
    """A client's pool of connections to the client ports."""

    def __init__(self, client: Any, driver: Driver) -> None:
        """`client` is a blocking one. A circle of references would delay its end."""
        self.driver, self._client = driver, weakref.proxy(client)
        self._ports = Ports(self._client, driver)
        self._idle: list[tuple[Connection, Levels, float]] = []
        self._busy: dict[Connection, None] = {}
        self._gate = Gate(driver, CONNECTIONS_MAX)
        self._answered = 0.0  # when a call last got its replies
        self._is_closed = False
        self.pace = Pace()
        """For the pipelines and bulk calls of all threads or tasks."""

    def close(self) -> None:
        """Calls in progress end with an error."""
        self._is_closed = True
        idle, self._idle = self._idle, []
        for connection, _, _ in idle:
            connection.close()
        for connection in list(self._busy):
            connection.interrupt()

    async def read(
        self,
        commands: Sequence[Sequence[bytes]],
        level: int,
        timeout: Seconds | None,
        *,
        is_brief: bool = False,
    ) -> list[Any]:
        """Like `run`, for reads at the level of a get.

        A node that is cut off would answer a fresh read alone. So such reads try a majority first.
        """
        if level not in (ONE, QUORUM, ALL):
            replies = await self.read(commands, QUORUM, timeout, is_brief=is_brief)
            if _OUTAGES.isdisjoint(map(type, replies)):
                return replies
        levels = levels_of(self._client, None, level)
        return await self.run(commands, levels, timeout, may_repeat=True, is_brief=is_brief)

    async def run(
        self,
        commands: Sequence[Sequence[bytes]],
        levels: Levels,
        timeout: Seconds | None,
        *,
        may_repeat: bool,
        is_atomic: bool = False,
        sweeps: bool = False,
        is_brief: bool = False,
        node: str | None = None,
    ) -> list[Any]:
        """A reply or an error for each command. Raises an error only if it has sent nothing.

        After a lost reply, the outcome is unknown, unless a retry succeeds. With `is_atomic`, the
        last reply stands for all commands. For `sweeps`, see `SWEEP_S`.
        """
        seconds = self._client._ms(timeout) / 1000
        data, n = b"".join(map(encoded, commands)), len(commands)
        replies: list[Any] = []
        is_in_doubt, until = False, time.monotonic() + RETRY_S
        is_careful = not may_repeat and own_ids.are_wanted(self._client)
        usual = _Patience(
            seconds, seconds + len(data) / BYTES_PER_S, 0, 0 if is_careful else TRUSTED_S
        )
        if sweeps and timeout is None:
            usual = usual._replace(silence_s=SWEEP_S, probe_s=seconds)
        hasty = usual._replace(probe_s=min(seconds, ALIVE_S + len(data) / BUSY_BYTES_PER_S))
        hasty = hasty._replace(is_brief=is_brief and own_ids.are_wanted(self._client))
        for attempt in range(1 if node else ATTEMPTS):
            patience = hasty if may_repeat and not (attempt or node) else usual
            try:
                replies = await self._attempt(data, n, levels, patience, node)
            except errors.Error as error:
                if replies:
                    break
                error.outcome = "not applied"
                raise
            last = replies[-1]
            if is_atomic and isinstance(last, errors.Error):
                is_in_doubt |= last.outcome == "unknown"
                last.outcome = "unknown" if is_in_doubt else last.outcome
            goes_on = _invite_retry([last] if is_atomic else replies, levels, may_repeat)
            if not goes_on or time.monotonic() > until:
                break
        return replies

    async def _attempt(
        self, data: bytes, n: int, levels: Levels, patience: _Patience, node: str | None
    ) -> list[Any]:
        def check_progress() -> None:
            if time.monotonic() > self._answered + patience.silence_s:
                raise errors.TimeoutError(
                    f"all {CONNECTIONS_MAX} connections of this client are waiting for replies; "
                    "if their requests are large, raise `timeout`"
                )

        async def ask() -> list[Any]:
            if self._is_closed:
                raise errors.PreconditionError("this client is closed")
            connection = None if node else await self._reuse(levels, patience)
            connection = connection or await self._open(levels, patience.connect_s, node)
            if patience.probe_s and not patience.is_brief:
                connection.on_silence = functools.partial(
                    self._ports.responds, connection.node, patience.probe_s
                )
            patience_s = patience.probe_s if patience.is_brief else patience.silence_s
            return await self._use(connection, data, n, None if node else levels, patience_s)

        return await self._gate.run(ask, patience.silence_s, check_progress)

    async def _use(
        self, connection: Connection, data: bytes, n: int, levels: Levels | None, patience_s: float
    ) -> list[Any]:
        """Keeps a healthy connection afterwards, unless `levels` is None."""
        try:
            self._busy[connection] = None
            replies = await connection.exchange(data, n, patience_s)
        except OSError as cause:
            self._avoid(connection)
            replies = list(connection.reader.replies)
            return replies + [_lost(connection.node, cause) for _ in range(n - len(replies))]
        except BaseException:
            connection.close()
            raise
        finally:
            connection.on_silence = None
            self._busy.pop(connection, None)
        kinds = set(map(type, replies))
        is_spent = levels and levels.halts and errors.BusyError in kinds
        if not _OUTAGES.isdisjoint(kinds):  # it may be stopping, or cut off
            self._avoid(connection)
        elif levels and not self._is_closed and not is_spent:
            self._answered = time.monotonic()
            self._idle.append((connection, levels, time.monotonic()))
        else:
            connection.close()
        return replies

    def _avoid(self, connection: Connection) -> None:
        """The idle connections to the same node would fail too."""
        self._ports.avoid(connection)
        for entry in [entry for entry in self._idle if entry[0].node == connection.node]:
            with contextlib.suppress(ValueError):  # another thread has taken it
                self._idle.remove(entry)
                entry[0].close()

    async def _reuse(self, levels: Levels, patience: _Patience) -> Connection | None:
        try:
            connection, former, since = self._idle.pop()
        except IndexError:
            return None
        with contextlib.suppress(OSError, errors.Error):
            if await connection.is_idle():
                if (now := time.monotonic()) >= since + patience.trusted_s or former != levels:
                    await _set_levels(connection, levels, now + min(patience.connect_s, ALIVE_S))
                return connection
        self._avoid(connection)
        return None

    async def _open(self, levels: Levels, seconds: float, node: str | None) -> Connection:
        deadline = time.monotonic() + seconds

        async def begin(connection: Connection) -> None:
            await connection.greet([b"HELLO", b"3"], deadline)
            await _set_levels(connection, levels, deadline)
            connection.reader.error_of = _error_of

        return await self._ports.open(begin, deadline, node)


def _invite_retry(replies: list[Any], levels: Levels, may_repeat: bool) -> bool:
    """Whether another node may do better, and no write could count twice."""
    if may_repeat:
        return not _OUTAGES.isdisjoint(map(type, replies))
    return all(
        type(reply) in _OUTAGES
        and reply.outcome == "not applied"
        and (levels.write != ALL or hasattr(reply, "_is_restarting"))
        for reply in replies
    )


def _lost(node: str, cause: OSError) -> errors.Error:
    kind = errors.TimeoutError if isinstance(cause, TimeoutError) else errors.UnavailableError
    hint = "; if the request is large, raise `timeout`" if kind is errors.TimeoutError else ""
    error = kind(f"no reply from {node}: {cause}{hint}", outcome="unknown", nodes=[node])
    vars(error)["_is_lost"] = True
    return error


def is_lost(reply: object) -> bool:
    """Whether it stands for a reply that has not come. The node may still run that command."""
    return hasattr(reply, "_is_lost")


def has_halted(reply: object) -> bool:
    """Whether it is a refusal after which the node has begun no further command."""
    return hasattr(reply, "_has_halted")
