"""Any call can be interrupted or cancelled at any point, and the next one gets its own answer."""

import asyncio
import contextlib
import functools
import inspect
import re
import signal
import threading
import warnings

import pytest
from interruptions import CANCELLATIONS, Sweep, cancel_at_new_point, new_tag
from processes import wait_until

import dkv
from dkv import _net
from dkv._client import port, sockets
from dkv._client.drivers import complete
from dkv._portable import net as portable

KINDS = ["compiled", "portable"]
PATIENCE_S = 20
OPTIONS = {"timeout": PATIENCE_S, "max_value": "2MiB"}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    directory = tmp_path_factory.mktemp("cluster")
    node = dkv.Member("n1", token_indices=(0,))  # the portable client is slow to build a ring
    with dkv.Cluster([node], durability="memory", directory=directory) as cluster:
        yield cluster


@pytest.fixture(params=KINDS)
def kind_of_client(request, cluster, monkeypatch):
    """With a single connection, the first one that is lost blocks the client."""
    monkeypatch.setattr(port, "CONNECTIONS_MAX", 1)
    if request.param == "portable":
        for name in ("Client", "Waits", "Turns"):
            monkeypatch.setattr(_net, name, getattr(portable, name))


@pytest.fixture
def client(cluster, kind_of_client):
    with dkv.connect(cluster, **OPTIONS) as client:
        yield client


# ---- every kind of call, for both clients ----


def is_async(db):
    return isinstance(db, dkv.aio.Client)


async def result(call):
    return await call if inspect.isawaitable(call) else call


async def listed(items):
    return [item async for item in items] if hasattr(items, "__aiter__") else list(items)


async def first(items):
    return await anext(items) if hasattr(items, "__anext__") else next(items)


async def within(manager, work):
    if hasattr(manager, "__aenter__"):
        async with manager as entered:
            return await work(entered)
    with manager as entered:
        return await work(entered)


def offered(db, function):
    """An async function, in the form that this client takes."""
    return function if is_async(db) else lambda argument: complete(function(argument))


async def plain(db, tag):
    await result(db.put(tag, tag))
    assert await result(db.get(tag)) == tag
    await result(db.delete(tag))
    assert not await result(db.exists(tag))


async def bulk(db, tag):
    keys = [tag + b"a", tag + b"b"]
    await result(db.put_many({key: key for key in keys}))
    assert await result(db.get_many(keys)) == keys
    await result(db.delete_many(keys))


async def listings(db, tag):
    await result(db.put(tag, tag))
    assert await listed(db.keys(tag)) == [tag]
    assert await listed(db.scan(tag)) == [(tag, tag)]


async def conditional(db, tag):
    put = await result(db.put(tag, b"1", if_absent=True))
    await result(db.put(tag, b"2", if_version=put.version))
    assert await result(db.increment(tag, 5, ttl=60)) == 7


async def transactions(db, tag):
    """The first attempt has a conflict, so the second takes a turn among this process's callers."""
    attempts = []

    async def work(tx):
        await result(tx.get("contended", None))
        if not attempts:
            attempts.append(await result(db.put("contended", tag)))
        tx.put("contended", tag)
        return tag

    assert await result(db.transaction(offered(db, work))) == tag


async def locks(db, tag):
    """A lock that goes on renewing itself blocks the next call."""

    async def work(lock):
        await result(lock.renew())

    await within(db.lock("shared", ttl=PATIENCE_S / 4, renew=True, timeout=PATIENCE_S), work)


async def collections(db, tag):
    await result(db.hash(tag).put("field", tag))
    assert await result(db.hash(tag).copy()) == {"field": tag}


async def blocking_pops(db, tag):
    assert await result(db.command("BLPOP", tag, 0.005)) is None
    await result(db.command("RPUSH", tag, tag))
    assert await result(db.command("BLPOP", tag, PATIENCE_S)) == [tag, tag]


async def pipelines(db, tag):
    pipeline = db.pipeline()
    pipeline.put(tag, tag.ljust(70_000))  # long enough to be paced
    reply = pipeline.get(tag)
    await result(pipeline.execute())
    assert reply.value.rstrip() == tag


async def commands(db, tag):
    assert await result(db.command("ECHO", tag)) == tag
    assert await result(db.command("APPEND", tag, tag)) == len(tag)


