"""Every call that moves many keys slows down to what the nodes can take, instead of failing."""

import asyncio
import contextlib
import select
import socket

import pytest
from archives import command
from loads import MIB, differing, in_threads, shared_out, slow_down, values

import dkv
from dkv._client import streaming
from dkv._client.resp import encoded

LONG, RELEASE = ([tier, pytest.mark.alone] for tier in (pytest.mark.long, pytest.mark.release))
CALLERS = 12
LOADS = {"large": (MIB, 300), "small": (100, 100_000)}


@pytest.fixture(scope="module")
def five():
    """Nodes that lack a key pass its requests on."""
    with dkv.Cluster(5, 3) as cluster:
        yield cluster


@pytest.fixture(
    params=[
        pytest.param(("large", False), marks=LONG, id="large"),
        pytest.param(("large", True), marks=RELEASE, id="large-slow disk"),
        pytest.param(("small", False), marks=RELEASE, id="small"),
        pytest.param(("small", True), marks=RELEASE, id="small-slow disk"),
    ]
)
def items(five, request):
    load, is_slow = request.param
    if is_slow:
        slow_down(five)
    yield values("item:", *LOADS[load])
    five.slow_disk("n1")
    with five.client(timeout=60) as client:
        client.delete_many(client.keys())


@pytest.fixture
def client(five):
    with five.client() as client:
        yield client


LEVELS = [*(pytest.param(one, marks=pytest.mark.release) for one in ("one", "quorum")), "all"]


@pytest.mark.parametrize("write", LEVELS)
def test_threads_share_a_client(client, items, write):
    read = {"one": "all", "quorum": "quorum", "all": "one"}[write]
    in_threads(lambda part: client.put_many(part, write=write), items, CALLERS)
    wrong = in_threads(
        lambda part: differing(part, client.get_many(part, read=read)), items, CALLERS
    )
    assert wrong == []


def test_tasks_share_a_client(five, items):
    async def main():
        async with dkv.aio.connect(five) as db:
            await asyncio.gather(*map(db.put_many, shared_out(items, CALLERS)))
            assert differing(items, await db.get_many(items, read="quorum")) == []
            some = dict(list(items.items())[:3000])
            assert differing(some, await asyncio.gather(*map(db.get, some))) == []
            listed = [items[key.decode()] == value async for key, value in db.scan()]
            assert sum(listed) == len(items)

    asyncio.run(main())


def test_mappings_and_listings(client, items):
    mapping = client.mapping("", codec="bytes")
    mapping.update(items)
    assert differing(items, mapping.get_many(items)) == []
    assert sum(items[key] == value for key, value in mapping.items()) == len(items)
    with client.snapshot() as moment:
        assert sum(items[key.decode()] == value for key, value in moment.scan()) == len(items)
    mapping.clear()
    assert not mapping


def wrong_in_pipeline(client, items):
    """Each get must see the put before it, and not the one after it."""
    with client.pipeline() as pipe:
        found = []
        for key, value in items.items():
            pipe.put(key, value)
            found.append(pipe.get(key))
            pipe.put(key, b"last")
    wrong = differing(items, (reply.value for reply in found))
    return wrong + differing(dict.fromkeys(items, b"last"), client.get_many(items))


@pytest.mark.parametrize(
    ("write", "threads"),
    [
        (None, 1),
        pytest.param(None, CALLERS, marks=pytest.mark.release),
        pytest.param("quorum", CALLERS, marks=pytest.mark.release),
    ],
)
def test_pipelines_keep_their_order(five, items, write, threads):
    items = dict(list(items.items())[:1000])  # each get holds up its pipeline for a sync
    with five.client(write=write) as client:
        assert in_threads(lambda part: wrong_in_pipeline(client, part), items, threads) == []


