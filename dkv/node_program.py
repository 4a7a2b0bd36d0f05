"""Finds and runs the dkv-node executable of this package."""

import os
import sys
from pathlib import Path
from typing import NoReturn

from dkv.errors import PreconditionError


def needs_linux(what: str) -> PreconditionError:
    """The error for a part that the wheel without compiled code lacks."""
    return PreconditionError(
        f"{what} needs dkv's wheel for Linux with glibc, and this one has only the client. Use the "
        "container: `docker run -p 127.0.0.1:7001:7001 -p 127.0.0.1:8001:8001 dkv-node --insecure` "
        "starts a node, and `docker run --entrypoint dkv dkv-node ...` runs any command; "
        "docs/containers.md shows how to build it"
    )


def is_portable() -> bool:
    """Whether this is the wheel without compiled code."""
    return Path(__file__).with_name("_core.py").exists()


def path() -> Path:
    """The path of the executable. The environment variable DKV_NODE can name another one.

    Raises `PreconditionError` if it has not been built, or if this wheel has none.
    """
    if not os.environ.get("DKV_NODE") and is_portable():
        raise needs_linux("running a node")
    found = Path(os.environ.get("DKV_NODE") or Path(__file__).parent / "bin" / "dkv-node")
    if not os.access(found, os.X_OK):
        raise PreconditionError(f"there is no program {found}; build it with: make")
    return found


def main() -> NoReturn:
    """The command `dkv-node` of a Python environment: replaces this process by the executable."""
    try:
        program = path()
    except PreconditionError as error:
        sys.exit(f"dkv-node: {error}")
    os.execv(program, [str(program), *sys.argv[1:]])
