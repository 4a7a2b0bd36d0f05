"""A hash as a dict, made by `Client.hash`."""

from collections.abc import (
    AsyncIterator,
    ItemsView,
    Iterable,
    Iterator,
    Mapping,
    MutableMapping,
    ValuesView,
)
from typing import Any, TypeVar, cast, overload

from dkv._client.calls import Default, Missing, as_list, as_pairs
from dkv._client.collection import (
    AsyncCollection,
    Collection,
    Items,
    Portions,
    Values,
    has_same_pairs,
    one_by_one,
)
from dkv._client.drivers import complete
from dkv._sequences import abbreviated
from dkv._timeout import Seconds, ttl_milliseconds
from dkv.errors import NotFoundError

Item = TypeVar("Item")


def _field(name: str) -> bytes:
    if not isinstance(name, str):
        raise TypeError(f"the fields of a hash are str, not {type(name)!r}")
    return name.encode(errors="surrogateescape")


def _name(field: bytes) -> str:
    return field.decode(errors="surrogateescape")


_NO_FIELD = -2
"""What HPTTL, HPEXPIRE and HPERSIST answer for a missing field."""


def _putting(key: str, stored: bytes, ttl: Seconds | None) -> list[bytes]:
    """The command for `put`, without the key of the hash."""
    if ttl is None:
        return [b"HSET", _field(key), stored]
    return [b"HSETEX", b"PX", b"%d" % ttl_milliseconds(ttl), b"FIELDS", b"1", _field(key), stored]


def _expiring(key: str, ttl: Seconds | None) -> list[bytes]:
    """The same for `expire`."""
    first = [b"HPERSIST"] if ttl is None else [b"HPEXPIRE", b"%d" % ttl_milliseconds(ttl)]
    return [*first, b"FIELDS", b"1", _field(key)]


def _has_found(answers: list[int]) -> bool:
    return answers[0] != _NO_FIELD


def _seconds_left(answers: list[int]) -> float | None:
    return answers[0] / 1000 if answers[0] >= 0 else None


class AsyncHash(AsyncCollection[Item]):
    """A `Hash` for asyncio, with awaitable methods in place of operators."""

    _length = "HLEN"

    @overload
    async def get(self, key: str) -> Item | None: ...
    @overload
    async def get(self, key: str, default: Default) -> Item | Default: ...
    async def get(self, key: str, default: Any = None) -> Any:
        """The value of a field, or `default` if it does not exist."""
        stored = await self._ask("HGET", _field(key))
        return self._or_raise(key, default) if stored is None else self._item(stored)

    @overload
    async def get_many(self, keys: Iterable[str]) -> list[Item | None]: ...
    @overload
    async def get_many(self, keys: Iterable[str], default: Default) -> list[Item | Default]: ...
    async def get_many(self, keys: Iterable[str], default: Any = None) -> list[Any]:
        """The values of several fields at one moment, and `default` for those that do not exist."""
        fields = list(map(_field, as_list(keys, "keys")))
        found = await self._ask("HMGET", *fields) if fields else []
        return abbreviated([default if stored is None else self._item(stored) for stored in found])

    async def put(self, key: str, value: Item, *, ttl: Seconds | None = None) -> None:
        """Sets a field, which expires after `ttl` seconds, or never."""
        await self._ask(*_putting(key, self._stored(value), ttl))

    async def expire(self, key: str, ttl: Seconds | None) -> bool:
        """Lets a field expire after `ttl` seconds, or never. Returns whether it exists."""
        return _has_found(await self._ask(*_expiring(key, ttl)))

    async def ttl(self, key: str) -> float | None:
        """The seconds until a field expires, or None. Raises `NotFoundError` if it is missing."""
        if not _has_found(answers := await self._ask("HPTTL", "FIELDS", 1, _field(key))):
            self._or_raise(key)
        return _seconds_left(answers)

    async def delete(self, key: str) -> bool:
        """Deletes a field, and returns whether it existed."""
        return bool(await self._ask("HDEL", _field(key)))

    async def exists(self, key: str) -> bool:
        """Whether a field exists."""
        return bool(await self._ask("HEXISTS", _field(key)))

    @overload
    async def increment(self, key: str, by: int = ...) -> int: ...
    @overload
    async def increment(self, key: str, by: float) -> float: ...
    async def increment(self, key: str, by: float = 1) -> float:
        """Adds to the number in a field, and returns the result."""
        if isinstance(by, float):
            return float(await self._ask("HINCRBYFLOAT", _field(key), by))
        return int(await self._ask("HINCRBY", _field(key), by))

    async def setdefault(self, key: str, default: Any = None) -> Item:
        """The value of a field; stores `default` if there is none."""
        field = _field(key)
        _, stored = await self._ask_all(("HSETNX", field, self._stored(default)), ("HGET", field))
        return self._item(stored)

    @overload
    async def pop(self, key: str) -> Item: ...
    @overload
    async def pop(self, key: str, default: Default) -> Item | Default: ...
    async def pop(self, key: str, default: Any = Missing.MISSING) -> Any:
        """Deletes a field and returns its value."""
        stored = await self._take(_field(key))
        return self._or_raise(key, default) if stored is None else self._removed(stored)

    async def popitem(self) -> tuple[str, Item]:
        """Deletes any field, and returns its name and its value."""
        while (field := await self._ask("HRANDFIELD")) is not None:
            if (stored := await self._take(field)) is not None:
                return _name(field), self._removed(stored)
        raise NotFoundError(self._empty())

    async def _take(self, field: bytes) -> Any:
        return (await self._ask_all(("HGET", field), ("HDEL", field)))[0]

    async def update(self, other: Any = (), /, **more: Item) -> None:
        """Sets many fields at once."""
        pairs = [*as_pairs(other), *more.items()]
        await self._add(
            "HSET", [part for name, item in pairs for part in (_field(name), self._stored(item))]
        )

    async def copy(self) -> dict[str, Item]:
        """All fields, as they were at one moment."""
        fields = await self._ask("HGETALL")
        return {_name(field): self._item(stored) for field, stored in fields.items()}

    async def _names(self) -> Portions[str]:
        async for found in self._scanned("HSCAN"):
            yield list(map(_name, found[::2]))

    async def _pairs(self) -> Portions[tuple[str, Item]]:
        async for found in self._scanned("HSCAN"):
            yield list(zip(map(_name, found[::2]), map(self._item, found[1::2]), strict=True))

    def __aiter__(self) -> AsyncIterator[str]:
        return self.keys()

    async def keys(self) -> AsyncIterator[str]:
        """The names of the fields, for `async for`."""
        async for names in self._names():
            for name in names:
                yield name

    async def items(self) -> AsyncIterator[tuple[str, Item]]:
        """The pairs of name and value, for `async for`."""
        async for pairs in self._pairs():
            for pair in pairs:
                yield pair

    async def values(self) -> AsyncIterator[Item]:
        """The values, for `async for`."""
        async for _, item in self.items():
            yield item


