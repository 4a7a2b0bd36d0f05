"""The command `dkv ls`."""

import json
import math
import os
import shlex
import sys

import click

from dkv._client.encoding import NAMES
from dkv._client.listing import Form
from dkv._commands import connected, connection_options, database_option
from dkv._views.report import json_fields, printable, text_fields
from dkv.usage import KeySize


def for_terminal(key: bytes) -> bytes:
    """The key as it is, or quoted for the shell if a terminal would obey or hide a part of it."""
    return printable(key).encode()


def _as_json(key: bytes, kind: str) -> bytes:
    return json.dumps(text_fields("key", key) | {"type": kind}).encode()


def _sized(row: KeySize) -> bytes:
    ttl = "never" if row.ttl is None else math.ceil(row.ttl)
    return f"{row.type:7}{row.size:11} {ttl:>9} ".encode()


@click.command("ls")
@click.argument("prefix", default="")
@click.option("--match", metavar="PATTERN", help="Only keys that match, such as 'user:*:name'.")
@click.option("--after", metavar="KEY", help="Continue after this key, the last one of a list.")
@click.option("--type", "only", type=click.Choice(NAMES), help="Only keys of this type.")
@click.option("-l", "--long", is_flag=True, help="Print the type before each key.")
@click.option(
    "-s",
    "--sizes",
    is_flag=True,
    help="Print type, bytes and time to live before each key.",
)
@click.option("-0", "--null", is_flag=True, help="End each key with a zero byte, not a new line.")
@click.option("--json", "as_json", is_flag=True, help='Print lines {"key": ..., "type": ...}.')
@database_option()
@connection_options
def ls_command(
    prefix: str,
    match: str | None,
    after: str | None,
    only: str | None,
    long: bool,
    sizes: bool,
    null: bool,
    as_json: bool,
    database: int | None,
    connect: str | None,
    timeout: float,
) -> None:
    """Print all keys, or those that begin with PREFIX. They are not sorted.

    Patterns are those of Redis: * stands for any bytes, ? for one byte, [a-c] for one of these.

    On a terminal, keys with line breaks or other control characters are quoted as for the shell:
    $'two\\nlines'. Pipes and files get them as they are, so scripts should use -0 or --json.
    """
    if null and as_json:
        raise click.UsageError("give only one of --null and --json")
    shown = for_terminal if sys.stdout.isatty() and not null else bytes
    end = b"\0" if null else b"\n"
    given = os.fsencode(prefix)
    pattern = b"*" if match is None else os.fsencode(match)
    start = None if after is None else os.fsencode(after)
    is_empty = True
    with connected(connect, timeout, database) as client:
        form = Form.SIZES if sizes else Form.TYPES
        for listed in client._chosen(form, given, pattern, start, None):
            key, kind, is_empty = listed[0], NAMES[listed[1]], False
            if only not in (None, kind):
                continue
            if sizes:
                row = KeySize._of(listed)
                line = (
                    json.dumps(json_fields(row)).encode() if as_json else _sized(row) + shown(key)
                )
            else:
                before = f"{kind:7}".encode() if long else b""
                line = _as_json(key, kind) if as_json else before + shown(key)
            sys.stdout.buffer.write(line + end)
    if is_empty and "*" in prefix:
        quoted = shlex.quote(prefix)
        click.echo(
            f"dkv: no key begins with {quoted}; for a pattern, write: dkv ls --match {quoted}",
            err=True,
        )
