"""`dkv export redis://...` with a real Redis."""

import contextlib
import math
import random
import time

import pytest
import real_redis
import redis
from click.testing import CliRunner
from processes import PATIENCE_S, free_ports

import dkv
from dkv import cli, tls
from dkv._transfer import _redis_connection, _to_redis

PASSWORD = "open-sesame"
WITHOUT_INFO = "ACL SETUSER limited reset on >word ~* +@all -@dangerous"

pytestmark = real_redis.needed


@pytest.fixture(scope="module")
def address(tmp_path_factory):
    with real_redis.running(tmp_path_factory.mktemp("redis"), "--requirepass", PASSWORD) as port:
        yield f"127.0.0.1:{port}"


def connect(address, database=0, password=None):
    url = f"redis://{address}/{database}"
    return redis.from_url(url, password=password, protocol=2, socket_timeout=PATIENCE_S)


@pytest.fixture
def target(address, monkeypatch):
    """A client of the empty Redis."""
    monkeypatch.setenv("REDISCLI_AUTH", PASSWORD)
    with connect(address, password=PASSWORD) as target:
        target.config_set("maxmemory", 0)
        target.flushall()
        target.config_resetstat()
        target.execute_command(WITHOUT_INFO)
        yield target
        assert not {"cmdstat_flushall", "cmdstat_flushdb"} & target.info("commandstats").keys()


@pytest.fixture
def source(cluster3):
    """A Redis client of the empty cluster."""
    with connect(cluster3.plain_address("n1")) as source:
        source.flushall()
        yield source


@pytest.fixture
def export(cluster3):
    def export(url, *options):
        words = ["export", url, "--connect", cluster3.address("n1"), "--timeout", "60", *options]
        done = CliRunner().invoke(cli.main, words, catch_exceptions=False)
        assert PASSWORD not in done.output
        return done.exit_code, done.output

    return export


def stream(client, key):
    """All that clients can see of a stream, except how long ago its consumers were seen."""
    info = client.xinfo_stream(key)
    names = ("length", "last-generated-id", "max-deleted-entry-id", "entries-added")
    groups = [
        (
            group | {"lag": None},  # it follows from the rest; Redis 7.0 ignores trims in it
            [(one["name"], one["pending"]) for one in client.xinfo_consumers(key, group["name"])],
            [
                (one["message_id"], one["consumer"], one["times_delivered"])
                for one in client.xpending_range(key, group["name"], "-", "+", 10_000)
            ],
        )
        for group in client.xinfo_groups(key)
    ]
    return [info[name] for name in names], client.xrange(key), groups


def content(client):
    readers = {
        b"string": client.get,
        b"hash": client.hgetall,
        b"set": client.smembers,
        b"list": lambda key: client.lrange(key, 0, -1),
        b"zset": lambda key: client.zrange(key, 0, -1, withscores=True),
        b"stream": lambda key: stream(client, key),
    }
    return {
        key: (readers[client.type(key)](key), client.pexpiretime(key)) for key in client.scan_iter()
    }


def test_all_types_arrive_with_their_ends(source, target, address, export):
    source.mset({b"\xff\0": bytes(range(256)), "empty": "", b"k" * 16384: "long key"})
    source.hset("hash", mapping={b"b": b"\xff", b"": b"", b"a": b"1"})
    source.sadd("set", 10, 9, "x")
    source.zadd("zset", {"b": 0.1, "a": 0.1, "low": -math.inf, "big": 1e300, "tiny": 5e-324})
    source.geoadd("places", (13.361389, 38.115556, "Palermo"))
    source.rpush("list", "b", "a", "b")
    source.xadd("stream", {b"\xff": b"\0"})
    for number, key in enumerate(("empty", "hash", "set", "zset", "list", "stream")):
        source.expire(key, 3600 + number)
    assert export(f"redis://{address}") == (0, "9 keys exported\n")
    assert content(target) == content(source)


def test_hyperloglogs_count_on(source, target, address, export):
    source.pfadd("sparse", *range(100))
    source.pfadd("dense", *range(5000))
    assert export(f"redis://{address}")[0] == 0
    for key in ("sparse", "dense"):
        assert target.pfcount(key) == source.pfcount(key) > 90
        assert target.pfadd(key, 7) == 0
        for client in (source, target):
            client.pfadd(key, *range(10_000, 10_500))
        assert target.pfcount(key) == source.pfcount(key) > 550


