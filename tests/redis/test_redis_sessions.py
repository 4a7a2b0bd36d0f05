"""What Redis clients rely on beyond single commands: atomicity, pipelines, scripts, and the answers
about connections and the cluster."""

import asyncio
import contextlib
import hashlib
import shutil
import socket
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
import redis.asyncio
import redis.cluster
from processes import free_ports, wait_for_success, wait_until

import dkv

TIMEOUT_S = 60
SERVER = shutil.which("redis-server") or shutil.which("redis-check-rdb")  # see test_import_redis.py


def port_of(cluster, node="n1"):
    return int(cluster.plain_address(node).rpartition(":")[2])


def connect(cluster, node="n1", **options):
    return redis.Redis(
        port=port_of(cluster, node), decode_responses=True, socket_timeout=TIMEOUT_S, **options
    )


@pytest.fixture
def client(cluster3):
    with connect(cluster3) as client:
        client.flushdb()
        yield client


@pytest.fixture
def other(cluster3):
    with connect(cluster3, "n2") as client:
        yield client


def exchange(port, text):
    """All that a server answers before it closes the connection."""
    with socket.create_connection(("127.0.0.1", port), TIMEOUT_S) as raw:
        raw.sendall(text.encode() + b"\r\nQUIT\r\n")
        return b"".join(iter(lambda: raw.recv(65536), b"")).decode()


# ---- two clients at once ----


def take_in_a_transaction(client):
    return client.pipeline().get("token").ping().delete("token").execute()[0] is not None


@pytest.mark.parametrize(
    "take",
    [lambda c: c.delete("token"), lambda c: c.unlink("token", "absent"), take_in_a_transaction],
    ids=["DEL", "UNLINK of two keys", "MULTI"],
)
def test_exactly_one_client_takes_a_token(client, other, take):
    together = threading.Barrier(2, timeout=TIMEOUT_S)

    def compete(one):
        together.wait()
        return take(one)

    with ThreadPoolExecutor(2) as threads:
        for _ in range(40):
            client.set("token", "secret")
            assert sum(threads.map(compete, (client, other))) == 1


def test_transactions_of_redis_py_lose_no_update(client, other):
    def add_one(pipe):
        number = int(pipe.get("n") or 0)
        pipe.multi()
        pipe.set("n", number + 1)

    def add_many(one):
        for _ in range(30):
            one.transaction(add_one, "n")

    with ThreadPoolExecutor(2) as threads:
        list(threads.map(add_many, (client, other)))
    assert client.get("n") == "60"


@pytest.mark.slow
def test_a_get_through_another_node_sees_an_increment(client, other):
    for number in range(1, 501):
        assert (client.incr("n"), other.get("n")) == (number, str(number))


def test_wait_ignores_commands_that_wrote_nothing(client):
    client.set("lock", "mine")
    for _ in range(20):
        assert not client.set("lock", "yours", nx=True) and client.hdel("absent", "field") == 0
        assert client.wait(2, 0) == 2


@pytest.mark.parametrize("nodes", [3, 4])
def test_the_reads_of_the_first_release_need_only_one_replica(nodes):
    with dkv.Cluster(nodes, 3) as cluster:
        *dead, last = cluster.ring.replicas("key")
        via = next((node for node in cluster.ring.nodes if node not in (*dead, last)), last)
        with connect(cluster, via) as client:
            assert client.set("key", "value", nx=True, exat=4_000_000_000)
            for node in dead:
                cluster.kill(node)
            assert (client.get("key"), client.type("key")) == ("value", "string")
            assert (client.exists("key", "key"), client.touch("key")) == (2, 1)
            assert 0 < client.ttl("key") < client.pttl("key")
            assert client.expiretime("key") * 1000 == client.pexpiretime("key") == 4 * 10**12
            assert client.pipeline().strlen("key").get("key").execute() == [5, "value"]
            with pytest.raises(redis.ResponseError, match="NOREPLICAS"):
                client.pipeline().strlen("key").getrange("key", 0, 1).execute()


