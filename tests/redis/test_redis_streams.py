"""Streams on real nodes, where they are large or differ from those of Redis. The differential test
compares the other answers."""

import functools
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
import redis_clients
from processes import wait_until

import dkv

connect = functools.partial(redis_clients.connect, protocol=2)


def await_blocked(client, count):
    wait_until(lambda: client.info("clients")["blocked_clients"] == count, f"{count} clients wait")


@pytest.fixture
def clients(cluster3):
    with connect(cluster3) as a, connect(cluster3, "n2") as b, connect(cluster3, "n3") as c:
        a.delete("s", "t")
        yield a, b, c


def fill(client, count, size=100):
    pipe = client.pipeline(transaction=False)
    for n in range(1, count + 1):
        pipe.xadd("s", {"v": "x" * size}, id=n)
    pipe.execute()


def ms(entries):
    return [int(id.split("-")[0]) for id, _ in entries]


@pytest.mark.slow
def test_a_long_stream_with_many_pending_entries(clients):
    a, b, c = clients
    fill(a, 6000)
    a.xgroup_create("s", "g", 0)
    [[_, first]] = b.xreadgroup("g", "ada", {"s": ">"}, count=4500)
    [[_, rest]] = c.xreadgroup("g", "bo", {"s": ">"})
    assert ms(first + rest) == list(range(1, 6001)) and len(first) == 4500
    assert a.xack("s", "g", *range(2, 6001, 2)) == 3000 and a.xdel("s", 3, 4, 5999) == 3
    cursor, claimed, gone = b.xautoclaim("s", "g", "cy", 0, count=1000)
    assert (cursor, ms(claimed), gone) == ("2001-0", [1, *range(5, 2000, 2)], ["3-0"])
    assert len(b.xclaim("s", "g", "cy", 0, list(range(2199, 2000, -1)), justid=True)) == 100
    assert c.xgroup_delconsumer("s", "g", "cy") == 1099
    summary = c.xpending("s", "g")
    assert (summary["pending"], summary["min"], summary["max"]) == (1900, "2201-0", "5999-0")
    assert sum(one["pending"] for one in summary["consumers"]) == 1900
    assert ms(a.xrevrange("s", 3001, count=2)) == [3001, 3000]
    size = a.memory_usage("s")
    assert a.xgroup_destroy("s", "g") and 600_000 < a.memory_usage("s") < size


def test_a_rough_trim_removes_whole_pages_up_to_its_limit(clients):
    a, *_ = clients
    fill(a, 500)
    assert 80 < a.xtrim("s", 0, limit=100) <= 100
    a.xtrim("s", 200)
    assert 200 <= a.xlen("s") < 220
    a.xtrim("s", minid=400)
    assert 380 < ms(a.xrange("s", count=1))[0] <= 400
    for _ in range(30):
        a.xadd("s", {"v": "x" * 100}, maxlen=50)
        assert 50 <= a.xlen("s") < 70


def test_a_stream_is_a_key_like_others(clients):
    a, b, c = clients
    fill(a, 300)
    a.xgroup_create("s", "g", 0)
    a.xreadgroup("g", "ada", {"s": ">"}, count=200)
    assert a.expire("s", 1000) and a.xadd("s", {"v": 1}) and b.ttl("s") > 0
    assert list(b.scan_iter(_type="stream")) == ["s"] and b.type("s") == "stream"
    whole = a.xinfo_stream("s", full=True), a.xrange("s")
    assert b.copy("s", "t") and b.delete("s") and c.rename("t", "s")
    assert (c.xinfo_stream("s", full=True), c.xrange("s")) == whole and c.ttl("s") > 0
    with pytest.raises(redis.ResponseError, match="WRONGTYPE"):
        a.get("s")
    a.pexpire("s", 1)
    wait_until(lambda: b.xlen("s") == 0, "the stream has expired")
    assert a.xadd("s", {"v": 1}, id=1) and a.xinfo_groups("s") == [] and a.ttl("s") == -1


def test_limits_are_refused(clients):
    a, *_ = clients
    fill(a, 3, 1_000_000)
    with pytest.raises(redis.ResponseError, match="at most 64 MiB"):
        a.xadd("s", {"a": "x" * (65 << 20)})
    assert ms(a.xrange("s")) == [1, 2, 3]
    a.xgroup_create("s", "g" * 1024, 0)
    for call in (
        lambda: a.xgroup_create("s", "g" * 1025),
        lambda: a.xreadgroup("g", "c" * 1025, {"s": ">"}),
    ):
        with pytest.raises(redis.ResponseError, match="1,024 bytes"):
            call()
    with pytest.raises(redis.ResponseError, match="1,024 keys"):
        a.xread(dict.fromkeys(range(1025), "$"), block=0)
    assert ms(a.xreadgroup("g" * 1024, "c" * 1024, {"s": ">"}, block=0)[0][1]) == [1, 2, 3]
    assert a.xlen("s") == 3 and "XINFO GROUPS key" in a.execute_command("XINFO", "HELP")


