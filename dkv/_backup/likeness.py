"""Recognises keys that have their saved content under another version.

A restored key is a new write. Without this, an interrupted rewind would start over, and a finished
one would still show differences.
"""

import hashlib

from dkv._backup.saved import ROOT
from dkv._client.encoding import Type
from dkv._transfer import _large, _storing
from dkv._transfer._destination import Destination
from dkv._transfer._exports import Record

ROOT_SUMMARY = 8
"""These first bytes of a root include its number of items, but no page ids."""


def digest(record: Record) -> bytes:
    """Covers everything but the version. For roots, equal digests are only a hint."""
    key, value, _, expires_ms, kind, database = record[:6]
    content = value[:ROOT_SUMMARY] if kind >= ROOT else value
    if kind == ROOT + Type.HASH and value[1:2] == b"\2":  # its number includes expired fields
        content = b""
    text = b"%d %d %d %d %b%b" % (database, kind, expires_ms, len(key), key, content)
    return hashlib.blake2b(text, digest_size=16).digest()


def is_in_cluster(saved: Record, whole: Record, digests: set[bytes], to: Destination) -> bool:
    """`whole` is the saved record with its whole value, and `digests` are the cluster's."""
    if not whole.parts and digest(whole) in digests:
        return True
    if saved.type < ROOT or digest(saved) not in digests:
        return False
    return equals_live(whole, to)


def equals_live(whole: Record, to: Destination) -> bool:
    """Reads the key from the cluster, and compares its value and expiry time."""
    try:
        live = _large.read(to.client_of(whole.database), whole.key)
    except _large.UnfinishedError:
        return False
    return (
        live is not None
        and live.expires_ms == whole.expires_ms
        and _storing.is_same_value(live, whole)
    )
