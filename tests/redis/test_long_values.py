"""Strings, items and messages above 1 MiB work through any node, and take each way of a key."""

import contextlib
import hashlib
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from processes import PATIENCE_S, peak_mib, run_dkv, wait_until

import dkv

MIB = 1 << 20
LONGEST = 64 * MIB
PROMISED = pytest.param(LONGEST, marks=[pytest.mark.release, pytest.mark.timeout(900)])
each_size = pytest.mark.parametrize("size", [MIB + 1, 3 * MIB, PROMISED])


def noise(seed, size):
    return hashlib.shake_128(seed.encode()).digest(size)


def connect(cluster, node="n1"):
    url = f"redis://{cluster.plain_address(node)}"
    return redis.Redis.from_url(url, protocol=2, socket_timeout=3 * PATIENCE_S)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    limits = dkv.Limits(heavy_memory=1 << 30)
    with dkv.Cluster(3, 3, directory=tmp_path_factory.mktemp("long"), limits=limits) as cluster:
        yield cluster


@pytest.fixture
def clients(cluster):
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(connect(cluster, node)) for node in cluster.nodes]
        clients[0].flushall()
        yield clients


# pytest would take minutes to describe the difference of such values.
def same(found, expected):
    return found == expected


@each_size
def test_a_string(clients, size):
    a, b, c = clients
    value = noise("string", size)
    assert a.set("key", value, ex=1000) and 900 < b.ttl("key") <= 1000
    assert same(b.get("key"), value) and same(c.mget("none", "key"), [None, value])
    assert c.strlen("key") == size and c.type("key") == b"string"
    assert a.getrange("key", -3, -1) == value[-3:]
    assert b.setrange("key", 5, "other") == size and b.rename("key", "new")
    assert same(c.eval("return redis.call('getdel', 'new')", 0), value[:5] + b"other" + value[10:])
    assert a.dbsize() == 0


def test_a_string_grows_beyond_one_mib_and_is_replaced_by_a_short_one(clients):
    a, b, c = clients
    value = noise("grows", MIB)
    assert a.set("key", value) and b.append("key", "x") == MIB + 1
    with c.pipeline(transaction=False) as pipeline:
        answers = pipeline.get("key").set("key", "short").get("key").execute()
    assert same(answers, [value + b"x", True, b"short"])
    assert a.setbit("bits", 40_000_000, 1) == 0 and b.bitpos("bits", 1) == 40_000_000
    assert a.mset({"one": value + b"1", "two": "2"}) and not b.set("one", value + b"2", nx=True)
    assert same(c.mget("one", "two"), [value + b"1", b"2"])


def large_requests(cluster):
    return sum(status["large_requests"] for status in cluster.status().values())


def test_a_part_of_a_string_needs_no_large_request(cluster, clients):
    a, b, c = clients
    value = b"\0" + noise("parts", 3 * MIB)
    a.set("key", value, ex=1000)
    before = large_requests(cluster)
    assert a.setbit("key", 7, 1) == 0 and b.getbit("key", 7) == c.bitcount("key", 0, 0) == 1
    assert b.setrange("key", MIB - 2, "four") and c.getrange("key", MIB - 2, MIB + 1) == b"four"
    assert c.eval("return redis.call('append', 'key', 'end')", 0) == len(value) + 3
    with cluster.client(timeout=PATIENCE_S) as client:
        assert client.command("BITFIELD", "key", "INCRBY", "u8", 0, 2) == [3]
        assert large_requests(cluster) == before and a.ttl("key") > 0
        expected = b"\3" + value[1 : MIB - 2] + b"four" + value[MIB + 2 :] + b"end"
        assert same(client.get("key"), expected)
        assert client.command("BITCOUNT", "key") == int.from_bytes(expected, "big").bit_count()
    with pytest.raises(redis.ResponseError, match="67,108,864"):
        a.setbit("key", 8 * LONGEST, 1)
    assert b.execute_command("DELIFEQ", "key", expected[:-1] + b"?") == 0
    assert b.execute_command("DELIFEQ", "key", expected) == 1


