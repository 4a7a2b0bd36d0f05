"""Many nodes on one machine need little memory and few connections each, and serve all requests.

`tests/bench/idle_nodes.py` measures the CPU time of idle nodes.
"""

import pytest
from bench.idle_nodes import count_files, pss_kb
from processes import wait_until

import dkv

PSS_MAX_KB = 30 * 1024
OWN_FILES_MAX = 26  # of a node without connections: log, data, spares, listening sockets, epolls
FORWARDED_LINKS_MAX = 250  # for the first and the last writes of a burst, which are not relayed


def values_of(keys: int) -> dict[str, bytes]:
    return {f"key{i}": b"%d" % i * 20 for i in range(keys)}


def pids_of(cluster: dkv.Cluster) -> list[int]:
    pids = [pid for node in cluster.nodes if (pid := cluster.pid(node))]
    assert len(pids) == len(cluster.nodes)
    return pids


@pytest.mark.slow
def test_many_nodes_serve_with_little_memory_and_few_connections() -> None:
    """At first the nodes need links to bring their stores in sync; later they close them."""
    nodes, values = 24, values_of(1_000)
    with dkv.Cluster(nodes=nodes, replication=3) as cluster:
        pids = pids_of(cluster)
        wait_until(
            lambda: max(map(count_files, pids)) <= OWN_FILES_MAX, "the first links should close"
        )
        with cluster.client(timeout=60) as client:
            assert all(status and status.in_sync for status in client.status().values())
            client.put_many(values)
            assert client.get_many(list(values)) == list(values.values())
            # One link in each direction to every other node, and the client's connections.
            assert max(map(count_files, pids)) <= OWN_FILES_MAX + 2 * nodes + 4
            assert max(map(pss_kb, pids)) <= PSS_MAX_KB


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.parametrize("teams", [False, True], ids=["own_tokens", "teams"])
def test_a_hundred_new_nodes_take_many_writes_at_once_with_default_settings(teams: bool) -> None:
    """The relay opens a link to each node. A link between each two would take too long."""
    nodes, values = 100, values_of(10_000)
    with dkv.Cluster(nodes, teams=teams) as cluster, cluster.client() as client:
        assert len(client.ring.teams) == 34 * teams
        pids = pids_of(cluster)
        client.put_many(values)
        links = (sum(map(count_files, pids)) - nodes * OWN_FILES_MAX) // 2
        assert links <= nodes + FORWARDED_LINKS_MAX
        assert client.get_many(list(values)) == list(values.values())
        assert max(map(pss_kb, pids)) <= PSS_MAX_KB
