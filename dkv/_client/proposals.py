"""Transactions and their conditions, as a client sends them."""

import struct
from typing import NamedTuple, TypeAlias

Watch: TypeAlias = tuple[int, int, int, bool]
"""The state in which a read has found a key; see dkv_watch in csrc/common/model/request.h."""

NO_WATCH: Watch = (0, 0, 0, False)

Conditions: TypeAlias = tuple[tuple[int, bytes, bytes, Watch], ...]
"""Each has a kind, a key, and its operands; see dkv_expectation in model/transaction.h."""

ABSENT, VALUE, SHA256, WATCH = 1, 2, 3, 4


class Proposal(NamedTuple):
    """The request for a transaction; see csrc/common/model/transaction.h."""

    commands: list[list[bytes]]
    conditions: Conditions = ()
    id: bytes = b""
    ttl_ms: int = 0
    conflicts: int = 0
    is_strict: bool = False


def packed_conditions(conditions: Conditions, database: int) -> bytes:
    """A list of conditions; see csrc/common/model/transaction.h."""
    parts: list[bytes] = []
    for kind, key, value, watch in conditions:
        operand = struct.pack("<QQQ?", *watch) if kind == WATCH else value
        parts += struct.pack("<BBII", kind, database, len(key), len(operand)), key, operand
    return b"".join(parts)


def unchanged(key: bytes, watch: Watch) -> Conditions:
    """The conditions that stand for a watch."""
    return () if watch == NO_WATCH else ((WATCH, key, b"", watch),)
