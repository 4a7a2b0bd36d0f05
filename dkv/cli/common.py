"""What the commands of `dkv` share: exit statuses, errors, tables and the progress bar."""

import contextlib
import functools
import io
import os
import signal
import sys
from collections.abc import Callable, Iterator
from typing import Any, Literal

import click
from click.core import ParameterSource
from rich.console import Console
from rich.progress import BarColumn, TextColumn
from rich.progress import Progress as Bar

import dkv
from dkv import errors
from dkv._client.addresses import options_of
from dkv._cluster import interrupts
from dkv._commands import add_hint, connected
from dkv._views.report import counted as counted
from dkv.cli.help import Listing

EXIT_NOT_FOUND = 1
EXIT_DIFFERENT = 1
EXIT_USAGE = 2
EXIT_NOT_DONE = 3
EXIT_UNKNOWN = 4
EXIT_OTHER = 5
EXIT_INTERRUPTED = 130
EXIT_PIPE = 141

Level = Literal["one", "quorum", "all"]
LEVELS = click.Choice(["one", "quorum", "all"])
FILE = click.Path(dir_okay=False, allow_dash=True)


def url_options(connect: str | None) -> dict[str, Any]:
    """The options in the cluster's URL."""
    return options_of(connect or os.environ.get("DKV_CONNECT", ""))


def chosen_level(name: str, level: Level, connect: str | None) -> Level:
    """The level of an option. That in the cluster's URL replaces its default."""
    if click.get_current_context().get_parameter_source(name) is ParameterSource.DEFAULT:
        level = url_options(connect).get(name, level)
    return level


def clients(
    stack: contextlib.ExitStack, connect: str | None, timeout: float
) -> Callable[[int | None], "dkv.Client"]:
    """Connects once for each database. `stack` closes the clients."""
    return functools.cache(lambda number: stack.enter_context(connected(connect, timeout, number)))


# ---- errors ----


def exit_status(error: errors.Error) -> int:
    """The exit status for `error`."""
    if isinstance(error, errors.NotFoundError):
        return EXIT_NOT_FOUND
    if isinstance(error, errors.InvalidArgumentError):
        return EXIT_USAGE
    if error.outcome == "unknown":
        return EXIT_UNKNOWN
    if isinstance(error, errors.UnavailableError | errors.TimeoutError | errors.BusyError):
        return EXIT_NOT_DONE
    return EXIT_OTHER


ALIASES = {"set": "put", "rm": "del", "delete": "del"}
"""Aliases of commands, which `dkv --help` does not list."""


class Commands(Listing):
    """Prints errors without a traceback and ends with their exit status."""

    def main(self, *args: Any, **options: Any) -> Any:
        """On Windows, click would expand * and $NAME in keys and values, and a pipe lacks most
        characters."""
        if sys.platform == "win32" and isinstance(sys.stdout, io.TextIOWrapper):
            sys.stdout.reconfigure(encoding="utf-8", errors="backslashreplace")
        return super().main(*args, windows_expand_args=False, **options)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Finds commands by their aliases, too."""
        return super().get_command(ctx, ALIASES.get(cmd_name, cmd_name))

    def invoke(self, ctx: click.Context) -> Any:
        """Runs the command."""
        try:
            try:
                return super().invoke(ctx)
            finally:
                sys.stdout.flush()
        except click.NoSuchOption as error:
            raise click.UsageError(error.format_message() + _hint(error), error.ctx) from None
        except errors.Error as error:
            if isinstance(error, errors.BusyError) and "try again" not in error.message:
                add_hint(error, "try again in a moment")
            click.echo(f"dkv: {error}", err=True)
            ctx.exit(exit_status(error))
        except BrokenPipeError:
            # Python flushes the rest of the output at exit: this must not fail again.
            os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
            ctx.exit(EXIT_PIPE)
        except OSError as error:
            about = f"{error.filename}: " if error.filename else ""
            with contextlib.suppress(OSError):
                click.echo(f"dkv: {about}{error.strerror or error}", err=True)
            ctx.exit(EXIT_OTHER)
        except KeyboardInterrupt:
            ctx.exit(EXIT_INTERRUPTED)


def _hint(error: click.NoSuchOption) -> str:
    """Advice for a key or a value that looks like an option, such as "-5"; otherwise ""."""
    if not error.ctx or error.possibilities:
        return ""
    takes = {parameter.name for parameter in error.ctx.command.params}
    if not takes & {"key", "keys", "value", "prefix"}:
        return ""
    return f' If {error.option_name} is a key or a value, write "--" before it.'


@contextlib.contextmanager
def writing(client: "dkv.Client", write: Level) -> Iterator[None]:
    """Adds a hint to the error of a refused write if it could succeed at level quorum."""
    try:
        yield
    except errors.UnavailableError as error:
        most_are_up = 2 * len(error.nodes) < client.ring.replication
        if write == "all" and error.outcome == "not applied" and error.nodes and most_are_up:
            add_hint(error, "try --write quorum")
        raise


# ---- output ----


def tell(text: str) -> None:
    """Prints a remark, above any progress bar."""
    print(f"dkv: {text}", file=sys.stderr, flush=True)


class Tables(Console):
    """A console that lets `Commands` handle a closed output."""

    def on_broken_pipe(self) -> None:
        """Raises the error again, instead of exiting as `Console` does."""
        raise BrokenPipeError


def console() -> Console:
    """The console for tables. Tables are not cut to the width of a terminal if there is none."""
    return Tables() if sys.stdout.isatty() else Tables(width=200)


@contextlib.contextmanager
def progress(things: str) -> Iterator[Callable[[str, float, int], None]]:
    """Shows a progress bar if standard error is a terminal."""
    console = Console(stderr=True)
    columns = (TextColumn("{task.description:17}"), BarColumn(), TextColumn("{task.fields[done]}"))
    with Bar(*columns, console=console, transient=True, disable=not console.is_terminal) as bar:
        task = bar.add_task("starting", total=1.0, done="")

        def report(phase: str, share: float, done: int) -> None:
            text = f"{done:,} {things}"
            bar.update(task, description=phase, completed=share, done=text)

        yield report


def interrupt_on_signals() -> None:
    """Lets SIGTERM and SIGHUP do the same as Ctrl-C, except signals that are ignored (nohup)."""
    for number in interrupts.SIGNALS:
        if signal.getsignal(number) is signal.SIG_DFL:
            signal.signal(number, signal.default_int_handler)
