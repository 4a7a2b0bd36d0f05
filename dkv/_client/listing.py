"""Lists the keys of a cluster, page by page.

Keys come in the order of their positions on the ring. A node can list only the keys that it holds,
so a listing goes around the ring and asks a replica of each place. The page that follows is fetched
while the caller works on the current one. A listing asks each node once for its gaps, the ranges in
which no key has the prefix, and skips them (csrc/core/coordinator/listing.c).
"""

import contextlib
import functools
import heapq
import time
from collections.abc import Callable, Generator, Iterator, Sequence
from enum import Enum, auto
from typing import Any, NamedTuple

from dkv import _core
from dkv._client.encoding import LONG_STRING
from dkv._client.interruptions import Background
from dkv._warn import warn
from dkv.errors import BusyError, DataLossError, Error, UnavailableError, WrongTypeError
from dkv.errors import TimeoutError as DkvTimeoutError

PAUSE_S = 0.05
"""Before a listing asks the replicas of a place again."""

ONE_KEY = 6
"""The native form that shows a node's copy of one key; see list_form in csrc/py/net_client.c."""

_TRY_ANOTHER = (UnavailableError, DkvTimeoutError, BusyError, DataLossError)


class Place(NamedTuple):
    """The position of a key on the ring: its hash, see csrc/common/base/hash.h."""

    token: int
    tag: int


START = Place(0, 0)


def place_after(key: bytes, database: int = 0) -> Place | None:
    """The place that follows `key`, whether or not the key exists. None at the end of the ring."""
    token, tag = _core.key_hash(key, database)
    number = (token << 64 | tag) + 1
    return None if number >> 128 else Place(number >> 64, number & (1 << 64) - 1)


class Page(NamedTuple):
    """Some keys, or pairs of key and value, and the place where the next page begins."""

    items: list[Any]
    next: Place | None
    gaps: Sequence[tuple[int, int]] = ()
    """The first and the last token of each."""


class Form(Enum):
    """What a page contains."""

    KEYS = auto()
    TYPES = auto()
    """Pairs of key and type."""

    RECORDS = auto()
    """Tuples of key, value, version, end and type; see dkv._transfer._exports.Record."""

    SIZES = auto()
    """Tuples of key, type, size, items and time to live; see dkv.usage."""

    STRING_KEYS = auto()
    PAIRS = auto()
    """Key and value, or None for a long one. Like the form before, this leaves out collections."""

    @property
    def native(self) -> int:
        """The form to ask for; see list_form in csrc/py/net_client.c."""
        if self is Form.SIZES:
            return 5
        return 0 if self is Form.KEYS else 4 if self in (Form.TYPES, Form.STRING_KEYS) else 3

    def of(self, items: list[Any]) -> list[Any]:
        """The page for items in the `native` form."""
        if self is Form.STRING_KEYS:
            return [key for key, kind in items if not kind]
        if self is Form.PAIRS:
            strings = (item for item in items if item[4] in (0, LONG_STRING))
            return [(item[0], None if item[4] else item[1]) for item in strings]
        return items


Fetch = Callable[[str, Place, bool], Page]
"""Asks a node for the page that begins at a place, with or without gaps."""


def _naming_nodes(failures: dict[str, Error]) -> Error:
    """The first error, with the reasons of all nodes."""
    first = next(iter(failures.values()))
    reasons = ", ".join(f"{node} ({error.message})" for node, error in failures.items())
    first.message = f"none of the nodes that hold the next keys can list them: {reasons}"
    first.nodes = tuple(failures)
    return first


class Pages:
    """Fetches pages from the replicas that hold them.

    `failed` has the nodes whose latest request has failed, with the time. All listings of a client
    share it, so that only the first one waits for a node that hangs.
    """

    def __init__(
        self,
        fetch: Fetch,
        replicas: Callable[[int], Sequence[str]],
        timeout: float,
        failed: dict[str, float],
    ) -> None:
        self._fetch = fetch
        self._replicas = replicas
        self._timeout = timeout
        self._node = ""
        self._failed = failed
        self._told: set[str] = set()
        self._gaps: list[tuple[int, int]] = []  # a heap
        self._left = False

    def _rank(self, node: str) -> tuple[float, bool]:
        return self._failed.get(node, 0.0), node != self._node

    def _behind_gaps(self, place: Place | None) -> Place | None:
        while place and self._gaps and self._gaps[0][0] <= place.token:
            _, last = heapq.heappop(self._gaps)
            if last >= place.token:
                place = None if (last + 1) >> 64 else Place(last + 1, 0)
        return place

    def page(self, place: Place) -> Page:
        """Begins with the node of the previous page, and ends with nodes that have failed."""
        deadline = time.monotonic() + self._timeout
        while True:
            failures: dict[str, Error] = {}
            nodes = sorted(self._replicas(place.token), key=self._rank)
            if page := self._attempt(place, nodes, failures):
                return page
            if self._left or time.monotonic() + PAUSE_S >= deadline:
                raise _naming_nodes(failures)
            time.sleep(PAUSE_S)

    def _attempt(self, place: Place, nodes: list[str], failures: dict[str, Error]) -> Page | None:
        """The page of the first node that answers. Adds the errors of the others to `failures`."""
        for node in nodes:
            try:
                page = self._fetch(node, place, node not in self._told)
            except _TRY_ANOTHER as error:
                failures[node] = error
                self._failed[node] = time.monotonic()
                if self._left:
                    break
                continue
            self._node = node
            self._failed.pop(node, None)
            self._told.add(node)
            for gap in page.gaps:
                heapq.heappush(self._gaps, gap)
            return Page(page.items, self._behind_gaps(page.next))
        return None

    def pages(self, place: Place | None) -> Iterator[Page]:
        """All pages from `place` on."""
        try:
            coming = self._begin_page(place)
            while coming:
                page = coming.result()
                coming = self._begin_page(page.next)
                yield page
        finally:
            self._left = True  # ends the attempt to fetch another page

    def _begin_page(self, place: Place | None) -> Background[Page] | None:
        return Background(functools.partial(self.page, place)) if place else None

    def items(self, place: Place | None) -> Generator[Any, None, None]:
        """All items from `place` on."""
        for page in self.pages(place):
            yield from page.items


