"""The conditional writes behind `del`, and a mapping's `update_value`, `setdefault` and `pop`.

By default they need a majority, and wait for the other live replicas, so that the next get or
listing sees them. Clients can ask that only of commands, so these writes travel as SET or DEL.
"""

from typing import Any

from dkv import errors
from dkv._client import large, long_strings, requests
from dkv._client.calls import key_bytes, like_a_put
from dkv._client.drivers import Driver
from dkv._client.values import Bytes
from dkv.ring import Key
from dkv.updates import PUT, Condition


async def writes(
    client: Any, driver: Driver, op: int, key: Key, value: Bytes | None, asked: Condition
) -> bool:
    """Makes a PUT or a DELETE. Returns whether the condition has held."""
    try:
        if client._has_default_write:
            held = await _as_command(client, op, key, value, asked)
            if held is not None:
                return held
        await driver.result(client._update(op, key, value, asked, like_a_put(client._write), None))
    except errors.ConditionError:
        return False
    return True


async def clear(client: Any, driver: Driver, keys: list[bytes]) -> None:
    """Deletes a batch for a mapping's `clear`. A command for each key would be slow, so this tries
    all replicas, and by default settles for a majority where that fails."""
    try:
        await driver.result(client.delete_many(keys))
    except (errors.UnavailableError, errors.TimeoutError) as error:
        if not (client._has_default_write and error.failures):
            raise
        await driver.result(client.delete_many(list(error.failures), write="quorum"))


async def _as_command(client: Any, op: int, name: Key, value: Any, asked: Condition) -> bool | None:
    """None if no command can do it: the cluster has feature level 1, or the write is invalid."""
    try:
        key, stored = key_bytes(name), requests.argument(value) if op == PUT else b""
    except UnicodeEncodeError:
        return None
    _, hlc, origin, _, ttl_ms, _, keeps_end = asked
    # For a key that exists, a watch needs only its version, and any `since` but 0.
    watch = (hlc, origin, 1, True) if hlc or origin else requests.NO_WATCH
    command = [b"DEL", key]
    if op == PUT:
        long_strings.check_length(client, stored)
        command = [b"SET", key, stored, b"NX" if watch == requests.NO_WATCH else b"XX"]
        if ttl_ms or keeps_end:
            command += [b"PX", b"%d" % ttl_ms] if ttl_ms else [b"KEEPTTL"]
    try:
        (answer,), _ = await large.commands(client, key, [command], watch)
    except (errors.InvalidArgumentError, errors.PreconditionError) as error:
        if error.outcome == "unknown":
            raise
        return None
    return bool(requests.checked(key, answer))
