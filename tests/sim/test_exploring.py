"""`explore` and the pytest mark find classic bugs, pass their cures, and repeat a seed."""

import asyncio
import contextlib
import functools
import gc
import itertools
import os
import re
import signal
import subprocess
import sys
import threading
import time
import weakref
from pathlib import Path

import pytest
import sim_programs as programs
from interruptions import Sweep

import dkv
from dkv._client import client_port
from dkv.sim import _chaos, _scheduler, explore, exploring

pytestmark = pytest.mark.filterwarnings("ignore:the lock 'lock' has ended")

CURES = [programs.retry_with_id, programs.fenced_lock, programs.transfers]


def test_a_blind_retry_counts_twice_and_its_seed_repeats():
    (run,) = explore(programs.blind_retry, 100, stop=True)
    assert "10 visits were counted as 1" in str(run.error) and run.repeats
    assert any(call.outcome == "unknown" for call in run.world._log.calls)
    (again,) = explore(programs.blind_retry, [run.seed])
    assert again.world.trace_hash == run.world.trace_hash


@pytest.mark.slow
@pytest.mark.parametrize("ttl", [2, 60, None])
def test_a_lock_without_fencing_loses_an_update(ttl):
    program = functools.partial(programs.unfenced_lock, ttl=ttl)
    (run,) = explore(program, 1000, stop=True, progress=False)
    assert "were confirmed, but the total is" in str(run.error) and run.repeats


@pytest.mark.parametrize("program", CURES)
def test_the_cures_pass(program):
    assert explore(program, 15) == []


@pytest.mark.release
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("program", CURES)
def test_the_cures_pass_ten_thousand_seeds(program):
    assert explore(program, 10_000) == []


def test_a_world_lets_go_of_long_values():
    def program(world):
        db, values = dkv.connect(write="quorum", read="quorum"), set()
        db.put("short", b"kept")
        world.chaos()
        for i in range(20):
            values.add(value := bytes([i]) * 2000)
            with contextlib.suppress(dkv.Error):
                db.put("long", value)
                assert db.get("long") in values
        world.calm()
        world.run(10)
        assert {one.value + one.result for one in world.history} == {b"kept", b""}

    assert explore(program, 30) == []


def test_waiting_for_a_stalled_task_is_not_being_stuck(monkeypatch):
    monkeypatch.setattr(_scheduler, "POLLS_MAX", 1000)
    monkeypatch.setattr(_chaos, "KINDS", ("stall",))
    monkeypatch.setattr(_chaos, "GAPS", (1,))
    ends = []

    def program(world):
        world.chaos()
        put = world.spawn(dkv.connect().put, "key", "value")
        while not put.done():
            time.sleep(0.02)
        ends.append(world.time)

    assert explore(program, 12) == []
    assert max(ends) > _scheduler.POLLING_S


def test_a_stall_does_not_shorten_the_time_that_passes_on_purpose(monkeypatch):
    monkeypatch.setattr(_scheduler, "POLLS_MAX", 100)
    monkeypatch.setattr(_chaos, "KINDS", ("stall",))

    def poll():
        while not dkv.connect().exists("key"):
            time.sleep(0.5)

    def program(world):
        world.spawn(poll)
        world.chaos()
        world.run(600)

    assert explore(program, 2) == []


def test_chaos_has_every_kind_of_fault_and_calm_ends_them():
    faults = []

    def program(world):
        programs.transfers(world)
        faults.extend(world._log.faults)
        assert {world.state(node) for node in world.nodes} == {"running"}

    assert explore(program, 25) == []
    assert {one.name for one in faults} == {"kill", "power_cut", "pause", "partition", "stall"}
    assert {"-> client", "| client"} < {
        found for one in faults for found in re.findall(r"(?:->|\|) [a-z]+", one.target)
    }
    assert all(one.end is not None for one in faults)


HASHES = """
import warnings, sim_programs as programs, dkv.sim
warnings.simplefilter("ignore")
for program in programs.ALL:
    def run(world):
        worlds.append(world)
        return program(world)
    worlds = []
    dkv.sim.explore(run, {seeds}, progress=False)
    print(sorted({{(world.seed, world.trace_hash) for world in worlds}}))
"""


@pytest.mark.slow
def test_a_seed_has_the_same_trace_in_another_process_and_order():
    def hashes(seeds, hash_seed):
        return subprocess.check_output(
            [sys.executable, "-c", HASHES.format(seeds=seeds)],
            cwd=Path(programs.__file__).parent,
            env=os.environ | {"PYTHONHASHSEED": hash_seed},
        )

    assert hashes("range(10)", "1") == hashes("range(9, -1, -1)", "2")


