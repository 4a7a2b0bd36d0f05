"""dkv: a replicated key-value store.

with dkv.Cluster(nodes=5, replication=3) as cluster, cluster.client() as client:
    client.put("greeting", b"hello")
    cluster.kill(cluster.ring.owner("greeting"))
    client.get("greeting")
"""

import importlib.util
from typing import TYPE_CHECKING, Any

from dkv import errors
from dkv._version import __version__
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
    WrongTypeError,
)
from dkv.version import Version

if TYPE_CHECKING:
    from dkv import aio as aio
    from dkv import analysis as analysis
    from dkv import backup as backup
    from dkv import bench as bench
    from dkv import caches as caches
    from dkv import certificate as certificate
    from dkv import channels as channels
    from dkv import cli as cli
    from dkv import client as client
    from dkv import cluster as cluster
    from dkv import codecs as codecs
    from dkv import demo as demo
    from dkv import doctor as doctor
    from dkv import events as events
    from dkv import hashes as hashes
    from dkv import history as history
    from dkv import lists as lists
    from dkv import mappings as mappings
    from dkv import new_config as new_config
    from dkv import node as node
    from dkv import node_program as node_program
    from dkv import pipelines as pipelines
    from dkv import plan as plan
    from dkv import play as play
    from dkv import recovery as recovery
    from dkv import results as results
    from dkv import ring as ring
    from dkv import running as running
    from dkv import sets as sets
    from dkv import settings as settings
    from dkv import sim as sim
    from dkv import snapshots as snapshots
    from dkv import sorted_sets as sorted_sets
    from dkv import streams as streams
    from dkv import tls as tls
    from dkv import top as top
    from dkv import transactions as transactions
    from dkv import updates as updates
    from dkv import upgrade as upgrade
    from dkv import usage as usage
    from dkv import version as version
    from dkv import viz as viz
    from dkv import watches as watches
    from dkv.analysis import Analysis
    from dkv.certificate import Certificate, Difference
    from dkv.client import Client, connect
    from dkv.cluster import Cluster
    from dkv.node import Node
    from dkv.results import ClientStats, ClusterStatus, GetResult, NodeStatus, PeerStatus, PutResult
    from dkv.ring import Member, Outage, Ring, RingChange, WhatIf
    from dkv.settings import Durability, Limits
    from dkv.snapshots import Snapshot
    from dkv.top import Top
    from dkv.transactions import AsyncTransaction, Transaction
    from dkv.usage import Usage

__all__ = [
    "Analysis",
    "AsyncTransaction",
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
    "Outage",
    "PeerStatus",
    "PermissionDeniedError",
    "PreconditionError",
    "ProtocolError",
    "PutResult",
    "Ring",
    "RingChange",
    "Snapshot",
    "TimeoutError",
    "Top",
    "Transaction",
    "UnauthenticatedError",
    "UnavailableError",
    "Usage",
    "Version",
    "WhatIf",
    "WrongTypeError",
    "__version__",
    "aio",
    "connect",
    "errors",
    "sim",
    "upgrade",
]

if importlib.util.find_spec("dkv._core") is None:
    raise ImportError(
        f"dkv is not compiled in {__path__[0]}: run make, or start Python in another directory to "
        "use an installed dkv"
    )

_LAZY = {
    "analysis": ("Analysis",),
    "certificate": ("Certificate", "Difference"),
    "client": ("Client", "connect"),
    "cluster": ("Cluster",),
    "node": ("Node",),
    "results": (
        "ClientStats",
        "ClusterStatus",
        "GetResult",
        "NodeStatus",
        "PeerStatus",
        "PutResult",
    ),
    "ring": ("Member", "Outage", "Ring", "RingChange", "WhatIf"),
    "settings": ("Durability", "Limits"),
    "snapshots": ("Snapshot",),
    "top": ("Top",),
    "transactions": ("AsyncTransaction", "Transaction"),
    "usage": ("Usage",),
}


def _load(name: str) -> Any:
    """Loads modules when they are needed: pytest imports this package for its plugin, always."""
    for module, names in _LAZY.items():
        if name in names:
            found = globals()[name] = getattr(importlib.import_module(f"dkv.{module}"), name)
            return found
    if name.isidentifier() and name[0] != "_" and importlib.util.find_spec(f"dkv.{name}"):
        return importlib.import_module(f"dkv.{name}")
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


if not TYPE_CHECKING:  # a type checker would accept any name
    __getattr__ = _load


def __dir__() -> list[str]:
    return __all__