@pytest.mark.slow
def test_a_script_fills_a_bitmap(clients):
    clients[0].set("key", bytes(2 * MIB))
    loop = "for i = 0, 65535 do redis.call('setbit', KEYS[1], i * 7919 % 65536 * 256, 1) end"
    clients[1].eval(loop, 1, "key")
    assert same(clients[2].get("key"), (b"\x80" + bytes(31)) * 65536)


@pytest.mark.slow
def test_a_watch_sees_one_bit_change(cluster, clients):
    clients[0].set("key", bytes(2 * MIB))
    with cluster.client(timeout=PATIENCE_S) as client, client.watch("key") as changes:
        assert same(next(changes).value, bytes(2 * MIB))
        clients[1].setbit("key", 7, 1)
        assert same(next(changes).value, b"\1" + bytes(2 * MIB - 1))


@pytest.mark.slow
def test_a_replica_that_missed_changes_of_parts_catches_up_and_then_answers_alone():
    value = bytearray(noise("alone", 3 * MIB))
    with dkv.Cluster(3, 3) as cluster:
        with connect(cluster) as client:
            client.set("key", bytes(value))
            cluster.kill("n3")
            for at in range(0, len(value), 300_000):
                client.setrange("key", at, "new")
                value[at : at + 3] = b"new"
        cluster.start("n3")
        with cluster.client(timeout=PATIENCE_S) as own:
            wait_until(lambda: own.verify().converged, "n3 has the new chunks")
        cluster.kill("n1")
        cluster.kill("n2")
        with connect(cluster, "n3") as client:
            assert same(client.get("key"), value)


@pytest.mark.slow
def test_readers_get_whole_values_while_others_replace_them(cluster, clients):
    values = [noise(str(i), 2 * MIB) for i in range(3)]
    clients[0].set("key", values[0])

    def work(number):
        with connect(cluster, cluster.nodes[number % 3]) as own:
            name = own.client_id()
            for _ in range(8):
                assert own.set("key", values[number]) if number < 3 else own.get("key") in values
            assert own.client_id() == name and int(own.client_info()["tot-mem"]) < 16 * MIB

    with ThreadPoolExecutor(6) as pool:
        list(pool.map(work, range(6)))
    assert not any("closing connections" in cluster.logs(node) for node in cluster.nodes)


@each_size
def test_the_items_of_each_type(clients, size):
    a, b, c = clients
    item = noise("item", size)
    assert a.hset("hash", mapping={"a": 1, "long": item, "z": 2}) == 3
    assert b.hset("hash", "b", 3) and b.hget("hash", "z") == b"2" and c.hexists("hash", "long")
    assert same(c.hgetall("hash"), {b"a": b"1", b"b": b"3", b"long": item, b"z": b"2"})
    assert a.hdel("hash", "long") and sorted(b.hvals("hash")) == [b"1", b"2", b"3"]
    assert a.rpush("list", "first", item, "last") == 3 and b.lpop("list") == b"first"
    assert same(c.blmove("list", "taken", 1), item) and same(a.blpop("taken")[1], item)
    assert a.sadd("set", item, "short") == 2 and b.sismember("set", item)
    assert same(c.smembers("set"), {item, b"short"})
    assert a.zadd("zset", {item: 2, "short": 1}) == 2 and same(b.zpopmax("zset"), [(item, 2)])
    assert a.xadd("stream", {"body": item}, id=1) and b.xadd("stream", {"body": ""}, id=2)
    entries = [(b"1-0", {b"body": item}), (b"2-0", {b"body": b""})]
    assert same(c.xread({"stream": 0}), [[b"stream", entries]])


