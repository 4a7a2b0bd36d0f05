"""The client ports of simulated nodes, with dkv's own clients and with redis-py."""

import asyncio
import contextlib
import gc
import time

import pytest
import redis
from processes import run_python
from redis.backoff import NoBackoff
from redis.retry import Retry

import dkv
from dkv.sim import World, explore

ONCE = {"retry": Retry(NoBackoff(), 0), "socket_timeout": 2, "socket_connect_timeout": 2}


@pytest.fixture
def world():
    with World(3, seed=1, in_sync=True) as entered:
        yield entered


def logged(world):
    return [(one.name, one.key, one.result or one.outcome) for one in world._log.calls]


# ---- dkv's own clients ----


def test_pipelines_commands_and_large_values_need_no_block():
    world = World(5)
    client, large = world.client(max_value="4MiB"), bytes(range(256)) * 12_000
    client.put("large", large)
    pipe = client.pipeline()
    pipe.increment("n"), pipe.get("large")
    assert pipe.execute() == [1, large] and client.command("DBSIZE") == 2
    assert [name for name, *_ in logged(world)] == ["put", "pipeline.execute", "command"]


def test_tasks_get_messages_events_and_items(world):
    async def main():
        db = dkv.aio.connect()
        await db.enable_events()
        async with db.subscribe("news") as messages, db.events("k") as events:
            popping = asyncio.ensure_future(db.command("BLPOP", "jobs", 0))
            await asyncio.sleep(100)
            assert await db.publish("news", "hello") == 1
            await db.put("k", 1), await db.list("jobs").append("job")
            assert (await anext(messages)).value == b"hello"
            assert (await anext(events)).key in ("k", b"k")
            assert await popping == [b"jobs", b"job"]

    asyncio.run(main())


@pytest.mark.parametrize("fault", ["kill", "power_cut", "pause"])
def test_a_subscription_leaves_a_node_that_fails(world, fault):
    client = world.client()
    with client.subscribe("news") as messages:
        getattr(world, fault)(messages._connection.node)
        with pytest.warns(RuntimeWarning, match="may have missed"):
            message = world.spawn(next, messages)
            time.sleep(60)
        assert client.publish("news", "again") == 1 and message.result().value == b"again"


def test_closing_a_client_ends_its_pipeline(world):
    client = world.client(timeout=60)
    client.command("PING")
    world.partition(world.nodes, {client})
    running = world.spawn(client.command, "PING")
    time.sleep(0.1)
    client.close()
    assert isinstance(running.exception(0.1), dkv.Error)


def test_pipelines_at_quorum_count_once_under_faults():
    def program(world):
        client, confirmed, doubtful = world.client(write="quorum"), 0, 0
        world.chaos()
        for _ in range(10):
            pipe = client.pipeline()
            pipe.increment("a"), pipe.increment("b")
            with contextlib.suppress(dkv.Error):
                first, _ = pipe.execute(errors="return")
                confirmed += isinstance(first, int)
                doubtful += getattr(first, "outcome", None) == "unknown"
        world.calm()
        assert confirmed <= int(client.get("a", 0, read="quorum")) <= confirmed + doubtful
        faults.update(one.name for one in world._log.faults)

    faults = set()
    assert explore(program, 25) == [] and faults >= {"kill", "pause", "partition", "power_cut"}


# ---- redis-py ----


@pytest.mark.parametrize("protocol", [2, 3])
def test_redis_py_runs_transactions_scripts_and_locks(protocol):
    world = World(5, seed=protocol)
    one, other = world.redis("n1", protocol=protocol), world.redis(protocol=protocol)
    assert one.pipeline().incr("a").incrby("b", 2).execute() == [1, 2]
    with one.pipeline() as pipe, pytest.raises(redis.WatchError):
        pipe.watch("a"), other.incr("a"), pipe.multi(), pipe.set("a", 0), pipe.execute()
    assert other.register_script("return redis.call('incr', KEYS[1])")(["a"]) == 3
    with one.lock("lock", timeout=600):
        assert not other.lock("lock").acquire(blocking_timeout=5) and world.time > 4
    assert sorted(other.scan_iter()) == [b"a", b"b"] and world.client().get("a") == b"3"
    assert one.flushdb() and other.keys() == []


def test_pops_and_subscribers_wait_in_simulated_time(world):
    worker, listener = world.redis("n1", socket_timeout=None), world.redis("n2").pubsub()
    assert worker.blpop("jobs", 600) is None and 600 < world.time < 601
    listener.subscribe("news")
    assert listener.get_message(timeout=1)["type"] == "subscribe"
    job, message = world.spawn(worker.blpop, "jobs"), world.spawn(next, listener.listen())
    world.run(1)
    sender = world.redis("n3")
    sender.pipeline().rpush("jobs", "job").publish("news", "hello").execute()
    assert job.result() == (b"jobs", b"job") and message.result()["data"] == b"hello"


