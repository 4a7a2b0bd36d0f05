"""Runs a cluster of real dkv-node processes on this machine, to try, break and measure.

    with dkv.Cluster(nodes=5, replication=3) as cluster, cluster.client() as client:
        client.put("greeting", b"hello")
        cluster.kill("n2")
        assert client.get("greeting") == b"hello"

Each node has its own process, port, data directory, configuration file and log. All files are below
one directory:

    n1.yaml  n1.log  n1/     and so on for every node
    cluster.json             cluster id, nodes and replication: a directory belongs to one cluster
    cluster.lock             locked while a cluster runs in this directory

The kernel chooses the ports, unless the cluster can use those of its last run. To keep a port while
its node is down, the cluster holds a socket that is bound to the port but does not listen. The node
can still bind the port and listen, because both set SO_REUSEADDR.

Nodes end with the process that started them, even if it is killed: the standard input of each node
is the reading end of a pipe, and the kernel kills the node when the writing end closes. Signals
that end the process first stop the nodes cleanly: see _interrupts.py.
"""

import atexit
import contextlib
import fcntl
import itertools
import json
import os
import shutil
import signal
import socket
import sys
import tempfile
import time
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, TextIO

from dkv import _display, _interrupts, _restart, node_program, settings
from dkv._closing import Closing
from dkv._process import (
    HOST,
    POLL_S,
    STOP_TIMEOUT_S,
    Process,
    Remover,
    State,
    reserve_port,
    reserve_port_or_any,
    wait_listening,
)
from dkv._timeout import Seconds, wait_seconds
from dkv.errors import (
    Error,
    InvalidArgumentError,
    LockedError,
    PreconditionError,
    TimeoutError,
    UnavailableError,
)
from dkv.new_config import PLAIN_DISTANCE
from dkv.plan import Change, Plan
from dkv.ring import Member, Nodes, Ring, _members_of, _usual_replication
from dkv.settings import Durability, Limits

if TYPE_CHECKING:
    from dkv.client import Client, Level
    from dkv.results import ClusterStatus, NodeStatus

NODES = 5
READY_TIMEOUT_S = 20.0
READY_TIMEOUT_PER_NODE_S = 0.5
SEEDS_MAX = 16  # addresses that a client or a new node gets
POLL_MAX_S = 0.3
OPTIONS = "# options"  # the line before the options in a configuration file
STATUS_TIMEOUT_S = 2.0
ENDED_S = 10.0  # after a new node has been down for this long, the cluster stops waiting for it


