"""Clients of Redis work with a real cluster: redis-cli, redis-benchmark and redis-py."""

import asyncio
import contextlib
import hashlib
import random
import re
import shutil
import socket
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
import redis.asyncio
import redis.cluster
from processes import run_python, wait_until

import dkv
import support

TIMEOUT_S = 60

needs_redis_tools = pytest.mark.skipif(
    not shutil.which("redis-cli"), reason="needs redis-tools: csrc/apt.sh install test"
)


def port_of(cluster, node="n1"):
    return int(cluster.plain_address(node).rpartition(":")[2])


def run(program, cluster, *arguments, text=None):
    command = [program, "-p", str(port_of(cluster)), *arguments]
    done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=TIMEOUT_S)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.fixture
def client(cluster3):
    with redis.Redis(port=port_of(cluster3), decode_responses=True) as client:
        client.flushdb()
        yield client


# ---- programs ----


@needs_redis_tools
def test_redis_cli_reads_what_dkv_wrote_and_the_other_way_round(cluster3, client3):
    client3.put("from dkv", b"one")
    assert run("redis-cli", cluster3, "get", "from dkv") == "one\n"
    assert run("redis-cli", cluster3, text="set other two\nget other\n") == "OK\ntwo\n"
    assert client3.get("other") == b"two"


@pytest.mark.slow
@needs_redis_tools
@pytest.mark.parametrize("options", [[], ["-P", "16"], ["--cluster"], ["-3"]])
def test_redis_benchmark_runs_without_errors(cluster3, options):
    output = run(
        *("redis-benchmark", cluster3, "-n", "2000", "-c", "8", "-t", "ping,set,get,mset"),
        *("-r", "100", "-q", *options),
    )
    assert "GET" in output and "rror" not in output.replace("WARNING: Could not fetch server", "")


# ---- redis-py ----


def regards_as_dead(cluster, node, other):
    with dkv.connect(cluster.address(node)) as client:
        status = client.status(timeout=0.5)[node]
    return status and any(peer.id == other and peer.reach == "down" for peer in status.peers)


@pytest.mark.slow
def test_a_get_sees_the_conditional_write_before_it(tmp_path):
    """Although the node has missed earlier ones, and a majority confirms them without it."""
    keys = [f"counter {i}" for i in range(300)]
    with dkv.Cluster(3, 3, directory=tmp_path) as cluster:
        first, third = (redis.Redis(port=port_of(cluster, node)) for node in ("n1", "n3"))
        first.mset(dict.fromkeys(keys, 10))
        cluster.pause("n3")
        wait_until(lambda: regards_as_dead(cluster, "n1", "n3"), lambda: cluster.logs("n1"))
        for key in keys:
            with contextlib.suppress(redis.ResponseError):  # until n1 knows that n3 is down
                first.incr(key)
        cluster.resume("n3")
        found = []
        for key in keys:
            with contextlib.suppress(redis.ResponseError):  # until the nodes have met again
                found.append((third.incr(key), int(third.get(key))))
        assert found and [pair for pair in found if pair[0] != pair[1]] == []


def test_single_keys(client):
    assert client.ping()
    assert client.set("a", "1") and client.get("a") == "1"
    assert client.get("b") is None
    assert (client.exists("a"), client.exists("a", "b", "a")) == (1, 2)
    assert (client.strlen("a"), client.strlen("b")) == (1, 0)
    assert (client.type("a"), client.type("b")) == ("string", "none")
    assert client.delete("a", "b", "a") == 1
    assert client.get("a") is None


def test_many_keys(client):
    many = {f"key {i}": str(i) for i in range(1500)}
    assert client.mset(many)
    assert client.mget([*many, "missing"]) == [*many.values(), None]
    assert set(client.scan_iter()) == set(many)
    assert set(client.scan_iter("key 1?")) == {f"key 1{i}" for i in range(10)}
    assert set(client.keys("key 2[0-3]")) == {f"key 2{i}" for i in range(4)}
    assert client.dbsize() == 1500
    assert sorted(client.keys()) == sorted(many)
    assert client.flushdb()
    assert client.keys() == []


