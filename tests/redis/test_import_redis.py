"""`dkv import redis://...` with a real Redis."""

import math
import sys

import pytest
import real_redis
import redis
from click.testing import CliRunner
from processes import PATIENCE_S, free_ports, wait_until
from redis_clients import connect

from dkv import cli, errors
from dkv._transfer import _from_redis
from dkv._transfer._rows import Reading

PASSWORD = "open-sesame"

pytestmark = real_redis.needed


@pytest.fixture(scope="module")
def address(tmp_path_factory):
    options = ("--requirepass", PASSWORD, "--databases", "20")
    with real_redis.running(tmp_path_factory.mktemp("redis"), *options) as port:
        yield f"127.0.0.1:{port}"


@pytest.fixture
def source(address, client3, monkeypatch):
    """A client of the empty Redis. The cluster is empty, too."""
    monkeypatch.setenv("REDISCLI_AUTH", PASSWORD)
    client3.delete_many(client3.keys())
    with redis.from_url(f"redis://{address}", password=PASSWORD) as source:
        source.flushall()
        source.config_resetstat()
        yield source


@pytest.fixture
def load(cluster3):
    def load(url, *options):
        words = ["import", url, "--connect", cluster3.address("n1"), *options]
        done = CliRunner().invoke(cli.main, words, catch_exceptions=False)
        return done.exit_code, done.output

    return load


def test_strings_are_copied_with_their_times_to_live(source, address, load, client3):
    items = {b"key %d" % i: b"%d" % i for i in range(6000)}
    items |= {b"\xff\0": bytes(range(256)), b"empty": b"", b"k" * 16384: bytes(1 << 20)}
    source.mset(items)
    source.expire("key 1", 3600)
    source.expire("key 2", 7200)
    assert load(f"redis://{address}") == (0, "6,003 keys imported\n")
    assert dict(client3.scan()) == items and source.dbsize() == len(items)
    assert 3000 < client3.ttl("key 1") < 3601 and 6600 < client3.ttl("key 2") < 7201
    assert client3.ttl("key 3") is None


def test_settings_that_are_not_copied_are_named(load, tmp_path):
    with (
        real_redis.running(tmp_path) as port,
        redis.Redis("127.0.0.1", port, socket_timeout=PATIENCE_S) as real,
    ):
        url = f"redis://127.0.0.1:{port}"
        real.set("key", 1)
        for size, policy in (0, "allkeys-lru"), ("1gb", "noeviction"):
            real.config_set("maxmemory", size, "maxmemory-policy", policy)
            assert load(url) == (0, "1 key imported\n")
        real.config_set("maxmemory-policy", "allkeys-lru", "notify-keyspace-events", "xE")
        status, output = load(url)
        assert status == 0 and "evicts keys (allkeys-lru)" in output
        assert "notify-keyspace-events" in output and "xE" in output
        assert "--volatile" not in output
        real.config_set("maxmemory-policy", "volatile-ttl")
        assert "--volatile" in load(url)[1]
        real.execute_command("ACL SETUSER default -config")
        status, output = load(url)
        assert status == 0 and "evicts keys" in output and "notify" not in output


@pytest.mark.parametrize("user", ["", "limited:word@"])
def test_collections_are_copied_with_their_times_to_live(user, source, address, load, client3):
    source.execute_command("ACL SETUSER limited reset on >word ~* +@read +select -memory")
    fields = {b"b": b"\xff", b"": b"", b"a": b"1"}
    scores = {b"b": 0.1, b"a": 0.1, b"low": -math.inf, b"\xff": 1e300}
    source.hset("hash", mapping=fields)
    source.hset("full", "field", bytes((1 << 20) - 17))
    source.sadd("set", 10, 9)
    source.zadd("zset", scores)
    source.rpush("list", "b", "a", "b")
    source.expire("list", 3600)
    client3.put("hash", "another type", ttl=3600)
    client3.list("list").append("former")
    assert load(f"redis://{user}{address}") == (0, "5 keys imported\n")
    assert client3.command("HGETALL", "hash") == fields and client3.ttl("hash") is None
    assert client3.set("set") == {b"9", b"10"} and client3.sorted_set("zset") == scores
    assert client3.list("list") == [b"b", b"a", b"b"] and 3000 < client3.ttl("list") < 3601
    assert len(client3.hash("full")["field"]) == (1 << 20) - 17


