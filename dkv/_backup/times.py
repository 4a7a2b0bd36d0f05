"""Reads the time of `--at`, as people and their logs write it.

dateutil does most of the parsing. But it guesses where it is unsure, and a wrong guess would
restore the wrong data. So this module refuses any text that has two readings.
"""

import re
import time
from datetime import datetime, timedelta, timezone, tzinfo
from typing import NamedTuple
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from dkv._backup.extra import library
from dkv._backup.history import EPOCH
from dkv.errors import InvalidArgumentError

_MS = timedelta(milliseconds=1)
_SECONDS = {
    "ms|milliseconds?": 0.001,
    "s|secs?|seconds?": 1,
    "m|mins?|minutes?": 60,
    "h|hrs?|hours?": 3600,
    "d|days?": 86400,
    "w|weeks?": 604800,
}
_PART = rf"(\d+(?:\.\d+)?|an? |half an? ) ?({'|'.join(_SECONDS)})(?![a-z])"
_AGO = re.compile(rf"(?:(?:now ?)?- ?)?(?:{_PART}(?:,? (?:and )?)?)+(?:ago)?")
_UNIX = re.compile(r"@?(\d{10})(?:\.(\d+)|((?:\d{3}){0,3}))")

_HOURS_EAST = {
    **{"CET": 1, "CEST": 2, "EET": 2, "EEST": 3, "JST": 9, "AEST": 10, "AEDT": 11},
    **{"EST": -5, "EDT": -4, "MST": -7, "MDT": -6, "PST": -8, "PDT": -7},
}
"""Names such as CST and IST have several common meanings, so they work only for the local zone."""

_REWRITES = {
    r"^\[(.*)\]$": r"\1",
    r"^\d+:[MSCX] ": "",  # Redis
    r"^(\d+)/([A-Z]{3})/(\d{4}):": r"\1 \2 \3 ",  # access logs
    r"([-+]\d{4}) (\(.*\)|[A-Z]+)$": r"\1",  # JavaScript and Go
    r"(GMT|UTC) ?(?=[-+]\d)": " ",  # dateutil would reverse the sign
    r"^(\d{4}-\d\d-\d\d)[_ ](?=\d\d(:|\d*[-+Z]))": r"\1T",
    r"(?<![\d:.])(\d\d?)\.(\d\d ?[AP]M)": r"\1:\2",  # dateutil would drop the minutes
    r"\bNOON\b": "12:00",
}
_PLACE = re.compile(r"\s+([A-Z][A-Za-z]+(?:/[A-Z][\w+-]+)+)\s*$")
_WEEKDAY = re.compile(r"\b(MON|TUE|WED|THU|FRI|SAT|SUN)")
_NUMBERS = re.compile(r"(?<![\d:./-])\d\d?[-/.]\d")
_CLOCK = re.compile(r"\d:\d\d|\d ?[AP]M\b|\dT\d\d")


class _UnclearError(Exception):
    """Its text continues a sentence that begins with the user's words."""


