"""The commands `dkv config set`, `unset` and `list`."""

from collections.abc import Mapping
from typing import Any

import click

from dkv._commands import directory_option
from dkv._sizes import in_bytes
from dkv.cli.deploy import attached
from dkv.cli.help import Listing
from dkv.cluster import Cluster
from dkv.errors import InvalidArgumentError


def _milliseconds(key: str, text: str) -> int:
    if not text.isdecimal() or len(text) > 9:
        raise InvalidArgumentError(f"{key} is a whole number of milliseconds, not {text!r}")
    return int(text)


def _arguments(values: Mapping[str, str | None]) -> dict[str, Any]:
    """The arguments of `Cluster.configure` for keys of a node's file. None resets a key."""
    found: dict[str, Any] = {"limits": {}, "timing": {}, "listen": {}}
    for key, text in values.items():
        match key.split("."):
            case ["durability", "interval"] if text:
                found |= {"durability": "interval", "interval": _milliseconds(key, text) / 1000}
            case ["durability"] | ["durability", "interval"]:
                found["durability"] = text or "always"
            case ["limits", name]:
                found["limits"][name] = text and in_bytes(text)
            case ["timing", name]:
                found["timing"][name] = text and _milliseconds(key, text)
            case ["listen", name]:
                found["listen"][name] = text.split(",") if text and "," in text else text
            case _:
                raise InvalidArgumentError(
                    f"cannot change {key!r}, only durability, limits.*, timing.* and listen.*"
                )
    return found


def _settings(cluster: Cluster) -> dict[str, str]:
    """The keys that are set, with their values as `dkv config set` takes them."""
    found = {}
    for group, keys in cluster._site.setup.options("").items():
        if isinstance(keys, str):
            found[group] = keys
        elif group != "users":
            for key, value in keys.items():
                found[f"{group}.{key}"] = ",".join(value) if isinstance(value, list) else str(value)
    return found


def _print(cluster: Cluster) -> None:
    for key, text in _settings(cluster).items():
        click.echo(f"{key}={text}")


@click.group("config", cls=Listing)
@directory_option
def config_command() -> None:
    """Change or list the settings of a deployed cluster."""


@config_command.command("set")
@click.argument("pairs", nargs=-1, required=True, metavar="KEY=VALUE...")
@directory_option
def set_keys(pairs: tuple[str, ...]) -> None:
    """Change settings on all nodes, with a rolling restart.

    \b
    dkv config set limits.index_memory=8GiB limits.heavy_memory=2GiB
    """
    values = {key: text for key, _, text in (pair.partition("=") for pair in pairs)}
    if not all(values.values()):
        raise click.UsageError("Write each setting as KEY=VALUE.")
    arguments = _arguments(values)
    with attached() as cluster:
        cluster.configure(**arguments)
        _print(cluster)


@config_command.command("unset")
@click.argument("keys", nargs=-1, required=True, metavar="KEY...")
@directory_option
def unset_keys(keys: tuple[str, ...]) -> None:
    """Restore the defaults of settings on all nodes, with a rolling restart."""
    arguments = _arguments(dict.fromkeys(keys))
    with attached() as cluster:
        if unknown := sorted(set(keys) - _settings(cluster).keys()):
            raise InvalidArgumentError(
                f"{', '.join(unknown)} is not set; to finish an interrupted change, run "
                "`dkv restart`"
            )
        cluster.configure(**arguments)
        _print(cluster)


@config_command.command("list")
@directory_option
def list_keys() -> None:
    """List the settings that have been chosen."""
    with attached(changes=False) as cluster:
        _print(cluster)
        cluster._machines().warn_of_differences(("durability", "limits", "timing", "listen"))