@each_size
def test_a_message_reaches_the_subscribers_of_all_nodes_in_its_order(clients, size):
    message = noise("message", size)
    with contextlib.ExitStack() as stack:
        subscribers = [stack.enter_context(client.pubsub()) for client in clients]
        for one in subscribers:
            one.subscribe("results")
            assert one.get_message(timeout=PATIENCE_S)["type"] == "subscribe"
        with clients[0].pipeline(transaction=False) as pipeline:
            for data in "before", message, "after":
                pipeline.publish("results", data)
            assert pipeline.execute() == [3, 3, 3]
        for one in subscribers:
            found = [one.get_message(timeout=PATIENCE_S)["data"] for _ in range(3)]
            assert same(found, [b"before", message, b"after"])
        assert clients[1].eval("redis.call('publish', 'results', ARGV[1]) return 1", 0, message)
        for one in subscribers:
            assert same(one.get_message(timeout=PATIENCE_S)["data"], message)


@pytest.mark.parametrize("command", [["SET", "key"], ["RPUSH", "key"], ["PUBLISH", "key"]])
def test_a_longer_one_is_refused(clients, command):
    with pytest.raises(redis.ResponseError, match="at most 64 MiB"):
        clients[0].execute_command(*command, bytes(LONGEST + 1))
    assert clients[0].dbsize() == 0


def test_the_python_client_reads_them(cluster, clients):
    clients[0].set("key", bytes(MIB + 1))
    clients[0].hset("hash", mapping={"long": bytes(MIB + 1), "short": "1"})
    with cluster.client(timeout=PATIENCE_S) as client:
        assert client.get("key") == client.hash("hash")["long"] == bytes(MIB + 1)
        assert dict(client.scan()) == {b"key": client.command("GET", "key")}
        assert sorted(client.keys()) == [b"hash", b"key"] and "key" in client
        assert "key" in client.mapping("") and client.transaction(lambda t: "key" in t)
        assert client.expire("key", 100) and 0 < client.command("TTL", "key") <= 100
        assert client.command("STRLEN", "key") == MIB + 1
        assert client.hash("hash")["short"] == b"1"
        client.put("key", "short")
        assert clients[1].get("key") == b"short"


# ---- the ways of a key ----


def fill(client, size):
    item = noise("fill", size)
    client.set("string", item, exat=4 * 10**9)
    client.setrange("string", MIB - 1, "changed")
    client.hset("hash", mapping={"a": 1, "long": item, "z": 2})
    client.rpush("list", "first", item, "last")
    client.sadd("set", item)
    client.zadd("zset", {item: 1.5, "short": 2})
    client.xadd("stream", {"body": item}, id=1)
    return content(client)


def content(client):
    return [
        client.get("string"),
        client.expiretime("string"),
        client.hgetall("hash"),
        client.lrange("list", 0, -1),
        client.smembers("set"),
        client.zrange("zset", 0, -1, withscores=True),
        client.xrange("stream"),
    ]


@pytest.mark.slow
@pytest.mark.parametrize("size", [2 * MIB, PROMISED])
@pytest.mark.parametrize("form", [[], ["--snapshot"], ["--json"]], ids=str)
def test_export_and_import(cluster, clients, tmp_path, size, form):
    expected, file = fill(clients[0], size), str(tmp_path / "keys")
    limit_s = 10 * PATIENCE_S  # six of the longest values can cost minutes of CPU time
    assert run_dkv(cluster, "export", file, *form, timeout=limit_s) == (0, "6 keys exported\n")
    with dkv.Cluster(1) as other, connect(other) as client:
        status, output = run_dkv(other, "import", file, timeout=limit_s)
        assert status == 0, output
        before = large_requests(other)
        assert client.getrange("string", 0, 9) and large_requests(other) == before
        assert same(content(client), expected)


def test_a_snapshot_keeps_them(cluster, clients):
    value = noise("snapshot", 2 * MIB)
    clients[0].set("key", value)
    with cluster.client(timeout=PATIENCE_S) as client, client.snapshot() as snapshot:
        clients[1].set("key", bytes(3 * MIB))
        assert same(snapshot.get("key"), value) and same(dict(snapshot.scan()), {b"key": value})


