"""Hashes, sets, sorted sets and lists behave like Python's own collections, and atomically."""

import asyncio
import collections
import math
import operator
import random
from collections.abc import MutableMapping, MutableSequence, MutableSet
from concurrent.futures import ThreadPoolExecutor

import pytest
from processes import wait_for_success

import dkv

MIB = 1 << 20
WORDS = ["", "a", "b", "ab", "ë", "z"]


@pytest.fixture(autouse=True)
def empty(client3):
    client3.delete_many(client3.keys())


def outcome(operation, *arguments):
    try:
        return operation(*arguments)
    except (KeyError, IndexError, ValueError) as error:
        return next(one for one in (KeyError, IndexError, ValueError) if isinstance(error, one))


def compare(remote, local, choices, steps=400):
    """Applies the same random operations to both, and compares results and contents."""
    rng = random.Random(1)
    for _ in range(steps):
        name, *arguments = rng.choice(choices(rng))
        operation = getattr(operator, name, None) or operator.methodcaller(name, *arguments)
        given = arguments if hasattr(operator, name) else ()
        got, expected = outcome(operation, remote, *given), outcome(operation, local, *given)
        assert got == expected, (name, arguments)
        assert remote == local, (name, arguments)


# ---- like Python's own ----


def test_a_hash_is_a_dict(client3):
    def choices(rng):
        key, value = rng.choice(WORDS), rng.choice([None, 1, "x", [1.5]])
        pairs = dict.fromkeys(rng.sample(WORDS, rng.randrange(3)), value)
        return [
            *[(name, key) for name in ("getitem", "delitem", "contains", "get", "pop")],
            *[(name, key, value) for name in ("setitem", "get", "pop", "setdefault")],
            *[("update", pairs), ("update", list(pairs.items())), ("copy",), ("truth",)],
        ]

    remote = client3.hash("hash", codec="json")
    assert isinstance(remote, MutableMapping)
    compare(remote, {}, choices)
    remote.clear()
    remote.update({"b": 2, "\udcff": 3}, a=1)
    assert list(remote) == ["a", "b", "\udcff"] and list(remote.values()) == [1, 2, 3]
    assert ("a", 1) in remote.items() and 3 in remote.values() and len(remote) == 3
    assert remote.increment("a", 2) == 3 and remote.increment("a", 0.5) == remote["a"] == 3.5
    assert dict(remote.popitem() for _ in range(3)) == {"a": 3.5, "b": 2, "\udcff": 3}
    assert outcome(remote.popitem) is KeyError and "hash" not in client3


def test_a_set_is_a_set(client3):
    def choices(rng):
        member, other = rng.choice(WORDS), set(rng.sample(WORDS, rng.randrange(6)))
        operators = "and_ or_ sub xor iand ior isub ixor le lt ge gt eq ne isdisjoint"
        return [
            *[(name, member) for name in ("contains", "discard", "remove")],
            *[(name, other) for name in operators.split()],
            *[("__rsub__", other), ("__rxor__", other), ("__len__",), ("copy",), ("clear",)],
        ]

    remote = client3.set("set", codec="str")
    assert isinstance(remote, MutableSet)
    compare(remote, set(), choices)
    remote.clear()
    remote.add("a")
    assert remote.update(["a", "b"], ["c"]) == 2 and remote.difference_update(["c", "d"]) == 1
    assert remote <= remote and {"a"} < remote and {"a", "x"} & remote == {"a"}
    assert {remote.pop(), remote.pop()} == {"a", "b"} and outcome(remote.pop) is KeyError


class Deque(list):
    """A list with the methods of a deque."""

    def __getattr__(self, name):
        def method(*arguments):
            items = collections.deque(self)
            result = getattr(items, name)(*arguments)
            self[:] = items
            return result

        return method

    def trim(self, start, stop):
        self[:] = self[start:stop]


