"""Keeps bulk data in an unnamed temporary file, so that it takes no memory."""

import contextlib
import marshal
import os
import tempfile
from collections.abc import Iterator
from typing import Any

from dkv._closing import Closing


class Spool(Closing):
    """A list of plain Python values that only grows. Any thread may read it."""

    def __init__(self) -> None:
        self._file = tempfile.TemporaryFile()  # noqa: SIM115
        self._ends = [0]

    def add(self, value: Any) -> int:
        """Appends a value and returns its index."""
        data = marshal.dumps(value, 2)  # later versions spend time looking for shared objects
        try:
            self._file.write(data)
            self._file.flush()
        except OSError as error:
            why = f"{error.strerror}; set TMPDIR to a directory with more room"
            raise OSError(error.errno, why, tempfile.gettempdir()) from None
        self._ends.append(self._ends[-1] + len(data))
        return len(self) - 1

    def __len__(self) -> int:
        return len(self._ends) - 1

    def __getitem__(self, index: int) -> Any:
        start, end = self._ends[index : index + 2]
        return marshal.loads(os.pread(self._file.fileno(), end - start, start))

    def __iter__(self) -> Iterator[Any]:
        return map(self.__getitem__, range(len(self)))

    def close(self) -> None:
        """Frees the disk space."""
        with contextlib.suppress(OSError):  # it retries a write that has failed
            self._file.close()
