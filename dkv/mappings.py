"""The keys with one prefix as a dict of objects, made by `Client.mapping`."""

import contextlib
import itertools
from collections.abc import (
    AsyncIterator,
    Callable,
    ItemsView,
    Iterable,
    Iterator,
    Mapping,
    MutableMapping,
    ValuesView,
)
from typing import TYPE_CHECKING, Any, Generic, TypeVar, overload

from dkv._client import conditional, contention
from dkv._client.calls import (
    Default,
    Missing,
    as_list,
    as_pairs,
    key_bytes,
    no_such_key,
)
from dkv._client.drivers import ASYNC, BLOCKING, Driver, complete
from dkv._client.encoding import is_about_long
from dkv._client.listing import Form
from dkv._client.values import Bytes
from dkv._sequences import abbreviated
from dkv._timeout import Seconds, ttl_milliseconds
from dkv.codecs import AnyCodec, codec_of, decoded
from dkv.errors import Error, NotFoundError, WrongTypeError
from dkv.ring import Key
from dkv.updates import DELETE, IF_PRESENT, PUT, Condition, condition, replacement
from dkv.version import Version
from dkv.watches import AsyncWatch, Watch, _decoder

if TYPE_CHECKING:
    from dkv import aio
    from dkv._client.keys import Keys

Item = TypeVar("Item")

BATCH = 2000
"""The keys that `clear` deletes at once."""

_MISSING = Missing.MISSING


class _Coded(Generic[Item]):
    """Converts the keys and the values of a mapping."""

    def __init__(self, prefix: Key, codec: AnyCodec, ttl: Seconds | None) -> None:
        ttl_milliseconds(ttl)
        self._prefix, self._codec, self._ttl = key_bytes(prefix), codec_of(codec), ttl

    def __repr__(self) -> str:
        kind = type(self)
        return f"<{kind.__module__}.{kind.__name__} of the keys with the prefix {self._prefix!r}>"

    def _key(self, name: str) -> bytes:
        if not isinstance(name, str):
            raise TypeError(f"the keys of a mapping are str, not {type(name)!r}")
        return self._prefix + name.encode(errors="surrogateescape")

    def _name(self, key: bytes) -> str:
        return key[len(self._prefix) :].decode(errors="surrogateescape")

    def _item(self, key: bytes, stored: bytes) -> Item:
        item: Item = decoded(self._codec, key, stored)
        return item

    def _items(self, keys: list[bytes], found: list[bytes | None], default: Any) -> list[Any]:
        pairs = zip(keys, found, strict=True)
        return [default if stored is None else self._item(key, stored) for key, stored in pairs]

    def _keys(self, names: Iterable[str]) -> list[bytes]:
        return [self._key(name) for name in as_list(names, "keys")]


