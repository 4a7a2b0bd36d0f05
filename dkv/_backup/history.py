"""A summary of a chain's moments. Every list carries one, so a status needs only the last list."""

from datetime import datetime, timedelta, timezone
from typing import NamedTuple

EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)

STEEP = 0.99
SHARP = 0.8
LOST_MIN = 10
"""A *fall* is a run of moments that each keep at most STEEP of the keys, and together at most
SHARP. Losing fewer than LOST_MIN keys doesn't count, and neither do expiry and the keys that a
cache may evict."""

EMPTY = 0.1
REFILLED = 0.5
"""A cluster counts as emptied when it keeps at most the first share of its keys, until it has more
than the second again."""

FALLS = 5
"""The number of recent falls that a history remembers."""


def as_time(time_ms: int) -> datetime:
    """Converts without rounding errors, so that the result selects exactly this moment."""
    return EPOCH + timedelta(milliseconds=time_ms)


def time_text(time: int | datetime) -> str:
    """A time in the form that `--at` accepts."""
    when = as_time(time) if isinstance(time, int) else time
    return when.isoformat(timespec="milliseconds").replace("+00:00", "Z")


def with_age(time: datetime) -> str:
    """A moment for people to read: in UTC, in local time, and as an age."""
    seconds = max(0, round((datetime.now(timezone.utc) - time).total_seconds()))
    here = time.astimezone()
    local = f"{here:%Y-%m-%d %H:%M:%S}.{here.microsecond // 1000:03} {here:%Z}"
    return f"{time_text(time)} (local time {local}, {timedelta(seconds=seconds)} ago)"


class Census(NamedTuple):
    """The keys of a moment that count for falls; see csrc/core/backup/caches.h."""

    alive: int
    lasting: int
    caches: int
    expiring_caches: int
    """Each has a bit for every database."""


NOTED = ("census", "emptied", "cache_size")
"""The fields of `History` that are stored with a list's notes, because 0.5.0 would refuse them."""


class History(NamedTuple):
    """A chain up to one of its steps."""

    size: int = 0
    """The stored bytes of the earlier steps, and of this step's data."""

    first_size: int = 0
    first_ms: int = 0
    """The size and time at the first moment; 0 before it."""

    latest_ms: int = 0
    keys: int = 0
    calm_ms: int = 0
    calm_keys: int = 0
    """The moment to return to if the number of keys falls next."""

    falls: tuple[tuple[int, int, int], ...] = ()
    """The moment before each fall, its number of keys, and the number after the fall."""

    census: Census | None = None
    """None in a chain to which 0.5.0 has written keys. All keys count there."""

    emptied: tuple[int, int] | None = None
    """While the cluster is emptied: the moment before that, and its number of keys."""

    cache_size: int = 0
    """About so much of `size` belongs to databases that are caches as a whole."""

    @property
    def counted(self) -> int:
        """The keys of the latest moment that count for falls."""
        return self.census.alive if self.census else self.keys

    def lasting_fall(self) -> tuple[int, int, int] | None:
        """The last fall, unless the number of keys has recovered from it."""
        return self.falls[-1] if self.falls and self.counted <= SHARP * self.falls[-1][1] else None

    def before_emptying(self) -> list[tuple[int, int]]:
        """If the cluster is emptied, the moments that have its data, with their numbers of keys."""
        if self.census and not self.emptied:
            return []
        steep = [(ms, keys) for ms, keys, _ in self.falls[::-1] if self.counted <= EMPTY * keys]
        return [self.emptied, *steep] if self.emptied else steep

    def with_moment(
        self, time_ms: int, keys: int, census: Census | None = None, gain: int = 0
    ) -> "History":
        """The history after one more moment.

        `gain` is how many of the census's keys were created since the last one, less those deleted.
        """
        now = census.alive if census else keys
        before = now - gain if census else self.keys
        calm_ms, calm = self.calm_ms, max(before, self.calm_keys + before - self.counted)
        falls, emptied, has_fallen = self.falls, self.emptied, False
        if now >= before:
            calm_ms, calm = time_ms, now
        elif now > STEEP * before:  # a FLUSHALL may just have begun
            calm_ms, calm = self.latest_ms, before
        elif has_fallen := now <= min(SHARP * calm, calm - LOST_MIN):
            falls = (*(one for one in falls if one[0] != calm_ms), (calm_ms, calm, now))[-FALLS:]
        if emptied and now > REFILLED * emptied[1]:
            emptied = None
        if (has_fallen and now <= EMPTY * calm) or now == 0 < before:
            emptied = emptied or (calm_ms, calm)
        return self._replace(
            first_size=self.first_size if self.first_ms else self.size,
            first_ms=self.first_ms or time_ms,
            latest_ms=time_ms,
            keys=keys,
            calm_ms=calm_ms,
            calm_keys=calm,
            falls=falls,
            census=census,
            emptied=emptied,
        )
