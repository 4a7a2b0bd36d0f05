"""Runs a node inside this process: for tests, notebooks, and programs that embed their storage.

To measure or break nodes, use `dkv.Cluster`, which runs each node in its own process.
"""

import atexit
import contextlib
import os
import re
import weakref
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from dkv import _net, settings
from dkv._closing import Closing
from dkv._cluster import interrupts, node_config
from dkv.errors import InvalidArgumentError
from dkv.ring import Ring, _fields_of
from dkv.settings import Durability, Limits

_nodes: "weakref.WeakSet[Node]" = weakref.WeakSet()


@atexit.register
def _stop_nodes() -> None:
    """Stops all running nodes cleanly, also when the interpreter ends."""
    _net.ending()
    with contextlib.ExitStack() as stack:
        for node in list(_nodes):
            stack.callback(node.stop)


def _host_of(address: str) -> str:
    """The host in "host:port", or in an IP address without a port."""
    if address.count(":") > 1 and "]" not in address:
        return f"[{address}]"
    return re.sub(r":\d+$", "", address)


class Node(Closing):
    """One node of a cluster. It runs in this process until `stop`.

    `ring` describes the cluster: all members with their addresses, including this node. `data` is
    the directory of the store; it is created if it is missing. The node listens on its address in
    the ring, or on `listen` if that is given. Connections are neither encrypted nor authenticated,
    so an address that other machines can reach needs `insecure=True`. `durability`, `interval`
    (seconds) and `limits` are those of `dkv.Cluster`. SIGTERM and SIGHUP stop the node cleanly
    before they end the program as usual, unless the program handles or ignores them.

    `cluster_id` is a random number that all nodes of the cluster share, as text of 16 hexadecimal
    digits. Nodes and data of another cluster are refused even if it has the same name. Without a
    `cluster_id` only the names are compared.

        ring = dkv.Ring([dkv.Member("n1", address="127.0.0.1:7001")], replication=1)
        with dkv.Node("n1", ring, data="n1") as node, dkv.connect(node.address) as client:
            client.put("key", b"value")

    Raises `LockedError` if another process uses the directory, `UnavailableError` if the address
    cannot be bound, `PermissionDeniedError` for a reachable address without `insecure`,
    `PreconditionError` if the directory belongs to another node.
    """

    def __init__(
        self,
        id: str,
        ring: Ring,
        *,
        data: str | os.PathLike[str],
        cluster: str = "dkv",
        cluster_id: str | None = None,
        listen: str | None = None,
        insecure: bool = False,
        durability: Durability = "always",
        interval: float = 0.1,
        limits: Limits | None = None,
    ) -> None:
        addresses = {member.id: member.address for member in ring.members}
        if id not in addresses:
            raise InvalidArgumentError(
                f"there is no node {id!r} in this ring, only {', '.join(addresses)}"
            )
        if missing := [id for id, address in addresses.items() if not address]:
            raise InvalidArgumentError(f"{missing[0]}: this member has no address in the ring")
        interval_ms = settings.interval_ms(durability, interval)
        checked = settings.checked(limits)
        self.id = id
        self._host = _host_of(listen or addresses[id])
        self._native = _net.Node(
            id,
            os.fsdecode(data),
            cluster,
            0 if cluster_id is None else settings.read_cluster_id(cluster_id),
            ring.replication,
            [_fields_of(member) for member in ring.members],
            listen,
            insecure,
            (settings.DURABILITIES[durability], interval_ms),
            tuple(checked.get(name, -1 if name == "io_threads" else 0) for name in settings.RANGES),
        )
        _nodes.add(self)
        interrupts.register(_stop_nodes)
        self._release = weakref.finalize(self, interrupts.unregister, _stop_nodes)
        self._release.atexit = False

    @classmethod
    def from_config(
        cls,
        config: Mapping[str, Any] | str | os.PathLike[str],
        directory: str | os.PathLike[str] = ".",
        *,
        insecure: bool = False,
        node: str | None = None,
    ) -> "Node":
        """Creates a node from a configuration file of dkv-node: its path, or its content.

        dkv-node itself reads the configuration, so all its spellings work. `node` replaces the key
        `node`. `directory` is where a relative path of the file begins; for a mapping, it stands
        for the directory of the file.

        Only dkv-node supports `tls`, `users`, `timing`, `join`, `registry`, and the options of
        `listen` for clients of Redis: these reach the node at the address `plain` of its member.
        """
        return cls(**node_config.read(config, Path(directory), node), insecure=insecure)

    @property
    def address(self) -> str:
        """The "host:port" on which the node listens."""
        return f"{self._host}:{self._native.port}"

    @property
    def running(self) -> bool:
        """Whether the node is running. It stops without a call of `stop` only if its disk fails.

        >>> ring = dkv.Ring([dkv.Member("n1", address="127.0.0.1:7001")], replication=1)
        >>> with dkv.Node("n1", ring, data=directory / "n1", listen="127.0.0.1:0") as node:
        ...     node.running
        True
        >>> node.running
        False
        """
        return self._native.running

    def logs(self) -> list[tuple[str, str]]:
        """The last 256 log messages: pairs of level ("info", "warning", ...) and text."""
        return self._native.logs()

    def stop(self) -> None:
        """Answers the requests in progress, syncs the disk and stops.

        Raises the reason if the node had already stopped because of an error.
        """
        try:
            self._native.stop()
        finally:
            self._release()

    def close(self) -> None:
        """The same as `stop`."""
        self.stop()

    def __repr__(self) -> str:
        state = "running" if self.running else "stopped"
        return f"<dkv.Node {self.id} at {self.address}, {state}>"