@pytest.mark.slow
@pytest.mark.parametrize("in_parts", [False, True])
def test_large_collections_are_copied(in_parts, source, address, load, client3, monkeypatch):
    if in_parts:
        monkeypatch.setattr(_from_redis, "MEMORY_MAX", 1 << 20)
    items = [b"%0500d" % i for i in range(2500)]
    fields, scores = {str(i): one for i, one in enumerate(items)}, dict.fromkeys(items, 0.1)
    source.hset("hash", mapping=fields)
    source.sadd("set", *items)
    source.zadd("zset", scores)
    source.rpush("list", *items)
    source.expire("zset", 3600)
    client3.put("hash", "another type", ttl=3600)
    assert load(f"redis://{address}") == (0, "4 keys imported\n")
    assert dict(client3.hash("hash").items()) == fields and client3.ttl("hash") is None
    assert sorted(client3.set("set")) == items == list(client3.list("list"))
    assert dict(client3.sorted_set("zset").items()) == scores and 3000 < client3.ttl("zset") < 3601
    assert ("cmdstat_smembers" in source.info("commandstats")) != in_parts


def without_times(info):
    """The answer to XINFO STREAM FULL, without times and the sizes of Redis's tree."""
    for group in info["groups"]:
        group["pending"] = [[*one[:2], one[3]] for one in group["pending"]]
        group["consumers"] = [  # redis-py 8.1 leaves the names as bytes
            [one[name if name in one else name.encode()] for name in ("name", "pel-count")]
            for one in group["consumers"]
        ]
    return {name: value for name, value in info.items() if not name.startswith("radix")}


def test_streams_are_copied_with_their_groups(source, address, load, cluster3):
    with source.pipeline() as pipeline:
        for i in range(1, 2501):
            pipeline.xadd("events", {"n": i, b"\xff": ""}, f"{i // 2}-{i}")
        pipeline.execute()
    source.xgroup_create("events", "workers", 0)
    source.xgroup_create("events", "late", "7-0")
    source.xgroup_createconsumer("events", "late", "idle")
    source.xreadgroup("workers", "b", {"events": ">"}, 1200)
    source.xclaim("events", "workers", "a", 0, ["1-2"], idle=500_000)
    source.xdel("events", "1-3", "1250-2500")
    source.xgroup_create("empty", "g", mkstream=True)
    source.expire("events", 3600)
    assert load(f"redis://{address}") == (0, "2 keys imported\n")
    with connect(cluster3, "n1", decode_responses=False) as copy:
        for key in ("events", "empty"):
            found, expected = (
                one.execute_command("XINFO STREAM", key, "FULL", "COUNT", 0, full=True)
                for one in (copy, source)
            )
            assert without_times(found) == without_times(expected)
        (claimed,) = copy.xpending_range("events", "workers", "-", "+", 9, "a")
        assert claimed["time_since_delivered"] >= 499_000 and 3000 < copy.ttl("events") < 3601


@pytest.mark.slow
@real_redis.needs_7_4
def test_consumers_keep_the_time_of_their_last_entry(load, cluster3, tmp_path):
    with real_redis.running(tmp_path, server=real_redis.REDIS_7_4) as port:
        with redis.Redis("127.0.0.1", port) as source:
            source.xadd("jobs", {"n": 1})
            source.xgroup_create("jobs", "workers", 0)
            for name in "busy", "idle":
                source.xreadgroup("workers", name, {"jobs": ">"})
        assert load(f"redis://127.0.0.1:{port}") == (0, "1 key imported\n")
    with connect(cluster3, "n1") as copy:
        busy, idle = copy.xinfo_consumers("jobs", "workers")
    assert busy["inactive"] >= 0 and idle["inactive"] == -1


def test_the_highest_id_may_be_pending(source, address, load, client3):
    highest = b"%d-%d" % (2**64 - 1, 2**64 - 1)
    for name in (b"1-%d" % (2**64 - 1), highest):
        source.xadd("log", {"a": 1}, name)
    source.xgroup_create("log", "g", 0)
    source.xreadgroup("g", "c", {"log": ">"})
    assert load(f"redis://{address}") == (0, "1 key imported\n")
    assert client3.command("XPENDING", "log", "g")[:3] == [2, b"1-%d" % (2**64 - 1), highest]


def test_a_pattern_chooses_among_the_missing_keys(source, address, load, client3):
    source.mset({"job:1": "theirs", "job:2": "theirs", "other": 1, "k" * 16385: "is not refused"})
    client3.put("new:job:1", "ours")
    status, output = load(f"redis://{address}", "--match", "job:?", "--missing", "--prefix", "new:")
    assert status == 0 and output.startswith("1 key imported; 1 key skipped\n")
    assert dict(client3.scan()) == {b"new:job:1": b"ours", b"new:job:2": b"theirs"}


