"""Pops wait for an item: the methods of lists and sorted sets, and `client.command`."""

import asyncio
import math
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from processes import wait_until

import dkv
from dkv._client import blocking

POPS = [
    (("BLPOP", "q", 0), [b"q", b"a"]),
    (("BRPOP", "none", "q", 60), [b"q", b"a"]),
    (("BLMOVE", "q", "full", "LEFT", "LEFT", 0), b"a"),
    (("BRPOPLPUSH", "q", "full", 0), b"a"),
    (("BLMPOP", 0, 2, "none", "q", "LEFT"), [b"q", [b"a"]]),
    (("BZPOPMIN", "z", 0), [b"z", b"a", 1.0]),
    (("BZPOPMAX", "none", "z", 0), [b"z", b"a", 1.0]),
    (("BZMPOP", 0, 1, "z", "MIN"), [b"z", [[b"a", 1.0]]]),
]


@pytest.fixture
def waits(client3, monkeypatch):
    """Gets an item each time that a pop begins to wait."""
    begun, has_news = [], blocking._has_news
    client3.delete_many(["q", "z"])
    monkeypatch.setattr(blocking, "_has_news", lambda *given: begun.append(1) or has_news(*given))
    return begun


@pytest.mark.parametrize(("command", "answer"), POPS, ids=[command[0] for command, _ in POPS])
def test_a_command_waits_for_its_item(client3, waits, command, answer):
    client3.command("RPUSH", "full", "x")
    with ThreadPoolExecutor(1) as pool:
        call = pool.submit(client3.command, *command)
        wait_until(lambda: waits, "the pop waits")
        client3.command("RPUSH", "q", "a")
        client3.command("ZADD", "z", 1, "a")
        assert call.result(60) == answer
    assert len(waits) == 1


def test_a_pop_ends_after_its_time(client3, waits):
    began = time.monotonic()
    assert client3.command("BLPOP", "q", 0.1) is None
    with pytest.raises(IndexError, match="is empty"):
        client3.list("q").popleft(timeout=0.1)
    with pytest.raises(dkv.NotFoundError):
        client3.sorted_set("z").popitem(timeout=0.1)
    assert time.monotonic() - began >= 0.3


@pytest.mark.parametrize(
    "command", [("BLPOP",), ("BLPOP", "q"), ("BLPOP", "q", "soon"), ("BLPOP", "q", -1)]
)
def test_a_wrong_command_does_not_wait(client3, command):
    with pytest.raises(dkv.InvalidArgumentError):
        client3.command(*command)


def test_wrong_timeouts_take_nothing(client3, waits):
    jobs = client3.list("q")
    jobs += [b"", b"b", b"c"]
    for wrong in (lambda: jobs.pop(1, timeout=1), lambda: jobs.popleft(timeout=-1)):
        with pytest.raises(dkv.InvalidArgumentError, match="timeout"):
            wrong()
    assert jobs.popleft(timeout=1) == b""


def test_each_of_many_equal_jobs_reaches_one_worker(client3, waits):
    jobs = client3.list("q", codec="json")
    with ThreadPoolExecutor(8) as pool:
        calls = [pool.submit(jobs.popleft, timeout=60) for _ in range(8)]
        for done in range(1, 9):
            jobs.append(None)
            wait_until(lambda n=done: sum(call.done() for call in calls) == n, "a worker has it")
    assert [call.result() for call in calls] == [None] * 8 and not jobs


def test_a_wait_outlasts_the_death_of_a_node(dkv_cluster, dkv_client, waits):
    with ThreadPoolExecutor(1) as pool:
        call = pool.submit(dkv_client.list("q").pop, timeout=60)
        wait_until(lambda: waits, "the pop waits")
        dkv_cluster.kill(dkv_cluster.ring.owner("q"))
        dkv_client.transaction(lambda tx: tx.command("RPUSH", "q", "a"), id="push")
        assert call.result() == b"a"


def test_closing_the_client_ends_the_wait(cluster3, waits):
    with ThreadPoolExecutor(1) as pool:
        with cluster3.client() as client:
            call = pool.submit(client.command, "BLPOP", "q", 0)
            wait_until(lambda: waits, "the pop waits")
        assert call.exception(60).outcome == "not applied"


def test_asyncio_and_a_cancelled_wait_takes_nothing(cluster3, waits):
    async def main():
        async with dkv.aio.connect(cluster3.address("n1")) as db:
            cancelled = db.command("BLPOP", "q", 0)
            member = asyncio.create_task(db.sorted_set("z").popitem(timeout=math.inf))
            job = asyncio.create_task(db.list("q").popleft(timeout=60))
            while len(waits) < 3:
                await asyncio.sleep(0.01)
            cancelled.cancel()
            await db.list("q").extend([b"a", b"b"])
            await db.sorted_set("z").put(b"m", 2)
            assert (await job, await member) == (b"a", (b"m", 2))
            assert await db.list("q").copy() == [b"b"]

    asyncio.run(main())
