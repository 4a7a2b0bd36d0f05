"""A cache stays near its budget, and leaves room for the queue in another database."""

import contextlib
import itertools
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
import small_disks
from processes import PATIENCE_S, run_dkv, wait_until
from redis_clients import connect

import dkv

MIB = 1 << 20
VALUE = "v" * 2000
SCRIPT = "for _, key in ipairs(KEYS) do redis.call('set', key, ARGV[1]) end"


def strings(client, name, value=VALUE):
    """Like the next functions, writes new keys, and returns their bytes."""
    with client.pipeline(transaction=False) as pipeline:
        for i in range(50):
            pipeline.set(f"{name}:{i}", value)
        pipeline.execute()
    return 50 * len(value)


def transactions(client, name):
    client.mset({f"{name}:{i}": VALUE * 5 for i in range(5)})
    client.eval(SCRIPT, 5, *(f"{name}:{i}" for i in range(5, 10)), VALUE * 5)
    return 50 * len(VALUE)


def hashes(client, name):
    client.hset(name, mapping=dict.fromkeys(range(50), VALUE))
    return 50 * len(VALUE)


def long_values(client, name):
    client.set(name, VALUE * 600)
    return 600 * len(VALUE)


def declare(cluster, budget):
    with cluster.client() as client:
        client.set_cache(1, budget)


def burst(cluster, nodes, write, n_bytes):
    """One client for each node writes its part. Returns the highest use that they have seen."""

    def run(node):
        written = peak = 0
        with connect(cluster, node, db=1) as client:
            while written < n_bytes / len(nodes):
                written += write(client, f"{len(nodes)}:{node}:{written}")
                memory = client.info("memory")
                peak = max(peak, memory["maxmemory"] and memory["used_memory"])
        return peak

    with ThreadPoolExecutor() as pool:
        return max(pool.map(run, nodes))


@contextlib.contextmanager
def queue_beside(cluster):
    """Jobs with new keys pass through database 0 meanwhile. None may fail or get lost."""
    ends = threading.Event()

    def run():
        with connect(cluster, "n1") as producer, connect(cluster, "n2") as worker:
            for job in map(str, itertools.count()):
                is_last = ends.wait(0.02)
                producer.pipeline().set(job, VALUE).lpush("jobs", job).execute()
                assert worker.brpop("jobs") == ("jobs", job)
                assert worker.getdel(job) == VALUE
                if is_last:
                    return

    with ThreadPoolExecutor() as pool:
        running = pool.submit(run)
        try:
            yield
        finally:
            ends.set()
        running.result()


@pytest.mark.parametrize(
    ("write", "budget", "nodes"),
    [
        pytest.param(strings, 2 * MIB, 3, marks=pytest.mark.long),
        pytest.param(hashes, 2 * MIB, 3, marks=pytest.mark.release),
        pytest.param(long_values, 12 * MIB, 3, marks=pytest.mark.release),
        pytest.param(transactions, 2 * MIB, 3, marks=pytest.mark.release),
        pytest.param(strings, 2 * MIB, 6, marks=pytest.mark.release),
    ],
)
def test_ten_times_the_budget_also_while_a_node_is_down(write, budget, nodes):
    with dkv.Cluster(nodes, limits={"segment": 4 * MIB}) as cluster, connect(cluster) as other:

        def is_near_budget():
            answers = [one for one in cluster.status().values() if one]
            fits = budget / 2 < max(one.cache_used_bytes for one in answers) <= budget
            return fits and max(one.live_bytes for one in answers) < 2 * budget

        strings(other, "oldest")
        declare(cluster, budget)
        assert burst(cluster, ["n1", "n2", "n3"], write, 10 * budget) < 2 * budget
        wait_until(is_near_budget, cluster.status)
        cluster.kill("n3")
        assert burst(cluster, ["n1", "n2"], write, 10 * budget) < 2 * budget
        wait_until(is_near_budget, cluster.status)
        cluster.start("n3")
        with cluster.client() as client:
            wait_until(lambda: client.verify().converged, "the replicas differ")
        wait_until(is_near_budget, cluster.status)
        assert other.mget(f"oldest:{i}" for i in range(50)) == [VALUE] * 50


