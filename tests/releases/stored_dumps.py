"""Payloads of DUMP, which applications keep, for stored.py. Releases from 0.6.0 on.

Each file is one payload. They cover every type, small and large, with consumer groups and the
expiry times of fields. After RESTORE, the keys must pass the same checks as those of a cluster.
"""

from pathlib import Path
from typing import Any

import stored_fields
import stored_large
import stored_streams
import stored_types
from isolation import PATIENCE_S, BrokenError
from stored_settings import connect

import dkv

DATABASES = (0, stored_fields.VOLATILE)
STRINGS = {b"empty": b"", b"number": b"-42", bytes(range(256)): bytes(range(255, -1, -1))}


def make(top: Path) -> dict[str, Any]:
    """Stores the payloads, and returns what to expect."""
    top.mkdir()
    with dkv.Cluster(1) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        expected: dict[str, Any] = {
            "collections": stored_types.write_collections(client, b"dump", large=True, trees=True),
            "streams": stored_streams.write_streams(client, b"dump"),
            "hyperloglogs": stored_streams.write_hyperloglogs(client, b"dump"),
            "payloads": [],
        }
        client.put_many(STRINGS)
        stored_fields.write(client)
        with connect(client.ring.members[0]) as port:
            stored_large.write(port)
        for database in DATABASES:
            with cluster.client(timeout=PATIENCE_S, database=database) as own:
                for key in sorted(own.keys()):
                    file = top / f"{len(expected['payloads'])}.dump"
                    file.write_bytes(own.command("DUMP", key))
                    end_ms = max(own.command("PEXPIRETIME", key), 0)
                    expected["payloads"].append([file.name, database, key.hex(), end_ms])
    return expected


def check(top: Path, expected: dict[str, Any]) -> None:
    """A new cluster restores each payload to the value that was dumped."""
    with dkv.Cluster(1) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        for name, database, key, end_ms in expected["payloads"]:
            with connect(client.ring.members[0], database) as port:
                port.restore(bytes.fromhex(key), end_ms, (top / name).read_bytes(), absttl=True)
        if client.get_many(STRINGS) != [*STRINGS.values()]:
            raise BrokenError("strings have other values after RESTORE")
        stored_types.compare_collections(client, expected["collections"])
        stored_streams.compare_streams(client, expected["streams"])
        stored_streams.compare_hyperloglogs(client, expected["hyperloglogs"])
        stored_fields.compare(client)
        with connect(client.ring.members[0]) as port:
            stored_large.compare(port, then_change=True)