@pytest.mark.slow
def test_commands_for_many_keys_take_more_arguments_than_others(client):
    keys = ["first", *(str(i % 100) for i in range(70000)), "last"]
    assert client.execute_command("MSET", *(x for i, key in enumerate(keys) for x in (key, i)))
    assert client.mget("first", "99", "last") == ["0", "70000", "70001"]
    assert client.exists(*keys) == len(keys)
    assert client.pipeline().unlink(*keys).exists("last").execute() == [102, 0]
    assert client.rpush("list", *keys) == len(keys)
    with pytest.raises(redis.ResponseError, match="'watch' takes at most 65,536 arguments"):
        client.execute_command("WATCH", *keys)


def test_cursors_grow_and_are_exact_in_floating_point(client):
    """node-redis 4 stores a cursor as a double."""
    keys = {f"key {i}" for i in range(5000)}
    client.mset(dict.fromkeys(keys, ""))
    cursor, page = client.scan(0)
    found = set(page)
    while cursor:
        assert cursor <= 1 << 53
        former, (cursor, page) = cursor, client.scan(cursor)
        assert cursor > former or cursor == 0
        found |= set(page)
    assert found == keys
    with pytest.raises(redis.ResponseError, match="invalid cursor"):
        client.scan((1 << 53) + 1)


def test_long_patterns_find_the_same_keys(client):
    """They are compared with some keys at a time, so that other clients do not wait."""
    keys = {str(i) * 100 for i in range(100, 200)}
    client.mset(dict.fromkeys(keys, ""))
    pattern = f"*[{'x' * 400}0-9]"
    assert set(client.scan_iter(match=pattern)) == set(client.keys(pattern)) == keys
    assert client.keys(pattern + "x") == []
    with pytest.raises(redis.ResponseError, match="pattern is too long"):
        client.scan(match="*" * 1025)


@pytest.mark.slow
def test_a_pipeline_answers_in_order_as_if_its_commands_ran_one_after_the_other(client):
    pipe = client.pipeline(transaction=False)
    expected = []
    for i in range(300):
        pipe.set("same", i).get("same").set(f"other {i}", i).exists("same", f"other {i}")
        expected += [True, str(i), True, 2]
    pipe.delete("same").get("same")
    assert pipe.execute() == [*expected, 1, None]


def test_answers_that_wait_for_an_earlier_one_all_arrive(cluster3):
    """redis-py would connect again and hide a lost connection."""
    with socket.create_connection(("127.0.0.1", port_of(cluster3)), TIMEOUT_S) as raw:
        for _ in range(20):
            raw.sendall(b"SET key value\r\n" + b"PING\r\n" * 100)
            expected = b"+OK\r\n" + b"+PONG\r\n" * 100
            assert raw.recv(len(expected), socket.MSG_WAITALL) == expected


def test_multi_and_exec_are_a_batch(client):
    pipe = client.pipeline(transaction=True)
    assert pipe.set("x", 1).get("x").mget("x", "y").execute() == [True, "1", ["1", None]]
    assert client.pipeline(transaction=True).get("x").execute() == ["1"]
    pipe.set("x", 2).execute_command("SWAPDB", 0, 1)
    with pytest.raises(redis.ResponseError, match="not supported"):
        pipe.execute()
    assert client.get("x") == "1"


def test_a_large_value_and_one_that_is_too_large(client):
    value = "v" * (1 << 20)
    assert client.set("large", value) and client.get("large") == value
    with pytest.raises(redis.ResponseError, match="at most 64 MiB"):
        client.set("large", 64 * value + "v")
    assert client.get("large") == value
    with pytest.raises(redis.ResponseError, match=r"16,385 bytes; at most 16,384"):
        client.set("k" * 16385, "")
    assert client.mget(["large"] * 20) == [value] * 20
    assert client.mget(["large"] * 40) == [value] * 40


@pytest.mark.parametrize(
    ("command", "advice"),
    [
        (("FUNCTION", "DUMP"), "dkv export"),
        (("SWAPDB", 0, 1), "SELECT the other"),
        (("GET",), "number of arguments"),
        (("NONSENSE",), "unknown command"),
    ],
)
def test_refused_commands_name_the_reason_and_an_alternative(client, command, advice):
    with pytest.raises(redis.ResponseError, match=advice):
        client.execute_command(*command)
    assert client.ping()


