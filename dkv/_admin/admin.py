"""The calls of `dkv.Client` that show and change the cluster.

Those about keys are in dkv/_client/keys.py.
"""

import functools
import itertools
from array import array
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from dkv._admin.compaction import Compaction, Progress
from dkv._admin.losses import declare_lost
from dkv._admin.spans import Range, Span, span_of
from dkv._client.all_keys import AllKeys
from dkv._client.calls import key_bytes
from dkv._client.listing import Form
from dkv._client.many_keys import ManyKeys
from dkv._teams import teams_of
from dkv._timeout import Seconds, milliseconds, wait_seconds
from dkv._views.report import Rows
from dkv._warn import warn
from dkv.caches import Cache, _list, _set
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
from dkv.results import ClientStats, ClusterStatus, NodeStatus
from dkv.ring import Key, Member, Nodes, Ring
from dkv.tls import Files
from dkv.usage import KeySize, Usage, _measure
from dkv.version import Version

if TYPE_CHECKING:
    from dkv.doctor import Diagnosis
    from dkv.top import Top

AGAIN_MS = 1000
"""The timeout for the status of a node that has just used up a whole one."""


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

    @functools.cached_property
    def teams(self) -> tuple[tuple[str, ...], ...]:
        """The teams of `target`, without the cost of building that ring."""
        return teams_of(self.after[0] if self.after else self.ring.members)

    @property
    def nodes(self) -> tuple[str, ...]:
        """All nodes, also those that come or go."""
        changing = (member.id for member in (*self.adds, *self.removes))
        return tuple(sorted({*self.ring.nodes, *changing}))

    @property
    def voters(self) -> tuple[str, ...]:
        """The nodes that decide on the next map: see dkv_map_is_voter in ring/map_change.h."""
        alive = tuple(node for node in self.ring.nodes if node not in self.lost)
        return alive or tuple(node for node in self.nodes if node not in self.lost)

    def given_up(self, status: Mapping[str, NodeStatus | None]) -> set[str]:
        """The lost nodes, and silent ones that are turned away: see node/steps.c."""
        new = set(self.nodes) - set(self.ring.nodes) if self.is_cancelled and self.step == 4 else ()
        return {*self.lost, *(node for node in new if not status.get(node))}