@pytest.mark.slow
def test_long_strings_and_items_are_copied(source, address, load, cluster3):
    long = bytes(range(256)) * 12_000
    source.set("string", long, ex=3600)
    source.rpush("list", "a", long, "z")
    source.hset("hash", mapping={"a": 1, "long": long})
    source.sadd("set", long)
    source.zadd("zset", {long: 1})
    source.xadd("stream", {"field": long})
    assert load(f"redis://{address}") == (0, "6 keys imported\n")
    reads = "GET string", "LRANGE list 0 -1", "HGETALL hash", "SMEMBERS set", "ZRANGE zset 0 -1"
    with connect(cluster3, "n2", decode_responses=False) as copy:
        for read in *reads, "XRANGE stream - +":
            is_same = copy.execute_command(*read.split()) == source.execute_command(*read.split())
            assert is_same, read
        assert 3000 < copy.ttl("string") <= 3600


@pytest.mark.slow
def test_other_keys_are_reported_by_reason(source, address, load, client3):
    too_long = bytes((64 << 20) + 1)
    source.mset({"good": 1, "": 1, "k" * 16385: 1, "large": too_long})
    source.set("far", 1, px=1 << 50)
    source.rpush("list\x1b", "a", too_long)
    source.hset("hash", "field", too_long)
    for i in range(5):
        source.xadd(f"stream {i}", {"field": 1})
        source.xgroup_create(f"stream {i}", "g" * 1025)
    status, output = load(f"redis://{address}")
    assert status == 5 and dict(client3.scan()) == {b"good": b"1"}
    assert output.startswith(
        "1 key imported\ndkv: 11 keys could not be imported:\n"
        "  5 with an item in a stream that is beyond dkv's limits: \"stream "
    )
    for kind, key in (("list", "list\\u001b"), ("hash", "hash")):
        assert f'1 with an item in a {kind} that is beyond dkv\'s limits: "{key}"\n' in output
    assert "2 with a key that is empty or has more than 16,384 bytes" in output
    assert '1 with a value of more than 67,108,864 bytes: "large"\n' in output
    assert '1 with an expiry after the year 10889: "far"\n' in output


def test_keys_that_the_user_may_not_read_are_reported(source, address, load, client3):
    source.mset({"app:1": 1, "secret": 1})
    source.execute_command("ACL SETUSER reader on >word ~app:* +@read")
    status, output = load(f"redis://reader:word@{address}")
    assert status == 5 and '1 that Redis did not return (NoPermissionError): "secret"' in output
    assert list(client3.keys()) == [b"app:1"]


@pytest.mark.parametrize("user", ["", "limited:word@"])
def test_each_database_goes_to_the_same_number(user, source, address, load, cluster3, client3):
    source.execute_command("ACL SETUSER limited on >word ~* +@read +select")
    source.sadd("a", "three")
    source.move("a", 3)
    source.set("a", "zero")
    assert load(f"redis://{user}{address}") == (0, "2 keys imported\n")
    with cluster3.client(database=3) as three:
        assert three.set("a") == {b"three"} and client3["a"] == b"zero"
        three.delete("a")


def test_one_database_is_chosen_and_moved(source, address, load, client3):
    for database in (3, 19):
        source.set("a", database)
        source.move("a", database)
    status, output = load(f"redis://{address}/0")
    assert status == 0 and "have keys, too: 3, 19" in output and "a" not in client3
    status, output = load(f"redis://{address}", "--database", "0")
    assert status == 2 and "would be mixed" in output and "a" not in client3
    status, output = load(f"redis://{address}/19")
    assert status == 5 and '1 in database 19, which dkv does not have: "a"' in output
    assert load(f"redis://{address}/19?decode_responses=True", "--database", "0")[0] == 0
    assert client3["a"] == b"19"


def test_large_values_are_fetched_in_parts(source, address, monkeypatch):
    """Keys that are deleted after the first part are not fetched yet."""
    monkeypatch.setattr(_from_redis, "FETCH_BYTES", 3000)
    source.mset({f"key {i}": bytes(1000) for i in range(20)})
    with _from_redis.opened(f"redis://{address}", 60, reading := Reading()) as opened:
        records = opened.records()
        next(records)
        source.flushall()
        assert len(list(records)) == 2 and not opened.left_out
    assert "were deleted during the import" in reading.notes["gone"]


