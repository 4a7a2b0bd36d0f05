"""Finds the clusters that `dkv up` runs on this machine.

Each cluster has a file in the user's state directory. The file is named after the process of `dkv
up` and locked while this process lives. If a file is not locked, its process was killed.

A user whose home directory is missing or closed, as in many containers and services, gets a
private state directory among the temporary files.
"""

import contextlib
import json
import os
import select
import socket
from collections.abc import Iterator
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import TextIO

from dkv import _workers
from dkv.errors import InvalidArgumentError, UnavailableError


@dataclass(frozen=True, slots=True)
class Running:
    """A cluster that `dkv up` has started."""

    pid: int
    addresses: str
    """The addresses of its nodes, as `dkv.connect` takes them."""

    directory: str
    tls: str | None = None
    """The directory of the files that its clients need, see `dkv.tls`. None: no encryption."""

    def order(self, action: str, *nodes: str) -> None:
        """Lets `dkv up` do this, see `Orders`. Raises `OSError` if it has ended."""
        descriptor = os.open(_orders_file(self.pid), os.O_WRONLY | os.O_NONBLOCK)
        with os.fdopen(descriptor, "w") as file:
            file.write(" ".join((action, *nodes)) + "\n")

    @classmethod
    def _read(cls, file: Path) -> "Running":
        return cls(**json.loads(file.read_text()))


def directory() -> Path:
    """The directory of the files. Raises `OSError` if this user can have none."""
    with contextlib.suppress(RuntimeError):  # this user has no home directory
        state = os.environ.get("XDG_STATE_HOME") or Path.home() / ".local" / "state"
        if _is_usable(usual := Path(state, "dkv", "running")):
            return usual
    return _temporary_state() / "running"


def _is_usable(path: Path) -> bool:
    """Whether this process can read the directory, or else create it."""
    for place in (path, *path.parents):
        with contextlib.suppress(OSError):
            if place.is_dir():
                needs = os.X_OK | (os.R_OK if place is path else os.W_OK)
                return os.access(place, needs, effective_ids=os.access in os.supports_effective_ids)
            if place.exists():
                break
    return False


def _temporary_state() -> Path:
    import tempfile  # few programs need its imports

    if not hasattr(os, "geteuid"):  # on Windows, each user has their own temporary directory
        return Path(tempfile.gettempdir(), "dkv")
    path = Path(tempfile.gettempdir(), f"dkv-state-{os.geteuid()}")
    path.mkdir(mode=0o700, exist_ok=True)
    found = path.lstat()
    if found.st_uid != os.geteuid() or found.st_mode & 0o022:  # they could name their own cluster
        raise PermissionError(f"other users can write to {path}: remove it, or set XDG_STATE_HOME")
    return path


def _orders_file(pid: int) -> Path:
    return directory() / f"{pid}.orders"


class Orders:
    """What other commands want `dkv up` to do: lines such as "kill n2", through a named pipe.

    `file` is the open file that describes the cluster, `entry` its content.
    """

    def __init__(self, file: TextIO, entry: Running) -> None:
        self._file = file
        self._entry = entry
        self._path = _orders_file(os.getpid())
        self._path.unlink(missing_ok=True)
        os.mkfifo(self._path, 0o600)
        # Also open for writing, so that the pipe does not end with its first writer.
        self._descriptor = os.open(self._path, os.O_RDWR | os.O_NONBLOCK)

    def wait(self, seconds: float) -> list[list[str]]:
        """The words of the orders that have come, or that come within this time."""
        if not select.select([self._descriptor], [], [], seconds)[0]:
            return []
        return [line.split() for line in os.read(self._descriptor, 65536).decode().splitlines()]

    def announce(self, addresses: str) -> None:
        """Lets other commands find the cluster at other addresses."""
        self._entry = replace(self._entry, addresses=addresses)
        # With one call, so that nobody reads half of it. Spaces replace a longer former text.
        text = json.dumps(asdict(self._entry)).ljust(os.fstat(self._file.fileno()).st_size)
        os.pwrite(self._file.fileno(), text.encode(), 0)

    def close(self) -> None:
        """Removes the pipe."""
        self._path.unlink(missing_ok=True)
        os.close(self._descriptor)


