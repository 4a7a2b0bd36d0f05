"""Chooses and checks the columns of a user's table. Each error names the column and the row."""

import contextlib
import functools
import json
import math
import re
from collections.abc import Callable, Mapping, Sequence
from numbers import Integral, Number
from typing import Any, TypeAlias

import numpy as np

from dkv import _core
from dkv._analysis.keyset import REQUESTS, Array, Batch
from dkv._client.addresses import DATABASES
from dkv._client.requests import argument
from dkv._sizes import in_bytes
from dkv._transfer._rows import KEY_MAX
from dkv._transfer._tables import _folded
from dkv.errors import InvalidArgumentError

Wanted: TypeAlias = Mapping[str, Any]
"""The arguments key, size, value, reads, writes and database that the user has given."""

Place: TypeAlias = Callable[[int], str]
"""Names a row of a batch, such as "line 7"."""

ROLES = ("key", "size", "value", "reads", "writes", "database")
_NUMBER_MAX = 2**50
_GROUPED = re.compile(r"\s*[1-9][0-9]{0,2}\.[0-9]{3}\s*")
_NUMBERED = re.compile("col([0-9]{1,9})")
_EXPECTED = {
    "key": f"a key is text or bytes of 1 to {KEY_MAX:,} bytes, or an integer",
    "size": "write a size like 1500, 1.5kB or 4MiB",
    "value": "a value is text, bytes or a number",
    "reads": "write a number that is 0 or more",
    "writes": "write a number that is 0 or more",
    "database": f"write 0 to {DATABASES - 1}",
}


def option(name: str, value: str | int) -> str:
    """An argument in a message, for Python and for the command line."""
    if isinstance(value, bool):
        return f"{name}={value} (--{'' if value else 'no-'}{name})"
    return f"{name}={json.dumps(value)} (--{name} {value})"


def is_number(given: Any) -> bool:
    return not isinstance(given, bool) and bool(re.fullmatch("[0-9]{1,9}", str(given)))


def is_name(given: Any) -> bool:
    """Whether it is the name of a column, and neither its number nor an amount."""
    return isinstance(given, str) and not given[:1].isdigit() and not _NUMBERED.fullmatch(given)


def by_number(wanted: Wanted, names: Sequence[str]) -> Wanted:
    """For a file, turns the plain numbers that mean columns into "col1" and so on.

    Once the key is chosen that way, a small size is a column too. `reads=1` is never one.
    """
    found = dict(wanted)
    has_numbers = is_number(wanted.get("key")) and str(wanted["key"]) not in names
    for role, given in wanted.items():
        if not is_number(given) or str(given) in names:
            continue
        could_be = has_numbers and 1 <= int(given) <= len(names)
        if role in ("key", "value") or (role == "size" and could_be):
            found[role] = f"col{given}"
        elif role in REQUESTS and could_be and int(given) > 1:
            raise InvalidArgumentError(
                f"{role}={given} is ambiguous: write {option(role, f'col{given}')} for the "
                f"column, or {given}.0 for so many in each row"
            )
    return found


class Choice:
    """Which column, or which constant, gives each of the `ROLES`."""

    def __init__(self, names: Sequence[Any], wanted: Wanted, notes: list[str]) -> None:
        self._names, self._notes = list(names), notes
        self.places: dict[str, int] = {}
        self.constants: dict[str, float] = {}
        for role, given in wanted.items():
            may_name = isinstance(given, str) or role in ("key", "value")
            if may_name and (place := self._find(given)) is not None:
                self.places[role] = place
            elif role in ("key", "value") or (may_name and not given[:1].isdigit()):
                raise self._lacks(given, role)
            elif isinstance(given, int) and given in self._names:
                raise InvalidArgumentError(
                    f'{role}={given} is ambiguous: write "{given}" for the column, or {given}.0 '
                    "for the number"
                )
            else:
                self.constants[role] = constant(role, given)
        for role in ROLES:
            known = {*self.places, *self.constants}
            if role in known or (role in ("size", "value") and known & {"size", "value"}):
                continue
            if (place := self._find(role)) is not None and place not in self.places.values():
                self.places[role] = place
        if len(names) == 1:
            self.places.setdefault("key", 0)
        if "key" not in self.places:
            raise self._lacks("key", "key")

    def __str__(self) -> str:
        return ", ".join(f"{role} in column {at + 1}" for role, at in self.places.items())

    def _find(self, name: Any) -> int | None:
        found = [at for at, one in enumerate(self._names) if one == name] or [
            at for at, one in enumerate(self._names) if _folded(str(one)) == _folded(str(name))
        ]
        if len(found) > 1:
            raise InvalidArgumentError(f"the table has {len(found)} columns called {name!r}")
        if not found and (numbered := _NUMBERED.fullmatch(str(name))):
            if not 1 <= (number := int(numbered[1])) <= len(self._names):
                raise InvalidArgumentError(
                    f"there is no column {number}: they are numbered 1 to {len(self._names)}"
                )
            return number - 1
        return found[0] if found else None

    def _lacks(self, name: Any, role: str) -> InvalidArgumentError:
        has = ", ".join(f"{one!r:.60}" for one in self._names[:20]) or "none"
        return InvalidArgumentError(
            f"there is no column {name!r}: choose the {role} column among {has}"
        )

    def batch(self, cells_of: Callable[[int], Any], place: Place) -> Batch:
        """`cells_of` returns a list or an array with the batch's part of a column."""
        columns: dict[str, Any] = {}
        for role, at in self.places.items():
            cells = cells_of(at)
            try:
                columns[role] = self._keys(cells) if role == "key" else _numbers(role, cells)
            except _CellError as error:
                cell = as_list(cells)[error.row]
                found, advice = f"{cell!r:.60}", _EXPECTED[role]
                if _is_missing(cell):
                    found, advice = "no value", "fill it in, or drop the row"
                raise InvalidArgumentError(
                    f"the column {self._names[at]!r} has {found} in {place(error.row)}: {advice}"
                ) from None
        keys = columns.pop("key")
        columns |= {role: np.full(len(keys), one) for role, one in self.constants.items()}
        for role in columns.keys() & {"size", "value"}:
            columns["value_size"] = columns.pop(role)
        if "size" in self.places or ("value" in self.places and "reads" in columns):
            columns["is_miss"] = _misses(columns)
        return Batch(keys, columns)

    def _keys(self, cells: Any) -> list[Any]:
        keys = as_list(cells)
        kinds = set(map(type, keys))
        if any(issubclass(kind, Integral | float) for kind in kinds):
            name = self._names[self.places["key"]]
            note = f'The numbers in the column {name!r} count as text: 42 is the key "42".'
            if note not in self._notes:
                self._notes.append(note)
        if kinds == {int}:
            return list(map(str, keys))
        if kinds in ({str}, {bytes}) and all(keys) and max(map(len, keys)) <= KEY_MAX // 4:
            with contextlib.suppress(UnicodeError):
                if kinds == {str}:
                    "".join(keys).encode()
                return keys
        return _each(_key, keys)


