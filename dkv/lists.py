"""A list as a `MutableSequence` with the two ends of a deque, made by `Client.list`."""

import itertools
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, MutableSequence
from typing import Any, TypeVar, overload

from dkv._client.calls import as_list, key_text
from dkv._client.collection import (
    AsyncCollection,
    Collection,
    Portions,
    first_and_last,
    one_by_one,
    position,
)
from dkv._client.drivers import complete
from dkv._timeout import Seconds
from dkv.errors import InvalidArgumentError

Item = TypeVar("Item")
Result = TypeVar("Result")

_NO_SUCH_INDEX = ("index out of range", "no such key")
"""The ends of LSET's errors."""


def _span(part: slice) -> tuple[int, int]:
    """The two ends of the range in which a slice takes its steps."""
    if part.step is None or position(part.step) > 0:
        return first_and_last(part.start, part.stop)
    if part.stop is not None and position(part.stop) == -1:
        return 1, 0
    first = 0 if part.stop is None else position(part.stop) + 1
    return first, -1 if part.start is None else position(part.start)


class AsyncList(AsyncCollection[Item]):
    """A `List` for asyncio, with awaitable methods in place of operators."""

    _length = "LLEN"

    # ---- the ends ----

    async def append(self, value: Item) -> None:
        """Adds an item at the right end."""
        await self.extend([value])

    async def appendleft(self, value: Item) -> None:
        """Adds an item at the left end."""
        await self.extendleft([value])

    async def extend(self, values: Iterable[Item]) -> None:
        """Adds many items at the right end, at once."""
        await self._add("RPUSH", self._all_stored(values))

    async def extendleft(self, values: Iterable[Item]) -> None:
        """Adds many items at the left end, at once. The last one becomes the first."""
        await self._add("LPUSH", self._all_stored(values))

    async def pop(self, index: int = -1, *, timeout: Seconds | None = None) -> Item:
        """Removes an item and returns it."""
        return self._removed(await self._take(position(index), timeout))

    async def popleft(self, *, timeout: Seconds | None = None) -> Item:
        """Removes the first item and returns it."""
        return await self.pop(0, timeout=timeout)

    async def trim(self, start: int | None, stop: int | None = None) -> None:
        """Keeps only the items `[start:stop]`."""
        await self._ask("LTRIM", *first_and_last(start, stop))

    async def _take(self, index: int, timeout: Seconds | None = None) -> bytes:
        if index not in (0, -1):
            if timeout is not None:
                raise InvalidArgumentError("only a pop at the position 0 or -1 can have a timeout")
            return await self._edit(lambda items: items.pop(index))
        stored: bytes | None = await self._pop_within(timeout, "RPOP" if index else "LPOP")
        if stored is None:
            raise IndexError(self._empty())
        return stored

    # ---- by position ----

    @overload
    async def get(self, index: int) -> Item: ...
    @overload
    async def get(self, index: slice) -> list[Item]: ...
    async def get(self, index: int | slice) -> Any:
        """The item at a position, or the items of a slice."""
        if not isinstance(index, slice):
            if (stored := await self._ask("LINDEX", position(index))) is None:
                raise self._no_index(index)
            return self._item(stored)
        some = await self._ask("LRANGE", *_span(index))
        return [self._item(stored) for stored in some[:: index.step]]

    @overload
    async def put(self, index: int, value: Item) -> None: ...
    @overload
    async def put(self, index: slice, value: Iterable[Item]) -> None: ...
    async def put(self, index: int | slice, value: Any) -> None:
        """Replaces the item at a position, or the items of a slice."""
        if isinstance(index, slice):
            new = self._all_stored(value)
            await self._edit(lambda items: items.__setitem__(index, new))
            return
        try:
            await self._ask("LSET", position(index), self._stored(value))
        except InvalidArgumentError as error:
            if error.message.endswith(_NO_SUCH_INDEX):
                raise self._no_index(index) from None
            raise

    async def delete(self, index: int | slice) -> None:
        """Removes the item at a position, or the items of a slice."""
        if isinstance(index, slice):
            await self._edit(lambda items: items.__delitem__(index))
        else:
            await self._take(position(index))

    async def insert(self, index: int, value: Item) -> None:
        """Inserts an item before a position."""
        at, stored = position(index), self._stored(value)
        await (self._edit(lambda items: items.insert(at, stored)) if at else self.appendleft(value))

    async def reverse(self) -> None:
        """Reverses the order of the items."""
        await self._edit(list.reverse)

    async def rotate(self, n: int = 1) -> None:
        """Moves `n` items from the right end to the left one; the other way if it is negative."""

        def change(items: list[bytes]) -> None:
            first = -n % max(1, len(items))
            items[:] = items[first:] + items[:first]

        await self._edit(change)

    # ---- by value ----

    async def exists(self, value: Item) -> bool:
        """Whether an item is `value`."""
        return await self._ask("LPOS", self._stored(value)) is not None

    async def count(self, value: Item) -> int:
        """How many items are `value`."""
        return len(await self._ask("LPOS", self._stored(value), "COUNT", 0))

    async def index(self, value: Item, start: int = 0, stop: int | None = None) -> int:
        """The first position of `value` within `[start:stop]`."""
        places, length = await self._ask_all(("LPOS", self._stored(value), "COUNT", 0), ("LLEN",))
        within = range(length)[start:stop]
        for place in places:
            if place in within:
                return int(place)
        raise self._no_value(value)

    async def remove(self, value: Item) -> None:
        """Removes the first item that is `value`."""
        if not await self._ask("LREM", 1, self._stored(value)):
            raise self._no_value(value)

    # ---- all items ----

    async def copy(self) -> list[Item]:
        """All items, as they were at one moment."""
        return await self.get(slice(None))

    async def __aiter__(self) -> AsyncIterator[Item]:
        async for items in self._items():
            for item in items:
                yield item

    async def _items(self, *, reverse: bool = False) -> Portions[Item]:
        async for found in self._ranges(self._backwards if reverse else self._forwards):
            yield list(map(self._item, found))

    async def _forwards(self, first: int, last: int) -> Any:
        return await self._ask_range("LRANGE", first, last)

    async def _backwards(self, first: int, last: int) -> Any:
        return (await self._ask_range("LRANGE", -1 - last, -1 - first))[::-1]

    async def _edit(self, change: Callable[[list[bytes]], Result]) -> Result:
        return await self._rewrite(("LRANGE", 0, -1), "RPUSH", change)

    def _all_stored(self, values: Iterable[Item]) -> list[bytes]:
        return [self._stored(value) for value in as_list(values, "items")]

    def _no_index(self, index: int) -> IndexError:
        return IndexError(f"{key_text(self._key)} has no item at the position {index}")

    def _no_value(self, value: Item) -> ValueError:
        return ValueError(f"{key_text(self._key)} does not contain {value!r:.60}")


