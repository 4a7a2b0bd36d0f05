"""The versions and tickets of a client's writes, by rules 4, 5, 10, 11 and 13 of model/tries.h.

This client uses them only if the cluster takes marked tickets.
"""

import math
import os
import secrets
import threading
import time

from dkv._portable.proto import Message
from dkv._portable.tables import C

FENCE_S = C["SHORT_FENCE_MS"] / 1000
LOAN_AGE_S, PAUSE_S, CLOCK_JUMP_S = 0.25, 2.0, 0.1
SHORT_MAX = 2
_MS, _FLAGS, _SHORT = 1 << 16, 3, 2  # in the time of a version


class Writer:
    """What all writes of a client share. It belongs to one process."""

    def __init__(self, clock_ahead_ms: float) -> None:
        self.pid, self.origin = os.getpid(), secrets.randbits(64) | 1
        self.clock_ahead_ms = clock_ahead_ms
        self.borrows_at = self.shortens_at = 0.0
        self.was_loan_late = False
        self._asks_at = time.monotonic() + PAUSE_S
        self._lock = threading.Lock()
        self._loan = (0, 0, -math.inf, 0.0)  # its first version, and both clocks when it came
        self._last_version = self._last_ticket = 0

    def now_ms(self) -> float:
        """The estimated time of the nodes."""
        return time.time() * 1000 + self.clock_ahead_ms

    def asks_for_level(self) -> bool:
        """True now and then. A new cluster raises its level with no new map, but a loan tells."""
        if asks := time.monotonic() >= self._asks_at:
            self._asks_at = time.monotonic() + C["LENT_MS"] / 2000
        return asks

    def take_loan(self, lent: Message | None, sent: float) -> None:
        """Learns from the reply to a request for a loan."""
        if lent and time.monotonic() - sent < LOAN_AGE_S:
            self._loan = lent["hlc"], lent["origin"], time.monotonic(), time.time()
            self.clock_ahead_ms = lent["hlc"] / _MS - time.time() * 1000
        else:
            self.borrows_at = time.monotonic() + PAUSE_S
            self.was_loan_late = bool(lent)

    def version(self, seen: int) -> Message | None:
        """A new version after `seen`; None without a usable loan, as after a suspension."""
        with self._lock:
            first, origin, since, wall_since = self._loan
            passed = time.monotonic() - since
            if abs(time.time() - wall_since - passed) > CLOCK_JUMP_S:
                return None
            now = first + round(passed * 1000 * _MS)
            hlc = (max(now, seen, self._last_version) | _FLAGS) + 1
            if hlc - first >= C["LENT_MS"] * _MS or seen - now >= 2 * C["DRIFT_MAX_MS"] * _MS:
                return None
            self._last_version = hlc
            return {"hlc": hlc, "origin": origin}

    def ticket(self, seen: int, is_short: bool) -> Message:
        """A new marked ticket."""
        now, bits = round(self.now_ms()) * _MS, C["TICKET_RANDOM_BITS"]
        if is_short and 0 < seen - now <= C["DRIFT_MAX_MS"] * _MS:
            now = seen
        with self._lock:
            hlc = self._last_ticket = (max(now, self._last_ticket) | _FLAGS) + 1
        origin = C["TICKET_MARK"] << bits | self.origin % (1 << bits)
        return {"hlc": hlc | _SHORT * is_short, "origin": origin}


class Tries:
    """The tries of one request."""

    def __init__(self, is_ordinary: bool, may_hurry: bool) -> None:
        self.is_ordinary, self.may_hurry = is_ordinary, may_hurry
        self.ticket: Message | None = None
        self.version: Message | None = None
        self.expires_ms = 0
        self._lent_clock_ms = 0.0  # the lender's clock minus the monotonic one; it may lag
        self.only_borrows = self.has_borrowed = self.is_late = False
        self.is_in_doubt = self.was_stored = False
        self._versions = self._short = self._long = 0  # that were stale

    @property
    def is_open(self) -> bool:
        """Whether the outcome of a failure is unknown."""
        return self.is_in_doubt or self.was_stored

    @property
    def is_short(self) -> bool:
        """Whether the latest try has a short ticket."""
        return bool(self.ticket and self.ticket["hlc"] & _SHORT)

    @property
    def was_refused(self) -> bool:
        """Whether an earlier short ticket was stale. The fault itself can make one try late."""
        return self._short > 0

    def take_loan(self, lent: Message | None) -> None:
        """Notes the reply to its request for a loan. Even a late one tells a time in this call."""
        self.has_borrowed = True
        if lent:
            self._lent_clock_ms = lent["hlc"] / _MS - time.monotonic() * 1000

    def prepare(self, writer: Writer | None, seen: int, ttl_ms: int) -> None:
        """Begins the next try, unless the latest one is in doubt."""
        if self.is_in_doubt:
            return
        self.ticket = self.version = None
        self.only_borrows = False
        if not self.was_stored:
            self.expires_ms = 0
        if not writer or self._long >= C["STALE_MAX"]:
            return
        if self.is_ordinary and not self.was_stored and self._versions < C["VERSIONS_MAX"]:
            self.version = writer.version(seen)
            needs_time = ttl_ms > 0 and writer.was_loan_late
            may_borrow = needs_time or time.monotonic() >= writer.borrows_at
            self.only_borrows = may_borrow and not self.has_borrowed and not self.version
        if self.version and ttl_ms:
            self.expires_ms = int(writer.now_ms()) + ttl_ms
        elif ttl_ms and self._lent_clock_ms and not self.expires_ms:
            self.expires_ms = int(self._lent_clock_ms + time.monotonic() * 1000) + ttl_ms
        if not self.only_borrows:
            may_shorten = self._short < SHORT_MAX and time.monotonic() >= writer.shortens_at
            self.ticket = writer.ticket(seen, self.may_hurry and may_shorten)

    def repeats(self, code: str, is_refused: bool) -> bool:
        """Notes an error with `stale`. Returns whether the same node gets another try."""
        if not self.ticket:
            was_late, self.is_late = self.is_late, True
            return is_refused and not was_late
        if not is_refused and not self.is_ordinary:
            return False
        self.was_stored |= self.is_ordinary and (not is_refused or code == "UNAVAILABLE")
        self.is_in_doubt = False
        if code == "CLOCK" and self.version:
            self._versions += 1
        elif self.is_short:
            self._short = self._short + 1 if code == "DEADLINE" else SHORT_MAX
        else:
            self._long += 1
        return True