class _CellError(Exception):
    def __init__(self, row: int) -> None:
        self.row = row


def _misses(columns: Mapping[str, Array]) -> Array:
    """The rows with size 0, except those that only write: they store an empty value."""
    only_writes = (columns.get("writes", 0) > 0) & (columns.get("reads", 0) == 0)
    return np.asarray((columns["value_size"] == 0) & np.logical_not(only_writes))


def as_list(cells: Any) -> list[Any]:
    return cells if isinstance(cells, list) else list(cells.tolist())


def constant(role: str, given: Any, name: str = "") -> float:
    """The number in an argument, whose `name` is by default its role."""
    try:
        return float(_numbers(role, [given])[0])
    except _CellError:
        raise InvalidArgumentError(
            f"{name or role} cannot be {given!r:.60}: {_EXPECTED[role]}"
        ) from None


def _is_missing(cell: Any) -> bool:
    if isinstance(cell, str | bytes):
        return not cell
    return cell is None or str(cell) in ("nan", "<NA>", "NaT")


def _each(convert: Callable[[Any], Any], cells: list[Any]) -> list[Any]:
    converted: list[Any] = []
    try:
        converted.extend(map(convert, cells))  # keeps the items before an error
    except (TypeError, ValueError, OverflowError):
        raise _CellError(len(converted)) from None
    return converted


def _key(cell: Any) -> str | bytes:
    if isinstance(cell, float) and cell.is_integer() and abs(cell) < 2**53:
        cell = int(cell)  # pandas makes floats of integers once one of them is missing
    if isinstance(cell, bool) or not isinstance(
        cell, str | Integral | bytes | bytearray | memoryview
    ):
        raise TypeError
    key = str(cell) if isinstance(cell, str | Integral) else bytes(cell)
    _core.position(key)  # checks it
    return key


@functools.lru_cache(1 << 14)
def _written_size(cell: str) -> float:
    if _GROUPED.fullmatch(cell):  # the point may separate thousands
        raise ValueError
    text = re.sub(r"(?i)bytes?$", "b", cell.strip())
    return in_bytes(text) if text.endswith(("b", "B")) else float(text)


def _size(cell: Any) -> float:
    if isinstance(cell, str):
        return _written_size(cell)
    if isinstance(cell, bool) or not isinstance(cell, Number):
        raise TypeError
    return float(str(cell))


def _length(cell: Any) -> float:
    return (
        len(argument(cell)) if isinstance(cell, str | bytes) or not _is_missing(cell) else math.nan
    )


def _only_digits(cells: list[Any]) -> bytes:
    """The cells with spaces between them, if each is a text of digits."""
    try:
        text = " ".join(cells).encode()
    except (TypeError, UnicodeError):
        return b""
    others = text.translate(None, b"0123456789")
    return text if len(others) == len(cells) - 1 and all(cells) else b""


def _numbers(role: str, cells: Any) -> Array:
    if role == "value":
        cells = _each(_length, as_list(cells))
    elif isinstance(cells, list) and (digits := _only_digits(cells)):
        cells = np.fromstring(digits, np.uint64, sep=" ")  # an overflow gives the highest number
    elif isinstance(cells, list):
        is_plain = role != "size" or set(map(type, cells)) <= {int, float}
        cells = _each(float if is_plain else _size, cells)
    numbers = np.asarray(cells, np.float64)
    is_valid = (numbers >= 0) & (numbers <= _NUMBER_MAX)
    if role == "database":
        is_valid = np.isin(numbers, range(DATABASES))
    if not is_valid.all():
        raise _CellError(int(np.argmin(is_valid)))
    return numbers
