"""Runs a cluster of real dkv-node processes, on this machine or on others.

For example, a value outlives one of its nodes:

    with dkv.Cluster(nodes=5, replication=3) as cluster, cluster.client() as client:
        client.put("greeting", b"hello")
        cluster.kill("n2")
        assert client.get("greeting") == b"hello"
"""

import atexit
import contextlib
import hashlib
import os
import signal
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

from dkv._admin import restart as _restart
from dkv._closing import Closing
from dkv._cluster import interrupts, programs, record, visits, wheels
from dkv._cluster import setup as _setup
from dkv._cluster.faults import Faults
from dkv._cluster.local_site import LocalSite
from dkv._cluster.machines import Machines, Wish
from dkv._cluster.membership import ROOM, STATUS_TIMEOUT_S, Membership
from dkv._cluster.operations import RESTART_S, Operations, exclusive
from dkv._cluster.remote import Ending, Remote
from dkv._cluster.runner import POLL_S, Runner, State, wait_listening
from dkv._cluster.site import SEEDS_MAX, Site, description_in
from dkv._placement import by_seniority
from dkv._timeout import Seconds, wait_seconds
from dkv._unpicklable import Unpicklable
from dkv._views import display
from dkv._warn import warn
from dkv.errors import (
    Error,
    InvalidArgumentError,
    PreconditionError,
    TimeoutError,
    UnavailableError,
)
from dkv.ring import Member, Nodes, Ring
from dkv.settings import Durability, Limits

if TYPE_CHECKING:
    from dkv.client import Client, Level
    from dkv.results import ClusterStatus

READY_TIMEOUT_S = 20.0
READY_TIMEOUT_PER_NODE_S = 0.5
POLL_MAX_S = 0.3


