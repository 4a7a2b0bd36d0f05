"""Finds a moment in an archive, and loads its records into temporary files."""

import contextlib
import functools
import math
import time
from collections.abc import Callable, Iterator
from typing import NamedTuple, TypeAlias

from dkv import _core
from dkv._backup import files, saved
from dkv._backup.chains import Chain, DamageError, Progress, chains_of
from dkv._backup.files import Head, Identities
from dkv._backup.history import as_time, time_text, with_age
from dkv._backup.rounds import Ledger
from dkv._backup.spool import Spool
from dkv._backup.state import State
from dkv._backup.targets import Target
from dkv._backup.trail import Trail
from dkv._closing import Closing
from dkv._transfer._exports import Record
from dkv._transfer._large import UnfinishedError
from dkv.errors import InvalidArgumentError, PreconditionError

SKEW_MS = 60_000
"""A time that is further ahead of this machine's clock and of all moments is a mistake."""

Selection: TypeAlias = Callable[[int, bytes], bool]
"""Whether the key with this database and name is wanted."""


class Found(NamedTuple):
    """A chain up to a moment, which is the last of `heads`."""

    chain: Chain
    heads: list[Head]
    ledger: Ledger
    trail: Trail | None
    """Set if only the keys of one name are wanted."""


def no_moment(target: Target) -> PreconditionError:
    """The error for an archive from which nothing can be restored."""
    if chains_of(target):
        return PreconditionError(f"{target} has no moment yet: its first copy is incomplete")
    return PreconditionError(f"there is no backup archive at {target}")


def replay(chain: Chain, at_ms: float, progress: Progress, name: bytes) -> tuple[Found, int]:
    """Reads the lists up to the last moment at or before `at_ms`; `heads` is empty without one.

    Also returns the time of the first moment at or after `at_ms`, or 0.
    """
    found, waiting = Found(chain, [], Ledger(), Trail(name) if name else None), []
    for step in chain.steps(progress):
        waiting.append(step)
        if 0 < step.head.time_ms <= at_ms:
            for one in waiting:
                found.ledger.apply(one.entries)
                found.heads.append(one.head)
                if found.trail:
                    found.trail.follow(one)
            waiting.clear()
        if step.head.time_ms and step.head.time_ms >= at_ms:
            return found, step.head.time_ms
    return found, 0


def with_advice(error: DamageError, chain: Chain) -> DamageError:
    """Adds the nearest moments that this damage doesn't affect."""
    whole_ms, later_ms = error.whole_ms, 0
    for other in reversed(chains_of(chain.target)):
        if not whole_ms and other.number < chain.number and (head := other.last_head()):
            whole_ms = head.history.latest_ms
        elif other.number > chain.number and (head := other.last_head()):
            later_ms = head.history.first_ms or later_ms
    if later_ms:
        error.message += f"; moments from {time_text(later_ms)} on don't need this file"
    if whole_ms:
        error.message += f"; for the last moment before the damage, use --at {time_text(whole_ms)}"
    return error


def _lost_moments(last: Head, later: Chain) -> DamageError | None:
    """An error unless the chain `later` directly follows the moment `last`."""
    if not (head := later.last_head()) or head.notes.follows_ms <= last.time_ms:
        return None
    return DamageError(
        f"the archive has lost the moments before {time_text(head.history.first_ms)}; for the last "
        f"moment before the damage, use --at {time_text(last.time_ms)}"
    )


def _overlapping(found: Found, read: Callable[[Chain], tuple[Found, int]]) -> Found | None:
    """A better moment in the previous chain, saved while another process began this chain."""
    last, chain = found.heads[-1], Chain(found.chain.target, found.chain.number - 1)
    if last.time_ms != last.history.first_ms or not chain.number:
        return None
    if (head := chain.last_head()) and head.history.latest_ms > last.time_ms:
        with contextlib.suppress(DamageError):
            other, _ = read(chain)
            if other.heads and other.heads[-1].time_ms > last.time_ms:
                return other
    return None


