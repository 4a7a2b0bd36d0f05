"""The command `dkv import`."""

import contextlib
import io
import os
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, BinaryIO

import click
from click.core import ParameterSource

from dkv._client import patterns
from dkv._client.addresses import database_of
from dkv._commands import connection_options, database_option
from dkv._timeout import ttl_milliseconds
from dkv._transfer import _from_redis, _imports, _rdb
from dkv._transfer._destination import Destination
from dkv._transfer._importing import Changes, Importer, Job, Mode
from dkv._transfer._mirror import Mirror, mixing
from dkv._transfer._rows import Reading
from dkv.cli.common import (
    FILE,
    LEVELS,
    Level,
    clients,
    interrupt_on_signals,
    progress,
    tell,
    url_options,
)
from dkv.cli.follow import conclude, follow_source
from dkv.cli.keys import seconds_of


def _target(connect: str | None, database: int | None) -> int | None:
    """The database for all keys. Many URLs end with /0, which therefore names none."""
    if database is not None:
        return database
    return database_of(connect or os.environ.get("DKV_CONNECT", "")) or None


def _level(write: Level, connect: str | None, follow: bool) -> Level | None:
    """The level that the user has chosen with --write or in the cluster's URL, if any."""
    is_default = (
        click.get_current_context().get_parameter_source("write") is ParameterSource.DEFAULT
    )
    level = url_options(connect).get("write") if is_default else write
    # After the switch from Redis, a majority must not lack the last writes.
    return "quorum" if follow and level == "one" else level


def _encoding(name: str) -> str:
    try:
        io.TextIOWrapper(io.BytesIO(), name)
    except LookupError:
        raise ValueError(f"{name!r} is no encoding, such as cp1252 or shift_jis") from None
    return name


def _check_options(file: str, reading: Reading, options: dict[str, Any]) -> None:
    """Refuses options that do not fit the source, or each other."""
    if not _from_redis.is_url(file):
        if options["follow"]:
            raise click.UsageError("--follow is only for a running Redis")
    elif options["server"] is not None:
        raise click.UsageError("--server is only for RDB files")
    elif options["extent"] is not None:
        raise click.UsageError("--extent is only for files")
    elif reading != Reading():
        raise click.UsageError("--key, --value, --encoding and --keep-spaces are only for files")
    for name in ("dry_run", "missing", "skipped", "ttl"):
        if options["follow"] and options[name]:
            option = "--" + name.replace("_", "-")
            raise click.UsageError(f"--follow makes dkv equal to Redis, so it excludes {option}")
    if options["skipped"] and Path(options["skipped"]).resolve() == Path(file).resolve():
        raise click.UsageError("--skipped would overwrite SOURCE")


