"""Imports a file or a running Redis, for `dkv import` and `dkv.backup.import_file`."""

import contextlib
import enum
import functools
import itertools
import os
import shutil
import tempfile
import time
import unicodedata
from array import array
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import BinaryIO, TypeAlias

import dkv
from dkv import errors
from dkv._transfer import _exports, _from_redis, _imports, _libraries, _storing
from dkv._transfer._batches import BATCH_RECORDS, batches, repeating
from dkv._transfer._continuity import Continuity
from dkv._transfer._destination import Destination
from dkv._transfer._exporting import Report
from dkv._transfer._exports import RECEIPTS, Record
from dkv._transfer._extent import Extent
from dkv._transfer._mirror import Mirror, mixing
from dkv._transfer._parts import NAMES
from dkv._transfer._revival import revived
from dkv._transfer._rows import KEY_MAX, NEW, Reading, now_ms, shown
from dkv._transfer._surplus import Surplus
from dkv._views.report import counted

RECENT_KEYS = 1 << 20
"""The import notices a repeated key among about this many, which bounds its memory."""

RECEIPTS_LEVEL = 3
"""The feature level at which nodes take the receipts of a backup."""

EXAMPLES = 3
"""The keys that a dry run shows."""

NAMED = 10
"""The skipped keys that an import names."""

Store: TypeAlias = Callable[[list[Record]], list[Record]]
"""Takes records of one database, and returns those that it has skipped."""


class Mode(enum.Enum):
    """What an import does to the keys that the cluster has, or has had."""

    KEEP_NEWER = enum.auto()
    """Writes and deletions after a backup stay. Other sources overwrite their keys."""

    RESTORE = enum.auto()
    """All records are new writes."""

    MISSING = enum.auto()
    """All keys that exist stay. The other records are new writes."""


def _without_parts(ended: Record) -> Record:
    """The value of an expired key does not matter. Parts would make it a new write, which would
    outrank a later backup in which the key is alive."""
    return (
        ended._replace(parts=None, type=0, expires_ms=ended.vanishes_ms) if ended.parts else ended
    )