def test_with_plain_read_quorum_a_node_that_was_away_returns_no_old_value():
    keys = [f"key {i}" for i in range(200)]
    with dkv.Cluster(3, 3) as cluster, cluster.client(write="quorum") as writer:
        writer.put_many(dict.fromkeys(keys, "old"), write="all")
        cluster.stop("n3")
        wait_for_success(lambda: writer.put_many(dict.fromkeys(keys, "new")))
        with cluster.configuration("n3").open("a") as file:
            file.write("listen: {plain_read: quorum}\n")
        cluster.start("n3")
        with connect(cluster, "n3") as client:

            def read_all():
                with contextlib.suppress(redis.ResponseError):  # until the nodes have met
                    assert client.mget(keys) == ["new"] * len(keys)
                    return True

            wait_until(read_all, "n3 answers")
            cluster.kill("n1")
            cluster.kill("n2")
            with pytest.raises(redis.ResponseError, match=r"^NOREPLICAS"):
                client.get(keys[0])


# ---- WATCH ----


@pytest.mark.parametrize("commands", [[], [("SET", "k", "mine")], [("GET", "k")]])
def test_exec_notices_that_an_absent_key_was_set_and_deleted(client, other, commands):
    with client.pipeline() as pipe:
        pipe.watch("k")
        assert other.set("k", "theirs") and other.delete("k")
        pipe.multi()
        for command in commands:
            pipe.execute_command(*command)
        with pytest.raises(redis.WatchError):
            pipe.execute()
    assert client.get("k") is None


@pytest.mark.parametrize("n", [1024, pytest.param(9999, marks=pytest.mark.slow)])
def test_watch_takes_as_many_keys_as_a_transaction(client, other, n):
    with client.pipeline() as pipe:
        pipe.watch(*range(n), "k")
        other.set(n - 1, "theirs")
        pipe.multi()
        with pytest.raises(redis.WatchError):
            pipe.set("k", "first").execute()
        pipe.watch(*range(n), "k")
        pipe.multi()
        assert pipe.setnx("k", "second").execute() == [True]


@pytest.mark.parametrize(
    ("watched", "command", "reason"),
    [
        (range(10_001), ("SET", "b", 1), "watch at most 10,000 keys"),
        (["a"], ("DEL", *range(10000)), "after WATCH it must be atomic"),
        (["a"], ("DBSIZE",), "after WATCH it must be atomic"),
    ],
)
def test_a_watch_that_cannot_be_honoured_changes_nothing(client, watched, command, reason):
    with client.pipeline() as pipe:
        pipe.watch(*watched)
        pipe.multi()
        with pytest.raises(redis.ResponseError, match=reason):
            pipe.incr("a").execute_command(*command).execute()
    assert client.pipeline().get("a").get("b").execute() == [None, None]


# ---- pipelines ----


@pytest.mark.parametrize("transaction", [False, True])
def test_a_long_pipeline_for_one_key_keeps_its_order(client, transaction):
    pipe = client.pipeline(transaction=transaction)
    for _ in range(5000):
        pipe.incr("n")
    assert pipe.execute() == list(range(1, 5001))


def test_a_pipeline_for_one_key_may_have_more_answers_than_one_reply(client):
    client.hset("h", "f", "v" * 500_000)
    pipe = client.pipeline(transaction=False)
    for _ in range(20):
        pipe.hget("h", "f").hincrby("h", "n")
    answers = pipe.execute()
    assert {len(value) for value in answers[::2]} == {500_000}
    assert answers[1::2] == list(range(1, 21))


@pytest.mark.slow
def test_a_client_may_send_60000_gets_before_it_reads(client):
    key, value = "k" * 200, "v" * 300  # neither fits into the buffers of the kernel
    client.set(key, value)
    pipe = client.pipeline(transaction=False)
    for _ in range(60_000):
        pipe.get(key)
    assert pipe.execute() == [value] * 60_000


# ---- all keys ----


def test_dbsize_counts_no_expired_key(client):
    pipe = client.pipeline(transaction=False)
    for i in range(3000):
        pipe.set(f"key {i}", "", exat=1 if i % 3 else None)
    pipe.execute()
    assert client.dbsize() == 1000


@pytest.mark.slow
def test_randomkey_draws_each_key_of_its_database_alike(client, cluster3):
    with connect(cluster3, db=7) as seventh:
        seventh.mset({f"other {i}": "" for i in range(300)})
        assert client.set("expired", "", exat=1) and client.randomkey() is None
        assert client.set("a", "") and client.hset("b", "f", "") and client.xadd("c", {"f": ""})
        drawn = [client.randomkey() for _ in range(300)]
        assert set(drawn) == set("abc") and min(map(drawn.count, "abc")) > 50
        others = {seventh.randomkey() for _ in range(30)}
        assert len(others) > 15 and all(key.startswith("other") for key in others)
        seventh.flushdb()