def test_a_list_is_a_list_with_the_ends_of_a_deque(client3):
    def choices(rng):
        item, some, at = (
            rng.choice(WORDS),
            rng.choices(WORDS, k=rng.randrange(5)),
            rng.randint(-7, 7),
        )
        start, stop = (rng.choice([None, 0, 2**70, rng.randint(-9, 9)]) for _ in range(2))
        part = slice(start, stop, rng.choice([None, None, 2, -1, -2]))
        return [
            *[(name, item) for name in ("append", "appendleft", "contains", "count", "remove")],
            *[(name, some) for name in ("extend", "extendleft", "iadd")],
            *[(name, at) for name in ("getitem", "delitem", "pop", "rotate")],
            *[("setitem", at, item), ("insert", at, item), ("trim", start, stop)],
            *[("getitem", part), ("delitem", part), ("setitem", part, some)],
            *[("pop",), ("popleft",), ("reverse",), ("__len__",)],
        ]

    remote = client3.list("list", codec="str")
    assert isinstance(remote, MutableSequence)
    compare(remote, Deque(), choices, 600)
    remote[:] = local = ["a", "b", "a"]
    assert list(reversed(remote)) == local[::-1]
    for arguments in (("a",), ("a", 1), ("a", -1), ("a", 1, -1), ("x",)):
        assert outcome(remote.index, *arguments) == outcome(local.index, *arguments)


def test_a_sorted_set_is_a_dict_of_scores(client3):
    def choices(rng):
        key, score = rng.choice(WORDS), rng.choice([0, 0.1, -5, 1e300, math.inf])
        return [
            *[(name, key) for name in ("getitem", "delitem", "contains", "get", "pop")],
            *[(name, key, score) for name in ("setitem", "pop", "setdefault")],
            *[("update", dict.fromkeys(rng.sample(WORDS, rng.randrange(3)), score)), ("__len__",)],
        ]

    remote = client3.sorted_set("zset", codec="str")
    assert isinstance(remote, MutableMapping)
    compare(remote, {}, choices, 200)


def test_ranges_of_a_sorted_set(client3):
    pairs = [("e", -math.inf), ("d", 1.0), ("a", 2.0), ("b", 2.0), ("c", 3.5)]
    points = client3.sorted_set("zset", codec="str")
    points.update(pairs)
    assert list(points.items()) == pairs and "".join(reversed(points)) == "cbade"
    for start in (None, -9, -2, 0, 1, 9):
        for stop in (None, -9, -1, 0, 2, 9):
            assert points.by_rank(start, stop) == pairs[start:stop]
            assert points.by_rank(start, stop, reverse=True) == pairs[::-1][start:stop]
    for inclusive, start, stop in (
        ("both", 1, 5),
        ("low", 1, 4),
        ("high", 2, 5),
        ("neither", 2, 4),
    ):
        assert points.by_score(1, 3.5, inclusive=inclusive) == pairs[start:stop]
        assert points.by_score(1, 3.5, inclusive=inclusive, reverse=True) == pairs[start:stop][::-1]
        assert points.count(1, 3.5, inclusive=inclusive) == stop - start
    assert points.by_score(offset=1, limit=2) == pairs[1:3] and points.by_score(limit=0) == []
    assert (points.rank("d"), points.rank("d", reverse=True)) == (1, 3)
    assert outcome(points.rank, "x") is KeyError and points.increment("x", 9) == 9
    assert (points.popitem(), points.popitem(last=False)) == (("x", 9), pairs[0])
    assert points.remove_by_score(1, 2, inclusive="low") == 1 and points.remove_by_rank(0, 0) == 0
    assert points.remove_by_rank(None, None) == 3 and outcome(points.popitem) is KeyError
    for wrong in (
        lambda: points.update(a=math.nan),
        lambda: points.by_score(limit=-1),
        lambda: points.count(inclusive="all"),
    ):
        assert outcome(wrong) is ValueError
    with pytest.raises(TypeError, match="must be a number"):
        points["a"] = "1"


# ---- atomic ----


def test_each_item_goes_to_one_caller_and_no_edit_is_lost(client3):
    jobs, fields = client3.list("jobs", codec="json"), client3.hash("fields", codec="json")
    jobs.extend(range(40))
    fields.update({str(i): i for i in range(40)})
    with ThreadPoolExecutor(8) as threads:
        inserts = threads.map(
            lambda i: jobs.append(i) if i % 2 else jobs.insert(1, i), range(40, 80)
        )
        assert len(list(inserts)) == 40
        popped = threads.map(lambda i: jobs.pop(1 if i < 40 else 0), [*range(30), *range(40, 80)])
        assert sorted([*popped, *jobs]) == list(range(80))
        assert sorted(threads.map(lambda _: fields.popitem()[1], range(40))) == list(range(40))
        assert len(set(threads.map(lambda i: fields.setdefault("first", i), range(20)))) == 1


