"""Where an archive lives. A target stores files that never change, under names like "a/b".

Targets raise `OSError`, and `FileNotFoundError` for a missing file. retrying.py sorts the others.
"""

import contextlib
import errno
import os
import re
import secrets
from pathlib import Path
from typing import NamedTuple, Protocol, TypeAlias

from dkv._backup.retrying import retried
from dkv.errors import InvalidArgumentError

Url: TypeAlias = str | os.PathLike[str]


class Target(Protocol):
    """A directory, or a path in an S3 bucket. `str` gives its URL."""

    def folders(self) -> list[str]:
        """The names of the folders at the top."""

    def files(self, folder: str, after: str = "", before: str = "~") -> dict[str, int]:
        """The name and size of each file in a folder whose name sorts between the two."""

    def make(self, folder: str) -> None:
        """Prepares a new folder. Nothing else does, so no file lands below an empty mount point."""

    def read(self, name: str) -> bytes:
        """The content of a file."""

    def create(self, name: str, data: bytes) -> None:
        """Stores a file durably, and whole or not at all. Raises `FileExistsError`."""

    def delete(self, folder: str, names: list[str]) -> None:
        """Deletes those of the files that exist, and the folder if that leaves it empty."""


class Bucket(NamedTuple):
    """The parts of an S3 URL. `prefix` is empty or ends with a slash."""

    name: str
    prefix: str


def parse(url: Url) -> Path | Bucket:
    """Validates a URL without any I/O. Errors don't quote it, as it may contain a password."""
    text = os.fspath(url)
    if not (scheme := re.match(r"([A-Za-z][\w+.-]*)://|(s3):/", text)):
        if not text or "\0" in text:
            raise InvalidArgumentError("an archive needs a directory or s3://BUCKET/PATH")
        return Path(text)
    if (scheme[1] or scheme[2]) != "s3":
        raise InvalidArgumentError(
            f"an archive is a directory or s3://BUCKET/PATH, not {scheme[0]}; for another "
            "S3-compatible service, set AWS_ENDPOINT_URL"
        )
    if not (found := re.fullmatch(r"s3://([\w.-]{1,255})(?:/([^?#@]*))?", text, re.ASCII)):
        raise InvalidArgumentError(
            "an S3 URL must look like s3://BUCKET/PATH; pass credentials and the server in "
            "AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_ENDPOINT_URL"
        )
    return Bucket(found[1], "".join(f"{part}/" for part in (found[2] or "").split("/") if part))


def name_of(url: Url) -> str:
    """The same text as `str(open_target(url))`, without needing boto3."""
    if isinstance(place := parse(url), Path):
        return str(Directory(place))
    return f"s3://{place.name}/{place.prefix}".rstrip("/")


def open_target(url: Url) -> Target:
    """The target for a URL. Creates nothing."""
    if isinstance(place := parse(url), Path):
        return Directory(place)
    from dkv._backup.s3 import S3

    return S3(*place)


def _sync(directory: Path) -> None:
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def _make(directory: Path) -> None:
    if not directory.is_dir():
        _make(directory.parent)
        with contextlib.suppress(FileExistsError):
            directory.mkdir(0o700)
        _sync(directory.parent)


class Directory:
    """A `Target` on a file system with hard links. Only their owner can enter its folders."""

    def __init__(self, path: Path) -> None:
        self._path = path.absolute()

    def __str__(self) -> str:
        return str(self._path)

    def _entries(self, folder: str) -> list[os.DirEntry[str]]:
        try:
            return list(os.scandir(self._path / folder))
        except FileNotFoundError:
            return []

    @retried
    def folders(self) -> list[str]:
        """Leaves out symbolic links, so that no deletion follows one."""
        return [one.name for one in self._entries("") if one.is_dir(follow_symlinks=False)]

    @retried
    def make(self, folder: str) -> None:
        """Creates its parents too."""
        _make(self._path / folder)

    @retried
    def files(self, folder: str, after: str = "", before: str = "~") -> dict[str, int]:
        """Empty if the folder doesn't exist."""
        sizes = {}
        for entry in (one for one in self._entries(folder) if after < one.name < before):
            with contextlib.suppress(FileNotFoundError):  # a writer's temporary file
                if entry.is_file():
                    sizes[entry.name] = entry.stat().st_size
        return sizes

    @retried
    def read(self, name: str) -> bytes:
        """Reads a whole file."""
        return (self._path / name).read_bytes()

    @retried
    def create(self, name: str, data: bytes) -> None:
        """Writes a temporary file and links it: unlike renaming, that never overwrites."""
        path = self._path / name
        partial = path.with_name(f"{secrets.token_hex(16)}.part")
        try:
            with partial.open("xb") as file:
                file.write(data)
                file.flush()
                os.fsync(file.fileno())
            os.link(partial, path)
        except OSError as error:
            if error.filename2 and error.errno in (errno.EPERM, errno.ENOTSUP, errno.ENOSYS):
                why = "an archive needs a file system with hard links"
                raise OSError(error.errno, why, str(self)) from None
            error.filename = error.filename or str(path)
            raise
        finally:
            partial.unlink(missing_ok=True)
            _sync(path.parent)  # even if the file existed: an earlier attempt may have failed here

    @retried
    def delete(self, folder: str, names: list[str]) -> None:
        """Deletes in the given order."""
        for name in names:
            (self._path / folder / name).unlink(missing_ok=True)
        with contextlib.suppress(OSError):
            (self._path / folder).rmdir()
