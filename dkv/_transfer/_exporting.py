"""Lists the records for an export: from a snapshot if there can be one, and otherwise as they are.

If the snapshot fails halfway, and the export cannot begin again, it goes on without the snapshot
after the last key. Both kinds of listing have the same order.
"""

import contextlib
import time
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any, NamedTuple

from dkv import errors
from dkv._admin.cluster_keys import read_libraries
from dkv._client.addresses import DATABASES
from dkv._client.listing import START, Form, Pages, Place, place_after
from dkv._transfer import _large
from dkv._transfer._exports import RECEIPTS, Record
from dkv._transfer._extent import ALL, FEATURE_LEVEL, Extent
from dkv.caches import _budgets
from dkv.ring import CIRCLE
from dkv.snapshots import TELL_MS, Snapshot

if TYPE_CHECKING:
    from dkv.client import Client

TAKES = 3
PAUSE_S = 0.3
"""How often an export tries to take a snapshot, and the pause in between."""

BUSY_S = 45
"""How long it waits for busy nodes after the timeout. They keep a dead client's snapshot 30 s."""

EXAMPLES = 3
"""The unfinished keys that an export names."""

Report = Callable[[str, float, int], object]
ClientOf = Callable[[int | None], "Client"]

_FAILURES = (
    errors.PreconditionError,
    errors.UnavailableError,
    errors.TimeoutError,
    errors.BusyError,
    errors.DataLossError,
    errors.OutOfMemoryError,
)


class Caches(NamedTuple):
    """The databases that evict keys."""

    all: frozenset[int] = frozenset()
    volatile: frozenset[int] = frozenset()

    def may_evict(self, record: Record) -> bool:
        """If so, a copy of the cluster can do without this key."""
        if record.database in self.volatile:
            return bool(record.expires_ms)
        return record.database in self.all


NO_CACHES = Caches()


