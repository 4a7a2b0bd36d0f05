"""Sends the commands of a pipeline (dkv/pipelines.py).

They usually stream through the client port, where a write without a reply has an unknown outcome.
A client with write="quorum" must survive the failure of any node. So it sends them as transactions
with an id, in which each command still fails on its own.
"""

import functools
from collections.abc import Iterator
from typing import Any

from dkv._client import large, own_ids, server
from dkv._client.calls import Level
from dkv._client.port import ALL, levels_of
from dkv._client.proposals import Proposal
from dkv._client.requests import may_write
from dkv._timeout import Seconds
from dkv.errors import Error, UnavailableError

PART_COMMANDS = 1000
PART_BYTES = 256 << 10
"""A longer transaction would wait too long for a hung node."""

_NEED_PORT = server.NAMES - {b"ECHO"}

Commands = list[list[bytes]]


def _names(commands: Commands) -> set[bytes]:
    return set(map(bytes.upper, {command[0] for command in commands}))


def _parts(commands: Commands) -> Iterator[Commands]:
    start = size = 0
    for at, command in enumerate(commands):
        length = sum(map(len, command)) + 4 * len(command)
        if at > start and (at - start == PART_COMMANDS or size + length > PART_BYTES):
            yield commands[start:at]
            start, size = at, 0
        size += length
    yield commands[start:]


def _unsent(cause: Error, n: int) -> list[Error]:
    return [UnavailableError(f"not sent: {cause.message}", outcome="not applied") for _ in range(n)]


async def _as_transactions(client: Any, commands: Commands, timeout: Seconds | None) -> list[Any]:
    """The first answers. Stops at a part that is refused whole, perhaps because of one key."""
    send = functools.partial(large.transaction, client, write=None, timeout=timeout)
    answers: list[Any] = []
    for part in _parts(commands):
        try:
            if any(map(may_write, _names(part))):
                answers += await own_ids.once(send, Proposal(part))
            else:
                answers += await client._port.read(part, client._read, timeout, is_brief=True)
        except Error as error:
            if error.outcome == "unknown":  # later writes could overtake these
                answers += (type(error)(error.message, outcome="unknown") for _ in part)
                answers += _unsent(error, len(commands) - len(answers))
            break
    return answers


async def run(
    client: Any, commands: Commands, write: Level | None, timeout: Seconds | None
) -> list[Any]:
    """An answer or an error for each command. Raises an error only if it has sent nothing."""
    names, levels = _names(commands), levels_of(client, write, client._read)
    if not any(map(may_write, names)):
        return list(await client._port.read(commands, client._read, timeout, is_brief=True))
    answers: list[Any] = []
    needs_all = ALL in (levels.read, levels.write)
    if own_ids.are_wanted(client) and not needs_all and names.isdisjoint(_NEED_PORT):
        answers = await _as_transactions(client, commands, timeout)
    if rest := commands[len(answers) :]:
        try:
            answers += await client._port.run(rest, levels, timeout, may_repeat=False)
        except Error as error:
            if not answers:
                raise
            answers += _unsent(error, len(rest))
    return answers
