"""Serves an RDB file from a temporary Redis or Valkey, for `dkv import dump.rdb`.

Redis and Valkey have forked the format, and both keep extending it. So dkv has no parser: it lets
a real server load the file, and imports that server. The server listens only on a Unix socket in a
private directory, and never saves.
"""

import contextlib
import os
import re
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO
from urllib.parse import quote

from dkv import errors
from dkv._transfer import _imports
from dkv._transfer._exports import DamagedError

DATABASES = 4096
"""A server refuses a file that has keys in a database that it lacks."""

PASSWORD = "dkv"
"""No secret. It only overrides REDISCLI_AUTH, which a server without a password would refuse."""

SOCKET_DIRECTORY_MAX = 70
"""The whole path of a Unix socket must fit into about 100 bytes."""

_WRITER = re.compile(rb"\xfa(?:\x09(redis)|\x0a(valkey))-ver.([0-9]+\.[0-9]+)", re.DOTALL)
_TOO_NEW = re.compile(r"Can't handle RDB format version|Wrong signature")
_WARNING = re.compile(r"^\d+:[A-Z] [\w :.]+ # (?!WARNING|Warning|Server init|oO0)(.*)", re.M)


def _programs(start: bytes, chosen: str | None) -> list[str]:
    """The installed servers that may understand the file."""
    if chosen is not None and not shutil.which(chosen):
        raise errors.InvalidArgumentError(f"--server: cannot find the program {chosen!r}")
    # In Debian's redis-tools and valkey-tools, the checker is the server under another name.
    names = ["valkey-server", "valkey-check-rdb"]
    if start.startswith(b"REDIS"):
        names = ["redis-server", "redis-check-rdb", *names]
    found = filter(None, map(shutil.which, [chosen] if chosen else names))
    return list({Path(one).resolve(): str(Path(one).absolute()) for one in found}.values())


def _no_server(start: bytes, tried: list[str]) -> errors.Error:
    if writer := _WRITER.search(start):
        needed = f"{(writer[1] or writer[2]).decode()}-server {writer[3].decode()} or later"
    else:
        needed = "a recent " + ("redis-server" if start.startswith(b"REDIS") else "valkey-server")
    refusals = f"; its format is unknown to {', '.join(tried)}" if tried else ""
    return errors.PreconditionError(
        f"this RDB file needs {needed}: install it, or give its path with --server{refusals}"
    )


@contextlib.contextmanager
def _started(program: str, folder: Path, socket: Path) -> Iterator["subprocess.Popen[bytes]"]:
    command = ["redis-server", "--port", "0", "--unixsocket", str(socket), "--save", ""]
    command += ["--databases", str(DATABASES), "--requirepass", PASSWORD]
    with (
        (folder / "log").open("wb") as log,
        subprocess.Popen(
            command,
            executable=program,
            cwd=folder,
            env=os.environ | {"LC_ALL": "C"},  # Redis 7.2 refuses to start with a missing locale
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
        ) as process,
    ):
        try:
            yield process
        finally:
            process.kill()
            process.wait()


def _has_loaded(program: str, process: "subprocess.Popen[bytes]", log: Path) -> bool:
    """Waits for the server. Returns False if it does not know the format."""
    while process.poll() is None:
        if b"ready to accept connections" in log.read_bytes().lower():
            return True
        time.sleep(0.02)
    text = log.read_text(errors="replace")
    if _TOO_NEW.search(text):
        return False
    if process.returncode == -9:
        raise errors.PreconditionError(
            f"{program} was killed while it loaded the RDB file; the data must fit into memory"
        )
    _, _, loading = text.rpartition("Server initialized")
    lines = _WARNING.findall(loading)[:2] or loading.strip().splitlines()[-1:]
    said = repr(" ".join(lines)[:400]) if lines else f"exit status {process.returncode}"
    raise DamagedError(f"{program} cannot load this RDB file: {said}")


def _place(file: BinaryIO, path: str, target: Path) -> None:
    """Links to the file if a server can read it as it is. Otherwise unpacks it."""
    if path != "-" and Path(path).is_file():
        with Path(path).open("rb") as original:
            if _imports.RDB.match(original.read(16)):
                target.symlink_to(Path(path).resolve())
                return
    with _imports.unpacked(file) as (_, content), target.open("wb") as copy:
        shutil.copyfileobj(content, copy)


@contextlib.contextmanager
def served(file: BinaryIO, path: str, start: bytes, server: str | None) -> Iterator[str]:
    """Yields the URL of a server that has loaded the file, whose content begins with `start`."""
    if not (programs := _programs(start, server)):
        raise _no_server(start, [])
    short = None if len(tempfile.gettempdirb()) <= SOCKET_DIRECTORY_MAX else "/tmp"
    with (
        tempfile.TemporaryDirectory(prefix="dkv-") as directory,
        tempfile.TemporaryDirectory(prefix="dkv-", dir=short) as sockets,
    ):
        folder, socket = Path(directory), Path(sockets, "socket")
        _place(file, path, folder / "dump.rdb")
        for program in programs:
            with _started(program, folder, socket) as process:
                if _has_loaded(program, process, folder / "log"):
                    yield f"unix://:{PASSWORD}@{quote(str(socket))}"
                    return
    raise _no_server(start, programs)