def test_clients_see_the_selected_database():
    with dkv.Cluster(1, 1) as cluster, connect(cluster, db=1) as cache, connect(cluster) as other:
        declare(cluster, MIB)
        burst(cluster, ["n1"], strings, 2 * MIB)
        wait_until(lambda: cache.info()["used_memory"] <= MIB, "the cache does not shrink")
        for client, size, policy in (cache, MIB, "allkeys-lru"), (other, 0, "noeviction"):
            info = client.info()
            assert (info["maxmemory"], info["maxmemory_policy"]) == (size, policy)
            assert bool(info["evicted_keys"]) == bool(size)
            expected = {"maxmemory": str(size), "maxmemory-policy": policy}
            assert client.config_get("maxmemory*") == expected
        for name, value in expected.items():
            with pytest.raises(redis.ResponseError, match="dkv cache"):
                cache.config_set(name, value)
        status = cluster.status()["n1"]
        assert status.cache_size_bytes == MIB and status.evicted_keys > 400


@pytest.mark.slow
def test_the_reads_of_redis_clients_keep_keys():
    hidden = "return redis.call('get', ARGV[1])"
    with (
        dkv.Cluster(4) as cluster,
        connect(cluster, db=1) as cache,
        connect(cluster, "n2", db=1, single_connection_client=True) as quiet,
        cluster.client(database=1, timeout=PATIENCE_S) as own,
    ):
        keeping = {
            "get": cache.get,
            "mget": lambda key: cache.mget(key, "absent"),
            "getrange": lambda key: cache.getrange(key, 0, 1),
            "script": lambda key: cache.eval(hidden, 0, key),
            "touch": quiet.touch,
            "touch two": lambda key: quiet.touch(key, "absent"),
            "python": own.get,
        }
        others = {
            "exists": lambda key: cache.exists(key, "absent"),
            "ttl": cache.ttl,
            "keys": cache.keys,
            "quiet get": quiet.get,
            "quiet script": lambda key: quiet.eval(hidden, 0, key),
        }
        declare(cluster, MIB)
        assert quiet.client_no_touch("on") and quiet.client_no_evict("on")
        assert quiet.client_info()["flags"] == "T"
        with pytest.raises(redis.ResponseError, match="syntax"):
            quiet.client_no_touch("perhaps")
        cache.mset(dict.fromkeys(keeping | others, "value"))
        for turn in range(30):
            for key, read in (keeping | others).items():
                read(key)
            strings(cache, turn)
            time.sleep(0.1)  # nodes pass reads on four times a second
        assert {key for key in keeping | others if cache.exists(key)} == set(keeping)


@pytest.mark.slow
def test_jobs_survive_in_a_volatile_cache_and_drain_above_its_budget():
    with dkv.Cluster(3) as cluster, connect(cluster) as port, cluster.client() as admin:
        admin.set_cache(0, MIB, volatile=True)
        assert port.info()["maxmemory_policy"] == "volatile-lru"
        assert port.config_get("maxmemory-policy") == {"maxmemory-policy": "volatile-lru"}
        for turn in range(20):
            port.rpush("jobs", *[VALUE] * 50)
            port.set(f"page:{turn}", VALUE * 100, ex=3600)
        wait_until(lambda: not port.keys("page:*"), "the pages do not give way")
        assert "exceed the budget" in " ".join(run_dkv(cluster, "status")[1].split())
        take = "redis.call('incr', KEYS[2]) return #redis.call('lpop', KEYS[1], 100)"
        assert sum(port.eval(take, 2, "jobs", "taken") for _ in range(10)) == 1000
        (cache,) = admin.caches()
        assert cache.volatile and cache.persistent < MIB and not cache.refused


@pytest.mark.release
def test_a_crowd_that_floods_a_tiny_cache_gets_no_error():
    def flood(number):
        with connect(cluster, cluster.nodes[number % 3], db=1) as client:
            strings(client, number, VALUE * 25)

    with dkv.Cluster(3) as cluster, ThreadPoolExecutor(60) as pool:
        declare(cluster, MIB)
        list(pool.map(flood, range(60)))
        assert not any(one.cache_refused_writes for one in cluster.status().values())


@pytest.mark.long
def test_each_eviction_is_announced_once():
    with dkv.Cluster(3) as cluster, connect(cluster, db=1) as cache, cache.pubsub() as events:
        cache.config_set("notify-keyspace-events", "Eeg")
        events.psubscribe("__keyevent@1__:*")
        assert events.get_message(timeout=PATIENCE_S)["type"] == "psubscribe"
        burst(cluster, cluster.nodes, strings, 3 * MIB)
        written, announced = set(cache.keys()), []
        with cluster.client() as client:
            client.set_cache(1, MIB, force=True)

        def has_all():
            while message := events.get_message(timeout=0.1):
                assert message["channel"] == "__keyevent@1__:evicted"
                announced.append(message["data"])
            return len(announced) > 1000 and set(announced) == written - set(cache.keys())

        wait_until(has_all, "the events are not those of the missing keys")
        assert len(announced) == len(set(announced))


