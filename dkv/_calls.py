"""What the blocking client and that for asyncio share: types, checks of arguments, failures."""

import contextlib
from collections.abc import Iterable, Mapping, Sequence
from enum import Enum
from typing import Literal, TypeVar

from dkv.errors import Error, InvalidArgumentError
from dkv.ring import Key

Value = str | bytes | bytearray | memoryview
"""A value: 0 to 1,048,576 bytes. A str stands for its UTF-8."""

Items = (
    Mapping[str, Value] | Mapping[bytes, Value] | Mapping[Key, Value] | Iterable[tuple[Key, Value]]
)
"""Keys with their values: a mapping, or pairs of key and value."""

Level = Literal["one", "quorum", "all"]
"""How many of a key's N replicas must answer: one, more than half, or all."""

KEY_TEXT_MAX = 60

_LEVELS = {"one": 1, "quorum": 2, "all": 3}
GET_NAME, PUT_NAME, DELETE_NAME = "get", "put", "delete"


class Missing(Enum):
    MISSING = 0


Default = TypeVar("Default")
Result = TypeVar("Result")


# ---- arguments ----


def level_number(level: Level) -> int:
    number = _LEVELS.get(level)
    if number is None:
        raise InvalidArgumentError(f'a level must be "one", "quorum" or "all", not {level!r}')
    return number


def level_or(level: Level | None, default: int) -> int:
    return default if level is None else level_number(level)


def check_errors(errors: str) -> None:
    if errors not in ("raise", "return"):
        raise InvalidArgumentError(f'errors must be "raise" or "return", not {errors!r}')


Item = TypeVar("Item")


def as_list(items: Iterable[Item], what: str) -> list[Item]:
    if isinstance(items, str | bytes | bytearray | memoryview):
        raise TypeError(f"{what} must be a sequence, not a single {type(items).__name__}")
    return list(items)


# ---- failures ----


def raise_failures(done: str, keys: Sequence[Key], results: list[Result | Error]) -> list[Result]:
    """Returns `results`, or raises one error for all errors among them."""
    failures: dict[Key, Error] = {}
    good: list[Result] = []
    for key, result in zip(keys, results, strict=True):
        if isinstance(result, Error):
            failures[_hashable(key)] = result
        else:
            good.append(result)
    if not failures:
        return good
    unknown = (key for key, error in failures.items() if error.outcome == "unknown")
    key = next(unknown, next(iter(failures)))
    first = failures[key]
    first.failures = failures
    count = f"{len(failures):,} of {len(keys):,} {done}s failed; " if len(keys) > 1 else ""
    first.message = f"{count}key {key_text(key)}: {first.message}"
    raise first


def key_bytes(key: Key) -> bytes:
    return key.encode() if isinstance(key, str) else bytes(key)


def _hashable(key: Key) -> Key:
    return key if isinstance(key, str | bytes) else bytes(key)


def key_text(key: Key) -> str:
    """`key` for an error message: as text if it is UTF-8, and not too long."""
    text: Key = key if isinstance(key, str) else bytes(key)
    if isinstance(text, bytes):
        with contextlib.suppress(UnicodeDecodeError):
            text = text.decode()
    shown = repr(text)
    return shown if len(shown) <= KEY_TEXT_MAX else f"{shown[:KEY_TEXT_MAX]}…"
