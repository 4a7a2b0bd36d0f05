"""Conditional writes: the conditions, counters and locks."""

import contextlib
import math
import operator
import secrets
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from types import TracebackType
from typing import TYPE_CHECKING, Any

from dkv._client.calls import Level, key_bytes, key_text
from dkv._client.claims import PATIENCE_S, Waiter
from dkv._client.drivers import ASYNC, BLOCKING, Driver, complete
from dkv._client.interruptions import after_statement, watched_exit
from dkv._client.lookout import Lookout
from dkv._timeout import Seconds, ttl_milliseconds, wait_seconds
from dkv._warn import warn
from dkv.errors import ConditionError, Error, InvalidArgumentError, NotFoundError, WrongTypeError
from dkv.errors import TimeoutError as DkvTimeoutError
from dkv.version import Version

if TYPE_CHECKING:
    from dkv import aio
    from dkv._client.keys import Keys
    from dkv.results import GetResult
    from dkv.ring import Key

PUT, DELETE, INCREMENT = 2, 3, 4
"""The numbers of these operations in the extension module."""

_ABSENT, _PRESENT, _VERSION = 2, 3, 4

NUMBER_MAX = 2**63 - 1


Condition = tuple[int, int, int, int, int, bool, bool]
"""What the extension module needs to know: condition, version (two numbers), increment, ttl, and
whether the key keeps its value, and its end."""

IF_PRESENT: Condition = (_PRESENT, 0, 0, 0, 0, False, False)

PAUSE_S = 0.05
"""Between two attempts to get a lock, if the cluster has no watches."""

HURRIED_PAUSE_S = 0.01

LEASE_S = 10.0
"""The time to live of a lock that has no `ttl`, and renews itself."""

RENEWALS = 3
"""How often a lock renews itself within its time to live."""

_OWNER_BYTES = 16

ATTEMPTS = 3
"""How often a write is tried, at most, while its outcome is unknown."""


def condition(
    if_absent: bool, if_version: Version | None, ttl: Seconds | None = None
) -> Condition | None:
    """The condition for the extension module; None: there is none."""
    if if_absent and if_version is not None:
        raise InvalidArgumentError("if_absent and if_version exclude each other")
    if if_version is not None:
        if not hasattr(if_version, "hlc"):
            kind = type(if_version).__name__
            raise TypeError(f"if_version must be a Version, such as `result.version`, not {kind}")
        return _VERSION, if_version.hlc, if_version.origin, 0, ttl_milliseconds(ttl), False, False
    return (_ABSENT, 0, 0, 0, ttl_milliseconds(ttl), False, False) if if_absent else None


def replacement(version: Version | None, ttl: Seconds | None) -> Condition:
    """Replaces this version, or None: no value. Without `ttl`, the key keeps its end."""
    if version is None:
        return _ABSENT, 0, 0, 0, ttl_milliseconds(ttl), False, False
    return _VERSION, version.hlc, version.origin, 0, ttl_milliseconds(ttl), False, ttl is None


def step(by: int) -> Condition:
    """What the extension module needs to know for an increment."""
    if not -NUMBER_MAX - 1 <= by <= NUMBER_MAX:
        raise InvalidArgumentError(f"an increment must fit into 64 bits, not {by}")
    return 0, 0, 0, operator.index(by), 0, False, False


async def expire(
    client: Any,
    driver: Driver,
    key: "Key",
    ttl: Seconds | None,
    write: Level | None,
    timeout: Seconds | None,
) -> bool:
    """The work of `Client.expire`."""
    asked = (_PRESENT, 0, 0, 0, ttl_milliseconds(ttl), True, False)
    try:
        await driver.result(client._update(PUT, key, b"", asked, write, timeout))
    except ConditionError:
        return False
    return True


async def increment_with_ttl(
    client: Any,
    driver: Driver,
    key: "Key",
    by: int,
    ttl: Seconds,
    write: Level | None,
    timeout: Seconds | None,
) -> int:
    """Nodes cannot increment and set a time to live at once. So a conditional put creates the key,
    and a caller that dies between two steps does not leave a key that stays for ever."""
    step(by), ttl_milliseconds(ttl)  # checks both before anything is written
    by = int(by)

    async def lifetime() -> float | None:
        """0 if the key does not exist."""
        with contextlib.suppress(NotFoundError):
            left: float | None = await driver.result(
                client.ttl(key, read="quorum", timeout=timeout)
            )
            return left
        return 0

    try:
        left = await lifetime()
    except Error as error:
        error.outcome = "not applied"
        raise
    if left == 0:
        with contextlib.suppress(ConditionError):
            call = client.put(key, by, ttl=ttl, if_absent=True, write=write, timeout=timeout)
            await driver.result(call)
            return by
    number: int = await driver.result(client.increment(key, by, write=write, timeout=timeout))
    try:
        # If the sum is `by`, the key may have expired meanwhile, and this has created it again.
        if (left is None or number == by) and await lifetime() is None:
            await expire(client, driver, key, ttl, write, timeout)
    except Error as error:
        error.outcome = "applied"
        error.message = f"the increment has counted, but the key may not expire: {error.message}"
        raise
    return number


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


