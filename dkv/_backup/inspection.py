"""Notices missing files of an archive, without downloading data.

A chain's last list has the total size of its files and a tally of their names, so a listing
usually proves that they are all there. If the numbers differ, as after an interrupted upload, the
lists tell which files the chain needs.
"""

import contextlib
import itertools
import logging
import threading
from collections.abc import Iterator

from dkv._backup import files
from dkv._backup.chains import DATA, Chain, DamageError, Progress, chains_of, list_name, step_name
from dkv._backup.files import Head
from dkv._backup.history import time_text
from dkv._backup.targets import Target

log = logging.getLogger("dkv.backup")

SHORT_STEPS = 1000
"""A chain of this length can be listed with three requests."""


def gaps(heads: list[Head]) -> Iterator[tuple[Head, Head]]:
    """Takes the last list of each chain, and yields neighbours with lost moments between them."""
    for earlier, later in itertools.pairwise(one for one in heads if one.history.first_ms):
        if earlier.history.latest_ms < later.notes.follows_ms:
            yield earlier, later


class Inspector:
    """What a backup process knows about the damage in its archive."""

    def __init__(self, target: Target) -> None:
        self._target, self._lock = target, threading.Lock()
        self._strays: dict[int, set[str]] = {}
        """The data files of each chain that no list names."""

        self.damaged = 0
        """The number of the last chain that was found damaged."""

    def condemn(self, number: int, why: object) -> None:
        """Records the damage of a chain."""
        with self._lock:
            self.damaged = max(self.damaged, number)
        log.warning("%s", why)

    @contextlib.contextmanager
    def watching(self, chain: Chain) -> Iterator[None]:
        """Swallows a `DamageError`. It counts unless the whole folder was pruned or unmounted."""
        try:
            yield
        except DamageError as error:
            if chain.folder in self._target.folders():
                self.condemn(chain.number, error)

    def inspect_all(self, progress: Progress) -> None:
        """Finds the last damaged chain."""
        heads: list[Head] = []
        for chain in reversed(chains_of(self._target)):
            if chain.number > self.damaged:
                with self.watching(chain):
                    if head := self.inspect(chain, progress):
                        heads.insert(0, head)
        for earlier, later in gaps(heads):
            since, until = time_text(earlier.history.latest_ms), time_text(later.history.first_ms)
            why = f"{self._target} has lost the moments between {since} and {until}"
            self.condemn(earlier.chain, why)

    def inspect(self, chain: Chain, progress: Progress) -> Head | None:
        """Returns the last list. Raises `DamageError` if a file is missing or has another size."""
        progress("inspecting", 0, 0)
        sizes = chain.files()
        if not (last := chain.last_step(sizes)):
            return None
        head = chain.decoded(list_name(last), chain.read(list_name(last))).head
        coming = step_name(last + 1)
        data = {name for name in sizes if DATA.fullmatch(name) and not name.startswith(coming)}
        used = data - self._strays.get(chain.number, set())
        size = sum(sizes.get(name, 0) for name in (*used, *map(list_name, range(1, last))))
        if size != head.history.size or head.notes.tally not in (0, files.tally(used)):
            for step in itertools.islice(chain.steps(progress), last):
                chain.require(step.files(), sizes)
                data.discard(step.head.data)
            self._strays[chain.number] = data
        return head
