"""The client: reads and writes the keys of a running cluster.

    with dkv.connect("127.0.0.1:7001,127.0.0.1:7002") as client:
        client.put("greeting", b"hello")
        client.get("greeting")

A client knows the cluster's ring, so each request goes straight to a node that holds the key. If
the owner does not answer a read, the client asks another replica within the same call. One node
coordinates each write; if the write fails, the error says whether it took effect.
"""

import atexit
import functools
import warnings
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from dkv import _addresses, _display, _gevent, _net, running
from dkv._calls import KEY_TEXT_MAX as KEY_TEXT_MAX
from dkv._calls import Default as Default
from dkv._calls import Items as Items
from dkv._calls import Level as Level
from dkv._calls import level_number
from dkv._closing import Closing
from dkv._exports import Record
from dkv._keys import Keys
from dkv._losses import declare_lost
from dkv._timeout import Seconds, milliseconds
from dkv._values import Value as Value
from dkv.certificate import Certificate, Holding, certify, join_replies
from dkv.errors import (
    Error,
    NotFoundError,
    PreconditionError,
    UnavailableError,
)
from dkv.errors import TimeoutError as DkvTimeoutError
from dkv.plan import Change, Plan, cancel, changed_ring, check_majority, make_change, make_plan
from dkv.recovery import Recovery, make_recovery, recover
from dkv.results import ClientStats, ClusterStatus, NodeStatus, PutResult
from dkv.ring import Key, Member, Nodes, Ring
from dkv.tls import Tls
from dkv.version import Version

atexit.register(_net.ending)


