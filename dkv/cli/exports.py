"""The command `dkv export`."""

import contextlib
import functools
import os
import stat
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import BinaryIO

import click

from dkv import errors
from dkv._commands import connection_options, database_option
from dkv._transfer import _exports, _tables
from dkv._transfer._exporting import BUSY_S, ClientOf, Export, Report
from dkv._transfer._exports import Record
from dkv._transfer._rows import shown
from dkv.cli.common import (
    EXIT_OTHER,
    FILE,
    clients,
    counted,
    interrupt_on_signals,
    progress,
)

RESTARTS = 2
PAUSE_S = 0.5
"""How often an export to a file begins again because its snapshot has failed, and the pause."""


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


def _can_begin_again(path: str) -> bool:
    return path != "-" and (Path(path).is_file() or not Path(path).exists())


def _say_waiting() -> None:
    click.echo(f"dkv: other snapshots are in use; the export waits for up to {BUSY_S} s", err=True)


class _BeginAgainError(Exception):
    """The snapshot has failed, and the export takes another one."""


@dataclass
class _Backup:
    """What `dkv export` was asked for."""

    file: str
    write: Callable[[Iterable[Record], _exports.Write], int]
    prefix: bytes
    needs_snapshot: bool
    with_receipts: bool
    restarts: int
    has_begun: bool = False

    def _failed(self, error: errors.Error) -> None:
        if self.has_begun and self.restarts:
            self.restarts -= 1
            if sys.stderr.isatty():  # it explains why the progress goes back
                click.echo(f"dkv: the export begins again: {error}", err=True)
            time.sleep(PAUSE_S)
            raise _BeginAgainError
        if self.needs_snapshot:
            error.message = f"the export cannot be a snapshot: {error.message}"
            raise error
        click.echo(
            "dkv: this export is no snapshot, so it may contain a part of a transaction "
            f"(with --snapshot it would fail instead): {error}",
            err=True,
        )

    def run(self, client_of: ClientOf, database: int | None, report: Report) -> tuple[Export, int]:
        """Writes the file. Also returns the number of its keys."""
        while True:
            job = Export(client_of, database, self._failed)
            with contextlib.suppress(_BeginAgainError), contextlib.closing(job):
                self.has_begun = False
                with _output(self.file) as out:
                    job.begin(_say_waiting)
                    self.has_begun = True
                    records = job.records(self.prefix, report)
                    if self.with_receipts:
                        records = job.with_receipts(records)
                    return job, self.write(records, out.write) - job.receipts


@click.command("export")
@click.argument("file", type=FILE)
@click.option(
    "--json", "readable", is_flag=True, help="Write lines of JSON, for people and scripts."
)
@click.option("--csv", "as_table", is_flag=True, help="Write a table, for spreadsheets.")
@click.option("--prefix", default="", metavar="PREFIX", help="Only the keys that begin with this.")
@click.option("--snapshot", is_flag=True, help="Fail if the export cannot show one moment.")
@click.option(
    "--receipts",
    is_flag=True,
    help="Add the receipts of transactions, so that their ids stay used. Implies --snapshot.",
)
@database_option("Only this database. [default: all]")
@connection_options
def export_command(
    file: str,
    readable: bool,
    as_table: bool,
    prefix: str,
    snapshot: bool,
    receipts: bool,
    database: int | None,
    connect: str | None,
    timeout: float,
) -> None:
    """Back up all databases to FILE, which only you can read if it is new.

    FILE "-" is the standard output. The cluster may be in use: the export is a snapshot of one
    moment, with each transaction wholly or not at all. That needs a majority of the replicas of
    each key. Otherwise the export warns, and each value is one that its key had meanwhile.

    If a database has keys that your user may not read, the others are exported, and the exit
    status is 5. The same holds for keys whose import has not ended.

    A table is no backup: it has no versions, and an import cannot notice that rows are missing.
    Rows that a spreadsheet would run as formulas, or that are no text, are percent-encoded.
    """
    if readable and as_table:
        raise click.UsageError("give only one of --json and --csv")
    if receipts and (as_table or prefix or database is not None):
        raise click.UsageError(
            "--receipts is for a backup of all keys: without --csv, --prefix and --database"
        )
    interrupt_on_signals()  # so that no incomplete file remains
    form = _exports.write_readable if readable else _exports.write_compact
    write: Callable[[Iterable[Record], _exports.Write], int] = _tables.write if as_table else form
    if receipts:
        write = functools.partial(form, lowest=_exports.RECEIPTS_FORMAT)
    restarts = RESTARTS if _can_begin_again(file) else 0
    backup = _Backup(file, write, os.fsencode(prefix), snapshot or receipts, receipts, restarts)
    with contextlib.ExitStack() as stack, progress("keys") as report:
        job, count = backup.run(clients(stack, connect, timeout), database, report)
    more = f" and {counted(job.receipts, 'receipt', 'receipts')}" if receipts else ""
    click.echo(f"{counted(count, 'key', 'keys')}{more} exported", err=True)
    if not count and "*" in prefix:
        click.echo("dkv: --prefix takes the beginning of the keys, without *", err=True)
    if file.lower().endswith(".csv") and not as_table:
        click.echo("dkv: this file is no table; add --csv for one", err=True)
    if file.lower().endswith(".gz"):
        click.echo(
            "dkv: this file is not compressed; for that, export to - and add | gzip", err=True
        )
    if job.unfinished:
        names = ", ".join(map(shown, job.unfinished))
        click.echo(f"dkv: the export lacks keys whose import has not ended: {names}", err=True)
    if job.denied:
        numbers = ", ".join(map(str, job.denied))
        click.echo(
            f"dkv: the export lacks the keys of these databases, which this user may not read: "
            f"{numbers}; give it the right, or choose one with --database",
            err=True,
        )
    if job.denied or job.unfinished:
        raise SystemExit(EXIT_OTHER)
