"""Databases 0 to 15 in clusters of real processes, for clients of Redis and gRPC."""

import hashlib

import grpc
import pytest
import redis
from processes import wait_for_status, wait_until

import dkv

DATABASES = (0, 1, 15)
KEYS = [f"key {i}" for i in range(40)]


def connect(cluster, database, node="n1"):
    return redis.Redis.from_url(f"redis://{cluster.plain_address(node)}/{database}")


def fill(cluster):
    """Gives each of the keys another value in each database. Database 1 lacks the first one."""
    for database in DATABASES:
        with connect(cluster, database) as client:
            client.mset({key: f"{key} in {database}" for key in KEYS})
    with connect(cluster, 1) as client:
        assert client.delete(KEYS[0]) == 1


def check(cluster, node="n1"):
    for database in DATABASES:
        expected = {key.encode(): f"{key} in {database}".encode() for key in KEYS[database == 1 :]}
        with connect(cluster, database, node) as client:
            assert client.mget(KEYS) == [expected.get(key.encode()) for key in KEYS]
            assert sorted(client.scan_iter()) == sorted(expected)


def wait_until_in_sync(cluster, node):
    with cluster.client() as client:
        wait_for_status(client, node, lambda status: status.in_sync)


@pytest.fixture
def emptied(cluster3):
    with connect(cluster3, 0) as client:
        client.flushall()
        yield cluster3
        client.flushall()


def test_databases_stay_apart_through_restarts_a_lost_disk_and_a_join(tmp_path):
    with dkv.Cluster(3, 3, directory=tmp_path) as cluster:
        fill(cluster)
        for node in cluster.nodes:
            cluster.kill(node)
        cluster.wipe("n2")
        for node in cluster.nodes:
            cluster.start(node, wait=False)
        cluster.wait_ready()
        wait_until_in_sync(cluster, "n2")
        check(cluster, "n2")
        cluster.add()
        check(cluster, "n4")
        cluster.remove("n1")  # so n2, n3 and n4 have every key
        wait_until_in_sync(cluster, "n4")
        cluster.kill("n2")
        cluster.kill("n3")
        check(cluster, "n4")
        with connect(cluster, 1, "n4") as client:
            assert client.dbsize() == len(KEYS) - 1


@pytest.mark.slow
def test_databases_stay_apart_when_merge_copies_their_records(tmp_path):
    with dkv.Cluster(1, 1, directory=tmp_path) as cluster:
        fill(cluster)
        first = min(tmp_path.rglob("*.seg"), key=lambda path: path.name)
        with connect(cluster, 2) as client:
            wait_until(
                lambda: client.set(KEYS[1], bytes(1 << 20)) and not first.exists(),
                "merge has removed the first segment",
            )
        check(cluster)
        cluster.kill("n1")
        cluster.start("n1")
        check(cluster)
        with connect(cluster, 0) as client:
            counts = {name: facts["keys"] for name, facts in client.info("keyspace").items()}
        assert counts == {"db0": 40, "db1": 39, "db2": 1, "db15": 40}


def test_a_key_expires_and_changes_only_in_its_database(emptied):
    with connect(emptied, 0) as zero, connect(emptied, 1, "n2") as one:
        assert zero.set("key", "stays") and one.set("key", "ends", px=50)
        wait_until(lambda: one.get("key") is None, "the key has expired")
        assert (zero.get("key"), zero.ttl("key"), one.keys()) == (b"stays", -1, [])
        assert (zero.dbsize(), one.dbsize()) == (1, 0)
        assert one.set("key", 5, nx=True) and one.incr("key") == 6
        assert one.hset("hash", "field", "value") == 1
        assert (one.hget("hash", "field"), zero.hget("hash", "field")) == (b"value", None)
        assert one.eval("return redis.call('get', KEYS[1])", 1, "key") == b"6"
        assert zero.get("key") == b"stays"