class List(Collection, MutableSequence[Item]):
    """A list under one key. Two items are the same if the codec gives them the same bytes.

    >>> jobs = client.list("jobs", codec="json")
    >>> jobs += [{"id": 1}, {"id": 2}]
    >>> jobs.appendleft({"id": 0})
    >>> jobs.popleft(), jobs[-1:], len(jobs)
    ({'id': 0}, [{'id': 2}], 2)

    Each method is atomic. No command of Redis inserts or deletes at a position in the middle,
    changes a slice, reverses or rotates. For these, the client reads and writes the whole list, and
    begins again if another client has changed it meanwhile.
    """

    _async: AsyncList[Item]

    def __init__(self, work: AsyncList[Item]) -> None:
        self._async = work

    @overload
    def __getitem__(self, index: int) -> Item: ...
    @overload
    def __getitem__(self, index: slice) -> list[Item]: ...
    def __getitem__(self, index: Any) -> Any:
        return complete(self._async.get(index))

    @overload
    def __setitem__(self, index: int, value: Item) -> None: ...
    @overload
    def __setitem__(self, index: slice, value: Iterable[Item]) -> None: ...
    def __setitem__(self, index: Any, value: Any) -> None:
        complete(self._async.put(index, value))

    def __delitem__(self, index: int | slice) -> None:
        complete(self._async.delete(index))

    def __contains__(self, value: Any) -> bool:
        return complete(self._async.exists(value))

    def __iter__(self) -> Iterator[Item]:
        return one_by_one(self._async._items())

    def __reversed__(self) -> Iterator[Item]:
        return one_by_one(self._async._items(reverse=True))

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, list | List):
            return NotImplemented
        pairs = itertools.zip_longest(self, other, fillvalue=object())
        return all(ours is theirs or ours == theirs for ours, theirs in pairs)

    def append(self, value: Item) -> None:
        """Adds an item at the right end."""
        complete(self._async.append(value))

    def appendleft(self, value: Item) -> None:
        """Adds an item at the left end."""
        complete(self._async.appendleft(value))

    def extend(self, values: Iterable[Item]) -> None:
        """Adds many items at the right end, at once."""
        complete(self._async.extend(values))

    def extendleft(self, values: Iterable[Item]) -> None:
        """Adds many items at the left end, at once. The last one becomes the first."""
        complete(self._async.extendleft(values))

    def pop(self, index: int = -1, *, timeout: Seconds | None = None) -> Item:
        """Removes an item and returns it; by default the last one. Only one caller gets it."""
        return complete(self._async.pop(index, timeout=timeout))

    def popleft(self, *, timeout: Seconds | None = None) -> Item:
        """Removes the first item and returns it. Raises `IndexError` if there is none.

        With a `timeout`, which may be `math.inf`, this waits so long for an item; so does `pop`.
        """
        return complete(self._async.popleft(timeout=timeout))

    def trim(self, start: int | None, stop: int | None = None) -> None:
        """Keeps only the items `[start:stop]`: `trim(-100)` keeps the last hundred."""
        complete(self._async.trim(start, stop))

    def insert(self, index: int, value: Item) -> None:
        """Inserts an item before a position."""
        complete(self._async.insert(index, value))

    def reverse(self) -> None:
        """Reverses the order of the items."""
        complete(self._async.reverse())

    def rotate(self, n: int = 1) -> None:
        """Moves `n` items from the right end to the left one; the other way if it is negative."""
        complete(self._async.rotate(n))

    def count(self, value: Item) -> int:
        """How many items are `value`."""
        return complete(self._async.count(value))

    def index(self, value: Item, start: int = 0, stop: int | None = None) -> int:
        """The first position of `value` within `[start:stop]`, or `ValueError`."""
        return complete(self._async.index(value, start, stop))

    def remove(self, value: Item) -> None:
        """Removes the first item that is `value`, or raises `ValueError`."""
        complete(self._async.remove(value))

    def copy(self) -> list[Item]:
        """All items, as they were at one moment."""
        return complete(self._async.copy())
