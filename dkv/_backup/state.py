"""What a moment holds besides keys: the cluster's settings and function libraries."""

import json
from typing import TYPE_CHECKING, NamedTuple

from dkv._admin.cluster_keys import read_libraries, read_settings
from dkv._client.addresses import DATABASES

if TYPE_CHECKING:
    from dkv.client import Client

DEFAULTS = {
    "notify-keyspace-events": "",
    **{f"cache-{one}": "0" for one in range(DATABASES)},
    **{f"policy-{one}": "allkeys-lru" for one in range(DATABASES)},
}
"""The settings that a backup saves; see csrc/common/model/settings.h."""


def cluster_of(client: "Client") -> str:
    """Identifies a cluster by its name and id, as its nodes do."""
    found = client._native.map()
    return f"{found[0]}/{found[10]:016x}"


class State(NamedTuple):
    """The settings that differ from their defaults, and the code of each library."""

    settings: dict[str, str]
    libraries: dict[bytes, bytes]

    @classmethod
    def of(cls, client: "Client") -> "State":
        """The current state of a cluster."""
        fields = read_settings(client).items()
        settings = {name: value for name, value in fields if value != DEFAULTS.get(name, value)}
        return cls(settings, read_libraries(client))

    def caches(self, policy: str = "allkeys-lru") -> list[int]:
        """The databases that are caches as a whole, or those with another policy."""
        settings = DEFAULTS | self.settings
        budgeted = (one for one in range(DATABASES) if settings[f"cache-{one}"] != "0")
        return [one for one in budgeted if settings[f"policy-{one}"] == policy]

    def encode(self) -> bytes:
        """Equal states have equal bytes."""
        libraries = {name.hex(): code.hex() for name, code in self.libraries.items()}
        fields = {"settings": self.settings, "libraries": libraries}
        return json.dumps(fields, sort_keys=True).encode()

    @classmethod
    def decode(cls, data: bytes) -> "State":
        """The opposite of `encode`."""
        fields = json.loads(data)
        pairs = fields["libraries"].items()
        return cls(fields["settings"], {bytes.fromhex(a): bytes.fromhex(b) for a, b in pairs})
