"""The collections of a pipeline, whose methods queue one command each; see dkv/pipelines.py."""

import math
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Generic, TypeVar, overload

from dkv._client.calls import as_list, as_pairs, key_bytes
from dkv._client.collection import first_and_last, position
from dkv._client.requests import argument
from dkv._timeout import Seconds
from dkv.codecs import AnyCodec, codec_of, decoded
from dkv.errors import Error, PreconditionError
from dkv.hashes import _expiring, _field, _has_found, _name, _putting, _seconds_left
from dkv.lists import _span
from dkv.ring import Key
from dkv.sorted_sets import Inclusive, _ends, _score, _scored
from dkv.streams import Entry, _addition, _between, _ids, _trimming

Item = TypeVar("Item")
Result = TypeVar("Result", covariant=True)

_UNSENT: Any = object()


class Reply(Generic[Result]):
    """The result of a call in a pipeline, available once the pipeline has run."""

    __slots__ = ("_command", "_convert", "_result")

    def __init__(self, command: list[bytes], convert: Callable[[Any], Result] | None) -> None:
        self._command, self._convert = command, convert
        self._result: Result | Error = _UNSENT

    @property
    def value(self) -> Result:
        """The result. Raises the error of the call if it has failed."""
        if self._result is _UNSENT:
            raise PreconditionError("no reply yet: read `value` after the pipeline has run")
        if isinstance(self._result, Error):
            raise self._result
        return self._result

    def __bool__(self) -> bool:
        raise TypeError("a Reply is neither true nor false: test its `value`")

    def __repr__(self) -> str:
        shown = "pending" if self._result is _UNSENT else f"{self._result!r:.200}"
        return f"<dkv.pipelines.Reply: {shown}>"


def nothing(_: object) -> None:
    """The result of a call that has none."""


def _is_found(answer: object) -> bool:
    return answer is not None


class _Queued(Generic[Item]):
    _length: bytes

    def __init__(self, queue: list[Reply[Any]], key: Key, codec: AnyCodec) -> None:
        self._queue, self._key, self._codec = queue, key_bytes(key), codec_of(codec)

    def length(self) -> Reply[int]:
        """The number of items."""
        return self._ask(int, self._length)

    def _ask(self, convert: Callable[[Any], Any], name: bytes, *words: bytes) -> Reply[Any]:
        self._queue.append(reply := Reply([name, self._key, *words], convert))
        return reply

    def _ask_for_items(
        self, convert: Callable[[Any], Any], name: bytes, words: list[bytes], empty: Any = 0
    ) -> Reply[Any]:
        """Redis refuses such a command without items. An ECHO takes its place then."""
        if words:
            return self._ask(convert, name, *words)
        self._queue.append(reply := Reply([b"ECHO", b""], lambda _: convert(empty)))
        return reply

    def _stored(self, item: Item) -> bytes:
        return argument(self._codec.dumps(item))

    def _all_stored(self, *several: Iterable[Item]) -> list[bytes]:
        return [self._stored(item) for items in several for item in as_list(items, "items")]

    def _item(self, stored: bytes | None) -> Any:
        return None if stored is None else decoded(self._codec, self._key, stored)

    def _items(self, found: Iterable[bytes | None]) -> list[Any]:
        return list(map(self._item, found))


class PipelineHash(_Queued[Item]):
    """A `dkv.hashes.Hash` in a pipeline."""

    _length = b"HLEN"

    def get(self, key: str) -> Reply[Item | None]:
        """The value of a field, or None."""
        return self._ask(self._item, b"HGET", _field(key))

    def get_many(self, keys: Iterable[str]) -> Reply[list[Item | None]]:
        """The values of several fields."""
        return self._ask_for_items(self._items, b"HMGET", [*map(_field, as_list(keys, "keys"))], [])

    def exists(self, key: str) -> Reply[bool]:
        """Whether a field exists."""
        return self._ask(bool, b"HEXISTS", _field(key))

    def copy(self) -> Reply[dict[str, Item]]:
        """All fields."""
        return self._ask(lambda all: {_name(k): self._item(v) for k, v in all.items()}, b"HGETALL")

    def put(self, key: str, value: Item, *, ttl: Seconds | None = None) -> Reply[None]:
        """Sets a field, which expires after `ttl` seconds, or never."""
        return self._ask(nothing, *_putting(key, self._stored(value), ttl))

    __setitem__ = put

    def expire(self, key: str, ttl: Seconds | None) -> Reply[bool]:
        """Lets a field expire after `ttl` seconds, or never. Tells whether it exists."""
        return self._ask(_has_found, *_expiring(key, ttl))

    def ttl(self, key: str) -> Reply[float | None]:
        """The seconds until a field expires. None if it never does, or is missing."""
        return self._ask(_seconds_left, b"HPTTL", b"FIELDS", b"1", _field(key))

    def update(self, other: Any = (), /, **more: Item) -> Reply[None]:
        """Sets many fields at once."""
        words: list[bytes] = []
        for name, item in (*as_pairs(other), *more.items()):
            words += _field(name), argument(self._codec.dumps(item))
        return self._ask_for_items(nothing, b"HSET", words)

    def increment(self, key: str, by: float = 1) -> Reply[float]:
        """Adds to the number in a field, and gives the result."""
        if isinstance(by, float):
            return self._ask(float, b"HINCRBYFLOAT", _field(key), argument(by))
        return self._ask(int, b"HINCRBY", _field(key), argument(by))

    def delete(self, key: str) -> Reply[bool]:
        """Deletes a field, and tells whether it existed."""
        return self._ask(bool, b"HDEL", _field(key))


