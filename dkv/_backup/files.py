"""Encodes an archive's lists and data files. docs/internals/archive-format.md has their bytes.

Decoders raise `ValueError` for damage; the caller knows which file it was.
"""

import functools
import hashlib
import io
import json
import os
import re
import struct
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Any, NamedTuple

from dkv._backup.extra import library
from dkv._backup.history import NOTED, Census, History
from dkv._version import __version__
from dkv.errors import InvalidArgumentError, PreconditionError

FORMAT = 1
SIZE_MAX = 16 << 20
"""The limit of a file's content, before compression."""

SMALL = 64 << 10
"""Files up to this size are copied into packs."""

_LENGTHS = struct.Struct("<II")
_LIST = re.compile(rb"([0-9a-f]{64})\n(dkv backup (\d{1,9})\n(.*))", re.DOTALL)


class Notes(NamedTuple):
    """The third section of a list, which dkv 0.5.0 leaves empty and ignores."""

    keep_s: float = 0
    """The retention; 0 if none is recorded."""

    caches: bool = True
    """The extent: whether the keys of caches are saved."""

    revision: int = 0
    """Counts the changes of these two."""

    damaged: int = 0
    checked: int = 0
    """The last chain that was found damaged, and the last that retention has read back."""

    follows_ms: int = 0
    """The last moment before this chain."""

    tally: int = 0
    """That of the chain's data files so far."""


def tally(names: Iterable[str], start: int = 0) -> int:
    """Sums up the names of data files, in any order."""
    return sum((int(name[20:32], 16) for name in names if name), start) % 2**48


class Head(NamedTuple):
    """The JSON line of a list, and its notes."""

    cluster: str
    chain: int
    step: int
    previous: str
    recipients: list[str]
    history: History
    data: str = ""
    data_size: int = 0
    data_sha256: str = ""
    state_sha256: str = ""
    time_ms: int = 0
    sum: str = ""
    started_us: int = 0
    notes: Notes = Notes()


def checksum(data: bytes) -> str:
    """The SHA-256 in hexadecimal."""
    return hashlib.sha256(data).hexdigest()


@functools.cache
def zstd() -> Any:
    """The module, which joined the standard library in Python 3.14."""
    return library("compression.zstd" if sys.version_info >= (3, 14) else "backports.zstd")


def pack(first: bytes, second: bytes, third: bytes = b"") -> bytes:
    """Compresses three sections."""
    joined = b"".join((_LENGTHS.pack(len(first), len(second)), first, second, third))
    assert len(joined) <= SIZE_MAX
    return bytes(zstd().compress(joined, 1))


def unpack(data: bytes) -> tuple[bytes, bytes, bytes]:
    """The opposite of `pack`."""
    stream = zstd().ZstdDecompressor()
    try:
        joined = stream.decompress(data, SIZE_MAX + 1)
        first, second = _LENGTHS.unpack_from(joined)
    except (zstd().ZstdError, struct.error):
        raise ValueError("cannot be decompressed") from None
    middle = _LENGTHS.size + first
    end = middle + second
    if not stream.eof or stream.unused_data or end > len(joined):
        raise ValueError("has the wrong length")
    return joined[_LENGTHS.size : middle], joined[middle:end], joined[end:]


def encode_list(head: Head, entries: bytes, page_ids: bytes, labels: bytes) -> bytes:
    """The content of a list."""
    fields: dict[str, Any] = head._asdict() | {"history": head.history._asdict()}
    noted = {name: value for name in NOTED if (value := fields["history"].pop(name))}
    notes = json.dumps(fields.pop("notes")._asdict() | noted, separators=(",", ":"))
    packed = pack(entries, page_ids, notes.encode() + b"\n" + labels)
    line = json.dumps(fields, separators=(",", ":")).encode()
    content = b"dkv backup %d\n%s\n%s" % (FORMAT, line, packed)
    return checksum(content).encode() + b"\n" + content


