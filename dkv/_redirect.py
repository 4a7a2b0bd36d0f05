"""What the pytest plugin tells the clients that have no explicit address.

Only dkv/_pytest_plugin.py and dkv/_workers.py set these variables, and dkv/_client/origin.py acts
on them. Like the plugin, this module loads nothing of weight.
"""

import weakref
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, NamedTuple, Protocol, TypeAlias

if TYPE_CHECKING:
    from dkv.cluster import Cluster


class Description(NamedTuple):
    """What the clients in other processes know about the `dkv.Cluster` of a test."""

    addresses: Mapping[str, str]
    tls: str | None
    users: bool


AnyCluster: TypeAlias = "Cluster | Description"


class Stage:
    """The lifetime of one `dkv_cluster` fixture, or the part of a test before and after it."""

    def __init__(self, cluster: "AnyCluster | None" = None) -> None:
        self.cluster = cluster


class Follower(Protocol):
    """Something with a connection that must not outlast its stage."""

    def _follow(self, has_moved: bool) -> None:
        """Disconnects if the stage `has_moved`, and undoes a `close` by an earlier test."""


is_collecting = False

stage: Stage | None = None
"""None: the environment names the developer's real cluster."""

is_holding = False
"""Whether the latest test has used `dkv_cluster`. Its threads and exit handlers may still run."""

substitute: "Callable[[], Cluster | None] | None" = None
"""Gives a cluster in place of the real one, or returns None after changing the environment."""

is_in_world: Callable[[], bool] = bool
"""Whether the caller works for a simulated program. dkv/sim/_guests.py replaces this."""

FROM_WORLD = "DKV_FROM_WORLD"
"""This variable is in the environment of the processes that a simulated program has started."""

_followers: dict[int, "weakref.ref[Follower]"] = {}


def register(follower: Follower) -> None:
    """Any thread may call this during `announce`, which a `WeakSet` would not allow."""
    key, forget = id(follower), _followers.pop
    _followers[key] = weakref.ref(follower, lambda _: forget(key, None))


def announce(new: Stage | None, holds: bool) -> None:
    """Sets `stage` and `is_holding`, and tells all followers, the newest first."""
    global stage, is_holding
    has_moved = new is not stage or (new is None and holds != is_holding)
    stage, is_holding = new, holds
    for reference in reversed(_followers.copy().values()):
        if (follower := reference()) is not None:
            follower._follow(has_moved)
