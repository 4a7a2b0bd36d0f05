"""Keeps programs from waiting for a lock for ever.

A free lock goes to the first program that asks, which is fast but favours the one that has just
released it. So a waiter that has waited for PATIENCE_S writes a *claim* into a second key. Other
waiters then leave the lock to it, unless they have waited even longer and replace the claim.

A claim has 8 random bytes that name the waiter, and then the milliseconds that it has waited, as
decimal text. So no clocks are compared. The waiter writes the claim again every PATIENCE_S; that of
a dead one expires.

Claims decide only who tries next. The lock is safe without them, so their errors are ignored.
"""

import contextlib
import hashlib
import secrets
import time
from typing import Any

from dkv._client.calls import key_bytes
from dkv._client.drivers import Driver
from dkv.errors import Error
from dkv.ring import Key

PATIENCE_S = 0.25

CLAIM_S = 1.0
"""The time to live of a claim, and the timeout of its reads and writes."""

SUFFIX = b".dkv-waiter"

_KEY_MAX = 1024  # clients of all versions must choose the same key
_NAME_BYTES = 8


def _key_for(lock: bytes) -> bytes:
    """Begins like the lock's name, so that the same rights cover it."""
    if len(lock) + len(SUFFIX) > _KEY_MAX:
        digest = hashlib.sha256(lock).hexdigest()[:16].encode()
        lock = lock[: _KEY_MAX - len(SUFFIX) - len(digest)] + digest
    return lock + SUFFIX


class Waiter:
    """One wait for a lock."""

    def __init__(self, client: Any, driver: Driver, lock: Key) -> None:
        self._client, self._driver = client, driver
        self.key = _key_for(key_bytes(lock))
        self._name = secrets.token_bytes(_NAME_BYTES)
        self._began = time.monotonic()
        self._has_claim = False
        self._unclaimed_s = 0.0  # how long it had waited when it last had no claim

    @property
    def waited_s(self) -> float:
        """The seconds since the wait began."""
        return time.monotonic() - self._began

    @property
    def is_hurried(self) -> bool:
        """Whether the lock should be tried often: if it gets free, all others wait for this one."""
        return self._has_claim and self.waited_s < self._unclaimed_s + CLAIM_S

    async def has_turn(self) -> bool:
        """Whether this waiter may try to take the lock now. Claims it when the time has come."""
        with contextlib.suppress(Error):
            call = self._client.get(self.key, b"", read="quorum", timeout=CLAIM_S)
            claim: bytes = await self._driver.result(call)
            name, number = claim[:_NAME_BYTES], claim[_NAME_BYTES:]
            claimed_s = int(number) / 1000 if number.isdigit() else 0.0
            self._has_claim = name == self._name
            if not self._has_claim:
                self._unclaimed_s = self.waited_s
            if self.waited_s < claimed_s + PATIENCE_S:
                return self._has_claim or not claim
            self._has_claim = True
            claim = b"%s%d" % (self._name, self.waited_s * 1000)
            call = self._client.put(self.key, claim, ttl=CLAIM_S, write="quorum", timeout=CLAIM_S)
            await self._driver.finished(call)
        return True

    async def leave(self) -> None:
        """Ends the wait. If this deletes the claim of another waiter, that one writes it again."""
        if self._has_claim:
            self._has_claim = False
            with contextlib.suppress(Error):
                call = self._client.delete(self.key, write="quorum", timeout=CLAIM_S)
                await self._driver.finished(call)
