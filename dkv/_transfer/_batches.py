"""Divides the records of an import into batches, and repeats what has failed."""

import time
from collections.abc import Callable, Iterable, Iterator
from typing import TypeVar

from dkv import errors
from dkv._transfer._exports import Record

BATCH_RECORDS = 5000
BATCH_BYTES = 16 << 20

ATTEMPTS = 20
PAUSE_S = 0.5
"""How often in a row an import tries records without storing any, and the pause in between."""

TEMPORARY = (errors.UnavailableError, errors.TimeoutError, errors.BusyError)

Item = TypeVar("Item")


def batches(records: Iterable[Record]) -> Iterator[list[Record]]:
    """Each batch has the records of one database."""
    found: dict[int, list[Record]] = {}
    count = size = 0
    for record in records:
        found.setdefault(record.database, []).append(record)
        count += 1
        size += len(record.key) + (record.parts.size if record.parts else len(record.value))
        if count == BATCH_RECORDS or size >= BATCH_BYTES:
            yield from found.values()
            found, count, size = {}, 0, 0
    yield from found.values()


def repeating(
    store: Callable[[list[Item]], list[bool | errors.Error]], batch: list[Item]
) -> list[Item]:
    """Stores the records, and returns those that were skipped.

    Storing a record again does no harm, so this repeats what failed.
    """
    skipped: list[Item] = []
    left = ATTEMPTS
    while True:
        pairs = list(zip(batch, store(batch), strict=True))
        skipped += (record for record, result in pairs if result is False)
        failures = [result for _, result in pairs if isinstance(result, errors.Error)]
        if not failures:
            return skipped
        left = ATTEMPTS if len(failures) < len(batch) else left - 1
        lasting = [failure for failure in failures if not isinstance(failure, TEMPORARY)]
        if lasting or not left:
            raise (lasting or failures)[0]
        batch = [record for record, result in pairs if isinstance(result, errors.Error)]
        time.sleep(PAUSE_S)
