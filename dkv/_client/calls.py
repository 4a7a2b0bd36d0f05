"""What the blocking client and that for asyncio share: types, checks of arguments, failures."""

import contextlib
from collections.abc import Iterable, Mapping, Sequence, Set
from enum import Enum
from typing import Any, Literal, Protocol, TypeVar

from dkv._client.values import Bytes, Value, storable, warn_if_number
from dkv._sequences import abbreviated, is_table, refuse_table
from dkv._timeout import Seconds, ttl_milliseconds
from dkv.errors import Error, InvalidArgumentError
from dkv.ring import Key

Stored = TypeVar("Stored", covariant=True)


class HasItems(Protocol[Stored]):
    """A mapping, or something like a pandas Series."""

    def items(self) -> Iterable[tuple[Any, Stored]]:
        """The pairs of key and value."""


Items = (
    Mapping[str, Value]
    | Mapping[bytes, Value]
    | Mapping[Key, Value]
    | Iterable[tuple[Key, Value]]
    | HasItems[Value]
)
"""Keys with their values: a mapping, or pairs of key and value."""

Ttls = Seconds | HasItems[Seconds | None] | Iterable[Seconds | None] | None
"""One time to live for all keys, a mapping from keys to theirs, or one for each key in order."""

Level = Literal["one", "quorum", "all"]
"""How many of a key's N replicas must answer: one, more than half, or all."""

KEY_TEXT_MAX = 60

_LEVELS = {"one": 1, "quorum": 2, "all": 3}
_FRESH = 101  # "one", but the node rules out a stale value
GET_NAME, PUT_NAME, DELETE_NAME = "get", "put", "delete"


class Missing(Enum):
    """Marks an argument `default` that was not given."""

    MISSING = 0


Default = TypeVar("Default")
Result = TypeVar("Result")


# ---- arguments ----


def level_number(level: Level) -> int:
    """The number of `level` in the extension module."""
    number = _LEVELS.get(level)
    if number is None:
        raise InvalidArgumentError(f'a level must be "one", "quorum" or "all", not {level!r}')
    return number


def read_level(read: Level | None, write: Level | None) -> int:
    """The number of a client's default level for gets."""
    return level_or(read, _FRESH if write == "quorum" else _LEVELS["one"])


def level_or(level: Level | None, default: int) -> int:
    """The number of `level`, or `default` for None."""
    return default if level is None else level_number(level)


def like_a_put(default: int) -> Level:
    """The level at which a conditional write reaches as many replicas as the client's puts do."""
    return "all" if default == _LEVELS["all"] else "quorum"


def awaits_all(write: Level | None, default: int) -> bool:
    """Whether a command waits for the replicas that are up, so that a get finds its result."""
    return write is None and default == _LEVELS["all"]


def check_errors(errors: str) -> None:
    """Checks the argument `errors` of a call with many keys."""
    if errors not in ("raise", "return"):
        raise InvalidArgumentError(f'errors must be "raise" or "return", not {errors!r}')


Item = TypeVar("Item")


def as_list(items: Iterable[Item], what: str) -> list[Item]:
    """`items` as a list. Refuses a text or table, which would fall into characters or columns."""
    if isinstance(items, str | bytes | bytearray | memoryview):
        raise TypeError(f"{what} must be a sequence, not a single {type(items).__name__}")
    refuse_table(items, what)
    return list(items)


def as_pairs(items: Any) -> list[tuple[Any, Any]]:
    """The pairs of key and value. Refuses other things with two parts, like the rows of a table."""
    if hasattr(items, "items") or is_table(items):
        if is_table(items) or getattr(items, "ndim", 1) != 1:
            raise TypeError(
                "a table has no pairs of key and value: choose two columns, as in "
                'table.set_index("key")["value"]'
            )
        return list(items.items())
    return [
        item if type(item) is tuple and len(item) == 2 else _as_pair(item)
        for item in as_list(items, "items")
    ]


