"""Default gets see the writes that an owner has missed because it is cut off."""

import pytest
import redis
from processes import wait_until

import dkv


def keys_with_the_same_replicas(cluster, count):
    replicas = cluster.ring.replicas("stock:0")
    names = (f"stock:{number}" for number in range(100_000))
    alike = (name for name in names if cluster.ring.replicas(name) == replicas)
    return [next(alike) for _ in range(count)], replicas


@pytest.mark.parametrize("nodes", [pytest.param(3, marks=pytest.mark.slow), 5])
def test_a_get_asks_the_other_replicas_before_it_believes_a_cut_off_owner(nodes):
    with dkv.Cluster(nodes) as cluster, cluster.client() as reader:
        (changed, deleted, kept), (_, *others) = keys_with_the_same_replicas(cluster, 3)
        reader.put_many(dict.fromkeys([changed, deleted, kept], b"old"))
        cluster.partition(set(cluster.nodes) - set(others), set(others))
        with redis.Redis.from_url(f"redis://{cluster.plain_address(others[0])}") as writer:
            writer.set(changed, b"new", ex=500)
            writer.delete(deleted)

        expected = [b"new", None, b"old"]
        wait_until(lambda: reader.get_many([changed, deleted, kept]) == expected, "gets are new")
        assert reader.ttl(changed)
        with pytest.raises(dkv.NotFoundError):
            reader.ttl(deleted)
        assert set(reader.keys("stock:")) == {changed.encode(), kept.encode()}

        for node in others:
            cluster.kill(node)
        assert reader.get(kept) == b"old"
        assert reader.get(changed) == b"old"  # one live replica is enough


@pytest.mark.slow
def test_a_node_that_serves_only_listings_notices_that_it_is_cut_off():
    with dkv.Cluster(3) as cluster, cluster.client() as reader:
        first, *others = cluster.ring.list_at(0)
        cluster.partition({first}, set(others))
        with redis.Redis.from_url(f"redis://{cluster.plain_address(others[0])}") as writer:
            writer.set("new", b"")
        wait_until(lambda: list(reader.keys()) == [b"new"], "the listing has the key")
