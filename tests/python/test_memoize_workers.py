"""Memoized functions travel to other processes, and survive the cancellation of a caller."""

import asyncio
import os
import subprocess
import sys

import pytest
from processes import PATIENCE_S

import dkv

PROGRAM = """
import asyncio, dataclasses, functools, inspect, multiprocessing, os, pickle, sys
from concurrent.futures import ProcessPoolExecutor
from datetime import date

import dkv

client, db = dkv.connect(timeout=60), dkv.aio.connect(timeout=60)

@client.memoize()
def decorated(depth):
    return decorated(depth - 1) if depth else os.getpid()

@db.memoize()
async def awaited(_):
    return os.getpid()

@client.memoize()
def typed(_) -> tuple[date, int]:
    return date(2030, 1, 31), os.getpid()

def plain(*_):
    return os.getpid()

def replaced(depth):
    return replaced(depth - 1) if depth else os.getpid()

replaced = client.memoize()(replaced)

@dataclasses.dataclass
class Shop:
    town: str

    @client.memoize()
    def method(self, _):
        return os.getpid()

    @client.memoize()
    def __private(self, _):
        return os.getpid()

    def unwrapped(self, _):
        return os.getpid()

def closure(offset):
    @client.memoize()
    def inner(_):
        return os.getpid() + offset
    return inner

def done(result):
    return asyncio.run(result) if inspect.iscoroutine(result) else result

def work(pickled):
    function = pickle.loads(pickled)
    found = done(function(0))
    done(function.forget(0))
    return found, done(function(0))

if __name__ == "__main__":
    functions = [decorated, awaited, typed, replaced, Shop("Ulm").method]
    functions += [client.memoize(codec="pickle")(plain), client.memoize()(Shop("Ulm").unwrapped)]
    functions += [client.memoize(name="partial")(functools.partial(plain, 1))]
    if sys.argv[1] == "cloudpickle":
        functions += [closure(1), Shop("Ulm")._Shop__private]
    dumps = __import__(sys.argv[1]).dumps
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        for function in functions:
            mine = done(function(0))
            found, computed = pool.submit(work, dumps(function)).result()
            assert mine == found != computed == done(function(0)), function
"""


@pytest.mark.parametrize("pickler", ["pickle", pytest.param("cloudpickle", marks=pytest.mark.slow)])
def test_a_worker_shares_and_forgets_the_results(cluster3, tmp_path, pickler):
    script = tmp_path / f"with_{pickler}.py"
    script.write_text(PROGRAM.replace('"partial"', f'"partial {pickler}"'))
    environment = os.environ | {"DKV_CONNECT": cluster3.address("n1")}
    command = [sys.executable, "-W", "error::RuntimeWarning", script, pickler]
    subprocess.run(command, env=environment, check=True, timeout=PATIENCE_S)


@pytest.mark.slow
@pytest.mark.parametrize("has_owner", [False, True])
def test_a_caller_that_anyio_cancels_leaves_no_lock(cluster3, client3, has_owner):
    import anyio

    async def test():
        async with dkv.aio.connect(cluster3) as db:
            scope = anyio.CancelScope()

            @db.memoize(name=None if has_owner else "cancelled")
            async def cancelled():
                scope.cancel()
                await asyncio.sleep(0)
                return 1

            with scope:
                await cancelled()
            assert scope.cancelled_caught
            with client3.snapshot() as moment:  # a slow replica may still list the lock
                assert not list(moment.keys(match="memoize:*cancelled:*.lock"))
            assert await cancelled() == 1

    asyncio.run(test())
