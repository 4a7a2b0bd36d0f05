"""A sorted set as a dict from members to scores, made by `Client.sorted_set`."""

import math
from collections.abc import AsyncIterator, ItemsView, Iterator, Mapping, MutableMapping, ValuesView
from typing import Any, Literal, TypeVar, cast, overload

from dkv._client.calls import Default, Missing, as_pairs
from dkv._client.collection import (
    AsyncCollection,
    Collection,
    Items,
    Portions,
    Values,
    first_and_last,
    has_same_pairs,
    one_by_one,
    position,
)
from dkv._client.drivers import complete
from dkv._timeout import Seconds
from dkv.errors import InvalidArgumentError, NotFoundError

Item = TypeVar("Item")

Inclusive = Literal["both", "low", "high", "neither"]
"""Which ends belong to a range of scores."""

_EXCLUDES = {"both": ("", ""), "low": ("", "("), "high": ("(", ""), "neither": ("(", "(")}


def _score(number: float) -> str:
    if isinstance(number, str | bytes | bytearray) or not hasattr(number, "__float__"):
        raise TypeError(f"a score must be a number, not {type(number)!r}")
    if math.isnan(number):
        raise InvalidArgumentError("a score cannot be NaN")
    return repr(float(number))


def _ends(low: float, high: float, inclusive: Inclusive) -> tuple[str, str]:
    if inclusive not in _EXCLUDES:
        raise InvalidArgumentError(
            f'inclusive must be "both", "low", "high" or "neither", not {inclusive!r}'
        )
    before_low, before_high = _EXCLUDES[inclusive]
    return before_low + _score(low), before_high + _score(high)


def _scored(ends: tuple[str, str], reverse: bool, offset: int, limit: int | None) -> list[Any]:
    """The options of ZRANGE for `by_score`."""
    if offset < 0 or (limit is not None and limit < 0):
        raise InvalidArgumentError("offset and limit cannot be negative")
    ordered = (*ends[::-1], "REV") if reverse else ends
    count = -1 if limit is None else position(limit)
    return [*ordered, "BYSCORE", "LIMIT", position(offset), count]