def decode_list(data: bytes) -> tuple[Head, bytes, bytes, bytes]:
    """The opposite of `encode_list`."""
    if not (found := _LIST.match(data)) or checksum(found[2]).encode() != found[1]:
        raise ValueError("has the wrong checksum")
    if int(found[3]) != FORMAT:
        raise PreconditionError(
            f"this archive has format {int(found[3])}, but dkv {__version__} reads only format "
            f"{FORMAT}; use the later version of dkv that wrote it"
        )
    line, _, packed = found[4].partition(b"\n")
    entries, page_ids, third = unpack(packed)
    third, _, labels = third.partition(b"\n")
    try:
        fields, notes = json.loads(line), json.loads(third or b"{}")
        fields["notes"] = Notes(**{name: notes[name] for name in Notes._fields if name in notes})
        noted = {name: notes[name] for name in NOTED if name in notes}
        if "census" in noted:
            noted["census"] = Census(*noted["census"])
        fields["history"] = History(**fields["history"], **noted)
        return Head(**fields), entries, page_ids, labels
    except (ValueError, TypeError, KeyError):
        raise ValueError("has a malformed header") from None


def skim_list(data: bytes, previous: str) -> tuple[bytes, bytes, bytes] | None:
    """A list's entries, page ids and labels, without the cost of decoding its header.

    None unless it follows `previous`, has notes and changes no state. Only the next list's
    `previous` shows that it is undamaged.
    """
    try:
        _, _, line, packed = data.split(b"\n", 3)
        entries, page_ids, third = unpack(packed)
    except ValueError:
        return None
    if third and b'"previous":"%s"' % previous.encode() in line and b'"state_sha256":""' in line:
        return entries, page_ids, third.partition(b"\n")[2]
    return None


def encode_pack(members: dict[str, bytes]) -> bytes:
    """Takes the names and contents of small files."""
    index = json.dumps({name: len(content) for name, content in members.items()})
    packed = pack(index.encode(), b"".join(members.values()))
    return checksum(packed).encode() + b"\n" + packed


def decode_pack(data: bytes) -> dict[str, bytes]:
    """The opposite of `encode_pack`."""
    wanted, _, packed = data.partition(b"\n")
    if checksum(packed).encode() != wanted:
        raise ValueError("has the wrong checksum")
    index, joined, _ = unpack(packed)
    contents = io.BytesIO(joined)
    return {name: contents.read(size) for name, size in json.loads(index).items()}


class Recipients:
    """The public age keys for which data files are encrypted; possibly none."""

    def __init__(self, keys: Iterable[str]) -> None:
        self._keys = []
        for key in keys:
            age = library("pyrage")
            try:
                self._keys.append(age.x25519.Recipient.from_str(key.strip()))
            except age.RecipientError:  # not quoted: it may be the secret key
                raise InvalidArgumentError(
                    "--encrypt-to needs a public age key, which begins with age1; "
                    "`age-keygen -y FILE` prints it"
                ) from None
        self.names = sorted(set(map(str, self._keys)))

    def encrypt(self, data: bytes) -> bytes:
        """Without recipients, the data stays as it is."""
        return library("pyrage").encrypt(data, self._keys) if self._keys else data


class Identities:
    """The secret keys in a file written by `age-keygen`; none without a file."""

    def __init__(self, path: str | os.PathLike[str] | None) -> None:
        self._keys = []
        if path is None:
            return
        if "AGE-SECRET-KEY-1" in os.fspath(path):
            raise InvalidArgumentError("--identity takes the name of a file, not the key itself")
        age = library("pyrage")
        with Path(path).open(encoding="utf-8-sig", errors="replace") as file:
            lines = re.findall(r"^AGE-SECRET-KEY-1\w+", file.read(1 << 20), re.MULTILINE)
        try:
            self._keys = [age.x25519.Identity.from_str(line) for line in lines]
        except age.IdentityError:
            raise InvalidArgumentError(f"a secret key in {path} is damaged") from None
        if not lines:
            raise InvalidArgumentError(f"{path} has no line that begins with AGE-SECRET-KEY-1")

    def check(self, recipients: list[str]) -> None:
        """Raises an error unless these keys can decrypt files for these recipients."""
        if recipients and not any(str(key.to_public()) in recipients for key in self._keys):
            why = "--identity has the wrong key" if self._keys else "pass --identity FILE"
            raise InvalidArgumentError(
                f"the archive is encrypted for {', '.join(recipients)}: {why}"
            )

    def decrypt(self, data: bytes) -> bytes:
        """The opposite of `Recipients.encrypt`."""
        age = library("pyrage")
        try:
            return bytes(age.decrypt(data, self._keys))
        except (age.DecryptError, OSError):
            raise ValueError("cannot be decrypted") from None
