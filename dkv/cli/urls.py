"""The URL that `dkv up`, `dkv deploy` and `dkv user add` print for Python applications."""

from collections import Counter

from dkv.cluster import Cluster

NODES_MAX = 5
"""One running node is enough, because clients learn the others from it."""


def application_url(cluster: Cluster, login: str = "", database: int = 0) -> str:
    """Lets an application start and write while any node is down. `login` is already quoted."""
    seen: Counter[str | None] = Counter()
    ranks = {}
    for node in cluster.nodes:  # each machine's first node comes before any second one
        seen[cluster.machine(node)] += 1
        ranks[node] = seen[cluster.machine(node)]
    hosts = ",".join(map(cluster.address, sorted(ranks, key=ranks.__getitem__)[:NODES_MAX]))
    path = f"/{database}" if database else ""
    return f"dkv://{login and login + '@'}{hosts}{path}?write=quorum"
