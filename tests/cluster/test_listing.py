"""Listing the keys of real clusters, while nodes fail and clients write."""

import itertools
import os
import re
import subprocess
import sys
import threading
from pathlib import Path

import pytest
import redis

import dkv
from dkv._client.listing import START, Form, Page, Pages, Place


def numbered(count: int, value: bytes = b"value") -> dict[bytes, bytes]:
    return {b"key %d" % i: value for i in range(count)}


@pytest.fixture(scope="module")
def five():
    with dkv.Cluster(5) as cluster:
        yield cluster


@pytest.fixture
def client(five):
    """A client of five nodes, without keys."""
    with five.client() as client:
        client.delete_many(list(client.keys()))
        yield client


def test_an_empty_cluster_has_no_keys(client):
    assert list(client.keys()) == []
    assert list(client.scan()) == []


def test_each_key_is_listed_once(client):
    """Also keys without text, and in several pages from each node."""
    items = numbered(30_000) | {bytes([i]): bytes([i]) for i in range(256)}
    client.put_many(items)
    keys = list(client.keys())
    assert len(keys) == len(items) and set(keys) == set(items)
    assert dict(client.scan()) == items
    client.delete_many(items)
    assert list(client.keys()) == []


def test_keys_come_in_the_order_of_the_ring(client):
    client.put_many(numbered(1000))
    positions = list(map(client.ring.position, client.keys()))
    assert positions == sorted(positions)


def test_only_keys_with_the_prefix_are_listed(client):
    client.put_many({"user:1": "a", "user:2": "b", "üser": "c", "users": "d", "u": "e"})
    assert sorted(client.keys("user:")) == [b"user:1", b"user:2"]
    assert dict(client.scan("ü")) == {"üser".encode(): b"c"}
    assert list(client.keys("v")) == []
    with pytest.raises(dkv.InvalidArgumentError):
        list(client.keys("x" * 16385))


def test_nodes_that_have_left_are_like_nodes_that_are_down(client):
    """A node may leave between the moment when the client chooses it and the call."""
    assert client._status(("n1", "n9"), 5000)["n9"] is None
    with pytest.raises(dkv.UnavailableError):
        client._pages(Form.KEYS)._fetch("n9", START, False)


def test_large_values_fill_pages(client):
    """A page holds about 1 MiB, but at least one value."""
    sizes = [0, 1, 1024 * 1024, 600_000, 1024 * 1024, 500_000, 500_000, 100]
    items = {b"key %d" % i: bytes([i]) * size for i, size in enumerate(sizes)}
    client.put_many(items)
    assert dict(client.scan()) == items
    assert set(client.keys()) == set(items)


@pytest.mark.slow
def test_a_listing_continues_after_any_key(client):
    client.put_many(numbered(5000))
    keys = list(client.keys())
    for at in (0, 1, 2500, 4998, 4999):
        client.delete(keys[at])
        assert list(client.keys(after=keys[at])) == keys[at + 1 :]
        client.put(keys[at], b"value")


@pytest.mark.slow
def test_a_listing_may_be_left_early(client):
    client.put_many(numbered(10_000))
    assert len(list(itertools.islice(client.keys(), 3))) == 3
    assert len(set(client.keys())) == 10_000


@pytest.mark.parametrize("following", [None, Place(1, 0)], ids=["last page", "earlier page"])
def test_closing_a_listing_joins_no_thread(following, monkeypatch):
    """The garbage collector may close it while the threading module holds a lock."""
    items = Pages(lambda *_: Page([b"key"], following), lambda _: ["n1"], 1, {}).items(START)
    assert next(items) == b"key"
    joined = []
    with monkeypatch.context() as patch:
        patch.setattr(threading.Thread, "join", lambda thread: joined.append(thread))
        items.close()
    assert not joined


