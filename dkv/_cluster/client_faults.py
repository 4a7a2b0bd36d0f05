"""A client as a member of a partition."""

import sys
from typing import TYPE_CHECKING

from dkv._client.cuts import Paths
from dkv.errors import InvalidArgumentError

if TYPE_CHECKING:
    from dkv.client import Client

CUT, DEAF = "cut", "deaf"


class ClientFaults:
    """Takes faults in the format of a node's file. "deaf ID": that node's answers wait."""

    def __init__(self, client: "Client") -> None:
        self.cuts, self._text = client._origin.cuts, ""

    def read_faults(self) -> str:
        return self._text

    def write_faults(self, text: str) -> None:
        self._text, lines = text, [line.split() for line in text.splitlines()]
        nodes = (tuple(node for word, node in lines if word == way) for way in (CUT, DEAF))
        self.cuts.change(Paths(*nodes))


def blocking_client(member: object) -> "Client":
    """The client itself, or the one behind an asyncio client."""
    from dkv.client import Client

    if isinstance(member, getattr(sys.modules.get("dkv.aio"), "Client", ())):
        member = member._client  # type: ignore[attr-defined]
    if not isinstance(member, Client):
        raise InvalidArgumentError(
            f"a group has the ids of nodes, and clients from dkv.connect or dkv.aio.connect, not "
            f"{member!r}"
        )
    return member
