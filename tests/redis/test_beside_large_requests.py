"""What happens during a large request: others wait, nodes die, clients leave, the pool is full."""

import contextlib
import select
import socket
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from processes import peak_mib, wait_until
from redis_clients import connect

import dkv

POOL_MIB = 32
LIMITS = dkv.Limits(heavy_memory=POOL_MIB << 20, cache_memory=1 << 20)
JOBS = ["a", "b", "c", "d"]
BUSY = "for i = 1, 200000000 do end"  # so long that a test can act meanwhile
MOVE = """
local jobs = redis.call('lrange', KEYS[1], 0, -1)
redis.call('del', KEYS[1])
redis.call('rpush', KEYS[2], unpack(jobs))
local runs = redis.call('incr', KEYS[3])
%s
return ARGV[1] == 'jobs' and jobs or runs"""
KEYS = ["later", "ready", "runs"]
BEFORE, AFTER = [JOBS, [], None], [[], JOBS, "1"]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with dkv.Cluster(3, 3, directory=tmp_path_factory.mktemp("pool"), limits=LIMITS) as cluster:
        yield cluster


@pytest.fixture
def clients(cluster):
    """One for each node. In the end, no node may keep anything of a large request."""
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(connect(cluster, node)) for node in cluster.nodes]
        clients[0].flushall()
        clients[0].rpush("later", *JOBS)
        yield clients
    for node in cluster.nodes:
        if not cluster.alive(node):
            cluster.start(node)
    cluster.wait_ready()
    for name in "large_requests_running", "large_requests_bytes", "requests_behind_large":
        wait_until(lambda name=name: total(cluster, name) == 0, f"{name} is 0")


def metric(cluster, node, name):
    with urllib.request.urlopen(f"http://{cluster.plain_address(node)}/metrics") as answer:
        lines = answer.read().decode().splitlines()
    names = (f"dkv_{name}", f"dkv_{name}_total")
    return next(int(x.split()[-1]) for x in lines if x.split()[0].partition("{")[0] in names)


def total(cluster, name):
    return sum(metric(cluster, node, name) for node in cluster.nodes)


def state(client):
    return client.pipeline().lrange("later", 0, -1).lrange("ready", 0, -1).get("runs").execute()


@contextlib.contextmanager
def sending(cluster, node, *command):
    """Yields a connection that has sent the command, and closes it."""
    with connect(cluster, node) as client:
        connection = client.connection_pool.get_connection()
        connection.send_command(*command)
        yield connection


@contextlib.contextmanager
def moving(cluster, answer="runs", work=BUSY):
    """Yields the connection of a script at n1, when it has locked its keys."""

    def is_locked():
        with sending(cluster, "n1", "STRLEN", "runs") as probe:
            wait_until(lambda: probe.can_read() or is_held(), "the read ends, or waits")
            return not probe.can_read()

    def is_held():
        return metric(cluster, "n1", "requests_behind_large")

    with sending(cluster, "n1", "EVAL", MOVE % work, 3, *KEYS, answer) as connection:
        wait_until(lambda: metric(cluster, "n1", "large_requests_running"), "the script runs")
        wait_until(is_locked, "the script has locked its keys")
        yield connection


# ---- other requests ----


@pytest.mark.slow
def test_requests_for_the_same_keys_wait_and_others_go_on(cluster, clients):
    a, b, c = clients
    begun = total(cluster, "large_requests")
    with ThreadPoolExecutor(8) as pool:
        asleep = pool.submit(c.blpop, "ready", 0)
        wait_until(lambda: c.info("clients")["blocked_clients"], "the pop sleeps")
        with moving(cluster) as script:
            pops = [pool.submit(b.blpop, "ready", 0), pool.submit(a.blmove, "ready", "taken", 0)]
            others = [
                pool.submit(b.llen, "later"),
                pool.submit(c.rpush, "ready", "last"),
                pool.submit(a.pipeline().incr("runs").incr("beside").execute),
                pool.submit(c.eval, "return redis.call('zcard', 'later')", 0),
                pool.submit(b.keys, "later"),
            ]
            wait_until(
                lambda: all(metric(cluster, n, "requests_behind_large") for n in cluster.nodes),
                "requests wait at all nodes",
            )
            assert [client.incr("free") for client in clients] == [1, 2, 3]
            assert metric(cluster, "n1", "large_requests_running") == 1
            assert metric(cluster, "n1", "large_requests_bytes") > 0
            assert script.read_response() == 1
        assert sorted([asleep.result()[1], pops[0].result()[1], pops[1].result()]) == JOBS[:3]
        length, pushed, *rest = (one.result() for one in others)
    assert length == 0 and 2 <= pushed <= 5 and rest == [[2, 1], 0, []]
    assert a.lrange("ready", 0, -1) == ["d", "last"]
    assert total(cluster, "large_requests") == begun + 1


# ---- clients that leave ----


