"""Conditional writes: the conditions, counters and locks."""

import asyncio
import contextlib
import secrets
import time
from collections.abc import Awaitable, Callable, Coroutine
from types import TracebackType
from typing import TYPE_CHECKING, Any, TypeVar

from dkv._timeout import ttl_milliseconds
from dkv.errors import ConditionError, Error, InvalidArgumentError
from dkv.version import Version

if TYPE_CHECKING:
    from dkv import aio
    from dkv._keys import Keys
    from dkv.results import GetResult
    from dkv.ring import Key

Result = TypeVar("Result")

PUT, DELETE, INCREMENT = 2, 3, 4
"""The numbers of these operations in the extension module."""

_ABSENT, _VERSION = 2, 4

NUMBER_MAX = 2**63 - 1


Condition = tuple[int, int, int, int, int]
"""What the extension module needs to know: condition, version (two numbers), increment, ttl."""

PAUSE_S = 0.05
"""Between two attempts to get a lock."""

ATTEMPTS = 3
"""How often a write is tried, at most, while its outcome is unknown."""


def condition(
    if_absent: bool, if_version: Version | None, ttl: float | None = None
) -> Condition | None:
    """The condition for the extension module; None: there is none."""
    if if_absent and if_version is not None:
        raise InvalidArgumentError("if_absent and if_version exclude each other")
    if if_version is not None:
        return _VERSION, if_version.hlc, if_version.origin, 0, ttl_milliseconds(ttl)
    return (_ABSENT, 0, 0, 0, ttl_milliseconds(ttl)) if if_absent else None


def step(by: int) -> Condition:
    """What the extension module needs to know for an increment."""
    if not -NUMBER_MAX - 1 <= by <= NUMBER_MAX:
        raise InvalidArgumentError(f"an increment must fit into 64 bits, not {by}")
    return 0, 0, 0, by, 0


class Counter:
    """A whole number that many clients can change at once, made by `Client.counter`.

    >>> visits = client.counter("visits")
    >>> visits.add(), visits.add(5), visits.value()
    (1, 6, 6)
    """

    def __init__(self, client: "Keys", key: "Key") -> None:
        self._client, self._key = client, key

    def add(self, by: int = 1) -> int:
        """Adds `by`, which may be negative, and returns the new value."""
        return self._client.increment(self._key, by)

    def value(self) -> int:
        """The current value; 0 if nothing was added yet."""
        return int(self._client.get(self._key, b"0", read="quorum"))


class AsyncCounter:
    """A `Counter` for asyncio, made by `dkv.aio.Client.counter`."""

    def __init__(self, client: "aio.Client", key: "Key") -> None:
        self._client, self._key = client, key

    def add(self, by: int = 1) -> Awaitable[int]:
        """Adds `by`, which may be negative, and returns the new value."""
        return self._client.increment(self._key, by)

    async def value(self) -> int:
        """The current value; 0 if nothing was added yet."""
        return int(await self._client.get(self._key, b"0", read="quorum"))


