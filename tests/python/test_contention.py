"""Callers of one process that change the same keys take turns (dkv/_client/contention.py)."""

import asyncio
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from processes import wait_until

import dkv
from dkv._client import contention
from dkv._client.drivers import BLOCKING, complete

RUNS_PER_CALLER = 3
"""Each needs two. Without turns, 40 callers need about twenty each."""


@pytest.fixture(autouse=True)
def long_turns(monkeypatch):
    """On a busy machine, turns would end early. So no test relies on their end by accident."""
    monkeypatch.setattr(contention, "TURN_S", 600)
    monkeypatch.setattr(contention, "_FAR_BACK_S", 600)
    yield
    assert not contention._lines


def holding(client, key):
    """A turn that no later call of this thread counts as its outer one."""
    turn = contention.Turn(client, BLOCKING)
    with ThreadPoolExecutor(1) as pool:
        pool.submit(lambda: complete(turn.take([key], 0))).result()
    return turn


def decrement(tx):
    tx.put("stock", int(tx.get("stock")) - 1)


@pytest.mark.parametrize("way", ["transaction", "update_value", "rotate"])
def test_threads_need_a_few_runs_each(client3, way):
    callers, runs = 40, []
    together = threading.Barrier(callers)
    client3.put("stock", callers)
    client3.delete("wheel")
    client3.list("wheel").extend([b"%d" % n for n in range(callers + 1)])

    def note_run():
        is_first = threading.get_ident() not in runs
        runs.append(threading.get_ident())
        if is_first:
            together.wait(60)

    def buy(tx):
        decrement(tx)
        note_run()

    def rotate(items):
        note_run()
        items.append(items.pop(0))

    calls = {
        "transaction": lambda: client3.transaction(buy),
        "update_value": lambda: client3.mapping(codec="json").update_value(
            "stock", lambda left: note_run() or left - 1
        ),
        "rotate": lambda: complete(client3.list("wheel")._async._edit(rotate)),
    }
    with ThreadPoolExecutor(callers) as pool:
        list(pool.map(lambda _: calls[way](), range(callers)))
    assert client3.list("wheel")[0] == b"40" if way == "rotate" else client3["stock"] == b"0"
    assert len(runs) <= RUNS_PER_CALLER * callers


@pytest.mark.parametrize("way", ["transaction", "update_value"])
def test_tasks_need_a_few_runs_each(cluster3, way):
    callers, runs = 60, []

    async def buy(tx):
        runs.append(1)
        tx.put("stock", int(await tx.get("stock")) - 1)

    async def main():
        async with dkv.aio.connect(cluster3.address("n1"), timeout=30) as db:
            await db.put("stock", callers)
            stock = db.mapping(codec="json")
            await asyncio.gather(
                *(
                    db.transaction(buy)
                    if way == "transaction"
                    else stock.update_value("stock", lambda left: runs.append(1) or left - 1)
                    for _ in range(callers)
                )
            )
            assert await db.get("stock") == b"0"

    asyncio.run(main())
    assert len(runs) <= RUNS_PER_CALLER * callers


def test_transfers_in_all_directions_end(client3):
    client3.put_many({f"purse:{n}": 100 for n in range(4)})

    def work(number):
        for step in range(1, 7):
            keys = [f"purse:{number % 4}", f"purse:{(number + 1 + step % 3) % 4}"]

            def transfer(tx, keys=keys):
                for key, change in zip(keys, (-1, 1), strict=True):
                    tx.put(key, int(tx.get(key)) + change)

            client3.transaction(transfer)

    with ThreadPoolExecutor(12) as pool:
        list(pool.map(work, range(12)))
    assert client3.get_many([f"purse:{n}" for n in range(4)]) == [b"100"] * 4


def test_only_those_that_change_a_contended_key_wait(client3):
    client3.put("stock", 5)
    with holding(client3, b"stock"):
        assert client3.transaction(lambda tx: tx.get("stock")) == b"5"
        client3.transaction(lambda tx: tx.put("copy", tx.get("stock")))
        client3.transaction(lambda tx: tx.put("stock", 6))


def test_a_timeout_ends_the_wait_for_a_turn(client3):
    client3.put("stock", 5)

    def lose(tx):
        decrement(tx)
        client3.increment("stock")

    with holding(client3, b"stock"):
        client3.transaction(decrement, timeout=0.05)  # its only run is still tried
        with pytest.raises(dkv.ConditionError):
            client3.transaction(lose, timeout=0.05)
    assert client3["stock"] == b"5"


def test_a_nested_call_does_not_wait_for_its_outer_one(client3):
    client3.put("stock", 10)
    runs = []

    def outer(tx):
        runs.append(1)
        decrement(tx)
        if len(runs) <= 2:  # the second run has the turn
            client3.transaction(decrement)

    client3.transaction(outer)
    assert client3["stock"] == b"7"


def test_a_turn_ends_if_its_function_waits_for_a_caller_in_the_line(client3, monkeypatch):
    monkeypatch.setattr(contention, "TURN_S", 0.05)
    client3.put("stock", 10)
    with holding(client3, b"stock"):
        client3.transaction(decrement)
    assert client3["stock"] == b"9"


def test_cancelled_tasks_leave_the_line(cluster3):
    async def main():
        async with dkv.aio.connect(cluster3.address("n1"), timeout=30) as db:
            await db.put("stock", 10)
            runs = []

            async def stall(tx):
                runs.append(1)
                await buy(tx)
                await (db.increment("stock") if len(runs) == 1 else asyncio.Event().wait())

            async def buy(tx):
                tx.put("stock", int(await tx.get("stock")) - 1)

            first = db.transaction(stall)
            while len(runs) < 2:
                await asyncio.sleep(0.01)
            second, third = db.transaction(buy), db.transaction(buy)
            while max(map(len, contention._lines.values())) < 3:
                await asyncio.sleep(0.01)
            second.cancel()
            first.cancel()
            await third
            assert await db.get("stock") == b"10"

    asyncio.run(main())


def test_the_line_ends_if_the_cluster_does_not_answer(client3):
    client3.put("stock", 10)
    with ThreadPoolExecutor(3) as pool, holding(client3, b"stock") as second:
        with pytest.raises(dkv.TimeoutError), holding(client3, b"stock"):
            calls = [pool.submit(client3.transaction, decrement) for _ in range(3)]
            wait_until(lambda: max(map(len, contention._lines.values())) == 5, "all wait")
            raise dkv.TimeoutError("no answer")
        for call in calls:
            call.result()
        assert second._ends is None
    assert client3["stock"] == b"7"


def test_values_pass_only_to_callers_with_the_same_client(cluster3, client3):
    with cluster3.client() as other, holding(client3, b"k") as first:
        for client, expected in ((client3, {b"k": b"new"}), (other, {})):
            with holding(client, b"k") as second:
                first.leave_values({b"k": b"new"})
                assert second.guesses == expected


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_child_does_not_wait_for_the_threads_of_its_parent(client3):
    client3.put("stock", 10)
    with holding(client3, b"stock"):
        if not (child := os.fork()):
            try:
                began = time.monotonic()
                client3.transaction(decrement, timeout=60)
                os._exit(time.monotonic() >= began + 60)
            finally:
                os._exit(2)
        assert os.waitpid(child, 0)[1] == 0
    assert client3["stock"] == b"9"
