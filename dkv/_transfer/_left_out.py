"""The keys of a Redis that an import cannot take, and why."""

import itertools
from collections import Counter
from collections.abc import Iterable, Iterator

from dkv._transfer._rows import shown

EXAMPLES = 3

REMEMBERED = 10_000
"""For each reason. Further keys are only counted, so they stay left out even if they change."""


class LeftOut:
    """Its length is the number of keys."""

    def __init__(self) -> None:
        self._counts: Counter[str] = Counter()
        self._keys: dict[str, dict[tuple[int, bytes], None]] = {}

    def __len__(self) -> int:
        return self._counts.total()

    def add(self, database: int, key: bytes, reason: str) -> None:
        """`reason` follows a number of keys in a sentence."""
        self._counts[reason] += 1
        if len(known := self._keys.setdefault(reason, {})) < REMEMBERED:
            known[database, key] = None

    def forget(self, database: int, keys: Iterable[bytes]) -> None:
        """These keys are read again."""
        for (reason, known), key in itertools.product(self._keys.items(), keys):
            if (database, key) in known:
                del known[database, key]
                self._counts[reason] -= 1

    def lines(self) -> Iterator[str]:
        """A line for each reason, with some of its keys."""
        for reason, count in (+self._counts).most_common():
            some = [shown(key) for _, key in itertools.islice(self._keys[reason], EXAMPLES)]
            yield f"{count:,} {reason}: {', '.join(some + ['...'] * (count > len(some)))}"