def _as_pair(item: Any) -> tuple[Any, Any]:
    wrong = "each item must be a pair of key and value, not"
    if isinstance(item, Mapping):
        raise TypeError(f'{wrong} a dict: choose two fields, as in (row["key"], row["value"])')
    if isinstance(item, str | bytes | bytearray | memoryview | Set):
        raise TypeError(f"{wrong} {type(item)!r}")
    try:
        parts = tuple(item)
    except TypeError:
        raise TypeError(f"{wrong} {type(item)!r}") from None
    if len(parts) != 2:
        raise InvalidArgumentError(f"{wrong} {len(parts):,} things")
    return parts[0], parts[1]


def keys_and_values(items: Items) -> tuple[list[Key], list[Bytes]]:
    """The lists for the extension module."""
    keys: list[Key] = []
    values: list[Bytes] = []
    for key, value in as_pairs(items):
        if type(value) is not bytes and type(value) is not str:
            try:
                value = storable(value)
            except (TypeError, InvalidArgumentError) as error:
                raise type(error)(f"key {key!r:.{KEY_TEXT_MAX}}: {error}") from None
        keys.append(key)
        values.append(value)
    return keys, values


def ttls_milliseconds(ttl: Any, keys: list[Key]) -> list[int] | None:
    """The time to live of each key, from `Ttls`. None if no key has one."""
    if ttl is None:
        return None
    if hasattr(ttl, "items"):
        by_key = {key_bytes(key): ttl_milliseconds(one) for key, one in ttl.items()}
        wanted = [key_bytes(key) for key in keys]
        if others := by_key.keys() - wanted:
            raise InvalidArgumentError(
                f"ttl names the key {key_text(min(others))}, but no item does"
            )
        return [by_key.get(key, 0) for key in wanted]
    is_one = not isinstance(ttl, Iterable) or getattr(ttl, "ndim", 1) == 0
    if is_one or isinstance(ttl, str | bytes | Set):
        return [ttl_milliseconds(ttl)] * len(keys)
    listed = [ttl_milliseconds(one) for one in ttl]
    if len(listed) != len(keys):
        raise InvalidArgumentError(f"ttl has {len(listed):,} times for {len(keys):,} items")
    return listed


# ---- failures ----


def bulk_results(
    done: str, keys: Sequence[Key], results: list[Result | Error], errors: str
) -> list[Result] | list[Result | Error]:
    """Returns `results`. Unless `errors` is "return", raises one error for all among them."""
    if errors == "return":
        return abbreviated(results, done == GET_NAME)
    failures: dict[Key, Error] = {}
    good: list[Result] = []
    for key, result in zip(keys, results, strict=True):
        if isinstance(result, Error):
            failures[_hashable(key)] = result
        else:
            good.append(result)
    if not failures:
        return abbreviated(good, done == GET_NAME)
    unknown = (key for key, error in failures.items() if error.outcome == "unknown")
    key = next(unknown, next(iter(failures)))
    first = failures[key]
    first.failures = failures
    count = f"{len(failures):,} of {len(keys):,} {done}s failed; " if len(keys) > 1 else ""
    first.message = f"{count}key {key_text(key)}: {first.message}"
    if done != GET_NAME:
        first.message += others_succeeded(len(good))
    raise first


def others_succeeded(count: int) -> str:
    """Ends the error of one call among many, whose own text may say that nothing was written."""
    return f" (but {count:,} succeeded, so retry only those that failed)" if count else ""


def key_bytes(key: Key) -> bytes:
    """The bytes that `key` stands for."""
    if isinstance(key, str):
        return key.encode()
    if type(key) is bytes:
        return key
    warn_if_number(key)
    try:
        return memoryview(key).tobytes()
    except TypeError:
        raise TypeError(f"a key must be str or bytes-like, not {type(key)!r}") from None


def no_such_key(key: Key) -> str:
    """The message of a `NotFoundError`."""
    return f"there is no key {key_text(key)}"


def _hashable(key: Key) -> Key:
    return key if isinstance(key, str | bytes) else memoryview(key).tobytes()


def key_text(key: Key) -> str:
    """`key` for an error message: as text if it is UTF-8, and not too long."""
    text: Key = key if isinstance(key, str) else memoryview(key).tobytes()
    if isinstance(text, bytes):
        with contextlib.suppress(UnicodeDecodeError):
            text = text.decode()
    shown = repr(text)
    return shown if len(shown) <= KEY_TEXT_MAX else f"{shown[:KEY_TEXT_MAX]}…"
