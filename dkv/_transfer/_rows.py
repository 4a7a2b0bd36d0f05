"""What the readers of JSON lines and of tables share: options, limits, expiry and collections."""

import json
import math
import re
import time
import unicodedata
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from dkv._client import encoding as _encoding
from dkv._client.addresses import DATABASES
from dkv._client.encoding import LONG_MAX as LONG_MAX
from dkv._client.encoding import VALUE_MAX as VALUE_MAX
from dkv._timeout import TTL_MAX_S
from dkv._transfer import _parts, _streams
from dkv._transfer._exports import Record
from dkv._transfer._extent import Ending
from dkv.version import Version

KEY_MAX = 16384
EXPIRES_MAX_MS = (1 << 48) - 1

LINE_MAX = 7 * LONG_MAX
"""Characters in a line or a row. JSON needs up to 6 for each byte of a value."""

NEW = Version(0, 0)
"""The version of a record that is to be stored as a new write."""

_SECONDS_SINCE_1970 = range(10**9, 10**11)
"""As seconds these are the years 2001 to 5138; as milliseconds, 1970 to 1973."""

_ABOUT_EXPIRY = re.compile(r"(?<![a-z])(p?ttl|ex|exp|px)(?![a-z])|expir", re.IGNORECASE)
_TYPE_NAMES = {
    name: number for number, name in enumerate(_encoding.NAMES) if name != "stream"
} | dict.fromkeys(("sortedset", "sorted_set", "sorted set"), _encoding.Type.ZSET)
"""Other tools write streams in other forms, so only `type_of` knows them."""

_DATABASE = re.compile(r"\s*(?:db)?([-+]?[0-9]+(\.[0-9]*)?(e[-+]?[0-9]+)?)\s*", re.IGNORECASE)
_NOTES_MAX = 20
_SHOWN_MAX = 60
_TO_LEAVE_OUT = "to leave it out, add --key key --value value"


class LineError(Exception):
    """A line cannot be imported. The text continues "line 7 ..."."""


@dataclass
class Reading:
    """The options with which a source is read, and what the user should learn about it."""

    key: str | None = None
    value: str | None = None
    encoding: str | None = None
    keep_spaces: bool = False
    notes: dict[str, str] = field(default_factory=dict)
    """The first remark on each topic."""

    ending: Ending = field(default_factory=Ending)

    @property
    def is_standard(self) -> bool:
        """Whether the fields have dkv's names, so that "ttl" and "expires_ms" count, too."""
        key, value = (self.key or "key").lower(), (self.value or "").lower()
        return key == "key" and (value == "value" or not (value or self.key))

    @property
    def takes_hints(self) -> bool:
        """Whether "db" and a "type" next to the value count. In some files they mean other things,
        so --value turns them off."""
        return not self.value

    def note(self, topic: str, text: str) -> None:
        """Keeps a remark for the end of the import."""
        if len(self.notes) < _NOTES_MAX:
            self.notes.setdefault(topic, text)

    def leave_out(self, kind: str, name: str) -> None:
        """Notes an unknown field or column. Refuses one that may be meant to let keys expire."""
        if _ABOUT_EXPIRY.search(name) and not self.value:
            raise LineError(
                f'has the {kind} {shown(name)}; to let keys expire, call it "ttl" (seconds) or '
                f'"expires_ms" (since 1970); {_TO_LEAVE_OUT}'
            )
        self.note(f"{kind} {shown(name)}", f"the {kind} {shown(name)} was left out")

    def note_idle_expiry(self, kind: str) -> None:
        """Notes that a field "ttl" or "expires_ms" is ordinary data here."""
        self.note(
            "idle expiry",
            f'the keys do not expire: "ttl" and "expires_ms" count only next to {kind}s that are '
            'called "key" and "value"',
        )


def shown(text: str | bytes) -> str:
    """A short text for a message, in quotes and without control characters."""
    whole = text if isinstance(text, str) else text.decode(errors="backslashreplace")
    part = whole if len(whole) <= _SHOWN_MAX else whole[:_SHOWN_MAX] + "..."
    return json.dumps(part, ensure_ascii=not part.isprintable())


def now_ms() -> int:
    """The time of this machine, in milliseconds since 1970."""
    return time.time_ns() // 1_000_000


def _end_after(ttl: Any) -> int:
    if isinstance(ttl, str) and re.fullmatch(r"[1-9][0-9]{0,2}\.[0-9]{3}", ttl):
        raise LineError(
            f'has the "ttl" {shown(ttl)}, whose point may separate thousands; write '
            f"{ttl.replace('.', '')} or {ttl}0"
        )
    try:
        seconds = float(str(ttl))
    except ValueError:
        seconds = 0
    if seconds == -1:  # as the command TTL of Redis answers
        return 0
    if not 0.001 <= seconds <= TTL_MAX_S:
        raise LineError(
            f'has the "ttl" {shown(str(ttl))}; write a number of seconds, from 0.001 to 100 years, '
            "or leave it out for a key that stays"
        )
    return now_ms() + round(seconds * 1000)


def _end_at(expires_ms: Any, reading: Reading) -> int:
    # No exponent: a spreadsheet that writes 1.8E+12 has rounded the time by years.
    digits = re.fullmatch(r"([0-9]{1,15})(\.[0-9]*)?", str(expires_ms))
    if not digits or (end := int(digits[1])) > EXPIRES_MAX_MS:
        raise LineError(
            f'has the "expires_ms" {shown(str(expires_ms))}; write the milliseconds since 1970, '
            "with all their digits"
        )
    if end not in _SECONDS_SINCE_1970:
        return end
    reading.note(
        "seconds", f'"expires_ms" such as {end} were read as seconds since 1970, not milliseconds'
    )
    return end * 1000


