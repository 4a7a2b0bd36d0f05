"""The calls of both clients that return collections.

They have classes of their own, because the methods `list` and `set` hide these types from the
annotations of their class.
"""

import functools
from collections.abc import Callable
from typing import Any, Literal, TypeVar, cast, overload

from dkv._client.drivers import ASYNC, BLOCKING
from dkv.codecs import AnyCodec, Codec, Item, _Untyped
from dkv.hashes import AsyncHash, Hash
from dkv.lists import AsyncList, List
from dkv.ring import Key
from dkv.sets import AsyncSet, Set
from dkv.sorted_sets import AsyncSortedSet, SortedSet
from dkv.streams import AsyncStream, Stream

_Method = TypeVar("_Method", bound=Callable[..., Any])


def _pointing_to_put(method: _Method) -> _Method:
    """For users of redis-py, whose `set` stores a value."""

    @functools.wraps(method)
    def checked(*arguments: Any, **options: Any) -> Any:
        if len(arguments) > 2 or "value" in options:
            raise TypeError(
                "set(key) returns the set under a key; to store a value, use put(key, value)"
            )
        return method(*arguments, **options)

    return cast(_Method, checked)


class Collections:
    """A base class of `dkv.Client`."""

    @overload
    def hash(self, key: Key, *, codec: Literal["bytes"] = ...) -> Hash[bytes]: ...
    @overload
    def hash(self, key: Key, *, codec: Literal["str"]) -> Hash[str]: ...
    @overload
    def hash(self, key: Key, *, codec: _Untyped) -> Hash[Any]: ...
    @overload
    def hash(self, key: Key, *, codec: Codec[Item] | type[Item]) -> Hash[Item]: ...
    def hash(self, key: Key, *, codec: AnyCodec = "bytes") -> Hash[Any]:
        """The hash under `key` as a dict, whose values go through a codec; see `mapping`."""
        return Hash(AsyncHash(self, BLOCKING, key, codec))

    @overload
    def set(self, key: Key, *, codec: Literal["bytes"] = ...) -> Set[bytes]: ...
    @overload
    def set(self, key: Key, *, codec: Literal["str"]) -> Set[str]: ...
    @overload
    def set(self, key: Key, *, codec: _Untyped) -> Set[Any]: ...
    @overload
    def set(self, key: Key, *, codec: Codec[Item] | type[Item]) -> Set[Item]: ...
    @_pointing_to_put
    def set(self, key: Key, *, codec: AnyCodec = "bytes") -> Set[Any]:
        """The set under `key` as a `MutableSet`, whose members go through a codec."""
        return Set(AsyncSet(self, BLOCKING, key, codec))

    @overload
    def sorted_set(self, key: Key, *, codec: Literal["bytes"] = ...) -> SortedSet[bytes]: ...
    @overload
    def sorted_set(self, key: Key, *, codec: Literal["str"]) -> SortedSet[str]: ...
    @overload
    def sorted_set(self, key: Key, *, codec: _Untyped) -> SortedSet[Any]: ...
    @overload
    def sorted_set(self, key: Key, *, codec: Codec[Item] | type[Item]) -> SortedSet[Item]: ...
    def sorted_set(self, key: Key, *, codec: AnyCodec = "bytes") -> SortedSet[Any]:
        """The sorted set under `key` as a dict from members to scores, with ranges of both."""
        return SortedSet(AsyncSortedSet(self, BLOCKING, key, codec))

    @overload
    def list(self, key: Key, *, codec: Literal["bytes"] = ...) -> List[bytes]: ...
    @overload
    def list(self, key: Key, *, codec: Literal["str"]) -> List[str]: ...
    @overload
    def list(self, key: Key, *, codec: _Untyped) -> List[Any]: ...
    @overload
    def list(self, key: Key, *, codec: Codec[Item] | type[Item]) -> List[Item]: ...
    def list(self, key: Key, *, codec: AnyCodec = "bytes") -> List[Any]:
        """The list under `key` as a `MutableSequence` that also has the ends of a deque."""
        return List(AsyncList(self, BLOCKING, key, codec))

    @overload
    def stream(self, key: Key, *, codec: Literal["bytes"] = ...) -> Stream[bytes]: ...
    @overload
    def stream(self, key: Key, *, codec: Literal["str"]) -> Stream[str]: ...
    @overload
    def stream(self, key: Key, *, codec: _Untyped) -> Stream[Any]: ...
    @overload
    def stream(self, key: Key, *, codec: Codec[Item] | type[Item]) -> Stream[Item]: ...
    def stream(self, key: Key, *, codec: AnyCodec = "bytes") -> Stream[Any]:
        """The stream under `key`, whose entries have fields with values that go through a codec."""
        return Stream(AsyncStream(self, BLOCKING, key, codec))


