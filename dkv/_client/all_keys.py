"""The calls of `dkv.Client` that list keys."""

import contextlib
import struct
from collections.abc import Callable, Generator, Iterator
from typing import Any

from dkv._client import patterns as _patterns
from dkv._client.calls import (
    key_bytes,
)
from dkv._client.keys import Keys
from dkv._client.listing import (
    START,
    Form,
    LivePages,
    Page,
    Pages,
    Place,
    matching,
    place_after,
    with_hint,
    with_long_values,
)
from dkv._timeout import Seconds
from dkv.errors import (
    NotFoundError,
    PreconditionError,
    ProtocolError,
    UnavailableError,
)
from dkv.results import NodeStatus
from dkv.ring import Key

STATUS_MS = 500
"""How long a listing waits to learn why a node has failed."""


class AllKeys(Keys):
    """A base class of `dkv.Client`."""

    _failed_to_list: dict[str, float]

    def keys(
        self,
        prefix: Key = b"",
        *,
        match: Key | None = None,
        after: Key | None = None,
        timeout: Seconds | None = None,
    ) -> Iterator[bytes]:
        """All keys, or those that begin with `prefix`, in the order of their positions on the ring.

        A key that exists from the beginning to the end of the listing appears exactly once. One
        that is written or deleted meanwhile may appear or not. As with `read="one"`, one replica
        lists each key, but not one that is full or catching up while another is current. If nodes
        fail, other replicas continue. The client keeps a few pages of 2,000 keys in memory.

        To continue an interrupted listing, pass the last key that it returned as `after`. This key
        need not exist any more. `timeout` limits the wait for each replica.

        `match` is a pattern for the whole key, as in Redis: * stands for any bytes, ? for one byte,
        [a-c] for one of these, and a backslash escapes the next byte. A prefix is no pattern, and
        gives a warning if it ends in `*` and finds nothing.

        Every key with the prefix, or with the fixed beginning of the pattern, costs the cluster a
        read. Without either, all keys do.

        >>> results = client.put_many({"fruit:apple": "red", "fruit:pear": "green", "tree": "oak"})
        >>> sorted(client.keys("fruit:"))
        [b'fruit:apple', b'fruit:pear']
        >>> list(client.keys(match="*:p?ar"))
        [b'fruit:pear']
        """
        return self._chosen(Form.KEYS, prefix, match, after, timeout)

    def scan(
        self,
        prefix: Key = b"",
        *,
        match: Key | None = None,
        after: Key | None = None,
        timeout: Seconds | None = None,
    ) -> Iterator[tuple[bytes, bytes]]:
        """Like `keys`, but returns pairs of key and value, and leaves out collections.

        A page has about 1 MiB.

        >>> dict(client.scan("tree"))
        {b'tree': b'oak'}
        """
        return self._chosen(Form.PAIRS, prefix, match, after, timeout)

    def _chosen(
        self, form: Form, prefix: Key, match: Key | None, after: Key | None, timeout: Seconds | None
    ) -> Iterator[Any]:
        given = key_bytes(prefix)
        if match is None:
            items = self._listed(form, given, after, timeout)
            return with_hint(items, given) if given.endswith(b"*") and after is None else items
        implied, matches = _patterns.compile(key_bytes(match))
        longer = implied if implied.startswith(given) else given
        return self._listed(form, longer, after, timeout, matches)

    def _listed(
        self,
        form: Form,
        prefix: bytes,
        after: Key | None = None,
        timeout: Seconds | None = None,
        matches: Callable[[bytes], bool] | None = None,
    ) -> Generator[Any, None, None]:
        start = START if after is None else place_after(key_bytes(after), self._database)
        items = self._pages(form, prefix, timeout).items(start)
        items = matching(items, form, matches) if matches else items
        if form is not Form.PAIRS:
            return items
        return with_long_values(items, lambda key: self.get(key, None, timeout=timeout))

    def _check_databases(self, node: str) -> None:
        """Version 0.1.0 gives no reason when it refuses to list another database than 0."""
        (status,) = self._native.status((node,), STATUS_MS)
        if isinstance(status, dict) and "feature_level" not in NodeStatus._of(status):
            raise PreconditionError(
                f"{node} is too old for databases other than 0: upgrade all nodes, and run "
                "`dkv upgrade finish`",
                nodes=[node],
            )

    def _pages(
        self,
        form: Form,
        prefix: Key = b"",
        timeout: Seconds | None = None,
        database: int | None = None,
    ) -> Pages:
        text = key_bytes(prefix)
        timeout_ms = self._ms(timeout)

        def fetch(node: str, place: Place, with_gaps: bool, if_current: bool) -> Page:
            try:
                found = self._native.list_keys(
                    node, *place, text, form.native, timeout_ms, database, with_gaps, if_current
                )
            except (UnavailableError, ProtocolError):
                if self._database if database is None else database:
                    self._check_databases(node)
                raise
            except (PreconditionError, NotFoundError) as error:  # the keys have moved
                if error.reason == "FEATURE_LEVEL":  # or the cluster has no databases yet
                    raise
                with contextlib.suppress(NotFoundError):  # the node has left the cluster
                    self._native.update(node, timeout_ms)
                raise UnavailableError(str(error)) from None
            items, token, tag, last, packed = found
            if form is Form.SIZES and items and not items[0][2]:
                raise PreconditionError(f"{node} is too old for sizes: upgrade it", nodes=[node])
            gaps = list(struct.iter_unpack("QQ", packed))
            return Page(items, None if last else Place(token, tag), gaps)

        return LivePages(
            fetch,
            lambda token: self.ring.list_at(token),
            timeout_ms / 1000,
            self._failed_to_list,
            form,
            self._database if database is None else database,
        )
