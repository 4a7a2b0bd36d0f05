"""A set as a `MutableSet`, made by `Client.set`."""

import itertools
import operator
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, MutableSet
from collections.abc import Set as AbstractSet
from typing import Any, TypeVar, cast

from dkv._client.calls import as_list
from dkv._client.collection import AsyncCollection, Collection, Portions, one_by_one
from dkv._client.drivers import complete
from dkv.errors import NotFoundError

Item = TypeVar("Item")
Other = TypeVar("Other")
Same = TypeVar("Same", bound="Set[Any]")


class AsyncSet(AsyncCollection[Item]):
    """A `Set` for asyncio, with awaitable methods in place of operators."""

    _length = "SCARD"

    async def exists(self, value: Item) -> bool:
        """Whether `value` is a member."""
        return bool(await self._ask("SISMEMBER", self._stored(value)))

    async def add(self, value: Item) -> None:
        """Adds a member."""
        await self.update([value])

    async def discard(self, value: Item) -> None:
        """Removes a member, if it is one."""
        await self.difference_update([value])

    async def remove(self, value: Item) -> None:
        """Removes a member, or raises `NotFoundError`."""
        if not await self.difference_update([value]):
            self._or_raise(value)

    async def pop(self) -> Item:
        """Removes a random member and returns it."""
        if (stored := await self._ask("SPOP")) is None:
            raise NotFoundError(self._empty())
        return self._removed(stored)

    async def update(self, *others: Iterable[Item]) -> int:
        """Adds many members at once, and returns how many were new."""
        return await self._add("SADD", self._all_stored(*others))

    async def difference_update(self, *others: Iterable[Item]) -> int:
        """Removes many members at once, and returns how many there were."""
        return await self._add("SREM", self._all_stored(*others))

    async def intersection_update(self, other: Iterable[Item]) -> None:
        """Keeps only the members that `other` has, too."""
        kept = set(self._all_stored(other))

        def change(members: list[bytes]) -> None:
            members[:] = [member for member in members if member in kept]

        await self._rewrite(("SMEMBERS",), "SADD", change)

    async def symmetric_difference_update(self, other: Iterable[Item]) -> None:
        """Removes the members that `other` has, too, and adds its other ones."""
        toggled = set(self._all_stored(other))

        def change(members: list[bytes]) -> None:
            members[:] = sorted(toggled.symmetric_difference(members))

        await self._rewrite(("SMEMBERS",), "SADD", change)

    async def copy(self) -> set[Item]:
        """All members, as they were at one moment."""
        return set(map(self._item, await self._ask("SMEMBERS")))

    def _all_stored(self, *others: Iterable[Item]) -> list[bytes]:
        members = itertools.chain.from_iterable(as_list(other, "members") for other in others)
        return [self._stored(member) for member in members]

    async def _members(self) -> Portions[Item]:
        async for found in self._scanned("SSCAN"):
            yield list(map(self._item, found))

    async def __aiter__(self) -> AsyncIterator[Item]:
        async for members in self._members():
            for member in members:
                yield member


