"""Tells the keys that someone has deleted from those that vanish by themselves.

The ledger is counted before and after each round, both times with the snapshot's time and the same
caches. So expiry, eviction and a change of settings cancel out.
"""

from dkv._backup.history import Census, History
from dkv._backup.rounds import Ledger
from dkv._backup.state import State

CACHE_ADVICE = "caches fill most of the archive: run the backup with --no-caches to leave them out"


def mask_of(databases: list[int]) -> int:
    """A bit for each database."""
    return sum(1 << one for one in databases)


def is_mostly_caches(*histories: History) -> bool:
    """Whether `CACHE_ADVICE` applies to these chains."""
    return 2 * sum(one.cache_size for one in histories) > sum(one.size for one in histories)


class Counter:
    """Follows a ledger from one moment to the next."""

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger
        self.former: Ledger | None = None
        """That of the previous chain, until this one has a moment."""

        self._caches = (0, 0)
        self._terms = (0, 0, 0)
        """The arguments of `Ledger.count` for the latest round."""

        self._gain = 0
        self._before: int | None = None

    def end_round(self) -> None:
        """Counts a round that was no moment. Call it before the ledger forgets a new cache."""
        if self._before is not None:
            self._gain += self._ledger.count(*self._terms)[0] - self._before
            self._before = None

    def begin_round(self, history: History, state: State, time_ms: int) -> None:
        """A database that was a cache at the last moment may have evicted keys since."""
        self.end_round()
        last = history.census or Census(0, 0, 0, 0)
        whole, expiring = self._caches = (
            mask_of(state.caches()),
            mask_of(state.caches("volatile-lru")),
        )
        self._terms = whole | last.caches, expiring | last.expiring_caches, time_ms
        self._before = self._ledger.count(*self._terms)[0]

    def with_moment(self, history: History, time_ms: int, *, omits: bool) -> History:
        """The history after the latest round."""
        census, keys = Census(*self._ledger.count(*self._terms), *self._caches), len(self._ledger)
        if history.first_ms:
            gain = self._gain + census.alive - (self._before or 0)
            if history.census and history.census.caches == self._terms[0]:
                # An earlier process may have saved deletions, and died before their moment.
                gain = min(gain, census.alive - history.census.lasting)
        elif not history.census:
            gain = 0 if omits and census.caches else min(0, keys - history.keys)
        elif self.former is not None:
            gain = census.alive - self.former.count(*self._terms)[0]
        else:  # all the other keys may have expired
            gain = min(0, census.alive - history.census.lasting)
        self.former, self._gain, self._before = None, 0, None
        return history.with_moment(time_ms, keys, census, gain)