class _Shared(_Coded[Item]):
    """The code that both kinds of mappings share; see dkv._client.drivers."""

    _driver: Driver

    def __init__(
        self, client: "Keys | aio.Client", prefix: Key, codec: AnyCodec, ttl: Seconds | None
    ) -> None:
        super().__init__(prefix, codec, ttl)
        self._client: Any = client

    async def _get_many(self, names: Iterable[str], default: Any) -> list[Any]:
        keys = self._keys(names)
        found = await self._driver.result(self._client.get_many(keys))
        return abbreviated(self._items(keys, found, default))

    async def _expire(self, name: str, ttl: Seconds | None) -> bool:
        return bool(await self._driver.result(self._client.expire(self._key(name), ttl)))

    async def _time_left(self, name: str) -> float | None:
        left: float | None = await self._driver.result(self._client.ttl(self._key(name)))
        return left

    def _put(self, name: str, item: Item, ttl: Seconds | None) -> Any:
        ttl = self._ttl if ttl is None else ttl
        return self._client.put(self._key(name), self._codec.dumps(item), ttl=ttl)

    def _put_many(self, other: Any, more: Mapping[str, Item]) -> Any:
        items = [*as_pairs(other), *more.items()]
        pairs = {self._key(name): self._codec.dumps(item) for name, item in items}
        return self._client.put_many(pairs, ttl=self._ttl)

    async def _exists(self, name: str) -> bool:
        (found,) = await self._driver.result(self._client._get_short([self._key(name)]))
        if isinstance(found, WrongTypeError):
            return False
        if isinstance(found, Error) and not is_about_long(found):
            raise found
        return found is not None

    async def _delete(self, name: str) -> bool:
        return await self._holds(DELETE, self._key(name), None, IF_PRESENT)

    async def _holds(self, op: int, key: bytes, stored: Bytes | None, asked: Condition) -> bool:
        """Makes a conditional write, and returns whether its condition has held."""
        return await conditional.writes(self._client, self._driver, op, key, stored, asked)

    async def _latest(self, key: bytes) -> tuple[Item, Version] | None:
        try:
            found = await self._driver.result(self._client.get_versioned(key, read="quorum"))
        except NotFoundError:
            return None
        return self._item(key, found.value), found.version

    async def _replaces(self, key: bytes, stored: Bytes, version: Version | None) -> bool:
        """Writes if the key still has this version; None: if it still does not exist."""
        return await self._holds(PUT, key, stored, replacement(version, self._ttl))

    async def _deletes(self, key: bytes, version: Version) -> bool:
        asked = condition(False, version)
        assert asked
        return await self._holds(DELETE, key, None, asked)

    async def _update_value(self, name: str, change: Callable[[Item], Item], default: Any) -> Item:
        key = self._key(name)

        async def attempt() -> tuple[bool, Item]:
            former, version = await self._latest(key) or (_or_raise(key, default), None)
            item = change(former)
            return await self._replaces(key, self._codec.dumps(item), version), item

        return await contention.repeat(self._client, self._driver, key, attempt)

    async def _setdefault(self, name: str, default: Item) -> Item:
        key = self._key(name)
        while not (found := await self._latest(key)):
            if await self._replaces(key, self._codec.dumps(default), None):
                return default
        return found[0]

    async def _pop(self, name: str, default: Any) -> Any:
        key = self._key(name)
        while found := await self._latest(key):
            if await self._deletes(key, found[1]):
                return found[0]
        return _or_raise(key, default)


def _or_raise(key: bytes, default: Any) -> Any:
    if default is _MISSING:
        raise NotFoundError(no_such_key(key))
    return default


