"""Copies the libraries of functions between a cluster, a backup and a running Redis."""

import functools
import re
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, TypeAlias

from dkv import errors
from dkv._admin.cluster_keys import change_libraries, read_libraries
from dkv._client.encoding import VALUE_MAX
from dkv._transfer._batches import TEMPORARY
from dkv._transfer._exports import LIBRARY_PREFIX, RECEIPTS, Record
from dkv._transfer._redis_connection import Connection
from dkv._transfer._rows import shown
from dkv.version import Version

if TYPE_CHECKING:
    from dkv.client import Client

Codes: TypeAlias = dict[bytes, bytes]
"""The code of each library, by its name."""

_NAME_IS_TAKEN = re.compile(r"Function \w+ already exists")

THREADS = 16
"""Changes in flight. Each takes a second, in which the nodes only wait."""


def records_of(codes: Codes) -> Iterator[Record]:
    """The records of a backup. Their versions mean nothing."""
    for name, code in codes.items():
        yield Record(LIBRARY_PREFIX + name, code, Version(1, 1), database=RECEIPTS)


def taken_out(records: Iterable[Record], codes: Codes) -> Iterator[Record]:
    """The records of keys and receipts. The others go into `codes`."""
    for record in records:
        if record.is_library:
            codes[record.key.removeprefix(LIBRARY_PREFIX)] = record.value
        else:
            yield record


def of_redis(server: Connection) -> Codes | None:
    """None if the server has no functions, or the user may not list them."""
    if server.info.get("number_of_libraries") == "0":
        return {}
    (answer,) = server.ask([("FUNCTION", "LIST", "WITHCODE")])
    if isinstance(answer, Exception):
        if str(answer).startswith(("BUSY ", "NOREPLICAS ")):
            raise answer
        return None
    listed = (dict(zip(one[::2], one[1::2], strict=True)) for one in answer)
    return {one[b"library_name"]: one[b"library_code"] for one in listed}


def are_hidden(server: Connection) -> bool:
    """Whether INFO counts libraries that the user may not list."""
    return server.info.get("number_of_libraries", "0") != "0" and of_redis(server) is None


def into_redis(server: Connection, codes: Codes, *, replaces: bool) -> Iterator[str]:
    """Loads the libraries, and yields a sentence for each one that the server refuses."""
    present = (codes and of_redis(server)) or {}
    for name, code in codes.items():
        if present.get(name) != code:
            (answer,) = server.ask([("FUNCTION", "LOAD", *["REPLACE"] * replaces, code)])
            if isinstance(answer, Exception):
                cure = "; --replace replaces it" if name in present and not replaces else ""
                yield f"{server.name} refuses the library {shown(name)}: {answer!s:.200}{cure}"


class Loader:
    """Gives a cluster the libraries of a source, also again and again."""

    def __init__(
        self, client_of: Callable[[int], "Client"], *, replaces: bool, deletes: bool
    ) -> None:
        """Without `deletes`, it deletes only the libraries that the source has had before."""
        self._client_of, self._replaces, self._deletes = client_of, replaces, deletes
        self._seen: set[bytes] = set()
        self.codes: Codes | None = None
        """Those of the latest `load` that has ended."""

        self.kept: list[bytes] = []
        """The libraries for which the cluster keeps other code."""

        self.refused: dict[bytes, str] = {}

    def load(self, codes: Codes | None) -> None:
        """Raises only temporary errors, after which it can be repeated."""
        if codes is None or codes == self.codes:
            return
        self._seen.update(codes)
        self.codes, self.refused = None, {}
        try:
            if self._seen or self._deletes:
                self._load(self._client_of(0), codes)
        except errors.PermissionDeniedError as error:
            self.refused = dict.fromkeys(codes, str(error))
        self.codes = codes

    def check_sizes(self, codes: Codes) -> None:
        """Refuses the libraries whose code would not even fit into an empty cluster."""
        room = VALUE_MAX
        for name, code in codes.items():
            if len(code) < room:
                room -= len(code)
            else:
                self.refused[name] = "all libraries together have at most 1 MiB"

    def _load(self, client: "Client", codes: Codes) -> None:
        present = read_libraries(client)
        names = [name for name in codes if present.get(name) != codes[name]]
        self.kept = [name for name in names if name in present and not self._replaces]
        names = [name for name in names if name not in self.kept]
        names += (one for one in present.keys() - codes if self._deletes or one in self._seen)
        self._change_all(client, codes, names)
        # Libraries that swap functions block each other. If nothing else is in their way, they
        # can be deleted first.
        if (
            self._replaces
            and all(map(_NAME_IS_TAKEN.search, self.refused.values()))
            and present.keys() <= {*codes, *names}
        ):
            blocked = list(self.refused)
            self._change_all(client, {}, [name for name in blocked if name in present])
            self._change_all(client, codes, blocked)

    def _change_all(self, client: "Client", codes: Codes, names: list[bytes]) -> None:
        """Loads these libraries, and deletes those without code."""
        change = functools.partial(self._change, client, codes)
        # A function may have moved between libraries, so one change can make room for another.
        while names:
            with ThreadPoolExecutor(THREADS) as threads:
                results = zip(names, threads.map(change, names), strict=True)
                self.refused = {name: why for name, why in results if why}
            names = list(self.refused) if len(self.refused) < len(names) else []

    def _change(self, client: "Client", codes: Codes, name: bytes) -> str | None:
        try:
            if name in codes:
                change_libraries(client, "LOAD", *["REPLACE"] * self._replaces, codes[name])
            else:
                change_libraries(client, "DELETE", name)
        except TEMPORARY:
            raise
        except errors.Error as error:
            return str(error)
        return None

    def remarks(self) -> Iterator[str]:
        """Which libraries differ from those of the source, and why."""
        if self.kept:
            names = ", ".join(map(shown, self.kept))
            yield f"these libraries have other code, and stay so without --restore: {names}"
        for name, why in self.refused.items():
            yield f"the cluster refuses the change of the library {shown(name)}: {why}"
