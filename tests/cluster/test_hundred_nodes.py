"""Many nodes on one machine need little memory and few connections each, and serve all requests.

By default 24 nodes and 1,000 keys; `DKV_HUNDRED=1 pytest tests/cluster/test_hundred_nodes.py` uses
100 nodes and 10,000 keys. `tests/bench/idle_nodes.py` measures the CPU time of idle nodes.
"""

import os

from bench.idle_nodes import count_files, pss_kb
from processes import wait_until

import dkv

NODES, KEYS = (100, 10_000) if os.environ.get("DKV_HUNDRED") else (24, 1_000)
PSS_MAX_KB = 30 * 1024
OWN_FILES_MAX = 25  # of a node without connections: log, data, spares, listening sockets, epolls


def test_many_nodes_serve_with_little_memory_and_few_connections() -> None:
    """At first the nodes need links to bring their stores in sync; later they close them."""
    values = {f"key{i}": b"%d" % i * 20 for i in range(KEYS)}
    with dkv.Cluster(nodes=NODES, replication=3) as cluster:
        pids = [pid for node in cluster.nodes if (pid := cluster.pid(node))]
        assert len(pids) == NODES
        wait_until(
            lambda: max(map(count_files, pids)) <= OWN_FILES_MAX, "the first links should close"
        )
        with cluster.client(timeout=60) as client:
            assert all(status and status.in_sync for status in client.status().values())
            client.put_many(values)
            assert client.get_many(list(values)) == list(values.values())
            # One link in each direction to every other node, and the client's connections.
            assert max(map(count_files, pids)) <= OWN_FILES_MAX + 2 * NODES + 4
            assert max(map(pss_kb, pids)) <= PSS_MAX_KB
