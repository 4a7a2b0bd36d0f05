"""Nothing that a program starts in a simulated world reaches a real cluster."""

import asyncio
import concurrent.futures
import gc
import multiprocessing
import multiprocessing.pool
import os
import shlex
import signal
import socket
import subprocess
import sys
import threading

import anyio.from_thread
import anyio.to_thread
import pytest
import redis

import dkv
import dkv.aio
import dkv.bench
from dkv.sim import World, explore


@pytest.fixture
def real(cluster3):
    """A connected client. The test fails if anything has written the key "leak"."""
    with cluster3.client() as client:
        client.delete("leak")
        yield client
        assert client.get("leak", None) is None


def leak(address):
    with dkv.connect(address) as client:
        client.increment("leak")


def error_of(program):
    (run,) = explore(lambda _: program(), 1, progress=False)
    assert isinstance(run.error, RuntimeError)
    return str(run.error)


def start(function):
    """Runs a function in a plain thread. Returns the thread, and a list that gets its error."""
    errors = []

    def run():
        try:
            function()
        except RuntimeError as error:
            errors.append(str(error))

    thread = threading.Thread(target=run)
    thread.start()
    return thread, errors


def test_a_thread_of_a_thread_fails_the_run(real):
    def outer():
        start(lambda: real.increment("leak"))[0].join()

    assert "plain thread" in error_of(lambda: start(outer)[0].join())


def test_threads_that_outlive_the_world_stay_fenced_in(real, cluster3):
    before, ended = threading.Thread.start, threading.Event()
    calls = lambda: real.increment("leak"), lambda: leak(cluster3.address("n1"))
    with World(3):
        late = [start(lambda call=call: ended.wait() and call()) for call in calls]
    assert real.get("leak", None) is None
    ended.set()
    for thread, errors in late:
        thread.join()
        assert "plain thread" in errors[0]
    assert threading.Thread.start is before


def test_an_older_event_loop_refuses_only_the_work_of_the_program(real, cluster3):
    async def use(db, name):
        return await getattr(db, name)("leak")

    db = dkv.aio.connect(cluster3.address("n1"))
    with anyio.from_thread.start_blocking_portal() as portal:  # as in FastAPI's TestClient
        portal.call(use, db, "delete")
        for work in (use, db, "increment"), (anyio.to_thread.run_sync, real.increment, "leak"):
            with World(3):
                future = portal.start_task_soon(*work)
                while not future.done():
                    os.sched_yield()
            assert "plain thread" in str(future.exception())
        assert portal.call(anyio.to_thread.run_sync, real.get, "leak", None) is None
        portal.call(db.close)


def test_work_for_an_older_event_loop_stays_fenced_in_after_the_world(real):
    async def late():
        await ended.wait()
        real.increment("leak")

    gc.collect()  # of an earlier test's work, which holds the fence
    before = threading.Thread.start
    with anyio.from_thread.start_blocking_portal() as portal:
        ended = portal.call(asyncio.Event)
        with World(3):
            future = portal.start_task_soon(late)
        portal.call(ended.set)
        assert "plain thread" in str(future.exception())
    del future
    gc.collect()
    assert threading.Thread.start is before


def test_a_client_of_a_real_event_loop_gets_an_error(real, cluster3):
    async def cell():
        await db
        with World(3), pytest.raises(RuntimeError, match="does not belong"):
            await db.increment("leak")

    db, loop = dkv.aio.connect(cluster3.address("n1")), asyncio.new_event_loop()
    loop.run_until_complete(cell())
    assert "does not belong" in error_of(lambda: db.increment("leak"))  # its loop is idle
    assert loop.run_until_complete(db.get("leak", None)) is None
    loop.run_until_complete(db.close())
    loop.close()


def test_older_pools_of_threads_refuse_only_the_work_of_the_program(real):
    with concurrent.futures.ThreadPoolExecutor(1) as executor:

        def submit():
            executor.submit(real.increment, "leak").result()

        executor.submit(int).result()
        assert "plain thread" in error_of(lambda: start(submit)[0].join())
        assert executor.submit(real.get, "leak", None).result() is None
    with multiprocessing.pool.ThreadPool(1) as pool:
        assert "plain thread" in error_of(lambda: pool.apply(real.increment, ["leak"]))
        assert pool.apply(real.get, ["leak", None]) is None


