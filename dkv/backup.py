"""Continuous backups, and restores to any saved moment. Needs the extra `dkv[backup]`.

    dkv.backup.run(client, "s3://bucket/prod")      # until it is stopped
    dkv.backup.restore(client, "s3://bucket/prod", at=timedelta(minutes=10), rewind=True,
                       confirm=True)

The calls share these arguments:

- `url` is a directory or "s3://bucket/path".
- `at` selects the last moment up to a time: a `datetime` with a time zone, a `timedelta` before
  now, or text such as "10 minutes ago" or "yesterday 14:00". The default is the latest moment. If
  the cluster had been emptied by then, `restore` and `export` take it only with `at="latest"`.
- `identity` is the file with the secret age key of an encrypted archive.
- `progress` is called with the name of a phase, the finished share of it, and a number of keys.

They raise `DataLossError` for a damaged archive, and `OSError` for one that is unreachable.
"""

import math
import os
import threading
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path
from typing import TYPE_CHECKING

from dkv import errors
from dkv._admin import backup_watch
from dkv._backup import contents, files, inspection, restoring
from dkv._backup.chains import Chain, DamageError, Progress, chains_of, list_name, no_progress
from dkv._backup.counting import is_mostly_caches
from dkv._backup.history import History, as_time
from dkv._backup.inspection import log
from dkv._backup.moment import Moment
from dkv._backup.options import Options, recorded_notes
from dkv._backup.planning import Mode, Scope
from dkv._backup.process import Process
from dkv._backup.reports import Fall, Restore, Status, Verification
from dkv._backup.targets import Url, name_of, open_target
from dkv._backup.times import At
from dkv._client import patterns
from dkv._client.addresses import database_of
from dkv._client.calls import Level, key_bytes
from dkv._timeout import Seconds, ttl_milliseconds
from dkv._transfer import _importing
from dkv._transfer._destination import Destination, clients_like
from dkv._transfer._rows import Reading
from dkv.ring import Key

if TYPE_CHECKING:
    from dkv.client import Client

__all__ = [
    "Fall",
    "Import",
    "Moment",
    "Restore",
    "Status",
    "Verification",
    "end",
    "export",
    "import_file",
    "open",
    "restore",
    "run",
    "status",
    "verify",
]


def __dir__() -> list[str]:
    return __all__


_At = datetime | timedelta | str | None
_File = str | os.PathLike[str]


def _scope(match: Key | None, database: int | None, prefix: Key) -> Scope:
    return Scope(None if match is None else key_bytes(match), database, key_bytes(prefix))


def _load(
    url: Url, at: At, identity: _File | None, progress: Progress, scope: Scope
) -> contents.Contents:
    identities = files.Identities(identity)
    found = contents.find(open_target(url), at.time_ms, progress, scope.only_name)
    if at.is_default:
        contents.refuse_emptied(found)
    return contents.Contents(found, identities, progress, scope.selection)


def run(
    client: "Client",
    url: Url,
    *,
    every: Seconds = 10.0,
    keep: Seconds | None = None,
    encrypt_to: str | Iterable[str] = (),
    caches: bool | None = None,
    once: bool = False,
    stop: threading.Event | None = None,
    progress: Progress = no_progress,
    _new_caches: bool = True,
) -> datetime | None:
    """Saves a moment of all databases `every` few seconds, until `stop` is set.

    It then saves a last moment, and returns the time of the latest one that it saved. With `once`,
    it returns after the first. The user must be an admin.

    Moments stay restorable for at least `keep`, and `encrypt_to` takes public age keys. The archive
    records both, so later calls can leave them out. A new archive keeps 7 days by default.
    It also records `caches=False`, which leaves out the databases that are caches as a whole.

    Outages of the cluster and the archive are logged to the logger "dkv.backup", and retried.
    Raises `LockedError` if an earlier process still writes to the same archive.
    """
    if every is None:
        raise TypeError("`every` must be a number of seconds, not None")
    files.zstd()
    process = Process(
        client,
        open_target(url),
        Options(
            files.Recipients([encrypt_to] if isinstance(encrypt_to, str) else encrypt_to),
            None if keep is None else ttl_milliseconds(keep, "keep") / 1000,
            caches,
            _new_caches,
        ),
        every_s=ttl_milliseconds(every, "every") / 1000,
        once=once,
        stop=stop or threading.Event(),
        progress=progress,
    )
    process.run()
    return as_time(process.latest_ms) if process.latest_ms else None


def end(client: "Client", url: Url) -> None:
    """Tells the cluster that a backup was stopped on purpose, which ends the warnings about it.

    It needs an admin, and doesn't touch the archive. Raises `NotFoundError` for an unknown backup.
    """
    backup_watch.end(client, name_of(url))