def find(target: Target, at_ms: int | None, progress: Progress, name: bytes = b"") -> Found:
    """The last moment at or before `at_ms`. Fails if damage may be hiding a later one.

    With a `name`, `Contents` reads only the files that the keys of this name need.
    """
    until_ms = math.inf if at_ms is None else at_ms
    read = functools.partial(replay, at_ms=until_ms, progress=progress, name=name)
    damage, oldest_ms, later, is_explained = None, 0, None, False
    for chain in reversed(chains_of(target)):
        try:
            found, next_ms = read(chain)
        except DamageError as error:
            if not (damage and is_explained):  # by a later chain, which has the wanted moment
                damage, head = with_advice(error, chain), chain.last_head()
                is_explained = bool(head and 0 < head.history.first_ms <= until_ms)
            if error.whole_ms:
                break
            continue
        if next_ms:  # so all moments of the later chains are too late
            damage, oldest_ms = None, next_ms
        elif later and found.heads:
            damage = damage or _lost_moments(found.heads[-1], later)
        if found.heads and not damage:
            now_ms = max(time.time_ns() // 1_000_000, oldest_ms, found.heads[-1].time_ms)
            if at_ms is not None and at_ms > now_ms + SKEW_MS:
                raise InvalidArgumentError(
                    f"that time is in the future: it is now {time_text(now_ms)}; check the time "
                    "zone, or leave out --at for the latest moment"
                )
            return _overlapping(found, read) or found
        if found.heads:
            break
        later = chain if next_ms else later
    if oldest_ms and not damage:
        raise PreconditionError(
            f"{target} doesn't reach back that far: its oldest moment is "
            f"{with_age(as_time(oldest_ms))}"
        )
    raise damage or no_moment(target)


def refuse_emptied(found: Found) -> None:
    """For a restore that names no time: a backup faithfully saves nodes that have lost all data."""
    history = found.heads[-1].history
    if not (earlier := history.before_emptying()):
        return
    heads = filter(None, map(Chain.last_head, chains_of(found.chain.target)))
    oldest_ms = min(head.history.first_ms or math.inf for head in heads)
    if not (earlier := [one for one in earlier if one[0] >= oldest_ms]):
        return
    time_ms, keys = earlier[0]
    again = "".join(
        f"\nIt was refilled and emptied again: --at {time_text(later_ms)} has {count:,} keys."
        for later_ms, count in reversed(earlier)
        if later_ms > time_ms
    )
    raise PreconditionError(
        "the latest moment was saved after the cluster had been emptied, so it has "
        f"{history.counted:,} of {keys:,} keys; for the last moment with the data, add "
        f"--at {time_text(time_ms)}, or --at latest to restore this one anyway{again}"
    )


class Contents(Closing):
    """The records of a moment. Their checksums and their sum have been checked."""

    def __init__(
        self,
        found: Found,
        identities: Identities,
        progress: Progress,
        only: Selection | None = None,
    ) -> None:
        """With `only`, other keys take no temporary space. The ledger still has them."""
        self._identities, self._only = identities, only
        self.head, self.ledger, self._chain = found.heads[-1], found.ledger, found.chain
        identities.check(self.head.recipients)
        self.state = State({}, {})
        self.chunks = Spool()
        """Packed records, with each key once. Some may have expired before the moment."""

        self._pages = Spool()
        self._page_index: dict[bytes, int] = {}
        with contextlib.ExitStack() as on_error:
            on_error.callback(self.close)
            try:
                self._load(found.heads, found.trail, progress)
            except DamageError as error:
                raise with_advice(error, found.chain) from None
            on_error.pop_all()

    def _sections(self, head: Head, data: bytes) -> tuple[bytes, bytes, bytes]:
        return files.unpack(self._identities.decrypt(data) if head.recipients else data)

    def _chosen(self, records: bytes, tokens: set[bytes]) -> bytes:
        """The wanted records. Adds the tokens of those that have pages."""
        if not self._only:
            return records
        chosen = Ledger()
        for one in saved.records_in(records):
            if self._only(one.database, one.key):
                chosen.apply(self.ledger.entry(one.key, one.database) or b"")
                if one.type >= saved.ROOT:
                    tokens.add(_core.key_hash(one.key, one.database)[0].to_bytes(8, "little"))
        return chosen.select(records, Ledger())

    def _load(self, heads: list[Head], trail: Trail | None, progress: Progress) -> None:
        """Pages come before their key's name, so a selection reads their files a second time."""
        seen, wanted = Ledger(), set[bytes]()
        postponed: dict[int, set[bytes]] = {}
        for head, data in self._chain.data(heads, trail.steps() if trail else None):
            with self._chain.checking(head.data, 0):
                records, pages, state = self._sections(head, data)
                if current := self._chosen(self.ledger.select(records, seen), wanted):
                    self.chunks.add(current)
                for page_id, page in saved.pages_in(pages):
                    if self._only:
                        postponed.setdefault(head.step, set()).add(page_id[:8])
                    else:
                        self._page_index[page_id] = self._pages.add(page)
                if state:
                    self.state = State.decode(state)
            progress("reading data", head.history.size / self.head.history.size, len(seen))
        summary = trail.entries if trail else Ledger.sum
        if summary(seen) != summary(self.ledger) or self.ledger.sum().hex() != self.head.sum:
            raise DamageError(
                f"the archive is damaged: the records in {self._chain.folder} don't add up to the "
                f"moment {time_text(self.head.time_ms)}"
            )
        again = {step for step, tokens in postponed.items() if tokens & wanted}
        for number, (head, data) in enumerate(self._chain.data(heads, again), 1):
            for page_id, page in saved.pages_in(self._sections(head, data)[1]):
                if page_id[:8] in wanted:
                    self._page_index[page_id] = self._pages.add(page)
            progress("reading large values", number / len(again), len(wanted))

    @property
    def omitted(self) -> list[int]:
        """The caches whose keys the moment lacks."""
        return [] if self.head.notes.caches else self.state.caches()

    def close(self) -> None:
        """Deletes the temporary files."""
        self.chunks.close()
        self._pages.close()

    def _page(self, page_id: bytes) -> bytes | None:
        index = self._page_index.get(page_id)
        return None if index is None else self._pages[index]

    def records(self, phase: str, progress: Progress) -> Iterator[Record]:
        """The keys that existed at the moment, as they were saved."""
        count, time_ms = 0, self.head.time_ms
        for number, chunk in enumerate(self.chunks, 1):
            for record in saved.records_in(chunk):
                count += 1
                if not 0 < record.expires_ms <= time_ms:
                    yield record
            progress(phase, number / len(self.chunks), count)

    def completed(self, record: Record) -> Record | None:
        """The record with its whole value. None if an import had written only a part of it."""
        if record.type < saved.ROOT:
            return record
        try:
            return saved.completed(record, self._page, self.head.time_ms)
        except UnfinishedError:
            return None
        except ValueError as error:
            raise DamageError(str(error)) from None