def test_keys_expire(client):
    """The answers are those of Redis, also -1 for "never" and -2 for a key that does not exist."""
    hour, end = 3600, 4_102_444_800  # the end is in 2100
    assert client.set("a", "1", ex=hour) and 0 < client.ttl("a") <= hour
    assert client.set("a", "1", px=hour * 1000) and 0 < client.pttl("a") <= hour * 1000
    assert client.setex("a", hour, "1") and 0 < client.ttl("a") <= hour
    assert client.psetex("a", hour * 1000, "1") and 0 < client.pttl("a") <= hour * 1000
    assert client.set("a", "1", exat=end)
    assert (client.expiretime("a"), client.pexpiretime("a")) == (end, end * 1000)
    assert client.set("a", "1", pxat=end * 1000 + 5)
    assert (client.expiretime("a"), client.pexpiretime("a")) == (end, end * 1000 + 5)
    client.set("a", "2")
    asked = [client.ttl, client.pttl, client.expiretime, client.pexpiretime]
    assert [ask("a") for ask in asked] == [-1] * 4
    assert client.set("a", "3", exat=1)
    assert client.get("a") is None and client.exists("a") == 0 and client.keys() == []
    assert [ask("a") for ask in asked] == [-2] * 4


@pytest.mark.parametrize(
    ("command", "error"),
    [
        ("SET k v EX 0", "invalid expire time in 'set' command"),
        ("SET k v PXAT -1", "invalid expire time in 'set' command"),
        ("SET k v EX 9223372036854775807", "invalid expire time in 'set' command"),
        ("SETEX k 0 v", "invalid expire time in 'setex' command"),
        ("PSETEX k -5 v", "invalid expire time in 'psetex' command"),
        ("SETEX k 010 v", "value is not an integer or out of range"),
        ("SET k v EX soon", "value is not an integer or out of range"),
        ("SET k v EX 9223372036854775808", "value is not an integer or out of range"),
        ("SET k v EX", "syntax error"),
        ("SET k v EX 10 PX 10", "syntax error"),
        ("SET k v SOON", "syntax error"),
        ("SETEX k 10", "wrong number of arguments for 'setex' command"),
    ],
)
def test_wrong_expire_times_get_the_errors_of_redis(client, command, error):
    with pytest.raises(redis.ResponseError, match=f"^{error}$"):
        client.execute_command(*command.split())
    assert client.get("k") is None


def test_append_returns_the_length_and_keeps_the_end_of_the_key(client):
    assert [client.append("log", text) for text in ("", "ab", "c")] == [0, 2, 3]
    assert client.get("log") == "abc" and client.ttl("log") == -1
    assert client.expire("log", 3600) and client.append("log", "d") == 4 and client.ttl("log") > 0
    with pytest.raises(redis.ResponseError, match="size of 67,108,864 bytes"):
        client.append("log", "x" * ((1 << 26) - 3))
    assert client.append("log", "x" * ((1 << 20) - 4)) == 1 << 20
    assert client.set("log", "expired", exat=1) and client.append("log", "new") == 3
    assert client.get("log") == "new" and client.ttl("log") == -1


def test_appends_through_all_nodes_count_once_each(client, cluster3):
    def append_all(node):
        with redis.Redis(port=port_of(cluster3, node), socket_timeout=TIMEOUT_S) as own:
            return [own.append("log", node[-1]) for _ in range(50)]

    with ThreadPoolExecutor(3) as threads:
        lengths = dict(zip("123", threads.map(append_all, cluster3.nodes), strict=True))
    written = sorted((length, letter) for letter in lengths for length in lengths[letter])
    assert [length for length, _ in written] == list(range(1, 151))
    assert client.execute_command("GETEX", "log", "PERSIST") == "".join(c for _, c in written)


def test_conditional_writes(client):
    hour = 3600
    assert client.set("lock", "a", nx=True, ex=hour) and 0 < client.ttl("lock") <= hour
    assert client.set("lock", "b", nx=True) is None and not client.setnx("lock", "b")
    assert client.set("other", "b", xx=True) is None and client.get("other") is None
    assert client.set("lock", "b", xx=True, keepttl=True) and client.ttl("lock") > 0
    assert client.set("lock", "c", get=True) == "b" and client.ttl("lock") == -1
    assert client.set("other", "c", get=True) is None
    assert client.execute_command("SET", "new", "c", "NX", "NX")
    assert client.getset("lock", "d") == "c"
    assert (client.getdel("lock"), client.getdel("lock"), client.get("lock")) == ("d", None, None)


