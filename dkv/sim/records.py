"""Types of a simulated world: operations, trace, differences between replicas, latencies."""

from __future__ import annotations

import struct
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from io import BytesIO
from typing import Any, Literal, NamedTuple, overload

from dkv import _former
from dkv.version import Version

Outcome = Literal["applied", "not applied", "unknown"]
Kind = Literal[
    "get", "put", "delete", "increment", "append", "command", "query", "wait", "transaction"
]


def _take_number(packed: BytesIO, size: int) -> int:
    return int.from_bytes(packed.read(size), "little", signed=True)


def _take_word(packed: BytesIO) -> str:
    return repr(packed.read(_take_number(packed, 4))[:24])[2:-1]


def _commands_text(commands: bytes) -> str:
    """csrc/common/model/commands.h has this format, and that of the answers."""
    packed, texts = BytesIO(commands), []
    while count := _take_number(packed, 4):
        texts.append(" ".join(_take_word(packed) for _ in range(count)))
    return "; ".join(texts)


def _answers_text(answers: bytes) -> str:
    packed, words = BytesIO(answers), []
    while kind := packed.read(1):
        if kind[0] < 2:
            words.append("nil")
        elif kind[0] < 4:
            words.append(str(_take_number(packed, 8)))
        else:
            words.append(_take_word(packed) if kind[0] < 7 else f"*{_take_number(packed, 4)}")
    return " ".join(words)


def _packed_commands(commands: Iterable[Sequence[bytes]]) -> bytes:
    def counted(items: Sequence[Any]) -> bytes:
        return len(items).to_bytes(4, "little")

    return b"".join(counted(c) + b"".join(counted(word) + word for word in c) for c in commands)


def _take_answer(packed: BytesIO) -> Any:
    kind = _take_number(packed, 1)
    if kind < 2:
        return None
    if kind < 4:
        return struct.unpack("<q" if kind == 2 else "<d", packed.read(8))[0]
    count = _take_number(packed, 4)
    if kind > 6:
        return [_take_answer(packed) for _ in range(count)]
    data = packed.read(count)
    return data if kind == 4 else data.decode(errors="backslashreplace")


class LogNormal(NamedTuple):
    """A latency with a heavy tail, as in real networks.

    Half of all messages take less than `median` seconds, one in a hundred more than `p99`, and a
    few far more.
    """

    median: float
    p99: float


Latency = float | tuple[float, float] | LogNormal
"""Seconds: a constant, a range (evenly distributed), or log-normal."""


class TraceEntry(NamedTuple):
    """One event."""

    time: float
    """Seconds of virtual time since the world began."""

    node: str | None
    """The node where it happened; None: at a client, or in the whole world."""

    peer: str | None
    """The other node involved, such as the sender of a message."""

    kind: str
    """The kind of event: "message", "disk", "kill", "request" and so on."""

    text: str

    def __str__(self) -> str:
        return f"{self.time:12.6f} {self.node or '-':<6} {self.kind:<13} {self.text}"


class Trace(Sequence[TraceEntry]):
    """The events of a world, in order."""

    def __init__(self, entries: Iterable[TraceEntry]) -> None:
        self._entries = tuple(entries)

    @overload
    def __getitem__(self, index: int) -> TraceEntry: ...
    @overload
    def __getitem__(self, index: slice) -> Trace: ...
    def __getitem__(self, index: int | slice) -> TraceEntry | Trace:
        if isinstance(index, slice):
            return Trace(self._entries[index])
        return self._entries[index]

    def __len__(self) -> int:
        return len(self._entries)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Trace) and self._entries == other._entries

    def __hash__(self) -> int:
        return hash(self._entries)

    def filter(
        self,
        *kinds: str,
        node: str | None = None,
        peer: str | None = None,
        after: float = 0.0,
        before: float = float("inf"),
        text: str = "",
    ) -> Trace:
        """The entries of these kinds (none given: all kinds) that match all other conditions.

        `node` and `peer` are the nodes involved, `after` and `before` are seconds of virtual time
        (both inclusive), and `text` is a part of the entry's text.

        >>> from dkv.sim import World
        >>> world = World(3)
        >>> world.kill("n2")
        >>> world.start("n2")
        >>> [entry.kind for entry in world.trace.filter("kill", "start", node="n2")]
        ['start', 'kill', 'start']
        """
        wanted = _former.kinds(kinds)
        return Trace(
            entry
            for entry in self._entries
            if (not wanted or entry.kind in wanted)
            and (node is None or entry.node == node)
            and (peer is None or entry.peer == peer)
            and after <= entry.time <= before
            and text in entry.text
        )

    def __repr__(self) -> str:
        return f"Trace({len(self)} entries)"

    def __str__(self) -> str:
        return "\n".join(map(str, self._entries))


