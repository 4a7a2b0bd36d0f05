"""Appends the results of rounds to one chain.

1. While its snapshot is open, a round only writes to a temporary file. So a slow, full or
   unreachable target never makes the nodes keep old records.
2. A round updates the ledger at once. So its steps are uploaded in order, and each is retried
   until it is stored. After any other failure, discard the writer.
3. A step's data file is durable before its list is created.
4. Files are created only if absent. An existing list with other bytes is another process's.
5. A round is a moment only if it covered the whole ring, and if the settings and libraries were
   the same before and after it.
"""

import functools
import secrets
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, NamedTuple

from dkv import errors
from dkv._backup import files
from dkv._backup.chains import SPAN, Chain, Progress, Step, list_name, no_progress, step_name
from dkv._backup.counting import Counter, mask_of
from dkv._backup.files import Head, Notes, Recipients
from dkv._backup.history import History
from dkv._backup.rounds import Batch, Ledger, Outcome, Pace, run_round
from dkv._backup.spool import Spool
from dkv._backup.state import State, cluster_of

if TYPE_CHECKING:
    from dkv.client import Client

LASTING = (errors.PermissionDeniedError, errors.UnauthenticatedError, errors.PreconditionError)
"""Errors of the cluster that waiting doesn't cure."""

BASE_STEPS = 400
BASE_PROBES = 8
"""`check_base` covers the steps that fit into one listing, and a few data files of 0.5.0, whose
names are random."""

DELETION_BYTES = 4 << 20
"""The entries in one step that drops a cache from the archive."""

_Encoded = tuple[bytes, bytes, bytes, bytes, str, int]
"""A step's entries, page ids, labels, data file, checksum of its state, and bytes of caches."""


class Job(NamedTuple):
    """What the writers of one backup process share."""

    client: "Client"
    recipients: Recipients
    notes: Callable[[], Notes]
    every_s: float
    is_stopped: Callable[[], bool]
    upload_failed: Callable[[OSError], None]
    """Returns when it is time to retry, or raises."""

    started_us: int
    """When the process began; 0 if it saves only one moment."""


class RivalError(errors.LockedError):
    """Another process has written to the archive."""

    started_us = 0
    """That of its `Job`; 0 if unknown."""


def rival(chain: Chain) -> RivalError:
    """The error for a chain whose last list is another process's."""
    error = RivalError(f"another backup process is writing to {chain.target}, so this one stops")
    error.started_us = head.started_us if (head := chain.last_head()) else 0
    return error


