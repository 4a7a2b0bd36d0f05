"""MULTI, WATCH, scripts and commands for several keys, with redis-py and real nodes."""

import contextlib
import itertools
import random
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from processes import wait_until

import dkv

ACCOUNTS = [f"account:{i}" for i in range(4)]
COSTLY = 6000  # so many of the next script are too much work for an ordinary request
SLOW_COUNT = "for i = 1, 5000 do end return redis.call('hincrby', KEYS[1], 'n', 1)"
DECLARED = "redis.call('decrby', KEYS[1], 7) redis.call('incrby', KEYS[2], 7)"
UNDECLARED = "redis.call('decrby', KEYS[1], 7) redis.call('incrby', ARGV[1], 7)"


def connect(cluster, node="n1", **options):
    port = int(cluster.plain_address(node).rpartition(":")[2])
    return redis.Redis(port=port, decode_responses=True, socket_timeout=60, **options)


def batches(cluster):
    with urllib.request.urlopen(f"http://{cluster.plain_address('n1')}/metrics") as answer:
        lines = answer.read().decode().splitlines()
    return next(int(x.split()[-1]) for x in lines if x.startswith("dkv_redis_batches_total"))


@pytest.fixture
def cluster(request, n_nodes):
    return request.getfixturevalue(getattr(request, "param", "cluster3"))


LEVEL_3 = pytest.param("level_3", marks=pytest.mark.long)
at_level_3 = pytest.mark.parametrize("cluster", [LEVEL_3], indirect=True)
at_both_levels = pytest.mark.parametrize("cluster", ["cluster3", LEVEL_3], indirect=True)


@pytest.fixture
def client(cluster):
    with connect(cluster) as client:
        client.flushall()
        yield client


def after_watch(client, a, b):
    def transfer(pipe):
        old_a, old_b = map(int, pipe.mget(a, b))
        pipe.multi()
        pipe.set(a, old_a - 7).set(b, old_b + 7)

    client.transaction(transfer, a, b)


WAYS = [
    after_watch,
    lambda client, a, b: client.pipeline().decrby(a, 7).incrby(b, 7).execute(),
    lambda client, a, b: client.eval(DECLARED, 2, a, b),
    lambda client, a, b: client.eval(UNDECLARED, 1, a, b),
]


def test_concurrent_transfers_keep_the_sum_and_count_once(cluster3, client):
    client.mset(dict.fromkeys(ACCOUNTS, 0))
    plans = [[random.Random(f"{i}/{j}").sample(ACCOUNTS, 2) for j in range(20)] for i in range(4)]

    def work(i):
        with connect(cluster3, f"n{i % 3 + 1}") as own:
            for (a, b), transfer in zip(plans[i], itertools.cycle(WAYS)):
                transfer(own, a, b)
                assert sum(map(int, own.pipeline().mget(ACCOUNTS).execute()[0])) == 0

    with ThreadPoolExecutor(4) as threads:
        list(threads.map(work, range(4)))
    pairs = [pair for plan in plans for pair in plan]
    expected = [str(sum(7 * (b == key) - 7 * (a == key) for a, b in pairs)) for key in ACCOUNTS]
    assert client.mget(ACCOUNTS) == expected


def test_each_item_is_moved_by_one_client(cluster3, client):
    client.rpush("jobs", *range(30))

    def take(node):
        with connect(cluster3, node) as own:
            return list(iter(lambda: own.lmove("jobs", node), None))

    with ThreadPoolExecutor(3) as threads:
        taken = list(threads.map(take, ["n1", "n2", "n3"]))
    assert taken == [client.lrange(node, 0, -1) for node in ("n1", "n2", "n3")]
    assert sorted(map(int, itertools.chain(*taken))) == list(range(30))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("cluster", "keys", "size", "is_batch"),
    [
        ("cluster3", 101, 1, False),
        ("cluster3", 1100, 1, False),
        ("cluster3", 10_001, 1, True),
        ("cluster3", 2, 900_000, False),
        ("cluster3", 3, 900_000, False),
        pytest.param("level_3", 2, 900_000, False, marks=pytest.mark.long),
        pytest.param("level_3", 3, 900_000, True, marks=pytest.mark.long),
    ],
    indirect=["cluster"],
)
def test_a_multi_beyond_the_limits_is_a_batch_and_is_counted(cluster, client, keys, size, is_batch):
    before, pipe = batches(cluster), client.pipeline()
    for key in range(keys):
        pipe.set(key, "v" * size)
    assert pipe.execute() == [True] * keys
    assert client.mget(range(keys)) == ["v" * size] * keys
    assert batches(cluster) - before == is_batch


def much_work(client, pipe):
    """Returns the answers of these commands."""
    client.hset("h", "padding", "x" * 1_000_000)
    for _ in range(COSTLY):
        pipe.eval(SLOW_COUNT, 1, "h")
    return list(range(1, COSTLY + 1))


@pytest.mark.slow
@at_both_levels
@pytest.mark.parametrize("company", ["none", "key", "message"])
def test_a_multi_with_much_work_is_in_order_and_a_batch_only_at_level_3(cluster, client, company):
    before, pipe = batches(cluster), client.pipeline()
    expected = much_work(client, pipe)
    if company != "none":
        pipe.incr("other") if company == "key" else pipe.publish("channel", "")
        expected.append(int(company == "key"))
    assert pipe.hget("h", "n").delete("h").execute() == [*expected, str(COSTLY), 1]
    assert not client.exists("h")
    assert batches(cluster) - before == (cluster.status()["n1"].feature_level == 3)


