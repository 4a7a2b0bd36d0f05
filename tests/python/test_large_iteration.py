"""Iteration and operators on collections that are too large for one answer."""

import asyncio
import itertools
import operator
import tracemalloc

import pytest

import dkv

ITEMS = [f"{i:01000}" for i in range(3000)]


def filled(client, kind, key, items=ITEMS):
    """In a sorted set, a thousand members share each score."""
    collection = getattr(client, kind)(key, codec="str")
    for at in range(0, len(items), 1000):
        some = items[at : at + 1000]
        if kind in ("hash", "sorted_set"):
            some = dict.fromkeys(some, "v" if kind == "hash" else at)
        (collection.extend if kind == "list" else collection.update)(some)
    return collection


@pytest.mark.parametrize("kind", ["hash", "set", "sorted_set", "list"])
def test_both_clients_see_each_item_once(kind, cluster3, client3):
    async def collect():
        async with dkv.aio.connect(cluster3.address("n1")) as client:
            return [item async for item in getattr(client, kind)(kind, codec="str")]

    collection = filled(client3, kind, kind)
    found = list(collection)
    assert asyncio.run(collect()) == found and sorted(found) == ITEMS
    if kind in ("sorted_set", "list"):
        assert found == ITEMS and list(reversed(collection)) == ITEMS[::-1]
    if kind in ("hash", "sorted_set"):
        assert list(zip(found, collection.values(), strict=True)) == list(collection.items())
    assert sorted(collection.copy()) == ITEMS


@pytest.mark.slow
def test_the_operators_of_a_set_work_at_any_size(client3):
    remote, local = filled(client3, "set", "operators"), set(ITEMS)
    for other in ({ITEMS[7]}, local | {"x"}):
        for name in ("and_", "sub", "xor", "eq", "le", "lt", "ge", "gt"):
            operation = getattr(operator, name)
            assert operation(remote, other) == operation(local, other), (name, len(other))
    assert remote == remote and {ITEMS[7], "x"} & remote == {ITEMS[7]}
    assert remote.isdisjoint(["x"]) and not remote.isdisjoint(ITEMS[-1:])
    remote &= {ITEMS[7]}
    assert remote.copy() == {ITEMS[7]}


@pytest.mark.slow
def test_so_do_comparisons_and_slices(client3):
    items = filled(client3, "list", "compared list")
    assert items == ITEMS and items == items and items != ITEMS[:-1] and items != [*ITEMS, "x"]
    assert items[2:9:3] == ITEMS[2:9:3] and items[:-5:-1] == ITEMS[:-5:-1]
    for kind in ("hash", "sorted_set"):
        remote = filled(client3, kind, f"compared {kind}")
        local = dict(remote.items())
        assert remote == local and remote != {} and remote != local | {ITEMS[-1]: None}


def test_an_operator_keeps_few_items_in_memory(client3):
    large = client3.set("memory")
    for i in range(120):
        large.add(bytes([i]) * 100_000)
    tracemalloc.start()
    try:
        assert large & {b"x"} == set() and not large >= {b"x"} and large != {b"x"}
        assert tracemalloc.get_traced_memory()[1] < 6 << 20
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("kind", ["hash", "set", "sorted_set", "list"])
def test_up_to_a_mib_an_iteration_sees_one_moment(kind, client3):
    collection = filled(client3, kind, f"moment {kind}", ITEMS[:1030])
    iterator = iter(collection)
    collection.clear()
    assert list(iterator) == ITEMS[:1030]


def test_a_sorted_set_may_change_meanwhile(client3):
    scores = filled(client3, "sorted_set", "changing")
    iterator = iter(scores)
    found = list(itertools.islice(iterator, 700))
    scores.remove_by_rank(0, 600)
    found += itertools.islice(iterator, 700)
    scores.update({f"early {i}": -1 for i in range(900)})
    assert [*found, *iterator] == ITEMS


def test_items_of_any_size(client3):
    items = [b"a", *(bytes([i]) * 1_000_000 for i in range(4)), b"z"]
    for score, item in enumerate(items):
        client3.list("huge items").append(item)
        client3.sorted_set("huge members")[item] = score
    assert list(client3.list("huge items")) == list(client3.sorted_set("huge members")) == items