class Cluster(Closing, _display.Tabular):
    """Runs dkv-node processes and stops them at the end; a context manager.

    - `nodes`: the number of nodes (n1, n2, ...), or ids or members as `dkv.Ring` takes them, with
      zones, hosts and weights. Addresses are filled in. Default: those that `directory` was last
      used with, or 5.
    - `replication`: the number of copies of each value. Default: 3, or the number of nodes if that
      is less.
    - `directory`: where data, configuration and logs are kept. If an earlier cluster of the same
      nodes used it, the new one continues with its data, and with weights and a replication that
      were changed while it ran. Default: a temporary directory, which is removed at the end unless
      `keep` is true.
    - `port`: the port of the first node; the others get the next ones. Their ports for Redis
      clients are higher by 1,000, if those are free. Default: the ports that the nodes last had in
      this directory, if they are free, or else any free ports.
    - `name`: the name of the cluster, for example in logs.
    - `durability`: when a node confirms a write. "always": it is on disk. "interval": the kernel
      has it, and writes it to disk within `interval` seconds. "memory": it is in memory only, and
      is lost when the node stops.
    - `registry`: etcd servers that decide on changes of the cluster, for example
      "etcd://10.0.0.9:2379". Default: the nodes vote on them.
    - `tls`: whether to encrypt all connections, with certificates in the subdirectory "tls", whose
      path is in the attribute `tls`. Other clients need it, see `dkv.connect`.
    - `plain`: whether the nodes have a second address, for Redis clients, metrics and dkv's own
      protocol. Without it, all clients use gRPC.
    - `limits`: how much a node may use, see `dkv.Limits`.
    - `timing`: how long nodes wait for each other, in milliseconds; `dkv-node --help` lists the
      names.
    - `listen`: settings for Redis clients, as in a node's file: `{"plain_write": "all"}`.
    - `standalone`: whether the cluster looks like one server to Redis clients, and not like a Redis
      Cluster. The same as `listen={"plain_mode": "standalone"}`.

    While a cluster exists, SIGTERM and SIGHUP stop its nodes and remove its temporary directory
    before they end the program as usual, unless the program handles or ignores them.

    Raises `InvalidArgumentError` for invalid arguments or an unusable directory; `LockedError` if a
    cluster is already running in the directory; `PreconditionError` if the directory belongs to a
    cluster with other nodes, or if dkv-node has not been built; `UnavailableError`, with the end of
    its log, if a node does not start. If a node refuses its data, nothing in the directory changes.
    """

    def __init__(
        self,
        nodes: int | Nodes | None = None,
        replication: int | None = None,
        *,
        directory: str | os.PathLike[str] | None = None,
        keep: bool = False,
        port: int = 0,
        name: str = "local",
        durability: Durability = "always",
        interval: float = 0.1,
        registry: str | None = None,
        tls: bool = False,
        plain: bool = True,
        limits: Limits | None = None,
        timing: Mapping[str, int] | None = None,
        listen: Mapping[str, str | list[str]] | None = None,
        standalone: bool = False,
    ) -> None:
        if standalone:
            listen = {"plain_mode": "standalone", **(listen or {})}
            if str(listen["plain_mode"]).lower() != "standalone":
                raise InvalidArgumentError(
                    f"standalone=True contradicts the plain_mode {listen['plain_mode']!r} in listen"
                )
        self._name = name
        self._registry = registry
        self._has_plain = plain
        self._options = {
            "durability": _durability_field(durability, interval),
            "limits": settings.checked(limits),
            "timing": dict(timing or {}),
            **({"listen": dict(listen)} if listen else {}),
        }
        self._program = node_program.path()
        members, copies = _wanted_members(nodes, replication, directory)
        self.ring = Ring(members, min(copies, len(members)))
        self._owner = os.getpid()
        self._closed = False
        self._temporary = directory is None and not keep
        self._processes: dict[str, Process] = {}
        self._joining: set[str] = set()  # new nodes whose change may not be over
        self._remover: Remover | None = None
        with _interrupts.deferring_signals():
            has_handler = _interrupts.register(self._end_by_signal)
            try:
                self.directory, self._lock, is_new_lock = _locked_directory(directory)
            except BaseException:
                _interrupts.unregister(self._end_by_signal)
                raise
        atexit.register(self._end)
        try:
            if self._temporary and not has_handler:
                self._remover = Remover(self.directory)
            self.tls = self.directory / "tls" if tls else None
            try:
                members, copies = self._read_directory(members, copies, port)
                self._check_data()
            except Error:
                if is_new_lock:
                    Path(self._lock.name).unlink()
                raise
            self._lock.truncate(0)  # the first change in the directory
            print(os.getpid(), file=self._lock, flush=True)
            self._describe(members, copies)
            self._write_configurations()
            for process in self._processes.values():
                process.start(self._program)
            self.wait_ready()
            self._learn_ring()
        except BaseException:
            self.close()
            raise

    def _read_directory(
        self, members: Sequence[Member], replication: int, port: int
    ) -> tuple[Sequence[Member], int]:
        """Checks that the directory was used with the same nodes, and reserves the ports.

        Returns the members and the replication that count, and writes nothing.

        With other nodes or another replication, keys would belong to nodes that lack their data.
        But a program that has changed the weights or the replication can start its cluster again
        with the same arguments. `ring` then is right only when `_learn_ring` has asked the nodes.
        """
        file = self.directory / "cluster.json"
        description: dict[str, Any] = {"replication": replication, "nodes": _described(members)}
        try:
            former = json.loads(file.read_text()) if file.exists() else dict(description)
        except ValueError:
            raise PreconditionError(
                f"{file} does not describe a cluster: use another directory"
            ) from None
        ports = former.pop("ports", {})
        plain_ports = former.pop("plain_ports", {})
        # A cluster of the first release has no id, and its nodes may have been started without one.
        self._cluster_id = (
            former.pop("cluster_id", None) if file.exists() else settings.new_cluster_id()
        )
        self._was_changed = former.pop("was_changed", False)
        self._joining = set(former.pop("joining", ()))
        nodes = former.get("nodes", {})
        if self._was_changed and nodes.keys() == description["nodes"].keys():
            members, replication = _members_in(nodes), former["replication"]
        elif former != description:
            raise PreconditionError(
                f"{self.directory} belongs to a cluster with other nodes or another replication "
                f"({len(nodes)} nodes, replication {former.get('replication')}; see {file}): start "
                "it with these again, or without naming any, or use another directory"
            )
        ids = [*(member.id for member in members), *sorted(self._joining)]
        if self._has_running_node(ids):
            raise LockedError(f"a node is already running in {self.directory}: stop it first")
        for i, id in enumerate(ids):
            former_port = ports.get(id, 0)
            if self._was_changed:
                advice = f"node {id} needs it, so stop the other program that uses it"
                reserved = reserve_port(former_port, advice)
            else:
                reserved = reserve_port(port + i) if port else reserve_port_or_any(former_port)
            plain_port = plain_ports.get(id, 0)
            if port and not self._was_changed:
                plain_port = port + i + PLAIN_DISTANCE
            self._processes[id] = self._new_process(id, reserved, plain_port)
        # After a change, some nodes may belong to other programs.
        copies = min(replication, len(members)) if self._was_changed else replication
        self.ring = Ring([self._processes[m.id].described(m) for m in members], copies)
        return members, replication

    def _check_data(self) -> None:
        """Asks dkv-node whether each node would start on its data, before any file is written."""
        for process in self._processes.values():
            if process.data.exists():
                has_certificate = self.tls and (self.tls / f"{process.id}.pem").exists()
                tls = self.tls if has_certificate else None  # otherwise it is issued later
                process.check(self._program, partial(self._configuration, process), tls)

    def _new_process(self, id: str, reserved: socket.socket, plain_port: int = 0) -> Process:
        plain = reserve_port_or_any(plain_port) if self._has_plain else None
        return Process(id, self.directory, reserved, plain)

    def _learn_ring(self) -> None:
        """Asks the nodes for their ring, which other programs can change, too, and records it."""
        with self.client() as client:
            known, _ = client._latest(client._ms(STATUS_TIMEOUT_S))
        self.ring = known.ring
        if known.epoch > 1 and not known.step:  # a running change needs the nodes that leave
            self._was_changed = True
            self._joining.difference_update(self.ring.nodes)
            self._describe(self.ring.members, self.ring.replication)

    def _describe(self, members: Sequence[Member], replication: int) -> None:
        """Writes cluster.json. Nodes would refuse their data if the id was lost."""
        description = {
            "cluster_id": self._cluster_id,
            "replication": replication,
            "nodes": _described([one for one in members if one.id in self._processes]),
            "ports": {id: process.port for id, process in self._processes.items()},
            "plain_ports": {id: process.plain_port for id, process in self._processes.items()},
            "was_changed": self._was_changed,
            "joining": sorted(self._joining),
        }
        file = self.directory / "cluster.json"
        unfinished = file.with_suffix(".new")
        unfinished.write_text(json.dumps(description, indent=2) + "\n")
        unfinished.replace(file)

    def _has_running_node(self, ids: Iterable[str]) -> bool:
        """Whether a node is running in this directory that another process has started."""
        return any(_is_locked(self.directory / id / "lock") for id in ids)

    def _write_configurations(self) -> None:
        """Writes the files of all nodes."""
        if self.tls:
            self._issue_certificates(self.tls)
        tls = Path(self.tls.name) if self.tls else None
        for process in self._processes.values():
            text = self._configuration(process, Path(process.data.name), tls)
            process.configuration.write_text(text)

    def _configuration(self, process: Process, data: Path, tls: Path | None) -> str:
        """The text of a node's file, with these directories."""
        own = [f"node: {_yaml(process.id)}", f"data: {_yaml(str(data))}"]
        options = [f"{key}: {_yaml(value)}" for key, value in self._options.items()]
        if tls:
            options.append(f"tls: {_yaml(str(tls))}")
        return "\n".join([*own, *self._cluster_lines(process), OPTIONS, *options, ""])

    def _issue_certificates(self, directory: Path) -> None:
        """Makes the certificates that are missing."""
        from dkv import tls

        def is_missing(name: str) -> bool:
            return not (directory / f"{name}.pem").exists()

        nodes = {id: [HOST] for id in self._processes if is_missing(id)}
        tls.issue(directory, nodes, [tls.CLIENT] if is_missing(tls.CLIENT) else [])

    def _cluster_lines(self, process: Process) -> list[str]:
        """The lines that tell a node which cluster it belongs to.

        After a change, new nodes get the cluster map from the others. A node with data keeps its
        lines: if it has missed the change, it must start with the map that it knows.
        """
        if self._was_changed and process.data.exists() and process.configuration.exists():
            before, found, _ = process.configuration.read_text().partition(f"{OPTIONS}\n")
            if found:
                return before.splitlines()[2:]
        if self._was_changed or process.id in self._joining:
            some = [self.address(node) for node in self.nodes[:SEEDS_MAX]]
            return [f"join: {_yaml(','.join(some))}"]
        lines = [
            f"cluster: {_yaml(self._name)}",
            *([f"cluster_id: {_yaml(self._cluster_id)}"] if self._cluster_id else []),
            f"replication: {self.ring.replication}",
            *([f"registry: {_yaml(self._registry)}"] if self._registry else []),
            "nodes:",
        ]
        for member in self.ring.members:
            addresses = {"address": member.address}
            if member.plain:
                addresses["plain"] = member.plain
            fields = {**addresses, **_described([member])[member.id]}
            lines.append(f"  {_yaml(member.id)}: {_yaml(fields)}")
        return lines

    # ---- nodes ----

    @property
    def nodes(self) -> tuple[str, ...]:
        """The ids of all nodes, running or not, except those that other programs have added."""
        return tuple(id for id in self.ring.nodes if id in self._processes)

    @property
    def addresses(self) -> dict[str, str]:
        """The address of each node."""
        return {id: process.address for id, process in self._processes.items()}

    def address(self, node: str) -> str:
        """The "host:port" of `node`."""
        return self._find(node).address

    def plain_address(self, node: str) -> str:
        """The "host:port" where `node` speaks the Redis protocol; "" if it does not.

        >>> host, port = cluster.plain_address("n1").split(":")
        >>> host
        '127.0.0.1'
        """
        return self._find(node).plain

    def pid(self, node: str) -> int | None:
        """The process id of `node`, or None if it is not running."""
        return self._find(node).pid

    def alive(self, node: str) -> bool:
        """Whether the process of `node` exists. True also for a paused node."""
        return self._find(node).pid is not None

    def state(self, node: str) -> State:
        """Whether `node` is "running", "paused" (by `pause` or any SIGSTOP) or "ended".

        >>> cluster.pause("n1")
        >>> cluster.state("n1")
        'paused'
        >>> cluster.resume("n1")
        """
        return self._find(node).state

    def exit_status(self, node: str) -> int | None:
        """The exit status of `node`, or minus the number of the signal that ended it.

        None if the node is running, or if this cluster has stopped or killed it.
        """
        return self._find(node).exit_status

    def configuration(self, node: str) -> Path:
        """The configuration file of `node`, with which `dkv-node --config` can start it, too."""
        return self._find(node).configuration

    def logs(self, node: str) -> str:
        """The whole log of `node`."""
        return self._find(node).read_log()

    # ---- clients and status ----

    def client(
        self,
        *,
        write: "Level" = "all",
        read: "Level" = "one",
        timeout: Seconds = 5.0,
        **options: Any,
    ) -> "Client":
        """A client of this cluster. The options are those of `dkv.connect`.

        >>> with cluster.client(write="quorum") as client:
        ...     put = client.put("key", b"value")
        """
        from dkv.client import connect

        self._check_open()
        running = [id for id in self.nodes if self.alive(id)]
        if not running:
            raise UnavailableError("no node of the cluster is running", nodes=self.nodes)
        seeds = [self.address(id) for id in running[:SEEDS_MAX]]
        options = {"tls": self.tls or "", "user": ""} | options  # not DKV_TLS and DKV_USER
        return connect(seeds, write=write, read=read, timeout=timeout, **options)

    def status(self) -> "ClusterStatus":
        """The status of each node. None for a node that does not answer."""
        with self.client() as client:
            return client.status(timeout=STATUS_TIMEOUT_S)

    def wait_ready(self, timeout: Seconds | None = None) -> None:
        """Waits until all nodes that were started answer and are connected where necessary.

        In a new cluster, every node connects to every other one. Later, a node connects to another
        only when it needs it. Paused nodes are left out. The default of `timeout` (seconds) grows
        with the number of nodes. A node with many records needs time to read them. It reports its
        progress in its log, and then `timeout` starts again. Nodes that join are left out, too.

        Raises `TimeoutError`, or `UnavailableError` with the end of its log if a node has ended.
        """
        if timeout is None:
            timeout = READY_TIMEOUT_S + READY_TIMEOUT_PER_NODE_S * len(self.nodes)
        timeout = wait_seconds(timeout)
        self._check_open()
        started = {id for id, process in self._processes.items() if process.should_answer}
        expected = started - self._joining
        wait_listening([self._processes[id] for id in expected], timeout)
        if len(expected) < 2:
            for id in expected:
                self._processes[id].await_plain_port()
            return
        deadline = time.monotonic() + timeout
        with self.client(timeout=min(max(timeout, 0.001), 60.0)) as client:
            pause = POLL_S
            while unconnected := _unconnected(client.status(timeout=STATUS_TIMEOUT_S), expected):
                if time.monotonic() > deadline:
                    raise TimeoutError(
                        f"after {timeout:g} s, these nodes are not connected to all others: "
                        f"{', '.join(unconnected)}",
                        nodes=unconnected,
                    )
                time.sleep(pause)
                pause = min(2 * pause, POLL_MAX_S)  # a hundred nodes need some CPU time to answer

    # ---- growing and shrinking ----

    def add(self, node: str | Member | None = None) -> str:
        """Adds a node while clients work, and returns its id when it has its share of the keys.

        Default: the next free id, such as "n6". If this is interrupted, the change goes on, also
        when the cluster is started again in its directory.

        >>> cluster.add()
        'n4'
        >>> cluster.remove("n4")
        """
        (id,) = self._grow([node])
        return id

    def resize(self, nodes: int) -> None:
        """Adds or removes nodes, in one change, until there are `nodes`. The last ones leave.

        >>> cluster.resize(5)
        >>> cluster.nodes
        ('n1', 'n2', 'n3', 'n4', 'n5')
        >>> cluster.resize(3)
        """
        self._end_joining()
        if nodes > len(self.nodes):
            self._grow([None] * (nodes - len(self.nodes)))
        elif nodes < len(self.nodes):
            self._change(remove=self.nodes[nodes:])

    def replace(self, node: str, new: str | Member | None = None) -> str:
        """Replaces `node`, running or dead, by a new one that gets exactly its keys."""
        self._find(node)
        (id,) = self._grow([new], node)
        return id

    def remove(self, node: str) -> None:
        """Removes `node`, running or dead, when its keys are on other nodes. Its process ends."""
        self._find(node)
        self._change(remove=node)

    def _grow(
        self, nodes: Sequence[str | Member | None], replaced: str | None = None
    ) -> Sequence[str]:
        """Starts new nodes and makes them members; returns their ids."""
        self._check_open()
        self._end_joining()
        interrupted = self._joining.copy()  # their change may have begun
        members = self._new_members(nodes)
        ids = [member.id for member in members]
        with_data = {id for id in ids if self._processes[id].data.exists()}
        try:
            for id in ids:
                if not self.alive(id):
                    self._processes[id].start(self._program)
            if replaced is None:
                self._change(add=members)
            else:
                self._change(replace={replaced: members[0]})
        except Error as error:
            if error.outcome != "unknown":  # otherwise the change may begin later, or goes on
                for id in set(ids) - interrupted:
                    self._discard(id, keep=id in with_data)
                self._describe(self.ring.members, self.ring.replication)
            raise
        return ids

    def _end_joining(self) -> None:
        """Finds out which nodes have become members since their change was interrupted."""
        if self._joining:
            self._learn_ring()

    def _new_members(self, nodes: Sequence[str | Member | None]) -> list[Member]:
        """Describes new nodes, and prepares their processes. None: with the next free id.

        A node whose change was interrupted keeps its process.
        """
        members = []
        for node in nodes:
            named = node if isinstance(node, Member) else Member(node or self._free_id())
            if named.id not in self._processes:
                process = self._new_process(named.id, reserve_port(0))
                self._processes[named.id] = process
                self._joining.add(named.id)
            elif named.id not in self._joining:
                raise PreconditionError(f"there is already a node {named.id} in this cluster")
            elif not self.alive(named.id) and self._processes[named.id].data.exists():
                raise PreconditionError(
                    f"node {named.id} has ended before its change was over: if the change still "
                    "waits for it, start it again; otherwise remove its data with `wipe`"
                )
            members.append(self._processes[named.id].described(named))
        self._write_configurations()
        return members

    def _free_id(self) -> str:
        """An id that no node has, and under which no former node has left its data."""
        ids = (f"n{i}" for i in itertools.count(1))
        return next(
            id for id in ids if id not in self._processes and not (self.directory / id).exists()
        )

    def _change(self, **edits: Any) -> None:
        """Carries out `edits`, which `Client.plan` takes, and ends the nodes that have left."""
        self._check_open()
        with self.client() as client:
            plan = client.plan(**edits)
            self._was_changed = True
            # Before the change begins, because it may be interrupted.
            self._describe(self.ring.members, self.ring.replication)
            self._apply(plan, set(plan.ring.nodes).difference(plan.before.nodes))
            self.ring = client.ring
        self._joining.difference_update(self.ring.nodes)
        for id in set(plan.before.nodes).difference(self.ring.nodes):
            self._discard(id)  # but not those that were lost earlier: they may have the last copies
        self._write_configurations()
        self._describe(self.ring.members, self.ring.replication)

    def _apply(self, plan: Plan, new: Collection[str]) -> None:
        """Carries out the plan. Gives up if a new node has ended, and nobody starts it again."""
        ended_at: dict[str, float] = {}

        def check_new_nodes(_: Change) -> None:
            nonlocal ended_at
            now = time.monotonic()
            ended_at = {id: ended_at.get(id, now) for id in new if not self.alive(id)}
            for id, since in ended_at.items():
                if now > since + ENDED_S:
                    raise UnavailableError(
                        f"node {id} has ended, and the change of the cluster waits for it: start "
                        f"it again, or cancel the change; its log ends with:\n"
                        f"{self._processes[id].log_end()}",
                        outcome="unknown",
                        nodes=(id,),
                    )

        plan.apply(progress=check_new_nodes)

    def _discard(self, node: str, *, keep: bool = False) -> None:
        """Ends `node`, and removes its data unless `keep` is true."""
        process = self._processes.pop(node)
        self._joining.discard(node)
        process.send_end(signal.SIGINT)
        process.wait_end()
        process.release_ports()
        if not keep:
            shutil.rmtree(process.data, ignore_errors=True)

    # ---- faults ----

    def kill(self, node: str) -> None:
        """Kills `node` (SIGKILL), as in a crash, and waits until its process has ended.

        >>> cluster.kill("n1")
        >>> cluster.alive("n1")
        False
        >>> cluster.start("n1")
        """
        self._running(node).end(signal.SIGKILL)

    def stop(self, node: str) -> None:
        """Stops `node` cleanly (SIGINT) and waits until its process has ended.

        Requests that need it fail until it is started again. With `restart` they wait instead.
        """
        self._running(node).end(signal.SIGINT)

    def restart(self, node: str, *, timeout: float = 300.0) -> None:
        """Restarts `node` (SIGTERM). Requests that need it wait meanwhile, and none fails.

        Returns when the node has caught up. Raises `TimeoutError` after `timeout` seconds.

        >>> cluster.restart("n1")
        """
        timeout = wait_seconds(timeout)
        self._running(node).end(signal.SIGTERM)
        self.start(node)
        with self.client() as client:
            _restart.wait(client, timeout, node)

    def rolling_restart(self, *, timeout: float = 300.0) -> None:
        """Restarts all nodes, one after the other, each when all others have caught up.

        Raises `TimeoutError` if this takes more than `timeout` seconds for one node, and
        `PreconditionError` if a node is not running. Then it stops no further node.
        """
        timeout = wait_seconds(timeout)
        with self.client() as client:
            for node in self.nodes:
                for other in self.nodes:
                    self._running(other)
                _restart.wait(client, timeout)
                self.restart(node, timeout=timeout)

    def start(self, node: str, *, wait: bool = True) -> None:
        """Starts `node` again with its data, and waits until it is connected to the others.

        With `wait=False` it returns at once. Use this if the node cannot become ready yet.
        """
        self._check_open()
        process = self._find(node)
        if process.pid is not None:
            raise PreconditionError(f"node {node} is already running")
        process.start(self._program)
        if wait:
            self.wait_ready()

    def pause(self, node: str) -> None:
        """Pauses `node` (SIGSTOP): it still accepts connections but does not answer."""
        self._running(node).pause()

    def resume(self, node: str) -> None:
        """Resumes a paused `node` (SIGCONT).

        The other nodes may need a moment to notice. `wait_ready` waits until they have.
        """
        self._running(node).send(signal.SIGCONT)

    def wipe(self, node: str) -> None:
        """Removes all data of `node`. The node must not be running."""
        self._check_open()
        process = self._find(node)
        if process.pid is not None or self._has_running_node([node]):
            raise PreconditionError(f"node {node} is running: kill or stop it first")
        shutil.rmtree(process.data, ignore_errors=True)
        if self._was_changed:  # it gets the latest map from the others
            self._write_configurations()

    def close(self) -> None:
        """Stops all nodes cleanly and removes the directory if it is temporary.

        If this is interrupted, the nodes are killed. The directory stays if another process has
        started a node in it.
        """
        if self._lock.closed or os.getpid() != self._owner:
            return  # after os.fork() the nodes are the parent's
        try:
            if not self._temporary:
                with contextlib.suppress(Error, OSError):  # such as a full disk
                    self._learn_ring()
        finally:
            self._stop_all()

    def _stop_all(self) -> None:
        self._closed = True
        try:
            for process in self._processes.values():
                process.send_end(signal.SIGINT)
            for process in self._processes.values():
                process.wait_end()
        finally:
            for process in self._processes.values():
                process.end_now()
                process.release_ports()
            self._remove_directory()
            if self._remover:
                self._remover.dismiss()
            fcntl.flock(self._lock, fcntl.LOCK_UN)  # forked children share the lock
            self._lock.close()
            atexit.unregister(self._end)
            _interrupts.unregister(self._end_by_signal)

    def __repr__(self) -> str:
        states = {node: self.state(node) for node in self._processes}
        if len(states) > _display.ROWS_MAX:
            return f"<dkv.Cluster in {self.directory}: {_display.nodes_by(states.values())}>"
        listed = ", ".join(f"{node} {state}" for node, state in states.items())
        return f"<dkv.Cluster in {self.directory}: {listed}>"

    def __iter__(self) -> Iterator[str]:
        return iter(self.nodes)

    def _repr_mimebundle_(self, **_: Any) -> dict[str, Any]:
        """A live picture for notebooks with anywidget. Others show the table."""
        from dkv._widget import show_cluster

        return show_cluster(self)

    def _table(self) -> _display.Table:
        return _display.cluster_table(self)

    def _remove_directory(self) -> None:
        if self._temporary and not self._has_running_node(self._processes):
            shutil.rmtree(self.directory, ignore_errors=True)

    def _end_by_signal(self) -> None:
        """Does the same as `close`. It may interrupt any code, even `close`: see _interrupts.py."""
        processes = list(self._processes.values())
        for process in processes:
            process.send_end(signal.SIGINT)
        deadline = time.monotonic() + STOP_TIMEOUT_S
        for process in processes:
            process.wait_exit(deadline)
        self._remove_directory()

    def _end(self) -> None:
        """Closes when the interpreter ends."""
        if "dkv._net" in sys.modules:
            sys.modules["dkv._net"].ending()
        self.close()

    def _check_open(self) -> None:
        if os.getpid() != self._owner:
            raise PreconditionError(
                "this process was created by fork(), but the cluster belongs to process "
                f"{self._owner}: use dkv.connect with the cluster's addresses"
            )
        if self._closed:
            raise PreconditionError("this cluster is closed")

    def _find(self, node: str) -> Process:
        process = self._processes.get(node)
        if process is None:
            raise InvalidArgumentError(
                f"there is no node {node!r} in this cluster, only {', '.join(self._processes)}"
            )
        return process

    def _running(self, node: str) -> Process:
        self._check_open()
        process = self._find(node)
        if process.pid is None:
            raise PreconditionError(f"node {node} is not running: start it first")
        return process


