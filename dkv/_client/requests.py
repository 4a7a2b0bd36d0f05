"""Commands as Redis takes them: their arguments, their key, and the errors among their answers."""

import contextlib
import math
from collections.abc import Sequence
from typing import Any, NamedTuple, TypeAlias

from dkv import _net
from dkv._client import blocking
from dkv._client.calls import key_text
from dkv._client.drivers import Driver
from dkv._client.values import Value, storable
from dkv._timeout import Seconds
from dkv.errors import Error, InvalidArgumentError, WrongTypeError

Command: TypeAlias = Sequence[Any]

Watch: TypeAlias = tuple[int, int, int, bool]
"""The state in which a read has found a key; see dkv_watch in csrc/model/request.h."""

NO_WATCH: Watch = (0, 0, 0, False)

Conditions: TypeAlias = tuple[tuple[int, bytes, bytes, Watch], ...]
"""Each has a kind, a key, and its operands; see dkv_expectation in csrc/model/transaction.h."""


class Row(NamedTuple):
    """What the table says about a command; see dkv_command in csrc/value/value.h."""

    key_at: int = 0
    is_script: bool = False
    writes: bool = False
    timeout_at: int = 0
    """The place of the timeout of a blocking pop; 0: it is none."""

    has_target: bool = False
    """Whether only the first of its two keys is a source."""


def row_of(command: list[bytes]) -> Row:
    """An unknown command has no key."""
    return Row(*_net.command_row(command[0]) or ())


class Proposal(NamedTuple):
    """The request for a transaction; see csrc/model/transaction.h."""

    commands: list[list[bytes]]
    conditions: Conditions = ()
    id: bytes = b""
    ttl_ms: int = 0
    conflicts: int = 0
    is_strict: bool = False


def argument(value: Value) -> bytes:
    """The bytes of an argument, which may be anything that `put` takes."""
    if type(value) is bytes:
        return value
    stored = storable(value)
    return stored.encode() if isinstance(stored, str) else bytes(stored)


def checked(key: bytes, answer: Any) -> Any:
    """Returns the answer to a command, or raises it if it is an error."""
    if not isinstance(answer, Error):
        return answer
    reason = answer.message.removeprefix("ERR ")
    if isinstance(answer, WrongTypeError):
        reason = "its value has another type than the command needs (WRONGTYPE)"
    answer.message = f"key {key_text(key)}: {reason}" if key else reason
    answer.outcome = "not applied"
    raise answer


def key_of(command: list[bytes]) -> bytes:
    """The first key of a command."""
    name = key_text(command[0])
    row = row_of(command)
    if not (place := row.key_at):
        raise InvalidArgumentError(
            f"there is no command {name} for keys; others need a client of Redis"
        )
    if place >= len(command) or (row.is_script and command[2] == b"0"):
        raise InvalidArgumentError(f"the command {name} needs a key as its argument {place}")
    return command[place]


async def run(
    client: Any, driver: Driver, words: Command, write: str | None, timeout: Seconds | None
) -> Any:
    """The work of `Client.command`."""
    command = [argument(word) for word in words]
    places, _ = _net.command_keys([command], client.database)
    row = row_of(command)
    if wanted := _net.command_wanted([command]):
        key_at, n_keys, timeout_ms = wanted
        seconds = timeout_ms / 1000 or math.inf
        streams = range(key_at, key_at + n_keys)
    elif row.timeout_at and len(command) > 1:
        seconds, streams = _pop_seconds(command[row.timeout_at]), range(0)
    else:
        return await _run_once(client, driver, command, places, row, write, timeout)

    async def attempt() -> Any:
        for at in streams:
            if command[at + len(streams)] == b"$":
                unread = ("XINFO", "UNREAD", command[at], "$")
                command[at + len(streams)], _ = await run(client, driver, unread, None, timeout)
        return await _run_once(client, driver, command, places, row, write, timeout)

    return await blocking.until(
        client,
        driver,
        [key for _, key in places[: 1 if row.has_target else None]],
        attempt,
        seconds,
        on_change=bool(wanted),
    )


def _pop_seconds(timeout: bytes) -> float:
    """The node refuses a timeout that is not valid."""
    for parse in (float, float.fromhex):
        with contextlib.suppress(ValueError, OverflowError):
            return parse(timeout.decode()) or math.inf
    return 0


async def _run_once(
    client: Any,
    driver: Driver,
    command: list[bytes],
    places: list[tuple[int, bytes]],
    row: Row,
    write: str | None,
    timeout: Seconds | None,
) -> Any:
    is_help = row.key_at == 2 and len(command) == 2 and command[1].lower() == b"help"
    declares_none = not places and (row.is_script or is_help)
    key = places[0][1] if places else b"" if declares_none else key_of(command)
    answers = None
    if len(set(places)) <= 1 and not declares_none:
        try:
            call = client._commands(key, [command], NO_WATCH, write, timeout)
            answers, _ = await driver.result(call)
        except InvalidArgumentError as error:
            if error.outcome == "unknown" or error.reason != "NEEDS_TRANSACTION":
                raise
    if answers is None:
        answers, _ = await driver.result(client._transaction(Proposal([command]), write, timeout))
    try:
        return checked(key, answers[0])
    except Error as error:
        if row.is_script and row.writes:
            error.outcome = "unknown"  # the writes of a script before its error stay
        raise
