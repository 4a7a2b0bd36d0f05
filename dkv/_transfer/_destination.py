"""The cluster that an import or a restore writes to. Every write here may be retried."""

import contextlib
import functools
import time
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple, cast

from dkv import errors
from dkv._client.calls import Level, level_number
from dkv._transfer import _storing
from dkv._transfer._batches import repeating
from dkv._transfer._exporting import ClientOf
from dkv._transfer._exports import Record
from dkv._transfer._rows import NEW
from dkv.client import Client
from dkv.version import Version

SEEDS = 16
SLOW_S = 1.5
BUSY_ATTEMPTS = 2
"""In a row, without storing anything. A single `BusyError` may be a race with another client."""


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


@contextlib.contextmanager
def clients_like(like: Client) -> Iterator[ClientOf]:
    """Opens clients of other databases on demand, with the same cluster and login."""
    with contextlib.ExitStack() as opened:

        @functools.cache
        def client_of(database: int | None) -> Client:
            if database in (None, like.database):
                return like
            files = zip(("certificate", "key", "authority"), like._files, strict=True)
            user, password = like._login
            advertised = [one.plain or one.address for one in like.ring.members]
            client = Client(
                like._routes.for_another_client(advertised)[:SEEDS],
                timeout=like._timeout,
                tls={name: path for name, path in files if path} or "",
                user=user if password else user or "",
                password=password,
                database=database,
            )
            return opened.enter_context(client)

        yield client_of


class Destination:
    """Writes to all replicas, which is cheapest, and to a majority once that fails."""

    def __init__(
        self,
        client_of: ClientOf,
        write: Level | None,
        tell: Callable[[str], object],
        *,
        is_urgent: bool = False,
    ) -> None:
        """`write` fixes the level, and `tell` gets one line about a fallback.

        With `is_urgent`, slow writes cause a fallback too.
        """
        self.client_of, self.tell = client_of, tell
        self.level: Level = write or "all"
        self._may_fall_back, self._is_urgent = write is None, is_urgent
        self._untold = ""
        self._restorer = _storing.Restorer()

    @property
    def client(self) -> Client:
        """The client of the database that the user has connected to."""
        return self.client_of(None)

    # ---- choosing the level ----

    def _fall_back(self, why: str) -> None:
        if self._may_fall_back:
            self.level, self._may_fall_back = "quorum", False
            self._untold = f"writing to a majority of the replicas from now on: {why}"

    def _try(self, send: Callable[[Level], list[Any]]) -> list[Any]:
        began, results = time.monotonic(), send(self.level)
        for one in results:
            if isinstance(one, errors.PermissionDeniedError):
                raise one
            # Any other error may be that of a single replica.
            if isinstance(one, errors.Error) and not isinstance(one, errors.BusyError):
                nodes = ", ".join(one.nodes)
                self._fall_back(f"a write to {nodes} has failed" if nodes else one.message)
        if self._is_urgent and time.monotonic() - began > SLOW_S:
            self._fall_back("waiting for all of them is slow")
        return results

    def _repeat(self, send: Callable[[list[Any], Level], list[Any]], items: list[Any]) -> list[Any]:
        """Returns the items that were skipped."""
        skipped, fruitless = [], 0
        while items and self._may_fall_back:
            pairs = list(zip(items, self._try(functools.partial(send, items)), strict=True))
            skipped += [item for item, result in pairs if result is False]
            items = [item for item, result in pairs if isinstance(result, errors.Error)]
            fruitless = fruitless + 1 if len(items) == len(pairs) else 0
            if fruitless == BUSY_ATTEMPTS:
                self._fall_back("a node stays busy")
        if items:
            skipped += repeating(lambda some: send(some, self.level), items)
        if self._untold:  # only now is it clear that the fallback helps
            self.tell(self._untold)
            self._untold = ""
        return skipped

    # ---- writes ----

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
        delete = functools.partial(self.client_of(database).delete_many, errors="return")
        self._repeat(lambda some, level: delete(some, write=level), keys)

    def copy(self, database: int, records: list[Record]) -> list[Record]:
        """Stores records with their versions. Returns those whose keys have newer ones."""
        store = functools.partial(_storing.store, self.client_of(database), as_new=False)
        return self._repeat(store, records)

    def expire_receipts(self, receipts: list[Record], now: Version) -> None:
        """Clients cannot delete receipts, but can replace them with ones that have expired."""
        expired = [one._replace(version=now, expires_ms=1) for one in receipts]
        self.copy(self.client.database, expired)

    def replace(self, database: int, records: list[Record]) -> None:
        """Stores records of any size as new writes."""
        store = functools.partial(_storing.store, self.client_of(database), as_new=True)
        self._repeat(store, records)

    def restore(self, database: int, records: list[Record]) -> list[Record]:
        """Like `replace`, but sends small collections in one batch. Returns skipped records."""
        store = functools.partial(self._restorer.store, self.client_of(database))
        return self._repeat(store, records)

    def create(self, database: int, records: list[Record]) -> list[Record]:
        """Stores the records whose keys don't exist. Returns the others."""
        store = functools.partial(_storing.store_missing, self.client_of(database), in_doubt=set())
        return self._repeat(store, records)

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
