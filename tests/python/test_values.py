"""What callers pass as values, items, times, patterns and addresses means what they expect."""

import array
import asyncio
import csv
import ctypes
import inspect
import io
import warnings
from datetime import timedelta
from decimal import Decimal
from fractions import Fraction
from http import HTTPStatus

import numpy as np
import pandas as pd
import pytest

import dkv
from dkv._client import addresses


class Awaiting:
    """Lets a test call the client for asyncio like the blocking one."""

    def __init__(self, loop, db):
        self.loop, self.db = loop, db

    def __getattr__(self, name):
        async def call(*args, **options):
            begun = getattr(self.db, name)(*args, **options)
            return await begun if inspect.isawaitable(begun) else [one async for one in begun]

        return lambda *args, **options: self.loop.run_until_complete(call(*args, **options))


@pytest.fixture(params=["blocking", "asyncio"])
def client(request, cluster3, client3):
    """Each kind of client, of an empty cluster."""
    client3.mapping().clear()
    if request.param == "blocking":
        yield client3
        return
    loop = asyncio.new_event_loop()
    db = loop.run_until_complete(dkv.aio.connect(cluster3.address("n1")))
    yield Awaiting(loop, db)
    loop.run_until_complete(db.close())
    loop.close()


# ---- values ----

STORED = [
    (5, b"5"),
    (-(2**70), b"-1180591620717411303424"),
    (0.1, b"0.1"),
    (float("inf"), b"inf"),
    (Decimal("19.90"), b"19.90"),
    (HTTPStatus.OK, b"200"),
    (np.int64(30), b"30"),
    (np.uint8(255), b"255"),
    (np.float64(2.5), b"2.5"),
    (np.float32(0.1), b"0.1"),
    (np.str_("é"), "é".encode()),
    (np.bytes_(b"x"), b"x"),
    (np.array([1, 2], np.uint8), b"\1\2"),
    (np.array([True]), b"\1"),
    (np.array([1], "datetime64[s]"), np.int64(1).tobytes()),
    (np.zeros(1, [("Oh", "u1")]), b"\0"),
    (memoryview(np.zeros(1, [("Oh", "u1")])), b"\0"),
    (array.array("B", [3]), b"\3"),
]
OBJECTS = np.array(["a", {}], object)
REFUSED = [
    *((one, "memory addresses") for one in (OBJECTS, memoryview(OBJECTS), np.zeros(1, "i4,O"))),
    ((ctypes.py_object * 1)("a"), "memory addresses"),
    *((one, "NaN") for one in (float("nan"), np.float32("nan"), Decimal("sNaN"))),
    *((one, "codec") for one in (None, True, np.True_, np.complex64(1), Fraction(1, 3), {}, pd.NA)),
]


def test_numbers_are_decimal_text_and_buffers_their_bytes(client):
    for i, (value, stored) in enumerate(STORED):
        client.put("plain", value)
        client.put(f"new {i}", value, if_absent=True)
        client.put_many({"many": value})
        assert client.get_many(["plain", f"new {i}", "many"], read="quorum") == [stored] * 3
    client.put("n", np.int64(30))
    assert client.increment("n", np.int64(2)) == 32


def test_values_whose_bytes_would_mean_nothing_are_refused(client):
    errors = (TypeError, dkv.InvalidArgumentError)
    for value, cause in REFUSED:
        for options in ({}, {"if_absent": True}):
            with pytest.raises(errors, match=cause):
                client.put("key", value, **options)
        with pytest.raises(errors, match=f"key 'bad': .*{cause}"):
            client.put_many({"good": b"", "bad": value})
    assert list(client.keys()) == []


def test_the_simulator_takes_the_same_values():
    world = dkv.sim.World(3, seed=1)
    world.put("n", np.int64(30), timeout=timedelta(seconds=1))
    assert world.get("n") == b"30"


def test_a_number_is_no_key(client):
    for call in (client.get, client.keys, lambda key: client.put(key, b"")):
        with pytest.raises(TypeError, match="a key must be str or bytes-like"):
            call(5)


# ---- put_many ----