class Set(Collection, MutableSet[Item]):
    """A set under one key. Two members are the same if the codec gives them the same bytes.

    >>> tags = client.set("tags", codec="str")
    >>> tags |= {"small", "fast"}
    >>> "fast" in tags, tags & {"fast", "slow"}
    (True, {'fast'})
    >>> tags.update(["fast", "safe"])
    1

    Each method is atomic. Operators such as `&` and `<=` iterate over the set once, and return a
    Python set.
    """

    _async: AsyncSet[Item]

    def __init__(self, work: AsyncSet[Item]) -> None:
        self._async = work

    def __contains__(self, value: Any) -> bool:
        return complete(self._async.exists(value))

    def __iter__(self) -> Iterator[Item]:
        return one_by_one(self._async._members())

    def add(self, value: Item) -> None:
        """Adds a member. `update` also says whether it was new."""
        complete(self._async.add(value))

    def discard(self, value: Item) -> None:
        """Removes a member, if it is one."""
        complete(self._async.discard(value))

    def remove(self, value: Item) -> None:
        """Removes a member. Of several callers, all but one get `NotFoundError`."""
        complete(self._async.remove(value))

    def pop(self) -> Item:
        """Removes a random member and returns it. Raises `NotFoundError` if there is none."""
        return complete(self._async.pop())

    def update(self, *others: Iterable[Item]) -> int:
        """Adds many members at once, and returns how many were new."""
        return complete(self._async.update(*others))

    def difference_update(self, *others: Iterable[Item]) -> int:
        """Removes many members at once, and returns how many there were."""
        return complete(self._async.difference_update(*others))

    def intersection_update(self, other: Iterable[Item]) -> None:
        """Keeps only the members that `other` has, too. Reads and writes the whole set."""
        complete(self._async.intersection_update(other))

    def symmetric_difference_update(self, other: Iterable[Item]) -> None:
        """Removes the members that `other` has, too, and adds the rest. Rewrites the whole set."""
        complete(self._async.symmetric_difference_update(other))

    def copy(self) -> set[Item]:
        """All members, as they were at one moment."""
        return complete(self._async.copy())

    def __ior__(self: Same, other: AbstractSet[Item]) -> Same:  # type: ignore[misc,override]
        self.update(other)
        return self

    def __isub__(self: Same, other: AbstractSet[Any]) -> Same:
        self.difference_update(other)
        return self

    def __iand__(self: Same, other: AbstractSet[Any]) -> Same:
        self.intersection_update(other)
        return self

    def __ixor__(self: Same, other: AbstractSet[Item]) -> Same:  # type: ignore[misc,override]
        self.symmetric_difference_update(other)
        return self

    # The inherited operators would look at the set several times, once for each item or more.

    @classmethod
    def _from_iterable(cls, members: Iterable[Other]) -> set[Other]:
        return set(members)

    def isdisjoint(self, other: Iterable[Any]) -> bool:
        """Whether no member is in `other`."""
        return set(other).isdisjoint(self)

    def _compared(self, other: object, holds: Callable[[Any, Any], bool]) -> Any:
        """Of the members that `other` lacks, one says as much as all."""
        if not isinstance(other, AbstractSet):
            return NotImplemented
        theirs = set(other) if isinstance(other, Set) else other
        needs_all = holds in (operator.ge, operator.gt)
        common: set[Item] = set()
        further: set[Item] = set()
        for member in self:
            if member in theirs:
                common.add(member)
            else:
                further = {member}
            if further and (not needs_all or len(common) == len(theirs)):
                break
        return holds(common | further, theirs)

    def __eq__(self, other: object) -> bool:
        return cast(bool, self._compared(other, operator.eq))

    def __le__(self, other: AbstractSet[Any]) -> bool:
        return cast(bool, self._compared(other, operator.le))

    def __lt__(self, other: AbstractSet[Any]) -> bool:
        return cast(bool, self._compared(other, operator.lt))

    def __ge__(self, other: AbstractSet[Any]) -> bool:
        return cast(bool, self._compared(other, operator.ge))

    def __gt__(self, other: AbstractSet[Any]) -> bool:
        return cast(bool, self._compared(other, operator.gt))

    def __and__(self, other: AbstractSet[Any]) -> set[Item]:
        return set(other).intersection(self)

    def __sub__(self, other: AbstractSet[Any]) -> set[Item]:
        return set(itertools.filterfalse(set(other).__contains__, self))

    def __rsub__(self, other: Any) -> set[Any]:
        return set(other).difference(self)

    def __xor__(self, other: AbstractSet[Other]) -> set[Item | Other]:
        return set(self) ^ set(other)

    def __rand__(self, other: Any) -> set[Item]:
        return self.__and__(other)

    def __rxor__(self, other: Any) -> set[Any]:
        return self.__xor__(other)
