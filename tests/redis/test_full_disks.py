"""Full disks do not stop restarts, reads, mass deletions, or a queue with a long job."""

import contextlib
import os
import shutil
import subprocess
import sys

import pytest
import redis
import small_disks
from processes import PATIENCE_S, wait_until

import dkv
from dkv._transfer._exporting import Export

LENGTHS = "local n = 0 for _, key in ipairs(KEYS) do n = n + redis.call('LLEN', key) end return n"


@contextlib.contextmanager
def cluster_on(path, disks_mib, segment_mib):
    """Yields a cluster with a disk for each node, and a Redis client."""
    with contextlib.ExitStack() as stack:
        for i, mib in enumerate(disks_mib):
            stack.enter_context(small_disks.mounted(path / f"n{i + 1}", mib))
        limits = {"segment": segment_mib << 20}
        cluster = stack.enter_context(dkv.Cluster(len(disks_mib), directory=path, limits=limits))
        url = f"redis://{cluster.plain_address('n1')}"
        yield cluster, stack.enter_context(redis.from_url(url, socket_timeout=PATIENCE_S))


def succeeds(call):
    try:
        call()
    except (redis.ResponseError, redis.ConnectionError):
        return False
    return True


def fill(write):
    with pytest.raises(redis.ResponseError, match="disk"):
        while True:
            write()


def take_every_byte(directory):
    """Like a program that keeps logging."""
    with (directory / "other.log").open("ab") as log:
        if free := shutil.disk_usage(directory).free:
            os.posix_fallocate(log.fileno(), log.tell(), free)


@pytest.mark.slow
def test_consumers_wait_without_a_free_byte(tmp_path):
    poll = "return redis.call('XREADGROUP', 'GROUP', 'g', 'known', 'STREAMS', KEYS[1], '>')"
    with cluster_on(tmp_path / "nodes", [24], 4) as (cluster, r):
        for key in "s", "t":
            r.xgroup_create(key, "g", mkstream=True)
            r.xgroup_createconsumer(key, "g", "known")
        cluster.kill("n1")
        take_every_byte(cluster.directory / "n1")
        cluster.start("n1", wait=False)
        wait_until(lambda: succeeds(lambda: r.xlen("s")), "the node does not start")
        assert not r.eval(poll, 1, "s")
        for consumer in "known", "new":
            assert not r.xreadgroup("g", consumer, {"s": ">"}, block=20)
            assert not r.xreadgroup("g", consumer, {"s": ">", "t": ">"}, block=20)
        assert [one["name"] for one in r.xinfo_consumers("s", "g")] == [b"known"]


def test_killed_nodes_serve_reads_without_a_free_byte(tmp_path):
    items = [b"%100d" % i for i in range(500)]
    with cluster_on(tmp_path / "nodes", [24] * 3, 4) as (cluster, r):
        r.rpush("large", *items)
        r.rpush("small", "item")
        r.set("session", "data")
        with cluster.client() as client:
            wait_until(lambda: client.verify().converged, "the replicas differ")
        for node in cluster.nodes:
            cluster.kill(node)
            take_every_byte(cluster.directory / node)
        for node in cluster.nodes:
            cluster.start(node, wait=False)
        wait_until(lambda: succeeds(lambda: r.llen("large")), "the nodes do not start")

        assert r.mget("session", "missing") == [b"data", None]
        assert r.lrange("large", 0, -1) == items
        assert set(r.scan_iter()) == {b"large", b"small", b"session"}
        for run in (r.eval, r.eval_ro):
            assert run(LENGTHS, 1, "large") == 500
            assert run(LENGTHS, 2, "large", "small") == 501
            assert run(LENGTHS, 1100, "small", *range(1099)) == 1
        with r.pipeline() as pipe:
            pipe.watch("session")
            pipe.multi()
            assert pipe.get("session").llen("small").execute() == [b"data", 1]
        export = ["export", tmp_path / "backup", "--connect", cluster.plain_address("n1")]
        subprocess.run([sys.executable, "-m", "dkv", *export], check=True)
        with pytest.raises(redis.OutOfMemoryError):
            r.set("session", "new")

        for node in cluster.nodes:
            (cluster.directory / node / "other.log").unlink()
        wait_until(lambda: succeeds(lambda: r.set("session", "new")), "writes do not resume")


