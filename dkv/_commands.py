"""The options with which the commands of dkv/cli and dkv/play.py find their cluster."""

import contextlib
import math
import os
import re
import shlex
from collections.abc import Callable, Iterator
from typing import Any, TypeVar

import click
from click.core import ParameterSource

import dkv
from dkv import errors, running
from dkv._client.addresses import DATABASES, without_database
from dkv._cluster import record, visits

Command = TypeVar("Command", bound=Callable[..., Any])


def add_hint(error: errors.Error, hint: str) -> None:
    """Adds advice for users of the command line to an error."""
    error.message += f" ({hint})"


CONNECT_EXAMPLE = "--connect {}"


def latest(ctx: click.Context, option: click.Parameter, value: Any) -> Any:
    """The value that was given last, before or after the name of the command."""
    name = f"dkv.{option.name}"
    if ctx.get_parameter_source(option.name or "") is ParameterSource.COMMANDLINE:
        ctx.meta[name] = value
    return ctx.meta.get(name, value)


def _latest_timeout(ctx: click.Context, option: click.Parameter, value: float) -> Any:
    """A range of click lets NaN pass."""
    if math.isnan(value):
        raise click.BadParameter("nan is not a number of seconds")
    return latest(ctx, option, value)


def given_directory(*, fresh: bool = False) -> record.Record | None:
    """The cluster that --directory names for the running command. `fresh` asks its machines."""
    ctx = click.get_current_context(silent=True)
    directory = ctx.meta.get("dkv.directory") if ctx else None
    if directory is not None and fresh:
        visits.refresh(directory)
    return None if directory is None else record.read(directory)


def cluster_option() -> str:
    """What a suggested command must end with to reach the same cluster. Never shows a password."""
    meta = click.get_current_context().meta
    if directory := meta.get("dkv.directory"):
        return f" --directory {shlex.quote(directory)}"
    connect = meta.get("dkv.connect")
    return f" --connect {'URL' if '@' in connect else shlex.quote(connect)}" if connect else ""


def completed(message: str, option: str) -> str:
    """Adds a `cluster_option` to the commands that a message about a backup suggests."""
    suggested = r"`dkv\s(doctor|status|backup end [^`]*)`"
    return re.sub(suggested, lambda found: f"`dkv {found[1]}{option}`", message)


def _addresses(ctx: click.Context, option: click.Parameter, value: str | None) -> Any:
    """The value of --connect, or else the addresses in --directory."""
    value = latest(ctx, option, value)
    if not option.expose_value or ctx.resilient_parsing or not (found := given_directory()):
        return value
    if value is not None:
        raise click.UsageError("--connect and --directory both name a cluster: give only one")
    ctx.find_root().with_resource(_credentials_of(found))
    return found.seeds


@contextlib.contextmanager
def _credentials_of(found: record.Record) -> Iterator[None]:
    """Uses the environment, so that the command's child processes get them too."""
    names = ("DKV_TLS", "DKV_USER", "DKV_PASSWORD", "DKV_PASSWORD_FILE")
    before = {name: os.environ.pop(name) for name in names if name in os.environ}
    os.environ["DKV_TLS"] = str(found.tls or "")
    try:
        yield
    finally:
        os.environ.pop("DKV_TLS", None)
        os.environ.update(before)


def directory_option(command: Command) -> Command:
    """Adds --directory, whose value `given_directory` returns."""
    return click.option(
        "--directory",
        type=click.Path(file_okay=False),
        callback=latest,
        expose_value=False,
        is_eager=True,
        help="The cluster's directory, from `dkv deploy` or `dkv up`.",
    )(command)


def connection_options(command: Command) -> Command:
    """Adds the options of every command that talks to a cluster."""
    return _with_connection(command, expose_value=True)


def leading_connection_options(group: Command) -> Command:
    """Lets a group take these options for its commands."""
    return _with_connection(group, expose_value=False)


def _with_connection(command: Command, *, expose_value: bool) -> Command:
    options = [
        click.option(
            "--connect",
            metavar="HOST:PORT,...",
            callback=_addresses,
            expose_value=expose_value,
            help="One or more nodes of the cluster.",
        ),
        click.option(
            "--timeout",
            type=click.FloatRange(0.001, 60),
            default=5,
            show_default=True,
            callback=_latest_timeout,
            expose_value=expose_value,
            help="In seconds.",
        ),
    ]
    for option in options:
        command = option(command)
    return directory_option(command)


def database_option(
    text: str = "[default: that in the URL of the cluster, or 0]",
) -> Callable[[Command], Command]:
    """The option --database. `text` is its help."""
    return click.option("--database", type=click.IntRange(0, DATABASES - 1), metavar="N", help=text)


def _connect(addresses: str, found: record.Record | None, **options: Any) -> "dkv.Client":
    """Another operator may have given the nodes a CA that the directory doesn't know yet."""
    try:
        return dkv.connect(addresses, **options)
    except errors.UnauthenticatedError:
        if not (found and found.machines):
            raise
    visits.refresh(found.directory)
    return dkv.connect(record.read(found.directory).seeds, **options)


def connected(connect: str | None, timeout: float, database: int | None = None) -> "dkv.Client":
    """Connects a client according to the options. `database` replaces that of a URL."""
    addresses = connect or running.addresses(CONNECT_EXAMPLE)
    if database is not None:
        addresses = without_database(addresses)
    found = given_directory()
    try:
        client = _connect(addresses, found, timeout=timeout, database=database)
    except errors.UnavailableError as error:
        advice = "`dkv up` starts one, --connect selects another"
        if found:
            advice = f"`dkv up --directory {shlex.quote(str(found.directory))}` starts it"
        add_hint(error, f"is the cluster running? {advice}")
        raise
    except errors.InvalidArgumentError as error:
        if found and found.machines and "expired" in error.message:
            add_hint(error, f"run `dkv renew --directory {shlex.quote(str(found.directory))}`")
        raise
    if found and found.cluster_id not in (0, client._native.map()[-1]):
        client.close()
        raise errors.PreconditionError(
            f"the cluster of {found.directory} is not running: another one answers at {addresses}"
        )
    return client