@pytest.mark.release
def test_tasks_send_pipelines(five, items):
    async def move(db, part):
        async with db.pipeline() as pipe:
            for key, value in part.items():
                pipe.put(key, value)
        for key in part:
            pipe.get(key)
        assert differing(part, await pipe.execute()) == []

    async def main():
        async with dkv.aio.connect(five, read="quorum") as db:
            await asyncio.gather(*(move(db, part) for part in shared_out(items, CALLERS)))

    asyncio.run(main())


def test_an_export_can_be_imported(five, client, items, tmp_path):
    def run(*words):
        status, text = command(None, *words, file, "--connect", five.address("n1"))
        assert status == 0 and "majority" not in text, text

    file = tmp_path / "export"
    client.put_many(items)
    run("export")
    client.delete_many(items)
    run("import", "--restore")
    file.unlink()
    assert differing(items, client.get_many(items)) == []


@pytest.mark.release
@pytest.mark.alone
@pytest.mark.parametrize(("is_slow", "memory"), [(False, 1024), (True, 1024), (True, 64)])
def test_threads_move_values_above_a_mib(is_slow, memory):
    items = {key: 5 * value for key, value in values("long:", MIB, 60).items()}
    limits = dkv.Limits(heavy_memory=memory * MIB)
    with dkv.Cluster(5, 3, limits=limits) as cluster, cluster.client(max_value="8MiB") as client:
        if is_slow:
            slow_down(cluster)
        in_threads(client.put_many, items, CALLERS)
        assert in_threads(lambda part: differing(part, client.get_many(part)), items, CALLERS) == []


@pytest.mark.release
@pytest.mark.alone
def test_puts_slow_down_for_a_disk_that_only_some_keys_have():
    with dkv.Cluster(6) as cluster, cluster.client() as client:
        cluster.slow_disk("n2", latency=0.02, bytes_per_second=10e6)
        client.put_many(values("item:", MIB, 200))


@pytest.mark.release
@pytest.mark.alone
def test_puts_that_become_rounds_wait_for_a_slow_disk():
    """After a conditional write, a majority decides on each further write of the key."""
    items = values("item:", *LOADS["large"])
    with dkv.Cluster(5, 3) as cluster, cluster.client() as client:
        for key in items:
            client.put(key, b"first", if_absent=True)
        slow_down(cluster)
        for _ in range(3):
            client.delete_many(items)
            client.put_many(items)
        assert differing(items, client.get_many(items)) == []


def blocking_call(cluster, name, *arguments, **options):
    with cluster.client() as client:
        return getattr(client, name)(*arguments, **options)


def asyncio_call(cluster, name, *arguments, **options):
    async def main():
        async with dkv.aio.connect(cluster) as db:
            return await getattr(db, name)(*arguments, **options)

    return asyncio.run(main())


CALLS = [pytest.param(blocking_call, marks=LONG), pytest.param(asyncio_call, marks=RELEASE)]


@pytest.mark.parametrize("call", CALLS)
def test_the_owners_of_many_keys_share_a_very_slow_disk(call):
    """It needs three seconds for one value from each of the twelve nodes."""
    with dkv.Cluster(12) as cluster:
        cluster.slow_disk("n2", bytes_per_second=4e6)
        call(cluster, "put_many", values("item:", MIB, 100), timeout=2.5)


@pytest.mark.parametrize("call", CALLS)
def test_reads_outlast_a_disk_that_works_off_earlier_writes(call):
    """A read at `all` waits until that disk has the value. The latest ones are read first."""
    items = values("item:", MIB, 100)
    with dkv.Cluster(5, 3) as cluster:
        cluster.slow_disk("n1", bytes_per_second=8 * MIB)
        call(cluster, "put_many", items, write="one")
        items = dict(reversed(items.items()))
        assert differing(items, call(cluster, "get_many", items, read="all")) == []


