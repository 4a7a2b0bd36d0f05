"""The nodes of a `Cluster` on this machine.

Each node has its own process, ports, data directory (n1/) and log (n1.log), in the directory of
the cluster.

The kernel chooses the ports, unless the cluster can use those of its last run. To keep a port while
its node is down, the cluster holds a socket that is bound to the port but does not listen. The node
can still bind the port and listen, because both set SO_REUSEADDR.

Nodes end with the process that started them, even if it is killed: the standard input of each node
is the reading end of a pipe, and the kernel kills the node when the writing end closes. Signals
that end the process first stop the nodes cleanly: see interrupts.py.
"""

import contextlib
import shutil
import signal
import socket
import time
from collections.abc import Iterable, Sequence
from functools import partial
from pathlib import Path

from dkv import node_program
from dkv._cluster.process import HOST, Process, is_locked, reserve_port, reserve_port_or_any
from dkv._cluster.runner import STOP_TIMEOUT_S
from dkv._cluster.setup import Setup
from dkv._cluster.site import (
    Directory,
    Site,
    check_id,
    described,
    description_in,
    members_in,
    wanted_ring,
)
from dkv._placement import recipe
from dkv._warn import warn
from dkv.errors import Error, InvalidArgumentError, LockedError, PreconditionError
from dkv.new_config import PLAIN_DISTANCE
from dkv.ring import Member, Nodes, Ring, _usual_replication

NODES = 5


