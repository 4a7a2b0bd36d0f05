"""Reads the chosen columns of Parquet files with pyarrow, which is optional."""

import importlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any, BinaryIO

from dkv._analysis.columns import Choice, Wanted, by_number
from dkv._analysis.keyset import BATCH_ROWS, Batch
from dkv.errors import InvalidArgumentError

MAGIC = b"PAR1\x15"


def _library(name: str) -> Any:
    try:
        return importlib.import_module(name)
    except ImportError as error:
        raise ImportError("reading Parquet needs pyarrow: pip install 'dkv[parquet]'") from error


def has_parts(directory: Path) -> bool:
    """Whether it has Parquet files, or partitions such as "day=7"."""
    return any(directory.glob("*.parquet")) or any(directory.glob("*=*"))


def read(source: BinaryIO | Path, wanted: Wanted, notes: list[str]) -> Iterator[Batch]:
    """`source` is a file that can seek, or a directory with the parts of one table."""
    arrow = _library("pyarrow")
    try:
        if isinstance(source, Path):
            table = _library("pyarrow.dataset").dataset(source, partitioning="hive")
            names, parts = table.schema.names, table.to_batches
        else:
            table = _library("pyarrow.parquet").ParquetFile(source)
            names, parts = table.schema_arrow.names, table.iter_batches
        choice = Choice(names, by_number(wanted, names), notes)
        notes.append(f"The data was read as Parquet: {choice}.")
        chosen = list({names[at] for at in choice.places.values()})
        start = 0
        for part in parts(columns=chosen, batch_size=BATCH_ROWS):
            if len(part):
                yield _batch(choice, names, part, start)
            start += len(part)
    except (arrow.ArrowException, OSError) as error:
        raise InvalidArgumentError(f"this is not Parquet, or it is damaged: {error}") from None


def _batch(choice: Choice, names: list[str], part: Any, start: int) -> Batch:
    def cells(at: int) -> Any:
        column = part[names[at]]
        is_plain = _library("pyarrow").types.is_integer(column.type) and not column.null_count
        return column.to_numpy() if is_plain else column.to_pylist()

    return choice.batch(cells, lambda row: f"row {start + row:,}")
