"""RESTORE brings back what DUMP has returned, and refuses anything else."""

import time

import pytest
import real_redis
import redis
from processes import PATIENCE_S, wait_until
from redis_clients import connect

import dkv

LATER_MS = 4_000_000_000_000
MIB = 2**20


@pytest.fixture(scope="module")
def cluster():
    with dkv.Cluster(5, 3) as started:
        yield started


@pytest.fixture
def client(cluster):
    with connect(cluster, decode_responses=False, protocol=2) as opened:
        opened.delete("a", "b")
        yield opened


def fill_stream(client, items):
    pipe = client.pipeline(transaction=False)
    for number, item in enumerate(items, 1):
        pipe.xadd("a", {"item": item}, id=number)
    pipe.xgroup_create("a", "mail", 0).xgroup_createconsumer("a", "mail", "idle")
    pipe.xreadgroup("mail", "ada", {"a": ">"}).xdel("a", 1).execute()


def read_stream(client, key):
    info = client.xinfo_stream(key, full=True)
    del info["radix-tree-keys"], info["radix-tree-nodes"]
    return info, client.xrange(key), client.xpending(key, "mail")


def fill_hash(client, items):
    client.hset("a", mapping=dict(enumerate(items)))


def fill_expiring(client, items):
    fill_hash(client, items)
    client.hpexpireat("a", LATER_MS, *range(0, len(items), 2))


def read_hash(client, key):
    fields = client.hgetall(key)
    return fields, client.hpexpiretime(key, *sorted(fields))


TYPES = {
    "string": (lambda c, items: c.set("a", b"".join(items)), redis.Redis.get),
    "hash": (fill_hash, read_hash),
    "expiring": (fill_expiring, read_hash),
    "set": (lambda c, items: c.sadd("a", *items), redis.Redis.smembers),
    "zset": (
        lambda c, items: c.zadd("a", {item: i % 7 / 3 for i, item in enumerate(items)}),
        lambda c, key: c.zrange(key, 0, -1, withscores=True),
    ),
    "list": (lambda c, items: c.rpush("a", *items, items[0]), lambda c, key: c.lrange(key, 0, -1)),
    "stream": (fill_stream, read_stream),
}
LARGE = [pytest.param(*size, marks=pytest.mark.slow) for size in [(5000, 1000), (2, 2 * MIB)]]


@pytest.mark.parametrize(("count", "size"), [(1, 1), (300, 30), *LARGE])
@pytest.mark.parametrize("kind", TYPES)
def test_a_value_comes_back_and_replaces_any_other(client, kind, count, size):
    fill, read = TYPES[kind]
    fill(client, [(b"%d" % i).ljust(size, b"\xff") for i in range(count)])
    client.pipeline().hset("b", "old", 1).hexpire("b", 900, "old").expire("b", 999).execute()
    payload = client.dump("a")
    assert client.restore("b", 0, payload, replace=True) and client.ttl("b") == -1
    is_same = read(client, "b") == read(client, "a") and client.dump("b") == payload
    assert is_same
    assert client.delete("b") and client.restore("b", LATER_MS + 1, payload, absttl=True)
    assert client.pexpiretime("b") == LATER_MS + 1


@pytest.mark.long
def test_a_payload_can_be_longer_than_a_value_but_not_than_a_command(client):
    client.setrange("a", 64 * MIB - 1, "x")
    assert client.restore("b", 0, client.dump("a")) and client.getrange("b", -2, -1) == b"\0x"
    client.delete("a", "b")
    for _ in range(8):
        client.rpush("a", bytes(16 * MIB))
    with pytest.raises(redis.ResponseError, match="127 MiB: use `dkv export`"):
        client.dump("a")


def test_fields_that_have_expired_since_the_dump_stay_away(client):
    pipe = client.pipeline().hset("a", "brief", 1).hpexpire("a", 300, "brief").dump("a")
    *_, only, _, both = pipe.hset("a", "lasting", 2).dump("a").execute()
    wait_until(lambda: client.hlen("a") == 1, "the field expires")
    time.sleep(0.05)  # by the clocks of all nodes
    assert client.restore("b", 0, both) and client.hgetall("b") == {b"lasting": b"2"}
    assert client.restore("b", 0, client.dump("a"), replace=True) and client.hlen("b") == 1
    assert client.restore("b", 0, only, replace=True) and not client.exists("b")


