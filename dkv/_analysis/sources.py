"""Finds out what the argument of `Ring.analyze` is, and reads tables and lists in batches."""

import itertools
import os
from collections.abc import Iterable, Iterator, Mapping, Set
from dataclasses import fields
from typing import Any

import numpy as np

from dkv._analysis.columns import Choice, Wanted, as_list
from dkv._analysis.keyset import BATCH_ROWS, Batch
from dkv._sequences import is_table
from dkv.errors import InvalidArgumentError
from dkv.ring import Ring
from dkv.usage import KeySize

_TEXT = str | bytes | bytearray | memoryview
_LISTING = [one.name for one in fields(KeySize)]
_Columns = list[tuple[Any, Any]]


def batches(
    data: Any, wanted: Wanted, notes: list[str], *, encoding: str | None, **of_file: Any
) -> Iterator[Batch]:
    """Appends to `notes` what the user should know about the way it was read."""
    for name, given in of_file.items():
        if given is not None and not isinstance(data, str | os.PathLike):
            raise TypeError(f"{name} applies only to the path of a file")
    if "size" in wanted and "value" in wanted:
        raise InvalidArgumentError("give either the size or the value, not both")
    if not is_table(data) and not isinstance(data, list | dict):
        from dkv._analysis import files, stored  # they load most of dkv

        if isinstance(data, (str, os.PathLike, stored.STORES)):
            for role in filter(lambda role: _is_column(wanted[role]), wanted):
                raise TypeError(f"{role} can be a list only if the keys are in a list or table")
            if isinstance(data, stored.STORES):
                return stored.from_store(data, wanted, notes)
            reader = files.FileReader(wanted, notes, encoding=encoding, **of_file)
            return reader.read(os.fspath(data))
    return _from_columns(_columns_of(data), dict(wanted), notes)


def known_ring(data: Any) -> Ring | None:
    """For a client or its mapping, the ring that it has last heard of."""
    if type(data).__module__ not in ("dkv.client", "dkv.mappings"):  # without importing them
        return None
    ring: Ring = getattr(data, "_client", data).ring
    return ring


def _is_column(given: object) -> bool:
    return isinstance(given, Iterable) and not isinstance(given, _TEXT)


def _columns_of(data: Any) -> _Columns:
    if is_table(data):
        return _of_table(data)
    if isinstance(data, Mapping):
        if all(isinstance(value, _TEXT) for value in data.values()):
            return [("key", list(data)), ("value", list(data.values()))]
        if all(_is_column(one) and not isinstance(one, Mapping) for one in data.values()):
            return list(data.items())
        raise TypeError(
            "a dict must map keys to text or bytes, or names to lists; for counts or sizes, "
            "write analyze(list(counts), reads=list(counts.values()))"
        )
    if not _is_column(data) or hasattr(data, "readline"):
        raise TypeError(
            "expected a list of keys, a table, a path, a blocking client or a backup, not "
            + type(data).__name__
        )
    if getattr(data, "ndim", 1) != 1:
        raise InvalidArgumentError(f"an array of keys must have one dimension, not {data.ndim}")
    if hasattr(data, "iloc") and _is_labelled(data):
        raise TypeError(
            "the keys of this Series could be its index or its values: pass series.values, or "
            "something like analyze(series.index, reads=series)"
        )
    if isinstance(data, np.ndarray) and data.dtype.names:
        return [(name, data[name]) for name in data.dtype.names]
    if hasattr(data, "dtype"):
        return [(getattr(data, "name", None) or "key", data)]
    rows = list(data)
    if rows and all(isinstance(row, KeySize) for row in rows):
        return [(name, [getattr(row, name) for row in rows]) for name in _LISTING]
    if rows and all(isinstance(row, Mapping) for row in rows):
        names = dict.fromkeys(itertools.chain.from_iterable(rows))
        return [(name, [row.get(name) for row in rows]) for name in names]
    return [("key", rows)]


def _is_labelled(series: Any) -> bool:
    """Whether its index may have the keys, as after `value_counts`."""
    return bool(series.index.dtype.kind == "O" or (series.index.name and series.dtype.kind != "O"))


def _of_table(table: Any) -> _Columns:
    if hasattr(type(table), "iloc"):  # pandas
        levels = [name for name in table.index.names if name is not None and name not in table]
        columns = [*table.items(), *((name, table.index.get_level_values(name)) for name in levels)]
        if table.index.name is None and table.index.inferred_type in ("string", "bytes"):
            columns.append(("index", table.index))
        return columns
    if hasattr(table, "collect"):  # a lazy table of Polars
        table = table.collect()
    return [(name, table[name]) for name in getattr(table, "column_names", table.columns)]


def _cells(column: Any, start: int) -> Any:
    """A batch of a column: an array if it has plain numbers, and otherwise a list."""
    part = getattr(column, "iloc", column)[start : start + BATCH_ROWS]
    if isinstance(part, list):
        return part
    if str(getattr(part, "dtype", "")) == "String":  # NumPy would pad the texts of Polars
        return part.to_list()
    array = np.asarray(part)
    if array.dtype.kind in "mM":  # `tolist` may turn times into integers
        return list(array)
    return array if array.dtype.kind in "iuf" else array.tolist()


def _is_aligned(column: Any, keys: Any) -> bool:
    """Rows are paired by position. False if the index of a Series would pair them otherwise."""
    if not hasattr(column, "iloc"):
        return True
    has_index = hasattr(keys, "iloc")
    if column.index.equals(keys.index if has_index else keys):
        return True
    if not _is_labelled(column):
        return not has_index
    labels, listed = list(column.index), list(keys)
    return labels == listed or (not has_index and set(labels).isdisjoint(listed))


def _from_columns(columns: _Columns, wanted: dict[str, Any], notes: list[str]) -> Iterator[Batch]:
    if len(columns) == 1:
        wanted.setdefault("key", columns[0][0])
    for role, given in wanted.items():
        if isinstance(given, Mapping | Set) or is_table(given):
            raise TypeError(
                f"{role} must be a column's name, a number, or a list in the keys' order"
            )
        if _is_column(given):
            columns, wanted[role] = [*columns, (f"{role}=", given)], f"{role}="
    names = [name for name, _ in columns]
    cells = [one if hasattr(one, "__array__") else list(one) for _, one in columns]
    choice = Choice(names, wanted, notes)
    n = len(cells[choice.places["key"]])
    if wanted.get("key") == "key=" and n != len(cells[0]):
        raise InvalidArgumentError(
            f"key has {n:,} values for {len(cells[0]):,} rows: name one column, or build the keys, "
            'as in key=table["kind"] + ":" + table["id"]'
        )
    for at in choice.places.values():
        if len(cells[at]) != n:
            raise InvalidArgumentError(
                f"the column {names[at]!r} has {len(cells[at]):,} values for {n:,} keys"
            )
        if not _is_aligned(cells[at], cells[choice.places["key"]]):
            raise InvalidArgumentError(
                f"the index of the column {names[at]!r} doesn't match the keys: join it to them "
                "first, or pass series.values if the order is right"
            )
    is_listing = set(_LISTING) <= set(names) and choice.places.get("size") == names.index("size")

    def batch_at(start: int) -> Batch:
        batch = choice.batch(
            lambda at: _cells(cells[at], start), lambda row: f"row {start + row:,}"
        )
        if is_listing:
            from dkv._analysis import stored

            more = (_cells(cells[names.index(name)], start) for name in ("type", "items", "ttl"))
            stored.complete_listing(batch, *map(as_list, more))
        return batch

    return map(batch_at, range(0, n, BATCH_ROWS))
