"""Mappings with codecs, and memoized functions."""

import asyncio
import dataclasses
import inspect
import json
import threading
from collections.abc import MutableMapping
from concurrent.futures import ThreadPoolExecutor
from datetime import date, timedelta

import numpy as np
import pandas as pd
import pytest
from processes import PATIENCE_S, wait_for_success, wait_until

import dkv


def run(cluster, test):
    async def connected():
        async with dkv.aio.connect(cluster.address("n1")) as db:
            await test(db)

    asyncio.run(connected())


# ---- mappings ----


def test_a_mapping_behaves_like_a_dict(client3):
    client3["other"] = "stays"
    users = client3.mapping("user*", codec="json")
    assert isinstance(users, MutableMapping) and not users and list(users) == []
    users["42"] = {"name": "Zoë"}
    users.update({"1": None}, two=[2])
    users.update(pd.Series({"3": 3}))
    expected = {"42": {"name": "Zoë"}, "1": None, "two": [2], "3": 3}
    assert users == expected and dict(users) == expected and len(users) == 4 and users
    assert "1" in users and "9" not in users and users.get("9", 9) == 9 and [2] in users.values()
    assert users.setdefault("3", 4) == 3 and users.setdefault("4", 4) == users["4"] == 4
    assert users.pop("3") == 3 and users.pop("3", None) is None
    del users["1"]
    for call in (users.__getitem__, users.__delitem__, users.pop):
        with pytest.raises(KeyError, match=r"there is no key 'user\*1'"):
            call("1")
    with pytest.raises(TypeError, match="keys of a mapping are str"):
        users[42]
    with pytest.raises(TypeError, match="pair"):
        users.update(["ab"])
    client3[b"user*\xff"] = 1
    assert users[next(key for key in users if not key.isascii())] == 1
    users.clear()
    assert not users and client3["other"] == b"stays"


@pytest.mark.parametrize(
    ("codec", "value", "stored"),
    [
        ("bytes", b"\xff", b"\xff"),
        ("str", "Zoë", "Zoë".encode()),
        ("json", {"a": ["ë", np.int64(1), np.float32(0.5)]}, '{"a":["ë",1,0.5]}'.encode()),
        ("pickle", {date(2030, 1, 31)}, b"\x80\x05"),
        (json, [1, 2], b"[1, 2]"),
    ],
)
def test_codecs(client3, codec, value, stored):
    things = client3.mapping("codec:", codec=codec)
    things["key"] = value
    assert things["key"] == value and client3["codec:key"].startswith(stored)


def test_what_a_codec_cannot_do_is_an_error(client3):
    with pytest.raises(dkv.InvalidArgumentError, match="a codec must be"):
        client3.mapping(codec="yaml")
    for codec, value in (("str", 5), ("json", {1}), ("bytes", {})):
        with pytest.raises(TypeError):
            client3.mapping("wrong:", codec=codec)["key"] = value
    client3["wrong:key"] = "{"
    with pytest.raises(dkv.InvalidArgumentError, match="cannot read the value of 'wrong:key'"):
        client3.mapping("wrong:", codec="json").get("key")


def test_update_value_loses_no_change(client3):
    lists = client3.mapping("list:", codec="json")
    with pytest.raises(KeyError):
        lists.update_value("key", list)
    with ThreadPoolExecutor(6) as pool:
        list(pool.map(lambda i: lists.update_value("key", lambda old: [*old, i], []), range(60)))
    assert sorted(lists.update_value("key", list)) == list(range(60))


def test_update_value_repeats_after_a_conflict_and_keeps_the_time_to_live(client3):
    numbers, seen = client3.mapping("number:", codec="json"), []

    def change(number):
        if not seen:
            numbers.put("key", 10, ttl=600)
        seen.append(number)
        return number + 1

    numbers["key"] = 1
    assert numbers.update_value("key", change) == 11 and seen == [1, 10]
    assert 0 < client3.ttl("number:key") <= 600
    lasting = client3.mapping("number:", codec="json", ttl=timedelta(hours=1))
    lasting.update_value("key", abs)
    lasting["set"] = lasting.setdefault("default", 1)
    lasting.update(many=1)
    assert all(client3.ttl(f"number:{key}") > 600 for key in ("key", "set", "default", "many"))


def test_conditional_writes_of_a_mapping_have_the_level_that_is_named(dkv_cluster, dkv_client):
    dkv_client["n"] = 1
    dkv_cluster.kill("n3")
    with dkv_cluster.client(write="all") as client:
        for call in (
            lambda: client.mapping(codec="json").update_value("n", abs),
            lambda: client.__delitem__("n"),
        ):
            with pytest.raises(dkv.UnavailableError):
                call()
    with dkv_cluster.client(write="quorum") as client:
        numbers = client.mapping(codec="json")
        wait_for_success(lambda: numbers.update_value("n", lambda _: 2))
        assert client.get("n", read="quorum") == b"2"


