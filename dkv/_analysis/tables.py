"""What the tables of the answers share."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import fields, replace
from typing import Any

import numpy as np

from dkv._analysis.keyset import Array
from dkv._client.calls import key_bytes
from dkv._views import display
from dkv._views.display import Column, Table
from dkv._views.report import Item_co, Rows, printable
from dkv._views.roster import natural
from dkv.ring import Ring

FEW = 5
"""The rows that an answer shows of a table with details."""


def amount(value: float) -> str:
    """A number of keys or requests."""
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def size(value: float) -> str:
    return display.size(round(value))


def text_of(measure: str) -> Callable[[float], str]:
    return size if measure in ("size", "disk", "index", "memory") else amount


def figures(*measures: str) -> list[Column]:
    return [Column(measure, measure, text_of(measure)) for measure in measures]


def words(*names: str) -> list[Column]:
    return [Column(name, name, is_text=True) for name in names]


def times(value: float) -> str:
    return f"{value:.2f}×"


def key_text(key: str | bytes) -> str:
    return printable(key_bytes(key), 50)


def _database(number: int) -> str:
    return str(number or "")


KEY = (
    Column("key", "key", key_text, is_text=True),
    Column("database", "database", _database),
)


def shown_order(*rings: Ring) -> list[str]:
    """The nodes by zone, with n9 before n10."""
    zones = {member.id: member.zone for ring in rings for member in ring.members}
    return sorted(zones, key=lambda node: (zones[node], natural(node)))


class ManyRows(Rows[Item_co]):
    """A table with up to millions of rows. It keeps arrays, and makes rows only on demand."""

    def __init__(
        self, title: str, kind: type[Item_co], arrays: Sequence[Array], columns: Iterable[Column]
    ) -> None:
        super().__init__(title, (), columns, rows_max=FEW, kind=kind)
        self._make, self._arrays = kind, arrays

    def __len__(self) -> int:
        return len(self._arrays[0])

    def __getitem__(self, index: Any) -> Any:
        if isinstance(index, slice):
            return tuple(map(self._make, *(array[index].tolist() for array in self._arrays)))
        return self._make(*(array.item(index) for array in self._arrays))

    def __iter__(self) -> Iterator[Item_co]:
        for start in range(0, len(self), 4096):
            yield from self[start : start + 4096]

    def __array__(self, dtype: Any = None, copy: bool | None = None) -> Array:
        return np.array(self[:], dtype=object)

    def _columns(self) -> dict[str, Any]:
        return {
            one.name: array for one, array in zip(fields(self._make), self._arrays, strict=True)
        }

    def _table(self) -> Table:
        rows = Rows("", self[:FEW], ())._table().rows
        more = len(self) - len(rows)
        return replace(self._layout, rows=rows, notes=(f"  and {more:,} more",) * bool(more))