@pytest.mark.slow
def test_large_collections_and_long_values_arrive(source, target, address, export):
    long = random.Random(1).randbytes(3 << 20)
    items = [b"%0250d" % number for number in range(5000)]
    for at in range(0, len(items), 1000):
        some = items[at : at + 1000]
        source.rpush("list", *some)
        source.sadd("set", *some)
        source.hset("hash", mapping=dict.fromkeys(some, "value"))
        source.zadd("zset", {item: int(item) / 7 for item in some})
    source.set("string", long, ex=3600)
    source.rpush("list", long)
    source.hset("hash", "long", long)
    source.xadd("stream", {"long": long})
    source.expire("list", 3600)
    assert export(f"redis://{address}") == (0, "6 keys exported\n")
    assert content(target) == content(source)


def test_streams_keep_their_groups_and_pending_entries(source, target, address, export):
    for key in ("whole", "deleted", "trimmed", "emptied", "both"):
        for number in range(1, 12):
            source.xadd(key, {"n": number}, f"{number}-1")
        for group in (b"\xff", "second"):
            source.xgroup_create(key, group, 0)
            source.xreadgroup(group, "ada", {key: ">"}, 4)
        source.xreadgroup("second", b"\xfe", {key: ">"}, 6)
        source.xack(key, "second", "2-1")
        source.xclaim(key, "second", "bob", 0, ["3-1"], idle=500_000, retrycount=7)
        source.xgroup_createconsumer(key, "second", "idle")
        source.xgroup_create(key, "late", "5-5")
    source.xdel("deleted", "1-1", "4-1", "10-1", "11-1")
    source.xtrim("trimmed", 8, approximate=False)
    source.xtrim("emptied", 0, approximate=False)
    source.xdel("both", "6-1")
    source.xtrim("both", 7, approximate=False)
    source.xgroup_create("new", "empty", "$", mkstream=True)
    source.xadd("no entries", {"a": 1}, "5-5", maxlen=0, approximate=False)
    source.execute_command("XSETID", "whole", "99-0")
    began = time.monotonic()
    assert export(f"redis://{address}") == (0, "7 keys exported\n")
    assert content(target) == content(source)
    (claimed,) = target.xpending_range("whole", "second", "3-1", "3-1", 1)
    assert 500_000 <= claimed["time_since_delivered"] < 600_000 + (time.monotonic() - began) * 1000
    assert target.xreadgroup("second", "ada", {"whole": ">"}) == [
        [b"whole", [(b"11-1", {b"n": b"11"})]]
    ]


def test_each_database_goes_to_its_own_or_to_the_named_one(
    source, target, address, export, cluster3
):
    for number in (0, 3, 15):
        with connect(cluster3.plain_address("n1"), number) as client:
            client.mset({"key": number, f"only:{number}": ""})

    def found():
        numbers = [int(name[2:]) for name in target.info("keyspace")]
        return {number: connect(address, number, PASSWORD).get("key") for number in numbers}

    status, output = export(f"redis://{address}/0")
    assert status == 2 and "these have keys: 0, 3, 15; remove /0" in output and not found()
    assert export(f"redis://{address}") == (0, "6 keys exported\n")
    assert export(f"redis://{address}/7", "--database", "3") == (0, "2 keys exported\n")
    assert export(f"redis://{address}/8", "--prefix", "only:1") == (0, "1 key exported\n")
    assert found() == {0: b"0", 3: b"3", 15: b"15", 7: b"3", 8: None}


@pytest.mark.parametrize("user", ["", "limited:word@"])
def test_a_target_with_keys_needs_replace(user, source, target, address, export):
    with connect(address, 9, PASSWORD) as other:
        other.set("far", "away")
    source.rpush("list", "new")
    source.set("string", "new")
    status, output = export(f"redis://{user}{address}")
    assert status == 5 and "has 1 key: empty it first" in output and not target.dbsize()
    target.rpush("list", "old")
    target.hset("string", "old", "type")
    target.expire("list", 3600)
    target.set("kept", "old")
    status, output = export(f"redis://{user}{address}", "--replace")
    assert status == 0 and "has 4 keys; those that the export lacks stay" in output
    assert ("may not notice evictions" in output) == bool(user)
    assert content(target) == content(source) | {b"kept": (b"old", -1)}


def test_the_cluster_itself_is_refused_but_not_another_of_its_name(source, export, cluster3):
    source.rpush("list", "once")
    for options in (("",), ("", "--replace"), ("/5",)):
        url = f"redis://{cluster3.plain_address('n2')}{options[0]}"
        status, output = export(url, *options[1:])
        assert status == 5 and "is the cluster that is being exported" in output
    assert content(source) == {b"list": ([b"once"], -1)}
    with dkv.Cluster(1) as other, connect(other.plain_address("n1")) as client:
        assert export(f"redis://{other.plain_address('n1')}") == (0, "1 key exported\n")
        assert content(client) == content(source)


