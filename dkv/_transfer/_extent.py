"""What an export covers. If the file lacks a key within its extent, that key did not exist."""

import base64
import os
from dataclasses import dataclass
from typing import Any

from dkv import errors
from dkv._client.addresses import DATABASES

FEATURE_LEVEL = 5
"""Below it, exports record no extent, so that the previous release can still read them."""

ALL = frozenset(range(DATABASES))


def _text(data: bytes) -> str:
    return base64.b64encode(data).decode()


@dataclass(frozen=True)
class Extent:
    """The keys in `databases` that consist of `prefix` and a rest that matches `match`."""

    databases: frozenset[int] = ALL
    prefix: bytes = b""
    match: bytes = b"*"
    is_snapshot: bool = True
    has_libraries: bool = False
    """Whether the file has all the function libraries that the cluster had."""

    denied: frozenset[int] = frozenset()
    """Databases that were left out, because the user could not read them."""

    unfinished: frozenset[tuple[int, bytes]] = frozenset()
    """The database and name of each key that was left out, because it was being imported."""

    def fields(self) -> dict[str, Any]:
        """The JSON object that a file has."""
        return {
            "databases": sorted(self.databases),
            "prefix_base64": _text(self.prefix),
            "match_base64": _text(self.match),
            "snapshot": self.is_snapshot,
            "libraries": self.has_libraries,
            "left_out_databases": sorted(self.denied),
            "left_out_keys_base64": [[one, _text(key)] for one, key in sorted(self.unfinished)],
        }

    @classmethod
    def from_fields(cls, fields: Any) -> "Extent | None":
        """None unless the object is exactly what `fields` would return."""
        decode = base64.b64decode
        try:
            found = cls(
                ALL.intersection(map(int, fields["databases"])),
                decode(fields["prefix_base64"]),
                decode(fields["match_base64"]),
                bool(fields["snapshot"]),
                bool(fields["libraries"]),
                ALL.intersection(map(int, fields["left_out_databases"])),
                frozenset((int(one), decode(key)) for one, key in fields["left_out_keys_base64"]),
            )
        except (KeyError, TypeError, ValueError, OverflowError):
            return None
        return found if found.fields() == fields else None

    @classmethod
    def parse(cls, text: str) -> "Extent":
        """The extent that a user names for an older file: DATABASES[:PREFIX]."""
        databases, _, prefix = text.partition(":")
        known = set(map(str, ALL))
        numbers = known if databases == "all" else set(databases.split(","))
        if not numbers <= known:
            raise errors.InvalidArgumentError(
                f"{text!r} is not an extent: write all, or databases from 0 to {DATABASES - 1} "
                "such as 0,2; add any prefix after a colon, as in all:user:"
            )
        return cls(frozenset(map(int, numbers)), os.fsencode(prefix))


@dataclass
class Ending:
    """What a reader has found at the end of a file."""

    is_reached: bool = False
    """The file is an export, and is complete."""

    extent: Extent | None = None
