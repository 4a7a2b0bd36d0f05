"""Keeps a part of a cluster equal to a Redis that is being written: `dkv import --follow`.

The tracking of changes begins before the first key is read. A key leaves the list of changed keys
before it is read, so any later change puts it there again. One thread writes to dkv, so an older
value never overtakes a newer one. Hence dkv equals the source whenever no key is waiting.

    compare   copies all keys, and deletes those that the source lacks       _compare
    follow    copies the changed keys, until the user asks for the end       _follow
    finish    copies the rest, and checks that nobody writes any more        _finish

If the names of changed keys are lost, with the connection or for lack of room, it begins again.
If the source is a replica, it must have all writes of its primary before and after the last copy.
"""

import functools
import time
from collections import Counter
from collections.abc import Callable
from typing import Protocol, TypeVar

from dkv import errors
from dkv._client.encoding import Type
from dkv._transfer._batches import BATCH_RECORDS, TEMPORARY, batches
from dkv._transfer._command_counts import is_missing
from dkv._transfer._continuity import Continuity
from dkv._transfer._from_redis import Found, databases_in
from dkv._transfer._large_keys import LargeKeys, Place
from dkv._transfer._libraries import Codes, are_hidden, of_redis
from dkv._transfer._mirror import Mirror, mixing
from dkv._transfer._replication import Primary
from dkv._transfer._rows import now_ms, shown
from dkv._transfer._stream_marks import StreamMarks
from dkv._transfer._tracking import Tracker, tracking

PAUSE_S = 0.05

CAUGHT_UP_S = 2.0
BEHIND_S = 10.0
"""The import has caught up if it copies all waiting keys within the first time. It has fallen
behind if that has not happened for the second."""

QUIET_S = 1.0
"""The end watches the source for so long, and for at least half of it after the last copy."""

RECONNECT_S = 60.0

PRIMARY_S = 2.0
REPLICA_S = 10.0
"""The pause between two questions to a replica's primary, and how long the end waits for the
replica."""

Result = TypeVar("Result")


class User(Protocol):
    """The person who waits for the import."""

    wants_end: bool

    def show(self, phase: str, share: float, count: int) -> None:
        """Shows the progress."""

    def tell(self, text: str) -> None:
        """Reports an event."""

    def missing_commands(self, calls: dict[str, int]) -> None:
        """Gets the commands that Redis has run so far and dkv lacks, again and again."""

    def caught_up(self, costs: dict[Place, float]) -> None:
        """Reports it, with the seconds that each waiting large key will add to the end."""


def follow(mirror: Mirror, user: User, *, is_empty: bool) -> None:
    """Returns when the user wants the end and dkv equals the source, but for keys left out."""
    import redis

    server = mirror.source.server
    continuity, primary = Continuity(server), Primary(server)
    if primary.obstacle:
        user.tell(f"{primary.obstacle}: the last step will wait for that primary's next heartbeat")
    if not continuity.calls:
        user.tell(
            f"{server.name} counts no commands: SWAPDB and others that dkv lacks go unnoticed"
        )
    lost_at: float | None = None
    has_begun = False
    while True:
        try:
            if lost_at is not None:
                server.reopen()
            with tracking(server, mirror.start, mirror.matches) as tracker:
                continuity.check(tracker, after_gap=lost_at is not None)
                lost_at, was_empty, has_begun = None, is_empty and not has_begun, True
                _Follower(mirror, user, tracker, continuity, primary).run(is_empty=was_empty)
                return
        except redis.RedisError as error:
            is_lost = isinstance(error, redis.ConnectionError | redis.TimeoutError)
            is_busy = str(error).startswith("BUSY ")  # with a script
            if isinstance(error, redis.AuthenticationError) or not (is_lost or is_busy):
                raise
            if lost_at is None:
                lost_at = time.monotonic()
                user.tell(f"lost the connection to {server.name}; all keys will be compared again")
            elif user.wants_end or time.monotonic() > lost_at + RECONNECT_S:
                raise
            time.sleep(10 * PAUSE_S)


