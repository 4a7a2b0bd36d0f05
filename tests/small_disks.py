"""Small file systems in memory, for tests that fill a disk."""

import contextlib
import subprocess

import pytest


@contextlib.contextmanager
def mounted(path, mib):
    """Makes the directory, with a file system of its own. Skips the test if that is not allowed."""
    path.mkdir(parents=True)
    command = ["mount", "-t", "tmpfs", "-o", f"size={mib}m", "tmpfs", str(path)]
    done = subprocess.run(command, capture_output=True, text=True)
    if done.returncode != 0:
        pytest.skip(f"this user cannot mount a small disk: {done.stderr.strip()}")
    try:
        yield path
    finally:
        subprocess.run(["umount", "--lazy", str(path)], check=True)
