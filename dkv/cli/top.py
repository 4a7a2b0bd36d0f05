"""The command `dkv top`."""

import json
import math
import sys
from dataclasses import replace
from typing import TYPE_CHECKING

import click
from rich.live import Live
from rich.text import Text

from dkv._commands import connected, connection_options
from dkv.cli.common import EXIT_NOT_DONE, console, interrupt_on_signals

if TYPE_CHECKING:
    from dkv import Client, Top

LIVE_TIMEOUT_S = 2
"""A node that hangs delays each picture by so much."""

SPACIOUS_LINES = 32
"""A terminal of this height has room for empty lines between the tables."""


def _number(ctx: click.Context, option: click.Parameter, value: float) -> float:
    """A range of click lets NaN pass."""
    if math.isnan(value):
        raise click.BadParameter("nan is not a number of seconds")
    return value


@click.command("top")
@click.option(
    "--interval",
    type=click.FloatRange(0.1, 3600),
    default=1,
    show_default=True,
    callback=_number,
    metavar="SECONDS",
    help="The time over which requests are counted.",
)
@click.option("--once", is_flag=True, help="Print one interval and end, as without a terminal.")
@click.option("--json", "as_json", is_flag=True, help="The same as JSON, with all rows.")
@connection_options
def top_command(
    interval: float, once: bool, as_json: bool, connect: str | None, timeout: float
) -> None:
    """Show the load of each node, hot keys, slow requests and clients.

    In a terminal, the tables change until you press Ctrl-C. A request counts at the node to which
    the client has sent it. "p99 ms" means that 99 % of the requests took at most so long in that
    node, and "hits" is the share of reads that found their key. A request is slow from 10 ms on;
    "script" is the beginning of the SHA-1 of its script.

    You see only keys that your user may read, and the clients of other users only as an admin.
    """
    with connected(connect, timeout) as client:
        if sys.stdout.isatty() and not once and not as_json:
            follow(client, interval, min(timeout, LIVE_TIMEOUT_S))
        top = client.top(interval)
    click.echo(json.dumps(top.to_dict(), indent=2) if as_json else top._text(10))
    if not any(node.answers for node in top.nodes):
        raise SystemExit(EXIT_NOT_DONE)


def follow(client: "Client", interval: float, timeout: float) -> None:
    """Ends only with an exception, such as that of Ctrl-C."""
    interrupt_on_signals()  # so that the terminal gets its screen back
    terminal, top = console(), None
    with Live("counting requests...", console=terminal, screen=True, auto_refresh=False) as live:
        live.refresh()
        while True:
            top = client.top(interval, since=top, timeout=timeout)
            live.update(picture(top, terminal.height), refresh=True)


def picture(top: "Top", height: int) -> Text:
    """The tables, each with as many rows as the height allows. Text of keys is no markup."""
    tables = top._tables()
    tables[0] = replace(tables[0], rank=lambda row: (row["answers"], -(row["requests_per_s"] or 0)))

    gap = "\n" if height >= SPACIOUS_LINES else ""
    room = height - sum(2 + len(gap) + len(table.notes) for table in tables) + len(gap)
    counts = [1] * len(tables)
    for n in range(2, height):
        for i, table in enumerate(tables):
            counts[i] += n <= len(table.rows) and sum(counts) < room
    text = Text(no_wrap=True, overflow="ellipsis")
    for table, n in zip(tables, counts, strict=True):
        title, head, *rest = replace(table, rows_max=n).to_text().split("\n")
        if n < len(table.rows):
            title += f" ({n} of {len(table.rows):,} {table.things})"
            del rest[n]
        text.append(f"{title}\n", "bold").append(f"{head}\n", "dim")
        text.append("\n".join(rest) + f"\n{gap}")
    text.rstrip()
    return text
