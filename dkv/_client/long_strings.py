"""Gets and puts of strings above 1 MiB, after dkv's own protocol has refused them (large.py).

`get`, `put` and their like take the client, that refusal, and the arguments of the call.
"""

import contextlib
import functools
import itertools
import time
from collections.abc import Awaitable, Callable
from typing import Any, NoReturn

from dkv import _core, errors
from dkv._client import large, pace
from dkv._client.calls import Level, Missing, key_bytes, key_text, no_such_key
from dkv._client.encoding import LONG_MAX
from dkv._client.port import ALL
from dkv._client.proposals import (
    ABSENT,
    NO_WATCH,
    Conditions,
    Proposal,
    unchanged,
)
from dkv._client.requests import argument, checked
from dkv._client.values import Bytes
from dkv._timeout import Seconds
from dkv.errors import Error
from dkv.results import GetResult, PutResult
from dkv.ring import Key
from dkv.updates import PUT, Condition
from dkv.version import Version

OUTDATED = Version(1, 1)
"""The version of a long put whose real one is not known. No key has it."""

FAILURES_MAX = 3
"""A bulk call gives up when the nodes were too slow for so many long values in a row."""


async def _ask(
    client: Any, refusal: Error, name: bytes, key: Key, level: int, timeout: Seconds | None
) -> Any:
    try:
        (reply,) = await client._port.read([[name, key_bytes(key)]], level, timeout)
    except errors.PreconditionError as cause:
        reply = large.without_fallback(refusal, cause)
    if isinstance(reply, Error):
        reply.outcome = None
        raise reply
    return reply


async def get(
    client: Any, refusal: Error, key: Key, default: Any, level: int, timeout: Seconds | None
) -> Any:
    """See `Client.get`."""
    value = await _ask(client, refusal, b"GET", key, level, timeout)
    if value is None and default is Missing.MISSING:
        raise errors.NotFoundError(no_such_key(key))
    return default if value is None else value


async def ttl(
    client: Any, refusal: Error, key: Key, level: int, timeout: Seconds | None
) -> float | None:
    """See `Client.ttl`."""
    left_ms: int = await _ask(client, refusal, b"PTTL", key, level, timeout)
    if left_ms == -2:
        raise errors.NotFoundError(no_such_key(key))
    return None if left_ms == -1 else left_ms / 1000


async def get_versioned(
    client: Any, refusal: Error, key: Key, timeout: Seconds | None
) -> GetResult:
    """Reads the version, and then the value on condition that the key has not changed."""
    name, deadline = key_bytes(key), time.monotonic() + client._ms(timeout) / 1000
    while time.monotonic() < deadline:
        state = await large.state_of(client, name, timeout)
        asked = Proposal([[b"GET", name]], unchanged(name, state))
        with contextlib.suppress(errors.ConditionError):
            (value,) = await large.resend(client, refusal, asked, None, timeout)
            if checked(name, value) is None:
                raise errors.NotFoundError(no_such_key(key))
            return GetResult(value, Version(*state[:2]), ())
    raise errors.TimeoutError(f"the key {key_text(key)} has changed during every read")


async def increment(client: Any, refusal: Error) -> NoReturn:
    """A large request would not help."""
    raise errors.InvalidArgumentError(
        "the value is not a whole number of 64 bits; nothing was written", outcome="not applied"
    )


def check_length(client: Any, value: bytes) -> None:
    """Refuses a value above the client's `max_value`."""
    if len(value) > (most := client._max_value):
        cure = "raises this limit" if len(value) <= LONG_MAX else "is the highest limit"
        raise errors.InvalidArgumentError(
            f"the value has {len(value):,} bytes; at most {most:,}: "
            f'connect(max_value="64MiB") {cure}',
            outcome="not applied",
        )


def set_command(key: bytes, value: bytes, ttl_ms: int) -> list[bytes]:
    """The command for a put."""
    return [b"SET", key, value, b"PX", b"%d" % ttl_ms] if ttl_ms else [b"SET", key, value]


def unconditional(ttl_ms: int) -> Condition:
    """What `put` takes for a put without a condition."""
    return 0, 0, 0, 0, ttl_ms, False, False


def is_put(op: int, asked: Condition) -> bool:
    """Whether a conditional write stores a value, unlike that of `expire`."""
    *_, keeps_value, _ = asked
    return op == PUT and not keeps_value


async def put(
    client: Any,
    refusal: Error,
    key: Key,
    value: Bytes,
    asked: Condition,
    level: int,
    timeout: Seconds | None,
) -> PutResult:
    """A key gets its version only after a large request has replied, so this reads it back."""
    name, stored = key_bytes(key), argument(value)
    check_length(client, stored)
    has_condition, hlc, origin, _, ttl_ms, _, keeps_end = asked
    conditions: Conditions = ()
    if hlc or origin:  # see conditional.py
        conditions = unchanged(name, (hlc, origin, 1, True))
    elif has_condition:
        conditions = ((ABSENT, name, b"", NO_WATCH),)
    command = set_command(name, stored, ttl_ms) + [b"KEEPTTL"] * keeps_end
    write: Level = "all" if level == ALL else "quorum"
    try:
        proposal = Proposal([command], conditions, is_strict=True)
        await large.resend(client, refusal, proposal, write, timeout)
    except errors.ConditionError as conflict:
        with contextlib.suppress(Error):
            hlc, origin, _, exists = await large.state_of(client, name, timeout)
            conflict.version = Version(hlc, origin) if exists else None
        raise
    version, (token, _) = OUTDATED, _core.key_hash(name, client.database)
    with contextlib.suppress(Error):
        found = await get_versioned(client, refusal, name, timeout)
        version = found.version if found.value == stored else OUTDATED
    return PutResult(version, tuple(client.ring.list_at(token)) if level == ALL else ())


async def _paced(client: Any, work: Callable[[], Awaitable[Any]], size: int, seconds: float) -> Any:
    """The result or the error of one key. `size` is that of a put's value, or else 0."""
    port, began = client._port, 0.0
    for refusals in itertools.count():
        turn = await port.pace.turn(port.driver, work, lambda: size) if size else None
        began = began or time.monotonic()
        try:
            return await work()
        except Error as error:
            is_late = time.monotonic() > began + seconds
            if is_late or not pace.is_refusal(error, writes=bool(size)):
                return error
        finally:
            if turn:
                port.pace.end(turn)
        await port.driver.sleep(pace.pause_after(refusals))
    raise AssertionError


async def complete_many(
    client: Any,
    results: list[Any],
    keys: list[Key],
    level: int,
    timeout: Seconds | None,
    values: list[Bytes] | None = None,
    ttls_ms: list[int] | None = None,
) -> None:
    """Replaces the refusals among the results of `get_many`, or with `values` of `put_many`."""
    if errors.InvalidArgumentError not in map(type, results):
        return
    seconds, failures = client._ms(timeout) / 1000, 0
    for i, refusal in enumerate(results):
        if not large.is_too_large(refusal):
            continue
        if failures == FAILURES_MAX:
            results[i] = pace.stalled(seconds, writes=values is not None)
            continue
        work: Any = functools.partial(get, client, refusal, keys[i], None, level, timeout)
        if values is not None:
            asked = unconditional(ttls_ms[i] if ttls_ms else 0)
            work = functools.partial(
                put, client, refusal, keys[i], values[i], asked, level, timeout
            )
        results[i] = await _paced(client, work, len(argument(values[i])) if values else 0, seconds)
        failures = failures + 1 if type(results[i]) in pace.TRANSIENT else 0
