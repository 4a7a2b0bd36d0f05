"""Runs the rounds of a backup against a cluster.

backup/round.h decides what to ask, and has the rules. This module takes the snapshot, carries
the questions, and decides how long to wait.
"""

import functools
import marshal
import math
import queue
import threading
import time
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, NamedTuple

from dkv import _core, errors
from dkv._backup.saved import records_in
from dkv._transfer._exports import Record
from dkv.results import NodeStatus
from dkv.snapshots import TELL_MS, Snapshot

if TYPE_CHECKING:
    from dkv.client import Client

Ledger = _core.Ledger

FEATURE_LEVEL = 5
ENTRY_BYTES = 32
LABEL_BYTES = 5

ROUND_S = 5.0
ROUND_MAX_S = 300.0
"""The usual time for a round, and the longest one."""

TAKE_S = 3.0
ANSWER_MS = 10_000
"""How long a node may take to start a snapshot, and to answer if the round depends on it."""

LATE_S = 0.3
LATE_FACTOR = 4
"""Other nodes get so long, or so many times as long as the wave's latest answer took."""

LOOK_S = 0.05
WAVE_BYTES = 8 << 20

COMPARISONS = 5
PAUSE_S = 1.0
"""How often `compare` tries, and the pause in between."""


class Batch(NamedTuple):
    """What a round adds to a backup, in less than 8 MiB; see csrc/core/backup/ledger.h."""

    entries: bytes = b""
    page_ids: bytes = b""
    records: bytes = b""
    pages: bytes = b""
    labels: bytes = b""
    cache_bytes: int = 0

    @classmethod
    def deleting(cls, entries: bytes) -> "Batch":
        """The batch for entries that are all deletions."""
        return cls(entries, labels=bytes(len(entries) // ENTRY_BYTES * LABEL_BYTES))


class Outcome(NamedTuple):
    """How a round has ended."""

    time_ms: int | None
    """The time of the snapshot if the round is a moment, otherwise None."""

    error: errors.Error | None
    """Why it is no moment; None if it was stopped, or its time was up."""

    covered: float
    """The part of the ring that it has compared."""


class Difference(NamedTuple):
    """How a cluster differs from a ledger, by the versions of the keys."""

    missing: Ledger
    """The entries of the ledger whose keys the cluster lacks."""

    changed: Ledger
    """Those whose keys have another version in the cluster."""

    packed_surplus: list[bytes]
    digests: set[bytes]
    """Those of the cluster's records for the changed keys, if `compare` was asked for them."""

    def surplus(self) -> Iterator[tuple[int, bytes]]:
        """The database and name of each key that only the cluster has."""
        return (pair for packed in self.packed_surplus for pair in marshal.loads(packed))


def _is_final(error: errors.Error) -> bool:
    """Whether it takes an operator to cure this."""
    if isinstance(error, errors.PreconditionError):
        return error.reason == "FEATURE_LEVEL"
    return isinstance(error, errors.PermissionDeniedError | errors.UnauthenticatedError)


class _Round:
    """One round on an open snapshot."""

    def __init__(
        self, snapshot: Snapshot, ledger: Ledger, *, only_compares: bool, with_values: bool = True
    ) -> None:
        self._snapshot, self._with_values = snapshot, with_values
        self._native, self._nodes = snapshot._client._native, snapshot._nodes
        self._batches: list[tuple[bytes, bytes, bytes, bytes, bytes, int]] = []
        self._failures: dict[str, errors.Error] = {}
        self.core = _core.BackupRound(ledger, len(self._nodes), only_compares, self._batches)
        self.time_ms = round(snapshot.time * 1000)

    def run(
        self, emit: Callable[[Batch], object], seconds: float, stop: Callable[[], object]
    ) -> Outcome:
        """A wave that has begun may finish after the time, so that its work is not lost."""
        deadline = time.monotonic() + seconds
        while True:
            try:
                wave = self.core.next()
            except (errors.UnavailableError, errors.ProtocolError) as error:
                return Outcome(None, self._explained(error), self.core.covered())
            finally:
                while self._batches:
                    emit(Batch(*self._batches.pop(0)))
            if not wave:
                return Outcome(self.time_ms, None, 1.0)
            if time.monotonic() >= deadline or not self._carry(*wave, stop):
                return Outcome(None, None, self.core.covered())

    def _ask(self, node: int, action: int, question: bytes, size: int) -> bytes | errors.Error:
        request = (action, self._snapshot._handle, 0, question, size, 0, self._with_values)
        try:
            (answer,) = self._native.snapshot((self._nodes[node],), *request, ANSWER_MS)
        except errors.Error as error:  # the client is closed
            return error
        except MemoryError:
            return errors.OutOfMemoryError("the backup has no memory for the answer")
        return answer if isinstance(answer, errors.Error) else answer[4]

    def _carry(
        self, action: int, questions: list[tuple[int, bytes]], stop: Callable[[], object]
    ) -> bool:
        """Asks all nodes of a wave at once. Returns False if it was stopped."""
        answers: queue.SimpleQueue[tuple[int, bytes | errors.Error]] = queue.SimpleQueue()

        def ask(node: int, question: bytes) -> None:
            answers.put((node, self._ask(node, action, question, WAVE_BYTES // len(questions))))

        began, patience_s = time.monotonic(), LATE_S
        awaited = {node for node, _ in questions}
        for pair in questions:
            threading.Thread(target=ask, args=pair, name="dkv backup", daemon=True).start()
        while awaited:
            if stop():
                return False
            try:
                node, answer = answers.get(timeout=LOOK_S)
            except queue.Empty:
                if time.monotonic() > began + patience_s and self.core.may_go_on():
                    break
                continue
            awaited.remove(node)
            if isinstance(answer, errors.Error):
                self._failures[self._nodes[node]] = answer
            else:
                self.core.answer(node, answer)
                patience_s = max(LATE_S, LATE_FACTOR * (time.monotonic() - began))
        for node in awaited:
            self._failures[self._nodes[node]] = errors.TimeoutError("it was too slow")
        return True

    def _explained(self, error: errors.Error) -> errors.Error:
        if not isinstance(error, errors.UnavailableError):
            return error
        for node, failure in self._failures.items():
            if isinstance(failure, errors.InvalidArgumentError):
                failure = self._too_old(node) or failure
            if _is_final(failure):
                return failure
        failures = self._failures.values()
        if failures and all(isinstance(one, errors.PreconditionError) for one in failures):
            return errors.UnavailableError(
                "the nodes no longer have the backup's snapshot, which is normal while nodes "
                "join, leave or restart",
                nodes=tuple(self._failures),
            )
        reasons = ", ".join(f"{node} ({one.message})" for node, one in self._failures.items())
        return errors.UnavailableError(
            "a backup needs a majority of the replicas of each key to be up and in sync: "
            + (reasons or "see `dkv status`"),
            nodes=tuple(self._failures),
        )

    def _too_old(self, node: str) -> errors.Error | None:
        """Earlier versions only say that they do not know the action."""
        (status,) = self._native.status((node,), TELL_MS)
        if not isinstance(status, dict):
            return None
        if (level := NodeStatus._of(status).get("feature_level", 1)) >= FEATURE_LEVEL:
            return None
        error = errors.PreconditionError(
            f"continuous backups need feature level {FEATURE_LEVEL}, and {node} has level {level}: "
            "upgrade all nodes, and run `dkv upgrade finish`"
        )
        error.reason = "FEATURE_LEVEL"
        return error


def _with_snapshot(client: "Client", work: Callable[[Snapshot], Outcome]) -> Outcome:
    client._native.epoch()  # raises if the client is closed
    try:
        snapshot = Snapshot(client, TAKE_S)
    except errors.Error as error:
        outcome = Outcome(None, error, 0.0)
    else:
        with snapshot:
            outcome = work(snapshot)
    if outcome.error and _is_final(outcome.error):
        raise outcome.error
    return outcome


def run_round(
    client: "Client",
    ledger: Ledger,
    emit: Callable[[Batch], object],
    seconds: float = ROUND_S,
    *,
    stop: Callable[[], bool] = lambda: False,
    progress: Callable[[float], object] = lambda _: None,
    begin: Callable[[int], object] = lambda _: None,
) -> Outcome:
    """Brings the ledger up to a new snapshot, and gives `emit` what it has added, in order.

    `emit` runs while the snapshot is open, so it should not wait for an upload. Failures that may
    pass are part of the outcome. After an exception, the ledger may be ahead of the batches.
    `begin` gets the snapshot's time before the ledger changes.
    """

    def work(snapshot: Snapshot) -> Outcome:
        one = _Round(snapshot, ledger, only_compares=False)
        begin(one.time_ms)

        def note(batch: Batch) -> None:
            emit(batch)
            progress(one.core.covered())

        return one.run(note, seconds, stop)

    return _with_snapshot(client, work)


def compare(
    client: "Client",
    ledger: Ledger,
    progress: Callable[[float], object] = lambda _: None,
    digest: Callable[[Record], bytes] | None = None,
) -> Difference:
    """Compares the ledger with a new snapshot. Fetches no pages, and values only for `digest`."""

    def work(found: Difference, snapshot: Snapshot) -> Outcome:
        one = _Round(snapshot, ledger, only_compares=True, with_values=bool(digest))

        def note(batch: Batch) -> None:
            lists = batch.entries, batch.records
            if surplus := ledger.classify(*lists, one.time_ms, found.missing, found.changed):
                names = [(record.database, record.key) for record in records_in(surplus)]
                found.packed_surplus.append(marshal.dumps(names))
            if digest:
                for record in records_in(batch.records):
                    if found.changed.entry(record.key, record.database):
                        found.digests.add(digest(record))

        def report() -> None:
            progress(one.core.covered())

        return one.run(note, math.inf, report)

    for attempt in range(COMPARISONS):
        time.sleep(PAUSE_S if attempt else 0)
        found = Difference(Ledger(), Ledger(), [], set())
        outcome = _with_snapshot(client, functools.partial(work, found))
        if outcome.time_ms is not None:
            return found
    assert outcome.error
    raise outcome.error


class Pace:
    """Chooses the time for each round, and the pause after it.

    Stores cannot free disk space during a snapshot, so each pause is at least as long as its round.
    A round first repeats what has changed since the last one. So if its time runs out, the next
    one gets twice as much.
    """

    def __init__(self, every_s: float) -> None:
        self._every_s = every_s
        self.seconds = ROUND_S

    def after(self, outcome: Outcome, took_s: float) -> float:
        """Sets `seconds`, and returns the pause from the end of this round to the next one."""
        if outcome.time_ms is not None:
            self.seconds = min(max(ROUND_S, 2 * took_s), ROUND_MAX_S)
            return max(took_s, self._every_s - took_s)
        if not outcome.error:
            self.seconds = min(2 * self.seconds, ROUND_MAX_S)
        return max(took_s, min(self._every_s, PAUSE_S))
