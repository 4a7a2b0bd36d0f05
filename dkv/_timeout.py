"""Timeouts and times to live, which callers give in seconds or as a `timedelta`."""

import math
from datetime import timedelta
from typing import Any

from dkv.errors import InvalidArgumentError

Seconds = float | timedelta

TIMEOUT_MAX_S = 60.0
TTL_MAX_S = 100 * 365.25 * 86400
"""A hundred years."""

_TIMEOUT_RANGE = f"0.001 to {TIMEOUT_MAX_S:.0f} seconds"
_TTL_RANGE = f"0.001 to {TTL_MAX_S:,.0f} seconds (100 years)"


def _shown(number: float) -> str:
    """Python refuses to print integers with thousands of digits."""
    return repr(number) if abs(number) < 1e300 or number != number else "a huge number"


def in_seconds(time: Seconds) -> float:
    """`time` as a number."""
    return time.total_seconds() if isinstance(time, timedelta) else time


def _checked(name: str, seconds: Any, limit: float, allowed: str) -> int:
    """Returns `seconds` in milliseconds if they are within the limit."""
    try:
        if 0.001 <= seconds <= limit:
            return round(seconds * 1000)  # type: ignore[no-any-return]
    except TypeError:
        if isinstance(seconds, timedelta):  # only here, so that numbers need no test
            return _checked(name, seconds.total_seconds(), limit, allowed)
        raise TypeError(f"{name} must be a number of seconds, not {seconds!r}") from None
    raise InvalidArgumentError(f"{name} must be {allowed}, not {_shown(seconds)}")


def milliseconds(timeout: Seconds) -> int:
    """Checks `timeout` and returns it in milliseconds."""
    return _checked("a timeout", timeout, TIMEOUT_MAX_S, _TIMEOUT_RANGE)


def ttl_milliseconds(ttl: Seconds | None, name: str = "ttl") -> int:
    """Checks a time to live and returns it in milliseconds; 0 for None."""
    if ttl is None:
        return 0
    return _checked(name, ttl, TTL_MAX_S, _TTL_RANGE)


def wait_seconds(timeout: Seconds) -> float:
    """Checks a timeout that has no upper limit, because it covers many requests."""
    seconds = in_seconds(timeout)
    try:
        if seconds >= 0:
            return float(seconds) if seconds < 1e300 else math.inf
    except TypeError:
        raise TypeError(f"timeout must be a number of seconds, not {timeout!r}") from None
    raise InvalidArgumentError(f"timeout must be 0 or more seconds, not {_shown(seconds)}")
