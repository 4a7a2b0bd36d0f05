"""The keys of a cluster as they were at one moment, for reports and backups.

    with client.snapshot() as moment:
        total = sum(int(value) for _, value in moment.scan("account:"))

csrc/core/snapshot/snapshot.h has the rules.
"""

import contextlib
import struct
import threading
import time
import weakref
from collections.abc import Callable, Iterable, Iterator
from enum import IntEnum
from typing import TYPE_CHECKING, Any, overload

from dkv import _core, _net, errors
from dkv._client import encoding, patterns
from dkv._client.addresses import DATABASES
from dkv._client.calls import Default, Missing, as_list, key_bytes, key_text, no_such_key
from dkv._client.drivers import BLOCKING
from dkv._client.encoding import Type
from dkv._client.interruptions import CTRL_C_S, Signal
from dkv._client.listing import START, Page, Pages, Place
from dkv._closing import Closing
from dkv._sequences import abbreviated
from dkv._timeout import Seconds
from dkv._transfer import _large, _parts, _streams
from dkv._transfer._exports import Record
from dkv._unpicklable import Unpicklable
from dkv.results import NodeStatus
from dkv.ring import Key

if TYPE_CHECKING:
    from dkv.client import Client

__all__ = ["Snapshot"]


def __dir__() -> list[str]:
    return __all__


FEATURE_LEVEL = 3
RENEW_S = 5.0
"""Nodes forget a snapshot 30 s after its last renewal."""

TELL_MS = 1000
"""How long a renewal or the end waits for nodes."""

STARTERS = 5
"""So many nodes are asked to take a snapshot."""

PAUSE_S = 0.1

_HANDLE = struct.Struct("<QQQI")
_TRY_ANOTHER = (errors.UnavailableError, errors.TimeoutError, errors.ProtocolError)


class _Action(IntEnum):
    TAKE = 1
    RENEW = 2
    END = 3
    LIST = 4
    GET = 5


def _tell(native: _net.Client, nodes: tuple[str, ...], action: _Action, handle: bytes) -> None:
    """A node that misses this forgets the snapshot by itself."""
    native.snapshot(nodes, action, handle, 0, b"", 0, 0, False, TELL_MS)


def _why_not(client: "Client", failures: dict[str, errors.Error]) -> errors.Error:
    """Earlier versions give no reason when they refuse a snapshot."""
    nodes = tuple(failures)
    if not any(error.reason for error in failures.values()):
        for node, status in zip(nodes, client._native.status(nodes, TELL_MS), strict=True):
            if isinstance(status, dict):
                level = NodeStatus._of(status).get("feature_level", 1)
                if level < FEATURE_LEVEL:
                    error = errors.PreconditionError(
                        f"snapshots need feature level {FEATURE_LEVEL}, and {node} has level "
                        f"{level}: upgrade all nodes, and run `dkv upgrade finish`"
                    )
                    error.reason = "FEATURE_LEVEL"
                    return error
    reasons = ", ".join(f"{node} ({error.message})" for node, error in failures.items())
    return errors.UnavailableError(f"no node can take a snapshot: {reasons}", nodes=nodes)


def _ask(client: "Client", node: str, timeout_ms: int, waits_on: Callable[[], bool]) -> Any:
    """Asks one starter, and again while it is busy: for the timeout, and then while `waits_on`."""
    deadline = time.monotonic() + timeout_ms / 1000
    while True:
        (answer,) = client._native.snapshot(
            (node,), _Action.TAKE, b"", 0, b"", 0, 0, False, timeout_ms
        )
        if not isinstance(answer, errors.BusyError):
            return answer
        if time.monotonic() + PAUSE_S >= deadline and not waits_on():
            return answer
        time.sleep(PAUSE_S)


def _take(client: "Client", timeout_ms: int, waits_on: Callable[[], bool]) -> bytes:
    """Returns the handle. Begins with nodes that have not failed. Each has the whole timeout."""
    failed = client._failed_to_list
    failures: dict[str, errors.Error] = {}
    for node in sorted(client.nodes, key=lambda node: failed.get(node, 0.0))[:STARTERS]:
        answer = _ask(client, node, timeout_ms, waits_on)
        if not isinstance(answer, errors.Error):
            try:
                if _HANDLE.unpack_from(answer[4])[1] != client._map().epoch:
                    client._native.update(node, timeout_ms)
            except errors.Error as error:  # the node has failed since it answered
                _tell(client._native, client._map().nodes, _Action.END, bytes(answer[4]))
                answer = error
        if isinstance(answer, (*_TRY_ANOTHER, errors.NotFoundError)):
            failures[node] = answer
            failed[node] = time.monotonic()
        elif isinstance(answer, errors.Error):
            raise answer
        else:
            return bytes(answer[4])
    raise _why_not(client, failures)


