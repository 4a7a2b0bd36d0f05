"""Decides when `dkv import --follow` copies a large collection again.

Redis does not say which items have changed, so each copy is a whole one, and other keys wait for
it. Therefore a large key rests after each copy. One that takes long is not copied while it keeps
changing: the end would have to copy it again anyway.
"""

import time
from dataclasses import dataclass

from dkv._client.encoding import Type
from dkv._transfer._from_redis import Found
from dkv._transfer._redis_connection import Connection

ITEMS = 2000
BYTES = 1 << 20
"""A collection with more items, or with more memory in Redis, is large."""

REST = 10
"""After a copy, a key rests for so many times as long as the copy took."""

LONG_S = 1.0
"""A key whose copy takes longer must also have been unchanged for as long as its copy takes."""

Place = tuple[int, bytes]
"""A database and a key."""


@dataclass
class _Copy:
    took_s: float
    ended_at: float


class LargeKeys:
    """The large keys, and which of them wait for a copy."""

    def __init__(self, server: Connection) -> None:
        self._server = server
        self._copies: dict[Place, _Copy] = {}
        self.waiting: dict[Place, float] = {}
        """When each has last changed, in the order in which they began to wait."""

    def hold_back(self, database: int, keys: list[bytes], found: list[Found]) -> list[Found]:
        """Of these changed keys, `found` exist. Lets the large ones wait, and returns the rest."""
        collections = [(key, kind) for key, kind in found if kind.type != Type.STRING]
        self._server.select(database)
        lengths = self._server.ask((kind.length, key) for key, kind in collections)
        usages = self._server.ask(("MEMORY", "USAGE", key) for key, _ in collections)
        large = {
            key
            for (key, _), length, usage in zip(collections, lengths, usages, strict=True)
            if (type(length) is int and length > ITEMS) or (type(usage) is int and usage > BYTES)
        }
        for key in keys:
            if key in large:
                self.waiting[database, key] = time.monotonic()
            else:
                self.waiting.pop((database, key), None)
                self._copies.pop((database, key), None)
        return [(key, kind) for key, kind in found if key not in large]

    def _is_due(self, place: Place, now: float) -> bool:
        if not (last := self._copies.get(place)):
            return True
        is_calm = last.took_s <= LONG_S or now >= self.waiting[place] + last.took_s
        return is_calm and now >= last.ended_at + REST * last.took_s

    def next_due(self) -> Place | None:
        """A key that should be copied now."""
        now = time.monotonic()
        return next((place for place in self.waiting if self._is_due(place, now)), None)

    def copied(self, place: Place, took_s: float) -> None:
        """Lets the key rest."""
        del self.waiting[place]
        self._copies[place] = _Copy(took_s, time.monotonic())

    @property
    def are_all_known(self) -> bool:
        """Whether each was copied at least once."""
        return self.waiting.keys() <= self._copies.keys()

    def costs(self) -> dict[Place, float]:
        """The seconds that the last copy of each waiting key took."""
        return {place: self._copies[place].took_s for place in self.waiting.keys() & self._copies}
