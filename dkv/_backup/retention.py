"""Decides when a new chain begins, and deletes old ones. Nothing is ever compacted."""

import logging
import time

from dkv._backup.chains import Chain, DamageError, Progress, chains_of
from dkv._backup.history import History
from dkv._backup.targets import Target

CHANGES_MIN = 64 << 20
"""A chain is not replaced for its size until its changes take this many bytes."""

log = logging.getLogger("dkv.backup")


class Retention:
    """Keeps every moment of the last `keep_s` seconds restorable."""

    def __init__(self, target: Target, keep_s: float) -> None:
        self._target, self._keep_s = target, keep_s
        self._first_ms: dict[int, int] = {}
        self._damaged: set[int] = set()
        self._oldest = 0

    def _is_old(self, time_ms: int) -> bool:
        return 0 < time_ms / 1000 < time.time() - self._keep_s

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

    def _is_whole(self, chain: Chain, progress: Progress) -> bool:
        try:
            chain.check(progress)
        except DamageError as error:
            log.warning("%s; keeping the earlier chains", error)
            self._damaged.add(chain.number)
        return chain.number not in self._damaged

    def prune(self, progress: Progress) -> None:
        """Deletes the chains before the last one that reaches back far enough and is whole."""
        chains = [one for one in chains_of(self._target) if one.number >= self._oldest]
        while len(chains) > 1:
            successor = chains.pop()
            if successor.number in self._damaged or not self._is_old(self._first_moment(successor)):
                continue
            del self._first_ms[successor.number]  # its lists may have vanished since
            if self._is_whole(successor, progress) and self._is_old(self._first_moment(successor)):
                for chain in chains:
                    if chain.delete():
                        log.info("deleted %s, which is older than --keep", chain.folder)
                self._oldest = successor.number
                return
