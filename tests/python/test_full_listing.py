"""A listing has the writes that a full replica has missed."""

import pytest
from processes import PATIENCE_S

pytestmark = pytest.mark.slow


def test_with_one_full_replica_and_with_only_full_ones(dkv_cluster):
    pairs = {b"%d" % i: b"new" for i in range(50)}
    with dkv_cluster.client(write="quorum", timeout=PATIENCE_S) as client:
        client.put_many({"0": "old", "deleted": "old"}, write="all")
        first, *others = client.ring.list_at(0)
        dkv_cluster.fill_disk(first)
        client.put_many(pairs)
        client.delete("deleted")
        for node in (first, *others):
            dkv_cluster.fill_disk(node)
            assert sorted(client.keys()) == sorted(pairs) and dict(client.scan()) == pairs
            assert len(client.mapping(codec="json")) == len(pairs)
