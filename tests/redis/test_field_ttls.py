"""Hash fields that expire, through Redis clients and dkv's own. See also tests/c/test_fields.c."""

import asyncio
import random

import pytest
import real_redis
import redis
import redis.cache
from processes import PATIENCE_S, wait_until
from random_commands import LATER_FIELDS, Episode
from redis_clients import connect

import dkv
import dkv.aio


@pytest.fixture
def client(cluster3):
    with connect(cluster3) as client:
        client.delete("h", "other")
        yield client


def expire_now(client, *fields):
    """They stay stored, unlike with a time in the past."""
    client.hpexpire("h", 1, *fields)
    wait_until(lambda: not client.hexists("h", fields[0]), "the fields expire")


def test_every_reader_misses_an_expired_field(client, client3):
    client.hset("h", mapping={"stays": 1, "ends": 2})
    client.rpush("other", "h")
    expire_now(client, "ends")
    assert client.hgetall("h") == {"stays": "1"}
    assert client.eval("return redis.call('hkeys', 'h')", 0) == ["stays"]
    assert client.pipeline().hlen("h").llen("other").execute() == [1, 1]
    assert client.sort("other", by="nosort", get=["*->ends", "*->stays"]) == [None, "1"]
    with client3.watch("h") as watch:
        assert len(next(watch).value) == 1
    with client3.snapshot() as snapshot:
        assert snapshot.read("h") == {b"stays": b"1"}


@pytest.mark.slow
def test_readers_find_a_few_fields_among_many_expired_ones(client, client3):
    living = {"stays": "1", "long": "v" * 1_500_000, "ends later": "2"}
    expired = dict.fromkeys(map(str, range(5000)), "v" * 4000)
    client.hset("h", mapping=living | expired)
    client.hexpire("h", 3600, "ends later")
    expire_now(client, *expired)
    assert client.hgetall("h") == client3.hash("h", codec="str").copy() == living
    assert client.eval_ro("return redis.call('hkeys', 'h')", 0) == sorted(living)
    assert sorted(client.hrandfield("h", 9)) == sorted(living)
    with client3.snapshot() as snapshot:
        assert len(snapshot.read("h")) == len(living)
    cursor, found = client.hscan("h")
    if cursor:  # the long value has filled a part
        cursor, rest = client.hscan("h", cursor)
        found |= rest
    assert (cursor, found) == (0, living)


def test_the_key_vanishes_with_its_last_field(client):
    client.hset("h", "f", 1)
    expire_now(client, "f")
    assert (client.exists("h"), client.keys("h"), client.type("h")) == (0, [], "none")


@pytest.mark.parametrize("value", ["v", "v" * 600_000], ids=["flat", "large"])
def test_the_key_keeps_its_own_time_to_live(value, client, client3):
    client.hsetex("h", mapping={"f": value, "g": value}, ex=3600)
    assert client3.ttl("h") is None and client.ttl("h") == -1
    for ttl in 9000, 1800, None, 7200:
        assert client3.expire("h", ttl)
        assert client3.ttl("h") == (ttl and pytest.approx(ttl, abs=300))
    client.set("h", "text", keepttl=True)
    assert client.ttl("h") == pytest.approx(7200, abs=300)


def test_expire_in_python_does_not_keep_an_empty_hash(client, client3):
    client.hsetex("h", "f", 1, px=300)
    client3.expire("h", None)
    wait_until(lambda: not client.exists("h"), "the key vanishes")


def test_only_fields_with_very_long_names_cannot_expire(client):
    for number in range(8):
        assert client.hsetex("h", "n" * 65535 + str(number), 1, ex=3600)
    with pytest.raises(redis.ResponseError, match="at most 64 KiB"):
        client.hsetex("h", mapping={"short": 1, "n" * 65537: 1}, ex=3600)
    assert client.hlen("h") == 8


def test_python_hashes(client, client3, cluster3):
    codes = client3.hash("h", codec="json")
    codes.put("a", 1, ttl=3600)
    assert codes.increment("a") == 2 and codes.ttl("a") == pytest.approx(3600, abs=300)
    assert codes.expire("a", None) and codes.ttl("a") is None and not codes.expire("b", 1)
    with pytest.raises(dkv.NotFoundError):
        codes.ttl("b")
    with pytest.raises(dkv.InvalidArgumentError, match="ttl must be"):
        codes.put("b", 1, ttl=0)
    with client3.pipeline() as pipe:
        queued = pipe.hash("h", codec="json")
        queued.put("b", 1, ttl=900)
        replies = queued.expire("a", 0.001), queued.ttl("b"), queued.ttl("c")
    assert [one.value for one in replies] == [True, pytest.approx(900, abs=300), None]
    wait_until(lambda: codes.copy() == {"b": 1}, "a field expires")

    async def with_asyncio():
        async with dkv.aio.connect(cluster3.address("n1")) as other:
            await other.hash("h").put("c", b"1", ttl=7200)
            return await other.hash("h").ttl("c")

    assert asyncio.run(with_asyncio()) == pytest.approx(7200, abs=300)