def test_a_script_copies_a_key(client):
    client.rpush("a", *range(3000))
    client.eval("redis.call('restore', KEYS[2], 0, redis.call('dump', KEYS[1]))", 2, "a", "b")
    assert client.lrange("b", 0, -1) == client.lrange("a", 0, -1)


def test_a_damaged_payload_changes_nothing(client):
    client.mset({"a": "tea", "b": "old"})
    payload = client.dump("a")
    for at, byte in enumerate(payload):
        for damaged in payload[:at], payload[:at] + bytes([byte ^ 1]) + payload[at + 1 :]:
            with pytest.raises(redis.ResponseError, match="version or checksum are wrong"):
                client.restore("b", 0, damaged, replace=True)
    assert client.get("b") == b"old"


# Later releases must accept these payloads of 0.6.0.
VERSION_1 = {
    "string": ("444b5601000200000078795754edea1beae93c"),
    "expiring": (
        "444b560101020000000100000030010000007801000000310100000079010000000100000030080000000040"
        "9452a3030000e1036a44178fa284"
    ),
    "set": ("444b560102020000000100000078010000007902e8f3df2d8fab57"),
    "zset": (
        "444b56010302000000010000007800000000000000000100000079555555555555d53f4793849859d2bc91"
    ),
    "list": ("444b56010403000000010000007801000000790100000078f4061bf10abfe754"),
    "stream": (
        "444b560105000000000000000200000000000000000000000000000001000000000000000002000000000000"
        "000100000010000000000000000000000200000000000000001100000002000000040000006974656d010000"
        "0079080000000a0000006304006d61696c616461080000006f2981d6a20100000b0000006304006d61696c69"
        "646c65080000006f2981d6a201000005000000676d61696c1800000000000000000000020000000000000000"
        "0200000000000000170000007004006d61696c00000000000000010000000000000000130000006f2981d6a2"
        "0100000100000000000000616461170000007004006d61696c00000000000000020000000000000000130000"
        "006f2981d6a201000001000000000000006164611c0000007104006d61696c03006164610000000000000001"
        "0000000000000000000000001c0000007104006d61696c030061646100000000000000020000000000000000"
        "000000000d0000007104006d61696c040069646c6508000000ffffffffffffffff01492b2e46594cc2"
    ),
}


@pytest.mark.parametrize("kind", VERSION_1)
def test_payloads_of_the_first_version_stay_valid(client, kind):
    payload = bytes.fromhex(VERSION_1[kind])
    assert client.restore("b", 0, payload) and client.dump("b") == payload


OPTIONS = """0;0;-1;-1 REPLACE;x REPLACE;900000 REPLACE;0 REPLACE ABSTTL;1 ABSTTL REPLACE;1 ABSTTL
;0 IDLETIME 5;0 REPLACE FREQ 255;0 FREQ 256;0 FREQ x;0 IDLETIME -1;0 IDLETIME 1 FREQ 1;0 FREQ
;0 FREQ 1 IDLETIME 1;0 NONSENSE"""


def replies_and_events(client):
    seen = [client.dump("a"), client.set("a", "tea")]
    client.config_set("notify-keyspace-events", "Kg$")
    with client.pubsub() as listener:
        listener.subscribe("__keyspace@0__:b")
        assert listener.get_message(timeout=PATIENCE_S)
        for ttl, *options in map(str.split, OPTIONS.split(";")):
            try:
                seen.append(client.execute_command("RESTORE", "b", ttl, client.dump("a"), *options))
            except redis.ResponseError as error:
                seen.append(str(error))
            seen.append(min(client.ttl("b"), 1))
        client.append("b", "end")
        while seen[-1] != b"append":
            seen.append(listener.get_message(timeout=PATIENCE_S)["data"])
    client.config_set("notify-keyspace-events", "")
    return seen


@pytest.mark.slow
@real_redis.needs_7_4
def test_options_and_events_are_those_of_redis_but_payloads_are_not(client, tmp_path):
    running = real_redis.running(tmp_path, server=real_redis.REDIS_7_4)
    with running as port, redis.Redis("127.0.0.1", port, protocol=2) as theirs:
        assert replies_and_events(client) == replies_and_events(theirs)
        with pytest.raises(redis.ResponseError, match="`dkv import`"):
            client.restore("b", 0, theirs.dump("a"), replace=True)


@pytest.mark.slow
def test_both_commands_need_a_finished_upgrade(level_3):
    with connect(level_3) as client:
        for command in "DUMP a", "RESTORE a 0 x":
            with pytest.raises(redis.ResponseError, match="feature level 6"):
                client.execute_command(*command.split())
