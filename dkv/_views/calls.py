"""The records of calls and faults that a simulated world and a `History` keep for timelines.

They hold only numbers and short texts. Times are seconds.
"""

import itertools
import re
import reprlib
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from dkv.errors import Error, Outcome
from dkv.results import GetResult, PutResult
from dkv.version import Version

TEXT_MAX = 80
KEYS_MAX = 100


@dataclass(slots=True)
class Call:
    """One call of a client, as the program has made it. It may have needed several requests."""

    client: int
    """Counts from 1, like `Operation.client`."""
    name: str
    """Such as "increment", "lock.acquire" or "list.append"."""
    key: str
    """Empty if the call has no key, or several."""
    arguments: str
    """The others, such as "5, ttl=60"."""
    start: float
    end: float | None = None
    """None: it has not ended."""
    result: str = ""
    """Empty for None, and after an error."""
    error: str = ""
    """The name of the exception's class."""
    message: str = ""
    outcome: Outcome | None = None
    """That of the error."""
    commands: str = ""
    """What a transaction or a pipeline has sent, such as "SET a 5; DEL b"."""
    keys: frozenset[str] = frozenset()
    """The keys that it has used for that."""

    def note_commands(self, commands: Sequence[Sequence[bytes]], keys: Iterable[bytes]) -> None:
        """Keeps the beginning of the commands, and the first keys."""
        words = (map(brief_key, command[:TEXT_MAX]) for command in commands[:TEXT_MAX])
        self.commands = _cut("; ".join(map(" ".join, words)), 2 * TEXT_MAX)
        self.keys = frozenset(map(brief_key, itertools.islice(keys, KEYS_MAX)))

    def finish(self, time: float, result: object, error: BaseException | None) -> None:
        """Notes the end of the call."""
        self.end = time
        if error is not None:
            self.error, self.message = type(error).__name__, _cut(str(error), 4 * TEXT_MAX)
            self.outcome = error.outcome if isinstance(error, Error) else None
        elif result is not None:
            self.result = brief(result)


@dataclass(slots=True)
class Fault:
    """One fault, or a change of the members."""

    name: str
    """The method of `World`, such as "power_cut", or "stall"."""
    target: str
    """Such as "n2". For a partition "n1 | n2, client 1"; with "->" it cuts only that way."""
    start: float
    end: float | None
    """None: it still lasts. A fault of one moment ends when it starts."""


class _Brief(reprlib.Repr):
    """Never runs the program's own code, which might call the cluster."""

    def repr_bytes(self, value: bytes, _: int) -> str:
        return repr(value[:TEXT_MAX])

    def repr_instance(self, value: Any, level: int) -> str:
        if value is None or type(value) in (bool, float):
            return repr(value)
        if type(value) is Version:
            return f"v{value.hlc >> 16 & 0xFFFFF:x}.{value.hlc & 0xFFFF:x}"
        if type(value) is PutResult:
            return self.repr1(value.version, level)
        if type(value) is GetResult:
            return f"{self.repr1(value.value, level)} {self.repr1(value.version, level)}"
        if isinstance(value, tuple):
            return self.repr_tuple(value, level)
        if type(value).__module__ in ("datetime", "dkv.results"):
            return re.sub(r"^datetime\.", "", repr(value))
        if isinstance(value, type) or type(value).__name__ in ("function", "method"):
            return str(value.__name__)
        return f"<{type(value).__name__}>"


_BRIEF = _Brief()
_BRIEF.maxstring = TEXT_MAX


def _cut(text: str, most: int = TEXT_MAX) -> str:
    return text if len(text) <= most else text[: most - 3] + "..."


def brief(value: object) -> str:
    """A short text for a value."""
    if isinstance(value, int) and value.bit_length() > 256:  # `repr` may refuse it
        return "<int>"
    return _cut(_BRIEF.repr(value))


def brief_arguments(arguments: Iterable[object], options: Mapping[str, object]) -> str:
    """A short text for the arguments of a call."""
    named = (f"{name}={brief(value)}" for name, value in options.items())
    return _cut(", ".join([*map(brief, arguments), *named]), 2 * TEXT_MAX)


def brief_key(key: object) -> str:
    """A short text for a key. It is empty for anything but text and bytes."""
    if isinstance(key, bytes):
        key = key[: 4 * TEXT_MAX].decode(errors="backslashreplace")
    return _cut(key) if isinstance(key, str) else ""


def plain(text: str) -> str:
    """Escapes the characters that a terminal would obey or hide, or that XML forbids."""
    return "".join(one if one.isprintable() else repr(one)[1:-1] for one in text)