@pytest.mark.slow
def test_by_default_they_need_a_majority_and_wait_for_live_replicas(dkv_cluster):
    def use(client):
        numbers = client.mapping(codec="json")
        for key in "abc":
            assert numbers.setdefault(key, 1) == 1 == numbers[key]
            assert numbers.update_value(key, lambda n: n + 1) == 2 == numbers[key]
        assert numbers.pop("a") == 2
        del numbers["b"], client["c"]
        assert numbers.get_many(list("abc")) == [None] * 3 and not numbers.delete("a")

    async def use_asyncio():
        async with dkv.aio.connect(dkv_cluster, timeout=60) as client:
            numbers = client.mapping(codec="json")
            assert await numbers.setdefault("a", -1) == -1
            assert await numbers.update_value("a", abs) == 1 == await numbers.pop("a")

    with dkv_cluster.client(timeout=60) as client:
        use(client)
        dkv_cluster.kill("n3")
        wait_for_success(lambda: client.increment("visits"))
        use(client)
        texts = client.mapping(codec="str")
        texts.setdefault("long", "a" * 2**20)
        assert texts.update_value("long", str.upper) == texts["long"]
        with pytest.raises(dkv.InvalidArgumentError, match="at most 1,048,576"):
            texts.update_value("long", lambda text: text + "a")
    asyncio.run(use_asyncio())


def test_a_mapping_for_asyncio(cluster3):
    async def test(db):
        users = db.mapping("async:", codec="json")
        await users.put("42", {"name": "Zoë"})
        await users.update({"n": 0})
        await asyncio.gather(*(users.update_value("n", lambda n: n + 1) for _ in range(10)))
        assert {key: one async for key, one in users.items()} == {"42": {"name": "Zoë"}, "n": 10}
        assert sorted([key async for key in users]) == ["42", "n"] and await users.count() == 2
        assert 10 in [one async for one in users.values()]
        assert await users.get("n") == 10 and await users.get("none") is None
        assert len(set(await asyncio.gather(*(users.setdefault("x", i) for i in range(5))))) == 1
        assert (await asyncio.gather(*(users.pop("n", None) for _ in range(5)))).count(10) == 1
        assert await users.delete("x") and not await users.delete("x")
        assert await users.exists("42")
        await users.clear()
        assert not await users.exists("42")

    run(cluster3, test)


# ---- memoize ----


@dataclasses.dataclass
class Point:
    x: int


def test_equal_arguments_share_a_result_and_others_do_not(client3):
    calls = []

    @client3.memoize(ttl=timedelta(minutes=5))
    def report(day, detail=False):
        """A report."""
        calls.append(day)
        return (len(calls), None)

    different = [1, 1.0, True, "1", b"1", None, [1], (1,), {1}, {"1": 1}, {1: 1}, Point(1)]
    different += [date(2030, 1, 31), "2030-01-31", np.int64(2)]
    for _ in range(2):
        assert [report(day) for day in different] == [[i + 1, None] for i in range(len(different))]
    assert report(day=1, detail=False) == [1, None]
    assert report({"a": 1, "b": {2, 3}}) == report({"b": {3, 2}, "a": 1})
    report.forget(1)
    assert report(1) == [len(different) + 2, None]
    assert (report.__name__, report.__doc__) == ("report", "A report.")
    keys = list(client3.keys(match="memoize:*.report:" + "?" * 64))
    assert len(keys) == len(different) + 1 and all(0 < client3.ttl(key) <= 300 for key in keys)


def test_closures_with_other_values_have_their_own_results(client3):
    def multiplier(factor):
        @client3.memoize(ttl=60)
        def times(number):
            return number * factor

        return times

    assert [multiplier(factor)(5) for factor in (2, 3, 2)] == [10, 15, 10]
    assert len(list(client3.keys(match="memoize:*.times:*"))) == 2


def test_what_memoize_cannot_tell_apart_is_refused(client3):
    class Shop:
        @client3.memoize(key=lambda self, item: item, codec="pickle")
        def price(self, item):
            return (item, id(self))

        @client3.memoize()
        def stock(self): ...

    async def awaited(): ...

    shops = Shop(), Shop()
    assert shops[0].price("tea") == shops[1].price("tea") == ("tea", id(shops[0]))
    with pytest.raises(TypeError, match="pass it key="):
        Shop().stock()
    with pytest.raises(dkv.InvalidArgumentError, match="name"):
        client3.memoize()(lambda: 1)
    with pytest.raises(TypeError, match="async def"):
        client3.memoize()(awaited)


def test_one_caller_computes_and_the_next_one_if_it_fails(cluster3):
    callers, calls, go = [], [], threading.Event()

    def compute():
        calls.append(1)
        assert go.wait(PATIENCE_S)
        if len(calls) == 1:
            raise ZeroDivisionError

    def call():
        with cluster3.client() as own:
            callers.append(own)
            return own.memoize(name="shared")(compute)()

    with ThreadPoolExecutor(5) as pool:
        results = [pool.submit(call) for _ in range(5)]
        wait_until(
            lambda: calls and len(callers) == 5 and all(one.stats().reads for one in callers),
            "all have missed the result",
        )
        go.set()
    assert sorted(bool(one.exception()) for one in results) == [False] * 4 + [True]
    assert len(calls) == 2


def test_memoize_for_asyncio(cluster3):
    async def test(db):
        calls, started = [], asyncio.Event()

        @db.memoize(ttl=60)
        async def double(number):
            calls.append(number)
            started.set()
            await asyncio.sleep(3600 if len(calls) == 1 else 0.02)
            return 2 * number

        first = asyncio.create_task(double(4))
        await started.wait()
        others = asyncio.gather(*(double(4) for _ in range(10)))
        first.cancel()
        assert await others == [8] * 10 and calls == [4, 4]
        await double.forget(4)
        assert await double(4) == 8 and len(calls) == 3 and inspect.iscoroutinefunction(double)

    run(cluster3, test)
