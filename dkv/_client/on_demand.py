"""Lets a client connect at its first call, and again after pytest has moved it.

Calls simply use attributes such as `_native`. While one is missing from the object, a descriptor
of the class creates it. So a connected client runs no check.
"""

import copy
import os
import time
from collections.abc import Callable
from typing import Any

from dkv import _redirect
from dkv._client import gevent as _gevent
from dkv._client import in_worker
from dkv._client.addresses import Target
from dkv._client.drivers import BLOCKING, complete
from dkv._client.interruptions import finishing
from dkv._client.origin import Origin, Settings
from dkv._client.port import Port
from dkv._client.routes import Routes
from dkv._client.server import Scripts
from dkv._timeout import milliseconds
from dkv.channels import _Channels
from dkv.errors import Error, PreconditionError

LOOK_S = 0.005
"""Callers poll for the end of another's attempt. A lock would not work with gevent or a fork."""


class _MadeBy:
    """An attribute that a method of the object sets."""

    def __init__(self, make: Callable[[Any], None]) -> None:
        self._make = make

    def __set_name__(self, owner: type, name: str) -> None:
        self._name = name

    def __get__(self, client: Any, owner: type | None = None) -> Any:
        if client is None:
            return self
        while (value := vars(client).get(self._name, self)) is self:
            self._make(client)
        return value


class OnDemand:
    """A base class of `dkv.Client`: its settings and its connection."""

    def _prepare(self, origin: Origin) -> None:
        self._origin, self._timeout, self._scripts = origin, origin.timeout, Scripts()
        self._is_closed = self._was_closed_by_test = False
        self._attempts: dict[int, list[Error]] = {}  # by process; the list gets the failure
        self._forget_cluster()
        self._renew_ports()
        if origin.follows:
            _redirect.register(self)
            _keep_current()

    def _forget_cluster(self) -> None:
        for name in _MADE:
            vars(self).pop(name, None)
        self._known: Any = None
        self._failed_to_list: dict[str, float] = {}

    def _renew_ports(self) -> None:
        self._channels, self._port = _Channels(self, BLOCKING), Port(self, BLOCKING)

    def _configure(self, settings: Settings | None = None) -> None:
        for name, value in (settings or self._origin.settings())._asdict().items():
            setattr(self, f"_{name}", value)

    @property
    def _is_connected(self) -> bool:
        return "_native" in vars(self)

    def _connect(self) -> None:
        """Simultaneous callers share one attempt, and its failure."""
        while not self._is_connected:
            if self._is_closed:
                raise PreconditionError("this client is closed")
            self._try_connecting()

    def _try_connecting(self) -> None:
        stage, pid = _redirect.stage, os.getpid()
        target, settings = self._origin.resolve()  # a fixture may use this client meanwhile
        own: list[Error] = []

        async def connect() -> None:
            if (attempt := self._attempts.setdefault(pid, own)) is not own:
                while self._attempts.get(pid) is attempt:
                    (_gevent.sleep if _gevent.is_in_greenlet() else time.sleep)(LOOK_S)
                if attempt:
                    raise copy.copy(attempt[0])
            elif not self._is_connected:
                try:
                    self._open(target, settings, stage)
                except Error as error:
                    own.append(copy.copy(error))
                    raise

        def end() -> None:
            if self._attempts.get(pid) is own:
                del self._attempts[pid]

        complete(finishing(connect, end))

    def _open(self, target: Target, settings: Settings, stage: _redirect.Stage | None) -> None:
        if _redirect.FROM_WORLD in os.environ:  # a program would retry after a dkv.Error
            raise RuntimeError(
                "a program in a simulated world has started this process, so it must not use a "
                "real cluster: use world.spawn instead of another process"
            )
        seeds, files, login, database = target
        native = _gevent.connect(seeds, milliseconds(self._timeout), 0, files, login, database)
        name, _, _, members, *_, cluster_id = native.map()
        given = [] if "://" in seeds else [seed.strip(" ") for seed in seeds.split(",")]
        routes = Routes(given, cluster_id, members)
        if self._is_closed or (self._origin.follows and stage is not _redirect.stage):
            native.close()
            return
        try:
            self._origin.arrive(target, settings, cluster_id or name)
        except Error:
            native.close()
            raise
        self._configure(settings)
        self._origin.cuts.follow(self, native)
        self._routes, self._files, self._login, self._native = routes, files, login, native

    def _connect_for_call(self) -> None:
        try:
            self._connect()
        except Error as error:
            error.outcome = "not applied"
            raise

    def _refuse_calls(self) -> None:
        if not self._is_closed:
            self._is_closed, self._was_closed_by_test = True, _redirect.stage is not None

    def _disconnect(self) -> None:
        self._channels.close()
        self._port.close()
        if native := vars(self).get("_native"):
            native.close()

    def _follow(self, has_moved: bool) -> None:
        """See `dkv._redirect.Follower`."""
        if self._was_closed_by_test or (has_moved and not self._is_closed):
            # The first call of an unconnected client may be what is setting up the fixture.
            if self._is_connected or self._is_closed:
                self._disconnect()
                self._renew_ports()
            self._is_closed = self._was_closed_by_test = False
            self._forget_cluster()

    _write: Any = _MadeBy(_configure)
    _read: Any = _MadeBy(_configure)
    _has_default_write: Any = _MadeBy(_configure)
    _has_default_read: Any = _MadeBy(_configure)
    _max_value: Any = _MadeBy(_configure)
    _database: Any = _MadeBy(_configure)

    _native: Any = _MadeBy(_connect_for_call)
    _routes: Any = _MadeBy(_connect_for_call)
    _files: Any = _MadeBy(_connect_for_call)
    _login: Any = _MadeBy(_connect_for_call)


_MADE = tuple(name for name, member in vars(OnDemand).items() if isinstance(member, _MadeBy))


def _keep_current() -> None:
    in_worker.keep_current(OnDemand, (*_MADE, "_channels", "_port", "_known", "_is_closed"))


if hasattr(os, "register_at_fork"):  # not on Windows
    os.register_at_fork(after_in_child=_keep_current)
