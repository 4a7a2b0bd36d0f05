"""Reads and deletes an archive's chains. A chain is a folder of numbered steps.

1. A step exists once its list does. The list has the checksums of itself, of the step's data file
   and of the previous list, so any beginning of a chain can be checked on its own.
2. A chain's first moment is later than all moments of the chains before it.
3. Only files with the names below belong to the archive. Nothing else is ever deleted.
"""

import contextlib
import re
from collections.abc import Callable, Iterable, Iterator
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


def list_name(step: int) -> str:
    """The file name of a step's list. Steps count from 1."""
    return f"{step:010}.list"


class Chain:
    """One chain, which need not exist yet. A backup process may be appending to it."""

    def __init__(self, target: Target, number: int) -> None:
        self.target, self.number = target, number
        self.folder = f"chain-{number:08}"

    def read(self, name: str) -> bytes | None:
        """The content of one of its files, or None if it is missing."""
        try:
            return self.target.read(f"{self.folder}/{name}")
        except FileNotFoundError:
            return None

    def _read_group(self, names: list[str]) -> Iterator[bytes | None]:
        """The threads end before this returns. A generator must not own them: if its reader fails,
        the garbage collector would join them, which can deadlock."""
        threads = Threads(THREADS)
        try:
            futures = [threads.submit(self.read, name) for name in names]
            for one in futures:
                if one.exception():  # the reader gets the earlier files, and then this error
                    break
        finally:
            threads.shutdown(cancel_futures=True)  # each could wait for a hung server
        return (one.result() for one in futures)

    def _read_many(self, sizes: Iterable[tuple[str, int]]) -> Iterator[bytes | None]:
        names, total = [], 0
        for name, size in sizes:
            names.append(name)
            total += size
            if len(names) == AHEAD_FILES or total >= AHEAD_BYTES:
                yield from self._read_group(names)
                names, total = [], 0
        yield from self._read_group(names)

    @contextlib.contextmanager
    def checking(self, name: str, whole_ms: int) -> Iterator[None]:
        """Reports a `ValueError` as damage of this file."""
        try:
            yield
        except ValueError as why:
            error = DamageError(f"the archive is damaged: {self.target}/{self.folder}/{name} {why}")
            error.whole_ms = whole_ms
            raise error from None

    def steps(self, progress: Progress = no_progress) -> Iterator[Step]:
        """All steps in order. Raises `DamageError` after the last good one."""
        sizes = self.target.files(self.folder)
        last = max((int(name[:10]) for name in sizes if _LIST.fullmatch(name)), default=0)
        wanted = ((name, sizes.get(name, 0)) for name in map(list_name, range(1, last + 1)))
        previous, whole_ms = "", 0
        for number, data in enumerate(self._read_many(wanted), 1):
            with self.checking(list_name(number), whole_ms):
                if data is None:
                    raise ValueError("is missing")
                head, packed = files.decode_list(data)
                if (head.chain, head.step, head.previous) != (self.number, number, previous):
                    raise ValueError("belongs to another chain or archive")
                entries, page_ids, _ = files.unpack(packed)
            if head.data and sizes.get(head.data) != head.data_size:
                # A listing can miss a file that is created while it runs.
                self._checked(head, self.read(head.data), whole_ms)
            previous, whole_ms = files.checksum(data), head.time_ms or whole_ms
            progress("reading lists", number / last, head.history.keys)
            yield Step(head, previous, len(data), entries, page_ids)

    def _checked(self, head: Head, data: bytes | None, whole_ms: int) -> bytes:
        with self.checking(head.data, whole_ms):
            if data is None:
                raise ValueError("is missing")
            if files.checksum(data) != head.data_sha256:
                raise ValueError("has the wrong checksum")
        return data

    def data(self, heads: list[Head]) -> Iterator[tuple[Head, bytes]]:
        """The data files of these steps, as they are stored. Raises `DamageError`."""
        fetched = self._read_many((head.data, head.data_size) for head in heads if head.data)
        whole_ms = 0
        for head in heads:
            if head.data:
                yield head, self._checked(head, next(fetched), whole_ms)
            whole_ms = head.time_ms or whole_ms

    def check(self, progress: Progress, heads: list[Head] | None = None) -> None:
        """Checks the checksums of all files, or those of these steps. Needs no secret key."""
        heads = heads or [step.head for step in self.steps(progress)]
        for head, _ in self.data(heads):
            progress("checking", head.step / len(heads), head.history.keys)

    def last_head(self) -> Head | None:
        """The last readable header, by binary search: listing a long chain is slow on S3.

        If lists are missing, this may be one before the gap.
        """
        present, absent = 0, 1
        while self.read(list_name(absent)) is not None:
            present, absent = absent, 2 * absent
        while (middle := (present + absent) // 2) > present:
            if self.read(list_name(middle)) is None:
                absent = middle
            else:
                present = middle
        for number in range(present, 0, -1):
            with contextlib.suppress(ValueError):
                return files.decode_list(self.read(list_name(number)) or b"")[0]
        return None

    def delete(self) -> bool:
        """Deletes from the end, so that an interruption leaves a shorter, valid chain.

        Returns whether there was anything to delete.
        """
        names = sorted(self.target.files(self.folder), reverse=True)
        lists, others = ([*filter(kind.fullmatch, names)] for kind in (_LIST, _OTHER))
        self.target.delete(self.folder, lists)
        self.target.delete(self.folder, others)
        return bool(lists or others)


def chains_of(target: Target) -> list[Chain]:
    """The chains of an archive, oldest first."""
    found = map(_FOLDER.fullmatch, sorted(target.folders()))
    return [Chain(target, int(one[1])) for one in found if one]