class AsyncSortedSet(AsyncCollection[Item]):
    """A `SortedSet` for asyncio, with awaitable methods in place of operators."""

    _length = "ZCARD"

    @overload
    async def get(self, key: Item) -> float | None: ...
    @overload
    async def get(self, key: Item, default: Default) -> float | Default: ...
    async def get(self, key: Item, default: Any = None) -> Any:
        """The score of a member, or `default` if it is none."""
        score = await self._ask("ZSCORE", self._stored(key))
        return self._or_raise(key, default) if score is None else score

    async def put(self, key: Item, value: float) -> None:
        """Adds a member, or changes its score."""
        await self._ask("ZADD", _score(value), self._stored(key))

    async def delete(self, key: Item) -> bool:
        """Removes a member, and returns whether it was one."""
        return bool(await self._ask("ZREM", self._stored(key)))

    async def exists(self, key: Item) -> bool:
        """Whether `key` is a member."""
        return await self.get(key) is not None

    async def increment(self, key: Item, by: float = 1) -> float:
        """Adds to the score of a member, and returns the result."""
        return float(await self._ask("ZINCRBY", _score(by), self._stored(key)))

    async def setdefault(self, key: Item, default: float = 0) -> float:
        """The score of a member; adds it with `default` if it is none."""
        member = self._stored(key)
        _, score = await self._ask_all(("ZADD", "NX", _score(default), member), ("ZSCORE", member))
        return float(score)

    @overload
    async def pop(self, key: Item) -> float: ...
    @overload
    async def pop(self, key: Item, default: Default) -> float | Default: ...
    async def pop(self, key: Item, default: Any = Missing.MISSING) -> Any:
        """Removes a member and returns its score."""
        member = self._stored(key)
        score, _ = await self._ask_all(("ZSCORE", member), ("ZREM", member))
        return self._or_raise(key, default) if score is None else score

    async def popitem(
        self, last: bool = True, *, timeout: Seconds | None = None
    ) -> tuple[Item, float]:
        """Removes the member with the highest score, or the lowest, and returns both."""
        command = "ZPOPMAX" if last else "ZPOPMIN"
        for stored, score in await self._pop_within(timeout, command, 1) or ():
            return self._removed(stored), score
        raise NotFoundError(self._empty())

    async def update(self, other: Any = (), /, **more: float) -> None:
        """Sets the scores of many members at once."""
        pairs: list[tuple[Any, float]] = [*as_pairs(other), *more.items()]
        await self._add(
            "ZADD", [part for one, score in pairs for part in (_score(score), self._stored(one))]
        )

    async def rank(self, key: Item, *, reverse: bool = False) -> int:
        """The position of a member, from 0 for the lowest score."""
        rank = await self._ask("ZREVRANK" if reverse else "ZRANK", self._stored(key))
        return int(self._or_raise(key) if rank is None else rank)

    async def by_rank(
        self, start: int | None = None, stop: int | None = None, *, reverse: bool = False
    ) -> list[tuple[Item, float]]:
        """The members and scores at the positions `[start:stop]`."""
        return await self._range(*first_and_last(start, stop), *["REV"] * reverse)

    async def by_score(
        self,
        low: float = -math.inf,
        high: float = math.inf,
        *,
        inclusive: Inclusive = "both",
        reverse: bool = False,
        offset: int = 0,
        limit: int | None = None,
    ) -> list[tuple[Item, float]]:
        """The members with scores from `low` to `high`, and these scores."""
        return await self._range(*_scored(_ends(low, high, inclusive), reverse, offset, limit))

    async def count(
        self, low: float = -math.inf, high: float = math.inf, *, inclusive: Inclusive = "both"
    ) -> int:
        """The number of members with scores from `low` to `high`."""
        return int(await self._ask("ZCOUNT", *_ends(low, high, inclusive)))

    async def remove_by_rank(self, start: int | None, stop: int | None) -> int:
        """Removes the members at the positions `[start:stop]`, and returns their number."""
        return int(await self._ask("ZREMRANGEBYRANK", *first_and_last(start, stop)))

    async def remove_by_score(
        self, low: float, high: float, *, inclusive: Inclusive = "both"
    ) -> int:
        """Removes the members with scores from `low` to `high`, and returns their number."""
        return int(await self._ask("ZREMRANGEBYSCORE", *_ends(low, high, inclusive)))

    async def copy(self) -> dict[Item, float]:
        """All members and scores, as they were at one moment."""
        return dict(await self.by_rank())

    async def _range(self, *options: Any) -> list[tuple[Item, float]]:
        pairs = await self._ask("ZRANGE", *options, "WITHSCORES")
        return [(self._item(stored), score) for stored, score in pairs]

    async def _pairs(self, *, reverse: bool = False) -> Portions[tuple[Item, float]]:
        async def read(first: int, last: int) -> Any:
            return await self._ask_range("ZRANGE", first, last, *["REV"] * reverse, "WITHSCORES")

        def is_after(one: Any, other: Any) -> bool:
            return bool(one[::-1] < other[::-1] if reverse else one[::-1] > other[::-1])

        async for found in self._ranges(read, is_after):
            yield [(self._item(stored), score) for stored, score in found]

    def __aiter__(self) -> AsyncIterator[Item]:
        return self.keys()

    async def keys(self) -> AsyncIterator[Item]:
        """The members, for `async for`."""
        async for member, _ in self.items():
            yield member

    async def items(self) -> AsyncIterator[tuple[Item, float]]:
        """The pairs of member and score, for `async for`."""
        async for pairs in self._pairs():
            for pair in pairs:
                yield pair

    async def values(self) -> AsyncIterator[float]:
        """The scores, for `async for`."""
        async for _, score in self.items():
            yield score


