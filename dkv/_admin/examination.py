"""Collects what the checks of `dkv doctor` judge, with requests that version 0.4.0 answers too.

A node that fails is recorded and not asked again, so a hung node costs one timeout.
"""

import contextlib
import re
import socket
import time
from base64 import b64decode
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING

from dkv._admin import backup_watch, restart
from dkv._client.client_port import Ports
from dkv._client.drivers import BLOCKING, complete
from dkv._client.sockets import tls_context
from dkv.errors import Error
from dkv.results import NodeStatus
from dkv.ring import Member

if TYPE_CHECKING:
    from dkv._admin.admin import Admin

VISITS_AT_ONCE = 32
SATURATED = 0.7  # of a core
LOAD_S = 1.0


@dataclass
class Visit:
    """What a new connection to a node has shown."""

    error: str = ""
    expires: float | None = None
    """When the certificate that the node presents expires, in seconds since 1970."""

    ahead_s: float = 0
    """How far the node's time is certainly ahead of this computer's; negative if it is behind."""


class Examination:
    """The facts about one cluster."""

    def __init__(self, client: "Admin", timeout_ms: int) -> None:
        self._client, self._timeout_ms = client, timeout_ms
        self.files, self.has_users = client._files, client._native.has_users()
        self.answers: dict[str, NodeStatus] = {}
        self.failures: dict[str, Error] = {}
        restart.survey(client, self._ask)  # idle nodes compare neither links nor clocks
        self.map = client._map()
        members = [one for one in self.map.ring.members if one.id in self.answers]
        with ThreadPoolExecutor(VISITS_AT_ONCE) as pool:
            self.visits = dict(
                zip((one.id for one in members), pool.map(self._visit, members), strict=True)
            )
        self.skews_ms = self._skews()
        self.backups: list[backup_watch.Watched] | None
        try:
            self.backups = backup_watch.read(client, timeout_ms / 1000) if self.level >= 5 else None
        except Error:
            self.backups = backup_watch.from_metrics(self.answers) or None
        self.is_restoring = False
        with contextlib.suppress(Error):  # also if the key is missing
            client.get(backup_watch.MARKER, timeout=timeout_ms / 1000)
            self.is_restoring = True
        self.saturated = self._saturated()
        """The share of a core that each saturated node uses."""

    @property
    def level(self) -> int:
        """The cluster's feature level."""
        return max((one.get("feature_level", 1) for one in self.answers.values()), default=1)

    def having(self, metric: str) -> list[str]:
        """The nodes at which a metric is not zero."""
        return [node for node, one in self.answers.items() if one.get(metric)]

    def _ask(self) -> dict[str, NodeStatus]:
        native, known = self._client._native, self._client._map()
        self.failures = {node: one for node, one in self.failures.items() if node in known.nodes}
        nodes = tuple(node for node in known.nodes if node not in self.failures)
        self.answers = {}
        for node, one in zip(nodes, native.status(nodes, self._timeout_ms), strict=True):
            if isinstance(one, Error):
                self.failures[node] = one
            else:
                self.answers[node] = NodeStatus._of(one)
        if newer := [node for node, one in self.answers.items() if one.epoch > known.epoch]:
            with contextlib.suppress(Error):
                native.update(newer[0], self._timeout_ms)
        return self._ask() if self._client._map().epoch > known.epoch else self.answers

    def _saturated(self) -> dict[str, float]:
        """The doctor's own requests cost CPU time too, so it then watches suspects in silence."""
        suspects = self._statuses(tuple(self.answers))
        suspects = {node: suspects[node] for node in _above(SATURATED, self.answers, suspects)}
        if not suspects:
            return {}
        time.sleep(LOAD_S)
        return _above(SATURATED, suspects, self._statuses(tuple(suspects)))

    def _statuses(self, nodes: tuple[str, ...]) -> dict[str, NodeStatus]:
        replies = zip(nodes, self._client._native.status(nodes, self._timeout_ms), strict=True)
        return {node: NodeStatus._of(one) for node, one in replies if not isinstance(one, Error)}

    def _skews(self) -> dict[tuple[str, str], int]:
        """How far the second node's clock is ahead of the first one's."""
        nodes = tuple(self.answers)
        replies = self._client._native.activity(nodes, (0,) * len(nodes), None, self._timeout_ms)
        return {
            (node, peer["id"]): peer["clock_ahead_ms"]
            for node, reply in zip(nodes, replies, strict=True)
            if not isinstance(reply, Error)
            for peer in reply["peers"]
            if peer["clock_known"] and peer["id"] in self.answers
        }

    def _visit(self, member: Member) -> Visit:
        visit = Visit()
        try:
            complete(self._look(member, visit, time.monotonic() + self._timeout_ms / 1000))
        except (OSError, Error) as error:
            visit.error = str(error)
        return visit

    async def _look(self, member: Member, visit: Visit, deadline: float) -> None:
        if not member.plain:
            visit.expires = self._grpc_expiry(member)
            return
        ports = Ports(self._client, BLOCKING)
        with contextlib.closing(await ports._reach(member, deadline)) as connection:
            if self.files[2]:
                visit.expires = _expiry(connection._socket.getpeercert(binary_form=True))
            await ports._greet(connection, deadline)
            before = time.time()
            seconds, microseconds = await connection.ask([b"TIME"], deadline)
            told = int(seconds) + int(microseconds) / 1e6
            visit.ahead_s = told - min(max(told, before), time.time())

    def _grpc_expiry(self, member: Member) -> float | None:
        if not self.files[2]:
            return None
        context = tls_context(self.files)
        context.check_hostname = False  # nothing is sent, and the client has checked the name
        context.set_alpn_protocols(["h2"])
        host, _, port = member.address.rpartition(":")
        with (
            socket.create_connection((host.strip("[]"), int(port)), self._timeout_ms / 1000) as raw,
            context.wrap_socket(raw) as secured,
        ):
            return _expiry(secured.getpeercert(binary_form=True))


