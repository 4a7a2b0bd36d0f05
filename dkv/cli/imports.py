"""The command `dkv import`."""

import contextlib
import functools
import io
import itertools
import os
import sys
import time
import unicodedata
from array import array
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO

import click

import dkv
from dkv import errors
from dkv._addresses import database_of
from dkv._commands import connection_options, database_option
from dkv._encoding import NAMES
from dkv._timeout import ttl_milliseconds
from dkv._transfer import _exports, _from_redis, _imports, _storing
from dkv._transfer._exporting import Report
from dkv._transfer._exports import RECEIPTS, Record
from dkv._transfer._rows import KEY_MAX, NEW, Reading, now_ms, shown
from dkv.cli.common import (
    EXIT_OTHER,
    FILE,
    LEVELS,
    Level,
    clients,
    counted,
    progress,
)
from dkv.cli.keys import seconds_of

BATCH_RECORDS = 5000
BATCH_BYTES = 16 << 20

ATTEMPTS = 20
PAUSE_S = 0.5
"""How often the import retries records that a node refused, and the pause between attempts."""

RECENT_KEYS = 1 << 20
"""The import notices a repeated key among about this many, which bounds its memory."""

RECEIPTS_LEVEL = 3
"""The feature level at which nodes take the receipts of a backup."""

EXAMPLES = 3
"""The keys that a dry run shows."""


def _batches(records: Iterable[Record]) -> Iterator[list[Record]]:
    """Each batch has the records of one database."""
    batches: dict[int, list[Record]] = {}
    count = size = 0
    for record in records:
        batches.setdefault(record.database, []).append(record)
        count += 1
        size += len(record.key) + (record.parts.size if record.parts else len(record.value))
        if count == BATCH_RECORDS or size >= BATCH_BYTES:
            yield from batches.values()
            batches, count, size = {}, 0, 0
    yield from batches.values()


def _store(client: "dkv.Client", batch: list[Record], write: Level, as_new: bool) -> int:
    """Stores the records and returns how many are now the newest of their keys.

    Storing a record again does no harm, so this repeats what failed.
    """
    newest = 0
    for left in reversed(range(ATTEMPTS)):
        results = _storing.store(client, batch, write, as_new=as_new)
        newest += results.count(True)
        failures = [result for result in results if isinstance(result, errors.Error)]
        if not failures:
            return newest
        temporary = (errors.UnavailableError, errors.TimeoutError, errors.BusyError)
        lasting = [failure for failure in failures if not isinstance(failure, temporary)]
        if lasting or not left:
            raise (lasting or failures)[0]
        pairs = zip(batch, results, strict=True)
        batch = [record for record, result in pairs if isinstance(result, errors.Error)]
        time.sleep(PAUSE_S)
    return newest


def _without_parts(ended: Record) -> Record:
    """The value of an expired key does not matter. Parts would make it a new write, which would
    outrank a later backup in which the key is alive."""
    return ended._replace(parts=None, type=0) if ended.parts else ended


