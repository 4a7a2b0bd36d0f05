"""The fallback for requests that are too large for dkv's own protocol.

A request that was refused as too large has changed nothing. So it is sent again through the client
port (port.py), with the same level, conditions and id, and runs there as a large request.
long_strings.py builds gets and puts on this. A script that calls KEYS or SCAN takes the same way,
because only the client port can list keys for it.
"""

import functools
import re
from typing import Any

from dkv import _net
from dkv._client import own_ids
from dkv._client.calls import Level
from dkv._client.encoding import LONG_MAX, VALUE_MAX
from dkv._client.port import levels_of
from dkv._client.proposals import (
    NO_WATCH,
    Proposal,
    Watch,
    packed_conditions,
    unchanged,
)
from dkv._timeout import Seconds
from dkv.errors import Error, InvalidArgumentError, PreconditionError

BYTES_MAX = 2 * LONG_MAX
"""Of the commands of a large request."""

_AT_LIMIT = " (a limit of dkv)"  # DKV_AT_LIMIT
_NEEDS_LISTING = "and not in a MULTI; the pattern is"  # the end of DKV_NEEDS_LISTING

# The limits that a large request lacks. An error among the answers has nothing but its text.
_TOO_LARGE = re.compile(
    "a string or item has more than 1,048,576 bytes"
    "|^the (value has|commands have|request has) [0-9,]+ (bytes|commands); at most"
    "|the answers? would (exceed|have more)"
    "|would handle too much"
    "|would keep the node busy"
    "|the script exceeds the limit"
    "|a transaction('s keys)? can have at most"
    "|^(ERR )?a script can call KEYS (or SCAN )?only through the Redis port"
)


def is_too_large(error: object) -> bool:
    """Whether a request has failed without effect, and may succeed as a large one."""
    if not isinstance(error, InvalidArgumentError) or error.outcome == "unknown":
        return False
    return _TOO_LARGE.search(error.message) is not None


def _refusal_among(answers: list[Any]) -> Error | None:
    """A limit is an answer only if its request has written nothing; see value/request.h."""
    for answer in answers:
        if isinstance(answer, Error) and answer.message.endswith((_AT_LIMIT, _NEEDS_LISTING)):
            return answer if is_too_large(answer) else None
    return None


def _writes(commands: list[list[bytes]]) -> bool:
    rows = map(_net.command_row, {command[0] for command in commands})
    return any(row and row[2] for row in rows)


async def _send(
    client: Any, proposal: Proposal, write: Level | None, timeout: Seconds | None
) -> tuple[list[Any], bool]:
    """Runs a large request. Returns the answers, and whether they come from a receipt."""
    if (size := sum(sum(map(len, command)) for command in proposal.commands)) > BYTES_MAX:
        raise InvalidArgumentError(
            f"a request can have {BYTES_MAX:,} bytes, not {size:,}: send fewer items at once",
            outcome="not applied",
        )
    packed = packed_conditions(proposal.conditions, client.database)
    end = [b"DKV.EXEC", b"%d" % proposal.is_strict, proposal.id, b"%d" % proposal.ttl_ms]
    end += (packed[at : at + VALUE_MAX] for at in range(0, len(packed), VALUE_MAX))
    changes = _writes(proposal.commands) or bool(proposal.id)
    *queued, last = await client._port.run(
        [[b"MULTI"], *proposal.commands, end],
        levels_of(client, write),
        timeout,
        may_repeat=bool(proposal.id) or not changes,
        is_atomic=True,
    )
    if not isinstance(last, Error):
        return (last["repeated"], True) if isinstance(last, dict) else (last, False)
    error = next((reply for reply in queued if isinstance(reply, Error)), last)
    error.message = error.message.removeprefix("ERR ")
    error.outcome = "unknown" if changes and last.outcome == "unknown" else "not applied"
    raise error


def without_fallback(refusal: Error, cause: PreconditionError) -> Error:
    """The error if the cluster has no client port, or only older nodes."""
    refusal.message = f"{refusal.message.removeprefix('ERR ')}; a large request failed: {cause}"
    refusal.outcome = cause.outcome
    return refusal


async def _send_after(
    client: Any, refusal: Error, proposal: Proposal, write: Level | None, timeout: Seconds | None
) -> tuple[list[Any], bool]:
    """Like `_send`, for a request that has failed with `refusal`."""
    try:
        return await _send(client, proposal, write, timeout)
    except PreconditionError as cause:
        raise without_fallback(refusal, cause) from None


async def resend(
    client: Any, refusal: Error, proposal: Proposal, write: Level | None, timeout: Seconds | None
) -> list[Any]:
    """The answers to commands for one key that have failed with `refusal`.

    Like a small write, this one survives the failure of its node, unless it needs all replicas.
    """
    send = functools.partial(_send_after, client, refusal, write=write, timeout=timeout)
    if write != "all" and _writes(proposal.commands):
        return await own_ids.once(send, proposal)
    return (await send(proposal))[0]


async def transaction(
    client: Any, proposal: Proposal, write: Level | None, timeout: Seconds | None
) -> tuple[list[Any], bool]:
    """`client._transaction` at any size.

    With an id, it goes on even if a failed node may have an earlier try, since only one can commit.
    """
    try:
        call = client._transaction(proposal, write, timeout)
        answers, is_repeated = await client._port.driver.result(call)
        if is_repeated or not (refusal := _refusal_among(answers)):
            return answers, is_repeated
    except InvalidArgumentError as error:
        if not (_TOO_LARGE.search(error.message) if proposal.id else is_too_large(error)):
            raise
        refusal = error
    is_in_doubt = refusal.outcome == "unknown"
    try:
        return await _send_after(client, refusal, proposal, write, timeout)
    except Error as error:
        if is_in_doubt:
            error.outcome = "unknown"
        raise


async def state_of(client: Any, key: bytes, timeout: Seconds | None) -> Watch:
    """The present state of a key of any size."""
    call = client._commands(key, [[b"EXISTS", key]], NO_WATCH, None, timeout)
    state: Watch = (await client._port.driver.result(call))[1]
    return state


async def commands(
    client: Any,
    key: bytes,
    listed: list[list[bytes]],
    watch: Watch = NO_WATCH,
    write: Level | None = None,
    timeout: Seconds | None = None,
) -> tuple[list[Any], Watch]:
    """`client._commands` at any size.

    The state of a large read is from just before it. So a watch that holds also covers the read.
    """
    try:
        call = client._commands(key, listed, watch, write, timeout)
        answers, state = await client._port.driver.result(call)
        if not (refusal := _refusal_among(answers)):
            return answers, state
    except InvalidArgumentError as error:
        if not is_too_large(error):
            raise
        refusal = error
        state = NO_WATCH if _writes(listed) else await state_of(client, key, timeout)
    answers = await resend(client, refusal, Proposal(listed, unchanged(key, watch)), write, timeout)
    return answers, state
