"""Describes values as JSON that is the same for equal values in every process, unlike `repr` and
pickle. `memoize` hashes it to get a key.

A description must stay as it is, because other releases compute the same keys. If it turns out to
fit unequal values, give all of them new ones: the old entry may hold the result for any of them.

Keys name a class without its module, and a dataclass by its fields alone. Where that could confuse
two values, the description is *doubtful*. An *exact* one then tells them apart, and becomes the
owner of the entry (memo_entries.py).
"""

import dataclasses
import datetime
import functools
import hashlib
import json
import numbers
import re
import secrets
import sys
import weakref
from collections import OrderedDict
from collections.abc import Mapping, Sequence, Set
from enum import Enum
from pathlib import PurePath
from types import MemberDescriptorType
from typing import Any
from uuid import UUID

from dkv._sequences import Results

_NAMED_BY_TEXT = (numbers.Number, datetime.date, datetime.time, datetime.timedelta, UUID, PurePath)

_SURROGATE_PAIR = re.compile("[\ud800-\udbff][\udc00-\udfff]")  # JSON spells it like one character

_tokens: dict[int, str] = {}  # by the ids of living objects


def digest(description: Any) -> bytes:
    """The SHA-256 of a description."""
    return hashlib.sha256(json.dumps(description).encode()).digest()


class Describer:
    """Describes values, and notes what the descriptions leave open."""

    def __init__(self, is_exact: bool = False) -> None:
        self._is_exact = is_exact
        self.is_doubtful = False
        self.uniques: list[str] = []
        """The classes of objects that equal only themselves."""

    def described(self, value: Any) -> Any:
        """Raises `TypeError` if there is no description."""
        kind = "list" if isinstance(value, Results) else type(value).__qualname__
        if isinstance(value, Enum):
            return [kind, self.described(value.value), *self._doubts(value)]
        if isinstance(value, str) and not value.isascii() and _SURROGATE_PAIR.search(value):
            return ["str", value.encode(errors="surrogatepass").hex()]
        if value is None or isinstance(value, str | int | float):
            return value
        if isinstance(value, bytes | bytearray):
            return ["bytes", value.hex()]
        if isinstance(value, getattr(sys.modules.get("numpy"), "generic", ())):
            return self._numpy_scalar(kind, value)
        if isinstance(value, _NAMED_BY_TEXT):
            return [kind, str(value)]
        if isinstance(value, list | tuple):
            return [kind, *map(self.described, value)]
        if isinstance(value, Mapping | Set):
            return [kind, *self._members(value)]
        if dataclasses.is_dataclass(value) and not isinstance(value, type):
            fields = [getattr(value, one.name) for one in dataclasses.fields(value)]
            return [kind, *map(self.described, fields), *self._doubts(value)]
        return self._other(value)

    def _other(self, value: Any) -> Any:
        raise TypeError(
            f"memoize cannot tell whether two arguments of the type {type(value).__qualname__} are "
            "equal: pass it key=, a function that returns what matters of the arguments"
        )

    def _numpy_scalar(self, kind: str, value: Any) -> Any:
        if value.dtype.kind == "V":
            return self._other(value)
        plain = value.item()
        # Python has no equivalent for a long double, nor for nanoseconds, months and NaT.
        is_time_lost = value.dtype.kind in "mM" and isinstance(plain, int | None)
        if is_time_lost or type(plain) is type(value):
            return [kind, str(value)]
        return self.described(plain)

    def _members(self, value: Any) -> list[Any]:
        # aiohttp compares the order of all keys. Django, Werkzeug, Starlette and HTTPX do not.
        for method in ("getall", "getlist", "get_list"):
            if isinstance(value, Mapping) and (values_of := getattr(value, method, None)):
                lists = {key: list(values_of(key)) for key in dict.fromkeys(value)}
                order = list(value) if method == "getall" else None
                return ["multi", self.described(lists), self.described(order)]
        members = [*map(self.described, value.items() if isinstance(value, Mapping) else value)]
        if isinstance(value, OrderedDict | Sequence) and len(members) > 1:
            return ["ordered", *members]
        return sorted(members, key=json.dumps)

    def _doubts(self, value: Any) -> list[Any]:
        """What only the exact description says about an enum member or a dataclass."""
        kind: type = type(value)
        doubts: list[Any] = [_outline(kind)] if _has_namesake(kind) else []
        if not isinstance(value, Enum) and not _is_compared_by_fields(value):
            self.uniques.append(kind.__qualname__)
            doubts.append(_token(value))
        self.is_doubtful |= bool(doubts)
        return [{"exactly": doubts}] if doubts and self._is_exact else []


def _outline(kind: type) -> list[str]:
    """The module of an enum or a dataclass, and the names of its members or fields."""
    names = getattr(kind, "__members__" if issubclass(kind, Enum) else "__dataclass_fields__", ())
    return [kind.__module__.replace("__mp_main__", "__main__"), *names]


@functools.lru_cache(maxsize=1024)
def _has_namesake(kind: type) -> bool:
    """Whether the program has another enum or dataclass with this name."""
    is_enum = issubclass(kind, Enum)
    waiting: list[type] = [Enum if is_enum else object]
    seen = set()
    while waiting:
        if id(other := waiting.pop()) in seen:
            continue
        seen.add(id(other))
        waiting += type.__subclasses__(other)
        is_alike = other.__qualname__ == kind.__qualname__ and (
            is_enum or dataclasses.is_dataclass(other)
        )
        if is_alike and _outline(other) != _outline(kind):
            return True
    return False


def _is_compared_by_fields(value: Any) -> bool:
    """Whether two such dataclasses with the same fields are equal."""
    code = getattr(type(value).__eq__, "__code__", None)
    if code is None:
        return False
    is_generated: bool = code.co_filename.startswith("<string")
    return is_generated or not extra_attributes(value)


@functools.lru_cache(maxsize=1024)
def _slots_of(kind: type) -> list[str]:
    """Includes those of built-in classes, such as the factory of a `defaultdict`."""
    members = (member for base in kind.__mro__ for member in vars(base).items())
    return [name for name, one in members if isinstance(one, MemberDescriptorType)]


def extra_attributes(value: Any) -> dict[str, Any]:
    """The attributes that its description leaves out, except for memoized methods."""
    kind: type = type(value)
    fields = getattr(value, "__dataclass_fields__", ())
    slots = {name: getattr(value, name) for name in _slots_of(kind) if hasattr(value, name)}
    return {
        name: one
        for name, one in {**getattr(value, "__dict__", {}), **slots}.items()
        if name not in fields and not (callable(one) and hasattr(one, "_dkv_memo"))
    }


def _token(value: object) -> str:
    """Names one object for as long as it lives, or for one call if it has no weak references."""
    if id(value) not in _tokens:
        try:
            weakref.finalize(value, _tokens.pop, id(value), None)
        except TypeError:
            return secrets.token_hex()
    return _tokens.setdefault(id(value), secrets.token_hex())
