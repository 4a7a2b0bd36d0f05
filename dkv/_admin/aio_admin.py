"""The calls of `dkv.aio.Client` that show the cluster and set its caches.

Each one wraps a call of dkv/_admin/admin.py.
"""

from collections.abc import AsyncIterator, Iterable
from functools import partial

from dkv import client as blocking
from dkv._admin.compaction import Progress
from dkv._client.aio_link import Links
from dkv._client.aio_threads import in_thread, listing
from dkv._timeout import Seconds
from dkv._views.report import Rows
from dkv.caches import Cache
from dkv.certificate import Certificate
from dkv.doctor import Diagnosis
from dkv.results import ClientStats, ClusterStatus
from dkv.ring import Key, Ring
from dkv.top import Top
from dkv.usage import KeySize, Usage
from dkv.version import Version


class AsyncAdmin:
    """A base class of `dkv.aio.Client`, which sets the attribute."""

    _links: Links

    @property
    def _client(self) -> blocking.Client:
        return self._links.client()

    async def status(self, *, timeout: Seconds | None = None) -> ClusterStatus:
        """The status of each node. None for a node that does not answer in time."""
        return await in_thread(partial(self._client.status, timeout=timeout))

    async def set_cache(
        self,
        database: int,
        size: int | str | None,
        *,
        volatile: bool | None = None,
        force: bool = False,
        timeout: Seconds | None = None,
    ) -> None:
        """Makes a database a cache, or turns eviction off; see `dkv.Client.set_cache`."""
        await in_thread(
            partial(
                self._client.set_cache,
                database,
                size,
                volatile=volatile,
                force=force,
                timeout=timeout,
            )
        )

    async def caches(self, *, timeout: Seconds | None = None) -> Rows[Cache]:
        """The databases that are caches, with their budgets, use and evictions."""
        return await in_thread(partial(self._client.caches, timeout=timeout))

    async def usage(
        self,
        prefix: Key = b"",
        *,
        match: Key | None = None,
        separator: Key = ":",
        depth: int = 1,
        largest: int = 10,
        timeout: Seconds | None = None,
    ) -> Usage:
        """Counts keys and bytes by prefix, type and node; see `dkv.Client.usage`."""
        return await in_thread(
            partial(
                self._client.usage,
                prefix,
                match=match,
                separator=separator,
                depth=depth,
                largest=largest,
                timeout=timeout,
            )
        )

    def sizes(
        self,
        prefix: Key = b"",
        *,
        match: Key | None = None,
        after: Key | None = None,
        timeout: Seconds | None = None,
    ) -> AsyncIterator[KeySize]:
        """Like `keys`, with the type, size and time to live of each."""
        return listing(self._client.sizes(prefix, match=match, after=after, timeout=timeout))

    async def top(
        self, seconds: float = 1, *, since: "Top | None" = None, timeout: Seconds | None = None
    ) -> "Top":
        """Watches the cluster for `seconds`: its load, hot keys, slow requests and clients."""
        return await in_thread(partial(self._client.top, seconds, since=since, timeout=timeout))

    async def doctor(
        self, *, skip: Iterable[str] = (), timeout: Seconds | None = None
    ) -> Diagnosis:
        """Runs the checks of `dkv doctor`, except those in `skip`. They change nothing."""
        return await in_thread(partial(self._client.doctor, skip=skip, timeout=timeout))

    async def verify(self, *, timeout: Seconds | None = None) -> Certificate:
        """Checks whether all replicas of all keys are identical, by comparing digests."""
        return await in_thread(partial(self._client.verify, timeout=timeout))

    async def compact(
        self, *, progress: bool | Progress = False, timeout: Seconds | None = None
    ) -> None:
        """Erases dead values from the files of all nodes; see `dkv.Client.compact`."""
        await in_thread(partial(self._client.compact, progress=progress, timeout=timeout))

    @property
    def ring(self) -> Ring:
        """Which nodes hold which key."""
        return self._client.ring

    @property
    def database(self) -> int:
        """The number of the database whose keys this client uses."""
        return self._client.database

    @property
    def nodes(self) -> tuple[str, ...]:
        """The ids of the cluster's nodes, running or not."""
        return self._client.nodes

    @property
    def last_seen(self) -> Version:
        """The newest version that this client has read or written."""
        return self._client.last_seen

    def stats(self) -> ClientStats:
        """Counts of reads since this client was connected."""
        return self._client.stats()
