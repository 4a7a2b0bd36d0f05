"""Dataclasses, Pydantic models, dates and decimals are stored as JSON, guided by a type."""

import dataclasses
import json
import pickle
import sys
from datetime import date, datetime
from decimal import Decimal
from typing import Any
from zoneinfo import ZoneInfo

import pytest

import dkv
from dkv.codecs import codec_of


@dataclasses.dataclass
class Order:
    day: date
    total: Decimal


@dataclasses.dataclass
class RushOrder(Order):
    fee: int


ORDER = Order(date(2030, 1, 31), Decimal("1.50"))
STORED = b'{"day":"2030-01-31","total":"1.50"}'


def test_a_type_is_a_codec(client3):
    orders = client3.mapping("order:", codec=Order)
    orders["1"] = ORDER
    assert orders["1"] == ORDER and client3["order:1"] == STORED
    days = client3.list("days", codec=list[date] | None)
    days.extend([[ORDER.day], None])
    assert list(days) == [[ORDER.day], None]
    assert codec_of(str).dumps("text") == "text" and codec_of(bytes).loads(b"\xff") == b"\xff"


def test_the_stored_bytes_never_choose_the_class(client3):
    orders = client3.mapping("foreign:", codec=Order)
    client3["foreign:1"] = STORED[:-1] + b',"fee":1,"__class__":"RushOrder"}'
    assert orders["1"] == ORDER
    for stored in (pickle.dumps(ORDER), b'{"day":"soon"}'):
        client3["foreign:1"] = stored
        with pytest.raises(dkv.InvalidArgumentError, match="cannot read the value of 'foreign:1'"):
            orders["1"]


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Order, RushOrder(ORDER.day, ORDER.total, 5)),
        (Order, "text"),
        (date, datetime(2030, 1, 31)),
        (dict[str, Any], {"day": ORDER.day}),
        (list[float], [float("nan")]),
        (list[int], [object()]),
        (dkv.Client, None),
    ],
)
def test_what_would_come_back_changed_is_refused(kind, value):
    with pytest.raises(TypeError, match="cannot"):
        codec_of(kind).dumps(value)


def test_models_with_aliases_zones_and_memoized_methods(client3):
    import pydantic

    class Visit(pydantic.BaseModel):
        at: datetime = pydantic.Field(alias="startsAt")
        orders: list[Order]

        @client3.memoize(key=lambda self: self.at)
        def first(self) -> Order:
            return self.orders[0]

    twice = datetime(2030, 10, 27, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin"))
    visits = client3.mapping("visit:", codec=Visit)
    visits["1"] = Visit(startsAt=twice, orders=[ORDER])
    assert visits["1"].at.isoformat() == twice.isoformat() and visits["1"].first() == ORDER


@pytest.mark.parametrize("codec", ["json", Order | None])
def test_memoize_stores_by_the_given_or_annotated_type(client3, codec):
    calls, name = [], f"typed {codec}"

    @client3.memoize(name=name, codec=codec, ttl=60)
    def latest(user: "OnlyForTypeCheckers") -> "Order | None":  # noqa: F821
        calls.append(user)
        return ORDER if user else None

    assert [latest(1), latest(0)] * 2 == [latest(1), latest(0), ORDER, None] and calls == [1, 0]
    # Releases up to 0.6.0 look only for keys that end in the digest.
    with client3.snapshot() as moment:  # a slow replica may not list the result yet
        plain = [value for _, value in moment.scan(match=f"memoize:{name}:" + "?" * 64)]
    assert plain == ([b"null"] if codec == "json" else [])
    client3.memoize(name=name)(lambda user: None).forget(1)
    assert latest(1) == ORDER and calls == [1, 0, 1]


def test_an_annotation_changes_nothing_that_json_can_store(client3):
    @client3.memoize()
    def day() -> tuple[date, int]:
        return "2030-01-31", 1

    assert day() == day() == ["2030-01-31", 1]


def test_a_result_that_no_longer_fits_its_type_is_computed_again(client3):
    assert client3.memoize(name="changed", codec=date)(lambda: ORDER.day)() == ORDER.day
    assert client3.memoize(name="changed", codec=Order)(lambda: ORDER)() == ORDER


def test_the_error_names_the_extra(client3, monkeypatch):
    monkeypatch.setitem(sys.modules, "pydantic", None)

    @client3.memoize()
    def today() -> date:
        return ORDER.day

    with pytest.raises(TypeError, match=r"dkv\[types\]"):
        today()
    with pytest.raises(ImportError, match=r"dkv\[types\]"):
        client3.mapping(codec=Order)


@pytest.mark.parametrize("codec", ["bytes", "str", "json", "pickle", json, str | None])
def test_codecs_can_be_pickled(codec):
    copy = pickle.loads(pickle.dumps(codec_of(codec)))
    assert copy.dumps("text") == codec_of(codec).dumps("text")