def _check_short_chain(chain: Chain, steps: int) -> None:
    """No process watches an archive between its runs with `once`, or after its backup has ended."""
    if steps > inspection.SHORT_STEPS:
        return
    try:
        inspection.Inspector(chain.target).inspect(chain, no_progress)
    except DamageError as error:
        found = contents.find(chain.target, None, no_progress)  # its error has better advice
        if found.chain.number == chain.number:  # otherwise it may just have been pruned
            raise contents.with_advice(error, chain) from None


def status(url: Url) -> Status:
    """The range of moments in an archive, and its lag.

    Raises `DataLossError` if the latest moment lacks a file. To stay quick, it leaves that check to
    the backup process for older chains, and for one with more than 1,000 steps.
    """
    target = open_target(url)
    # Newest first: a chain that ends meanwhile must not look as if it had lost moments.
    chains = {chain: head for chain in reversed(chains_of(target)) if (head := chain.last_head())}
    heads = [*reversed(chains.values())]
    baseless = [one.number for one in chains if one.size_of(list_name(1)) is None]
    if not heads or heads[-1].chain in baseless:
        found = contents.find(target, None, no_progress)  # its error names the cause
        heads = heads or found.heads[-1:]
    notes = recorded_notes(heads, files.Notes())
    damaged = max(
        [notes.damaged, *baseless, *(earlier.chain for earlier, _ in inspection.gaps(heads))]
    )
    begun = [head for head in heads if head.history.first_ms]
    if begun and begun[-1].chain > damaged:
        _check_short_chain(Chain(target, begun[-1].chain), begun[-1].step)
    histories = [head.history for head in begun if head.chain > damaged] or [History()]
    oldest_ms, last = histories[0].first_ms, histories[-1]
    doubtful = (as_time(head.history.first_ms) for head in begun if head.chain <= damaged)
    packed = sum(size for chain in chains for size in chain.packs().values())
    return Status(
        url=str(target),
        cluster=heads[-1].cluster,
        oldest=as_time(oldest_ms) if oldest_ms else None,
        latest=as_time(last.latest_ms) if oldest_ms else None,
        lag=max(0.0, time.time() - last.latest_ms / 1000) if oldest_ms else math.inf,
        keys=last.keys,
        size=packed + sum(head.history.size for head in heads),
        encrypted=bool(heads[-1].recipients),
        falls=tuple(Fall(as_time(ms), a, b) for ms, a, b in last.falls if ms >= oldest_ms),
        keep=timedelta(seconds=notes.keep_s) or None,
        caches=notes.caches,
        mostly_caches=notes.caches and is_mostly_caches(*(head.history for head in heads)),
        damaged_since=next(doubtful, None),
    )


def verify(
    url: Url, *, at: _At = None, identity: _File | None = None, progress: Progress = no_progress
) -> Verification:
    """Reads every key of a moment as a restore would. Without `at`, also checks all older chains.

    For an encrypted archive without `identity`, it checks only the checksums.
    """
    target, identities = open_target(url), files.Identities(identity)
    found = contents.find(target, At.of(at).time_ms, progress)
    head, keys = found.heads[-1], None
    if identity is not None or not head.recipients:
        with contents.Contents(found, identities, progress) as loaded:
            keys = sum(bool(loaded.completed(one)) for one in loaded.records("checking", progress))
    for chain in chains_of(target):
        try:
            if chain.number < head.chain and at is None:
                chain.check(progress)
            elif chain.number == head.chain and keys is None:
                chain.check(progress, found.heads)
        except DamageError as error:
            raise contents.with_advice(error, chain) from None
    return Verification(as_time(head.time_ms), keys)