class LocalSite(Site[Process]):
    """Takes the arguments of `Cluster`."""

    def __init__(
        self,
        setup: Setup,
        nodes: int | Nodes | None,
        replication: int | None,
        directory: Directory | None,
        port: int,
        teams: bool = False,
    ) -> None:
        super().__init__(setup)
        self._program = node_program.path()
        self._members, self._replication, self._teams = _wanted_members(
            nodes, replication, teams, directory
        )
        self.ring = Ring(self._members, min(self._replication, len(self._members)))
        self._port, self._is_exact = port, isinstance(nodes, Ring)

    def open(self) -> Sequence[Process]:
        given = self._members
        try:
            self._read_directory()
            self._check_data(self.program())
        except Error:
            self._leave_no_trace()
            raise
        self._warn_of_addresses(given)
        self._claim()
        self.describe(replication=self._replication)
        self.write_configurations()
        for process in self.processes.values():
            process.write_faults("")  # those of an earlier cluster in this directory
        return list(self.processes.values())

    def start(self, processes: Sequence[Process]) -> None:
        for process in processes:
            process.start(self.program())

    def _read_directory(self) -> None:
        """Checks that the directory was used with the same nodes, and reserves the ports.

        With other nodes or another replication, keys would belong to nodes that lack their data.
        But a program that has changed the weights or the replication can start its cluster again
        with the same arguments. `ring` then is right only when the cluster has asked the nodes.
        """
        wanted = described(self._members)
        former = self._read()
        if former is None:
            former = {"nodes": wanted, "replication": self._replication, "teams": self._teams}
        nodes, teams = former.get("nodes", {}), former.get("teams", False)
        has_other_teams = self._is_exact and teams != self._teams
        if self.was_changed and nodes.keys() == wanted.keys():
            self._members, self._replication = members_in(nodes), former["replication"]
        elif (nodes, former.get("replication")) != (wanted, self._replication) or has_other_teams:
            raise PreconditionError(
                f"{self.directory} belongs to a cluster with other nodes or another replication "
                f"({len(nodes)} nodes{' in teams' * teams}, "
                f"replication {former.get('replication')}; see "
                f"{self.directory / 'cluster.json'}): start it with these again, or without naming "
                "any, or use another directory"
            )
        ids = [*(member.id for member in self._members), *sorted(self.joining)]
        if self._has_running_node(ids):
            raise LockedError(f"a node is already running in {self.directory}: stop it first")
        port = self._port
        for i, id in enumerate(ids):
            former_port = former.get("ports", {}).get(id, 0)
            if self.was_changed:
                advice = f"node {id} needs it, so stop the other program that uses it"
                reserved = reserve_port(former_port, advice)
            else:
                reserved = reserve_port(port + i) if port else reserve_port_or_any(former_port)
            plain_port = former.get("plain_ports", {}).get(id, 0)
            if port and not self.was_changed:
                plain_port = port + i + PLAIN_DISTANCE
            self._add_process(id, reserved, plain_port)
        # After a change, some nodes may belong to other programs.
        copies = min(self._replication, len(self._members))
        members = [self.processes[m.id].described(m) for m in self._members]
        self.ring = Ring(members, copies, teams=teams)

    def _check_data(self, program: Path) -> None:
        """Asks dkv-node whether each node would start on its data, before any file is written."""
        for process in self.processes.values():
            if process.data.exists():
                has_certificate = self.tls and (self.tls / f"{process.id}.pem").exists()
                tls = self.tls if has_certificate else None  # otherwise it is issued later
                process.check(program, partial(self._checked_configuration, process), tls)

    def _checked_configuration(self, process: Process, data: Path, tls: Path | None) -> str:
        lines = self._configuration(process, data, tls).splitlines(keepends=True)
        return "".join(line for line in lines if tls or not line.startswith("users:"))

    def _warn_of_addresses(self, members: Iterable[Member]) -> None:
        ignored = [
            member.id
            for member in members
            if member.address not in ("", self.processes[member.id].address)
            or member.plain not in ("", self.processes[member.id].plain)
        ]
        if ignored:
            warn(
                f"dkv.Cluster ignores the addresses of {', '.join(ignored)}: its nodes listen on "
                f"{HOST}. Choose the ports with port=, or other machines with machines="
            )

    def _add_process(self, id: str, reserved: socket.socket, plain_port: int = 0) -> None:
        plain = reserve_port_or_any(plain_port) if self.setup.plain else None
        self.processes[id] = Process(id, self.directory, reserved, plain)

    def add(self, member: Member, machine: str | None, replaced: str | None) -> Member:
        if machine is not None:
            raise InvalidArgumentError(
                f"this cluster runs on {HOST}, so {machine!r} cannot join it: start a cluster "
                "with machines="
            )
        if member.id not in self.processes:
            check_id(member)
            self._add_process(member.id, reserve_port(0))
            self.joining.add(member.id)
        self._warn_of_addresses([member])
        return self.processes[member.id].described(member)

    def _has_running_node(self, ids: Iterable[str]) -> bool:
        """Whether a node is running in this directory that another process has started."""
        return any(is_locked(self.directory / id / "lock") for id in ids)

    def close(self) -> None:
        try:
            for process in self.processes.values():
                process.send_end(signal.SIGINT)
            for process in self.processes.values():
                process.wait_end()
        finally:
            for process in self.processes.values():
                process.end_now()
                process.release_ports()
            self._remove_directory()
            self._release()

    def end_by_signal(self) -> None:
        processes = list(self.processes.values())
        for process in processes:
            process.send_end(signal.SIGINT)
        deadline = time.monotonic() + STOP_TIMEOUT_S
        for process in processes:
            process.wait_exit(deadline)
        self._remove_directory()

    def _remove_directory(self) -> None:
        if self.is_temporary and not self._has_running_node(self.processes):
            shutil.rmtree(self.directory, ignore_errors=True)


def _wanted_members(
    nodes: int | Nodes | None,
    replication: int | None,
    teams: bool,
    directory: Directory | None,
) -> tuple[Sequence[Member], int, bool]:
    """The members, replication and teams. Without `nodes`, the directory's last members."""
    if nodes is None and (former := description_in(directory)):
        with contextlib.suppress(ValueError, TypeError, LookupError):  # it is refused later
            return members_in(former["nodes"]), replication or former["replication"], False
    if isinstance(nodes, Ring) and replication is None:
        replication = _former_default(nodes, directory)
    ring = wanted_ring(NODES if nodes is None else nodes, replication, teams)
    members, has_teams = recipe(ring)
    return members, ring.replication, has_teams


def _former_default(ring: Ring, directory: Directory | None) -> int | None:
    """Up to 0.6.0, a cluster had the default replication whatever its ring said. Its directory
    must still open with that ring."""
    usual, former = _usual_replication(ring.members), description_in(directory) or {}
    if ring.teams or ring.replication == usual or former.get("replication") != usual:
        return None
    if former.get("nodes") == described(ring.members):
        warn(f"{directory} keeps its {usual} copies, although the ring has {ring.replication}")
    return usual
