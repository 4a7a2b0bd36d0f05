"""Finds out whether the source of `dkv import --follow` has all the writes of its primary.

A replica cannot tell by itself: it reports its link as up for a minute after the link has gone
silent, and knows nothing about writes that are still in flight. So the import asks the primary
for its replication offset, and waits until the replica has applied that much of the same history.

If the primary cannot be asked, its heartbeat has to do: it adds a PING to the replication stream
every ten seconds. A PING that arrives alone shows that the link works and has no backlog.
"""

import ipaddress
import time

from dkv import errors
from dkv._transfer._command_counts import read_calls
from dkv._transfer._redis_connection import Connection

PAUSE_S = 0.02

PING_BYTES = len(b"*1\r\n$4\r\nping\r\n")

HEARTBEAT_S = 60.0
"""By default, a replica gives its link up after this time."""

CHAIN_MAX = 8
"""A replica may follow another replica. A longer chain is taken for a cycle."""


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def _upstream_host(replica_host: str, named: str) -> str:
    """A loopback address in the INFO of another machine means that machine."""
    return replica_host if _is_loopback(named) and not _is_loopback(replica_host) else named


class Primary:
    """The server that takes the application's writes. Usually this is the source itself."""

    def __init__(self, source: Connection) -> None:
        """Raises an error if neither a replica nor the import can reach the replica's primary."""
        self._source = source
        self._is_source = source.info.get("role") != "slave"
        self._info: dict[str, str] = {}
        self.calls: dict[str, int] = {}
        """Its command counts, unless it is the source. A replica sees only effects of writes."""

        self.obstacle: str | None = None
        """Why the primary is not asked any more."""

        self._has_heartbeat = False
        if not self._is_source:
            self._update()
        if self.obstacle and (problem := self._lag()):
            raise errors.PreconditionError(
                f"{problem}, so --follow could not verify that it has all writes: import the "
                "primary; if that is lost, send REPLICAOF NO ONE to the replica first"
            )

    @property
    def info(self) -> dict[str, str]:
        """Its latest answer to INFO."""
        return self._source.info if self._is_source else self._info

    def _problem(self, clause: str) -> str:
        return f"{self._source.name} is a replica {clause}"

    def _ask(self) -> str | None:
        """Updates `info` and `calls`, or says why it cannot."""
        import redis

        host, info = self._source.host, self._source.info
        for _ in range(CHAIN_MAX):
            if not info.keys() >= {"master_host", "master_port"}:
                break
            host, port = _upstream_host(host, info["master_host"]), int(info["master_port"])
            try:
                with self._source.neighbour(host, port) as server:
                    info, calls = server.info, read_calls(server)
            except (redis.RedisError, errors.Error) as error:
                return self._problem(f"whose primary {host}:{port} does not answer INFO ({error})")
            if info.get("role") == "master" and "master_repl_offset" in info:
                self._info, self.calls = info, calls
                return None
        return self._problem("whose primary cannot be found")

    def _update(self) -> None:
        if self.obstacle:
            return
        is_first = not self._info
        self.obstacle = self._ask()
        history = self._source.info.get("master_replid")
        if is_first and not self.obstacle and self._info.get("master_replid") != history:
            self.obstacle = self._problem("whose primary's address leads to another server here")
            self.calls = {}
        if self.obstacle:
            self._info = {}

    def _offset(self) -> int:
        return int(self._source.info.get("slave_repl_offset", -1))

    def _lag(self) -> str | None:
        own = self._source.info
        if self.obstacle:
            is_up = own.get("master_link_status") == "up"
            return None if is_up else self._problem("that has lost its primary")
        if own.get("master_replid") != self._info.get("master_replid"):
            return self._problem("whose primary has another replication history")
        missing = int(self._info["master_repl_offset"]) - self._offset()
        if missing <= 0:
            return None
        if own.get("master_link_status") != "up":
            return self._problem("that has lost its primary")
        return self._problem(f"that trails its primary by {missing:,} bytes")

    def wait_for_source(self, patience_s: float) -> str | None:
        """Waits until the source has every write that preceded the call, or says why it may not.

        With an `obstacle`, this checks only the link; `wait_for_heartbeat` does the rest.
        """
        if self._is_source:
            return None
        deadline = time.monotonic() + patience_s
        self._source.check()  # it may have another primary by now
        self._update()
        while True:
            is_late = time.monotonic() >= deadline
            self._source.check()
            if not (problem := self._lag()) or is_late:
                return problem
            time.sleep(PAUSE_S)

    def wait_for_heartbeat(self) -> str | None:
        """The same for a primary that cannot be asked, once its writers have stopped."""
        deadline = time.monotonic() + HEARTBEAT_S
        while self.obstacle and not self._has_heartbeat:
            if problem := self._lag():
                return problem
            if time.monotonic() >= deadline:
                return self._problem("whose primary is silent, or still sends writes")
            before = self._offset()
            time.sleep(PAUSE_S)
            self._source.check()
            received = int(self._source.info.get("slave_read_repl_offset", self._offset()))
            self._has_heartbeat = received == self._offset() == before + PING_BYTES
        return None
