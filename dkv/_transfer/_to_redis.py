"""Writes the records of an export into a running Redis, for `dkv export redis://host:port`.

It checks the target before the first record, and deletes only the keys that it replaces. Keys of
caches are written only as far as they fit (_room.py). If INFO does not tell how much that is, they
are written *on trial*, provided that an overflow can destroy only what the export can write again.
"""

import array
import contextlib
import itertools
import re
import secrets
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING

from dkv import errors
from dkv._transfer import _redis_commands, _room
from dkv._transfer._exports import Record
from dkv._transfer._redis_commands import Step
from dkv._transfer._redis_connection import Connection, lacks_command
from dkv._transfer._rows import now_ms, shown

if TYPE_CHECKING:
    from dkv.client import Client

BATCH_COMMANDS = 4000
BATCH_BYTES = 1 << 20
"""So much is sent before the answers are read. Redis counts it towards its memory."""

DELETED_AT_ONCE = 500

PROBED_DATABASES = 4096
"""Without INFO, the export looks for keys in so many databases at most."""

PROBE_MS = 60_000
CLOCKS_MS = 60_000
"""How far the clock of the target may be ahead when the export counts the keys there."""


class Target:
    """A Redis, or the one of its databases that the address names."""

    def __init__(self, server: Connection) -> None:
        self._server = server
        self.name = server.name
        (hello,) = server.ask([("HELLO", 2)])  # unlike INFO, it needs no right
        self._hello = dict(zip(hello[::2], hello[1::2], strict=True)) if type(hello) is list else {}
        version = self._fact("redis_version", b"version")
        self._version = tuple(map(int, re.findall(r"\d+", version)[:2])) or (7, 0)
        self._evicted = server.info.get("evicted_keys")
        self._batch: list[tuple[bytes, Step]] = []
        self._batch_bytes = 0
        self._expires_fields = False
        self._ends: dict[int, array.array[int]] = defaultdict(lambda: array.array("Q"))
        """Only without INFO: the ends of the written keys, for each database."""

        self._free_bytes = self._charged_bytes = 0
        """The room for caches when it was last measured, and what later keys may need of it."""

        self.left_out: Counter[int] = Counter()
        """For each cache, the number of keys that did not fit."""

        self.has_begun = False
        """Whether it may have some of the records."""

        self._allows_trial = self._is_on_trial = False
        self.has_failed_trial = False
        """Whether it has overflowed with caches on trial. Then see `end_trial`."""

    def _fact(self, in_info: str, in_hello: bytes) -> str:
        return self._server.info.get(in_info) or str(self._hello.get(in_hello, b""), "latin-1")

    @property
    def reports_evictions(self) -> bool:
        """If not, only the number of keys shows them, and only in a target that was empty."""
        return self._evicted is not None

    @property
    def reports_memory(self) -> bool:
        """If not, no key of a cache is known to fit."""
        return _room.free_bytes(self._server.info, 0) is not None

    def _refusal(self, why: str) -> errors.Error:
        return errors.PreconditionError(f"{self.name} {why}")

    def _overflow(self, why: str) -> errors.Error:
        self.has_failed_trial |= self._is_on_trial
        return self._refusal(why)

    def _place(self, database: int) -> int:
        named = self._server.named_database
        return database if named is None else named

    # ---- before the first record ----

    def check(self, databases: list[int], source: "Client", prefix: bytes) -> None:
        """Raises an error unless it can take the keys of these databases of the source.

        `source` is a client of the first of them.
        """
        if self._server.named_database is not None and len(databases) > 1:
            raise errors.InvalidArgumentError(
                f"the address names one database, but these have keys: "
                f"{', '.join(map(str, databases))}; remove /{self._server.named_database} from "
                "it, or choose one with --database"
            )
        if "dkv_node" in self._server.info or self._hello.get(b"server") == b"dkv":
            if self._is_cluster_of(source, prefix):
                raise self._refusal("is the cluster that is being exported: name another target")
        elif self._fact("redis_mode", b"mode") not in ("standalone", ""):
            raise self._refusal("is a Sentinel or a node of a Redis Cluster: name a single server")
        if self._fact("role", b"role") in ("slave", "replica"):
            raise self._refusal("is a replica: name its primary")
        if self._version < (6, 2):
            raise self._refusal("is too old: an export needs Redis 6.2 or later")
        for number in map(self._place, databases):
            if error := self._select(number):
                raise self._refusal(
                    f"refuses database {number} ({error}); to move its keys, add --database "
                    f"{number}, and end the address with another one, such as /0"
                )

    def _select(self, database: int) -> Exception | None:
        import redis

        try:
            self._server.select(database)
        except redis.ResponseError as error:
            return error
        return None

    def _is_cluster_of(self, source: "Client", prefix: bytes) -> bool:
        """Clusters share names, and proxies hide addresses. So a key that lives briefly tells."""
        name, *_ = source._native.map()
        if self._server.info.get("dkv_cluster", name) != name:
            return False
        key = prefix + b"dkv-export-probe-" + secrets.token_hex(16).encode()
        self._server.select(source.database)
        self._server.one("SET", key, "", "PX", PROBE_MS)
        try:
            with contextlib.suppress(errors.NotFoundError):
                return source.get(key) is not None
            return False
        finally:
            self._server.ask([("DEL", key)])

    def count_keys(self) -> int:
        """The keys in the database of the address, or else in all that the user may select."""
        numbers: Iterable[int] = range(PROBED_DATABASES)
        if self._server.named_database is not None:
            numbers = [self._server.named_database]
        elif self._server.info:
            numbers = [int(name[2:]) for name in self._server.info if re.fullmatch(r"db\d+", name)]
        count = 0
        for number in numbers:
            if self._select(number):
                break
            count += self._server.one("DBSIZE")
        return count

    # ---- caches in a target that does not report its memory ----

    def consider_trial(self) -> None:
        """Allows it unless the target could evict keys of its own. Call it before `write`."""
        self._allows_trial = not self.reports_memory and (self._never_evicts() or self._is_empty())

    def _is_empty(self) -> bool:
        """A database that the user may not select could have keys."""
        for number in range(PROBED_DATABASES):
            if error := self._select(number):
                return "out of range" in str(error)
            if self._server.one("DBSIZE"):
                break
        return False

    def _never_evicts(self) -> bool:
        (found,) = self._server.ask([("CONFIG", "GET", "maxmemory*")])
        settings = dict(zip(found[::2], found[1::2], strict=True)) if type(found) is list else {}
        return (
            settings.get(b"maxmemory") == b"0"
            or settings.get(b"maxmemory-policy") == b"noeviction"
            or self._server.info.get("maxmemory_policy") == "noeviction"
        )

    def end_trial(self, cached: Iterable[Record]) -> None:
        """Deletes the keys of caches again. The caller must then write all others once more."""
        self._allows_trial = self._is_on_trial = False
        self._ends.clear()
        for database, records in itertools.groupby(cached, lambda record: record.database):
            self._server.select(self._place(database))
            keys = (record.key for record in records)
            while some := list(itertools.islice(keys, DELETED_AT_ONCE)):
                self._server.one("DEL", *some)
        self._server.check()
        self._evicted = self._server.info.get("evicted_keys")

    # ---- writing ----

    def write(
        self, records: Iterable[Record], is_cached: Callable[[Record], bool], *, replaces: bool
    ) -> int:
        """Returns the number of written keys. Raises an error if the target refuses or evicts one.

        The cached records must come last.
        """
        count, database, was_cached = 0, -1, False
        for record in records:
            if (record.database, is_cached(record)) != (database, was_cached):
                self._send()
                database, was_cached = record.database, is_cached(record)
                self._server.select(self._place(database))
                self._measure(database)
            if was_cached and not self._reserve(record):
                self.left_out[database] += 1
                if replaces:  # a cache may lack a key, but must not have an outdated value
                    self._add(record.key, Step(("DEL", record.key)))
                continue
            for step in self._steps(record):
                self._add(record.key, step)
            if not self.reports_evictions:
                self._ends[self._place(database)].append(record.vanishes_ms)
            count += 1
        self._send()
        self._check_numbers()
        return count

    def _check_field_ends(self, key: bytes) -> None:
        """The version does not tell: Valkey 9 claims to be Redis 7.2."""
        (answer,) = self._server.ask([("HPTTL", key, "FIELDS", 1, "field")])
        if lacks_command(answer):
            raise self._refusal(
                f"would keep the expiring fields of the hash {shown(key)} for ever: export to "
                "Redis 7.4, Valkey 9 or later, or remove their expiry times with HPERSIST"
            )
        self._expires_fields = True

    def _steps(self, record: Record) -> Iterator[Step]:
        if record.parts and record.parts.last_ms and not self._expires_fields:
            self._check_field_ends(record.key)
        return _redis_commands.steps(record, counts_entries=self._version >= (7, 0))

    def _measure(self, database: int) -> None:
        self._server.check()
        self._free_bytes = _room.free_bytes(self._server.info, self._place(database)) or 0
        self._charged_bytes = 0

    def _reserve(self, record: Record) -> bool:
        """Takes the room for a key of a cache, if there is enough."""
        if self._allows_trial:
            self._is_on_trial = True
            return True
        needed = _room.needed_bytes(self._steps(record))
        if needed <= self._free_bytes < self._charged_bytes + needed:
            self._send()
            self._measure(record.database)
        if needed > self._free_bytes:
            return False
        self._charged_bytes += needed
        return True

    def _add(self, key: bytes, step: Step) -> None:
        self._batch.append((key, step))
        self._batch_bytes += step.size
        if len(self._batch) >= BATCH_COMMANDS or self._batch_bytes >= BATCH_BYTES:
            self._send()

    def _send(self) -> None:
        """After a lost connection, `ask` repeats the commands. Where that harms, a step fails."""
        batch, self._batch, self._batch_bytes = self._batch, [], 0
        if not batch:
            return
        self.has_begun = True
        answers = self._server.ask(step.command for _, step in batch)
        self._server.check()
        if self._server.info.get("evicted_keys", self._evicted) != self._evicted:
            raise self._overflow("has evicted keys during the export: raise its maxmemory")
        for (key, step), answer in zip(batch, answers, strict=True):
            if isinstance(answer, Exception):
                name = step.command[0]
                error = self._overflow if "maxmemory" in str(answer) else self._refusal
                raise error(f"refuses {name!s} for the key {shown(key)}: {answer!s:.200}")
            if step.answer is not None and answer != step.answer:
                raise self._overflow(
                    f"has other items in the key {shown(key)} than it was given: it has evicted "
                    "the key, another client has changed it, or the connection was lost"
                )

    def _check_numbers(self) -> None:
        for database, ends in self._ends.items():
            self._server.select(database)
            found, soon_ms = self._server.one("DBSIZE"), now_ms() + CLOCKS_MS
            if found < sum(not end or end > soon_ms for end in ends):
                raise self._overflow(
                    f"has kept only {found:,} of {len(ends):,} keys in database {database}: if it "
                    "has evicted the others, raise its maxmemory"
                )
