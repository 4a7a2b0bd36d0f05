"""A large collection is repaired, moved and freed while it is being written.

    DKV_LARGE_ITEMS=10000000 pytest -s tests/cluster/test_large_repairs.py -k life
    DKV_LARGE_ITEMS=1000000 DKV_LARGE_BYTES=1074 DKV_LARGE_TYPE=list pytest -s ... -k life

These print the time to load it, the memory and disk space of a node, the time to refill a lost
disk, and the time until the space is back after DEL.
"""

import contextlib
import functools
import os
import random
import re
import threading
import time
from pathlib import Path

import pytest
import redis
import redis_clients
from processes import PATIENCE_S, peak_mib, wait_for_status, wait_until

import dkv
from dkv import bench

ITEMS = int(os.environ.get("DKV_LARGE_ITEMS", "20000"))
ITEM_BYTES = int(os.environ.get("DKV_LARGE_BYTES", "100"))
IS_LIST = os.environ.get("DKV_LARGE_TYPE", "hash") == "list"
TIMEOUT_S = PATIENCE_S + ITEMS * ITEM_BYTES / 1e6
SEGMENT = 4 << 20 if ITEMS * ITEM_BYTES < 100 << 20 else 64 << 20
KEY = "large"
BATCH = 1000

pytestmark = pytest.mark.timeout(20 * TIMEOUT_S)


def item(number):
    return b"item %09d." % number + b"." * (ITEM_BYTES - 15)


connect = functools.partial(redis_clients.connect, decode_responses=False)


def load(server):
    for first in range(0, ITEMS, BATCH):
        numbers = range(first, min(first + BATCH, ITEMS))
        if IS_LIST:
            server.rpush(KEY, *map(item, numbers))
        else:
            server.hset(KEY, mapping={number: item(number) for number in numbers})


class Writer(threading.Thread):
    """Adds further items through one node. An error counts as a failure of the test."""

    def __init__(self, server):
        super().__init__()
        self.server, self.items, self.error = server, ITEMS, None
        self.stops = threading.Event()

    def run(self):
        try:
            while not self.stops.wait(0.002):
                if IS_LIST:
                    self.server.rpush(KEY, item(self.items))
                else:
                    self.server.hset(KEY, self.items, item(self.items))
                self.items += 1
        except redis.RedisError as error:
            self.error = error

    def write_some(self, count=20):
        upto = self.items + count
        wait_until(lambda: self.error or self.items >= upto, "the writer goes on")
        assert not self.error


@contextlib.contextmanager
def writing(cluster, node):
    with connect(cluster, node) as server:
        writer = Writer(server)
        writer.start()
        try:
            yield writer
            writer.write_some()
        finally:
            writer.stops.set()
            writer.join()
        assert not writer.error


def check_items(server, count):
    if IS_LIST:
        assert server.llen(KEY) == count
        for first in range(0, count, BATCH):
            expected = [item(number) for number in range(first, min(first + BATCH, count))]
            assert server.lrange(KEY, first, first + BATCH - 1) == expected
        return
    seen = bytearray(count)
    for name, value in server.hscan_iter(KEY, count=BATCH):
        assert value == item(int(name))
        seen[int(name)] = 1
    assert all(seen)


def wait_until_healed(client, node):
    def is_healed(status):
        return status.in_sync and status.records > 0 and not status.heal_collections

    return wait_for_status(client, node, is_healed, TIMEOUT_S)


def check_the_copy_of(cluster, client, node, count):
    """All other disks are lost, so they get every page from this node."""
    others = [other for other in cluster.nodes if other != node]
    wait_until(lambda: client.verify().converged, "the replicas are identical", TIMEOUT_S)
    for other in others:
        cluster.kill(other)
        cluster.wipe(other)
    for other in others:
        cluster.start(other, wait=False)
    for other in others:
        wait_until_healed(client, other)
    with connect(cluster, others[0]) as server:
        check_items(server, count)


