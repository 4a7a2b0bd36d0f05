"""Tab completion shows all documented names of dkv, and no others."""

import inspect
import types
from pathlib import Path

import pytest

import dkv
import dkv.aio
import dkv.bench
import dkv.viz

MODULES = [dkv, dkv.errors, dkv.sim, dkv.aio, dkv.bench, dkv.viz, dkv.upgrade]
LITERALS = {
    "Durability",
    "Distribution",
    "FAULTS",
    "Kind",
    "Latency",
    "Outcome",
    "Progress",
    "Reason",
}


def shown(thing: object) -> list[str]:
    return [name for name in dir(thing) if not name.startswith("_")]


def classes() -> list[type]:
    found = {
        value
        for module in MODULES
        for name in shown(module)
        if name not in LITERALS and inspect.isclass(value := getattr(module, name))
    }
    return sorted(found, key=lambda each: (each.__module__, each.__name__))


@pytest.mark.parametrize("module", MODULES, ids=lambda module: module.__name__)
def test_completion_of_a_module_shows_only_public_names(module: types.ModuleType) -> None:
    assert sorted(dir(module)) == sorted(module.__all__)
    for name in shown(module):
        value = getattr(module, name)
        if name in LITERALS:
            continue
        assert inspect.getdoc(value), name
        if inspect.ismodule(value):
            assert value in MODULES
        else:
            assert value.__module__.startswith("dkv"), name


@pytest.mark.parametrize("public", classes(), ids=lambda each: f"{each.__module__}.{each.__name__}")
def test_completion_of_a_class_shows_only_documented_members(public: type) -> None:
    """Fields of data classes and members of Python's own classes need no docstring."""
    assert public.__doc__ and not public.__doc__.startswith(f"{public.__name__}(")
    fields = {name for each in public.__mro__ for name in inspect.get_annotations(each)}
    for name in shown(public):
        owner = next(each for each in public.__mro__ if name in vars(each))
        if owner.__module__.startswith("dkv") and name not in fields:
            assert inspect.getdoc(vars(owner)[name]), f"{public.__name__}.{name}"


def test_completion_of_an_object_shows_only_documented_attributes(
    cluster3: dkv.Cluster, client3: dkv.Client, tmp_path: Path
) -> None:
    ring = dkv.Ring([dkv.Member("n1", address="127.0.0.1:1")], replication=1)
    with dkv.Node("n1", ring, data=tmp_path / "n1", listen="127.0.0.1:0") as node:
        for thing, own in (
            (cluster3, {"directory", "tls"}),
            (client3, set()),
            (node, {"id"}),
            (ring, set()),
            (dkv.sim.World(1), set()),
        ):
            assert set(shown(thing)) - set(shown(type(thing))) == own
