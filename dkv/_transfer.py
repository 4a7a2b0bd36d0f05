"""The commands `dkv export` and `dkv import`."""

import contextlib
import itertools
import os
import stat
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import BinaryIO

import click

import dkv
from dkv import _exports, errors
from dkv._commands import (
    LEVELS,
    Level,
    connected,
    connection_options,
    counted,
    interrupt_on_signals,
    progress,
)
from dkv._exports import Record
from dkv._listing import START, Form
from dkv.ring import CIRCLE

BATCH_RECORDS = 5000
BATCH_BYTES = 16 << 20

ATTEMPTS = 20
PAUSE_S = 0.5
"""How often the import retries records that a node refused, and the pause between attempts."""

FILE = click.Path(dir_okay=False, allow_dash=True)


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


def _records(client: "dkv.Client", report: Callable[[str, float, int], None]) -> Iterator[Record]:
    done = 0
    for page in client._pages(Form.RECORDS).pages(START):
        yield from itertools.starmap(Record, page.items)
        done += len(page.items)
        report("exporting", page.next.token / CIRCLE if page.next else 1.0, done)


@click.command("export")
@click.argument("file", type=FILE)
@click.option(
    "--json", "readable", is_flag=True, help="Write lines of JSON, for people and scripts."
)
@connection_options
def export_command(file: str, readable: bool, connect: str | None, timeout: float) -> None:
    """Back up all keys and values to FILE, which only you can read if it is new.

    FILE "-" is the standard output. The cluster may be in use: each value is one that its key had
    during the export. If a write was confirmed at level quorum only, it may be missing until all
    replicas have it; `dkv verify` says whether they do.
    """
    interrupt_on_signals()  # so that no incomplete file remains
    write = _exports.write_readable if readable else _exports.write_compact
    with connected(connect, timeout) as client, progress("keys") as report, _output(file) as out:
        count = write(_records(client, report), out.write)
    click.echo(f"{counted(count, 'key', 'keys')} exported", err=True)


# ---- import ----


@contextlib.contextmanager
def _input(path: str) -> Iterator[BinaryIO]:
    """Opens the file and checks all of it, if it can be read twice."""
    with contextlib.nullcontext(sys.stdin.buffer) if path == "-" else Path(path).open("rb") as file:
        if file.seekable():
            start = file.tell()
            for _ in _exports.read(file):
                pass
            file.seek(start)
        yield file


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
        results = client._store(batch, write, as_new=as_new)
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


@click.command("import")
@click.argument("file", type=FILE)
@click.option("--restore", is_flag=True, help="Undo later changes and deletions of these keys.")
@click.option(
    "--write",
    type=LEVELS,
    default="all",
    show_default=True,
    help="How many replicas must confirm each value: quorum or all.",
)
@connection_options
def import_command(
    file: str, restore: bool, write: Level, connect: str | None, timeout: float
) -> None:
    """Load a backup, which `dkv export` has written.

    The cluster may have other nodes than the one that was exported. A key that was written or
    deleted after the export stays as it is, unless you use --restore. But nodes forget a deletion
    after some minutes: then the key comes back. Keys that are not in FILE do not change. An import
    can be repeated, for example after an error.

    A file that is damaged, or has something that this version of dkv does not know, is refused
    before anything is written. From a pipe, the keys before that place may have been imported.
    """
    done = newest = 0
    with _input(file) as source, connected(connect, timeout) as client:
        size = os.fstat(source.fileno()).st_size
        with progress("keys") as report:
            try:
                for batch in _batches(_exports.read(source)):
                    newest += _store(client, batch, write, restore)
                    done += len(batch)
                    report("importing", source.tell() / size if size else 0.0, done)
            except errors.Error as error:
                error.message += f"; imported before: {counted(done, 'key', 'keys')}"
                raise
    kept = f"; newer values or deletions stay for {done - newest:,} of them"
    text = f"{counted(done, 'key', 'keys')} imported{kept if newest < done else ''}"
    click.echo(text, err=True)
