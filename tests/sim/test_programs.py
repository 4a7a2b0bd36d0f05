"""Ordinary programs run in a simulated world, and nothing of the world leaks out of it."""

import asyncio
import concurrent.futures
import doctest
import functools
import gc
import os
import queue
import random
import secrets
import socket
import sys
import threading
import time
import uuid
import weakref
from concurrent.futures import ThreadPoolExecutor
from time import sleep

import pytest

import dkv
import dkv.aio
from dkv._views.calls import TEXT_MAX
from dkv.sim import World, _log, _programs, _scheduler, _watchdog


def new_world(seed=1):
    return World(3, seed=seed, in_sync=True, trace=False)


def use_everything(client):
    client.put("stock", 3, if_absent=True, ttl=3600)
    with client.lock("till", ttl=60, timeout=10):
        client.list("orders").extend(["tea", "jam"])
        assert client.increment("stock", -1) == 2
    assert list(client.list("orders")) == [b"tea", b"jam"]
    client.put_many({f"key {i}": i for i in range(300)})
    assert client.transaction(lambda tx: tx.get_many(["key 1", "key 2"])) == [b"1", b"2"]
    assert len(list(client.keys("key "))) == 300
    users = client.mapping("users:", codec="json")
    users["ada"] = [1]
    assert dict(users.items()) == {"ada": [1]} and users
    with client.watch("stock") as changes:
        assert next(changes).value == b"2"
        client.increment("stock")
        assert next(changes).value == b"3"
    with client.snapshot() as moment:
        client.increment("stock")
        assert (moment.get("stock"), len(list(moment.keys("key ")))) == (b"3", 300)
    computed = []

    @client.memoize(name="square", ttl=10)
    def square(n):
        computed.append(n)
        return n * n

    assert (square(3), square(3), computed) == (9, 9, [3])


def test_the_examples_in_the_docstrings_work():
    failed, attempted = doctest.testmod(_programs)
    assert attempted and not failed


# ---- clients ----


def test_a_client_works_and_repeats_with_or_without_a_block():
    hashes = set()
    for _ in range(2):
        world = new_world()
        use_everything(world.client(write="quorum"))
        hashes.add(world.trace_hash)
    with new_world() as world:
        use_everything(dkv.connect("elsewhere.invalid:1", write="quorum"))
    assert hashes == {world.trace_hash}


def test_waits_and_renewals_take_simulated_time_outside_a_block():
    world = new_world()
    first, second = world.client(), world.client()
    lock = first.lock("till", ttl=2, renew=True)
    assert lock.acquire()
    world.run(seconds=30)
    assert not second.lock("till", timeout=20).acquire()
    assert 50 <= world.time < 51 and not lock.lost and lock.release()


def test_two_worlds_keep_their_clients_apart():
    first, second = new_world(), new_world()
    mine, theirs = first.client(), second.client()
    with first:
        mine.put("key", "first")
        theirs.put("key", "second")
    assert (first.get("key"), second.get("key"), mine.get("key")) == (b"first", b"second", b"first")


def test_an_older_client_visits_the_world_and_returns_to_its_cluster(cluster3):
    with cluster3.client() as client:
        client.put("visitor", "real")
        get, jobs = client.get, client.list("visitor's jobs")
        with new_world() as world:
            assert get("visitor", None) is None
            client.put("visitor", "simulated")
            jobs.append("job")
            client.close()
        assert (world.get("visitor"), get("visitor"), len(jobs)) == (b"simulated", b"real", 0)


def test_a_module_level_client_for_asyncio_goes_to_each_world():
    db = dkv.aio.connect("elsewhere.invalid:1")
    for _ in range(2):
        with new_world():
            assert asyncio.run(db.increment("visits")) == 1


def test_a_client_from_a_world_never_reaches_a_real_cluster(cluster3):
    with new_world():
        client, db = dkv.connect(cluster3.address("n1")), dkv.aio.connect(cluster3.address("n1"))
    for call in (lambda: client.get("key"), lambda: asyncio.run(db.get("key"))):
        with pytest.raises(dkv.PreconditionError, match="made for a simulated world"):
            call()
    with new_world():
        assert client.increment("visits") == 1


