"""The client for asyncio."""

import asyncio
import contextlib
import itertools
import selectors
import threading
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from typing import Any

import pytest

import dkv
import dkv.aio
from dkv._client import aio_threads

Test = Callable[[dkv.aio.Client], Coroutine[Any, Any, None]]


def run(cluster: dkv.Cluster, test: Test, **options: Any) -> None:
    async def connect_and_test() -> None:
        async with dkv.aio.connect(cluster.address("n1"), **options) as db:
            await test(db)

    asyncio.run(connect_and_test())


def test_a_listing_that_is_left_early_does_not_stop_the_event_loop() -> None:
    """Like all work of the blocking client, its end runs in another thread."""
    ended_in = []

    def items() -> Iterator[int]:
        try:
            yield from itertools.count()
        finally:
            ended_in.append(threading.current_thread())

    async def test() -> None:
        async for _ in aio_threads.listing(items()):
            break

    asyncio.run(test())
    assert len(ended_in) == 1 and ended_in[0] is not threading.main_thread()


def test_single_keys(cluster3: dkv.Cluster) -> None:
    async def test(db: dkv.aio.Client) -> None:
        written = await db.put("colour", "blue")
        assert await db.get("colour") == b"blue"
        assert (await db.get_versioned("colour")).version == written.version == db.last_seen
        assert await db.get("no such key", None) is None
        with pytest.raises(dkv.NotFoundError, match="there is no key 'no such key'"):
            await db.get("no such key")
        await db.delete("colour")
        assert await db.get("colour", b"none") == b"none"
        with pytest.raises(dkv.InvalidArgumentError):
            await db.put("", b"")
        with pytest.raises(TypeError):
            await db.put("key", [7])  # type: ignore[arg-type]
        await db.put(b"large", bytes(1 << 20))
        assert len(await db.get(b"large")) == 1 << 20

    run(cluster3, test)


def test_many_calls_at_once(cluster3: dkv.Cluster) -> None:
    async def test(db: dkv.aio.Client) -> None:
        keys = [f"many {i}" for i in range(3000)]
        await asyncio.gather(*(db.put(key, key) for key in keys))
        assert await asyncio.gather(*(db.get(key) for key in keys)) == [k.encode() for k in keys]
        assert await db.get_many([*keys, "none"]) == [*(key.encode() for key in keys), None]
        assert len(await db.put_many(dict.fromkeys(keys, b""))) == 3000
        assert await db.get_many([]) == []
        results = await db.get_many(["many 1", ""], errors="return")
        assert results[0] == b"" and isinstance(results[1], dkv.InvalidArgumentError)
        with pytest.raises(dkv.InvalidArgumentError) as caught:
            await db.delete_many(["many 1", ""])
        assert list(caught.value.failures) == [""]

    run(cluster3, test)


def test_no_key_is_written_if_one_has_a_wrong_type(cluster3: dkv.Cluster) -> None:
    async def test(db: dkv.aio.Client) -> None:
        keys = [f"typed {i}" for i in range(5000)]
        before = db.last_seen
        with pytest.raises(TypeError, match="a value must be str or bytes-like"):
            await db.put_many(dict.fromkeys(keys, b"") | {"last": [7]})  # type: ignore[dict-item]
        with pytest.raises(TypeError, match="a key must be str or bytes-like"):
            await db.delete_many([*keys, 7])  # type: ignore[list-item]
        assert await db.get_many(keys) == [None] * len(keys) and db.last_seen == before

    run(cluster3, test)


def test_calls_fit_into_asyncio(cluster3: dkv.Cluster) -> None:
    """They are futures, and may be used like coroutines."""

    async def test(db: dkv.aio.Client) -> None:
        await db.put("key", b"1")
        task = asyncio.create_task(db.get("key"))
        missing = asyncio.create_task(db.get("no such key"))
        assert await task == b"1"
        with pytest.raises(dkv.NotFoundError):
            await missing
        assert await asyncio.wait_for(db.get("key"), 20) == b"1"
        assert await asyncio.shield(db.get("key")) == b"1"
        done, waiting = await asyncio.wait([asyncio.create_task(db.get("key")) for _ in range(9)])
        assert {call.result() for call in done} == {b"1"} and not waiting

    run(cluster3, test)