class Export:
    """The records of one database, or of all that the user may read. Close it afterwards."""

    def __init__(
        self, client_of: ClientOf, database: int | None, failed: Callable[[errors.Error], None]
    ) -> None:
        """`failed` gets the reason why this is no snapshot. If it returns, the export goes on."""
        self._client_of, self._database, self._failed = client_of, database, failed
        self._client = client_of(None)
        self._snapshot: Snapshot | None = None
        self._databases = [database or 0]
        self._used: set[int] = set()
        self._done = 0
        self._refused: set[int] = set()
        self._has_libraries = False
        self.receipts = 0
        self.unfinished: list[tuple[int, bytes]] = []
        """The database and name of each key that was left out, because it is being imported."""

        self.denied: list[int] = []
        """Databases with keys that the user may not read."""

        self.libraries: dict[bytes, bytes] = {}
        self.lost_libraries: list[str] = []
        """Sentences about libraries that the export lacks."""

        self.doubt: str | None = None
        """Why it cannot tell whether there are any."""

    def begin(self, waits: Callable[[], None]) -> None:
        """Takes the snapshot. Calls `waits` once if the nodes are still busy after the timeout."""
        deadline = None

        def waits_on() -> bool:
            nonlocal deadline
            if deadline is None:
                deadline = time.monotonic() + BUSY_S
                waits()
            return time.monotonic() < deadline

        for left in reversed(range(TAKES)):
            try:
                self._snapshot = Snapshot(self._client, _waits_on=waits_on)
            except _FAILURES as error:
                if not left or not isinstance(error, errors.UnavailableError):
                    self._give_up(error)
                    return
                time.sleep(PAUSE_S)
            else:
                if self._database is None:
                    self._used = self._snapshot._databases
                    self._databases = sorted(self._used | {0})
                return

    def close(self) -> None:
        """Ends the snapshot."""
        if self._snapshot:
            self._snapshot.close()
        self._snapshot = None

    def _give_up(self, error: errors.Error) -> None:
        """A listing goes around the whole ring, so this leaves out what no node has."""
        self.close()
        self._failed(error)
        if self._database is not None:
            return
        answers = self._client.status()
        known = [status for status in answers.values() if status]
        self._used = {number for status in known for number in status.databases}
        self._databases = sorted(self._used | {0})
        if len(known) < len(answers) and any(one.get("feature_level", 1) > 1 for one in known):
            self._databases = list(range(DATABASES))

    # ---- the extent ----

    def may_record_extent(self) -> bool:
        """Whether the cluster has the feature level for it. A hung node delays this briefly."""
        nodes = self._client._map().nodes
        for timeout_ms in (TELL_MS, self._client._ms(None)):
            if known := [one for one in self._client._status(nodes, timeout_ms).values() if one]:
                return any(one.get("feature_level", 1) >= FEATURE_LEVEL for one in known)
        return False

    def extent(self, prefix: bytes) -> Extent:
        """What `records` has covered. Call it after the last record, and before `close`."""
        return Extent(
            ALL if self._database is None else frozenset([self._database]),
            prefix,
            is_snapshot=self._snapshot is not None,
            has_libraries=self._has_libraries,
            denied=frozenset(self._refused),
            unfinished=frozenset(self.unfinished),
        )

    # ---- keys ----

    def _live_pages(self, database: int, prefix: bytes) -> Pages:
        return self._client._pages(Form.RECORDS, prefix, None, database)

    def names(self, database: int, prefix: bytes, start: Place | None = START) -> Iterator[bytes]:
        """The keys without their values. Unlike `records`, this fails if the snapshot does."""
        if database not in self._databases:
            return iter(())
        if self._snapshot:
            return (item[0] for item in self._snapshot._pages(database, prefix, False).items(start))
        return self._client._pages(Form.KEYS, prefix, None, database).items(start)

    def databases_with_keys(self, prefix: bytes) -> list[int]:
        """Those in which `records` will find keys."""
        found = []
        for database in self._databases:
            with contextlib.suppress(errors.PermissionDeniedError):
                if self._snapshot:
                    pages = self._snapshot._pages(database, prefix)
                else:
                    pages = self._live_pages(database, prefix)
                if next(iter(pages.items(START)), None):
                    found.append(database)
        return found

    def caches(self) -> Caches:
        """There are none if the cluster does not tell."""
        with contextlib.suppress(errors.Error):
            budgets = _budgets(self._client, None)
            volatile = (database for database, one in budgets.items() if one.volatile)
            return Caches(frozenset(budgets), frozenset(volatile))
        return NO_CACHES

    def records(self, prefix: bytes, report: Report, last: Caches = NO_CACHES) -> Iterator[Record]:
        """The keys that `last` may evict come after all others. It lists volatile caches twice.

        Raises `PermissionDeniedError` only if the user may read none of the databases.
        """
        refusals: list[errors.PermissionDeniedError] = []
        tried, self._done, self.denied, self.unfinished = 0, 0, [], []
        # Without a snapshot, a key can gain or lose its time to live between the two listings.
        early: dict[int, set[bytes]] = {database: set() for database in last.volatile}
        for database, is_late in self._listings(last):
            if database in self.denied:
                continue
            before = self._done
            n_listings = len(self._databases) + len(last.volatile.intersection(self._databases))
            records = self._of_database(database, (tried, n_listings), prefix, report)
            if database in early:
                records = self._half(records, early[database], is_late=is_late)
            tried += 1
            try:
                yield from records
            except errors.PermissionDeniedError as error:
                if self._done > before:
                    raise
                refusals.append(error)
                self._refused.add(database)
                self.denied += [database] * (database in self._used)
        if len(refusals) == tried:
            raise self._explained(refusals)

    def _listings(self, last: Caches) -> Iterator[tuple[int, bool]]:
        """It is lazy, because the databases can change when the snapshot fails."""
        first = [one for one in range(DATABASES) if one not in last.all - last.volatile]
        for databases, is_late in (first, False), (sorted(last.all), True):
            yield from ((one, is_late) for one in databases if one in self._databases)

    def _half(
        self, records: Iterator[Record], early: set[bytes], *, is_late: bool
    ) -> Iterator[Record]:
        """The first listing gives the keys without a time to live, and the second all others."""
        for record in records:
            if record.key in early or (record.expires_ms and not is_late):
                self._done -= 1
                continue
            if not is_late:
                early.add(record.key)
            yield record

    def _of_database(
        self, database: int, turn: tuple[int, int], prefix: bytes, report: Report
    ) -> Iterator[Record]:
        n_earlier, n_listings = turn

        def note(items: list[Any], following: Place | None) -> None:
            self._done += len(items)
            part = following.token / CIRCLE if following else 1.0
            report("exporting", min(1.0, (n_earlier + part) / n_listings), self._done)

        place: Place | None = START
        if self._snapshot:
            latest = None
            try:
                for page in self._snapshot._pages(database, prefix).pages(START):
                    for record in self._completed(page.items, database):
                        latest = record.key
                        yield record
                    note(page.items, page.next)
            except _FAILURES as error:
                self._give_up(error)
                place = START if latest is None else place_after(latest, database)
            else:
                return
        for page in self._live_pages(database, prefix).pages(place):
            yield from self._completed(page.items, database)
            note(page.items, page.next)

    def _completed(self, items: list[Any], database: int) -> Iterator[Record]:
        """A listing has no value for a stream or a large collection."""
        for item in items:
            key, value, version, expires_ms, kind = item[:5]
            try:
                if kind and self._snapshot:
                    yield self._snapshot._record(self._client_of(database), item)
                elif value or not kind:
                    yield Record(key, value, version, expires_ms, kind, database)
                elif record := _large.read(self._client_of(database), key):
                    yield record
            except _large.UnfinishedError:
                if (database, key) not in self.unfinished:
                    self.unfinished.append((database, key))

    def _explained(self, refusals: list[errors.PermissionDeniedError]) -> errors.Error:
        """The refusal in one of the user's own databases says most."""
        error = min(refusals, key=lambda one: "may not use database" in one.message)
        if error.message.endswith("name a prefix that it may read"):
            error.message += " with --prefix"
        if len(refusals) > 1 and self.denied:
            numbers = ", ".join(map(str, self.denied))
            error.message += f"; these databases have keys: {numbers}; choose one with --database"
        return error

    # ---- libraries ----

    def read_libraries(self, prefix: bytes) -> None:
        """Sets `libraries`, unless the export is only for some keys."""
        if prefix or self._database is not None:
            return
        try:
            self.libraries = read_libraries(self._client)
            self._has_libraries = True
        except errors.PermissionDeniedError as error:
            self.lost_libraries.append(f"the export lacks the libraries of functions: {error}")
        except _FAILURES as error:
            if self._snapshot:
                self._give_up(error)
            self.doubt = f"if there are libraries of functions, the export lacks them: {error}"

    # ---- receipts ----

    def with_receipts(self, records: Iterator[Record]) -> Iterator[Record]:
        """The records, and then the receipts. Only a snapshot has these, so `failed` must raise."""
        assert self._snapshot
        pages = self._snapshot._pages(RECEIPTS, b"")
        try:
            pages.page(START)  # so that a missing right is an error at once
        except _FAILURES as error:
            self._failed(error)
        yield from records
        try:
            for key, value, version, expires_ms, *_ in pages.items(START):
                self.receipts += 1
                yield Record(key, value, version, expires_ms, 0, RECEIPTS)
        except _FAILURES as error:
            self._failed(error)