def test_clients_are_members_of_a_split_brain():
    world = new_world()
    left, right = world.client(timeout=3), world.client(timeout=3)
    left.put("colour", "white")
    world.partition({"n1", left}, {"n2", "n3", right})
    world.run(seconds=5)
    with pytest.raises(dkv.Error):
        left.put("size", "large", write="quorum")
    for client, colour in (left, "red"), (right, "blue"):
        for _ in range(3):  # a write at "one" is not repeated at another node
            try:
                client.put("colour", colour, write="one")
            except dkv.TimeoutError:
                continue
    assert (left.get("colour"), right.get("colour")) == (b"red", b"blue")
    world.heal()
    world.run(seconds=10)
    assert left.get("colour") == right.get("colour") == b"blue"


@pytest.mark.parametrize(("loses_answers", "total"), [(True, b"1"), (False, None)])
def test_a_one_way_partition_loses_either_answers_or_requests(loses_answers, total):
    async def pay(world):
        db = dkv.aio.connect()
        groups = world.nodes, {db}
        world.partition(*(groups if loses_answers else groups[::-1]), one_way=True)
        with pytest.raises(dkv.Error) as caught:
            await db.increment("payments")
        assert caught.value.outcome == "unknown"
        world.heal()
        return await db.get("payments", None, read="quorum")

    with new_world() as world:
        assert asyncio.run(pay(world)) == total


def test_a_client_soon_avoids_a_node_from_which_it_is_cut_off():
    with new_world() as world:
        client = world.client()
        client.put("key", "value")
        world.partition({world.ring.owner("key")}, {client})
        client.get("key")
        time.sleep(0.5)
        began = world.time
        assert [client.get("key") for _ in range(10)] == [b"value"] * 10
        assert world.time - began < 0.1


def test_the_error_of_a_bulk_call_says_that_other_writes_have_succeeded():
    with dkv.sim.World(6) as world:
        client, keys = world.client(), [f"key {i}" for i in range(20)]
        world.kill("n2")
        world.run(5)
        left = sum("n2" not in world.ring.replicas(key) for key in keys)
        with pytest.raises(dkv.UnavailableError, match=f"but {left} succeeded"):
            client.put_many(dict.fromkeys(keys, 1))
        pipe = client.pipeline()
        for key in keys:
            pipe.put(key, 2)
        with pytest.raises(dkv.UnavailableError, match=f"but {left} succeeded"):
            pipe.execute()


def test_a_partition_refuses_strangers():
    world, other = new_world(), new_world()
    for member in (other.client(), 7, "n9"):
        with pytest.raises(dkv.InvalidArgumentError, match="no node"):
            world.partition({"n1"}, {member})


def test_a_partition_of_one_group_warns_and_cuts_nothing():
    world = new_world()
    with pytest.warns(Warning, match="two groups"):
        world.partition({"n1"})
    world.put("key", "value", write="all")


def test_closing_ends_the_calls_of_other_actors():
    with new_world() as world:
        client = world.client()
        world.partition(world.nodes, {client})
        put = world.spawn(client.put, "key", "value")
        time.sleep(1)
        client.close()
        assert isinstance(put.exception(), dkv.CancelledError)
        assert put.exception().outcome == "unknown"


# ---- actors ----


def test_pools_queues_and_events_work_between_actors():
    def run(seed):
        with new_world(seed) as world, ThreadPoolExecutor(2) as pool:
            client, done, go = world.client(), queue.Queue(), threading.Event()

            def work(name):
                go.wait()
                time.sleep(1)
                done.put((client.increment("visits"), name))

            futures = [pool.submit(work, name) for name in "abcd"]
            assert not go.wait(100)
            go.set()
            assert len(list(concurrent.futures.as_completed(futures))) == 4
            assert 102 < world.time < 103  # two at a time
            return tuple(done.get() for _ in futures)

    assert run(1) == run(1)
    assert len({run(seed) for seed in range(10)}) > 1


def test_asyncio_has_simulated_time_and_threads():
    async def main(world):
        with pytest.raises(asyncio.TimeoutError):
            await asyncio.wait_for(asyncio.sleep(600), 300)
        return await asyncio.to_thread(world.client().increment, "visits")

    with new_world() as world:
        assert world.spawn(main, world).result() == 1
    assert 300 < world.time < 301


def test_the_block_raises_an_error_that_nobody_has_seen():
    with pytest.raises(ZeroDivisionError), new_world() as world:
        world.spawn(lambda: 1 / 0)
        time.sleep(1)


