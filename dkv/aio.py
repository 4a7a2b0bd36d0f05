"""The client for asyncio. It has the calls of `dkv.Client`, except those that change the cluster.

    async with dkv.aio.connect() as db:
        await db.put("greeting", b"hello")
        await asyncio.gather(*(db.get(key) for key in keys))

Calls that run at the same time share messages, so many of them cost little more than one. If a task
is cancelled, so is its call. A cancelled write may or may not take effect.

A read or a write of one key begins when you call it, not when you await it. `exists`, `expire`,
`command`, `transaction`, `publish` and `increment` with `ttl` begin with the loop's next turn.

Methods take the place of operators: `get`, `put`, `delete` and `exists`.

With the wheels for Linux, reads and writes use no threads. Other calls, such as `keys` and
`status`, get a thread of their own, because they wait for several nodes in turn.
"""

import asyncio
import contextlib
import functools
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Generator, Iterable
from types import TracebackType
from typing import TYPE_CHECKING, Any, Literal, TypeVar, overload

from dkv import _net, transactions
from dkv import client as blocking
from dkv._admin.aio_admin import AsyncAdmin
from dkv._client import gevent as _gevent
from dkv._client import long_strings as _long
from dkv._client import requests as _requests
from dkv._client.aio_call import Call as Call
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
    check_errors,
    keys_and_values,
    level_number,
    level_or,
    no_such_key,
    raise_failures,
    ttls_milliseconds,
)
from dkv._client.drivers import ASYNC
from dkv._client.encoding import VALUE_MAX, is_about_long
from dkv._client.listing import Form
from dkv._client.memoize import AsyncDecorator, Memoizer
from dkv._client.port import Port
from dkv._client.typed import AsyncCollections
from dkv._client.values import Bytes, Value, storable
from dkv._client.waiting import AsyncWaits
from dkv._timeout import Seconds, milliseconds, ttl_milliseconds
from dkv.channels import AsyncSubscription, _Channels
from dkv.codecs import AnyCodec, Codec, Item, codec_of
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


Result = TypeVar("Result")

AT_ONCE = 1024
"""Operations of one call in flight."""

_OPS = {GET_NAME: 1, PUT_NAME: 2, DELETE_NAME: 3}
_VALUE, _DETAILED, _TTL = 0, 1, 2
_ANSWER, _NOTICE, _TIMER = 0, 1, 2


class Connecting:
    """What `connect` returns: use it in `async with`, or await it."""

    def __init__(self, connect: Callable[[], blocking.Client]) -> None:
        self._connect = connect
        self._client: Client | None = None

    def __await__(self) -> Generator[Any, None, "Client"]:
        return self._open().__await__()

    async def _open(self) -> "Client":
        return Client(await in_thread(self._connect))

    async def __aenter__(self) -> "Client":
        self._client = await self._open()
        return self._client

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        if self._client:
            await self._client.close()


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
) -> Connecting:
    """Connects to a running cluster. Arguments and errors are those of `dkv.connect`.

    async with dkv.aio.connect("127.0.0.1:7001") as db: ...
    db = await dkv.aio.connect("127.0.0.1:7001")  # and later: await db.close()
    """

    def open_client() -> blocking.Client:
        return blocking.connect(
            seeds,
            write=write,
            read=read,
            timeout=timeout,
            tls=tls,
            user=user,
            password=password,
            host=host,
            port=port,
            database=database,
            max_value=max_value,
        )

    return Connecting(open_client)