def test_an_edit_begins_again_if_the_list_has_changed_and_keeps_its_end(client3, monkeypatch):
    items = client3.list("list", codec="str")
    items.extend(["a", "b"])
    client3.expire("list", 3600)
    send, late = client3._commands, ["late"]

    def interfere(key, commands, *rest):
        if commands[0][0] == b"DEL" and late:
            items.append(late.pop())
        return send(key, commands, *rest)

    monkeypatch.setattr(client3, "_commands", interfere)
    items.reverse()
    assert items == ["late", "b", "a"] and 3000 < client3.ttl("list") <= 3600


def test_methods_that_the_mixins_would_divide_need_one_request(client3, monkeypatch):
    fields, members, items = client3.hash("hash"), client3.set("set"), client3.list("list")
    scores = client3.sorted_set("zset")
    requests, send = [], client3._commands
    monkeypatch.setattr(client3, "_commands", lambda *sent: requests.append(sent) or send(*sent))
    for operation in (
        lambda: fields.update(a="1", b="2"),
        lambda: fields.setdefault("c", "3"),
        lambda: fields.pop("c"),
        lambda: fields == {},
        lambda: b"2" in fields.values(),
        lambda: operator.ior(members, {b"a", b"b"}),
        lambda: members <= {b"a", b"b"},
        lambda: members >= {b"a", b"b"},
        lambda: members & {b"a", b"b"},
        lambda: members | {b"c"},
        lambda: members ^ {b"a"},
        lambda: members.remove(b"a"),
        members.pop,
        lambda: operator.iadd(items, [b"a", b"b"]),
        lambda: items.index(b"b"),
        lambda: items.remove(b"b"),
        items.pop,
        lambda: scores.update(a=1, b=2),
        lambda: scores == {},
        scores.popitem,
    ):
        requests.clear()
        operation()
        assert len(requests) == 1


# ---- errors ----


def test_another_type_is_refused_and_stays(client3):
    client3.put("string", "value")
    for call in (
        lambda: client3.hash("string").pop("a", None),
        lambda: client3.set("string").clear(),
        lambda: client3.sorted_set("string").update(a=1),
        lambda: client3.list("string").insert(1, "a"),
        lambda: client3.command("LLEN", "string"),
    ):
        with pytest.raises(dkv.WrongTypeError, match=r"key 'string': .* another type"):
            call()
    assert client3["string"] == b"value"


def test_items_may_have_more_than_one_mib(client3):
    items = client3.list("list")
    items.extend([b"a", bytes(MIB - 18)])
    items.insert(1, b"b")
    items.append(bytes(MIB - 7))
    items.insert(1, b"c")
    assert items.copy() == [b"a", b"c", b"b", bytes(MIB - 18), bytes(MIB - 7)]


def test_an_item_that_the_codec_cannot_read_is_named_if_it_was_removed(client3):
    client3.list("list").append(b"no json")
    with pytest.raises(dkv.InvalidArgumentError, match="removed: b'no json'") as caught:
        client3.list("list", codec="json").pop()
    assert caught.value.outcome == "applied"
    with pytest.raises(TypeError, match="not a single str"):
        client3.list("list").extend("text")


# ---- commands ----


def test_commands_and_scripts_reach_several_keys(client3):
    moves = "redis.call('rpush', ARGV[1], 'x') return redis.call('rpoplpush', ARGV[1], ARGV[2])"
    assert client3.command("EVAL", moves, 1, "from", "from", "to") == b"x"
    assert client3.command("EVAL", moves, 0, "from", "to") == b"x"
    assert client3.command("RENAME", "to", "new") == "OK"
    assert client3.command("EXISTS", "from", "to") == 0 and len(client3.list("new")) == 2


def test_commands_take_and_return_python_objects(client3):
    assert client3.command("HINCRBY", "user:42", "visits", 1) == 1
    assert client3.command("hgetall", b"user:42") == {b"visits": b"1"}
    assert client3.command("ZINCRBY", "zset", 0.5, "a", write="all") == 0.5
    assert client3.command("SET", "key", bytearray(b"x")) == "OK" and client3["key"] == b"x"
    assert client3.command("GET", "nothing") is None
    assert client3.command("MEMORY", "USAGE", "key") > 0
    for name in ("OBJECT", "MEMORY", "XINFO", "XGROUP"):
        assert f"{name} HELP" in client3.command(name, "help")
    assert client3.command("HLEN", "help") == 0
    for words, said in (
        (("SELECT", 1), "no command 'SELECT'"),
        (("HLEN",), "needs a key"),
        (("OBJECT", "ENCODING"), "needs a key"),
        (("EVAL", "return nothing", 0, "argument"), "^user_script:1"),
        (("HGET", "user:42"), "wrong number of arguments"),
        (("INCR", "key"), "not an integer"),
    ):
        with pytest.raises(dkv.InvalidArgumentError, match=said):
            client3.command(*words)
    assert "key" in client3


