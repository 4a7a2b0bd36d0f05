"""Works out all that a restore will change, and checks every value, before the first write."""

import enum
import itertools
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from dkv import errors
from dkv._admin.backup_watch import MARKER as MARKER
from dkv._backup import likeness, saved
from dkv._backup.chains import Progress
from dkv._backup.contents import Contents, Selection
from dkv._backup.reports import Restore
from dkv._backup.rounds import Difference, Ledger, compare
from dkv._backup.saved import ROOT
from dkv._backup.spool import Spool
from dkv._backup.state import DEFAULTS, State
from dkv._client import patterns
from dkv._client.addresses import DATABASES, database_of
from dkv._client.encoding import VALUE_MAX
from dkv._client.listing import START
from dkv._closing import Closing
from dkv._transfer import _large
from dkv._transfer._batches import BATCH_BYTES, BATCH_RECORDS, batches
from dkv._transfer._destination import Columns, Destination
from dkv._transfer._exports import RECEIPTS, Record
from dkv._transfer._revival import revived
from dkv._transfer._rows import KEY_MAX, NEW, shown
from dkv.snapshots import Snapshot


class Mode(enum.Enum):
    """What a restore does about the keys that the cluster has."""

    EMPTY = "there must be none"
    MISSING = "they stay"
    REWIND = "they return to the moment"


@dataclass
class Scope:
    """The keys that a restore may touch: `prefix` followed by a name that matches `match`."""

    match: bytes | None = None
    database: int | None = None
    prefix: bytes = b""

    def __post_init__(self) -> None:
        database_of("", self.database)
        if len(self.prefix + MARKER) > KEY_MAX:
            raise errors.InvalidArgumentError(
                f"--prefix leaves no room: a key has at most {KEY_MAX:,} bytes"
            )
        self.start, self._matches = patterns.compile(b"*" if self.match is None else self.match)
        self.is_whole = self.match is None and self.database is None and not self.prefix

    def has(self, database: int, name: bytes) -> bool:
        """Whether it covers the key that has this name in the archive."""
        return self.database in (None, database) and self._matches(name) and name != MARKER

    @property
    def selection(self) -> Selection | None:
        """Which keys to load from the archive; None for all."""
        return None if self.match is None and self.database is None else self.has

    @property
    def only_name(self) -> bytes:
        """The pattern if it has no wildcards; otherwise empty."""
        return self.start if self.start == self.match and len(self.start) <= KEY_MAX else b""

    def renamed(self, name: bytes) -> bytes:
        """The name with the prefix."""
        if len(self.prefix) + len(name) > KEY_MAX:
            raise errors.InvalidArgumentError(
                f"with the prefix, the key {shown(name)} has more than {KEY_MAX:,} bytes"
            )
        return self.prefix + name

    def existing(self, snapshot: Snapshot) -> Iterator[tuple[int, bytes]]:
        """The database and name, without the prefix, of each key of the cluster that it covers."""
        for database in sorted(snapshot._databases) if self.database is None else [self.database]:
            for key, *_ in snapshot._pages(database, self.prefix + self.start, False).items(START):
                if self.has(database, name := key[len(self.prefix) :]):
                    yield database, name


