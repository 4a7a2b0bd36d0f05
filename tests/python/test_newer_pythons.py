"""dkv works with what Python 3.14 and 3.15 have added."""

import builtins
import dataclasses
import sys
import uuid

import pytest

from dkv._client.typed_json import TypedJson
from dkv.sim import World


def since(*version):
    return pytest.mark.skipif(sys.version_info < version, reason="it needs a newer Python")


@since(3, 14)
@pytest.mark.filterwarnings("ignore:memoize does not share:RuntimeWarning")
def test_memoize_takes_annotations_that_only_type_checkers_can_evaluate(client3):
    @dataclasses.dataclass
    class Shop:
        owner: Undefined  # noqa: F821

    shop, calls = Shop("Ada"), []

    @client3.memoize()
    def serve(guest: Undefined) -> Undefined:  # noqa: F821
        calls.append(guest)
        return f"{shop.owner} serves {guest}"

    assert [serve("Bo"), serve("Bo"), serve("Cy")] == [*["Ada serves Bo"] * 2, "Ada serves Cy"]
    assert calls == ["Bo", "Cy"]


@since(3, 14)
def test_a_return_type_may_be_defined_after_the_function(client3):
    @client3.memoize(name="test_newer_pythons.price")
    def price(item: Undefined) -> list[Price]:  # noqa: F821
        return [Price(len(item))]

    @dataclasses.dataclass
    class Price:
        cents: int

    assert price("tea") == price("tea") == [Price(3)]


@since(3, 15)
def test_a_sentinel_stays_the_default_of_a_field():
    unset = builtins.sentinel("unset")

    @dataclasses.dataclass
    class Order:
        note: object = unset

    assert TypedJson(Order).loads(b"{}").note is unset


@since(3, 14)
@pytest.mark.parametrize("name", ["uuid6", "uuid7"])
def test_ordered_uuids_follow_the_seed(name):
    def draw(seed):
        real = getattr(uuid, name)()
        with World(1, seed=seed):
            drawn = [getattr(uuid, name)() for _ in range(100)]
        assert drawn == sorted(set(drawn))
        assert real < getattr(uuid, name)()
        return drawn

    assert draw(1) == draw(1) != draw(2)
