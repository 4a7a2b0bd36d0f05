"""Lets the processes that pytest has started follow its tests, as its own clients do.

A new process inherits the environment that names a test's cluster. But a fork server, or a worker
that joblib reuses, keeps the environment of its start. So pytest, the *leader*, appends a line of
JSON to a file whenever clients must move. All its descendants are *workers*, and find the name of
that file in the environment. They check its size before a client without an address does anything.

Each *period* between two moves has a number: the size of the file after the period's first line.
A worker keeps its own environment during the period in which it was started, because the test may
have chosen that, and in tests without `dkv_cluster`. Otherwise it takes the one in the last line.

The file exists only once a test has used the fixture. Like the plugin, this module loads nothing
of weight.
"""

import contextlib
import json
import os
import sys
import threading
import warnings
import weakref
from pathlib import Path
from typing import NamedTuple

from dkv import _redirect

VARIABLES = (
    "DKV_CONNECT",
    "DKV_TLS",
    "DKV_USER",
    "DKV_PASSWORD",
    "DKV_PASSWORD_FILE",
    "DKV_TEST_ALLOWS",
)
"""Those that a fixture's cluster replaces."""

Environment = dict[str, str | None]

_FILE, _PERIOD = "DKV_TEST_FILE", "DKV_TEST_PERIOD"
_PASSED_ON = (*VARIABLES, "DKV_TEST_AVOIDS")
_LINE_MAX = 1 << 17

_BARRED: Environment = {
    **dict.fromkeys(_PASSED_ON),
    "DKV_CONNECT": "none",  # if it were unset, an application's .env file would fill it in
    "DKV_TEST_AVOIDS": "(none)",
}


def present(names: tuple[str, ...] = VARIABLES) -> Environment:
    """The values of these variables."""
    return {name: os.environ.get(name) for name in names}


def apply(environment: Environment) -> None:
    """Sets variables, and removes those that are None."""
    for name, value in environment.items():
        if value is None:
            os.environ.pop(name, None)
        else:
            os.environ[name] = value


def _described(cluster: _redirect.AnyCluster) -> _redirect.Description:
    tls = str(cluster.tls) if cluster.tls else None
    return _redirect.Description(cluster.addresses, tls, bool(cluster.users))


def _multiprocessing_children() -> set[int]:
    """The pids of its workers, which include joblib's and Dask's, and of its fork server."""
    module = sys.modules.get("multiprocessing")
    pids = {child.pid for child in module.active_children()} if module else set()
    server = getattr(sys.modules.get("multiprocessing.forkserver"), "_forkserver", None)
    return pids | {pid} if (pid := getattr(server, "_forkserver_pid", None)) else pids


class _Line(NamedTuple):
    """Tells workers which cluster to use."""

    environment: Environment | None = None
    """None: they keep their own."""

    is_in_test: bool = False
    cluster: _redirect.Description | None = None
    period: int = 0
    """0: this line begins a period."""


