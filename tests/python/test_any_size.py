"""Both Python clients take the sizes that Redis clients get, with all levels and conditions."""

import asyncio
import inspect
import random

import numpy
import pandas
import pytest
import redis

import dkv
from dkv._client import large, port
from dkv._client.client_port import Connection
from dkv._client.drivers import complete

pytestmark = pytest.mark.slow

LONG = random.Random(1).randbytes((1 << 20) + 1)
OTHER = LONG[::-1]


async def done(call):
    return await call if inspect.isawaitable(call) else call


async def step(items):
    return await anext(items) if hasattr(items, "__anext__") else next(items)


@pytest.fixture(params=["blocking", "asyncio"])
def run(request, cluster3):
    """A decorator that runs a coroutine with one kind of client, by default on an empty cluster."""
    connect = dkv.connect if request.param == "blocking" else dkv.aio.connect

    async def main(work, cluster, options):
        db = await done(connect(cluster, timeout=60, **({"max_value": "64MiB"} | options)))
        try:
            if cluster is cluster3:
                await done(db.command("FLUSHDB"))
            await work(db)
        finally:
            await done(db.close())

    return lambda work, cluster=cluster3, **options: asyncio.run(main(work, cluster, options))


@pytest.fixture
def other(cluster3):
    with redis.from_url(f"redis://{cluster3.plain_address('n1')}", socket_timeout=60) as client:
        yield client


def test_it_reads_what_a_redis_client_has_stored(run, other):
    async def work(db):
        other.pipeline().set("a", LONG, ex=900).rpush("l", "x", LONG, LONG).execute()
        other.pipeline().xadd("s", {"f": LONG}).hset("h", "f", LONG).zadd("z", {LONG: 2}).execute()
        assert await done(db.get("a")) == await done(db.get("a", None, read="all")) == LONG
        assert await done(db.get_many(["a", "none"])) == [LONG, None]
        assert 0 < await done(db.ttl("a")) <= 900 and await done(db.exists("a"))
        assert await step(db.scan()) == (b"a", LONG)
        assert await done(db.list("l").pop(timeout=5)) == LONG
        assert await done(db.command("BRPOP", "l", "none", 5)) == [b"l", LONG]
        assert await done(db.hash("h").get_many(["f", "g"], 0)) == [LONG, 0]
        assert await done(db.command("ZRANGE", "z", 0, -1, "WITHSCORES")) == [(LONG, 2.0)]
        group = await done(db.stream("s").group("g"))
        assert (await step(group.consume("ada"))).fields == {"f": LONG}
        assert (await done(group.claim("bo", 0)))[0].fields == {"f": LONG}

    run(work, max_value=None)


def test_iterations_pass_long_items(client3):
    items = [b"a", LONG, b"b", OTHER]
    client3.list("il").extend(items), client3.set("is").update(items)
    client3.sorted_set("iz").update(zip(items, range(4), strict=True))
    client3.stream("ix").extend({"f": item} for item in items)
    assert list(client3.list("il")) == list(client3.sorted_set("iz")) == items
    assert [entry.fields["f"] for entry in client3.stream("ix")] == items
    assert sorted(client3.set("is")) == sorted(items)


def test_a_watch_follows_long_and_short_values(run, other):
    @run
    async def work(db):
        watch = db.watch("w", timeout=60)
        for value in (LONG, OTHER, b"short", OTHER, None, OTHER):
            other.set("w", value) if value else other.delete("w")
            assert (await step(watch)).value == value
        watch.close()


def test_a_watch_gives_the_items_of_large_collections(run, other, monkeypatch):
    monkeypatch.setattr(dkv.watches, "_ITEMS_MAX", 2)

    @run
    async def work(db):
        other.hset("h", "f", LONG), other.sadd("s", LONG), other.zadd("z", {LONG: 2})
        other.rpush("l", LONG)
        watch = db.watch(*"hszl", timeout=60)
        for value in ({"f": LONG}, {LONG}, {LONG: 2.0}, [LONG]):
            assert (await step(watch)).value == value
        for value in ([LONG, b"x"], None):
            other.rpush("l", "x")
            assert await step(watch) == ("l", value, True)
        watch.close()