class Cluster(Faults, Operations, Closing, Unpicklable, display.Tabular):
    """Runs dkv-node processes and stops them at the end; a context manager.

    - `nodes`: the number of nodes (n1, n2, ...), or ids or members as `dkv.Ring` takes them, with
      zones, hosts and weights. Addresses count only with `machines`. Default: those that
      `directory` was last used with, or one for each machine, or 5. Given a `Ring`, the cluster
      places keys exactly as that ring does, with its replication, teams and tokens, unless you
      also pass another `replication`, or `teams=True`.
    - `replication`: the number of copies of each value. Default: 3, or the number of nodes if that
      is less.
    - `teams`: whether a new cluster places its keys on teams, see `dkv.Ring`. One that exists in
      `directory` keeps its placement; `Client.plan` can regroup it.
    - `directory`: where data, configuration and logs are kept. If an earlier cluster of the same
      nodes used it, the new one continues with its data, and with weights and a replication that
      were changed while it ran. Default: a temporary directory, which is removed at the end unless
      `keep` is true.
    - `port`: the port of the first node; the others get the next ones. Their ports for Redis
      clients are higher by 1,000, if those are free. Default: the ports that the nodes last had in
      this directory, if they are free, or else any free ports.
    - `name`: the name of the cluster, for example in logs.
    - `durability`: when a node confirms a write. "always" (default): it is on disk. "interval": the
      kernel has it, and writes it to disk within `interval` seconds. "memory": it is only in memory
      and is lost when the node stops.
    - `registry`: etcd servers that decide on changes of the cluster, for example
      "etcd://10.0.0.9:2379". Default: the nodes vote on them.
    - `tls`: whether to encrypt all connections, with certificates in the subdirectory "tls", whose
      path is in the attribute `tls`. Other clients need it, see `dkv.connect`. Default: only with
      `machines` or `users`.
    - `users`: who may do what, as in a node's file, but passwords may be plain text:
      `{"web": {"password": "secret", "read": ["app:"], "write": ["app:"]}}`. This turns `tls` on.
      `client()` has all rights, unless it gets a `user`.
    - `plain`: whether the nodes have a second address, for Redis clients, metrics and dkv's own
      protocol. Without it, all clients use gRPC.
    - `limits`: how much a node may use, see `dkv.Limits`.
    - `timing`: how long nodes wait for each other, in milliseconds; `dkv-node --help` lists the
      names.
    - `listen`: settings for Redis clients, as in a node's file: `{"plain_write": "all"}`.
    - `standalone`: whether the cluster looks like one server to Redis clients, and not like a Redis
      Cluster. The same as `listen={"plain_mode": "standalone"}`.

    With `machines`, the nodes run on other Linux machines, which `ssh` must reach without a
    question. Without a `directory` they end with the program, and their files are removed. **With a
    `directory` they keep running**, and `Cluster(directory=...)` attaches to them, until `destroy`.
    It changes only the settings that it names; None resets a key of `limits`, `timing` or `listen`.

    - `machines`: such as `["db1", "admin@db2", "db3=10.0.0.3"]`. After "=" comes the address for
      nodes and clients; default: the one that ssh reaches. The nodes go to the machines in turn.
      `port` is that of the first node on each machine; default: 7001, or the next free one.
    - `systemd`: whether to install each node as a service, as root or with sudo. With more
      `nodes` than `machines`, a key's copies stay on different machines, and the memory limits that
      you don't set are divided among a machine's nodes.
    - `faults`: whether `partition`, `fill_disk` and the other faults of links and disks work.
    - `remote_directory`: where the machines keep the nodes. Default: ~/.local/state/dkv/nodes.
    - `ssh_config`: a file for `ssh -F`, instead of the user's configuration.
    - `wheel`: the Linux wheel whose dkv-node a new cluster gets, instead of this installation's.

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
        teams: bool = False,
        directory: str | os.PathLike[str] | None = None,
        keep: bool = False,
        port: int = 0,
        name: str = "local",
        durability: Durability | None = None,
        interval: float = _setup.INTERVAL_S,
        registry: str | None = None,
        tls: bool | None = None,
        plain: bool = True,
        limits: Limits | None = None,
        timing: Mapping[str, int | None] | None = None,
        listen: Mapping[str, str | list[str] | None] | None = None,
        standalone: bool = False,
        users: Mapping[str, Mapping[str, Any]] | None = None,
        machines: Sequence[str] | None = None,
        systemd: bool = False,
        faults: bool = False,
        remote_directory: str | os.PathLike[str] | None = None,
        ssh_config: str | os.PathLike[str] | None = None,
        wheel: str | os.PathLike[str] | None = None,
    ) -> None:
        if users is not None and tls is False:
            raise InvalidArgumentError("users need TLS: leave tls=False out")
        recorded = (description_in(directory) or {}).get("machines")

        def setup_after(former: Mapping[str, Any]) -> _setup.Setup:
            return _setup.Setup(
                name=name,
                registry=registry,
                tls=True if users else None if tls is None else bool(tls),
                plain=plain,
                durability=_setup.durability_field(durability, interval, former.get("durability")),
                limits=_setup.limits_field(limits, attaches=bool(recorded)),
                timing=dict(timing or {}),
                listen=_setup.listen_field(listen, standalone),
                users=_setup.users_field(users, former.get("users", {})),
                faults=faults,
                systemd=systemd,
                remote_directory=os.fspath(remote_directory or ""),
            )

        setup = setup_after({})
        self._site: Site[Any]
        if machines is not None or recorded:
            wish = Wish(
                machines,
                nodes,
                replication,
                port,
                ssh_config,
                wheel,
                teams=teams,
                setup=setup_after,
            )
            ending: Ending = "stay" if directory is not None else "stop" if keep else "remove"
            self._site = Machines(setup, wish, ending)
        elif systemd or remote_directory or ssh_config or wheel:
            raise InvalidArgumentError(
                "systemd, remote_directory, ssh_config and wheel need machines"
            )
        else:
            self._site = LocalSite(setup, nodes, replication, directory, port, teams)
        self._open(directory, keep)

    @classmethod
    def attach(
        cls,
        directory: str | os.PathLike[str],
        *,
        ssh_config: str | os.PathLike[str] | None = None,
        machines: Sequence[str] | None = None,
        remote_directory: str | os.PathLike[str] | None = None,
    ) -> "Cluster":
        """Attaches to the cluster that `dkv deploy` or `machines` has set up in `directory`.

        Unlike `Cluster(directory=...)`, it never creates a cluster and starts no node. The nodes
        keep running after `close`. Raises `PreconditionError` if there is no such cluster.

        With one or more of the cluster's `machines`, it rebuilds a lost directory, like
        `dkv attach`. If tls/authority.key is missing, the nodes then also trust a new CA. Pass
        `remote_directory` if the cluster was started with one.
        """
        if machines is not None:
            visits.rebuild(directory, machines, ssh_config, os.fspath(remote_directory or ""))
        found = record.read(directory)
        if not found.machines:
            raise PreconditionError(
                f"{found.directory} belongs to a cluster on this machine, which only the program "
                "that runs it can manage: start it with `dkv up` or Cluster(directory=...)"
            )
        cluster = cls.__new__(cls)
        wish = Wish(None, None, None, 0, ssh_config, starts=False)
        cluster._site = Machines(_setup.Setup(), wish, "stay")
        cluster._open(found.directory, keep=True)
        return cluster

    def _open(self, directory: str | os.PathLike[str] | None, keep: bool) -> None:
        self._processes = cast("dict[str, Runner]", self._site.processes)
        self._membership = Membership(
            self._site,
            connect=self.client,
            start=self._start,
            note=self._note,
            forget=self._forget_faults,
        )
        self._owner = os.getpid()
        self._closed = False
        self._begin_faults()
        with interrupts.deferring_signals():
            has_handler = interrupts.register(self._site.end_by_signal)
            try:
                self._site.lock(directory, keep=keep, has_handler=has_handler)
            except BaseException:
                interrupts.unregister(self._site.end_by_signal)
                raise
        atexit.register(self._end)
        try:
            self.directory = self._site.directory
            self.tls: Path | None = None
            processes = self._site.open()
            self.tls = self._site.tls
            self._has_faults = isinstance(self._site, LocalSite) or self._site.setup.faults
            if processes:
                self._begin(processes)
            else:  # a program must be able to attach to a cluster that is in trouble
                with contextlib.suppress(Error):
                    self._membership.learn_ring()
            if isinstance(self._site, Machines):
                self._site.warn_of_others()
        except BaseException:
            self.close()
            raise

    @exclusive
    def _begin(self, processes: Sequence[Runner]) -> None:
        started = [one for one in processes if one in self._processes.values()]
        self._start(started)
        self._stop_removed([one for one in started if one.id not in self._site.joining])
        self.wait_ready()
        self._membership.learn_ring()
        self._site.opened()
        self._warn_of_full(processes)

    def _stop_removed(self, members: Sequence[Runner]) -> None:
        """A node that another program has removed never listens, but waits to be added again."""
        wait_listening(members, self._ready_timeout(), unless=lambda one: one.rejoins())
        if rejoining := [one for one in members if one.rejoins()]:
            self._membership.learn_ring()
            for one in rejoining:
                if one.id not in self.ring.nodes:
                    one.end(signal.SIGINT)

    def _ready_timeout(self) -> float:
        return READY_TIMEOUT_S + READY_TIMEOUT_PER_NODE_S * len(self.nodes)

    def _start(self, processes: Sequence[Runner]) -> None:
        """Every start of a node goes through here."""
        self._heal_late(process.id for process in processes)
        self._site.start(processes)

    def _warn_of_full(self, started: Sequence[Runner]) -> None:
        """A node also starts on a machine that has no room for any value."""
        if isinstance(self._site, Machines):
            with contextlib.suppress(Error):
                full = {id for id, one in self.status().items() if one and one.full}
                if names := ", ".join(str(one) for one in started if one.id in full):
                    warn(f"the disk of {names} is too full to store values: {ROOM}")

    # ---- nodes ----

    @property
    def ring(self) -> Ring:
        """The nodes and their keys. After a change by a client or `dkv apply`, ask the client."""
        return self._site.ring

    @ring.setter
    def ring(self, ring: Ring) -> None:
        self._site.ring = ring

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

    def machine(self, node: str) -> str | None:
        """The machine of `node`, as ssh gets it; None on this machine."""
        process = self._find(node)
        return process.shell.destination if isinstance(process, Remote) else None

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

        On a machine that ssh does not reach, it is "unreachable".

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
        """The configuration file of `node`, with which `dkv-node --config` can start it, too.

        With `machines` it is a copy, whose edits reach the machine by the next start.
        A local cluster rewrites the file when it opens its directory or changes its members.
        """
        return self._find(node).configuration

    def logs(self, node: str) -> str:
        """The whole log of `node`."""
        return self._find(node).read_log()

    # ---- clients and status ----

    def client(
        self,
        *,
        write: "Level | None" = None,
        read: "Level | None" = None,
        timeout: Seconds = 5.0,
        **options: Any,
    ) -> "Client":
        """A client of this cluster. The options are those of `dkv.connect`.

        >>> with cluster.client(write="quorum") as client:
        ...     put = client.put("key", b"value")
        """
        from dkv.client import connect

        seeds, defaults = self._connection()
        return connect(seeds, write=write, read=read, timeout=timeout, **(defaults | options))

    def _connection(self) -> tuple[list[str], dict[str, Any]]:
        """The addresses and the options with which `connect` reaches this cluster."""
        self._check_open()
        seen = self._site.glance()
        states = {id: seen[id][0] for id in self.nodes if id in seen}
        running = [id for id, state in states.items() if state in ("running", "paused")]
        running += [id for id, state in states.items() if state in ("unreachable", "unknown")]
        if len(self.nodes) == 1:  # a new node may be replacing it
            running += [id for id, (_, pid) in seen.items() if pid and id not in states]
        if not running:
            raise UnavailableError("no node of the cluster is running", nodes=self.nodes)
        seeds = [self.address(id) for id in running[:SEEDS_MAX]]
        return seeds, {"tls": self.tls or "", "user": ""}  # not DKV_TLS and DKV_USER

    def status(self) -> "ClusterStatus":
        """The status of each node. None for a node that does not answer."""
        with self.client() as client:
            return client.status(timeout=STATUS_TIMEOUT_S)

    def wait_ready(self, timeout: Seconds | None = None) -> None:
        """Waits until all nodes that were started answer and are connected where necessary.

        In a new cluster, every node connects to every other one. Later, a node connects to another
        only when it needs it. Paused nodes are left out. The default of `timeout` (seconds) grows
        with the number of nodes. A node with many records needs time to read them. It reports its
        progress in its log, and then `timeout` starts again. Nodes that join are left out, too,
        and so are links that are cut or slow.

        Raises `TimeoutError`, or `UnavailableError` with the end of its log if a node has ended.
        """
        timeout = wait_seconds(self._ready_timeout() if timeout is None else timeout)
        self._check_open()
        started = {id for id, process in self._processes.items() if process.should_answer}
        expected = started - self._site.joining
        wait_listening([self._processes[id] for id in expected], timeout)
        if len(expected) < 2:
            for id in expected:
                self._processes[id].await_plain_port()
            return
        deadline = time.monotonic() + timeout
        with self.client(timeout=min(max(timeout, 0.001), 60.0)) as client:
            pause = POLL_S
            apart = self._disturbed()
            while unconnected := _restart.unconnected(
                client.status(timeout=STATUS_TIMEOUT_S), expected, apart
            ):
                if time.monotonic() > deadline:
                    raise TimeoutError(
                        f"after {timeout:g} s, these nodes are not connected to all others: "
                        f"{', '.join(unconnected)}",
                        nodes=unconnected,
                    )
                time.sleep(pause)
                pause = min(2 * pause, POLL_MAX_S)  # a hundred nodes need some CPU time to answer

    # ---- growing and shrinking ----

    def add(
        self,
        node: str | Member | None = None,
        *,
        machine: str | None = None,
        zone: str = "",
        regroup: bool = False,
    ) -> str:
        """Adds a node while clients work, and returns its id when it has its share of the keys.

        Default: the next free id, such as "n6", and the machine with the fewest nodes. If this is
        interrupted, the change goes on, also when the cluster is started again in its directory.
        The same call then waits for its end. Raises `NoSpaceError` if the change waits for room on
        the disk of the new node. `regroup` forms teams in the same change, as in `Client.plan`.
        In a local cluster with zones, a node without an id or zone joins the lightest zone. Any
        other node without a zone causes a warning there.
        Like `Plan.apply`, it refuses a change that cannot fit, or while a member stays down.

        If systemd runs several nodes on each machine, and you name a new `machine` but no `node`,
        it gets as many nodes as the others. The result is the id of the first one.

        >>> cluster.add()
        'n4'
        >>> cluster.remove("n4")
        """
        return self._join(node, None, machine, zone, regroup)

    @exclusive
    def resize(self, nodes: int) -> None:
        """Adds or removes nodes, in one change, until there are `nodes`. The last ones leave.

        With teams, the members of incomplete teams leave first, and then whole teams.

        With systemd, new nodes go to the present machines. If a machine then has more nodes than
        any had before, the memory limits are divided again, and a rolling restart follows.

        >>> cluster.resize(5)
        >>> cluster.nodes
        ('n1', 'n2', 'n3', 'n4', 'n5')
        >>> cluster.resize(3)
        """
        self._membership.end_joining()
        if nodes >= len(self.nodes) and self._site.setup.systemd:
            counts = {name: len(ids) for name, ids in self._machines().members_by_machine().items()}
            for _ in range(nodes - len(self.nodes)):
                counts[min(counts, key=counts.__getitem__)] += 1
            self._fill_machines(counts)
        elif nodes > len(self.nodes):
            self._membership.grow([None] * (nodes - len(self.nodes)))
        elif nodes < len(self.nodes):
            self._membership.learn_ring()  # a client may have regrouped the cluster
            own = [id for id in by_seniority(self.ring) if id in self._processes]
            self._membership.change(remove=own[nodes:])
            self._update_backup(only_if_moved=True)

    def replace(
        self,
        node: str,
        new: str | Member | None = None,
        *,
        machine: str | None = None,
        zone: str = "",
    ) -> str:
        """Replaces `node`, running or dead, by a new one that gets exactly its keys.

        The new one runs on `machine`, in `zone`; default: those of `node`. In another zone, it may
        get other keys. Can be repeated like `add`.

        `node` can also be a machine. Then all its nodes are replaced in one change, and the result
        is the id of the first new one.
        """
        return self._join(new, node, machine, zone)

    @exclusive
    def remove(self, node: str) -> None:
        """Removes `node`, running or dead, when its keys are on other nodes. Its process ends.

        `node` can also be a machine. Then all its nodes leave in one change.
        """
        self._membership.remove([self._find(id).id for id in self._nodes_called(node)])
        self._update_backup(only_if_moved=True)

    @exclusive
    def _join(
        self,
        node: str | Member | None,
        replaced: str | None,
        machine: str | None,
        zone: str = "",
        regroup: bool = False,
    ) -> str:
        ids: list[str] = []
        old = [] if replaced is None else self._nodes_called(replaced)
        if len(old) > 1:
            if node or not machine:
                raise InvalidArgumentError(
                    f"{replaced} has several nodes: name a new machine for them, and no new node"
                )
            with self._machines().allowing(len(old)):
                ids = self._membership.replace_all(old, machine, zone)
        elif machine and not (node or old) and self._shares_machines():
            ids = self._membership.fill({machine: self._machines().most_members()}, zone, regroup)
        ids = ids or [self._membership.join(node, old[0] if old else None, machine, zone, regroup)]
        self._warn_of_full([self._processes[id] for id in ids])
        self._update_backup(only_if_moved=True)
        return ids[0]

    def _nodes_called(self, name: str) -> list[str]:
        """The nodes on the machine with this name. For any other name, only that name."""
        if isinstance(self._site, Machines) and name not in self._processes:
            return self._site.nodes_on(name) or [name]
        return [name]

    def _shares_machines(self) -> bool:
        return isinstance(self._site, Machines) and self._site.nodes_per_machine > 1

    # ---- faults ----

    def kill(self, node: str) -> None:
        """Kills `node` (SIGKILL), as in a crash, and waits until its process has ended.

        >>> cluster.kill("n1")
        >>> cluster.alive("n1")
        False
        >>> cluster.start("n1")
        """
        self._running(node, "kill").end(signal.SIGKILL)

    def stop(self, node: str) -> None:
        """Stops `node` cleanly (SIGINT) and waits until its process has ended.

        Requests that need it fail until it is started again. With `restart` they wait instead.
        """
        self._running(node, "stop").end(signal.SIGINT)

    @exclusive
    def restart(self, node: str, *, timeout: float = 300.0) -> None:
        """Restarts `node` (SIGTERM). Requests that need it wait meanwhile, and none fails.

        Returns when the node has caught up, unless it is cut off or its disk is filled. Raises
        `TimeoutError` after `timeout` seconds.

        >>> cluster.restart("n1")
        """
        timeout = wait_seconds(timeout)
        self._site.check_restart([self._running(node).id])
        self._running(node, "restart").end(signal.SIGTERM)
        self.start(node)
        if self._may_stay_behind(node):
            return
        with self.client() as client:
            _restart.wait(client, timeout, node)

    @exclusive
    def rolling_restart(self, *, timeout: float = 300.0) -> None:
        """Restarts all nodes, one after the other, each when all others have caught up.

        With systemd, the nodes of a machine restart together, unless they hold the same keys.
        Nodes with a full disk go first, because the others wait while one of them lacks writes.

        Raises `TimeoutError` if this takes more than `timeout` seconds for one node, and
        `PreconditionError` if a node is not running. Then it stops no further node.
        """
        self._restart_each(self.nodes, wait_seconds(timeout))
        self._site.check_complete()

    @exclusive
    def upgrade(
        self,
        program: str | os.PathLike[str] | None = None,
        *,
        finish: bool = False,
        timeout: float = 300.0,
    ) -> None:
        """Restarts all nodes with another dkv-node, as `rolling_restart` does.

        `program` is its path, or that of a Linux wheel; default: that of this package. Nodes that
        have ended are started with it first, so a call that has failed can be repeated, or undone
        with the former program. A node that does not start with it gets its former program back,
        and the call fails.

        `finish` then turns the new formats on, see `dkv.upgrade.finish`. After that, the nodes
        cannot go back. Raises `PreconditionError`, before any restart, if the program cannot run on
        a machine. On `machines`, it installs an older version only if you name the `program`.
        """
        from dkv import upgrade

        timeout = wait_seconds(timeout)
        path, wheel = self._program_in(program)
        self._stage(self.nodes, path, downgrade=program is not None)
        self._upgrade(self.nodes, path, wheel, timeout)
        if finish and not (isinstance(self._site, Machines) and self._site.others()):
            with self.client() as client:
                upgrade.finish(client)
            self._membership.learn_ring()
        self._update_backup()
        self._site.check_complete()

    def _program_in(self, file: str | os.PathLike[str] | None) -> tuple[Path, Path | None]:
        """The dkv-node that the argument of `upgrade` stands for, and its wheel if it has one."""
        path = wheels.program(None) if file is None else Path(file).absolute()
        if not path.is_file():
            raise InvalidArgumentError(f"there is no program {path}")
        wheel = wheels.keep(path, self.directory) if path.suffix == ".whl" else None
        return wheels.program(wheel) if wheel else path, wheel

    def _upgrade_outdated(
        self, path: Path, wheel: Path | None, *, downgrade: bool
    ) -> tuple[list[str], list[str]]:
        """Like `upgrade`, but only for the nodes that have another program.

        Returns the upgraded nodes, and the downgraded ones.
        """
        site = self._machines()
        wanted = hashlib.sha256(path.read_bytes()).hexdigest()
        hashes = {id: site.processes[id].program_hash() for id in self.nodes}
        others = [id for id, found in hashes.items() if found != wanted]
        newer = self._stage(others, path, downgrade=downgrade)
        self._start_ended(id for id, found in hashes.items() if found == wanted)
        self._restart_hung(self.nodes)
        self._upgrade(others, path, wheel, RESTART_S)
        return [id for id in others if hashes[id] and id not in newer], newer

    def _stage(self, nodes: Sequence[str], path: Path, *, downgrade: bool) -> list[str]:
        """Prepares a program for `_upgrade`. Returns the nodes that it would downgrade."""
        site, processes = self._site, [self._site.processes[id] for id in nodes]
        site.each(lambda one: one.stage(path), processes)
        return (
            programs.downgraded(processes, allowed=downgrade) if isinstance(site, Machines) else []
        )

    def _upgrade(
        self, nodes: Sequence[str], path: Path, wheel: Path | None, timeout: float
    ) -> None:
        ended = [id for id in nodes if not self.alive(id)]
        for id in ended:
            with self._switched([id]):
                self.start(id)
        self._restart_each([id for id in nodes if id not in ended], timeout, switches=True)
        self._site.upgraded(path, wheel)

    def _restart_each(
        self, nodes: Sequence[str], timeout: float, *, switches: bool = False
    ) -> None:
        with self.client() as client:
            waiting = _restart.full_first(client.status(timeout=_restart.STATUS_TIMEOUT_S), nodes)
            while waiting:
                for other in self.nodes:
                    self._running(other)
                self._site.check_restart(nodes if len(waiting) == len(nodes) else waiting[:1])
                _restart.wait(client, timeout, stopping=waiting[:1])
                group = self._next_to_restart(client, waiting)
                with self._switched(group) if switches else contextlib.nullcontext():
                    self._restart_group(group, timeout)
                waiting = [id for id in waiting if id not in group]

    def _restart_group(self, nodes: Sequence[str], timeout: float) -> None:
        """Like `restart`, for the result of `_next_to_restart`."""
        if len(nodes) == 1:
            self.restart(nodes[0], timeout=timeout)
            return
        for node in nodes:
            self._running(node, "restart")
        self._machines().restart_together(nodes)
        for node in nodes:
            self._note("start", node)
        self.wait_ready()
        with self.client() as client:
            for node in nodes:
                _restart.wait(client, timeout, node)

    @contextlib.contextmanager
    def _switched(self, nodes: Sequence[str]) -> Iterator[None]:
        """Gives nodes their staged program. Those that a failing block leaves down go back."""
        processes = [self._processes[id] for id in nodes]
        for process in processes:
            process.switch()
        try:
            yield
        except Error as error:
            if not (down := [one for one in processes if one.is_down()]):
                raise
            try:
                for process in down:
                    process.switch_back()
                    process.end(signal.SIGKILL)
                for process in down:
                    self.start(process.id)
                outcome = ", and ".join(f"{one} runs its former program" for one in down)
                error.message += f"\nThe upgrade has stopped: {outcome}."
            except Error as second:
                error.message += f"\nGoing back to its former program has failed too: {second}"
            raise
        for process in processes:
            process.drop_former()

    @exclusive
    def start(self, node: str, *, wait: bool = True) -> None:
        """Starts `node` again with its data, and waits until it is connected to the others.

        With `wait=False` it returns at once. Use this if the node cannot become ready yet.
        """
        process = self._find(node)
        if process.pid is not None:
            raise PreconditionError(f"node {node} is already running")
        self._start([process])
        self._note("start", node)
        if wait:
            self.wait_ready()

    def pause(self, node: str) -> None:
        """Pauses `node` (SIGSTOP): it still accepts connections but does not answer."""
        self._running(node, "pause").pause()

    def resume(self, node: str) -> None:
        """Resumes a paused `node` (SIGCONT).

        The other nodes may need a moment to notice. `wait_ready` waits until they have.
        """
        self._running(node, "resume").send(signal.SIGCONT)

    @exclusive
    def wipe(self, node: str) -> None:
        """Removes all data of `node`. The node must not be running."""
        process = self._find(node)
        if process.is_in_use():
            raise PreconditionError(f"node {node} is running: kill or stop it first")
        process.remove_data()
        self._note("wipe", node)
        if self._site.was_changed:  # it gets the latest map from the others
            self._site.write_configurations()

    def close(self) -> None:
        """Stops all nodes cleanly and removes the directory if it is temporary.

        If this is interrupted, the nodes are killed. The directory stays if another process has
        started a node in it. Nodes on `machines` keep running if the cluster has a `directory`.
        """
        if self._site.is_closed or os.getpid() != self._owner:
            return  # after os.fork() the nodes are the parent's
        try:
            if not self._site.is_temporary:
                with contextlib.suppress(Error, OSError):  # such as a full disk
                    self._membership.learn_ring()
        finally:
            self._stop_all()

    @exclusive
    def destroy(self) -> None:
        """Ends the nodes on `machines` for good: removes their data, files and certificates.

        Closes the cluster. If a machine does not answer, the error names it, and a later call or
        program can go on.
        """
        if not isinstance(self._site, Machines):
            raise PreconditionError(
                f"this cluster has no machines: close it, and remove {self.directory}"
            )
        self._site.destroy()
        self._stop_all()

    def _stop_all(self) -> None:
        self._closed = True
        try:
            self._heal_clients()  # under pytest, they go on with another cluster
            self._site.close()
        finally:
            atexit.unregister(self._end)
            interrupts.unregister(self._site.end_by_signal)

    def __repr__(self) -> str:
        states = {node: state for node, (state, _) in self._site.glance().items()}
        if len(states) > display.ROWS_MAX:
            return f"<dkv.Cluster in {self.directory}: {display.nodes_by(states.values())}>"
        listed = ", ".join(f"{node} {state}" for node, state in states.items())
        return f"<dkv.Cluster in {self.directory}: {listed}>"

    def __iter__(self) -> Iterator[str]:
        return iter(self.nodes)

    def _repr_mimebundle_(self, **_: Any) -> dict[str, Any]:
        """A live picture for notebooks with anywidget. Others show the table."""
        from dkv._views.widget import show_cluster

        return show_cluster(self)

    def _table(self) -> display.Table:
        return display.cluster_table(self)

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

    def _find(self, node: str) -> Runner:
        return cast(Runner, self._site.find(node))

    def _running(self, node: str, action: str = "") -> Runner:
        """The node, which must be running. Notes the `action` on it for timelines."""
        self._check_open()
        process = self._find(node)
        state = process.state
        if state == "unreachable":
            state = "running" if process.is_in_use() else "ended"  # or it says why ssh fails
        if state == "ended":
            raise PreconditionError(f"node {node} is not running: start it first")
        self._note(action, node)
        return process
