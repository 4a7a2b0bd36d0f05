"""Client tracking. Campaigns check its times and races (campaign/drills/tracking.c)."""

import itertools
import random
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import client_caches
import pytest
import real_redis
from processes import PATIENCE_S, wait_until
from redis_clients import connect
from tracking_client import Client

import dkv

SMALL = dkv.Limits(tracking_memory=32 << 20, subscriber_memory=64 << 20)


@pytest.fixture(scope="module")
def cluster():
    """Each node is no replica of some keys."""
    with dkv.Cluster(4) as cluster:
        yield cluster


@pytest.fixture
def writer(cluster):
    with connect(cluster, "n2") as client:
        client.flushall()
        yield client


def everywhere(cluster):
    return [Client(cluster.plain_address(node)) for node in cluster.nodes]


def items(client):
    return int(client("INFO stats")[0].split("tracking_total_items:")[1].split()[0])


# ---- notices ----


def test_each_kind_of_write_causes_a_notice_at_each_node(cluster, writer):
    clients = everywhere(cluster)
    with cluster.client() as own:
        for write in (
            lambda: writer.set("k", 1),
            lambda: writer.incr("k"),
            lambda: writer.pipeline().incr("k").incr("other").execute(),
            lambda: writer.eval("redis.call('incr', 'k')", 0),
            lambda: writer.expire("k", 1000),
            lambda: own.delete("k"),
            lambda: own.put("k", b"v"),
            writer.flushall,
            lambda: writer.set("k", "x" * 3_000_000),
            lambda: writer.rename("k", "other"),
        ):
            for client in clients:
                client.cache("EXISTS k")
            write()
            for client in clients:
                client.expect("k")


@pytest.mark.slow
def test_an_eviction_causes_a_notice_at_each_node():
    with dkv.Cluster(4) as cluster, cluster.client(timeout=PATIENCE_S) as own:
        own.set_cache(0, "1MiB")
        own.put("k", b"v")
        clients = everywhere(cluster)
        for client in clients:
            client.cache("GET k")
        numbers = itertools.count()

        def is_evicted():
            own.put_many({f"later {next(numbers)}": bytes(10_000) for _ in range(20)})
            return not list(own.keys("k"))  # a read would keep the key

        wait_until(is_evicted, "the oldest key is evicted")
        for client in clients:
            client.expect("k")


READS = [
    "GET k",
    "STRLEN k",
    "MGET a k",
    "EXISTS a k",
    "MULTI ; PTTL k ; GET k ; EXEC",
    "EVAL \"return redis.call('get', KEYS[1])\" 1 k",
]


def test_the_end_of_a_key_causes_a_notice(cluster, writer):
    reads = [*READS, "MULTI ; GET a ; GET k ; EXEC"]
    clients = []
    for i, read in enumerate(reads):
        for client in everywhere(cluster):
            key = f"k{i}"
            writer.set(key, "v", px=700, nx=True)
            if client(read.replace(" k", f" {key}")) and writer.exists(key):
                clients.append((client, key))
    assert clients
    for client, key in clients:
        client.expect(key)


def test_reads_stay_cached_while_other_keys_change(cluster, writer):
    def outlast_a_transaction():
        for client in clients:
            for read in READS:
                client.cache(read)
        connect(cluster, db=1).set("k", "in another database")
        writer.set("clock", "v", px=1500)
        wait_until(lambda: not writer.exists("clock"), "the key expires")
        return all(client("PING") and not client.outdated for client in clients)

    clients = everywhere(cluster)
    writer.set("k", "v", ex=1000)
    wait_until(outlast_a_transaction, "no notice comes")


def test_the_notice_of_an_own_write_comes_before_its_answer(cluster, writer):
    for client in everywhere(cluster):
        for write in "SET k 1", "INCR k", "DEL k a":
            client.cache("SELECT 3 ; GET k")
            client(write)
            assert client.outdated == {"k"}
        client("STRLEN k ; INCR k")
        client.expect("k")


def test_notices_reach_a_client_that_blocks_or_gets_no_answers(cluster, writer):
    for command in "BLPOP nothing 0", "CLIENT REPLY OFF":
        client = Client(cluster.plain_address("n1"))
        client.cache("GET k")
        client.send(command)
        writer.incr("k")
        client.expect("k")


@pytest.mark.long
def test_a_function_tracks_its_keys(cluster, writer):
    body = "redis.register_function('read', function(keys) return redis.call('get', keys[1]) end)"
    writer.function_load(f"#!lua name=reads\n{body}")
    for client in everywhere(cluster):
        client.cache("CONFIG GET notify-keyspace-events ; FCALL read 1 k")
        writer.incr("k")
        client.expect("k")


