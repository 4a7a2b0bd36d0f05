"""Sorts a long pipeline into *stages*, which the client sends one after the other.

A node pauses a pipeline wherever a command must follow an earlier one
(csrc/commands/redis/requests/order.c), and each pause costs a sync. So such commands move into a
later stage. For example, 1,000 pairs of SET and GET become a stage of SETs and a stage of GETs,
which is many times faster.

The commands of one key in a stage come one after the other, so that the node runs or refuses them
as one request.
"""

import itertools
from typing import NamedTuple

from dkv._client.requests import Row, row_of

STAGE_COMMANDS = 128
"""On average, at least. With fewer, the round trips would cost more than a tenth of the time."""

_PLAIN = (b"GET", b"SET", b"SETEX", b"PSETEX")
"""No later command shares their request."""

_NO_REQUEST: tuple[int, list[int], bool, bool] = (-1, [], False, True)
"""A key's last request: its stage, its places, whether others may join, and whether it writes."""


class Stages(NamedTuple):
    """How a pipeline is sent."""

    order: list[int]
    """The places of its commands."""
    ends: list[int]
    """Where each stage ends in `order`."""


def _have_one_key(commands: list[list[bytes]], rows: dict[bytes, Row]) -> bool:
    """Whether each command has only the key that follows its name."""
    if any(row.key_at != 1 or row.is_script for row in rows.values()):
        return False
    if b"SORT_RO" in map(bytes.upper, rows) or min(map(len, commands)) < 2:  # patterns name keys
        return False
    others = {name for name, row in rows.items() if not row.has_one_key}
    return not others or all(len(command) == 2 for command in commands if command[0] in others)


def _sorted(commands: list[list[bytes]], rows: dict[bytes, Row]) -> Stages | None:
    kinds = {
        name: (row.has_one_key and name.upper() not in _PLAIN, row.writes, row.fills, row.adds)
        for name, row in rows.items()
    }
    stages: list[list[list[int]]] = [[] for _ in range(len(commands) // STAGE_COMMANDS)]
    latest: dict[bytes, tuple[int, list[int], bool, bool]] = {}
    filled = -1  # the last stage that writes a string or hash
    for at, command in enumerate(commands):
        shares, writes, fills, adds = kinds[command[0]]
        least = filled + 1 if adds else 0
        stage, places, is_shared, has_written = latest.get(command[1], _NO_REQUEST)
        if is_shared and stage >= least:
            places.append(at)
        else:
            stage = max(stage + (has_written or writes or shares), least)
            if stage == len(stages):
                return None
            stages[stage].append(places := [at])
            latest[command[1]] = stage, places, shares, writes
        if fills and stage > filled:
            filled = stage
    sizes = (sum(map(len, stage)) for stage in stages if stage)
    order = [at for stage in stages for places in stage for at in places]
    return Stages(order, list(itertools.accumulate(sizes)))


def stages_of(commands: list[list[bytes]]) -> Stages | None:
    """None: send them as they are. They are independent, too few, or have several keys."""
    if len(commands) < STAGE_COMMANDS:
        return None
    rows = {name: row_of([name]) for name in {command[0] for command in commands}}
    if not _have_one_key(commands, rows):
        return None
    waits = any(row.adds for row in rows.values()) and any(row.fills for row in rows.values())
    if not waits and len({command[1] for command in commands}) == len(commands):
        return None
    return _sorted(commands, rows)