def test_a_long_put_copies_its_buffer_and_is_no_number(run):
    @run
    async def work(db):
        call = db.put("k", buffer := bytearray(LONG))
        buffer.reverse()
        await done(call)
        with pytest.raises(dkv.InvalidArgumentError, match="not a whole number"):
            await done(db.increment("k"))
        assert await done(db.get("k")) == LONG


def test_a_put_needs_the_option(run):
    async def work(db):
        for put in (
            lambda: db.put("k", LONG),
            lambda: db.put("k", LONG, if_absent=True),
            lambda: db.put_many({"k": LONG}),
            lambda: db.mapping().setdefault("k", LONG),
            lambda: db.pipeline().put("k", LONG),
        ):
            with pytest.raises(dkv.InvalidArgumentError, match="max_value") as raised:
                await done(put())
            assert raised.value.outcome == "not applied"
        assert not await done(db.exists("k"))

    run(work, max_value=None)


def test_a_long_put_keeps_its_conditions_and_its_database(run, other):
    async def work(db):
        first = await done(db.put("k", LONG, if_absent=True, ttl=900))
        assert (await done(db.get_versioned("k")))[:2] == (LONG, first.version)
        assert await done(db.mapping().update_value("k", lambda value: value[::-1])) == OTHER
        for condition in ({"if_absent": True}, {"if_version": first.version}):
            with pytest.raises(dkv.ConditionError) as raised:
                await done(db.put("k", LONG, **condition))
        assert await done(db.get("k")) == OTHER and await done(db.ttl("k"))
        second = await done(db.put("k", LONG, if_version=raised.value.version))
        await done(db.put("k", "short", if_version=second.version))
        _, put = await done(db.put_many({"a": "1", "many": LONG}, ttl=[None, 900]))
        assert len(put.replicas) == 3 and await done(db.ttl("many")) and not other.exists("many")
        await done(db.delete("many", if_version=put.version))

    run(work, database=3)


@pytest.mark.parametrize("kind", ["hash", "sorted_set", "set", "list", "stream"])
def test_one_call_takes_100_000_items(kind):
    names = [f"{i:020}" for i in range(100_000)]
    with dkv.Cluster(1) as cluster, cluster.client(timeout=60) as client:
        remote = getattr(client, kind)("k", codec="json")
        if kind == "stream":
            assert len(remote.extend({"f": name} for name in names)) == len(remote) == len(names)
            return
        items = {"list": names, "set": set(names)}.get(kind, dict.fromkeys(names, 1))
        (remote.extend if kind == "list" else remote.update)(items)
        assert remote.copy() == items


def test_a_large_transaction_counts_once_and_fails_whole(run):
    def pay(tx):
        tx.put("a", LONG), tx.put("b", LONG)
        return tx.command("INCR", "n")

    @run
    async def work(db):
        id = type(db).__module__
        await done(db.put("n", "no number"))
        with pytest.raises(dkv.InvalidArgumentError, match="not an integer"):
            await done(db.transaction(pay, id=id))
        assert not await done(db.exists("a"))
        await done(db.delete("n"))
        for function in (pay, pay, lambda tx: tx.put("n", 7)):
            await done(db.transaction(function, id=id))
        assert await done(db.get_many(["n", "b"])) == [b"1", LONG]


@pytest.mark.parametrize("size", [9, len(LONG)])
def test_a_large_transaction_runs_again_after_a_conflict(client3, other, size):
    seen = []

    def copy(tx):
        seen.append(tx.get("source"))
        if len(seen) == 1:
            other.set("source", OTHER[:size])
        tx.put("target", LONG + seen[-1])

    other.set("source", LONG[:size])
    client3.transaction(copy)
    assert seen[0] == LONG[:size] and other.get("target") == LONG + OTHER[:size]