def test_actors_end_quietly_with_the_block(caplog):
    threads, ended = threading.active_count(), []

    async def serve():
        try:
            await dkv.aio.connect().list("jobs").popleft(timeout=50)
        finally:
            ended.append(True)

    def hold(client):
        with client.lock("door"):
            time.sleep(100)

    async def hold_in_task():
        async with dkv.aio.connect() as db, db.lock("gate"):
            await asyncio.sleep(100)

    with new_world() as world:
        futures = [world.spawn(serve), world.spawn(hold, world.client()), world.spawn(hold_in_task)]
        world.client().lock("till").acquire()
        time.sleep(1)
    assert ended and threading.active_count() <= threads
    assert all("has ended" in str(future.exception()) for future in futures)
    del futures
    gc.collect()
    assert not caplog.records


# ---- clocks and random numbers ----


def draw():
    numbers = random.random(), random.choice(range(10**9)), random.Random().random()
    return *numbers, os.urandom(4), secrets.token_hex(), uuid.uuid4(), uuid.uuid1()


def test_clocks_and_random_numbers_follow_the_seed():
    def observe(seed):
        with new_world(seed):
            began = time.monotonic_ns()
            time.sleep(30)
            sleep(60)
            assert time.monotonic_ns() - began == 90 * 10**9
            return time.time(), time.perf_counter(), *draw()

    first, other = observe(1), observe(2)
    assert first == observe(1)
    assert all(a != b for a, b in zip(first[2:], other[2:], strict=True))


def test_an_object_may_pretend_to_be_a_module(monkeypatch):
    class Library:  # like those of cffi
        __slots__ = ()
        __class__ = type(sys)

    monkeypatch.setitem(sys.modules, "library", Library())
    assert not dkv.sim.explore(lambda _: sleep(1), 1)


def test_everything_is_real_again_after_an_exception():
    def originals():
        return sleep, time.sleep, time.time, os.urandom, threading.Thread.start, random.getstate()

    before = originals()
    with pytest.raises(KeyboardInterrupt), new_world():
        draw()
        raise KeyboardInterrupt
    assert originals() == before


def test_the_client_is_unwrapped_when_its_worlds_are_gone():
    world = new_world()
    world.client().put("key", "value")
    assert hasattr(dkv.Client.put, "__wrapped__")
    gone = weakref.ref(world)
    del world
    gc.collect()
    assert gone() is None
    if not any(issubclass(type(one), World) for one in gc.get_objects()):
        assert not hasattr(dkv.Client.put, "__wrapped__")


def test_other_threads_keep_the_real_clocks_and_random_numbers():
    def observe():
        seen = queue.Queue()
        with new_world():
            threading.Thread(target=lambda: seen.put((time.time(), *draw()))).start()
            return seen.get(timeout=60)

    began, first, second = time.time(), observe(), observe()
    assert first[0] >= began
    assert all(a != b for a, b in zip(first[1:], second[1:], strict=True))


# ---- what a world cannot run ----


def in_plain_thread(function):
    errors = []

    def run():
        try:
            function()
        except Exception as error:
            errors.append(error)

    thread = threading.Thread(target=run)
    thread.start()
    thread.join()
    return errors


def test_a_plain_thread_gets_an_error(cluster3):
    world = new_world()
    client = world.client()
    errors = in_plain_thread(lambda: client.get("key"))
    with cluster3.client() as real, world:
        for call in (lambda: client.get("key"), lambda: real.get("key"), dkv.connect):
            errors += in_plain_thread(call)
    assert ["plain thread" in str(error) for error in errors] == [True] * 4


def test_a_plain_thread_that_wakes_an_event_loop_gets_the_block_an_error():
    async def main():
        loop, done = asyncio.get_running_loop(), asyncio.Event()
        assert not in_plain_thread(lambda: loop.call_soon_threadsafe(done.set))
        await done.wait()

    with pytest.raises(RuntimeError, match="plain thread"), new_world():
        asyncio.run(main())


def test_real_sockets_get_an_error():
    with socket.create_server(("127.0.0.1", 0)) as server, new_world():
        address = server.getsockname()
        with pytest.raises(RuntimeError, match="real sockets"):
            socket.socket().connect(address)
        with pytest.raises(RuntimeError, match="real sockets"):
            asyncio.run(asyncio.open_connection(*address))


def test_a_real_event_loop_gets_an_error():
    async def cell():
        with new_world():
            await asyncio.sleep(0.001)
            await dkv.aio.connect().get("key")

    with pytest.raises(RuntimeError, match="does not belong to the simulated world"):
        asyncio.run(cell())