def restore(
    client: "Client",
    url: Url,
    *,
    at: _At = None,
    match: Key | None = None,
    database: int | None = None,
    prefix: Key = b"",
    missing: bool = False,
    rewind: bool = False,
    ttl: Seconds | None = None,
    other_cluster: bool = False,
    dry_run: bool = False,
    confirm: bool | Callable[[Restore], bool] = False,
    identity: _File | None = None,
    progress: Progress = no_progress,
) -> Restore:
    """Restores a moment into the client's cluster, which by default must be empty.

    `missing` creates only the keys that don't exist. `rewind` undoes all changes since the moment;
    for a cluster other than the archive's, it needs `other_cluster`. Stop the writers first.
    Keys that have expired since the moment come back only with `ttl`, their new time to live.

    `match` and `database` select keys, and `prefix` is put before each. With any of them, no other
    key, setting, function or receipt changes. A client of a database other than 0 selects that one.

    To replace or delete anything, pass `confirm=True`, or a function that gets the plan and
    returns whether to go ahead. Otherwise this raises `CancelledError`, having changed nothing.
    The function is called once more if the plan has changed while it waited for an answer.
    After an interruption, the same call resumes with the same moment.
    """
    if missing and rewind:
        raise errors.InvalidArgumentError("choose either `missing` or `rewind`")
    mode = Mode.MISSING if missing else Mode.REWIND if rewind else Mode.EMPTY
    scope = _scope(match, (client.database or None) if database is None else database, prefix)
    when, ttl_ms = At.of(at), ttl_milliseconds(ttl, "ttl")
    target, identities = open_target(url), files.Identities(identity)

    def approve(plan: Restore) -> bool:
        if dry_run or (confirm(plan) if callable(confirm) else confirm or not plan.destructive):
            return not dry_run
        how = "" if callable(confirm) else f"; pass confirm=True to go ahead:\n{plan}"
        raise errors.CancelledError(f"the restore was not confirmed, so nothing was changed{how}")

    with clients_like(client) as client_of:
        to = Destination(client_of, None, log.warning, is_urgent=True)
        options = str(target), mode.name, when.name
        marker = restoring.Marker(to, scope, options)
        job = restoring.Restoration(to, scope, mode, marker, progress, ttl_ms)
        return job.run(target, when, identities, approve, other_cluster=other_cluster)


def export(
    url: Url,
    file: _File,
    *,
    at: _At = None,
    match: Key | None = None,
    database: int | None = None,
    prefix: Key = b"",
    ttl: Seconds | None = None,
    dry_run: bool = False,
    identity: _File | None = None,
    progress: Progress = no_progress,
) -> Restore:
    """Writes a moment to a file that `dkv import` reads. The options are those of `restore`."""
    scope, ttl_ms = _scope(match, database, prefix), ttl_milliseconds(ttl, "ttl")
    with _load(url, At.of(at), identity, progress, scope) as loaded:
        return restoring.export(
            loaded, scope, None if dry_run else os.fspath(file), progress, ttl_ms
        )


def open(
    url: Url,
    *,
    at: _At = None,
    match: Key | None = None,
    database: int = 0,
    identity: _File | None = None,
    progress: Progress = no_progress,
) -> Moment:
    """Downloads a moment, to read its keys without a cluster. Close it afterwards.

    With `match`, it holds only the keys with that pattern, and needs temporary space only for them.
    """
    database = database_of("", database) or 0
    when, scope = At.of("latest" if at is None else at), _scope(match, database, b"")
    return Moment(_load(url, when, identity, progress, scope), database, progress)


@dataclass(frozen=True)
class Import:
    """The numbers of keys that `import_file` has handled, or would in a dry run."""

    imported: int
    skipped: int
    deleted: int
    expired: int
    notes: tuple[str, ...]
    """The warnings that `dkv import` would print."""


def import_file(
    client: "Client",
    file: _File,
    *,
    restore: bool = False,
    missing: bool = False,
    delete: bool = False,
    extent: str | None = None,
    match: Key | None = None,
    database: int | None = None,
    prefix: Key = b"",
    write: Level | None = None,
    dry_run: bool = False,
    progress: Progress = no_progress,
) -> Import:
    """Loads an export file, like `dkv import` with the same options. Works without the extra.

    With `restore` and `delete`, exactly the file's keys remain within the databases and prefix that
    it covers. This asks for no confirmation. An older file needs an `extent`, such as "all".

    `database`, or a client of a database other than 0, puts all keys into that database. A damaged
    file raises `InvalidArgumentError` before anything changes. Without `write`, it writes to all
    replicas, and to a majority once that fails.
    """
    modes, reading = _importing.Mode, Reading()
    mode = modes.MISSING if missing else modes.RESTORE if restore else modes.KEEP_NEWER
    matches = None if match is None else patterns.compile(key_bytes(match))[1]
    target = (client.database or None) if database is None else database_of("", database)
    changes = _importing.Changes(target, key_bytes(prefix), 0, mode, reading, matches)
    with clients_like(client) as client_of, Path(file).open("rb") as data:
        to = Destination(client_of, write, lambda text: reading.note("majority", text))
        importer = _importing.Importer(to, changes, progress, dry_run)
        job = importer.from_file(data, delete=delete, extent=extent)
    notes = [*job.remarks(), *reading.notes.values()]
    if importer.loader:
        notes += importer.loader.remarks()
        if importer.loader.refused:
            raise errors.PreconditionError(f"{job}, but {notes[-1]}")
    return Import(job.imported, job.skipped, job.deleted or 0, job.expired, tuple(notes))
