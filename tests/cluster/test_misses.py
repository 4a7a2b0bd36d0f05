"""A replica answers misses alone, and finds every confirmed key all the same."""

import pytest
import redis
from processes import wait_until

import dkv

KEY = "user:42"


def miss_until_alone(client, node, get):
    def is_alone():
        before = client.status()[node].misses_alone
        assert [get(KEY) for _ in range(20)] == [None] * 20
        return client.status()[node].misses_alone == before + 20

    wait_until(is_alone, f"{node} answers misses alone")


@pytest.mark.parametrize("nodes", [3, 5])
def test_a_replica_with_leases_finds_a_key_that_was_confirmed_while_it_was_paused(nodes):
    with dkv.Cluster(nodes) as cluster, cluster.client() as client:
        owner, _, third = cluster.ring.replicas(KEY)
        ports = {
            node: redis.Redis.from_url(f"redis://{cluster.plain_address(node)}")
            for node in cluster.addresses
        }
        miss_until_alone(client, owner, lambda key: client.get(key, None))
        client.put(KEY, b"brief", ttl=0.05)
        wait_until(lambda: client.get(KEY, None) is None, "the key expires")
        for node, port in ports.items():
            miss_until_alone(client, node, port.get)
        client.delete(KEY)
        miss_until_alone(client, third, ports[third].get)

        cluster.pause(third)
        try:
            client.put(KEY, b"1", if_absent=True)
        finally:
            cluster.resume(third)
        assert ports[third].get(KEY) == b"1"
        for port in ports.values():
            port.close()
