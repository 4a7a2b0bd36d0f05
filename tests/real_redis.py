"""Starts a real Redis for a test: the system's, or a later one or Valkey from conda-forge."""

import contextlib
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from conda_forge import Program
from processes import free_ports, wait_until

# Debian's redis-server is a link to this program of redis-tools, and comes with a system service.
SERVER = shutil.which("redis-server") or shutil.which("redis-check-rdb")
REDIS_7_4 = Program("redis-server", "redis-server=7.4", "redis74")
REDIS_8 = Program("redis-server", "redis-server>=8.4,<9", "redis8")
VALKEY = Program("valkey-server", "valkey-server>=9,<10", "valkey")

needed = pytest.mark.skipif(not SERVER, reason="needs redis-tools")
needs_7_4 = pytest.mark.skipif(not REDIS_7_4.is_available, reason="needs micromamba for Redis 7.4")
needs_8 = pytest.mark.skipif(not REDIS_8.is_available, reason="needs micromamba for Redis 8")
needs_valkey = pytest.mark.skipif(not VALKEY.is_available, reason="needs micromamba for Valkey")


@contextlib.contextmanager
def running(directory: Path, *options: str, server: Program | None = None) -> Iterator[int]:
    """Yields its port on 127.0.0.1."""
    program = server.install() if server else SERVER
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
        with subprocess.Popen(command, executable=program, cwd=directory, stdout=output) as process:
            try:
                wait_until(lambda: "Ready to accept" in log.read_text(), "Redis listens")
                yield port
            finally:
                process.kill()
