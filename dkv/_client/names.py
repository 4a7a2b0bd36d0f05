"""Connects to a host without waiting for DNS, by rules 1 and 2 of csrc/net/rpc/names.h."""

import contextlib
import os
import socket
import threading
import time
from collections.abc import Generator
from typing import Any

from dkv._client.race import Race

PATIENCE_S = 0.1
"""When a lookup is so old, connections use the last answer."""

HOPE_S = 1.0
"""The same for a connection for which that answer has failed."""

NAMES_MAX = 4096

_DENIALS = (socket.EAI_NONAME, getattr(socket, "EAI_NODATA", socket.EAI_NONAME))

Steps = Generator[Race | None, None, socket.socket]
"""An attempt to connect. Instead of waiting, it yields its race, or None if it must be polled."""


class _Lookup:
    """Runs on its own thread. `found` is the last answer for the host until there is a new one."""

    def __init__(self, host: str, found: list[Any]) -> None:
        self.found, self.began, self.pid = found, time.monotonic(), os.getpid()
        self.error: tuple[Any, ...] = ()
        self.is_done = False
        try:
            threading.Thread(target=self._run, args=(host,), name="dkv", daemon=True).start()
        except RuntimeError:  # the interpreter is exiting
            self._run(host)

    def _run(self, host: str) -> None:
        try:
            self.found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
        except OSError as error:
            self.error = error.args
        finally:
            self.is_done = True

    def wait(self, age_s: float) -> Generator[None, None, None]:
        """Until it is done, or so old if there is an earlier answer."""
        while not self.is_done and (not self.found or time.monotonic() < self.began + age_s):
            yield

    def places(self, port: int) -> list[Any]:
        """Like the result of `getaddrinfo`."""
        if not self.found or (self.error and self.error[0] in _DENIALS):
            raise socket.gaierror(*self.error)
        return [(*one[:4], (one[4][0], port, *one[4][2:])) for one in self.found]


_lookups: dict[str, _Lookup] = {}


def _look_up(host: str) -> _Lookup:
    last = _lookups.get(host)
    if last and not last.is_done and last.pid == os.getpid():
        return last
    if not last and len(_lookups) >= NAMES_MAX:
        _lookups.clear()
    lookup = _lookups[host] = _Lookup(host, last.found if last else [])
    return lookup


def split(address: str) -> tuple[str, int]:
    """The host, without brackets, and the port."""
    host, _, port = address.rpartition(":")
    return host.strip("[]"), int(port)


def as_ip(address: str) -> list[Any]:
    """The result of `getaddrinfo` if the host is an IP address, otherwise nothing."""
    with contextlib.suppress(socket.gaierror):
        flags = socket.AI_NUMERICHOST
        return socket.getaddrinfo(*split(address), type=socket.SOCK_STREAM, flags=flags)
    return []


def connect(address: str) -> Steps:
    """Returns a non-blocking socket, or raises `OSError`."""
    if found := as_ip(address):
        with contextlib.closing(Race(found)) as race:
            while not (connected := race.advance()):
                yield race
            return connected
    host, port = split(address)
    lookup = _look_up(host)
    yield from lookup.wait(PATIENCE_S)
    while True:
        found = lookup.found
        try:
            with contextlib.closing(Race(lookup.places(port))) as race:
                while found == lookup.found:
                    if connected := race.advance():
                        return connected
                    yield race
        except OSError:
            yield from lookup.wait(HOPE_S)
            if found == lookup.found:
                raise
