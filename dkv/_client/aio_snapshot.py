"""The snapshots of `dkv.aio.Client`, which wrap those of dkv/snapshots.py."""

from collections.abc import AsyncIterator, Iterable
from typing import TYPE_CHECKING, Any, overload

from dkv._client.aio_threads import in_thread, listing
from dkv._client.calls import Default, Missing
from dkv._unpicklable import Unpicklable
from dkv.ring import Key

if TYPE_CHECKING:
    from dkv import snapshots


class Snapshot(Unpicklable):
    """The keys at one moment, made by `Client.snapshot`. `dkv.Snapshot` describes the calls."""

    __module__ = "dkv.aio"  # its public name

    time: float
    """The moment, in seconds since 1970 by the clocks of the nodes."""

    def __init__(self, taken: "snapshots.Snapshot") -> None:
        self._taken = taken
        self.time = taken.time

    @overload
    async def get(self, key: Key) -> bytes: ...
    @overload
    async def get(self, key: Key, default: Default) -> bytes | Default: ...
    async def get(self, key: Key, default: Any = Missing.MISSING) -> Any:
        """The value of `key`, or `default` if it did not exist."""
        return await in_thread(lambda: self._taken.get(key, default))

    async def get_many(self, keys: Iterable[Key]) -> list[bytes | None]:
        """The values of `keys`. None for a key that did not exist."""
        return await in_thread(lambda: self._taken.get_many(keys))

    async def read(self, key: Key, default: Any = Missing.MISSING) -> Any:
        """The whole value of a key of any type, or `default` if it did not exist."""
        return await in_thread(lambda: self._taken.read(key, default))

    async def exists(self, key: Key) -> bool:
        """Whether `key` existed."""
        return await in_thread(lambda: self._taken.exists(key))

    def keys(self, prefix: Key = b"", *, match: Key | None = None) -> AsyncIterator[bytes]:
        """All keys, or those with the prefix or the pattern."""
        return listing(self._taken.keys(prefix, match=match))

    def scan(
        self, prefix: Key = b"", *, match: Key | None = None
    ) -> AsyncIterator[tuple[bytes, bytes]]:
        """Like `keys`, but returns pairs of key and value, and leaves out collections."""
        return listing(self._taken.scan(prefix, match=match))