class SortedSet(Collection, MutableMapping[Item, float]):
    """A dict from members to scores under one key, in the order of the scores.

    Members with the same score are sorted by their bytes.

    >>> points = client.sorted_set("points", codec="str")
    >>> points.update(ada=36, bo=7, cy=12)
    >>> points.increment("bo", 10)
    17.0
    >>> points.by_rank(0, 2, reverse=True)
    [('ada', 36.0), ('bo', 17.0)]
    >>> points.by_score(10, 20), points.rank("cy")
    ([('cy', 12.0), ('bo', 17.0)], 0)

    Each method is atomic. `dict(points)` reads the scores one by one: use `copy` instead.
    """

    _async: AsyncSortedSet[Item]

    def __init__(self, work: AsyncSortedSet[Item]) -> None:
        self._async = work

    def __getitem__(self, key: Item) -> float:
        return cast(float, complete(self._async.get(key, Missing.MISSING)))

    def __setitem__(self, key: Item, value: float) -> None:
        complete(self._async.put(key, value))

    def __delitem__(self, key: Item) -> None:
        if not self.delete(key):
            self._async._or_raise(key)

    def __iter__(self) -> Iterator[Item]:
        return (member for member, _ in one_by_one(self._async._pairs()))

    def __reversed__(self) -> Iterator[Item]:
        return (member for member, _ in one_by_one(self._async._pairs(reverse=True)))

    def __eq__(self, other: object) -> bool:
        return has_same_pairs(self, other) if isinstance(other, Mapping) else NotImplemented

    def delete(self, key: Item) -> bool:
        """Removes a member, and returns whether it was one."""
        return complete(self._async.delete(key))

    def increment(self, key: Item, by: float = 1) -> float:
        """Adds to the score of a member, and returns the result. A new member begins with 0."""
        return complete(self._async.increment(key, by))

    def setdefault(self, key: Item, default: float = 0) -> float:
        """The score of a member; adds it with `default` if it is none."""
        return complete(self._async.setdefault(key, default))

    @overload
    def pop(self, key: Item) -> float: ...
    @overload
    def pop(self, key: Item, default: Default) -> float | Default: ...
    def pop(self, key: Item, default: Any = Missing.MISSING) -> Any:
        """Removes a member and returns its score. Of several callers, only one gets it."""
        return complete(self._async.pop(key, default))

    def popitem(self, last: bool = True, *, timeout: Seconds | None = None) -> tuple[Item, float]:
        """Removes the member with the highest score, and returns both. `last=False`: the lowest.

        With a `timeout`, which may be `math.inf`, this waits so long for a member. Raises
        `NotFoundError` if there is none.
        """
        return complete(self._async.popitem(last, timeout=timeout))

    def update(self, other: Any = (), /, **more: float) -> None:
        """Sets the scores of many members at once."""
        complete(self._async.update(other, **more))

    def rank(self, key: Item, *, reverse: bool = False) -> int:
        """The position of a member, from 0 for the lowest score; with `reverse`, for the highest.

        Raises `NotFoundError` if it is no member.
        """
        return complete(self._async.rank(key, reverse=reverse))

    def by_rank(
        self, start: int | None = None, stop: int | None = None, *, reverse: bool = False
    ) -> list[tuple[Item, float]]:
        """The members and scores at the positions `[start:stop]`, which count as in `rank`."""
        return complete(self._async.by_rank(start, stop, reverse=reverse))

    def by_score(
        self,
        low: float = -math.inf,
        high: float = math.inf,
        *,
        inclusive: Inclusive = "both",
        reverse: bool = False,
        offset: int = 0,
        limit: int | None = None,
    ) -> list[tuple[Item, float]]:
        """The members with scores from `low` to `high`, and these scores.

        `inclusive` says which ends belong to the range: "both", "low", "high" or "neither". With
        `reverse`, the highest score comes first. The first `offset` members are left out, and at
        most `limit` are returned.
        """
        return complete(
            self._async.by_score(
                low, high, inclusive=inclusive, reverse=reverse, offset=offset, limit=limit
            )
        )

    def count(
        self, low: float = -math.inf, high: float = math.inf, *, inclusive: Inclusive = "both"
    ) -> int:
        """The number of members with scores from `low` to `high`."""
        return complete(self._async.count(low, high, inclusive=inclusive))

    def remove_by_rank(self, start: int | None, stop: int | None) -> int:
        """Removes the members at the positions `[start:stop]`, and returns their number."""
        return complete(self._async.remove_by_rank(start, stop))

    def remove_by_score(self, low: float, high: float, *, inclusive: Inclusive = "both") -> int:
        """Removes the members with scores from `low` to `high`, and returns their number."""
        return complete(self._async.remove_by_score(low, high, inclusive=inclusive))

    def copy(self) -> dict[Item, float]:
        """All members and scores, as they were at one moment."""
        return complete(self._async.copy())

    def items(self) -> ItemsView[Item, float]:
        """The pairs of member and score. An iteration sees those of one moment, up to 1 MiB."""
        return Items(self, self._async._pairs)

    def values(self) -> ValuesView[float]:
        """The scores, like `items`."""
        return Values(self, self._async._pairs)
