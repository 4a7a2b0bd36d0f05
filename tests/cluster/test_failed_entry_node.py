"""dkv's client gets real answers when the node that has its requests hangs or dies."""

import asyncio
import itertools

import pytest

import dkv

TASKS = 4


async def move(tx):
    a, b = await tx.get_many(["a", "b"])
    tx.put("a", int(a or 0) - 1)
    tx.put("b", int(b or 0) + 1)
    return int(b or 0) + 1


@pytest.mark.parametrize("fault", ["pause", "kill"])
def test_each_call_counts_once_and_returns_its_answer(dkv_cluster, fault):
    ids, answers = itertools.count(), {}

    async def work(name, call, stop):
        while not stop.is_set():
            answer = await call()
            answers.setdefault(name, []).append(answer)

    async def progress(tasks, ways):
        before = {name: len(answers.get(name, ())) for name in ways}
        while any(len(answers.get(name, ())) < before[name] + 3 * TASKS for name in ways):
            assert not [task.result() for task in tasks if task.done()]
            await asyncio.sleep(0.01)

    async def main():
        async with dkv.aio.connect(dkv_cluster.address("n1"), timeout=60, database=2) as db:
            ways = {f"n{i}": lambda i=i: db.increment(f"n{i}") for i in range(6)}
            ways |= {f"h{i}": lambda i=i: db.command("HINCRBY", f"h{i}", "f", 1) for i in range(6)}
            ways["move"] = lambda: db.transaction(move, id=str(next(ids)))
            ways["audit"] = lambda: db.transaction(lambda tx: tx.get_many(["a", "b"]))
            stop = asyncio.Event()
            tasks = [
                asyncio.create_task(work(name, call, stop))
                for name, call in ways.items()
                for _ in range(TASKS)
            ]
            await progress(tasks, ways)
            getattr(dkv_cluster, fault)("n2")
            await progress(tasks, ways)
            if fault == "pause":  # it must not run the requests that it still has
                dkv_cluster.resume("n2")
                await asyncio.to_thread(dkv_cluster.wait_ready)
            stop.set()
            await asyncio.gather(*tasks)
            for name, call in ways.items():
                answers[name].append(await call())

    asyncio.run(main())
    assert all(int(a or 0) + int(b or 0) == 0 for a, b in answers.pop("audit"))
    for name, numbers in answers.items():
        assert sorted(numbers) == list(range(1, len(numbers) + 1)), name