class TypedMapping(_Shared[Item], MutableMapping[str, Item]):
    """A dict whose items are in the cluster. Its keys are text, and do not include the prefix.

    >>> users = client.mapping("user:", codec="json")
    >>> users["42"] = {"name": "Zoë"}
    >>> users.update_value("42", lambda user: {**user, "visits": 1})
    {'name': 'Zoë', 'visits': 1}
    >>> list(users), client.get("user:42").decode()
    (['42'], '{"name":"Zoë","visits":1}')

    Each read returns a new object: changing it changes nothing in the cluster. `len`, iteration and
    `clear` list keys, and cost as much as `Client.keys`. Like `in`, they pass over keys that hold
    collections; reading such a key raises `WrongTypeError`.
    """

    _driver = BLOCKING

    def __getitem__(self, key: str) -> Item:
        whole = self._key(key)
        return self._item(whole, self._client.get(whole))

    def __setitem__(self, key: str, value: Item) -> None:
        self._put(key, value, None)

    def __delitem__(self, key: str) -> None:
        if not self.delete(key):
            raise NotFoundError(no_such_key(self._key(key)))

    def __contains__(self, key: Any) -> bool:
        return complete(self._exists(key))

    def __iter__(self) -> Iterator[str]:
        return map(self._name, self._listed(Form.STRING_KEYS))

    def __len__(self) -> int:
        return sum(1 for _ in self._listed(Form.STRING_KEYS))

    def __bool__(self) -> bool:
        with contextlib.closing(self._listed(Form.STRING_KEYS)) as keys:
            return any(keys)

    def _listed(self, form: Form) -> Any:
        return self._client._listed(form, self._prefix)

    def _pairs(self) -> Iterator[tuple[str, Item]]:
        for key, stored in self._listed(Form.PAIRS):
            yield self._name(key), self._item(key, stored)

    def items(self) -> ItemsView[str, Item]:
        """The pairs of key and value. They come in pages, not with one read for each key."""
        return _Items(self)

    def values(self) -> ValuesView[Item]:
        """The values, like `items`."""
        return _Values(self)

    def put(self, key: str, value: Item, *, ttl: Seconds | None = None) -> None:
        """Like an assignment. `ttl` replaces the time to live of the mapping."""
        self._put(key, value, ttl)

    def delete(self, key: str) -> bool:
        """Deletes `key`, and returns whether it existed."""
        return complete(self._delete(key))

    @overload
    def get_many(self, keys: Iterable[str]) -> list[Item | None]: ...
    @overload
    def get_many(self, keys: Iterable[str], default: Default) -> list[Item | Default]: ...
    def get_many(self, keys: Iterable[str], default: Any = None) -> list[Any]:
        """The values of `keys`, in the same order, and `default` for those that do not exist."""
        return complete(self._get_many(keys, default))

    def expire(self, key: str, ttl: Seconds | None) -> bool:
        """Lets `key` expire after `ttl` seconds, or with None never. Returns whether it exists."""
        return complete(self._expire(key, ttl))

    def ttl(self, key: str) -> float | None:
        """The seconds until `key` expires, or None if it never does; see `Client.ttl`."""
        return complete(self._time_left(key))

    def update_value(
        self, key: str, change: Callable[[Item], Item], default: Item | Missing = _MISSING
    ) -> Item:
        """Replaces the value by `change(value)`, and returns the new one.

        If another client writes the key meanwhile, this begins again, so no change is lost and
        `change` may run several times. A missing key counts as `default`; without one, this raises
        `NotFoundError`. The key keeps its time to live, unless the mapping has one.
        """
        return complete(self._update_value(key, change, default))

    def setdefault(self, key: str, default: Any = None) -> Item:
        """The value of `key`; stores `default` if there is none. All callers get the same one."""
        return complete(self._setdefault(key, default))

    @overload
    def pop(self, key: str) -> Item: ...
    @overload
    def pop(self, key: str, default: Default) -> Item | Default: ...
    def pop(self, key: str, default: Any = _MISSING) -> Any:
        """Deletes `key` and returns its value. Of several callers, only one gets it."""
        return complete(self._pop(key, default))

    def update(self, other: Any = (), /, **more: Item) -> None:
        """Stores many values, in batches like `Client.put_many`."""
        self._put_many(other, more)

    def watch(self, *keys: str, timeout: Seconds | None = None) -> Watch:
        """Follows these keys of the mapping; see `Client.watch`."""
        return Watch(self._client, keys, _decoder(self._codec), timeout, self._key)

    def clear(self) -> None:
        """Deletes all keys with the prefix, except collections."""
        keys = self._listed(Form.STRING_KEYS)
        while some := list(itertools.islice(keys, BATCH)):
            complete(conditional.clear(self._client, BLOCKING, some))


class _Items(ItemsView[str, Item]):
    _mapping: TypedMapping[Item]

    def __iter__(self) -> Iterator[tuple[str, Item]]:
        return self._mapping._pairs()


class _Values(ValuesView[Item]):
    _mapping: TypedMapping[Item]

    def __iter__(self) -> Iterator[Item]:
        return (item for _, item in self._mapping._pairs())


