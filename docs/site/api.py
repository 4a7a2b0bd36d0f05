"""The site's pages for the Python API: one for each public module, made from its docstrings."""

import importlib
import inspect
import pkgutil
import re
import sys
from types import ModuleType
from typing import Any

import griffe

import dkv

FIRST = ("client", "aio", "cluster", "errors")
FOR_THE_SHELL = {"cli", "demo", "new_config", "node_program", "play", "running", "tls"}
MODULE = "{heading_level: 1, members: false, show_root_full_path: true}"
ERROR = "{inherited_members: false, merge_init_into_class: false, show_bases: true}"
DOCTEST = re.compile(r"^>>> .*(\n.+)*", re.MULTILINE)


class Docstrings(griffe.Extension):
    """Prepares docstrings that were written for `help`."""

    def on_instance(self, *, obj: griffe.Object, **_: Any) -> None:
        """Fences doctests, which Markdown would take for quotations, and drops idle labels."""
        obj.labels -= {"class-attribute", "instance-attribute", "module-attribute"}
        if obj.docstring:
            obj.docstring.value = DOCTEST.sub("```pycon\n\\g<0>\n```", obj.docstring.value)


def members(module: ModuleType) -> list[str]:
    """The names in `__all__`. Without that: the module's classes, and what `dkv` exports of it."""
    names = getattr(module, "__all__", None) or [
        name
        for name, member in vars(module).items()
        if name[0] != "_"
        and getattr(member, "__module__", None) == module.__name__
        and (inspect.isclass(member) or name in dkv.__all__)
    ]
    source = inspect.getsource(module)
    names = [name for name in names if name in source]  # dkv/_former.py adds deprecated ones
    return sorted(names, key=lambda name: (name[0].isupper(), name != "Error", "Async" in name))


def page(name: str) -> str:
    """The instructions for mkdocstrings: the module's docstring, and then its members."""
    module = importlib.import_module(name)
    lines = [f"---\ntitle: {name}\n---", f"::: {name}\n    options: {MODULE}"]
    for member in members(module):
        path = f"{name}.{member}"
        if path in sys.modules:  # a function that hides its module, as dkv.sim.campaign does
            path += f".{member}"
        lines.append(f"::: {path}\n    options: {ERROR if module is dkv.errors else {}}")
    return "\n\n".join(lines)


def pages() -> dict[str, str]:
    """The Markdown of each page by its name, beginning with an overview."""
    found = {module.name for module in pkgutil.iter_modules(dkv.__path__) if module.name[0] != "_"}
    names = [f"dkv.{name}" for name in (*FIRST, *sorted(found - FOR_THE_SHELL - set(FIRST)))]
    overview = [
        "---\ntitle: Overview\n---\n# Python API\n",
        "Start with `dkv.connect` and `dkv.Client`, or with `dkv.Cluster` to run nodes.",
        "The [Python reference](../reference/python.md) has the rules that many calls share.\n",
        "| Module | Contents |\n|---|---|",
    ]
    for name in names:
        summary = (importlib.import_module(name).__doc__ or "").partition("\n\n")[0]
        overview.append(f"| `{name}` | {' '.join(summary.split())} |")
    return {"index": "\n".join(overview)} | {name: page(name) for name in names}


def anchor(name: str) -> str:
    """The anchor for a name such as `dkv.Client.put` or `Client.put`: dkv.client.Client.put."""
    short = name.removeprefix("dkv.")
    first = short.partition(".")[0]
    module = getattr(getattr(dkv, first), "__module__", "") if first in dkv.__all__ else ""
    return f"{module}.{short}" if module else name