def test_a_run_that_does_not_repeat_gives_a_warning():
    runs = itertools.count(1)

    def program(world):
        world.client().put("key", next(runs))
        raise ValueError("wrong")

    with pytest.warns(RuntimeWarning, match="seed 3 .* depends on more than its seed"):
        failed = explore(program, [3, 4])
    assert [(run.seed, run.repeats) for run in failed] == [(3, False), (4, None)]


def test_only_the_first_failed_runs_keep_their_nodes(monkeypatch):
    def program(world):
        worlds.add(world)
        world.client().put("key", "value")
        world.cycle = world
        assert world.seed > 2 and len(worlds) == 4

    monkeypatch.setattr(exploring, "WORLDS_KEPT", 2)
    worlds = weakref.WeakSet()
    _, kept, freed = explore(program, 6)
    assert kept.world.get("key") == b"value"
    assert freed.world.trace_hash and "put" in str(freed)
    with pytest.raises(RuntimeError, match="run its seed again"):
        freed.world.get("key")


def test_a_plain_thread_fails_the_run_even_if_it_hides_its_error():
    def hide(client):
        with pytest.raises(RuntimeError):
            client.get("key")

    def program(world):
        thread = threading.Thread(target=hide, args=[world.client()])
        thread.start()
        thread.join()

    (run,) = explore(program, 1)
    assert "plain thread" in str(run.error)


def test_it_works_under_the_event_loop_of_a_notebook():
    async def cell():
        failed = explore(programs.retry_with_id, 2, nodes=5)
        await asyncio.sleep(0)
        return failed

    assert asyncio.run(cell()) == []


@pytest.mark.parametrize("where", ["host", "actor", "loop"])
def test_ctrl_c_ends_it_and_names_the_failed_seeds(capsys, caplog, where):
    def interrupt():
        signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)
        while True:
            time.sleep(0.001)

    async def press():
        signal.raise_signal(signal.SIGINT)

    async def in_loop():
        await asyncio.wait([asyncio.create_task(press())])
        await asyncio.sleep(10)

    def program(world):
        assert world.seed != 1
        if world.seed < 3:
            return None
        if where == "loop":
            return in_loop()
        return interrupt() if where == "host" else world.spawn(interrupt).result()

    threads, sleep = threading.active_count(), time.sleep
    with pytest.raises(KeyboardInterrupt):
        explore(program, 1000, progress=True)
    assert capsys.readouterr().err.endswith("3 of 1,000 seeds, 1 failed: 1; interrupted\n")
    assert threading.active_count() <= threads and time.sleep is sleep
    gc.collect()
    assert not caplog.records


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
@pytest.mark.parametrize("where", ["handler", "finalizer", "collection"])
def test_ctrl_c_ends_it_even_if_the_exception_is_dropped(where):
    class Garbage:
        def __del__(self):
            signal.raise_signal(signal.SIGINT)

    def program(world):
        seeds.append(world.seed)
        if where == "handler":
            with contextlib.suppress(KeyboardInterrupt):
                signal.raise_signal(signal.SIGINT)
        elif where == "finalizer":
            Garbage()
        else:
            world.garbage, world.cycle = Garbage(), world

    seeds = []
    with pytest.raises(KeyboardInterrupt):
        explore(program, 5, progress=False)
    assert seeds == [0] and signal.getsignal(signal.SIGINT) is signal.default_int_handler


@pytest.mark.slow
@pytest.mark.skipif(sys.version_info < (3, 11), reason="a Sweep recurses in a nested handler")
def test_ctrl_c_at_any_point_of_a_call_leaves_the_world_and_restores_the_clocks():
    world, sleep = dkv.sim.World(1), time.sleep
    client = world.client()
    client.put("key", "value")
    with Sweep().installed() as sweep:
        for tag in sweep:
            sweep.interrupt(client.put, "key", tag)
            assert time.sleep is sleep and not world._scheduler.has_host
            client.put("key", tag)
            assert client.get("key") == tag
    assert sweep.count > 10


def test_bad_arguments_are_no_failed_runs():
    with pytest.raises(dkv.InvalidArgumentError, match="at least 1"):
        explore(programs.readme, 0)
    with pytest.raises(TypeError, match="a program is a function"):
        explore(5)
    with pytest.raises(TypeError, match="node"):
        explore(programs.readme, node=5)
    with pytest.raises(TypeError, match=r"pass seeds=\[5\]"):
        explore(programs.readme, seed=5)


# ---- pytest ----


@pytest.fixture
def early_client():
    return dkv.connect()