def test_after_a_lost_reply_only_a_write_with_an_id_is_retried(client3, monkeypatch):
    exchange = Connection.exchange

    async def lose_once(*arguments):
        monkeypatch.undo()
        await exchange(*arguments)
        raise ConnectionResetError

    monkeypatch.setattr(Connection, "exchange", lose_once)
    with pytest.raises(dkv.UnavailableError) as raised:
        client3.command("RPUSH", "lost", LONG, write="all")
    assert raised.value.outcome == "unknown" and len(client3.list("lost")) == 1
    monkeypatch.setattr(Connection, "exchange", lose_once)
    assert client3.transaction(lambda tx: tx.command("RPUSH", "lost", LONG) or 7, id="lost") == 7
    assert len(client3.list("lost")) == 2
    monkeypatch.setattr(Connection, "exchange", lose_once)
    assert client3.command("RPUSH", "lost", LONG) == len(client3.list("lost")) == 3


def test_a_write_whose_retry_was_refused_cannot_commit_later(cluster3, other, monkeypatch):
    exchange, delayed = Connection.exchange, []

    async def delay(connection, *arguments):
        monkeypatch.undo()
        delayed.extend(arguments)
        other.set("late", "taken")
        raise ConnectionResetError

    with cluster3.client(write="quorum", max_value="2MiB", timeout=60) as client:
        monkeypatch.setattr(Connection, "exchange", delay)
        with pytest.raises(dkv.ConditionError) as raised:
            client.put("late", LONG, if_absent=True)
        other.delete("late")
        complete(exchange(client._port._idle[-1][0], *delayed))
        assert raised.value.outcome == "not applied" and not other.exists("late")


def test_automatic_ids_do_not_lower_the_limits(run):
    async def work(db):
        await done(db.list("l").extend([LONG] * 4))
        await done(db.command("COPY", "l", "copy"))
        assert await done(db.command("BRPOP", "l", "none", 5)) == [b"l", LONG]
        assert await done(db.command("LMOVE", "l", "m", "LEFT", "LEFT")) == LONG
        await done(db.transaction(lambda tx: tx.command("LPOP", "l")))
        pipe = db.pipeline()
        pipe.list("l").pop(), pipe.list("l").pop(), pipe.list("copy").length()
        assert await done(pipe.execute()) == [LONG, None, 4]

    run(work, write="quorum")


def test_large_requests_leave_a_node_that_hangs_just_after_use(run, dkv_cluster, monkeypatch):
    """Without the probe, the timeout would come too late for a retry."""
    monkeypatch.setattr(port, "TRUSTED_S", 600)

    async def work(db):
        await done(db.put("k", LONG))
        for call, result in (
            (lambda: db.get("k"), LONG),
            (lambda: db.command("RPUSH", "l", LONG), 1),
        ):
            dkv_cluster.pause(node := db._port._idle[-1][0].node)
            assert await done(call()) == result
            dkv_cluster.resume(node)
        assert await done(db.command("LLEN", "l")) == 1

    run(work, dkv_cluster, write="quorum", read="quorum")


def test_reads_at_the_port_stay_fresh_if_their_node_is_cut_off():
    with dkv.Cluster(3, faults=True) as cluster, cluster.client(write="quorum") as client:
        client.put("k", "old", write="all"), client.command("PING")
        node = client._port._idle[-1][0].node
        cluster.partition([node], rest := [one for one in cluster.nodes if one != node])
        client.put("k", "new", timeout=60)
        with client.pipeline(timeout=60) as pipe:
            fresh = pipe.get("k")
        cluster.kill(node), cluster.kill(rest[0])
        with pipe:
            alone = pipe.get("k")
        assert fresh.value == alone.value == b"new"


