"""The commands for single keys: put, get, del, incr and ttl."""

import contextlib
import json
import math
import os
import re
import sys

import click
from click.core import ParameterSource

from dkv import errors
from dkv._client.calls import level_or, no_such_key
from dkv._client.encoding import LONG_MAX, NAMES, VALUE_MAX, is_about_long
from dkv._commands import connected, connection_options, database_option
from dkv._sizes import in_bytes
from dkv._transfer import _large
from dkv._transfer._exports import Record, split, value_fields
from dkv.cli.common import (
    EXIT_OTHER,
    EXIT_UNKNOWN,
    LEVELS,
    Level,
    chosen_level,
    exit_status,
    url_options,
    writing,
)
from dkv.cli.ls import for_terminal
from dkv.version import Version
from dkv.watches import Watch

_SECONDS = {"ms": 0.001, "s": 1, "min": 60, "m": 60, "h": 3600, "d": 86400, "w": 604800}
_PART = rf"(\d+(?:\.\d+)?) ?({'|'.join(_SECONDS)}) ?"


def seconds_of(text: str) -> float:
    """Converts a time such as 90, 10m or 1h30m to seconds.

    >>> seconds_of("1.5"), seconds_of("250ms"), seconds_of("10 min"), seconds_of("1h30m")
    (1.5, 0.25, 600.0, 5400.0)
    """
    with contextlib.suppress(ValueError):
        return float(text)
    if not re.fullmatch(f"(?:{_PART})+", text):
        raise click.BadParameter(
            f"{text!r} is not a time such as 90 (seconds), 500ms, 30s, 10m, 1h30m, 7d or 2w"
        )
    return sum(float(number) * _SECONDS[unit] for number, unit in re.findall(_PART, text))


def _standard_input(most: int) -> bytes:
    """Stops at the limit of a value, because the input may be endless."""
    data = sys.stdin.buffer.read(most + 1)
    if len(data) > most:
        raise errors.InvalidArgumentError(
            f"the standard input has more than {most:,} bytes, which is the limit of a value"
            "; ?max_value=64MiB in the cluster's URL sets the highest limit"
        )
    return data


@click.command()
@click.argument("key")
@click.argument("value", default="-")
@click.option(
    "--write",
    type=LEVELS,
    default="all",
    show_default=True,
    help="How many replicas must confirm the write.",
)
@click.option(
    "--ttl",
    type=seconds_of,
    metavar="TIME",
    help="The key expires after this time: seconds, or 10m, 1h30m, 7d.",
)
@database_option()
@connection_options
def put(
    key: str,
    value: str,
    write: Level,
    ttl: float | None,
    database: int | None,
    connect: str | None,
    timeout: float,
) -> None:
    """Store VALUE under KEY. `dkv set` does the same.

    If VALUE is "-" or missing, the value is read from standard input. Keys have 1 to 16,384 bytes,
    and values up to 1 MiB unless the cluster's URL sets max_value.

    Write "--" before a value that begins with "-": dkv put key -- -5
    """
    most = min(in_bytes(url_options(connect).get("max_value", VALUE_MAX)), LONG_MAX)
    data = _standard_input(most) if value == "-" else os.fsencode(value)
    write = chosen_level("write", write, connect)
    with connected(connect, timeout, database) as client, writing(client, write):
        client.put(os.fsencode(key), data, ttl=ttl, write=write)


def _given(read: Level) -> Level | None:
    """Without --read, the client's level counts. A URL with write=quorum makes that fresh."""
    source = click.get_current_context().get_parameter_source("read")
    return None if source is ParameterSource.DEFAULT else read


def _printed(record: Record) -> bytes:
    if not record.type:
        return record.value
    fields = value_fields(record) if record.value else {"type": NAMES[record.type]}
    return json.dumps(fields, ensure_ascii=False).encode() + b"\n"


def _printable(key: bytes, value: bytes, kind: int) -> bytes:
    return _printed(Record(key, value, Version(0, 0), type=kind))


def _follow(watch: Watch) -> None:
    for key, value, exists in watch:
        if exists:
            sys.stdout.buffer.write(value if value.endswith(b"\n") else value + b"\n")
            sys.stdout.buffer.flush()
        else:
            click.echo(f"dkv: {no_such_key(key)}", err=True)