def test_a_series_works_like_a_mapping(client):
    client.put_many(pd.Series({"de": "DE", "fr": "FR"}))
    client.put_many(pd.Series({"ada": 36}))
    client.put_many(np.array([["row", "1"]], object))
    assert dict(client.scan()) == {b"de": b"DE", b"fr": b"FR", b"ada": b"36", b"row": b"1"}


def test_items_that_are_no_pairs_are_refused_before_anything_is_written(client):
    good = [(f"key {i}", b"") for i in range(3000)]
    for items, cause in [
        (csv.DictReader(io.StringIO("key,value\na,1\n")), "not a dict"),
        ([*good, {"key": "a", "value": "1"}], "not a dict"),
        ([*good, "ab"], "pair of key and value, not <class 'str'>"),
        ([*good, {"a", "b"}], "not <class 'set'>"),
        ([*good, 5], "not <class 'int'>"),
        ([*good, ("a", "b", "c")], "not 3 things"),
        (pd.DataFrame({"key": ["a"], "value": ["1"]}), "choose two columns"),
        (pd.Series({"a": 1.5, "b": None}), "key 'b': .*NaN"),
        (pd.Series(["ab", "cd"]), "a key must be"),
    ]:
        with pytest.raises((TypeError, ValueError), match=cause):
            client.put_many(items)
    assert list(client.keys()) == []


