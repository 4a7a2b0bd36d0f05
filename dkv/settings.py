"""Settings of nodes: when they confirm a write, and how much memory and disk they may use."""

import re
import secrets
from collections.abc import Mapping
from typing import Any, Literal, TypedDict

from dkv.errors import InvalidArgumentError

Durability = Literal["always", "interval", "memory"]
"""When a write is confirmed. "always": it is on disk. "interval": the kernel has it, and it will be
on disk within an interval. "memory": it is in memory, and is never written to disk."""

DURABILITIES: dict[Durability, int] = {"always": 0, "interval": 1, "memory": 2}
INTERVAL_MAX_S = 60.0

_MIB, _GIB = 1 << 20, 1 << 30


class Limits(TypedDict, total=False):
    """How much one node may use. While it has reached a limit, clients get a `BusyError`, or an
    `OutOfMemoryError` if the index is full.

    Limits that are left out have their default values. `requests` and `io_threads` are numbers,
    `scrub` and `repair` are in bytes per second, all others are in bytes.

    >>> few: Limits = {"requests": 100, "segment": 16 << 20}
    >>> checked(few)
    {'requests': 100, 'segment': 16777216}
    """

    requests: int
    """Client requests in progress: 16 to 65,536. Default: 65,536."""
    request_memory: int
    """Keys and values of these requests: 8 MiB to 16 GiB. Default: 64 MiB."""
    receive_memory: int
    """Received data that is not processed yet: 32 MiB to 64 GiB. Default: 512 MiB."""
    write_memory: int
    """Writes that are not on disk yet: 8 MiB to 1 GiB. Default: 64 MiB."""
    cache_memory: int
    """Cache of recently read values: 1 MiB to 64 GiB. Default: 16 MiB."""
    index_memory: int
    """Index of all keys, about 40 bytes for each: 1 MiB to 1 TiB. A full index takes no new keys,
    but still changes of old ones. Default: half of the machine's memory, shared by the nodes
    with the same host."""
    heavy_memory: int
    """Large scripts, transactions and answers of Redis clients: 32 MiB to 64 GiB. Default: 1 GiB,
    or a quarter of the node's share of the machine's memory if that is less."""
    pipeline_memory: int
    """Commands that Redis clients send before they read their replies: 1 MiB to 64 GiB. Default:
    512 MiB."""
    client_memory: int
    """Buffers for the commands and replies of Redis clients: 128 MiB (the default) to 64 GiB."""
    subscriber_memory: int
    """Subscriptions and unread messages: 16 MiB to 64 GiB. Default: up to 512 MiB."""
    tracking_memory: int
    """Keys that Redis clients have cached: 16 MiB to 64 GiB. Default: up to 384 MiB."""
    segment: int
    """Size of one file of the log: 4 MiB to 1 GiB. Default: 64 MiB."""
    scrub: int
    """Bytes per second that are read to find damage: 1 MiB to 1 GiB. Default: 8 MiB."""
    repair: int
    """Bytes per second that a node transfers to repair and to fill replicas while clients are
    served: 1 MiB to 16 GiB. A record counts as 4 KiB at least. Default: 8 to 256 MiB, as much as
    the latency of the clients allows."""
    io_threads: int
    """Threads that receive and send for Redis clients while the node is nearly saturated: 0 to 64.
    Default: the usable cores less two, at most 8, shared by the nodes with the same host; none
    with fewer than four cores."""


RANGES: dict[str, tuple[int, int]] = {
    "requests": (16, 65_536),
    "request_memory": (8 * _MIB, 16 * _GIB),
    "receive_memory": (32 * _MIB, 64 * _GIB),
    "write_memory": (8 * _MIB, _GIB),
    "cache_memory": (_MIB, 64 * _GIB),
    "index_memory": (_MIB, 1024 * _GIB),
    "heavy_memory": (32 * _MIB, 64 * _GIB),
    "pipeline_memory": (_MIB, 64 * _GIB),
    "client_memory": (128 * _MIB, 64 * _GIB),
    "subscriber_memory": (16 * _MIB, 64 * _GIB),
    "tracking_memory": (16 * _MIB, 64 * _GIB),
    "segment": (4 * _MIB, _GIB),
    "scrub": (_MIB, _GIB),
    "repair": (_MIB, 16 * _GIB),
    "io_threads": (0, 64),
}
"""The smallest and the largest value of each limit. They are the same as in node/config.c."""


def new_cluster_id() -> str:
    """A random id for a new cluster."""
    return f"{secrets.randbelow(2**64 - 1) + 1:016x}"


def read_cluster_id(text: Any) -> int:
    """The number of a cluster id, as it is written in configuration files."""
    if isinstance(text, str) and re.fullmatch("[0-9a-fA-F]{16}", text) and int(text, 16):
        return int(text, 16)
    raise InvalidArgumentError(
        f"cluster_id: {text!r} is not a random number of 16 hexadecimal digits in quotes"
    )


def interval_ms(durability: Durability, interval: float) -> int:
    """Checks both arguments and returns the interval in milliseconds."""
    if durability not in DURABILITIES:
        raise InvalidArgumentError(
            f'durability must be "always", "interval" or "memory", not {durability!r}'
        )
    try:
        if 0.001 <= interval <= INTERVAL_MAX_S:
            return round(interval * 1000)
    except TypeError:
        raise TypeError(f"an interval must be a number of seconds, not {interval!r}") from None
    raise InvalidArgumentError(
        f"an interval must be 0.001 to {INTERVAL_MAX_S:.0f} seconds, not {interval!r}"
    )


def checked(limits: Mapping[str, Any] | None) -> dict[str, int]:
    """Checks the limits and returns them."""
    limits = limits or {}
    for name, value in limits.items():
        if name not in RANGES:
            raise InvalidArgumentError(f"there is no limit {name!r}, only {', '.join(RANGES)}")
        least, greatest = RANGES[name]
        if not isinstance(value, int) or isinstance(value, bool):
            raise TypeError(f"the limit {name} must be a whole number, not {value!r}")
        if not least <= value <= greatest:
            raise InvalidArgumentError(
                f"the limit {name} must be {least:,} to {greatest:,}, not {value:,}"
            )
    return dict(limits)
