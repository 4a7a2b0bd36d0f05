"""The client: reads and writes the keys of a running cluster.

    with dkv.connect("127.0.0.1:7001,127.0.0.1:7002") as client:
        client.put("greeting", b"hello")
        client.get("greeting")

A client knows the cluster's ring, so each request goes straight to a node that holds the key. If
the owner does not answer a read, the client asks another replica within the same call. One node
coordinates each write; if the write fails, the error says whether it took effect.
"""

import atexit
import warnings
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING

from dkv import _net, running
from dkv._admin.admin import Admin
from dkv._admin.admin import ClusterMap as ClusterMap
from dkv._client import addresses
from dkv._client import gevent as _gevent
from dkv._client.calls import KEY_TEXT_MAX as KEY_TEXT_MAX
from dkv._client.calls import Default as Default
from dkv._client.calls import Items as Items
from dkv._client.calls import Level as Level
from dkv._client.calls import level_number, read_level
from dkv._client.drivers import BLOCKING
from dkv._client.encoding import LONG_MAX, VALUE_MAX
from dkv._client.port import Port
from dkv._client.routes import Routes
from dkv._client.server import Scripts
from dkv._client.values import Value as Value
from dkv._closing import Closing
from dkv._sizes import in_bytes
from dkv._timeout import Seconds, milliseconds
from dkv._views import display
from dkv.channels import _Channels
from dkv.errors import (
    InvalidArgumentError,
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
    Without `write`, puts and deletes need all replicas, while `del` and a mapping's conditional
    writes need a majority. With `write="all"`, those need all replicas too.
    With `write="quorum"`, puts succeed while fewer than half of a key's replicas are down.
    Unless you name a `read` level, gets then still see every confirmed write, and settle for one
    replica's copy only if no other replica is left. With other writes, the default is "one".

        client = dkv.connect(write="quorum", timeout=2)

    `max_value` raises the limit of `put` from 1 MiB, up to "64MiB". Reads need no option.

    A URL, also in DKV_CONNECT, can set `write`, `read` and `max_value` unless you pass them here:
    "dkv://host:port?write=quorum&read=quorum".

    `tls` encrypts the connections. It names a directory that `dkv certificates` has made, or the
    files: {"certificate": ..., "key": ..., "authority": ...}. Default: the directory that the
    environment variable DKV_TLS names, or else that of `dkv up --tls` on this machine. Files that
    change are used for the next connection.

    If the cluster has users, the client needs `user` and `password`, or a certificate with the name
    of a user. Default: the environment variables DKV_USER and DKV_PASSWORD, or the file that
    DKV_PASSWORD_FILE names.

    Raises `InvalidArgumentError` for a malformed address, for TLS files that cannot be used, and if
    several clusters are running and none is named; `UnauthenticatedError` if client and nodes do
    not accept each other's certificates, or if the name or the password is wrong;
    `UnavailableError` if no cluster is running or no seed answers in time.
    """
    seeds = addresses.of_host(seeds, host, port)
    if seeds is None and running.substitute and running.is_barred():
        seeds = running.substitute()
    if addresses.is_cluster(seeds):
        options = {
            "tls": tls,
            "user": user,
            "password": password,
            "database": database,
            "max_value": max_value,
        }
        given = {name: value for name, value in options.items() if value is not None}
        return seeds.client(write=write, read=read, timeout=timeout, **given)
    if seeds is None:
        seeds = running.addresses()
    return Client(
        seeds,
        write=write,
        read=read,
        timeout=timeout,
        tls=tls,
        user=user,
        password=password,
        database=database,
        max_value=max_value,
    )


class Client(Admin, Closing, display.Tabular):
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
    - `BusyError`: a node has too much to do. Try again later.
    - `PermissionDeniedError`: the user of this client may not do this.

    An error of a write has an `outcome`. "not applied": no replica holds the write, and none will.
    "unknown": some replicas may hold the write (`holding` names those that confirmed it), others
    not. To settle this, read the key. A plain put or delete can also be repeated, but an increment
    might count twice. The client never retries such a write automatically.

    After `os.fork()` the child may use the client as well; it opens its own connections. Only if
    the client uses gRPC, because a node has no plain address, its methods raise `PreconditionError`
    there.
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
        options = addresses.options_of(seeds, write=write, read=read, max_value=max_value)
        write, read = options.get("write"), options.get("read")
        self._max_value = in_bytes(options.get("max_value", VALUE_MAX))
        if not VALUE_MAX <= self._max_value <= LONG_MAX:
            raise InvalidArgumentError(
                f"max_value must be 1 MiB to 64 MiB, not {self._max_value:,} bytes"
            )
        self._write = level_number("all" if write is None else write)
        self._has_default_write = write is None
        self._read = read_level(read, write)
        joined, files, login, self._database = addresses.target(
            seeds, tls, user, password, database
        )
        self._native = _gevent.connect(
            joined, milliseconds(timeout), 0, files, login, self._database
        )
        self._timeout = timeout
        self._failed_to_list = {}
        self._known = None
        self._files, self._login = files, login
        _, _, _, members, *_, cluster_id = self._native.map()
        given = [] if "://" in joined else [seed.strip(" ") for seed in joined.split(",")]
        self._routes = Routes(given, cluster_id, members)
        self._channels = _Channels(self, BLOCKING)
        self._port, self._scripts = Port(self, BLOCKING), Scripts()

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
        self._channels.close()
        self._port.close()
        self._native.close()

    def __repr__(self) -> str:
        try:
            cluster, _, replication, members, *_ = self._native.map()
        except PreconditionError as error:
            return f"<dkv.Client: {error}>"
        return f"<dkv.Client of cluster {cluster!r}: {len(members)} nodes, N = {replication}>"

    def __iter__(self) -> Iterator[str]:
        """Deprecated: the ids of the nodes, although `in` tests keys."""
        warnings.warn(
            "iterating over a client yields its nodes, not its keys: use client.keys() or "
            "client.nodes",
            DeprecationWarning,
            stacklevel=2,
        )
        return iter(self.nodes)

    def _table(self) -> display.Table:
        try:
            return display.client_table(self._native.map()[0], self.ring, self.stats())
        except PreconditionError as error:
            return display.Table(str(error), [], ())