def test_a_reading_pipeline_leaves_a_node_before_that_knows_it_is_cut_off(monkeypatch):
    cluster = dkv.Cluster(3, faults=True, timing={"silence_ms": 5000})
    with cluster, cluster.client(write="quorum", timeout=60) as client:
        client.put("k", "value", write="all"), client.command("PING")
        monkeypatch.setattr(port, "TRUSTED_S", 600)
        refusals, error_of = [], port._error_of
        connection = client._port._idle[-1][0]
        connection.reader.error_of = lambda text: refusals.append(text) or error_of(text)
        cluster.partition([connection.node], sorted(set(cluster.nodes) - {connection.node}))
        with client.pipeline(timeout=60) as pipe:
            found = pipe.get("k")
        assert found.value == b"value" and not refusals


def test_memoize_keeps_a_large_table(run):
    table, runs = pandas.DataFrame(numpy.arange(625_000.0).reshape(-1, 5)), []

    def load():
        runs.append(1)
        return table

    async def load_async():
        return load()

    async def work(db):
        kept = db.memoize(codec="pickle")(load if isinstance(db, dkv.Client) else load_async)
        assert (await done(kept())).equals(await done(kept())) and runs == [1]

    run(work, max_value=None)


def test_scripts_and_transactions_pass_the_lower_limits(cluster3):
    with cluster3.client(timeout=60) as client:
        for keys in ([], ["k"], ["k", "l"]):
            script = "return string.rep('x', 3e6)"
            assert client.command("EVAL", script, len(keys), *keys) == b"x" * 3_000_000
        keys = [f"{i:016000}" for i in range(70)]
        client.transaction(lambda tx: [tx.put(key, tx.get(key, "new")) for key in keys])
        assert client.command("DEL", *keys) == len(keys)


def test_beyond_the_limits_of_redis_clients_nothing_changes(cluster3):
    item = bytes(large.BYTES_MAX // 2 + 1)
    with cluster3.client(timeout=60) as client:
        for items, why in (([b"a", item], "64 MiB"), ([item, item], "fewer items")):
            with pytest.raises(dkv.InvalidArgumentError, match=why) as raised:
                client.list("beyond").extend(items)
            assert raised.value.outcome == "not applied" and "beyond" not in client


def test_levels_and_permissions_hold_with_tls_and_a_dead_node(run):
    async def work(db):
        await done(db.put("app:k", LONG))
        with pytest.raises(dkv.PermissionDeniedError):
            await done(db.put("foreign", LONG))
        sha = await done(db.command("SCRIPT", "LOAD", "return 7"))
        cluster.kill(db._port._idle[-1][0].node)
        assert await done(db.get("app:k")) == LONG
        with pytest.raises(dkv.UnavailableError) as raised:
            await done(db.put("app:k", OTHER))
        assert raised.value.outcome == "not applied" and await done(db.get("app:k")) == LONG
        await done(db.put("app:k", OTHER, write="one"))
        assert await done(db.get("app:k")) == OTHER
        pipe = db.pipeline()
        pipe.list("app:l").append(LONG), pipe.command("EVALSHA", sha, 0), pipe.get("foreign")
        pushed, seven, refused = await done(pipe.execute(errors="return"))
        assert (pushed, seven, type(refused)) == (None, 7, dkv.PermissionDeniedError)
        pipe.put("app:p", "needs all replicas")
        with pytest.raises(dkv.UnavailableError):
            await done(pipe.execute())

    user = {"password": "open sesame", "read": ["app:"], "write": ["app:"], "scripts": True}
    with dkv.Cluster(3, tls=True, users={"app": user}) as cluster:
        run(work, cluster, user="app", password="open sesame")


def test_at_all_even_a_slow_replica_has_the_value_in_its_files(tmp_path):
    with dkv.Cluster(3, directory=tmp_path) as cluster, cluster.client(timeout=60) as client:
        cluster.slow_disk("n3", bytes_per_second=1 << 20)
        client.command("SET", "k", LONG, write="all")
        for node in cluster.nodes:
            cluster.kill(node)
        for node in cluster.nodes:
            files = (path for path in (tmp_path / node).rglob("*") if path.is_file())
            stored = b"".join(path.read_bytes() for path in files)
            assert LONG[100:132] in stored and LONG[-132:-100] in stored, node