@pytest.mark.parametrize("call", CALLS)
@pytest.mark.parametrize(
    ("name", "size", "count"),
    [("put_many", MIB, 40), ("put_many", 0, 24_000), ("get_many", 0, 9000)],
)
def test_a_hung_replica_fails_only_its_own_keys(call, name, size, count):
    """Its keys come first, as in a listing. The timeout ends before its peers suspect it."""
    items = values("item:", size, count)
    with dkv.Cluster(6) as cluster:
        with cluster.client() as client:
            client.get_many(items, read="all")
            hung = {key: items[key] for key in items if "n2" in client.ring.replicas(key)}
        cluster.pause("n2")
        level = {"read" if name == "get_many" else "write": "all"}
        results = call(cluster, name, hung | items, timeout=1, errors="return", **level)
        cluster.resume("n2")
    assert all(isinstance(one, dkv.Error) for one in results[: len(hung)])
    assert {str(one) for one in results[len(hung) :] if isinstance(one, dkv.Error)} == set()


def test_the_last_value_of_a_repeated_key_wins(five, client):
    """Large and small writes wait in different lines."""
    fill = [(f"fill:{i}", b"") for i in range(dkv.aio.AT_ONCE - 4)]
    repeats = [("repeated", bytes(200_000))] * 4 + [("repeated", b"last")]

    async def main():
        async with dkv.aio.connect(five) as db:
            return await db.put_many(fill + repeats)

    for put in (lambda: client.put_many(repeats), lambda: asyncio.run(main())):
        versions = [result.version for result in put()[-len(repeats) :]]
        assert versions == sorted(set(versions))
        assert client.get("repeated") == b"last"
    client.delete_many(dict(fill + repeats))


def test_a_pipeline_may_exceed_the_memory_that_nodes_have_for_it():
    items = values("item:", MIB, 60)
    limits = dkv.Limits(pipeline_memory=24 * MIB)
    with dkv.Cluster(1, limits=limits) as cluster, cluster.client(timeout=60) as client:
        assert wrong_in_pipeline(client, items) == []


@contextlib.contextmanager
def disk_far_behind(cluster):
    """n1 refuses large writes until its disk is fast again."""
    refusals = b"-TRYAGAIN", b"-NOREPLICAS"  # the second if n1 stalls until a write's time is over
    cluster.slow_disk("n1", bytes_per_second=100_000)
    host, port = cluster.plain_address("n1").rsplit(":", 1)
    with contextlib.ExitStack() as stack:
        writers = [stack.enter_context(socket.create_connection((host, port))) for _ in range(20)]
        for i, writer in enumerate(writers):
            writer.sendall(encoded([b"SET", b"filler:%d" % i, bytes(MIB)]))
        while not (writer := select.select(writers, [], [])[0][0]).recv(99).startswith(refusals):
            writers.remove(writer)
        yield


@pytest.mark.slow
def test_nothing_overtakes_a_call_that_a_busy_node_has_refused(monkeypatch):
    refusals, to_repeat = [], streaming.to_repeat

    def recover(part, answers, database):
        cluster.slow_disk("n1")
        refusals.append([*answers])
        return to_repeat(part, answers, database)

    monkeypatch.setattr(streaming, "to_repeat", recover)
    limits, job = dkv.Limits(write_memory=8 * MIB), b"x" * MIB
    with (
        dkv.Cluster(1, limits=limits) as cluster,
        cluster.client(timeout=60) as client,
        disk_far_behind(cluster),
    ):
        pipe = client.pipeline()
        pipe.put("job", job)
        pipe.command("RPUSH", "jobs", "job")
        pipe.command("EVAL", "return redis.call('STRLEN', KEYS[1])", 1, "job")
        pipe.command("EXISTS", "job", "jobs")
        assert pipe.execute()[1:] == [1, MIB, 2]
        put, *later = refusals[0]  # the put's time runs out if n1 stalls just before it refuses
        assert type(put) in (dkv.BusyError, dkv.TimeoutError) and put.outcome == "not applied"
        assert [type(one) for one in later] == [dkv.BusyError] * 3
        assert client.get("job") == job
