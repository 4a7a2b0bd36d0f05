"""With default levels, all helpers work while a node is dead. Only puts and deletes fail."""

import asyncio
import inspect

import pytest
from processes import PATIENCE_S

import dkv

pytestmark = pytest.mark.filterwarnings("error::RuntimeWarning")


async def done(call):
    return await call if inspect.isawaitable(call) else call


def memoized(db, name, function):
    async def awaited():
        return function()

    return db.memoize(name=name)(function if isinstance(db, dkv.Client) else awaited)


@pytest.fixture(scope="module", params=[3, pytest.param(5, marks=pytest.mark.slow)])
def cluster(request):
    with dkv.Cluster(request.param, 3) as cluster:
        cluster.kill("n1")
        yield cluster


@pytest.fixture(params=[dkv.connect, dkv.aio.connect], ids=["blocking", "asyncio"])
def run(request, cluster):
    """Runs a coroutine with a lazy client, and a new key that the dead node owns."""
    keys = (f"{request.node.name}{i}" for i in range(1000))
    key = next(key for key in keys if cluster.ring.owner(key) == "n1")

    async def main(work, options):
        db = request.param(cluster, timeout=PATIENCE_S, lazy=True, **options)
        try:
            await work(db, key)
        finally:
            await done(db.close())

    return lambda work, **options: asyncio.run(main(work, options))


async def memoize(db, key):
    for number, size in enumerate([1] * 8 + [1_100_000]):
        results = ["b" * size, "a" * size]
        kept = memoized(db, f"{key}:{number}", results.pop)
        assert await done(kept()) == await done(kept()) == "a" * size
        await done(kept.forget())
        assert await done(kept()) == await done(kept()) == "b" * size


async def mapping(db, key):
    items = db.mapping(key, codec="json")
    assert await done(items.setdefault("", 1)) == 1
    assert await done(items.update_value("", lambda one: one + 1)) == 2
    assert await done(items.expire("", 600)) and await done(items.pop("")) == 2
    await done(db.put_many({f"{key}{name}": 1 for name in ["", *range(30)]}, write="quorum"))
    assert await done(items.delete(""))
    await done(items.clear())
    assert not any(await done(items.get_many(map(str, range(30)))))


async def counter(db, key):
    assert await done(db.increment(key, ttl=600)) == 1
    assert await done(db.counter(key).add(2)) == await done(db.counter(key).value()) == 3


async def lock(db, key):
    held = db.lock(key, ttl=600)
    assert await done(held.acquire()) and not await done(db.lock(key, timeout=0.01).acquire())
    await done(held.renew())
    assert await done(held.release())


async def collections(db, key):
    for collection, add, *arguments in (
        (db.hash(key), "put", "field", b"value"),
        (db.set(key), "add", b"member"),
        (db.sorted_set(key), "update", {b"member": 1}),
        (db.list(key), "append", b"item"),
    ):
        await done(getattr(collection, add)(*arguments))
        assert await done(db.exists(key))
        await done(collection.clear())
        assert not await done(db.exists(key))


async def queue(db, key):
    await done(db.list(key).extend([b"a", b"b"]))
    assert await done(db.list(key).popleft(timeout=PATIENCE_S)) == b"a"


async def stream(db, key):
    group = await done(db.stream(key).group("workers"))
    await done(db.stream(key).append({"field": b"value"}))
    assert await done(group.ack(*await done(group.read("me")))) == 1
    await done(db.stream(key).clear())


async def transaction(db, key):
    await done(db.transaction(lambda tx: tx.put(key, 1)))
    assert await done(db.get(key)) == b"1"


def following(items):
    return done(anext(items) if hasattr(items, "__anext__") else next(items))


async def watch(db, key):
    changes = db.watch(key)
    assert (await following(changes)).value is None
    await done(db.increment(key))
    assert (await following(changes)).value == b"1"
    changes.close()


async def channel(db, key):
    news = await done(db.subscribe(key))
    await done(db.publish(key, b"hello"))
    assert (await following(news)).value == b"hello"
    news.close()


@pytest.mark.parametrize(
    "work",
    [memoize, mapping, counter, lock, collections, queue, stream, transaction, watch, channel],
)
def test_a_helper_needs_only_a_majority(run, work):
    run(work)


def test_assignments_still_need_all_replicas(run):
    async def work(db, key):
        with pytest.raises(dkv.UnavailableError):
            await done(db.mapping().put(key, b""))
        with pytest.raises(dkv.UnavailableError):
            await done(db.mapping().update({key: b""}))

    run(work)


@pytest.mark.parametrize("cluster", [3], indirect=True)
def test_helpers_obey_a_level_that_the_user_has_named(run):
    async def work(db, key):
        kept = memoized(db, key, lambda: 1)
        with pytest.warns(RuntimeWarning, match="cannot keep"):
            assert await done(kept()) == 1
        await done(db.put(key, 1, write="quorum"))
        for call in (kept.forget, db.mapping(key).clear):
            with pytest.raises(dkv.UnavailableError):
                await done(call())

    run(work, write="all")


def test_forget_discards_a_result_that_is_being_computed(run, cluster):
    async def work(db, key):
        prices = [10]

        def read_price():
            if (price := prices[-1]) == 10:
                prices.append(12)
                memoized(other, key, lambda: None).forget()
            return price

        kept = memoized(db, key, read_price)
        assert [await done(kept()), await done(kept())] == [10, 12]
        assert len(list(other.keys(f"memoize:{key}"))) == 1

    with cluster.client(timeout=PATIENCE_S) as other:
        run(work)


@pytest.mark.slow
def test_a_node_that_has_missed_a_forget_never_serves_the_result(dkv_cluster, dkv_client):
    assert memoized(dkv_client, "price", lambda: "old")() == "old"
    dkv_cluster.kill("n1")
    memoized(dkv_client, "price", lambda: None).forget()
    dkv_cluster.kill("n2")
    dkv_cluster.kill("n3")
    dkv_cluster.start("n1")
    for write in (None, "quorum", "all"):
        with dkv_cluster.client(write=write) as client, pytest.warns(RuntimeWarning):
            assert memoized(client, "price", lambda: "new")() == "new"


def test_one_of_two_copies_still_serves_results():
    with dkv.Cluster(2, 2) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        assert memoized(client, "price", lambda: "kept")() == "kept"
        cluster.kill("n1")
        assert memoized(client, "price", lambda: "new")() == "kept"
