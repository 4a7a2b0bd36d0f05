"""The loop of `dkv backup run`.

The calling thread saves moments to the current chain. A second thread does the long jobs, so that
they add no lag: it deletes old chains, and fills the next chain until that has caught up. The
calling thread then switches to it and writes its first moment. A third thread watches the
chain's oldest files, and a fourth looks for other missing files and writes packs.

Whenever the archive is not as expected, these threads end, and the process opens it again.
"""

import contextlib
import math
import shlex
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from typing import TYPE_CHECKING

from dkv import errors
from dkv._admin import backup_watch
from dkv._backup import retrying
from dkv._backup.chains import Chain, DamageError, Progress, chains_of
from dkv._backup.counting import CACHE_ADVICE, is_mostly_caches
from dkv._backup.files import Head, Notes, Recipients
from dkv._backup.history import History, time_text
from dkv._backup.inspection import Inspector, log
from dkv._backup.options import Options, recorded_notes
from dkv._backup.packing import Packer
from dkv._backup.retention import Retention
from dkv._backup.state import cluster_of
from dkv._backup.targets import Target
from dkv._backup.writer import LASTING, Job, RivalError, Writer, rival
from dkv._views.display import duration
from dkv._views.report import counted

if TYPE_CHECKING:
    from dkv.client import Client

RETRY_S = 2.0
ATTEMPTS = 5
"""A single backup (`once`) gives up after this many failures in a row."""

RACES = 10
"""After losing this many in a row, even the earlier of two continuous backups stops."""

REMIND_S = 60.0
"""How often the log repeats a warning."""

BASE_S = 15.0
INSPECTION_S = 1800.0
"""How often the process looks for the current chain's oldest files, and for all files."""

LAST_S = 20.0
"""How long it tries to save a last moment. It also gives up after ATTEMPTS failures in a row."""

_POLL_S = 0.1


def _held(writer: Writer, time_ms: int) -> str:
    """A moment also has the expired keys that the nodes still hold, which no restore writes."""
    alive, _ = writer.ledger.count(0, 0, time_ms)
    expired = len(writer.ledger) - alive
    return counted(alive, "key", "keys") + f", and {expired:,} that had expired" * (expired > 0)


class _StoppedError(Exception):
    """Unwinds a thread when the process is stopping, or must open the archive again."""


class VanishedError(OSError):
    """An archive that had moments has no chain."""


