"""What an overloaded node refuses, and the verdict of `make bench-overload`."""

import asyncio
import contextlib
import importlib
import itertools
import math
import socket
import time

import pytest
import redis
from processes import PATIENCE_S, wait_until

import dkv
import dkv.aio
import support
from dkv._client.port import _error_of

SHED = b"-TRYAGAIN the node is overloaded"


@pytest.fixture
def cluster():
    """Slow disks keep a new throttle tight for some seconds."""
    with dkv.Cluster(4, faults=True) as started:
        for node in started.nodes:
            started.slow_disk(node, latency=0.2)
        yield started


def replies_after_a_stall(cluster, requests, is_first):
    """Clients give up during a stall. Then n1 gets the requests."""
    host, port = cluster.plain_address("n1").split(":")
    with contextlib.ExitStack() as stack:

        def send(text):
            client = stack.enter_context(socket.create_connection((host, port), PATIENCE_S))
            client.sendall(text.encode())
            return client

        patient = [send("PING\r\n") for _ in range(20)]
        assert all(client.recv(1000) == b"+PONG\r\n" for client in patient)
        time.sleep(0.1)  # the kernel tells the age of a write in ticks
        cluster.pause("n1")
        gone = [send("SET gone 1\r\n") for _ in range(32)]
        for client in gone:
            client.shutdown(socket.SHUT_WR)
        time.sleep(1.1)  # DKV_PLAIN_LATE_MS
        cluster.resume("n1")
        assert all(b"held up" in client.recv(1000) for client in gone)
        clients = list(map(send, requests[:100]))
        for i, client in enumerate(patient):
            client.sendall(b"SET patient:%d 1\r\n" % i)
        clients += map(send, requests[100:])
        if is_first:  # later ones have connected during an overload
            assert not any(client.recv(1000).startswith(SHED) for client in patient)
        files = [stack.enter_context(client.makefile("rb")) for client in clients]
        pairs = zip(files, requests, strict=True)
        return [[file.readline() for _ in text.splitlines()] for file, text in pairs]


@pytest.mark.slow
def test_only_lone_writes_are_shed_and_they_change_nothing(cluster):
    kept = ["INCR a\r\nINCR b\r\n", "MULTI\r\n", "GET a\r\n", "PING\r\n"]
    # Once the earlier commands have their replies, the last one is all that is left of a pipeline.
    tails = [f"PUBLISH c 1\r\nINCR c{i}\r\n" for i in range(30)]
    own = [f"DKV.LEVELS 2 2 0\r\nINCR d{i}\r\n" for i in range(30)]
    tries = itertools.count()

    def sheds():
        keys = [f"{time.monotonic_ns()}:{i}" for i in range(600)]
        lone = [f"INCR {key}\r\n" if i % 2 else f"SET {key} 1\r\n" for i, key in enumerate(keys)]
        requests = lone[:100] + kept + lone[100:]
        for i, pair in enumerate(zip(tails, own, strict=True)):
            requests[20 * i : 20 * i] = pair
        lines = replies_after_a_stall(cluster, requests, is_first=next(tries) == 0)
        replies = dict(zip(requests, lines, strict=True))
        assert not any(b"overloaded" in line for text in kept + tails for line in replies[text])
        refusals = [replies[text][1] for text in own if b"overloaded" in replies[text][1]]
        assert all(_error_of(line[1:-2].decode()).outcome == "not applied" for line in refusals)
        shed = [text.split()[1] for text in lone if replies[text][0].startswith(SHED)]
        wait_until(lambda: is_absent("gone", *shed), "the refused writes have left no key")
        return shed and refusals

    def is_absent(*keys):
        with contextlib.suppress(redis.ResponseError):  # the peers may still count as down
            return client.exists(*keys) == 0

    with redis.Redis.from_url(f"redis://{cluster.plain_address('n1')}") as client:
        wait_until(sheds, "the node sheds writes")


@pytest.mark.slow
def test_the_client_sheds_only_unsent_writes_and_recovers(cluster):
    shed = []

    async def put(db, key, timeout):
        try:
            await db.put(key, b"1", timeout=timeout)
        except dkv.BusyError as error:
            assert " is overloaded; nothing was written" in str(error)
            shed.append(key)
        except dkv.Error:
            pass

    async def flood():
        async with dkv.aio.connect(cluster.address("n1")) as db:
            deadline = time.monotonic() + PATIENCE_S
            while not shed:
                assert time.monotonic() < deadline
                keys = [f"{time.monotonic_ns()}:{i}" for i in range(10_000)]
                await asyncio.gather(*(put(db, key, 0.3) for key in keys))
            for node in cluster.nodes:
                cluster.slow_disk(node)
            await db.put_many({f"later:{i}": b"1" for i in range(5000)}, timeout=PATIENCE_S)

    asyncio.run(flood())
    with cluster.client(read="all") as client:
        assert not any(key in client for key in shed[:200])


def test_the_benchmark_meets_a_target_within_15_percent(monkeypatch):
    monkeypatch.syspath_prepend(support.ROOT / "tests/bench")
    result = importlib.import_module("overload").Result
    met = result("SET", 5, 1000, 3, 0.62, 5.5, 0)
    assert str(met) == "| SET | 5 | 1,000 | 300 % | 62 % | 5.5 | 0.0 | met |"
    for figures in ((2, 1, 0, 0), (3, 0.6, 0, 0), (3, 1, 6, 0), (3, 1, 0, math.inf)):
        assert not result("SET", 5, 1000, *figures).is_met()
