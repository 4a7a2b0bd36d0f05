"""Requests that are too large to run in one piece give the answers of Redis, through any node.

The sizes are just beyond the limits of ordinary requests. The release tier has the promised ones.
"""

import contextlib
import hashlib
from concurrent.futures import ThreadPoolExecutor

import pytest
from processes import PATIENCE_S
from redis_clients import connect

import dkv

# As Laravel moves its delayed jobs.
MOVE_DUE = """
local due = redis.call('zrangebyscore', KEYS[1], '-inf', ARGV[1])
if #due > 0 then redis.call('zremrangebyrank', KEYS[1], 0, #due - 1) end
for i = 1, #due, 100 do redis.call('rpush', KEYS[2], unpack(due, i, math.min(i + 99, #due))) end
return #due"""

# As BullMQ drains a queue.
DRAIN = """
local ids = redis.call('lrange', KEYS[1], 0, -1)
local deleted = 0
for _, id in ipairs(ids) do
    local job = 'job:' .. id
    deleted = deleted + redis.call('del', job, job .. ':logs', job .. ':a', job .. ':b',
        job .. ':c', job .. ':d')
end
return deleted + redis.call('del', KEYS[1])"""

ADDS = {
    "list": ("RPUSH", lambda i, item: [item]),
    "set": ("SADD", lambda i, item: [item]),
    "hash": ("HSET", lambda i, item: [i, item]),
    "zset": ("ZADD", lambda i, item: [i, item]),
}


def promised(*values):
    marks = [pytest.mark.release, pytest.mark.alone, pytest.mark.timeout(900)]
    return pytest.param(*values, marks=marks)


def distinct(i, size=1024):
    return hashlib.shake_128(b"%d" % i).hexdigest(size // 2)


def similar(i):
    """Lua 5.1 hashes only some bytes of a long string, and none of these six."""
    return f"{i:06}" + "x" * 1018


def fill(client, kind, key, items):
    command, words = ADDS[kind]
    step = 500_000 // len(items[0])
    for first in range(0, len(items), step):
        some = enumerate(items[first : first + step], first)
        client.execute_command(command, key, *(word for pair in some for word in words(*pair)))


def connect_patiently(cluster, node):
    """The node answers within two minutes."""
    return connect(cluster, node, protocol=2, socket_timeout=3 * PATIENCE_S)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory, n_nodes):
    """The pool has the size that machines with enough memory get by default."""
    limits = dkv.Limits(heavy_memory=1 << 30)
    with dkv.Cluster(
        n_nodes, 3, directory=tmp_path_factory.mktemp("large"), limits=limits
    ) as cluster:
        yield cluster


@pytest.fixture
def clients(cluster):
    """Those of three different nodes. The test must cause a heavy request."""

    def begun():
        return sum(status["large_requests"] for status in cluster.status().values())

    with contextlib.ExitStack() as stack:
        clients = [
            stack.enter_context(connect_patiently(cluster, node)) for node in cluster.nodes[:3]
        ]
        clients[0].flushall()
        before = begun()
        yield clients
        assert begun() > before


# ---- scripts ----


@pytest.mark.slow
@pytest.mark.parametrize(
    ("job", "n"), [(distinct, 3000), (similar, 3000), promised(distinct, 100_000)]
)
def test_eight_workers_move_the_due_jobs_and_pop_each_once(cluster, clients, job, n):
    jobs = [job(i) for i in range(n + 10)]
    fill(clients[0], "zset", "later", jobs)

    def work(number):
        moved, popped = 0, []
        with connect_patiently(cluster, cluster.nodes[number % 3]) as own:
            while True:
                moved += own.eval(MOVE_DUE, 2, "later", "ready", n - 1)
                if not (some := own.lpop("ready", 100)):
                    return moved, popped
                popped += some

    with ThreadPoolExecutor(8) as pool:
        moved, popped = zip(*pool.map(work, range(8)), strict=True)
    assert sorted(moved) == [0] * 7 + [n]
    number_of = {job: i for i, job in enumerate(jobs)}
    numbers = [[number_of[job] for job in own] for own in popped]
    assert all(own == sorted(own) for own in numbers)
    assert sorted(i for own in numbers for i in own) == list(range(n))
    assert clients[1].zrange("later", 0, -1) == jobs[n:]


@pytest.mark.parametrize("n", [1700, promised(20_000)])
def test_a_script_deletes_six_keys_for_each_job(clients, n):
    a, b, c = clients
    keys = [f"job:{i}" for i in range(n + 1)] + [f"job:{i}:logs" for i in range(0, n, 10)]
    for first in range(0, len(keys), 500):
        a.mset(dict.fromkeys(keys[first : first + 500], "x" * 200))
    a.rpush("waiting", *range(n))
    assert b.eval(DRAIN, 1, "waiting") == len(keys)
    assert c.keys() == [f"job:{n}"]


# ---- whole collections ----

READS = {
    "list": (["LRANGE", "key", 0, -1], list),
    "set": (["SMEMBERS", "key"], sorted),
    "hash": (["HVALS", "key"], sorted),
    "zset": (["ZRANGE", "key", 0, -1], list),
}


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "mib"), [*((kind, 3) for kind in READS), promised("list", 128)])
def test_a_whole_collection_is_read_alone_in_a_multi_and_in_a_script(clients, kind, mib):
    a, b, c = clients
    read, ordered = READS[kind]
    items = [distinct(i) for i in range(mib << 10)]
    fill(a, kind, "key", items)
    expected = ordered(items)
    assert ordered(a.execute_command(*read)) == expected
    assert ordered(b.eval("return redis.call(unpack(ARGV))", 0, *read)) == expected
    if kind == "hash":
        assert b.hgetall("key") == {str(i): item for i, item in enumerate(items)}
    answer, *others = c.pipeline().execute_command(*read).incr("reads").delete("key").execute()
    assert ordered(answer) == expected and others == [1, 1]
    assert a.keys() == ["reads"]


