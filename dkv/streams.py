"""A stream of entries with consumer groups, made by `Client.stream`."""

import math
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from dkv._client import blocking
from dkv._client.calls import as_list
from dkv._client.collection import AsyncCollection, Collection
from dkv._client.drivers import complete, iterated
from dkv._client.requests import Command, checked
from dkv._timeout import Seconds, wait_seconds
from dkv.errors import Error, InvalidArgumentError

Item = TypeVar("Item")

_PAGE = 1000
"""Entries in one request of an iteration. The node also limits their bytes."""

_IDLE_MAX_MS = 1 << 62


@dataclass(frozen=True)
class Entry(Generic[Item]):
    """An entry of a stream."""

    id: str
    """Its milliseconds and a counter, such as "1700000000000-0". Later entries have higher ones."""
    fields: dict[str, Item]
    """Empty if the entry was deleted while it was pending."""


@dataclass(frozen=True)
class Pending:
    """An entry that a consumer has got and not acknowledged."""

    id: str
    consumer: str
    idle: float
    """Seconds since its latest delivery."""
    deliveries: int


def _name(name: str, what: str) -> bytes:
    if not isinstance(name, str):
        raise TypeError(f"the name of a {what} is a str, not {type(name)!r}")
    return name.encode(errors="surrogateescape")


def _text(name: bytes) -> str:
    return name.decode(errors="surrogateescape")


def _count(count: int) -> int:
    if count < 1:
        raise InvalidArgumentError(f"count must be at least 1, not {count}")
    return count


def _ids(entries: Iterable["Entry[Any] | Pending | str"]) -> list[str]:
    return [one.id if isinstance(one, Entry | Pending) else one for one in entries]


def _addition(
    stored: Callable[[Item], bytes], fields: Mapping[str, Item], id: str, max_length: int | None
) -> Command:
    if not isinstance(fields, Mapping):
        raise TypeError(f"an entry is a mapping from str to values, not {type(fields)!r}")
    if not fields:
        raise InvalidArgumentError("an entry needs at least one field", outcome="not applied")
    words: list[Any] = ["XADD", id] if max_length is None else ["XADD", "MAXLEN", max_length, id]
    for name, value in fields.items():
        words += _name(name, "field"), stored(value)
    return words


def _trimming(max_length: int | None, before: str | None) -> Command:
    if (max_length is None) == (before is None):
        raise TypeError("trim needs either max_length or before")
    return ("XTRIM", "MAXLEN", max_length) if before is None else ("XTRIM", "MINID", before)


def _between(first: str, last: str, count: int | None, reverse: bool) -> Command:
    command = ("XREVRANGE", last, first) if reverse else ("XRANGE", first, last)
    return command if count is None else (*command, "COUNT", _count(count))