@pytest.mark.slow
def test_dbsize_goes_on_at_another_replica_if_a_node_hangs():
    with dkv.Cluster(5, 3) as cluster, connect(cluster) as client:
        for i in range(105):
            client.set(f"key {i}", "", exat=1 if i >= 5 else None)
        cluster.pause("n3")
        assert client.dbsize() == 5
        cluster.resume("n3")


def test_collections_have_types_for_commands_with_many_keys(client):
    assert client.set("string", 1) and client.hset("hash", "f", 1) and client.sadd("set", 1)
    assert client.mget("string", "hash") == ["1", None] and client.mget("hash") == [None]
    assert [list(client.scan_iter(_type=name)) for name in ("hash", "list")] == [["hash"], []]
    assert (client.type("set"), client.exists("hash", "set", "absent")) == ("set", 2)
    with pytest.raises(redis.ResponseError, match=r"^WRONGTYPE Operation against a key"):
        client.get("hash")
    assert client.delete("hash", "set", "hash", "absent") == 2


@pytest.mark.parametrize("protocol", [2, 3])
def test_cluster_clients_find_every_key_once(client, cluster3, protocol):
    address, keys = ("127.0.0.1", port_of(cluster3)), sorted(f"key {i}" for i in range(30))
    options = {"protocol": protocol, "decode_responses": True}

    async def read():
        async with redis.asyncio.RedisCluster(*address, **options) as later:
            return await later.hgetall(keys[0])

    with redis.cluster.RedisCluster(*address, **options) as cluster:
        for key in keys:
            cluster.hset(key, "f", "v")
        assert sorted(cluster.scan_iter()) == keys
        assert sorted(cluster.keys(target_nodes=cluster.PRIMARIES)) == keys
        assert cluster.dbsize(target_nodes=cluster.PRIMARIES) == len(keys)
        assert cluster.eval("return redis.call('hget', KEYS[1], 'f')", 1, keys[0]) == "v"
    assert asyncio.run(read()) == {"f": "v"}


def test_listings_know_the_types_of_keys_on_other_nodes():
    with dkv.Cluster(2, 1) as cluster, connect(cluster) as client:
        for i in range(20):
            assert client.rpush(f"list {i}", i) and client.set(f"string {i}", i)
        assert sorted(client.scan_iter(_type="list")) == sorted(f"list {i}" for i in range(20))
        assert client.dbsize() == 40


# ---- scripts ----


@pytest.mark.parametrize("n_keys", [0, 1, 2])
def test_each_call_of_a_script_has_its_own_time(client, n_keys):
    """In the session, in rounds, in queries and in transactions."""
    source = """local first = redis.call('time') if KEYS[1] then redis.call('get', KEYS[1]) end
        assert(redis.call('time')[2] == first[2]) return first[1] * 1e6 + first[2]"""
    for call in ("eval", "eval_ro"):
        for transaction in (False, True):
            pipeline = client.pipeline(transaction)
            for _ in range(100):
                getattr(pipeline, call)(source, n_keys, "a", "b")
            times = pipeline.execute()
            assert len(set(times)) == 100 and (not transaction or times == sorted(times))
    pipeline = client.pipeline(transaction=False)
    for _ in range(100):
        pipeline.time()
    assert len(set(pipeline.execute())) == 100


def evict_scripts(client, *command):
    pipeline = client.pipeline(transaction=False)
    for number in range(1001):
        pipeline.execute_command(*(word.format(f"return {number}") for word in command))
    pipeline.execute()


def test_loaded_scripts_outlast_those_of_eval(client):
    sources = ["return 'loaded'", "return 'both'", "return 'evaluated'"]
    names = [hashlib.sha1(source.encode()).hexdigest() for source in sources]
    client.script_flush()
    assert [client.eval(source, 0) for source in sources[1:]] == ["both", "evaluated"]
    assert [client.script_load(source) for source in sources[:2]] == names[:2]
    evict_scripts(client, "EVAL", "{}", "0")
    assert client.script_exists(*names) == [True, True, False]
    for number in range(17):
        client.eval(f"return {number} --" + "x" * 1_000_000, 0)
    client.eval(sources[2], 0)
    assert client.script_exists(*names) == [True, True, True]
    evict_scripts(client, "SCRIPT", "LOAD", "{} ")
    assert client.script_exists(*names) == [False, False, True]
    client.script_flush()