class _Keeper:
    """A thread that takes a snapshot, renews it, and ends it unless `Snapshot.close` has.

    Few snapshots can be open. Ctrl-C does not reach this thread, so it never loses one.
    """

    def __init__(self, client: "Client", timeout_ms: int, waits_on: Callable[[], bool]) -> None:
        self._native = client._native
        self._taken, self._stopped = BLOCKING.signal(), Signal()
        self._is_stopping = self._has_ended = False
        self.nodes: tuple[str, ...] = ()
        self.handle = b""
        self._failure: list[BaseException] = []
        self.owner: object = None
        """A weak reference to the `Snapshot`, whose end calls `stop`."""
        self._order = [(client, timeout_ms, lambda: not self._is_stopping and waits_on())]

    def take(self) -> None:
        """Starts the thread, and waits until it has set `nodes` and `handle`."""
        threading.Thread(target=self._run, name="dkv snapshot", daemon=True).start()
        while not self._taken.wait(CTRL_C_S):
            pass
        if self._failure:
            raise self._failure.pop()

    def stop(self, _: object = None) -> None:
        """Lets the thread end the snapshot."""
        self._is_stopping = True
        self._stopped.set()

    def end(self) -> None:
        """Ends the snapshot now."""
        if self.handle and not self._has_ended:
            with contextlib.suppress(errors.Error):  # the client is closed
                self._tell(_Action.END)
            self._has_ended = True

    def _tell(self, action: _Action) -> None:
        _tell(self._native, self.nodes, action, self.handle)

    def _run(self) -> None:
        self._take()
        with contextlib.suppress(errors.Error):  # the client is closed
            while self.handle and not self._stopped.wait(RENEW_S):
                self._tell(_Action.RENEW)
        self.end()

    def _take(self) -> None:
        client, timeout_ms, waits_on = self._order.pop()  # the thread must not keep the client
        try:
            handle = _take(client, timeout_ms, waits_on)
            self.nodes, self.handle = client._map().nodes, handle
        except BaseException as error:
            self._failure.append(error)
        self._taken.set()


