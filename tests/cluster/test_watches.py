"""Watches on real processes: the calls, their ends, and faults of nodes."""

import asyncio
import functools
import os
import signal
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from processes import (
    PATIENCE_S,
    command_environment,
    run_python,
    signal_when_asleep,
    wait_for_success,
    wait_until,
)

import dkv
from dkv import errors
from dkv.watches import KEYS_MAX


def total(client, metric):
    return sum(one[metric] for one in client.status().values() if one)


def reach(watch, value):
    """Takes changes up to this value, and returns all their values."""
    values = [next(watch).value]
    while values[-1] != value:
        values.append(next(watch).value)
    return values


def test_the_current_states_come_first_and_then_each_later_one(client3):
    client3.put("b", "")
    with client3.watch("a", b"b", "a", timeout=PATIENCE_S) as watch:
        assert [next(watch), next(watch)] == [("a", None, False), (b"b", b"", True)]
        client3.put("b", "")  # no change
        client3.put("a", "1")
        assert next(watch) == ("a", b"1", True)
        client3.delete("b")
        assert next(watch) == (b"b", None, False)
        client3.expire("a", 0.05)
        assert next(watch) == ("a", None, False)
    assert list(watch) == []
    wait_until(lambda: total(client3, "key_subscriptions") == 0, "the replicas forget the watch")


def test_codecs_collections_mappings_and_databases(cluster3, client3):
    client3.hash("hash", codec="json")["n"] = [1]
    client3.set("set", codec="json").add(2)
    client3.sorted_set("ranks", codec="json")["x"] = 1.5
    client3.list("list", codec="json").extend([3, None])
    client3.put_many({"null": "null", "broken": "{"})
    keys = ("hash", "set", "ranks", "list", "null", "broken")
    with client3.watch(*keys, codec="json", timeout=PATIENCE_S) as watch:
        found = [next(watch)[1:] for _ in range(5)]
        assert found == [(one, True) for one in ({"n": [1]}, {2}, {"x": 1.5}, [3, None], None)]
        with pytest.raises(errors.InvalidArgumentError, match="'broken'"):
            next(watch)
        client3.put("broken", "{}")
        assert next(watch).value == {}
    with dkv.connect(cluster3.address("n1"), database=3) as other:
        flags = other.mapping("nu", codec="json")
        with flags.watch("ll", timeout=PATIENCE_S) as watch:
            assert next(watch) == ("ll", None, False)
            flags["ll"] = True
            assert next(watch) == ("ll", True, True)


def test_a_transaction_changes_only_the_keys_that_it_writes(client3):
    def add(tx):
        tx.put("sum", int(tx.get("sum")) + int(tx.get("step")))

    client3.put_many({"sum": 0, "step": 1})
    with (
        client3.watch("step", "sum", codec="json", timeout=PATIENCE_S) as watch,
        ThreadPoolExecutor(2) as pool,
    ):
        assert [next(watch).value, next(watch).value] == [1, 0]
        calls = [pool.submit(client3.transaction, add) for _ in range(30)]
        changes = [next(watch)]
        while changes[-1].value != 30:
            changes.append(next(watch))
        assert {change.key for change in changes} == {"sum"}
        assert changes == sorted(set(changes))
        assert [call.result() for call in calls] == [None] * 30
        client3.put("step", 2)
        assert next(watch) == ("step", 2, True)


def test_wrong_arguments_are_refused(client3):
    for keys in ((), [str(i) for i in range(KEYS_MAX + 1)]):
        with pytest.raises(errors.InvalidArgumentError, match="1 to 1,000 keys"):
            client3.watch(*keys)
    with pytest.raises(TypeError, match="a key must be"):
        client3.watch(["a", "b"])
    with pytest.raises(errors.InvalidArgumentError, match="the key is empty"):
        next(client3.watch(""))


def test_a_watch_goes_on_after_its_timeout(client3):
    with client3.watch("quiet", timeout=0.01) as watch:
        wait_for_success(lambda: next(watch))
        with pytest.raises(errors.TimeoutError, match=r"no change for 0\.01 s"):
            next(watch)
        client3.put("quiet", "no more")
        changes = []
        wait_for_success(lambda: changes.append(next(watch)))
        assert changes == [("quiet", b"no more", True)]


def test_waits_take_no_slots_and_are_neither_slow_nor_hedged(tmp_path):
    keys = [f"key {i}" for i in range(KEYS_MAX)]
    with (
        dkv.Cluster(1, directory=tmp_path, limits={"requests": 16}) as cluster,
        cluster.client() as client,
        client.watch(*keys, timeout=PATIENCE_S) as one,
        client.watch(*keys, timeout=PATIENCE_S) as two,
        ThreadPoolExecutor(2) as pool,
    ):
        for watch in (one, two):
            assert [next(watch).key for _ in keys] == keys
        changes = [pool.submit(next, watch) for watch in (one, two)]
        wait_until(lambda: total(client, "waits") == 2 * KEYS_MAX, "all keys have their waits")
        assert (total(client, "watched_keys"), total(client, "requests")) == (KEYS_MAX, 0)
        client.put("key 7", "new")
        assert [change.result() for change in changes] == [("key 7", b"new", True)] * 2
        assert tuple(client.stats()) == (0, 0, 0)
        assert (total(client, "gets"), total(client, "failed")) == (0, 0)


