"""Sends the commands of a pipeline (dkv/pipelines.py).

They usually stream through the client port (streaming.py), where a write without a reply has an
unknown outcome. A client with write="quorum" must survive the failure of any node. So it sends them
as transactions with an id, in which each command still fails on its own.

The receipt of such a transaction stores all its answers. So reads run before or after it, unless
the order of the pipeline keeps them between two writes.
"""

import functools
from collections.abc import Iterable, Iterator
from typing import Any

from dkv import _net
from dkv._client import large, own_ids, server
from dkv._client.calls import Level
from dkv._client.port import ALL, QUORUM, levels_of
from dkv._client.proposals import Proposal
from dkv._client.requests import may_write, row_of
from dkv._client.streaming import Commands, Stream, unsent
from dkv._timeout import Seconds
from dkv.errors import Error

PART_COMMANDS = 1000
PART_BYTES = 256 << 10
"""A longer transaction would wait too long for a hung node."""

_NEED_PORT = server.NAMES - {b"ECHO"}

Answers = dict[int, Any]
"""By the place of their command."""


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


def _free_reads(part: Commands, places: Iterable[int], database: int) -> list[int]:
    """The reads that can pass everything else that precedes them in `places`.

    Commands keep their order if they share a key, or if one is a script or has several keys.
    """
    free = []
    held: set[tuple[int, bytes]] = set()
    for at in places:
        command = part[at]
        keys, _ = _net.command_keys([command], database)
        is_barrier = len(keys) > 1 or row_of(command).is_script
        if not may_write(command[0]) and (not held if is_barrier else held.isdisjoint(keys)):
            free.append(at)
        elif is_barrier:
            break
        else:
            held.update(keys)
    return sorted(free)


async def _only_read(
    client: Any, commands: Commands, level: int, timeout: Seconds | None
) -> list[Any]:
    send = functools.partial(client._port.read, level=level, timeout=timeout, is_brief=True)
    return await Stream(client, commands, timeout, writes=False).run(send)


async def _read(client: Any, part: Commands, places: list[int], timeout: Seconds | None) -> Answers:
    """Reads from a majority, as the transaction would, and so sees its writes."""
    if not places:
        return {}
    try:
        found = await _only_read(client, [part[at] for at in places], QUORUM, timeout)
    except Error as error:
        found = unsent(error, len(places))
    return dict(zip(places, found, strict=True))


async def _write(client: Any, part: Commands, timeout: Seconds | None) -> list[Any]:
    """Runs a part that has writes. Raises only the error of their transaction."""
    send = functools.partial(large.transaction, client, write=None, timeout=timeout)
    if all(map(may_write, _names(part))):
        return await own_ids.once(send, Proposal(part))
    places = range(len(part))
    first_write = next(at for at in places if may_write(part[at][0]))
    after = _free_reads(part, reversed(places[first_write:]), client.database)
    before = _free_reads(part, sorted(set(places).difference(after)), client.database)
    inside = sorted(set(places).difference(before, after))
    answers = await _read(client, part, before, timeout)
    written = await own_ids.once(send, Proposal([part[at] for at in inside]))
    answers.update(zip(inside, written, strict=True))
    answers.update(await _read(client, part, after, timeout))
    return [answers[at] for at in places]


async def _as_transactions(client: Any, commands: Commands, timeout: Seconds | None) -> list[Any]:
    """The first answers. Stops at a part that is refused whole, perhaps because of one key."""
    answers: list[Any] = []
    for part in _parts(commands):
        try:
            if any(map(may_write, _names(part))):
                answers += await _write(client, part, timeout)
            else:
                answers += await _only_read(client, part, client._read, timeout)
        except Error as error:
            if error.outcome == "unknown":  # later writes could overtake these
                answers += (type(error)(error.message, outcome="unknown") for _ in part)
                answers += unsent(error, len(commands) - len(answers))
            break
    return answers


async def run(
    client: Any, commands: Commands, write: Level | None, timeout: Seconds | None
) -> list[Any]:
    """An answer or an error for each command. Raises an error only if it has sent nothing."""
    names, levels = _names(commands), levels_of(client, write, client._read)
    if not any(map(may_write, names)):
        return await _only_read(client, commands, client._read, timeout)
    answers: list[Any] = []
    needs_all = ALL in (levels.read, levels.write)
    if own_ids.are_wanted(client) and not needs_all and names.isdisjoint(_NEED_PORT):
        answers = await _as_transactions(client, commands, timeout)
    if rest := commands[len(answers) :]:
        levels = levels._replace(halts=len(rest) > 1)
        try:
            send = functools.partial(
                client._port.run, levels=levels, timeout=timeout, may_repeat=False
            )
            answers += await Stream(client, rest, timeout, writes=True).run(send)
        except Error as error:
            if not answers:
                raise
            answers += unsent(error, len(rest))
    return answers
