"""The client: reads and writes the keys of a running cluster.

    with dkv.connect("127.0.0.1:7001,127.0.0.1:7002") as client:
        client.put("greeting", b"hello")
        client.get("greeting")

A client knows the cluster's ring, so each request goes straight to a node that holds the key. If
the owner does not answer a read, the client asks another replica within the same call. One node
coordinates each write; if the write fails, the error says whether it took effect.
"""

import atexit
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any

from dkv import _net
from dkv._admin.admin import Admin
from dkv._admin.admin import ClusterMap as ClusterMap
from dkv._client import addresses, pickling
from dkv._client.calls import KEY_TEXT_MAX as KEY_TEXT_MAX
from dkv._client.calls import Default as Default
from dkv._client.calls import Items as Items
from dkv._client.calls import Level as Level
from dkv._client.on_demand import OnDemand
from dkv._client.origin import Origin
from dkv._client.values import Value as Value
from dkv._closing import Closing
from dkv._timeout import Seconds
from dkv._views import display
from dkv._warn import warn
from dkv.errors import (
    PreconditionError,
)
from dkv.tls import Tls

if TYPE_CHECKING:
    from dkv.cluster import Cluster
    from dkv.snapshots import Snapshot

atexit.register(_net.ending)


def connect(
    seeds: "str | Iterable[str] | Cluster | None" = None,
    *,
    write: Level | None = None,
    read: Level | None = None,
    timeout: Seconds = 5.0,
    tls: Tls | None = None,
    user: str | None = None,
    password: str | None = None,
    host: str | None = None,
    port: int | None = None,
    database: int | None = None,
    max_value: int | str | None = None,
    lazy: bool = False,
) -> "Client":
    """Connects to a running cluster.

    `seeds` names one or more of its nodes: "host:port,host:port", or a list of "host:port". The
    client asks them in this order for the cluster map; one running node is enough. If the cluster
    uses etcd, "etcd://host:port,host:port/cluster" finds its nodes there. Without `seeds`,
    it connects to the cluster that the environment variable DKV_CONNECT names, or else to the one
    that `dkv up` runs on this machine. A `dkv.Cluster` brings its addresses and certificates.

    URLs work too: "dkv://user:password@host:port,host:port", "redis://host:port/0", and
    "rediss://...", which needs `tls`. Or pass `host` (default 127.0.0.1) and `port` (default 7001).
    A Redis URL names a client port, by default 6379. A password alone logs in as "default".

    `database` is 0 (the default) to 15. The same key has another value in each. A URL can name it,
    too: "redis://host:port/1".

    `write`, `read` and `timeout` (seconds, up to 60) are the defaults for all calls of this client.
    Without `write`, puts and deletes need all replicas, while `del`, `memoize`, and a mapping's
    `clear` and conditional writes need a majority. With `write="all"`, those need all replicas too.
    With `write="quorum"`, puts succeed while fewer than half of a key's replicas are down.
    Unless you name a `read` level, gets then still see every confirmed write, and settle for one
    replica's copy only if no other replica is left. With other writes, the default is "one".

        client = dkv.connect(write="quorum", timeout=2)

    `max_value` raises the limit of `put` from 1 MiB, up to "64MiB". Reads need no option.

    A URL, also in DKV_CONNECT, can set `write`, `read` and `max_value` unless you pass them here:
    "dkv://host:port?write=quorum&read=quorum".

    `tls` encrypts the connections. It names a directory that `dkv certificates` has made, the CA's
    file, or the files: {"certificate": ..., "key": ..., "authority": ...}. Default: what the
    environment variable DKV_TLS names, or else the directory of `dkv up --tls` on this machine.
    Files that change are used for the next connection.

    If the cluster has users, the client needs `user` and `password`, or a certificate with the name
    of a user. Default: the environment variables DKV_USER and DKV_PASSWORD, or the file that
    DKV_PASSWORD_FILE names.

    With `lazy=True`, the first call reads the environment and connects. If that fails, it raises
    the errors below, and the next call tries again. Under pytest, a client without `seeds` uses
    the cluster of each test's `dkv_cluster` fixture, and is lazy if it is created at collection.

    Raises `InvalidArgumentError` for a malformed address, for TLS files that cannot be used, and if
    several clusters are running and none is named; `UnauthenticatedError` if client and nodes do
    not accept each other's certificates, or if the name or the password is wrong;
    `UnavailableError` if no cluster is running or no seed answers in time.
    """
    seeds = addresses.of_host(seeds, host, port)
    origin = Origin(seeds, write, read, timeout, tls, user, password, database, max_value)
    client = Client._unconnected(origin)
    if not lazy:
        origin.pin()
        if not origin.is_collected:
            client._connect()
    return client


