"""The options with which the commands of dkv/cli and dkv/play.py find their cluster."""

import math
from collections.abc import Callable
from typing import Any, TypeVar

import click
from click.core import ParameterSource

import dkv
from dkv import errors, running
from dkv._client.addresses import DATABASES, without_database

Command = TypeVar("Command", bound=Callable[..., Any])


def add_hint(error: errors.Error, hint: str) -> None:
    """Adds advice for users of the command line to an error."""
    error.message += f" ({hint})"


CONNECT_EXAMPLE = "--connect {}"


def _latest(ctx: click.Context, option: click.Parameter, value: Any) -> Any:
    """The value that was given last, before or after the name of the command."""
    name = f"dkv.{option.name}"
    if ctx.get_parameter_source(option.name or "") is ParameterSource.COMMANDLINE:
        ctx.meta[name] = value
    return ctx.meta.get(name, value)


def _latest_timeout(ctx: click.Context, option: click.Parameter, value: float) -> Any:
    """A range of click lets NaN pass."""
    if math.isnan(value):
        raise click.BadParameter("nan is not a number of seconds")
    return _latest(ctx, option, value)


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
            callback=_latest,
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
    return command


def database_option(
    text: str = "[default: that in the URL of the cluster, or 0]",
) -> Callable[[Command], Command]:
    """The option --database. `text` is its help."""
    return click.option("--database", type=click.IntRange(0, DATABASES - 1), metavar="N", help=text)


def connected(connect: str | None, timeout: float, database: int | None = None) -> "dkv.Client":
    """Connects a client according to the options. `database` replaces that of a URL."""
    addresses = connect or running.addresses(CONNECT_EXAMPLE)
    if database is not None:
        addresses = without_database(addresses)
    try:
        return dkv.connect(addresses, timeout=timeout, database=database)
    except errors.UnavailableError as error:
        add_hint(error, "is the cluster running? `dkv up` starts one, --connect selects another")
        raise