def test_another_thread_ends_the_loop(cluster3):
    with cluster3.client() as client, ThreadPoolExecutor(2) as pool:
        one, two = client.watch("never"), client.watch("never")
        next(one), next(two)
        loops = [pool.submit(list, watch) for watch in (one, two)]
        wait_until(lambda: total(client, "waits") >= 2, "both wait")
        one.close()
        assert loops[0].result() == []
        client.close()
        with pytest.raises(errors.PreconditionError, match="closed"):
            loops[1].result()


FORK = """
import os, signal, sys, dkv
client = dkv.connect(sys.argv[1])
watch = client.watch("forked", "idle")
next(watch), next(watch)
client.put("forked", "1")
assert next(watch).value == b"1"  # "idle" has a wait now
child = os.fork()
signal.alarm(60)
if not child:
    client.put("idle", "2")
assert next(watch) == ("idle", b"2", True)
if not child:
    os._exit(0)
assert os.waitpid(child, 0)[1] == 0
"""

GEVENT = """
from gevent import monkey
monkey.patch_all()
import sys, gevent, dkv
client = dkv.connect(sys.argv[1], timeout=20)
def follow():
    return next(change for change in client.watch("green") if change.exists).value
many = [gevent.spawn(follow) for _ in range(100)]
gevent.sleep(0.05)
client.put("green", "1")
assert [one.get() for one in many] == [b"1"] * 100
"""


@pytest.mark.slow
@pytest.mark.parametrize("program", [FORK, GEVENT], ids=["fork", "gevent"])
def test_in_other_programs(cluster3, program):
    done = run_python(program, cluster3.address("n1"))
    assert (done.returncode, done.stderr) == (0, "")


def test_asyncio(cluster3):
    async def main():
        async with dkv.aio.connect(cluster3.address("n2")) as db:
            seen = []
            async with db.watch("async", "other", codec="str") as watch:
                async for change in watch:
                    seen.append(change[:2])
                    if len(seen) == 2:
                        with pytest.raises(asyncio.TimeoutError):  # cancels only the step
                            await asyncio.wait_for(anext(watch), 0.01)
                        await db.put("async", "1")
                    elif len(seen) == 3:
                        asyncio.get_running_loop().call_soon(watch.close)
            assert seen == [("async", None), ("other", None), ("async", "1")]
            watch = db.mapping("as", codec="json").watch("ync")
            assert await anext(watch) == ("ync", 1, True)
            step = asyncio.ensure_future(anext(watch))
            await asyncio.sleep(0)
        with pytest.raises(errors.PreconditionError, match="closed"):
            await step

    asyncio.run(asyncio.wait_for(main(), PATIENCE_S))


def test_the_shell_follows_a_key_until_ctrl_c(cluster3, client3):
    with subprocess.Popen(
        [sys.executable, "-m", "dkv", "get", "--follow", "shell"],
        env=command_environment(cluster3),
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as process:
        try:
            assert process.stderr.readline() == "dkv: there is no key 'shell'\n"
            client3.list("shell").append("a")
            assert process.stdout.readline() == '{"type": "list", "items": ["a"]}\n'
            client3.put("shell", "text")
            assert process.stdout.readline() == "text\n"
            signal_when_asleep(process, signal.SIGINT)
            assert process.wait(PATIENCE_S) == 130
        finally:
            process.kill()


def test_locks_and_memoize_wait_with_a_watch(cluster3, client3):
    computes = threading.Event()

    @client3.memoize(name="slow")
    def slow():
        computes.set()
        wait_until(lambda: total(client3, "waits") >= 2, "the other caller waits")
        return os.urandom(4).hex()

    with ThreadPoolExecutor(1) as pool:
        wait_until(lambda: total(client3, "waits") == 0, "earlier watches have ended")
        other = pool.submit(lambda: computes.wait() and slow())
        assert slow() == other.result()
        wait_until(lambda: total(client3, "waits") == 0, "these watches have ended")
        with client3.lock("watched"):
            other = pool.submit(client3.lock("watched", ttl=1, timeout=PATIENCE_S).acquire)
            wait_until(lambda: total(client3, "waits"), "the other program waits")
        assert other.result()


@pytest.mark.slow
def test_a_watcher_never_goes_back_and_reaches_each_last_state(tmp_path):
    with (
        dkv.Cluster(4, 3, directory=tmp_path) as cluster,
        cluster.client(write="quorum") as writer,
        cluster.client() as client,
        client.watch("n", codec="json", timeout=PATIENCE_S) as watch,
        ThreadPoolExecutor(1) as pool,
    ):
        owner = client.ring.replicas("n")[0]
        number = 0
        writer.put("n", number)
        values = reach(watch, number)

        def write_until(condition):
            nonlocal number
            while True:
                number += 1
                wait_for_success(functools.partial(writer.put, "n", number, timeout=1))
                values.extend(reach(watch, number))
                if condition():
                    return

        for step in (cluster.rolling_restart, lambda: cluster.remove(owner)):
            running = pool.submit(step)
            write_until(lambda running=running: running.done() or threading.Event().wait(0.02))
            running.result()
        owner = client.ring.replicas("n")[0]
        for begin, end in ((cluster.kill, cluster.start), (cluster.pause, cluster.resume)):
            begin(owner)
            write_until(lambda: True)
            end(owner)
            write_until(lambda: True)
            cluster.wait_ready()
        assert values == sorted(set(values))