def test_no_key_of_database_0_stands_for_a_key_of_another_one(emptied):
    starts = [b"\x01", b"\x00\x01", b"\x01\x00", b"\x01\x00\x00\x00", b"\xff\x01", b"1:", b"db1:"]
    crafted = [*(start + b"key" for start in starts), b"key\x01", b"key"]
    # The hashes of these keys begin their second half like those in database 1.
    numbers = (b"%d" % i for i in range(200))
    crafted += [key for key in numbers if hashlib.sha256(key).digest()[8] >> 3 == 1]
    assert len(crafted) > len(starts) + 2
    with connect(emptied, 0) as zero, connect(emptied, 1) as one:
        zero.mset(dict.fromkeys(crafted, "zero"))
        assert (one.mget(crafted), one.keys(), one.dbsize()) == ([None] * len(crafted), [], 0)
        one.mset(dict.fromkeys(crafted, "one"))
        assert one.flushdb()
        assert zero.mget(crafted) == [b"zero"] * len(crafted)
        assert sorted(zero.keys()) == sorted(crafted) and zero.dbsize() == len(crafted)


def test_flushdb_empties_one_database_and_flushall_all(emptied):
    fill(emptied)
    clients = [connect(emptied, database, "n2") for database in DATABASES]
    assert clients[2].flushdb()
    assert [len(client.keys()) for client in clients] == [40, 39, 0]
    assert clients[2].flushall()
    assert [len(client.keys()) for client in clients] == [0, 0, 0]
    for client in clients:
        client.close()


def test_select_applies_to_the_commands_after_it(emptied):
    def run(*commands):
        with connect(emptied, 0) as client:
            pipeline = client.pipeline(transaction=False)
            for command in commands:
                pipeline.execute_command(*command.split())
            answers = pipeline.execute(raise_on_error=False)
        return [str(one) if isinstance(one, Exception) else one for one in answers]

    assert run("incrby k 1", "select 3", "incrby k 5", "select 0", "incrby k 1")[::2] == [1, 5, 2]
    assert run("select 3", "get k", "reset", "get k")[1::2] == [b"5", b"2"]
    assert run("select 3", "select 16", "select -1", "select one", "get k")[1:] == [
        *["DB index is out of range"] * 2,
        "value is not an integer or out of range",
        b"5",
    ]


def test_select_works_between_multi_and_exec_also_after_watch(emptied):
    with connect(emptied, 2) as client:
        pipeline = client.pipeline()
        pipeline.incr("k").execute_command("select", 4).incr("k", 5).execute_command("select", 2)
        assert pipeline.incr("k").execute()[::2] == [1, 5, 2]
        pipeline.watch("k")
        with connect(emptied, 4) as other:
            assert other.incr("k") == 6
        pipeline.multi()
        assert pipeline.incr("k").execute() == [3]
        pipeline.watch("k")
        pipeline.multi()
        assert pipeline.execute_command("select", 4).incr("k").execute()[1] == 7


# ---- gRPC ----


def test_grpc_clients_name_the_database(emptied, stubs, kv):
    d = stubs.dkv
    kv.InDatabase(d.DatabaseRequest(database=7, put=d.PutRequest(key=b"key", value=b"seven")))
    kv.InDatabase(d.DatabaseRequest(put=d.PutRequest(key=b"key", value=b"zero")))
    get = d.DatabaseRequest(database=7, get=d.GetRequest(key=b"key"))
    assert kv.InDatabase(get).get.value == b"seven"
    assert kv.Get(get.get).value == b"zero"
    batch = d.RequestBatch(requests=[d.Request(id=1, in_database=get)])
    assert next(kv.Session(iter([batch]))).replies[0].get.value == b"seven"
    listed = kv.ListDatabase(d.ListKeysRequest(database=7, with_values=True)).keys
    assert [(one.key, one.value) for one in listed] == [(b"key", b"seven")]
    with pytest.raises(grpc.RpcError) as caught:
        kv.ListKeys(d.ListKeysRequest(database=7))
    assert caught.value.code() == grpc.StatusCode.INVALID_ARGUMENT


@pytest.mark.parametrize("database", [16, 17, 255, 256, 257, 2**32 - 1])
def test_no_client_reaches_a_database_above_15(emptied, stubs, kv, database):
    d = stubs.dkv
    put = d.DatabaseRequest(database=database, put=d.PutRequest(key=b"key"))
    get = d.DatabaseRequest(database=database, get=d.GetRequest(key=b"key"))
    listing = d.ListKeysRequest(database=database)
    for method, request in ((kv.InDatabase, put), (kv.InDatabase, get), (kv.ListDatabase, listing)):
        with pytest.raises(grpc.RpcError, match="databases are 0 to 15") as caught:
            method(request)
        assert caught.value.code() == grpc.StatusCode.INVALID_ARGUMENT
