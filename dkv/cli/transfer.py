"""The commands `dkv export` and `dkv import`."""

import contextlib
import io
import itertools
import os
import stat
import sys
import tempfile
import time
import unicodedata
from array import array
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import BinaryIO

import click

import dkv
from dkv import _exports, _from_redis, _imports, _storing, _tables, errors
from dkv._commands import connected, connection_options
from dkv._exports import Record
from dkv._listing import START, Form
from dkv._rows import NEW, Reading, now_ms, shown
from dkv.cli.common import EXIT_OTHER, LEVELS, Level, counted, interrupt_on_signals, progress
from dkv.ring import CIRCLE

BATCH_RECORDS = 5000
BATCH_BYTES = 16 << 20

ATTEMPTS = 20
PAUSE_S = 0.5
"""How often the import retries records that a node refused, and the pause between attempts."""

RECENT_KEYS = 1 << 20
"""The import notices a repeated key among about this many, which bounds its memory."""

FILE = click.Path(dir_okay=False, allow_dash=True)

Report = Callable[[str, float, int], None]


# ---- export ----


@contextlib.contextmanager
def _output(path: str) -> Iterator[BinaryIO]:
    """Writes a new file, which replaces an old one only when it is complete and on disk.

    Values may be secret, so only this user may read it, unless the old file had other rights.
    """
    if path == "-":
        yield sys.stdout.buffer
        return
    target = Path(path).resolve()  # a link stays a link
    if target.exists() and not target.is_file():  # a device or a pipe
        with target.open("wb") as file:
            yield file
        return
    descriptor, name = tempfile.mkstemp(".part", f"{target.name}.", target.parent)
    partial = Path(name)
    try:
        with os.fdopen(descriptor, "wb") as file:
            if target.exists():
                partial.chmod(stat.S_IMODE(target.stat().st_mode))
            yield file
            file.flush()
            os.fsync(file.fileno())
        partial.replace(target)
    except BaseException:
        with contextlib.suppress(OSError):
            partial.unlink()
        raise


def _records(client: "dkv.Client", prefix: bytes, report: Report) -> Iterator[Record]:
    done = 0
    for page in client._pages(Form.RECORDS, prefix).pages(START):
        yield from itertools.starmap(Record, page.items)
        done += len(page.items)
        report("exporting", page.next.token / CIRCLE if page.next else 1.0, done)


@click.command("export")
@click.argument("file", type=FILE)
@click.option(
    "--json", "readable", is_flag=True, help="Write lines of JSON, for people and scripts."
)
@click.option("--csv", "as_table", is_flag=True, help="Write a table, for spreadsheets.")
@click.option("--prefix", default="", metavar="PREFIX", help="Only the keys that begin with this.")
@connection_options
def export_command(
    file: str, readable: bool, as_table: bool, prefix: str, connect: str | None, timeout: float
) -> None:
    """Back up all keys and values to FILE, which only you can read if it is new.

    FILE "-" is the standard output. The cluster may be in use: each value is one that its key had
    during the export. If a write was confirmed at level quorum only, it may be missing until all
    replicas have it; `dkv verify` says whether they do.

    A table is no backup: it has no versions, and an import cannot notice that rows are missing.
    Rows that a spreadsheet would run as formulas, or that are no text, are percent-encoded.
    """
    if readable and as_table:
        raise click.UsageError("give only one of --json and --csv")
    interrupt_on_signals()  # so that no incomplete file remains
    write: Callable[[Iterable[Record], _exports.Write], int] = _exports.write_compact
    if readable or as_table:
        write = _exports.write_readable if readable else _tables.write
    with connected(connect, timeout) as client, progress("keys") as report, _output(file) as out:
        count = write(_records(client, os.fsencode(prefix), report), out.write)
    click.echo(f"{counted(count, 'key', 'keys')} exported", err=True)
    if not count and "*" in prefix:
        click.echo("dkv: --prefix takes the beginning of the keys, without *", err=True)
    if file.lower().endswith(".csv") and not as_table:
        click.echo("dkv: this file is no table; add --csv for one", err=True)
    if file.lower().endswith(".gz"):
        click.echo(
            "dkv: this file is not compressed; for that, export to - and add | gzip", err=True
        )


# ---- import ----


def _batches(records: Iterable[Record]) -> Iterator[list[Record]]:
    batch: list[Record] = []
    size = 0
    for record in records:
        batch.append(record)
        size += len(record.key) + len(record.value)
        if len(batch) == BATCH_RECORDS or size >= BATCH_BYTES:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch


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