def minutes(client, key):
    ttl = client.ttl(key, read="quorum")
    return None if ttl is None else -(-ttl // 600) * 10


def test_each_key_can_have_its_own_time_to_live(client):
    items = {"a": 1, "b": 2, "c": 3}
    for ttl, expected in [
        (timedelta(minutes=9), [10, 10, 10]),
        ({"a": 590, b"b": timedelta(minutes=19)}, [10, 20, None]),
        ([None, 590, 1190], [None, 10, 20]),
        (pd.Series({"c": 590}), [None, None, 10]),
    ]:
        client.put_many(items, ttl=ttl)
        assert [minutes(client, key) for key in items] == expected
    many = range(2500)  # more than are in flight at once
    client.put_many({f"{i}": i for i in many}, ttl=[590 + 600 * i for i in many])
    assert [minutes(client, f"{i}") for i in (0, 1024, 2499)] == [10, 10250, 25000]


def test_times_that_do_not_fit_the_items_are_refused(client):
    for ttl, cause in [({"b": 1}, "the key 'b'"), ([1, 2], "2 times for 1"), ([0], "ttl must be")]:
        with pytest.raises(dkv.InvalidArgumentError, match=cause):
            client.put_many({"a": 1}, ttl=ttl)
    assert not client.exists("a")


# ---- times ----


def test_expire_changes_only_the_end(client):
    client.put("n", 5, timeout=timedelta(seconds=30))
    assert client.expire("n", timedelta(minutes=9)) is True
    assert (client.get("n"), minutes(client, "n")) == (b"5", 10)
    assert client.expire("n", None) and minutes(client, "n") is None
    assert client.expire("missing", 60) is False and not client.exists("missing")
    with pytest.raises(dkv.InvalidArgumentError, match="ttl must be"):
        client.expire("n", timedelta(seconds=-1))


def test_an_increment_gives_a_time_to_live_only_to_a_key_without_one(client):
    assert [client.increment("hits", ttl=ttl) for ttl in (590, 5000)] == [1, 2]
    assert minutes(client, "hits") == 10
    client.put("old", 7)
    assert client.increment("old", 2, ttl=timedelta(minutes=9)) == 9
    assert minutes(client, "old") == 10
    for by, ttl in ((1.5, 60), (1, 0)):
        with pytest.raises((TypeError, dkv.InvalidArgumentError)):
            client.increment("never", by, ttl=ttl)
    assert not client.exists("never")


def test_a_key_that_expires_during_an_increment_gets_a_new_end(client3, monkeypatch):
    client3.put("window", 5, ttl=5000)
    ttl = client3.ttl

    def then_expires(key, **options):
        monkeypatch.undo()
        left = ttl(key, **options)
        client3.delete(key)
        return left

    monkeypatch.setattr(client3, "ttl", then_expires)
    assert client3.increment("window", ttl=590) == 1
    assert minutes(client3, "window") == 10


def test_increments_with_a_time_to_live_count_once_each(cluster3):
    async def work():
        async with dkv.aio.connect(cluster3.address("n1")) as db:
            tasks = [asyncio.create_task(db.increment("crowd", ttl=590)) for _ in range(30)]
            assert sorted(await asyncio.gather(*tasks)) == list(range(1, 31))
            assert await db.ttl("crowd", read="quorum")

    asyncio.run(work())


def test_waiting_takes_a_timedelta_too(cluster3):
    minute = timedelta(minutes=1)
    cluster3.wait_ready(minute)
    with cluster3.client(timeout=minute) as client:
        assert client.verify(timeout=minute).converged
        client.plan(weights={"n1": 2}).apply(timeout=minute)


# ---- listing ----


def test_match_takes_a_pattern(client):
    client.put_many({"user:1": "a", "user:22": "b", "use*": "c", "other:1": "d"})
    assert sorted(client.keys(match="user:*")) == [b"user:1", b"user:22"]
    assert sorted(client.keys(match=b"*:?")) == [b"other:1", b"user:1"]
    assert list(client.keys("user:", match="*1")) == [b"user:1"]
    assert list(client.keys("other:", match="user:*")) == []
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        assert list(client.scan(match=r"use\*")) == list(client.scan("use*")) == [(b"use*", b"c")]
        assert list(client.keys(match=r"none\*")) == list(client.keys("none")) == []


def test_a_prefix_with_a_star_that_finds_nothing_gets_a_hint(client):
    client.put("user:1", "a")
    for listing in (client.keys, client.scan):
        with pytest.warns(UserWarning, match=r"a prefix needs no \*, and match='user:\*'"):
            assert list(listing("user:*")) == []


# ---- operators ----


def test_a_client_has_the_operators_of_a_dict(client3):
    client3["greeting"] = "hello"
    assert client3["greeting"] == b"hello" and "greeting" in client3 and client3
    del client3["greeting"]
    for call in (client3.__getitem__, client3.__delitem__):
        with pytest.raises(KeyError, match="there is no key 'greeting'"):
            call("greeting")
        with pytest.raises(dkv.InvalidArgumentError, match="not valid Unicode"):
            call("\ud800")


def test_iterating_over_a_client_yields_nodes_and_warns(client3):
    with pytest.warns(DeprecationWarning, match=r"client\.keys\(\) or client\.nodes") as caught:
        assert list(client3) == ["n1", "n2", "n3"]
    assert caught[0].filename == __file__
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        assert len(pd.DataFrame(client3)) == 3


# ---- addresses ----


def test_urls_and_host_and_port_name_a_cluster(cluster3):
    own, plain = cluster3.address("n1"), cluster3.plain_address("n2")
    host, port = own.split(":")

    async def nodes(**where):
        async with dkv.aio.connect(**where) as db:
            return db.nodes

    for where in (
        {"seeds": f"dkv://{own}"},
        {"seeds": f"redis://{plain}/0"},
        {"seeds": [f"dkv://{own}/", f"dkv://{plain}"]},
        {"host": host, "port": int(port)},
        {"port": int(port)},
    ):
        with dkv.connect(**where) as client:
            client.put("key", "value")
        assert asyncio.run(nodes(**where)) == ("n1", "n2", "n3")


@pytest.mark.parametrize(
    ("url", "seeds", "login"),
    [
        ("dkv://a,b:2,[::1]", "a:7001,b:2,[::1]:7001", (None, None)),
        ("REDIS://a", "a:6379", (None, None)),
        ("redis://:secret@a:1/0", "a:1", ("default", "secret")),
        ("dkv://web:p%40s,s:@/x@a:1, dkv://b:2", "a:1,b:2", ("web", "p@s,s:@/x")),
        ("etcd://a:1,b:2/shop", "etcd://a:1,b:2/shop", (None, None)),
    ],
)
def test_the_parts_of_a_url(url, seeds, login, monkeypatch):
    for name in ("DKV_USER", "DKV_PASSWORD"):
        monkeypatch.delenv(name, raising=False)
    assert addresses.target(url, "") == (seeds, (None, None, None), login, 0)


def test_host_and_port_have_defaults():
    assert addresses.of_host(None, "::1", None) == "[::1]:7001"


@pytest.mark.parametrize(
    ("where", "cause"),
    [
        ({"seeds": "redis://:secret@{}/16"}, "0 to 15, not 16"),
        ({"seeds": "redis://:secret@{}/cache"}, "only with a database"),
        ({"seeds": "redis://:secret@{}/3", "database": 0}, "different databases"),
        ({"seeds": "{}", "database": -1}, "0 to 15, not -1"),
        ({"seeds": "redis://:secret@{}?ssl=true"}, "options"),
        ({"seeds": "rediss://:secret@{}", "tls": ""}, "needs the certificates"),
        ({"seeds": "http://web:secret@{}"}, "not http://"),
        ({"seeds": "dkv://web:secret@{}", "password": "other"}, "different passwords"),
        ({"seeds": "{}", "port": 1}, "either"),
        ({"host": "{}"}, "only a name"),
    ],
)
def test_an_ambiguous_address_is_refused_without_its_password(where, cause, cluster3):
    own = cluster3.address("n1")
    where = {name: one.format(own) if isinstance(one, str) else one for name, one in where.items()}
    with pytest.raises(dkv.InvalidArgumentError, match=cause) as caught:
        dkv.connect(**where)
    assert "secret" not in str(caught.value)


# ---- both clients ----


def parameters(kind):
    return {
        name: [
            (one.name, one.kind, one.default, one.annotation)
            for one in inspect.signature(getattr(member, "fget", member)).parameters.values()
        ]
        for name, member in inspect.getmembers(kind)
        if not name.startswith("_")
    }


def test_both_clients_have_the_same_signatures():
    blocking, awaiting = parameters(dkv.Client), parameters(dkv.aio.Client)
    for name in ("plan", "change", "cancel_change", "recover", "declare_lost"):
        del blocking[name]
    for parameters_of in (blocking, awaiting):  # the types of their functions differ
        parameters_of["transaction"][1] = parameters_of["transaction"][1][:3]
    assert awaiting == blocking
    connects = [inspect.signature(module.connect).parameters for module in (dkv, dkv.aio)]
    assert connects[0] == connects[1]
    for name in ("Lock", "Counter"):
        kinds = [getattr(dkv.updates, prefix + name) for prefix in ("", "Async")]
        assert parameters(kinds[0]) == parameters(kinds[1])


@pytest.mark.parametrize(
    ("name", "for_operators"),
    [
        ("hashes.Hash", "exists"),
        ("sets.Set", "exists"),
        ("sorted_sets.SortedSet", "put exists"),
        ("lists.List", "get put delete exists"),
    ],
)
def test_both_kinds_of_a_collection_have_the_same_signatures(name, for_operators):
    module, kind = name.split(".")
    kinds = [getattr(getattr(dkv, module), prefix + kind) for prefix in ("", "Async")]
    blocking, awaiting = map(parameters, kinds)
    blocking.pop("isdisjoint", None)  # an operator with a name
    for method in ("length", *for_operators.split()):
        del awaiting[method]
    for method in {"get", "keys"} & blocking.keys():  # from MutableMapping, without annotations
        assert [one[:3] for one in awaiting.pop(method)] == [
            one[:3] for one in blocking.pop(method)
        ]
    assert awaiting == blocking


def test_both_mappings_have_the_same_signatures_apart_from_operators():
    blocking = parameters(dkv.mappings.TypedMapping)
    awaiting = parameters(dkv.mappings.AsyncTypedMapping)
    del blocking["popitem"], awaiting["exists"], awaiting["count"]

    def untyped(found):  # the methods that come from MutableMapping have no annotations
        return {name: [one[:3] for one in listed] for name, listed in found.items()}

    assert untyped(awaiting) == untyped(blocking)


def test_an_array_that_is_not_contiguous_is_stored_row_by_row(client3):
    table = np.arange(12).reshape(3, 4)
    for value in (table.T, table[:, 1], table[::-1], memoryview(b"abcdef")[::2]):
        client3.put("strided", value), client3.put_many({"strided too": value})
        assert client3.get_many(["strided", "strided too"]) == [value.tobytes()] * 2