class AsyncTypedMapping(_Shared[Item]):
    """A `TypedMapping` for asyncio, with awaitable methods in place of operators."""

    _driver = ASYNC

    @overload
    async def get(self, key: str) -> Item | None: ...
    @overload
    async def get(self, key: str, default: Default) -> Item | Default: ...
    async def get(self, key: str, default: Any = None) -> Any:
        """The value of `key`, or `default` if it does not exist."""
        whole = self._key(key)
        stored = await self._client.get(whole, None)
        return default if stored is None else self._item(whole, stored)

    async def put(self, key: str, value: Item, *, ttl: Seconds | None = None) -> None:
        """Stores `value`. `ttl` replaces the time to live of the mapping."""
        await self._put(key, value, ttl)

    async def delete(self, key: str) -> bool:
        """Deletes `key`, and returns whether it existed."""
        return await self._delete(key)

    async def exists(self, key: str) -> bool:
        """Whether `key` exists."""
        return await self._exists(key)

    async def count(self) -> int:
        """The number of keys. Lists them all."""
        count = 0
        async for _ in self._client._listed(Form.STRING_KEYS, self._prefix):
            count += 1
        return count

    def __aiter__(self) -> AsyncIterator[str]:
        return self.keys()

    async def keys(self) -> AsyncIterator[str]:
        """The keys, for `async for`."""
        async for key in self._client._listed(Form.STRING_KEYS, self._prefix):
            yield self._name(key)

    async def items(self) -> AsyncIterator[tuple[str, Item]]:
        """The pairs of key and value, for `async for`."""
        async for key, stored in self._client._listed(Form.PAIRS, self._prefix):
            yield self._name(key), self._item(key, stored)

    async def values(self) -> AsyncIterator[Item]:
        """The values, for `async for`."""
        async for _, item in self.items():
            yield item

    @overload
    async def get_many(self, keys: Iterable[str]) -> list[Item | None]: ...
    @overload
    async def get_many(self, keys: Iterable[str], default: Default) -> list[Item | Default]: ...
    async def get_many(self, keys: Iterable[str], default: Any = None) -> list[Any]:
        """The values of `keys`, in the same order, and `default` for those that do not exist."""
        return await self._get_many(keys, default)

    async def expire(self, key: str, ttl: Seconds | None) -> bool:
        """Lets `key` expire after `ttl` seconds, or with None never. Returns whether it exists."""
        return await self._expire(key, ttl)

    async def ttl(self, key: str) -> float | None:
        """The seconds until `key` expires, or None if it never does; see `Client.ttl`."""
        return await self._time_left(key)

    async def update_value(
        self, key: str, change: Callable[[Item], Item], default: Item | Missing = _MISSING
    ) -> Item:
        """Replaces the value by `change(value)`; see `TypedMapping.update_value`."""
        return await self._update_value(key, change, default)

    async def setdefault(self, key: str, default: Any = None) -> Item:
        """The value of `key`; stores `default` if there is none. All callers get the same one."""
        return await self._setdefault(key, default)

    @overload
    async def pop(self, key: str) -> Item: ...
    @overload
    async def pop(self, key: str, default: Default) -> Item | Default: ...
    async def pop(self, key: str, default: Any = _MISSING) -> Any:
        """Deletes `key` and returns its value. Of several callers, only one gets it."""
        return await self._pop(key, default)

    async def update(
        self, other: Mapping[str, Item] | Iterable[tuple[str, Item]] = (), /, **more: Item
    ) -> None:
        """Stores many values, in batches like `Client.put_many`."""
        await self._put_many(other, more)

    def watch(self, *keys: str, timeout: Seconds | None = None) -> AsyncWatch:
        """Follows these keys of the mapping; see `dkv.Client.watch`."""
        return AsyncWatch(self._client, keys, _decoder(self._codec), timeout, self._key)

    async def clear(self) -> None:
        """Deletes all keys with the prefix, except collections."""
        some: list[bytes] = []
        async for key in self._client._listed(Form.STRING_KEYS, self._prefix):
            some.append(key)
            if len(some) == BATCH:
                await conditional.clear(self._client, ASYNC, some)
                some = []
        await conditional.clear(self._client, ASYNC, some)
