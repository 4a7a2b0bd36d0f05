"""The part of `Machines` that holds the state which all operators share.

The attributes are a view of the ledger. `refresh` fills them from the machines, and `describe`
enters what has changed in them since. Everything that changes the deployment runs inside
`changing`, which keeps other operators out, and begins with a `refresh`.
"""

import contextlib
import dataclasses
import re
import threading
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

from dkv import tls
from dkv._cluster import authority, copies, edits, ledger, legacy, wheels
from dkv._cluster import machine as _machine
from dkv._cluster.node_files import CONFIGURATION
from dkv._cluster.parallel import each
from dkv._cluster.remote import Ending, Place, Remote
from dkv._cluster.runner import Runner
from dkv._cluster.service import Service
from dkv._cluster.setup import CHANGEABLE, Setup
from dkv._cluster.site import Directory, Site, check_id, members_in
from dkv._cluster.ssh import Shell
from dkv._cluster.sync import Sync
from dkv._warn import warn
from dkv.errors import Error, LockedError, PreconditionError
from dkv.ring import Member, Ring

FIRST_PORT = 7001


class Deployment(Site[Remote]):
    """`load` comes first."""

    sync: Sync

    def __init__(self, setup: Setup, ssh_config: Directory | None, ending: Ending) -> None:
        super().__init__(setup)
        self.phase = "copying"
        self.epoch = 0  # of the latest cluster map that an operator has seen
        self.nodes_per_machine: int = 1  # for which the memory limits are divided
        self._reported: Iterable[str] = ()  # the members, if a node has named them
        self.abandoned: set[str] = set()  # former nodes whose machines may come back
        self.logins: dict[str, str] = {}  # this operator's own names for machines
        self._first: dict[str, Any] = {}  # what the first call has asked for
        self._first_port = FIRST_PORT
        self._ending = ending
        self._ssh_config = str(Path(ssh_config).absolute()) if ssh_config else None
        self._shells: dict[str, Shell] = {}
        self._described: dict[str, Any] = {}  # the attributes when they last matched the ledger
        self._viewed: dict[str, Any] = {}  # the values of the ledger at that time
        self._depth = 0
        self._mutex = threading.RLock()

    # ---- from the ledger ----

    def load(self, former: Mapping[str, Any] | None) -> None:
        """Takes the cache from the content of cluster.json; None for a new cluster."""
        self._described, self._viewed = {}, {}
        cache: dict[str, Any] = {}
        if former:
            record = former["machines"]
            cache = record.get("cache") or legacy.cache_of(self.directory, former)
            self._ssh_config = self._ssh_config or record.get("ssh_config")
            self.logins = record.get("logins", {})
        self.sync = Sync(self.directory, cache)

    def refresh(self, *, locks: bool = False) -> None:
        """Reads the machines that answer."""
        self.sync.pull(self._view, locks=locks)
        self._view()
        self._save()

    def _view(self) -> list[Remote]:
        values = self.sync.ledger.values()
        former = ledger.description_of(values)
        record = former["machines"]
        self._take(former)
        self.setup = Setup(**record["setup"])
        self.phase, self._first = record["phase"], record["first"]
        self.epoch, self.abandoned = former.get("epoch", 0), set(former["abandoned"])
        self._first_port = record.get("first_port", FIRST_PORT)
        self.nodes_per_machine = record.get("nodes_per_machine", 1)
        is_kept = re.fullmatch(rf"{wheels.FOLDER}/\w+/[^/]+", record.get("wheel", ""))
        self.wheel = self.directory / is_kept[0] if is_kept else None
        places = {id: Place(**place) for id, place in record["places"].items()}
        for id in [id for id, one in self.processes.items() if one.place != places.get(id)]:
            self.sync.forget(self.processes.pop(id))
            self._reported = [one for one in self._reported if one != id]
        for id in [id for id in places if id not in self.processes]:
            check_id(Member(id))
            self._add_process(id, places[id])
        changed = map(ledger.group_of, ledger.differences(self._viewed, values))
        if {"nodes", "places", "replication", "teams"}.intersection(changed):
            # Members that no ledger describes may have replaced all the others.
            nodes = members_in(former["nodes"] or {id: {} for id in places})
            members = [Runner.described(self.processes[one.id], one) for one in nodes]
            count = min(former["replication"], len(members))
            self.ring = Ring(members, count, teams=former.get("teams", False))
        self._described, self._viewed = ledger.values_of(self._description()), values
        return list(self.processes.values())

    def _shell(self, machine: str) -> Shell:
        destination, _ = _machine.parse(machine)
        destination = self.logins.get(destination, destination)
        new = Shell(destination, self._ssh_config, as_root=self.setup.systemd)
        return self._shells.setdefault(destination, new)

    def _add_process(self, id: str, place: Place) -> Remote:
        arguments = id, self.directory, place, self._shell(place.machine), self.setup
        if self.setup.systemd:
            self.processes[id] = Service(*arguments, str(self.cluster_id))
        else:
            self.processes[id] = Remote(*arguments, self._ending)
        return self.processes[id]

    def learn(self, ring: Ring, epoch: int) -> bool:
        """The only node that answers may be one that has missed a change."""
        least = max(self.epoch, 2 * self.was_changed)  # 0.5.0 recorded no epoch
        if epoch < least and {*ring.nodes} != {*self.ring.nodes}:
            return False
        self.epoch = epoch
        for member in ring.members:  # an earlier release's directory may name a former namesake
            one = self.processes.get(member.id)
            is_elsewhere = one and one.address != member.address and one not in self.sync.installed
            if is_elsewhere and not self.sync.ledger.stamp(f"places/{member.id}"):
                self.sync.forget(self.processes.pop(member.id))
        self._reported = ring.nodes
        return super().learn(ring, epoch)

    def others(self) -> list[str]:
        """The members whose places are unknown."""
        members = self._reported or ledger.group(self.sync.ledger.values(), "nodes")
        return [id for id in members if id not in self.processes]

    # ---- into the ledger ----

    @contextlib.contextmanager
    def changing(self) -> Iterator[None]:
        self._enter()
        try:
            yield
        finally:
            self._leave()

    def _enter(self) -> None:
        with self._mutex:
            self._depth += 1
            try:
                if self._depth == 1:
                    self.refresh(locks=True)
                    self.describe()
            except BaseException:
                self._leave()
                raise

    def _leave(self) -> None:
        with self._mutex:
            self._depth -= 1
            if not self._depth:
                self.sync.unlock()

    def _description(self) -> dict[str, Any]:
        record = {
            "phase": self.phase,
            "first": self._first,
            "first_port": self._first_port,
            "wheel": self.wheel and str(self.wheel.relative_to(self.directory)),
            "ssh_config": self._ssh_config,
            "logins": self.logins,
            "setup": dataclasses.asdict(self.setup),
            "places": {id: one.place.recorded() for id, one in self.processes.items()},
            "cache": self.sync.cache(),
        }
        if self.nodes_per_machine > 1:
            record["nodes_per_machine"] = self.nodes_per_machine
        more = {"epoch": self.epoch, "abandoned": sorted(self.abandoned), "machines": record}
        return super()._description() | more

    def describe(self, **instead: Any) -> None:
        """Inside `changing`, the machines that answer get the changes too."""
        with self._mutex:
            for id in ledger.group(self._described, "places").keys() - self.processes.keys():
                if (self.directory / f"{id}.yaml").exists():  # see `Remote.discard`
                    self.abandoned.add(id)
            present = self.processes.values()
            self.sync.seen = {k: v for k, v in self.sync.seen.items() if k in present}
            values = ledger.values_of(self._description())
            enter = self.sync.ledger.change if self._depth else self.sync.ledger.correct
            enter(changes := ledger.differences(self._described, values))
            self._described, self._viewed = values, self._viewed | changes
            self._save()
            if self._depth:
                self._publish(self.sync.pending())

    def record(self, values: Mapping[str, Any]) -> None:
        """Changes these entries of the ledger, even those that keep their values."""
        self.sync.ledger.change(values)
        self.sync.exchange_shared(takes_edits=True)
        self._view()
        self.describe()

    def _save(self) -> None:
        copies.write(self.directory / "cluster.json", self._json())
        for id in self.processes:  # `legacy.cache_of` has read them
            (self.directory / f"{id}.sent").unlink(missing_ok=True)

    # ---- to the machines ----

    def issue_own_certificate(self) -> None:
        if self.tls:
            authority.issue_missing(self.directory, tls.CLIENT)
            self.sync.exchange_shared(takes_edits=False)
            self._save()

    def write_configurations(self) -> None:
        """A node that has no files yet gets them when it starts."""
        self._publish(one for one in self.processes.values() if one in self.sync.installed)

    def _publish(self, processes: Iterable[Remote]) -> None:
        def publish(process: Remote) -> None:
            try:
                if self.sync.look(process, insists=False).is_installed:
                    self.sync.push(process, self._text(process))
            except LockedError:
                raise
            except Error:  # `send_files` reports it, if the command needs this machine
                pass

        try:
            each(publish, processes)
        finally:
            self._save()

    def send_files(self, process: Remote) -> None:
        """Brings the files of one node up to date, or raises an error. `describe` must follow."""
        process.begin_guard()
        self._check_files(process)
        self.sync.push(process, self._text(process))

    def _check_files(self, process: Remote) -> None:
        self.sync.look(process)
        self.sync.check(process)

    def check_restart(self, nodes: Iterable[str]) -> None:
        each(self._check_files, [self.processes[id] for id in nodes])

    def _text(self, process: Remote) -> str:
        """The configuration that a node should have now."""
        found = self.sync.seen[process]
        text = self.sync.configuration(process) if found.is_installed else self._new_text(process)
        if self.phase == "founding again":
            return edits.with_cluster(text, *self._cluster_lines(process))
        is_empty = (self.was_changed or process.id in self.joining) and not found.has_data
        if is_empty or self._could_found_again(text):
            return edits.with_cluster(text, self._join_line())
        return text

    def _new_text(self, process: Remote) -> str:
        """A reinstalled machine gets its edits back, except those of users and settings."""
        if copy := self.sync.copies.read(process.configuration.name):
            others = [one.files[CONFIGURATION] for one in self.sync.installed.values()]
            text = edits.with_settings(copy, self.setup.options(process.listen), others)
        else:
            tls_name = process.tls_name if self.tls else None
            text = self._configuration(process, process.data_name, tls_name)
        if edits.entries(text, "users") is not None:
            self._check_users()
        return text

    def _could_found_again(self, text: str) -> bool:
        """Whether the cluster has outgrown the only machine that a node's file lists.

        If that machine restarted with an empty disk, it would found a second cluster.
        """
        hosts = {self.processes[id].host for id in self.ring.nodes if id in self.processes}
        listed = edits.listed_hosts(text)
        return self.was_changed and not self.joining and len(listed) == 1 < len(hosts)

    def _check_users(self) -> None:
        if nodes := self.sync.differing("users"):
            raise PreconditionError(
                f"users were edited by hand at {nodes}, and a new node would not get that edit: "
                "first make the nodes agree, with `dkv user remove` or `dkv user add --replace`"
            )

    def _check_edits_for_new_node(self) -> None:
        self._check_users()
        for key in CHANGEABLE:
            if nodes := self.sync.differing(key):
                warn(f"a new node does not get the edits of {key} at {nodes}")

    def warn_of_differences(self, keys: Iterable[str]) -> None:
        for key in keys:
            if nodes := self.sync.differing(key, pushed=False):
                warn(
                    f"`{key}` differs at {nodes}. Unless that is an edit by hand, "
                    f"`dkv deploy {self.directory}` brings it up to date"
                )
