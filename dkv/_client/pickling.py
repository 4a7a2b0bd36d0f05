"""Lets clients pass to other processes.

A pickled client consists of the arguments of `dkv.connect`, and a `Destination`. It has no
connection, and no credentials from the environment. Mappings, collections and other handles need
no code of their own, because they hold little more than a client, a key and a codec.
"""

from dataclasses import fields
from typing import TYPE_CHECKING, Any, TypeVar

from dkv._client import addresses
from dkv._client.origin import Destination, Origin
from dkv._client.server import Scripts
from dkv.errors import InvalidArgumentError, UnavailableError

if TYPE_CHECKING:
    from dkv.client import Client

_Client = TypeVar("_Client", bound="Client")


def reduced(client: "Client") -> tuple[Any, ...]:
    """The result of `__reduce__`. Asks no node."""
    origin, destination = client._origin, _destination(client)
    arguments = {one.name: getattr(origin, one.name) for one in fields(origin)}
    arguments["carried"] = destination
    if addresses.is_cluster(origin.seeds):
        assert destination
        arguments["seeds"], arguments["user"] = destination.seeds, origin.user or ""
        arguments["tls"] = (origin.seeds.tls or "") if origin.tls is None else origin.tls
    return _copy, (type(client), arguments, client._scripts, client._is_closed)


def _destination(client: "Client") -> Destination | None:
    """None: the environment names no cluster here, so that of the other process decides."""
    try:
        destination = client._origin.destination()
    except (InvalidArgumentError, UnavailableError):
        if addresses.is_cluster(client._origin.seeds):
            raise
        return None
    if client._is_connected and not client._is_closed and client._routes.seeds:
        advertised = [one.plain or one.address for one in client.ring.members]
        seeds = list(dict.fromkeys(client._routes.for_another_client(advertised)))
        return destination._replace(seeds=",".join(seeds[: addresses.SEEDS_MAX]))
    return destination


def _copy(
    kind: type[_Client], arguments: dict[str, Any], scripts: Scripts, is_closed: bool
) -> _Client:
    client = kind._unconnected(Origin(**arguments))
    client._scripts, client._is_closed = scripts, is_closed
    return client
