"""Starts a real HAProxy for a test. HAPROXY may name the program."""

import contextlib
import os
import shutil
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from processes import wait_until

PROGRAM = shutil.which(os.environ.get("HAPROXY", "haproxy"), path=os.environ["PATH"] + ":/usr/sbin")

needed = pytest.mark.skipif(not PROGRAM, reason="needs haproxy")


@contextlib.contextmanager
def running(directory: Path, port: int, *arguments: str) -> Iterator[Path]:
    """Waits until it listens at this port of 127.0.0.1, and yields its log."""
    log = directory / "haproxy.log"

    def listens() -> bool:
        assert process.poll() is None, log.read_text()
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with (
        log.open("w") as output,
        subprocess.Popen([PROGRAM, *arguments], cwd=directory, stderr=output) as process,
    ):
        try:
            wait_until(listens, "HAProxy listens")
            yield log
        finally:
            process.kill()
