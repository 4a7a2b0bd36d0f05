"""Reads the keys of an archived moment, without a cluster."""

from collections.abc import Iterator
from datetime import datetime
from typing import Any

from dkv import errors
from dkv._backup.chains import Progress
from dkv._backup.contents import Contents
from dkv._backup.history import as_time, time_text
from dkv._backup.saved import ROOT
from dkv._backup.spool import Spool
from dkv._client import encoding, patterns
from dkv._client.calls import Missing, key_bytes, key_text
from dkv._closing import Closing
from dkv._transfer._exports import Record
from dkv._transfer._rows import NEW
from dkv.ring import Key
from dkv.snapshots import Snapshot


class Moment(Closing):
    """One database as it was at a moment, made by `dkv.backup.open`. Reads like a `dkv.Snapshot`.

    It includes keys that have expired since. Names are held in memory, values in temporary files.
    """

    time: datetime

    def __init__(self, contents: Contents, database: int, progress: Progress) -> None:
        self.time = as_time(contents.head.time_ms)
        self._contents, self._database, self._values = contents, database, Spool()
        try:
            if database in contents.omitted:
                raise errors.PreconditionError(
                    f"the backup has left out the cache in database {database}"
                )
            self._index = {
                one.key: self._values.add((one.value, one.type))
                for one in contents.records("indexing", progress)
                if one.database == database
            }
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        """Deletes the temporary files."""
        self._contents.close()
        self._values.close()

    def __repr__(self) -> str:
        return f"<dkv.backup.Moment {time_text(self.time)}: {len(self):,} keys>"

    def _saved(self, key: Key) -> Record:
        value, kind = self._values[self._index[key_bytes(key)]]
        return Record(key_bytes(key), value, NEW, 0, kind, self._database)

    def get(self, key: Key, default: Any = Missing.MISSING) -> Any:
        """The value of a string, or `default` if it did not exist. See `read` for collections."""
        if key in self and (kind := self._saved(key).type % ROOT):
            raise errors.WrongTypeError(
                f"the key {key_text(key)} holds a {encoding.NAMES[kind]}: use `read`"
            )
        return self.read(key, default)

    def read(self, key: Key, default: Any = Missing.MISSING) -> Any:
        """The whole value of a key of any type, in the forms of `Snapshot.read`."""
        if key not in self:
            return Snapshot._missing(key, default)
        if not (record := self._contents.completed(self._saved(key))):
            raise errors.PreconditionError(f"the key {key_text(key)} was being imported")
        return Snapshot._content(record)

    def keys(self, prefix: Key = b"", *, match: Key | None = None) -> Iterator[bytes]:
        """All keys, or those with the prefix or the pattern, in no particular order."""
        start = key_bytes(prefix)
        _, matches = patterns.compile(b"*" if match is None else key_bytes(match))
        return (key for key in self._index if key.startswith(start) and matches(key))

    def scan(self, prefix: Key = b"", *, match: Key | None = None) -> Iterator[tuple[bytes, bytes]]:
        """Like `keys`, but returns pairs of key and value, and leaves out collections."""
        keys = self.keys(prefix, match=match)
        return ((key, self.read(key)) for key in keys if not self._saved(key).type % ROOT)

    def __contains__(self, key: Key) -> bool:
        return key_bytes(key) in self._index

    def __getitem__(self, key: Key) -> bytes:
        return bytes(self.get(key))

    def __iter__(self) -> Iterator[bytes]:
        return iter(self._index)

    def __len__(self) -> int:
        return len(self._index)
