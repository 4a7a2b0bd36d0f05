"""The commands `dkv backup` and `dkv restore`."""

import contextlib
import functools
import logging
import os
import signal
import sys
import threading
from pathlib import Path
from typing import Any

import click

import dkv
from dkv._cluster import interrupts
from dkv._commands import cluster_option, completed, connected, connection_options, database_option
from dkv._timeout import ttl_milliseconds
from dkv.cli.archives import archives, for_each
from dkv.cli.common import EXIT_DIFFERENT, FILE, counted, interrupt_on_signals, progress, tell
from dkv.cli.help import Listing
from dkv.cli.keys import seconds_of


def _period(text: str) -> float:
    """Elsewhere a bare number means seconds, but `--keep 30` must not delete a month of backups."""
    if not text[-1:].isalpha():
        raise click.BadParameter(f"{text!r} needs a unit, as in 12h or 30d")
    return seconds_of(text)


_at_option = click.option(
    "--at",
    metavar="TIME",
    help="The last moment up to this time: '10 minutes ago', 10m, 'yesterday 14:00', a timestamp "
    "from a log, or latest. Times without a zone are local. [default: latest]",
)
_identity_option = click.option(
    "--identity", metavar="FILE", help="The file with the secret age key of an encrypted archive."
)


class _Log(logging.Handler):
    def __init__(self) -> None:
        super().__init__()
        self._cluster = cluster_option()

    def emit(self, record: logging.LogRecord) -> None:
        with contextlib.suppress(OSError):  # the log may share a full disk with the archive
            tell(completed(record.getMessage(), self._cluster))


def _show_log() -> None:
    """Prints the log of backups and restores until the command ends."""
    log, handler = logging.getLogger("dkv.backup"), _Log()
    log.setLevel(logging.INFO)
    log.addHandler(handler)
    click.get_current_context().call_on_close(lambda: log.removeHandler(handler))


def _back_up(client: "dkv.Client", url: str, **options: Any) -> None:
    """Holds back the `KeyboardInterrupt` of a signal until the last moment is saved."""
    stop = threading.Event()

    def on_signal(number: int, _: object) -> None:
        if options["once"] or (stop.is_set() and number == signal.SIGINT):
            raise KeyboardInterrupt
        stop.set()

    with contextlib.ExitStack() as stack:
        for number in (signal.SIGINT, *interrupts.SIGNALS):
            if signal.getsignal(number) is signal.default_int_handler:
                stack.callback(signal.signal, number, signal.signal(number, on_signal))
        try:
            dkv.backup.run(client, url, stop=stop, **options)
        except dkv.LockedError:
            if not stop.is_set():
                raise
    if stop.is_set():
        raise KeyboardInterrupt


@click.group("backup", cls=Listing)
def backup_command() -> None:
    """Back up continuously to a directory or to S3.

    URL is a directory or s3://BUCKET/PATH. For S3, use the usual AWS configuration, such as the
    variables AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_ENDPOINT_URL.
    """


@backup_command.command()
@click.argument("url")
@click.option(
    "--every",
    type=seconds_of,
    default="10s",
    show_default=True,
    metavar="TIME",
    help="How often to save a moment.",
)
@click.option(
    "--keep",
    type=_period,
    metavar="TIME",
    help="How long each moment stays restorable, at least. [default: as before, or 7d]",
)
@click.option(
    "--encrypt-to",
    multiple=True,
    metavar="AGE_KEY",
    help="Encrypt for this public age key. May be repeated. [default: as before]",
)
@click.option(
    "--caches/--no-caches",
    default=None,
    help="Save or leave out databases that are caches as a whole. [default: as before, or save]",
)
@click.option("--once", is_flag=True, help="Save one moment, and exit.")
@click.option("--next-to", "node", hidden=True, help="For the services of `dkv deploy`.")
@connection_options
def run(url: str, node: str | None, connect: str | None, timeout: float, **options: Any) -> None:
    """Save the cluster's changes to the archive at URL, until stopped.

    The first run copies all keys, and later runs continue where the last one ended. Outages of
    nodes and of the archive only delay the backup. It needs an admin. On SIGTERM or Ctrl-C, it
    saves a last moment; another Ctrl-C skips that.
    """
    from dkv._backup import process, standby, targets

    options["_new_caches"] = not node
    interrupt_on_signals()
    _show_log()
    try:
        with connected(connect, timeout) as client, progress("keys") as report:
            back_up = functools.partial(_back_up, client, url, progress=report, **options)
            if node:
                standby.take_turns(client, targets.name_of(url), node, options["every"], back_up)
                raise SystemExit(standby.EXIT_LEFT)
            back_up()
    except KeyboardInterrupt:
        if options["once"]:
            raise
    except process.VanishedError as error:
        raise OSError(completed(str(error), cluster_option())) from None