def describe(cluster, client, node):
    status, pid = client.status()[node], cluster.pid(node)
    resident_kb = re.search(r"VmRSS:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[1]
    return (
        f"CPU {bench.cpu_seconds([pid]):.1f} s, "
        f"{status.pages:,} pages, index {status.index_bytes >> 20} MiB, "
        f"memory {int(resident_kb) >> 10} MiB (at most {peak_mib(pid)}), "
        f"log {status.log_bytes >> 20} MiB, of which {status.live_bytes >> 20} MiB are live"
    )


@contextlib.contextmanager
def timed(what):
    began = time.monotonic()
    yield
    print(f"{what}: {time.monotonic() - began:.1f} s")


@pytest.fixture
def cluster(tmp_path):
    with dkv.Cluster(3, directory=tmp_path, limits={"segment": SEGMENT}) as cluster:
        with connect(cluster, "n1") as server, timed(f"\nloading {ITEMS:,} items"):
            load(server)
        yield cluster


@pytest.fixture
def client(cluster):
    with cluster.client() as client:
        yield client


def test_a_replica_that_was_away_fetches_only_the_pages_that_it_lacks(cluster, client):
    with writing(cluster, "n1") as writer:
        cluster.kill("n3")
        writer.write_some()
    cluster.start("n3")
    wait_until(lambda: client.verify().converged, "the replicas are identical", TIMEOUT_S)
    fetched = wait_until_healed(client, "n3").heal_fetched_pages
    assert fetched <= 8 * (writer.items - ITEMS) and (fetched > 0 or IS_LIST)
    check_the_copy_of(cluster, client, "n3", writer.items)


@pytest.mark.long
def test_the_life_of_a_large_collection(cluster, client):
    """A lost disk fills while the key is being written, and after DEL the space comes back."""
    print("after loading:", describe(cluster, client, "n2"))
    with writing(cluster, "n1") as writer:
        with timed("200 writes"):
            writer.write_some(200)
        cluster.kill("n3")
        cluster.wipe("n3")
        with timed("refilling a lost disk"):
            cluster.start("n3", wait=False)
            filled = wait_until_healed(client, "n3")
    print(f"meanwhile {writer.items - ITEMS - 200:,} writes;", describe(cluster, client, "n3"))
    assert filled.live_bytes > ITEMS * ITEM_BYTES
    with timed("restarting a node"):
        cluster.restart("n2")
    cluster.kill("n1")
    with connect(cluster, "n3") as server:
        with timed("reading all items"):
            check_items(server, writer.items)
        cluster.start("n1")
        print("before DEL:", describe(cluster, client, "n2"))
        assert server.delete(KEY) == 1

    def is_free(status):
        return not status.pages and status.log_bytes <= 2 * SEGMENT and status.index_bytes < 65536

    with timed("until the space is back"):
        for node in cluster.nodes:
            wait_for_status(client, node, is_free, TIMEOUT_S)
    for node in cluster.nodes:
        print(f"{node} after DEL:", describe(cluster, client, node))


@pytest.mark.long
def test_damaged_pages_are_fetched_again(cluster, client, tmp_path):
    wanted = [item(number) for number in random.Random(1).sample(range(100, ITEMS - 100), 5)]
    with writing(cluster, "n1") as writer:
        cluster.kill("n3")  # first, or a merge could remove the files, or the damage
        for path in (tmp_path / "n3").glob("*.seg"):
            with path.open("r+b") as file:
                for found in re.finditer(b"|".join(map(re.escape, wanted)), file.read()):
                    file.seek(found.start())
                    file.write(b"X")
        for catalog in (tmp_path / "n3").glob("*.cat"):
            catalog.unlink()  # so the start reads the whole log
        cluster.start("n3")
        assert wait_until_healed(client, "n3").damaged_records >= len(wanted)
    check_the_copy_of(cluster, client, "n3", writer.items)


@pytest.mark.long
def test_nodes_join_and_leave_while_the_key_is_written(cluster):
    """In the end, no original replica is left."""
    with writing(cluster, cluster.add()) as writer:
        for node in ("n1", "n2", "n3"):
            if node != "n1":
                cluster.add()
            cluster.remove(node)
            writer.write_some()
    with cluster.client() as client:
        check_the_copy_of(cluster, client, cluster.nodes[-1], writer.items)
