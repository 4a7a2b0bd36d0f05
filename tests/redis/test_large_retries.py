"""Large requests and the loops around them: retries, WATCH, and scripts that run many times."""

import itertools

import pytest
import redis
from processes import PATIENCE_S, wait_until
from redis_clients import connect

import dkv

# It takes too many steps for an ordinary request.
BUSY = "for i = 1, 6e6 do end "
COUNT = ["EVAL", BUSY + "return redis.call('incr', KEYS[1])", 1, "runs"]
LOOK = ["EVAL", BUSY + "return redis.call('exists', KEYS[1])", 1, "watched"]

LONGEST = 1_032_160  # a lock has room for two such values

SUM = """local n = 0
for _, id in ipairs(redis.call('smembers', KEYS[1])) do
    n = n + redis.call('get', 'price:' .. id) * cjson.decode(redis.call('get', 'order:' .. id)).n
end
redis.call('incr', 'runs')
return n"""

CHAIN = """local all, at = {}, KEYS[1]
while at do all[#all + 1], at = #all .. ARGV[1] .. #all, redis.call('get', at) end
return #all"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with dkv.Cluster(5, 3, directory=tmp_path_factory.mktemp("retries")) as cluster:
        yield cluster


@pytest.fixture
def client(cluster):
    """The test must cause a large request."""
    with connect(cluster, socket_timeout=3 * PATIENCE_S) as client:
        client.flushall()
        before = begun(cluster)
        yield client
        assert begun(cluster) > before


def begun(cluster):
    return cluster.status()["n1"]["large_requests"]


@pytest.mark.slow
@pytest.mark.parametrize("setting", ["SETNAME other", "REPLY OFF", "REPLY SKIP"])
def test_the_equal_request_of_another_client_runs_too(cluster, client, setting):
    before = begun(cluster)
    with connect(cluster) as other:
        link = other.connection_pool.get_connection()
        link.send_packed_command(link.pack_commands([["CLIENT", *setting.split()], COUNT]))
        wait_until(lambda: begun(cluster) > before, "the large request")
        link.disconnect()
    client.execute_command(*COUNT)
    wait_until(lambda: client.get("runs") == "2", "both runs")


@pytest.mark.slow
@pytest.mark.parametrize("commands", [[], ["GET watched"], ["INCR watched"], ["INCR other"]])
def test_only_a_write_breaks_a_watch(client, commands):
    def execute_after(*meanwhile):
        with client.pipeline() as pipe:
            pipe.watch("watched")
            for command in meanwhile:
                client.execute_command(*command)
            pipe.multi()
            for command in commands:
                pipe.execute_command(*command.split())
            return pipe.execute()

    client.set("watched", 1)
    with pytest.raises(redis.WatchError):
        execute_after(["SET", "watched", 1], LOOK)
    assert len(execute_after(LOOK)) == len(commands)


@pytest.mark.slow
def test_a_watched_read_of_an_untouched_key_needs_no_transaction(cluster):
    def count():
        return sum(node["transactions"] for node in cluster.status().values())

    with connect(cluster) as client, client.pipeline() as pipe:
        before = count()
        pipe.watch("untouched")
        pipe.multi()
        assert pipe.get("untouched").execute() == [None] and count() == before


@pytest.mark.slow
def test_a_multi_after_watch_replaces_long_strings(client):
    def replace(pipe):
        pipe.multi()
        pipe.mset(dict.fromkeys("abc", "y" * LONGEST))

    for key in "abc":
        client.set(key, "x" * LONGEST)
    assert client.transaction(replace, "a") == [True]
    assert client.mget(*"abc") == ["y" * LONGEST] * 3


@pytest.mark.slow
@pytest.mark.parametrize("n", [1200, pytest.param(20_000, marks=pytest.mark.release)])
def test_a_script_follows_a_chain_of_undeclared_keys(client, n):
    """It collects 12 MB. A trial run that kept going in circles would collect gigabytes."""
    client.mset({f"link:{i}": f"link:{i + 1}" for i in range(n)})
    assert client.eval(CHAIN, 1, "link:0", "x" * (12_000_000 // n)) == n + 1


@pytest.mark.slow
@pytest.mark.parametrize("n", [400, pytest.param(10_000, marks=pytest.mark.release)])
def test_a_script_sums_undeclared_keys_over_slow_links(cluster, client, n):
    client.mset({f"price:{i}": i for i in range(n)})
    client.mset({f"order:{i}": '{"n": 2}' for i in range(n)})
    client.sadd("orders", *range(n))
    for a, b in itertools.combinations(cluster.nodes, 2):
        cluster.slow_link(a, b, latency=0.004)
    try:
        assert client.eval(SUM, 1, "orders") == n * (n - 1)
        assert client.get("runs") == "1"
    finally:
        cluster.heal()


@pytest.mark.slow
def test_a_short_multi_may_name_100_mb_of_script_source(client):
    """As a BullMQ flow with 5,000 children does."""
    name = client.script_load("return redis.call('incr', KEYS[1]) --" + "x" * 100_000)
    multi = client.pipeline()
    for i in range(1000):
        multi.evalsha(name, 1, f"runs:{i % 2}")
    assert multi.execute() == [i // 2 + 1 for i in range(1000)]