async def large_values(db, tag):
    value = tag.ljust((1 << 20) + 1)
    await result(db.put(tag, value, ttl=60))
    assert await result(db.get(tag)) == value
    await result(db.delete(tag))


async def publications(db, tag):
    assert await result(db.publish(tag, tag)) == 0


async def subscriptions(db, tag):
    async def work(subscription):
        await result(db.publish(tag, tag))
        assert (await first(subscription)).value == tag

    await within(db.subscribe(tag, timeout=PATIENCE_S), work)


async def watches(db, tag):
    async def work(watch):
        assert not (await first(watch)).exists
        await result(db.put(tag, tag))
        assert (await first(watch)).value == tag

    await within(db.watch(tag, timeout=PATIENCE_S), work)


async def snapshots(db, tag):
    """Only four can be open, and the nodes keep a forgotten one for longer than this waits."""

    async def work(moment):
        assert await result(moment.get(tag)) == tag

    await result(db.put(tag, tag))
    await within(db.snapshot(), work)


async def memoize(db, tag):
    """All calls ask for the same result, so a lock that stays blocks the next one."""

    async def echo(text):
        return text

    memoized = db.memoize(name="echo")(offered(db, echo))
    assert await result(memoized("shared")) == "shared"
    await result(memoized.forget("shared"))


async def connections(db, tag):
    """The first calls of a client, and its end."""
    seeds = db._client._origin.seeds if is_async(db) else db._origin.seeds
    await within((dkv.aio if is_async(db) else dkv).connect(seeds), lambda new: commands(new, tag))


CALLS = [plain, bulk, listings, conditional, transactions, locks, collections, blocking_pops]
CALLS += [pipelines, commands, large_values, publications, subscriptions, watches, snapshots]
CALLS += [memoize, connections]


def cases(quick, long):
    """Each kind of client with each call. The others are left to the release tier."""

    def case(kind, call):
        tier = pytest.mark.long if long(kind, call) else pytest.mark.release
        marks = () if kind == "compiled" and call in quick else tier
        return pytest.param(kind, call, id=f"{kind}-{call.__name__}", marks=marks)

    listed = [case(kind, call) for kind in KINDS for call in CALLS]
    return pytest.mark.parametrize(("kind_of_client", "call"), listed, indirect=["kind_of_client"])


def is_cheap(kind, call):
    if kind == "portable":
        return call in (plain, bulk, watches)
    return call not in (large_values, connections)


# ---- Ctrl-C ----


def interrupt(*_):
    raise KeyboardInterrupt


def sweep_over(client, call):
    def run(tag):
        complete(call(client, tag))

    run(new_tag())  # it imports what it needs
    with Sweep().installed() as sweep:
        for tag in sweep:
            sweep.interrupt(run, tag)
            run(new_tag())
    assert sweep.count > 10


@cases((plain, commands, publications, listings), is_cheap)
def test_the_next_call_works_after_ctrl_c_at_any_point(client, call):
    sweep_over(client, call)


@cases((), lambda kind, _: kind == "compiled")
def test_no_call_gets_the_late_reply_to_an_interrupted_one(cluster, client, call):
    """The node is paused, so Ctrl-C finds the call waiting, perhaps in compiled code."""
    has_come = threading.Event()

    def handle(*_):
        has_come.set()
        raise KeyboardInterrupt

    def press_and_resume():
        signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)
        has_come.wait(PATIENCE_S)
        cluster.resume("n1")

    complete(call(client, new_tag()))
    cluster.pause("n1")
    user = threading.Timer(0.05, press_and_resume)
    with Sweep().installed():
        signal.signal(signal.SIGINT, handle)
        with pytest.raises(KeyboardInterrupt):
            user.start()
            complete(call(client, new_tag()))
        user.join()
    complete(call(client, new_tag()))


def test_a_lazy_client_connects_after_ctrl_c(cluster):
    with Sweep().installed() as sweep:
        for tag in sweep:
            with dkv.connect(cluster, lazy=True, **OPTIONS) as client:
                sweep.interrupt(client.exists, tag)
                assert not client.exists(tag)