def test_scripts(client3):
    script = "redis.call('rpush', KEYS[1], ARGV[1]) return redis.call(ARGV[2], KEYS[1])"
    assert client3.command("EVAL", script, 1, "list", "a", "llen") == 1
    with pytest.raises(dkv.WrongTypeError) as caught:
        client3.command("EVAL", script, 1, "list", "b", "hlen")
    assert caught.value.outcome == "unknown" and client3.list("list") == [b"a", b"b"]


def test_collections_work_while_a_node_is_down(dkv_cluster, dkv_client):
    dkv_client.set("set").add("a")
    dkv_cluster.kill(dkv_cluster.ring.owner("set"))
    assert b"a" in dkv_client.set("set")
    wait_for_success(lambda: dkv_client.set("set").add("b"))
    assert dkv_client.set("set") == {b"a", b"b"}


# ---- the calls for strings ----


def test_calls_for_strings_among_collections(client3):
    client3.put("app:string", "value")
    client3.hash("app:hash")["field"] = "value"
    assert "app:hash" in client3 and sorted(client3.keys()) == [b"app:hash", b"app:string"]
    assert dict(client3.scan()) == dict(client3.scan(match="*")) == {b"app:string": b"value"}
    assert client3.ttl("app:hash") is None and client3.expire("app:hash", 3600)
    assert 3000 < client3.ttl("app:hash") <= 3600 and client3.hash("app:hash")["field"] == b"value"
    app = client3.mapping("app:")
    for call in (client3.get, client3.get_versioned, client3.increment, lambda _: app.pop("hash")):
        with pytest.raises(dkv.WrongTypeError):
            call("app:hash")
    value, error = client3.get_many(["app:string", "app:hash"], errors="return")
    assert value == b"value" and isinstance(error, dkv.WrongTypeError)
    assert dict(app) == dict(app.items()) == {"string": b"value"} and "hash" not in app
    app.clear()
    assert not app and list(client3.keys()) == [b"app:hash"]
    del client3["app:hash"]
    client3.set("set").add("a")
    client3.put("set", "replaced")
    assert dict(client3.scan()) == {b"set": b"replaced"} and "app:hash" not in client3


# ---- asyncio ----


def test_asyncio(cluster3):
    async def main():
        async with dkv.aio.connect(cluster3.address("n1")) as db:
            user = db.hash("app:user", codec="json")
            await asyncio.gather(*(user.increment("visits") for _ in range(50)))
            await user.put("name", "Zoë")
            assert [pair async for pair in user.items()] == [("name", "Zoë"), ("visits", 50)]
            assert [name async for name in user] == ["name", "visits"]
            assert [value async for value in user.values()] == ["Zoë", 50]
            assert await user.get("age") is None and await user.exists("name")
            assert await db.exists("app:user") and await db.ttl("app:user") is None
            app = db.mapping("app:")
            assert not await app.exists("user") and await app.count() == 0
            tags = db.set("tags", codec="str")
            await tags.update(["a", "b"])
            await tags.symmetric_difference_update(["b", "c"])
            assert [tag async for tag in tags] == ["a", "c"] and await tags.length() == 2
            points = db.sorted_set("points", codec="str")
            await points.update(a=2, b=1)
            assert [one async for one in points] == ["b", "a"] and await points.exists("a")
            assert [one async for one in points.items()] == [("b", 1), ("a", 2)]
            assert [one async for one in points.values()] == [1, 2]
            jobs = db.list("jobs", codec="json")
            await asyncio.gather(*(jobs.insert(1, i) for i in range(10)))
            assert sorted([job async for job in jobs]) == list(range(10))
            assert await asyncio.create_task(db.command("LLEN", "jobs")) == 10
            with pytest.raises(dkv.WrongTypeError):
                await db.hash("jobs").get("a")

    asyncio.run(main())
