"""The options of `dkv ring --keys`, and its report."""

from collections.abc import Callable
from typing import Any, TypeVar

import click

from dkv._views.report import Report
from dkv.ring import Ring

Command = TypeVar("Command", bound=Callable[..., Any])

_OF_THE_COLUMNS = ("key", "size", "value", "reads", "writes")
_OF_THE_FILE = (*_OF_THE_COLUMNS, "format", "header", "encoding", "separator", "depth")
_OF_A_NODE = ("disk", "memory", "max_reads", "max_writes", "growth")
_OPTIONS = (
    click.option(
        "--keys",
        "file",
        metavar="FILE",
        help="Analyze a table, a log, a list of keys, an export or a backup; - is standard input.",
    ),
    click.option("--stored", is_flag=True, help="Analyze the keys of the running cluster."),
    click.option(
        "--format",
        metavar="NAME",
        help="That of FILE: csv, tsv, spaces, jsonl, parquet, lines, redis-keys or monitor. "
        "[default: detected]",
    ),
    click.option(
        "--header/--no-header",
        default=None,
        help="Whether the first row names the columns. [default: detected]",
    ),
    click.option(
        "--key",
        metavar="COLUMN",
        help="The column of the keys: a name, or col1, col2 and so on. [default: key]",
    ),
    click.option(
        "--size", metavar="COLUMN", help="That of the values' sizes, or one size for all."
    ),
    click.option("--value", metavar="COLUMN", help="That of the values, instead of --size."),
    click.option("--reads", metavar="COLUMN", help="That of the reads, or one number per row."),
    click.option("--writes", metavar="COLUMN", help="That of the writes, or one number per row."),
    click.option("--encoding", metavar="NAME", help="The encoding of FILE. [default: UTF-8]"),
    click.option("--separator", help="Ends each part of a prefix. [default: :]"),
    click.option("--depth", type=click.IntRange(1), help="Parts of a prefix. [default: 1]"),
    click.option(
        "--add", type=click.IntRange(1), metavar="N", help="Show what moves if N nodes join."
    ),
    click.option("--remove", multiple=True, metavar="NODE", help="Show what moves if NODE leaves."),
    click.option(
        "--fail", multiple=True, metavar="NAME", help="Show an outage of this node or zone."
    ),
    click.option("--worst-pair", is_flag=True, help="Show the worst outage of two nodes."),
    click.option("--disk", metavar="SIZE", help="Show how many nodes with this disk you need."),
    click.option("--memory", metavar="SIZE", help="The same for a node's memory."),
    click.option("--max-reads", type=float, metavar="N", help="The same for a node's reads."),
    click.option("--max-writes", type=float, metavar="N", help="The same for a node's writes."),
    click.option("--growth", type=float, metavar="FACTOR", help="Plan for so many times the data."),
    click.option("--placements", is_flag=True, help="Compare few tokens, many tokens and teams."),
)


def report_options(command: Command) -> Command:
    """Adds the options, which the command receives as keyword arguments."""
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


def given_options(options: dict[str, Any], has_keys: bool) -> dict[str, Any]:
    """Those that the user has set. Refuses combinations in which some would have no effect."""
    given = {k: v for k, v in options.items() if v is not None and v is not False and v != ()}
    if options.get("header") is False:
        given["header"] = False
    sources = len(given.keys() & {"file", "stored"})
    if sources + has_keys > 1:
        raise click.UsageError("Choose one of KEYS, --keys and --stored.")
    if given and not sources:
        raise click.UsageError(f"--{min(given).replace('_', '-')} needs --keys FILE or --stored.")
    return given


def print_report(ring: Ring, data: Any, database: int | None, given: dict[str, Any]) -> None:
    """Prints how the keys are spread, and the answers to the questions in `given`."""
    reading = {name: given[name] for name in _OF_THE_FILE if name in given}
    try:
        report = ring.analyze(data, database=database, **reading)
    except ImportError as error:
        raise click.ClickException(str(error)) from None
    answers: list[Report] = [report]
    if change := {name: given[name] for name in ("add", "remove") if name in given}:
        answers.append(report.what_if(**change))
    if down := set(given.get("fail", ())):
        zones = down.intersection(member.zone for member in ring.members).difference(ring.nodes)
        answers.append(report.outage(down - zones, zones=zones))
    if "worst_pair" in given:
        answers.append(report.outage())
    if node := {name.removeprefix("max_"): given[name] for name in _OF_A_NODE if name in given}:
        answers.append(report.capacity(**node))
    if "placements" in given:
        answers.append(report.placements())
    click.echo("\n\n".join(map(str, answers)))