@pytest.mark.parametrize("host_waits", [True, False])
def test_actors_that_block_on_a_lock_get_an_error(monkeypatch, host_waits):
    monkeypatch.setattr(_watchdog, "LOOK_S", 0.02)
    mutex = threading.Lock()

    def hold(delay):
        time.sleep(delay)
        with mutex:
            time.sleep(2)

    with pytest.raises(RuntimeError, match=r"blocked at .*test_programs"), new_world() as world:
        world.spawn(hold, 0 if host_waits else 1)
        hold(1 if host_waits else 0)


def retry_for_ever():
    while True:
        try:
            time.sleep(1)
        except Exception:
            continue


async def spin():
    while True:
        await asyncio.sleep(0)


@pytest.mark.parametrize(
    "program",
    [retry_for_ever, lambda: asyncio.run(asyncio.Event().wait()), lambda: asyncio.run(spin())],
)
def test_a_program_that_never_ends_is_stuck(monkeypatch, program):
    monkeypatch.setattr(_scheduler, "LIMIT_S", 10)
    with pytest.raises(RuntimeError, match="stuck"), new_world():
        program()


@pytest.fixture
def few_polls(monkeypatch):
    monkeypatch.setattr(_scheduler, "POLLS_MAX", 300)
    monkeypatch.setattr(_scheduler, "POLLING_S", 1)


def poll(client):
    while not client.get("done", None):
        time.sleep(0.01)


@pytest.mark.parametrize("is_spawned", [False, True])
def test_a_program_that_polls_for_ever_is_stuck_long_before_the_hour(few_polls, is_spawned):
    with pytest.raises(RuntimeError, match="stuck: it has polled"), new_world() as world:
        if is_spawned:
            world.spawn(poll, world.client()).result()
        poll(world.client())
    assert world.time < 5


def test_new_results_or_a_long_run_on_purpose_allow_more_waits(few_polls):
    with new_world() as world:
        client = world.client()
        for _ in range(400):
            client.increment("visits")
            time.sleep(0.01)
        world.spawn(lambda: [time.sleep(0.05) for _ in range(1000)])
        world.run(seconds=60)


def test_a_long_run_on_purpose_is_not_stuck(monkeypatch):
    monkeypatch.setattr(_scheduler, "LIMIT_S", 10)
    with new_world() as world:
        world.run(seconds=100)


def test_a_loop_around_the_clock_gets_an_error(monkeypatch):
    monkeypatch.setattr(_scheduler, "GLANCES_MAX", 1000)
    with pytest.raises(RuntimeError, match="reads the clock in a loop"), new_world():
        deadline = time.monotonic() + 1
        while time.monotonic() < deadline:
            pass


def test_worlds_cannot_be_nested_and_spawn_needs_a_block():
    with new_world(), pytest.raises(dkv.PreconditionError, match="nested"), new_world():
        pass
    with pytest.raises(dkv.PreconditionError, match="with world"):
        new_world().spawn(print)


# ---- the log ----


def test_the_log_has_the_calls_as_the_program_has_made_them():
    async def later():
        db = dkv.aio.connect()
        await db.increment("visits", 2)
        await db.list("jobs").popleft()

    with new_world() as world:
        client = world.client()
        with client.lock("till", ttl=60):
            client.list("jobs").append("x" * 1000)
        asyncio.run(later())
        world.partition(world.nodes, {client}, one_way=True)
        with pytest.raises(dkv.TimeoutError):
            client.put("key", b"value", ttl=5)
        world.heal()
        world.kill("n2")
    calls, faults = list(world._log.calls), world._log.faults
    assert [(one.client, one.name, one.key) for one in calls] == [
        (1, "lock.acquire", "till"),
        (1, "list.append", "jobs"),
        (1, "lock.release", "till"),
        (2, "increment", "visits"),
        (2, "list.popleft", "jobs"),
        (1, "put", "key"),
    ]
    assert len(calls[1].arguments) <= TEXT_MAX
    assert (calls[3].arguments, calls[3].result) == ("2", "2")
    put = calls[-1]
    assert (put.arguments, put.error, put.outcome) == ("b'value', ttl=5", "TimeoutError", "unknown")
    assert [(one.name, one.target, one.start, one.end) for one in faults] == [
        ("partition", "n1, n2, n3 -> client 1", put.start, put.end),
        ("kill", "n2", put.end, None),
    ]


def test_the_log_keeps_the_latest_calls(monkeypatch):
    monkeypatch.setattr(_log, "RECORDS_MAX", 5)
    world = new_world()
    for call in [functools.partial(world.client().increment, "visits")] * 8:
        call()
    assert ([one.result for one in world._log.calls], world._log.n_calls) == (list("45678"), 8)
