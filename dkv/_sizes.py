"""Sizes, which callers give in bytes or as text with a unit."""

import operator
import re

from dkv.errors import InvalidArgumentError

_UNITS = {"": 1, "b": 1} | {
    letter + ending: base**power
    for power, letter in enumerate("kmgt", 1)
    for ending, base in (("b", 1000), ("ib", 1024))
}


def in_bytes(size: int | str) -> int:
    """`size` as a number."""
    if not isinstance(size, str):
        return operator.index(size)
    found = re.fullmatch(r"(\d{1,20})(?:\.(\d{1,20}))? ?([a-z]*)", size.lower())
    if not found or found[3] not in _UNITS:
        raise InvalidArgumentError(f"{size!r} is no size: write it like 4GiB or 500MB")
    whole, decimals, unit = found.groups("")
    return int(int(whole + decimals) * _UNITS[unit] // 10 ** len(decimals))
