"""The copies of the machines' files in an operator's directory.

The hash of each copy as it was fetched tells an edit, which goes to the machine, from a stale copy,
which is replaced.
"""

import hashlib
from pathlib import Path
from typing import Literal

Verdict = Literal["cached", "edited", "conflict"]


class Copies:
    """Files are named by their paths in `directory`."""

    def __init__(self, directory: Path, hashes: dict[str, str]) -> None:
        self.directory, self.hashes = directory, hashes

    def read(self, name: str) -> str:
        """A missing file is empty."""
        try:
            return (self.directory / name).read_bytes().decode(errors="replace")
        except FileNotFoundError:
            return ""

    def compare(self, name: str, original: str) -> Verdict:
        """An edit is a conflict unless it began with the present `original`."""
        copy, fetched = self.read(name), self.hashes.get(name)
        if copy in ("", original) or _hash(copy) == fetched:
            return "cached"
        return "edited" if _hash(original) == fetched else "conflict"

    def store(self, name: str, original: str) -> None:
        if not original:
            (self.directory / name).unlink(missing_ok=True)
        elif original != self.read(name):
            write(self.directory / name, original)
        self.hashes[name] = _hash(original)

    def drop(self, name: str) -> None:
        (self.directory / name).unlink(missing_ok=True)
        self.hashes.pop(name, None)


def write(file: Path, text: str) -> None:
    """Replaces a file in one step. Other users can read only certificates."""
    file.parent.mkdir(0o700, exist_ok=True)
    unfinished = file.with_name(f"{file.name}.new")
    unfinished.unlink(missing_ok=True)
    unfinished.touch(0o644 if file.suffix == ".pem" else 0o600)
    unfinished.write_bytes(text.encode())
    unfinished.replace(file)


def _hash(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()
