"""Stands in for dkv._core: the ring, and the bytes of collections (csrc/commands/value/items.h)."""

import itertools
import math
import struct
from typing import Any, NoReturn

from dkv._portable.balance import balance as balance
from dkv._portable.ring import Ring as Ring
from dkv._portable.ring import hash_keys as hash_keys
from dkv._portable.ring import key_hash as key_hash
from dkv._portable.ring import position as position
from dkv._portable.tables import ALL, C
from dkv._portable.team_plan import plan_teams as plan_teams
from dkv.errors import InvalidArgumentError
from dkv.node_program import needs_linux

_HASH, _SET, _SORTED_SET, _LIST = 1, 2, 3, 4


def error_table() -> list[tuple[str, int, str]]:
    """The name, number and sentence of each error."""
    return [tuple(row) for row in ALL["errors"]]


def fault_names() -> tuple[str, ...]:
    """The kinds of faults in a campaign."""
    return tuple(ALL["faults"])


def _simulate(*_: object, **__: object) -> NoReturn:
    raise needs_linux("the simulator")


plant = campaign_parts = _simulate


class World:
    """The simulator, which this wheel lacks."""

    __init__ = campaign = replay = _simulate


def _back_up(*_: object, **__: object) -> NoReturn:
    raise needs_linux("a continuous backup")


read_records = read_root = read_children = join_leaves = _back_up


class Ledger:
    """What a backup has saved. This wheel lacks the digests for it."""

    __init__ = __len__ = apply = sum = entry = select = classify = _back_up


class BackupRound:
    """Needs a `Ledger`."""

    __init__ = next = answer = may_go_on = covered = _back_up


def name_hash(name: bytes, /) -> int:
    """Nodes use XXH3, which Python lacks. Imports in another order are only slower."""
    return key_hash(name, 0)[0]


def encode_items(type: int, items: tuple[Any, ...], /) -> bytes:
    """The bytes of a collection."""
    if not _HASH <= type <= _LIST:
        raise InvalidArgumentError(f"no collection has the type {type}")
    if type in (_HASH, _SORTED_SET) and not all(isinstance(item, tuple) for item in items):
        raise TypeError("an item of a hash or sorted set must be a pair")
    parts: list[bytes] = list(
        items if type == _LIST else sorted(set(items)) if type == _SET else ()
    )
    if type == _HASH:
        parts = [part for pair in sorted(dict(reversed(items)).items()) for part in pair]
    elif type == _SORTED_SET:
        ranked = sorted({(score * 1.0, name) for name, score in items})
        parts = [name + struct.pack("<d", score) for score, name in ranked]
    count, ends = len(parts) // (2 if type == _HASH else 1), itertools.accumulate(map(len, parts))
    try:
        return b"".join((struct.pack(f"<{len(parts) + 1}I", count, *ends), *parts))
    except struct.error:
        raise InvalidArgumentError("a collection has 4 GiB or more") from None


def _items(type: int, data: bytes) -> list[Any] | None:
    """None unless the bytes follow all rules but the third."""
    count = int.from_bytes(data[:4], "little")
    n = count * (2 if type == _HASH else 1)
    first = 4 + 4 * n
    if not _HASH <= type <= _LIST or not count or first > len(data):
        return None
    ends = [first, *(first + end for end in struct.unpack_from(f"<{n}I", data, 4))]
    least = 8 if type == _SORTED_SET else 0
    if ends[-1] != len(data) or any(a + least > b for a, b in itertools.pairwise(ends)):
        return None
    items: list[Any] = [data[start:end] for start, end in itertools.pairwise(ends)]
    order = [] if type == _LIST else items
    if type == _HASH:
        order, items = items[::2], list(zip(items[::2], items[1::2], strict=True))
    elif type == _SORTED_SET:
        items = [(item[:-8], struct.unpack("<d", item[-8:])[0]) for item in items]
        order = [(score, name) for name, score in items]
        if any(math.isnan(score) for score, _ in order):
            return None
    fits = count == 1 or len(data) <= C["VALUE_MAX"]
    return items if fits and all(a < b for a, b in itertools.pairwise(order)) else None


def decode_items(type: int, data: bytes, /) -> dict[bytes, Any] | list[bytes]:
    """The items of a collection."""
    if (items := _items(type, data)) is None:
        raise InvalidArgumentError(f"not a collection of the type {type}")
    return dict(items) if type in (_HASH, _SORTED_SET) else items


def items_are_valid(type: int, data: bytes, /) -> bool:
    """Whether a node accepts the bytes as a collection."""
    items = _items(type, data)
    return items is not None and (type != _SORTED_SET or len(dict(items)) == len(items))