class LivePages(Pages):
    """Pages of the present keys, which a replica may lack while it is full or catching up.

    The last argument of `fetch` makes such a replica refuse. If no replica is current, a page is
    made from those of all that answer, as in redis/commands/page_union.h.
    """

    def __init__(
        self,
        fetch: Callable[[str, Place, bool, bool], Page],
        replicas: Callable[[int], Sequence[str]],
        timeout: float,
        failed: dict[str, float],
        form: Form,
        database: int,
    ) -> None:
        super().__init__(
            lambda node, at, gaps: fetch(node, at, gaps, True), replicas, timeout, failed
        )
        self._fetch_from_any, self._form, self._database = fetch, form, database
        self._silent: set[str] = set()
        """The nodes that a union has done without. Later pages don't wait for them."""

    def _attempt(self, place: Place, nodes: list[str], failures: dict[str, Error]) -> Page | None:
        asked = [node for node in nodes if node not in self._silent] or nodes
        page = super()._attempt(place, asked, failures)
        is_busy = any(isinstance(error, BusyError) for error in failures.values())
        if not page and not is_busy and (pages := self._ask_again(place, failures)):
            self._silent = (self._silent | failures.keys()) - pages.keys()
            page = self._united(list(pages.values()), len(nodes))
        if not page:
            self._silent.clear()
            return None
        return Page(self._form.of(page.items), page.next)

    def _ask_again(self, place: Place, failures: dict[str, Error]) -> dict[str, Page]:
        """The pages of the nodes that have refused only because they are not current."""
        pages = {}
        for node, refusal in failures.items():
            if isinstance(refusal, UnavailableError) and not self._left:
                try:  # without gaps, because the others may have keys there
                    pages[node] = self._fetch_from_any(node, place, False, False)
                    self._failed.pop(node, None)
                except _TRY_ANOTHER as error:
                    failures[node] = error
        return pages

    def _united(self, pages: list[Page], n_replicas: int) -> Page:
        """Has the newest record of each key, unless a majority lacks the key."""
        end = min((page.next for page in pages if page.next), default=None)
        copies: dict[tuple[int, int], list[Any]] = {}
        for page in pages:
            for item in page.items:
                key = item if self._form is Form.KEYS else item[0]
                copies.setdefault(_core.key_hash(key, self._database), []).append(item)
        has_versions = self._form.native == Form.RECORDS.native
        newest = [
            max(found, key=lambda item: item[2]) if has_versions else found[0]
            for at, found in sorted(copies.items())
            if (not end or at < end) and len(pages) - len(found) <= n_replicas // 2
        ]
        return Page(newest, end)


def matching(
    items: Generator[Any, None, None], form: Form, matches: Callable[[bytes], bool]
) -> Generator[Any, None, None]:
    """The items whose keys pass the test."""
    with contextlib.closing(items):
        for item in items:
            if matches(item if form is Form.KEYS else item[0]):
                yield item


def with_long_values(
    pairs: Generator[Any, None, None], get: Callable[[bytes], bytes | None]
) -> Generator[Any, None, None]:
    """Reads each long value at its turn. Skips a key that no longer holds a string by then."""
    with contextlib.closing(pairs):
        for pair in pairs:
            if pair[1] is None:
                with contextlib.suppress(WrongTypeError):
                    pair = pair[0], get(pair[0])
            if pair[1] is not None:
                yield pair


def with_hint(items: Generator[Any, None, None], prefix: bytes) -> Generator[Any, None, None]:
    """The items of a prefix that ends with a star. Warns if there are none."""
    with contextlib.closing(items):
        for first in items:
            yield first
            yield from items
            return
    text = prefix.decode(errors="replace")
    warn(
        f"no key begins with {text!r}: a prefix needs no *, and match={text!r} takes a pattern",
        UserWarning,
    )