def test_a_pop_whose_client_has_gone_takes_nothing(world):
    with pytest.raises(redis.TimeoutError):
        world.redis("n1", **ONCE).blpop("jobs")
    world.run(1)
    other = world.redis("n2")
    other.rpush("jobs", "job"), world.run(1)
    assert other.llen("jobs") == 1


def test_a_cache_in_the_client_learns_of_writes(world):
    cached = world.redis("n1", protocol=3, single_connection_client=True)
    cached.client_tracking_on()
    assert cached.get("k") is None
    world.redis("n2").set("k", 1)
    assert cached.connection.can_read(1)


@pytest.mark.parametrize(
    ("fault", "error"),
    [
        ("kill", redis.ConnectionError),
        ("stop", redis.ConnectionError),
        ("power_cut", redis.TimeoutError),
        ("pause", redis.TimeoutError),
    ],
)
def test_only_the_end_of_a_process_closes_its_connections(world, fault, error):
    client = world.redis("n1", **ONCE)
    client.set("k", "old")
    getattr(world, fault)("n1")
    with pytest.raises(error):
        client.set("k", "given up")
    world.run(1)
    (world.resume if fault == "pause" else world.start)("n1")
    world.run(10)
    assert client.get("k") == b"old"


def test_a_connection_from_before_a_reboot_is_reset(world):
    client = world.redis("n1", **ONCE)
    client.ping(), world.power_cut("n1"), world.start("n1")
    with pytest.raises(redis.ConnectionError):
        client.ping()
    assert client.ping()


def test_a_node_without_a_majority_refuses_writes_and_lists_its_keys(world):
    client = world.redis("n1")
    client.set("k", 1)
    world.partition({"n1"}, {"n2", "n3"})
    world.run(10)
    with pytest.raises(redis.ResponseError):
        client.incr("k")
    assert client.keys() == [b"k"]


@pytest.mark.parametrize("loses_answers", [False, True])
def test_redis_py_can_be_cut_off(world, loses_answers):
    client = world.redis(**ONCE)
    client.ping()
    world.partition(world.nodes, {client}, one_way=loses_answers)
    with pytest.raises(redis.TimeoutError):
        client.incr("n")
    assert world.redis().get("n") == (b"1" if loses_answers else None)
    world.heal()
    assert client.ping()


def test_the_log_shows_that_redis_py_has_sent_a_command_twice(world):
    client = world.redis(socket_timeout=1, retry=Retry(NoBackoff(), 5))
    client.ping()
    world.partition(world.nodes, {client}, one_way=True)
    world.spawn(lambda: (time.sleep(1.5), world.heal()))
    assert client.incr("n") == 2
    assert logged(world) == [("PING", "", "True"), ("INCRBY", "n", "unknown"), ("INCRBY", "n", "2")]


def test_addresses_and_strangers_are_refused(world):
    with pytest.raises(dkv.InvalidArgumentError, match="host="):
        world.redis(host="localhost")
    with pytest.raises(dkv.InvalidArgumentError, match="n9"):
        world.redis("n9")
    with pytest.raises(dkv.InvalidArgumentError, match="no node or client"):
        world.partition(world.nodes, {redis.Redis()})


# ---- repetition ----

PROGRAM = """
import contextlib, dkv.sim

def program(world):
    client = world.redis(socket_timeout=3)
    world.chaos()
    for _ in range(5):
        with contextlib.suppress(Exception), client.lock("lock", timeout=5):
            client.incr("n"), world.client().pipeline().put("k", 1)
    world.calm()
    print(world.trace_hash)

dkv.sim.explore(program, [1, 2, 3] * 2, progress=False)
"""


@pytest.mark.slow
def test_runs_repeat_although_the_first_one_imports_redis_py():
    first, second = (run_python(PROGRAM).stdout.split() for _ in range(2))
    assert first == second and first[:3] == first[3:] and len(set(first)) == 3


def test_the_garbage_collector_does_not_change_a_run():
    def trace(collect):
        with World(3) as world:
            garbage = [world.redis(), world.client()]
            garbage[0].ping(), garbage[1].command("PING"), garbage.append(garbage)
            del garbage
            collect(), world.run(1)
            return world.trace_hash

    assert trace(gc.collect) == trace(bool)