def test_counters(client):
    assert (client.incr("n"), client.incr("n", 10), client.decr("n"), client.decr("n", 20)) == (
        1,
        11,
        10,
        -10,
    )
    client.set("text", "ten")
    with pytest.raises(redis.ResponseError, match=r"^value is not an integer"):
        client.incr("text")
    assert client.get("text") == "ten"
    for wrong in ("01", "+1", " 1", "-0", "1\0", ""):
        with pytest.raises(redis.ResponseError, match=r"^value is not an integer"):
            client.execute_command("INCRBY", "n", wrong)
        client.set("text", wrong)
        with pytest.raises(redis.ResponseError, match=r"^value is not an integer"):
            client.incr("text")
    for key, reason in (("", "a key must have 1"), ("k" * 16385, "the key has 16,385 bytes")):
        with pytest.raises(redis.ResponseError, match=f"^{reason}"):
            client.incr(key)


def test_the_end_of_a_key_changes_without_its_value(client):
    hour = 3600
    client.set("a", "1")
    assert client.expire("a", hour) and 0 < client.ttl("a") <= hour
    assert client.pexpire("a", 10 * hour * 1000) and client.ttl("a") > hour
    assert client.persist("a") and client.ttl("a") == -1 and not client.persist("a")
    assert client.getex("a", ex=hour) == "1" and client.ttl("a") > 0
    assert client.getex("a", persist=True) == "1" and client.ttl("a") == -1
    assert not client.expire("absent", hour) and client.get("absent") is None
    assert client.expireat("a", 4_102_444_800) and client.expiretime("a") == 4_102_444_800
    assert client.expire("a", -1) and client.get("a") is None


def test_redis_py_speaks_version_3_of_the_protocol(cluster3):
    with redis.Redis(
        port=port_of(cluster3), protocol=3, client_name="me", decode_responses=True
    ) as client:
        assert client.client_getname() == "me"
        assert client.get("missing") is None
        assert client.info()["redis_version"] == "7.4.0"
        assert client.config_get("appendonly") == {"appendonly": "yes"}


def test_asyncio(cluster3):
    async def use():
        async with redis.asyncio.Redis(port=port_of(cluster3)) as client:
            await asyncio.gather(*(client.set(f"async {i}", i) for i in range(50)))
            values = await asyncio.gather(*(client.get(f"async {i}") for i in range(50)))
            assert values == [str(i).encode() for i in range(50)]

    asyncio.run(use())


def test_the_examples_in_the_manual_work(cluster3, client3):
    page = "".join(path.read_text() for path in sorted(support.ROOT.glob("docs/**/*redis*.md")))
    for example in re.findall(r"```python\n(.*?)```", page, re.DOTALL):
        exec(re.sub("800([123])", lambda port: str(port_of(cluster3, f"n{port[1]}")), example), {})
    assert client3.get("greeting") == b"hello"


@pytest.mark.slow
def test_djangos_cache_with_the_settings_of_the_manual(cluster3):
    from django.core.cache import CacheHandler

    page = (support.ROOT / "docs/caches.md").read_text()
    names = {}
    exec(re.search(r"```python\n(CACHES = .*?)```", page, re.DOTALL)[1], names)
    names["CACHES"]["default"]["LOCATION"] = f"redis://{cluster3.plain_address('n1')}"
    cache = CacheHandler(names["CACHES"])["default"]
    cache.set("a", {"any": "object"})
    assert cache.get("a") == {"any": "object"} and cache.has_key("a")
    assert cache.set_many({"b": 1, "c": "two"}, timeout=None) == []
    assert cache.get_many(["a", "b", "c", "d"]) == {"a": {"any": "object"}, "b": 1, "c": "two"}
    assert cache.delete("a") and not cache.delete("a")
    cache.delete_many(["b"])
    assert cache.get("b", "gone") == "gone"
    cache.clear()
    assert cache.get("c") is None
    cache.set("page", "text", timeout=3600)
    with redis.Redis(port=port_of(cluster3)) as client:
        assert 0 < client.ttl(":1:page") <= 3600
        assert client.ttl(":1:a") == -2
        assert cache.touch("page", 7200) and client.ttl(":1:page") > 3600
        assert cache.set_many({"d": 4}, timeout=3600) == [] and client.ttl(":1:d") > 0
    assert cache.add("new", 1) and not cache.add("new", 2) and cache.incr("new", 5) == 6
    assert cache.get_or_set("page", "other") == "text"
    cache.close()


