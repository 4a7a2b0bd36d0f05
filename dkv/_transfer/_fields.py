"""Hashes with fields that expire, between their source and their target.

Such a hash has the type EXPIRING_HASH, and always travels in parts (_parts.py). Its record has the
key's own expiry time. csrc/commands/value/fields.h describes how nodes store it.
"""

import itertools
import struct
from collections.abc import Iterable, Iterator

from dkv._client.encoding import Type
from dkv._transfer._exports import Record
from dkv._transfer._parts import EXPIRING_HASH, Field, Parts, items_in
from dkv._transfer._rows import now_ms

HASHES = (Type.HASH, EXPIRING_HASH)

HEAD = struct.Struct("<QQQ?")
"""See csrc/common/model/field_ends.h."""

_ROW_PREFIX = 9


def _joined(fields: Iterable[bytes], rows: Iterable[bytes]) -> Iterator[Field]:
    """Both sequences have the same order, except within a part."""
    pairs = (pair for part in rows for pair in items_in(Type.HASH, part))
    by_name = itertools.takewhile(lambda pair: pair[0].startswith(b"\0"), pairs)
    row = next(by_name, None)
    for part in fields:
        values, ends = dict(items_in(Type.HASH, part)), {}
        while row and (name := row[0][_ROW_PREFIX:]) in values:
            ends[name] = int.from_bytes(row[1], "little")
            row = next(by_name, None)
        yield from ((name, value, ends.get(name, 0)) for name, value in values.items())
    if row:
        raise ValueError("a field has an expiry time, but no value")


def completed(
    record: Record, head: bytes, fields: Iterable[bytes], rows: Iterable[bytes], time_ms: int
) -> Record:
    """The hash as it was at `time_ms`, given the head and the parts of its two sequences."""
    _, last_ms, own_ms, ends_record = HEAD.unpack_from(head)
    if last_ms:  # the caller has found the key alive
        time_ms = min(time_ms, last_ms - 1)
    living = (field for field in _joined(fields, rows) if not 0 < field[2] <= time_ms)
    return record._replace(
        value=b"",
        type=EXPIRING_HASH,
        expires_ms=own_ms if ends_record else record.expires_ms,
        parts=Parts.of(EXPIRING_HASH, living),
    )


def _summary(record: Record) -> tuple[int, dict[int, int]]:
    """A checksum of the fields that never expire, and the end for that of each other field."""
    lasting, ends = 0, {}
    for part in record.parts or [record.value]:
        for name, value, *end in items_in(record.type, part):
            checksum = hash(repr((name, value)))
            if any(end):
                ends[checksum] = end[0]
            else:
                lasting += checksum
    return lasting, ends


def are_same(one: Record, other: Record, slack_ms: int) -> bool:
    """Whether two hashes have the same fields from now on, if ends may differ by `slack_ms`."""
    (lasting, ends), (other_lasting, other_ends), now = _summary(one), _summary(other), now_ms()
    return lasting == other_lasting and all(
        abs(max(ends.get(field, 0), now) - max(other_ends.get(field, 0), now)) <= slack_ms
        for field in itertools.chain(ends, other_ends)
    )
