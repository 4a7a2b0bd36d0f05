"""The part of a cluster that `dkv import --follow` or `--delete` makes equal to a Redis.

It consists of the imported databases, and there of the keys that `--prefix` and `--match` can
produce. The methods take databases and keys as the source has them.
"""

import contextlib
import itertools
import os
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

from dkv import errors
from dkv._client import patterns
from dkv._client.addresses import DATABASES
from dkv._client.calls import Level
from dkv._client.listing import START, place_after
from dkv._transfer import _large, _storing
from dkv._transfer._batches import BATCH_RECORDS, TEMPORARY
from dkv._transfer._destination import Destination
from dkv._transfer._exporting import Export
from dkv._transfer._exports import Record
from dkv._transfer._from_redis import Source, is_shard
from dkv._transfer._libraries import Loader
from dkv._transfer._rows import KEY_MAX, now_ms, shown
from dkv.caches import _budgets

if TYPE_CHECKING:
    from dkv.client import Client

SLACK_MS = 1000
"""Two copies of a key get slightly different ends, because Redis tells the time that is left."""

CLOCKS_MS = 2000
"""How far this machine's clock may be behind the cluster's. Keys expire that much too early."""

LOOKS = 200
"""The keys to look for at once. Each answer brings a value of up to 1 MiB."""

_SEES: dict[Level, Level] = {"all": "one", "quorum": "quorum", "one": "all"}
"""The level of a read that sees the writes of each level."""


def mixing(database: int) -> errors.Error:
    """The error for a source with several databases, and a target with one."""
    return errors.InvalidArgumentError(
        f"the source has several databases, which would be mixed in database {database}: import it "
        "without naming a database, or one database at a time"
    )


