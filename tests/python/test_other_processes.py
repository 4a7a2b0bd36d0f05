"""Clients and their objects can be pickled, so they pass to other processes."""

import asyncio
import json
import operator
import pickle
from pathlib import Path

import pools
import pytest
from processes import free_ports, run_python

import dkv
from dkv._client.calls import level_number

VARIABLES = ("DKV_CONNECT", "DKV_TLS", "DKV_USER", "DKV_PASSWORD", "DKV_PASSWORD_FILE")


@pytest.fixture(autouse=True)
def no_variables(monkeypatch, tmp_path):
    for name in VARIABLES:
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))


def copy_of(thing):
    return pickle.loads(pickle.dumps(thing))


# ---- clients ----

CLIENTS = {
    "of a cluster": lambda cluster, **options: cluster.client(**options),
    "lazy, of a cluster": lambda cluster, **options: dkv.connect(cluster, lazy=True, **options),
    "by address": lambda cluster, **options: dkv.Client(cluster.address("n1"), **options),
    "by environment": lambda cluster, **options: dkv.connect(**options),
    "lazy, by environment": lambda cluster, **options: dkv.connect(lazy=True, **options),
}


@pytest.mark.parametrize("kind", CLIENTS)
def test_a_copy_keeps_the_cluster_and_the_options(cluster3, monkeypatch, kind):
    monkeypatch.setenv("DKV_CONNECT", cluster3.address("n2"))
    with CLIENTS[kind](cluster3, write="one", database=3, max_value="2MiB") as client:
        pickled = pickle.dumps(client)
        monkeypatch.setenv("DKV_CONNECT", "dkv://127.0.0.1:1/5?write=all")
        with pickle.loads(pickled) as copy:
            assert repr(copy) == "<dkv.Client: not connected yet>"
            assert (copy.database, copy._write) == (3, level_number("one"))
            copy.put(kind, bytes(2 << 20))
        monkeypatch.setenv("DKV_CONNECT", cluster3.address("n2"))
        assert len(client.get(kind)) == 2 << 20


def test_a_copy_keeps_the_options_in_dkv_connect(cluster3, monkeypatch):
    monkeypatch.setenv("DKV_CONNECT", f"dkv://{cluster3.address('n1')}/2?write=quorum")
    with dkv.connect() as client:
        monkeypatch.delenv("DKV_CONNECT")
        with copy_of(copy_of(client)) as copy:
            copy.put("url", "1")
            assert (copy.database, copy._write, client["url"]) == (2, client._write, b"1")


def test_a_lazy_client_without_a_cluster_leaves_the_choice_to_its_copy(cluster3, monkeypatch):
    pickled = pickle.dumps(dkv.connect(lazy=True))
    monkeypatch.setenv("DKV_CONNECT", cluster3.address("n1"))
    with pickle.loads(pickled) as copy:
        assert copy.nodes == cluster3.nodes


def test_a_copy_knows_the_scripts_and_is_closed_like_its_original(client3):
    sha = client3.command("SCRIPT", "LOAD", "return 7")
    with copy_of(client3) as copy:
        client3.command("SCRIPT", "FLUSH")
        assert copy.command("EVALSHA", sha, 0) == 7
    with pytest.raises(dkv.PreconditionError, match="closed"):
        copy_of(copy).get("key")


def test_a_copy_connects_although_the_seed_of_its_original_is_dead():
    with dkv.Cluster(3) as cluster, dkv.connect(cluster.address("n1"), write="quorum") as client:
        cluster.kill("n1")
        with copy_of(client) as copy:
            assert copy.put("key", "value")


def test_a_copy_refuses_another_cluster_at_the_same_address(tmp_path):
    with free_ports(1) as (port,):
        with (
            dkv.Cluster(1, port=port, directory=tmp_path / "first") as first,
            first.client() as one,
        ):
            copies = [copy_of(one), copy_of(copy_of(one)), copy_of(dkv.connect(first, lazy=True))]
        with dkv.Cluster(1, port=port) as second, second.client() as other:
            for copy in copies:
                with pytest.raises(dkv.PreconditionError, match="another cluster") as caught:
                    copy.put("key", "value")
                assert caught.value.outcome == "not applied" and "key" not in other
        with dkv.Cluster(1, port=port, directory=tmp_path / "first"):
            for copy in copies:
                with copy:
                    assert copy.put("key", "value")


