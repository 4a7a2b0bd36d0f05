"""Commands as Redis takes them: their arguments, their key, and the errors among their answers."""

import contextlib
import functools
import math
from collections.abc import Sequence
from typing import Any, NamedTuple, TypeAlias

from dkv import _net
from dkv._client import blocking, large, own_ids, server
from dkv._client.calls import Level, key_text
from dkv._client.drivers import Driver
from dkv._client.proposals import NO_WATCH as NO_WATCH
from dkv._client.proposals import Proposal as Proposal
from dkv._client.proposals import Watch as Watch
from dkv._client.values import Value, storable
from dkv._timeout import Seconds
from dkv.errors import Error, InvalidArgumentError, WrongTypeError

Command: TypeAlias = Sequence[Any]

_REPLACEMENTS = {
    b"SELECT": "connect(database=...)",
    **dict.fromkeys((b"MULTI", b"EXEC", b"WATCH"), "client.transaction"),
    **dict.fromkeys((b"SUBSCRIBE", b"PSUBSCRIBE"), "client.subscribe"),
}


class Row(NamedTuple):
    """What the table says about a command; see dkv_command in csrc/commands/value/value.h."""

    key_at: int = 0
    is_script: bool = False
    writes: bool = False
    timeout_at: int = 0
    """The place of the timeout of a blocking pop; 0: it is none."""

    has_target: bool = False
    """Whether only the first of its two keys is a source."""

    adds: bool = False
    """Whether it adds to a list, set, sorted set or stream, and so waits for earlier writes."""

    fills: bool = False
    """Whether it is such an earlier write: one of a string or hash."""

    has_one_key: bool = False
    """Whatever its arguments are."""


def row_of(command: list[bytes]) -> Row:
    """An unknown command has no key."""
    return Row(*_net.command_row(command[0]) or ())


def argument(value: Value) -> bytes:
    """The bytes of an argument, which may be anything that `put` takes."""
    if type(value) is bytes:
        return value
    if type(value) is str:
        return value.encode()
    stored = storable(value)
    return stored.encode() if isinstance(stored, str) else bytes(stored)


def checked(key: bytes, answer: Any) -> Any:
    """Returns the answer to a command, or raises it if it is an error."""
    if not isinstance(answer, Error):
        return answer
    raise failure(b"", key, answer)


def may_write(name: bytes) -> bool:
    """Whether the command with this name can change something."""
    if name.upper() in server.NAMES:
        return name.upper() not in server.READS
    return row_of([name]).writes


def failure(name: bytes, key: bytes, answer: Error) -> Error:
    """Adds the key and the outcome to the error of a command."""
    if not may_write(name) or server.lacks_script(answer):
        answer.outcome = "not applied"
    elif not answer.outcome:  # the writes of a script before its error stay
        is_partial = name.upper() in server.WRITING_SCRIPTS
        answer.outcome = "unknown" if is_partial else "not applied"
    reason = answer.message.removeprefix("ERR ")
    if isinstance(answer, WrongTypeError):
        reason = "its value has another type than the command needs (WRONGTYPE)"
    answer.message = f"key {key_text(key)}: {reason}" if key else reason
    return answer


def no_such_command(name: bytes) -> Error:
    """The error for a command that is unknown, or that would change the state of a connection."""
    hint = ": pass each word as its own argument" if b" " in name else ""
    if instead := _REPLACEMENTS.get(name.upper()):
        hint = f": use {instead}"
    return InvalidArgumentError(
        f"there is no command {key_text(name)} that this call can run{hint}"
    )


def key_of(command: list[bytes]) -> bytes:
    """The first key of a command."""
    name = key_text(command[0])
    row = row_of(command)
    if not (place := row.key_at):
        raise no_such_command(command[0])
    if place >= len(command) or (row.is_script and command[2] == b"0"):
        raise InvalidArgumentError(f"the command {name} needs a key as its argument {place}")
    return command[place]


async def run(
    client: Any, driver: Driver, words: Command, write: Level | None, timeout: Seconds | None
) -> Any:
    """The work of `Client.command`."""
    command = [argument(word) for word in words]
    if client._scripts.resolve(command) in server.NAMES:
        if isinstance(answer := await server.run(client, command, write, timeout), Error):
            raise failure(command[0], b"", answer)
        return answer
    places, _ = _net.command_keys([command], client.database)
    row = row_of(command)
    if wanted := _net.command_wanted([command]):
        key_at, n_keys, timeout_ms = wanted
        seconds = timeout_ms / 1000 or math.inf
        streams = range(key_at, key_at + n_keys)
    elif row.timeout_at and len(command) > 1:
        seconds, streams = _pop_seconds(command[row.timeout_at]), range(0)
    else:
        return await _run_once(client, command, places, row, write, timeout)

    async def attempt() -> Any:
        for at in streams:
            if command[at + len(streams)] == b"$":
                unread = ("XINFO", "UNREAD", command[at], "$")
                command[at + len(streams)], _ = await run(client, driver, unread, None, timeout)
        return await _run_once(client, command, places, row, write, timeout)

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
    command: list[bytes],
    places: list[tuple[int, bytes]],
    row: Row,
    write: Level | None,
    timeout: Seconds | None,
) -> Any:
    is_help = row.key_at == 2 and len(command) == 2 and command[1].lower() == b"help"
    declares_none = not places and (row.is_script or is_help)
    key = places[0][1] if places else b"" if declares_none else key_of(command)
    answers = None
    if len(set(places)) <= 1 and key:  # the empty key has no replicas
        try:
            answers, _ = await large.commands(client, key, [command], NO_WATCH, write, timeout)
        except InvalidArgumentError as error:
            if error.outcome == "unknown" or error.reason != "NEEDS_TRANSACTION":
                raise
    if answers is None:
        send = functools.partial(large.transaction, client, write=write, timeout=timeout)
        if row.writes and own_ids.are_wanted(client):
            answers = await own_ids.once(send, Proposal([command]))
        else:
            answers, _ = await send(Proposal([command]))
    if isinstance(answers[0], Error):
        raise failure(command[0], key, answers[0])
    return answers[0]