@pytest.mark.slow
def test_the_next_write_announces_expired_fields():
    with dkv.Cluster(1) as cluster, connect(cluster) as client, client.pubsub() as listener:
        client.config_set("notify-keyspace-events", "Khg")
        listener.subscribe("__keyspace@0__:h")
        assert listener.get_message(timeout=PATIENCE_S)["type"] == "subscribe"
        client.hsetex("h", mapping={"f": 1, "g": 1}, ex=3600)
        client.hgetex("h", "g", persist=True)
        expire_now(client, "f")
        client.hgetdel("h", "g")
        expected = ["hset", "hexpire", "hpersist", "hexpire", "hexpired", "hdel", "del"]
        assert [listener.get_message(timeout=PATIENCE_S)["data"] for _ in expected] == expected


@pytest.mark.slow
def test_an_idle_hash_announces_its_fields_and_frees_them():
    with dkv.Cluster(5) as cluster, connect(cluster) as client, client.pubsub() as listener:
        client.hset("h", mapping={"stays": 1} | dict.fromkeys(map(str, range(300)), 1))
        expire_now(client, *map(str, range(300)))
        listener.subscribe("__keyspace@0__:h")
        assert listener.get_message(timeout=PATIENCE_S)["type"] == "subscribe"

        def hears(*expected):
            return all(listener.get_message(timeout=PATIENCE_S)["data"] == x for x in expected)

        client.config_set("notify-keyspace-events", "KA")
        assert hears("hexpired", "hexpired", "hexpired")
        assert client.execute_command("DKV.PURGE", "h") == 0
        client.hpexpire("h", 1000, "stays")
        assert hears("hexpire", "hexpired", "del")


@pytest.mark.slow
def test_the_cache_of_redis_py_drops_expired_fields(client, cluster3):
    with connect(cluster3, "n2", protocol=3, cache_config=redis.cache.CacheConfig()) as cached:
        client.hset("h", "stays", 1)
        client.hsetex("h", "first", 1, px=600)
        client.hsetex("h", "second", 1, px=1200)
        wait_until(lambda: cached.hgetall("h") == {"stays": "1"}, "both fields expire")
        assert cached.get_cache().size == 1


@pytest.mark.slow
def test_a_volatile_cache_spares_a_hash_in_which_only_fields_expire():
    with dkv.Cluster(1) as cluster, connect(cluster) as client, cluster.client() as admin:
        admin.set_cache(0, "1MiB", volatile=True)
        for key in "stays", "goes":
            client.hsetex(key, "f", bytes(200_000), ex=3600)  # over a tenth of the budget
        client.expire("goes", 7200)
        client.rpush("jobs", *["job" * 1000] * 500)
        wait_until(lambda: not client.exists("goes"), "the cache evicts")
        assert client.exists("stays")


@pytest.mark.slow
def test_a_lock_of_huey_outlasts_its_worker_only_by_its_time_to_live(cluster3):
    import huey  # `make test` does not install it

    queue = huey.RedisHuey("shop", url=f"redis://{cluster3.plain_address('n1')}")
    queue.lock_task("long", ttl=3600).acquire()
    queue.lock_task("short", ttl=1).acquire()
    wait_until(lambda: not queue.is_locked("short"), "the lock expires")
    with queue.lock_task("short", ttl=1), pytest.raises(huey.exceptions.TaskLockedException):
        queue.lock_task("long", ttl=1).acquire()
    queue.storage.pool.disconnect()


@pytest.mark.slow
def test_an_unfinished_upgrade_has_neither_the_commands_nor_their_version(level_3):
    with connect(level_3) as client:
        assert client.info()["redis_version"] == "7.0.0"
        client.hset("h", "f", 1)
        for command in "HEXPIRE h 1 FIELDS 1 f", "HTTL h FIELDS 1 f", "HSCAN h 0 NOVALUES":
            with pytest.raises(redis.ResponseError, match="dkv upgrade finish"):
                client.execute_command(*command.split())


@pytest.mark.slow
@real_redis.needs_valkey
@real_redis.needs_8
@pytest.mark.parametrize(
    ("program", "more"),
    [(real_redis.REDIS_8, []), (real_redis.VALKEY, ["!HSETEX key NX|XX FIELDS 1 F 1"])],
    ids=["Redis 8", "Valkey"],
)
def test_the_commands_that_redis_7_4_lacks_answer_as_in_later_servers(
    program, more, client, tmp_path
):
    """Except for the texts of errors, in which Redis 8 and Valkey differ."""

    def answers(server, commands):
        pipe = server.pipeline(transaction=False)
        for name, *rest in commands:
            pipe.execute_command(name.upper(), *rest)
        return ["error" if isinstance(one, Exception) else one for one in pipe.execute(False)]

    with (
        real_redis.running(tmp_path, server=program) as port,
        redis.Redis("127.0.0.1", port, decode_responses=True) as real,
    ):
        for seed in range(40):
            episode = Episode(random.Random(seed), "h")
            commands = list(map(episode.command, episode.rng.choices(LATER_FIELDS + more, k=40)))
            for at, (ours, theirs) in enumerate(
                zip(answers(client, commands), answers(real, commands), strict=True)
            ):
                assert ours == theirs, commands[max(0, at - 3) : at + 1]