@pytest.mark.long
def test_at_level_3_a_long_read_is_refused_or_comes_in_portions(level_3):
    with connect(level_3) as client:
        fill(client, 3, 1_000_000)
        with pytest.raises(redis.ResponseError, match="COUNT"):
            client.xrange("s")
        client.xgroup_create("s", "g", 0)
        for n in 1, 2, 3:
            assert ms(client.xreadgroup("g", "c", {"s": ">"}, block=0)[0][1]) == [n]


def test_an_option_of_a_malformed_read_is_not_taken_for_a_key(clients):
    a, *_ = clients
    with pytest.raises(redis.ResponseError, match="not an integer"):
        a.execute_command("XREAD", "COUNT", "", "STREAMS", "s", "3-0", 0)
    with pytest.raises(redis.ResponseError, match="key"):
        a.execute_command("XREAD", "STREAMS", "k" * 16385, 0)


def test_a_script_does_not_wait(clients):
    a, *_ = clients
    script = "return redis.call('xread', 'block', 0, 'streams', KEYS[1], 0)"
    assert a.eval(script, 1, "s") is None
    fill(a, 1, 1)
    assert a.eval(script, 1, "s") == [["s", [["1-0", ["v", "x"]]]]]
    in_resp3 = f"redis.setresp(3) {script}.map.s"
    assert a.eval(in_resp3, 1, "s") == [["1-0", ["v", "x"]]]


def test_each_entry_reaches_all_readers_and_one_consumer(clients):
    count = 60

    def follow(client):
        found = [("0", None)]
        while len(found) <= count:
            found += client.xread({"t": "$", "s": found[-1][0]}, block=0)[0][1]
        return ms(found[1:])

    def consume(client):
        found = []
        while (got := client.xreadgroup("g", "c", {"s": ">", "t": ">"}, 1, 0))[0][0] == "s":
            found += got[0][1]
        return ms(found)

    for key in "st":
        clients[0].xgroup_create(key, "g", mkstream=True)
    with ThreadPoolExecutor(12) as pool:
        readers, consumers = pool.map(follow, clients * 2), pool.map(consume, clients * 2)
        for client in clients:
            await_blocked(client, 4)
        for n in range(1, count + 1):
            clients[n % 3].xadd("s", {"v": n}, id=n)
        assert list(readers) == [list(range(1, count + 1))] * 6
        wait_until(lambda: clients[0].xpending("s", "g")["pending"] == count, "all are delivered")
        for _ in range(6):
            clients[0].xadd("t", {"v": "end"})
        assert sorted(n for part in consumers for n in part) == list(range(1, count + 1))


def test_a_consumer_that_finds_nothing_breaks_no_watch(clients):
    worker = clients[0]
    worker.xgroup_create("s", "g", mkstream=True)
    worker.xgroup_createconsumer("s", "g", "c")
    with worker.pipeline() as multi:
        multi.watch("s")
        assert not worker.xreadgroup("g", "c", {"s": ">"})
        assert not worker.xreadgroup("g", "c", {"s": ">"}, block=1)
        assert worker.xautoclaim("s", "g", "c", 0) == ["0-0", [], []]
        multi.multi()
        assert multi.xadd("s", {"v": 1}, id=1).execute() == ["1-0"]


def test_waiting_writes_nothing_and_outlasts_a_time_without_a_majority():
    with dkv.Cluster(3, 3) as cluster, connect(cluster) as client:
        with client.pipeline() as multi:  # a read would create the consumer
            multi.xgroup_create("s", "g", mkstream=True).xgroup_createconsumer("s", "g", "c")
            multi.execute()
        wait_until(lambda: all(one and one.records for one in cluster.status().values()), "copies")
        before = sum(status["log_bytes"] for status in cluster.status().values())
        assert not client.xreadgroup("g", "c", {"s": ">"}, block=20)
        assert sum(status["log_bytes"] for status in cluster.status().values()) == before
        with ThreadPoolExecutor(2) as pool:
            reads = [pool.submit(client.xread, {"s": "$"}, block=0)]
            reads += [pool.submit(client.xreadgroup, "g", "c", {"s": ">"}, block=0)]
            await_blocked(client, 2)
            for step in cluster.kill, cluster.start:
                step("n2")
                step("n3")
            cluster.wait_ready()
            with connect(cluster, "n2") as other:
                other.xadd("s", {"v": 1}, id=1)
            assert [read.result() for read in reads] == [[["s", [("1-0", {"v": "1"})]]]] * 2


@pytest.mark.slow
def test_consumers_that_poll_a_quiet_stream_do_not_look_dead():
    def seen():
        [group] = client.xinfo_stream("s", full=True)["groups"]
        return [consumer["seen-time"] for consumer in group["consumers"]]

    def poll():
        assert not client.xreadgroup("g", "blocks", {"s": ">"}, block=200)
        assert not client.xreadgroup("g", "reads", {"s": ">"})
        assert not client.xautoclaim("s", "g", "claims", 0, justid=True)
        return seen()

    with dkv.Cluster(5, 3) as cluster, connect(cluster) as client:
        client.xgroup_create("s", "g", 0, mkstream=True)
        first = poll()
        wait_until(lambda: min(poll()) > max(first), "all consumers are seen again")
        assert [each["inactive"] for each in client.xinfo_consumers("s", "g")] == [-1] * 3
