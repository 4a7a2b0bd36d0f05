"""The entries of `memoize` in the cluster: finding, computing and forgetting one result.

    KEY          a plain result that every caller may read
    KEY.tagged   the owner (32 bytes, zeros for everybody), a form (1 byte), and its content

The forms are "p" for a plain result, "t" for a typed one (memo_results.py), and "c" for a claim.
Releases up to 0.6.0 know only KEY. An entry of another owner is a miss, and is replaced. So
short-lived owners do not fill the cluster, and `forget` need not know them: it deletes both keys.

By default, all reads and writes use a majority, so no caller can miss a `forget`. But a caller may
have read its inputs before a `forget`, and must not store its result after it:

- Without an owner, the caller holds the lock KEY.lock. `forget` leaves a *veto* for that holder
  before it deletes. The holder stores its result in a transaction that checks for the veto.
- Each owner has a lock of its own, so that none waits for another, and `forget` cannot find those.
  The holder writes a *claim* before it computes, and stores its result only over that claim.
"""

import contextlib
import warnings
from collections.abc import Awaitable, Callable, Iterator
from typing import Any

from dkv._client import conditional
from dkv._client.calls import level_number, like_a_put
from dkv._client.drivers import ASYNC, Driver, complete
from dkv._client.lookout import Lookout
from dkv._client.memo_functions import Owner
from dkv._client.memo_results import Encoded, ResultCodec
from dkv._timeout import Seconds
from dkv._warn import warn
from dkv.errors import Error, InvalidArgumentError, PreconditionError, UnauthenticatedError
from dkv.updates import DELETE, IF_PRESENT

LOCK_S = 5.0
"""If a caller dies while it computes, another one takes over after this time."""

VETO_S = 86_400
"""The time to live of a veto or a claim, in case its computation never ends."""

PAUSE_MIN_S, PAUSE_MAX_S = 0.005, 0.1
"""Between two looks for the result of another caller, if the cluster has no watches."""

_EVERYBODY = bytes(32)
_PLAIN, _TYPED, _CLAIM = b"p", b"t", b"c"

_Found = Callable[[], Any]
"""Returns a result. A codec's errors arise here, so they are not taken for those of the cluster."""

_advised: set[str] = set()  # the names of functions