@pytest.mark.long
@pytest.mark.parametrize("size", [2 * MIB, PROMISED])
def test_they_are_repaired_moved_and_found_after_a_restart(size):
    with dkv.Cluster(3, 3) as cluster:
        with connect(cluster) as client:
            expected = fill(client, size)
        cluster.kill("n3")
        cluster.wipe("n3")
        cluster.start("n3")
        for old, new in ("n1", "n4"), ("n2", "n5"):
            cluster.add(new)
            cluster.remove(old)
        cluster.rolling_restart()
        with connect(cluster, "n3") as client:
            assert same(content(client), expected)


# ---- memory ----


@pytest.mark.slow
def test_a_small_pool_takes_a_script_that_replaces_long_items_and_a_multi_of_17_mib():
    with dkv.Cluster(1, limits=dkv.Limits(heavy_memory=96 * MIB)) as cluster, connect(cluster) as c:
        turn = "redis.call('hset', 'hash', 'field', ARGV[1])"
        assert c.eval(f"for i = 1, 60 do {turn} end return 1", 0, bytes(2 * MIB)) == 1
        with c.pipeline() as multi:
            for _ in range(34):
                multi.set("same", bytes(MIB // 2))
            assert multi.incr("n").execute() == [True] * 34 + [1]


@pytest.mark.slow
def test_many_clients_write_long_values_at_once_within_a_small_pool():
    pool_mib = 64
    limits = dkv.Limits(heavy_memory=pool_mib * MIB, cache_memory=MIB)
    with dkv.Cluster(1, limits=limits) as cluster:
        before = peak_mib(cluster.pid("n1"))

        def write_and_read(i):
            with connect(cluster) as client:
                value = noise(str(i), 4 * MIB)
                return client.set(i, value) and client.get(i) == value

        with ThreadPoolExecutor(50) as pool:
            assert all(pool.map(write_and_read, range(50)))
        assert peak_mib(cluster.pid("n1")) - before < 3 * pool_mib


@pytest.mark.slow
def test_all_subscribers_share_one_copy_and_those_that_fall_behind_are_closed():
    message = noise("shared", 6 * MIB)
    limits = dkv.Limits(heavy_memory=64 * MIB, subscriber_memory=128 * MIB)
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(dkv.Cluster(1, limits=limits))
        client = stack.enter_context(connect(cluster))
        subscribers = [stack.enter_context(client.pubsub()) for _ in range(60)]
        for one in subscribers:
            one.subscribe("all")
            assert one.get_message(timeout=PATIENCE_S)["type"] == "subscribe"
        before = peak_mib(cluster.pid("n1"))
        assert client.publish("all", message) == 60
        assert same(subscribers[-1].get_message(timeout=PATIENCE_S)["data"], message)
        assert peak_mib(cluster.pid("n1")) - before < 128
        counts = [client.publish("all", bytes(MIB // 2)) for _ in range(120)]  # sockets hold some
        assert counts[0] == 60 and counts[-1] == 0
        wait_until(lambda: not cluster.status()["n1"].large_requests_bytes, "the pool is empty")


@pytest.mark.long
def test_a_client_that_stops_in_a_long_command_holds_nobody_up_for_long():
    with dkv.Cluster(1, limits=dkv.Limits(heavy_memory=64 * MIB)) as cluster:
        host, port = cluster.plain_address("n1").rsplit(":", 1)
        with socket.create_connection((host, int(port))) as stalled, connect(cluster) as client:
            stalled.sendall(b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$%d\r\nbeginning" % (10 * MIB))
            wait_until(lambda: client.info("clients")["connected_clients"] == 2, "it is there")
            assert client.set("b", bytes(4 * MIB))
            assert stalled.recv(1) == b"" and client.keys() == [b"b"]
