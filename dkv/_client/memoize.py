"""Keeps the results of functions in the cluster; see `dkv.Client.memoize`.

By default, all reads and writes use a majority, so no caller can miss a `forget`.

The caller that computes a result holds the lock KEY.lock. It may have read its inputs before a
`forget`, so `forget` leaves a *veto* for that owner of the lock, and then deletes KEY. The owner
stores its result in a transaction that checks for the veto.
"""

import contextlib
import dataclasses
import datetime
import functools
import hashlib
import inspect
import json
import numbers
import sys
import warnings
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Mapping, Set
from enum import Enum
from pathlib import Path, PurePath
from typing import Any, ParamSpec, Protocol, TypeVar, cast
from uuid import UUID

from dkv._client import conditional
from dkv._client.calls import level_number, like_a_put
from dkv._client.drivers import ASYNC, Driver, complete
from dkv._client.lookout import Lookout
from dkv._sequences import Results
from dkv._timeout import Seconds, ttl_milliseconds
from dkv.codecs import AnyCodec, codec_of, decoded
from dkv.errors import Error, InvalidArgumentError, PreconditionError, UnauthenticatedError
from dkv.updates import DELETE, IF_PRESENT

Arguments = ParamSpec("Arguments")
Result = TypeVar("Result")
Result_co = TypeVar("Result_co", covariant=True)
Done_co = TypeVar("Done_co", covariant=True)

LOCK_S = 5.0
"""If a caller dies while it computes, another one takes over after this time."""

VETO_S = 86_400
"""The time to live of a veto, in case its computation never ends."""

PAUSE_MIN_S, PAUSE_MAX_S = 0.005, 0.1
"""Between two looks for the result of another caller, if the cluster has no watches."""

_NAMED_BY_TEXT = (numbers.Number, datetime.date, datetime.time, datetime.timedelta, UUID, PurePath)


class Memoized(Protocol[Arguments, Result_co, Done_co]):
    """A function whose results are kept."""

    def __call__(self, *args: Arguments.args, **kwargs: Arguments.kwargs) -> Result_co:
        """The result that is kept, or else a new one."""

    def forget(self, *args: Arguments.args, **kwargs: Arguments.kwargs) -> Done_co:
        """Deletes the result for these arguments."""

    def __get__(
        self, instance: object, owner: type | None = None
    ) -> "Memoized[..., Result_co, Done_co]":
        """As a method, it gets its object like any function."""


class Decorator(Protocol):
    """What `dkv.Client.memoize` returns."""

    def __call__(
        self, function: Callable[Arguments, Result], /
    ) -> Memoized[Arguments, Result, None]:
        """Wraps `function`."""


class AsyncDecorator(Protocol):
    """What `dkv.aio.Client.memoize` returns."""

    def __call__(
        self, function: Callable[Arguments, Awaitable[Result]], /
    ) -> Memoized[Arguments, Coroutine[Any, Any, Result], Awaitable[None]]:
        """Wraps `function`."""


def _described(value: Any) -> Any:
    """JSON that is the same for equal arguments in every process, unlike `repr` and pickle."""
    kind = "list" if isinstance(value, Results) else type(value).__qualname__
    if isinstance(value, Enum):
        return [kind, _described(value.value)]
    if value is None or isinstance(value, str | int | float):
        return value
    if isinstance(value, bytes | bytearray):
        return ["bytes", value.hex()]
    if isinstance(value, _NAMED_BY_TEXT):
        return [kind, str(value)]
    if isinstance(value, list | tuple):
        return [kind, *map(_described, value)]
    if isinstance(value, Mapping | Set):
        items = value.items() if isinstance(value, Mapping) else value
        return [kind, *sorted(map(_described, items), key=json.dumps)]
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return [kind, *(_described(getattr(value, one.name)) for one in dataclasses.fields(value))]
    raise TypeError(
        f"memoize cannot tell whether two arguments of the type {kind} are equal: pass it "
        "key=, a function that returns what matters of the arguments"
    )


def _name_of(function: Callable[..., Any]) -> str:
    name: str = getattr(function, "__qualname__", "<lambda>")
    if name.endswith("<lambda>"):
        raise InvalidArgumentError("this function has no name of its own: pass memoize a name")
    module = function.__module__
    if module in ("__main__", "__mp_main__"):  # every script has these names
        module = Path(getattr(sys.modules.get(module), "__file__", None) or "__main__").stem
    return f"{module}.{name}"


def _captured(function: Callable[..., Any]) -> list[Any]:
    """The values of enclosing functions that tell two closures with one name apart."""
    found = []
    for cell in getattr(function, "__closure__", None) or ():
        # The variable may have no value yet, or one that cannot be compared.
        with contextlib.suppress(ValueError, TypeError, RecursionError):
            found.append(_described(cell.cell_contents))
    return found


def _veto_key(key: str, owner: bytes) -> str:
    return f"{key}.veto.{owner.hex()}"