class _Import:
    """Stores records, and counts what becomes of them."""

    outcome = "imported"

    def __init__(
        self, store: Callable[[list[Record]], int], restore: bool, reading: Reading
    ) -> None:
        """`store` takes records of one database, and returns how many are now the newest."""
        self.store, self.restore, self.reading = store, restore, reading
        self.imported = self.outdated = self.expired = self.receipts = 0

    def run(self, records: Iterable[Record], share: Callable[[], float], report: Report) -> None:
        """Stores all records. Of several new writes of a key, the last one stays."""
        for batch in _batches(records):
            now = now_ms()
            if batch[0].database == RECEIPTS:
                self._take_receipts([record for record in batch if record.expires_ms > now])
                continue
            # A batch is written in any order, so it may have only one new write of each key.
            alive: dict[object, Record] = {}
            ended: list[Record] = []
            for record in batch:
                is_new = self.restore or record.version == NEW
                if not 0 < record.expires_ms <= now:
                    alive[record.key if is_new else (record.key, record.version)] = record
                    continue
                self._count_expired(record)
                if record.version != NEW:  # from a backup: it replaces older values of its key
                    ended.append(_without_parts(record))
            if ended:
                self.store(ended)
            if alive:
                newest = self.store(list(alive.values()))
                self.imported += len(alive)
                self.outdated += len(alive) - newest
            report("importing", share(), self.imported)

    def _take_receipts(self, receipts: list[Record]) -> None:
        if receipts:
            self.store(receipts)
        self.receipts += len(receipts)

    def _count_expired(self, record: Record) -> None:
        if not self.expired:
            when = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(record.expires_ms // 1000))
            self.reading.note("expired", f"the key {shown(record.key)} expired at {when}")
        self.expired += 1

    def __str__(self) -> str:
        more = f" and {counted(self.receipts, 'receipt', 'receipts')}" if self.receipts else ""
        text = f"{counted(self.imported, 'key', 'keys')}{more} {self.outcome}"
        if self.outdated:
            text += f"; newer values or deletions stay for {self.outdated:,} of them"
        if self.expired:
            text += f"; {counted(self.expired, 'key', 'keys')} had already expired"
        return text


class _DryRun(_Import):
    """Counts like an import, and keeps the first records instead of storing them."""

    outcome = "would be imported"

    def __init__(self, restore: bool, reading: Reading) -> None:
        super().__init__(self._keep, restore, reading)
        self.examples: list[str] = []

    def _keep(self, records: list[Record]) -> int:
        now = now_ms()
        keys = (record for record in records if record.database != RECEIPTS)
        alive = (record for record in keys if not 0 < record.expires_ms <= now)
        for record in itertools.islice(alive, EXAMPLES - len(self.examples)):
            value = f"a {NAMES[record.type]}" if record.type else shown(record.value)
            text = f"{shown(record.key)} = {value}"
            if record.database:
                text += f", in database {record.database}"
            if record.expires_ms:
                text += f", expires in {round((record.expires_ms - now) / 1000):,} s"
            self.examples.append(text)
        return len(records)

    def __str__(self) -> str:
        return "\n  ".join([f"{super().__str__()}; nothing was written", *self.examples])


def _looks_like_another(key: bytes) -> bool:
    text = key.decode(errors="replace")
    return "\xa0" in text or not unicodedata.is_normalized("NFC", text)


def _noting_keys(records: Iterable[Record], reading: Reading) -> Iterator[Record]:
    """Notes keys that come twice, and keys that nobody would find by typing them."""
    hashes = array("q", [-1]) * RECENT_KEYS
    for record in records:
        code = hash(record.key) ^ record.database
        if hashes[code % RECENT_KEYS] == code and "repeats" not in reading.notes:
            reading.note(
                "repeats", f"keys such as {shown(record.key)} come more than once; the last stays"
            )
        hashes[code % RECENT_KEYS] = code
        if not record.key.isascii() and record.version == NEW and _looks_like_another(record.key):
            reading.note(
                "spelling",
                f"keys such as {shown(record.key)} have no-break spaces or separate accents, so "
                "they differ from the same words typed on a keyboard",
            )
        yield record


def _mixing(database: int) -> errors.Error:
    return errors.InvalidArgumentError(
        f"the source has several databases, which would be mixed in database {database}: import it "
        "without naming a database, or one database at a time"
    )


def _into(database: int | None, records: Iterable[Record]) -> Iterator[Record]:
    """Moves the records of one database to another; with None, each stays in its own."""
    if database is None:
        yield from records
        return
    for place, (_, some) in enumerate(itertools.groupby(records, lambda one: one.database)):
        if place:
            raise _mixing(database)
        yield from (record._replace(database=database) for record in some)


@dataclass(frozen=True)
class _Changes:
    """What the options change in each record."""

    database: int | None
    prefix: bytes
    ttl_ms: int
    restore: bool
    reading: Reading

    def apply(self, records: Iterable[Record]) -> Iterator[Record]:
        """The records as they are to be stored."""
        if self.prefix or self.database is not None:
            records = filter(self._is_key, records)
        moved = _into(self.database, records)
        return map(self._changed, moved) if self.prefix or self.ttl_ms else moved

    def _is_key(self, record: Record) -> bool:
        if record.database == RECEIPTS:
            self.reading.note(
                "receipts",
                "the receipts are left out, because the keys get another prefix or database",
            )
        return record.database != RECEIPTS

    def _changed(self, record: Record) -> Record:
        if record.database == RECEIPTS:
            return record
        if len(key := self.prefix + record.key) > KEY_MAX:
            raise errors.InvalidArgumentError(
                f"with the prefix, the key {shown(record.key)} has {len(key):,} bytes; the limit "
                f"is {KEY_MAX:,}"
            )
        if self.ttl_ms and record.version != NEW and not self.restore:
            # Replicas could never settle two records that differ, but have the same version.
            raise errors.InvalidArgumentError(
                "--ttl changes the keys of a backup, so they become new writes: add --restore"
            )
        end_ms = record.expires_ms or (now_ms() + self.ttl_ms if self.ttl_ms else 0)
        return record._replace(key=key, expires_ms=end_ms)


def _target(connect: str | None, database: int | None) -> int | None:
    """The database for all keys. Many URLs end with /0, which therefore names none."""
    if database is not None:
        return database
    return database_of(connect or os.environ.get("DKV_CONNECT", "")) or None


def _file_records(
    file: BinaryIO, reading: Reading, changes: _Changes, report: Report
) -> tuple[Iterator[Record], Callable[[], float], bool]:
    """The records, which share of them was read, and whether receipts are known to be among them.

    Checks all first, unless this is a pipe.
    """
    start = size = 0
    has_receipts = False

    def share() -> float:
        return file.tell() / size if size else 0.0

    if file.seekable():
        start, size = file.tell(), file.seek(0, os.SEEK_END)
        file.seek(start)
        for count, record in enumerate(changes.apply(_imports.read(file, reading))):
            has_receipts |= record.database == RECEIPTS
            if count % BATCH_RECORDS == 0:
                report("checking", share(), count)
        file.seek(start)
    return _noting_keys(changes.apply(_imports.read(file, reading)), reading), share, has_receipts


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


def _storer(
    stack: contextlib.ExitStack,
    connect: str | None,
    timeout: float,
    database: int | None,
    write: Level,
    restore: bool,
    has_receipts: bool,
) -> Callable[[list[Record]], int]:
    """The function with which an import stores its batches. `stack` closes the clients."""
    client_of = clients(stack, connect, timeout)
    client_of(database or 0)  # so that a missing cluster is an error for any source
    check = functools.cache(lambda: _check_nodes_know_receipts(client_of(0)))
    if has_receipts:
        check()

    def store(batch: list[Record]) -> int:
        if batch[0].database == RECEIPTS:
            check()  # for a pipe
            return _store(client_of(0), batch, write, as_new=False)
        return _store(client_of(batch[0].database), batch, write, restore)

    return store


def _encoding(name: str) -> str:
    try:
        io.TextIOWrapper(io.BytesIO(), name)
    except LookupError:
        raise ValueError(f"{name!r} is no encoding, such as cp1252 or shift_jis") from None
    return name


@click.command("import")
@click.argument("file", type=FILE, metavar="SOURCE")
@click.option("--key", metavar="COLUMN", help="The column or JSON field with the keys.")
@click.option(
    "--value",
    metavar="COLUMN",
    help="The column or JSON field with the values. [default with --key: the whole row, as JSON]",
)
@click.option("--encoding", type=_encoding, metavar="NAME", help="Of a file that is not UTF-8.")
@click.option("--keep-spaces", is_flag=True, help="Keep the spaces around the cells of a table.")
@click.option("--prefix", default="", metavar="PREFIX", help="Put this before each key.")
@click.option(
    "--ttl",
    type=seconds_of,
    metavar="TIME",
    help="Keys without an expiry of their own expire after this time: seconds, or 10m, 1h30m, 7d.",
)
@click.option(
    "--dry-run",
    is_flag=True,
    help="Read and check all of SOURCE, and show its first keys. Writes nothing, and needs no "
    "cluster.",
)
@click.option(
    "--restore",
    is_flag=True,
    help="Undo later changes and deletions of the keys in a backup. This also restores locks that "
    "were held during the export, unless they have expired.",
)
@click.option(
    "--write",
    type=LEVELS,
    default="all",
    show_default=True,
    help="How many replicas must confirm each value: quorum or all.",
)
@database_option("Store all keys in this database. [default: each in that of its source]")
@connection_options
def import_command(
    file: str,
    key: str | None,
    value: str | None,
    encoding: str | None,
    keep_spaces: bool,
    prefix: str,
    ttl: float | None,
    dry_run: bool,
    restore: bool,
    write: Level,
    database: int | None,
    connect: str | None,
    timeout: float,
) -> None:
    """Load a backup, JSON lines, CSV, or the keys of a running Redis.

    \b
    dkv import backup.dkv               a file from `dkv export`
    dkv import data.jsonl               lines such as {"key": "a", "value": 1, "ttl": 60}
    dkv import users.csv --key id       each row becomes a JSON object
    dkv import orders.csv --key id --prefix order: --ttl 7d --dry-run
    dkv import prices.tsv.gz --key item --value price
    dkv import redis://host:6379        all its databases; with /1 only that one

    SOURCE "-" is the standard input. Keys that are not in SOURCE do not change. An import can be
    repeated, for example after an error.

    With a backup, a key that was written or deleted after the export stays as it is, unless you use
    --restore. But nodes forget a deletion after some minutes: then the key comes back. All other
    sources overwrite their keys: give each table its own --prefix if their ids overlap.

    A file with an error is refused before anything is written. From a pipe, the keys before that
    place may have been imported. If Redis has keys that dkv cannot take as they are, such as hashes
    with fields that expire, the others are imported, and the exit status is 5. If Redis restarts or
    fails over meanwhile, the import fails.
    """
    reading = Reading(key, value, encoding, keep_spaces)
    redis = None
    job: _Import | None = None
    if _from_redis.is_url(file) and reading != Reading():
        raise click.UsageError("--key, --value, --encoding and --keep-spaces are only for files")
    database = _target(connect, database)
    ttl_ms = ttl_milliseconds(ttl, "--ttl")
    changes = _Changes(database, os.fsencode(prefix), ttl_ms, restore, reading)
    if len(changes.prefix) >= KEY_MAX:
        raise click.UsageError(f"--prefix leaves no room: a key has at most {KEY_MAX:,} bytes")
    try:
        with progress("keys") as report, contextlib.ExitStack() as stack:
            if _from_redis.is_url(file):
                redis = stack.enter_context(
                    _from_redis.opened(file, timeout, reading, changes.prefix)
                )
                if database is not None and len(redis.databases) > 1:
                    raise _mixing(database)
                records = changes.apply(redis.records(any_database=database is not None))
                share, has_receipts = redis.share, False
            else:
                data = (
                    sys.stdin.buffer if file == "-" else stack.enter_context(Path(file).open("rb"))
                )
                records, share, has_receipts = _file_records(data, reading, changes, report)
            if dry_run:
                job = _DryRun(restore, reading)
            else:
                store = _storer(stack, connect, timeout, database, write, restore, has_receipts)
                job = _Import(store, restore, reading)
            job.run(records, share, report)
    except errors.Error as error:
        if job and not dry_run:
            error.message += f"; imported before: {counted(job.imported, 'key', 'keys')}"
        raise
    click.echo(job, err=True)
    for note in reading.notes.values():
        click.echo(f"dkv: {note}", err=True)
    if redis and redis.refused:
        total = counted(redis.refused.total(), "key", "keys")
        click.echo(
            "\n  ".join([f"dkv: {total} could not be imported:", *redis.refusals()]), err=True
        )
        raise SystemExit(EXIT_OTHER)