@pytest.mark.dkv_explore(seeds=3, nodes=4)
async def test_the_mark_gives_each_seed_a_new_world(dkv_world, early_client):
    assert len(dkv_world.nodes) == 4
    assert early_client.increment("visits") == 1
    assert await dkv.aio.connect().get("visits") == b"1"


def test_the_fixture_alone_runs_one_seed(dkv_world):
    dkv.connect().put("key", "value")
    assert dkv_world.get("key") == b"value"


USERS_TEST = """
import pytest

@pytest.mark.parametrize("name", ["a b"])
@pytest.mark.dkv_explore(100)
def test_it(dkv_world, name):
    print("ran", dkv_world.seed)
    assert dkv_world.seed != 5
"""


@pytest.mark.slow
def test_the_printed_command_replays_the_failure(tmp_path):
    def run(command):
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        environment = os.environ | {"PATH": path}
        done = subprocess.run(
            command, shell=True, cwd=tmp_path, env=environment, capture_output=True, text=True
        )
        assert done.returncode == 1, done.stdout
        return done.stdout

    (tmp_path / "test_user.py").write_text(USERS_TEST)
    (command,) = re.findall("replay it with: (.*)", run("pytest --strict-markers"))
    assert command == "DKV_SEED=5 pytest 'test_user.py::test_it[a b]'"
    assert set(re.findall(r"^ran (\d+)", run(command), re.MULTILINE)) == {"5"}


OTHER_TESTS = """
import unittest, dkv, pytest

@pytest.mark.dkv_explore(3)
class Old(unittest.TestCase):
    def test_old(self):
        print("has run", "outside")

@pytest.mark.dkv_explore(3)
def test_new():
    with pytest.raises(dkv.Error):
        dkv.connect().increment("visits")
"""


@pytest.mark.slow
def test_the_mark_refuses_unittest_and_shows_the_run_of_pytests_own_failures(tmp_path):
    (tmp_path / "test_user.py").write_text(OTHER_TESTS)
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-s"], cwd=tmp_path, capture_output=True, text=True
    )
    assert "1 failed, 1 error" in done.stdout and "has run outside" not in done.stdout
    assert "don't work in a unittest.TestCase" in done.stdout
    assert "increment('visits') -> 1" in done.stdout


def test_a_client_of_an_earlier_seed_fails_the_run_even_if_the_error_is_caught():
    kept = []

    def program(world):
        kept.append(world.client())
        with contextlib.suppress(Exception):
            kept[0].increment("visits")

    failed = explore(program, 3)
    assert [run.seed for run in failed] == [1, 2]
    assert all("another simulated world" in str(run.error) for run in failed)


def test_chaos_leaves_a_node_alone_that_the_program_has_killed_too():
    def program(world):
        client = world.client(write="quorum")
        world.chaos()
        for number in range(20):
            if number == 5:
                world.kill("n1")
            with contextlib.suppress(dkv.Error):
                client.put("key", number)
        world.calm()
        assert not world.alive("n1")

    assert not explore(program, 30)


def test_timelines_show_what_transactions_and_pipelines_have_sent():
    def program(world):
        client = world.client()
        client.put("other", 1)
        client.transaction(lambda tx: tx.put("account", int(tx.get("account", 0)) + 5), id="a")
        with client.pipeline() as pipeline:
            pipeline.increment("account")
        raise AssertionError

    (run,) = explore(program, 1)
    text = str(run.timeline("account"))
    assert "[GET account -> None; SET account 5] -> ok" in text
    assert "[INCRBY account 1] -> ok" in text and "other" not in text


@pytest.mark.parametrize("hung", ["n1", "n2", "n3"])
def test_a_subscription_with_a_short_timeout_passes_a_hung_node(hung):
    def program(world):
        world.pause(hung)
        world.client(timeout=1).subscribe("news").close()

    assert not explore(program, 5)


def test_a_subscription_passes_a_node_that_hangs_after_its_greeting(monkeypatch):
    greet, hung = client_port.Ports._greet, []

    def program(world):
        async def greet_and_hang(ports, connection, deadline):
            await greet(ports, connection, deadline)
            if not hung:
                hung.append(connection.node)
                world.pause(connection.node)

        hung.clear()
        monkeypatch.setattr(client_port.Ports, "_greet", greet_and_hang)
        with world.client().subscribe("news") as news:
            assert hung and world.client().publish("news", "hello") == 1
            assert next(news).value == b"hello"

    assert not explore(program, 3)


def test_a_generator_function_does_not_pass_without_running():
    def generator(world):
        yield

    async def async_generator(world):
        yield

    for program in generator, async_generator:
        (run,) = explore(program, 1)
        assert "generator function" in str(run.error)