def test_an_asyncio_client_and_its_objects_have_copies(cluster3):
    async def use(db, mapping, queue, counter, lock):
        async with db, lock:
            await mapping.put("a", [1])
            await queue.append("job")
            return await db.get("aio:a"), await queue.popleft(), await counter.add()

    def objects(db):
        mapping, queue = db.mapping("aio:", codec="json"), db.list("aio list", codec="str")
        return copy_of((db, mapping, queue, db.counter("aio count"), db.lock("aio lock")))

    async def connected():
        async with dkv.aio.connect(cluster3) as db:
            return objects(db)

    assert asyncio.run(use(*objects(dkv.aio.connect(cluster3)))) == (b"[1]", "job", 1)
    assert asyncio.run(use(*asyncio.run(connected()))) == (b"[1]", "job", 2)


def test_copies_that_nobody_closes_leave_no_connections_behind():
    """With more nodes, one slow read would let a copy connect to another replica."""

    async def tasks(pickled, count):
        for _ in range(count):
            client, db = pickle.loads(pickled)
            assert client.get("absent", None) is await db.get("absent", None) is None
        return len(list(Path("/proc/self/fd").iterdir()))

    async def compare():
        async with dkv.aio.connect(cluster) as db:
            pickled = pickle.dumps((original, db))
        first, later = await tasks(pickled, 1), await tasks(pickled, 30)
        await pickle.loads(pickled)[1].close()
        await tasks(pickled, 1)
        await pickle.loads(pickled)[1].close()
        assert later <= first

    with dkv.Cluster(1) as cluster, cluster.client() as original:
        asyncio.run(compare())


# ---- credentials ----


@pytest.fixture(scope="module")
def guarded():
    users = {
        name: {"password": f"secret-{name}", "read": [""], "write": [name]} for name in ("a", "b")
    }
    with dkv.Cluster(1, tls=True, users=users) as cluster:
        yield cluster


@pytest.mark.parametrize("place", ["variables", "URL"])
def test_credentials_from_the_environment_stay_there(guarded, monkeypatch, place):
    def log_in(user):
        login = f"{user}:secret-{user}@" if place == "URL" else ""
        monkeypatch.setenv("DKV_CONNECT", f"dkv://{login}{guarded.address('n1')}")
        monkeypatch.setenv("DKV_TLS", str(Path(guarded.tls, "authority.pem")))
        if not login:
            monkeypatch.setenv("DKV_USER", user)
            monkeypatch.setenv("DKV_PASSWORD", f"secret-{user}")

    log_in("a")
    with dkv.connect(timeout=60) as client:
        pickled = pickle.dumps(client)
    assert b"secret" not in pickled and b"authority" not in pickled
    with pickle.loads(pickled) as copy:
        monkeypatch.delenv("DKV_TLS")
        with pytest.raises(dkv.InvalidArgumentError, match="set DKV_TLS"):
            copy.put("b", "in plain text")
        log_in("b")
        assert copy.put("b", "1")


def test_credentials_in_the_arguments_travel(guarded):
    authority, address = Path(guarded.tls, "authority.pem"), guarded.address("n1")
    for client in (
        dkv.connect(address, tls=authority, user="a", password="secret-a", timeout=60),
        dkv.connect(f"dkv://a:secret-a@{address}", tls=authority, timeout=60),
        dkv.connect(guarded),
    ):
        with client, copy_of(client) as copy:
            assert copy.put("a", "1")


# ---- the objects of a client ----


@pytest.mark.parametrize("codec", ["str", "json", "pickle", json])
def test_mappings_and_collections_have_copies(client3, codec):
    kinds = ("mapping", "hash", "list", "set", "sorted_set", "stream")
    originals = [getattr(client3, kind)(f"{kind} {codec}", codec=codec) for kind in kinds]
    group = originals[-1].group("workers")
    *copies, group_copy = copy_of([*originals, group])
    mapping, hash_, list_, set_, scores, stream = copies
    mapping["a"], hash_["a"], scores["a"] = "1", "2", 5
    list_.append("3"), set_.add("4"), stream.append({"a": "6"})
    assert [dict(originals[i]) for i in (0, 1, 4)] == [{"a": "1"}, {"a": "2"}, {"a": 5}]
    assert (list(originals[2]), set(originals[3])) == (["3"], {"4"})
    assert [entry.fields for entry in group_copy.read("w")] == [{"a": "6"}]


def test_counters_and_free_locks_have_copies(client3):
    assert copy_of(client3.counter("visits")).add(2) == client3.counter("visits").value() == 2
    with client3.lock("door", ttl=60) as lock, pytest.raises(TypeError, match="while it is held"):
        pickle.dumps(lock)
    with copy_of(lock):
        assert not lock.acquire()


def test_reports_have_copies(client3):
    client3.put("report", "1", ttl=600)
    reports = [client3.status(), client3.verify(), client3.doctor(), client3.caches()]
    reports += [client3.usage(), client3.top(0.01), client3.plan(replication=2), client3.stats()]
    for report in reports:
        assert repr(copy_of(report)) == repr(report)


