"""Holds a stream, or a collection of more than 1 MiB, between its source and its target.

Such a value is a series of *parts*. Each is a small collection of the same type
(dkv/_client/encoding.py), or some rows of a stream (_streams.py). All parts of a key wait in a
temporary file. So memory is bounded, no target gets a key that the source could not deliver to its
end, and reading or writing a key can begin again.
"""

import contextlib
import itertools
import struct
import tempfile
import weakref
from collections.abc import Callable, Iterable, Iterator
from typing import Any

from dkv import _core
from dkv._client import encoding
from dkv._client.encoding import LONG_MAX, VALUE_MAX, Type
from dkv._transfer import _streams

PART_ITEMS = 2048
PART_BYTES = 256 << 10
"""A part has at most so much, or one item; as in csrc/commands/value/dump.c."""

SORT_BYTES = 4 << 20
"""Items of up to this size in all are sorted in memory."""

EXPIRING_HASH = 6
"""The type of a hash with fields that expire (_fields.py); DKV_LOAD_EXPIRING_HASH. Each of its
parts is a hash whose values begin with the end of their field."""

END_BYTES = 8
END_MAX_MS = (1 << 48) - 1
EXPIRING_NAME_MAX = 64 << 10

NAMES = (*encoding.NAMES, "hash_with_ttls")
"""What files call each type."""

Field = tuple[bytes, bytes, int]
"""An item of that type: its name, its value, and its end in milliseconds since 1970, or 0."""


def content_of(kind: int, part: bytes) -> encoding.Content:
    """Like `encoding.decode`, also for the result of `encode` if it is above 1 MiB."""
    if len(part) <= VALUE_MAX:
        return encoding.decode(kind, part)
    count = int.from_bytes(part[:4], "little") * (2 if kind == Type.HASH else 1)
    first = 4 + 4 * count
    ends = itertools.pairwise((0, *struct.unpack_from(f"<{count}I", part, 4)))
    items = [part[first + start : first + end] for start, end in ends]
    if kind == Type.ZSET:
        return {item[:-8]: struct.unpack("<d", item[-8:])[0] for item in items}
    return dict(zip(items[::2], items[1::2], strict=True)) if kind == Type.HASH else items


def _field(name: bytes, stored: bytes) -> Field:
    end_ms = int.from_bytes(stored[:END_BYTES], "little")
    if len(stored) < END_BYTES or end_ms > END_MAX_MS:
        raise ValueError("a field with an invalid expiry time")
    return name, stored[END_BYTES:], end_ms


def items_in(kind: int, part: bytes) -> list[Any]:
    """The members, pairs or rows of a part."""
    if kind == Type.STREAM:
        return _streams.decode(part)
    if kind == EXPIRING_HASH:
        return [_field(name, stored) for name, stored in items_in(Type.HASH, part)]
    content = content_of(kind, part)
    return content if isinstance(content, list) else list(content.items())


def encode(kind: int, items: list[Any]) -> bytes:
    """The opposite of `items_in`."""
    if kind == EXPIRING_HASH:
        pairs = [(name, end.to_bytes(END_BYTES, "little") + value) for name, value, end in items]
        return encoding.encode(Type.HASH, pairs)
    return _streams.encode(items) if kind == Type.STREAM else encoding.encode(kind, items)


_SIZES: dict[int, Callable[[Any], int]] = {
    Type.HASH: lambda pair: 8 + len(pair[0]) + len(pair[1]),
    Type.SET: lambda member: 4 + len(member),
    Type.ZSET: lambda pair: 12 + len(pair[0]),
    Type.LIST: lambda item: 4 + len(item),
    Type.STREAM: _streams.size,
    EXPIRING_HASH: lambda field: 8 + END_BYTES + len(field[0]) + len(field[1]),
}


def divided(kind: int, items: Iterable[Any]) -> Iterator[list[Any]]:
    """The items of each part."""
    some: list[Any] = []
    total, size_of = 0, _SIZES[kind]
    for item in items:
        size = size_of(item)
        if some and (len(some) == PART_ITEMS or total + size > PART_BYTES):
            yield some
            some, total = [], 0
        some.append(item)
        total += size
    if some:
        yield some