class Client(Admin, OnDemand, Closing, display.Tabular):
    """A connection to a cluster, made by `dkv.connect`. Any number of threads may share it.

    Keys have 1 to 16,384 bytes, and `put` takes values of up to 1,048,576 by default; a str stands
    for its UTF-8. Timeouts are in seconds, 0.001 to 60, or a `timedelta`. A call without a level or
    timeout uses the one given to `dkv.connect`.

    >>> client["motto"] = "small and fast"
    >>> client["motto"], "motto" in client
    (b'small and fast', True)
    >>> del client["motto"]

    All errors derive from `dkv.Error`, among them:

    - `InvalidArgumentError`: a key, value or timeout outside its limits. Nothing was sent.
    - `UnavailableError`: not enough replicas can be reached; `nodes` names the missing ones.
    - `TimeoutError`: the timeout passed.
    - `BusyError`: the nodes were too busy for the call during its timeout. Try again later.
    - `PermissionDeniedError`: the user of this client may not do this.

    An error of a write has an `outcome`. "not applied": no replica holds the write, and none will.
    "unknown": some replicas may hold the write (`holding` names those that confirmed it), others
    not. To settle this, read the key. A plain put or delete can also be repeated, but an increment
    might count twice. The client never retries such a write automatically.

    After `os.fork()` the child may use the client as well; it opens its own connections. Only if
    the client uses gRPC, because a node has no plain address, its methods raise `PreconditionError`
    there.

    A client can be pickled, as multiprocessing, joblib and Dask do. The copy connects at its first
    call, and raises `PreconditionError` if it finds another cluster than the original did. A
    password in the arguments of `dkv.connect` is part of the pickle. Credentials from the
    environment are not: the copy reads those of its own process.
    """

    def __init__(
        self,
        seeds: str | Iterable[str],
        *,
        write: Level | None = None,
        read: Level | None = None,
        timeout: Seconds = 5.0,
        tls: Tls | None = None,
        user: str | None = None,
        password: str | None = None,
        database: int | None = None,
        max_value: int | str | None = None,
    ) -> None:
        seeds = addresses.joined(seeds)
        self._prepare(Origin(seeds, write, read, timeout, tls, user, password, database, max_value))
        self._connect()

    @classmethod
    def _unconnected(cls, origin: Origin) -> "Client":
        client = cls.__new__(cls)
        client._prepare(origin)
        return client

    def _twin(self) -> "Client":
        """A lazy client with the same arguments and scripts."""
        twin = Client._unconnected(self._origin)
        twin._scripts = self._scripts
        return twin

    def __reduce__(self) -> tuple[Any, ...]:
        return pickling.reduced(self)

    def snapshot(self, *, timeout: Seconds | None = None) -> "Snapshot":
        """The keys as they are now, to read them while they change. For reports, not requests:
        all writes of the cluster wait for about a round trip while it is taken.

        `timeout` also applies to the calls of the snapshot. Raises `UnavailableError` unless each
        key has a majority of its replicas, and `BusyError` if too many snapshots are open.

        >>> result = client.put("stock", "7")
        >>> with client.snapshot() as moment:
        ...     result = client.put("stock", "6")
        ...     moment.get("stock")
        b'7'
        """
        from dkv.snapshots import Snapshot  # few programs need its imports

        return Snapshot(self, timeout)

    # ---- closing ----

    def close(self) -> None:
        """Closes all connections. Calls in progress in other threads end with an error."""
        self._refuse_calls()
        self._disconnect()

    def __repr__(self) -> str:
        if not (self._is_connected or self._is_closed):
            return "<dkv.Client: not connected yet>"
        try:
            cluster, _, replication, members, *_ = self._native.map()
        except PreconditionError as error:
            return f"<dkv.Client: {error}>"
        return f"<dkv.Client of cluster {cluster!r}: {len(members)} nodes, N = {replication}>"

    def __iter__(self) -> Iterator[str]:
        """Deprecated: the ids of the nodes, although `in` tests keys."""
        warn(
            "iterating over a client yields its nodes, not its keys: use client.keys() or "
            "client.nodes",
            DeprecationWarning,
        )
        return iter(self.nodes)

    def _table(self) -> display.Table:
        if not (self._is_connected or self._is_closed):
            return display.Table("not connected yet", [], ())
        try:
            return display.client_table(self._native.map()[0], self.ring, self.stats())
        except PreconditionError as error:
            return display.Table(str(error), [], ())