@pytest.mark.slow
@pytest.mark.parametrize("keys", [["a"], ["b"], []])
def test_an_evicted_script_leaves_no_half_of_a_multi(cluster3, client, keys):
    source = "return redis.call('incr', 'b')"
    name = hashlib.sha1(source.encode()).hexdigest()
    client.mset({"a": 10, "b": 0})
    with connect(cluster3) as patient:
        ask = patient.connection_pool.get_connection()

        def answers(*commands):
            ask.send_packed_command(ask.pack_commands(commands))
            return [ask.read_response() for _ in commands]

        move = [("DECR", "a"), ("EVALSHA", name, len(keys), *keys)]
        answers(("MULTI",), ("EVAL", source, 1, "b"), *move)
        evict_scripts(client, "EVAL", "{}", "0")
        assert client.script_exists(name) == [False]
        assert answers(("EXEC",)) == [[1, 9, 2]]

        evict_scripts(client, "EVAL", "{}", "0")
        with pytest.raises(redis.exceptions.NoScriptError):
            client.pipeline().decr("a").evalsha(name, len(keys), *keys).execute()
        assert client.mget("a", "b") == ["9", "2"]
        assert answers(("MULTI",), ("SCRIPT", "LOAD", source), *move, ("EXEC",))[-1] == [name, 8, 3]
    client.script_flush()


def test_a_multi_names_at_most_a_thousand_scripts(client):
    pipeline = client.pipeline().set("untouched", 1)
    for number in range(1001):
        source = f"return {number}"
        pipeline.eval(source, 0).evalsha(hashlib.sha1(source.encode()).hexdigest(), 0)
    with pytest.raises(redis.ResponseError, match="at most 1,000 scripts"):
        pipeline.execute()
    assert client.script_flush() and not client.exists("untouched")


def test_scripts_are_known_by_their_names(client, other):
    source = "return redis.call('incrby', KEYS[1], ARGV[1])"
    name = hashlib.sha1(source.encode()).hexdigest()
    assert client.script_flush() and client.script_exists(name) == [False]
    with pytest.raises(redis.exceptions.NoScriptError):
        client.evalsha(name, 1, "n", 1)
    assert client.eval(source, 1, "n", 1) == 1 and client.evalsha(name.upper(), 1, "n", 2) == 3
    assert client.pipeline().evalsha(name, 1, "n", 3).get("n").execute() == [6, "6"]
    with pytest.raises(redis.ResponseError, match="read-only"):
        client.evalsha_ro(name, 1, "n", 1)
    assert other.register_script(source)(["n"], [4]) == 10
    assert client.eval("return {ARGV[1], 2}", 0, "no key") == ["no key", 2]


def test_the_lock_of_redis_py_excludes_and_is_released(client, other):
    with client.lock("lock", timeout=3600) as lock:
        assert lock.extend(5) and not other.lock("lock").acquire(blocking=False)
    assert other.lock("lock").acquire(blocking=False)


# ---- the connection and the node ----


def test_tools_learn_about_clients_memory_and_time(cluster3):
    with connect(cluster3, client_name="me") as client:
        own = client.client_info()
        assert (own["id"], own["name"], own["db"]) == (client.client_id(), "me", 0)
        assert own["lib-name"].startswith("redis-py")
        assert own["addr"] in [one["addr"] for one in client.client_list()]
        memory = client.info("memory")
        assert memory["used_memory"] > 1 << 20 and memory["maxmemory_policy"] == "noeviction"
        assert "redis_version" not in memory and client.info("nonsense") == {}
        before = client.time()[0]
        assert client.set("k", "", ex=100) and before <= client.expiretime("k") - 99
        assert client.command_count() == len(client.command())
        assert client.command_getkeys("mset", "a", 1, "b", 2) == ["a", "b"]


@pytest.fixture(scope="module")
def real_port(tmp_path_factory):
    if not SERVER:
        pytest.skip("needs redis-tools")
    directory = tmp_path_factory.mktemp("redis")
    log = directory / "log"
    with free_ports(1) as (port,), log.open("w") as output:
        command = ["redis-server", "--port", str(port), "--bind", "127.0.0.1", "--save", ""]
        with subprocess.Popen(command, executable=SERVER, cwd=directory, stdout=output) as process:
            try:
                wait_until(lambda: "Ready to accept" in log.read_text(), "Redis listens")
                yield port
            finally:
                process.kill()


