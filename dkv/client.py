"""The client: reads and writes the keys of a running cluster.

    with dkv.connect("127.0.0.1:7001,127.0.0.1:7002") as client:
        client.put("greeting", b"hello")
        client.get("greeting")

A client knows the cluster's ring, so each request goes straight to a node that holds the key. If
the owner does not answer a read, the client asks another replica within the same call. One node
coordinates each write; if the write fails, the error says whether it took effect.
"""

import atexit
import contextlib
import functools
import time
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Any, Literal, TypeVar, overload

from dkv import _display, _net, running
from dkv._closing import Closing
from dkv._exports import Record
from dkv._listing import START, Form, Page, Pages, Place, place_after
from dkv._timeout import milliseconds, ttl_milliseconds
from dkv.certificate import Certificate, Holding, certify, join_replies
from dkv.errors import (
    BusyError,
    Error,
    InvalidArgumentError,
    NotFoundError,
    PreconditionError,
    UnavailableError,
)
from dkv.errors import TimeoutError as DkvTimeoutError
from dkv.plan import Change, Plan, cancel, changed_ring, check_majority, make_change, make_plan
from dkv.recovery import Recovery, make_recovery, recover
from dkv.results import ClientStats, ClusterStatus, GetResult, NodeStatus, PutResult
from dkv.ring import Key, Member, Nodes, Ring
from dkv.tls import Tls
from dkv.tls import files as tls_files
from dkv.tls import login as tls_login
from dkv.updates import DELETE, INCREMENT, PUT, Condition, Counter, Lock, condition, step
from dkv.version import Version

Value = str | bytes | bytearray | memoryview
"""A value: 0 to 1,048,576 bytes. A str stands for its UTF-8."""

Items = (
    Mapping[str, Value] | Mapping[bytes, Value] | Mapping[Key, Value] | Iterable[tuple[Key, Value]]
)
"""Keys with their values: a mapping, or pairs of key and value."""

Level = Literal["one", "quorum", "all"]
"""How many of a key's N replicas must answer: one, more than half, or all."""

KEY_TEXT_MAX = 60

DECLARE_TIMEOUT_MS = 2000
"""The timeout of one request of `declare_lost`, so that nodes can be asked again."""

DECLARE_PAUSE_S = 0.2

NO_OTHER_NODE = "the cluster has no other node that could wait for its data"

_LEVELS = {"one": 1, "quorum": 2, "all": 3}
_GET, _PUT, _DELETE = "get", "put", "delete"


atexit.register(_net.ending)


class _Missing(Enum):
    MISSING = 0


Default = TypeVar("Default")
Result = TypeVar("Result")


def connect(
    seeds: str | Iterable[str] | None = None,
    *,
    write: Level = "all",
    read: Level = "one",
    timeout: float = 5.0,
    tls: Tls | None = None,
    user: str | None = None,
    password: str | None = None,
) -> "Client":
    """Connects to a running cluster.

    `seeds` names one or more of its nodes: "host:port,host:port", or a list of "host:port". The
    client asks them in this order for the cluster map; one running node is enough. If the cluster
    uses etcd, "etcd://host:port,host:port/cluster" finds its nodes there. Without `seeds`,
    it connects to the cluster that the environment variable DKV_CONNECT names, or else to the one
    that `dkv up` runs on this machine.

    `write`, `read` and `timeout` (seconds, up to 60) are the defaults for all calls of this client.
    With `write="quorum"`, puts succeed while fewer than half of a key's replicas are down.

        client = dkv.connect(write="quorum", read="quorum", timeout=2)

    `tls` encrypts the connections. It names a directory that `dkv certificates` has made, or the
    files: {"certificate": ..., "key": ..., "authority": ...}. Default: the directory that the
    environment variable DKV_TLS names, or else that of `dkv up --tls` on this machine. Files that
    change are used for the next connection.

    If the cluster has users, the client needs `user` and `password`, or a certificate with the name
    of a user. Default: the environment variables DKV_USER and DKV_PASSWORD.

    Raises `InvalidArgumentError` for a malformed address, for TLS files that cannot be used, and if
    several clusters are running and none is named; `UnauthenticatedError` if client and nodes do
    not accept each other's certificates, or if the name or the password is wrong;
    `UnavailableError` if no cluster is running or no seed answers in time.
    """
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
    """The nodes that the running change has declared lost."""

    @functools.cached_property
    def target(self) -> Ring:
        """The ring after the running change. Most clients never need it."""
        return Ring(*self.after) if self.after else self.ring

    @property
    def nodes(self) -> tuple[str, ...]:
        """All nodes, also those that come or go."""
        changing = (member.id for member in (*self.adds, *self.removes))
        return tuple(sorted({*self.ring.nodes, *changing}))


