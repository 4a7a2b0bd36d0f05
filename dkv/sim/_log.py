"""What the clients of a world have called, and which faults it has had.

The records hold only numbers and short texts. Times are seconds of the world, like `World.time`.
"""

import functools
import re
import reprlib
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, TypeVar, cast

from dkv.errors import Error, Outcome

RECORDS_MAX = 10_000
"""A log keeps so many of the latest calls, and as many faults."""

TEXT_MAX = 80

Method = TypeVar("Method", bound=Callable[..., Any])

_ENDED_BY = {
    "start": ("kill", "power_cut", "stop"),
    "resume": ("pause",),
    "kill": ("pause",),
    "power_cut": ("pause",),
    "free_disk": ("fill_disk",),
    "heal": ("partition", "slow_link"),
}
_LASTING = {name for names in _ENDED_BY.values() for name in names} | {"stall"}
_REPAIRS = _ENDED_BY.keys() - _LASTING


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


class Log:
    """Calls and faults, each in the order in which they began."""

    def __init__(self) -> None:
        self.calls: deque[Call] = deque(maxlen=RECORDS_MAX)
        self.faults: deque[Fault] = deque(maxlen=RECORDS_MAX)
        self.n_calls = 0
        """Including those that the log has dropped."""
        self._lasting: list[Fault] = []

    def add_call(self, client: int, name: str, key: object, arguments: str, time: float) -> Call:
        """Notes the start of a call. A `key` that is neither text nor bytes is left out."""
        if isinstance(key, bytes):
            key = key[: 4 * TEXT_MAX].decode(errors="backslashreplace")
        call = Call(client, name, _cut(key) if isinstance(key, str) else "", arguments, time)
        self.calls.append(call)
        self.n_calls += 1
        return call

    def drop_call(self, call: Call) -> None:
        """Takes the latest call back."""
        if self.calls and self.calls[-1] is call:
            self.calls.pop()
            self.n_calls -= 1

    def add_fault(self, name: str, target: str, time: float) -> None:
        """Notes a fault, and ends those that this method of `World` ends."""
        self.end_faults(_ENDED_BY.get(name, ()), target, time)
        if name not in _REPAIRS:
            self.faults.append(Fault(name, target, time, None if name in _LASTING else time))
        if name in _LASTING:
            self._lasting.append(self.faults[-1])

    def end_faults(self, names: Iterable[str], target: str, time: float) -> None:
        """Ends the faults of these kinds. An empty `target` stands for all."""
        for one in self._lasting:
            if one.name in names and target in ("", one.target):
                one.end = time
        self._lasting = [one for one in self._lasting if one.end is None]


def fault(method: Method) -> Method:
    """Marks a method of `World` for the log. Its arguments that are texts name the nodes."""

    @functools.wraps(method)
    def logged(world: Any, *arguments: Any, **options: Any) -> Any:
        began, result = world.time, method(world, *arguments, **options)
        nodes = [one for one in (*arguments, *options.values()) if isinstance(one, str)]
        world._log.add_fault(method.__name__, ", ".join(nodes), began)
        return result

    return cast(Method, logged)


class _Brief(reprlib.Repr):
    """Never runs the program's own code, which might call the cluster."""

    def repr_bytes(self, value: bytes, _: int) -> str:
        return repr(value[:TEXT_MAX])

    def repr_instance(self, value: Any, level: int) -> str:
        if value is None or type(value) in (bool, float):
            return repr(value)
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