def _locked_directory(wanted: str | os.PathLike[str] | None) -> tuple[Path, TextIO, bool]:
    """Creates the directory if it is missing and locks it. Closing the file releases the lock.

    Also returns whether that file is new.
    """
    try:
        directory = Path(tempfile.mkdtemp(prefix="dkv-") if wanted is None else wanted).resolve()
        directory.mkdir(parents=True, exist_ok=True)
        is_new = not (directory / "cluster.lock").exists()
        lock = (directory / "cluster.lock").open("a+")
    except OSError as error:
        raise InvalidArgumentError(
            f"the directory {wanted or tempfile.gettempdir()} cannot be used: {error.strerror}; "
            "choose another one"
        ) from error
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        lock.seek(0)
        owner = lock.read().strip()
        lock.close()
        raise LockedError(
            f"a cluster is already running in {directory} (process {owner}): "
            "stop it first, or use another directory"
        ) from None
    return directory, lock, is_new


def _is_locked(file: Path) -> bool:
    try:
        with file.open() as opened:
            fcntl.flock(opened, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    except OSError:
        return False
    return False


def _unconnected(
    status: Mapping[str, "NodeStatus | None"], expected: Collection[str]
) -> tuple[str, ...]:
    """The `expected` nodes that do not answer or are not connected to all others.

    A node connects to another only when it needs it. Until then `reach` is "unknown".
    """
    all_run = all(id in expected for id in status)
    return tuple(
        id
        for id in sorted(status.keys() & expected)  # the others have left
        if (answer := status[id]) is None
        or (all_run and answer.get("founding"))
        or any(peer.id in expected and peer.reach not in ("up", "unknown") for peer in answer.peers)
    )


def _wanted_members(
    nodes: int | Nodes | None, replication: int | None, directory: str | os.PathLike[str] | None
) -> tuple[Sequence[Member], int]:
    """The nodes and the number of copies that the arguments of `Cluster` ask for."""
    if nodes is None and directory and (former := _former_members(directory)):
        return former[0], replication or former[1]
    count = NODES if nodes is None else nodes
    ids = [f"n{i + 1}" for i in range(count)] if isinstance(count, int) else count
    members = _members_of(ids)
    ring = Ring(members, _usual_replication(members) if replication is None else replication)
    for member in ring.members:
        if member.token_name != member.id or member.token_indices is not None:
            raise InvalidArgumentError(
                f"node {member.id}: token_name and token_indices cannot be set for dkv.Cluster"
            )
    return ring.members, ring.replication


def _former_members(directory: str | os.PathLike[str]) -> tuple[Sequence[Member], int] | None:
    """The nodes and the number of copies with which the directory was last used."""
    try:
        former = json.loads((Path(directory) / "cluster.json").read_text())
        return _members_in(former["nodes"]), former["replication"]
    except (OSError, ValueError, TypeError, LookupError):
        return None  # a new directory, or one that is refused later


def _members_in(nodes: Mapping[str, Mapping[str, Any]]) -> list[Member]:
    """The opposite of `_described`."""
    return [Member(id, **fields) for id, fields in nodes.items()]


def _described(members: Sequence[Member]) -> dict[str, dict[str, Any]]:
    """The fields that decide which nodes hold a key, as in a configuration file."""
    nodes: dict[str, dict[str, Any]] = {}
    for member in members:
        nodes[member.id] = {"host": member.host, "weight": member.weight}
        if member.zone:
            nodes[member.id]["zone"] = member.zone
    return nodes


def _durability_field(durability: Durability, interval: float) -> str | dict[str, int]:
    milliseconds = settings.interval_ms(durability, interval)
    return {"interval": milliseconds} if durability == "interval" else durability


def _yaml(value: Any) -> str:
    """Writes `value` as YAML. All JSON is YAML."""
    return json.dumps(value)
