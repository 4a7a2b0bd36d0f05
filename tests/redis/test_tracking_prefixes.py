"""CLIENT TRACKING ON BCAST. Campaigns check its times (campaign/drills/tracking.c)."""

import sys

import client_caches
import pytest
from processes import wait_until
from redis_clients import connect
from tracking_client import ALL, Client

import dkv


@pytest.fixture(scope="module")
def cluster():
    """Each node is no replica of some keys."""
    with dkv.Cluster(4) as cluster:
        yield cluster


def track(cluster, node, *prefixes):
    options = "".join(f" PREFIX {prefix}" for prefix in prefixes)
    client = Client(cluster.plain_address(node), f"HELLO 3 ; CLIENT TRACKING ON BCAST{options}")
    assert client.first[1] == "OK"
    return client


def hear(client, key):
    """Returns the keys of all notices up to this one. A stalled node may cause a reset instead."""
    heard = set()
    while not heard & {key, ALL}:
        heard.update(client.read()[1] or [ALL])
    return heard


def expect_name(client, key, write):
    """Writes until the notice is no reset. Returns the keys of all notices."""
    heard = set()

    def is_named():
        write(key)
        heard.update(hear(client, key))
        return key in heard

    wait_until(is_named, f"a notice names {key}")
    return heard - {ALL}


def test_each_kind_of_write_names_only_matching_keys_at_each_node(cluster):
    with connect(cluster, "n2") as r, connect(cluster, db=5) as far, cluster.client() as own:
        writes = [
            lambda key: r.set(key, 1),
            lambda key: far.rpush(key, 1),
            lambda key: r.pipeline().incr(key).incr("app:b").execute(),
            lambda key: r.eval("redis.call('incr', ARGV[1])", 0, key),
            own.delete,
        ]
        for node in cluster.nodes:
            client = track(cluster, node, "app:a", "app:c")
            r.mset({"app:": 1, "app:b": 1, "other": 1})
            for i, write in enumerate(writes):
                heard = expect_name(client, f"app:{'ac'[i % 2]}{node}{i}", write)
                assert all(key.startswith(("app:a", "app:c")) for key in heard)


def test_resp_2_gets_names_and_resets_through_a_subscriber():
    with dkv.Cluster(1) as cluster, connect(cluster) as r:
        client = Client(cluster.plain_address("n1"), "CLIENT ID")
        on = f"CLIENT TRACKING ON REDIRECT {client.first[0]} BCAST PREFIX a"
        client(f"{on} ; SUBSCRIBE __redis__:invalidate")
        r.set("a1", 1)
        assert client.read() == ["message", "__redis__:invalidate", ["a1"]]
        track(cluster, "n1", "b")
        assert client.read() == ["message", "__redis__:invalidate", None]


@pytest.mark.slow
def test_older_keys_are_named_when_they_expire_even_if_their_timers_do_not_fit():
    keys = [f"{i:01000}" for i in range(400)]
    with dkv.Cluster(1, limits={"index_memory": 1 << 20}) as cluster, connect(cluster) as r:
        for key in keys:
            r.set(key, 1, px=2000)
        client = track(cluster, "n1")
        client.expect(*(key for key in keys if r.exists(key)))
        assert not r.exists(*keys)


@pytest.mark.slow
@pytest.mark.parametrize(("n_lasting", "is_older"), [(1, True), (0, False), (3000, False)])
def test_a_cache_follows_each_field_that_expires(n_lasting, is_older):
    """It reads on another connection, and only after a notice."""
    keys = [f"h{i}" for i in range(1 if n_lasting > 1 else 100)]
    lasting = [f"f{i}" for i in range(n_lasting)]
    with dkv.Cluster(4) as cluster, connect(cluster) as r:
        client = None if is_older else track(cluster, "n1", "h")
        for key in keys:
            write = r.pipeline().hset(key, mapping=dict.fromkeys([*"abcd", *lasting], "value"))
            if lasting[1:]:
                write.hexpire(key, 3600, *lasting[1:])
            for field, ms in zip("abcd", [1, 1000, 1010, 2000], strict=True):
                write.hpexpire(key, ms, field)
            write.execute()
        client = client or track(cluster, "n1", "h")
        waiting = {key for key in keys if r.hlen(key) > n_lasting}
        while waiting:
            waiting -= {key for key in client.read()[1] or keys if r.hlen(key) == n_lasting}


@pytest.mark.slow
def test_a_client_that_falls_behind_gets_one_notice_for_all_keys():
    with dkv.Cluster(1, limits={"tracking_memory": 16 << 20}) as cluster, connect(cluster) as r:
        client = track(cluster, "n1")
        for at in range(0, 2500, 20):
            r.mset({f"{i:016000}": "" for i in range(at, at + 20)})
        client.expect(ALL)
        expect_name(client, "later", r.incr)


GLIDE = """
import sys, glide_sync as glide
glide.Logger.init(glide.LogLevel.OFF)
host, port = sys.argv[2].split(":")
config = getattr(glide, sys.argv[1] + "Configuration")(
    [glide.NodeAddress(host, int(port))],
    request_timeout=60_000,
    client_side_cache=glide.ClientSideCache.create(1000, 0, server_assisted=True),
)
client = getattr(glide, sys.argv[1]).create(config)
for key in sys.stdin:
    print((client.get(key.strip()) or b"nil").decode(), flush=True)
"""


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["GlideClient", "GlideClusterClient"])
def test_the_cache_of_valkey_glide_follows_writes_while_a_node_dies(n_nodes, kind):
    client_caches.check(n_nodes, [sys.executable, "-c", GLIDE, kind])
