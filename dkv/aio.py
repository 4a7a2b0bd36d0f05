"""The client for asyncio. It has the calls of `dkv.Client`, except those that change the cluster.

    async with dkv.aio.connect() as db:
        await db.put("greeting", b"hello")
        await asyncio.gather(*(db.get(key) for key in keys))

Calls that run at the same time share messages, so many of them cost little more than one. If a task
is cancelled, so is its call. A cancelled write may or may not take effect. anyio works with its
asyncio backend; in trio, calls raise `RuntimeError`.

A read or a write of one key begins when you call it, not when you await it. `exists`, `expire`,
`command`, `transaction`, `publish` and `increment` with `ttl` begin with the loop's next turn. If
the client has not connected yet, they all wait for that.

Methods take the place of operators: `get`, `put`, `delete` and `exists`.

With the wheels for Linux, reads and writes use no threads. Other calls, such as `keys` and
`status`, get a thread of their own, because they wait for several nodes in turn.
"""

import asyncio
import contextlib
import functools
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Generator, Iterable
from operator import attrgetter
from types import TracebackType
from typing import TYPE_CHECKING, Any, Literal, ParamSpec, TypeVar, cast, overload

from dkv import _redirect, transactions
from dkv import client as blocking
from dkv._admin.aio_admin import AsyncAdmin
from dkv._client import addresses, pickling
from dkv._client import long_strings as _long
from dkv._client import requests as _requests
from dkv._client.aio_call import Call as Call
from dkv._client.aio_link import Links
from dkv._client.aio_snapshot import Snapshot
from dkv._client.aio_threads import PAGE as PAGE
from dkv._client.aio_threads import in_thread, listing
from dkv._client.calls import (
    DELETE_NAME,
    GET_NAME,
    PUT_NAME,
    Default,
    Items,
    Level,
    Missing,
    Ttls,
    as_list,
    awaits_all,
    bulk_results,
    check_errors,
    keys_and_values,
    level_number,
    level_or,
    ttls_milliseconds,
)
from dkv._client.drivers import ASYNC
from dkv._client.encoding import VALUE_MAX, is_about_long
from dkv._client.listing import Form
from dkv._client.memoize import AsyncDecorator, Memoizer
from dkv._client.origin import Origin
from dkv._client.port import Port
from dkv._client.typed import AsyncCollections
from dkv._client.values import Bytes, Value, storable
from dkv._client.waiting import AsyncWaits, Options
from dkv._timeout import Seconds, milliseconds, ttl_milliseconds
from dkv.channels import AsyncSubscription, _Channels
from dkv.codecs import AnyCodec, Codec, Item, _Untyped, codec_of
from dkv.errors import Error, WrongTypeError
from dkv.events import AsyncEvents, EventClass, _disable, _enable
from dkv.mappings import AsyncTypedMapping
from dkv.pipelines import AsyncPipeline
from dkv.results import GetResult, PutResult
from dkv.ring import Key
from dkv.tls import Tls
from dkv.updates import (
    DELETE,
    INCREMENT,
    PUT,
    AsyncCounter,
    AsyncLock,
    Condition,
    condition,
    expire,
    increment_with_ttl,
    step,
)
from dkv.version import Version
from dkv.watches import AsyncWatch, _decoder

if TYPE_CHECKING:
    from dkv.cluster import Cluster

__all__ = ["Client", "Snapshot", "connect"]


def __dir__() -> list[str]:
    return __all__


Arguments = ParamSpec("Arguments")
Result = TypeVar("Result")

AT_ONCE = 1024
READ_PARTS, WRITE_PARTS = 2, 8
"""The keys in a part of a bulk call, and the parts that the client has at once."""

_OPS = {GET_NAME: 1, PUT_NAME: 2, DELETE_NAME: 3}
_VALUE, _DETAILED, _TTL = 0, 1, 2