@pytest.mark.slow
@pytest.mark.parametrize("mib", [17, promised(64)])
def test_a_long_list_is_renamed_and_loses_a_range(clients, mib):
    a, b, c = clients
    items = [distinct(i, 4096) for i in range(mib << 8)]
    fill(a, "list", "old", items)
    a.pexpireat("old", 4 * 10**12)
    assert b.rename("old", "new")
    assert c.lrange("new", 0, -1) == items
    assert not c.exists("old") and c.pexpiretime("new") == 4 * 10**12
    assert a.ltrim("new", 5, 9) and b.lrange("new", 0, -1) == items[5:10]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "mib"),
    [("ZREMRANGEBYSCORE", 9), ("ZREMRANGEBYRANK", 3), promised("ZREMRANGEBYSCORE", 64)],
)
def test_a_sorted_set_loses_a_long_range(clients, command, mib):
    """Each member is stored twice: by its name, and by its score."""
    a, b, c = clients
    items = [distinct(i, 4096) for i in range(mib << 8)]
    fill(a, "zset", "key", items)
    assert b.execute_command(command, "key", 2, len(items) - 3) == len(items) - 4
    assert c.zrange("key", 0, -1) == items[:2] + items[-2:]
    assert c.zmscore("key", items[1:3]) == [1, None]


# ---- pipelines ----


def test_a_multi_may_have_long_commands(clients):
    a, b, _ = clients
    items = [distinct(i) for i in range(3000)]
    a.set("list", "of another type")
    with a.pipeline() as multi:
        multi.watch("list")
        multi.multi()
        assert multi.delete("list").rpush("list", *items).incr("n").execute() == [1, 3000, 1]
    assert b.lrange("list", 0, -1) == items


@pytest.mark.parametrize("is_batch", [False, True], ids=["pipeline", "batch"])
def test_commands_around_large_ones_keep_their_order(clients, is_batch):
    items = [distinct(i) for i in range(2500)]
    fill(clients[0], "list", "list", items)
    count = "return redis.call('incrby', 'n', #redis.call('lrange', KEYS[1], 0, -1))"
    steps = [
        (["SET", "n", 1], True),
        (["RPUSH", "list", "last"], 2501),
        (["LRANGE", "list", 0, -1], [*items, "last"]),
        (["GET", "n"], "1"),
        (["LPOP", "list"], items[0]),
        (["DBSIZE"], 2),  # makes a MULTI a batch
        (["EVAL", count, 1, "list"], 2501),
        (["GET", "n"], "2501"),
        (["ECHO", "between"], "between"),
        (["LRANGE", "list", 0, -2], items[1:]),
        (["SET", "list", "new"], True),
        (["INCR", "n"], 2502),
        (["GET", "list"], "new"),
    ]
    with clients[1].pipeline(transaction=is_batch) as pipeline:
        for command, _ in steps:
            pipeline.execute_command(*command)
        assert pipeline.execute() == [answer for _, answer in steps]


# ---- streams ----


def add_entries(client, key, n, size):
    with client.pipeline(transaction=False) as pipeline:
        pipeline.xgroup_create(key, "group", 0, mkstream=True)
        for i in range(1, n + 1):
            pipeline.xadd(key, {"body": distinct(i, size)}, id=i)
        pipeline.execute()


def entries(n, size):
    return [(f"{i}-0", {"body": distinct(i, size)}) for i in range(1, n + 1)]


@pytest.mark.slow
def test_reads_of_a_stream_are_complete(clients):
    a, b, c = clients
    add_entries(a, "log", 150, 20_000)
    expected = entries(150, 20_000)
    assert a.xrange("log") == expected and b.xrevrange("log") == expected[::-1]
    assert b.xread({"log": 0}) == c.xread({"log": 0}, block=0) == [["log", expected]]
    assert a.xreadgroup("group", "ada", {"log": ">"}, 140, 0) == [["log", expected[:140]]]
    assert b.xreadgroup("group", "ada", {"log": ">"}) == [["log", expected[140:]]]
    assert c.xreadgroup("group", "ada", {"log": 0}) == [["log", expected]]


@pytest.mark.slow
def test_each_read_serves_all_streams(clients):
    keys = [f"tenant:{i:02}" for i in range(40)]
    for key in keys:
        add_entries(clients[0], key, 3, 60_000)
    for client, entry in zip(clients, entries(3, 60_000), strict=True):
        found = client.xreadgroup("group", "ada", dict.fromkeys(keys, ">"), count=1, block=0)
        assert found == [[key, [entry]] for key in keys]


@pytest.mark.long
def test_a_backlog_comes_in_portions_that_the_streams_share(clients):
    """Without COUNT, a group reads 32 MiB at a time."""
    sizes = {"first": 80, "second": 40, "last": 1}
    for key, n in sizes.items():
        add_entries(clients[0], key, n, 500_000)
    portions = []
    while found := clients[1].xreadgroup("group", "ada", dict.fromkeys(sizes, ">")):
        portions.append(dict(found))
    assert portions[0].keys() == sizes.keys() and len(portions[0]["first"]) < 34
    for key, n in sizes.items():
        assert [entry for one in portions for entry in one.get(key, [])] == entries(n, 500_000)
