"""What hashes, sets, sorted sets and lists share.

Each operation is written once, in the class for asyncio. The blocking class wraps such an object
that has the blocking driver (dkv/_client/drivers.py), and adds Python's operators.
"""

import itertools
import operator
from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    ItemsView,
    Iterable,
    Iterator,
    Mapping,
    ValuesView,
)
from typing import Any, ClassVar, Generic, TypeAlias, TypeVar

from dkv._client import blocking, contention, encoding, large
from dkv._client.calls import Missing, key_bytes, key_text
from dkv._client.drivers import Driver, complete, iterated
from dkv._client.proposals import Proposal, unchanged
from dkv._client.requests import NO_WATCH, Command, Watch, argument, checked
from dkv._timeout import Seconds, wait_seconds
from dkv.codecs import AnyCodec, codec_of, decoded
from dkv.errors import ConditionError, Error, InvalidArgumentError, NotFoundError
from dkv.ring import Key

Item = TypeVar("Item")
Name = TypeVar("Name")
Result = TypeVar("Result")

Portions: TypeAlias = AsyncIterator[list[Item]]
"""The items of a collection: all at once if it has up to 1 MiB, and otherwise some at a time."""

_INDEX_MAX = 1 << 62

_PORTION_ITEMS = 4096
_PORTION_BYTES = 512 << 10


def one_by_one(portions: Portions[Item]) -> Iterator[Item]:
    """An iterator for the blocking client. Reads the first portion at once."""
    rest = iterated(portions)
    return itertools.chain(next(rest, []), itertools.chain.from_iterable(rest))


def has_same_pairs(mapping: Mapping[Any, Any], other: Mapping[Any, Any]) -> bool:
    """Reads `mapping` only as long as `other` has its names."""
    ours, theirs = {}, dict(other.items())
    for name, item in mapping.items():
        if name not in theirs:
            return False
        ours[name] = item
    return ours == theirs


def position(index: Any) -> int:
    """An index as a command takes it. No collection is long enough to notice the limit."""
    return max(-_INDEX_MAX, min(operator.index(index), _INDEX_MAX))


def first_and_last(start: int | None, stop: int | None) -> tuple[int, int]:
    """The two ends of `[start:stop]` for a command, whose ranges include the last item."""
    if stop is not None and position(stop) == 0:
        return 1, 0
    return 0 if start is None else position(start), -1 if stop is None else position(stop) - 1