class Plan(Closing):
    """The writes of a restore, in temporary files, and their numbers in `report`."""

    def __init__(
        self, contents: Contents, to: Destination, scope: Scope, mode: Mode, ttl_ms: int
    ) -> None:
        self._ttl_ms = ttl_ms
        self._contents, self._to, self._scope, self._mode = contents, to, scope, mode
        self.report = Restore._of(contents.head.history)
        self.report.omitted_caches = contents.omitted
        databases = range(DATABASES) if scope.database is None else (0, scope.database)
        self.report.during_restore = any(contents.ledger.entry(MARKER, one) for one in databases)
        self.small = Spool()
        """Each item is a database, followed by the fields of `Columns`."""

        self.large = Spool()
        """The name, root, expiry time, type and database of each key that needs many requests."""

        self.deletions = Spool()
        """Pairs of a database and some keys."""

        self.receipts = Spool()
        """Lists of keys with their values."""

        self._now_ms = 0
        self._kept_strings: list[tuple[int, bytes]] = []
        self._digests: set[bytes] = set()
        self._open: dict[int, Columns] = {}
        self._open_bytes = 0

    def close(self) -> None:
        """Deletes the temporary files."""
        for spool in (self.small, self.large, self.deletions, self.receipts):
            spool.close()

    def make(self, progress: Progress) -> None:
        """Compares the moment with the cluster."""
        scope, chunks = self._scope, self._contents.chunks
        with self._to.client.snapshot() as snapshot:
            self._now_ms = max(round(snapshot.time * 1000), self._contents.head.time_ms)
            existing = set(itertools.islice(scope.existing(snapshot), None if scope.prefix else 1))
            if scope.is_whole and self._mode != Mode.MISSING:
                self._plan_receipts(snapshot)
        if existing and self._mode == Mode.EMPTY and not self.report.resumed:
            raise not_empty(scope, *existing.pop())
        if scope.prefix:
            sorting = self._by_name(existing)
        elif existing:
            sorting = self._by_digest(progress)
        else:
            sorting = ((saved.records_in(chunk), ()) for chunk in chunks)
        for number, (missing, changed) in enumerate(sorting, 1):
            self.report.created += self._write(self._chosen(missing))
            self._plan_changed(self._chosen(changed))
            progress("planning", number / len(chunks), self.report.created + self.report.replaced)
        self._flush()
        self.report.kept += self._kept_strings
        if scope.is_whole:
            self._plan_state(State.of(self._to.client), self._contents.state)

    def revived(self, whole: Record) -> Record:
        """The record as it is to be written."""
        return revived(whole, self._now_ms, self._ttl_ms)

    # ---- which keys differ: these yield the missing and the changed records of each chunk ----

    def _by_digest(self, progress: Progress) -> Iterator[tuple[Iterable[Record], Iterable[Record]]]:
        ledger = self._contents.ledger
        digest = None if self._mode == Mode.EMPTY else likeness.digest
        found = compare(
            self._to.client, ledger, lambda at: progress("comparing", at, len(ledger)), digest
        )
        self._digests = found.digests
        for chunk in self._contents.chunks:
            self._add_expired(chunk, found)
            yield (
                saved.records_in(found.missing.select(chunk, Ledger())),
                saved.records_in(found.changed.select(chunk, Ledger())),
            )
        self._delete(self._chosen(_named(found.surplus())))

    def _add_expired(self, chunk: bytes, found: Difference) -> None:
        """Stores keep an expired key for a while, so the comparison finds it unchanged."""
        for one in saved.records_in(chunk):
            if 0 < one.expires_ms <= self._now_ms and not found.changed.entry(
                one.key, one.database
            ):
                found.missing.apply(self._contents.ledger.entry(one.key, one.database) or b"")

    def _by_name(
        self, existing: set[tuple[int, bytes]]
    ) -> Iterator[tuple[Iterable[Record], Iterable[Record]]]:
        """A prefix changes the hashes of keys, so digests cannot be compared."""
        for chunk in self._contents.chunks:
            sides: tuple[list[Record], list[Record]] = [], []
            for record in saved.records_in(chunk):
                sides[(record.database, record.key) in existing].append(record)
                existing.discard((record.database, record.key))
            if self._mode == Mode.REWIND:
                self._check_prefix(self._chosen(sides[0]))
            yield sides
        self._delete(_named(existing))

    def _check_prefix(self, records: Iterable[Record]) -> None:
        """Someone who takes --prefix for a filter would lose the very keys they want back."""
        prefix = self._scope.prefix
        if key := next((one.key for one in records if one.key.startswith(prefix)), None):
            raise errors.InvalidArgumentError(
                f"--prefix is put before each key, so {shown(key)} would become "
                f"{shown(prefix + key)}; to choose keys, use --match"
            )

    def _chosen(self, records: Iterable[Record]) -> Iterable[Record]:
        if self._scope.is_whole:
            return (one for one in records if one.key != MARKER)
        return (one for one in records if self._scope.has(one.database, one.key))

    # ---- what happens to them ----

    def _plan_changed(self, records: Iterable[Record]) -> None:
        if self._mode == Mode.REWIND:
            records = list(records)
            self._delete(one for one in records if self._has_expired(one.expires_ms))
            self.report.replaced += self._write(records)
            return
        for one in records:
            if self._was_interrupted(one):
                self.report.created += self._write([one])
            elif self._mode == Mode.MISSING and self._differs(one):
                kept = self.report.kept if one.type % ROOT else self._kept_strings
                kept.append((one.database, self._scope.renamed(one.key)))

    def _differs(self, record: Record) -> bool:
        """Whether a rewind would write this key, which the cluster has."""
        if self._has_expired(record.expires_ms) or not (whole := self._contents.completed(record)):
            return False
        if self._scope.prefix:
            renamed = whole._replace(key=self._scope.renamed(whole.key))
            return not likeness.equals_live(renamed, self._to)
        return not likeness.is_in_cluster(record, whole, self._digests, self._to)

    def _was_interrupted(self, record: Record) -> bool:
        """Whether the cluster has only the beginning of this key."""
        if record.type < ROOT:
            return False
        client, key = self._to.client_of(record.database), self._scope.renamed(record.key)
        return _large.absence(client, key, is_large=True) is not None

    def _has_expired(self, expires_ms: int) -> bool:
        return 0 < expires_ms <= (self._contents.head.time_ms if self._ttl_ms else self._now_ms)

    def _write(self, records: Iterable[Record]) -> int:
        """Plans to write those that are still alive and differ, and returns their number."""
        count, has_prefix = 0, bool(self._scope.prefix)
        for record in records:
            name, value, _, expires_ms, kind, database = record[:6]
            if expires_ms and self._has_expired(expires_ms):
                self.report.expired += expires_ms > self._contents.head.time_ms
                continue
            key = self._scope.renamed(name) if has_prefix else name
            if not (whole := self._contents.completed(record) if kind >= ROOT else record):
                self.report.unfinished.append(name)
                continue
            if self._digests and likeness.is_in_cluster(record, whole, self._digests, self._to):
                continue
            self.report.revived += (is_revived := 0 < expires_ms <= self._now_ms)
            if kind >= ROOT:
                if whole.parts or len(whole.value) > VALUE_MAX:
                    self.large.add((name, value, expires_ms, kind, database))
                    count += 1
                    continue
                value, kind = whole.value, int(whole.type)
            if database not in self._open:
                self._open[database] = Columns([], [], [], [])
            keys, values, ends, types = self._open[database]
            keys.append(key)
            values.append(value)
            ends.append(self._now_ms + self._ttl_ms if is_revived else expires_ms)
            types.append(kind)
            count += 1
            self._open_bytes += len(key) + len(value)
            if len(keys) == BATCH_RECORDS or self._open_bytes >= BATCH_BYTES:
                self._flush()
        return count

    def _flush(self) -> None:
        for database, columns in self._open.items():
            self.small.add((database, *columns))
        self._open, self._open_bytes = {}, 0

    def _delete(self, records: Iterable[Record]) -> None:
        for batch in batches(records) if self._mode == Mode.REWIND else ():
            self.deletions.add((batch[0].database, [self._scope.renamed(one.key) for one in batch]))
            self.report.deleted += len(batch)

    def _plan_receipts(self, snapshot: Snapshot) -> None:
        """The transactions after the moment are undone, so their ids must work again.

        A retry gives a receipt a new version too, so this can include earlier transactions.
        """
        for page in snapshot._pages(RECEIPTS, b"").pages(START):
            if later := [item[:2] for item in page.items if item[2].time >= self.report.time]:
                self.receipts.add(later)
                self.report.receipts += len(later)

    def _plan_state(self, now: State, then: State) -> None:
        for name, default in DEFAULTS.items() if self._mode != Mode.MISSING else ():
            old, new = now.settings.get(name, default), then.settings.get(name, default)
            if old != new:
                self.report.settings[name] = old, new
        for library in sorted(now.libraries | then.libraries):
            present, wanted = now.libraries.get(library), then.libraries.get(library)
            if present is None:
                self.report.libraries[library.decode()] = "create"
            elif present != wanted and self._mode != Mode.MISSING:
                self.report.libraries[library.decode()] = "replace" if wanted else "delete"


def _named(keys: Iterable[tuple[int, bytes]]) -> Iterator[Record]:
    return (Record(name, b"", NEW, database=database) for database, name in keys)


def not_empty(scope: Scope, database: int, name: bytes) -> errors.Error:
    """The error for a key that is in the way of a plain restore."""
    what, whose = ("cluster", "all") if scope.is_whole else ("selection", "its")
    return errors.PreconditionError(
        f"the {what} is not empty: database {database} has the key {shown(scope.prefix + name)}; "
        f"add --rewind to undo {whose} changes since the moment, or --missing to bring back only "
        "deleted keys"
    )