class Entry:
    """The result of one call, which every caller may read."""

    def __init__(
        self, client: Any, driver: Driver, key: str, codec: ResultCodec, ttl: Seconds | None
    ) -> None:
        self._client, self._driver, self._codec, self._ttl = client, driver, codec, ttl
        self._key, self._tagged_key, self._lock_key = key, f"{key}.tagged", f"{key}.lock"
        self._name = key.removeprefix("memoize:").rpartition(":")[0]
        self._tag = _EVERYBODY

    async def result(self, compute: Callable[[], Awaitable[Any]]) -> Any:
        """The result that is kept, or a new one."""
        lock = self._client.lock(self._lock_key, ttl=LOCK_S, renew=True)
        try:
            return await self._result(compute, lock)
        except BaseException:
            if lock._version:  # Ctrl-C can prevent the release, and the lock would renew itself
                await lock._abandon()
            raise

    async def _result(self, compute: Callable[[], Awaitable[Any]], lock: Any) -> Any:
        found, has_lock, may_keep = None, False, False
        try:
            with self._optional():
                if not (found := await self._found_or_lock(lock)):
                    has_lock = True
                    # The former holder of the lock may have left a result.
                    if not (found := await self._find("quorum")):
                        await self._begin(lock._owner)
                        may_keep = True
            if found:
                return found()
            encoded = self._codec.encoded(await compute())
            if may_keep:
                with self._optional():
                    await self._keep(encoded, lock._owner)
            return self._codec.decoded(self._key, encoded)
        finally:
            if has_lock:
                with contextlib.suppress(Error):  # the lock expires
                    await self._driver.result(lock.release())

    async def forget(self) -> None:
        """Deletes the result, even if it has an owner."""
        client, result = self._client, self._driver.result
        if holder := await self._get(self._lock_key):
            await result(client.put(self._veto_key(holder), b"", ttl=VETO_S, write="quorum"))
        for key in (self._key, self._tagged_key):
            if client._has_default_write:
                await conditional.writes(client, self._driver, DELETE, key, None, IF_PRESENT)
            else:
                await result(client.delete(key))

    @contextlib.contextmanager
    def _optional(self) -> Iterator[None]:
        """Turns a refusal of the cluster into a warning. A client that cannot work still fails."""
        try:
            yield
        except (PreconditionError, UnauthenticatedError):
            raise
        except Error as error:
            # The text is always the same, so Python shows it once.
            name, kind = self._name, type(error).__name__
            text = f"memoize cannot keep a result of {name} ({kind}), and computes it at each call"
            warnings.warn(text, RuntimeWarning, stacklevel=1)

    # ---- reading ----

    async def _get(self, key: str, read: str | None = None) -> bytes | None:
        client = self._client._client if self._driver is ASYNC else self._client
        is_named = not client._has_default_read or client._write == level_number("one")
        # A majority of two copies is both, so either one knows of every `forget`.
        is_any_enough = client._is_connected and client.ring.replication <= 2
        read = read or (None if is_named or is_any_enough else "quorum")
        stored: bytes | None = await self._driver.result(self._client.get(key, None, read=read))
        return stored

    async def _found_or_lock(self, lock: Any) -> _Found | None:
        """None: the caller has the lock. Waiters look for the result, so they need not get it."""
        lookout, pause = Lookout(self._client, self._driver), PAUSE_MIN_S
        while not (found := await self._find()):
            if await self._driver.result(lock.acquire()):
                return None
            await lookout.wait(self._awaited(), LOCK_S, pause)
            pause = min(2 * pause, PAUSE_MAX_S)
        return found

    def _awaited(self) -> dict[bytes, bool]:
        result = {self._key.encode(): True} if self._codec.may_be_plain else {}
        return result | {self._lock_key.encode(): False}

    async def _find(self, read: str | None = None) -> _Found | None:
        if self._codec.may_be_plain and (stored := await self._get(self._key, read)) is not None:
            return self._plain(stored)
        if self._codec.may_be_typed:
            return self._untagged(await self._get(self._tagged_key, read))
        return None

    def _plain(self, stored: bytes) -> _Found:
        return lambda: self._codec.decoded(self._key, Encoded(stored, False))

    def _untagged(self, stored: bytes | None) -> _Found | None:
        if not stored or not stored.startswith(self._tag):
            return None
        form, content = stored[32:33], stored[33:]
        if form == _PLAIN and self._codec.may_be_plain:
            return self._plain(content)
        if form == _TYPED and self._codec.may_be_typed:
            with contextlib.suppress(InvalidArgumentError):  # the type has changed since
                result = self._codec.decoded(self._tagged_key, Encoded(content, True))
                return lambda: result
        return None

    # ---- writing ----

    def _veto_key(self, holder: bytes) -> str:
        return f"{self._key}.veto.{holder.hex()}"

    def _level(self) -> Any:
        return None if self._client._has_default_write else like_a_put(self._client._write)

    async def _begin(self, holder: bytes) -> None:
        """Lets `forget` find the computation. Here the lock has done that."""

    def _guard(self, holder: bytes) -> tuple[str, bytes | None]:
        """A key, and its value for as long as the result may be stored."""
        return self._veto_key(holder), None

    async def _keep(self, encoded: Encoded, holder: bytes) -> None:
        """The client's `max_value` does not apply."""
        client, result, write = self._client, self._driver.result, self._level()
        guard, expected = self._guard(holder)
        key, value = self._key, encoded.value
        if encoded.is_typed or self._tag != _EVERYBODY:
            key = self._tagged_key
            value = self._tag + (_TYPED if encoded.is_typed else _PLAIN) + value

        async def store(tx: Any) -> None:
            if await result(tx.get(guard, None)) == expected:
                tx.put(key, value, ttl=self._ttl)
            elif expected is None:
                tx.delete(guard)

        work = store if self._driver is ASYNC else lambda tx: complete(store(tx))
        try:
            await result(client.transaction(work, write=write))
        except PreconditionError:  # the cluster is too old for transactions
            if await self._get(guard, "quorum") == expected:
                await result(client.put(key, value, ttl=self._ttl, write=write or "quorum"))


class OwnedEntry(Entry):
    """The result of one call, which only one owner may read."""

    def __init__(self, owner: Owner, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._tag, self._advice = owner
        self._lock_key = f"{self._key}.{owner.tag[:16].hex()}.lock"

    def _awaited(self) -> dict[bytes, bool]:
        return {self._lock_key.encode(): False}

    async def _find(self, read: str | None = None) -> _Found | None:
        stored = await self._get(self._tagged_key, read)
        is_foreign = stored and not stored.startswith(self._tag)
        if is_foreign and self._advice and self._name not in _advised:
            _advised.add(self._name)
            warn(f"memoize does not share the results of {self._name}, because {self._advice}")
        return self._untagged(stored)

    async def _begin(self, holder: bytes) -> None:
        key, claim = self._guard(holder)
        call = self._client.put(key, claim, ttl=VETO_S, write=self._level() or "quorum")
        await self._driver.result(call)

    def _guard(self, holder: bytes) -> tuple[str, bytes | None]:
        return self._tagged_key, self._tag + _CLAIM + holder
