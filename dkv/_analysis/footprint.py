"""Estimates what each key takes of a replica's disk and index.

The numbers follow store/log.h, catalogs.h and key_list.h, and value/pages.h.
tests/cluster/test_predictions.py compares the results with real nodes.
"""

import itertools

import numpy as np

from dkv._admin.room import INDEX_ENTRY_BYTES
from dkv._analysis.keyset import Array, KeySet
from dkv._client.encoding import VALUE_MAX, Type
from dkv._sequences import common_length

FLAT_MAX = 4096
"""A larger collection is cut into pages."""

_RECORD = 40 + 40  # its header in the log, and its entry in the catalog
_EXPIRY = 8
_LIST_KEYS = 8192
_LEAF, _CHUNK = 1024, 16 << 10
_CHILD = 16  # a page's entry in its parent
_INNER = 1.04  # all pages for each leaf
_PAGE_ENTRY = 48  # in the index, which pages fill less densely than keys
_ANCHOR = 130  # in the index, for each key with pages


def add_footprints(keys: KeySet) -> None:
    """Adds the columns "disk" and "index"."""
    size, kind = keys["size"], keys["type"]
    extras = _EXPIRY * (keys["ttl_ms"] > 0) + (kind > 0) + (keys["database"] > 0)
    disk = (size + extras + 7) // 8 * 8 + _RECORD + _listed_bytes(keys)
    index = np.full(len(keys), INDEX_ENTRY_BYTES)
    paged = np.flatnonzero(size > np.where(kind, FLAT_MAX, VALUE_MAX))
    pages = _pages(size[paged], kind[paged], keys["items"][paged])
    disk[paged] += (pages * (_RECORD + _CHILD)).astype(int)
    index[paged] += (pages * _PAGE_ENTRY).astype(int) + _ANCHOR
    keys.columns |= {"disk": disk, "index": index}


def _pages(size: Array, kind: Array, items: Array) -> Array:
    stored = np.maximum(items, 1) * np.where(kind == Type.ZSET, 2, 1)
    leaves = stored / np.maximum(1, _LEAF // (size / stored))
    return _INNER * np.where(kind, leaves, size / _CHUNK)


def _listed_bytes(keys: KeySet) -> int:
    """A key list omits what a key shares with its predecessor. Ring order gives a fair sample."""
    names = sorted(map(keys.name, range(min(len(keys), _LIST_KEYS))))
    shared = sum(itertools.starmap(common_length, itertools.pairwise(names)))
    return 2 + round((sum(map(len, names)) - shared) / max(1, len(names)))