def connect(
    seeds: str | Iterable[str] | None = None,
    *,
    write: Level = "all",
    read: Level = "one",
    timeout: Seconds = 5.0,
    tls: Tls | None = None,
    user: str | None = None,
    password: str | None = None,
    host: str | None = None,
    port: int | None = None,
) -> "Client":
    """Connects to a running cluster.

    `seeds` names one or more of its nodes: "host:port,host:port", or a list of "host:port". The
    client asks them in this order for the cluster map; one running node is enough. If the cluster
    uses etcd, "etcd://host:port,host:port/cluster" finds its nodes there. Without `seeds`,
    it connects to the cluster that the environment variable DKV_CONNECT names, or else to the one
    that `dkv up` runs on this machine.

    URLs work too: "dkv://user:password@host:port,host:port", "redis://host:port/0", and
    "rediss://...", which needs `tls`. Or pass `host` (default 127.0.0.1) and `port` (default 7001).

    `write`, `read` and `timeout` (seconds, up to 60) are the defaults for all calls of this client.
    With `write="quorum"`, puts succeed while fewer than half of a key's replicas are down.

        client = dkv.connect(write="quorum", read="quorum", timeout=2)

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
    seeds = _addresses.of_host(seeds, host, port)
    if seeds is None:
        seeds = running.addresses()
    return Client(
        seeds, write=write, read=read, timeout=timeout, tls=tls, user=user, password=password
    )


@dataclass(frozen=True)
class ClusterMap:
    """What a client knows about the nodes."""

    epoch: int
    ring: Ring
    """The ring with which keys are read."""

    step: int
    """The step of the running change; 0: no change is running."""

    adds: tuple[Member, ...]
    removes: tuple[Member, ...]

    after: tuple[Sequence[Member], int] | None = None
    """The members and the number of copies after the running change."""

    lost: tuple[str, ...] = ()
    """The nodes that a change has declared lost."""

    is_cancelled: bool = False
    """Whether the running change was cancelled, so that keys return to their former nodes."""

    @functools.cached_property
    def target(self) -> Ring:
        """The ring after the running change. Most clients never need it."""
        return Ring(*self.after) if self.after else self.ring

    @property
    def nodes(self) -> tuple[str, ...]:
        """All nodes, also those that come or go."""
        changing = (member.id for member in (*self.adds, *self.removes))
        return tuple(sorted({*self.ring.nodes, *changing}))

    @property
    def voters(self) -> tuple[str, ...]:
        """The nodes that decide on the next map: see dkv_map_is_voter in csrc/ring/map_change.h."""
        alive = tuple(node for node in self.ring.nodes if node not in self.lost)
        return alive or tuple(node for node in self.nodes if node not in self.lost)


class Client(Keys, Closing, _display.Tabular):
    """A connection to a cluster, made by `dkv.connect`. Any number of threads may share it.

    Keys have 1 to 1,024 bytes, values 0 to 1,048,576; a str stands for its UTF-8. Timeouts are in
    seconds, 0.001 to 60, or a `timedelta`. A call without a level or timeout uses the one given to
    `dkv.connect`.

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
    not. To settle this, read the key or write it again. The client never retries such a write
    automatically.

    After `os.fork()` the child may use the client as well; it opens its own connections. Only if
    the client uses gRPC, because a node has no plain address, its methods raise `PreconditionError`
    there.
    """

    def __init__(
        self,
        seeds: str | Iterable[str],
        *,
        write: Level = "all",
        read: Level = "one",
        timeout: Seconds = 5.0,
        tls: Tls | None = None,
        user: str | None = None,
        password: str | None = None,
    ) -> None:
        self._write = level_number(write)
        self._read = level_number(read)
        joined, files, login = _addresses.target(seeds, tls, user, password)
        self._native = _gevent.connect(joined, milliseconds(timeout), 0, files, login)
        self._timeout = timeout
        self._known: ClusterMap | None = None

    def _store(
        self, records: Sequence[Record], write: Level, *, as_new: bool
    ) -> list[bool | Error]:
        """Stores records of an export. The results say whether each is now the newest of its key.

        Unless they are stored as new, records keep their versions, so newer ones stay.
        """
        keys = [record.key for record in records]
        values = [record.value for record in records]
        versions = [
            (0, 0, record.expires_ms) if as_new else (*record.version, record.expires_ms)
            for record in records
        ]
        level = level_number(write)
        results = self._native.copy_many(keys, values, versions, level, self._ms(None))
        return [True if isinstance(result, PutResult) else result for result in results]

    # ---- the cluster ----

    @property
    def ring(self) -> Ring:
        """The ring of this cluster: which nodes hold which key.

        It follows changes of the cluster, and is never older than the last answer of a node.
        """
        return self._map().ring

    def _map(self) -> ClusterMap:
        if self._known is None or self._known.epoch < self._native.epoch():
            fetched = self._native.map()
            _, epoch, replication, members, step, adds, removes, after, lost, returns, _ = fetched
            ring = Ring([Member(*fields) for fields in members], replication)
            self._known = ClusterMap(
                epoch,
                ring,
                step,
                tuple(Member(*fields) for fields in adds),
                tuple(Member(*fields) for fields in removes),
                ([Member(*fields) for fields in after[1]], after[0]) if step else None,
                tuple(lost),
                returns,
            )
        return self._known

    @property
    def nodes(self) -> tuple[str, ...]:
        """The ids of the cluster's nodes, running or not."""
        return self.ring.nodes

    @property
    def last_seen(self) -> Version:
        """The newest version that this client has read or written.

        Its next write will get a newer one, even if the clocks of the nodes differ.
        """
        return self._native.last_seen()

    def stats(self) -> ClientStats:
        """Counts of reads since this client was connected.

        >>> client.stats()
        ClientStats(reads=..., hedged=..., passed_over=...)
        """
        return ClientStats(*self._native.stats())

    def status(self, *, timeout: Seconds | None = None) -> ClusterStatus:
        """The status of each node. None for a node that does not answer in time.

        >>> {node: status.in_sync for node, status in client.status().items() if status}
        {'n1': True, 'n2': True, 'n3': True}
        """
        return self._latest(self._ms(timeout))[1]

    def _status(self, nodes: tuple[str, ...], timeout_ms: int) -> dict[str, NodeStatus | None]:
        answers = self._native.status(nodes, timeout_ms)
        return {
            node: NodeStatus._of(answer) if (answer := _answer_or_none(one)) else None
            for node, one in zip(nodes, answers, strict=True)
        }

    def _activity(
        self, key: Key, last_notices: Mapping[str, int], timeout: float
    ) -> dict[str, dict[str, Any] | None]:
        """What the nodes in `last_notices` answer to Admin.Activity, see proto/admin.proto."""
        nodes, lasts = tuple(last_notices), tuple(last_notices.values())
        answers = self._native.activity(nodes, lasts, key, milliseconds(timeout))
        return dict(zip(nodes, map(_answer_or_none, answers), strict=True))

    def verify(self, *, timeout: Seconds | None = None) -> Certificate:
        """Checks whether all replicas of all keys are identical, by comparing digests.

        This reads no values and takes each node a few milliseconds. Ranges that differ are compared
        again, for up to `timeout` seconds: replicas differ for moments while clients write to the
        cluster, and longer while a node catches up. The nodes then compare their records at once.

        Raises `PreconditionError` while the cluster is changing, see `change`.

        >>> put = client.put("colour", b"blue")
        >>> client.verify().converged
        True
        """
        seconds = self._ms(timeout) / 1000
        if change := self.change():
            raise PreconditionError(
                f"replicas cannot be compared while the cluster changes: {change}"
            )
        return certify(self._holdings_of, self.nodes, self.ring.replication, seconds)

    def _holdings_of(
        self, nodes: Collection[str], timeout: float, differ: bool
    ) -> dict[str, Holding | None]:
        replies: dict[str, list[dict[str, Any]]] = {node: [] for node in nodes}
        holdings: dict[str, Holding | None] = {}
        firsts = dict.fromkeys(nodes, 0)
        while firsts:
            asked = tuple(firsts)
            answers = self._native.shares(
                asked, tuple(firsts.values()), differ, milliseconds(timeout)
            )
            for node, one in zip(asked, answers, strict=True):
                del firsts[node]
                if reply := _answer_or_none(one):
                    replies[node].append(reply)
                    if reply["more"] and reply["shares"]:
                        firsts[node] = reply["shares"][-1]["last"] + 1
                        continue
                holdings[node] = join_replies(replies[node]) if reply else None
        return holdings

    def declare_lost(self, node: str, *, timeout: Seconds | None = None) -> dict[str, Error | None]:
        """Tells all other nodes that the disk of `node` is gone for good.

        A node that has lost data cannot confirm that a key does not exist until it has been
        compared with all other replicas. After this call, it no longer waits for `node`. Values
        that only `node` held are given up. If `node` comes back after all, its data is merged. If
        it comes back empty, it is filled from the other replicas as usual.

        **If a change of the cluster is running**, it goes on without `node`, which can never come
        back. In the first two steps, the node leaves with this change. Later it may stay a member
        until you remove or replace it. This needs a majority of the nodes, and feature level 2.

        Returns a result for each other node: None if it has stored the declaration on its disk,
        else its error. Repeat the call if a node failed, or if another node loses its data later
        while `node` is still down.

        Raises `InvalidArgumentError` if the cluster has no such node; `PreconditionError` if `node`
        answers (stop it first); the first error if no node stored the declaration.

        >>> client.declare_lost("n2")
        Traceback (most recent call last):
            ...
        dkv.errors.PreconditionError: node n2 answers, so it is not lost: stop it first...
        """
        return declare_lost(self, node, self._ms(timeout))

    # ---- changing the cluster ----

    def plan(
        self,
        *,
        add: str | Member | Nodes = (),
        remove: str | Iterable[str] = (),
        replace: Mapping[str, str | Member] | None = None,
        weights: Mapping[str, int] | None = None,
        addresses: Mapping[str, str] | None = None,
        replication: int | None = None,
    ) -> Plan:
        """Plans a change of the cluster, without beginning it: `Plan.apply` does.

        - `add`: new nodes with their addresses. Start them with `dkv-node --join`.
        - `remove`: ids of nodes. Their keys move to the others.
        - `replace`: maps nodes to new ones, which get exactly their keys.
        - `weights`, `addresses`: new values for existing nodes. The plain address of a node moves
          to the same machine, with the same port.
        - `replication`: another number of copies.

        If the plain addresses of all nodes have the same port, new nodes get one with this port.

        >>> plan = client.plan(add=dkv.Member("n4", address="127.0.0.1:7004"))
        >>> sorted(plan.ring.nodes)
        ['n1', 'n2', 'n3', 'n4']

        Raises `InvalidArgumentError` if the result would not be a valid cluster;
        `UnavailableError` if half of the nodes or more do not answer, see `recover`.
        """
        known, status = self._latest(self._ms(None))
        check_majority(known, status)
        after = changed_ring(
            known.ring,
            add=add,
            remove=remove,
            replace_nodes=replace,
            weights=weights,
            addresses=addresses,
            replication=replication,
        )
        return make_plan(self, known, after, status)

    def change(self) -> Change | None:
        """The change of the cluster that is running, or None.

        >>> client.change() is None
        True
        """
        return self._observe(self._ms(None))[0]

    def _observe(self, timeout_ms: int) -> tuple[Change | None, ClusterStatus]:
        """The change that is running, and the status of all nodes."""
        known, status = self._latest(timeout_ms)
        is_over = all(one is None or one.epoch == known.epoch for one in status.values())
        if not known.step and is_over:
            return None, status
        return make_change(known, status), status

    def cancel_change(self, *, timeout: Seconds | None = None) -> None:
        """Cancels the running change: the cluster returns to its former nodes and loses nothing.

        Raises `PreconditionError` if no change is running, or if it is almost over.
        """
        cancel(self, self._ms(timeout))

    def recover(
        self, *, force: bool = False, progress: bool = False, timeout: Seconds | None = None
    ) -> Recovery:
        """Lets the nodes that answer go on without the others, if most nodes are gone for good.

        Without `force`, this only returns what would happen: print it. With `force=True`, all nodes
        that do not answer now are declared lost. The others remove them, and copy the keys that
        they still have. Values of which no copy is left are lost.

        **No lost node may still be running anywhere, for example behind a broken network.**
        Otherwise there would be two clusters, and the writes of one of them would be lost. If a
        lost node is started again with its old data, it learns that it is lost, and stops.

        If all nodes answer, nothing more is lost. Use this if half of them or more have got new
        disks: they have forgotten how they voted, so changes do not go on before. Or use it if
        there is only one copy of each value, and a node has lost some: these keys then count as
        missing, instead of unavailable.

        `progress` and `timeout` are those of `Plan.apply`: they concern only the copying.

        Raises `BusyError` if the remaining nodes can still reach a lost one; `UnavailableError` if
        no node answers.
        """
        if force:
            return recover(self, self._ms(None), progress=progress, timeout=timeout)
        return make_recovery(*self._latest(self._ms(None)))

    def _latest(self, timeout_ms: int) -> tuple[ClusterMap, ClusterStatus]:
        """The latest map that a node has, and the status of all nodes in it; None if lost."""

        def ask(known: ClusterMap) -> dict[str, NodeStatus | None]:
            # A lost node that is silent would take the whole timeout.
            others = tuple(node for node in known.nodes if node not in known.lost)
            return dict.fromkeys(known.nodes) | self._status(others, timeout_ms)

        known = self._map()
        status = ask(known)
        epochs = {one.epoch: node for node, one in status.items() if one}
        if epochs and max(epochs) > known.epoch:
            self._native.update(epochs[max(epochs)], timeout_ms)
            known = self._map()
            status = ask(known)
        return known, ClusterStatus(status)

    # ---- closing ----

    def close(self) -> None:
        """Closes all connections. Calls in progress in other threads end with an error."""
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

    def _table(self) -> _display.Table:
        try:
            return _display.client_table(self._native.map()[0], self.ring, self.stats())
        except PreconditionError as error:
            return _display.Table(str(error), [], ())


def _answer_or_none(answer: dict[str, Any] | Error) -> dict[str, Any] | None:
    """The answer of a node. None if it could not be reached in time, or has left the cluster."""
    if isinstance(answer, UnavailableError | DkvTimeoutError | NotFoundError):
        return None
    if isinstance(answer, Error):
        raise answer
    return answer