@dataclass
class _Lease:
    """One time that an object has had its lock."""

    token: int

    until: float
    """By `time.monotonic`, the lock lasts at least so long."""

    stop_renewing: Callable[[], object] = lambda: None


class _Owned:
    """The code that both kinds of locks share; see dkv._client.drivers."""

    _driver: Driver

    def __init__(
        self,
        client: "Keys | aio.Client",
        name: "Key",
        ttl: Seconds | None,
        timeout: Seconds | None = None,
        renew: bool | None = None,
    ) -> None:
        self._client: Any = client
        self._name = name
        self._ttl = LEASE_S if ttl is None else ttl_milliseconds(ttl) / 1000
        self._timeout = None if timeout is None else wait_seconds(timeout)
        self._renews = ttl is None if renew is None else renew
        self._owner = b""
        self._version: Version | None = None
        self._lease: _Lease | None = None
        self._statement: object = None  # the `with` statement that must still release it
        self._obstacle = ""  # other data that the latest wait has found in the key

    def __reduce__(self) -> tuple[Any, ...]:
        if self._version is not None:
            raise TypeError(
                f"cannot pickle the lock {key_text(self._name)} while it is held: "
                "pass its token, or let the other process acquire it"
            )
        return type(self), (self._client, self._name, self._ttl, self._timeout, self._renews)

    @property
    def token(self) -> int:
        """Grows with each owner of the lock, and with each call of `renew`."""
        return self._held().token

    @property
    def lost(self) -> bool:
        """Whether the lock has ended, or may have, before it was released. Asks no node."""
        return self._lease is not None and time.monotonic() > self._lease.until

    def _held(self) -> _Lease:
        if self._version is None or self._lease is None:
            raise InvalidArgumentError("this lock is not held")
        return self._lease

    async def _acquire(self, seconds: float | None, statement: object = None) -> bool:
        """None: it tries once."""
        owner = secrets.token_bytes(_OWNER_BYTES)
        try:
            has_it = await (self._try(owner) if seconds is None else self._wait(owner, seconds))
            if has_it:
                self._statement = statement
                self._begin_renewing()
        except BaseException:
            if self._owner == owner:
                await self._abandon()
            raise
        return has_it

    async def _enter(self, statement: object = None) -> None:
        if not await self._acquire(math.inf if self._timeout is None else self._timeout, statement):
            raise DkvTimeoutError(
                f"the lock {key_text(self._name)} was not free within {self._timeout:g} s"
                + (self._obstacle and f": {self._obstacle}"),
                outcome="not applied",
            )

    async def _exit(self, error: BaseException | None) -> None:
        if self._version is None or await self._release() or error is not None:
            return
        message = f"the lock {key_text(self._name)} has ended before its block did"
        if self._renews:
            raise ConditionError(message)
        # Programs of earlier releases expect no error here.
        warn(
            f"{message}: use a longer ttl, or renew=True",
        )

    async def _wait(self, owner: bytes, seconds: float) -> bool:
        """Tries until this object has the lock, in turn with other waiters."""
        waiter = Waiter(self._client, self._driver, self._name)
        lookout = Lookout(self._client, self._driver)
        self._obstacle, has_looked = "", False
        try:
            while not ((has_turn := await waiter.has_turn()) and await self._try(owner)):
                left = seconds - waiter.waited_s
                if not has_looked and (left <= 0 or waiter.waited_s >= PATIENCE_S):
                    has_looked = True
                    await self._warn_of_other_data()
                if left <= 0:
                    return False
                await lookout.wait(
                    {key_bytes(self._name) if has_turn else waiter.key: False},
                    min(left, PATIENCE_S),  # then it is time to write a claim
                    HURRIED_PAUSE_S if waiter.is_hurried else PAUSE_S,
                )
            return True
        finally:
            await waiter.leave()

    async def _warn_of_other_data(self) -> None:
        """A lock has a short random value, and always ends."""
        try:
            value = await self._driver.result(self._client.get(self._name))
            left = await self._driver.result(self._client.ttl(self._name))
            is_lock = len(value) == _OWNER_BYTES and left is not None
        except Error as error:
            is_lock = not isinstance(error, WrongTypeError)
        if not is_lock:
            self._obstacle = "its key holds other data; give the lock a name of its own"
            warn(
                f"the lock {key_text(self._name)} waits, because {self._obstacle}",
            )

    async def _try(self, owner: bytes) -> bool:
        if self._version and await self._find():
            raise InvalidArgumentError(
                "this object has the lock already: give each thread or task an object of its own"
            )
        began = time.monotonic()
        try:
            version = await self._take(owner)
        except (Error, GeneratorExit):
            raise
        except BaseException:  # Ctrl-C, or the end of the task
            await self._driver.shielded(self._give_back(owner))
            raise
        if version:
            self._owner, self._version = owner, version
            self._lease = _Lease(version.hlc, began + self._ttl)
        return version is not None

    def _begin_renewing(self) -> None:
        owner, lease = self._owner, self._held()
        if self._renews:
            lease.stop_renewing = self._driver.repeat(
                lambda: self._keep(owner, lease), self._ttl / RENEWALS
            )

    async def _keep(self, owner: bytes, lease: _Lease) -> float | None:
        """Renews the lock in the background. The owner runs meanwhile, so this changes only
        `lease`. Returns the seconds until the next time."""
        began = time.monotonic()
        try:
            if not (version := await self._version_of(owner)):
                lease.until = -math.inf
                return None
            call = self._client.put(self._name, owner, if_version=version, ttl=self._ttl)
            await self._driver.finished(call)
        except Error:
            return PAUSE_S if time.monotonic() < lease.until else None
        lease.until = began + self._ttl
        return self._ttl / RENEWALS

    async def _abandon(self) -> None:
        """Gives the lock back after an interruption, if this object may still have it."""
        self._version = self._statement = None
        if self._lease:
            self._lease.stop_renewing()
            self._lease.until = -math.inf
        if self._owner:
            await self._driver.shielded(self._give_back(self._owner))

    async def _take(self, owner: bytes) -> Version | None:
        """The version of the lock; None if somebody else has it."""
        version = None
        for attempt in range(ATTEMPTS):
            try:
                call = self._client.put(self._name, owner, if_absent=True, ttl=self._ttl)
                version = (await self._driver.finished(call)).version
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
        for is_late in (False, True):
            if is_late:
                await self._driver.sleep(PAUSE_S)
            with contextlib.suppress(Error):
                if version := await self._version_of(owner):
                    await self._driver.finished(self._client.delete(self._name, if_version=version))
                    return

    async def _renew(self) -> None:
        lease, began = self._held(), time.monotonic()
        put = await self._write(
            lambda version: self._client.put(
                self._name, self._owner, if_version=version, ttl=self._ttl
            )
        )
        if not put:
            lease.until = -math.inf
            raise ConditionError("the lock has ended before it was renewed")
        self._version = put.version
        lease.token, lease.until = put.version.hlc, began + self._ttl

    async def _release(self) -> bool:
        try:
            return await self._driver.shielded(self._delete())
        except (Error, GeneratorExit):
            raise
        except BaseException:
            await self._abandon()
            raise

    async def _delete(self) -> bool:
        if self._owner and self._version is None:  # `renew` has found that the lock has ended
            self._owner = b""
            return False
        lease = self._held()
        lease.stop_renewing()
        found = await self._write(lambda known: self._client.delete(self._name, if_version=known))
        had_ended = found is False
        self._owner, self._version = b"", None
        lease.until = -math.inf
        self._lease = lease if had_ended else None
        return not had_ended

    async def _write(self, write: Callable[[Version], Any]) -> Any:
        """Writes to the lock until that has succeeded, and returns the result. Returns False if the
        lock had ended before, and None if one of the writes may have ended it."""
        unknown = 0  # outcomes of attempts
        while version := await self._find():
            try:
                return await self._driver.finished(write(version))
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
            found: GetResult = await self._driver.finished(call)
            if found.value == owner:
                return found.version
        return None