class PipelineSet(_Queued[Item]):
    """A `dkv.sets.Set` in a pipeline."""

    _length = b"SCARD"

    def exists(self, value: Item) -> Reply[bool]:
        """Whether `value` is a member."""
        return self._ask(bool, b"SISMEMBER", self._stored(value))

    def copy(self) -> Reply[set[Item]]:
        """All members."""
        return self._ask(lambda found: set(self._items(found)), b"SMEMBERS")

    def add(self, value: Item) -> Reply[None]:
        """Adds a member."""
        return self._ask(nothing, b"SADD", self._stored(value))

    def discard(self, value: Item) -> Reply[None]:
        """Removes a member, if it is one."""
        return self._ask(nothing, b"SREM", self._stored(value))

    def update(self, *others: Iterable[Item]) -> Reply[int]:
        """Adds many members, and tells how many were new."""
        return self._ask_for_items(int, b"SADD", self._all_stored(*others))

    def difference_update(self, *others: Iterable[Item]) -> Reply[int]:
        """Removes many members, and tells how many there were."""
        return self._ask_for_items(int, b"SREM", self._all_stored(*others))

    def pop(self) -> Reply[Item | None]:
        """Removes a random member and gives it, or None."""
        return self._ask(self._item, b"SPOP")


class PipelineSortedSet(_Queued[Item]):
    """A `dkv.sorted_sets.SortedSet` in a pipeline."""

    _length = b"ZCARD"

    def get(self, key: Item) -> Reply[float | None]:
        """The score of a member, or None."""
        return self._ask(lambda score: score, b"ZSCORE", self._stored(key))

    def rank(self, key: Item, *, reverse: bool = False) -> Reply[int | None]:
        """The position of a member, or None."""
        return self._ask(lambda rank: rank, b"ZREVRANK" if reverse else b"ZRANK", self._stored(key))

    def by_rank(
        self, start: int | None = None, stop: int | None = None, *, reverse: bool = False
    ) -> Reply[list[tuple[Item, float]]]:
        """The members and scores at the positions `[start:stop]`."""
        return self._range(list, *first_and_last(start, stop), *["REV"] * reverse)

    def by_score(
        self,
        low: float = -math.inf,
        high: float = math.inf,
        *,
        inclusive: Inclusive = "both",
        reverse: bool = False,
        offset: int = 0,
        limit: int | None = None,
    ) -> Reply[list[tuple[Item, float]]]:
        """The members with scores from `low` to `high`, and these scores."""
        return self._range(list, *_scored(_ends(low, high, inclusive), reverse, offset, limit))

    def count(
        self, low: float = -math.inf, high: float = math.inf, *, inclusive: Inclusive = "both"
    ) -> Reply[int]:
        """The number of members with scores from `low` to `high`."""
        return self._ask(int, b"ZCOUNT", *map(argument, _ends(low, high, inclusive)))

    def exists(self, key: Item) -> Reply[bool]:
        """Whether `key` is a member."""
        return self._ask(_is_found, b"ZSCORE", self._stored(key))

    def copy(self) -> Reply[dict[Item, float]]:
        """All members and scores."""
        return self._range(dict, 0, -1)

    def _range(self, kind: Callable[[Any], Any], *options: Any) -> Reply[Any]:
        def convert(pairs: Any) -> Any:
            return kind((self._item(stored), score) for stored, score in pairs)

        return self._ask(convert, b"ZRANGE", *map(argument, options), b"WITHSCORES")

    def put(self, key: Item, value: float) -> Reply[None]:
        """Adds a member, or changes its score."""
        return self.update([(key, value)])

    __setitem__ = put

    def update(self, other: Any = (), /, **more: float) -> Reply[None]:
        """Sets the scores of many members at once."""
        pairs: list[tuple[Any, float]] = [*as_pairs(other), *more.items()]
        words = [
            word for one, score in pairs for word in (_score(score).encode(), self._stored(one))
        ]
        return self._ask_for_items(nothing, b"ZADD", words)

    def increment(self, key: Item, by: float = 1) -> Reply[float]:
        """Adds to the score of a member, and gives the result."""
        return self._ask(float, b"ZINCRBY", _score(by).encode(), self._stored(key))

    def delete(self, key: Item) -> Reply[bool]:
        """Removes a member, and tells whether it was one."""
        return self._ask(bool, b"ZREM", self._stored(key))

    def popitem(self, last: bool = True) -> Reply[tuple[Item, float] | None]:
        """Removes the member with the highest score, or the lowest, and gives both, or None."""

        def convert(pair: Any) -> Any:
            return (self._item(pair[0]), pair[1]) if pair else None

        return self._ask(convert, b"ZPOPMAX" if last else b"ZPOPMIN")

    def remove_by_rank(self, start: int | None, stop: int | None) -> Reply[int]:
        """Removes the members at the positions `[start:stop]`, and gives their number."""
        return self._ask(int, b"ZREMRANGEBYRANK", *map(argument, first_and_last(start, stop)))

    def remove_by_score(
        self, low: float, high: float, *, inclusive: Inclusive = "both"
    ) -> Reply[int]:
        """Removes the members with scores from `low` to `high`, and gives their number."""
        return self._ask(int, b"ZREMRANGEBYSCORE", *map(argument, _ends(low, high, inclusive)))