def test_a_benchmark_gets_an_error(cluster3):
    assert "real sockets" in error_of(lambda: dkv.bench.run(cluster3.address("n1")))


def test_an_older_unix_socket_gets_an_error():
    with socket.socket(socket.AF_UNIX) as server, socket.socket(socket.AF_UNIX) as client:
        server.bind("")
        server.listen()
        client.connect(server.getsockname())
        assert "real sockets" in error_of(lambda: client.sendall(b"PING"))


@pytest.mark.slow
def test_sigterm_inside_a_world_stops_a_real_cluster(tmp_path):
    code = f"""if True:
        import dkv, os, signal, time
        def end():
            os.kill(os.getpid(), signal.SIGTERM)
            while True:
                time.sleep(0)
        with dkv.Cluster(2, directory={str(tmp_path)!r}), dkv.sim.World(3) as world:
            world.spawn(end).result()"""
    assert subprocess.call([sys.executable, "-c", code], timeout=50) == -signal.SIGTERM


def test_an_older_thread_keeps_its_real_cluster(real):
    entered = threading.Lock()
    entered.acquire()
    thread, errors = start(lambda: entered.acquire() and real.put("bystander", "real"))
    with World(3) as world:
        entered.release()
        thread.join()
    assert (errors, real.get("bystander"), world._scheduler.refusal) == ([], b"real", None)


def test_an_older_thread_gets_an_error_while_the_program_uses_its_client(real):
    used = threading.Lock()
    used.acquire()
    real.put("shared", "real")
    thread, errors = start(lambda: used.acquire() and real.increment("leak"))
    with World(3) as world:
        real.put("shared", "simulated")
        used.release()
        thread.join()
    assert world._scheduler.refusal
    assert "plain thread" in errors[0] and real.get("shared") == b"real"


def test_an_older_connection_of_redis_py_gets_an_error(real, cluster3):
    with redis.Redis.from_url(f"redis://{cluster3.plain_address('n1')}") as client:

        def increment():
            client.incr("leak")

        client.ping()
        assert "real sockets" in error_of(increment)
        client.ping()
        assert "plain thread" in error_of(lambda: start(increment)[0].join())


@pytest.mark.parametrize("method", ["fork", "spawn", "forkserver"])
def test_multiprocessing_gets_an_error(real, cluster3, method):
    context = multiprocessing.get_context(method)
    process = context.Process(target=leak, args=[cluster3.address("n1")])
    assert "other processes" in error_of(process.start)


@pytest.mark.slow
def test_older_pools_of_processes_get_an_error_and_work_afterwards(real, cluster3):
    import joblib

    context, address = multiprocessing.get_context("spawn"), cluster3.address("n1")
    with (
        context.Pool(1) as pool,
        concurrent.futures.ProcessPoolExecutor(1, context) as executor,
        joblib.Parallel(2) as parallel,
    ):
        for call in (
            lambda function, argument: pool.apply(function, [argument]),
            lambda function, argument: executor.submit(function, argument).result(),
            lambda function, argument: parallel([joblib.delayed(function)(argument)])[0],
        ):
            assert call(abs, -1) == 1
            assert "other processes" in error_of(lambda call=call: call(leak, address))
            assert call(abs, -2) == 2
    joblib.externals.loky.get_reusable_executor().shutdown()


@pytest.mark.parametrize(
    "run",
    [
        subprocess.call,
        pytest.param(lambda words: subprocess.call(words, env={}), marks=pytest.mark.slow),
        pytest.param(lambda words: os.system(shlex.join(words)), marks=pytest.mark.slow),
        pytest.param(
            lambda words: os.waitpid(os.posix_spawnp(words[0], words, os.environ), 0)[1],
            marks=pytest.mark.slow,
        ),
    ],
)
def test_other_programs_run_but_their_clients_get_an_error(real, cluster3, capfd, run):
    code = f"import dkv; dkv.connect({cluster3.address('n1')!r}).increment('leak')"
    with World(3):
        assert run(["uname"]) == 0
        assert run([sys.executable, "-c", code]) != 0
    assert "RuntimeError: a program in a simulated world" in capfd.readouterr().err