SESSIONS = """
import sys
from django.conf import settings
settings.configure(CACHES={"default": {
    "BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": sys.argv[1]}})
from django.contrib.sessions.backends.cache import SessionStore
session = SessionStore()
session["user"] = 42
session.save()
session.cycle_key()
print(SessionStore(session.session_key)["user"])
session.flush()
print(SessionStore(session.session_key).get("user"))
"""


@pytest.mark.slow
def test_djangos_sessions_in_the_cache(cluster3):
    done = run_python(SESSIONS, f"redis://{cluster3.plain_address('n1')}")
    assert (done.stdout, done.stderr) == ("42\nNone\n", "")


@pytest.mark.slow
def test_flask_session(cluster3):
    import flask
    import flask_session

    app = flask.Flask("shop")
    with redis.Redis(port=port_of(cluster3)) as client:
        app.config.update(SESSION_TYPE="redis", SESSION_REDIS=client)
        flask_session.Session(app)

        @app.route("/visit")
        def visit():
            flask.session["visits"] = flask.session.get("visits", 0) + 1
            return str(flask.session["visits"])

        browser = app.test_client()
        assert [browser.get("/visit").text for _ in range(3)] == ["1", "2", "3"]
        assert app.test_client().get("/visit").text == "1"


@pytest.mark.slow
def test_fastapi_cache(cluster3):
    import fastapi_cache
    import fastapi_cache.backends.redis
    import fastapi_cache.decorator

    calls = []

    @fastapi_cache.decorator.cache(expire=3600)
    async def slow(number):
        calls.append(number)
        return {"square": number * number}

    async def ask():
        async with redis.asyncio.Redis(port=port_of(cluster3)) as client:
            backend = fastapi_cache.backends.redis.RedisBackend(client)
            fastapi_cache.FastAPICache.init(backend, prefix="test")
            return [await slow(7) for _ in range(3)]

    assert asyncio.run(ask()) == [{"square": 49}] * 3 and calls == [7]


@pytest.mark.slow
def test_fastapi_cache_clears_a_large_namespace(cluster3):
    from fastapi_cache import FastAPICache
    from fastapi_cache.backends.redis import RedisBackend

    async def fill_and_clear():
        async with redis.asyncio.Redis(port=port_of(cluster3), socket_timeout=60) as client:
            await client.mset({f"shop:products:{i:064x}": "cached" for i in range(5000)})
            await client.set("shop:users:1", "cached")
            FastAPICache.reset()
            FastAPICache.init(RedisBackend(client), prefix="shop")
            await FastAPICache.clear("products")
            FastAPICache.reset()
            return await client.keys("shop:*")

    assert asyncio.run(fill_and_clear()) == [b"shop:users:1"]


# ---- clusters ----


def test_cluster_clients_use_all_nodes(cluster3):
    with redis.cluster.RedisCluster("127.0.0.1", port_of(cluster3)) as client:
        assert {node.port for node in client.get_nodes()} == {
            port_of(cluster3, node) for node in cluster3.nodes
        }
        for i in range(50):
            assert client.set(f"spread {i}", i)
            assert client.get(f"spread {i}") == str(i).encode()


def test_a_cluster_client_survives_a_dead_node():
    with dkv.Cluster(5, 3) as cluster, cluster.client(write="quorum") as writer:
        keys = [f"key {i}" for i in range(60)]
        for key in keys:
            writer.put(key, b"value")
        with redis.cluster.RedisCluster("127.0.0.1", port_of(cluster)) as client:
            assert {client.get(key) for key in keys} == {b"value"}
            cluster.kill("n5")
            assert {client.get(key) for key in keys} == {b"value"}
        with redis.Redis(port=port_of(cluster)) as client:
            assert set(client.scan_iter()) == {key.encode() for key in keys}