class AsyncCollections:
    """A base class of `dkv.aio.Client`."""

    @overload
    def hash(self, key: Key, *, codec: Literal["bytes"] = ...) -> AsyncHash[bytes]: ...
    @overload
    def hash(self, key: Key, *, codec: Literal["str"]) -> AsyncHash[str]: ...
    @overload
    def hash(self, key: Key, *, codec: _Untyped) -> AsyncHash[Any]: ...
    @overload
    def hash(self, key: Key, *, codec: Codec[Item] | type[Item]) -> AsyncHash[Item]: ...
    def hash(self, key: Key, *, codec: AnyCodec = "bytes") -> AsyncHash[Any]:
        """The hash under `key`; see `dkv.Client.hash`."""
        return AsyncHash(self, ASYNC, key, codec)

    @overload
    def set(self, key: Key, *, codec: Literal["bytes"] = ...) -> AsyncSet[bytes]: ...
    @overload
    def set(self, key: Key, *, codec: Literal["str"]) -> AsyncSet[str]: ...
    @overload
    def set(self, key: Key, *, codec: _Untyped) -> AsyncSet[Any]: ...
    @overload
    def set(self, key: Key, *, codec: Codec[Item] | type[Item]) -> AsyncSet[Item]: ...
    @_pointing_to_put
    def set(self, key: Key, *, codec: AnyCodec = "bytes") -> AsyncSet[Any]:
        """The set under `key`; see `dkv.Client.set`."""
        return AsyncSet(self, ASYNC, key, codec)

    @overload
    def sorted_set(self, key: Key, *, codec: Literal["bytes"] = ...) -> AsyncSortedSet[bytes]: ...
    @overload
    def sorted_set(self, key: Key, *, codec: Literal["str"]) -> AsyncSortedSet[str]: ...
    @overload
    def sorted_set(self, key: Key, *, codec: _Untyped) -> AsyncSortedSet[Any]: ...
    @overload
    def sorted_set(self, key: Key, *, codec: Codec[Item] | type[Item]) -> AsyncSortedSet[Item]: ...
    def sorted_set(self, key: Key, *, codec: AnyCodec = "bytes") -> AsyncSortedSet[Any]:
        """The sorted set under `key`; see `dkv.Client.sorted_set`."""
        return AsyncSortedSet(self, ASYNC, key, codec)

    @overload
    def list(self, key: Key, *, codec: Literal["bytes"] = ...) -> AsyncList[bytes]: ...
    @overload
    def list(self, key: Key, *, codec: Literal["str"]) -> AsyncList[str]: ...
    @overload
    def list(self, key: Key, *, codec: _Untyped) -> AsyncList[Any]: ...
    @overload
    def list(self, key: Key, *, codec: Codec[Item] | type[Item]) -> AsyncList[Item]: ...
    def list(self, key: Key, *, codec: AnyCodec = "bytes") -> AsyncList[Any]:
        """The list under `key`; see `dkv.Client.list`."""
        return AsyncList(self, ASYNC, key, codec)

    @overload
    def stream(self, key: Key, *, codec: Literal["bytes"] = ...) -> AsyncStream[bytes]: ...
    @overload
    def stream(self, key: Key, *, codec: Literal["str"]) -> AsyncStream[str]: ...
    @overload
    def stream(self, key: Key, *, codec: _Untyped) -> AsyncStream[Any]: ...
    @overload
    def stream(self, key: Key, *, codec: Codec[Item] | type[Item]) -> AsyncStream[Item]: ...
    def stream(self, key: Key, *, codec: AnyCodec = "bytes") -> AsyncStream[Any]:
        """The stream under `key`; see `dkv.Client.stream`."""
        return AsyncStream(self, ASYNC, key, codec)
