"""The cluster that a restore writes to. Every write here may be retried."""

import contextlib
import functools
import time
from collections.abc import Callable
from typing import Any, NamedTuple, cast

from dkv import errors
from dkv._client.calls import Level, level_number
from dkv._closing import Closing
from dkv._transfer import _storing
from dkv._transfer._batches import repeating
from dkv._transfer._exports import Record
from dkv._transfer._rows import NEW
from dkv.client import Client
from dkv.version import Version

SEEDS = 16
SLOW_S = 1.5


class Columns(NamedTuple):
    """Keys of one database whose values each fit into a request, as `copy_many` takes them."""

    keys: list[bytes]
    values: list[bytes]
    expires_ms: list[int]
    types: list[int]

    def record(self, index: int, database: int) -> Record:
        """One of them."""
        key, value, expires_ms, kind = (column[index] for column in cast(Any, self))
        return Record(key, value, NEW, expires_ms, kind, database)


class Destination(Closing):
    """Writes to all replicas, which is cheapest, and to a majority once that fails or is slow."""

    def __init__(self, client: Client) -> None:
        self.client = client
        self._clients = {client.database: client}
        self._opened = contextlib.ExitStack()
        self._level: Level = "all"

    def close(self) -> None:
        """Closes the clients of other databases."""
        self._opened.close()

    def client_of(self, database: int) -> Client:
        """A client with the same cluster and login."""
        if database not in self._clients:
            like = self.client
            files = zip(("certificate", "key", "authority"), like._files, strict=True)
            user, password = like._login
            client = Client(
                [one.plain or one.address for one in like.ring.members[:SEEDS]],
                timeout=like._timeout,
                tls={name: path for name, path in files if path} or "",
                user=user if password else user or "",
                password=password,
                database=database,
            )
            self._clients[database] = self._opened.enter_context(client)
        return self._clients[database]

    def _try(self, send: Callable[[Level], list[Any]]) -> list[Any]:
        began, results = time.monotonic(), send(self._level)
        is_slow = time.monotonic() - began > SLOW_S
        if is_slow or any(isinstance(one, errors.Error) for one in results):
            self._level = "quorum"
        return results

    def _repeat(self, send: Callable[[list[Any], Level], list[Any]], items: list[Any]) -> list[Any]:
        """Returns the items that were skipped."""
        skipped = []
        if items and self._level == "all":  # any error may be that of a single replica
            pairs = list(zip(items, self._try(functools.partial(send, items)), strict=True))
            skipped = [item for item, result in pairs if result is False]
            items = [item for item, result in pairs if isinstance(result, errors.Error)]
        return skipped + (repeating(lambda some: send(some, "quorum"), items) if items else [])

    def put(self, database: int, key: bytes, value: bytes) -> Version:
        """Writes a string, and returns its version."""
        client = self.client_of(database)
        results: list[Any] = []

        def send(keys: list[bytes], write: Level) -> list[Any]:
            level = level_number(write)
            results[:] = client._native.put_many([*keys], [value], level, client._ms(None), None)
            return results

        self._repeat(send, [key])
        return Version(*results[0].version)

    def delete(self, database: int, keys: list[bytes]) -> None:
        """Deletes keys of any type."""
        native, ms = self.client_of(database)._native, self.client._ms(None)
        self._repeat(lambda some, level: native.delete_many(some, level_number(level), ms), keys)

    def expire_receipts(self, receipts: list[Record], now: Version) -> None:
        """Clients cannot delete receipts, but can replace them with ones that have expired."""
        expired = [one._replace(version=now, expires_ms=1) for one in receipts]
        self._repeat(functools.partial(_storing.store, self.client, as_new=False), expired)

    def replace(self, database: int, records: list[Record]) -> None:
        """Stores records of any size as new writes."""
        store = functools.partial(_storing.store, self.client_of(database), as_new=True)
        self._repeat(store, records)

    def create(self, database: int, records: list[Record]) -> int:
        """Stores the records whose keys don't exist. Returns the number of the others."""
        store = functools.partial(_storing.store_missing, self.client_of(database), in_doubt=set())
        return len(self._repeat(store, records))

    def replace_small(self, database: int, columns: Columns, now: Version) -> None:
        """Like `replace`, with one batch of requests.

        Only a copy can carry a type, and a copy needs a version. So collections borrow `now`, that
        of a write just made. If their key has a later one, they take the slower way.
        """
        keys, values, ends, types = columns
        versions = [
            (*now, end, kind) if kind else (0, 0, end, 0)
            for end, kind in zip(ends, types, strict=True)
        ]
        copy, ms = self.client._native.copy_many, self.client._ms(None)
        results = self._try(
            lambda write: copy(keys, values, versions, level_number(write), ms, database)
        )
        failed = (i for i, one in enumerate(results) if not one or isinstance(one, errors.Error))
        self.replace(database, [columns.record(index, database) for index in failed])