@pytest.mark.parametrize(
    ("policy", "user", "message"),
    [
        ("noeviction", "", "refuses SET for the key"),
        ("allkeys-lru", "", "has evicted keys during the export"),
        ("allkeys-lru", "limited:word@", "of 400 keys in database 0"),
    ],
)
def test_a_target_without_room_fails_it(policy, user, message, source, target, address, export):
    for part in range(8):
        source.mset({f"{part}:{number}": bytes(10_000) for number in range(50)})
    target.config_set("maxmemory-policy", policy)
    target.config_set("maxmemory", target.info()["used_memory"] + 2_000_000)
    status, output = export(f"redis://{user}{address}")
    assert status == 5 and message in output and "is incomplete" in output


@pytest.fixture(scope="module")
def cached():
    """A cluster with a cache of 400 keys and 4 MB in database 0, and sessions in database 1."""
    with dkv.Cluster(1) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        client.set_cache(0, "64MiB")
        with connect(cluster.plain_address("n1")) as cache:
            cache.mset({f"page:{number}": bytes(10_000) for number in range(390)})
            for number in range(10):
                cache.zadd(f"ranks:{number}", {str(one): one for one in range(1000)})
        with connect(cluster.plain_address("n1"), 1) as sessions:
            for number in range(5):
                sessions.set(f"session:{number}", bytes(100_000), ex=3600)
        yield "--connect", cluster.address("n1")


@pytest.mark.parametrize("policy", ["noeviction", "allkeys-lru", "volatile-ttl"])
def test_a_cache_gets_only_the_room_that_is_left(policy, cached, target, address, export):
    target.config_set("maxmemory-policy", policy)
    target.config_set("maxmemory", target.info()["used_memory"] + 2_500_000)
    status, output = export(f"redis://{address}", *cached)
    info, copied = target.info(), target.dbsize()
    assert status == 0 and info["db1"]["keys"] == 5 and not info["evicted_keys"], output
    assert f"left out {400 - copied} keys of the cache in database 0" in output
    assert f"{copied + 5} keys exported" in output
    assert 0.75 < info["used_memory"] / info["maxmemory"] < 0.95
    assert all(target.zcard(key) == 1000 for key in target.scan_iter("ranks:*"))


@pytest.mark.slow
def test_keys_without_expiry_in_a_volatile_cache_are_never_left_out(target, address, export):
    with dkv.Cluster(1) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        client.set_cache(0, "64MiB", volatile=True)
        client.put_many({f"page:{number}": bytes(10_000) for number in range(400)}, ttl=3600)
        client.put_many({f"job:{number}": bytes(10_000) for number in range(150)})
        arguments = f"redis://{address}", "--connect", cluster.address("n1")
        empty = target.info()["used_memory"]
        target.config_set("maxmemory", empty + 3_000_000)
        status, output = export(*arguments)
        pages = len(target.keys("page:*"))
        assert status == 0 and len(target.keys("job:*")) == 150 and pages, output
        assert f"left out {400 - pages} keys" in output and f"{150 + pages} keys exported" in output
        target.delete(*target.keys())
        target.config_set("maxmemory", empty + 1_000_000)
        status, output = export(*arguments)
        assert status == 5 and "is incomplete" in output


@pytest.mark.parametrize("user", ["", "limited:word@"])
def test_a_cache_that_fits_arrives_whole(user, cached, target, address, export):
    assert export(f"redis://{user}{address}", *cached) == (0, "405 keys exported\n")


@pytest.mark.slow
@pytest.mark.parametrize("policy", ["noeviction", "allkeys-lru", "volatile-ttl"])
def test_without_info_a_cache_that_overflows_is_taken_back(policy, cached, target, address, export):
    target.config_set("maxmemory-policy", policy)
    target.config_set("maxmemory", target.info()["used_memory"] + 2_500_000)
    status, output = export(f"redis://limited:word@{address}", *cached)
    assert status == 0 and "left out 400 keys" in output and "\n5 keys exported" in output, output
    assert not target.dbsize() and target.info()["db1"]["keys"] == 5


def test_without_info_a_cache_joins_keys_that_cannot_be_evicted(cached, target, address, export):
    target.set("other", "stays")
    target.execute_command("ACL SETUSER limited +config")
    assert export(f"redis://limited:word@{address}", "--replace", *cached)[0] == 0
    assert target.dbsize() == 401


def test_without_info_a_cache_risks_no_key_and_keeps_no_old_value(cached, target, address, export):
    target.mset({"page:1": "outdated", "other": "stays"})
    status, output = export(f"redis://limited:word@{address}", "--replace", *cached)
    assert status == 0 and "left out 400 keys" in output and "does not show its memory" in output
    assert target.keys() == [b"other"] and target.info()["db1"]["keys"] == 5