class _Owned:
    """The code that both kinds of locks share. In a `Lock`, each call of the client blocks, so the
    coroutines never wait and need no event loop."""

    def __init__(self, client: "Keys | aio.Client", name: "Key", ttl: float) -> None:
        ttl_milliseconds(ttl)
        self._client: Any = client
        self._name, self._ttl = name, ttl
        self._owner = b""
        self._version: Version | None = None

    async def _result(self, call: Any) -> Any:
        """The result of a call of the client."""
        raise NotImplementedError

    async def _sleep(self, seconds: float) -> None:
        raise NotImplementedError

    @property
    def token(self) -> int:
        """Grows with each owner of the lock, and when it is renewed."""
        return self._held().hlc

    def _held(self) -> Version:
        if self._version is None:
            raise InvalidArgumentError("this lock is not held")
        return self._version

    async def _acquire(self) -> bool:
        if self._version and await self._find():
            raise InvalidArgumentError(
                "this object has the lock already: give each thread or task an object of its own"
            )
        owner = secrets.token_bytes(16)
        version = await self._or_give_back(owner, self._take(owner))
        if version:
            self._owner, self._version = owner, version
        return version is not None

    async def _or_give_back(self, owner: bytes, work: Coroutine[Any, Any, Result]) -> Result:
        """The result of `work`. If Ctrl-C or the end of the task interrupts it, this gives the lock
        back, because nobody else would."""
        try:
            return await work
        except BaseException as error:
            if not isinstance(error, Exception):
                await self._give_back(owner)
            raise

    async def _take(self, owner: bytes) -> Version | None:
        """The version of the lock; None if somebody else has it."""
        version = None
        for attempt in range(ATTEMPTS):
            try:
                call = self._client.put(self._name, owner, if_absent=True, ttl=self._ttl)
                version = (await self._result(call)).version
            except ConditionError:
                if attempt:  # an earlier attempt may have taken it
                    version = await self._version_of(owner)
            except Error as error:
                if error.outcome == "unknown" and attempt < ATTEMPTS - 1:
                    continue
                if attempt:  # likewise
                    error.outcome = "unknown"
                    await self._give_back(owner)
                raise
            break
        return version

    async def _give_back(self, owner: bytes) -> None:
        """Deletes the lock, even if an interrupted call takes it only in a moment."""
        for _ in range(2):
            with contextlib.suppress(Error):
                if version := await self._version_of(owner):
                    await self._result(self._client.delete(self._name, if_version=version))
                    return
            await self._sleep(PAUSE_S)

    async def _renew(self) -> None:
        put = await self._write(
            lambda version: self._client.put(
                self._name, self._owner, if_version=version, ttl=self._ttl
            )
        )
        if not put:
            raise ConditionError("the lock has ended before it was renewed")
        self._version = put.version

    async def _release(self) -> bool:
        if self._owner and self._version is None:  # `renew` has found that the lock has ended
            self._owner = b""
            return False
        work = self._write(lambda version: self._client.delete(self._name, if_version=version))
        deleted = await self._or_give_back(self._owner, work)
        self._owner, self._version = b"", None
        return deleted is not False

    async def _write(self, write: Callable[[Version], Any]) -> Any:
        """Writes to the lock until that has succeeded, and returns the result. Returns False if the
        lock had ended before, and None if one of the writes may have ended it."""
        self._held()
        unknown = 0  # outcomes of attempts
        while version := await self._find():
            try:
                return await self._result(write(version))
            except ConditionError:
                continue  # see _find
            except Error as error:
                unknown += 1
                if error.outcome != "unknown" or unknown == ATTEMPTS:
                    raise
        return None if unknown else False

    async def _find(self) -> Version | None:
        """Finds out whether this object still has the lock, and with which version. The version may
        change without a new owner, whenever another client tries to get the lock."""
        self._version = version = await self._version_of(self._owner)
        return version

    async def _version_of(self, owner: bytes) -> Version | None:
        """The version of the lock; None if it belongs to somebody else, or to nobody."""
        with contextlib.suppress(KeyError):
            call = self._client.get_versioned(self._name, read="quorum")
            found: GetResult = await self._result(call)
            if found.value == owner:
                return found.version
        return None


def _complete(work: Coroutine[Any, Any, Result]) -> Result:
    """The result of a coroutine that never waits."""
    try:
        work.send(None)
    except StopIteration as end:
        result: Result = end.value
        return result
    raise RuntimeError("the coroutine has waited")


class Lock(_Owned):
    """A lock that many programs can share, made by `Client.lock`, which explains it."""

    async def _result(self, call: Any) -> Any:
        return call  # the client has waited for it

    async def _sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    def acquire(self) -> bool:
        """Takes the lock if it is free. Returns whether this object has it now."""
        return _complete(self._acquire())

    def renew(self) -> None:
        """Lets the lock last for another `ttl` seconds. Raises `ConditionError` if it has ended."""
        _complete(self._renew())

    def release(self) -> bool:
        """Gives the lock back. Returns False if it had ended before."""
        return _complete(self._release())

    def __enter__(self) -> "Lock":
        while not self.acquire():
            time.sleep(PAUSE_S)
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        if self._version is not None:
            self.release()


class AsyncLock(_Owned):
    """A `Lock` for asyncio, made by `dkv.aio.Client.lock`."""

    async def _result(self, call: Any) -> Any:
        """If the task is cancelled, waits for the end of the call, which may still take effect."""
        running = asyncio.ensure_future(call)
        try:
            return await asyncio.shield(running)
        except asyncio.CancelledError:
            with contextlib.suppress(Exception):
                await asyncio.shield(running)
            raise

    async def _sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def acquire(self) -> bool:
        """Takes the lock if it is free. Returns whether this object has it now."""
        return await self._acquire()

    async def renew(self) -> None:
        """Lets the lock last for another `ttl` seconds. Raises `ConditionError` if it has ended."""
        await self._renew()

    async def release(self) -> bool:
        """Gives the lock back. Returns False if it had ended before."""
        return await self._release()

    async def __aenter__(self) -> "AsyncLock":
        while not await self.acquire():
            await asyncio.sleep(PAUSE_S)
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        if self._version is not None:
            await self.release()
