"""Histories of real and simulated clients."""

import asyncio
import contextlib
import pickle
import random
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import dkv
import dkv.aio
from dkv._history import linear
from dkv.history import History, UndecidedError
from dkv.sim import World, explore


@pytest.fixture
def world():
    with World(3, in_sync=True) as world:
        yield world


def puts_and_gets(client, first):
    for value in range(first, first + 10):
        with contextlib.suppress(dkv.Error):
            client.put("x", value) if random.random() < 0.5 else client.get("x")


def everything(client, first):
    for value in range(first, first + 10):
        with contextlib.suppress(dkv.Error):
            old = client.get_versioned("x") if value % 2 else None
            match random.randrange(6):
                case 0:
                    client.put("x", value, if_version=old and old.version, if_absent=not old)
                case 1:
                    client.delete("x", if_version=old and old.version)
                case 2:
                    client.put_many({"x": value, "y": value})
                case 3:
                    client.get_many(["x", "y"]), client.exists("x")
                case _:
                    client.increment("x")


def register(level, work=puts_and_gets):
    def program(world):
        history = History()
        clients = [history.record(world.client(write=level, read=level)) for _ in range(3)]
        clients[0].delete("x", write="all")
        world.chaos()
        for future in [world.spawn(work, one, 100 * i) for i, one in enumerate(clients)]:
            future.result()
        assert not history.violations()
        assert work is everything or max(history.staleness("x")) == 0

    return program


@pytest.mark.slow
def test_the_level_one_is_not_linearizable():
    (run,) = explore(register("one"), 1000, stop=True, progress=False)
    assert isinstance(run.error, AssertionError)
    assert "put('x', " in str(run), "the world's log has the calls of a recorded client"


@pytest.mark.parametrize("work", [puts_and_gets, everything])
@pytest.mark.parametrize("seeds", [10, pytest.param(1000, marks=pytest.mark.release)])
def test_quorums_are_linearizable(work, seeds):
    assert explore(register("quorum", work), seeds, progress=False) == []


@pytest.mark.parametrize("kind", [World, pytest.param(dkv.Cluster, marks=pytest.mark.slow)])
def test_one_experiment_runs_on_both_and_a_falsified_read_is_found(kind):
    history = History()
    with kind(3) as cluster, history.record(cluster.client(write="quorum", read="quorum")) as db:
        with ThreadPoolExecutor(8) as pool:
            futures = [pool.submit(puts_and_gets, db, 100 * i) for i in range(16)]
            futures[0].result()
            cluster.kill("n2")
        db.put("x", "old"), db.put("x", "new"), db.get("x")
    assert len(history.calls) == 163
    assert history.is_linearizable("x") is True
    assert max(history.staleness("x")) == 0

    history._record.steps[0, b"x"][-1].found = b"old"
    (violation,) = history.violations()
    assert violation.calls == tuple(history.calls[-3:])
    assert history.is_linearizable("x") is False


def test_a_stale_read_has_its_age_and_names_its_rivals(world):
    history = History()
    client = history.record(world.client(write="quorum", read="one"))
    client.put("x", "old", write="all")
    owner = world.ring.owner("x")
    world.partition({owner}, set(world.nodes) - {owner})
    world.run(seconds=10)
    writer = history.record(world.client(write="quorum"))
    world.partition({owner}, {writer})
    writer.put("x", "new")
    time.sleep(2)
    assert (client.get("x"), writer.get("x")) == (b"old", b"new")
    assert history.staleness("x") == [pytest.approx(2, abs=0.01), 0]
    lines = str(history.violations()[0]).splitlines()
    assert lines[0] == "the calls for the key 'x' are not linearizable"
    assert "client 2  put('x', 'new')" in lines[2]
    assert lines[3].startswith("!")
    assert "get('x') -> b'old'" in lines[3]
    assert "get('x') -&gt; b&#x27;new&#x27;".replace("'", "&#x27;") in history._repr_svg_()


def test_a_value_from_before_is_fine_but_a_hidden_writer_is_not(world):
    history, hidden = History(), world.client()
    hidden.put("x", 41)
    client = history.record(world.client())
    assert (client["x"], client.counter("x").add(), client.get("y", b"0")) == (b"41", 42, b"0")
    assert history.is_linearizable()
    hidden.put("y", b"0")
    assert client.get("y", b"0") == b"0"
    assert [one.key for one in history.violations()] == [b"y"]


def test_a_write_with_an_unknown_outcome_may_count(world):
    history = History()
    client = history.record(world.client(write="quorum", timeout=1))
    client.put("x", 0)
    world.partition(world.nodes, {client}, one_way=True)
    with pytest.raises(dkv.Error):
        client.increment("x")
    world.heal()
    assert (client.get("x"), client.increment("x")) == (b"1", 2)
    assert history.is_linearizable()
    with pytest.raises(UndecidedError, match="no known write"):
        history.staleness()