@pytest.mark.parametrize("size", [0, pytest.param(1 << 20, marks=pytest.mark.release)])
def test_a_watch_misses_no_state_after_ctrl_c(client, size):
    key, values = new_tag(), {}

    def follow(tag):
        if tag not in values:
            for change in watch:
                values[tag] = change.value
                break

    with client.watch(key, timeout=PATIENCE_S) as watch, Sweep().installed() as sweep:
        next(watch)
        for tag in sweep:
            client.put(key, tag + bytes(size))
            sweep.interrupt(follow, tag)
            follow(tag)
            assert values.pop(tag) == tag + bytes(size)


def test_a_subscription_goes_on_after_ctrl_c(client):
    """It may lose the message that it was reading, but never returns a wrong one."""
    channel = new_tag()
    with (
        client.subscribe(channel, timeout=0.05) as subscription,
        Sweep().installed() as sweep,
        warnings.catch_warnings(),
    ):
        warnings.filterwarnings("ignore", ".* may have missed messages")
        for tag in sweep:
            old, new = tag.ljust(100_000, b"\n"), new_tag()  # it arrives in pieces
            client.publish(channel, old)
            with contextlib.suppress(dkv.TimeoutError):
                sweep.interrupt(next, subscription)
            while (value := published(client, subscription, channel, new)) != new:
                assert value in (old, None) or re.fullmatch(rb"tag \d+\.", value)


def published(client, subscription, channel, value):
    """The next message. It may be an earlier one, or none if the subscription had to reconnect."""
    client.publish(channel, value)
    with contextlib.suppress(dkv.TimeoutError):
        return next(subscription).value


def test_a_subscription_reconnects_if_ctrl_c_has_dropped_some_bytes(client, monkeypatch):
    """Otherwise it would take the rest of a value for further messages."""
    with client.subscribe(channel := new_tag(), timeout=PATIENCE_S) as subscription:
        client.publish(channel, "lost")
        monkeypatch.setattr(subscription._connection.reader, "feed", interrupt)
        with pytest.raises(KeyboardInterrupt):
            next(subscription)
        subscription._timeout = 0.05
        with pytest.warns(RuntimeWarning, match="may have missed"), pytest.raises(dkv.TimeoutError):
            next(subscription)
        assert subscription.gaps == 1


def test_a_time_limit_is_not_taken_for_a_silent_node(client, monkeypatch):
    limit = TimeoutError("the task has taken too long")

    def alarm(*_):  # a signal handler raises inside the wait
        raise limit

    with client.subscribe("quiet", timeout=PATIENCE_S) as subscription:
        with monkeypatch.context() as patch, sockets.selector() as selector:
            patch.setattr(type(selector), "select", alarm)
            with pytest.raises(TimeoutError) as caught:
                next(subscription)
        assert caught.value is limit
        client.publish("quiet", "hello")
        assert next(subscription).value == b"hello"
        assert subscription.gaps == 0


def test_a_with_statement_frees_its_lock_if_exit_never_begins(client, monkeypatch):
    lock = client.lock(name := new_tag(), ttl=600)
    with pytest.raises(KeyboardInterrupt), lock:
        monkeypatch.setattr(lock, "_exit", interrupt)
    assert name not in client
    assert lock.acquire()


def test_a_lock_stays_without_a_with_statement(client):
    lock = client.lock(name := new_tag(), ttl=600)
    assert hasattr(lock, "__exit__")
    with contextlib.ExitStack() as stack:
        stack.enter_context(lock)
        assert hasattr(lock, "__exit__") and name in client
    assert name not in client


@pytest.mark.slow
def test_a_waiting_thread_gets_the_turn_of_an_interrupted_call(client):
    is_done = False

    def compete():
        while not is_done:
            answers.append(client.command("ECHO", "other"))

    answers, other = [], threading.Thread(target=compete)
    other.start()
    try:
        wait_until(lambda: answers, "the first answer")
        sweep_over(client, commands)
    finally:
        is_done = True
        other.join()
    assert set(answers) == {b"other"} and client._port._gate._lines.popitem()[1] == []


# ---- cancellation ----


def cancel_everywhere(cluster, cancellation, call, check):
    async def work():
        async with dkv.aio.connect(cluster, **OPTIONS) as db:
            seen, undisturbed = set(), 0
            while not seen or undisturbed < 3:  # a quick reply lets a call skip an await
                once = functools.partial(call, db, tag := new_tag())
                if await cancel_at_new_point(CANCELLATIONS[cancellation], once, seen):
                    await check(db, tag)
                else:
                    undisturbed += 1

    asyncio.run(work())


