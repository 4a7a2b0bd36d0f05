"""Click's help as Markdown: the site's pages of commands."""

import inspect
import re
import textwrap
from collections.abc import Iterator

import click

from dkv import cli
from dkv.cli.help import TASKS

CONNECTION = {"--connect", "--directory", "--timeout"}


def commands(task: str) -> Iterator[click.Context]:
    """The commands under a title of `dkv --help`, each followed by its subcommands."""

    def walk(name: str, command: click.Command, parent: click.Context) -> Iterator[click.Context]:
        context = click.Context(command, parent, name)
        yield context
        for child in getattr(command, "commands", {}).items():
            yield from walk(*child, context)

    for name in TASKS[task]:
        yield from walk(name, cli.main.commands[name], click.Context(cli.main, info_name="dkv"))


def usage(context: click.Context) -> str:
    """The command with its arguments."""
    return " ".join([context.command_path, *context.command.collect_usage_pieces(context)[1:]])


def options(command: click.Command) -> list[click.Option]:
    """The options, without those that all commands for a running cluster share."""
    found = [one for one in command.params if isinstance(one, click.Option) and not one.hidden]
    shared = CONNECTION if any("--connect" in one.opts for one in found) else set()
    return [one for one in found if shared.isdisjoint(one.opts)]


def prose(text: str) -> str:
    """A paragraph of help on one line, with its options as code, and Markdown's signs escaped."""
    parts = re.split(r"(`.*?`)", " ".join(text.split()))
    for i in range(0, len(parts), 2):
        escaped = re.sub(r"[\\*\[|{]", r"\\\g<0>", parts[i]).replace("<", "&lt;")
        parts[i] = re.sub(r"--[a-z][a-z-]*", r"`\g<0>`", escaped)
    return "".join(parts)


def anchor(line: str) -> str:
    """The anchor for a command such as `dkv plan add`, which may be followed by arguments."""
    command, words = cli.main, ["dkv"]
    for word in line.split()[1:]:
        if command := getattr(command, "commands", {}).get(word):
            words.append(word)
    return "_".join(words)


def section(context: click.Context) -> Iterator[str]:
    """The paragraphs of a command's help."""
    name, command = context.command_path, context.command
    yield f"{'#' * len(name.split())} {name} {{#{anchor(name)}}}"
    yield f"```text\n{usage(context)}\n```"
    for text in (command.help, command.epilog):
        for paragraph in inspect.cleandoc(text or "").split("\n\n"):
            if paragraph.startswith("\b\n"):  # Click keeps the layout of such a paragraph
                yield f"```text\n{textwrap.dedent(paragraph[2:])}\n```"
            else:
                yield prose(paragraph)
    records = filter(None, (option.get_help_record(context) for option in options(command)))
    if rows := [f"| `{option}` | {prose(meaning)} |" for option, meaning in records]:
        yield "\n".join(["| Option | Meaning |\n|---|---|", *rows])


def page(task: str) -> str:
    """The help of the commands under a title of `dkv --help`."""
    introduction = (
        f"# {task}\n\nCommands that talk to a cluster also take `--timeout`, and "
        "[`--directory` or `--connect`](../reference/cli.md#finding-the-cluster)."
    )
    return "\n\n".join([introduction, *(text for one in commands(task) for text in section(one))])
