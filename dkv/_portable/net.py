"""Stands in for dkv._net: the client. The rest says that it needs Linux."""

from typing import NoReturn

from dkv._portable.client import Client as Client
from dkv._portable.commands import command_keys as command_keys
from dkv._portable.commands import command_row as command_row
from dkv._portable.commands import command_wanted as command_wanted
from dkv._portable.tables import ALL
from dkv._portable.waiting import Turns as Turns
from dkv._portable.waiting import Waits as Waits
from dkv.node_program import needs_linux


def ending() -> None:
    """Does nothing: no nodes stop with this program."""


def metrics() -> list[tuple[str, str, str, str]]:
    """The name, type, unit and meaning of each metric of a node."""
    return [tuple(row) for row in ALL["metrics"]]


def issue_certificate(*_: object) -> NoReturn:
    """Python cannot make certificates by itself."""
    raise needs_linux("making certificates")


certificate_hosts = issue_certificate


class Node:
    """A node inside this process, which this wheel lacks."""

    def __init__(self, *_: object) -> None:
        raise needs_linux("running a node")


class Load:
    """The load generator, which this wheel lacks."""

    def __init__(self, *_: object) -> None:
        raise needs_linux("a benchmark")
