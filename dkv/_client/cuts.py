"""The paths between a client and the nodes that `Cluster.partition` has cut.

The client causes these faults itself, as a node does (csrc/shell/host/faults.h). A relay would
either slow down every client, or break the connections and subscriptions that exist at the cut.

1. Across a cut, bytes wait in their order until it ends, as in TCP. The client doesn't send its
   requests, or leaves the answers in its socket.
2. Connections still open and close, and a new client gets its first cluster map.
3. The answers that only prepare a connection pass a cut of answers. So its requests arrive.
4. The child of a fork has no cuts, since nobody could end them there.

csrc/net/rpc/native_client.c, dkv/_portable/link.py and client_port.py follow these rules.
"""

import contextlib
import os
import weakref
from typing import Any, NamedTuple

from dkv.errors import PreconditionError

LOOK_S = 0.01
"""A connection that waits for the end of a cut looks again after this time."""


class Paths(NamedTuple):
    """Both are ids of nodes."""

    requests: tuple[str, ...] = ()
    """These nodes get no requests."""

    answers: tuple[str, ...] = ()
    """The answers of these nodes do not arrive."""


class Cuts:
    """Belongs to one call of `connect`, so the links of an asyncio client share it."""

    def __init__(self) -> None:
        self._paths, self._pid = Paths(), 0
        self._natives: weakref.WeakKeyDictionary[object, Any] = weakref.WeakKeyDictionary()

    def __reduce__(self) -> tuple[type["Cuts"], tuple[()]]:
        """A copy of a client is another client."""
        return Cuts, ()

    def holds(self, node: str, *, writes: bool) -> bool:
        """Whether bytes to `node`, or else from it, must wait."""
        nodes = self._paths.requests if writes else self._paths.answers
        return node in nodes and self._pid == os.getpid()

    def change(self, paths: Paths) -> None:
        """Cuts these paths, and restores all others."""
        self._paths, self._pid = paths, os.getpid()
        for native in list(self._natives.values()):
            self._tell(native)

    def follow(self, client: object, native: Any) -> None:
        """Keeps `native` informed while `client` exists."""
        self._natives[client] = native
        if self._pid == os.getpid():
            self._tell(native)

    def _tell(self, native: Any) -> None:
        told = None
        with contextlib.suppress(PreconditionError):  # it is closed
            while told is not self._paths:  # another thread may change them meanwhile
                told = self._paths
                native.cut(*(f" {' '.join(nodes)} " for nodes in told))