@contextlib.contextmanager
def announce(addresses: str, data: Path, tls: Path | None = None) -> Iterator[Orders]:
    """Lets other commands find the cluster until the block ends. Raises `OSError`."""
    import fcntl  # Windows lacks it

    entry = Running(os.getpid(), addresses, str(data), None if tls is None else str(tls))
    directory().mkdir(parents=True, exist_ok=True)
    file = directory() / f"{entry.pid}.json"
    unfinished = file.with_suffix(".new")
    with unfinished.open("w") as locked:
        fcntl.flock(locked, fcntl.LOCK_EX | fcntl.LOCK_NB)
        json.dump(asdict(entry), locked)
        locked.flush()
        unfinished.rename(file)
        try:
            with contextlib.closing(Orders(locked, entry)) as orders:
                yield orders
        finally:
            file.unlink(missing_ok=True)


def clusters() -> tuple[list[Running], list[Running]]:
    """The running clusters, and those whose `dkv up` was killed. The oldest come first."""
    alive: list[Running] = []
    ended: list[Running] = []
    try:
        files = sorted(directory().glob("*.json"), key=_age)
    except OSError:  # `dkv up` cannot have written any
        files = []
    for file in files:
        with contextlib.suppress(OSError, ValueError, TypeError, ImportError):
            (alive if _is_locked(file) else ended).append(Running._read(file))
    return alive, ended


def is_barred() -> bool:
    """Whether a test must not reach the cluster of the environment; see _pytest_plugin.py."""
    given = os.environ.get("DKV_CONNECT")
    is_allowed = given and given == os.environ.get("DKV_TEST_ALLOWS")
    return os.environ.get("DKV_TEST_AVOIDS") == f"({given or ''})" and not is_allowed


def addresses(example: str = 'dkv.connect("{}")') -> str:
    """The addresses in DKV_CONNECT, or else the addresses of the only running cluster.

    `example` shows in error messages how the user can name a cluster instead.

    Raises `UnavailableError` if no cluster is running, `InvalidArgumentError` if several are.
    """
    _workers.follow()
    given = os.environ.get("DKV_CONNECT")
    if is_barred():
        raise InvalidArgumentError(
            "this test uses the fixture dkv_cluster, but would connect to another cluster here: "
            "let the fixture that connects depend on dkv_cluster. Your own dkv_cluster must yield "
            "a dkv.Cluster or set DKV_CONNECT, and can use cluster.client() until then"
        )
    if given:
        return given
    alive, ended = clusters()
    if len(alive) == 1:
        return alive[0].addresses
    if alive:
        raise InvalidArgumentError(
            f"{len(alive)} clusters are running; choose one as shown here, or with the environment "
            f"variable DKV_CONNECT:\n{describe(alive, example)}"
        )
    was = "".join(
        f"; the last one (process {one.pid}) did not stop cleanly and left {one.directory}"
        for one in ended[-1:]
    )
    raise UnavailableError(
        f"no cluster is running{was}; start one with `dkv up`, or choose one with "
        f"{example.format('HOST:PORT,...')} or the environment variable DKV_CONNECT"
    )


def tls_of(seeds: str) -> str | None:
    """The `Running.tls` of the cluster to which one of these addresses belongs."""
    wanted = {seed for seed in seeds.split(",") if seed.startswith("127.")}
    if not wanted:
        return None
    with_tls = (one for one in clusters()[0] if one.tls)
    return next((one.tls for one in with_tls if wanted & set(one.addresses.split(","))), None)


def describe(some: list[Running], example: str) -> str:
    """Describes each cluster in one line."""
    return "\n".join(
        f"  {example.format(one.addresses.split(',')[0])}   process {one.pid}, in {one.directory}"
        for one in some
    )


def forget(ended: Running) -> None:
    """Removes the file of a cluster that has ended, unless the directory is read-only."""
    with contextlib.suppress(OSError):
        (directory() / f"{ended.pid}.json").unlink(missing_ok=True)
        _orders_file(ended.pid).unlink(missing_ok=True)


def listens(address: str, timeout: float = 1) -> bool:
    """Whether a process listens at "host:port"."""
    host, _, port = address.rpartition(":")
    with contextlib.suppress(OSError):
        socket.create_connection((host.strip("[]"), int(port)), timeout).close()
        return True
    return False


def _age(file: Path) -> float:
    with contextlib.suppress(OSError):
        return file.stat().st_mtime
    return 0


def _is_locked(file: Path) -> bool:
    import fcntl  # Windows lacks it

    with file.open() as opened:
        try:
            fcntl.flock(opened, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
    return False
