"""Replaces attributes of modules and classes for as long as some world needs that."""

import functools
import threading
from collections.abc import Callable, Iterable
from typing import Any

from dkv.sim._scheduler import here

Patch = tuple[Any, str, Callable[[Any], Any]]
"""An object, the name of its attribute, and a function that makes the substitute from the value."""

_MISSING: Any = object()


class Patches:
    """They are in effect from the first `hold` to the last `release`."""

    def __init__(self, patches: Iterable[Patch]) -> None:
        self._patches = list(patches)
        self._made = [(_MISSING, _MISSING)] * len(self._patches)  # the original and its substitute
        self._holders = 0
        self._mutex = threading.RLock()  # a finalizer may call `release`

    def hold(self) -> None:
        """Applies them."""
        with self._mutex:
            self._holders += 1
            if self._holders > 1:
                return
            for i, (owner, name, make) in enumerate(self._patches):
                former, substitute = self._made[i]
                found = vars(owner).get(name, _MISSING)
                if substitute is _MISSING or (found is not former and found is not substitute):
                    substitute = make(getattr(owner, name, None) if found is _MISSING else found)
                    self._made[i] = found, substitute
                setattr(owner, name, substitute)

    def of_modules(self, *modules: object) -> dict[int, Any]:
        """The substitutes in these modules, by the ids of their originals."""
        pairs = zip(self._patches, self._made, strict=True)
        return {id(former): new for (owner, *_), (former, new) in pairs if owner in modules}

    def release(self) -> None:
        """Restores the originals. An attribute that the program has replaced stays as it is."""
        with self._mutex:
            self._holders -= 1
            if self._holders:
                return
            for (owner, name, _), (former, substitute) in zip(
                self._patches, self._made, strict=True
            ):
                if vars(owner).get(name) is not substitute:
                    continue
                if former is _MISSING:
                    delattr(owner, name)
                else:
                    setattr(owner, name, former)


def for_actors(simulated: Callable[..., Any]) -> Callable[[Any], Any]:
    """Actors call `simulated`, which first gets the actor and the original. Other threads call the
    original."""

    def make(real: Any) -> Any:
        @functools.wraps(real)
        def either(*arguments: Any, **options: Any) -> Any:
            if actor := here.actor:
                return simulated(actor, real, *arguments, **options)
            return real(*arguments, **options)

        return either

    return make
