"""Iteration over collections that are too large for one answer."""

import asyncio
import itertools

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
    with pytest.raises(dkv.InvalidArgumentError, match=r"SCAN|RANGE"):
        collection.copy()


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
