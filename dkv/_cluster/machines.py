"""The nodes of a `Cluster` on other machines.

The deployment's state (deployment.py) includes how far the first call has come:

    copying         no node has been started, so a call with other machines may begin again
    starting        nodes may have data; the next call starts the others, and waits for all
    ready           the next call attaches
    founding again  like "starting", after the loss of all data: the nodes get new `nodes`

Nothing is written anywhere until all machines have answered, and nothing on a machine before
cluster.json names it.
"""

import contextlib
import dataclasses
import itertools
import json
import math
import re
import shlex
import shutil
import subprocess
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, Any, TypeVar, cast

from dkv import settings, tls
from dkv._admin import backup_watch
from dkv._cluster import authority, colocation, discovery, edits, ledger, programs, service, wheels
from dkv._cluster import machine as _machine
from dkv._cluster.deployment import FIRST_PORT, Deployment
from dkv._cluster.machine import Survey
from dkv._cluster.node_files import CONFIGURATION
from dkv._cluster.parallel import each
from dkv._cluster.remote import Ending, Place, Remote, invalid_settings
from dkv._cluster.service import Service
from dkv._cluster.setup import Setup
from dkv._cluster.site import (
    SEEDS_MAX,
    Directory,
    check_id,
    wanted_ring,
)
from dkv._cluster.ssh import Shell
from dkv._placement import members_of, recipe
from dkv._warn import warn
from dkv.errors import Error, InvalidArgumentError, PreconditionError, UnavailableError
from dkv.new_config import PLAIN_DISTANCE
from dkv.ring import Member, Nodes, Ring

if TYPE_CHECKING:
    from dkv.client import Client

GLANCE_S = 2.0  # ssh needs almost a minute to give up on a silent machine
RESTART_DUE = "restart_due"  # in the ledger, until all nodes run with their divided memory limits

_Result = TypeVar("_Result")


@dataclasses.dataclass
class Wish:
    """The arguments of `Cluster` that say where the nodes run."""

    machines: Sequence[str] | None
    nodes: int | Nodes | None
    replication: int | None
    port: int
    ssh_config: Directory | None
    wheel: Directory | None = None
    starts: bool = True
    """Whether opening the directory may start nodes."""
    teams: bool = False
    """Whether a new cluster has teams."""
    setup: Callable[[Mapping[str, Any]], Setup] = lambda former: Setup()
    """The other arguments, given the settings that the cluster has."""


