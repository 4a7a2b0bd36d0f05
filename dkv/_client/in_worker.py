"""Makes the clients of a process that pytest has started notice each new test (dkv/_workers.py).

A call takes its connection and its settings from attributes of the client. In a worker, the class
gets descriptors for these, which let the worker follow first. Other programs pay nothing.
"""

from collections.abc import Iterable
from typing import Any

from dkv import _workers


class _Current:
    """An attribute that is up to date. A descriptor of the base class runs next."""

    def __init__(self, base: type, name: str) -> None:
        self._base, self._name = base, name

    def __get__(self, client: Any, owner: type | None = None) -> Any:
        if client is None:
            return self
        if client._origin.follows:
            _workers.follow()
        inherited = vars(self._base).get(self._name)
        return inherited.__get__(client) if inherited else vars(client)[self._name]

    def __set__(self, client: Any, value: Any) -> None:
        vars(client)[self._name] = value


def keep_current(base: type, names: Iterable[str]) -> None:
    """Gives the subclasses such descriptors, if this process is a worker."""
    kinds: list[type] = base.__subclasses__() if _workers.worker else []
    for kind in kinds:
        for name in names:
            if name not in vars(kind):
                setattr(kind, name, _Current(base, name))
