"""The command `dkv du`."""

import json
import os
from concurrent.futures import ThreadPoolExecutor

import click

from dkv._commands import connected, connection_options, database_option
from dkv._views.report import json_fields
from dkv.usage import LARGEST_MAX, Usage


def _as_json(usage: Usage) -> str:
    tables = ("prefixes", "types", "nodes", "largest")
    totals = {"keys": usage.keys, "size": usage.size, "is_exact": usage.is_exact}
    rows = {name: list(map(json_fields, getattr(usage, name))) for name in tables}
    return json.dumps(totals | rows, indent=2)


@click.command("du")
@click.argument("prefix", default="")
@click.option("--match", metavar="PATTERN", help="Only keys that match, such as 'user:*:name'.")
@click.option("--separator", default=":", show_default=True, help="Ends each part of a prefix.")
@click.option(
    "--depth",
    type=click.IntRange(1),
    default=1,
    show_default=True,
    help="Parts of a prefix, after PREFIX.",
)
@click.option(
    "--rows",
    type=click.IntRange(1, LARGEST_MAX),
    default=10,
    show_default=True,
    help="Rows of each table.",
)
@click.option("--json", "as_json", is_flag=True, help="Print JSON, with all prefixes and nodes.")
@database_option()
@connection_options
def du_command(
    prefix: str,
    match: str | None,
    separator: str,
    depth: int,
    rows: int,
    as_json: bool,
    database: int | None,
    connect: str | None,
    timeout: float,
) -> None:
    """Show keys and bytes by prefix, type and node, and the largest keys.

    With PREFIX, it counts only the keys that begin with it, by the next part of their names. A size
    is that of key and value on one replica. The nodes read each key once, but send no values.
    """
    with connected(connect, timeout, database) as client, ThreadPoolExecutor(1) as thread:
        # Meanwhile, so that a node that hangs delays the command only once.
        status = thread.submit(client.status) if not as_json and database is None else None
        usage = client.usage(
            os.fsencode(prefix),
            match=None if match is None else os.fsencode(match),
            separator=os.fsencode(separator),
            depth=depth,
            largest=rows,
        )
        click.echo(_as_json(usage) if as_json else usage._text(rows))
        if status:
            answers = status.result().values()
            others = {n for one in answers if one for n in one.databases} - {client.database}
            if others:
                numbers = ", ".join(map(str, sorted(others)))
                click.echo(f"\nOther databases have keys too: {numbers}. See --database.")
