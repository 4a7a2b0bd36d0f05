"""Turns the records and pages of a backup into values, without a cluster.

backup/ledger.h describes their bytes, and model/tree.h the trees of large values.
"""

import contextlib
import struct
from collections.abc import Callable, Iterator

from dkv import _core
from dkv._client.calls import key_text
from dkv._client.encoding import LONG_STRING, VALUE_MAX, Type
from dkv._transfer import _fields, _large, _parts, _streams
from dkv._transfer._exports import DamagedError, Record
from dkv._transfer._parts import Parts
from dkv.version import Version

ROOT = LONG_STRING
"""The type of a root is this plus the type of its value."""

PageOf = Callable[[bytes], bytes | None]
"""Finds a page by its token and id, which have 16 bytes together."""

_PAGE = struct.Struct("<16sI")
_PAGE_ID = struct.Struct("<QQ")


def records_in(records: bytes) -> Iterator[Record]:
    """The records of a batch as they were saved, including roots and expired keys."""
    at = 0
    while at < len(records):
        try:
            some, at = _core.read_records(records, at, Record, Version)
        except ValueError as error:
            raise DamagedError(f"the backup is damaged: {error}") from error
        yield from some


def pages_in(pages: bytes) -> Iterator[tuple[bytes, bytes]]:
    """The token and id, and the bytes, of each page of a batch."""
    at = 0
    while (start := at + _PAGE.size) <= len(pages):
        name, size = _PAGE.unpack_from(pages, at)
        if (at := start + size) <= len(pages):
            yield name, pages[start:at]
    if at != len(pages):
        raise DamagedError("a page of the backup is truncated")


class _Tree:
    """A root and its pages. Raises `ValueError` if they are malformed."""

    def __init__(self, record: Record, page_of: PageOf) -> None:
        self.type = Type(record.type - ROOT)
        self.leaf_type = Type.HASH if self.type == Type.STREAM else self.type or Type.LIST
        self.is_unfinished, self.head, self._sequences = _core.read_root(record.value)
        self.has_field_ends = self.type == Type.HASH and len(self._sequences) == 2
        self.numbers = (0, 1) if self.type == Type.STREAM or self.has_field_ends else (0,)
        """Of the sequences that a backup has."""

        self._token = _core.key_hash(record.key, record.database)[0]
        self._page_of = page_of
        if len(self._sequences) < len(self.numbers):
            raise ValueError("the root lacks a sequence")

    def _page(self, number: int) -> bytes:
        if not (page := self._page_of(_PAGE_ID.pack(self._token, number))):
            raise ValueError("a page is missing")
        return page

    def _below(self, page: bytes, height: int) -> Iterator[bytes]:
        for first, pieces, size in _core.read_children(page, height):
            child = b"".join(map(self._page, range(first, first + pieces)))
            if height > 1:
                yield from self._below(child, height - 1)
            elif len(child) == size:
                yield child
            else:
                raise ValueError("a leaf has the wrong length")

    def leaves(self, number: int) -> Iterator[bytes]:
        """Those of a sequence, in order."""
        front, top, back = self._sequences[number]
        if front:
            yield front
        if top:
            yield from self._below(top, top[0])
        if back:
            yield back

    def parts(self, number: int) -> Iterator[bytes]:
        """The same items in parts, as DKV.DUMP would deliver them."""
        some: list[bytes] = []
        items = size = 0
        for leaf in self.leaves(number):
            count = int.from_bytes(leaf[:4], "little")
            if some and (items + count > _parts.PART_ITEMS or size + len(leaf) > _parts.PART_BYTES):
                yield _core.join_leaves(self.leaf_type, some)
                some, items, size = [], 0, 0
            some.append(leaf)
            items += count
            size += len(leaf)
        if some:
            yield _core.join_leaves(self.leaf_type, some)

    def flat_size(self) -> int:
        """The length of the first sequence as one value. Each leaf begins with 4 bytes."""
        front, top, back = self._sequences[0]
        below = [size for _, _, size in _core.read_children(top, top[0])] if top else []
        return 4 + sum(size - 4 for size in (len(front), *below, len(back)) if size)


@contextlib.contextmanager
def _opened(record: Record, page_of: PageOf) -> Iterator[_Tree]:
    try:
        yield _Tree(record, page_of)
    except (ValueError, struct.error) as error:
        name = key_text(record.key)
        raise DamagedError(f"the backup of the key {name} is damaged: {error}") from error


def completed(record: Record, page_of: PageOf, time_ms: int = 0) -> Record:
    """The record as an export at `time_ms` has it.

    Raises `DamagedError` or `_large.UnfinishedError`.
    """
    if record.type < ROOT:
        return record
    with _opened(record, page_of) as tree:
        record = record._replace(type=int(tree.type), value=b"")
        if tree.is_unfinished:
            raise _large.UnfinishedError(
                f"an import of the key {key_text(record.key)} had not ended at that moment"
            )
        if tree.type == Type.STRING:
            chunks = (item for part in tree.parts(0) for item in _parts.items_in(Type.LIST, part))
            return record._replace(value=b"".join(chunks))
        if tree.type == Type.STREAM:
            entries, others = (_large._pairs(tree.parts(number)) for number in tree.numbers)
            rows = _streams.rows_of(tree.head, entries, others)
            return record._replace(parts=Parts.of(Type.STREAM, rows))
        if tree.has_field_ends:
            return _fields.completed(record, tree.head, tree.parts(0), tree.parts(1), time_ms)
        if tree.flat_size() <= VALUE_MAX:
            return record._replace(value=_core.join_leaves(tree.type, list(tree.leaves(0))))
        parts = Parts(tree.type)
        for part in tree.parts(0):
            parts.add(part)
        return record._replace(parts=parts)