class AsyncStream(AsyncCollection[Item]):
    """A `Stream` for asyncio, with awaitable methods in place of operators."""

    _length = "XLEN"

    # ---- changes ----

    async def append(
        self, fields: Mapping[str, Item], *, id: str = "*", max_length: int | None = None
    ) -> str:
        """Adds an entry, and returns its id."""
        return _text(await self._ask(*_addition(self._stored, fields, id, max_length)))

    async def extend(self, entries: Iterable[Mapping[str, Item]]) -> list[str]:
        """Adds many entries at once, and returns their ids."""
        commands = [
            _addition(self._stored, fields, "*", None) for fields in as_list(entries, "entries")
        ]
        return list(map(_text, await self._ask_all(*commands))) if commands else []

    async def delete(self, *entries: Entry[Any] | str) -> int:
        """Deletes entries, and returns how many of them existed."""
        return await self._add("XDEL", _ids(entries))

    async def trim(self, max_length: int | None = None, *, before: str | None = None) -> int:
        """Removes the oldest entries, and returns their number."""
        return int(await self._ask(*_trimming(max_length, before)))

    async def clear(self) -> None:
        """Deletes the key, with all groups. Looks at its type first, so this takes two requests."""
        await self.length()
        await self._ask("DEL")

    # ---- reading ----

    async def last_id(self) -> str:
        """The id of the latest entry, even if that was deleted; "0-0" if there was none."""
        (last, _), _ = await self._send(("XINFO", "UNREAD", self._key, "$"), ("XLEN", self._key))
        return _text(last)

    async def range(
        self, first: str = "-", last: str = "+", *, count: int | None = None, reverse: bool = False
    ) -> list[Entry[Item]]:
        """The entries from the id `first` to the id `last`, as they were at one moment."""
        return self._entries(await self._ask(*_between(first, last, count, reverse)))

    async def read(
        self, after: str | None = None, *, count: int = _PAGE, timeout: Seconds | None = 0
    ) -> list[Entry[Item]]:
        """The next entries after an id. Waits for one until the timeout."""
        command = ("XREAD", "COUNT", _count(count), "STREAMS", self._key)

        async def attempt() -> Any:
            nonlocal after
            after = await self.last_id() if after is None else after
            return await self._read((*command, after))

        return self._entries(await self._wait(attempt, timeout))

    async def follow(
        self, after: str | None = None, *, timeout: Seconds | None = None
    ) -> AsyncIterator[Entry[Item]]:
        """Each entry after an id, as it comes, until none has come for `timeout`."""
        while entries := await self.read(after, timeout=timeout):
            for entry in entries:
                yield entry
            after = entries[-1].id

    def __aiter__(self) -> AsyncIterator[Entry[Item]]:
        return self.follow("0", timeout=0)

    async def group(self, name: str, *, after: str | None = "0") -> "AsyncGroup[Item]":
        """The consumer group with this name. Creates it, and the stream, if necessary."""
        group = AsyncGroup(self, name)
        create = ("XGROUP", "CREATE", self._key, group._name, "$" if after is None else after)
        (created, (_, unread)), _ = await self._answers([(*create, "MKSTREAM"), group._unread])
        if unread < 0:
            checked(self._key, created)
        return group

    # ---- requests whose key is not their first argument ----

    async def _send(self, *commands: Command) -> list[Any]:
        answers, _ = await self._answers(commands)
        return [checked(self._key, answer) for answer in answers]

    async def _read(self, command: Command) -> Any:
        """The entries that XREAD or XREADGROUP finds, or None."""
        (found,) = await self._send(command)
        return found and found[self._key]

    async def _wait(
        self, attempt: Callable[[], Coroutine[Any, Any, Any]], timeout: Seconds | None
    ) -> Any:
        seconds = math.inf if timeout is None else wait_seconds(timeout)
        keys = [self._key]
        return await blocking.until(
            self._client, self._driver, keys, attempt, seconds, on_change=True
        )

    def _entries(self, found: Any, *, are_pending: bool = False) -> list[Entry[Item]]:
        entries = []
        for id, words in found or ():
            pairs = zip(words[::2], words[1::2], strict=True) if words else ()
            try:
                entries.append(Entry(_text(id), {_text(k): self._item(v) for k, v in pairs}))
            except Error as error:
                error.message += f"; this is in the entry {_text(id)}"
                if are_pending:
                    error.outcome = "applied"
                    error.message += ", which is pending now, like the others of this call"
                raise
        return entries


