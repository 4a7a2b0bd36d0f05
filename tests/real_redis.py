"""Starts a real Redis for a test."""

import contextlib
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from processes import free_ports, wait_until

# Debian's redis-server is a link to this program of redis-tools, and comes with a system service.
SERVER = shutil.which("redis-server") or shutil.which("redis-check-rdb")

needed = pytest.mark.skipif(not SERVER, reason="needs redis-tools")


@contextlib.contextmanager
def running(directory: Path, *options: str) -> Iterator[int]:
    """Yields its port on 127.0.0.1."""
    log = directory / "log"
    with free_ports(1) as (port,), log.open("w") as output:
        command = [
            "redis-server",
            "--port",
            str(port),
            "--bind",
            "127.0.0.1",
            "--save",
            "",
            *options,
        ]
        with subprocess.Popen(command, executable=SERVER, cwd=directory, stdout=output) as process:
            try:
                wait_until(lambda: "Ready to accept" in log.read_text(), "Redis listens")
                yield port
            finally:
                process.kill()
