"""Stands in for dkv._net: the client and certificates. The rest says that it needs Linux."""

from importlib.util import find_spec

from dkv._portable.client import Client as Client
from dkv._portable.commands import command_keys as command_keys
from dkv._portable.commands import command_row as command_row
from dkv._portable.commands import command_wanted as command_wanted
from dkv._portable.tables import ALL
from dkv._portable.waiting import Turns as Turns
from dkv._portable.waiting import Waits as Waits
from dkv.errors import PreconditionError
from dkv.node_program import needs_linux


def ending() -> None:
    """Does nothing: no nodes stop with this program."""


def metrics() -> list[tuple[str, str, str, str]]:
    """The name, type, unit and meaning of each metric of a node."""
    return [tuple(row) for row in ALL["metrics"]]


def _check_cryptography() -> None:
    if not find_spec("cryptography"):
        raise PreconditionError(
            "this wheel makes certificates with dkv's extra `deploy`: pip install cryptography"
        )


def issue_certificate(
    directory: str, name: str, hosts: str | None, is_node: bool, days: int, /
) -> None:
    """Makes or renews a certificate."""
    _check_cryptography()
    from dkv._portable import certificates

    certificates.issue(directory, name, hosts, is_node, days)


def certificate_hosts(directory: str, name: str, /) -> str:
    """The hosts in a certificate, separated by commas."""
    _check_cryptography()
    from dkv._portable import certificates

    return certificates.hosts(directory, name)


class Node:
    """A node inside this process, which this wheel lacks."""

    def __init__(self, *_: object) -> None:
        raise needs_linux("running a node")


class Load:
    """The load generator, which this wheel lacks."""

    def __init__(self, *_: object) -> None:
        raise needs_linux("a benchmark")