@backup_command.command()
@click.argument("url", required=False)
@click.option(
    "--max-lag",
    type=seconds_of,
    default="1m",
    show_default=True,
    metavar="TIME",
    help="Exit with status 1 if the latest moment is older.",
)
@_identity_option
@connection_options
def status(
    url: str | None, max_lag: float, identity: str | None, connect: str | None, timeout: float
) -> None:
    """Show which moments can be restored, and when many keys disappeared.

    Without URL, it shows the cluster's archives. The restore command that it suggests includes
    your --directory or --connect, and your --identity.
    """
    ttl_milliseconds(max_lag, "--max-lag")
    _show_log()
    lags: list[float] = []

    def show(one: str) -> None:
        found = dkv.backup.status(one)
        click.echo("\n" * bool(lags) + found._text(cluster_option(), identity))
        lags.append(found.lag)

    for_each(archives(url, connect, timeout), show)
    if max(lags) > max_lag:
        click.echo(f"dkv: the backup lags: it has no moment of the last {max_lag:g} s", err=True)
        raise SystemExit(EXIT_DIFFERENT)


@backup_command.command()
@click.argument("url", required=False)
@_at_option
@_identity_option
@connection_options
def verify(url: str | None, connect: str | None, timeout: float, **options: Any) -> None:
    """Check that the archive can be restored, without a cluster.

    Without URL, it checks the cluster's archives.
    """
    _show_log()

    def check(one: str) -> None:
        with progress("keys") as report:
            found = dkv.backup.verify(one, progress=report, **options)
        click.echo(found if url else f"{one}: {found}")

    for_each(archives(url, connect, timeout), check)


def _ask(question: str) -> bool:
    if not (sys.stdin and sys.stdin.isatty()):
        raise click.UsageError("this would replace or delete data: add --yes to confirm")
    return click.confirm(question, err=True)


class _Dialogue(contextlib.ExitStack):
    """A progress bar that makes way for the plan and the question."""

    def __init__(self, yes: bool) -> None:
        super().__init__()
        self._yes = yes
        self._report = self.enter_context(progress("keys"))

    def report(self, phase: str, share: float, keys: int) -> None:
        self._report(phase, share, keys)

    def confirm(self, plan: "dkv.backup.Restore") -> bool:
        self.close()
        click.echo(plan)
        agrees = self._yes or not plan.destructive or _ask("Stop all writers first. Restore now?")
        self._report = self.enter_context(progress("keys"))
        return agrees


def _export(url: str, file: str, yes: bool, options: dict[str, Any]) -> "dkv.backup.Restore":
    if Path(file).is_file() and not (yes or options["dry_run"] or _ask(f"Replace {file}?")):
        raise dkv.CancelledError(f"{file} was not replaced")
    with progress("keys") as report:
        return dkv.backup.export(url, file, progress=report, **options)


@backup_command.command()
@click.argument("url")
@connection_options
def end(url: str, connect: str | None, timeout: float) -> None:
    """Stop the warnings about a backup that you have stopped on purpose.

    The archive stays as it is. The next `dkv backup run` turns the warnings on again.
    """
    with connected(connect, timeout) as client:
        dkv.backup.end(client, url)


