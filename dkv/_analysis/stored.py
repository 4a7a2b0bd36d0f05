"""Reads keys that dkv has stored: in a cluster, an export or a backup."""

import itertools
from collections.abc import Iterable, Iterator
from numbers import Real
from typing import Any, TypeVar

import numpy as np

from dkv._analysis.columns import Wanted, constant
from dkv._analysis.footprint import FLAT_MAX
from dkv._analysis.keyset import BATCH_ROWS, REQUESTS, Batch
from dkv._backup.chains import no_progress
from dkv._backup.contents import Contents
from dkv._backup.moment import Moment
from dkv._client.addresses import DATABASES
from dkv._client.encoding import NAMES, Type
from dkv._client.listing import Form
from dkv._transfer import _streams
from dkv._transfer._destination import clients_like
from dkv._transfer._exports import Record
from dkv._transfer._parts import EXPIRING_HASH
from dkv._views.report import counted
from dkv.client import Client
from dkv.cluster import Cluster
from dkv.errors import InvalidArgumentError, PermissionDeniedError
from dkv.mappings import TypedMapping

STORES = Cluster, Client, TypedMapping, Moment
Item = TypeVar("Item")
_Row = tuple[bytes, int, int, int, int, int]
_AFTER_KEY = ("type", "size", "items", "ttl_ms", "database")


def in_batches(items: Iterable[Item]) -> Iterator[list[Item]]:
    rest = iter(items)
    while some := list(itertools.islice(rest, BATCH_ROWS)):
        yield some


def _batches(rows: Iterable[_Row], wanted: Wanted) -> Iterator[Batch]:
    for role, given in wanted.items():
        if role in ("key", "value") and given == role:
            continue
        if role in ("key", "size", "value") or (isinstance(given, str) and not given[:1].isdigit()):
            raise InvalidArgumentError(
                f"{role} cannot be {given!r:.60}: this source has keys and values, but no columns"
            )
    requests = {role: constant(role, wanted[role]) for role in REQUESTS if role in wanted}
    for some in in_batches(rows):
        keys, *others = zip(*some, strict=True)
        columns: dict[str, Any] = dict(zip(_AFTER_KEY, others, strict=True))
        yield Batch(list(keys), columns | {r: np.full(len(keys), n) for r, n in requests.items()})


def _only(wanted: Wanted) -> list[int]:
    return [int(constant("database", wanted["database"]))] if "database" in wanted else []


def from_store(
    store: Cluster | Client | TypedMapping[Any] | Moment, wanted: Wanted, notes: list[str]
) -> Iterator[Batch]:
    if isinstance(store, Cluster):
        with store.client() as client:
            yield from _from_client(client, wanted, notes)
    elif isinstance(store, Client):
        yield from _from_client(store, wanted, notes)
    elif isinstance(store, TypedMapping):
        own = {"database": store._client.database, **wanted}
        yield from _from_client(store._client, own, notes, store._prefix)
    else:
        yield from from_contents(store._contents, wanted, notes)


def _from_client(
    client: Client, wanted: Wanted, notes: list[str], prefix: bytes = b""
) -> Iterator[Batch]:
    """All databases, unless `wanted` or the client has chosen one."""
    databases = _only(wanted) or [client.database]
    status = client.status()  # also brings the client's ring up to date
    if not client.database and "database" not in wanted:
        used = {n for one in status.values() if one for n in one.databases}
        databases += sorted(used.intersection(range(1, DATABASES)))

    def rows() -> Iterator[Any]:
        for database in databases:
            try:
                for listed in client_of(database)._chosen(Form.SIZES, prefix, None, None, None):
                    yield *listed, database
            except PermissionDeniedError:
                if database == databases[0]:
                    raise
                notes.append(f"Database {database} was left out: this user may not list it.")

    with clients_like(client) as client_of:
        yield from _batches(rows(), wanted)


def complete_listing(batch: Batch, types: list[Any], items: list[Any], ttls: list[Any]) -> None:
    """Adds the other columns of `Client.sizes`, whose sizes already include the keys."""

    def numbers(cells: list[Any]) -> Any:
        return np.nan_to_num([float(one) if isinstance(one, Real) else 0 for one in cells]).clip(0)

    if set(types) <= set(NAMES):
        batch.columns.update(
            size=batch.columns.pop("value_size"),
            type=list(map(NAMES.index, types)),
            items=numbers(items),
            ttl_ms=np.round(1000 * numbers(ttls)),
        )


def from_contents(contents: Contents, wanted: Wanted, notes: list[str]) -> Iterator[Batch]:
    """The keys as they were at the moment of a backup."""
    notes += [f"The backup has left out the cache in database {n}." for n in contents.omitted]
    records = filter(None, map(contents.completed, contents.records("reading", no_progress)))
    return from_records(records, contents.head.time_ms, wanted, notes)


def from_records(
    records: Iterable[Record], now_ms: int, wanted: Wanted, notes: list[str]
) -> Iterator[Batch]:
    """Leaves out what has expired by `now_ms`, and dkv's own records."""
    databases = _only(wanted) or range(DATABASES)

    def rows() -> Iterator[_Row]:
        expired = 0
        for one in records:
            if one.database not in databases:
                continue
            if 0 < one.vanishes_ms <= now_ms:
                expired += 1
                continue
            kind = Type.HASH if one.type == EXPIRING_HASH else one.type
            size, items = _measured(one) if kind else (len(one.value), 0)
            ttl_ms = one.expires_ms and one.expires_ms - now_ms
            yield one.key, kind, len(one.key) + size, items, ttl_ms, one.database
        if expired:
            notes.append(f"{counted(expired, 'expired key was', 'expired keys were')} left out.")

    return _batches(rows(), wanted)


def _measured(record: Record) -> tuple[int, int]:
    """About the size that a node would report for a collection, and the number of its items."""
    size = items = 0
    for part in record.parts or [record.value]:
        if record.type == Type.STREAM:
            rows = _streams.decode(part)
            size += sum(map(_streams.size, rows))
            items += sum("fields" in row for row in rows)
        else:
            size += len(part)
            items += int.from_bytes(part[:4], "little")
    return size * (2 if record.type == Type.ZSET and size > FLAT_MAX else 1), items
