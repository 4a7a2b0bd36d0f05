"""Estimates how much of a cache fits into the Redis that `dkv export` writes.

A full Redis evicts from all its databases, and INFO shows that only afterwards. So the export
charges each key more than it can need, and measures again when that has used up the free memory.
"""

import re
from collections.abc import Iterable

from dkv._transfer._redis_commands import Step

SPARE_SHARE = 0.1
"""This share of the limit stays free for the application's connections and first writes."""

MACHINE_SHARE = 0.5
"""Without maxmemory, the limit is this share of the machine's memory: saving can double the use."""

_GROWTH_BYTES = 32
"""For each key of a database, when its tables of keys and of expiry times double at once."""

_ARGUMENT_BYTES = 100
"""The most that an argument adds in headers and pointers. Sorted sets need the most."""


def free_bytes(info: dict[str, str], database: int) -> int | None:
    """The memory that a cache in this database may still take. None if INFO does not tell."""
    limit = int(info.get("maxmemory", 0)) or MACHINE_SHARE * int(info.get("total_system_memory", 0))
    if not limit or "used_memory" not in info:
        return None
    used = int(info["used_memory"]) - int(info.get("mem_not_counted_for_evict", 0))
    keys = re.match(r"keys=(\d+)", info.get(f"db{database}", ""))
    return int(limit - used - max(SPARE_SHARE * limit, _GROWTH_BYTES * int(keys[1] if keys else 0)))


def needed_bytes(steps: Iterable[Step]) -> int:
    """The memory for one key: the allocator rounds up, and buffers hold the current command."""
    total = largest = 0
    for step in steps:
        size = step.size
        total += size * 3 // 2 + _ARGUMENT_BYTES * len(step.command)
        largest = max(largest, size)
    return total + 2 * largest