def test_prefix_ttl_and_dry_run(source, address, load, client3):
    source.mset({"a": 1, "k" * 16383: 1})
    options = ("--prefix", "p:", "--ttl", "1h")
    status, output = load(f"redis://{address}", *options, "--dry-run")
    assert status == 5 and output.startswith("1 key would be") and not list(client3.keys())
    status, output = load(f"redis://{address}", *options)
    assert status == 5 and "has more than 16,382 bytes" in output
    assert list(client3.keys()) == [b"p:a"] and 3000 < client3.ttl("p:a") < 3601


def test_what_dkv_cannot_use_is_named(source, address, load, client3):
    source.pfadd("visitors", "ada")
    source.function_load("#!lua name=own\nredis.register_function('f', function() end)")
    source.execute_command("ACL SETUSER limited reset on >word ~* +@all -function")
    status, output = load(f"redis://limited:word@{address}")
    source.function_flush()
    assert status == 0 and "functions" in output and "visitors" not in output
    assert client3["visitors"] == source.get("visitors")
    assert client3.command("PFADD", "visitors", "ada", "bob") == 1
    assert client3.command("PFCOUNT", "visitors") == 2


def test_no_database_is_skipped_silently_without_info(source, address, load):
    source.set("a", 1)
    source.move("a", 19)
    source.execute_command("ACL SETUSER limited reset on >word ~* +@read")
    assert "databases from 1 on were not read" in load(f"redis://limited:word@{address}")[1]
    source.execute_command("ACL SETUSER limited +select")
    status, output = load(f"redis://limited:word@{address}")
    assert status == 5 and "1 in database 19" in output


def test_a_scan_goes_on_after_a_lost_connection_only_with_proof(source, address, monkeypatch):
    monkeypatch.setattr(_from_redis, "SCAN_KEYS", 10)
    source.execute_command("ACL SETUSER limited reset on >word ~* +@read +select")
    keys = {b"key %d" % i for i in range(100)}
    for key in keys:
        source.set(key, 1)
        source.move(key, 3)

    def interrupted(user):
        with _from_redis.opened(f"redis://{user}{address}", 60, Reading()) as opened:
            records = opened.records()
            first = next(records)
            assert source.client_kill_filter(_type="normal", skipme=True)
            return {record.key for record in (first, *records)}

    assert interrupted("") == keys
    with pytest.raises(errors.UnavailableError, match="keys may be missing"):
        interrupted("limited:word@")


def test_a_replica_must_have_synchronised(source, address, load, client3, tmp_path):
    source.set("a", 1)
    source.config_set("repl-diskless-sync-delay", 0)
    options = ("--replicaof", *address.split(":"), "--masterauth", "wrong")
    with real_redis.running(tmp_path, *options) as port, redis.Redis("127.0.0.1", port) as replica:
        replica.execute_command("ACL SETUSER limited on >word ~* +@read +select")
        url, limited = f"redis://:any@127.0.0.1:{port}", f"redis://limited:word@127.0.0.1:{port}"
        replica.config_set("requirepass", "any")
        for one, said in ((url, "has never synchronised"), (limited, "a replica without keys")):
            status, output = load(one)
            assert status == 5 and said in output
        replica.config_set("masterauth", PASSWORD)
        wait_until(lambda: replica.info()["master_link_status"] == "up", "the replica has the key")
        assert load(url) == (0, "1 key imported\n") and client3["a"] == b"1"
        assert "this Redis is a replica" in load(limited)[1]
        replica.config_set("masterauth", "wrong")
        replica.client_kill_filter(_type="master")
        status, output = load(url)
        assert status == 0 and "lost its primary" in output


def test_errors_name_the_cause_but_not_the_password(source, address, load, monkeypatch):
    with free_ports(1) as (closed,):
        for url, expected, said in (
            (f"{address}", 5, "refuses the login"),
            (f"127.0.0.1:{closed}", 3, "does not answer"),
            (f"{address}/cache", 2, "write the address of Redis as"),
            (f"127.0.0.1:{closed}#w/d@{address}", 2, "percent-encode"),
            (f"{address}?colour=red", 2, "write the address of Redis as"),
        ):
            status, output = load(f"redis://:hunter2@{url}")
            assert status == expected and said in output and "hunter2" not in output
    assert "answers with an error: DB index" in load(f"redis://{address}/99")[1]
    assert load(f"redis://{address}", "--key", "id")[0] == 2
    monkeypatch.setitem(sys.modules, "redis", None)
    assert "pip install redis" in load(f"redis://{address}")[1]