def test_a_long_value_is_tracked(cluster, writer):
    writer.set("k", "x" * 3_000_000)
    client = Client(cluster.plain_address("n1"))
    assert len(client("GET k")[0]) == 3_000_000
    client.outdated.clear()
    writer.delete("k")
    client.expect("k")


@pytest.mark.slow
def test_pipelines_next_to_a_writer_leave_nothing_stale(cluster, writer):
    def write():
        while not ends.is_set():
            writer.incr(random.choice(keys))

    keys, rand = "abcd", random.Random(1)
    forms = ["GET %", "GETRANGE % 0 -1", "MGET z %", "MULTI ; PTTL % ; GET % ; EXEC"]
    forms += ["MULTI ; GET z ; PING ; GET % ; EXEC", "INCR % ; GET %"]
    writer.mset(dict.fromkeys(keys, 0))
    for client in everywhere(cluster) * 5:
        reads = [(rand.choice(keys), rand.choice(forms)) for _ in range(30)]
        cached, ends = {}, threading.Event()
        with ThreadPoolExecutor() as pool:
            writing = pool.submit(write)
            try:
                client.send(" ; ".join(form.replace("%", key) for key, form in reads))
                for key, form in reads:
                    *_, value = (client.answer() for _ in form.split(" ; "))
                    cached = {at: v for at, v in cached.items() if at[0] not in client.outdated}
                    cached[key, form] = value[-1] if isinstance(value, list) else value
                    client.outdated.clear()
            finally:
                ends.set()
            writing.result()
        client.expect(*(key for (key, _), value in cached.items() if value != writer.get(key)))


@pytest.mark.slow
def test_the_oldest_keys_give_way_with_a_notice():
    keys = [f"{i:01000}" for i in range(21_000)]
    fit = 24 * 2**20 // 1256
    with dkv.Cluster(1, limits=SMALL) as cluster:
        client = Client(cluster.plain_address("n1"))
        for at in range(0, len(keys), 50):
            client(" ; ".join(f"GET {key}" for key in keys[at : at + 50]))
        assert items(client) == fit and client.outdated == set(keys[:-fit])
        status = cluster.status()["n1"]
        assert (status.tracking_clients, status.tracked_keys) == (1, fit)
        assert status.tracking_notices >= len(keys) - fit
        cluster.add()  # its notices are more than a connection may have unsent
        client.expect(*keys)
        assert items(client) == 0 and cluster.status()["n1"].tracking_resets


def read_long_keys(client, n):
    for i in range(n):
        assert client(f"*2\r\n$3\r\nGET\r\n$16000\r\n{i:016000}") == [None]


@pytest.mark.slow
def test_a_target_that_does_not_read_its_notices_is_closed():
    with dkv.Cluster(1, limits=SMALL) as cluster:
        target = Client(cluster.plain_address("n1"), "CLIENT ID ; SUBSCRIBE __redis__:invalidate")
        on = f"CLIENT TRACKING ON REDIRECT {target.first[0]}"
        client = Client(cluster.plain_address("n1"), on)
        read_long_keys(client, 4000)
        assert client("CLIENT TRACKINGINFO")[0][1] == ["on", "broken_redirect"]


@pytest.mark.slow
def test_clients_that_do_not_read_their_notices_are_closed_when_memory_is_short():
    with dkv.Cluster(1, limits=SMALL) as cluster:
        clients = [Client(cluster.plain_address("n1")) for _ in range(16)]
        for client in clients:  # each one displaces the entries of the others
            read_long_keys(client, 1400)
        assert 0 < cluster.status()["n1"].tracking_clients < len(clients)
        assert Client(cluster.plain_address("n1"))("GET k") == [None]


@pytest.mark.long
def test_a_node_that_is_cut_off_outdates_all_keys():
    with dkv.Cluster(3) as cluster:
        client = Client(cluster.plain_address("n1"))
        client.cache("GET a ; GET b")
        cluster.partition(["n1"], ["n2", "n3"])
        client.expect("a", "b")
        assert "NOREPLICAS" in client("GET a")[0]


# ---- options ----


def test_caching_chooses_the_next_command_or_multi():
    with dkv.Cluster(1) as cluster:
        client = Client(cluster.plain_address("n1"), "PING")
        for mode, word, expected in ("OPTIN", "YES", "bdf"), ("OPTOUT", "NO", "acef"):
            mark = f"CLIENT CACHING {word}"
            client(f"RESET ; HELLO 3 ; CLIENT TRACKING ON {mode}")
            client.cache(
                f"GET a ; {mark} ; CLIENT ID ; GET b ; GET c ; {mark} ; MULTI ; PTTL d ; GET d ; "
                f"EXEC ; MGET e ; {mark} ; STRLEN f ; STRLEN f"
            )
            client("MSET a 1 b 1 c 1 d 1 e 1 f 1 ; PING")
            assert client.outdated == set(expected)
        client("GET a ; CLIENT TRACKING OFF ; GET b")
        assert items(client) == 0 and "tracking_clients:0" in client("INFO clients")[0]


