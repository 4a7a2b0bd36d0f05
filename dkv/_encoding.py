"""The bytes of a collection, as nodes and backups store it. csrc/value/items.h describes them."""

import itertools
import math
import struct
from enum import IntEnum
from typing import Any, TypeAlias

VALUE_MAX = 1 << 20

_COUNT = struct.Struct("<I")
_SCORE = struct.Struct("<d")


class Type(IntEnum):
    """The type of a value. The numbers are those of csrc/model/record.h."""

    STRING = 0
    HASH = 1
    SET = 2
    ZSET = 3
    LIST = 4


NAMES = tuple(kind.name.lower() for kind in Type)
"""What Redis calls each type."""

Content: TypeAlias = dict[bytes, Any] | list[bytes]
"""A dict with the values of a hash or the scores of a sorted set, or a list of the items."""


def size(items: list[bytes]) -> int:
    """The length of the bytes of a set or a list."""
    return _COUNT.size * (1 + len(items)) + sum(map(len, items))


def encode(kind: int, content: Content) -> bytes:
    """The bytes of a collection. Sorts its items, and drops repeated members of a set."""
    if not isinstance(content, dict):
        parts = sorted(set(content)) if kind == Type.SET else content
    elif kind == Type.HASH:
        parts = [part for pair in sorted(content.items()) for part in pair]
    else:
        pairs = sorted((score, name) for name, score in content.items())
        parts = [name + _SCORE.pack(score) for score, name in pairs]
    count = len(content) if kind == Type.HASH else len(parts)
    ends = itertools.accumulate(map(len, parts))
    return struct.pack(f"<{1 + len(parts)}I", count, *ends) + b"".join(parts)


def decode(kind: int, data: bytes) -> Content:
    """The items in bytes that are valid."""
    count = _COUNT.unpack_from(data)[0] * (2 if kind == Type.HASH else 1)
    ends = struct.unpack_from(f"<{count}I", data, _COUNT.size)
    rest = data[_COUNT.size * (1 + count) :]
    parts = [rest[start:end] for start, end in itertools.pairwise((0, *ends))]
    if kind == Type.HASH:
        return dict(zip(parts[::2], parts[1::2], strict=True))
    if kind == Type.ZSET:
        return {part[: -_SCORE.size]: _SCORE.unpack(part[-_SCORE.size :])[0] for part in parts}
    return parts


def is_valid(kind: int, data: bytes) -> bool:
    """Whether a node accepts these bytes as a collection of this type."""
    if not Type.STRING < kind <= max(Type) or len(data) > VALUE_MAX:
        return False
    try:
        content = decode(kind, data)
    except struct.error:
        return False
    if kind == Type.ZSET and isinstance(content, dict) and any(map(math.isnan, content.values())):
        return False
    return bool(content) and encode(kind, content) == data