class At(NamedTuple):
    """The moment that a user has asked for."""

    time_ms: int | None
    """None for the latest one."""

    name: object
    """The same whenever the same command runs, even if it means a later time by then."""

    is_default: bool = False

    @classmethod
    def of(cls, at: datetime | timedelta | str | None) -> "At":
        """Checks the argument `at` of the calls in `dkv.backup`."""
        when = parse(at) if isinstance(at, str) else at
        if when is None:
            return cls(None, None, at is None)
        if isinstance(when, timedelta):
            if when < timedelta(0):
                raise InvalidArgumentError("`at` counts back from now, so it cannot be negative")
            return cls(time.time_ns() // 1_000_000 - when // _MS, when)
        if not isinstance(when, datetime):
            raise TypeError(f"`at` must be a datetime, a timedelta or a string, not {at!r}")
        if when.utcoffset() is None:
            raise InvalidArgumentError(f"the time {at} needs a time zone, such as Z or +02:00")
        time_ms = (when - EPOCH) // _MS
        return cls(time_ms, time_ms if str(when.year) in str(at) else at)


def parse(text: str, now: datetime | None = None) -> datetime | timedelta | None:
    """A time with a zone, a time before now, or None for "latest". `now` is the local time.

    >>> print(parse("1h30m"), parse("[31/Jan/2027:14:05:00 +0100]"))
    1:30:00 2027-01-31 14:05:00+01:00
    """
    words = " ".join(text.lower().split())
    try:
        if words in ("latest", "now"):
            return None if words == "latest" else timedelta(0)
        if _AGO.fullmatch(words):
            return timedelta(seconds=sum(_seconds(*part) for part in re.findall(_PART, words)))
        if unix := _UNIX.fullmatch(words):
            return EPOCH + timedelta(seconds=float(f"{unix[1]}.{unix[2] or unix[3]}"))
        now = now or datetime.now()
        if place := _PLACE.search(text):
            return _in_place(" ".join(text[: place.start()].upper().split()), place[1], now)
        return _with_zone(_calendar(words.upper(), now))
    except _UnclearError as error:
        why = str(error)
    except (ValueError, ArithmeticError):
        why = 'is not a time such as "10 minutes ago", "yesterday 14:00" or 2027-01-31T14:05:00Z'
    raise InvalidArgumentError(f"{text!r} {why}")


def _seconds(number: str, unit: str) -> float:
    count = 0.5 if number.startswith("half") else 1 if number.startswith("a") else float(number)
    return count * next(size for names, size in _SECONDS.items() if re.fullmatch(names, unit))


def _zone(name: str | None, offset_s: int | None) -> tzinfo | None:
    if name and offset_s:  # as in CET+1
        raise _UnclearError("has two time zones")
    if offset_s is None and name:
        known = {zone: 3600 * hours for zone, hours in _HOURS_EAST.items()}
        known |= {time.tzname[1]: -time.altzone, time.tzname[0]: -time.timezone}
        if (offset_s := known.get(name)) is None:
            raise _UnclearError(f"is ambiguous: replace {name} with an offset such as +02:00")
    return None if offset_s is None else timezone(timedelta(seconds=offset_s))


def _read(text: str, default: datetime, *, dayfirst: bool = False) -> datetime:
    found: datetime = library("dateutil.parser").parse(
        text, default=default, tzinfos=_zone, dayfirst=dayfirst
    )
    return found


def _calendar(text: str, now: datetime) -> datetime:
    for pattern, replacement in _REWRITES.items():
        text = re.sub(pattern, replacement, text)
    days_back = int("YESTERDAY" in text)
    text, is_relative = re.subn(r"\b(YESTERDAY|TODAY)\b", "", text)
    if not _CLOCK.search(text):
        if is_relative or (not text.isdigit() and _read(text, now)):
            raise _UnclearError("is ambiguous: add a time of day, such as 14:00")
        raise ValueError
    # The fields that the text lacks are those in which the two results differ.
    found, other = (_read(text, day) for day in (datetime(2000, 1, 1), datetime(2004, 3, 15)))
    if found.tzinfo:
        now = now.astimezone(found.tzinfo)
    if found.year != other.year and found.month != other.month and found.day != other.day:
        if _WEEKDAY.search(text) and not is_relative:
            days_back = (now.weekday() - found.weekday()) % 7
        return datetime.combine(now.date() - timedelta(days_back), found.timetz())
    if is_relative or (found.month, found.day) != (other.month, other.day):
        raise ValueError
    has_short_year = found.year == other.year and str(found.year) not in text
    if has_short_year or (_NUMBERS.search(text) and _read(text, found, dayfirst=True) != found):
        raise _UnclearError("is ambiguous: write the date as YEAR-MONTH-DAY")
    if found.year != other.year:  # as in syslog
        return found.replace(year=now.year - (found.month > now.month))
    return found


def _in_place(text: str, place: str, now: datetime) -> datetime:
    """A time in a zone such as Europe/Berlin."""
    try:
        zone = ZoneInfo(place)
    except (ZoneInfoNotFoundError, IsADirectoryError):
        raise _UnclearError(f"has an unknown zone: replace {place} with an offset") from None
    when = _calendar(text, now.astimezone(zone))
    if when.tzinfo:
        raise _UnclearError("has two time zones")
    return _with_zone(when, zone)


def _with_zone(when: datetime, zone: tzinfo | None = None) -> datetime:
    """Without a `zone`, a time that has none is local."""
    if when.tzinfo:
        return when
    readings = (when.replace(fold=fold, tzinfo=zone) for fold in (0, 1))
    first, second = (one if zone else one.astimezone() for one in readings)
    if first.timestamp() != second.timestamp():
        raise _UnclearError(
            f"is ambiguous, because the clocks changed then: add {first:%z} or {second:%z}"
        )
    return first