def test_the_copy_of_a_campaign_replays_its_world():
    original = dkv.sim.campaign(1, faults=["skew"], trace=True)
    copy = copy_of(copy_of(original))
    assert (copy.trace_hash, copy.faults) == (original.trace_hash, original.faults)
    assert copy.world is copy.world and copy.world.trace == original.world.trace


def test_what_cannot_travel_says_so(cluster3, client3):
    def refuses(thing):
        with pytest.raises(TypeError, match=f"{type(thing).__name__}, which only works in this"):
            pickle.dumps(thing)

    async def with_asyncio():
        async with dkv.aio.connect(cluster3) as db, db.snapshot() as snapshot:
            for thing in (snapshot, db.pipeline(), db.subscribe("news"), db.watch("key")):
                refuses(thing)

    refuses(cluster3), refuses(client3.pipeline())
    client3.transaction(lambda tx: (refuses(tx), refuses(tx.mapping("a:"))))
    for thing in (client3.subscribe("news"), client3.watch("key"), client3.snapshot()):
        with thing:
            refuses(thing)
    asyncio.run(with_asyncio())


def test_the_clients_of_a_world_cannot_leave_it(client3):
    def refuses(*things):
        for thing in things:
            with pytest.raises(TypeError, match="simulated"):
                pickle.dumps(thing)

    with dkv.sim.World(3) as world:  # here, all clients use the world
        refuses(dkv.connect(lazy=True), dkv.aio.connect(), client3)
    refuses(world.client(), world.client().mapping("a:"))
    assert copy_of(client3).nodes == client3.nodes


# ---- real workers ----


def test_a_spawned_process_uses_a_client_and_a_mapping(client3):
    mapping = client3.mapping("spawn:", codec="json")
    with pools.pool("spawn") as run:
        run(operator.setitem, mapping, "visited", True)
        assert run(operator.methodcaller("increment", "visits of workers"), client3) == 1
    assert mapping["visited"] is True


# Functions of a script travel by value, together with the global variables that they use.
SCRIPT = """
import os, sys
_, SEEDS, KIND, TESTS = sys.argv
sys.path.append(TESTS)
import dkv, pools

client = dkv.connect(SEEDS, timeout=60)
results = client.mapping(KIND, codec="json")

@client.memoize()
def square(number):
    client.increment(f"calls in {KIND}")
    return number * number

def work(number):
    results[str(number)] = square(number)
    return os.getpid()

with pools.pool(KIND) as run:
    assert os.getpid() not in [run(work, number) for number in (2, 3, 2)]
    assert run(square, 4) == 16
    print(sorted(results.items()), square(3), square(4), int(client[f"calls in {KIND}"]))
    run(square.forget, 3)
    print(square(3), int(client[f"calls in {KIND}"]))
"""


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["joblib", "dask"])
def test_a_script_shares_its_client_and_its_memoized_function(cluster3, kind):
    seeds = f"dkv://{cluster3.address('n1')}/{len(kind)}"  # each kind has its own database
    done = run_python(SCRIPT, seeds, kind, str(Path(pools.__file__).parent))
    expected = "[('2', 4), ('3', 9)] 9 16 3\n9 4\n"
    assert (done.returncode, done.stdout) == (0, expected), done.stderr


TYPED_SCRIPT = """
import dataclasses, datetime, sys
_, SEEDS, TESTS = sys.argv
sys.path.append(TESTS)
import dkv, pools

@dataclasses.dataclass
class Night:
    day: datetime.date

@dataclasses.dataclass
class Booking:
    nights: list[Night]
    guests: int = 1

@dataclasses.dataclass
class Vague:
    night: "Night"

client = dkv.connect(SEEDS, timeout=60)

@client.memoize()
def book(day) -> Booking:
    return Booking([Night(datetime.date(2030, 1, day))])

with pools.pool("loky") as run:
    assert run(book, 1) == book(1) == Booking([Night(datetime.date(2030, 1, 1))])
    client.mapping("typed:", codec=Booking)["a"] = book(2)
    assert run(client.mapping("typed:", codec=Booking).get, "a") == book(2)

with pools.pool("loky") as run:
    try:
        run(client.mapping("typed:", codec=Vague).get, "a")
    except Exception as error:
        print(error)
"""


@pytest.mark.slow
def test_the_dataclasses_of_a_script_guide_its_workers(cluster3):
    done = run_python(TYPED_SCRIPT, cluster3.address("n1"), str(Path(pools.__file__).parent))
    assert done.returncode == 0, done.stderr
    assert "name a type that is not defined in this process" in done.stdout