class Client(Closing, _display.Tabular):
    """A connection to a cluster, made by `dkv.connect`. Any number of threads may share it.

    Keys have 1 to 1,024 bytes, values 0 to 1,048,576; a str stands for its UTF-8. Timeouts are in
    seconds, 0.001 to 60. A call without a level or timeout uses the one given to `dkv.connect`.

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
        timeout: float = 5.0,
        tls: Tls | None = None,
        user: str | None = None,
        password: str | None = None,
    ) -> None:
        self._write = _level_number(write)
        self._read = _level_number(read)
        joined = _joined(seeds)
        files, login = tls_files(tls, joined), tls_login(user, password)
        self._native = _net.Client(joined, milliseconds(timeout), 0, files, login)
        self._timeout = timeout
        self._known: ClusterMap | None = None

    # ---- one key ----

    @overload
    def get(self, key: Key, *, read: Level | None = ..., timeout: float | None = ...) -> bytes: ...
    @overload
    def get(
        self, key: Key, default: Default, *, read: Level | None = ..., timeout: float | None = ...
    ) -> bytes | Default: ...
    def get(
        self,
        key: Key,
        default: Default | _Missing = _Missing.MISSING,
        *,
        read: Level | None = None,
        timeout: float | None = None,
    ) -> bytes | Default:
        """The value of `key`, or `default` if the key does not exist.

        With `read="one"` (the default unless `dkv.connect` was given another) this is the value of
        the first replica that answers. "quorum" and "all" compare that many replicas and return the
        newest value.

        Raises `NotFoundError` (a `KeyError`) if the key does not exist and no default is given;
        `UnavailableError` if no replica can be reached that has the key, or that can confirm that
        it does not exist.

        >>> client.get("colour", b"none yet")
        b'none yet'
        """
        try:
            return self._native.get(key, _level(read, self._read), self._ms(timeout))
        except NotFoundError as error:
            if default is _Missing.MISSING:
                error.message = f"there is no key {_key_text(key)}"
                raise
            return default

    def get_versioned(
        self, key: Key, *, read: Level | None = None, timeout: float | None = None
    ) -> GetResult:
        """Like `get`, but also returns the value's version and the nodes that returned it.

        >>> client.put("shape", "round").version == client.get_versioned("shape").version
        True
        """
        return self._native.get_versioned(key, _level(read, self._read), self._ms(timeout))

    def ttl(
        self, key: Key, *, read: Level | None = None, timeout: float | None = None
    ) -> float | None:
        """The seconds until `key` expires, or None if it never does. Costs as much as reading it.

        Raises `NotFoundError` if the key does not exist or has expired.

        >>> put = client.put("session", "data", ttl=3600)
        >>> 3000 < client.ttl("session") <= 3600
        True
        """
        try:
            return self._native.ttl(key, _level(read, self._read), self._ms(timeout))
        except NotFoundError as error:
            error.message = f"there is no key {_key_text(key)}"
            raise

    def put(
        self,
        key: Key,
        value: Value,
        *,
        ttl: float | None = None,
        if_absent: bool = False,
        if_version: Version | None = None,
        write: Level | None = None,
        timeout: float | None = None,
    ) -> PutResult:
        """Stores `value` under `key`. Returns when the replicas have it on their disks.

        `write` says how many replicas must have it. With "all", the usual default, the put fails
        while a replica is down. With "quorum", more than half are enough.

        After `ttl` seconds the key expires: it no longer exists. Without `ttl` it stays, even if
        the former value had one.

        >>> sorted(client.put("greeting", b"hello").replicas)
        ['n1', 'n2', 'n3']
        >>> client.get("greeting")
        b'hello'

        With `if_absent=True` the key must not exist yet. With `if_version=v` it must still have the
        version v, which an earlier `put` or `get_versioned` has returned. Otherwise this raises
        `ConditionError` and changes nothing. Of several clients that try this at once, exactly one
        succeeds. More than half of the replicas decide, so this is also the default of `write`.

        >>> old = client.get_versioned("greeting")
        >>> new = client.put("greeting", old.value + b"!", if_version=old.version)
        >>> client.put("greeting", b"hi", if_absent=True)
        Traceback (most recent call last):
        dkv.errors.ConditionError: ...
        """
        if asked := condition(if_absent, if_version, ttl):
            done: PutResult = self._update(PUT, key, value, asked, write, timeout)
            return done
        level = _level(write, self._write)
        return self._native.put(key, value, level, self._ms(timeout), ttl_milliseconds(ttl))

    def delete(
        self,
        key: Key,
        *,
        if_version: Version | None = None,
        write: Level | None = None,
        timeout: float | None = None,
    ) -> PutResult:
        """Deletes `key`. Deleting a key that does not exist succeeds.

        `if_version` is that of `put`: the key is deleted only if nobody has changed it.

        >>> deleted = client.delete("greeting", write="quorum", timeout=2.5)
        >>> "greeting" in client
        False
        """
        if asked := condition(False, if_version):
            done: PutResult = self._update(DELETE, key, None, asked, write, timeout)
            return done
        return self._native.delete(key, _level(write, self._write), self._ms(timeout))

    def increment(
        self,
        key: Key,
        by: int = 1,
        *,
        write: Level | None = None,
        timeout: float | None = None,
    ) -> int:
        """Adds `by` to the whole number under `key`, and returns the new value.

        A key that does not exist counts as 0. The value is stored as text, like b"42". Any number
        of clients may do this at once; each increment counts once. If the key expires, it keeps its
        time. Raises `InvalidArgumentError` if the value is no number, or would need more than 64
        bits.

        >>> client.increment("downloads"), client.increment("downloads", by=9)
        (1, 10)
        """
        done: int = self._update(INCREMENT, key, None, step(by), write, timeout)
        return done

    def _update(
        self,
        op: int,
        key: Key,
        value: Value | None,
        asked: Condition,
        write: Level | None,
        timeout: float | None,
    ) -> Any:
        return self._native.write(op, key, value, asked, _level(write, 0), self._ms(timeout))

    def counter(self, key: Key) -> Counter:
        """The number under `key` as a `Counter`, which has the methods `add` and `value`."""
        return Counter(self, key)

    def lock(self, name: Key, *, ttl: float) -> Lock:
        """A lock that many programs can share. The key `name` exists while one of them has it.

        >>> with client.lock("reports", ttl=30) as lock:
        ...     first = lock.token

        `with` waits until the lock is free. To take it only if it is free now, call
        `lock.acquire()`, and later `lock.release()`. Each object has one owner: threads that
        compete for a lock need objects of their own.

        The lock ends after `ttl` seconds, so that a program that dies does not keep it.
        `lock.renew()` begins this time again. A program that was paused may not notice that its
        lock has ended. So send `lock.token` with each request to the thing that the lock protects.
        Each owner has a higher token than all before it: refuse requests with a lower one.
        """
        return Lock(self, name, ttl)

    def __contains__(self, key: Key) -> bool:
        """Whether `key` exists. Costs as much as reading it."""
        try:
            self.get(key)
        except NotFoundError:
            return False
        return True

    # ---- many keys ----
    # Each key is a separate operation. Its timeout begins when it is sent. One or two thousand
    # operations are in flight at once; each node gets them in batches. Nothing is atomic across
    # keys, and operations of one call on the same key may be applied in any order.

    @overload
    def get_many(
        self,
        keys: Iterable[Key],
        *,
        read: Level | None = ...,
        timeout: float | None = ...,
        errors: Literal["raise"] = ...,
    ) -> list[bytes | None]: ...
    @overload
    def get_many(
        self,
        keys: Iterable[Key],
        *,
        read: Level | None = ...,
        timeout: float | None = ...,
        errors: Literal["return"],
    ) -> list[bytes | Error | None]: ...
    def get_many(
        self,
        keys: Iterable[Key],
        *,
        read: Level | None = None,
        timeout: float | None = None,
        errors: Literal["raise", "return"] = "raise",
    ) -> list[bytes | None] | list[bytes | Error | None]:
        """The values of `keys`, in the same order. None for a key that does not exist.

        If some keys cannot be read, this raises the error of the first one; its `failures` maps
        each of these keys to its error. With `errors="return"`, the list contains the errors
        instead.

        >>> put = client.put("size", b"small")
        >>> client.get_many(["size", "weight"])
        [b'small', None]
        >>> client.get_many(["size", ""], errors="return")
        [b'small', InvalidArgumentError(...)]
        """
        _check_errors(errors)
        listed = _listed(keys, "keys")
        results = self._native.get_many(listed, _level(read, self._read), self._ms(timeout))
        return results if errors == "return" else _raise_failures(_GET, listed, results)

    @overload
    def put_many(
        self,
        items: Items,
        *,
        ttl: float | None = ...,
        write: Level | None = ...,
        timeout: float | None = ...,
        errors: Literal["raise"] = ...,
    ) -> list[PutResult]: ...
    @overload
    def put_many(
        self,
        items: Items,
        *,
        ttl: float | None = ...,
        write: Level | None = ...,
        timeout: float | None = ...,
        errors: Literal["return"],
    ) -> list[PutResult | Error]: ...
    def put_many(
        self,
        items: Items,
        *,
        ttl: float | None = None,
        write: Level | None = None,
        timeout: float | None = None,
        errors: Literal["raise", "return"] = "raise",
    ) -> list[PutResult] | list[PutResult | Error]:
        """Stores many values: a mapping, or pairs of key and value. Returns a result for each.

        If some puts fail, the others are still carried out. Then this raises the first error whose
        outcome is unknown, or else the first error; its `failures` maps each key that failed to its
        error. With `errors="return"`, the list contains the errors instead. `ttl` is that of `put`.

        >>> results = client.put_many({f"key {i}": b"value" for i in range(10_000)})
        >>> results[0].version
        Version(hlc=..., origin=...)
        """
        _check_errors(errors)
        pairs = list(items.items()) if isinstance(items, Mapping) else _listed(items, "items")
        listed: list[Key] = []
        values: list[Value] = []
        for key, value in pairs:
            listed.append(key)
            values.append(value)
        level, ttl_ms = _level(write, self._write), ttl_milliseconds(ttl)
        results = self._native.put_many(listed, values, level, self._ms(timeout), ttl_ms)
        return results if errors == "return" else _raise_failures(_PUT, listed, results)

    @overload
    def delete_many(
        self,
        keys: Iterable[Key],
        *,
        write: Level | None = ...,
        timeout: float | None = ...,
        errors: Literal["raise"] = ...,
    ) -> list[PutResult]: ...
    @overload
    def delete_many(
        self,
        keys: Iterable[Key],
        *,
        write: Level | None = ...,
        timeout: float | None = ...,
        errors: Literal["return"],
    ) -> list[PutResult | Error]: ...
    def delete_many(
        self,
        keys: Iterable[Key],
        *,
        write: Level | None = None,
        timeout: float | None = None,
        errors: Literal["raise", "return"] = "raise",
    ) -> list[PutResult] | list[PutResult | Error]:
        """Deletes many keys. Results and errors are like those of `put_many`."""
        _check_errors(errors)
        listed = _listed(keys, "keys")
        results = self._native.delete_many(listed, _level(write, self._write), self._ms(timeout))
        return results if errors == "return" else _raise_failures(_DELETE, listed, results)

    # ---- all keys ----

    def keys(
        self, prefix: Key = b"", *, after: Key | None = None, timeout: float | None = None
    ) -> Iterator[bytes]:
        """All keys, or those that begin with `prefix`, in the order of their positions on the ring.

        A key that exists from the beginning to the end of the listing appears exactly once. One
        that is written or deleted meanwhile may appear or not. As with `read="one"`, one replica
        lists each key: if it has missed a write at level "quorum" and has not caught up yet, the
        key may be missing. If nodes fail, other replicas continue. The client keeps at most two
        pages of 2,000 keys in memory.

        To continue an interrupted listing, pass the last key that it returned as `after`. This key
        need not exist any more. `timeout` limits the wait for each replica.

        Every key costs the cluster a read, also those without the prefix.

        >>> results = client.put_many({"fruit:apple": "red", "fruit:pear": "green", "tree": "oak"})
        >>> sorted(client.keys("fruit:"))
        [b'fruit:apple', b'fruit:pear']
        """
        return self._pages(Form.KEYS, prefix, timeout).items(_start(after))

    def scan(
        self, prefix: Key = b"", *, after: Key | None = None, timeout: float | None = None
    ) -> Iterator[tuple[bytes, bytes]]:
        """Like `keys`, but returns pairs of key and value. A page has about 1 MiB.

        >>> dict(client.scan("tree"))
        {b'tree': b'oak'}
        """
        return self._pages(Form.PAIRS, prefix, timeout).items(_start(after))

    def _pages(self, form: Form, prefix: Key = b"", timeout: float | None = None) -> Pages:
        text = _bytes(prefix)
        timeout_ms = self._ms(timeout)

        def fetch(node: str, place: Place) -> Page:
            try:
                found = self._native.list_keys(node, *place, text, form, timeout_ms)
            except (PreconditionError, NotFoundError) as error:  # the keys have moved
                with contextlib.suppress(NotFoundError):  # the node has left the cluster
                    self._native.update(node, timeout_ms)
                raise UnavailableError(str(error)) from None
            items, token, tag, last = found
            return Page(items, None if last else Place(token, tag))

        return Pages(fetch, lambda token: self.ring.list_at(token), timeout_ms / 1000)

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
        level = _level_number(write)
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
            _, epoch, replication, members, step, adds, removes, after, lost, _ = self._native.map()
            ring = Ring([Member(*fields) for fields in members], replication)
            self._known = ClusterMap(
                epoch,
                ring,
                step,
                tuple(Member(*fields) for fields in adds),
                tuple(Member(*fields) for fields in removes),
                ([Member(*fields) for fields in after[1]], after[0]) if step else None,
                tuple(lost),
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

    def status(self, *, timeout: float | None = None) -> ClusterStatus:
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

    def verify(self, *, timeout: float | None = None) -> Certificate:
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

    def declare_lost(self, node: str, *, timeout: float | None = None) -> dict[str, Error | None]:
        """Tells all other nodes that the disk of `node` is gone for good.

        A node that has lost data cannot confirm that a key does not exist until it has been
        compared with all other replicas. After this call, it no longer waits for `node`. Values
        that only `node` held are given up. If `node` comes back after all, its data is merged. If
        it comes back empty, it is filled from the other replicas as usual.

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
        if node not in self.nodes:
            raise InvalidArgumentError(
                f"there is no node {node!r} in this cluster; its nodes are {', '.join(self.nodes)}"
            )
        deadline = time.monotonic() + self._ms(timeout) / 1000
        if self._status((node,), min(DECLARE_TIMEOUT_MS, self._ms(timeout)))[node]:
            raise PreconditionError(
                f"node {node} answers, so it is not lost: stop it first if its data may be given up"
            )
        results = self._tell_lost(tuple(one for one in self.nodes if one != node), node, deadline)
        if None not in results.values():
            first = next((error for error in results.values() if error), None)
            raise first or PreconditionError(NO_OTHER_NODE)
        return results

    def _tell_lost(
        self, nodes: tuple[str, ...], lost: str, deadline: float
    ) -> dict[str, Error | None]:
        """Nodes answer BUSY while they try to reach the lost node, so these are asked again."""
        results: dict[str, Error | None] = {}
        while nodes:
            left_ms = max(1, round((deadline - time.monotonic()) * 1000))
            answers = self._native.declare_lost(nodes, lost, min(DECLARE_TIMEOUT_MS, left_ms))
            for node, answer in zip(nodes, answers, strict=True):
                results[node] = answer if isinstance(answer, Error) else None
            nodes = tuple(node for node, error in results.items() if isinstance(error, BusyError))
            if time.monotonic() + DECLARE_PAUSE_S >= deadline:
                break
            if nodes:
                time.sleep(DECLARE_PAUSE_S)
        return results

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
        check_majority(known.ring.nodes, status)
        after = changed_ring(
            known.ring,
            add=add,
            remove=remove,
            replace_nodes=replace,
            weights=weights,
            addresses=addresses,
            replication=replication,
        )
        return make_plan(self, known.epoch, known.ring, after, status)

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

    def cancel_change(self, *, timeout: float | None = None) -> None:
        """Cancels the running change: the cluster returns to its former nodes and loses nothing.

        Raises `PreconditionError` if no change is running, or if it is almost over.
        """
        cancel(self, self._ms(timeout))

    def recover(
        self, *, force: bool = False, progress: bool = False, timeout: float | None = None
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
        """The ids of the nodes; `keys` lists the keys."""
        return iter(self.nodes)

    def _table(self) -> _display.Table:
        try:
            return _display.client_table(self._native.map()[0], self.ring, self.stats())
        except PreconditionError as error:
            return _display.Table(str(error), [], ())

    def _ms(self, timeout: float | None) -> int:
        return milliseconds(self._timeout if timeout is None else timeout)


# ---- arguments ----


def _joined(seeds: str | Iterable[str]) -> str:
    listed = [seeds] if isinstance(seeds, str) else seeds
    if not isinstance(listed, Iterable) or isinstance(listed, bytes):
        raise TypeError(f'seeds must be "host:port,host:port" or a list of them, not {seeds!r}')
    listed = list(listed)
    for seed in listed:
        if not isinstance(seed, str):
            raise TypeError(f'each seed must be text, "host:port", not {seed!r}')
    return ",".join(listed)


def _level_number(level: Level) -> int:
    number = _LEVELS.get(level)
    if number is None:
        raise InvalidArgumentError(f'a level must be "one", "quorum" or "all", not {level!r}')
    return number


def _level(level: Level | None, default: int) -> int:
    return default if level is None else _level_number(level)


def _check_errors(errors: str) -> None:
    if errors not in ("raise", "return"):
        raise InvalidArgumentError(f'errors must be "raise" or "return", not {errors!r}')


Item = TypeVar("Item")


def _listed(items: Iterable[Item], what: str) -> list[Item]:
    if isinstance(items, str | bytes | bytearray | memoryview):
        raise TypeError(f"{what} must be a sequence, not a single {type(items).__name__}")
    return list(items)


# ---- failures ----


def _answer_or_none(answer: dict[str, Any] | Error) -> dict[str, Any] | None:
    """The answer of a node. None if it could not be reached in time, or has left the cluster."""
    if isinstance(answer, UnavailableError | DkvTimeoutError | NotFoundError):
        return None
    if isinstance(answer, Error):
        raise answer
    return answer


def _raise_failures(done: str, keys: Sequence[Key], results: list[Result | Error]) -> list[Result]:
    """Returns `results`, or raises one error for all errors among them."""
    failures: dict[Key, Error] = {}
    good: list[Result] = []
    for key, result in zip(keys, results, strict=True):
        if isinstance(result, Error):
            failures[_hashable(key)] = result
        else:
            good.append(result)
    if not failures:
        return good
    unknown = (key for key, error in failures.items() if error.outcome == "unknown")
    key = next(unknown, next(iter(failures)))
    first = failures[key]
    first.failures = failures
    count = f"{len(failures):,} of {len(keys):,} {done}s failed; " if len(keys) > 1 else ""
    first.message = f"{count}key {_key_text(key)}: {first.message}"
    raise first


def _bytes(key: Key) -> bytes:
    return key.encode() if isinstance(key, str) else bytes(key)


def _start(after: Key | None) -> Place | None:
    return START if after is None else place_after(_bytes(after))


def _hashable(key: Key) -> Key:
    return key if isinstance(key, str | bytes) else bytes(key)


def _key_text(key: Key) -> str:
    """`key` for an error message: as text if it is UTF-8, and not too long."""
    text: Key = key if isinstance(key, str) else bytes(key)
    if isinstance(text, bytes):
        with contextlib.suppress(UnicodeDecodeError):
            text = text.decode()
    shown = repr(text)
    return shown if len(shown) <= KEY_TEXT_MAX else f"{shown[:KEY_TEXT_MAX]}…"