class Leader:
    """The part of a pytest session. Create it before anything can start a worker."""

    def __init__(self, directory: str) -> None:
        self._path = Path(directory, f"dkv-test-{os.urandom(12).hex()}")
        self._before, self._former_worker = present((_FILE, _PERIOD)), worker
        self._latest, self._older = _Line(), _multiprocessing_children()
        self._lines: weakref.WeakKeyDictionary[_redirect.Stage, _Line] = weakref.WeakKeyDictionary()
        apply({_FILE: str(self._path), _PERIOD: None})
        _become(self, None)

    def warn_of_older_workers(self) -> None:
        """Those from before `pytest.main()` do not know the file."""
        if self._older and (pids := self._older & _multiprocessing_children()):
            warnings.warn(
                f"the processes {sorted(pids)} are older than this run of pytest, so their workers "
                "may use the real dkv cluster: run pytest in a new process",
                RuntimeWarning,
                stacklevel=2,
            )

    def resume(self) -> None:
        """For plugins that run each test in the child of a fork."""
        _become(self, None)

    def free(self) -> None:
        """Lets workers use the cluster of their own environment."""
        self._publish(_Line())

    def bar(self, is_in_test: bool) -> None:
        """Leaves workers without any cluster."""
        self._publish(_Line(_BARRED, is_in_test))

    def point_to(self, stage: _redirect.Stage) -> None:
        """Gives workers the environment that this process had at the start of the stage."""
        if (line := self._lines.get(stage)) is None:
            cluster = None if stage.cluster is None else _described(stage.cluster)
            line = _Line(present(_PASSED_ON), True, cluster)
            self._latest = self._lines[stage] = line._replace(period=self._append(line))
        else:
            self._publish(line)

    def _publish(self, line: _Line) -> None:
        if line != self._latest:
            self._append(line)
            self._latest = line

    def _append(self, line: _Line) -> int:
        """Returns the period."""
        descriptor = os.open(self._path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
        with os.fdopen(descriptor, "ab", buffering=0) as file:
            file.write(json.dumps(line).encode() + b"\n")
            period = line.period or os.fstat(descriptor).st_size
        os.environ[_PERIOD] = str(period)
        return period

    def close(self) -> None:
        """Ends the session."""
        with contextlib.suppress(OSError):
            self._path.unlink()
        apply(self._before)
        _become(None, self._former_worker)


class _Worker:
    """The part of any other process."""

    def __init__(self, path: str, period: str | None = None) -> None:
        self._path, self._period = path, period
        self._size = 0  # of the file, when this process last obeyed it
        self._own: Environment | None = None  # set aside while the leader's is in effect
        self._is_moving = False
        self.mutex = threading.RLock()

    def follow(self) -> None:
        """Obeys the last line. Other threads wait until all clients have moved."""
        if self._measure() == self._size:
            return
        with self.mutex:
            if self._is_moving or (size := self._measure()) == self._size:
                return
            try:
                self._is_moving = True  # clients call `follow` as they disconnect
                self._obey(self._read(size), size)
                self._size = size
            finally:
                self._is_moving = False

    def _measure(self) -> int:
        try:
            return os.stat(self._path).st_size  # noqa: PTH116, because each call pays for it
        except OSError:
            return 0

    def _read(self, size: int) -> _Line:
        if not size:  # the session has ended
            return _Line()
        try:
            with Path(self._path).open("rb") as file:
                start = file.seek(max(0, size - _LINE_MAX))
                line = _Line(*json.loads(file.read(size - start).splitlines()[-1]))
        except (OSError, ValueError):  # this worker has another user, or the line is unfinished
            return _Line(_BARRED, True)
        return line._replace(cluster=line.cluster and _redirect.Description(*line.cluster))

    def _obey(self, line: _Line, size: int) -> None:
        period = str(line.period or size)
        own = self._own or present((*_PASSED_ON, _PERIOD))
        if line.environment is None or own[_PERIOD] == period:
            apply(own)
            self._own = None
        else:
            self._own = own
            apply(line.environment | {_PERIOD: period})
        if period != self._period:
            stage = _redirect.Stage(line.cluster) if line.is_in_test or self._own else None
            # A test may have left this process running, and exit handlers run after the last test.
            is_left_over = bool(own["DKV_TEST_AVOIDS"] or (not size and _redirect.stage))
            _redirect.announce(stage, holds=is_left_over)
            self._period = period


_leader: Leader | None = None

worker = _Worker(os.environ[_FILE]) if _FILE in os.environ else None
"""None unless pytest has started this process."""


def _become(leader: Leader | None, new_worker: _Worker | None) -> None:
    global _leader, worker
    _leader, worker = leader, new_worker


def follow() -> None:
    """Moves the environment and the clients of a worker to the present test."""
    if worker:
        worker.follow()


def _after_fork() -> None:
    if _leader:
        _become(None, _Worker(str(_leader._path), os.environ.get(_PERIOD)))
    elif worker:
        worker.mutex, worker._is_moving = threading.RLock(), False


if hasattr(os, "register_at_fork"):  # not on Windows
    os.register_at_fork(after_in_child=_after_fork)
