"""Publish/subscribe and blocking pops on real nodes. The differential test compares their answers
with those of Redis."""

import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
import redis.cluster
from processes import peak_mib, wait_until
from redis.backoff import NoBackoff
from redis.retry import Retry

import dkv

TIMEOUT_S = 60


def port_of(cluster, node):
    return int(cluster.plain_address(node).rpartition(":")[2])


def connect(cluster, node="n1", **options):
    return redis.Redis(
        port=port_of(cluster, node),
        decode_responses=True,
        socket_timeout=TIMEOUT_S,
        retry=Retry(NoBackoff(), 0),
        **options,
    )


def metric(cluster, name):
    return sum(status[name] for status in cluster.status().values())


@pytest.fixture
def clients(cluster3):
    with connect(cluster3) as a, connect(cluster3, "n2") as b, connect(cluster3, "n3") as c:
        yield a, b, c


class Raw:
    """A connection that sends lines, and expects exact bytes."""

    def __init__(self, cluster, node, line, answer=""):
        self.socket = socket.create_connection(("127.0.0.1", port_of(cluster, node)), TIMEOUT_S)
        self.file = self.socket.makefile("rb")
        self.socket.sendall(f"{line}\r\n".encode())
        self.expect(answer)

    def expect(self, text):
        assert self.file.read(len(text)).decode() == text

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.file.close()
        self.socket.close()


def array(*words):
    return f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words)


def subscriber(cluster, node, channel):
    confirmation = array("subscribe", channel).replace("*2", "*3") + ":1\r\n"
    return Raw(cluster, node, f"SUBSCRIBE {channel}", confirmation)


def await_blocked(client, count):
    wait_until(lambda: client.info("clients")["blocked_clients"] == count, f"{count} clients wait")


# ---- publish and subscribe ----


@pytest.mark.parametrize("protocol", [2, 3])
def test_each_subscriber_gets_the_messages_of_each_publisher_in_order(cluster3, clients, protocol):
    def publish(number):
        pipeline = clients[number].pipeline(transaction=False)
        for i in range(100):
            pipeline.publish(f"news{protocol}", f"{number} {i} " + "x" * (i % 10 == 5) * 70_000)
        return pipeline.execute()

    a, b = (connect(cluster3, node, protocol=protocol).pubsub() for node in ("n1", "n2"))
    with a, b, ThreadPoolExecutor() as pool:
        a.subscribe(f"news{protocol}")
        b.psubscribe(f"n?ws[{protocol}]")
        assert [one.get_message(timeout=TIMEOUT_S)["data"] for one in (a, b)] == [1, 1]
        assert list(pool.map(publish, range(3))) == [[2] * 100] * 3
        for one in (a, b):
            got = [one.get_message(timeout=TIMEOUT_S)["data"].split()[:2] for _ in range(300)]
            for number in "012":
                assert [int(i) for sender, i in got if sender == number] == list(range(100))


def test_a_message_follows_the_writes_of_its_transaction(cluster3, clients):
    a, b, _ = clients
    with subscriber(cluster3, "n2", "done") as listener:
        for i in range(20):
            assert a.pipeline().publish("done", i).set("result", i).execute() == [1, True]
            listener.expect(array("message", "done", str(i)))
            assert b.get("result") == str(i)
        with a.pipeline() as pipeline, pytest.raises(redis.WatchError):
            pipeline.watch("result")
            b.set("result", "other")
            pipeline.multi()
            pipeline.publish("done", "never").execute()
        a.publish("done", "last")
        listener.expect(array("message", "done", "last"))


def test_a_cluster_client_has_sharded_channels(cluster3, clients):
    with redis.cluster.RedisCluster("127.0.0.1", port_of(cluster3, "n1")) as client:
        listener = client.pubsub()
        listener.ssubscribe("shard")
        assert wait_until(lambda: listener.get_sharded_message(timeout=1), "confirmed")["data"] == 1
        assert (clients[2].publish("shard", "no"), client.spublish("shard", "yes")) == (0, 1)
        message = wait_until(lambda: listener.get_sharded_message(timeout=1), "a message")
        assert message["data"] == b"yes"
        listener.close()


def test_subscribers_that_do_not_read_are_closed_within_the_memory_of_the_node():
    limits = dkv.Limits(subscriber_memory=96 << 20)
    with dkv.Cluster(1, 1, limits=limits) as cluster, connect(cluster) as client:
        deaf = [subscriber(cluster, "n1", "big") for _ in range(40)]
        with subscriber(cluster, "n1", "small") as reader:
            before = peak_mib(cluster.pid("n1"))
            wait_until(lambda: client.publish("big", "x" * 2**20) == 0, "all are closed")
            assert peak_mib(cluster.pid("n1")) - before < 160
            assert client.publish("small", "hello") == 1
            reader.expect(array("message", "small", "hello"))
        assert metric(cluster, "slow_subscribers") == 40
        for one in deaf:
            one.__exit__()
        wait_until(lambda: metric(cluster, "channel_subscriptions") == 0, "none is left")