def test_full_replicas_that_have_missed_writes_list_the_right_keys():
    """n1 lacks so many keys that the pages of the replicas end at different places."""
    keys = {b"%1000d" % i for i in range(1500)}
    with dkv.Cluster(3) as cluster, redis.from_url(f"redis://{cluster.plain_address('n1')}") as r:
        r.set("deleted", 1)
        cluster.fill_disk("n1")
        r.mset(dict.fromkeys(keys, 1))
        r.delete("deleted")
        cluster.fill_disk("n2")
        cluster.fill_disk("n3")
        assert set(r.keys()) == set(r.scan_iter()) == keys and r.dbsize() == len(keys)


@pytest.mark.slow
def test_full_replicas_skip_only_their_own_gaps():
    def pages():
        return sum(status["listed_pages"] for status in client.status().values())

    keys = {b"key %d" % i for i in range(10)}
    with (
        dkv.Cluster(5) as cluster,
        cluster.client() as client,
        redis.from_url(f"redis://{cluster.plain_address('n1')}") as r,
    ):
        cluster.fill_disk("n1")
        r.mset(dict.fromkeys(keys, 1))
        for node in cluster.nodes[1:]:
            cluster.fill_disk(node)
        assert set(r.keys("key*")) == keys
        before = pages()
        assert r.keys("other*") == [] and pages() - before < 100


@pytest.mark.parametrize("loses_snapshot", [False, True])
def test_an_export_has_the_writes_that_a_full_replica_has_missed(loses_snapshot):
    values = {b"%1000d" % i: b"new" for i in range(1500)} | {b"changed": b"new"}
    with dkv.Cluster(3) as cluster, cluster.client(write="quorum", timeout=PATIENCE_S) as client:
        client.put_many({"deleted": b"old", "changed": b"old"}, write="all")
        first, *others = client.ring.list_at(0)
        cluster.fill_disk(first)
        client.put_many(values)
        client.delete("deleted")
        for node in others:
            cluster.fill_disk(node)
        with contextlib.closing(Export(lambda _: client, 0, lambda _: None)) as export:
            export.begin(lambda: None)
            if loses_snapshot:
                export._give_up(dkv.UnavailableError("merge needs the space"))
            found = [(one.key, one.value) for one in export.records(b"", lambda *_: None)]
        assert sorted(found) == sorted(values.items())


def delete_many(cluster, keys):
    with cluster.client(timeout=PATIENCE_S) as client:
        client.delete_many(keys)


DELETIONS = {
    "FLUSHALL": lambda cluster, r, keys: r.flushall(),
    "FLUSHDB": lambda cluster, r, keys: r.flushdb(),
    "DEL": lambda cluster, r, keys: r.delete(*keys),
    "delete_many": lambda cluster, r, keys: delete_many(cluster, keys),
}


@pytest.mark.slow
@pytest.mark.parametrize(
    "how",
    [
        pytest.param(how, marks=pytest.mark.release) if how == "FLUSHDB" else how
        for how in DELETIONS
    ],
)
def test_one_call_deletes_all_keys_on_full_disks(how, tmp_path):
    """The keys are long, so their tombstones need several times the reserve."""
    with cluster_on(tmp_path, [31, 32, 32], 4) as (cluster, r):
        fill(lambda: r.mset({os.urandom(1000): "x" * 200 for _ in range(200)}))
        DELETIONS[how](cluster, r, r.keys())
        assert r.keys() == []


@pytest.mark.slow
@pytest.mark.parametrize("mib", [4, pytest.param(64, marks=pytest.mark.release)])
def test_workers_move_jobs_that_are_as_long_as_a_segment(mib, tmp_path):
    jobs = [os.urandom(mib << 20), os.urandom(mib << 20), b"short"]
    with cluster_on(tmp_path, [7 * mib] * 3, mib) as (_, r):
        for job in jobs:
            r.rpush("jobs", job)
        fill(lambda: r.rpush("jobs", *[os.urandom(10_000) for _ in range(10)]))
        for job in jobs:
            is_same = r.blmove("jobs", "working", PATIENCE_S / 2) == job
            assert is_same and r.lrem("working", 1, job) == 1
        wait_until(lambda: succeeds(lambda: r.rpush("jobs", "new")), "producers do not resume")
