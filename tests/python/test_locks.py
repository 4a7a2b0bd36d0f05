"""Locks wait in turn, renew themselves, and report that they were lost."""

import asyncio
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest
from processes import PATIENCE_S, wait_until

import dkv
from dkv import updates
from dkv._client import claims


@pytest.fixture
def lasting_claims(monkeypatch):
    """A claim does not expire while a busy machine keeps its waiter from running."""
    monkeypatch.setattr(claims, "CLAIM_S", 30.0)


@pytest.fixture
def early_renewals(monkeypatch):
    monkeypatch.setattr(updates, "RENEWALS", 1000)


def test_a_waiter_gives_up_after_its_timeout(client3, lasting_claims):
    with client3.lock("job", timeout=10):
        with pytest.raises(dkv.TimeoutError, match=r"the lock 'job' was not free within 0\.3 s"):
            client3.lock("job", timeout=timedelta(seconds=0.3)).__enter__()
        assert not client3.lock("job", timeout=0).acquire()
        assert not client3.exists("job.dkv-waiter", read="quorum")
    assert "job" not in client3
    with pytest.raises(dkv.InvalidArgumentError, match="timeout"):
        client3.lock("job", timeout=-1)


@pytest.mark.parametrize("name", [b"jobs", b"x" * 16384], ids=["short", "longest"])
def test_a_worker_cannot_take_the_lock_again_before_a_long_waiter(client3, lasting_claims, name):
    order = []

    def work(who):
        with client3.lock(name, ttl=60):
            order.append(who)

    with ThreadPoolExecutor(1) as pool:
        with client3.lock(name, ttl=60):
            waiter = pool.submit(work, "waiter")
            wait_until(lambda: claims._key_for(name) in client3, "the waiter has a claim")
        work("worker")
        waiter.result()
    assert order == ["waiter", "worker"]


def test_the_longest_waiter_gets_the_turn(client3, lasting_claims):
    def waiter(seconds):
        one = claims.Waiter(client3, updates.BLOCKING, "turn")
        one._began -= seconds
        return lambda: updates.complete(one.has_turn())

    young, old = waiter(100), waiter(1000)
    assert [young(), old(), young(), waiter(0)(), old()] == [True, True, False, False, True]


def test_the_claim_of_a_dead_waiter_expires(client3):
    dead = claims.Waiter(client3, updates.BLOCKING, "left")
    dead._began -= 1000
    assert updates.complete(dead.has_turn())
    with client3.lock("left", timeout=PATIENCE_S):
        assert "left.dkv-waiter" not in client3


def test_a_lock_renews_itself_and_keeps_its_token(client3, early_renewals):
    threads = set(threading.enumerate())
    with client3.lock("long", ttl=60, renew=True) as lock:
        token, versions = lock.token, set()
        wait_until(
            lambda: versions.add(client3.get_versioned("long").version) or len(versions) == 3,
            "it was renewed twice",
        )
        assert lock.token == token and not lock.lost
    assert "long" not in client3 and not lock.lost
    wait_until(lambda: set(threading.enumerate()) <= threads, "the thread has ended")


def test_a_lock_that_renews_itself_says_when_it_was_lost(client3, monkeypatch):
    monkeypatch.setattr(updates, "LEASE_S", 0.6)
    lock = client3.lock("taken")
    with pytest.raises(dkv.ConditionError, match="'taken' has ended before its block"), lock:
        client3["taken"] = "another owner"
        wait_until(lambda: lock.lost, "it has noticed")
    assert lock.lost and client3["taken"] == b"another owner"
    with pytest.raises(ZeroDivisionError), client3.lock("failed"):
        client3.delete("failed")
        raise ZeroDivisionError


def test_a_lock_that_cannot_be_renewed_counts_as_lost(cluster3):
    with cluster3.client() as own:
        lock = own.lock("cut off", ttl=0.3, renew=True)
        assert lock.acquire()
    wait_until(lambda: lock.lost, "its time is over")


def test_a_lock_with_a_fixed_time_warns_when_it_was_lost(client3):
    with (
        pytest.warns(RuntimeWarning, match="renew=True") as caught,
        client3.lock("short", ttl=0.05) as lock,
    ):
        wait_until(lambda: lock.lost and "short" not in client3, "it has expired")
    assert caught[0].filename == __file__


def test_asyncio_has_the_same_locks(cluster3, early_renewals, lasting_claims):
    async def until(condition):
        deadline = time.monotonic() + PATIENCE_S
        while not await condition():
            assert time.monotonic() < deadline
            await asyncio.sleep(0.02)

    async def work():
        async with dkv.aio.connect(cluster3.address("n1")) as db:
            inside = []

            async def job():
                async with db.lock("tasks"):
                    inside.append(1)
                    await asyncio.sleep(0.01)
                    assert inside.pop() and not inside

            await asyncio.gather(*(job() for _ in range(20)))
            with pytest.raises(dkv.ConditionError):
                async with db.lock("tasks", ttl=60, renew=True) as lock:

                    async def is_renewed():
                        return (await db.get_versioned("tasks")).version.hlc > lock.token

                    await until(is_renewed)
                    waiter = asyncio.create_task(job())
                    await until(lambda: db.exists("tasks.dkv-waiter"))
                    waiter.cancel()
                    await asyncio.wait([waiter])
                    await db.delete("tasks")
            assert lock.lost and not await db.exists("tasks.dkv-waiter", read="quorum")
        assert len(asyncio.all_tasks()) == 1

    asyncio.run(work())
