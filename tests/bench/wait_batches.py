"""Cuts the requests of one Redis client into batches that can share one WAIT; see wait_relay.py.

A batch has all whole commands that have arrived. It ends early in three cases:

- before a blocking command, so that no earlier answer waits for that;
- before a MULTI whose EXEC has not arrived, because Redis would queue the WAIT;
- before a subscription or QUIT. From there on, the connection gets no WAIT.
"""

import enum
from dataclasses import dataclass

LAST = frozenset({b"subscribe", b"psubscribe", b"ssubscribe", b"monitor", b"quit"})
END_MULTI = frozenset({b"exec", b"discard", b"reset"})


class Kind(enum.Enum):
    READS = enum.auto()
    WRITES = enum.auto()  # at least one of its commands may write
    POPS = enum.auto()  # it begins with one of Commands.uncovered
    OPEN = enum.auto()  # no command may be added behind it


@dataclass(frozen=True)
class Commands:
    """Names in lower case."""

    writing: frozenset[bytes]
    blocking: frozenset[bytes]
    uncovered: frozenset[bytes]  # blocking ones whose writes a later WAIT can miss


def parse(data: bytearray, at: int) -> tuple[bytes, int] | None:
    """The name and the end of the array of strings at `at`, or None if it is not whole yet."""
    if (end := data.find(b"\r\n", at)) < 0:
        return None
    if data[at] != ord("*"):
        raise ValueError("the relay takes no inline commands")
    name, count, at = b"", int(data[at + 1 : end]), end + 2
    for _ in range(count):
        if (end := data.find(b"\r\n", at)) < 0:
            return None
        at = end + 4 + int(data[at + 1 : end])
        name = name or bytes(data[end + 2 : at - 2])
    return (name.lower(), at) if at <= len(data) else None


class Batches:
    def __init__(self, commands: Commands) -> None:
        self._commands = commands
        self._data = bytearray()
        self._multi: Kind | None = None  # of the commands that Redis has queued so far
        self._is_over = False  # one of LAST has come

    def add(self, data: bytes) -> None:
        self._data += data

    def take(self) -> tuple[bytearray, Kind]:
        """Removes the next batch, which is empty if no whole command has arrived."""
        end, kind = (len(self._data), Kind.OPEN) if self._is_over else self._cut()
        batch = self._data[:end]
        del self._data[:end]
        return batch, kind

    def _cut(self) -> tuple[int, Kind]:
        at = end = 0  # `end` is never inside a MULTI
        kind, multi = Kind.READS, self._multi
        while command := parse(self._data, at):
            name, at = command
            writes = name in self._commands.writing
            if multi and name in END_MULTI:
                writes, multi = name == b"exec" and multi is Kind.WRITES, None
            elif multi or name == b"multi":
                multi = Kind.WRITES if writes else multi or Kind.READS
                continue
            elif end and (name in self._commands.blocking or name in LAST):
                break
            elif name in LAST:
                self._is_over = True
                return len(self._data), Kind.OPEN
            elif name in self._commands.uncovered:
                kind = Kind.POPS
            end, kind = at, Kind.WRITES if writes and kind is Kind.READS else kind
        self._multi = None if end else multi
        return (end, kind) if end else (at, Kind.OPEN)