@pytest.mark.slow
def test_changes_during_a_listing_hide_no_other_key(client):
    """Keys that exist all the time are listed once while others come, change and go."""
    items = numbered(20_000)
    client.put_many(items)
    ends = threading.Event()

    def write():
        for i in itertools.count():
            if ends.is_set():
                return
            client.put_many({b"other %d" % k: b"%d" % i for k in range(300)})
            client.put_many({b"key %d" % k: b"%d" % i for k in range(300)})
            client.delete_many([b"other %d" % k for k in range(300)])

    writer = threading.Thread(target=write)
    writer.start()
    try:
        for _ in range(5):
            keys = list(client.keys("key"))
            assert len(keys) == len(items) and set(keys) == set(items)
    finally:
        ends.set()
        writer.join()


@pytest.mark.slow
def test_dead_nodes_hide_no_keys():
    items = numbered(5000)
    with dkv.Cluster(5) as cluster, cluster.client() as client:
        client.put_many(items)
        listing = client.keys()
        keys = [next(listing)]
        cluster.kill("n1")
        cluster.pause("n4")
        keys += listing
        assert len(keys) == len(items) and set(keys) == set(items)
        cluster.kill("n2")
        with pytest.raises((dkv.UnavailableError, dkv.TimeoutError), match=r"n2 \(") as caught:
            list(client.keys(timeout=0.5))  # some keys had all their copies on these nodes
        assert set(caught.value.nodes) == {"n1", "n2", "n4"}
        cluster.resume("n4")
        assert set(client.keys()) == set(items)


def test_a_node_that_lacks_data_does_not_list_it():
    """The other replicas list the keys until the new disk is filled."""
    items = numbered(3000, bytes(1000))
    with dkv.Cluster(3) as cluster, cluster.client() as client:
        client.put_many(items)
        cluster.kill("n2")
        cluster.wipe("n2")
        cluster.start("n2", wait=False)
        for _ in range(5):
            assert set(client.keys()) == set(items)


def bytes_read(cluster) -> int:
    """By all nodes, from files and sockets."""
    texts = [Path(f"/proc/{cluster.pid(node)}/io").read_text() for node in cluster.nodes]
    return sum(int(text.split()[1]) for text in texts)


@pytest.mark.slow
@pytest.mark.parametrize("durability", ["always", "memory"])
def test_a_prefix_is_found_without_reading_the_other_keys(durability):
    """Each way has its own prefix, so none profits from the search of another."""
    others = numbered(20_000, bytes(500))
    with dkv.Cluster(2, durability=durability) as cluster, cluster.client() as client:
        port = redis.Redis(*cluster.plain_address("n1").split(":"))
        export = [sys.executable, "-m", "dkv", "export", "-", "--json", "--prefix", "f:"]
        environment = os.environ | {"DKV_CONNECT": cluster.address("n1")}
        ways = {
            b"a:": lambda: list(client.keys("a:")),
            b"b:": lambda: list(client.keys(match="b:*")),
            b"c:": lambda: [b"c:" + name.encode() for name in client.mapping("c:")],
            b"d:": lambda: port.keys("d:*"),
            b"e:": lambda: list(port.scan_iter("e:*")),
            b"g-*:": lambda: port.keys(r"g\-\*:*"),
            b"\0h:": lambda: list(port.scan_iter(b"\0h:*")),
            b"i-:": lambda: port.eval("return redis.call('KEYS', ARGV[1])", 0, r"i\-:*"),
            b"f:": lambda: re.findall(rb"f:\d+", subprocess.check_output(export, env=environment)),
        }
        wanted = {prefix: [prefix + b"%d" % i for i in range(20)] for prefix in ways}
        client.put_many({key: b"1" for keys in wanted.values() for key in keys[:10]} | others)
        client.put_many({key: b"1" for keys in wanted.values() for key in keys[10:]})
        for prefix, way in ways.items():
            before = bytes_read(cluster)
            assert sorted(way()) == sorted(wanted[prefix])
            assert bytes_read(cluster) - before < 500_000, prefix
        before = bytes_read(cluster)
        assert set(client.keys("key")) == set(others)
        assert bytes_read(cluster) - before > 5_000_000
        port.close()