class Writer:
    """The end of a chain, with the ledger of what the chain holds. One thread at a time."""

    def __init__(self, chain: Chain, job: Job, progress: Progress) -> None:
        """Rebuilds the ledger from the chain's lists. Raises `DamageError`."""
        self.chain, self._job = chain, job
        self.ledger, self.history = Ledger(), History()
        self.due = 0.0
        """When the next round should begin, by `time.monotonic`."""

        self.begins_archive = False
        """Whether the first upload makes the folder, so that a refused backup leaves nothing."""

        self._pace = Pace(job.every_s)
        self.steps, self._previous, self._state = 0, "", ""
        self._trusts_target = False
        self._follows_ms = self._tally = 0
        self._base: dict[str, int] = {}
        self._counter = Counter(self.ledger)
        self.has_labels = True
        """False if 0.5.0 has written keys to the chain."""

        for step in chain.steps(progress, skims=True):
            self.ledger.apply(step.entries, step.page_ids, step.labels)
            self.has_labels &= bool(step.labels or not step.entries)
            if step.head.step > self.steps:
                self._advance(step)
        self._witness = self.steps, self._previous

    def _advance(self, step: Step) -> None:
        head = step.head
        if not self.history.first_ms and head.step <= BASE_STEPS:
            self._base = self._base | step.files()  # another thread may be reading it
        self.steps, self._previous = head.step, step.checksum
        self._state = head.state_sha256 or self._state
        self._follows_ms = head.notes.follows_ms or self._follows_ms
        self._tally = head.notes.tally or files.tally([head.data], self._tally)
        self.history = head.history._replace(size=head.history.size + step.size)

    def succeed(self, former: History, lost_ms: int = 0, ledger: Ledger | None = None) -> None:
        """Takes over the count of keys, so that a fall between two chains is noticed too.

        `lost_ms` is the last moment that is known to have been saved, even if it is gone.
        `ledger` is that of the previous chain.
        """
        self.history = former._replace(
            size=self.history.size, cache_size=self.history.cache_size, first_size=0, first_ms=0
        )
        self._counter.former = ledger
        self._follows_ms = max(self._follows_ms, former.latest_ms, lost_ms)

    def check_base(self) -> None:
        """Raises `DamageError` if the chain's oldest files are gone. Any thread may call it."""
        base = self._base
        listed = self.chain.files(step_name(0), step_name(Chain.last_step(base) + 1))
        doubtful = [pair for pair in sorted(base.items()) if listed.get(pair[0]) != pair[1]]
        self.chain.require(dict(doubtful[:BASE_PROBES]), listed)

    def is_in_place(self) -> bool:
        """Whether the chain has survived since the last call: someone may have removed it."""
        for step, checksum in {self._witness, (self.steps, self._previous)}:
            if step and files.checksum(self.chain.read(list_name(step)) or b"") != checksum:
                return False
        self._witness = self.steps, self._previous
        return True

    def save(self, progress: Progress = no_progress, *, makes_moment: bool = True) -> Outcome:
        """Runs a round, and returns when all that it fetched is durable."""
        with Spool() as spool:
            began = time.monotonic()
            outcome, state = self._round(spool, progress)
            ended = time.monotonic()
            self.due = ended + self._pace.after(outcome, ended - began)
            time_ms = (outcome.time_ms or 0) if makes_moment else 0
            if time_ms and files.checksum(state) != self._state:
                spool.add(self._encoded(Batch(), state))
            elif time_ms and not spool:
                spool.add(self._encoded(Batch()))
            for number, encoded in enumerate(spool, 1):
                self._append(encoded, time_ms if number == len(spool) else 0)
                progress("uploading", number / len(spool), len(self.ledger))
        return outcome

    def _round(self, spool: Spool, progress: Progress) -> tuple[Outcome, bytes]:
        if isinstance(before := self._read_state(), errors.Error):
            return Outcome(None, before, 0.0), b""
        self._counter.end_round()
        self._set_caches(before, spool)
        outcome = run_round(
            self._job.client,
            self.ledger,
            lambda batch: spool.add(self._encoded(batch)),
            self._pace.seconds,
            stop=self._job.is_stopped,
            progress=lambda share: progress("copying", share, len(self.ledger)),
            begin=functools.partial(self._counter.begin_round, self.history, before),
        )
        if outcome.time_ms and (after := self._read_state()) != before:
            changed = errors.BusyError("settings or functions changed during the round")
            return Outcome(None, after if isinstance(after, errors.Error) else changed, 1.0), b""
        return outcome, before.encode()

    def _set_caches(self, state: State, spool: Spool) -> None:
        deletions = self.ledger.set_caches(mask_of(state.caches()), not self._job.notes().caches)
        for at in range(0, len(deletions), DELETION_BYTES):
            spool.add(self._encoded(Batch.deleting(deletions[at : at + DELETION_BYTES])))

    def _read_state(self) -> State | errors.Error:
        try:
            return State.of(self._job.client)
        except LASTING:
            raise
        except errors.Error as error:
            return error

    def _encoded(self, batch: Batch, state: bytes = b"") -> _Encoded:
        data = b""
        if batch.records or batch.pages or state:
            data = self._job.recipients.encrypt(files.pack(batch.records, batch.pages, state))
        share = batch.cache_bytes / (
            len(batch.entries) + len(batch.records) + len(batch.pages) or 1
        )
        cache_size = round(share * (len(data) + len(batch.entries) / 2))  # hashes don't compress
        state_sha256 = files.checksum(state) if state else ""
        return batch.entries, batch.page_ids, batch.labels, data, state_sha256, cache_size

    def _with_moment(self, history: History, time_ms: int) -> History:
        if not self.has_labels:
            return history.with_moment(time_ms, len(self.ledger))
        return self._counter.with_moment(history, time_ms, omits=not self._job.notes().caches)

    def _append(self, encoded: _Encoded, time_ms: int) -> None:
        entries, page_ids, labels, data, state_sha256, cache_size = encoded
        data_name = f"{step_name(self.steps + 1)}{secrets.token_hex(11)}.data" if data else ""
        tally = files.tally([data_name], self._tally)
        history = self.history._replace(
            size=self.history.size + len(data), cache_size=self.history.cache_size + cache_size
        )
        head = Head(
            cluster=cluster_of(self._job.client),
            chain=self.chain.number,
            step=self.steps + 1,
            previous=self._previous,
            recipients=self._job.recipients.names,
            history=self._with_moment(history, time_ms) if time_ms else history,
            data=data_name,
            data_size=len(data),
            data_sha256=files.checksum(data) if data else "",
            state_sha256=state_sha256,
            time_ms=time_ms,
            sum=self.ledger.sum().hex() if time_ms else "",
            started_us=self._job.started_us,
            notes=self._job.notes()._replace(follows_ms=self._follows_ms, tally=tally),
        )
        listed = files.encode_list(head, entries, page_ids, labels)
        for name, content in ((head.data, data), (list_name(head.step), listed)):
            if content:
                self._upload(name, content)
        self._advance(Step(head, files.checksum(listed), len(listed), entries, page_ids, labels))

    def _upload(self, name: str, content: bytes) -> None:
        """Stores the first file twice, to see that the target refuses to overwrite files."""
        if self._create(name, content) and not self._trusts_target and self._create(name, content):
            raise errors.PreconditionError(
                f"the server of {self.chain.target} ignores If-None-Match, so two backup processes "
                "could damage the archive; use a server that supports conditional writes"
            )
        self._trusts_target = True
        if len(self.chain.written) > 3 * SPAN:
            del self.chain.written[next(iter(self.chain.written))]
        if len(content) <= files.SMALL:
            self.chain.written[name] = content

    def _create(self, name: str, content: bytes) -> bool:
        """False if the file was already there, as after an attempt whose reply was lost."""
        path = f"{self.chain.folder}/{name}"
        while True:
            try:
                if self.begins_archive:
                    self.chain.target.make(self.chain.folder)
                    self.begins_archive = False
                try:
                    self.chain.target.create(path, content)
                except FileExistsError:
                    if self.chain.target.read(path) != content:
                        raise rival(self.chain) from None
                    return False
                return True
            except FileNotFoundError:  # the folder has vanished
                raise
            except OSError as error:
                self._job.upload_failed(error)
