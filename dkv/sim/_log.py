"""What the clients of a world have called, and which faults it has had.

Times are seconds of the world, like `World.time`.
"""

import functools
from collections import deque
from collections.abc import Callable, Iterable
from typing import Any, TypeVar, cast

from dkv._views.calls import Call, Fault, brief_key

RECORDS_MAX = 10_000
"""A log keeps so many of the latest calls, and as many faults."""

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
        call = Call(client, name, brief_key(key), arguments, time)
        self.calls.append(call)
        self.n_calls += 1
        return call

    def drop_call(self, call: Call) -> None:
        """Takes the latest call back."""
        if self.calls and self.calls[-1] is call:
            self.calls.pop()
            self.n_calls -= 1

    def variety(self, since: float) -> int:
        """How many different calls and results it has from this time on."""
        calls = (one for one in self.calls if one.start >= since)
        return len({(one.name, one.key, one.arguments, one.result, one.error) for one in calls})

    def add_fault(self, name: str, target: str, time: float) -> None:
        """Notes a fault, and ends those that this method of `World` ends."""
        self.end_faults(_ENDED_BY.get(name, ()), target, time)
        if name not in _REPAIRS:
            self.faults.append(Fault(name, target, time, None if name in _LASTING else time))
        if name in _LASTING:
            self._lasting.append(self.faults[-1])

    def lasts(self, name: str, target: str) -> bool:
        """Whether such a fault has begun and not ended."""
        return any((one.name, one.target) == (name, target) for one in self._lasting)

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