def test_a_version_admits_one_write(world):
    history = History()
    client = history.record(world.client())
    first = client.put("x", "same").version
    client.put("x", "same", if_version=client.put("x", "same", if_version=first).version)
    assert history.is_linearizable()
    history._record.steps[0, b"x"][-1].if_version = first
    assert not history.is_linearizable()


async def use_asyncio(client):
    """The first calls begin before the client has connected."""
    assert sorted(await asyncio.gather(*(client.increment("n") for _ in range(3)))) == [1, 2, 3]
    await asyncio.gather(*(client.put("x", number) for number in range(50)))
    await client.put_many({"y": 1})
    assert (await client.get("z", b"0"), await client.exists("y")) == (b"0", True)
    assert await client.get_many(iter("nz")) == [b"3", None]
    await client.get("x")
    client.put("x", "cancelled").cancel()
    await client.hash("h").update(a=b"1")
    async with client.pipeline() as pipe:
        pipe.put("p", 1)
    assert [key async for key in client.keys("k")] == []
    await client.close()


@pytest.mark.parametrize("kind", [World, pytest.param(dkv.Cluster, marks=pytest.mark.slow)])
def test_asyncio_clients_are_recorded_once(kind):
    history = History()
    with kind(3) as cluster:
        seeds = None if kind is World else cluster
        asyncio.run(use_asyncio(history.record(dkv.aio.connect(seeds))))
    assert [call.name for call in history.calls].count("increment") == 3
    assert [call.outcome for call in history.calls if call.key == "x"][-1] == "unknown"
    assert all(map(history.is_linearizable, "nxyz"))
    for key in "hpk":
        with pytest.raises(UndecidedError, match="cannot model"):
            history.is_linearizable(key)


def in_pipeline(client):
    with client.pipeline() as pipe:
        pipe.put("x", 1)


UNMODELLED = {
    "ttl": lambda client: client.put("x", 1, ttl=5),
    "bulk ttl": lambda client: client.put_many({"x": 1}, ttl=5),
    "expire": lambda client: client.expire("x", None),
    "ask ttl": lambda client: client.increment("x", ttl=5),
    "transaction": lambda client: client.transaction(lambda tx: tx.put("x", 1)),
    "collection": lambda client: client.list("x").append(b"a"),
    "command": lambda client: client.command("MSET", "w", 1, "x", 1),
    "flush": lambda client: client.command("FLUSHDB"),
    "pipeline": in_pipeline,
    "lock": lambda client: client.lock("x", ttl=1).acquire(),
    "scan": lambda client: list(client.scan("x")),
    "watch": lambda client: client.watch("x").close(),
    "long value": lambda client: client.put("x", bytes(1_100_000)),
}


@pytest.mark.parametrize("name", UNMODELLED)
def test_a_call_without_a_model_makes_its_keys_undecided(world, name):
    history = History()
    client = history.record(world.client(max_value="2MiB"))
    client.delete("x"), client.get("x", None), client.get("other", None)
    UNMODELLED[name](client)
    for check in (history.is_linearizable, history.violations, history.staleness):
        for key in ("x", None):
            with pytest.raises(UndecidedError, match=r"undecided: the checks cannot model \w+\("):
                check(key)
    assert name == "flush" or history.is_linearizable("other")


def test_objects_from_before_the_recording_are_recorded(world):
    history, client = History(), world.client()
    jobs, pipe = client.list("jobs"), client.pipeline()
    history.record(history.record(client))
    jobs.append(b"a"), pipe.put("x", 1), pipe.execute()
    assert [call.key for call in history.calls] == ["jobs", "x"]


def test_nothing_passes_without_answers_or_with_a_search_that_gave_up(world, monkeypatch):
    history = History()
    client = history.record(world.client(timeout=0.1))
    with pytest.raises(UndecidedError, match="has no calls"):
        history.is_linearizable()
    client.put("x", 1)
    with pytest.raises(UndecidedError, match="no calls for the key 'typo'"):
        history.is_linearizable("typo")
    with pytest.raises(UndecidedError, match="no read"):
        history.staleness("x")
    world.partition(world.nodes, {client})
    with pytest.raises(dkv.Error):
        client.get("y")
    with pytest.raises(UndecidedError, match="all calls have failed"):
        history.is_linearizable("y")
    monkeypatch.setattr(linear, "MOVES", -linear.MOVES_PER_STEP)
    with pytest.raises(UndecidedError, match="overlap"):
        history.is_linearizable("x")


def test_it_refuses_what_it_would_miss(world):
    with pytest.raises(TypeError, match="records a client of dkv, not World"):
        History().record(world)
    with pytest.raises(TypeError, match="cannot pickle a recorded client"):
        pickle.dumps(History().record(world.client()))