class Memoizer:
    """The decorator, for both kinds of clients."""

    def __init__(
        self,
        client: Any,
        driver: Driver,
        ttl: Seconds | None,
        codec: AnyCodec,
        name: str | None,
        key: Callable[..., object] | None,
    ) -> None:
        ttl_milliseconds(ttl)
        self._client, self._driver = client, driver
        self._ttl, self._codec, self._name, self._key = ttl, codec_of(codec), name, key

    def __call__(self, function: Callable[..., Any], /) -> Any:
        is_async = self._driver is ASYNC
        if inspect.iscoroutinefunction(function) != is_async:
            raise TypeError("`async def` needs the memoize of dkv.aio, `def` that of dkv.Client")
        key_of = self._keys_for(function)

        async def call(*args: Any, **kwargs: Any) -> Any:
            key = key_of(*args, **kwargs)
            stored = await self._stored(key, lambda: function(*args, **kwargs))
            return decoded(self._codec, key, stored)

        async def forget(*args: Any, **kwargs: Any) -> None:
            await self._forget(key_of(*args, **kwargs))

        wrapper = cast(Any, functools.wraps(function)(self._offered(call)))
        wrapper.forget = self._offered(forget)
        return wrapper

    def _offered(self, work: Callable[..., Coroutine[Any, Any, Any]]) -> Callable[..., Any]:
        if self._driver is ASYNC:
            return work
        return lambda *args, **kwargs: complete(work(*args, **kwargs))

    def _keys_for(self, function: Callable[..., Any]) -> Callable[..., str]:
        prefix = f"memoize:{self._name or _name_of(function)}:"
        signature = inspect.signature(function)
        captured = [] if self._name else _captured(function)

        def key_of(*args: Any, **kwargs: Any) -> str:
            bound = signature.bind(*args, **kwargs)
            bound.apply_defaults()
            matters = self._key(*bound.args, **bound.kwargs) if self._key else dict(bound.arguments)
            text = json.dumps([_described(matters), *captured])
            return prefix + hashlib.sha256(text.encode()).hexdigest()

        return key_of

    @contextlib.contextmanager
    def _optional(self, key: str) -> Iterator[None]:
        """Turns a refusal of the cluster into a warning. A client that cannot work still fails."""
        try:
            yield
        except (PreconditionError, UnauthenticatedError):
            raise
        except Error as error:
            # The text is always the same, so Python shows it once.
            name, kind = key.removeprefix("memoize:").rpartition(":")[0], type(error).__name__
            text = f"memoize cannot keep a result of {name} ({kind}), and computes it at each call"
            warnings.warn(text, RuntimeWarning, stacklevel=1)

    async def _stored(self, key: str, compute: Callable[[], Any]) -> bytes:
        """The bytes of the result. Errors of `compute` are never taken for those of the cluster."""
        result, lock = self._driver.result, self._client.lock(f"{key}.lock", ttl=LOCK_S, renew=True)
        has_lock = False
        try:
            with self._optional(key):
                if (stored := await self._result_or_lock(key, lock)) is not None:
                    return stored
                has_lock = True
                # The former owner of the lock may have left a result.
                if (stored := await result(self._client.get(key, None, read="quorum"))) is not None:
                    return cast(bytes, stored)
            value = self._codec.dumps(await result(compute()))
            computed = value.encode() if isinstance(value, str) else bytes(value)
            if has_lock:
                with self._optional(key):
                    await self._keep(key, computed, lock._owner)
            return computed
        finally:
            if has_lock:
                with contextlib.suppress(Error):  # the lock expires
                    await result(lock.release())

    def _get(self, key: str) -> Any:
        client = self._client._client if self._driver is ASYNC else self._client
        is_named = not client._has_default_read or client._write == level_number("one")
        # A majority of two copies is both, so either one knows of every `forget`.
        is_any_enough = client._is_connected and client.ring.replication <= 2
        return self._client.get(key, None, read=None if is_named or is_any_enough else "quorum")

    async def _forget(self, key: str) -> None:
        client, result = self._client, self._driver.result
        if owner := await result(self._get(f"{key}.lock")):
            await result(client.put(_veto_key(key, owner), b"", ttl=VETO_S, write="quorum"))
        if client._has_default_write:
            await conditional.writes(client, self._driver, DELETE, key, None, IF_PRESENT)
        else:
            await result(client.delete(key))

    async def _keep(self, key: str, value: bytes, owner: bytes) -> None:
        """The client's `max_value` does not apply."""
        client, result, veto = self._client, self._driver.result, _veto_key(key, owner)
        write = None if client._has_default_write else like_a_put(client._write)

        async def store(tx: Any) -> None:
            if await result(tx.get(veto, None)) is None:
                tx.put(key, value, ttl=self._ttl)
            else:
                tx.delete(veto)

        try:
            await result(client.transaction(self._offered(store), write=write))
        except PreconditionError:  # the cluster is too old for transactions
            if await result(client.get(veto, None, read="quorum")) is None:
                await result(client.put(key, value, ttl=self._ttl, write=write or "quorum"))

    async def _result_or_lock(self, key: str, lock: Any) -> bytes | None:
        """None: the caller has the lock. Waiters look for the result, so they need not get it."""
        result, pause = self._driver.result, PAUSE_MIN_S
        lookout = Lookout(self._client, self._driver)
        while (stored := await result(self._get(key))) is None:
            if await result(lock.acquire()):
                return None
            await lookout.wait({key.encode(): True, f"{key}.lock".encode(): False}, LOCK_S, pause)
            pause = min(2 * pause, PAUSE_MAX_S)
        return cast(bytes, stored)