class _Follower:
    """Lives as long as one connection for tracking."""

    def __init__(
        self, mirror: Mirror, user: User, tracker: Tracker, continuity: Continuity, primary: Primary
    ) -> None:
        self._mirror, self._user, self._tracker = mirror, user, tracker
        self._source, self._server = mirror.source, mirror.source.server
        self._continuity, self._primary = continuity, primary
        self._primary_at = 0.0
        self._lag: str | None = None
        """Why the source may have lacked writes of its primary when that was last asked."""

        self._large = LargeKeys(self._server)
        self._streams = StreamMarks(self._server, continuity.calls)
        self._databases = set(self._source.databases)
        """Those in which the source or dkv may have keys."""

        self._copied = 0

    def run(self, *, is_empty: bool) -> None:
        """`is_empty`: dkv has no keys that would have to be deleted."""
        while True:
            self._compare(is_empty=is_empty)
            self._follow()
            if not self._tracker.has_overflowed:
                self._require_all_writes()
            self._check()
            if not self._tracker.has_overflowed:
                return self._finish()
            self._user.tell("too many changed keys are waiting; all keys will be compared again")
            self._tracker.has_overflowed = is_empty = False

    # ---- copying ----

    def _check(self) -> None:
        self._continuity.check(self._tracker)
        if self._server.named_database is None:
            self._databases.update(databases_in(self._server.info))
        if self._mirror.database is not None and len(self._databases) > 1:
            raise mixing(self._mirror.database)
        calls = Counter(self._continuity.calls) | Counter(self._primary.calls)
        self._user.missing_commands({name: n for name, n in calls.items() if is_missing(name)})

    def _patiently(self, action: Callable[..., Result], *arguments: object) -> Result:
        """Asks the cluster until it answers, or the user wants the end."""
        is_told = False
        while True:
            try:
                return action(*arguments)
            except TEMPORARY as error:
                if self._user.wants_end:
                    raise
                if not is_told:
                    needs_all = self._mirror.to.level == "all"
                    hint = " (--write quorum needs only a majority)" * needs_all
                    self._user.tell(f"waiting for the cluster: {error}{hint}")
                is_told = True
                time.sleep(10 * PAUSE_S)

    def _typed(self, database: int, keys: list[bytes]) -> list[Found]:
        is_moved = self._mirror.database is not None
        return list(self._source.typed(database, keys, any_database=is_moved))

    def _copy(self, database: int, keys: list[bytes], *, also_large: bool = False) -> None:
        """Makes these keys in dkv what they are in the source, or lets them wait if large."""
        found = self._typed(database, keys)
        rest = set(keys)
        if not also_large:
            found = self._large.hold_back(database, keys, found)
            rest = {key for key in keys if (database, key) not in self._large.waiting}
        self._streams.forget(database, keys)
        self._streams.mark(database, [key for key, kind in found if kind.type == Type.STREAM])
        ended: list[bytes] = []
        for batch in batches(self._source.read(database, found)):
            self._check()
            now = now_ms()
            rest.difference_update(record.key for record in batch)
            ended += (record.key for record in batch if 0 < record.expires_ms <= now)
            if alive := [record for record in batch if not 0 < record.expires_ms <= now]:
                self._patiently(self._mirror.store, alive)
                self._copied += len(alive)
        present = self._patiently(self._mirror.present, database, list(rest))
        self._delete(database, ended + self._source.lacks(database, present))

    def _delete(self, database: int, keys: list[bytes]) -> None:
        if keys:
            self._check()
            self._patiently(self._mirror.delete, database, keys)

    def _copy_changed(self, keys: list[bytes]) -> None:
        self._check()  # finds the databases that these keys are the first of
        for database in sorted(self._databases) if keys else ():
            self._copy(database, keys)

    def _copy_large(self, place: Place) -> None:
        began = time.monotonic()
        self._copy(place[0], [place[1]], also_large=True)
        self._large.copied(place, time.monotonic() - began)

    def _copy_streams(self, *, is_last: bool) -> None:
        for database, keys in self._streams.changed(self._continuity.calls):
            self._copy(database, keys)
            if not is_last and self._user.wants_end:
                return
            if not is_last and len(self._tracker):
                self._copy_changed(self._tracker.take(BATCH_RECORDS))

    def _copy_libraries(self) -> None:
        """Tracking does not report their changes."""
        if loader := self._mirror.loader:
            self._patiently(loader.load, self._libraries())

    def _libraries(self) -> Codes | None:
        if (codes := of_redis(self._server)) is None and are_hidden(self._server):
            raise errors.PreconditionError(
                f"{self._server.name} has functions, which dkv would lack: allow this user "
                "FUNCTION LIST, or add --match '*' to import only the keys"
            )
        return codes

    def _have_libraries_changed(self) -> bool:
        loader = self._mirror.loader
        return loader is not None and self._libraries() != loader.codes

    # ---- a source that is a replica ----

    def _watch_primary(self) -> None:
        if time.monotonic() < self._primary_at:
            return
        before, self._lag = self._lag, self._primary.wait_for_source(CAUGHT_UP_S)
        self._primary_at = time.monotonic() + PRIMARY_S
        if self._lag and not before:
            self._user.tell(f"{self._lag}: keep the application running")
        elif before and not self._lag:
            self._check()  # learns the keys that have just arrived

    def _require_all_writes(self) -> None:
        if lag := self._primary.wait_for_source(REPLICA_S) or self._primary.wait_for_heartbeat():
            raise errors.PreconditionError(
                f"{lag}, so dkv may lack confirmed writes: import the primary with --follow "
                "--delete"
            )

    # ---- the phases ----

    def _keep_pace(self, phase: str) -> None:
        if len(self._tracker) >= BATCH_RECORDS:
            self._copy_changed(self._tracker.take(BATCH_RECORDS))
        self._user.show(phase, self._source.share(), self._copied)

    def _compare(self, *, is_empty: bool) -> None:
        self._source.begin_again()
        self._check()
        self._copy_libraries()
        for database in sorted(self._databases):
            for keys in self._source.pages(database, self._mirror.matches):
                self._copy(database, keys)
                self._keep_pace("copying")
        for database in () if is_empty else self._mirror.databases:
            page = functools.partial(self._patiently, self._mirror.page, database)
            keys = page(None)
            while keys:
                self._databases.add(database)
                self._delete(database, self._source.lacks(database, keys))
                self._keep_pace("deleting")
                keys = page(keys[-1])

    def _follow(self) -> None:
        is_caught_up = False
        streams_at = level_at = time.monotonic()
        while not (self._user.wants_end or self._tracker.has_overflowed):
            self._watch_primary()
            began = time.monotonic()
            keys = self._tracker.take(BATCH_RECORDS)
            if keys or began >= streams_at or not is_caught_up:
                self._copy_changed(keys)
            now = time.monotonic()
            if self._lag:
                is_caught_up = False
            elif len(keys) < BATCH_RECORDS and now <= began + CAUGHT_UP_S:
                level_at = now
                if not is_caught_up and self._is_level():
                    is_caught_up = True
                    self._user.caught_up(self._large.costs())
            elif is_caught_up and now > level_at + BEHIND_S:
                is_caught_up = False
                self._user.tell("the import has fallen behind: keep the application running")
            if now >= streams_at:
                self._copy_streams(is_last=False)
                streams_at = time.monotonic() + max(1.0, 10 * (time.monotonic() - now))
                self._copy_libraries()
            if not self._user.wants_end and (place := self._large.next_due()):
                self._copy_large(place)
            elif len(keys) < BATCH_RECORDS:
                time.sleep(PAUSE_S)
            self._user.show("following" if is_caught_up else "catching up", 1.0, self._copied)

    def _is_level(self) -> bool:
        is_short = len(self._tracker) < BATCH_RECORDS and not self._tracker.has_overflowed
        return is_short and self._large.are_all_known

    def _finish(self) -> None:
        began, writes = time.monotonic(), self._writes()
        keys = self._tracker.take(len(self._tracker))
        self._copy_streams(is_last=True)
        self._copy_libraries()
        for at in range(0, len(keys), BATCH_RECORDS):
            self._copy_changed(keys[at : at + BATCH_RECORDS])
            self._user.show("finishing", at / len(keys), self._copied)
        for place in list(self._large.waiting):
            self._copy_large(place)
        time.sleep(max(QUIET_S / 2, began + QUIET_S - time.monotonic()))
        self._require_all_writes()
        self._check()
        key = self._late_change()
        is_written = self._writes() > writes or self._have_libraries_changed()
        if key is not None or is_written or self._tracker.has_overflowed:
            example = "" if key is None else f", for example the key {shown(key)}"
            raise errors.PreconditionError(
                f"{self._server.name} is still being written{example}, so dkv may differ from it: "
                "import again with --follow --delete, and stop all writers before you end it"
            )
        self._source.note_the_rest()

    def _writes(self) -> int:
        """A number that rises with each write, even one that is undone at once, but not by expiry.

        It is 0 where it would also count keys that are not imported.
        """
        if self._mirror.matches or self._server.named_database is not None:
            return 0
        return int(self._primary.info.get("rdb_changes_since_last_save", 0))

    def _late_change(self) -> bytes | None:
        """A key that differs. Others that Redis names have expired, or are in other databases."""
        keys = self._tracker.take(len(self._tracker))
        self._check()
        for _, streams in self._streams.changed(self._continuity.calls):
            if streams:
                return streams[0]
        for database in sorted(self._databases):
            for record in self._source.read(database, self._typed(database, keys)):
                if not self._mirror.has(record):
                    return record.key
            for key in self._mirror.present(database, self._source.lacks(database, keys)):
                if not self._mirror.is_ending(database, key):
                    return key
        return None
