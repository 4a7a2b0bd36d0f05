"""A Python client with write="quorum" notices no single fault. `-rP` prints its longest waits."""

import asyncio
import itertools
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor

import pytest
from fault_matrix import nodes
from processes import PATIENCE_S

import dkv


class Work:
    """Each method of KINDS is one round of a thread. It checks its own answers."""

    KINDS = "puts first_puts mixed races counts hashes transactions moves locks pops awaits"

    def __init__(self, cluster, client, seed):
        self.address, self.client = cluster.address(seed), client
        self.rounds, self.longest = defaultdict(int), defaultdict(float)
        self.ends = False

    def timed(self, call, *arguments, **options):
        began = time.monotonic()
        result = call(*arguments, **options)
        name = arguments[0] if call.__name__ == "command" else call.__name__
        self.longest[name] = max(self.longest[name], time.monotonic() - began)
        return result

    def run(self, kind, key):
        for n in itertools.takewhile(lambda _: not self.ends, itertools.count(1)):
            getattr(self, kind)(self.client, key, n)
            self.rounds[kind] = n
            time.sleep(0.03)

    def puts(self, db, key, n):
        self.timed(db.put, key, n, ttl=600)
        assert int(self.timed(db.get, key)) == n
        self.timed(db.delete, key)
        assert self.timed(db.get, key, None) is None

    def first_puts(self, _, key, n):
        with dkv.connect(self.address, write="quorum", timeout=PATIENCE_S) as db:
            self.puts(db, key, n)

    def mixed(self, db, key, n):
        self.timed(db.put, key, 10 * n)
        assert self.timed(db.increment, key) == 10 * n + 1

    def races(self, db, key, n):
        with ThreadPoolExecutor(1) as rival:
            count = rival.submit(self.timed, db.increment, f"{key}:{n}")
            self.timed(db.put, f"{key}:{n}", 100)
        assert (count.result(), db.get(f"{key}:{n}")) in ((1, b"100"), (101, b"101"))

    def counts(self, db, key, n):
        assert self.timed(db.increment, key) == n

    def hashes(self, db, key, n):
        assert self.timed(db.command, "HINCRBY", key, "field", 1) == n
        assert int(self.timed(db.command, "HGET", key, "field")) == n

    def transactions(self, db, key, n):
        def count(tx):
            tx.put(key, number := int(tx.get(key, 0)) + 1)
            tx.put(f"{key}:copy", number)
            return {number}  # which JSON cannot hold

        assert self.timed(db.transaction, count) == {n}

    def moves(self, db, key, n):
        assert self.timed(db.command, "RPUSH", key, n) == 1
        assert int(self.timed(db.command, "LMOVE", key, f"{key}:done", "LEFT", "LEFT")) == n

    def locks(self, db, key, _):
        lock = db.lock(key, ttl=600)
        assert self.timed(lock.acquire)
        self.timed(lock.release)

    def pops(self, db, key, n):
        with ThreadPoolExecutor(1) as worker:
            job = worker.submit(self.timed, db.command, "BLPOP", key, PATIENCE_S)
            time.sleep(0.05)
            self.timed(db.command, "RPUSH", key, n)
        assert int(job.result()[1]) == n

    def awaits(self, _, key, n):
        async def main():
            async with dkv.aio.connect(self.address, write="quorum", timeout=PATIENCE_S) as db:
                for number in range(10 * n, 10 * n + 10):
                    await db.put(key, number)
                    assert await db.increment(key) == int(await db.get(key)) == number + 1
                    await asyncio.sleep(0.02)

        asyncio.run(main())

    def go_on(self, threads, seconds):
        """Returns when that time is over, and each thread has made a whole round."""
        before, end = self.rounds.copy(), time.monotonic() + seconds
        kinds = self.KINDS.split()
        while time.monotonic() < end or any(self.rounds[k] < before[k] + 2 for k in kinds):
            assert not [one.result() for one in threads if one.done()]
            time.sleep(0.05)


def owned_by(client, node, prefix):
    keys = (f"{prefix}{i}" for i in itertools.count())
    return next(key for key in keys if client.ring.owner(key) == node)


def case(fault, victim):
    is_usual = (fault, victim) in (("hung", "n2"), ("cut-off", "n1"), ("dead", "n3"))
    return pytest.param(fault, victim, marks=pytest.mark.slow if is_usual else pytest.mark.release)


@pytest.mark.parametrize(
    ("fault", "victim"),
    [case(fault, node) for fault in nodes.FAULTS for node in ("n1", "n2", "n3")],
)
def test_no_call_fails_or_reads_a_stale_value(fault, victim):
    with (
        nodes.running(3, fault, victim) as store,
        store.cluster.client(write="quorum", timeout=PATIENCE_S) as client,
        ThreadPoolExecutor(len(kinds := Work.KINDS.split())) as pool,
    ):
        work = Work(store.cluster, client, store.entries[0])
        threads = [pool.submit(work.run, kind, owned_by(client, victim, kind)) for kind in kinds]
        try:
            work.go_on(threads, 0)
            with store.fault():
                work.go_on(threads, 2)
            work.go_on(threads, 0)
        finally:
            work.ends = True
        assert not any(one.result() for one in threads)
    print(fault, victim, *(f"{name} {s:.2f}" for name, s in sorted(work.longest.items())))


def test_a_default_get_sees_each_default_conditional_write(dkv_cluster):
    with dkv_cluster.client() as client:
        numbers = client.mapping("", codec="json")
        for key in map(str, range(12)):
            assert numbers.setdefault(key, 1) == numbers[key]
            assert client.increment(key) == numbers[key] == 2
            assert client.increment(key, ttl=600) == numbers[key] == 3
            assert numbers.update_value(key, lambda n: n + 1) == numbers[key] == 4
            assert numbers.pop(key) == 4 and key not in numbers