class AsyncGroup(Generic[Item]):
    """A `Group` for asyncio."""

    def __init__(self, stream: AsyncStream[Item], name: str) -> None:
        self._stream, self._name = stream, _name(name, "group")
        self._unread = ("XINFO", "UNREAD", stream._key, ">", self._name)

    def __repr__(self) -> str:
        return f"<group {_text(self._name)!r} of {self._stream!r}>"

    async def read(
        self, consumer: str, *, count: int = 1, timeout: Seconds | None = 0
    ) -> list[Entry[Item]]:
        """Takes entries that no consumer has got yet. Waits for one until the timeout."""
        stream, command = self._stream, self._reading(consumer, count, ">")
        has_missed = False

        async def attempt() -> Any:
            nonlocal has_missed
            # Most changes of a stream bring no entry, and a read needs no round that writes.
            if has_missed and (await stream._send(self._unread))[0][1] == 0:
                return None
            has_missed = True
            return await stream._read(command)

        return stream._entries(await stream._wait(attempt, timeout), are_pending=True)

    async def consume(
        self, consumer: str, *, count: int = 1, timeout: Seconds | None = None
    ) -> AsyncIterator[Entry[Item]]:
        """First the consumer's pending entries, then new ones until none has come for `timeout`."""
        after = "0"
        while found := await self._stream._read(self._reading(consumer, count, after)):
            for entry in self._stream._entries(found, are_pending=True):
                after = entry.id
                yield entry
        while entries := await self.read(consumer, count=count, timeout=timeout):
            for entry in entries:
                yield entry

    async def ack(self, *entries: Entry[Any] | Pending | str) -> int:
        """Notes that entries are done, and returns how many of them were pending."""
        return await self._stream._add("XACK", [self._name, *_ids(entries)] if entries else [])

    async def pending(
        self, consumer: str | None = None, *, after: str | None = None, count: int = _PAGE
    ) -> list[Pending]:
        """The oldest entries that are not acknowledged: of one consumer, or of all."""
        owner = () if consumer is None else (_name(consumer, "consumer"),)
        first = "-" if after is None else f"({after}"
        rows = await self._stream._ask("XPENDING", self._name, first, "+", _count(count), *owner)
        return [Pending(_text(id), _text(name), ms / 1000, n) for id, name, ms, n in rows]

    async def claim(self, consumer: str, idle: Seconds, *, count: int = 100) -> list[Entry[Item]]:
        """Takes over entries that have been pending for `idle` since their latest delivery."""
        idle_ms = round(min(wait_seconds(idle) * 1000, _IDLE_MAX_MS))
        command = ("XAUTOCLAIM", self._name, _name(consumer, "consumer"), idle_ms)
        cursor = b"0-0"
        while True:
            cursor, found, _ = await self._stream._ask(*command, cursor, "COUNT", _count(count))
            if found or cursor == b"0-0":
                return self._stream._entries(found, are_pending=True)

    async def unread(self) -> int:
        """The number of entries that no consumer has got yet."""
        exists = ("XPENDING", self._stream._key, self._name, "-", "+", 0)
        (_, number), _ = await self._stream._send(self._unread, exists)
        return int(number)

    async def destroy(self) -> None:
        """Deletes the group, with its consumers. Its pending entries stay in the stream."""
        await self._stream._send(("XGROUP", "DESTROY", self._stream._key, self._name))

    def _reading(self, consumer: str, count: int, after: str) -> Command:
        group = ("GROUP", self._name, _name(consumer, "consumer"))
        return ("XREADGROUP", *group, "COUNT", _count(count), "STREAMS", self._stream._key, after)


