"""Gives actors the world's clocks and random numbers also after `from time import sleep`.

This covers the program's own modules. Installed packages keep what they have imported, because
tools such as pytest do that to keep the real clocks.
"""

import contextlib
import functools
import sys
import sysconfig
from collections.abc import Iterator, Mapping
from typing import Any

_STANDARD = sysconfig.get_path("stdlib")

_names: dict[str, tuple[int, list[str]]] = {}
"""For each module: the number of its globals at the last look, and the names found among them."""


def _is_own(name: str, module: Any) -> bool:
    file = str(object.__getattribute__(module, "__dict__").get("__file__") or "")  # it may be lazy
    is_installed = file.startswith(_STANDARD) or "-packages" in file
    return name == "__main__" or (bool(file) and not is_installed and name.split(".")[0] != "dkv")


@functools.lru_cache(maxsize=1)
def _own_modules(_: int) -> list[str]:
    """The argument is the number of all modules. cffi's libraries only pretend to be some."""
    modules = [one for one in sys.modules.copy().items() if issubclass(type(one[1]), type(sys))]
    return [name for name, module in modules if _is_own(name, module)]


@contextlib.contextmanager
def replaced(substitutes: Mapping[int, Any]) -> Iterator[None]:
    """`substitutes` has one for the id of each original."""
    changes = []
    for module in _own_modules(len(sys.modules)):
        names = getattr(sys.modules.get(module), "__dict__", {})
        if _names.get(module, [-1])[0] != len(names):
            found = [name for name, value in names.copy().items() if id(value) in substitutes]
            _names[module] = len(names), found
        changes += [
            (names, name, names[name], substitutes[id(names[name])])
            for name in _names[module][1]
            if id(names.get(name)) in substitutes
        ]
    try:
        for names, name, _, substitute in changes:
            names[name] = substitute
        yield
    finally:
        for names, name, original, substitute in changes:
            if names.get(name) is substitute:
                names[name] = original
