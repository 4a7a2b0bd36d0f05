"""The command `dkv export`."""

import contextlib
import functools
import itertools
import os
import re
import sys
import time
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

import click

from dkv import errors
from dkv._commands import connection_options, database_option
from dkv._transfer import _exports, _large, _libraries, _redis_connection, _tables, _to_redis
from dkv._transfer._exporting import BUSY_S, EXAMPLES, ClientOf, Export, Report
from dkv._transfer._exports import Record
from dkv._transfer._output import output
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


def _can_begin_again(path: str) -> bool:
    return path != "-" and (Path(path).is_file() or not Path(path).exists())


def _say_waiting() -> None:
    click.echo(f"dkv: other snapshots are in use; the export waits for up to {BUSY_S} s", err=True)


class _BeginAgainError(Exception):
    """The snapshot has failed, and the export takes another one."""


def _go_on_without_snapshot(error: errors.Error, *, needs_snapshot: bool) -> None:
    if needs_snapshot:
        error.message = f"the export cannot be a snapshot: {error.message}"
        raise error
    click.echo(
        "dkv: this export is no snapshot, so it may contain a part of a transaction "
        f"or lack recent writes (with --snapshot it would fail instead): {error}",
        err=True,
    )


@dataclass
class _Backup:
    """An export to a file."""

    file: str
    form: Literal["compact", "readable", "table"]
    prefix: bytes
    needs_snapshot: bool
    with_receipts: bool
    with_extent: bool
    restarts: int
    has_begun: bool = False

    def _failed(self, error: errors.Error) -> None:
        if self.has_begun and self.restarts:
            self.restarts -= 1
            if sys.stderr.isatty():  # it explains why the progress goes back
                click.echo(f"dkv: the export begins again: {error}", err=True)
            time.sleep(PAUSE_S)
            raise _BeginAgainError
        _go_on_without_snapshot(error, needs_snapshot=self.needs_snapshot)

    def run(self, client_of: ClientOf, database: int | None, report: Report) -> tuple[Export, int]:
        """Writes the file. Also returns the number of its keys."""
        while True:
            job = Export(client_of, database, self._failed)
            with contextlib.suppress(_BeginAgainError), contextlib.closing(job):
                self.has_begun = False
                with output(self.file) as out:
                    job.begin(_say_waiting)
                    self.has_begun = True
                    records = job.records(self.prefix, report)
                    if self.with_receipts:
                        records = job.with_receipts(records)
                    if self.form != "table":
                        job.read_libraries(self.prefix)
                    records = itertools.chain(_libraries.records_of(job.libraries), records)
                    count = self._write(job, records, out.write)
                    return job, count - job.receipts - len(job.libraries)

    def _write(self, job: Export, records: Iterable[Record], write: _exports.Write) -> int:
        if self.form == "table":
            return _tables.write(records, write)
        extent = None
        if self.with_extent and job.may_record_extent():
            extent = functools.partial(job.extent, self.prefix)
        else:
            records = map(_large.without_activity, records)
        writer = _exports.write_readable if self.form == "readable" else _exports.write_compact
        return writer(records, write, _exports.RECEIPTS_FORMAT if self.with_receipts else 2, extent)


@dataclass
class _Copy:
    """An export to a running Redis."""

    url: str
    timeout: float
    prefix: bytes
    needs_snapshot: bool
    replaces: bool

    def _check_keys(self, target: _to_redis.Target) -> None:
        if not (count := target.count_keys()):
            return
        has = f"{target.name} has {counted(count, 'key', 'keys')}"
        if not self.replaces:
            raise errors.PreconditionError(
                f"{has}: empty it first, or add --replace, which overwrites the keys with the same "
                "names and keeps the others"
            )
        click.echo(f"dkv: {has}; those that the export lacks stay, also deleted ones", err=True)
        if not target.reports_evictions:
            click.echo("dkv: without INFO, the export may not notice evictions there", err=True)

    def _write(self, job: Export, target: _to_redis.Target, report: Report) -> int:
        caches = job.caches()
        if caches.all:
            target.consider_trial()
        records = functools.partial(job.records, self.prefix, report, last=caches)
        try:
            return target.write(records(), caches.may_evict, replaces=self.replaces)
        except errors.PreconditionError:
            if not target.has_failed_trial:
                raise
        target.end_trial(filter(caches.may_evict, records()))
        return target.write(records(), caches.may_evict, replaces=False)

    def run(self, client_of: ClientOf, database: int | None, report: Report) -> tuple[Export, int]:
        """Writes the keys. Also returns their number."""
        failed = functools.partial(_go_on_without_snapshot, needs_snapshot=self.needs_snapshot)
        job, target = Export(client_of, database, failed), None
        try:
            with (
                contextlib.closing(job),
                _redis_connection.connected(self.url, self.timeout, "export") as server,
            ):
                target = _to_redis.Target(server)
                job.begin(_say_waiting)
                databases = job.databases_with_keys(self.prefix)
                target.check(databases, client_of((databases or [database or 0])[0]), self.prefix)
                self._check_keys(target)
                job.read_libraries(self.prefix)
                job.lost_libraries += _libraries.into_redis(
                    server, job.libraries, replaces=self.replaces
                )
                count = self._write(job, target, report)
                _report_caches(target)
                return job, count
        except BaseException:
            if target and target.has_begun:
                click.echo(
                    f"dkv: the copy in {target.name} is incomplete; empty it before you try again",
                    err=True,
                )
            raise


