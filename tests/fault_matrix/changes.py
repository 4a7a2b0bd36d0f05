"""A cluster that goes through one planned change, with clients on every node."""

import contextlib
import itertools
import time
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

import redis

import dkv
from dkv.cli import library_settings
from dkv.plan import changed_ring, wait
from fault_matrix.work import CACHE_DATABASE, POLL_S

COPYING = 2  # the step of a change in which keys move
CANCELLED_RATE = 2 << 20  # bytes per second, so that a change lasts until it is cancelled


class Change(NamedTuple):
    nodes: int
    add: tuple = ()
    remove: tuple = ()
    replication: int | None = None
    regroup: bool = False
    is_cancelled: bool = False
    first_replication: int | None = None


SECOND_THREE = ("n4", "n5", "n6")
CHANGES = {
    "1-to-3": Change(1, add=("n2", "n3"), replication=3),
    "3-to-4": Change(3, add=("n4",)),
    "3-to-6": Change(3, add=SECOND_THREE),
    "6-to-3": Change(6, remove=SECOND_THREE),
    "replace": Change(3, add=("n4",), remove=("n1",)),
    "regroup": Change(6, regroup=True),
    "more-copies": Change(5, replication=5),
    "fewer-copies": Change(5, replication=3, first_replication=5),
    "cancel-growth": Change(3, add=SECOND_THREE, is_cancelled=True),
    "cancel-removal": Change(6, remove=SECOND_THREE, is_cancelled=True),
}


class ChangingNodes:
    """A store for run.py, whose fault is the change.

    The clients of a new node use another one until it answers. Those of a node that leaves stay
    there until it closes their connections.
    """

    timeout_s, victim = 20, None

    def __init__(self, cluster, change, hash_mb):
        self.cluster, self.change, self.hash_mb = cluster, change, hash_mb
        self.entries = [*cluster.nodes, *change.add]
        self.leaving = change.add if change.is_cancelled else change.remove
        self._addresses = {node: self._own_address(node) for node in cluster.nodes}
        self._substitute = next(node for node in cluster.nodes if node not in self.leaving)
        self._has_begun = False

    def _own_address(self, node):
        host, port = self.cluster.plain_address(node).split(":")
        return host, int(port)

    def address(self, node):
        return self._addresses.get(node) or self._addresses[self._substitute]

    def substitute_for(self, address):
        """Where a client goes when this address has closed its connection. None: it must not."""
        leaves = self._has_begun and address in map(self._addresses.get, self.leaving)
        return self.address(self._substitute) if leaves else None

    @property
    def sentinels(self):
        return library_settings.sentinels(self.cluster.ring)

    def crashed(self):
        staying = (node for node in self.entries if node not in self.leaving)
        return [node for node in staying if not self.cluster.alive(node)]

    def moving_key(self, prefix):
        """A key of which as many replicas as possible change."""
        before, (_, add, remove, copies, regroup, *_) = self.cluster.ring, self.change
        new = [dkv.Member(node, f"127.0.0.1:{port}") for port, node in enumerate(add, 1)]
        edits = {"add": new, "remove": remove}
        if add and remove:
            edits = {"replace_nodes": dict(zip(remove, new, strict=True))}
        after, _ = changed_ring(before, replication=copies, regroup=regroup, **edits)
        keys = (f"{prefix}:{number}" for number in range(200))
        return max(keys, key=lambda key: len({*before.replicas(key)} ^ {*after.replicas(key)}))

    @contextlib.contextmanager
    def fault(self):
        self._has_begun = True
        with ThreadPoolExecutor(1) as pool, self.cluster.client(timeout=self.timeout_s) as client:
            applying = pool.submit(self._apply)
            while not applying.done() and self._open_new_nodes():
                time.sleep(POLL_S)
            if self.change.is_cancelled:
                self._cancel(client, applying)
            else:
                applying.result()
                assert not self._open_new_nodes(), "a new node does not answer"
        yield

    def _apply(self):
        cluster, (nodes, add, remove, copies, regroup, *_) = self.cluster, self.change
        if add and remove:
            cluster.replace(*remove, *add)
        else:
            cluster.resize(nodes + len(add) - len(remove))
        if copies or regroup:
            with cluster.client(timeout=self.timeout_s) as client:
                client.plan(replication=copies, regroup=regroup).apply()

    def _open_new_nodes(self):
        """Sends clients to the new nodes that answer. Returns the others."""
        for node in set(self.change.add).difference(self._addresses):
            with contextlib.suppress(dkv.Error, redis.RedisError):
                host, port = self._own_address(node)
                probe = redis.Connection(host=host, port=port, socket_timeout=self.timeout_s)
                probe.connect()
                probe.disconnect()
                self._addresses[node] = host, port
        return set(self.change.add).difference(self._addresses)

    def _cancel(self, client, applying):
        while not applying.done() and getattr(client.change(), "step", 0) < COPYING:
            time.sleep(POLL_S)
        time.sleep(0.5)  # the clients of the new nodes take some turns
        client.cancel_change()
        wait(client, progress=False, timeout=None)
        assert "cancelled" in str(applying.exception())


def combinations(names=CHANGES, placements=(False, True)):
    """Pairs of a change and whether the cluster begins in teams, which needs no regrouping."""
    pairs = itertools.product(names, placements)
    return [(name, teams) for name, teams in pairs if not (teams and CHANGES[name].regroup)]


@contextlib.contextmanager
def running(name, teams, hash_mb, directory=None):
    """Yields the `ChangingNodes` of a new cluster."""
    change = CHANGES[name]
    limits = {"repair": CANCELLED_RATE} if change.is_cancelled else None
    with dkv.Cluster(
        change.nodes, change.first_replication, teams=teams, directory=directory, limits=limits
    ) as cluster:
        with cluster.client(timeout=ChangingNodes.timeout_s) as client:
            client.set_cache(CACHE_DATABASE, "32MiB")
            client.plan(weights={"n1": 2})  # its imports would hold up the clients' threads
        yield ChangingNodes(cluster, change, hash_mb)