class Snapshot(Closing, Unpicklable):
    """The keys of the client's database at one moment, made by `Client.snapshot`.

    It has every write that was confirmed at level "quorum" or "all" by then, none that began later,
    and each transaction wholly or not at all. Close it soon: until then, the nodes keep what is
    overwritten. Calls raise `PreconditionError` if the nodes have ended it, for example because the
    cluster has changed.

    >>> results = client.put_many({"till:1": 60, "till:2": 40})
    >>> with client.snapshot() as moment:
    ...     result = client.put("till:1", 0)
    ...     sum(int(value) for _, value in moment.scan("till:"))
    100
    """

    time: float
    """The moment, in seconds since 1970 by the clocks of the nodes."""

    def __init__(
        self,
        client: "Client",
        timeout: Seconds | None = None,
        *,
        _waits_on: Callable[[], bool] = lambda: False,
    ) -> None:
        self._client = client
        self._timeout_ms = client._ms(timeout)
        self._is_closed = False
        self._keeper = keeper = _Keeper(client, self._timeout_ms, _waits_on)
        try:
            keeper.owner = weakref.ref(self, keeper.stop)
            keeper.take()
        except BaseException:
            keeper.stop()
            raise
        self._nodes, self._handle = keeper.nodes, keeper.handle
        _, _, time_ms, used = _HANDLE.unpack_from(self._handle)
        self._time_ms: int = time_ms
        self.time = time_ms / 1000
        self._databases = {number for number in range(DATABASES) if used >> number & 1}

    def close(self) -> None:
        """Lets the nodes free what they keep for this snapshot."""
        self._is_closed = True
        try:
            self._keeper.end()
        finally:
            self._keeper.stop()

    def __repr__(self) -> str:
        when = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(self.time))
        return f"<dkv.Snapshot of {when}{', closed' if self._is_closed else ''}>"

    # ---- one key ----

    @overload
    def get(self, key: Key) -> bytes: ...
    @overload
    def get(self, key: Key, default: Default) -> bytes | Default: ...
    def get(self, key: Key, default: Any = Missing.MISSING) -> Any:
        """The value of `key`, or `default` if it did not exist. See `read` for collections."""
        if not (item := self._item(key, with_values=True)):
            return self._missing(key, default)
        if item[4] == encoding.LONG_STRING:
            return self._record(self._client, item).value
        if item[4]:
            raise errors.WrongTypeError(
                f"the key {key_text(key)} holds a {encoding.NAMES[item[4]]}: use `read`"
            )
        return item[1]

    def get_many(self, keys: Iterable[Key]) -> list[bytes | None]:
        """The values of `keys`, one after the other. None for a key that did not exist."""
        return abbreviated([self.get(key, None) for key in as_list(keys, "keys")])

    def read(self, key: Key, default: Any = Missing.MISSING) -> Any:
        """The whole value of a key of any type, or `default` if it did not exist.

        A hash is a dict, a set a set, a list a list, and a sorted set a dict of its scores. A
        stream is a list of pairs of an id and a dict. Names, members and values are bytes.
        """
        if not (item := self._item(key, with_values=True)):
            return self._missing(key, default)
        return self._content(self._record(self._client, item))

    @staticmethod
    def _content(record: Record) -> Any:
        if not record.type:
            return record.value
        parts = record.parts or [record.value]
        items = (one for part in parts for one in _parts.items_in(record.type, part))
        if record.type == _parts.EXPIRING_HASH:
            return {name: value for name, value, _ in items}
        if record.type != Type.STREAM:
            kinds: dict[int, Any] = {Type.SET: set, Type.LIST: list}
            return kinds.get(record.type, dict)(items)
        entries = (
            (row["id"], [*map(_streams.raw, row["fields"])]) for row in items if "fields" in row
        )
        return [(name, dict(zip(flat[::2], flat[1::2], strict=True))) for name, flat in entries]

    def exists(self, key: Key) -> bool:
        """Whether `key` existed."""
        return self._item(key, with_values=False) is not None

    def __contains__(self, key: Key) -> bool:
        return self.exists(key)

    def __getitem__(self, key: Key) -> bytes:
        return self.get(key)

    __iter__ = None

    @staticmethod
    def _missing(key: Key, default: Any) -> Any:
        if default is Missing.MISSING:
            raise errors.NotFoundError(no_such_key(key))
        return default

    def _item(self, key: Key, *, with_values: bool) -> Any:
        database = self._client.database
        pages = self._pages(database, key_bytes(key), with_values, _Action.GET)
        return next(iter(pages.page(Place(*_core.key_hash(key_bytes(key), database))).items), None)

    # ---- all keys ----

    def keys(self, prefix: Key = b"", *, match: Key | None = None) -> Iterator[bytes]:
        """All keys, or those with the prefix or the pattern; see `Client.keys`."""
        return (item[0] for item in self._chosen(prefix, match, with_values=False))

    def scan(self, prefix: Key = b"", *, match: Key | None = None) -> Iterator[tuple[bytes, bytes]]:
        """Like `keys`, but returns pairs of key and value, and leaves out collections."""
        items = self._chosen(prefix, match, with_values=True)
        return (
            (item[0], self._record(self._client, item).value if item[4] else item[1])
            for item in items
            if item[4] in (0, encoding.LONG_STRING)
        )

    def _chosen(self, prefix: Key, match: Key | None, *, with_values: bool) -> Iterator[Any]:
        given = key_bytes(prefix)
        if match is None:
            return self._pages(self._client.database, given, with_values).items(START)
        implied, matches = patterns.compile(key_bytes(match))
        longer = implied if implied.startswith(given) else given
        items = self._chosen(longer, None, with_values=with_values)
        return (item for item in items if matches(item[0]))

    def _pages(
        self, database: int, key: bytes, with_values: bool = True, action: _Action = _Action.LIST
    ) -> Pages:
        """Their items are those of `_net.Client.snapshot`."""
        client, timeout_ms = self._client, self._timeout_ms

        def fetch(node: str, place: Place, _: bool) -> Page:
            if self._is_closed:
                raise errors.PreconditionError("the snapshot is closed")
            (answer,) = client._native.snapshot(
                (node,), action, self._handle, database, key, *place, with_values, timeout_ms
            )
            if isinstance(answer, errors.NotFoundError):  # the node has left the cluster
                raise errors.UnavailableError(str(answer))
            if isinstance(answer, errors.Error):
                raise answer
            items, token, tag, last, _handle = answer
            return Page(items, None if last else Place(token, tag))

        return Pages(
            fetch,
            lambda token: client.ring.list_at(token),
            timeout_ms / 1000,
            client._failed_to_list,
        )

    def _record(self, client: "Client", item: Any) -> Record:
        """Reads the parts of a stream or a large collection in the database of the client."""
        key, value, version, expires_ms, kind, dump = item
        record = Record(key, value, version, expires_ms, kind, client.database)
        return _large.completed(client, record, dump, self._time_ms)