def _above(
    least: float, before: Mapping[str, NodeStatus], after: Mapping[str, NodeStatus]
) -> dict[str, float]:
    """The nodes that have used more than this share of a core between two answers."""
    shares = {}
    for node, one in after.items():
        cpu_ms, ms = (one.get(key, 0) - before[node].get(key, 0) for key in ("cpu_ms", "uptime_ms"))
        if ms > 0 and cpu_ms > least * ms:
            shares[node] = cpu_ms / ms
    return shares


# ---- certificates ----


def _elements(der: bytes) -> list[tuple[int, bytes]]:
    """The tag and content of each element in a DER sequence."""
    found = []
    while der:
        start, length = 2, der[1]
        if length > 127:
            start += length - 128
            length = int.from_bytes(der[2:start], "big")
        found.append((der[0], der[start : start + length]))
        der = der[start + length :]
    return found


def _expiry(der: bytes) -> float:
    """The `notAfter` of a certificate (RFC 5280). The module ssl decodes only those of peers."""
    signed = _elements(_elements(der)[0][1])[0][1]
    _algorithm, _issuer, validity, *_ = (one for tag, one in _elements(signed) if tag == 0x30)
    text = _elements(validity)[1][1].decode()
    year = "%y" if len(text) == len("270101000000Z") else "%Y"
    return datetime.strptime(text, f"{year}%m%d%H%M%S%z").timestamp()


def expiries(file: str) -> list[float]:
    """When each certificate in a PEM file expires. A broken file fails the visits instead."""
    try:
        found = re.findall(b"-BEGIN CERTIFICATE-+([^-]+)", Path(file).read_bytes())
        return [_expiry(b64decode(one)) for one in found]
    except (OSError, ValueError, IndexError):
        return []
