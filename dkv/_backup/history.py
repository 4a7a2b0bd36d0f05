"""A summary of a chain's moments. Every list carries one, so a status needs only the last list."""

from datetime import datetime, timedelta, timezone
from typing import NamedTuple

EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)

STEEP = 0.99
SHARP = 0.8
LOST_MIN = 10
"""A *fall* is a run of moments that each keep at most STEEP of the keys, and together at most
SHARP. Losing fewer than LOST_MIN keys doesn't count."""

FALLS = 5
"""The number of recent falls that a history remembers."""


def as_time(time_ms: int) -> datetime:
    """Converts without rounding errors, so that the result selects exactly this moment."""
    return EPOCH + timedelta(milliseconds=time_ms)


def time_text(time: int | datetime) -> str:
    """A time in the form that `--at` accepts."""
    when = as_time(time) if isinstance(time, int) else time
    return when.isoformat(timespec="milliseconds").replace("+00:00", "Z")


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

    def lasting_fall(self) -> tuple[int, int, int] | None:
        """The last fall, unless the number of keys has recovered from it."""
        return self.falls[-1] if self.falls and self.keys <= SHARP * self.falls[-1][1] else None

    def with_moment(self, time_ms: int, keys: int) -> "History":
        """The history after one more moment."""
        calm, falls = (self.calm_ms, self.calm_keys), self.falls
        if keys >= self.keys:
            calm = time_ms, keys
        elif keys > STEEP * self.keys:  # a FLUSHALL may just have begun
            calm = self.latest_ms, self.keys
        elif keys <= min(SHARP * self.calm_keys, self.calm_keys - LOST_MIN):
            falls = (*(one for one in falls if one[0] != self.calm_ms), (*calm, keys))[-FALLS:]
        first = (self.first_size, self.first_ms) if self.first_ms else (self.size, time_ms)
        return History(self.size, *first, time_ms, keys, *calm, falls)