class Stream(Collection, Generic[Item]):
    """A log under one key. Each entry has an id, and fields whose values go through the codec.

    >>> events = client.stream("events", codec="json")
    >>> first = events.append({"user": "ada", "items": [1, 2]})
    >>> second = events.append({"user": "bob"})
    >>> [entry.fields["user"] for entry in events], len(events)
    (['ada', 'bob'], 2)
    >>> events.read(after=first)[0].id == second
    True

    Each method is atomic. An iteration reads one part after the other, so it also finds entries
    that are added meanwhile. A timeout of None waits for ever. Unlike other collections, a stream
    still exists when it is empty.
    """

    _async: AsyncStream[Item]

    def __init__(self, work: AsyncStream[Item]) -> None:
        self._async = work

    def __iter__(self) -> Iterator[Entry[Item]]:
        return self.follow("0", timeout=0)

    def append(
        self, fields: Mapping[str, Item], *, id: str = "*", max_length: int | None = None
    ) -> str:
        """Adds an entry, and returns its id. With `max_length`, removes the oldest ones beyond it.

        An own `id` must be higher than all earlier ones.
        """
        return complete(self._async.append(fields, id=id, max_length=max_length))

    def extend(self, entries: Iterable[Mapping[str, Item]]) -> list[str]:
        """Adds many entries at once, and returns their ids."""
        return complete(self._async.extend(entries))

    def delete(self, *entries: Entry[Any] | str) -> int:
        """Deletes entries, and returns how many of them existed."""
        return complete(self._async.delete(*entries))

    def trim(self, max_length: int | None = None, *, before: str | None = None) -> int:
        """Keeps the latest `max_length` entries, or those from the id `before` on.

        Returns how many it has removed.
        """
        return complete(self._async.trim(max_length, before=before))

    def last_id(self) -> str:
        """The id of the latest entry, even if that was deleted; "0-0" if there was none."""
        return complete(self._async.last_id())

    def range(
        self, first: str = "-", last: str = "+", *, count: int | None = None, reverse: bool = False
    ) -> list[Entry[Item]]:
        """The entries from the id `first` to the id `last`, as they were at one moment.

        A "(" before an id leaves that entry out. `reverse` begins at `last`.
        """
        return complete(self._async.range(first, last, count=count, reverse=reverse))

    def read(
        self, after: str | None = None, *, count: int = _PAGE, timeout: Seconds | None = 0
    ) -> list[Entry[Item]]:
        """The next entries after an id; by default, after the latest one.

        Waits for one until the timeout, and then returns an empty list.
        """
        return complete(self._async.read(after, count=count, timeout=timeout))

    def follow(
        self, after: str | None = None, *, timeout: Seconds | None = None
    ) -> Iterator[Entry[Item]]:
        """Each entry after an id, as it comes, until none has come for `timeout`.

        By default, it begins after the entry that is the latest one when the iteration starts.
        """
        return iterated(self._async.follow(after, timeout=timeout))

    def group(self, name: str, *, after: str | None = "0") -> "Group[Item]":
        """The consumer group with this name. Creates it, and the stream, if necessary.

        A new group begins after the id `after`; with None, after the latest entry.
        """
        return Group(complete(self._async.group(name, after=after)))


class Group(Generic[Item]):
    """Consumers that share the entries of a stream. Each entry goes to one of them.

    >>> orders = client.stream("orders", codec="str")
    >>> packers = orders.group("packers")
    >>> ids = orders.extend([{"item": "tea"}, {"item": "jam"}])
    >>> for entry in packers.consume("ada", timeout=0):
    ...     print(entry.fields, packers.ack(entry))
    {'item': 'tea'} 1
    {'item': 'jam'} 1

    An entry is *pending* until `ack`. So if a consumer fails, no entry is lost: it gets the entry
    again when it is back, or another consumer claims it.
    """

    def __init__(self, work: AsyncGroup[Item]) -> None:
        self._async = work

    def __repr__(self) -> str:
        return repr(self._async)

    def read(
        self, consumer: str, *, count: int = 1, timeout: Seconds | None = 0
    ) -> list[Entry[Item]]:
        """Takes entries that no consumer has got yet.

        Waits for one until the timeout, and then returns an empty list.
        """
        return complete(self._async.read(consumer, count=count, timeout=timeout))

    def consume(
        self, consumer: str, *, count: int = 1, timeout: Seconds | None = None
    ) -> Iterator[Entry[Item]]:
        """First the consumer's pending entries, then new ones until none has come for `timeout`.

        It takes `count` entries at a time, and acknowledges none.
        """
        return iterated(self._async.consume(consumer, count=count, timeout=timeout))

    def ack(self, *entries: Entry[Any] | Pending | str) -> int:
        """Notes that entries are done, and returns how many of them were pending."""
        return complete(self._async.ack(*entries))

    def pending(
        self, consumer: str | None = None, *, after: str | None = None, count: int = _PAGE
    ) -> list[Pending]:
        """The oldest entries that are not acknowledged: of one consumer, or of all."""
        return complete(self._async.pending(consumer, after=after, count=count))

    def claim(self, consumer: str, idle: Seconds, *, count: int = 100) -> list[Entry[Item]]:
        """Takes over entries that have been pending for `idle` since their latest delivery.

        Returns up to `count` of the oldest ones, and an empty list only if there is none.
        """
        return complete(self._async.claim(consumer, idle, count=count))

    def unread(self) -> int:
        """The number of entries that no consumer has got yet."""
        return complete(self._async.unread())

    def destroy(self) -> None:
        """Deletes the group, with its consumers. Its pending entries stay in the stream."""
        complete(self._async.destroy())
