"""The decorator that keeps the results of functions in the cluster; see `dkv.Client.memoize`.

A call's key is a digest of its arguments (memo_values.py) and its function (memo_functions.py).
memo_entries.py finds or computes the result, and memo_results.py encodes it.

The decorator returns a real function wherever it can, and otherwise a stand-in (memo_proxies.py).
"""

import contextlib
import dataclasses
import functools
import inspect
from collections.abc import Awaitable, Callable, Coroutine
from types import FunctionType, NoneType
from typing import Any, ParamSpec, Protocol, TypeVar

from dkv._client.drivers import ASYNC, BLOCKING, Driver, complete
from dkv._client.memo_annotations import signature_of
from dkv._client.memo_entries import Entry, OwnedEntry
from dkv._client.memo_functions import Identity, Owner, OwnerChangedError, Term, found_by_name
from dkv._client.memo_proxies import Function
from dkv._client.memo_results import ResultCodec
from dkv._client.memo_values import Describer, digest
from dkv._timeout import Seconds, ttl_milliseconds
from dkv._warn import warn
from dkv.codecs import AnyCodec, codec_of

Arguments = ParamSpec("Arguments")
Result = TypeVar("Result")
Result_co = TypeVar("Result_co", covariant=True)
Done_co = TypeVar("Done_co", covariant=True)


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
        ttl_milliseconds(ttl), codec_of(codec)  # checks both
        self._client, self._is_async = client, driver is ASYNC
        self._ttl, self._codec, self._name, self._key = ttl, codec, name, key

    def __call__(self, function: Callable[..., Any], /) -> Any:
        is_awaited = any(map(inspect.iscoroutinefunction, (function, type(function).__call__)))
        if is_awaited != self._is_async:
            raise TypeError("`async def` needs the memoize of dkv.aio, `def` that of dkv.Client")
        identity = Identity(function, self._client, self._name)
        codec = ResultCodec(function, self._codec)
        memo = _Memo(self._client, self._is_async, function, identity, codec, self._ttl, self._key)
        is_def = isinstance(function, FunctionType) or hasattr(function, "__wrapped__")
        is_method = memo.is_in_class() or memo.first_parameter() == "self"
        if is_def and not is_method and found_by_name(function) is not function:
            return memo.wrapper()
        return Function(memo.wrapper())


@dataclasses.dataclass(eq=False, repr=False)
class _Memo:
    """One memoized function."""

    client: Any
    is_async: bool
    function: Callable[..., Any]
    identity: Identity
    codec: ResultCodec
    ttl: Seconds | None
    key: Callable[..., object] | None

    def __getstate__(self) -> dict[str, Any]:
        return {field.name: getattr(self, field.name) for field in dataclasses.fields(self)}

    @functools.cached_property
    def signature(self) -> inspect.Signature:
        return signature_of(self.function)

    def is_in_class(self) -> bool:
        """Whether its `def` is in the body of a class."""
        scope = getattr(self.function, "__qualname__", "").rpartition(".")[0]
        return bool(scope) and not scope.endswith("<locals>")

    def first_parameter(self) -> str | None:
        """Its name."""
        return next(iter(self.signature.parameters), None)

    def wrapper(self) -> Any:
        """A function that takes the place of the original."""

        async def awaited(*args: Any, **kwargs: Any) -> Any:
            return await self._call(args, kwargs)

        def blocking(*args: Any, **kwargs: Any) -> Any:
            return complete(self._call(args, kwargs))

        wrapper: Any = functools.wraps(self.function)(awaited if self.is_async else blocking)
        wrapper.forget, wrapper._dkv_memo = self._offered(self._forget), self
        return wrapper

    def bound_forget(self, instance: object) -> Callable[..., Any]:
        """The `forget` of a method, for one object."""
        return self._offered(functools.partial(self._forget_on, instance))

    def _offered(self, work: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., Any]:
        return work if self.is_async else lambda *args, **kwargs: complete(work(*args, **kwargs))

    async def _forget(self, /, *args: Any, **kwargs: Any) -> None:
        takes_object = self.is_in_class() and self.first_parameter() in ("self", "cls")
        if takes_object and args and isinstance(args[0], str | bytes | int | float):
            name = self.identity.name
            warn(f"the `forget` of {name} is not bound: pass the object or the class first")
        await self._entry(self._key_of(args, kwargs)[0], None).forget()

    async def _forget_on(self, instance: object, /, *args: Any, **kwargs: Any) -> None:
        """The caller may also pass the object, or a stand-in. If the arguments can be read both
        ways, this deletes both results."""
        keys, failure = [], None
        try:
            keys.append(self._key_of((instance, *args), kwargs)[0])
        except Exception as error:  # `key` can raise anything
            failure = error
        if failure or (args and isinstance(args[0], (type(instance), type, NoneType))):
            with contextlib.suppress(Exception):
                keys.append(self._key_of(args, kwargs)[0])
        if failure and not keys:
            raise failure
        for key in keys:
            await self._entry(key, None).forget()

    async def _call(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
        key, owner = self._key_of(args, kwargs)
        for _ in range(2):
            term = self.identity.term()
            entry = self._entry(key, _joint(term.owner if term else None, owner))
            with contextlib.suppress(OwnerChangedError):
                return await entry.result(functools.partial(self._compute, term, args, kwargs))
        # Other code keeps assigning a captured variable, so nobody could use the entry.
        return self.codec.decoded(key, self.codec.encoded(await self._run(args, kwargs)))

    async def _compute(
        self, term: Term | None, args: tuple[Any, ...], kwargs: dict[str, Any]
    ) -> Any:
        with self.identity.computing(term):
            return await self._run(args, kwargs)

    async def _run(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
        result = self.function(*args, **kwargs)
        return await result if self.is_async else result

    def _entry(self, key: str, owner: Owner | None) -> Entry:
        arguments = self.client, ASYNC if self.is_async else BLOCKING, key, self.codec, self.ttl
        return OwnedEntry(owner, *arguments) if owner else Entry(*arguments)

    def _key_of(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> tuple[str, Owner | None]:
        """The key for these arguments, and an owner if unequal arguments could have it too."""
        bound = self.signature.bind(*args, **kwargs)
        bound.apply_defaults()
        matters = self.key(*bound.args, **bound.kwargs) if self.key else dict(bound.arguments)
        describer = Describer()
        call = digest([describer.described(matters), *self.identity.parts])
        key = f"memoize:{self.identity.name}:{call.hex()}"
        if not describer.is_doubtful:
            return key, None
        advice = "".join(
            f"each {kind} equals only itself. Pass it key=, a function that returns what matters "
            "of the arguments"
            for kind in describer.uniques[:1]
        )
        return key, Owner(digest(Describer(is_exact=True).described(matters)), advice)


def _joint(first: Owner | None, second: Owner | None) -> Owner | None:
    if first and second:
        return Owner(digest([first.tag.hex(), second.tag.hex()]), first.advice or second.advice)
    return first or second
