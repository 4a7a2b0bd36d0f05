"""A MULTI carries the source of each script and library once, however often it calls them."""

import contextlib
import urllib.request

import pytest
import redis
from processes import PATIENCE_S
from redis_clients import connect

import dkv

PADDING = " --" + "x" * 25_000  # like a script of BullMQ
COUNT = "return redis.call('incr', KEYS[1])" + PADDING
LIBRARY = """#!lua name={0}
redis.register_function('{0}_add', function(keys) return redis.call('incrby', keys[1], {1}) end)
redis.register_function{{function_name='{0}_get', flags={{'no-writes'}},
                        callback=function(keys) return redis.call('get', keys[1]) + 0 end}}"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """With five nodes, some requests are forwarded."""
    with dkv.Cluster(5, 3, directory=tmp_path_factory.mktemp("sources")) as cluster:
        yield cluster


def batches(cluster):
    with urllib.request.urlopen(f"http://{cluster.plain_address('n1')}/metrics") as reply:
        return next(int(x.split()[-1]) for x in reply if x.startswith(b"dkv_redis_batches_total"))


@pytest.fixture
def client(cluster):
    with connect(cluster, socket_timeout=3 * PATIENCE_S) as client:
        client.flushall()
        yield client


def queue(stack, client, commands):
    """Returns a connection of its own, on which only EXEC is missing."""
    connection = client.connection_pool.make_connection()
    stack.callback(connection.disconnect)
    connection.send_packed_command(connection.pack_commands([["MULTI"], *commands]))
    assert connection.read_response() == "OK"
    assert all(connection.read_response() == "QUEUED" for _ in commands)
    return connection


@pytest.mark.slow
@pytest.mark.parametrize(("calls", "keys"), [(8000, 1), (20_000, 2)])
def test_thousands_of_calls_are_atomic(cluster, client, calls, keys):
    name, before = client.script_load(COUNT), batches(cluster)
    multi = client.pipeline()
    for i in range(calls):
        multi.evalsha(name, 1, f"runs:{i % keys}")
    assert multi.execute() == [i // keys + 1 for i in range(calls)]
    assert batches(cluster) == before


@pytest.mark.slow
def test_undeclared_keys_do_not_make_a_batch(cluster, client):
    name = client.script_load("for i = 1, 101 do redis.call('set', ARGV[1] .. i, 1) end" + PADDING)
    multi, before = client.pipeline(), batches(cluster)
    for i in range(100):
        multi.evalsha(name, 1, "queue", f"job:{i}:")
    multi.execute()
    assert len(client.keys()) == 10_100 and batches(cluster) == before


@pytest.mark.slow
@pytest.mark.parametrize(("clients", "calls", "size"), [(8, 5000, 1), (24, 100, 45_000)])
def test_large_multis_at_once_keep_their_connections(cluster, client, clients, calls, size):
    name, before = client.script_load(COUNT), batches(cluster)
    with contextlib.ExitStack() as stack:
        connections = [
            queue(stack, client, [["EVALSHA", name, 2, f"a{i}", f"b{i}", "x" * size]] * calls)
            for i in range(clients)
        ]
        for connection in connections:
            connection.send_command("EXEC")
        for connection in connections:
            assert connection.read_response() == list(range(1, calls + 1))
    assert batches(cluster) == before


@pytest.mark.slow
@pytest.mark.parametrize(("keys", "rounds"), [(12, 3), (1, 2000)])
def test_each_call_runs_its_own_script_or_function(client, keys, rounds):
    name = client.script_load(COUNT)
    other = client.script_load("return ARGV[1]" + PADDING)
    for library, step in ("ten", 10), ("hundred", 100):
        client.function_load(LIBRARY.format(library, step) + PADDING, replace=True)
    for key in range(keys):
        multi, expected = client.pipeline(), []
        multi.watch(key)  # so it cannot become a batch
        multi.multi()
        for n in range(0, 111 * rounds, 111):
            multi.ping().evalsha(name.upper() if n % 2 else name, 1, key).evalsha(other, 1, key, n)
            multi.fcall("ten_add", 1, key).fcall("hundred_add", 1, key).fcall("ten_get", 1, key)
            expected += [True, n + 1, str(n), n + 11, n + 111, n + 111]
        assert multi.execute() == expected


def test_a_later_call_stays_read_only_and_its_error_names_the_script(client):
    name, multi = client.script_load(COUNT), client.pipeline()
    for _ in range(5):
        multi.evalsha(name, 1, "runs")
    *counts, error = multi.evalsha_ro(name, 1, "runs").execute(raise_on_error=False)
    assert counts == [1, 2, 3, 4, 5]
    assert "read-only" in str(error) and name in str(error)


@pytest.mark.slow
def test_calls_may_list_keys(client):
    name = client.script_load(
        "redis.call('incr', KEYS[1]) return redis.call('keys', 'a*')" + PADDING
    )
    client.set("a", 1)
    multi = client.pipeline()
    for _ in range(5):
        multi.evalsha(name, 1, "runs")
    assert multi.get("runs").execute() == [["a"]] * 5 + ["5"]


@pytest.mark.parametrize("ending", [[], [["SCRIPT", "FLUSH"]]], ids=["atomic", "batch"])
def test_queued_calls_outlast_script_flush(client, ending):
    calls = [["EVALSHA", client.script_load(COUNT), 1, "runs"]] * 10
    with contextlib.ExitStack() as stack:
        connection = queue(stack, client, calls + ending + calls)
        client.script_flush()
        connection.send_command("EXEC")
        assert [n for n in connection.read_response() if n != "OK"] == list(range(1, 21))


@pytest.mark.parametrize("index", [b"", b"\0\0\0\0", b"\1\0\0\0", b"\2\0\0\0", b"\xff" * 4])
def test_a_malformed_reference_does_not_compile(cluster, index):
    with redis.Redis.from_url(f"redis://{cluster.plain_address('n1')}") as client:
        multi = client.pipeline().get("return 1").eval(b"\xff\xfe same source\0" + index, 1, "a")
        assert "compiling" in str(multi.execute(raise_on_error=False)[1])