class _Import:
    """Stores records, and counts what becomes of them."""

    def __init__(self, client: "dkv.Client", write: Level, restore: bool, reading: Reading) -> None:
        self.client, self.write, self.restore, self.reading = client, write, restore, reading
        self.imported = self.outdated = self.expired = 0

    def run(self, records: Iterable[Record], share: Callable[[], float], report: Report) -> None:
        """Stores all records. Of several new writes of a key, the last one stays."""
        for batch in _batches(records):
            now = now_ms()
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
                    ended.append(record)
            if ended:
                _store(self.client, ended, self.write, self.restore)
            if alive:
                newest = _store(self.client, list(alive.values()), self.write, self.restore)
                self.imported += len(alive)
                self.outdated += len(alive) - newest
            report("importing", share(), self.imported)

    def _count_expired(self, record: Record) -> None:
        if not self.expired:
            when = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(record.expires_ms // 1000))
            self.reading.note("expired", f"the key {shown(record.key)} expired at {when}")
        self.expired += 1

    def __str__(self) -> str:
        text = f"{counted(self.imported, 'key', 'keys')} imported"
        if self.outdated:
            text += f"; newer values or deletions stay for {self.outdated:,} of them"
        if self.expired:
            text += f"; {counted(self.expired, 'key', 'keys')} had already expired"
        return text


def _looks_like_another(key: bytes) -> bool:
    text = key.decode(errors="replace")
    return "\xa0" in text or not unicodedata.is_normalized("NFC", text)


def _noting_keys(records: Iterable[Record], reading: Reading) -> Iterator[Record]:
    """Notes keys that come twice, and keys that nobody would find by typing them."""
    hashes = array("q", [-1]) * RECENT_KEYS
    for record in records:
        code = hash(record.key)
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


def _file_records(
    file: BinaryIO, reading: Reading, report: Report
) -> tuple[Iterator[Record], Callable[[], float]]:
    """The records, and which share of them was read. Checks all first, unless this is a pipe."""
    start = size = 0

    def share() -> float:
        return file.tell() / size if size else 0.0

    if file.seekable():
        start, size = file.tell(), file.seek(0, os.SEEK_END)
        file.seek(start)
        for count, _ in enumerate(_imports.read(file, reading)):
            if count % BATCH_RECORDS == 0:
                report("checking", share(), count)
        file.seek(start)
    return _noting_keys(_imports.read(file, reading), reading), share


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
@connection_options
def import_command(
    file: str,
    key: str | None,
    value: str | None,
    encoding: str | None,
    keep_spaces: bool,
    restore: bool,
    write: Level,
    connect: str | None,
    timeout: float,
) -> None:
    """Load a backup, JSON lines, CSV, or the keys of a running Redis.

    \b
    dkv import backup.dkv               a file from `dkv export`
    dkv import data.jsonl               lines such as {"key": "a", "value": 1, "ttl": 60}
    dkv import users.csv --key id       each row becomes a JSON object
    dkv import prices.tsv.gz --key item --value price
    dkv import redis://host:6379/0      its keys, with their times to live

    SOURCE "-" is the standard input. Keys that are not in SOURCE do not change. An import can be
    repeated, for example after an error.

    With a backup, a key that was written or deleted after the export stays as it is, unless you use
    --restore. But nodes forget a deletion after some minutes: then the key comes back. All other
    sources overwrite their keys.

    A file with an error is refused before anything is written. From a pipe, the keys before that
    place may have been imported. If Redis has keys that dkv cannot take, the others are imported,
    and the exit status is 5.
    """
    reading = Reading(key, value, encoding, keep_spaces)
    redis = job = None
    if _from_redis.is_url(file) and reading != Reading():
        raise click.UsageError("--key, --value, --encoding and --keep-spaces are only for files")
    try:
        with progress("keys") as report, contextlib.ExitStack() as stack:
            if _from_redis.is_url(file):
                redis = stack.enter_context(_from_redis.opened(file, timeout, reading))
                records, share = redis.records(), redis.share
            else:
                data = (
                    sys.stdin.buffer if file == "-" else stack.enter_context(Path(file).open("rb"))
                )
                records, share = _file_records(data, reading, report)
            job = _Import(stack.enter_context(connected(connect, timeout)), write, restore, reading)
            job.run(records, share, report)
    except errors.Error as error:
        if job:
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
