"""Writes the man page, and the tables of metrics and commands: `make generate`.

With --check, it writes nothing, and fails if a file is out of date.
"""

import json
import re
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

import click
import man_page
import shell

from dkv.cli.help import TASKS

ROOT = Path(__file__).resolve().parents[2]
STRING = r'"(?:[^"\\]|\\.)*"'
TITLE_OR_METRIC = re.compile(
    rf'\n\s*/\* ([A-Z][\w ]*) \*/|\{{"(\w+)", DKV_METRIC_(\w+),\s*{STRING},((?:\s*{STRING})+)'
)


def commands() -> Iterator[str]:
    """The lines of a table with the commands under each title of `dkv --help`."""
    yield "| Task | Commands |\n|---|---|"
    for task in TASKS:
        leaves = (one for one in shell.commands(task) if not isinstance(one.command, click.Group))
        names = (f"`{one.command_path.removeprefix('dkv ')}`" for one in leaves)
        yield f"| {task} | {', '.join(names)} |"


def metrics() -> Iterator[str]:
    """The lines of the table of `dkv_metrics[]`, with the names that Prometheus gets."""
    source = (ROOT / "csrc/shell/host/metrics.c").read_text().partition("\n};")[0]
    yield "| Metric | Type | Meaning |\n|---|---|---|"
    for title, name, kind, strings in TITLE_OR_METRIC.findall(source):
        if title:
            yield f"| **{title}** | | |"
            continue
        meaning = shell.prose("".join(map(json.loads, re.findall(STRING, strings))))
        name = re.sub(r"_[mu]s$", "_seconds", name) + ("_total" if kind == "COUNTER" else "")
        if kind == "STATE":
            kind, meaning = "GAUGE", f"1 if {meaning}"
        yield f"| `dkv_{name}` | {kind.lower()} | {meaning} |"


def with_table(page: str, lines: Iterable[str]) -> tuple[str, str]:
    """A page and its text, with these lines as the table that a comment marks as generated."""
    text = (ROOT / page).read_text()
    before, mark, after = re.split(r"(<!-- Generated .* -->\n\n)(?:\|.*\n)+", text)
    return page, before + mark + "".join(f"{line}\n" for line in lines) + after


def main() -> None:
    """Writes or checks the files."""
    for name, text in (
        with_table("docs/reference/cli.md", commands()),
        with_table("docs/reference/metrics.md", metrics()),
        ("node/dkv-node.8", man_page.text()),
    ):
        if (ROOT / name).read_text() != text:
            if "--check" in sys.argv:
                sys.exit(f"{name} differs from its source: edit that, and run `make generate`")
            (ROOT / name).write_text(text)
            print(f"wrote {name}")


if __name__ == "__main__":
    main()
