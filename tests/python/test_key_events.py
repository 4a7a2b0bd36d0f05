"""`client.events`, `enable_events` and `disable_events`."""

import asyncio
import itertools

import pytest
import redis

import dkv
from dkv.events import Event


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with dkv.Cluster(3, directory=tmp_path_factory.mktemp("events")) as cluster:
        with cluster.client(timeout=60) as client:
            client.enable_events()
        yield cluster


@pytest.fixture
def client(cluster):
    with cluster.client(timeout=60) as client:
        yield client


def take(events, count):
    """Events of different nodes have no common order."""
    return sorted(itertools.islice(events, count))


def test_a_subscription_gets_the_events_of_its_prefix_and_database(cluster, client):
    with cluster.client(database=3, timeout=60) as own, own.events("user:", timeout=60) as events:
        client.put("user:0", "of another database")
        own.put("other", "value")
        own.put(b"user:\xff", "value")
        assert next(events) == Event("set", b"user:\xff")
        own.delete(b"user:\xff")
        assert next(events) == Event("del", b"user:\xff")
        own.put("user:2", "value", ttl=0.05)
        assert take(events, 3) == [(name, b"user:2") for name in ("expire", "expired", "set")]
    assert list(events) == [] and events.gaps == 0


@pytest.mark.parametrize("prefix", ["a*", "a?", "a[b]", "a[^x", "a\\b", "a\\"])
def test_a_prefix_is_no_pattern(client, prefix):
    with client.events(prefix, timeout=60) as events:
        for key in prefix + "1", prefix + "2":
            client.put("ab", "value")
            client.put(key, "value")
            assert next(events) == ("set", key.encode())


def test_a_long_key_comes_whole(client):
    key = b"long".ljust(16_384, b".")
    with client.events(key[:1008], timeout=60) as events:
        client.put(key, "value", ttl=0.05)
        assert {event.key for event in take(events, 3)} == {key}


@pytest.mark.slow
def test_a_subscriber_that_does_not_read_gets_a_gap():
    limits = dkv.Limits(subscriber_memory=64 << 20)
    with dkv.Cluster(1, limits=limits) as cluster, cluster.client(timeout=60) as client:
        client.enable_events()
        with client.events("k", timeout=60) as events:
            client.put_many({f"k{i:016000}": "" for i in range(2500)})
            while (event := next(events)).key != b"k":
                pass
            client.put("kept", "")
            assert event == Event("gap", b"k") and Event("set", b"kept") in events


def test_bad_input_is_refused(client):
    for wrong, words in [
        (lambda: client.enable_events("KEA"), "'KEA' is no class of events; these are: generic"),
        (lambda: client.disable_events(["list"]), "no class"),
        (lambda: client.events("x" * 1009), "at most 1,008 bytes"),
    ]:
        with pytest.raises(dkv.InvalidArgumentError, match=words):
            wrong()


def test_a_gap_comes_when_the_subscription_works_again(cluster, client):
    with client.events("job:", timeout=60) as events:
        cluster.kill(node := events._connection.node)
        try:
            assert next(events) == Event("gap", b"job:") and events.gaps == 1
            client.put("job:1", "value", write="quorum")
            assert next(events) == ("set", b"job:1")
        finally:
            cluster.start(node)


@pytest.mark.slow
def test_asyncio_changes_only_the_classes_that_it_names(dkv_cluster):
    async def main(other):
        async with dkv.aio.connect(dkv_cluster, timeout=60) as db:
            other.config_set("notify-keyspace-events", "Egx")
            with pytest.raises(dkv.PreconditionError, match="enable_events"):
                await db.events()
            await db.enable_events("string")
            async with db.events(timeout=60) as events:
                await db.put("key", "value")
                assert await anext(events) == ("set", b"key")
            await db.disable_events("expired")

    with redis.Redis.from_url(f"redis://{dkv_cluster.plain_address('n1')}") as other:
        asyncio.run(main(other))
        assert set(*other.config_get("notify-keyspace-events").values()) == set("KEg$")


@pytest.mark.long
def test_a_user_needs_only_the_right_to_read_the_prefix(tmp_path):
    users = {"app": {"password": "open sesame", "read": ["a*p:"], "write": ["a*p:"]}}
    with (
        dkv.Cluster(3, directory=tmp_path, users=users) as cluster,
        cluster.client(timeout=60) as admin,
        cluster.client(user="app", password="open sesame", timeout=60) as app,
    ):
        with pytest.raises(dkv.PermissionDeniedError):
            app.enable_events("expired")
        admin.enable_events("expired")
        app.enable_events("expired")  # changes nothing
        with app.events("a*p:", timeout=60) as events:
            admin.put("app:secret", "value", ttl=0.01)
            admin.put("a*p:1", "value", ttl=0.2)
            assert next(events) == ("expired", b"a*p:1")