class Client(AsyncAdmin, AsyncCollections):
    """A connection to a cluster, made by `dkv.aio.connect`. It belongs to one event loop.

    `dkv.Client` describes the calls and their errors.
    """

    def __init__(self, client: blocking.Client) -> None:
        self._client = client
        self._read, self._write = client._read, client._write
        self._has_default_write = client._has_default_write
        self._timeout_ms = client._ms(None)
        self._channels = _Channels(client, ASYNC)
        self._port, self._scripts = Port(client, ASYNC), client._scripts
        self._max_value = client._max_value
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        kind: type[Call[Any]] = type("Call", (Call,), {"__slots__": (), "__doc__": Call.__doc__})
        create_call = functools.partial(kind, loop=self._loop)
        native = _gevent.unwrapped(client._native)
        self._turns = _net.Turns(native, create_call, self._schedule, no_such_key)
        self._create_call = create_call
        kind._turns = self._turns
        self._descriptors: tuple[int, ...] = self._turns.descriptors()  # none without compiled code
        for reason, descriptor in zip((_ANSWER, _NOTICE), self._descriptors, strict=False):
            self._loop.add_reader(descriptor, self._turns.turn, reason)

    def _schedule(self, seconds: float) -> None:
        if self._timer:
            self._timer.cancel()
        self._timer = self._loop.call_later(seconds, self._turns.turn, _TIMER)

    def _begin(self, work: Coroutine[Any, Any, Result]) -> "Call[Result]":
        """Runs a call of several steps as a task, so that it goes on before it is awaited."""
        call = self._create_call()
        call._follow(work)
        return call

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
        level = self._read if read is None else level_number(read)
        timeout_ms = self._timeout_ms if timeout is None else milliseconds(timeout)
        if default is Missing.MISSING:
            call = self._turns.start(1, key, None, level, timeout_ms, _VALUE)
        else:
            call = self._turns.start(1, key, None, level, timeout_ms, _VALUE, default)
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
        level, timeout_ms = level_or(read, self._read), self._client._ms(timeout)
        call: Call[GetResult] = self._turns.start(1, key, None, level, timeout_ms, _DETAILED)
        call._fallback = _long.get_versioned, self, key, timeout
        return call

    def ttl(
        self, key: Key, *, read: Level | None = None, timeout: Seconds | None = None
    ) -> "Call[float | None]":
        """The seconds until `key` expires, or None if it never does."""
        level, timeout_ms = level_or(read, self._read), self._client._ms(timeout)
        call: Call[float | None] = self._turns.start(1, key, None, level, timeout_ms, _TTL)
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
        level, timeout_ms = level_or(write, self._write), self._client._ms(timeout)
        ttl_ms = ttl_milliseconds(ttl)
        call: Call[PutResult] = self._turns.start(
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
        level, timeout_ms = level_or(write, self._write), self._client._ms(timeout)
        call: Call[PutResult] = self._turns.start(3, key, None, level, timeout_ms, _DETAILED)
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
        level, timeout_ms = level_or(write, 0), self._client._ms(timeout)
        call: Call[Any] = self._turns.write(op, key, value, asked, level, timeout_ms)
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
        level, timeout_ms = level_or(write, 0), self._client._ms(timeout)
        options = (awaits_all(write, self._write), watch)
        return self._turns.command(key, commands, level, timeout_ms, options)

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
        level, waits = level_or(write, 0), awaits_all(write, self._write)
        return self._turns.transaction(proposal, level, self._client._ms(timeout), waits)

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
        return AsyncWaits(self._turns, keys)

    def _ms(self, timeout: Seconds | None) -> int:
        return self._client._ms(timeout)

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
        self, prefix: Key = ..., *, codec: Literal["json", "pickle"], ttl: Seconds | None = ...
    ) -> AsyncTypedMapping[Any]: ...
    @overload
    def mapping(
        self, prefix: Key = ..., *, codec: Codec[Item], ttl: Seconds | None = ...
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
        """Keeps one part of the keys in flight while it waits for the part before."""
        self._turns.check(keys, "a key")  # all of them, before the first one is sent
        if values is not None:
            self._turns.check(values, "a value")
        results: list[Any] = []
        waiting: list[asyncio.Future[list[Any]]] = []
        try:
            for first in range(0, len(keys), AT_ONCE):
                some = slice(first, first + AT_ONCE)
                part = None if values is None else values[some]
                ttls = None if ttls_ms is None else ttls_ms[some]
                waiting.append(
                    self._turns.start_many(_OPS[done], keys[some], part, level, timeout_ms, ttls)
                )
                if len(waiting) == 2:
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
        return results if errors == "return" else raise_failures(GET_NAME, listed, results)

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
        level, timeout_ms = level_or(write, self._write), self._client._ms(timeout)
        ttls_ms = ttls_milliseconds(ttl, keys)
        results = await self._many(PUT_NAME, keys, values, level, timeout_ms, ttls_ms)
        await _long.complete_many(self, results, keys, level, timeout, values, ttls_ms)
        return results if errors == "return" else raise_failures(PUT_NAME, keys, results)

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
        level, timeout_ms = level_or(write, self._write), self._client._ms(timeout)
        results = await self._many(DELETE_NAME, listed, None, level, timeout_ms)
        return results if errors == "return" else raise_failures(DELETE_NAME, listed, results)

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
        taken = await in_thread(lambda: self._client.snapshot(timeout=timeout))
        try:
            yield Snapshot(taken)
        finally:
            await in_thread(taken.close)

    # ---- closing ----

    async def close(self) -> None:
        """Closes all connections. Calls in progress end with an error."""
        if self._timer:
            self._timer.cancel()
        for descriptor in self._descriptors:
            self._loop.remove_reader(descriptor)
        self._descriptors = ()
        self._turns.close()
        self._channels.close()
        self._port.close()
        await in_thread(self._client.close)

    async def __aenter__(self) -> "Client":
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self.close()

    def __repr__(self) -> str:
        return repr(self._client).replace("dkv.Client", "dkv.aio.Client", 1)