@pytest.mark.slow
def test_a_write_waits_for_no_disk_that_is_full():
    with dkv.Cluster(3) as cluster, connect(cluster, db=1) as cache, connect(cluster) as other:
        declare(cluster, MIB)
        strings(cache, "old")
        cluster.fill_disk("n3")
        assert cache.set("new", 1) and other.lpush("jobs", 1)
        cluster.fill_disk("n2")

        def names_the_cache():
            try:
                cache.set("new", 1)
            except redis.ResponseError as error:
                return isinstance(error, redis.OutOfMemoryError) and "rest of its disk" in str(
                    error
                )

        wait_until(names_the_cache, "n1 learns of both full disks")


def test_no_cache_before_the_upgrade_is_finished(level_3):
    with pytest.raises(dkv.PreconditionError, match="feature level 4"):
        declare(level_3, MIB)


@pytest.mark.long
def test_a_queue_beside_a_burst_with_a_small_index():
    """No tombstone is forgotten, so the cache gets no new keys in the end."""
    settings = {"limits": {"index_memory": MIB}, "timing": {"forget_ms": 600_000}}
    with dkv.Cluster(3, **settings) as cluster, connect(cluster, db=1) as cache:
        declare(cluster, 16 * MIB)
        cache.set("known", 1)
        with queue_beside(cluster):
            with pytest.raises(redis.OutOfMemoryError, match="last third of its index"):
                burst(cluster, cluster.nodes, lambda *to: strings(*to, "v"), 100_000)
            # The index is right at the cache's limit now, and could dip below it for a moment.
            with connect(cluster) as other:
                for name in range(20):
                    strings(other, f"beyond {name}", "v")
            for write in strings, transactions, hashes, long_values:
                with pytest.raises(redis.OutOfMemoryError, match="database 1 is a cache"):
                    write(cache, "more")
        assert cache.set("known", 2, get=True) in ("1", None)
        cache.delete("known", "more")
        answers = cluster.status().values()
        assert all(one.cache_refused_writes and one.index_used_bytes < 0.8 * MIB for one in answers)
        assert any(one.evicted_keys for one in answers)


@contextlib.contextmanager
def cache_on_small_disks(directory):
    """A cluster in which two disks are far smaller than the budget."""
    with (
        small_disks.mounted(directory / "n2", 64),
        small_disks.mounted(directory / "n3", 64),
        dkv.Cluster(3, directory=directory, limits={"segment": 4 * MIB}) as cluster,
    ):
        with pytest.warns(RuntimeWarning, match="lacks? room"):
            declare(cluster, 100 * MIB)
        yield cluster


@pytest.mark.release
def test_fast_producers_wait_for_a_cache_to_free_the_disks(tmp_path):
    def produce(node):
        with connect(cluster, node) as producer:
            return [producer.lpush(node, *[VALUE] * 200) for _ in range(28)][-1]

    with cache_on_small_disks(tmp_path) as cluster, ThreadPoolExecutor() as pool:
        burst(cluster, cluster.nodes, long_values, 100 * MIB)
        assert list(pool.map(produce, cluster.nodes)) == [28 * 200] * 3


@pytest.mark.long
@pytest.mark.parametrize(
    "write",
    [long_values, *(pytest.param(one, marks=pytest.mark.release) for one in (strings, hashes))],
)
def test_a_queue_beside_a_burst_with_small_disks(write, tmp_path):
    """Afterwards, the cache yields to a backlog."""
    with cache_on_small_disks(tmp_path) as cluster, connect(cluster) as producer:
        with queue_beside(cluster):
            assert burst(cluster, cluster.nodes, write, 100 * MIB) > 10 * MIB
        for _ in range(340):
            producer.lpush("backlog", *[VALUE] * 50)
        wait_until(lambda: not cluster.status()["n3"].cache_used_bytes, "the cache does not yield")
        assert not all("disk_full" in cluster.logs(node) for node in ("n2", "n3"))
        with pytest.raises(redis.OutOfMemoryError, match="database 1 is a cache"):
            for turn in range(100):
                producer.lpush("backlog", *[VALUE] * 50)
                with connect(cluster, "n3", db=1) as cache:
                    cache.set(turn, "value")
        producer.lpush("backlog", VALUE)