def test_resp_2_gets_its_notices_through_a_subscriber(cluster, writer):
    address = cluster.plain_address("n1")
    subscriber = Client(address, "CLIENT ID ; SUBSCRIBE __redis__:invalidate")
    on = f"CLIENT TRACKING ON REDIRECT {subscriber.first[0]}"
    client = Client(address, f"{on} ; CLIENT GETREDIR ; GET k")
    assert client.first == ["OK", subscriber.first[0], None]
    writer.set("k", "v")
    assert subscriber.read() == ["message", "__redis__:invalidate", ["k"]]
    assert "same node" in Client(cluster.plain_address("n2"), on).first[0]
    client(f"HELLO 3 ; CLIENT KILL ID {subscriber.first[0]} ; GET k")
    writer.set("k", "w")
    assert client.read() == ["tracking-redir-broken", subscriber.first[0]]
    assert client("CLIENT TRACKINGINFO")[0][1] == ["on", "broken_redirect"]


@pytest.mark.skipif(not real_redis.SERVER, reason="needs redis-tools")
def test_options_succeed_and_fail_as_in_redis(cluster, tmp_path):
    def outcome(address):
        return ["ERR" if str(one)[:3] == "ERR" else one for one in Client(address, text).first]

    steps = ["CACHING YES", "TRACKING", "TRACKING x", "TRACKING ON x", "TRACKING ON REDIRECT"]
    steps += ["TRACKING ON REDIRECT x", "TRACKING ON REDIRECT 0", "TRACKING ON PREFIX a"]
    steps += ["TRACKING ON OPTIN OPTOUT", "TRACKING ON", "CACHING NO", "TRACKING ON OPTIN NOLOOP"]
    steps += ["CACHING NO", "CACHING x", "CACHING YES", "TRACKING ON OPTOUT", "TRACKING OFF"]
    steps += ["TRACKING ON OPTOUT", "CACHING NO", "GETREDIR x", "TRACKING ON"]
    steps += ["TRACKING ON BCAST", "TRACKING OFF", "TRACKING ON BCAST OPTIN"]
    for prefixes in "", "a PREFIX ab", "b PREFIX aa NOLOOP", "a", "ab", "b":
        steps.append(f"TRACKING ON BCAST PREFIX {prefixes}")
    steps += ["CACHING YES", "TRACKING ON", "TRACKING OFF", *["TRACKING ON BCAST"] * 2]
    text = " ; ".join(f"CLIENT {x} ; CLIENT TRACKINGINFO ; CLIENT GETREDIR ; PING" for x in steps)
    with real_redis.running(tmp_path) as port:
        assert outcome(cluster.plain_address("n1")) == outcome(f"127.0.0.1:{port}")


def test_refusals_name_their_cause(cluster, level_3):
    assert "dkv upgrade finish" in Client(level_3.plain_address("n1")).first[1]
    client = Client(cluster.plain_address("n1"))
    assert "turn tracking off before" in client("CLIENT TRACKING ON BCAST")[0]
    assert "before MULTI" in client("MULTI ; CLIENT CACHING YES")[1]


# ---- libraries; see also test_node_js.py and tests/foreign/test_go.py ----

REDIS_PY = """
import sys, redis, redis.cache
config = redis.cache.CacheConfig()
client = redis.from_url("redis://" + sys.argv[1], protocol=3, cache_config=config)
for key in sys.stdin:
    print((client.get(key.strip()) or b"nil").decode(), flush=True)
"""


def test_the_cache_of_redis_py_follows_writes_while_a_node_dies(n_nodes):
    client_caches.check(n_nodes, [sys.executable, "-c", REDIS_PY])


@pytest.mark.release
@pytest.mark.xdist_group("java")
def test_the_cache_of_lettuce_follows_writes_while_a_node_dies(n_nodes, java):
    client_caches.check(
        n_nodes, ["java", "-XX:TieredStopAtLevel=1", "-cp", "lib/*", "Cache.java"], cwd=java
    )


def test_a_client_tracks_the_same_name_in_two_databases(cluster, writer):
    """The hashes of this name in the databases 0 and 1 have the same tag."""
    client = Client(cluster.plain_address("n1"))
    other = Client(cluster.plain_address("n2"), "PING")
    for database in (0, 1):
        client.cache("SELECT 0 ; GET key81 ; SELECT 1 ; GET key81")
        other(f"SELECT {database} ; SET key81 new")
        client.expect("key81")
