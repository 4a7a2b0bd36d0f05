"""Expiring fields, strings in chunks and a volatile cache, for stored.py. From 0.5.0 on."""

import importlib
import time
from typing import Any

import redis
from isolation import BrokenError
from stored_settings import HAS_SETTINGS, LONG, connect
from stored_types import MIB

import dkv

HAS_FIELD_ENDS = HAS_SETTINGS and hasattr(importlib.import_module("dkv.hashes").Hash, "ttl")
VOLATILE, BUDGET = 4, 64 * MIB  # this database has no other keys, and must lose nothing
END_MS = 4_000_000_000_000  # in 2096
NEVER = -1
HASHES = {  # the key's own end, and those of its fields, whose values are their names
    "mixed": (NEVER, {"stays": NEVER, "ends": END_MS}),
    "ends with its field": (NEVER, {"ends": END_MS}),
    "would outlast its field": (END_MS + 1, {"ends": END_MS}),
    "ends before its field": (END_MS - 1, {"ends": END_MS}),
    "large": (NEVER, {f"{i:040}": END_MS + i % 3 if i % 4 else NEVER for i in range(3000)}),
}
PATCH, PATCH_AT = "in two chunks", MIB - 5
PATCHED = LONG[:PATCH_AT] + PATCH + LONG[PATCH_AT + len(PATCH) :] + "appended"


def write(client: "dkv.Client") -> dict[str, Any]:
    """Stores them, and returns the settings to expect."""
    client.set_cache(VOLATILE, BUDGET, volatile=True)
    with connect(client.ring.members[0], VOLATILE) as port:
        for key, (own_ms, ends) in HASHES.items():
            port.hset(key, mapping={name: name for name in ends})
            for end_ms in set(ends.values()) - {NEVER}:
                port.hpexpireat(key, end_ms, *(name for name in ends if ends[name] == end_ms))
            if own_ms != NEVER:
                port.pexpireat(key, own_ms)
        for key in (*HASHES, "vanished"):  # no write follows, so the field stays in the files
            port.hsetex(key, "expired", "must not return", px=1)
        while port.exists("vanished"):
            time.sleep(0.01)
        port.set("chunks", LONG)
        port.setrange("chunks", PATCH_AT, PATCH)
        port.append("chunks", "appended")
    return {"caches": [[one.database, one.size] for one in client.caches()], "volatile": [VOLATILE]}


def has_hash(port: redis.Redis, key: str) -> bool:
    """Whether it has the right fields and ends."""
    own_ms, ends = HASHES[key]
    found = port.hgetall(key), port.hlen(key), port.pexpiretime(key), port.hpexpiretime(key, *ends)
    return found == ({name: name for name in ends}, len(ends), own_ms, [*ends.values()])


def compare(client: "dkv.Client") -> None:
    """The values are whole, and commands can change them."""
    with connect(client.ring.members[-1], VOLATILE) as port:
        is_whole = {"the keys": set(port.keys()) == {*HASHES, "chunks"}}
        for key in HASHES:
            is_whole[key] = has_hash(port, key)
            port.hset(key, "new", "value")
            port.hdel(key, "new")
            is_whole[f"{key}, after changes"] = has_hash(port, key)
        port.append("chunks", "more")
        is_whole["chunks"] = port.get("chunks") == PATCHED + "more"
    if wrong := [name for name in is_whole if not is_whole[name]]:
        raise BrokenError(f"expiring fields or chunks are missing, or have changed: {wrong}")