def check_sizes(kind: int, part: bytes) -> None:
    """Raises `ValueError` if an item of a collection is too large."""
    if len(part) > LONG_MAX and kind != Type.STREAM:
        texts = (one if isinstance(one, tuple) else (one,) for one in items_in(kind, part))
        size = max(len(text) for some in texts for text in some if isinstance(text, bytes))
        if size > LONG_MAX:
            raise ValueError(f"an item of {size:,} bytes; the limit is {LONG_MAX:,}")


def _lack_of_room(error: OSError) -> OSError:
    try:
        why = f"{tempfile.gettempdir()} cannot take it: {error.strerror}"
    except OSError:
        why = "there is no temporary directory in which this user may write"
    return OSError(
        error.errno,
        f"a large key needs a temporary file, but {why}; set TMPDIR to a directory with room for "
        "the largest key",
    )


class Parts:
    """The parts of one key. Their methods raise `ValueError` for what dkv cannot store."""

    def __init__(self, kind: int) -> None:
        self.type = kind
        self.count = self.size = 0
        self.head = b""
        """Of a stream, after `end`."""

        self.last_ms = 0
        """Of an EXPIRING_HASH: the latest end of a field."""

        self.has_lasting = kind != EXPIRING_HASH
        """Whether some item never expires."""

        self._check = _streams.Check()
        self._file = tempfile.SpooledTemporaryFile(VALUE_MAX)  # noqa: SIM115
        weakref.finalize(self, self._file.close)

    @classmethod
    def of(cls, kind: int, items: Iterable[Any]) -> "Parts":
        """The parts for these members, pairs or rows."""
        parts = cls(kind)
        for some in divided(kind, items):
            parts._add(encode(kind, some), some)
        return parts.end()

    def add(self, part: bytes) -> None:
        """Appends a part."""
        needs_items = self.type in (Type.STREAM, EXPIRING_HASH)
        self._add(part, items_in(self.type, part) if needs_items else [])

    def _add(self, part: bytes, items: list[Any]) -> None:
        check_sizes(self.type, part)
        for row in items if self.type == Type.STREAM else ():
            self._check.add(row)
        if self.type == EXPIRING_HASH:
            if any(end and len(name) > EXPIRING_NAME_MAX for name, _, end in items):
                raise ValueError("a field that expires, and whose name has more than 64 KiB")
            ends = [end for _, _, end in items]
            self.last_ms = max([self.last_ms, *ends])
            self.has_lasting |= not all(ends)
        try:
            self._file.write(len(part).to_bytes(4, "little") + part)
            self._file.flush()
        except OSError as error:
            with contextlib.suppress(OSError):  # it tries to write the rest
                self._file.close()
            raise _lack_of_room(error) from error
        self.count += 1
        self.size += len(part)

    def end(self) -> "Parts":
        """Follows the last part."""
        if self.type == Type.STREAM:
            self.head = self._check.head()
        return self

    def __iter__(self) -> Iterator[bytes]:
        self._file.seek(0)
        for _ in range(self.count):
            yield self._file.read(int.from_bytes(self._file.read(4), "little"))


def in_tree_order(parts: Parts) -> Parts:
    """The same items. Those of a hash or set get the order that they have in dkv's tree.

    In another order, nearly every item would make the nodes write a leaf and its path again.
    An EXPIRING_HASH in which no field expires becomes an ordinary hash.
    """
    if parts.type == EXPIRING_HASH and not parts.last_ms:
        return Parts.of(Type.HASH, (field[:2] for field in _by_hash(parts, 60)))
    if parts.type not in (Type.HASH, Type.SET, EXPIRING_HASH):
        return parts
    return Parts.of(parts.type, _by_hash(parts, 60))


def _by_hash(parts: Parts, shift: int) -> Iterator[Any]:
    """The hashes of the names differ only in the four bits from `shift` on, and below them."""
    kind = parts.type
    hash_of: Callable[[Any], int] = (
        _core.name_hash if kind == Type.SET else lambda pair: _core.name_hash(pair[0])
    )
    if parts.size <= SORT_BYTES or parts.count == 1 or shift < 0:
        yield from sorted((item for part in parts for item in items_in(kind, part)), key=hash_of)
        return
    piles = [Parts(kind) for _ in range(16)]
    for part in parts:
        shares: dict[int, list[Any]] = {}
        for item in items_in(kind, part):
            shares.setdefault(hash_of(item) >> shift & 15, []).append(item)
        for number, some in shares.items():
            piles[number].add(encode(kind, some))
    while piles:  # each file is deleted as soon as it was read
        yield from _by_hash(piles.pop(0), shift - 4)
