"""The versions of dkv-node on a deployment's machines."""

import contextlib
import re
import subprocess
from collections.abc import Iterable, Sequence
from pathlib import Path

from dkv._cluster import wheels
from dkv._cluster.parallel import each
from dkv._cluster.remote import Remote
from dkv.errors import Error, PreconditionError

FETCHED = f"{wheels.FOLDER}/fetched/dkv-node"


def order(version: str) -> list[int]:
    """A key for sorting.

    >>> order("0.10.0") > order("0.9.1")
    True
    """
    return [int(digits) for digits in re.findall(r"\d+", version)[:3]]


def versions(processes: Iterable[Remote]) -> dict[Remote, str]:
    """Leaves out machines that are down, or have no program that works."""

    def ask(process: Remote) -> tuple[Remote, str]:
        with contextlib.suppress(Error):
            return process, process.version() if process.state != "unreachable" else ""
        return process, ""

    return {process: version for process, version in each(ask, processes) if version}


def downgraded(staged: Sequence[Remote], *, allowed: bool) -> list[str]:
    """The nodes whose staged program is older. Raises `PreconditionError` unless `allowed`."""
    present = versions(staged)
    newer = [one for one, found in present.items() if order(found) > order(one.staged_version)]
    if newer and not allowed:
        each(Remote.unstage, staged)
        version = newer[0].staged_version
        listed = ", ".join(f"{one} has {present[one]}" for one in newer)
        raise PreconditionError(
            f"{listed}, and this would install the older {version}: upgrade your own dkv, or name "
            "a newer wheel. To roll back on purpose, run `dkv deploy` with --downgrade",
            nodes=[one.id for one in newer],
        )
    return [one.id for one in newer]


def of_members(members: Iterable[Remote], wheel: Path | None, directory: Path) -> Path:
    """A program with the members' latest version. It comes from a machine if necessary."""
    present = versions(members)
    if not present:
        return wheels.program(wheel if wheel and wheel.exists() else None)
    source = max(present, key=lambda one: order(present[one]))
    with contextlib.suppress(Error, OSError):  # it may be missing, or for another system
        own = wheels.program(wheel)
        said = subprocess.run([own, "--version"], capture_output=True, text=True).stdout
        if present[source] in said.split():
            return own
    file = directory / FETCHED
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(source.fetch_program())
    file.chmod(0o755)
    return file
