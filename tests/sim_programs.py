"""Programs with and without classic bugs. Each takes a world."""

import asyncio
import contextlib
import random
import time

import dkv
import dkv.aio


def readme(cluster):
    with cluster.client() as client:
        client.put("greeting", b"hello")
        jobs = client.list("jobs", codec="str")
        jobs.extend(["resize", "mail", "bill"])
        cluster.kill(cluster.ring.owner("jobs"))
        assert client.get("greeting") == b"hello"
        assert [jobs.popleft() for _ in range(3)] == ["resize", "mail", "bill"]


async def _count(world, add_one):
    async def worker(name):
        async with dkv.aio.connect(write="quorum") as db:
            for i in range(5):
                while True:
                    with contextlib.suppress(dkv.Error):
                        await add_one(db, f"{name}-{i}")
                        break
                    await asyncio.sleep(0.1)

    world.chaos()
    await asyncio.gather(worker("a"), worker("b"))
    world.calm()
    total = await dkv.aio.connect().get("visits", read="quorum")
    assert total == b"10", f"10 visits were counted as {int(total)}"


async def blind_retry(world):
    await _count(world, lambda db, _: db.increment("visits"))


async def retry_with_id(world):
    async def add(tx):
        tx.put("visits", int(await tx.get("visits", 0)) + 1)

    await _count(world, lambda db, id: db.transaction(add, id=id))


def _with_lock(world, is_fenced, ttl):
    """No confirmed addition may be lost."""
    confirmed = []

    def worker():
        db = dkv.connect(write="quorum")
        for _ in range(3):
            with contextlib.suppress(dkv.Error), db.lock("lock", ttl=ttl, timeout=90):
                old = db.get_versioned("total", read="quorum")
                time.sleep(0.002)
                db.put("total", int(old.value) + 1, if_version=old.version if is_fenced else None)
                confirmed.append(1)

    db = dkv.connect(write="quorum")
    db.put("total", 0)
    world.chaos()
    for future in [world.spawn(worker) for _ in range(2)]:
        future.result()
    world.calm()
    total = int(db.get("total", read="quorum"))
    assert total >= len(confirmed), f"{len(confirmed)} were confirmed, but the total is {total}"


def unfenced_lock(world, ttl=None):
    _with_lock(world, False, ttl)


def fenced_lock(world):
    _with_lock(world, True, 2)


def transfers(world):
    def move(tx):
        a, b = random.sample("abc", 2)
        tx.put(a, int(tx.get(a)) - 1)
        tx.put(b, int(tx.get(b)) + 1)

    def worker():
        db = dkv.connect(write="quorum")
        for _ in range(4):
            with contextlib.suppress(dkv.Error):
                db.transaction(move, timeout=20)

    db = dkv.connect(write="quorum")
    db.put_many(dict.fromkeys("abc", 100))
    world.chaos()
    for future in [world.spawn(worker) for _ in range(2)]:
        future.result()
    world.calm()
    assert db.transaction(lambda tx: sum(int(tx.get(key)) for key in "abc")) == 300


async def crowd(world):
    """Many tasks compete for the same keys, so the client lets them take turns."""
    db, keys = dkv.aio.connect(write="quorum"), ["red", "green", "blue"]

    async def add(tx):
        for key, value in zip(keys, await tx.get_many(keys), strict=True):
            tx.put(key, int(value or 0) + 1)

    world.chaos()
    tasks = {asyncio.create_task(db.transaction(add, timeout=60)) for _ in range(8)}
    ends = await asyncio.gather(*tasks, return_exceptions=True)
    world.calm()
    (total,) = set(await db.get_many(keys))
    assert int(total or 0) >= ends.count(None)


ALL = readme, blind_retry, retry_with_id, unfenced_lock, fenced_lock, transfers, crowd