class Job:
    """Stores records, and counts what becomes of them."""

    verb = ""

    def __init__(self, store: Store, mode: Mode, reading: Reading, log: BinaryIO | None) -> None:
        """`log` gets the keys that were skipped."""
        self.store, self.mode, self.reading, self.log = store, mode, reading, log
        self.imported = self.skipped = self.expired = self.receipts = self.libraries = 0
        self.deleted: int | None = None
        self.some_skipped: list[str] = []

    def run(self, records: Iterable[Record], share: Callable[[], float], report: Report) -> None:
        """Stores all records. Of several new writes of a key, the last one stays, or the first
        one if only missing keys are written."""
        for batch in batches(records):
            now = now_ms()
            if batch[0].database == RECEIPTS:
                self._take_receipts([record for record in batch if record.expires_ms > now])
                continue
            # A batch is written in any order, so it may have only one new write of each key.
            alive: dict[object, Record] = {}
            ended: list[Record] = []
            for record in batch:
                is_new = self.mode != Mode.KEEP_NEWER or record.version == NEW
                if 0 < record.vanishes_ms <= now:
                    self._count_expired(record)
                    # From a backup, it replaces older values of its key.
                    if record.version != NEW and self.mode != Mode.MISSING:
                        ended.append(_without_parts(record))
                elif self.mode != Mode.MISSING or record.key not in alive:
                    alive[record.key if is_new else (record.key, record.version)] = record
            if ended:
                self.store(ended)
            if alive:
                self._take_keys(list(alive.values()))
            report("importing", share(), self.imported)

    def load(self, loader: _libraries.Loader, codes: _libraries.Codes | None) -> None:
        """Stores the libraries of functions."""
        loader.load(codes)
        self.libraries = len((codes or {}).keys() - loader.kept - loader.refused.keys())

    def delete_surplus(
        self, mirror: Mirror | Surplus, check: Callable[[], None], report: Report
    ) -> None:
        """Deletes the keys that the source lacks, unless `check` raises an error."""
        self.deleted = 0
        for database, keys in mirror.surplus():
            check()
            self._delete(mirror, database, keys)
            self.deleted += len(keys)
            report("deleting", 1.0, self.deleted)

    def _delete(self, mirror: Mirror | Surplus, database: int, keys: list[bytes]) -> None:
        mirror.delete(database, keys)

    def _take_keys(self, records: list[Record]) -> list[Record]:
        """Returns those that were skipped."""
        skipped = self.store(records)
        self.imported += len(records) - len(skipped)
        self.skipped += len(skipped)
        self.some_skipped += (shown(one.key) for one in skipped[: NAMED - len(self.some_skipped)])
        if self.log:
            self.log.writelines(one.key + b"\n" for one in skipped)
        return skipped

    def _take_receipts(self, receipts: list[Record]) -> None:
        if receipts:
            self.store(receipts)
        self.receipts += len(receipts)

    def _count_expired(self, record: Record) -> None:
        if not self.expired:
            when = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(record.vanishes_ms // 1000))
            self.reading.note("expired", f"the key {shown(record.key)} expired at {when}")
        self.expired += 1

    def __str__(self) -> str:
        more = f" and {counted(self.receipts, 'receipt', 'receipts')}" if self.receipts else ""
        if self.libraries:
            more += f" and {counted(self.libraries, 'library', 'libraries')}"
        text = f"{counted(self.imported, 'key', 'keys')}{more} {self.verb}imported"
        if self.skipped:
            text += f"; {counted(self.skipped, 'key', 'keys')} {self.verb}skipped"
        if self.deleted is not None:
            text += f"; {counted(self.deleted, 'key', 'keys')} {self.verb}deleted"
        if self.expired:
            text += f"; {counted(self.expired, 'key', 'keys')} had already expired"
        return text

    def remarks(self) -> Iterator[str]:
        """Which keys were skipped and why, and what the user can do about it."""
        if not self.skipped:
            return
        names = ", ".join(self.some_skipped)
        if self.skipped > NAMED:
            names += ", ..." if self.log else ", ... (--skipped FILE lists all)"
        if self.mode == Mode.MISSING:
            yield f"these keys exist, and stay as they are: {names}"
        else:
            yield f"these keys were written or deleted after the backup, and stay so: {names}"
            yield (
                "to bring back the deleted keys and keep all that exist, add --missing; to undo "
                "the later writes too, add --restore"
            )


class _DryRun(Job):
    """Counts like an import, and keeps the first records. Its `store` must write nothing."""

    verb = "would be "

    def __init__(self, store: Store, mode: Mode, reading: Reading, log: BinaryIO | None) -> None:
        super().__init__(store, mode, reading, log)
        self.examples: list[str] = []
        self.doomed: list[str] = []

    def load(self, loader: _libraries.Loader, codes: _libraries.Codes | None) -> None:
        """Counts those that are small enough."""
        loader.check_sizes(codes or {})
        self.libraries = len(codes or ()) - len(loader.refused)

    def _delete(self, mirror: Mirror | Surplus, database: int, keys: list[bytes]) -> None:
        for key in keys[: EXAMPLES - len(self.doomed)]:
            number = mirror.target_of(database)
            where = f", in database {number}" if number else ""
            self.doomed.append(f"{shown(mirror.prefix + key)} would be deleted{where}")

    def _take_keys(self, records: list[Record]) -> list[Record]:
        skipped = super()._take_keys(records)
        now, left_out = now_ms(), {record.key for record in skipped}
        taken = (record for record in records if record.key not in left_out)
        for record in itertools.islice(taken, EXAMPLES - len(self.examples)):
            value = f"a {NAMES[record.type]}" if record.type else shown(record.value)
            text = f"{shown(record.key)} = {value}"
            if record.database:
                text += f", in database {record.database}"
            if record.expires_ms:
                text += f", expires in {round((record.expires_ms - now) / 1000):,} s"
            self.examples.append(text)
        return skipped

    def __str__(self) -> str:
        return "\n  ".join(
            [f"{super().__str__()}; nothing was written", *self.examples, *self.doomed]
        )


def _looks_like_another(key: bytes) -> bool:
    text = key.decode(errors="replace")
    return "\xa0" in text or not unicodedata.is_normalized("NFC", text)


def _noting_keys(records: Iterable[Record], reading: Reading, mode: Mode) -> Iterator[Record]:
    """Notes keys that come twice, and keys that nobody would find by typing them."""
    hashes = array("q", [-1]) * RECENT_KEYS
    stays = "the first stays" if mode == Mode.MISSING else "the last stays"
    for record in records:
        code = hash(record.key) ^ record.database
        if hashes[code % RECENT_KEYS] == code and "repeats" not in reading.notes:
            reading.note(
                "repeats", f"keys such as {shown(record.key)} come more than once; {stays}"
            )
        hashes[code % RECENT_KEYS] = code
        if not record.key.isascii() and record.version == NEW and _looks_like_another(record.key):
            reading.note(
                "spelling",
                f"keys such as {shown(record.key)} have no-break spaces or separate accents, so "
                "they differ from the same words typed on a keyboard",
            )
        yield record


def _into(database: int | None, records: Iterable[Record]) -> Iterator[Record]:
    """Moves the records of one database to another; with None, each stays in its own."""
    if database is None:
        yield from records
        return
    for place, (_, some) in enumerate(itertools.groupby(records, lambda one: one.database)):
        if place:
            raise mixing(database)
        yield from (record._replace(database=database) for record in some)


@dataclass(frozen=True)
class Changes:
    """Which records the options choose, and what they change in each."""

    database: int | None
    prefix: bytes
    ttl_ms: int
    mode: Mode
    reading: Reading
    matches: Callable[[bytes], bool] | None
    """Chooses keys by the names that they have in the source."""

    libraries: _libraries.Codes = field(default_factory=dict)
    """Those that `apply` has met."""

    def __post_init__(self) -> None:
        if len(self.prefix) >= KEY_MAX:
            raise errors.InvalidArgumentError(
                f"--prefix leaves no room: a key has at most {KEY_MAX:,} bytes"
            )

    def loader(
        self,
        client_of: Callable[[int], "dkv.Client"],
        redis: _from_redis.Source | None,
        deletes: bool,
    ) -> _libraries.Loader | None:
        """None if the import is only for some keys, or renames them."""
        if self.prefix or self.matches:
            if self.libraries or (redis and _libraries.of_redis(redis.server)):
                self.reading.note("functions", "--prefix and --match leave the functions out")
            return None
        replaces = self.mode != Mode.MISSING if redis else self.mode == Mode.RESTORE
        if redis:
            has_all = redis.server.named_database is None
        else:
            has_all = bool((extent := self.reading.ending.extent) and extent.has_libraries)
        is_whole = has_all and self.database is None
        return _libraries.Loader(client_of, replaces=replaces, deletes=deletes and is_whole)

    def apply(self, records: Iterable[Record]) -> Iterator[Record]:
        """The records as they are to be stored."""
        records = _libraries.taken_out(records, self.libraries)
        if self.prefix or self.database is not None or self.matches:
            records = filter(self._is_chosen, records)
        moved = _into(self.database, records)
        return map(self._changed, moved) if self.prefix or self.ttl_ms else moved

    def _is_chosen(self, record: Record) -> bool:
        if record.database != RECEIPTS:
            return not self.matches or self.matches(record.key)
        why = "--match chooses keys" if self.matches else "the keys get another prefix or database"
        self.reading.note("receipts", f"the receipts are left out, because {why}")
        return False

    def _changed(self, record: Record) -> Record:
        if record.database == RECEIPTS:
            return record
        if len(key := self.prefix + record.key) > KEY_MAX:
            raise errors.InvalidArgumentError(
                f"with the prefix, the key {shown(record.key)} has {len(key):,} bytes; the limit "
                f"is {KEY_MAX:,}"
            )
        if (
            self.prefix
            and record.key.startswith(self.prefix)
            and "prefix" not in self.reading.notes
        ):
            self.reading.notes["prefix"] = (
                f"keys such as {shown(record.key)} have the prefix already, and get it twice: "
                f"{shown(key)}; --prefix is put before each key, and --match chooses keys"
            )
        if self.ttl_ms and record.version != NEW and self.mode == Mode.KEEP_NEWER:
            # Replicas could never settle two records that differ, but have the same version.
            raise errors.InvalidArgumentError(
                "--ttl changes the keys of a backup, so they become new writes: add --restore "
                "or --missing"
            )
        revives = self.ttl_ms and self.mode == Mode.RESTORE and record.version != NEW
        if revives and 0 < record.vanishes_ms <= now_ms():
            self.reading.note("revived", f"--ttl revives expired keys such as {shown(record.key)}")
            record = revived(record, now_ms(), self.ttl_ms)
        end_ms = record.expires_ms or (now_ms() + self.ttl_ms if self.ttl_ms else 0)
        return record._replace(key=key, expires_ms=end_ms)


def _file_records(
    file: BinaryIO, changes: Changes, surplus: Surplus | None, report: Report
) -> tuple[Iterator[Record], Callable[[], float], bool]:
    """The records, which share of them was read, and whether receipts are known to be among them.

    Checks all first, unless this is a pipe.
    """
    start = size = 0
    reading, has_receipts = changes.reading, False

    def share() -> float:
        return file.tell() / size if size else 0.0

    if file.seekable():
        start, size = file.tell(), file.seek(0, os.SEEK_END)
        file.seek(start)
        found = _imports.read(file, reading)
        for count, record in enumerate(changes.apply(surplus.noting(found) if surplus else found)):
            has_receipts |= record.database == RECEIPTS
            if count % BATCH_RECORDS == 0:
                report("checking", share(), count)
        file.seek(start)
    records = changes.apply(_imports.read(file, reading))
    return _noting_keys(records, reading, changes.mode), share, has_receipts


def _check_nodes_know_receipts(client: "dkv.Client") -> None:
    """Earlier versions would only say that there is no such database."""
    known = {node: status for node, status in client.status().items() if status}
    old = [n for n, one in known.items() if one.get("highest_feature_level", 1) < RECEIPTS_LEVEL]
    if old:
        raise errors.PreconditionError(
            f"this export has format {_exports.RECEIPTS_FORMAT}, with receipts, but these nodes "
            f"run an earlier version of dkv: {', '.join(old)}; upgrade all nodes and run "
            "`dkv upgrade finish`, or export without --receipts"
        )


def _storer(to: Destination, mode: Mode, has_receipts: bool) -> Store:
    """The function with which an import stores its batches."""
    check = functools.cache(lambda: _check_nodes_know_receipts(to.client_of(0)))
    if has_receipts:
        check()
    write = {Mode.KEEP_NEWER: to.copy, Mode.RESTORE: to.restore, Mode.MISSING: to.create}[mode]

    def store(batch: list[Record]) -> list[Record]:
        if batch[0].database == RECEIPTS:
            check()  # for a pipe
            return to.copy(0, batch)
        return write(batch[0].database, batch)

    return store


def _looker(client_of: Callable[[int], "dkv.Client"], mode: Mode) -> Store:
    """The same for a dry run."""

    def look(batch: list[Record]) -> list[bool | errors.Error]:
        if mode != Mode.MISSING or batch[0].database == RECEIPTS:
            return [True] * len(batch)
        return _storing.store_missing(client_of(batch[0].database), batch, "all", is_dry=True)

    return functools.partial(repeating, look)


def _loss_check(source: _from_redis.Source) -> Callable[[], None]:
    """A function that raises an error if the source was flushed after this call."""
    continuity = Continuity(source.server) if "run_id" in source.server.info else None

    def check() -> None:
        (continuity or source.server).check()
        if not (continuity and continuity.calls) and source.was_emptied():
            raise errors.PreconditionError(
                f"a database of {source.server.name} has lost all its keys, so the import has "
                "stopped, and dkv keeps its keys; if Redis has the right ones, import again"
            )

    return check


@dataclass
class Importer:
    """Runs one import."""

    to: Destination
    changes: Changes
    report: Report
    dry_run: bool
    skipped: str | None = None
    """The file for the names of skipped keys."""

    loader: _libraries.Loader | None = None
    """Afterwards, it knows which libraries differ from those of the source."""

    @contextlib.contextmanager
    def _job(self, *, has_receipts: bool) -> Iterator[Job]:
        mode, reading = self.changes.mode, self.changes.reading
        if mode == Mode.MISSING or not self.dry_run:
            self.to.client_of(self.changes.database or 0)  # fails without a cluster, for any source
        with Path(self.skipped).open("wb") if self.skipped else contextlib.nullcontext() as log:
            if self.dry_run:
                yield _DryRun(_looker(self.to.client_of, mode), mode, reading, log)
                return
            job = Job(_storer(self.to, mode, has_receipts), mode, reading, log)
            try:
                yield job
            except errors.Error as error:
                error.message += f"; imported before: {counted(job.imported, 'key', 'keys')}"
                if job.deleted:
                    error.message += f"; deleted: {counted(job.deleted, 'key', 'keys')}"
                raise

    def from_redis(self, redis: _from_redis.Source, mirror: Mirror | None) -> Job:
        """With a mirror, this also deletes the keys that Redis lacks."""
        changes = self.changes
        check = _loss_check(redis) if mirror else redis.server.check
        found = redis.records(any_database=changes.database is not None, is_wanted=changes.matches)
        with self._job(has_receipts=False) as job:
            job.run(changes.apply(found), redis.share, self.report)
            if mirror:
                job.delete_surplus(mirror, check, self.report)
            self.loader = changes.loader(self.to.client_of, redis, mirror is not None)
            if self.loader:
                job.load(self.loader, _libraries.of_redis(redis.server))
        return job

    def from_file(self, file: BinaryIO, *, delete: bool, extent: str | None) -> Job:
        """With `delete`, even a pipe is checked to its end before anything changes."""
        changes = self.changes
        if not delete:
            if extent is not None:
                raise errors.InvalidArgumentError("--extent is only for --delete")
            return self._load(file, None)
        if changes.mode != Mode.RESTORE:
            raise errors.InvalidArgumentError(
                "with a file, --delete needs --restore, and excludes --missing"
            )
        named = None if extent is None else Extent.parse(extent)
        surplus = Surplus(self.to, changes.database, changes.prefix, named)
        with surplus.opened():
            if file.seekable():
                return self._load(file, surplus)
            with tempfile.TemporaryFile() as copy:
                shutil.copyfileobj(file, copy)
                copy.seek(0)
                return self._load(copy, surplus)

    def _load(self, file: BinaryIO, surplus: Surplus | None) -> Job:
        changes = self.changes
        records, share, has_receipts = _file_records(file, changes, surplus, self.report)
        if surplus:
            surplus.find(changes.reading, changes.matches, self.report)
        with self._job(has_receipts=has_receipts) as job:
            if surplus:  # first, because it makes room
                job.delete_surplus(surplus, lambda: None, self.report)
            job.run(records, share, self.report)
            self.loader = changes.loader(self.to.client_of, None, surplus is not None)
            if self.loader:
                job.load(self.loader, changes.libraries)
        return job