@pytest.mark.slow
def test_a_restart_closes_only_the_subscribers_of_its_node_and_a_crash_all():
    with dkv.Cluster(3, 3) as cluster, connect(cluster, "n2") as b, connect(cluster, "n3") as c:
        with subscriber(cluster, "n1", "c") as stays, subscriber(cluster, "n2", "c") as goes:
            assert b.publish("c", "1") == 2
            cluster.restart("n2")
            assert goes.file.read().decode() == array("message", "c", "1")
            assert (b.publish("c", "2"), c.publish("c", "3")) == (1, 1)
            cluster.kill("n3")
            assert b.publish("c", "4") == 1
            cluster.start("n3")
            assert stays.file.read().decode() == "".join(array("message", "c", i) for i in "1234")
        assert metric(cluster, "interrupted_subscribers") == 1


# ---- blocking pops ----


def test_the_longest_waiter_of_a_node_goes_first(cluster3, clients):
    a, b, _ = clients
    waiters = []
    for i in range(5):
        waiters.append(Raw(cluster3, "n1", f"BLPOP other{i} line 0"))
        await_blocked(a, i + 1)
    b.rpush("line", *"abc")
    for waiter, item in zip(waiters, "abcde", strict=True):
        with waiter:
            if item == "d":
                b.rpush("line", *"de")
            waiter.expect(array("line", item))


def test_no_item_is_taken_for_a_client_that_has_gone(cluster3, clients):
    a, b, _ = clients
    with Raw(cluster3, "n1", "BLPOP left 0\r\nSET after 1"):
        await_blocked(a, 1)
    await_blocked(a, 0)
    b.rpush("left", "item")
    assert (b.blpop("left", TIMEOUT_S), b.get("after")) == (("left", "item"), None)


def test_each_item_reaches_one_of_many_clients(clients):
    def work(number):
        client, got = clients[number % 3], []
        while True:
            if number < 4:
                item = client.brpop(["unused", "work"], TIMEOUT_S)[1]
            else:
                item = client.blmove("work", "taken", TIMEOUT_S, "RIGHT", "LEFT")
            if item == "end":
                return got
            got.append(int(item))

    with ThreadPoolExecutor(6) as pool:
        results = [pool.submit(work, number) for number in range(6)]
        for i in range(150):
            clients[i % 3].lpush("work", i)
        clients[0].lpush("work", *["end"] * 6)
        got = [result.result() for result in results]
    assert sorted(item for items in got for item in items) == list(range(150))
    moved = [int(item) for item in clients[0].lrange("taken", 0, -1) if item != "end"]
    assert sorted(moved) == sorted(got[4] + got[5])


def test_a_client_that_only_waits_writes_nothing():
    with dkv.Cluster(3, 3) as cluster, connect(cluster) as client:
        client.rpush("celery", "job")
        keys = ["celery", "celery3", "celery6", "celery9"]
        assert client.brpop(keys, 1) == ("celery", "job")
        assert client.brpop(keys, 0.5) is None  # tries at once, because it has just had a job
        before = metric(cluster, "syncs"), metric(cluster, "log_bytes")
        assert [client.brpop(keys, 0.01) for _ in range(30)] == [None] * 30
        assert (metric(cluster, "syncs"), metric(cluster, "log_bytes")) == before


@pytest.mark.slow
def test_waiters_outlast_the_restart_of_another_node_and_do_not_hold_up_their_own():
    with dkv.Cluster(3, 3) as cluster, connect(cluster) as a, connect(cluster, "n2") as b:
        stays, goes = (Raw(cluster, node, "BLPOP k 0") for node in ("n1", "n2"))
        with stays, goes:
            await_blocked(a, 1)
            await_blocked(b, 1)
            cluster.restart("n2")
            assert goes.file.read() == b""
            assert "not_closed" not in cluster.logs("n2")
            cluster.kill("n3")
            b.rpush("k", "item")
            stays.expect(array("k", "item"))