@pytest.mark.parametrize("cancellation", CANCELLATIONS)
@cases((plain, commands, publications), is_cheap)
def test_the_next_call_works_after_a_cancellation(cluster, kind_of_client, call, cancellation):
    cancel_everywhere(cluster, cancellation, call, lambda db, _: call(db, new_tag()))


def test_a_cancelled_task_leaves_no_snapshot_open_while_its_error_is_kept(cluster):
    async def take(db):
        try:
            async with db.snapshot():
                pass
        except asyncio.CancelledError as error:
            return error

    async def work():
        async with dkv.aio.connect(cluster, **OPTIONS) as db:
            kept = []
            for _ in range(6):  # more than can be open
                task = asyncio.create_task(take(db))
                await asyncio.sleep(0)
                task.cancel()
                kept.append(await task)
                await snapshots(db, new_tag())
            assert all(kept)

    asyncio.run(work())


@pytest.mark.parametrize("cancellation", CANCELLATIONS)
def test_a_lock_is_free_when_its_cancelled_task_has_ended(cluster, kind_of_client, cancellation):
    """Whether the task was waiting for the lock, taking it, holding it or releasing it."""

    async def hold(db, name):
        await db.put(name, bytes(16), ttl=0.02)  # another owner
        async with db.lock(name, ttl=600, renew=True):
            await asyncio.sleep(0)

    async def check(db, name):
        with contextlib.suppress(KeyError):
            assert await db.ttl(name, read="quorum") < 1

    cancel_everywhere(cluster, cancellation, hold, check)


@pytest.mark.parametrize("cancellation", CANCELLATIONS)
@pytest.mark.parametrize(("follow", "send"), [("watch", "put"), ("subscribe", "publish")])
def test_a_cancelled_wait_loses_no_news(cluster, kind_of_client, cancellation, follow, send):
    async def work(news):
        seen, values = set(), []

        async def take():
            values.append((await anext(news)).value)

        if follow == "watch":
            await anext(news)  # the absent key
        for _ in range(10):
            sending = getattr(db, send)(name, tag := new_tag())
            await cancel_at_new_point(CANCELLATIONS[cancellation], take, seen)
            await sending
            if not values:
                await take()
            assert values.pop() == tag
        assert seen

    async def main():
        async with db:
            await within(getattr(db, follow)(name, timeout=PATIENCE_S), work)

    db, name = dkv.aio.connect(cluster, **OPTIONS), new_tag()
    asyncio.run(main())


# ---- trio ----


async def _await(call):
    await call


async def _enter(manager):
    async with manager:
        pass


WAYS_IN = {
    **{call.__name__: functools.partial(call, tag=b"trio") for call in CALLS},
    "await": _await,
    "async with": _enter,
    "close": lambda db: db.close(),
    "status": lambda db: db.status(),
    "mapping": lambda db: db.mapping("m").get("key"),
    "listing": lambda db: listed(db.keys()),
    "snapshot": lambda db: _enter(db.snapshot()),
    "events": lambda db: _enter(db.events()),
    "acquire": lambda db: db.lock("name").acquire(),
}


@pytest.mark.parametrize("state", ["new", "lazy", "opened in an idle loop"])
def test_trio_gets_a_clear_error(cluster, state):
    import trio

    with contextlib.closing(asyncio.new_event_loop()) as loop:
        db = dkv.aio.connect(cluster, lazy=state == "lazy", **OPTIONS)
        if state == "opened in an idle loop":
            loop.run_until_complete(_await(db))
        for way_in in WAYS_IN.values():
            with pytest.raises(RuntimeError, match=r"dkv\.aio needs asyncio"):
                trio.run(way_in, db)
        loop.run_until_complete(db.close())


def test_trio_gets_that_error_from_what_was_created_before_it_began(cluster):
    import trio

    db = dkv.aio.connect(cluster)
    for work in (
        _await(db.get("key")),
        _await(db.command("PING")),
        _enter(db.subscribe("channel")),
        first(db.watch("key")),
        first(db.keys()),
    ):
        with pytest.raises(RuntimeError, match=r"dkv\.aio needs asyncio"):
            trio.run(_await, work)