@pytest.mark.slow
def test_deleted_keys_with_the_prefix_cost_no_reads():
    with dkv.Cluster(1) as cluster, cluster.client(timeout=60) as client:
        jobs = [b"job:%d" % i for i in range(30_000)]
        client.put_many(numbered(20_000, bytes(400)) | dict.fromkeys(jobs, b"1"))
        client.delete_many(jobs[20:])
        before = bytes_read(cluster)
        assert sorted(client.keys("job:")) == sorted(jobs[:20])
        assert bytes_read(cluster) - before < 500_000


def test_listings_without_values_read_no_values():
    pages = numbered(100, bytes(100_000))
    with dkv.Cluster(1) as cluster, cluster.client(timeout=60) as client:
        client.put_many(pages, ttl=3600)
        port = redis.Redis(*cluster.plain_address("n1").split(":"))
        before = bytes_read(cluster)
        assert set(client.keys()) == set(port.scan_iter(_type="string")) == set(pages)
        assert port.dbsize() == port.info("keyspace")["db0"]["keys"] == len(pages)
        assert port.randomkey() in pages
        assert port.flushdb() and port.dbsize() == 0
        assert bytes_read(cluster) - before < 1_000_000
        port.close()


def test_long_keys_end_a_page_without_values():
    keys = {b"%16000d" % i for i in range(300)}
    with dkv.Cluster(1) as cluster, cluster.client(timeout=60) as client:
        client.put_many(dict.fromkeys(keys, bytes(20_000)))
        assert set(client.keys()) == keys


def test_a_scan_with_few_matches_joins_the_pages_of_many_nodes(five, client):
    items = numbered(100)
    client.put_many(items)
    with redis.Redis(*five.plain_address("n1").split(":")) as port:
        cursor, answers = None, []
        while cursor != 0:
            cursor, keys = port.scan(cursor or 0, "key *")
            answers.append(keys)
    assert sorted(itertools.chain(*answers)) == sorted(items)
    assert max(map(len, answers)) > 5


@pytest.mark.parametrize("count", [0, 1, 30])
def test_few_keys_need_few_requests(five, client, count):
    """The ring has hundreds of stretches. Those without a key with the prefix are skipped."""
    prefix = b"few %d:" % count
    keys = sorted((prefix + b"%d" % i for i in range(count)), key=client.ring.position)
    client.put_many(dict.fromkeys(keys, b"") | numbered(1000))

    def requests():
        return sum(status.listed_pages for status in client.status().values())

    with redis.Redis(*five.plain_address("n1").split(":")) as port:
        for way in (lambda: list(client.keys(prefix)), lambda: port.keys(prefix + b"*")):
            before = requests()
            assert way() == keys
            assert 0 < requests() - before <= count + len(five.nodes)


def test_flushall_skips_no_keys_because_another_database_has_none_there(five, client):
    with five.client(database=1) as other:
        other.put_many(numbered(50))
        with redis.Redis(*five.plain_address("n1").split(":")) as port:
            port.flushall()
        assert not any(other.get(key, None) for key in numbered(50))


def test_a_pattern_may_begin_with_the_longest_key(five, client):
    key = b"-" * 16384
    client.put(key, b"")
    with redis.Redis(*five.plain_address("n1").split(":")) as port:
        for pattern in (key + b"*", rb"\-" * 16384 + b"*"):
            assert port.keys(pattern) == list(port.scan_iter(pattern)) == [key]
            assert port.eval("return redis.call('KEYS', ARGV[1])", 0, pattern) == [key]
        assert port.keys(key + b"-*") == []


@pytest.mark.slow
def test_only_the_first_listing_of_a_client_asks_a_node_that_hangs(five, client):
    def listing():
        asked = []
        pages = client._pages(Form.KEYS, b"key", timeout=1)
        fetch = pages._fetch
        pages._fetch = lambda node, *rest: asked.append(node) or fetch(node, *rest)
        assert set(pages.items(START)) == set(numbered(20))
        return asked

    client.put_many(numbered(20))
    first = listing()[0]
    five.pause(first)
    try:
        assert first in listing()
        assert listing()[0] != first
    finally:
        five.resume(first)
