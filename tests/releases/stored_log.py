"""Reads the logs of stopped nodes, so that stored.py can tell what an archive really contains."""

import struct
from pathlib import Path
from typing import NamedTuple

ROOT, ROOT_LOCK, LOCK, COMMIT = 64, 125, 126, 127  # see csrc/common/model/record.h
ROOTS = {ROOT + 1: "hash", ROOT + 2: "set", ROOT + 3: "zset", ROOT + 4: "list", ROOT + 5: "stream"}
RESERVED_DATABASE = 16
# The decisions of large requests; see csrc/core/coordinator/edit/steps.h.
RUNNING, ALL_STAGED = b"\xff", b"c"


class Record(NamedTuple):
    """One write of a key."""

    database: int
    key: bytes
    version: tuple[int, int]
    type: int
    value: bytes


def newest_records(data: Path) -> set[Record]:
    """The record of each key of a store; see csrc/core/store/log.h."""
    newest: dict[tuple[int, bytes], Record] = {}
    for file in data.glob("*.seg"):
        log, at = file.read_bytes(), 256
        while log[at + 36 : at + 40] == b"dkvr":
            hlc, origin, length, _, key_length, _, flags = struct.unpack_from(
                "<QQIIHBB", log, at + 8
            )
            start = at + 40 + key_length
            key, rest = log[at + 40 : start], log[start + 8 * (flags & 1) : start + length]
            kind, rest = (rest[0], rest[1:]) if flags & 2 else (0, rest)
            database, rest = (rest[0], rest[1:]) if flags & 4 else (0, rest)
            if key:  # pages and control records have none
                record = Record(database, key, (hlc, origin), kind, rest)
                newest[database, key] = max(record, newest.get((database, key), record))
            at = (start + length + 7) // 8 * 8
    return set(newest.values())


def height_of(root: bytes) -> int:
    """Of the first sequence of a root: 0 without pages, 2 with inner ones; model/tree.h."""
    at = 8 + int.from_bytes(root[2:4], "little")
    front, top, _ = struct.unpack_from("<III", root, at)
    return root[at + 12 + front] if top else 0


def deep_types(data: Path) -> set[str]:
    """The types of which a store has a collection with inner pages."""
    roots = (one for one in newest_records(data) if one.type in ROOTS)
    return {ROOTS[one.type] for one in roots if height_of(one.value) > 1}


def is_staged(lock: Record) -> bool:
    """Whether a lock has the new state of its key, too; see csrc/common/model/tree.h."""
    first = int.from_bytes(lock.value[24:28], "little")
    return lock.type == ROOT_LOCK and len(lock.value) > 28 + first


def has_scaffold(lock: Record) -> bool:
    """Whether only a part of the staged state has arrived; see csrc/core/transaction/scaffold.h."""
    return lock.value[28 + int.from_bytes(lock.value[24:28], "little")] == 2


def is_decision(record: Record) -> bool:
    """Whether a record says how a transaction ends."""
    return record.database == RESERVED_DATABASE and record.key.startswith(b"d")


def count_changes(commit: Record) -> int:
    """The number of keys in a decision; see csrc/core/coordinator/edit/steps.h."""
    count = at = 0
    while at < len(commit.value):
        at += 7 + sum(struct.unpack_from("<HI", commit.value, at + 1))
        count += 1
    return count