@_former.operation
@dataclass(frozen=True, slots=True)
class Operation:
    """One request of a client, and how it ended. Times are in seconds of virtual time."""

    number: int
    client: int
    kind: Kind
    key: bytes
    value: bytes
    """The value of a put, what an append adds, or packed commands."""

    condition: str
    """The condition of a write; empty: none."""

    by: int
    """What an increment adds."""

    total: int
    """The value after an increment, or its length after an append."""

    level: str
    via: str | None
    """The node that the caller chose; None: the client chose it."""

    invoked: float
    answered: float | None
    """None: it has not ended yet."""

    seconds: float | None
    """The time from `invoked` to `answered`."""

    error: str | None
    """The name of the error; None if it succeeded."""

    outcome: Outcome | None
    """The outcome of a write; None for a read."""

    version: Version | None
    """The version of the value read or of the write."""

    result: bytes
    """The value read, or packed answers."""

    holding: tuple[str, ...]
    """The nodes that confirmed the write, or that answered with this version."""

    missing: tuple[str, ...]
    """The nodes that prevented success."""

    detail: str
    """The error in a sentence."""

    @property
    def answers(self) -> list[Any]:
        """The answers of a transaction that has succeeded, one for each command. A status or the
        error of a command is a str."""
        packed, answers = BytesIO(self.result), []
        while self.kind == "transaction" and not self.error and packed.tell() < len(self.result):
            answers.append(_take_answer(packed))
        return answers

    def __str__(self) -> str:
        answered = "..." if self.answered is None else f"{self.answered:.6f}"
        outcome = " ".join(filter(None, (self.error or "ok", self.outcome)))
        version = f" {self.version.hlc}.{self.version.origin:x}" if self.version else ""
        holding = f" on {','.join(self.holding)}" if self.holding else ""
        via = f" via {self.via}" if self.via else ""
        details = f" {self.condition}" if self.condition else ""
        if self.kind == "increment":
            details = f" by {self.by} to {self.total}"
        elif self.kind == "append":
            details = f" {self.value!r} to length {self.total}"
        elif self.kind in ("command", "query", "transaction"):
            details = f" [{_commands_text(self.value)}] -> [{_answers_text(self.result)}]"
        return (
            f"{self.invoked:.6f}-{answered} op {self.number} client {self.client}: "
            f"{self.kind} {self.key.decode(errors='backslashreplace')}{details} "
            f"level {self.level}{via}: {outcome}{version}{holding}"
            + (f": {self.detail}" if self.detail else "")
        )


class Held(NamedTuple):
    """The record that a node holds for a key."""

    version: Version
    deleted: bool
    """Whether it is a tombstone."""


@dataclass(frozen=True, slots=True)
class Difference:
    """A key whose replicas do not all hold the same record."""

    key: bytes
    """Empty if no operation in this world used the key."""

    held: dict[str, Held | None]
    """The record of each replica, in ring order; None: the node has no record."""

    @property
    def behind(self) -> tuple[str, ...]:
        """The nodes that do not have the newest of these records."""
        newest = max(held.version for held in self.held.values() if held)
        return tuple(
            node for node, held in self.held.items() if held is None or held.version != newest
        )
