"""dkv: a replicated key-value store.

with dkv.Cluster(nodes=5, replication=3) as cluster, cluster.client() as client:
    client.put("greeting", b"hello")
    cluster.kill(cluster.ring.owner("greeting"))
    client.get("greeting")
"""

from typing import TYPE_CHECKING, Any

from dkv import errors
from dkv._version import __version__
from dkv.certificate import Certificate, Difference
from dkv.cluster import Cluster
from dkv.errors import (
    BusyError,
    CancelledError,
    ClockError,
    ConditionError,
    DataLossError,
    EpochError,
    Error,
    InputOutputError,
    InternalError,
    InvalidArgumentError,
    LockedError,
    NoSpaceError,
    NotFoundError,
    OutOfMemoryError,
    PermissionDeniedError,
    PreconditionError,
    ProtocolError,
    TimeoutError,
    UnauthenticatedError,
    UnavailableError,
)
from dkv.results import (
    ClientStats,
    ClusterStatus,
    GetResult,
    NodeStatus,
    PeerStatus,
    PutResult,
)
from dkv.ring import Member, Ring, RingChange, WhatIf
from dkv.settings import Durability, Limits
from dkv.version import Version

if TYPE_CHECKING:
    from dkv import aio as aio
    from dkv import sim as sim
    from dkv import upgrade as upgrade
    from dkv.client import Client, connect
    from dkv.node import Node

__all__ = [
    "BusyError",
    "CancelledError",
    "Certificate",
    "Client",
    "ClientStats",
    "ClockError",
    "Cluster",
    "ClusterStatus",
    "ConditionError",
    "DataLossError",
    "Difference",
    "Durability",
    "EpochError",
    "Error",
    "GetResult",
    "InputOutputError",
    "InternalError",
    "InvalidArgumentError",
    "Limits",
    "LockedError",
    "Member",
    "NoSpaceError",
    "Node",
    "NodeStatus",
    "NotFoundError",
    "OutOfMemoryError",
    "PeerStatus",
    "PermissionDeniedError",
    "PreconditionError",
    "ProtocolError",
    "PutResult",
    "Ring",
    "RingChange",
    "TimeoutError",
    "UnauthenticatedError",
    "UnavailableError",
    "Version",
    "WhatIf",
    "__version__",
    "aio",
    "connect",
    "errors",
    "sim",
    "upgrade",
]

_LAZY = {"Client": "dkv.client", "connect": "dkv.client", "Node": "dkv.node"}


def __getattr__(name: str) -> Any:
    """Loads the client and the simulator only when they are needed."""
    import importlib

    if name in ("aio", "sim", "upgrade"):
        return importlib.import_module(f"dkv.{name}")
    if name in _LAZY:
        return getattr(importlib.import_module(_LAZY[name]), name)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


def __dir__() -> list[str]:
    return __all__