@contextlib.contextmanager
def _opened(file: str, reading: Reading, options: dict[str, Any]) -> Iterator[str | BinaryIO]:
    """The URL of a Redis, which may be a temporary one with an RDB file, or any other file."""
    if _from_redis.is_url(file):
        yield file
        return
    with contextlib.ExitStack() as stack:
        data = sys.stdin.buffer if file == "-" else stack.enter_context(Path(file).open("rb"))
        start, data = _imports.start_of_rdb(data)
        if start is None:
            if options["server"] is not None:
                raise click.UsageError("--server is only for RDB files")
            yield data
        elif reading != Reading() or options["extent"] is not None:
            raise click.UsageError(
                "--key, --value, --encoding, --keep-spaces and --extent are not for RDB files"
            )
        else:
            interrupt_on_signals()  # so that the server is stopped
            yield stack.enter_context(_rdb.served(data, file, start, options["server"]))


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
    "--server",
    metavar="PROGRAM",
    help="The redis-server or valkey-server that loads an RDB file. [default: from the PATH]",
)
@click.option(
    "--match",
    metavar="PATTERN",
    help="Only the keys of SOURCE that match this pattern, with * ? and [a-z] as in Redis.",
)
@click.option("--prefix", default="", metavar="PREFIX", help="Put this before each key.")
@click.option(
    "--ttl",
    type=seconds_of,
    metavar="TIME",
    help="Keys without an expiry of their own expire after this time: seconds, or 10m, 1h30m, 7d. "
    "With --restore, so do the keys of a backup that have expired since.",
)
@click.option(
    "--dry-run",
    is_flag=True,
    help="Read and check all of SOURCE, and show its first keys. Writes nothing, and needs no "
    "cluster, except with --missing or --delete.",
)
@click.option(
    "--follow",
    is_flag=True,
    help="Keep copying the changes of a running Redis. At Ctrl-C or SIGTERM, copy the rest, and "
    "succeed only if dkv equals Redis. Needs an empty target, or --delete.",
)
@click.option(
    "--delete",
    is_flag=True,
    help="Delete the keys that SOURCE lacks, within --prefix and --match, without prompting. A "
    "backup needs --restore, and covers the databases and prefix that were exported. A Redis "
    "address without /DATABASE covers all databases, even empty ones.",
)
@click.option(
    "--extent",
    metavar="DATABASES[:PREFIX]",
    help="For --delete: what an older backup covers, such as all, 0,2 or all:user:",
)
@click.option(
    "--restore",
    is_flag=True,
    help="Undo later changes and deletions of the keys in a backup. This also restores locks that "
    "were held during the export, unless they have expired.",
)
@click.option(
    "--missing",
    is_flag=True,
    help="Write only the keys that do not exist, also those that were deleted after a backup. All "
    "others stay as they are, even with --restore.",
)
@click.option(
    "--skipped",
    type=click.Path(dir_okay=False),
    metavar="FILE",
    help="Write the keys that were skipped to this file, one on each line.",
)
@click.option(
    "--write",
    type=LEVELS,
    default="all",
    help="How many replicas must confirm each value. [default: all, or a majority once that fails]",
)
@database_option("Store all keys in this database. [default: each in that of its source]")
@connection_options
def import_command(
    file: str,
    key: str | None,
    value: str | None,
    encoding: str | None,
    keep_spaces: bool,
    match: str | None,
    prefix: str,
    ttl: float | None,
    dry_run: bool,
    follow: bool,
    delete: bool,
    restore: bool,
    missing: bool,
    skipped: str | None,
    write: Level,
    database: int | None,
    connect: str | None,
    timeout: float,
    extent: str | None = None,
    server: str | None = None,
) -> None:
    """Load a backup, JSON lines, CSV, an RDB file, or a running Redis.

    \b
    dkv import backup.dkv               a file from `dkv export`
    dkv import backup.dkv --missing --match 'session:*'
    dkv import backup.dkv --restore --delete
    dkv import data.jsonl               lines such as {"key": "a", "value": 1, "ttl": 60}
    dkv import users.csv --key id       each row becomes a JSON object
    dkv import orders.csv --key id --prefix order: --ttl 7d --dry-run
    dkv import prices.tsv.gz --key item --value price
    dkv import dump.rdb                 needs redis-server or valkey-server
    dkv import redis://host:6379        all its databases; with /1 only that one
    dkv import redis://host --follow    and then its changes, until Ctrl-C

    SOURCE "-" is the standard input. Keys that are not in SOURCE do not change, except with
    --delete. An import can be repeated, for example after an error.

    With a backup, a key that was written or deleted after the export stays as it is, unless you use
    --restore. But nodes forget a deletion after some minutes: then the key comes back. All other
    sources overwrite their keys: give each table its own --prefix if their ids overlap. With
    --missing, no source changes a key that exists, or that a client writes during the import.

    A file with an error is refused before anything is written. From a pipe, the keys before that
    place may have been imported. If Redis has keys that dkv cannot store, such as those of modules,
    the others are imported, and the exit status is 5. If Redis restarts or fails over meanwhile,
    the import fails.
    """
    reading = Reading(key, value, encoding, keep_spaces)
    options = click.get_current_context().params
    _check_options(file, reading, options)
    database = _target(connect, database)
    mode = Mode.MISSING if missing else Mode.RESTORE if restore else Mode.KEEP_NEWER
    matches = None if match is None else patterns.compile(os.fsencode(match))[1]
    ttl_ms = ttl_milliseconds(ttl, "--ttl")
    changes = Changes(database, os.fsencode(prefix), ttl_ms, mode, reading, matches)
    redis = mirror = None
    with progress("keys") as report, contextlib.ExitStack() as stack:
        client_of = clients(stack, connect, timeout)
        to = Destination(client_of, _level(write, connect, follow), tell)
        importer = Importer(to, changes, report, dry_run, skipped)
        source = stack.enter_context(_opened(file, reading, options))
        if isinstance(source, str):
            redis = stack.enter_context(
                _from_redis.opened(source, timeout, reading, changes.prefix)
            )
            if database is not None and len(redis.databases) > 1:
                raise mixing(database)
            if follow or delete:
                mirror = Mirror(redis, to, database, changes.prefix, match)
                mirror.check(may_delete=delete)
            if follow and mirror:
                mirror.loader = changes.loader(client_of, redis, delete)
                follow_source(mirror, reading, report, is_empty=not delete)
                return
            job = importer.from_redis(redis, mirror)
            if source != file:  # the temporary server has dropped them
                job.expired += int(redis.server.info.get("rdb_last_load_keys_expired", 0))
        else:
            job = importer.from_file(source, delete=delete, extent=extent)
    _summarise(job, match)
    conclude(redis, importer.loader)


def _summarise(job: Job, match: str | None) -> None:
    """Says what the import has done."""
    click.echo(job, err=True)
    for note in (*job.remarks(), *job.reading.notes.values()):
        click.echo(f"dkv: {note}", err=True)
    if match is not None and not (job.imported or job.skipped or job.expired):
        click.echo("dkv: --match must match whole keys as SOURCE has them: 'user:*'", err=True)
