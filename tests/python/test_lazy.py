"""Clients that connect at their first call, and asyncio clients that outlive an event loop."""

import asyncio
import gc
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from processes import PATIENCE_S, free_ports

import dkv
from dkv._client import gevent


@pytest.fixture
def no_cluster(monkeypatch):
    with free_ports(1) as (port,):
        monkeypatch.setenv("DKV_CONNECT", f"127.0.0.1:{port}")
        yield


@pytest.fixture
def attempts(monkeypatch):
    """The thread of each attempt to connect."""
    threads, connect = [], gevent.connect

    def noted(*arguments):
        threads.append(threading.current_thread())
        return connect(*arguments)

    monkeypatch.setattr(gevent, "connect", noted)
    return threads


@pytest.mark.parametrize("connect", [dkv.connect, dkv.aio.connect])
def test_a_lazy_client_checks_options_and_makes_helpers_offline(connect, no_cluster, attempts):
    db = connect(lazy=True, database=2)
    for name in ("mapping", "hash", "set", "sorted_set", "list", "stream", "lock", "counter"):
        assert repr(getattr(db, name)("key"))
    assert db.memoize() and db.database == 2 and "not connected" in repr(db)
    for wrong in ({"write": "most"}, {"timeout": 0}, {"database": 16}, {"max_value": 1}):
        with pytest.raises(dkv.InvalidArgumentError):
            connect(lazy=True, **wrong)
    assert not attempts


def test_only_a_lazy_client_waits_for_its_cluster(no_cluster, cluster3, monkeypatch, attempts):
    with pytest.raises(dkv.UnavailableError):
        dkv.connect()
    with dkv.connect(lazy=True) as client, ThreadPoolExecutor(8) as pool:
        for call in [pool.submit(client.put, "key", 1) for _ in range(8)]:
            assert type(call.exception()) is dkv.UnavailableError
            assert call.exception().outcome == "not applied"
        monkeypatch.setenv("DKV_CONNECT", f"dkv://{cluster3.address('n1')}/3")
        attempts.clear()
        assert sorted(pool.map(client.increment, ["lazy"] * 8)) == list(range(1, 9))
        assert (client.database, len(attempts)) == (3, 1)


def test_a_closed_lazy_client_never_connects(cluster3):
    client = cluster3.client(lazy=True)
    client.close()
    with pytest.raises(dkv.PreconditionError, match="closed"):
        client.get("key")


async def listed(items):
    return [item async for item in items]


FIRST_CALLS = {
    "get": lambda db: db.get("first"),
    "get_versioned": lambda db: db.get_versioned("first"),
    "ttl": lambda db: db.ttl("first"),
    "put": lambda db: db.put("first", 1),
    "long put": lambda db: db.put("first", bytes(1_100_000)),
    "delete": lambda db: db.delete("first"),
    "increment": lambda db: db.increment("first"),
    "exists": lambda db: db.exists("first"),
    "get_many": lambda db: db.get_many(["first"]),
    "command": lambda db: db.command("GET", "first"),
    "ping": lambda db: db.command("PING"),
    "keys": lambda db: listed(db.keys()),
    "status": lambda db: db.status(),
}


@pytest.mark.parametrize("call", FIRST_CALLS.values(), ids=FIRST_CALLS)
def test_any_call_connects_without_blocking_its_loop(call, cluster3, client3, attempts):
    db = dkv.aio.connect(cluster3, timeout=PATIENCE_S, max_value="2MiB")

    async def inside():
        return await call(db)

    for make in (inside, lambda: call(db)):
        client3.put("first", 1, ttl=600)
        assert asyncio.run(make())
    asyncio.run(db.close())
    assert attempts and threading.current_thread() not in attempts


def test_early_calls_share_an_attempt_and_can_be_cancelled(
    no_cluster, cluster3, monkeypatch, attempts
):
    db = dkv.aio.connect()

    async def main():
        failed = await asyncio.gather(db.put("a", 1), db.put("b", 1), return_exceptions=True)
        assert [error.outcome for error in failed] == ["not applied"] * 2
        with pytest.raises(dkv.UnavailableError):
            await db
        async with dkv.aio.connect(lazy=True):
            monkeypatch.setenv("DKV_CONNECT", cluster3.address("n1"))
        cancelled, wrong, *calls = map(db.increment, ["early", None, "early", "early"])
        cancelled.cancel()
        assert sorted(await asyncio.gather(*calls)) == [1, 2] and len(attempts) == 3
        assert type(wrong.exception()) is TypeError
        await db.close()

    asyncio.run(main())


def test_close_ends_calls_that_wait_for_the_connection(cluster3):
    async def main():
        db = dkv.aio.connect(cluster3)
        call = db.get("key")
        await db.close()
        with pytest.raises(dkv.PreconditionError, match="closed"):
            await call
        async with db:
            async with db:
                pass
            assert await db.put("key", 1)
        with pytest.raises(dkv.PreconditionError, match="closed"):
            await db.get("key")

    asyncio.run(main())


def test_one_client_serves_many_loops_and_keeps_no_sockets_of_closed_ones(cluster3):
    db = dkv.aio.connect(cluster3, timeout=PATIENCE_S)
    visits = db.counter("loops")

    async def visit():
        async with db.lock("loops.lock"):
            return await db.command("PING") and await visits.add()

    def descriptors():
        asyncio.run(db.close())
        gc.collect()
        return len(list(Path("/proc/self/fd").iterdir()))

    assert asyncio.run(visit()) == 1
    before = descriptors()
    with ThreadPoolExecutor(3) as pool:
        assert sorted(pool.map(lambda _: asyncio.run(visit()), range(12))) == list(range(2, 14))
    assert descriptors() <= before