class Process:
    """Backs one cluster up to one archive."""

    def __init__(
        self,
        client: "Client",
        target: Target,
        options: Options,
        *,
        every_s: float,
        once: bool,
        stop: threading.Event,
        progress: Progress,
    ) -> None:
        self._target, self._once, self._stop, self._progress = target, once, stop, progress
        started_us = 0 if once else time.time_ns() // 1000
        self._options, self._notes = options, Notes()
        self._has_advised = False
        self._job = Job(
            client,
            options.recipients,
            self._next_notes,
            every_s,
            self._is_stopped,
            self._retry_after,
            started_us,
        )
        self._inspector = Inspector(target)
        self._retention = Retention(target, self._inspector)
        self._is_ending = self._is_watched = self._has_reported_loss = False
        self._deadline = math.inf
        self._inspection_due = 0.0
        self._known_ms = 0
        """The last moment that the archive is known to have had."""

        self._numbers: set[int] = set()
        """Of the chains that have, or had, moments and are still there."""

        self._highest = 0
        """The number of the last chain. If a later one appears, it is another process's."""

        self._writer: Writer
        self._successor: Writer | None = None
        self._maintainer: threading.Thread | None = None
        self._failures = self._lost_races = 0
        self._warned: dict[tuple[str, type], float] = {}
        self.latest_ms = 0
        """The last moment that this process has saved."""

    def run(self) -> None:
        """Returns after the first moment that began when `stop` was set; with `once`, after any."""
        try:
            with retrying.until(self._is_stopped):
                if self._once:
                    self._run_once()
                else:
                    self._run_until_stopped()
        except _StoppedError:
            if not self._once:
                since = f" since {time_text(self._known_ms)}" if self._known_ms else ""
                log.warning("stopped without a last moment: the writes%s are not saved", since)

    def _next_notes(self) -> Notes:
        return self._notes._replace(
            damaged=self._inspector.damaged, checked=self._retention.checked
        )

    # ---- waiting and failing ----

    def _is_stopped(self) -> bool:
        if self._is_ending or not self._stop.is_set():
            return self._is_ending
        if self._deadline == math.inf:
            self._failures, self._deadline = 0, time.monotonic() + LAST_S
        return self._once or self._failures >= ATTEMPTS or time.monotonic() > self._deadline

    def _check_stop(self, *_: object) -> None:
        if self._is_stopped():
            raise _StoppedError

    def _show(self, phase: str, share: float, keys: int) -> None:
        self._check_stop()
        self._progress(phase, share, keys)

    def _wait_until(self, due: float, is_over: Callable[[], bool] = lambda: False) -> None:
        while not (self._is_stopped() or is_over()) and (left := due - time.monotonic()) > 0:
            time.sleep(min(left, _POLL_S))
        self._check_stop()

    def _warn(self, what: str, error: Exception) -> None:
        if (now := time.monotonic()) >= self._warned.get((what, type(error)), now):
            self._warned[what, type(error)] = now + REMIND_S
            log.warning("%s: %s", what, error)

    def _failed(self, error: Exception) -> None:
        self._failures += 1
        is_misconfigured = retrying.is_lasting(error) and not self.latest_ms
        if is_misconfigured or (self._once and self._failures >= ATTEMPTS):
            raise error
        self._warn("the backup is delayed, and will retry", error)

    def _retry_after(self, error: OSError) -> None:
        if isinstance(error, errors.Error):  # the cluster's PermissionDeniedError
            raise error
        self._failed(error)
        if threading.current_thread() is self._maintainer:
            self._prune()  # the new chain may be waiting for the room of an old one
        self._wait_until(time.monotonic() + min(RETRY_S, self._job.every_s))

    def _lost_race(self, error: RivalError) -> None:
        """A newcomer may be gone in a moment, so it must not end a backup that was running."""
        self._lost_races += bool(error.started_us)
        if 0 < error.started_us <= self._job.started_us or self._lost_races >= RACES:
            raise error
        log.warning("another process has written to %s; reading it again", self._target)

    # ---- choosing the chain ----

    def _recall(self) -> None:
        """Asks the cluster what the archive should hold, as a share may be missing after a boot."""
        while True:
            try:
                reported_ms = backup_watch.latest_ms(self._job.client, str(self._target))
                break
            except LASTING:  # the first round explains these
                return
            except errors.Error as error:
                self._job.client._native.epoch()  # raises if the client is closed
                self._failed(error)
                self._wait_until(time.monotonic() + min(RETRY_S, self._job.every_s))
        if self._is_watched and not reported_ms:  # after `dkv backup end`
            self._known_ms = 0
        self._known_ms, self._is_watched = max(self._known_ms, reported_ms), bool(reported_ms)

    def _chains(self) -> list[Chain]:
        if (chains := chains_of(self._target)) or not self._known_ms:
            return chains
        raise VanishedError(
            f"the archive at {self._target} has vanished; mount it again, or run `dkv backup end "
            f"{shlex.quote(str(self._target))}` to begin a new one there"
        )

    def _adopt(self, heads: list[Head], *, is_new: bool) -> None:
        """Takes over what the archive has recorded, unless an option says otherwise."""
        cluster = cluster_of(self._job.client)
        for head in heads:
            if head.cluster != cluster:
                raise errors.PreconditionError(
                    f"{self._target} is the archive of another cluster ({head.cluster}, not "
                    f"{cluster}); give each cluster its own path"
                )
            if head.recipients and not self._options.recipients.names:
                self._job = self._job._replace(recipients=Recipients(head.recipients))
        old = recorded_notes(heads, self._next_notes())
        if is_new and not old.revision:
            old = old._replace(caches=self._options.new_caches)
        new = self._notes = self._options.notes(old, may_default=is_new or not self._once)
        self._retention.keep_s, self._retention.checked = new.keep_s, new.checked
        self._inspector.damaged = new.damaged
        if not new.keep_s:
            log.info("the archive has recorded no retention, so nothing is deleted without --keep")
        elif old.keep_s not in (0, new.keep_s):
            log.info("--keep changes from %s to %s", duration(old.keep_s), duration(new.keep_s))

    def _open(self) -> Writer:
        """Continues the last chain that has a moment, if possible."""
        self._recall()
        try:
            chains = self._chains()
        except VanishedError:
            self._report_loss()
            raise
        heads = {chain.number: head for chain in chains if (head := chain.last_head())}
        self._adopt([*heads.values()], is_new=not heads)
        self._numbers = {number for number, head in heads.items() if head.history.first_ms}
        history = heads[max(self._numbers)].history if self._numbers else History()
        latest_ms = max((heads[one].history.latest_ms for one in self._numbers), default=0)
        if latest_ms < self._known_ms and self._chains():
            why = f"{self._target} has lost its latest moment, {time_text(self._known_ms)}"
            self._inspector.condemn(max(self._numbers, default=0), why)
        self._known_ms = max(self._known_ms, latest_ms)
        if self._once:
            self._inspector.inspect_all(self._check_stop)
        self._highest = max(self._highest, self._inspector.damaged, *(one.number for one in chains))
        writer = self._resume(chains, heads)
        if max(self._numbers, default=0) <= self._inspector.damaged:
            self._report_loss()
        writer = writer or self._new_chain()
        if not writer.history.first_ms:
            writer.succeed(history, self._known_ms)
        return writer

    def _resume(self, chains: list[Chain], heads: dict[int, Head]) -> Writer | None:
        """The writer for moments. A later chain without any becomes its successor."""
        self._successor = unfinished = None
        for chain in reversed(chains[-2:]):
            head, writer = heads.get(chain.number), None
            has_same_keys = not head or head.recipients == self._job.recipients.names
            if has_same_keys and chain.number > self._inspector.damaged:
                with self._inspector.watching(chain):
                    loaded = Writer(chain, self._job, self._show)
                    loaded.check_base()
                    writer = loaded
            if not writer or not (writer.has_labels or self._notes.caches):
                break
            if writer.history.first_ms:
                self._successor = unfinished
                return writer
            unfinished = unfinished or writer
        return unfinished

    def _reopen(self) -> Writer:
        while True:
            try:
                return self._open()
            except RivalError as error:
                self._lost_race(error)
            except OSError as error:
                self._retry_after(error)

    def _new_chain(self) -> Writer:
        chain = Chain(self._target, self._highest + 1)
        writer = Writer(chain, self._job, self._check_stop)
        if writer.history.size:
            raise rival(chain)
        writer.begins_archive = not self._chains()  # raises if the archive has vanished
        self._highest = chain.number
        if not writer.begins_archive:
            self._target.make(chain.folder)
        log.info("copying all keys to %s/%s", self._target, chain.folder)
        return writer

    def _is_in_place(self, writer: Writer) -> bool:
        """Also waits for an unreachable target, before a round would take a snapshot."""
        while True:
            try:
                chains = chains_of(self._target)
                for chain in chains:
                    if chain.number > self._highest:
                        raise rival(chain)
                self._numbers &= {chain.number for chain in chains}
                return writer.is_in_place()
            except OSError as error:
                self._retry_after(error)

    # ---- rounds ----

    def _save(self, writer: Writer) -> bool:
        """Runs a round, and returns whether it became a moment."""
        is_first = not self.latest_ms or not writer.history.first_ms
        size = writer.history.size
        time_ms, error, covered = writer.save(self._progress)
        keys, was_delayed = len(writer.ledger), self._failures > 0
        amount = counted(keys, "key", "keys")
        if writer.history.size > size:
            self._failures = self._lost_races = 0
        if time_ms:
            self.latest_ms = self._known_ms = time_ms
            self._numbers.add(writer.chain.number)
            self._report(time_ms, *self._troubles())
            if is_first or was_delayed:
                log.info("saved the moment %s, with %s", time_text(time_ms), _held(writer, time_ms))
            if self._notes.caches and not self._has_advised and is_mostly_caches(writer.history):
                self._has_advised = True
                log.warning(CACHE_ADVICE)
        else:
            self._check_stop()
            if error:
                self._failed(error)
            else:
                log.info("copying: %.0f %%, %s", 100 * covered, amount)
        self._progress("saved" if time_ms else "copying", covered, keys)
        return bool(time_ms)

    def _troubles(self) -> Iterator[str]:
        if self._retention.is_refused:
            yield backup_watch.UNDELETABLE
        if max(self._numbers) <= self._inspector.damaged:
            yield backup_watch.LOST
        elif max(min(self._numbers), self._retention.oldest) <= self._inspector.damaged:
            yield backup_watch.GAPS

    def _report_loss(self) -> None:
        if self._known_ms and not self._has_reported_loss:
            self._report(self._known_ms, backup_watch.LOST)

    def _report(self, time_ms: int | None, *troubles: str) -> None:
        """Tells the cluster about a durable moment or the start, so that it can raise an alert."""
        if self._once:
            return
        try:
            if time_ms:
                backup_watch.record(
                    self._job.client, str(self._target), time_ms, self._job.every_s, *troubles
                )
                self._is_watched, self._has_reported_loss = True, backup_watch.LOST in troubles
            else:
                backup_watch.begin(self._job.client, str(self._target), self._job.every_s)
        except errors.Error as error:
            self._warn("cannot report the backup's progress to the cluster", error)

    def _run_once(self) -> None:
        writer = self._open()
        self._prune()
        if self._successor or self._retention.needs_successor(writer.chain, writer.history):
            successor = self._successor or self._new_chain()
            successor.succeed(writer.history, ledger=writer.ledger)
            writer = successor
        while not self._save(writer):
            self._wait_until(writer.due)
        with self._warning("cannot write packs"), self._inspector.watching(writer.chain):
            Packer(writer.chain).catch_up(writer.steps, self._show)

    def _run_until_stopped(self) -> None:
        try:
            self._writer = self._open()
        except VanishedError:
            self._writer = self._reopen()
        self._report(None)
        while not self._follow():
            del self._writer  # frees its ledger
            self._writer = self._reopen()
        log.info("stopped after saving the last moment, %s", time_text(self.latest_ms))

    @contextlib.contextmanager
    def _other_threads(self) -> Iterator[ThreadPoolExecutor]:
        threads = retrying.Threads(3, "dkv backup")
        try:
            yield threads
        finally:
            self._is_ending = True
            threads.shutdown(cancel_futures=True)
            self._is_ending = False

    def _follow(self) -> bool:
        """Saves moments. Returns True after the last one, and False to open the archive again."""
        try:
            with self._other_threads() as threads:
                caught_up: Future[Writer] = threads.submit(self._maintain)
                watchers = threads.submit(self._watch_base), threads.submit(self._inspect_and_pack)
                while self._is_in_place(self._writer):
                    if caught_up.done():
                        caught_up.result().succeed(self._writer.history, ledger=self._writer.ledger)
                        self._writer, self._successor = caught_up.result(), None
                        caught_up = threads.submit(self._maintain)
                    for failed in filter(Future.done, watchers):
                        failed.result()
                    if not self._stop.is_set():
                        self._save(self._writer)
                        self._wait_until(self._writer.due, self._stop.is_set)
                    elif self._save(self._writer):
                        self._writer.check_base()
                        return True
                    else:
                        self._wait_until(self._writer.due)
            self._inspection_due = 0.0
            log.warning("files have disappeared from %s; reading it again", self._target)
        except (_StoppedError, DamageError):
            self._check_stop()
        except RivalError as error:
            self._lost_race(error)
        except OSError as error:  # of a temporary file, or a vanished folder
            self._retry_after(error)
        return False

    # ---- the other threads ----

    @contextlib.contextmanager
    def _warning(self, what: str) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            self._warn(what, error)

    def _watch_base(self) -> None:
        """Interrupts all threads when the current chain is gone, or any finds it damaged."""

        def is_damaged() -> bool:
            return self._writer.chain.number <= self._inspector.damaged

        with contextlib.suppress(DamageError):  # `_open` finds it again
            while not is_damaged():
                self._wait_until(time.monotonic() + BASE_S, is_damaged)
                with self._warning("cannot look for missing files"):
                    self._writer.check_base()
        self._is_ending = True

    def _inspect_and_pack(self) -> None:
        self._wait_until(math.inf, lambda: self.latest_ms > 0)  # a takeover comes first
        packer = None
        while True:
            if (now := time.monotonic()) >= self._inspection_due:
                with self._warning("cannot look for missing files"):
                    self._inspector.inspect_all(self._check_stop)
                    self._inspection_due, packer = now + INSPECTION_S, None
            writer = self._writer
            with self._warning("cannot write packs"), self._inspector.watching(writer.chain):
                if not packer or packer.chain is not writer.chain:
                    packer = Packer(writer.chain)
                packer.catch_up(writer.steps, self._check_stop)
            self._wait_until(time.monotonic() + min(BASE_S, self._job.every_s))

    def _prune(self) -> None:
        with self._warning("cannot delete old chains"):
            self._retention.prune(self._check_stop)

    def _maintain(self) -> Writer:
        """Deletes old chains until a new one is due. Returns that one when it has caught up."""
        self._maintainer = threading.current_thread()
        self._prune()
        while not self._successor:
            if self._retention.needs_successor(self._writer.chain, self._writer.history):
                self._successor = self._new_chain()
            else:
                self._wait_until(time.monotonic() + self._job.every_s)
                self._prune()
        while not self._successor.save(makes_moment=False).time_ms:
            self._wait_until(self._successor.due)
        return self._successor