class Admin(ManyKeys, AllKeys):
    """A base class of `dkv.Client`, which sets the attributes."""

    _known: ClusterMap | None
    _files: Files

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

    def set_cache(
        self,
        database: int,
        size: int | str | None,
        *,
        volatile: bool | None = None,
        force: bool = False,
        timeout: Seconds | None = None,
    ) -> None:
        """Makes a database a cache, from which the nodes evict the least recently used keys.

        `size` is its budget on the disk of each node: bytes, or a text such as "4GiB". None turns
        eviction off. With `volatile=True`, only keys with a time to live are evicted. By default,
        a cache keeps its policy, and a new one may evict any key.

        You need `force` to make a cache of a database that has keys, and to switch a volatile cache
        to all keys. The call needs an admin, and returns after about a second, when the change
        holds for all nodes. It gives a RuntimeWarning if a disk lacks room for twice the budget.
        """
        consent = None if force else "force=True"
        if warning := _set(self, database, size, consent, timeout, volatile=volatile):
            warn(warning)

    def caches(self, *, timeout: Seconds | None = None) -> Rows[Cache]:
        """The databases that are caches, with their budgets, use and evictions."""
        return _list(self, timeout)

    def usage(
        self,
        prefix: Key = b"",
        *,
        match: Key | None = None,
        separator: Key = ":",
        depth: int = 1,
        largest: int = 10,
        timeout: Seconds | None = None,
    ) -> Usage:
        """Counts keys and bytes by prefix, type and node, and finds the `largest` keys.

        `prefix`, `match` and `timeout` are those of `keys`, and so are the cost and the rights that
        it needs. The prefix of a key in the result ends with the `depth`-th `separator` after
        `prefix`. The memory of the client does not depend on the number of keys.
        """
        return _measure(
            self._chosen(Form.SIZES, prefix, match, None, timeout),
            self._latest(self._ms(timeout))[0].ring,  # an idle client has not heard of changes
            self.database,
            start=len(key_bytes(prefix)),
            separator=key_bytes(separator),
            depth=depth,
            largest=largest,
        )

    def sizes(
        self,
        prefix: Key = b"",
        *,
        match: Key | None = None,
        after: Key | None = None,
        timeout: Seconds | None = None,
    ) -> Iterator[KeySize]:
        """Like `keys`, with the type, size and time to live of each. pandas accepts the result.

        >>> result = client.put("sized", "12345")
        >>> list(client.sizes("sized"))
        [KeySize(key=b'sized', type='string', size=10, items=None, ttl=None)]
        """
        listed = self._chosen(Form.SIZES, prefix, match, after, timeout)
        return (KeySize._of(one) for one in listed)

    def top(
        self, seconds: float = 1, *, since: "Top | None" = None, timeout: Seconds | None = None
    ) -> "Top":
        """Watches the cluster for `seconds`: its load, hot keys, slow requests and clients.

        With `since`, an earlier result, the period begins where that one has ended, and lasts at
        least `seconds`. `timeout` is the wait for each answer of a node.

        The result has only keys that the user may read. Only admins see other users' clients.

        >>> [node.node for node in client.top(0.1).nodes if node.answers]
        ['n1', 'n2', 'n3']
        """
        from dkv.top import measure

        return measure(self, seconds, since, self._ms(timeout))

    def doctor(self, *, skip: Iterable[str] = (), timeout: Seconds | None = None) -> "Diagnosis":
        """Runs the checks of `dkv doctor`, except those in `skip`. They change nothing.

        `timeout` is the wait for each answer. A node that fails is a finding, not an error.

        >>> [one.message for one in client.doctor() if one.check == "backups"]
        ['the cluster has no continuous backup.']
        """
        from dkv._admin.checks import Fixes, diagnose

        return diagnose(self, self._ms(timeout), skip, Fixes())

    def verify(self, *, timeout: Seconds | None = None) -> Certificate:
        """Checks whether all replicas of all keys are identical, by comparing digests.

        This reads no values and takes each node a few milliseconds. Ranges that differ are compared
        again, for up to `timeout` seconds: replicas differ for moments while clients write to the
        cluster, and longer while a node catches up. The nodes then compare their records at once.
        For an admin, a key that keeps changing counts as identical when all replicas have reached
        the newest version that one of them had a moment before.

        Raises `PreconditionError` while the cluster is changing, see `change`.

        >>> put = client.put("sky", b"blue")
        >>> client.verify().converged
        True
        """
        seconds = self._ms(timeout) / 1000
        if change := self.change():
            raise PreconditionError(
                f"replicas cannot be compared while the cluster changes: {change}"
            )
        replication = self.ring.replication
        return certify(self._holdings_of, self.nodes, replication, seconds, self._spans_of)

    def _spans_of(
        self, nodes: tuple[str, ...], spans: Sequence[Range], timeout: float
    ) -> list[list[Span]]:
        bounds = array("Q", itertools.chain.from_iterable(spans)).tobytes()
        replies = map(_answer_or_none, self._native.spans(nodes, bounds, milliseconds(timeout)))
        return [[span_of(one) for one in reply["spans"]] if reply else [] for reply in replies]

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

    def compact(self, *, progress: bool | Progress = False, timeout: Seconds | None = None) -> None:
        """Erases deleted, replaced and expired values from the files of all nodes.

        This returns when no node's files contain a value that was deleted, replaced or expired
        before the call. It may rewrite each node's whole log, and needs an admin. It does not erase
        the names of keys, receipts of transactions, or backups.

        With `progress=True`, it prints its progress to standard error. A function gets the name of
        the phase and the finished share of it instead. `timeout` limits the whole call, which
        otherwise waits as long as it takes.

        Raises `UnavailableError` if a node does not answer; `PreconditionError` if a snapshot stays
        open, the cluster is changing, or a node has set data aside, has a full or damaged disk, or
        runs a version before 0.7.0. The error names the nodes and the cause.
        """
        Compaction(self, progress, None if timeout is None else wait_seconds(timeout)).run()

    def declare_lost(self, node: str, *, timeout: Seconds | None = None) -> dict[str, Error | None]:
        """Tells all other nodes that the disk of `node` is gone for good.

        A node that has lost data cannot confirm that a key does not exist until it has been
        compared with all other replicas. After this call, it no longer waits for `node`. Values
        that only `node` held are given up. If `node` comes back after all, its data is merged. If
        it comes back empty, it is filled from the other replicas as usual.

        Unless another node has lost data, deleted keys are purged without `node` from now on. They
        don't return with it, but its writes at level "one" may be lost.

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
        zones: Mapping[str, str] | None = None,
        replication: int | None = None,
        regroup: bool = False,
    ) -> Plan:
        """Plans a change of the cluster, without beginning it: `Plan.apply` does.

        - `add`: new nodes with their addresses. Start them with `dkv-node --join`.
        - `remove`: ids of nodes. Their keys move to the others.
        - `replace`: maps nodes to new ones, which get exactly their keys.
        - `weights`, `addresses`, `zones`: new values for existing nodes. The plain address of a
          node moves to the same machine, with the same port. If new zones split teams, the plan
          regroups the nodes.
        - `replication`: another number of copies.
        - `regroup`: forms as many complete teams as possible (see `Ring.teams`). With N nodes, no
          key moves. A cluster with teams keeps them in any plan, unless the weights differ.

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
            zones=zones,
            replication=replication,
            regroup=regroup,
        )
        return make_plan(self, known, after, status, regroup)

    def change(self) -> Change | None:
        """The change of the cluster that is running, or None.

        >>> client.change() is None
        True
        """
        return self._observe(self._ms(None))[0]

    def _observe(
        self, timeout_ms: int, silent: Collection[str] = ()
    ) -> tuple[Change | None, ClusterStatus]:
        """The change that is running, and the status of all nodes. `silent`: as for `_latest`."""
        known, status = self._latest(timeout_ms, silent=silent)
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

    def _latest(
        self, timeout_ms: int, hung: Collection[str] = (), silent: Collection[str] = ()
    ) -> tuple[ClusterMap, ClusterStatus]:
        """The latest map that a node has, and the status of all nodes in it; None if lost.

        The nodes in `hung` have just used up a timeout. They are asked last, and only briefly.
        Those in `silent` are not asked.
        """

        def ask(known: ClusterMap) -> dict[str, NodeStatus | None]:
            # A lost node that is silent would take the whole timeout.
            others = tuple(node for node in known.nodes if node not in (*known.lost, *silent))
            status = self._status(tuple(node for node in others if node not in hung), timeout_ms)
            if again := tuple(node for node in others if node in hung):
                status |= self._status(again, min(timeout_ms, AGAIN_MS))
            return dict.fromkeys(known.nodes) | status

        known = self._map()
        status = ask(known)
        epochs = [(one.epoch, node) for node, one in status.items() if one]
        for epoch, node in sorted(epochs, reverse=True):
            if epoch <= known.epoch:
                break
            try:
                self._native.update(node, timeout_ms)
            except (UnavailableError, DkvTimeoutError, NotFoundError):
                status[node] = None  # it has failed since it answered
                continue
            known = self._map()
            status = ask(known)
            break
        return known, ClusterStatus(status, known.teams)


def _answer_or_none(answer: dict[str, Any] | Error) -> dict[str, Any] | None:
    """The answer of a node. None if it could not be reached in time, or has left the cluster."""
    if isinstance(answer, UnavailableError | DkvTimeoutError | NotFoundError):
        return None
    if isinstance(answer, Error):
        raise answer
    return answer