class Lock(_Owned):
    """A lock that many programs can share, made by `Client.lock`, which explains it."""

    _driver = BLOCKING

    def acquire(self) -> bool:
        """Takes the lock if it is free, or gets free within `timeout`. Returns whether it did."""
        return complete(self._acquire(self._timeout))

    def renew(self) -> None:
        """Lets the lock last for another `ttl` seconds. Raises `ConditionError` if it has ended."""
        complete(self._renew())

    def release(self) -> bool:
        """Gives the lock back. Returns False if it had ended before."""
        try:
            return complete(self._release())
        except Error:
            raise
        except BaseException:
            if self._version:  # it came before `_release` could notice
                complete(self._abandon())
            raise

    def __enter__(self) -> "Lock":
        complete(self._enter(after_statement(self, self._end_statement)))
        return self

    def _end_statement(self, statement: object) -> None:
        if statement is self._statement:
            complete(self._abandon())

    @watched_exit
    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        try:
            complete(self._exit(error))
        except Error:
            self._statement = None
            raise
        self._statement = None


class AsyncLock(_Owned):
    """A `Lock` for asyncio, made by `dkv.aio.Client.lock`."""

    _driver = ASYNC

    async def acquire(self) -> bool:
        """Takes the lock if it is free, or gets free within `timeout`. Returns whether it did."""
        return await self._acquire(self._timeout)

    async def renew(self) -> None:
        """Lets the lock last for another `ttl` seconds. Raises `ConditionError` if it has ended."""
        await self._renew()

    async def release(self) -> bool:
        """Gives the lock back. Returns False if it had ended before."""
        return await self._release()

    async def __aenter__(self) -> "AsyncLock":
        await self._enter()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self._exit(error)