class PipelineList(_Queued[Item]):
    """A `dkv.lists.List` in a pipeline."""

    _length = b"LLEN"

    @overload
    def get(self, index: int) -> Reply[Item | None]: ...
    @overload
    def get(self, index: slice) -> Reply[list[Item]]: ...
    def get(self, index: int | slice) -> Reply[Any]:
        """The item at a position, or None; or the items of a slice."""
        if not isinstance(index, slice):
            return self._ask(self._item, b"LINDEX", argument(position(index)))
        step, ends = index.indices(0)[2], map(argument, _span(index))
        return self._ask(lambda some: self._items(some[::step]), b"LRANGE", *ends)

    def put(self, index: int, value: Item) -> Reply[None]:
        """Replaces the item at a position."""
        return self._ask(nothing, b"LSET", argument(position(index)), self._stored(value))

    __setitem__ = put

    def exists(self, value: Item) -> Reply[bool]:
        """Whether an item is `value`."""
        return self._ask(_is_found, b"LPOS", self._stored(value))

    def count(self, value: Item) -> Reply[int]:
        """How many items are `value`."""
        return self._ask(len, b"LPOS", self._stored(value), b"COUNT", b"0")

    def remove(self, value: Item) -> Reply[None]:
        """Removes the first item that is `value`, if there is one."""
        return self._ask(nothing, b"LREM", b"1", self._stored(value))

    def copy(self) -> Reply[list[Item]]:
        """All items."""
        return self._ask(self._items, b"LRANGE", b"0", b"-1")

    def append(self, value: Item) -> Reply[None]:
        """Adds an item at the right end."""
        return self._ask(nothing, b"RPUSH", self._stored(value))

    def appendleft(self, value: Item) -> Reply[None]:
        """Adds an item at the left end."""
        return self._ask(nothing, b"LPUSH", self._stored(value))

    def extend(self, values: Iterable[Item]) -> Reply[None]:
        """Adds many items at the right end."""
        return self._ask_for_items(nothing, b"RPUSH", self._all_stored(values))

    def extendleft(self, values: Iterable[Item]) -> Reply[None]:
        """Adds many items at the left end. The last one becomes the first."""
        return self._ask_for_items(nothing, b"LPUSH", self._all_stored(values))

    def pop(self) -> Reply[Item | None]:
        """Removes the last item and gives it, or None."""
        return self._ask(self._item, b"RPOP")

    def popleft(self) -> Reply[Item | None]:
        """Removes the first item and gives it, or None."""
        return self._ask(self._item, b"LPOP")

    def trim(self, start: int | None, stop: int | None = None) -> Reply[None]:
        """Keeps only the items `[start:stop]`."""
        return self._ask(nothing, b"LTRIM", *map(argument, first_and_last(start, stop)))


class PipelineStream(_Queued[Item]):
    """A `dkv.streams.Stream` in a pipeline."""

    _length = b"XLEN"

    def append(
        self, fields: Mapping[str, Item], *, id: str = "*", max_length: int | None = None
    ) -> Reply[str]:
        """Adds an entry, and gives its id."""
        return self._ask(_name, *map(argument, _addition(self._stored, fields, id, max_length)))

    def delete(self, *entries: Entry[Any] | str) -> Reply[int]:
        """Deletes entries, and tells how many of them existed."""
        return self._ask_for_items(int, b"XDEL", [*map(argument, _ids(entries))])

    def trim(self, max_length: int | None = None, *, before: str | None = None) -> Reply[int]:
        """Removes the oldest entries, and gives their number."""
        return self._ask(int, *map(argument, _trimming(max_length, before)))

    def range(
        self, first: str = "-", last: str = "+", *, count: int | None = None, reverse: bool = False
    ) -> Reply[list[Entry[Item]]]:
        """The entries from the id `first` to the id `last`."""
        return self._ask(self._entries, *map(argument, _between(first, last, count, reverse)))

    def _entries(self, found: Any) -> list[Entry[Item]]:
        return [
            Entry(_name(id), dict(zip(map(_name, all[::2]), self._items(all[1::2]), strict=True)))
            for id, all in found
        ]
