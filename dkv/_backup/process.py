"""The loop of `dkv backup run`.

The calling thread saves moments to the current chain. A second thread does the long jobs, so that
they add no lag: it deletes old chains, and fills the next chain until that has caught up. The
calling thread then switches to it and writes its first moment.
"""

import contextlib
import threading
import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from typing import TYPE_CHECKING

from dkv import errors
from dkv._admin import backup_watch
from dkv._backup import retrying
from dkv._backup.chains import Chain, DamageError, Progress, chains_of
from dkv._backup.files import Recipients
from dkv._backup.history import time_text
from dkv._backup.retention import Retention, log
from dkv._backup.state import cluster_of
from dkv._backup.targets import Target
from dkv._backup.writer import Job, RivalError, Writer, rival

if TYPE_CHECKING:
    from dkv.client import Client

RETRY_S = 2.0
ATTEMPTS = 5
"""A single backup (`once`) gives up after this many failures in a row."""

RACES = 10
"""After losing this many in a row, even the earlier of two continuous backups stops."""

REMIND_S = 60.0
"""How often the log repeats a warning."""

_POLL_S = 0.1


class _StoppedError(Exception):
    """Unwinds a thread when the process is stopping."""


class Process:
    """Backs one cluster up to one archive."""

    def __init__(
        self,
        client: "Client",
        target: Target,
        recipients: Recipients,
        *,
        every_s: float,
        keep_s: float,
        once: bool,
        stop: threading.Event,
        progress: Progress,
    ) -> None:
        self._target, self._once, self._stop, self._progress = target, once, stop, progress
        started_us = 0 if once else time.time_ns() // 1000
        self._job = Job(
            client, recipients, every_s, self._is_stopped, self._retry_after, started_us
        )
        self._retention = Retention(target, keep_s)
        self._is_ending = False
        self._highest = 0
        """The number of the last chain. If a later one appears, it is another process's."""

        self._writer: Writer
        self._successor: Writer | None = None
        self._maintainer: threading.Thread | None = None
        self._failures = self._lost_races = 0
        self._warned: dict[type, float] = {}
        self.latest_ms = 0
        """The last moment that this process has saved."""

    def run(self) -> None:
        """Returns when `stop` is set or, with `once`, after one moment."""
        with contextlib.suppress(_StoppedError), retrying.until(self._stop):
            self._writer = self._open()
            if self._once:
                self._run_once(self._writer)
                return
            self._report(None)
            while True:
                self._follow()
                del self._writer  # frees its ledger
                self._writer = self._reopen()

    # ---- waiting and failing ----

    def _is_stopped(self) -> bool:
        return self._is_ending or self._stop.is_set()

    def _check_stop(self, *_: object) -> None:
        if self._is_stopped():
            raise _StoppedError

    def _show(self, phase: str, share: float, keys: int) -> None:
        self._check_stop()
        self._progress(phase, share, keys)

    def _wait_until(self, due: float) -> None:
        while not self._is_stopped() and (left := due - time.monotonic()) > 0:
            time.sleep(min(left, _POLL_S))
        self._check_stop()

    def _warn(self, what: str, error: Exception) -> None:
        if (now := time.monotonic()) >= self._warned.get(type(error), now):
            self._warned[type(error)] = now + REMIND_S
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

    def _open(self) -> Writer:
        """Continues the last chain that has a moment, if possible."""
        chains, cluster = chains_of(self._target), cluster_of(self._job.client)
        heads = {chain.number: head for chain in chains if (head := chain.last_head())}
        for head in heads.values():
            if head.cluster != cluster:
                raise errors.PreconditionError(
                    f"{self._target} is the archive of another cluster ({head.cluster}, not "
                    f"{cluster}); give each cluster its own path"
                )
            if head.recipients and not self._job.recipients.names:
                raise errors.PreconditionError(
                    f"{self._target} is encrypted: pass --encrypt-to, or use another path"
                )
        self._highest, self._successor = chains[-1].number if chains else 0, None
        usable: list[Writer] = []
        for chain in reversed(chains[-2:]):
            head = heads.get(chain.number)
            if head and head.recipients != self._job.recipients.names:
                break
            try:
                usable.append(Writer(chain, self._job, self._show))
            except DamageError as error:
                log.warning("%s; a new chain replaces this one", error)
                break
            if usable[-1].history.first_ms:
                self._successor = usable[0] if len(usable) > 1 else None
                return usable[-1]
        return usable[0] if usable else self._new_chain()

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
        self._highest = chain.number
        log.info("copying all keys to %s/%s", self._target, chain.folder)
        return writer

    def _is_in_place(self, writer: Writer) -> bool:
        """Also waits for an unreachable target, before a round would take a snapshot."""
        while True:
            try:
                for chain in chains_of(self._target):
                    if chain.number > self._highest:
                        raise rival(chain)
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
        if writer.history.size > size:
            self._failures = self._lost_races = 0
        if time_ms:
            self.latest_ms = time_ms
            self._report(time_ms)
            if is_first or was_delayed:
                log.info("saved the moment %s, with %s keys", time_text(time_ms), f"{keys:,}")
        else:
            self._check_stop()
            if error:
                self._failed(error)
            else:
                log.info("copying: %.0f %%, %s keys", 100 * covered, f"{keys:,}")
        self._progress("saved" if time_ms else "copying", covered, keys)
        return bool(time_ms)

    def _report(self, time_ms: int | None) -> None:
        """Tells the cluster about a durable moment or the start, so that it can raise an alert."""
        if self._once:
            return
        try:
            if time_ms:
                backup_watch.record(self._job.client, str(self._target), time_ms, self._job.every_s)
            else:
                backup_watch.begin(self._job.client, str(self._target), self._job.every_s)
        except errors.Error as error:
            self._warn("cannot report the backup's progress to the cluster", error)

    def _run_once(self, writer: Writer) -> None:
        self._prune()
        if self._successor or self._retention.needs_successor(writer.chain, writer.history):
            successor = self._successor or self._new_chain()
            successor.succeed(writer)
            writer = successor
        while not self._save(writer):
            self._wait_until(writer.due)

    @contextlib.contextmanager
    def _second_thread(self) -> Iterator[ThreadPoolExecutor]:
        thread = retrying.Threads(1, "dkv backup")
        try:
            yield thread
        finally:
            self._is_ending = True
            thread.shutdown(cancel_futures=True)
            self._is_ending = False

    def _follow(self) -> None:
        """Saves moments. Returns if the ledger no longer matches the archive."""
        try:
            with self._second_thread() as thread:
                caught_up: Future[Writer] = thread.submit(self._maintain)
                while self._is_in_place(self._writer):
                    if caught_up.done():
                        caught_up.result().succeed(self._writer)
                        self._writer, self._successor = caught_up.result(), None
                        caught_up = thread.submit(self._maintain)
                    self._save(self._writer)
                    self._wait_until(self._writer.due)
            log.warning("files have disappeared from %s; reading it again", self._target)
        except RivalError as error:
            self._lost_race(error)
        except OSError as error:  # of a temporary file
            self._retry_after(error)

    # ---- the second thread ----

    def _prune(self) -> None:
        try:
            self._retention.prune(self._check_stop)
        except OSError as error:
            self._warn("cannot delete old chains", error)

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
