"""Python and the command line declare and list caches. See also tests/redis/test_eviction.py."""

import asyncio
import json

import pytest
from processes import run_dkv, wait_until

import dkv

MIB = 1 << 20


@pytest.fixture(scope="module")
def own():
    with dkv.Cluster(3) as cluster:
        yield cluster


def test_a_cache_evicts_until_it_is_turned_off(own):
    values = {f"key {i}": bytes(10_000) for i in range(300)}
    with own.client(database=1) as client, own.client() as other:
        other.put_many(values)
        client.put_many(values)
        with pytest.raises(dkv.PreconditionError, match=r"has keys.*force=True"):
            client.set_cache(1, MIB)
        assert not client.caches()
        client.set_cache(1, "1MiB", force=True)
        wait_until(lambda: 0 < client.caches()[0].used <= MIB, "an idle cache does not shrink")
        for turn in range(4):
            client.put_many({f"{key} {turn}": value for key, value in values.items()})
        (cache,) = client.caches()
        assert (cache.database, cache.size, cache.refused) == (1, MIB, 0) and cache.evicted > 900
        assert "1 MiB" in repr(client.caches())

        async def turn_off():
            async with await dkv.aio.connect(own.plain_address("n2")) as waiting:
                await waiting.set_cache(1, None)
                assert not await waiting.caches()

        asyncio.run(turn_off())
        client.put_many(values)
        wait_until(lambda: client.verify().converged, "the replicas differ")
        assert all(client.get(key) == other.get(key) == values[key] for key in values)


@pytest.mark.parametrize(
    ("database", "size", "words"),
    [
        (16, MIB, "0 to 15"),
        (-1, None, "0 to 15"),
        (3, 0, "1 MiB to"),
        (3, "4", "not 4 bytes"),
        (3, 1 << 63, "1 MiB to"),
        (3, "4 gigs", "like 4GiB"),
        (3, "-1GiB", "like 4GiB"),
    ],
)
def test_bad_arguments_are_refused(own, database, size, words):
    with own.client() as client, pytest.raises(dkv.InvalidArgumentError, match=words):
        client.set_cache(database, size)


def test_the_command_declares_lists_and_ends_a_cache(own):
    with own.client(database=2) as client:
        client.put("key", b"value")
    assert run_dkv(own, "cache", "--off")[0] == 2
    assert run_dkv(own, "cache", "2", "--off", "--size", "1GB")[0] == 2
    status, output = run_dkv(own, "cache", "2", "--size", "1.5GB")
    assert status and "--yes" in output
    status, output = run_dkv(own, "cache", "2", "--size", "1000TiB", "--yes")
    assert status == 0 and "lacks room for twice the budget" in output
    (listed,) = json.loads(run_dkv(own, "cache", "--json")[1])
    assert (listed["database"], listed["size"]) == (2, 1000 << 40)
    wait_until(lambda: "B of 1000 TiB" in run_dkv(own, "status")[1], "the status lacks the cache")
    assert run_dkv(own, "cache", "2", "--off")[0] == 0
    assert run_dkv(own, "cache")[1].strip() == "no cache"


def test_a_volatile_cache_needs_consent_to_evict_all_keys():
    with dkv.Cluster(1) as cluster, cluster.client() as client:
        with pytest.raises(dkv.InvalidArgumentError, match="needs a size"):
            client.set_cache(0, None, volatile=True)
        with pytest.raises(TypeError, match="True, False or None"):
            client.set_cache(0, MIB, volatile="no")
        client.set_cache(0, MIB, volatile=True)
        with pytest.raises(dkv.PreconditionError, match=r"such as jobs.*force=True"):
            client.set_cache(0, MIB, volatile=False)
        assert "volatile-lru" in repr(client.caches())
        assert client.status()["n1"].caches[0].volatile


@pytest.mark.slow
def test_the_policy_changes_only_on_request(own):
    def policies():
        listed = json.loads(run_dkv(own, "cache", "4", "--json")[1])
        return [(one["size"] // MIB, one["volatile"]) for one in listed]

    async def declare():
        async with await dkv.aio.connect(own.plain_address("n2")) as client:
            await client.set_cache(4, MIB, volatile=True)

    assert "add --size" in run_dkv(own, "cache", "4", "--volatile")[1]
    assert run_dkv(own, "cache", "4", "--volatile", "--off")[0] == 2
    asyncio.run(declare())
    assert "only keys with a time" in run_dkv(own, "cache", "4", "--size", "2MiB", "--yes")[1]
    status, output = run_dkv(own, "cache", "4", "--all-keys")
    assert status and "--yes" in output and policies() == [(2, True)]
    for options, expected in [
        ("--all-keys --yes", [(2, False)]),
        ("--volatile", [(2, True)]),
        ("--off", []),
    ]:
        assert run_dkv(own, "cache", "4", *options.split())[0] == 0
        assert policies() == expected
