"""Reads and deletes an archive's chains. A chain is a folder of numbered steps.

1. A step exists once its list does. The list has the checksums of itself, of the step's data file
   and of the previous list, so any beginning of a chain can be checked on its own.
2. A chain's first moment is later than all moments of the chains before it, except for one
   that another process saved at the same time.
3. Only files with the names below belong to the archive. Nothing else is ever deleted.
4. Packs hold only copies. If one is missing or damaged, readers take the files themselves.
"""

import collections
import contextlib
import itertools
import re
from collections.abc import Callable, Collection, Iterable, Iterator
from typing import NamedTuple, TypeAlias

from dkv._backup import files
from dkv._backup.files import Head
from dkv._backup.retrying import Threads
from dkv._backup.targets import Target
from dkv.errors import DataLossError

THREADS = 16
AHEAD_FILES = 128
AHEAD_BYTES = 8 << 20
"""Files are fetched in parallel, in groups of about this size."""

SPAN = 128
"""The number of steps in a pack."""

UNLISTED = 256 << 10
"""The assumed size of a list that was too large for its pack."""

DATA = re.compile(r"[0-9a-f]{32}\.data")
_PACK = re.compile(r"pack-[0-9]{10}\.(lists|data)")
_FOLDER = re.compile(r"chain-([0-9]{8})")
_LIST = re.compile(r"[0-9]{10}\.list")
_OTHER = re.compile(r"[0-9a-f]{32}\.(data|part)")

Progress: TypeAlias = Callable[[str, float, int], object]
"""Receives the name of a phase, the finished share of it, and a number of keys."""


def no_progress(phase: str, share: float, keys: int) -> None:
    """A `Progress` that shows nothing."""


class DamageError(DataLossError):
    """A file of the archive is damaged or missing."""

    whole_ms = 0
    """The chain's last moment before the damage; 0 if there is none."""


class Step(NamedTuple):
    """A list that has passed its checks."""

    head: Head
    checksum: str
    size: int
    entries: bytes
    page_ids: bytes
    labels: bytes

    def files(self) -> dict[str, int]:
        """The names and sizes of its files."""
        data = {self.head.data: self.head.data_size} if self.head.data else {}
        return {list_name(self.head.step): self.size} | data


def step_name(step: int) -> str:
    """How the names of a step's files begin, except data files of 0.5.0. Steps count from 1."""
    return f"{step:010}"


def list_name(step: int) -> str:
    """The file name of a step's list."""
    return f"{step_name(step)}.list"


def spans(steps: int) -> list[range]:
    """The steps that share a pack. The last range can reach beyond `steps`."""
    return [range(first, first + SPAN) for first in range(1, steps + 1, SPAN)]


def pack_name(span: range, kind: str) -> str:
    """The file name of the pack with these steps' "lists" or "data"."""
    return f"pack-{step_name(span[-1])}.{kind}"


