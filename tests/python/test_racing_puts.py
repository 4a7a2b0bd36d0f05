"""A default put or delete succeeds although a command races it."""

import collections
import itertools

import pytest
from racing import delay_links, race

import dkv

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def clients():
    with dkv.Cluster(4) as cluster:
        delay_links(cluster)
        with cluster.client(timeout=60) as first, cluster.client(timeout=60) as second:
            first.enable_events()
            yield first, second


def keys_of(prefix):
    return [f"{prefix}:{i}" for i in range(60)]


def test_a_put_reaches_all_replicas_and_keeps_its_time_to_live(clients):
    client, rival = clients
    results = race(rival, keys_of("put"), lambda key: client.put(key, 100, ttl=600), 100)
    assert {len(result.replicas) for result in results} == {3}
    assert all(0 < client.ttl(key) <= 600 for key in keys_of("put"))


def test_a_delete_succeeds(clients):
    client, rival = clients
    race(rival, keys_of("delete"), client.delete, None)


def test_each_write_has_one_event(clients):
    client, rival = clients
    keys = keys_of("heard")
    with client.events("heard:", timeout=60) as events:
        race(rival, keys, lambda key: client.put(key, 100), 100)
        heard = collections.Counter(map(tuple, itertools.islice(events, 2 * len(keys))))
    assert heard == {(name, key.encode()): 1 for name in ("set", "incrby") for key in keys}
