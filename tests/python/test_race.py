"""Connecting to a host with several addresses."""

import contextlib
import selectors
import socket

import pytest

from dkv._client import race, sockets


class LateSelector(selectors.PollSelector):
    """Reports an attempt only after the next has begun, as with Windows or a distant host."""

    def select(self, timeout):
        return super().select()[:1] if len(self.get_map()) > 1 else []


def test_it_ends_when_all_addresses_have_refused_however_slowly(monkeypatch):
    monkeypatch.setattr(sockets, "selector", LateSelector)
    monkeypatch.setattr(race, "TURN_S", 0)
    with socket.socket() as first, socket.socket() as second:
        found = []
        for closed in (first, second):
            closed.bind(("127.0.0.1", 0))
            found += socket.getaddrinfo(*closed.getsockname(), type=socket.SOCK_STREAM)
        with (
            contextlib.closing(race.Race(found)) as attempts,
            pytest.raises(ConnectionRefusedError),
        ):
            any(attempts.advance() for _ in range(100))