@click.command("restore")
@click.argument("url")
@_at_option
@click.option(
    "--match",
    type=os.fsencode,
    metavar="PATTERN",
    help="Only the keys that match this pattern, with * ? and [a-z] as in Redis.",
)
@database_option("Only this database. [default: all]")
@click.option(
    "--prefix", type=os.fsencode, default="", metavar="PREFIX", help="Put this before each key."
)
@click.option("--missing", is_flag=True, help="Create the missing keys, and change no others.")
@click.option(
    "--skipped",
    type=click.File("wb", lazy=False),
    metavar="FILE",
    help="With --missing: list the keys that were kept although they differ, one on each line.",
)
@click.option(
    "--ttl",
    type=seconds_of,
    metavar="TIME",
    help="Bring back the keys that have expired since the moment, with this time to live.",
)
@click.option("--rewind", is_flag=True, help="Undo all changes since the moment.")
@click.option("--to", type=FILE, metavar="FILE", help="Write an export file. Needs no cluster.")
@click.option("--other-cluster", is_flag=True, help="Rewind a cluster that is not the archive's.")
@click.option("--dry-run", is_flag=True, help="Show what would change, and write nothing.")
@click.option("--yes", is_flag=True, help="Replace and delete without asking.")
@_identity_option
@connection_options
def restore_command(
    url: str, to: str | None, yes: bool, connect: str | None, timeout: float, **options: Any
) -> None:
    """Restore a moment from the archive of `dkv backup`.

    \b
    dkv restore URL                         the latest moment, into an empty cluster
    dkv restore URL --at 10m --rewind       undo the last ten minutes
    dkv restore URL --at 1h --missing --match 'user:*'
    dkv restore URL --at 1h --match jobs --prefix old:

    The archive is checked before the first write, and nothing is replaced or deleted without
    confirmation. With --match, --database or --prefix, all other keys stay as they are, and so do
    settings and functions.

    A restore is not atomic, so stop the writers first. If it is interrupted, run the same command
    again to resume.
    """
    modes = {name: options.pop(name) for name in ("missing", "rewind", "other_cluster")}
    if modes["missing"] + modes["rewind"] + (to is not None) > 1:
        raise click.UsageError("give only one of --missing, --rewind and --to")
    if (skipped := options.pop("skipped")) and not modes["missing"]:
        raise click.UsageError("--skipped needs --missing")
    interrupt_on_signals()
    _show_log()
    (url,) = archives(url, connect, timeout)
    if to is not None:
        done = _export(url, to, yes, options)
    else:
        with connected(connect, timeout) as client, _Dialogue(yes) as dialogue:
            options |= modes | {"confirm": dialogue.confirm, "progress": dialogue.report}
            done = dkv.backup.restore(client, url, **options)
    if to is not None or not done.applied:
        click.echo(done, err=to == "-")
    if skipped:
        skipped.writelines(key + b"\n" for _, key in done.kept)
    _summarise(done, has_pattern=options["match"] is not None)


def _summarise(done: "dkv.backup.Restore", *, has_pattern: bool) -> None:
    if done.kept:
        tell(
            f"these keys differ from the backup, and stay as they are: {done._kept_text()}; to get "
            "their saved values under other names, add --prefix old: and choose them with --match"
        )
    if done.expired:
        expired = counted(done.expired, "key has", "keys have")
        tell(f"{expired} expired since the moment; to restore them for an hour, add --ttl 1h")
    if has_pattern and not any(
        (done.created, done.replaced, done.deleted, done.kept, done.expired)
    ):
        hint = "--match compares whole names, as in 'user:*'"
        click.echo(f"dkv: no matching key needs restoring; {hint}", err=True)
    written = counted(done.created + done.replaced, "key", "keys")
    summary = f"restored: {written} written, {done.deleted:,} deleted"
    click.echo(summary if done.applied else "dry run: nothing was written", err=True)