class AsyncCollection(Generic[Item]):
    """The value of one key, with awaitable methods."""

    _length: ClassVar[str]
    """The command that counts the items."""

    def __init__(self, client: Any, driver: Driver, key: Key, codec: AnyCodec) -> None:
        self._client, self._driver = client, driver
        self._key, self._codec = key_bytes(key), codec_of(codec)

    def __repr__(self) -> str:
        return f"<{type(self).__module__}.{type(self).__name__} {key_text(self._key)}>"

    async def length(self) -> int:
        """The number of items."""
        return int(await self._ask(self._length))

    async def clear(self) -> None:
        """Deletes the key. Looks at its type first, so this takes two requests."""
        if await self.length():
            await self._ask("DEL")

    # ---- requests ----

    async def _answers(
        self, commands: Iterable[Command], watch: Watch = NO_WATCH
    ) -> tuple[list[Any], Watch]:
        """Runs whole commands, with nothing between them.

        Returns their answers, which may be errors, and the state of the key for a later `watch`.
        """
        whole = [[*map(argument, command)] for command in commands]
        return await large.commands(self._client, self._key, whole, watch)

    async def _run(self, *commands: Command, watch: Watch = NO_WATCH) -> tuple[list[Any], Watch]:
        """The same for commands that are written without the key. Raises their first error."""
        whole = [(name, self._key, *rest) for name, *rest in commands]
        answers, state = await self._answers(whole, watch)
        return [checked(self._key, answer) for answer in answers], state

    async def _ask_range(self, name: str, first: int, last: int, *options: str) -> Any:
        """For `_ranges`. Only a single item may need a large request, so memory stays bounded."""
        if first == last:
            return await self._ask(name, first, last, *options)
        words: Command = (name, self._key, first, last, *options)
        call = self._client._commands(self._key, [[*map(argument, words)]], NO_WATCH, None, None)
        (answer,), _ = await self._driver.result(call)
        return checked(self._key, answer)

    async def _ask(self, *command: Any) -> Any:
        return (await self._ask_all(command))[0]

    async def _ask_all(self, *commands: Command) -> list[Any]:
        return (await self._run(*commands))[0]

    async def _pop_within(self, timeout: Seconds | None, *command: Any) -> Any:
        """The answer to a pop, as soon as it has an item; None if it has none in time."""

        async def attempt() -> Any:
            answer = await self._ask(*command)
            return None if answer == [] else answer

        seconds = 0 if timeout is None else wait_seconds(timeout)
        return await blocking.until(self._client, self._driver, [self._key], attempt, seconds)

    async def _add(self, name: str, arguments: list[Any]) -> int:
        """Runs a command that takes any number of items, and returns its number; 0 for none."""
        return int(await self._ask(name, *arguments)) if arguments else 0

    async def _scanned(self, name: str) -> Portions[bytes]:
        """The answers to HSCAN or SSCAN."""
        cursor = None
        while cursor != b"0":
            cursor, found = await self._ask(name, cursor or 0, "COUNT", _PORTION_ITEMS)
            yield found

    async def _ranges(
        self,
        read: Callable[[int, int], Awaitable[list[Any]]],
        is_after: Callable[[Any, Any], bool] | None = None,
    ) -> Portions[Any]:
        """The items that `read` returns for ranges of places, each with both its ends.

        Other clients shift the places. If `is_after` gives the order, each range begins with the
        item that ended the one before, or earlier. So none that stays is missed or repeated.
        """
        place, count, back, last = 0, _INDEX_MAX, 1, None
        while True:
            start = max(0, place - (is_after is not None and count > 1))
            try:
                found = await read(start, start + count - 1)
            except InvalidArgumentError:  # the answer may be too long
                if count == 1:
                    raise
                count = min(count // 4 or 1, _PORTION_ITEMS // 16)
                continue
            if is_after and 0 < start < place and (not found or is_after(found[0], last)):
                place, back = max(0, place - back), 2 * back
                continue
            new = [one for one in found if not (is_after and last) or is_after(one, last)]
            yield new
            if len(found) < count:
                return
            place, back, last = start + count, count, new[-1] if new else last
            size = sum(len(one[0] if is_after else one) + 16 for one in found)
            count = max(2, min(count * _PORTION_BYTES // size, _PORTION_ITEMS))

    async def _rewrite(
        self, read: Command, add: str, change: Callable[[list[bytes]], Result]
    ) -> Result:
        """For changes that no command makes: lets `change` edit the stored items, and writes them.

        Begins again if another client has changed the key meanwhile. The key keeps its end.
        """

        async def attempt() -> tuple[bool, Result]:
            (former, end_ms), state = await self._run(read, ("PEXPIRETIME",))
            items = list(former)
            result = change(items)
            if items == list(former):
                return True, result
            try:
                await self._replace(add, items, end_ms, state)
            except ConditionError:
                return False, result
            return True, result

        return await contention.repeat(self._client, self._driver, self._key, attempt)

    async def _replace(self, add: str, items: list[bytes], end_ms: int, watch: Watch) -> None:
        key = self._key
        commands = [[b"DEL", key]]
        if items:
            commands.append([add.encode(), key, *items])
        if items and end_ms > 0:
            commands.append([b"PEXPIREAT", key, b"%d" % end_ms])
        if encoding.size(items) <= encoding.VALUE_MAX:
            for answer in (await self._answers(commands, watch))[0]:
                checked(key, answer)
            return
        # At a node of 0.3.0, DEL alone would remain after a command that is too large.
        refusal = InvalidArgumentError(f"key {key_text(key)}: the items have more than 1 MiB")
        asked = Proposal(commands, unchanged(key, watch), is_strict=True)
        await large.resend(self._client, refusal, asked, None, None)

    # ---- items ----

    def _stored(self, item: Item) -> bytes:
        return argument(self._codec.dumps(item))

    def _item(self, stored: bytes) -> Item:
        item: Item = decoded(self._codec, self._key, stored)
        return item

    def _removed(self, stored: bytes) -> Item:
        """Like `_item`, for one that the collection no longer has."""
        try:
            return self._item(stored)
        except Error as error:
            error.outcome = "applied"
            error.message += f"; this item was removed: {stored!r:.200}"
            raise

    def _or_raise(self, name: object, default: Any = Missing.MISSING) -> Any:
        if default is Missing.MISSING:
            raise NotFoundError(f"{key_text(self._key)} does not contain {name!r:.60}")
        return default

    def _empty(self) -> str:
        return f"{key_text(self._key)} is empty"


class Collection:
    """The value of one key, with blocking methods."""

    _async: AsyncCollection[Any]

    def __repr__(self) -> str:
        return f"<{type(self).__module__}.{type(self).__name__} {key_text(self._async._key)}>"

    def __len__(self) -> int:
        return complete(self._async.length())

    def clear(self) -> None:
        """Deletes the key. Looks at its type first, so this takes two requests."""
        complete(self._async.clear())


# ---- views that need one command instead of one for each item ----

Pairs = Callable[[], Portions[tuple[Name, Item]]]


class Items(ItemsView[Name, Item]):
    """The pairs of a hash or a sorted set."""

    def __init__(self, mapping: Any, pairs: Pairs[Name, Item]) -> None:
        super().__init__(mapping)
        self._pairs = pairs

    def __iter__(self) -> Iterator[tuple[Name, Item]]:
        return one_by_one(self._pairs())


class Values(ValuesView[Item]):
    """The values of a hash, or the scores of a sorted set."""

    def __init__(self, mapping: Any, pairs: Pairs[Any, Item]) -> None:
        super().__init__(mapping)
        self._pairs = pairs

    def __iter__(self) -> Iterator[Item]:
        return (item for _, item in one_by_one(self._pairs()))

    def __contains__(self, value: object) -> bool:
        return any(value == one for one in self)
