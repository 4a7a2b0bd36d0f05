"""Decides when a new chain begins, and deletes old ones."""

import time

from dkv._backup.chains import Chain, Progress, chains_of
from dkv._backup.history import History
from dkv._backup.inspection import Inspector, log
from dkv._backup.targets import Target

CHANGES_MIN = 64 << 20
"""A chain is not replaced for its size until its changes take this many bytes."""

PAUSE_S = 1.0
PAUSE_MAX_S = 3600.0
"""The pause after a failed deletion doubles each time."""


class Retention:
    """Keeps every moment of the last `keep_s` seconds restorable; with 0, all moments."""

    def __init__(self, target: Target, inspector: Inspector) -> None:
        self._target, self._inspector = target, inspector
        self.keep_s = 0.0
        self.checked = 0
        """The last chain whose checksums were found correct. It is not downloaded again."""

        self.is_refused = False
        """Whether the last deletion has failed."""

        self._pause_s, self._due = PAUSE_S, 0.0
        self._first_ms: dict[int, int] = {}
        self._damaged: set[int] = set()
        self.oldest = 0
        """The chains before this one have been deleted."""

    def _is_old(self, time_ms: int) -> bool:
        return self.keep_s > 0 and 0 < time_ms / 1000 < time.time() - self.keep_s

    def needs_successor(self, chain: Chain, history: History) -> bool:
        """Whether a new chain should replace this one."""
        is_long = history.size - history.first_size > max(history.first_size, CHANGES_MIN)
        is_due = is_long or self._is_old(history.first_ms) or chain.number in self._damaged
        return bool(history.first_ms) and is_due

    def _first_moment(self, chain: Chain) -> int:
        if not self._first_ms.get(chain.number):
            head = chain.last_head()
            self._first_ms[chain.number] = head.history.first_ms if head else 0
        return self._first_ms[chain.number]

    def _overlaps(self, chain: Chain, successor: Chain) -> bool:
        """Whether `chain` got a moment while another process began `successor`. That moment lies
        in the successor's time range, so both chains must be deleted together."""
        head = chain.last_head()
        return head is not None and head.history.latest_ms > self._first_moment(successor)

    def _is_whole(self, chain: Chain, progress: Progress) -> bool:
        with self._inspector.watching(chain):
            self._inspector.inspect(chain, progress)
            if chain.number != self.checked:
                chain.check(progress)
                self.checked = chain.number
            return True
        if chain.number <= self._inspector.damaged:
            self._damaged.add(chain.number)
        return False

    def _delete(self, chains: list[Chain]) -> None:
        try:
            for chain in chains:
                if chain.delete():
                    log.info("deleted %s, which is older than --keep", chain.folder)
        except OSError:
            self.is_refused, self._due = True, time.monotonic() + self._pause_s
            self._pause_s = min(2 * self._pause_s, PAUSE_MAX_S)
            raise
        self._pause_s = PAUSE_S

    def prune(self, progress: Progress) -> None:
        """Deletes the chains before the last one that reaches back far enough and is whole."""
        if time.monotonic() < self._due:
            return
        chains = [one for one in chains_of(self._target) if one.number >= self.oldest]
        while len(chains) > 1:
            successor = chains.pop()
            if successor.number in self._damaged or not self._is_old(self._first_moment(successor)):
                continue
            if self._overlaps(chains[-1], successor):
                continue
            del self._first_ms[successor.number]  # its lists may have vanished since
            if self._is_whole(successor, progress) and self._is_old(self._first_moment(successor)):
                self._delete(chains)
                self.oldest = successor.number
                break
        self.is_refused = False