def end_of(ttl: Any, expires_ms: Any, reading: Reading) -> int:
    """When a key with these fields expires; 0: never. None and "" stand for a missing field."""
    if ttl in (None, ""):
        return 0 if expires_ms in (None, "") else _end_at(expires_ms, reading)
    if expires_ms not in (None, ""):
        raise LineError('has both "ttl" and "expires_ms"')
    return _end_after(ttl)


def is_database(field: Any) -> bool:
    """Whether a field or a cell "db" is a number or empty, and not the name of something else."""
    return field in (None, "") or bool(_DATABASE.fullmatch(str(field)))


def _database(name: str, field: Any) -> int | None:
    if field in (None, ""):
        return None
    digits = _DATABASE.fullmatch(str(field))
    if not digits or (number := float(digits[1])) not in range(DATABASES):
        advice = f"; {_TO_LEAVE_OUT}" if name == "db" else ""
        raise LineError(f'has the "{name}" {shown(str(field))}; write 0 to {DATABASES - 1}{advice}')
    return int(number)


def database_of(database: Any, db: Any) -> int:
    """The number in the fields or cells with these names. None and "" stand for a missing one."""
    numbers = {_database("database", database), _database("db", db)} - {None}
    if len(numbers) > 1:
        raise LineError('has different numbers in "db" and "database"')
    return next(iter(numbers), 0) or 0


def type_named(name: Any) -> int | None:
    """The type that a field or cell "type" names; None if that has another meaning."""
    if not isinstance(name, str):
        return None
    return _TYPE_NAMES.get(unicodedata.normalize("NFKC", name).strip().lower())


def type_error(cause: object) -> LineError:
    """The error for a value that does not fit the "type" next to it."""
    return LineError(f'{cause}; "type" may mean something else here: {_TO_LEAVE_OUT}')


def type_of(name: Any) -> int:
    """The number of the type of a collection."""
    if name == _parts.NAMES[_parts.EXPIRING_HASH]:
        return _parts.EXPIRING_HASH
    if not (kind := _encoding.Type.STREAM if name == "stream" else type_named(name)):
        raise LineError(f'needs a "type" for its items: {", ".join(_encoding.NAMES[1:])}')
    return kind


def _score(number: Any) -> float:
    try:
        score = float(str(number))
    except ValueError:
        score = math.nan
    if math.isnan(score):
        raise LineError(f"has the score {shown(str(number))}, which is no number")
    if math.isinf(score) and "inf" not in str(number).lower():
        raise LineError(f"has the score {shown(str(number))}, which is too large")
    return score


def _is_pair(item: Any) -> bool:
    return isinstance(item, list) and len(item) == 2 and isinstance(item[0], str)


def collection(kind: int, items: Any, stored: Callable[[Any], bytes]) -> bytes:
    """The bytes of a collection whose items come from JSON. `stored` converts each of them."""
    try:
        if kind == _encoding.Type.STREAM:
            return _streams.encode(
                _streams.converted(items, lambda name: _streams.text(stored(name)))
            )
        has_ends = kind == _parts.EXPIRING_HASH
        value = _with_ends(items, stored) if has_ends else _flat(kind, items, stored)
        _parts.check_sizes(kind, value)
    except ValueError as error:
        raise LineError(f"has a {_parts.NAMES[kind]} with {error}") from None
    return value


def _is_value_and_end(item: Any) -> bool:
    if not isinstance(item, list) or len(item) != 2 or item[0] is None:
        return False
    return item[1] is None or (type(item[1]) is int and 0 < item[1] <= EXPIRES_MAX_MS)


def _with_ends(items: Any, stored: Callable[[Any], bytes]) -> bytes:
    if not isinstance(items, dict) or not items or not all(map(_is_value_and_end, items.values())):
        raise ValueError('items other than {"name": [value, milliseconds since 1970 or null]}')
    fields = [(stored(name), stored(value), end or 0) for name, (value, end) in items.items()]
    if len({name for name, _, _ in fields}) < len(fields):
        raise LineError("has two items with the same name")
    return _parts.encode(_parts.EXPIRING_HASH, fields)


def _flat(kind: int, items: Any, stored: Callable[[Any], bytes]) -> bytes:
    has_names = kind in (_encoding.Type.HASH, _encoding.Type.ZSET)
    if has_names and isinstance(items, list) and all(map(_is_pair, items)):
        pairs, items = items, dict(items)
        if len(items) < len(pairs):
            raise LineError("has two items with the same name")
    if not isinstance(items, dict if has_names else list) or not items:
        raise LineError(
            f"has a {_encoding.NAMES[kind]}, whose items must be a JSON "
            f"{'object' if has_names else 'array'} that is not empty"
        )
    if None in (items.values() if isinstance(items, dict) else items):
        raise LineError("has null among its items")
    if isinstance(items, list):
        return _encoding.encode(kind, list(map(stored, items)))
    convert = stored if kind == _encoding.Type.HASH else _score
    content = {stored(name): convert(value) for name, value in items.items()}
    if len(content) < len(items):
        raise LineError("has two items with the same name")
    return _encoding.encode(kind, content)


def record(
    key: bytes,
    value: bytes,
    version: Version = NEW,
    expires_ms: int = 0,
    kind: int = 0,
    database: int = 0,
) -> Record:
    """Returns the record if a cluster can store it."""
    if not key:
        raise LineError("has an empty key")
    if len(key) > KEY_MAX:
        raise LineError(f"has a key of {len(key):,} bytes; the limit is {KEY_MAX:,}")
    if len(value) > LONG_MAX and not kind:
        raise LineError(f"has a value of {len(value):,} bytes; the limit is {LONG_MAX:,}")
    return Record(key, value, version, expires_ms, kind, database)
