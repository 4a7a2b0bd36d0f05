"""The lists of commands in `dkv --help` and in the help of `dkv plan` and `dkv upgrade`."""

import sys
from collections.abc import Mapping, Sequence
from typing import Any

import click

TASKS = {
    "Keys": ("put", "get", "del", "incr", "ttl", "ls", "du", "export", "import"),
    "Backups": ("backup", "restore"),
    "Trying out": ("up", "demo", "play", "bench"),
    "Watching": ("status", "doctor", "top", "verify", "watch", "ring", "dashboard", "alerts"),
    "Setting up": ("down", "cache", "new-config", "certificates", "password", "files"),
    "Production": ("deploy", "user", "machine", "config", "renew", "attach", "compact"),
    "Changing the cluster": (
        "plan",
        "apply",
        "cancel",
        "declare-lost",
        "recover",
        "restart",
        "upgrade",
    ),
}


class Listing(click.Group):
    """Lists commands by task, each with the whole first sentence of its help."""

    def __init__(
        self, *args: Any, tasks: Mapping[str, Sequence[str]] | None = None, **options: Any
    ) -> None:
        super().__init__(*args, **options)
        self.tasks = tasks or {}

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Writes a section for each task, and one for the remaining commands."""
        placed = {name for names in self.tasks.values() for name in names}
        rest = [name for name in self.commands if name not in placed]
        width = max(map(len, self.commands))
        for title, names in {**self.tasks, "Commands": rest}.items():
            rows = [
                (name.ljust(width), self.commands[name].get_short_help_str(sys.maxsize))
                for name in names
            ]
            if rows:
                with formatter.section(title):
                    formatter.write_dl(rows)
