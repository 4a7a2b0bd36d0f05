"""The client under gevent and with the threads of asyncio, and the plugin for pytest."""

import asyncio
import inspect
import os
import re
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from processes import PATIENCE_S

import dkv
import support
from dkv import _net
from dkv._client.gevent import _parameters

GEVENT = """
from gevent import monkey
monkey.patch_all()
import os, signal, sys
import gevent, dkv

pids = [int(pid) for pid in sys.argv[2:]]
client = dkv.connect(sys.argv[1], timeout=20)

def send(number):
    for pid in pids:
        os.kill(pid, number)

def locked():
    with client.lock("green"):
        return True

def connect():
    with dkv.connect(sys.argv[1], timeout=20) as own:
        return own.nodes

client["key"] = "value"
for call in (
    lambda: client.get("key"),
    lambda: client.put("key", "value"),
    lambda: client.get_many(["key"]),
    lambda: list(client.keys()),
    lambda: all(client.status().values()),
    locked,
    connect,
):
    send(signal.SIGSTOP)  # the call can end only if another greenlet runs
    gevent.spawn_later(0.05, send, signal.SIGCONT)
    assert call()

counts = [gevent.spawn(client.increment, "count") for _ in range(200)]
assert sorted(one.get() for one in counts) == list(range(1, 201))
assert client.get("missing", None) is None
if child := os.fork():
    assert os.waitpid(child, 0)[1] == 0
else:
    signal.alarm(60)  # no test could stop this process
    os._exit(client["key"] != b"value")
"""


def python(*words, **options):
    command = [sys.executable, *map(str, words)]
    done = subprocess.run(
        command, capture_output=True, text=True, timeout=3 * PATIENCE_S, **options
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done


def test_other_greenlets_run_while_a_call_waits(cluster3):
    pids = map(cluster3.pid, cluster3.nodes)
    assert "Traceback" not in python("-c", GEVENT, cluster3.address("n1"), *pids).stderr


NO_THREAD = """
import sys
from gevent import monkey
held = monkey.get_original("_thread", "allocate_lock")()
monkey.patch_all()
import gevent, dkv
from dkv._client import gevent as _gevent

_gevent.THREADS = 1
client = gevent.spawn(dkv.connect, sys.argv[1], timeout=20).get()

def hold(timeout_ms):
    held.acquire(timeout=60)
    return timeout_ms

hold.__text_signature__ = "(timeout_ms)"
held.acquire()
holder = gevent.spawn(_gevent._cooperative(hold), 60_000)
gevent.sleep(0)
holder.kill()  # its thread, which is the only one, stays busy
client._timeout = 0.01  # for the requests of a transaction

def failure(call, *arguments):
    try:
        call(*arguments, timeout=0.01)
    except dkv.TimeoutError as error:
        return error

assert failure(client.get, "late").outcome is None
assert failure(dkv.connect, sys.argv[1])
assert failure(client.get_many, ["late"]).failures
for call, *arguments in (
    (client.put, "late", 1),
    (client.delete, "late"),
    (client.increment, "late"),
    (client.command, "SADD", "late", 1),
    (client.transaction, lambda tx: tx.put("late", 1)),
    (client.put_many, {"late": 1}),
    (client.delete_many, ["late"]),
):
    assert failure(call, *arguments).outcome == "not applied", call
results = client.put_many({"late": 1, "later": 2}, errors="return", timeout=0.01)
assert [type(one) for one in results] == [dkv.TimeoutError] * 2
assert not any(client.status(timeout=0.01).values())

gevent.spawn_later(0.1, held.release)
timeout_of = lambda timeout_ms: timeout_ms
timeout_of.__text_signature__ = "(timeout_ms)"
assert _gevent._cooperative(timeout_of)(60_000) < 60_000  # only the rest is left for the nodes
assert client.get("late", None, timeout=20) is None
"""


@pytest.mark.slow
def test_the_wait_for_a_thread_counts_towards_the_timeout(cluster3):
    assert "Traceback" not in python("-c", NO_THREAD, cluster3.address("n1")).stderr


def test_calls_of_asyncio_do_not_wait_for_the_threads_of_the_program(cluster3):
    async def calls():
        async with dkv.aio.connect(cluster3.address("n1"), timeout=PATIENCE_S) as client:
            await client.put("thread", 1)
            await client.verify()
            return all((await client.status()).values()), [k async for k in client.keys("thread")]

    async def main():
        loop, ended = asyncio.get_running_loop(), threading.Event()
        loop.set_default_executor(ThreadPoolExecutor(1))
        loop.run_in_executor(None, ended.wait)
        try:
            return await asyncio.wait_for(calls(), PATIENCE_S)
        finally:
            ended.set()

    assert asyncio.run(main()) == (True, [b"thread"])


TESTS = """
import sys

def test_without_the_fixtures_nothing_is_loaded():
    loaded = {name for name in sys.modules if name.startswith("dkv.")}
    plugin = {"dkv._pytest_plugin", "dkv._redirect", "dkv._workers"}
    assert loaded == plugin | {"dkv._version", "dkv.errors", "dkv.version"}

%s

def test_the_next_test_gets_an_empty_cluster_that_connect_finds(dkv_client):
    import dkv

    with dkv.connect() as own:
        own["other"] = 1
    assert list(dkv_client.keys()) == [b"other"]
"""


def test_pytest_finds_the_fixtures(tmp_path):
    manual = (support.ROOT / "docs/python.md").read_text()
    example = re.search(r"^def test_.*?(?=^```)", manual, re.DOTALL | re.MULTILINE)[0]
    (tmp_path / "test_shop.py").write_text(TESTS % example)
    env = os.environ | {
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"
    }  # -p takes the name of an entry point
    words = ("-p", "dkv", "--assert=plain", f"--basetemp={tmp_path}/tmp")
    assert "3 passed" in python("-m", "pytest", *words, cwd=tmp_path, env=env).stdout


@pytest.mark.long
def test_each_module_can_be_the_first_one():
    """The package imports little, so no module may rely on an order of imports."""
    code = """
import importlib, pkgutil, sys, dkv
names = [one.name for one in pkgutil.iter_modules(dkv.__path__) if one.name[0] != "_"]
for name in names:
    for loaded in [one for one in sys.modules if one.partition(".")[0] == "dkv"]:
        del sys.modules[loaded]
    assert getattr(importlib.import_module("dkv"), name).__name__ == f"dkv.{name}"
"""
    python("-c", code)


def test_gevent_finds_the_parameters_of_the_native_client():
    methods = [one for name, one in vars(_net.Client).items() if not name.startswith("_")]
    for function in _net.Client, *filter(callable, methods):
        expected = [name for name in inspect.signature(function).parameters if name != "self"]
        assert [name for name in _parameters(function) if name != "self"] == expected