def test_lists_and_facts(cluster3: dkv.Cluster) -> None:
    async def collect(items: AsyncIterator[Any]) -> list[Any]:
        return [item async for item in items]

    async def test(db: dkv.aio.Client) -> None:
        await db.put_many({f"list {i}": str(i) for i in range(2500)})
        reads = [db.get(f"list {i}") for i in range(500)]
        keys, pairs, *values = await asyncio.gather(
            collect(db.keys("list ")), collect(db.scan("list ")), *reads
        )
        assert len(set(keys)) == 2500 and dict(pairs)[b"list 7"] == b"7" == values[7]
        assert (await db.verify()).converged
        assert set(await db.status()) == set(db.nodes) == {"n1", "n2", "n3"}
        assert db.ring.replicas("a") and db.stats().reads >= 500
        assert repr(db).startswith("<dkv.aio.Client of cluster")

    run(cluster3, test)


def test_cancelling_a_task_cancels_its_call() -> None:
    async def test(db: dkv.aio.Client) -> None:
        await db.put("key", b"1")
        cluster.pause("n1")
        with pytest.raises(asyncio.TimeoutError):
            await asyncio.wait_for(db.put("key", b"2"), 0.05)
        tasks = [asyncio.create_task(db.get(f"{i}", timeout=60)) for i in range(1000)]
        many = asyncio.create_task(db.get_many([f"{i}" for i in range(5000)], timeout=60))
        await asyncio.sleep(0.05)
        for task in [*tasks, many]:
            task.cancel()
        results = await asyncio.gather(*tasks, many, return_exceptions=True)
        assert all(isinstance(result, asyncio.CancelledError) for result in results)
        cluster.resume("n1")
        assert await db.get("key") in (b"1", b"2")

    with dkv.Cluster(1) as cluster:
        run(cluster, test)


def test_timeouts_and_failures() -> None:
    async def test(db: dkv.aio.Client) -> None:
        keys = [f"{i}" for i in range(200)]
        await db.put_many({key: key for key in keys})
        cluster.kill("n2")
        assert await asyncio.gather(*(db.get(key) for key in keys)) == [k.encode() for k in keys]
        with pytest.raises(dkv.UnavailableError) as caught:
            await db.put("0", b"")
        assert caught.value.outcome in ("not applied", "unknown")
        await db.put("0", b"", write="quorum")
        cluster.pause("n1")
        cluster.pause("n3")
        with pytest.raises(dkv.TimeoutError):
            await db.get("0", timeout=0.2)
        cluster.resume("n1")
        cluster.resume("n3")

    with dkv.Cluster(3) as cluster:
        run(cluster, test)


def test_closing_ends_calls_with_an_error(cluster3: dkv.Cluster) -> None:
    async def test(db: dkv.aio.Client) -> None:
        tasks = [asyncio.create_task(db.put(f"{i}", b"")) for i in range(100)]
        await asyncio.sleep(0)
        await db.close()
        await db.close()
        results = await asyncio.gather(*tasks, return_exceptions=True)
        assert all(isinstance(one, dkv.CancelledError | dkv.results.PutResult) for one in results)
        with pytest.raises(dkv.errors.PreconditionError, match="this client is closed"):
            await db.get("0")

    run(cluster3, test)


def test_connect_can_be_awaited(cluster3: dkv.Cluster) -> None:
    async def test() -> None:
        db = await dkv.aio.connect(cluster3.address("n2"), write="quorum")
        await db.put("key", b"")
        await db.close()
        with pytest.raises(dkv.UnavailableError):
            await dkv.aio.connect("127.0.0.1:1")

    asyncio.run(test())


@pytest.mark.parametrize("plain", [True, False], ids=["client port", "gRPC"])
def test_an_idle_client_lets_the_event_loop_sleep(plain: bool) -> None:
    class Selector(selectors.DefaultSelector):
        turns = 0

        def select(self, timeout=None):
            self.turns += 1
            return super().select(timeout)

    async def test(cluster: dkv.Cluster) -> None:
        async with dkv.aio.connect(cluster) as db:
            await db.put("key", b"value")
            selector.turns = 0
            await asyncio.sleep(0.2)
            assert selector.turns < 20
            assert await db.get("key") == b"value"

    selector = Selector()
    loop = asyncio.SelectorEventLoop(selector)
    with dkv.Cluster(1, plain=plain) as cluster, contextlib.closing(loop):
        loop.run_until_complete(test(cluster))