def test_without_info_a_cache_risks_no_key_of_a_hidden_database(cached, target, address, export):
    with connect(address, 2, PASSWORD) as hidden:
        hidden.set("other", "stays", ex=3600)
        target.execute_command("ACL SETUSER limited -select")
        target.config_set("maxmemory-policy", "volatile-ttl")
        target.config_set("maxmemory", target.info()["used_memory"] + 2_500_000)
        status, output = export(f"redis://limited:word@{address}", "--database", "0", *cached)
        assert status == 0 and "left out 400 keys" in output
        assert hidden.exists("other")


def test_a_refused_command_fails_it(source, target, address, export):
    source.sadd("tags", "a")
    target.execute_command("ACL SETUSER limited -sadd")
    status, output = export(f"redis://limited:word@{address}")
    assert status == 5 and 'refuses SADD for the key "tags"' in output


def test_a_repeated_part_of_a_list_fails_it(source, target, address, export, monkeypatch):
    """As if the connection broke before the answer."""
    exchange = _redis_connection.Connection._exchange

    def twice(self, commands):
        if commands[0][0] == "RPUSH":
            exchange(self, commands)
        return exchange(self, commands)

    monkeypatch.setattr(_redis_connection.Connection, "_exchange", twice)
    monkeypatch.setattr(_to_redis, "BATCH_COMMANDS", 1)
    source.rpush("jobs", "a")
    status, output = export(f"redis://{address}")
    assert status == 5 and 'has other items in the key "jobs"' in output


def test_it_shows_one_moment(source, target, address, export, monkeypatch, cluster3):
    send = _to_redis.Target._send
    with connect(cluster3.plain_address("n1"), 1) as later:
        source.set("first", "before")
        later.mset({"changed": "before", "deleted": "before"})

        def change_and_send(self):
            later.mset({"changed": "after", "created": "after"})
            later.delete("deleted")
            send(self)

        monkeypatch.setattr(_to_redis.Target, "_send", change_and_send)
        assert export(f"redis://{address}", "--snapshot") == (0, "3 keys exported\n")
    with connect(address, 1, PASSWORD) as copy:
        assert content(copy) == {b"changed": (b"before", -1), b"deleted": (b"before", -1)}


@pytest.mark.parametrize(
    ("options", "message"),
    [
        (("--databases", "2"), "refuses database 3"),
        (("--cluster-enabled", "yes", "--cluster-port", "{port}"), "a node of a Redis Cluster"),
        (("--replicaof", "127.0.0.1", "{port}"), "is a replica: name its primary"),
    ],
)
def test_other_servers_are_refused_at_once(options, message, source, export, cluster3, tmp_path):
    source.set("key", "")
    with contextlib.ExitStack() as stack:
        stack.enter_context(connect(cluster3.plain_address("n1"), 3)).set("key", "")
        (unused,) = stack.enter_context(free_ports(1))
        words = (word.format(port=unused) for word in options)
        port = stack.enter_context(real_redis.running(tmp_path, *words))
        status, output = export(f"redis://127.0.0.1:{port}")
        assert status == 5 and message in output
        assert not stack.enter_context(connect(f"127.0.0.1:{port}")).dbsize()


def test_tls_checks_the_certificate(source, export, tmp_path):
    source.set("key", "value")
    tls.issue(tmp_path, {"redis": ["127.0.0.1"]})
    options = "--tls-cert-file redis.pem --tls-key-file redis.key --tls-auth-clients no --tls-port"
    with (
        free_ports(1) as (safe,),
        real_redis.running(tmp_path, *options.split(), str(safe)) as port,
    ):
        status, output = export(f"rediss://127.0.0.1:{safe}")
        assert status == 3 and "certificate verify failed" in output
        url = f"rediss://127.0.0.1:{safe}?ssl_ca_certs={tmp_path}/authority.pem"
        assert export(url) == (0, "1 key exported\n")
        with connect(f"127.0.0.1:{port}") as target:
            assert target.get("key") == b"value"


def test_mistakes_are_named_without_the_password(source, address, export, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("REDISCLI_AUTH", raising=False)
    with free_ports(1) as (closed,):
        for words, status, message in (
            ([f"redis://{address}"], 5, "set REDISCLI_AUTH"),
            ([f"redis://:{PASSWORD}!@{address}"], 5, "refuses the login"),
            ([f"redis://:{PASSWORD}@127.0.0.1:{closed}"], 3, "does not answer"),
            ([f"redis://:{PASSWORD}@{address}/first"], 2, "write the address of Redis as"),
            ([f"valkey://:{PASSWORD}@{address}"], 2, "not valkey://"),
            ([f"redis://{address}", "--json"], 2, "are for files"),
            (["backup.dkv", "--replace"], 2, "--replace is for a Redis"),
        ):
            found, output = export(*words)
            assert found == status and message in output, words
    assert not list(tmp_path.iterdir())