def _report_caches(target: _to_redis.Target) -> None:
    if target.reports_memory:
        why = "has no room for more"
    elif target.has_failed_trial:
        why = "has no room for all, and does not show its memory in INFO"
    else:
        why = "could evict its own keys, and does not show its memory in INFO"
    for database, count in target.left_out.items():
        click.echo(
            f"dkv: left out {counted(count, 'key', 'keys')} of the cache in database {database}, "
            f"because {target.name} {why}",
            err=True,
        )


def _is_redis(file: str) -> bool:
    """Refuses other addresses: an error about such a file would show their passwords."""
    found = re.match(r"([A-Za-z][\w+.-]*)://", file)
    if found and found[1] not in ("redis", "rediss", "unix"):
        raise click.UsageError(
            f"an export goes to a file, unix://, redis:// or rediss://, not {found[0]}"
        )
    return bool(found)


def _comment_on_name(file: str, *, as_table: bool) -> None:
    if file.lower().endswith(".csv") and not as_table:
        click.echo("dkv: this file is no table; add --csv for one", err=True)
    if file.lower().endswith(".gz"):
        click.echo(
            "dkv: this file is not compressed; for that, export to - and add | gzip", err=True
        )


def _fail_if_keys_lack(job: Export) -> None:
    if job.unfinished:
        names = ", ".join(shown(key) for _, key in job.unfinished[:EXAMPLES])
        click.echo(f"dkv: the export lacks keys whose import has not ended: {names}", err=True)
    if job.denied:
        numbers = ", ".join(map(str, job.denied))
        click.echo(
            f"dkv: the export lacks the keys of these databases, which this user may not read: "
            f"{numbers}; give it the right, or choose one with --database",
            err=True,
        )
    for sentence in job.lost_libraries:
        click.echo(f"dkv: {sentence}", err=True)
    if job.denied or job.unfinished or job.lost_libraries:
        raise SystemExit(EXIT_OTHER)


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
@click.option(
    "--replace",
    is_flag=True,
    help="Write into a Redis that has keys: overwrite those with the same names, keep the others.",
)
@click.option(
    "--no-extent",
    is_flag=True,
    help="Don't record which keys FILE covers, so that dkv 0.4.0 can import it.",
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
    replace: bool = False,
    no_extent: bool = False,
) -> None:
    """Back up all databases to FILE, or copy them into a running Redis.

    Only you can read a new FILE, and "-" is the standard output. The cluster may be in use: the
    export is a snapshot of one moment, with each transaction wholly or not at all. That needs a
    majority of the replicas of each key. Otherwise the export warns, and each value is one that its
    key had meanwhile.

    For a Redis or Valkey, FILE is redis://[USER@]HOST[:PORT][/DATABASE], or rediss:// for TLS, and
    the variable REDISCLI_AUTH has its password. It must be empty, unless you add --replace. The
    export fails if it refuses or evicts a key. Caches are copied last, as far as they fit.

    If a database has keys that your user may not read, the others are exported, and the exit
    status is 5. The same holds for keys whose import has not ended, and for libraries of functions.
    An export has these unless you add --prefix, --database or --csv.

    A table is no backup: it has no versions, and an import cannot notice that rows are missing.
    Rows that a spreadsheet would run as formulas, or that are no text, are percent-encoded.
    """
    if readable and as_table:
        raise click.UsageError("give only one of --json and --csv")
    if receipts and (as_table or prefix or database is not None):
        raise click.UsageError(
            "--receipts is for a backup of all keys: without --csv, --prefix and --database"
        )
    is_redis = _is_redis(file)
    if is_redis and (readable or as_table or receipts):
        raise click.UsageError("--json, --csv and --receipts are for files, not for a Redis")
    if replace and not is_redis:
        raise click.UsageError("--replace is for a Redis, as in redis://10.0.0.5:6379")
    interrupt_on_signals()  # so that no incomplete file remains
    wanted: _Copy | _Backup
    if is_redis:
        wanted = _Copy(file, timeout, os.fsencode(prefix), snapshot, replace)
    else:
        wanted = _Backup(
            file,
            "table" if as_table else "readable" if readable else "compact",
            os.fsencode(prefix),
            needs_snapshot=snapshot or receipts,
            with_receipts=receipts,
            with_extent=not no_extent,
            restarts=RESTARTS if _can_begin_again(file) else 0,
        )
    with contextlib.ExitStack() as stack, progress("keys") as report:
        job, count = wanted.run(clients(stack, connect, timeout), database, report)
    if job.doubt:
        click.echo(f"dkv: {job.doubt}", err=True)
    more = f" and {counted(job.receipts, 'receipt', 'receipts')}" if receipts else ""
    if (libraries := len(job.libraries) - len(job.lost_libraries)) > 0:
        more += f" and {counted(libraries, 'library', 'libraries')}"
    click.echo(f"{counted(count, 'key', 'keys')}{more} exported", err=True)
    if not count and "*" in prefix:
        click.echo("dkv: --prefix takes the beginning of the keys, without *", err=True)
    if not is_redis:
        _comment_on_name(file, as_table=as_table)
    _fail_if_keys_lack(job)