def connect(
    seeds: "str | Iterable[str] | Cluster | None" = None,
    *,
    write: Level | None = None,
    read: Level | None = None,
    timeout: Seconds = 5.0,
    tls: Tls | None = None,
    user: str | None = None,
    password: str | None = None,
    host: str | None = None,
    port: int | None = None,
    database: int | None = None,
    max_value: int | str | None = None,
    lazy: bool = False,
) -> "Connecting":
    """A client of a cluster. Arguments and errors are those of `dkv.connect`.

    db = dkv.aio.connect()  # anywhere, even at module level; connects at its first call
    db = await dkv.aio.connect("127.0.0.1:7001")  # connects now; later: await db.close()
    async with dkv.aio.connect("127.0.0.1:7001") as db: ...

    With `lazy=True`, `await` and `async with` don't connect either.
    """
    seeds = addresses.of_host(seeds, host, port)
    origin = Origin(seeds, write, read, timeout, tls, user, password, database, max_value)
    client = Connecting(blocking.Client._unconnected(origin))
    client._is_lazy = lazy
    return client


class Client(AsyncAdmin, AsyncCollections):
    """A client of a cluster, made by `dkv.aio.connect`. Each event loop that uses it gets its own
    connections. `ring`, `nodes`, `last_seen` and `stats` block if they have to connect first.

    `dkv.Client` describes the calls, their errors, and pickling. A process that unpickles the same
    client again gets the same copy, unless that was closed.
    """

    def __init__(self, client: blocking.Client) -> None:
        self._links, self._is_lazy = Links(client), False
        self._timeout_ms, self._scripts = client._ms(None), client._scripts
        if client._is_connected:
            self._links.current().attach()

    def __reduce__(self) -> tuple[Any, ...]:
        return pickling.reduced_async(self)

    # For the code that both kinds of clients share.
    _read = property(attrgetter("_client._read"))
    _write = property(attrgetter("_client._write"))
    _has_default_write = property(attrgetter("_client._has_default_write"))
    _max_value = property(attrgetter("_client._max_value"))

    @property
    def _channels(self) -> _Channels:
        return self._links.current().channels

    @property
    def _port(self) -> Port:
        return self._links.current().port

    def _later(
        self,
        method: Callable[Arguments, Awaitable[Result]],
        *arguments: Arguments.args,
        **options: Arguments.kwargs,
    ) -> "Call[Result]":
        """Calls a method again when the client has connected."""
        start = functools.partial(method, *arguments, **options)
        if (link := self._links.current()).loop:
            return link.when_open(start)
        return self._in_next_loop(start)

    def _begin(self, work: Coroutine[Any, Any, Result]) -> "Call[Result]":
        """Runs a call of several steps as a task, so that it goes on before it is awaited."""
        try:
            loop = self._links.current().loop
        except RuntimeError:  # in trio
            work.close()
            raise
        if not loop:
            return self._in_next_loop(lambda: self._begin(work))
        call: Call[Result] = Call(loop=loop)
        call._follow(work)
        return call

    @staticmethod
    def _in_next_loop(start: Callable[[], Awaitable[Result]]) -> "Call[Result]":
        """For `asyncio.run(db.get(key))`. Without a loop, a call is only a coroutine."""

        async def call() -> Result:
            return await start()

        return cast("Call[Result]", call())

    # ---- one key ----

    @overload
    def get(
        self, key: Key, *, read: Level | None = ..., timeout: Seconds | None = ...
    ) -> "Call[bytes]": ...
    @overload
    def get(
        self, key: Key, default: Default, *, read: Level | None = ..., timeout: Seconds | None = ...
    ) -> "Call[bytes | Default]": ...
    def get(
        self,
        key: Key,
        default: Default | Missing = Missing.MISSING,
        *,
        read: Level | None = None,
        timeout: Seconds | None = None,
    ) -> Any:
        """The value of `key`, or `default` if the key does not exist."""
        if not (link := self._links.current()).turns:
            return self._later(self.get, key, default, read=read, timeout=timeout)
        level = link.client._read if read is None else level_number(read)
        timeout_ms = self._timeout_ms if timeout is None else milliseconds(timeout)
        if default is Missing.MISSING:
            call = link.turns.start(1, key, None, level, timeout_ms, _VALUE)
        else:
            call = link.turns.start(1, key, None, level, timeout_ms, _VALUE, default)
        call._fallback = _long.get, self, key, default, level, timeout
        return call

    async def _get_short(
        self, keys: list[Key], read: Level | None = None, timeout: Seconds | None = None
    ) -> list[Any]:
        return await self._many(GET_NAME, keys, None, level_or(read, self._read), self._ms(timeout))

    def get_versioned(
        self, key: Key, *, read: Level | None = None, timeout: Seconds | None = None
    ) -> "Call[GetResult]":
        """Like `get`, but also returns the value's version and the nodes that returned it."""
        if not (link := self._links.current()).turns:
            return self._later(self.get_versioned, key, read=read, timeout=timeout)
        level, timeout_ms = level_or(read, link.client._read), self._ms(timeout)
        call: Call[GetResult] = link.turns.start(1, key, None, level, timeout_ms, _DETAILED)
        call._fallback = _long.get_versioned, self, key, timeout
        return call

    def ttl(
        self, key: Key, *, read: Level | None = None, timeout: Seconds | None = None
    ) -> "Call[float | None]":
        """The seconds until `key` expires, or None if it never does."""
        if not (link := self._links.current()).turns:
            return self._later(self.ttl, key, read=read, timeout=timeout)
        level, timeout_ms = level_or(read, link.client._read), self._ms(timeout)
        call: Call[float | None] = link.turns.start(1, key, None, level, timeout_ms, _TTL)
        call._fallback = _long.ttl, self, key, level, timeout
        return call

    def put(
        self,
        key: Key,
        value: Value,
        *,
        ttl: Seconds | None = None,
        if_absent: bool = False,
        if_version: Version | None = None,
        write: Level | None = None,
        timeout: Seconds | None = None,
    ) -> "Call[PutResult]":
        """Stores `value` under `key`. Returns when the replicas have it on their disks.

        The key expires after `ttl` seconds, if this is given. `if_absent` and `if_version` are
        conditions, see `dkv.Client.put`.
        """
        if type(value) is not bytes and type(value) is not str:
            value = storable(value)
            if self._max_value > VALUE_MAX:  # the caller may reuse its buffer before a long put
                value = _requests.argument(value)
        if (if_absent or if_version is not None) and (
            asked := condition(if_absent, if_version, ttl)
        ):
            return self._update(PUT, key, value, asked, write, timeout)
        if not (link := self._links.current()).turns:
            return self._later(self.put, key, value, ttl=ttl, write=write, timeout=timeout)
        level, timeout_ms = level_or(write, link.client._write), self._ms(timeout)
        ttl_ms = ttl_milliseconds(ttl)
        call: Call[PutResult] = link.turns.start(
            2, key, value, level, timeout_ms, _DETAILED, ttl_ms
        )
        call._fallback = _long.put, self, key, value, _long.unconditional(ttl_ms), level, timeout
        return call

    def delete(
        self,
        key: Key,
        *,
        if_version: Version | None = None,
        write: Level | None = None,
        timeout: Seconds | None = None,
    ) -> "Call[PutResult]":
        """Deletes `key`. Deleting a key that does not exist succeeds."""
        if asked := condition(False, if_version):
            return self._update(DELETE, key, None, asked, write, timeout)
        if not (link := self._links.current()).turns:
            return self._later(self.delete, key, write=write, timeout=timeout)
        level, timeout_ms = level_or(write, link.client._write), self._ms(timeout)
        call: Call[PutResult] = link.turns.start(3, key, None, level, timeout_ms, _DETAILED)
        return call

    def _update(
        self,
        op: int,
        key: Key,
        value: Bytes | None,
        asked: Condition,
        write: Level | None,
        timeout: Seconds | None,
    ) -> "Call[Any]":
        if not (link := self._links.current()).turns:
            return self._later(self._update, op, key, value, asked, write, timeout)
        level, timeout_ms = level_or(write, 0), self._ms(timeout)
        call: Call[Any] = link.turns.write(op, key, value, asked, level, timeout_ms)
        if _long.is_put(op, asked):
            call._fallback = _long.put, self, key, value, asked, level, timeout
        elif op == INCREMENT:
            call._fallback = _long.increment, self
        return call

    def increment(
        self,
        key: Key,
        by: int = 1,
        *,
        ttl: Seconds | None = None,
        write: Level | None = None,
        timeout: Seconds | None = None,
    ) -> "Call[int]":
        """Adds `by` to the whole number under `key`, and returns the new value."""
        if ttl is not None:
            return self._begin(increment_with_ttl(self, ASYNC, key, by, ttl, write, timeout))
        return self._update(INCREMENT, key, None, step(by), write, timeout)

    def expire(
        self,
        key: Key,
        ttl: Seconds | None,
        *,
        write: Level | None = None,
        timeout: Seconds | None = None,
    ) -> "Call[bool]":
        """Lets `key` expire after `ttl` seconds, or with None never. Returns whether it exists."""
        return self._begin(expire(self, ASYNC, key, ttl, write, timeout))

    def exists(
        self, key: Key, *, read: Level | None = None, timeout: Seconds | None = None
    ) -> "Call[bool]":
        """Whether `key` exists. Costs as much as reading it."""

        async def work() -> bool:
            (found,) = await self._get_short([key], read, timeout)
            if isinstance(found, Error) and not (
                isinstance(found, WrongTypeError) or is_about_long(found)
            ):
                raise found
            return found is not None

        return self._begin(work())

    def command(
        self,
        name: str,
        /,
        *arguments: Value,
        write: Level | None = None,
        timeout: Seconds | None = None,
    ) -> "Call[Any]":
        """Runs a command of Redis on its keys; see `dkv.Client.command`."""
        return self._begin(_requests.run(self, ASYNC, (name, *arguments), write, timeout))

    def _commands(
        self,
        key: bytes,
        commands: list[list[bytes]],
        watch: _requests.Watch,
        write: Level | None,
        timeout: Seconds | None,
    ) -> "asyncio.Future[Any]":
        if not (link := self._links.current()).turns:
            return self._later(self._commands, key, commands, watch, write, timeout)
        level, timeout_ms = level_or(write, 0), self._ms(timeout)
        options = (awaits_all(write, link.client._write), watch)
        return link.turns.command(key, commands, level, timeout_ms, options)

    def pipeline(
        self, *, write: Level | None = None, timeout: Seconds | None = None
    ) -> AsyncPipeline:
        """Sends many calls in one round trip, with `async with`; see `dkv.Client.pipeline`."""
        return AsyncPipeline(self, write, timeout)

    def transaction(
        self,
        function: Callable[[transactions.AsyncTransaction], Awaitable[Result]],
        *,
        id: Key | None = None,
        remember: Seconds = transactions.REMEMBER_S,
        write: Level | None = None,
        timeout: Seconds | None = None,
    ) -> "Call[Result]":
        """Runs an async function as a transaction; see `dkv.Client.transaction`."""
        work = transactions.perform(self, ASYNC, function, id, remember, write, timeout)
        return self._begin(work)

    def _transaction(
        self, proposal: _requests.Proposal, write: Level | None, timeout: Seconds | None
    ) -> "asyncio.Future[Any]":
        if not (link := self._links.current()).turns:
            return self._later(self._transaction, proposal, write, timeout)
        level, waits = level_or(write, 0), awaits_all(write, link.client._write)
        return link.turns.transaction(proposal, level, self._ms(timeout), waits)

    def counter(self, key: Key) -> AsyncCounter:
        """The number under `key`, with the methods `add` and `value`."""
        return AsyncCounter(self, key)

    def lock(
        self,
        name: Key,
        *,
        ttl: Seconds | None = None,
        timeout: Seconds | None = None,
        renew: bool | None = None,
    ) -> AsyncLock:
        """A lock that many programs can share; see `dkv.Client.lock`.

        async with db.lock("reports", timeout=10) as lock:
            await write_report(lock.token)
        """
        return AsyncLock(self, name, ttl, timeout, renew)

    def watch(
        self, *keys: Key, codec: AnyCodec = "bytes", timeout: Seconds | None = None
    ) -> AsyncWatch:
        """Follows keys, for `async for`; see `dkv.Client.watch`."""
        return AsyncWatch(self, keys, _decoder(codec_of(codec)), timeout)

    def publish(
        self,
        channel: Key,
        value: Any,
        *,
        codec: AnyCodec = "bytes",
        timeout: Seconds | None = None,
    ) -> "Call[int]":
        """Sends a message to the subscribers of a channel; see `dkv.Client.publish`."""
        return self._begin(self._channels.publish(channel, value, codec, self._ms(timeout)))

    def subscribe(
        self,
        *channels: Key,
        patterns: Key | Iterable[Key] = (),
        codec: AnyCodec = "bytes",
        timeout: Seconds | None = None,
    ) -> AsyncSubscription:
        """The messages of channels, for `async with` and `async for`; see `Client.subscribe`."""
        return AsyncSubscription(self._channels, channels, patterns, codec, timeout)

    def enable_events(self, *classes: EventClass, timeout: Seconds | None = None) -> "Call[None]":
        """Turns classes of events on; see `dkv.Client.enable_events`."""
        return self._begin(_enable(self._channels, classes, self._ms(timeout)))

    def disable_events(self, *classes: EventClass, timeout: Seconds | None = None) -> "Call[None]":
        """Turns classes of events off; see `dkv.Client.disable_events`."""
        return self._begin(_disable(self._channels, classes, self._ms(timeout)))

    def events(self, prefix: Key = b"", *, timeout: Seconds | None = None) -> AsyncEvents:
        """The events of keys, for `async with` and `async for`; see `dkv.Client.events`."""
        return AsyncEvents(self._channels, prefix, timeout)

    def _waits(self, keys: tuple[bytes, ...]) -> AsyncWaits:
        return AsyncWaits(self._wait, keys)

    def _wait(self, key: bytes, options: Options) -> "asyncio.Future[Any]":
        if not (link := self._links.current()).turns:
            return self._later(self._wait, key, options)
        return link.turns.wait(key, options)

    def _ms(self, timeout: Seconds | None) -> int:
        return self._timeout_ms if timeout is None else milliseconds(timeout)

    # ---- objects ----

    @overload
    def mapping(
        self, prefix: Key = ..., *, codec: Literal["bytes"] = ..., ttl: Seconds | None = ...
    ) -> AsyncTypedMapping[bytes]: ...
    @overload
    def mapping(
        self, prefix: Key = ..., *, codec: Literal["str"], ttl: Seconds | None = ...
    ) -> AsyncTypedMapping[str]: ...
    @overload
    def mapping(
        self, prefix: Key = ..., *, codec: _Untyped, ttl: Seconds | None = ...
    ) -> AsyncTypedMapping[Any]: ...
    @overload
    def mapping(
        self, prefix: Key = ..., *, codec: Codec[Item] | type[Item], ttl: Seconds | None = ...
    ) -> AsyncTypedMapping[Item]: ...
    def mapping(
        self, prefix: Key = b"", *, codec: AnyCodec = "bytes", ttl: Seconds | None = None
    ) -> AsyncTypedMapping[Any]:
        """The keys that begin with `prefix`, with a codec; see `dkv.Client.mapping`."""
        return AsyncTypedMapping(self, prefix, codec, ttl)

    def memoize(
        self,
        *,
        ttl: Seconds | None = None,
        codec: AnyCodec = "json",
        name: str | None = None,
        key: Callable[..., object] | None = None,
    ) -> AsyncDecorator:
        """A decorator that keeps the results of an `async def`; see `dkv.Client.memoize`."""
        return Memoizer(self, ASYNC, ttl, codec, name, key)

    # ---- many keys ----

    async def _many(
        self,
        done: str,
        keys: list[Key],
        values: list[Bytes] | None,
        level: int,
        timeout_ms: int,
        ttls_ms: list[int] | None = None,
    ) -> list[Any]:
        """Hands the keys to the client in parts, which it sends as the nodes can take them."""
        if not (turns := self._links.current().turns):
            return await self._later(self._many, done, keys, values, level, timeout_ms, ttls_ms)
        turns.check(keys, "a key")  # all of them, before the first one is sent
        if values is not None:
            turns.check(values, "a value")
        results: list[Any] = []
        waiting: list[asyncio.Future[list[Any]]] = []
        op, began_ns = _OPS[done], time.monotonic_ns()
        parts = READ_PARTS if done == GET_NAME else WRITE_PARTS
        mixes_up = getattr(turns, "mixes_up", None)  # only in the portable client
        if values is not None and len(keys) > AT_ONCE and mixes_up and mixes_up(keys):
            parts = 1
        try:
            for first in range(0, len(keys), AT_ONCE):
                some = slice(first, first + AT_ONCE)
                part = None if values is None else values[some]
                ttls = None if ttls_ms is None else ttls_ms[some]
                waiting.append(
                    turns.start_many(op, keys[some], part, level, timeout_ms, ttls, began_ns)
                )
                if len(waiting) == parts:
                    results += await waiting[0]
                    del waiting[0]
            for future in waiting:
                results += await future
        except BaseException:
            for future in waiting:
                future.cancel()
            raise
        return results

    @overload
    async def get_many(
        self,
        keys: Iterable[Key],
        *,
        read: Level | None = ...,
        timeout: Seconds | None = ...,
        errors: Literal["raise"] = ...,
    ) -> list[bytes | None]: ...
    @overload
    async def get_many(
        self,
        keys: Iterable[Key],
        *,
        read: Level | None = ...,
        timeout: Seconds | None = ...,
        errors: Literal["return"],
    ) -> list[bytes | Error | None]: ...
    async def get_many(
        self,
        keys: Iterable[Key],
        *,
        read: Level | None = None,
        timeout: Seconds | None = None,
        errors: Literal["raise", "return"] = "raise",
    ) -> list[bytes | None] | list[bytes | Error | None]:
        """The values of `keys`, in the same order. None for a key that does not exist."""
        check_errors(errors)
        listed = as_list(keys, "keys")
        results = await self._get_short(listed, read, timeout)
        await _long.complete_many(self, results, listed, level_or(read, self._read), timeout)
        return bulk_results(GET_NAME, listed, results, errors)

    @overload
    async def put_many(
        self,
        items: Items,
        *,
        ttl: Ttls = ...,
        write: Level | None = ...,
        timeout: Seconds | None = ...,
        errors: Literal["raise"] = ...,
    ) -> list[PutResult]: ...
    @overload
    async def put_many(
        self,
        items: Items,
        *,
        ttl: Ttls = ...,
        write: Level | None = ...,
        timeout: Seconds | None = ...,
        errors: Literal["return"],
    ) -> list[PutResult | Error]: ...
    async def put_many(
        self,
        items: Items,
        *,
        ttl: Ttls = None,
        write: Level | None = None,
        timeout: Seconds | None = None,
        errors: Literal["raise", "return"] = "raise",
    ) -> list[PutResult] | list[PutResult | Error]:
        """Stores many values: a mapping, or pairs of key and value. Returns a result for each."""
        check_errors(errors)
        keys, values = keys_and_values(items)
        level, timeout_ms = level_or(write, self._write), self._ms(timeout)
        ttls_ms = ttls_milliseconds(ttl, keys)
        results = await self._many(PUT_NAME, keys, values, level, timeout_ms, ttls_ms)
        await _long.complete_many(self, results, keys, level, timeout, values, ttls_ms)
        return bulk_results(PUT_NAME, keys, results, errors)

    @overload
    async def delete_many(
        self,
        keys: Iterable[Key],
        *,
        write: Level | None = ...,
        timeout: Seconds | None = ...,
        errors: Literal["raise"] = ...,
    ) -> list[PutResult]: ...
    @overload
    async def delete_many(
        self,
        keys: Iterable[Key],
        *,
        write: Level | None = ...,
        timeout: Seconds | None = ...,
        errors: Literal["return"],
    ) -> list[PutResult | Error]: ...
    async def delete_many(
        self,
        keys: Iterable[Key],
        *,
        write: Level | None = None,
        timeout: Seconds | None = None,
        errors: Literal["raise", "return"] = "raise",
    ) -> list[PutResult] | list[PutResult | Error]:
        """Deletes many keys. Results and errors are like those of `put_many`."""
        check_errors(errors)
        listed = as_list(keys, "keys")
        level, timeout_ms = level_or(write, self._write), self._ms(timeout)
        results = await self._many(DELETE_NAME, listed, None, level, timeout_ms)
        return bulk_results(DELETE_NAME, listed, results, errors)

    # ---- all keys ----

    def keys(
        self,
        prefix: Key = b"",
        *,
        match: Key | None = None,
        after: Key | None = None,
        timeout: Seconds | None = None,
    ) -> AsyncIterator[bytes]:
        """All keys, or those that begin with `prefix`: `async for key in db.keys()`."""
        return listing(self._client.keys(prefix, match=match, after=after, timeout=timeout))

    def scan(
        self,
        prefix: Key = b"",
        *,
        match: Key | None = None,
        after: Key | None = None,
        timeout: Seconds | None = None,
    ) -> AsyncIterator[tuple[bytes, bytes]]:
        """Like `keys`, but returns pairs of key and value, and leaves out collections."""
        return listing(self._client.scan(prefix, match=match, after=after, timeout=timeout))

    def _listed(self, form: Form, prefix: bytes) -> AsyncIterator[Any]:
        return listing(self._client._listed(form, prefix))

    @contextlib.asynccontextmanager
    async def snapshot(self, *, timeout: Seconds | None = None) -> AsyncIterator["Snapshot"]:
        """The keys as they are now, for `async with`; see `dkv.Client.snapshot`."""
        take = functools.partial(self._client.snapshot, timeout=timeout)
        taken = await in_thread(take, lambda unused: unused._keeper.stop())
        try:
            yield Snapshot(taken)
        finally:
            await ASYNC.shielded(in_thread(taken.close))

    # ---- opening and closing ----

    async def _open(self) -> "Client":
        link = self._links.reopened()
        link.was_awaited = True
        is_collected = _redirect.is_collecting and link.client._origin.follows
        if not (link.turns or self._is_lazy or is_collected):
            try:
                await link.when_open(lambda: asyncio.sleep(0))
            except Error as error:
                error.outcome = None  # this was no write
                raise
        return self

    async def close(self) -> None:
        """Closes the connections of this event loop. Calls in progress end with an error, and so
        do later ones in this loop, until `async with` opens the client again."""
        link = self._links.current()
        link.client._refuse_calls()
        link.detach()
        await ASYNC.shielded(in_thread(link.client.close))

    async def __aenter__(self) -> "Client":
        await self._open()
        self._links.current().blocks += 1
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        link = self._links.current()
        link.blocks -= 1
        if link.blocks <= 0:
            await self.close()

    def __repr__(self) -> str:
        return repr(self._client).replace("dkv.Client", "dkv.aio.Client", 1)


class Connecting(Client):
    """What `connect` returns: a `Client` that you can also await, to connect at once."""

    def __await__(self) -> Generator[Any, None, Client]:
        return self._open().__await__()
