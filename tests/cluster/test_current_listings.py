"""Listings avoid a replica that knows that it has missed writes."""

import asyncio

import pytest
from archives import command
from processes import PATIENCE_S, wait_until

import dkv


async def listed_by_a_task(cluster):
    async with dkv.aio.connect(cluster, timeout=PATIENCE_S) as db:
        return {key.decode() async for key in db.keys("")}


def is_alone(status):
    return sum(peer.reach == "down" for peer in status.peers) == 2


@pytest.mark.slow
def test_no_listing_uses_a_replica_that_is_cut_off():
    """It owns the place at which listings begin."""
    old, new = ({f"{age} {i}": b"value" for i in range(200)} for age in ("old", "new"))
    with dkv.Cluster(3) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        client.put_many(old)
        behind = client.ring.list_at(0)[0]
        cluster.partition({behind}, set(cluster.nodes) - {behind})
        wait_until(lambda: is_alone(client.status()[behind]), "it knows")
        client.delete_many(old, write="quorum")
        client.put_many(new, write="quorum")

        mapping = client.mapping("", codec="bytes")
        assert {key.decode() for key in client.keys("")} == new.keys()
        assert {key.decode(): value for key, value in client.scan()} == new
        assert asyncio.run(listed_by_a_task(cluster)) == new.keys()
        assert dict(mapping.items()) == new and len(client.mapping("new")) == len(new)
        assert client.usage("old").keys == 0
        assert "old" not in command(cluster, "ls")[1]
        mapping.clear()
        assert not any(client.get_many(new, read="quorum"))