class Chain:
    """One chain, which need not exist yet. A backup process may be appending to it."""

    def __init__(self, target: Target, number: int) -> None:
        self.target, self.number = target, number
        self.folder = f"chain-{number:08}"
        self.written: dict[str, bytes] = {}
        """Small files that this process has just stored, so that packing need not download them."""

    def files(self, after: str = "", before: str = "~") -> dict[str, int]:
        """The sizes of the files whose names sort between the two."""
        return self.target.files(self.folder, after, before)

    def size_of(self, name: str) -> int | None:
        """The size of one file, or None if it is missing."""
        return self.files(name[:-1], f"{name}~").get(name)

    def packs(self) -> dict[str, int]:
        """The names and sizes of its packs."""
        return self.files("pack-", "pack-~")

    @staticmethod
    def last_step(names: Collection[str]) -> int:
        """The last step that these lists and packs prove to have existed, or 0."""
        steps = [name[:10] for name in names if _LIST.fullmatch(name)]
        steps += (name[5:15] for name in names if _PACK.fullmatch(name))
        return int(max(steps, default=0))

    def require(self, wanted: dict[str, int], listed: dict[str, int], whole_ms: int = 0) -> None:
        """Raises `DamageError` unless files with these names and sizes exist."""
        for name, size in wanted.items():
            # A listing can miss a file that is created while it runs.
            found = listed.get(name) or self.size_of(name)
            if found != size:
                with self.checking(name, whole_ms):
                    raise ValueError("is missing" if found is None else "has the wrong size")

    def read(self, name: str) -> bytes | None:
        """The content of one of its files, or None if it is missing."""
        try:
            return self.target.read(f"{self.folder}/{name}")
        except FileNotFoundError:
            return None

    def _read_group(self, group: list[str | bytes]) -> Iterator[bytes | None]:
        """The threads end before this returns. A generator must not own them: if its reader fails,
        the garbage collector would join them, which can deadlock."""
        threads = Threads(THREADS)
        try:
            futures = [threads.submit(self.read, one) for one in group if isinstance(one, str)]
            for one in futures:
                if one.exception():  # the reader gets the earlier files, and then this error
                    break
        finally:
            threads.shutdown(cancel_futures=True)  # each could wait for a hung server
        results = (one.result() for one in futures)
        return (next(results) if isinstance(one, str) else one for one in group)

    def read_many(self, wanted: Iterable[tuple[str, int | bytes]]) -> Iterator[bytes | None]:
        """Takes the name of each file with its size, or with its content if that is known."""
        group: list[str | bytes] = []
        count = total = 0
        for name, known in wanted:
            if isinstance(known, bytes):
                group.append(known)
                total += len(known)
            else:
                group.append(name)
                count, total = count + 1, total + known
            if count == AHEAD_FILES or total >= AHEAD_BYTES:
                yield from self._read_group(group)
                group, count, total = [], 0, 0
        yield from self._read_group(group)

    def _from_packs(
        self, kind: str, packs: dict[str, int], wanted: list[tuple[int, str, int]]
    ) -> Iterator[tuple[str, int | bytes]]:
        """Prepares files for `read_many`. Takes the step, name and size of each, in order."""
        names = [pack_name(span, kind) for span in spans(wanted[-1][0] if wanted else 0)]
        groups = collections.defaultdict(list)
        for step, name, size in wanted:
            groups[names[(step - 1) // SPAN]].append((name, size))
        fetched = self.read_many((pack, packs.get(pack, b"")) for pack in groups)
        for group, data in zip(groups.values(), fetched, strict=True):
            try:
                members = files.decode_pack(data or b"")
            except ValueError:
                members = {}
            yield from ((name, members.get(name, size)) for name, size in group)

    @contextlib.contextmanager
    def checking(self, name: str, whole_ms: int) -> Iterator[None]:
        """Reports a `ValueError` as damage of this file."""
        try:
            yield
        except ValueError as why:
            error = DamageError(f"the archive is damaged: {self.target}/{self.folder}/{name} {why}")
            error.whole_ms = whole_ms
            raise error from None

    def decoded(self, name: str, data: bytes | None, whole_ms: int = 0) -> Step:
        """Checks one list on its own. Raises `DamageError`."""
        with self.checking(name, whole_ms):
            if data is None:
                raise ValueError("is missing")
            head, entries, page_ids, labels = files.decode_list(data)
        return Step(head, files.checksum(data), len(data), entries, page_ids, labels)

    def steps(self, progress: Progress = no_progress, *, skims: bool = False) -> Iterator[Step]:
        """All steps in order. Raises `DamageError` after the last good one.

        Listing a long chain is slow, so this looks only for the data files after the last pack.
        With `skims`, most packed steps after the first moment repeat an earlier step's `head`, and
        damage may show one step late.
        """
        packs = self.packs()
        packed = self.last_step(packs)
        sizes = self.files(step_name(packed), "pack-")
        last = max(packed, self.last_step(sizes))
        names = enumerate(map(list_name, range(1, last + 1)), 1)
        wanted = [(number, name, sizes.get(name, UNLISTED)) for number, name in names]
        fetched = self.read_many(self._from_packs("lists", packs, wanted))
        previous, whole_ms, head = "", 0, None
        for (number, name, _), data in zip(wanted, fetched, strict=True):
            may_skim = skims and whole_ms and number < packed and number % SPAN
            if may_skim and head and data and (sections := files.skim_list(data, previous)):
                previous = files.checksum(data)
                yield Step(head, previous, len(data), *sections)
                continue
            step = self.decoded(name, data, whole_ms)
            head = step.head
            if (head.chain, head.step, head.previous) != (self.number, number, previous):
                with self.checking(name, whole_ms):
                    raise ValueError("belongs to another chain or archive")
            if number > packed:
                self.require(step.files(), sizes, whole_ms)
            previous, whole_ms = step.checksum, head.time_ms or whole_ms
            progress("reading lists", number / last, head.history.keys)
            yield step

    def checked(self, head: Head, data: bytes | None, whole_ms: int = 0) -> bytes:
        """Returns `data` if it is the data file of this step. Raises `DamageError`."""
        with self.checking(head.data, whole_ms):
            if data is None:
                raise ValueError("is missing")
            if files.checksum(data) != head.data_sha256:
                raise ValueError("has the wrong checksum")
        return data

    def data(self, heads: list[Head], only: set[int] | None = None) -> Iterator[tuple[Head, bytes]]:
        """The stored data files of these steps, or `only` of some. Raises `DamageError`."""
        chosen = {one.step: one for one in heads if one.data and (only is None or one.step in only)}
        wanted = [(step, head.data, head.data_size) for step, head in chosen.items()]
        fetched = self.read_many(self._from_packs("data", self.packs(), wanted))
        whole_ms = 0
        for head in heads:
            if head.step in chosen:
                yield head, self.checked(head, next(fetched), whole_ms)
            whole_ms = head.time_ms or whole_ms

    def check(self, progress: Progress, heads: list[Head] | None = None) -> None:
        """Checks the checksums of all files, or those of these steps. Needs no secret key."""
        heads = heads or [step.head for step in self.steps(progress)]
        for head, _ in self.data(heads):
            progress("checking", head.step / len(heads), head.history.keys)

    def last_head(self) -> Head | None:
        """The last readable header, by binary search: listing a long chain is slow on S3."""
        present, absent = 0, 1
        while self.read(list_name(absent)) is not None:
            present, absent = absent, 2 * absent
        while (middle := (present + absent) // 2) > present:
            if self.read(list_name(middle)) is None:
                absent = middle
            else:
                present = middle
        after_gap = sorted(filter(_LIST.fullmatch, self.files(step_name(absent), "00~")))
        for name in itertools.chain(reversed(after_gap), map(list_name, range(present, 0, -1))):
            with contextlib.suppress(DamageError):
                return self.decoded(name, self.read(name)).head
        return None

    def delete(self) -> bool:
        """Deletes from the end, so that an interruption leaves a shorter, valid chain.

        Returns whether there was anything to delete.
        """
        names = sorted(self.files(), reverse=True)
        groups = [[*filter(kind.fullmatch, names)] for kind in (_PACK, _LIST, _OTHER)]
        for group in groups:
            self.target.delete(self.folder, group)
        return any(groups)


def chains_of(target: Target) -> list[Chain]:
    """The chains of an archive, oldest first."""
    found = map(_FOLDER.fullmatch, sorted(target.folders()))
    return [Chain(target, int(one[1])) for one in found if one]
