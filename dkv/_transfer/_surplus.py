"""Finds the keys that an export covers but lacks, for `dkv import --restore --delete`.

The names from the file and from the cluster meet in a temporary database, which bounds the memory.
"""

import contextlib
from collections.abc import Callable, Iterable, Iterator

from dkv import errors
from dkv._client import patterns
from dkv._transfer._batches import BATCH_RECORDS
from dkv._transfer._destination import Destination
from dkv._transfer._exporting import Export, Report
from dkv._transfer._exports import RECEIPTS, Record
from dkv._transfer._extent import Extent
from dkv._transfer._rows import KEY_MAX, Reading, shown


class Surplus:
    """Within `opened`, pass the whole file through `noting`, and then call `find`.

    Like those of `Mirror`, its methods take and return keys without the import's prefix.
    """

    def __init__(
        self, to: Destination, database: int | None, prefix: bytes, named: Extent | None
    ) -> None:
        """`database` is the one for all keys, if any. `named` is the extent of an older file."""
        self._to, self._database = to, database
        self.prefix, self._named = prefix, named
        self._databases: list[int] = []

    @contextlib.contextmanager
    def opened(self) -> Iterator[None]:
        """Creates the temporary database."""
        import sqlite3

        try:
            with contextlib.closing(sqlite3.connect("")) as self._names:
                self._names.execute("CREATE TABLE kept (db, name)")
                self._names.execute("CREATE TABLE present (db, name)")
                yield
        except sqlite3.OperationalError as error:
            raise OSError(f"cannot keep the names of the keys in TMPDIR: {error}") from None

    def target_of(self, database: int) -> int:
        """The database in the cluster."""
        return database if self._database is None else self._database

    def _keep(self, database: int, name: bytes) -> None:
        self._names.execute("INSERT INTO kept VALUES (?, ?)", (self.target_of(database), name))

    def noting(self, records: Iterable[Record]) -> Iterator[Record]:
        """Passes the records of the file on, and remembers their keys."""
        named = self._named
        for record in records:
            database, key = record.database, record.key
            if database != RECEIPTS:
                if named and not (database in named.databases and key.startswith(named.prefix)):
                    raise errors.InvalidArgumentError(
                        f"--extent does not describe this file, which has the key {shown(key)} in "
                        f"database {database}; to choose keys, use --match"
                    )
                self._keep(database, key)
            yield record

    def _extent(self, reading: Reading) -> Extent:
        """Raises an error if it is unclear which keys the user wants to lose."""
        extent = reading.ending.extent or self._named
        if not reading.ending.is_reached:
            why = "--delete needs a complete backup from `dkv export`, or a running Redis"
        elif not extent:
            why = (
                "this export does not record which keys it covers, so --delete needs --extent: "
                "`all` for a full export, `2` for one of database 2, `all:user:` for a prefix"
            )
        elif self._named and reading.ending.extent:
            why = "this export records its extent, so drop --extent; to choose keys, use --match"
        elif self._database in extent.denied:
            why = f"the export left out database {self._database}, so --delete cannot restore it"
        elif "prefix" in reading.notes:  # mistaken for a filter, it would delete the wanted keys
            why = f"--delete refuses this --prefix: {reading.notes['prefix']}"
        else:
            return extent
        raise errors.InvalidArgumentError(why)

    def find(
        self, reading: Reading, matches: Callable[[bytes], bool] | None, report: Report
    ) -> None:
        """Lists the keys of the cluster that the file covers and `matches` accepts."""
        extent = self._extent(reading)
        _note_gaps(extent, reading)
        for database, name in extent.unfinished:
            self._keep(database, name)
        self._databases = sorted(set(map(self.target_of, extent.databases - extent.denied)))
        for count, (database, name) in enumerate(self._covered(extent, reading)):
            if not matches or matches(name):
                self._names.execute("INSERT INTO present VALUES (?, ?)", (database, name))
            if count % BATCH_RECORDS == 0:
                report("comparing", self._databases.index(database) / len(self._databases), count)

    def _covered(self, extent: Extent, reading: Reading) -> Iterator[tuple[int, bytes]]:
        def failed(error: errors.Error) -> None:
            reading.note("listing", f"without a snapshot, --delete may miss recent keys: {error}")

        start, (_, covers) = self.prefix + extent.prefix, patterns.compile(extent.match)
        if len(start) > KEY_MAX:
            return
        with contextlib.closing(Export(self._to.client_of, self._database, failed)) as cluster:
            cluster.begin(lambda: None)
            for database in self._databases:
                for key in cluster.names(database, start):
                    if key != self.prefix and covers(key[len(start) :]):
                        yield database, key[len(self.prefix) :]

    def surplus(self) -> Iterator[tuple[int, list[bytes]]]:
        """The keys to delete, some at a time."""
        for database in self._databases:
            rows = self._names.execute(
                "SELECT name FROM present WHERE db = :db "
                "EXCEPT SELECT name FROM kept WHERE db = :db ORDER BY name",
                {"db": database},
            )
            while some := rows.fetchmany(BATCH_RECORDS):
                yield database, [name for (name,) in some]

    def delete(self, database: int, keys: list[bytes]) -> None:
        """Deletes keys of any type."""
        self._to.delete(database, [self.prefix + key for key in keys])


def _note_gaps(extent: Extent, reading: Reading) -> None:
    if not extent.is_snapshot:
        reading.note(
            "snapshot",
            "this export was not a snapshot, so it may contain part of a transaction, or lack keys "
            "that were written around that time",
        )
    if extent.denied:
        numbers = ", ".join(map(str, sorted(extent.denied)))
        reading.note("denied", f"--delete spares the databases that the export left out: {numbers}")
    if extent.unfinished:
        name = shown(min(extent.unfinished)[1])
        reading.note("spared", f"--delete spares the keys that the export left out, such as {name}")