class Hash(Collection, MutableMapping[str, Item]):
    """A dict under one key. Its fields have text as names, and are sorted by their bytes.

    >>> user = client.hash("user:7", codec="json")
    >>> user.update(name="Zoë", tags=["admin"])
    >>> user.increment("visits")
    1
    >>> user.copy()
    {'name': 'Zoë', 'tags': ['admin'], 'visits': 1}

    Each method is atomic. `dict(user)` reads the fields one by one: use `copy` instead.
    """

    _async: AsyncHash[Item]

    def __init__(self, work: AsyncHash[Item]) -> None:
        self._async = work

    def __getitem__(self, key: str) -> Item:
        return cast(Item, complete(self._async.get(key, Missing.MISSING)))

    def __setitem__(self, key: str, value: Item) -> None:
        complete(self._async.put(key, value))

    def __delitem__(self, key: str) -> None:
        if not self.delete(key):
            self._async._or_raise(key)

    def __contains__(self, key: Any) -> bool:
        return complete(self._async.exists(key))

    def __iter__(self) -> Iterator[str]:
        return one_by_one(self._async._names())

    def __eq__(self, other: object) -> bool:
        return has_same_pairs(self, other) if isinstance(other, Mapping) else NotImplemented

    @overload
    def get_many(self, keys: Iterable[str]) -> list[Item | None]: ...
    @overload
    def get_many(self, keys: Iterable[str], default: Default) -> list[Item | Default]: ...
    def get_many(self, keys: Iterable[str], default: Any = None) -> list[Any]:
        """The values of several fields at one moment, and `default` for those that do not exist."""
        return complete(self._async.get_many(keys, default))

    def put(self, key: str, value: Item, *, ttl: Seconds | None = None) -> None:
        """Sets a field, which expires after `ttl` seconds, or never.

        >>> codes = client.hash("login-codes", codec="str")
        >>> codes.put("ada", "417 902", ttl=600)
        >>> 500 < codes.ttl("ada") <= 600
        True
        """
        complete(self._async.put(key, value, ttl=ttl))

    def expire(self, key: str, ttl: Seconds | None) -> bool:
        """Lets a field expire after `ttl` seconds, or with None never. Returns whether it exists.

        Setting the field removes its expiry time, but `increment` keeps it.
        """
        return complete(self._async.expire(key, ttl))

    def ttl(self, key: str) -> float | None:
        """The seconds until a field expires, or None. Raises `NotFoundError` if it is missing."""
        return complete(self._async.ttl(key))

    def delete(self, key: str) -> bool:
        """Deletes a field, and returns whether it existed."""
        return complete(self._async.delete(key))

    @overload
    def increment(self, key: str, by: int = ...) -> int: ...
    @overload
    def increment(self, key: str, by: float) -> float: ...
    def increment(self, key: str, by: float = 1) -> float:
        """Adds to the number in a field, and returns the result. A missing field counts as 0.

        The number is stored as text, which the codec "json" reads as a number.
        """
        return complete(self._async.increment(key, by))

    def setdefault(self, key: str, default: Any = None) -> Item:
        """The value of a field; stores `default` if there is none. All callers get the same one."""
        return complete(self._async.setdefault(key, default))

    @overload
    def pop(self, key: str) -> Item: ...
    @overload
    def pop(self, key: str, default: Default) -> Item | Default: ...
    def pop(self, key: str, default: Any = Missing.MISSING) -> Any:
        """Deletes a field and returns its value. Of several callers, only one gets it."""
        return complete(self._async.pop(key, default))

    def popitem(self) -> tuple[str, Item]:
        """Deletes any field, and returns its name and its value."""
        return complete(self._async.popitem())

    def update(self, other: Any = (), /, **more: Item) -> None:
        """Sets many fields at once."""
        complete(self._async.update(other, **more))

    def copy(self) -> dict[str, Item]:
        """All fields, as they were at one moment."""
        return complete(self._async.copy())

    def items(self) -> ItemsView[str, Item]:
        """The pairs of name and value. An iteration sees those of one moment, up to 1 MiB."""
        return Items(self, self._async._pairs)

    def values(self) -> ValuesView[Item]:
        """The values, like `items`."""
        return Values(self, self._async._pairs)