@pytest.mark.slow
@pytest.mark.parametrize(("answer", "expected"), [("runs", 1), ("jobs", JOBS)])
def test_a_client_that_times_out_and_repeats_gets_the_answer_of_one_run(
    cluster, clients, answer, expected
):
    with moving(cluster, answer) as impatient, pytest.raises(redis.TimeoutError):
        impatient.read_response(timeout=0.001)
    assert clients[0].eval(MOVE % BUSY, 3, *KEYS, answer) == expected
    assert state(clients[1]) == AFTER


@pytest.mark.slow
@pytest.mark.parametrize(("answer", "expected"), [("runs", AFTER), ("jobs", BEFORE)])
def test_without_its_client_a_request_commits_only_if_no_data_gets_lost(
    cluster, clients, answer, expected
):
    with moving(cluster, answer):
        pass
    assert state(clients[1]) == expected


# ---- nodes that die ----


@pytest.mark.slow
def test_a_request_gets_its_answer_although_another_node_dies(cluster, clients):
    with moving(cluster, "jobs") as script:
        cluster.kill("n3")
        assert script.read_response() == JOBS
    assert state(clients[1]) == AFTER


@pytest.mark.slow
def test_if_its_own_node_dies_a_request_changes_nothing_and_its_keys_get_free(cluster, clients):
    _, b, c = clients
    with moving(cluster, work="while true do end") as script, ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(state, b)
        wait_until(lambda: metric(cluster, "n2", "requests_behind_large"), "the MULTI waits")
        cluster.kill("n1")
        with pytest.raises(redis.ConnectionError):
            script.read_response()
        assert waiting.result() == BEFORE
    assert c.eval(MOVE % "", 3, *KEYS, "runs") == 1 and state(b) == AFTER


@pytest.mark.long
@pytest.mark.parametrize("victim", ["n1", "n2"], ids=["own", "other"])
def test_a_node_that_dies_while_pages_are_written_leaves_all_or_nothing(cluster, clients, victim):
    items = fill(clients[2], "old", 6)
    logged = metric(cluster, "n3", "log_bytes")
    with sending(cluster, "n1", "RENAME", "old", "new") as rename:
        wait_until(lambda: metric(cluster, "n3", "log_bytes") > logged + (1 << 20), "pages arrive")
        cluster.kill(victim)
        assert victim == "n1" or rename.read_response() == "OK"
    found = clients[2].pipeline().lrange("old", 0, -1).lrange("new", 0, -1).execute()
    assert found == [[], items] or (victim == "n1" and found == [items, []])
    assert clients[2].pipeline().rpush("old", 1).rpush("new", 1).execute()


# ---- the pool ----


def fill(client, key, mib):
    items = [f"{i:04}" * 1024 for i in range(mib << 8)]
    for first in range(0, len(items), 128):
        client.rpush(key, *items[first : first + 128])
    return items


def test_beyond_the_pool_a_request_fails_whole_and_names_the_setting(clients):
    a, b, c = clients
    items = fill(a, "list", 20)  # its pages and the answer have twice as much
    script = "redis.call('incr', 'runs') redis.call('lrange', KEYS[1], 0, -1)"
    for request in (
        lambda: a.lrange("list", 0, -1),
        b.pipeline().delete("later").lrange("list", 0, -1).delete("list").execute,
        lambda: c.eval(script, 1, "list"),
    ):
        with pytest.raises(redis.ResponseError, match=r"than 32 MiB .* raise limits\.heavy_memory"):
            request()
    assert state(a) == BEFORE and b.lrange("list", 0, 999) == items[:1000]
    assert c.llen("list") == len(items)


@contextlib.contextmanager
def not_reading(cluster, n):
    """Yields sockets that have asked n1 for the whole list."""
    host, _, port = cluster.plain_address("n1").rpartition(":")
    with contextlib.ExitStack() as stack:
        sockets = [stack.enter_context(socket.socket()) for _ in range(n)]
        for one in sockets:
            one.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            one.connect((host, int(port)))
            one.sendall(b"LRANGE list 0 -1\r\n")
        yield sockets


def answered(sockets):
    poll = select.poll()
    for one in sockets:
        poll.register(one, select.POLLIN)
    return len(poll.poll(0))


@pytest.mark.slow
@pytest.mark.parametrize("waits", [False, pytest.param(True, marks=pytest.mark.long)])
def test_fifty_clients_that_read_nothing_stay_within_the_pool(waits):
    """After ten seconds, the node closes those that have an answer, and serves the next ones."""
    with dkv.Cluster(1, limits=LIMITS) as cluster, connect(cluster) as client:
        items = fill(client, "list", 8)
        before = peak_mib(cluster.pid("n1"))
        with not_reading(cluster, 50) as sockets:
            wait_until(lambda: total(cluster, "large_requests") == 50, "all have begun")
            wait_until(lambda: answered(sockets) >= 2, "the first ones have their answers")
            assert client.incr("free") == 1 and client.llen("list") == len(items)
            if waits:
                wait_until(lambda: answered(sockets) > POOL_MIB // 8, "later ones are served")
                assert client.info("clients")["connected_clients"] <= 50
        wait_until(lambda: total(cluster, "large_requests_bytes") == 0, "the pool is empty")
        assert peak_mib(cluster.pid("n1")) - before < 2 * POOL_MIB
        assert client.lrange("list", 0, -1) == items