class Mirror:
    """Lists, writes and deletes these keys."""

    def __init__(
        self,
        source: Source,
        to: Destination,
        database: int | None,
        prefix: bytes,
        match: str | None,
    ) -> None:
        """`database` is the one for all keys. With None, each stays in its own."""
        self.source, self.to, self.database, self.prefix = source, to, database, prefix
        self._has_snapshots = True
        self._trusts_clock = False
        self.matches: Callable[[bytes], bool] | None
        self.start, self.matches = (
            (b"", None) if match is None else patterns.compile(os.fsencode(match))
        )
        self.databases = self._imported()
        self.loader: Loader | None = None
        """For the libraries of functions, if the import has them."""

    def _imported(self) -> list[int]:
        """Includes databases without keys, whose last key may have been deleted."""
        import redis

        if self.database is not None:
            return self.source.databases
        if self.source.server.named_database is not None:
            return [number for number in self.source.databases if number < DATABASES]
        numbers = []
        for number in range(DATABASES):
            try:
                self.source.server.select(number)
            except redis.ResponseError:  # it has no more, or the user may not see them
                break
            numbers.append(number)
        return numbers

    def target_of(self, database: int) -> int:
        """The database in dkv."""
        return database if self.database is None else self.database

    def caches(self) -> list[int]:
        """The databases of the target that evict keys; none if the cluster does not tell."""
        with contextlib.suppress(errors.Error):
            budgets = _budgets(self.to.client_of(0), None)
            return sorted(budgets.keys() & map(self.target_of, self.databases))
        return []

    def _client(self, database: int) -> "Client":
        return self.to.client_of(self.target_of(database))

    def check(self, *, may_delete: bool) -> None:
        """Raises an error if making both equal could delete keys that the user wants to keep."""
        name = self.source.server.name
        if is_shard(self.source.server):
            raise errors.PreconditionError(
                f"{name} is one node of a Redis Cluster, so --delete and --follow would delete the "
                "keys of the others: stop the writers, and import each primary without them"
            )
        if may_delete and not self.source.was_empty:
            return
        for database in self.databases:
            for key in self.page(database, None, 1):
                has = f"{shown(self.prefix + key)} in database {self.target_of(database)}"
                raise errors.PreconditionError(
                    f"{name} has no keys at all, so --delete would only empty dkv, which has {has}"
                    "; if you want that, use `dkv del` or FLUSHDB"
                    if may_delete
                    else f"--follow needs an empty target, but dkv has keys such as {has}; add "
                    "--delete to remove those that Redis lacks"
                )

    def page(self, database: int, after: bytes | None, count: int = BATCH_RECORDS) -> list[bytes]:
        """The next keys that dkv has. Empty at the end."""
        if len(self.prefix + self.start) > KEY_MAX:
            return []
        target = self.target_of(database)
        place = START if after is None else place_after(self.prefix + after, target)
        with contextlib.closing(Export(self.to.client_of, target, self._no_snapshot)) as cluster:
            if self.to.level == "quorum" and self._has_snapshots:  # a single replica may lag
                cluster.begin(lambda: None)
            listed = cluster.names(target, self.prefix + self.start, place)
            keys = (key[len(self.prefix) :] for key in listed)
            # No import writes the bare prefix, because it leaves out the empty key.
            return list(itertools.islice(filter(self.matches, filter(None, keys)), count))

    def _no_snapshot(self, error: errors.Error) -> None:
        if isinstance(error, TEMPORARY):
            raise error
        self._has_snapshots = False
        self.to.tell(f"without a snapshot, --delete may miss recent keys: {error}")

    def surplus(self) -> Iterator[tuple[int, list[bytes]]]:
        """The keys that dkv has and the source lacks, some at a time."""
        for database in self.databases:
            keys = self.page(database, None)
            while keys:
                yield database, self.source.lacks(database, keys)
                keys = self.page(database, keys[-1])

    def store(self, records: list[Record]) -> None:
        """Replaces keys of one database."""
        database = records[0].database
        target = self.target_of(database)
        moved = [one._replace(key=self.prefix + one.key, database=target) for one in records]
        self.to.replace(target, moved)
        if (
            not self._trusts_clock
            and (last := max(moved, key=lambda one: one.expires_ms)).expires_ms
        ):
            self._check_clock(last)

    def _check_clock(self, stored: Record) -> None:
        """Raises an error if the cluster gives this key less time to live than was meant."""
        left_ms: int = self.to.client_of(stored.database).command("PTTL", stored.key)
        meant_ms = stored.expires_ms if left_ms >= 0 else stored.vanishes_ms
        early_ms = meant_ms - now_ms() - max(left_ms, 0)
        if early_ms > CLOCKS_MS and (left_ms >= 0 or stored.database not in self.caches()):
            raise errors.PreconditionError(
                f"the key {shown(stored.key)} expires {early_ms / 1000:,.0f} s too early in dkv: "
                "check that this machine's clock is not behind the cluster's, and import again "
                "with --follow --delete"
            )
        self._trusts_clock = left_ms >= 0

    def present(self, database: int, keys: list[bytes]) -> list[bytes]:
        """The keys that dkv may have. Looking is cheaper than deleting a missing key."""
        keys = [key for key in keys if key and len(self.prefix + key) <= KEY_MAX]
        if not keys or database not in self.databases:
            return []
        get_many, names = self._client(database).get_many, [self.prefix + key for key in keys]
        read = _SEES[self.to.level]
        found = (
            value
            for at in range(0, len(names), LOOKS)
            for value in get_many(names[at : at + LOOKS], read=read, errors="return")
        )
        return [key for key, value in zip(keys, found, strict=True) if value is not None]

    def delete(self, database: int, keys: list[bytes]) -> None:
        """Deletes keys of any type."""
        self.to.delete(self.target_of(database), [self.prefix + key for key in keys])

    def has(self, record: Record) -> bool:
        """Whether dkv has the key with this value and this end."""
        found = _large.read(self._client(record.database), self.prefix + record.key)
        return (
            found is not None
            and abs(found.expires_ms - record.expires_ms) <= SLACK_MS
            and _storing.is_same_value(found, record, SLACK_MS)
        )

    def is_ending(self, database: int, key: bytes) -> bool:
        """Whether the key has expired in dkv, or is about to."""
        found = _large.read(self._client(database), self.prefix + key)
        return found is None or 0 < found.vanishes_ms <= now_ms() + SLACK_MS