def test_a_queue_holds_more_than_a_mib(clients):
    a, b, _ = clients
    jobs = [f"{i:1024}" for i in range(1500)]
    a.lpush("long", *jobs[:1015])
    assert [a.lpush("long", job) for job in jobs[1015:1030]] == list(range(1016, 1031))
    a.lpush("long", *jobs[1030:])
    assert b.blmove("long", "working", TIMEOUT_S, "RIGHT", "LEFT") == jobs[0]
    assert b.brpoplpush("working", "long", TIMEOUT_S) == jobs[0]
    assert [b.brpop("long", TIMEOUT_S)[1], *b.rpop("long", 2000)] == [*jobs[1:], jobs[0]]


POPS = [
    "BLPOP nothing {}",
    "BRPOP nothing nil {}",
    "BLMOVE nothing nil LEFT LEFT {}",
    "BRPOPLPUSH nothing nil {}",
    "BLMPOP {} 1 nothing LEFT",
    "BZPOPMIN nothing {}",
    "BZPOPMAX nothing {}",
    "BZMPOP {} 1 nothing MIN",
]


@pytest.mark.parametrize("pop", POPS)
def test_the_smallest_timeouts_end_and_wrong_ones_are_refused(cluster3, pop):
    answers = {
        "*-1": "-0.0005 -1e-9 1e-4000 0.0009999 0.001 1e-3 0.00100000000000000001 0.0019 0x1p-10",
        "-ERR timeout is negative": "-0.0011 -1 -inf",
        "-ERR timeout is out of range": "inf 1e16 1e300",
        "-ERR timeout is not a float or out of range": "nan -nan 1e-9999 1e9999 1s",
    }
    for answer, timeouts in answers.items():
        for timeout in timeouts.split():
            with Raw(cluster3, "n1", pop.format(timeout), f"{answer}\r\n"):
                pass


@pytest.mark.parametrize("timeout", ["0", "-0", "4294967.297", "4e9", "18446744073.71", "9.2e15"])
def test_a_huge_timeout_does_not_wrap_around(cluster3, clients, timeout):
    await_blocked(clients[0], 0)
    with Raw(cluster3, "n1", f"BLPOP patient {timeout}") as waiter:
        await_blocked(clients[0], 1)
        assert clients[0].blpop("nothing", 0.02) is None
        clients[0].rpush("patient", "item")
        waiter.expect(array("patient", "item"))


def test_wait_answers_with_every_timeout(clients):
    for timeout in (0, 1, 2**32, 2**63 - 1):
        assert clients[0].wait(9, timeout) == 2
    for timeout in (-1, 0.001, 2**63, "nan"):
        with pytest.raises(redis.ResponseError, match="timeout is"):
            clients[0].wait(9, timeout)


def test_a_script_publishes_after_its_writes(cluster3, clients):
    a, b, _ = clients
    add = "redis.call('lpush', KEYS[1], 'job') return redis.call(ARGV[1], 'added', ARGV[2])"
    with subscriber(cluster3, "n3", "added") as listener:
        assert a.eval(add, 1, "told", "publish", "one") == 1
        listener.expect(array("message", "added", "one"))
        assert b.llen("told") == 1
        with pytest.raises(redis.ResponseError, match="read-only"):
            a.eval_ro("redis.call('publish', 'added', 'read-only')", 0)
        with pytest.raises(redis.ResponseError, match="what it publishes"):
            a.eval("while true do redis.call('publish', 'added', ARGV[1]) end", 0, "x" * 100000)
        with pytest.raises(redis.ResponseError, match="broken"):
            a.eval("redis.call('publish', 'added', 'two') error('broken')", 0)
        assert a.eval(add, 1, "told", "spublish", "sharded") == 0
        both = b.pipeline().eval(add, 1, "told", "publish", "three").publish("added", "four")
        assert both.execute() == [1, 1]
        with cluster3.client() as client:
            assert client.command("EVAL", add, 1, "told", "publish", "five") == 1
        a.eval("for i = 1, 300 do redis.call('publish', 'added', i) end", 0)
        for text in ("two", "three", "four", "five", *map(str, range(1, 301))):
            listener.expect(array("message", "added", text))
    assert a.llen("told") == 4


def test_a_pop_can_have_as_many_keys_as_a_worker_with_256_queues(clients):
    a, b, _ = clients
    keys = [f"tenant:{i}" for i in range(1024)]
    b.rpush(keys[1000], "second")
    b.rpush(keys[300], "first")
    assert [a.brpop(keys, 0)[1] for _ in range(2)] == ["first", "second"]
    with ThreadPoolExecutor(1) as pool:
        popped = pool.submit(a.brpop, keys, 0)
        wait_until(lambda: a.info()["blocked_clients"], "the pop sleeps")
        b.rpush(keys[-1], "third")
        assert popped.result() == (keys[-1], "third")