def test_a_write_that_cannot_reach_all_replicas_is_refused_with_noreplicas():
    def knows_that_n3_is_dead():
        try:
            return not client.set("other", "value")
        except redis.ResponseError as error:  # the outcome of writes in between is unknown
            return str(error).startswith("NOREPLICAS")

    with (
        dkv.Cluster(3, 3, listen={"plain_write": "set_all"}) as cluster,
        redis.Redis(port=port_of(cluster)) as client,
    ):
        assert client.set("k", "old")
        cluster.kill("n3")
        wait_until(knows_that_n3_is_dead, lambda: cluster.logs("n1"))
        with pytest.raises(redis.ResponseError, match=r"^NOREPLICAS .*n3"):
            client.set("k", "new")
        assert client.get("k") == b"old"
        assert client.incr("count") == 1


@pytest.mark.slow
def test_a_paused_node_does_not_begin_a_write_that_was_given_up():
    with dkv.Cluster(2, 1) as cluster:
        key = next(k for k in map("key{}".format, range(100)) if cluster.ring.owner(k) == "n2")
        cluster.pause("n1")
        with socket.create_connection(("127.0.0.1", port_of(cluster)), TIMEOUT_S) as impatient:
            impatient.sendall(f"SET {key} first\r\n".encode())
            time.sleep(1.1)
            impatient.shutdown(socket.SHUT_WR)
            with redis.Redis(port=port_of(cluster, "n2")) as client:
                assert client.set(key, "second")
                cluster.resume("n1")
                assert impatient.recv(1000).startswith(b"-TRYAGAIN the client closed")
                assert client.get(key) == b"second"


@pytest.mark.long
def test_a_write_that_a_pause_interrupts_does_not_replace_a_later_one():
    """The pause must catch the node while it works, which many busy clients make likely."""

    def write_until_paused(key):
        with (
            socket.create_connection(("127.0.0.1", port_of(cluster)), 1.5) as impatient,
            contextlib.suppress(TimeoutError),
        ):
            for _ in range(10_000):
                for command in (f"GET {key}\r\n", f"SET {key} first\r\n"):
                    impatient.sendall(command.encode())
                    assert impatient.recv(1000)
                time.sleep(random.random() / 250)

    with dkv.Cluster(3) as cluster, cluster.client(write="quorum") as client:
        for turn in range(5):
            names = (f"key{turn}.{i}" for i in range(1000))
            keys = [key for key in names if cluster.ring.owner(key) == "n2"][:24]
            with ThreadPoolExecutor(len(keys)) as pool:
                writers = pool.map(write_until_paused, keys)
                time.sleep(0.5)
                cluster.pause("n1")
                list(writers)
            client.put_many(dict.fromkeys(keys, "second"))
            cluster.resume("n1")
            time.sleep(1)
            assert client.get_many(keys, read="quorum") == [b"second"] * len(keys)


def test_a_page_of_keys_can_end_between_two_keys_with_one_token():
    keys = [b"keelilgpbgmgcgma", b"lammnmneffenlkjg"]
    assert len({hashlib.sha256(key).digest()[:8] for key in keys}) == 1
    with dkv.Cluster(2, 1) as cluster:
        for node in cluster.nodes:  # one of them must ask the other
            with redis.Redis(port=port_of(cluster, node), socket_timeout=TIMEOUT_S) as client:
                client.mset(dict.fromkeys(keys, bytes(600_000)))
                assert sorted(client.keys()) == keys
                assert set(client.scan_iter()) == set(keys)


# ---- other protocols ----


def test_a_web_page_cannot_send_commands(cluster3, client):
    """Browsers can reach loopback, and put any text into the body of a request."""
    with socket.create_connection(("127.0.0.1", port_of(cluster3)), TIMEOUT_S) as browser:
        browser.sendall(b"POST / HTTP/1.1\r\nHost: localhost\r\n\r\nSET stolen yes\r\n")
        browser.shutdown(socket.SHUT_WR)
        answer = b"".join(iter(lambda: browser.recv(4096), b""))
    assert answer.startswith(b"HTTP/1.1 405") and b"OK" not in answer
    assert client.get("stolen") is None