@pytest.mark.slow
def test_much_work_after_watch_depends_on_the_watched_key(client):
    def count(pipe):
        pipe.multi()
        for _ in range(COSTLY):
            pipe.eval(SLOW_COUNT, 1, "h")
        return pipe.execute()

    with client.pipeline() as pipe:
        pipe.watch("h")
        client.hset("h", "other", 1)
        with pytest.raises(redis.WatchError):
            count(pipe)
        pipe.watch("h")
        assert count(pipe) == list(range(1, COSTLY + 1))


@at_level_3
def test_too_much_work_after_watch_changes_nothing(client):
    with client.pipeline() as pipe:
        pipe.watch("h")
        pipe.multi()
        for _ in range(COSTLY):
            pipe.eval(SLOW_COUNT, 1, "h")
        with pytest.raises(redis.ResponseError, match="too long; nothing was changed"):
            pipe.execute()
    assert not client.hexists("h", "n")


@at_level_3
def test_a_batch_holds_few_answers_back(client):
    pipe = client.pipeline()
    expected = much_work(client, pipe)
    pipe.incr("other")
    for _ in range(8):
        pipe.hget("h", "padding")
    *answers, last = pipe.delete("h").execute(raise_on_error=False)
    assert answers[: COSTLY + 2] == [*expected, 1, "x" * 1_000_000]
    assert "has not run" in str(last) and client.exists("h")


@pytest.mark.slow
def test_a_multi_outlasts_each_other_node_that_hangs(n_nodes):
    """Each node is the first replica of the keys of one MULTI. Celery ends after any error."""
    with dkv.Cluster(n_nodes, 3) as cluster, cluster.client() as own, connect(cluster) as client:
        for node in "n2", "n3":
            keys = (key for key in map(str, itertools.count()) if own.ring.replicas(key)[0] == node)
            a, b = itertools.islice(keys, 2)
            wait_until(lambda: succeeds(lambda: client.set("all replicas", "")), "all are up")
            assert client.pipeline().incr(a).incr(b).execute() == [1, 1]
            cluster.pause(node)
            try:
                assert client.pipeline().incr(a).incr(b).execute() == [2, 2]
            finally:
                cluster.resume(node)
            assert client.pipeline().incr(a).incr(b).execute() == [3, 3]


def succeeds(command):
    with contextlib.suppress(redis.ResponseError):
        return command()


def test_a_script_is_told_which_command_it_cannot_call(client):
    with pytest.raises(redis.ResponseError, match=r"Unknown Redis command .*: 'hexpire\?'"):
        client.eval("redis.call('hexpire\\n', 'key')", 0)
    with pytest.raises(redis.ResponseError, match="not allow this command in a script"):
        client.eval("redis.call('flushdb')", 0)
    assert client.pipeline().eval("return 7", 0).publish("channel", "text").execute() == [7, 0]


@pytest.mark.slow
def test_a_command_may_change_more_than_10000_keys_at_once(client):
    assert client.msetnx(dict.fromkeys(range(10_001), 1))
    assert len(client.keys()) == 10_001  # DBSIZE estimates if counting takes a second


@at_level_3
def test_a_script_or_a_command_beyond_the_limits_changes_nothing(client):
    with pytest.raises(redis.ResponseError, match="10,000 keys"):
        client.eval("for i = 0, 10000 do redis.call('set', i, 1) end", 0)
    with pytest.raises(redis.ResponseError, match="10,000 keys"):
        client.msetnx(dict.fromkeys(range(10_001), 1))
    assert client.dbsize() == 0


def test_the_setting_for_batches_does_not_apply_after_watch():
    with dkv.Cluster(1) as cluster:
        cluster.stop("n1")
        with cluster.configuration("n1").open("a") as file:
            file.write("listen: {plain_multi: batch}\n")
        cluster.start("n1")
        with connect(cluster) as client:
            assert client.pipeline().incr("a").incr("b").execute() == [1, 1]
            assert client.pipeline().incr("a").decr("a").execute() == [2, 1]
            after_watch(client, "a", "b")
            assert client.mget("a", "b") == ["-6", "8"] and batches(cluster) == 1


def test_a_single_node_locks_a_watched_key_after_a_read_that_ends_at_once():
    """Without other replicas, the read of an absent key needs neither a message nor the disk."""
    with dkv.Cluster(1) as cluster, connect(cluster) as client:
        for count in range(1, 21):
            with client.pipeline() as pipe:
                pipe.watch("watched")
                pipe.multi()
                assert pipe.get("absent").incr("watched").execute() == [None, count]


@pytest.mark.slow
def test_a_node_with_a_new_disk_runs_no_multi_as_a_batch():
    with dkv.Cluster(3) as cluster:
        for node in cluster.nodes:
            cluster.kill(node)
        cluster.wipe("n1")
        cluster.start("n1", wait=False)

        def listens():
            with contextlib.suppress(OSError):
                return batches(cluster) == 0

        wait_until(listens, "n1 listens")
        with connect(cluster) as client, pytest.raises(redis.ResponseError, match="feature level"):
            client.pipeline().set("a", 1).set("b", 1).execute()
        assert batches(cluster) == 0