@click.command()
@click.argument("key")
@click.option(
    "--read",
    type=LEVELS,
    default="one",
    show_default=True,
    help="How many replicas must answer.",
)
@click.option(
    "--follow",
    "-f",
    is_flag=True,
    help="Go on, and print each later value on a new line. Always reads a quorum.",
)
@database_option()
@connection_options
def get(
    key: str, read: Level, follow: bool, database: int | None, connect: str | None, timeout: float
) -> None:
    """Print the value of KEY, byte for byte.

    A hash, set, sorted set or list is a line of JSON: {"type": "hash", "items": {"name": "Ada"}}
    So is a stream. A large one takes several lines, of which all but the last have "more": true.

    --follow may skip values, but always reaches the latest one. When the key does not exist, it
    prints a line to standard error. Of a stream, or a collection above 1 MiB, it prints the type.
    """
    name, level = os.fsencode(key), _given(read)
    with connected(connect, timeout, database) as client:
        if follow:
            _follow(Watch(client, [name], _printable, reads_large=False))
            return
        try:
            found = client._native.get_record(name, level_or(level, client._read), client._ms(None))
        except errors.NotFoundError as error:
            error.message = no_such_key(name)
            raise
        except errors.InvalidArgumentError as error:
            if not is_about_long(error):
                raise
            found = client.get(name, read=level), Version(0, 0), 0, 0
        record: Record | None = Record(name, *found)
        if found[3] and not found[0]:
            record = _large.read(client, name)
    if not record:
        raise errors.NotFoundError(no_such_key(name))
    for value in map(_printed, split([record])):
        sys.stdout.buffer.write(value)
    if sys.stdout.isatty() and not value.endswith(b"\n"):
        click.echo()


@click.command("del")
@click.argument("key")
@click.argument("more", nargs=-1, metavar="[KEY]...")
@click.option(
    "--write",
    type=LEVELS,
    default="all",
    show_default=True,
    help="How many replicas must confirm the deletion.",
)
@database_option()
@connection_options
def delete(
    key: str,
    more: tuple[str, ...],
    write: Level,
    database: int | None,
    connect: str | None,
    timeout: float,
) -> None:
    """Delete one or more keys. `dkv rm` does the same.

    Deleting a key that does not exist succeeds. Each key is deleted on its own: if only some fail,
    they are named, and the exit status is 4 or 5.
    """
    keys = [os.fsencode(one) for one in (key, *more)]
    write = chosen_level("write", write, connect)
    with connected(connect, timeout, database) as client, writing(client, write):
        if not more:
            client.delete(keys[0], write=write)
            return
        results = client.delete_many(keys, write=write, errors="return")
    statuses = []
    for one, result in zip(keys, results, strict=True):
        if isinstance(result, errors.Error):
            click.echo(f"dkv: {for_terminal(one).decode()}: {result}", err=True)
            statuses.append(exit_status(result))
    if EXIT_UNKNOWN in statuses:
        raise SystemExit(EXIT_UNKNOWN)
    if statuses:
        # Lower statuses promise that nothing was changed.
        raise SystemExit(max(statuses) if len(statuses) == len(keys) else EXIT_OTHER)


@click.command()
@click.argument("key")
@click.option("--by", default=1, show_default=True, help="What to add; may be negative.")
@click.option(
    "--ttl",
    type=seconds_of,
    metavar="TIME",
    help="A key that does not expire yet expires after this time: seconds, or 10m, 1h30m, 7d.",
)
@database_option()
@connection_options
def incr(
    key: str, by: int, ttl: float | None, database: int | None, connect: str | None, timeout: float
) -> None:
    """Add to the number under KEY, and print the result.

    A key that does not exist counts as 0. Any number of clients may do this at once.
    """
    with connected(connect, timeout, database) as client:
        click.echo(client.increment(os.fsencode(key), by, ttl=ttl))


@click.command("ttl")
@click.argument("key")
@click.option(
    "--read", type=LEVELS, default="one", show_default=True, help="How many replicas must answer."
)
@database_option()
@connection_options
def time_to_live(
    key: str, read: Level, database: int | None, connect: str | None, timeout: float
) -> None:
    """Print the seconds until KEY expires, or "never".

    The seconds are rounded up. The exit status is 1 if the key does not exist.
    """
    with connected(connect, timeout, database) as client:
        left = client.ttl(os.fsencode(key), read=_given(read))
    click.echo("never" if left is None else math.ceil(left))