class Machines(Deployment):
    """Without `wish.machines`, it attaches to the cluster in the directory."""

    def __init__(self, setup: Setup, wish: Wish, ending: Ending) -> None:
        super().__init__(setup, wish.ssh_config, ending)
        if wish.machines is not None:
            if isinstance(wish.machines, str) or not (machines := list(wish.machines)):
                raise InvalidArgumentError("machines must be a list such as ['db1', 'admin@db2']")
            for machine in machines:
                _machine.parse(machine)
            wish.machines = machines
        if not 0 <= wish.port < (1 << 16) - PLAIN_DISTANCE:
            raise InvalidArgumentError(f"port must be 0 to 64,535, not {wish.port}")
        count = len(wish.machines or ()) or 5
        nodes = count if wish.nodes is None else wish.nodes
        self.ring = wanted_ring(nodes, wish.replication, wish.teams)
        if len(self.ring.nodes) < len(wish.machines or ()):
            raise InvalidArgumentError(f"{count} machines need at least {count} nodes")
        if setup.systemd and wish.replication is None and not isinstance(nodes, Ring):
            self.ring = wanted_ring(nodes, min(self.ring.replication, count), wish.teams)
        self._wish = wish
        self._allowed = 1  # nodes on a machine, during `allowing`
        self._is_recorded = False

    # ---- opening ----

    def open(self) -> Sequence[Remote]:
        try:
            former = self._read()
            if former is not None and "machines" not in former:
                raise PreconditionError(
                    f"{self.directory} belongs to a cluster on this machine: use another directory"
                )
            given, wanted = self.setup, self.ring
            self.load(former)
            if former:
                self.refresh()
            if not self._wish.starts and self.phase != "ready":
                raise PreconditionError(
                    f"the deployment in {self.directory} is unfinished: run `dkv deploy` again"
                )
            if former and self.phase == "copying" and self._wish.machines:
                self._begin_again()
                self.setup, self.ring, former = given, wanted, None
            if former:
                self._attach(given, wanted)
            else:
                self._found()
        except BaseException:
            self._leave_no_trace()
            self.processes.clear()
            raise
        self._claim()
        self.describe()
        self._is_recorded = True
        self.issue_own_certificate()
        return self._nodes_to_start() if self.phase == "ready" else self.members

    def _found(self) -> None:
        """Places the nodes of a new cluster, in turn."""
        assert self._wish.machines
        self._check_setup()
        self._share_machines(len(self._wish.machines))
        given = self._wish.wheel
        self.wheel = wheels.keep(Path(given), self.directory) if given else None
        self.program()
        self._first_port = self._wish.port or FIRST_PORT
        surveys = dict(
            zip(self._wish.machines, each(self._survey, self._wish.machines), strict=True)
        )
        nodes = self._wish.nodes
        if isinstance(nodes, Ring):
            nodes = wanted_ring(nodes, self._wish.replication, self._wish.teams)
            members, teams = recipe(nodes)
        else:
            members = tuple(members_of(len(self._wish.machines) if nodes is None else nodes))
            teams = bool(self._wish.teams)
        placed = [
            self._place(member, machine, surveys[machine], self._wish.port)
            for member, machine in zip(members, itertools.cycle(self._wish.machines))
        ]
        self.ring = Ring(placed, self.ring.replication, teams=teams)
        self.check_placement(self.ring)
        if isinstance(nodes, Ring) and nodes.diff(self.ring):
            warn(
                "some keys have other nodes than in the given ring, because nodes that share a "
                "machine must not hold the same keys: give the members of the ring their hosts"
            )
        self._first = self._asked()
        self._check_configuration()
        for process in self.processes.values():
            process.configuration.unlink(missing_ok=True)

    def _check_setup(self) -> None:
        setup = self.setup
        setup.tls = setup.tls is not False
        setup.name = "dkv" if setup.name == Setup().name else setup.name
        if setup.systemd and self._ending != "stay":
            raise InvalidArgumentError(
                "systemd=True needs a directory, which keeps the certificates for later programs"
            )
        if setup.systemd and (setup.faults or setup.remote_directory):
            raise InvalidArgumentError("systemd=True takes neither faults nor a remote_directory")
        if not re.fullmatch("[A-Za-z0-9._-]{1,64}", setup.name):
            raise InvalidArgumentError(
                f"a cluster name must be 1 to 64 characters of A-Z a-z 0-9 . _ -, not "
                f"{setup.name!r}"
            )
        if "\0" in setup.remote_directory:
            raise InvalidArgumentError("remote_directory contains a null character")

    def _share_machines(self, machines: int) -> None:
        """Prepares a new cluster for several services on each machine. Given limits stay."""
        count = math.ceil(len(self.ring.nodes) / machines) if self.setup.systemd else 1
        if count > colocation.NODES_MAX:
            raise InvalidArgumentError(f"a machine can run {colocation.NODES_MAX} services at most")
        if count > 1 and machines < self.ring.replication:
            raise InvalidArgumentError(
                f"{self.ring.replication} copies need as many machines, but there are {machines}"
            )
        self.nodes_per_machine = count
        self.setup.limits = colocation.divided_limits({}, 1, count) | self.setup.limits

    def _begin_again(self) -> None:
        """Removes the files of a call that has started no node, from the machines that answer."""
        for process in self.processes.values():
            with contextlib.suppress(Error):
                process.remove(keep=False)
            self.sync.forget(process)
        self._disconnect()
        self.processes.clear()
        self.load(None)
        self.cluster_id = settings.new_cluster_id()  # a machine that is down keeps its ledger

    def _attach(self, given: Setup, wanted: Ring) -> None:
        now, wish = self._asked(), self._wish
        asked = {
            "machines": wish.machines and sorted(set(wish.machines)),
            "nodes": wish.nodes and sorted(wanted.nodes),
            "replication": wish.replication,
        }
        for name, value in asked.items():
            if value and value not in (self._first[name], now[name]):
                raise PreconditionError(
                    f"{self.directory} belongs to a cluster with {name}={now[name]}: leave this "
                    f"argument out, or use another directory, or remove that cluster with "
                    f"`dkv down --delete --directory {self.directory}`"
                )
        dataclasses.replace(self.setup).update(given)  # refuses what cannot change
        if given.named():
            with self.changing():
                self._take_arguments()

    def _take_arguments(self) -> None:
        """A program that runs again with the same arguments must not undo an edit by hand."""
        overridden = self.sync.ledger.overridden()
        former = self.sync.ledger.values() | {k: v for k, v in overridden.items() if v}
        changes = self._changes_for(self._wish.setup(ledger.settings_in(former)))
        for name in [name for name in overridden if changes.get(name, ...) == overridden[name]]:
            del changes[name]
            warn(
                f"`{ledger.group_of(name)}` was edited by hand, and {name} keeps that edit: "
                "change it with `dkv user` or `dkv config`"
            )
        if changes:
            self.change(changes)
            if self.phase == "ready":
                keys = dict.fromkeys(map(ledger.group_of, changes))
                warn(f"the new {', '.join(keys)} will count after `rolling_restart`")

    def _changes_for(self, given: Setup) -> dict[str, Any]:
        new = dataclasses.replace(self.setup)
        new.update(given)
        return ledger.differences(*(ledger.grouped(one.options("")) for one in (self.setup, new)))

    def discover(self, machines: Sequence[str], remote_directory: str) -> None:
        """Adds what these machines know to the directory, which may be empty."""
        known = self.sync.ledger
        remote_directory = remote_directory or known.get("setup/remote_directory") or ""
        found = discovery.find(
            machines, self._ssh_config, remote_directory, known.get("cluster_id")
        )
        if known.entries:
            self._view()
        self.logins |= discovery.complete(known, found, remote_directory)
        self._view()  # drops the copies of nodes that have left
        self.processes.clear()  # their shells may have other logins now

    def _asked(self) -> dict[str, Any]:
        return {
            "machines": sorted({self.processes[id].place.machine for id in self.ring.nodes}),
            "nodes": sorted(self.ring.nodes),
            "replication": self.ring.replication,
        }

    def _check_configuration(self) -> None:
        """Lets dkv-node find mistakes in the settings, before a node depends on them."""
        process = next(self.processes[id] for id in self.ring.nodes if id in self.processes)
        text = self._configuration(process, "data", "certs" if self.tls else None)
        if self.phase == "ready":
            for one in self.processes.values():
                if one.state != "unreachable" and one.check_configuration(text):
                    return
        command: list[str | Path] = [self.program(), "--config", "-", "--print-config"]
        with contextlib.suppress(OSError):  # it may be for the system of the machines
            done = subprocess.run(command, input=text, capture_output=True, text=True)
            if done.returncode == 2:
                raise invalid_settings(done.stderr)

    def _nodes_to_start(self) -> list[Remote]:
        """Those that have ended, if the call names the machines or the whole cluster is down."""
        ids = [*self.ring.nodes, *sorted(self.joining)]
        states = dict(zip(ids, each(lambda id: self.processes[id].state, ids), strict=True))
        if silent := [str(self.processes[id]) for id in ids if states[id] == "unreachable"]:
            warn(f"ssh does not reach {', '.join(silent)}")
        is_down = not {"running", "paused"} & {*states.values()}
        wanted = self._wish.starts and (self._wish.machines or is_down)
        if wanted and is_down and (self.was_changed or not self.sync.installed):
            self.check_has_data()
        return [self.processes[id] for id in ids if wanted and states[id] == "ended"]

    @property
    def members(self) -> list[Remote]:
        return [self.processes[id] for id in self.ring.nodes if id in self.processes]

    def program(self) -> Path:
        """A new node gets the version of the others, whichever this operator has installed."""
        members = [one for one in self.members if one in self.sync.installed]
        return programs.of_members(members * (self.phase != "copying"), self.wheel, self.directory)

    def start(self, processes: Sequence[Remote]) -> None:
        try:
            each(self.send_files, processes)
        finally:
            self.describe()
        if bare := [one for one in processes if not one.has_program()]:
            program = self.program()
            each(lambda process: process.stage(program), bare)
            each(Remote.switch, bare)
        if self.phase == "copying":
            self.phase = "starting"
        self.describe()
        self.each(lambda process: process.launch(), processes)

    def each(self, action: Callable[[Remote], None], processes: Iterable[Remote]) -> None:
        each(action, processes)

    def glance(self) -> dict[str, tuple[str, int | None]]:
        deadline = time.monotonic() + GLANCE_S
        glances = {id: one.glance() for id, one in list(self.processes.items())}
        return {id: one.result(deadline) for id, one in glances.items()}

    def check_complete(self) -> None:
        """Members may have been added by hand, or by an earlier release with another directory."""
        if others := self.others():
            raise PreconditionError(
                f"the cluster also has {', '.join(others)}, whose machine dkv does not know, so "
                "commands leave it out. If dkv has installed it, run "
                f"`dkv attach {self.directory} MACHINE`; otherwise manage it by hand",
                outcome="unknown",
                nodes=others,
            )

    def warn_of_others(self) -> None:
        try:
            self.check_complete()
        except PreconditionError as error:
            warn(error.message)

    def check_running(self, *states: str) -> None:
        """Raises `UnavailableError` unless each member is running, or has one of these states."""
        found = zip(self.members, each(lambda one: one.state, self.members), strict=True)
        if failed := {one: state for one, state in found if state not in ("running", *states)}:
            listed = ", ".join(f"{one} is {state}" for one, state in failed.items())
            raise UnavailableError(listed, nodes=[one.id for one in failed])

    def ask(self, question: Callable[["Client"], _Result]) -> _Result | None:
        """What the running cluster says; None if it does not answer soon."""
        from dkv.client import connect

        seeds = [one.address for one in self.processes.values()]
        try:
            with connect(seeds[:SEEDS_MAX], tls=self.tls or "", user="") as client:
                return question(client)
        except (Error, OSError):
            return None

    def opened(self) -> None:
        self.phase = "ready"
        self.describe()

    # ---- users and settings ----

    def change(self, changes: Mapping[str, Any]) -> None:
        """Records these entries of the ledger, unless they are invalid or would cost an edit."""
        if not self.sync.seen:
            self.check_restart(one.id for one in self.members)  # says why no machine answers
        values = {
            k: v for k, v in {**self.sync.ledger.values(), **changes}.items() if v is not None
        }
        before = self.setup
        self.setup = dataclasses.replace(before, **ledger.settings_in(values))
        try:
            self._check_configuration()
        finally:
            self.setup = before
        for process in self.sync.installed:
            self.sync.check(process)
            self.sync.configuration(process, changes)
        self.record(json.loads(json.dumps(changes)))

    # ---- the loss of all data ----

    def _has_lost_data(self) -> bool:
        """Nodes that systemd has restarted with empty disks may have founded a cluster with the
        members of the first day. That counts as a loss if the members have changed since."""
        seen = self.sync.seen
        if not all(one in seen for one in self.members):
            return False
        if self.setup.durability == "memory" and not self.was_changed:
            return not self.sync.installed
        for process, found in self.sync.installed.items():
            if edits.written(found.files[CONFIGURATION], "data").strip("\"'") != process.data_name:
                return False  # edited by hand, and `has_store` knows only the usual place
        stores = [one.id for one in self.members if seen[one].has_store]
        if stores and not self.was_changed:
            return False
        answers = self.ask(lambda client: dict(client.status())) or {}
        if not stores:
            return not any(answers.values())
        are_new = all((one := answers.get(id)) and one.epoch == 1 for id in stores)
        return are_new and answers.keys() != {*self.ring.nodes}

    def check_has_data(self) -> None:
        if self._has_lost_data():
            raise PreconditionError(
                f"none of {', '.join(map(str, self.members))} has the cluster's data. If it has "
                f"moved, run `dkv attach {self.directory} MACHINE`. If all disks are lost, "
                f"`dkv deploy {shlex.quote(str(self.directory))} --start-empty` starts an empty "
                "cluster with the same users and certificates",
                nodes=self.ring.nodes,
            )

    def found_again(self, wheel: Path | None) -> None:
        """Prepares the members to found the cluster again. Deletes no data."""
        self.check_restart(one.id for one in self.members)
        if not self._has_lost_data():
            holders = [one for one in self.members if self.sync.seen[one].has_store] or self.members
            raise PreconditionError(
                f"leave --start-empty out: there is still data on {', '.join(map(str, holders))}",
                nodes=[one.id for one in holders],
            )
        self.record({"backup": self.sync.ledger.get("backup")})  # it outlives its services
        for id in sorted(self.joining.difference(self.ring.nodes)):
            self.processes.pop(id).discard(keep=True)
        each(Remote.clear, self.members)
        self.joining, self.leaving, self.unfinished = set(), set(), {}
        self.phase, self.was_changed, self.epoch = "founding again", False, 0
        self.wheel = wheels.keep(wheel, self.directory) if wheel else self.wheel
        self.describe()

    # ---- places ----

    def _survey(self, machine: str) -> Survey:
        return _machine.survey(
            self._shell(machine), self.program(), _machine.base(self.setup.remote_directory)
        )

    def _place(self, member: Member, machine: str, survey: Survey, port: int = 0) -> Member:
        """Makes the process of a new node. Returns the member with its addresses and its host."""
        named_host = member.address.rpartition(":")[0]
        host = named_host.strip("[]") or _machine.parse(machine)[1] or survey.address
        for other in self.processes.values():
            if _machine.is_loopback(host) != _machine.is_loopback(other.host):
                raise InvalidArgumentError(
                    f"{other} at {other.host} and machine {machine} at {host} cannot reach each "
                    "other: name an address that all machines reach, as in 'localhost=10.0.0.1'"
                )
        near = [one for one in self.processes.values() if one.host == host]
        slot = self._free_slot(machine, near) if self.setup.systemd else 1
        used = survey.used_ports.union(*((one.port, one.plain_port) for one in near))
        port = _port_of(member.address) or (port and port + len(near))
        ports = self._ports(machine, used, port, _port_of(member.plain))
        name = f"{self.setup.name}-{self.cluster_id}/{member.id}"
        directory = str(
            PurePosixPath(survey.home, _machine.base(self.setup.remote_directory), name)
        )
        directory = service.in_slot(service.DIRECTORY, slot) if self.setup.systemd else directory
        process = self._add_process(
            member.id, Place(machine, host, survey.bound_for(host), *ports, directory, slot)
        )
        if isinstance(process, Service):
            try:
                process.check()
            except BaseException:
                del self.processes[member.id]
                raise
        return process.described(member)

    def _free_slot(self, machine: str, near: Sequence[Remote]) -> int:
        """`near` has the nodes that are on the machine."""
        if len(near) >= (most := max(self.nodes_per_machine, self._allowed)):
            other = near[0].place.machine
            alias = "" if other == machine else f", which is the same machine as {other},"
            raise InvalidArgumentError(
                f"systemd runs {'one node' if most == 1 else f'{most} nodes'} on each machine, and "
                f"{machine}{alias} has {', '.join(one.id for one in near)}: `dkv deploy "
                "--nodes-per-machine` and `Cluster.resize` can raise that number"
            )
        taken = {one.place.slot for one in near}
        return next(slot for slot in range(1, most + 1) if slot not in taken)

    def _ports(self, machine: str, used: set[int], port: int, plain: int) -> tuple[int, int]:
        """The two ports of a node: those that are given, or the first free ones."""
        end = min(self._first_port + PLAIN_DISTANCE, (1 << 16) - PLAIN_DISTANCE)
        for first in [port] if port else range(self._first_port, end):
            ports = first, (plain or first + PLAIN_DISTANCE) if self.setup.plain else 0
            if not (taken := used.intersection(ports) - {0}):
                return ports
        raise UnavailableError(
            f"machine {machine}: port {min(taken)} is in use; choose another port, or give none to "
            "use free ports"
        )

    # ---- several nodes on a machine ----

    def members_by_machine(self) -> dict[str, list[str]]:
        """The ids of each machine's members."""
        groups: dict[Shell, list[Remote]] = {}
        for one in self.members:
            groups.setdefault(one.shell, []).append(one)
        return {group[0].place.machine: [one.id for one in group] for group in groups.values()}

    def most_members(self) -> int:
        """The greatest number of members on one machine."""
        return max(map(len, self.members_by_machine().values()), default=1)

    @contextlib.contextmanager
    def allowing(self, count: int) -> Iterator[None]:
        """During a block, a machine can get this many services."""
        if count > colocation.NODES_MAX:
            raise InvalidArgumentError(f"a machine can run {colocation.NODES_MAX} services at most")
        self._allowed = count
        try:
            yield
        finally:
            self._allowed = 1

    def check_placement(self, ring: Ring, before: Ring | None = None) -> None:
        """A machine must not get two copies of a key, except in experiments without systemd."""
        if not self.setup.systemd and max(self.nodes_per_machine, self._allowed) == 1:
            return
        # If `dkv plan` has put copies together, a dead machine must still be replaceable.
        if (sharing := self._sharing_keys(ring)) and not (before and self._sharing_keys(before)):
            raise InvalidArgumentError(
                f"{', '.join(sharing)} would hold copies of the same keys on the machine "
                f"{self.processes[sharing[0]].shell.destination}: {ring.replication} copies "
                "need as many machines, and a machine's nodes need the same host and zone",
                nodes=sharing,
            )

    def _sharing_keys(self, ring: Ring) -> list[str]:
        """The nodes that hold the same keys, of the first machine that has such nodes."""
        for host in dict.fromkeys(one.host for one in self.processes.values()):
            there = [id for id, one in self.processes.items() if one.host == host]
            if sharing := colocation.sharing_keys(ring, there):
                return sharing
        return []

    def divide_memory(self, count: int) -> None:
        """Records the memory limits for `count` nodes on a machine, if that is more than before."""
        if count > self.nodes_per_machine:
            limits = colocation.divided_limits(self.setup.limits, self.nodes_per_machine, count)
            changes = {"nodes_per_machine": count, RESTART_DUE: True}
            self.change(ledger.grouped({"limits": limits}) | changes)

    def restart_together(self, nodes: Sequence[str]) -> None:
        """Gives running services of one machine their current files, and restarts them."""
        processes = [self.processes[id] for id in nodes]
        try:
            each(self.send_files, processes)
        finally:
            self.describe()
        service.restart_together(cast("list[Service]", processes))

    # ---- new nodes ----

    def is_free(self, id: str) -> bool:
        """A former node whose machine did not answer may come back."""
        is_known = id in self.processes or id in self.abandoned
        return not is_known and not (self.directory / f"{id}.yaml").exists()

    def nodes_on(self, machine: str) -> list[str]:
        shell = self._shell(machine)
        return [id for id, process in self.processes.items() if process.shell is shell]

    def move_old_data(self, machine: str) -> str | None:
        """See `Cluster.move_old_data`."""
        if not self.setup.systemd:
            raise PreconditionError("without systemd, each new node gets a directory of its own")
        there, members = self.nodes_on(machine), {*self.ring.nodes, *self.joining}
        holders = {self.processes[id].place.slot: id for id in there if id in members}
        running = [one for one in map(self.find, holders.values()) if one.is_in_use()]
        shell, owner, moved = self._shell(machine), str(self.cluster_id), None
        slots = service.used_slots(shell) - {one.place.slot for one in running}
        if not slots:
            raise PreconditionError(f"{running[0]} is running, so its data is not old")
        for slot in sorted(slots):
            place = Place(machine, "", "", 0, 0, service.in_slot(service.DIRECTORY, slot), slot)
            visitor = Service("", self.directory, place, shell, self.setup, owner)
            stays = holders.get(slot, "")
            moved = visitor.move_old_data(members - {stays}, stays, moved)
        for id in set(there) - members:
            del self.processes[id]
        self.describe()
        self.write_configurations()
        return moved

    def add(self, member: Member, machine: str | None, replaced: str | None) -> Member:
        check_id(member)
        if process := self.processes.get(member.id):
            return process.described(member)
        certificate = self.directory / "tls" / f"{member.id}.pem"
        if certificate.exists() and not tls.hosts(certificate.parent, member.id):
            raise InvalidArgumentError(f"{certificate} is not that of a node: choose another id")
        if machine is None and member.address:
            raise InvalidArgumentError(f"name the machine that has {member.address}: machine=...")
        if machine is None and replaced is not None:
            machine = self.processes[replaced].place.machine
        elif machine is None:
            counts = Counter(process.place.machine for process in self.processes.values())
            machine = min(counts, key=counts.__getitem__)
        self._check_edits_for_new_node()
        if self.tls and authority.issued_by_others(self.directory, self.ring.nodes):
            warn(
                f"{member.id} gets its certificate from another CA than the other nodes, so "
                f"applications need the current {self.directory / authority.BUNDLE}"
            )
        placed = self._place(member, machine, self._survey(machine))
        self.sync.forget(self.processes[member.id])
        self.joining.add(member.id)
        self.describe()
        return placed

    # ---- the end ----

    def end_all(self, end: Callable[[Remote], None]) -> None:
        """Only members must answer: nobody could remove a node that has left, or never joined."""

        def try_to_end(process: Remote) -> None:
            try:
                end(process)
            except UnavailableError as error:
                if process.id in self.ring.nodes:
                    raise
                warn(f"{process} is no member, and stays in {process.place.directory}: {error}")

        self._check_has_nodes()
        each(try_to_end, self.processes.values())

    def _check_has_nodes(self) -> None:
        """All machines that an old copy knows may have been replaced."""
        if self.phase != "ready" or self.sync.installed or not self.members:
            return
        if all(one in self.sync.seen and not one.is_in_use() for one in self.members):
            raise PreconditionError(
                f"none of {', '.join(map(str, self.members))} is installed. If the cluster has "
                f"moved, run `dkv attach {self.directory} MACHINE`. If it no longer exists, delete "
                "that directory yourself",
                nodes=self.ring.nodes,
            )

    def stop_backup(self) -> None:
        """Lets the backup service save its last moment, for which it needs the nodes."""
        if not (backup := self.sync.ledger.get("backup")):
            return
        url, were_running = backup["url"], []

        def latest_ms() -> int:
            return self.ask(lambda client: backup_watch.latest_ms(client, url)) or 0

        def stop(process: Remote) -> None:
            with contextlib.suppress(UnavailableError):  # reported when its node is stopped
                were_running.append(process.stop_backup())

        before_ms = latest_ms()
        each(stop, self.processes.values())
        if (before_ms or any(were_running)) and latest_ms() <= before_ms:
            warn(f"the backup has saved no last moment, so {url} may lack the latest writes")

    def destroy(self) -> None:
        """Removes all nodes with their data, and then the files of the cluster on this computer."""
        self.stop_backup()
        self.end_all(lambda process: process.remove(keep=False))
        self.check_complete()
        for id in self.processes:
            self.processes[id].configuration.unlink(missing_ok=True)
        self.processes.clear()
        if self.wheel:
            wheels.drop(self.wheel)
        wheels.drop(self.directory / programs.FETCHED)
        if self.tls:
            shutil.rmtree(self.tls, ignore_errors=True)
        for name in (service.BACKUP_RECORD, "cluster.json", "cluster.lock"):
            (self.directory / name).unlink(missing_ok=True)

    def close(self) -> None:
        try:
            if self._ending != "stay" and self._is_recorded:
                for process in self.processes.values():
                    process.discard(keep=self._ending == "stop")
        finally:
            self.end_by_signal()
            self._disconnect()
            self._release()

    def end_by_signal(self) -> None:
        for process in list(self.processes.values()):
            process.guard.hang_up()
        if self.is_temporary:
            shutil.rmtree(self.directory, ignore_errors=True)

    def _disconnect(self) -> None:
        for shell in [*self._shells.values(), *(one.guard for one in self.processes.values())]:
            shell.close()
        self._shells.clear()


def _port_of(address: str) -> int:
    port = address.rpartition(":")[2]
    if address and not (port.isdecimal() and ":" in address):
        raise InvalidArgumentError(f"{address!r} is no address: write host:port")
    return int(port or 0)