DIALOGUES = r"""
   ECHO "a\x41\n\"" ; "ECHO" 'it\'s\n' ; ECHO a"b c" ; ECHO ""
ECHO "open
ECHO 'a'b
SET k v ; EXPIRE k 9223372036854775807 ; PEXPIRE k 9223372036854775807 ; EXPIRE k 1.5 ; TTL k
SET k v ; EXPIRE k -9223372036854775808 ; EXPIREAT k 9223372036854775807 ; EXPIRE k -9 ; GET k
SET k v EX 0 ; SET k v PX 9223372036854775807 ; SETEX k x v ; SET k v EX 1 EX 100 ; TTL k
CLIENT GETNAME ; CLIENT SETNAME "a b" ; CLIENT SETNAME a ; CLIENT GETNAME ; CLIENT SETNAME ""
CLIENT ; CLIENT GETNAME x ; CLIENT SETNAME ; CLIENT LIST x ; CLIENT LIST TYPE pubsub
MULTI ; MULTI ; WATCH k ; SET k 1 ; EXEC ; EXEC ; DISCARD
MULTI ; GET ; SET k 2 ; EXEC ; MULTI ; EXEC ; MULTI ; NONSENSE a b ; DISCARD
SET k x ; MULTI ; INCR k ; APPEND k y ; MSET k ; EXEC ; MULTI ; INCR k ; APPEND k y ; EXEC
WATCH k ; SET k 1 ; MULTI ; PING ; EXEC ; WATCH k k ; WATCH k ; MULTI ; UNWATCH ; GET k ; EXEC
WATCH k ; SET k 1 ; UNWATCH ; MULTI ; GET k ; EXEC
HELLO x ; HELLO 4 ; HELLO 2 SETNAME ; HELLO 2 AUTH a ; HELLO 2 x ; HELLO 2 SETNAME "a b"
WAIT x 0 ; WAIT 0 x ; WAIT 0 -1 ; WAIT 0
PING a b ; PING a ; ECHO ; DBSIZE x ; FLUSHDB x ; FLUSHDB SYNC x ; MSET a 1 b ; AUTH a b c
SCAN x ; SCAN 0 COUNT 0 ; SCAN 0 COUNT x ; SCAN 0 MATCH ; SCAN 0 x y ; INFO nonsense
SCRIPT LOAD ; SCRIPT EXISTS ; SCRIPT FLUSH x ; SCRIPT KILL ; EVALSHA x 0 ; EVALSHA x
EVAL "return 1" x ; EVAL "return 1" -1 ; EVAL "return 1" 2 k ; SCRIPT LOAD "return 1"
COMMAND GETKEYS x y ; COMMAND GETKEYS get a b ; COMMAND GETKEYS eval s 1 k a ; COMMAND INFO x
CONFIG GET ; CONFIG GET maxmemory-pol* ; CONFIG GET nonsense
""".strip("\n").splitlines()


@pytest.mark.parametrize("dialogue", DIALOGUES)
def test_the_answers_are_those_of_redis(cluster3, real_port, dialogue):
    text = "DEL k\r\n" + dialogue.replace(" ; ", "\r\n")
    ours, theirs = (
        exchange(port, text).splitlines()[1:] for port in (port_of(cluster3), real_port)
    )
    assert ours == theirs


def test_version_3_of_the_protocol_has_the_types_of_redis(cluster3, real_port):
    text = (
        "HELLO 3 ; ECHO begin ; ZADD z 1.5 a inf b ; ZRANGE z 0 -1 WITHSCORES ; ZSCORE z a ; "
        "HSET h f v ; HGETALL h ; SADD s m ; SMEMBERS s ; LPOP l 2 ; MGET l h ; DEL z h s"
    ).replace(" ; ", "\r\n")
    ours, theirs = (
        exchange(port, text).partition("begin")[2] for port in (port_of(cluster3), real_port)
    )
    assert ours == theirs and ",inf" in ours


def test_a_time_to_live_may_be_centuries(client):
    seconds = 9_999_999_999
    assert client.set("set", 1, ex=seconds) and client.set("getex", 1)
    assert client.getex("getex", px=1000 * seconds) == "1"
    multi = client.pipeline().sadd("expire", 1).expire("expire", seconds)
    assert all(multi.set("multi", 1, ex=seconds).execute())
    for key in "set", "getex", "expire", "multi":
        assert seconds - 3600 < client.ttl(key) <= seconds + 1
