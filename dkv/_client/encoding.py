"""The bytes of a collection, as nodes and backups store it. value/items.h describes them."""

from enum import IntEnum
from typing import Any, TypeAlias

from dkv import _core

VALUE_MAX = 1 << 20
LONG_MAX = 64 << 20
"""The limit of a string, an item or a message at the Redis port."""

LONG_STRING = 64
"""The type of a string above VALUE_MAX in an answer that lacks its value."""


def is_about_long(error: Exception) -> bool:
    """Whether a request has failed for a string or item above VALUE_MAX; see DKV_LONG_TEXT."""
    return "a string or item has more than 1,048,576 bytes" in str(error)


class Type(IntEnum):
    """The type of a value. The numbers are those of csrc/common/model/record.h."""

    STRING = 0
    HASH = 1
    SET = 2
    ZSET = 3
    LIST = 4
    STREAM = 5


NAMES = tuple(kind.name.lower() for kind in Type)
"""What Redis calls each type."""

Content: TypeAlias = dict[bytes, Any] | list[bytes]
"""A dict with the values of a hash or the scores of a sorted set, or a list of the items."""


def size(items: list[bytes]) -> int:
    """The length of the bytes of a list, or of a set without repeated members."""
    return len(encode(Type.LIST, items))


def encode(kind: int, content: Content | list[tuple[bytes, Any]]) -> bytes:
    """The bytes of a collection. Sorts its items, and drops repeated ones, except in a list."""
    items: Any = tuple(content.items()) if isinstance(content, dict) else tuple(content)
    return _core.encode_items(kind, items)


def decode(kind: int, data: bytes) -> Content:
    """The items in bytes that are valid."""
    return _core.decode_items(kind, data)


def is_valid(kind: int, data: bytes) -> bool:
    """Whether a node accepts these bytes as a collection of this type, or as a part of one."""
    return _core.items_are_valid(kind, data)
