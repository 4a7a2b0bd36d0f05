"""Lets clients pass to other processes.

A pickled client consists of the arguments of `dkv.connect`, and a `Destination`. It has no
connection, and no credentials from the environment. Mappings, collections and other handles need
no code of their own, because they hold little more than a client, a key and a codec.

A worker gets a new copy with each task, and nobody closes it. A blocking copy ends with its last
reference. But an event loop keeps the connections that it drives, so a process reuses its copies
of asyncio clients.
"""

import os
import pickle
from collections import OrderedDict
from dataclasses import fields
from typing import TYPE_CHECKING, Any

from dkv._client import addresses
from dkv._client.origin import Destination, Origin
from dkv._client.server import Scripts
from dkv.errors import InvalidArgumentError, UnavailableError

if TYPE_CHECKING:
    from dkv import aio
    from dkv.client import Client

_REUSED_MAX = 16

_reused: "OrderedDict[object, aio.Client]" = OrderedDict()
"""The copies of asyncio clients, the latest last."""


def reduced(client: "Client") -> tuple[Any, ...]:
    """The result of `__reduce__`. Asks no node."""
    origin, destination = client._origin, _destination(client)
    arguments = {one.name: getattr(origin, one.name) for one in fields(origin)}
    if destination and addresses.is_cluster(cluster := origin.seeds):
        arguments["seeds"], arguments["user"] = destination.seeds, origin.user or ""
        arguments["tls"] = (cluster.tls or "") if origin.tls is None else origin.tls
        if cluster._site.cluster_id:
            destination = destination._replace(identity=int(cluster._site.cluster_id, 16))
    arguments["carried"] = destination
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
    kind: "type[Client]", arguments: dict[str, Any], scripts: Scripts, is_closed: bool
) -> "Client":
    client = kind._unconnected(Origin(**arguments))
    client._scripts, client._is_closed = scripts, is_closed
    return client


def reduced_async(db: "aio.Client") -> tuple[Any, ...]:
    """Like `reduced`. The copy is open, because `close` affects only one event loop."""
    client = db._client._twin() if db._client._is_closed else db._client
    return _async_copy, (type(db), pickle.dumps(client), db._is_lazy, (os.getpid(), id(db)))


def _async_copy(
    kind: "type[aio.Client]", pickled: bytes, is_lazy: bool, original: object
) -> "aio.Client":
    key = pickled, original
    db = _reused.pop(key, None)
    if db is None or db._client._is_closed:
        db = kind(pickle.loads(pickled))
        db._is_lazy = is_lazy
    _reused[key] = db
    if len(_reused) > _REUSED_MAX:
        _reused.popitem(last=False)
    return db
