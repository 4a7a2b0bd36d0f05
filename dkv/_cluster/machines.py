"""The nodes of a `Cluster` on other machines.

cluster.json also records the settings, the place of each node, and how far the first call has come:

    copying     no node has been started, so a call with other machines may begin again
    starting    nodes may have data; the next call starts the others, and waits for all
    ready       the next call attaches

Nothing is written anywhere until all machines have answered, and nothing on a machine before
cluster.json names it.

The file of a node is written once. After that only single keys change (edits.py), so that the
operator's edits stay.
"""

import contextlib
import dataclasses
import itertools
import json
import re
import shutil
import signal
import subprocess
import threading
import time
from collections import Counter, deque
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, Any, TypeVar

from dkv import tls
from dkv._admin import backup_watch
from dkv._cluster import edits, service, wheels
from dkv._cluster import machine as _machine
from dkv._cluster.machine import Survey
from dkv._cluster.remote import Ending, Place, Remote, invalid_settings
from dkv._cluster.runner import Runner
from dkv._cluster.service import Service
from dkv._cluster.setup import CHANGEABLE, Setup
from dkv._cluster.site import (
    SEEDS_MAX,
    Directory,
    Site,
    check_id,
    description_in,
    members_in,
    members_of,
    wanted_ring,
)
from dkv._cluster.ssh import Shell
from dkv._warn import warn
from dkv.errors import Error, InvalidArgumentError, PreconditionError, UnavailableError
from dkv.new_config import PLAIN_DISTANCE
from dkv.ring import Member, Nodes, Ring

if TYPE_CHECKING:
    from dkv.client import Client

FIRST_PORT = 7001
BASE = ".local/state/dkv/nodes"  # below the home directory
GLANCE_S = 2.0  # ssh needs almost a minute to give up on a silent machine
AT_ONCE = 8  # sshd refuses some connections if ten are logging in

_Item = TypeVar("_Item")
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


class Machines(Site[Remote]):
    """Without `wish.machines`, it attaches to the cluster in the directory."""

    def __init__(self, setup: Setup, wish: Wish, ending: Ending) -> None:
        super().__init__(setup)
        if wish.machines is not None:
            if isinstance(wish.machines, str) or not (machines := list(wish.machines)):
                raise InvalidArgumentError("machines must be a list such as ['db1', 'admin@db2']")
            for machine in machines:
                _machine.parse(machine)
            wish.machines = machines
        if not 0 <= wish.port < (1 << 16) - PLAIN_DISTANCE:
            raise InvalidArgumentError(f"port must be 0 to 64,535, not {wish.port}")
        count = len(wish.machines or ()) or 5
        self.ring = wanted_ring(count if wish.nodes is None else wish.nodes, wish.replication)
        if len(self.ring.nodes) < len(wish.machines or ()):
            raise InvalidArgumentError(f"{count} machines need at least {count} nodes")
        self._wish, self._ending = wish, ending
        self._ssh_config = str(Path(wish.ssh_config).absolute()) if wish.ssh_config else None
        self._shells: dict[str, Shell] = {}
        self._first: dict[str, Any] = {}  # what the first call has asked for
        self._first_port = FIRST_PORT
        self._phase = "copying"
        self._is_recorded = False

    # ---- opening ----

    def open(self) -> Sequence[Remote]:
        try:
            former = self._read()
            if former is not None and "machines" not in former:
                raise PreconditionError(
                    f"{self.directory} belongs to a cluster on this machine: use another directory"
                )
            if former and former["machines"]["phase"] == "copying" and self._wish.machines:
                self._begin_again(former)
                former = None
            if not self._wish.starts and (not former or former["machines"]["phase"] != "ready"):
                raise PreconditionError(
                    f"the deployment in {self.directory} is unfinished: run `dkv deploy` again"
                )
            named = self.setup.named()
            changed = self._attach(former) if former else self._found()
            if not former:
                self._check_configuration()
                for process in self.processes.values():
                    process.configuration.unlink(missing_ok=True)
            elif named:
                self._check_configuration()
                self._change_settings(named, Setup(**former["machines"]["setup"]))
        except BaseException:
            self._leave_no_trace()
            self.processes.clear()
            raise
        self._claim()
        self.describe()
        self._is_recorded = True
        self.write_configurations()
        if self._phase != "ready":
            return list(self.processes.values())
        if changed:
            warn(f"the new {', '.join(changed)} will count after `rolling_restart`")
        return self._nodes_to_start()

    def _found(self) -> list[str]:
        """Places the nodes of a new cluster, in turn."""
        assert self._wish.machines
        self._check_setup()
        given = self._wish.wheel
        self.wheel = wheels.keep(Path(given), self.directory) if given else None
        self.program()
        self._first_port = self._wish.port or FIRST_PORT
        surveys = dict(
            zip(self._wish.machines, _each(self._survey, self._wish.machines), strict=True)
        )
        nodes = self._wish.nodes
        members = members_of(len(self._wish.machines) if nodes is None else nodes)
        placed = [
            self._place(member, machine, surveys[machine], self._wish.port)
            for member, machine in zip(members, itertools.cycle(self._wish.machines))
        ]
        self.ring = Ring(placed, self.ring.replication, teams=self._wish.teams)
        self._first = self._asked()
        return []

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

    def _begin_again(self, former: dict[str, Any]) -> None:
        """Removes the files of a call that has started no node, from the machines that answer."""
        given = self.setup, self._ssh_config, self.ring
        self.load(former)
        for process in self.processes.values():
            with contextlib.suppress(Error):
                process.remove(keep=False)
            self._forget_certificate(process.id)
        self._disconnect()
        self.processes.clear()
        self.setup, self._ssh_config, self.ring = given

    def load(self, former: dict[str, Any]) -> None:
        """Takes the settings and the nodes from the content of cluster.json."""
        record = former["machines"]
        self.cluster_id = former["cluster_id"]
        self.setup = Setup(**record["setup"])
        self._phase, self._first = record["phase"], record["first"]
        self.wheel = self.directory / record["wheel"] if record.get("wheel") else None
        self._first_port = record.get("first_port", FIRST_PORT)
        self._ssh_config = self._ssh_config or record["ssh_config"]
        for id, place in record["places"].items():
            self._add_process(id, Place(**place))
        members = [Runner.described(self.processes[m.id], m) for m in members_in(former["nodes"])]
        copies = min(former["replication"], len(members))
        self.ring = Ring(members, copies, teams=former.get("teams", False))

    def _attach(self, former: dict[str, Any]) -> list[str]:
        """Returns the names of the settings that the arguments change."""
        given, wanted = self.setup, self.ring
        self.load(former)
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
        return self.setup.update(given)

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
        if self._phase == "ready":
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
        states = dict(zip(ids, _each(lambda id: self.processes[id].state, ids), strict=True))
        if silent := [str(self.processes[id]) for id in ids if states[id] == "unreachable"]:
            warn(f"ssh does not reach {', '.join(silent)}")
        is_down = not {"running", "paused"} & {*states.values()}
        wanted = self._wish.starts and (self._wish.machines or is_down)
        return [self.processes[id] for id in ids if wanted and states[id] == "ended"]

    def start(self, processes: Sequence[Remote]) -> None:
        self.each(lambda process: process.install(self.program), processes)
        if self._phase == "copying":
            self._phase = "starting"
        self.describe()
        self.each(lambda process: process.launch(), processes)

    def each(self, action: Callable[[Remote], None], processes: Iterable[Remote]) -> None:
        _each(action, processes)

    def glance(self) -> dict[str, tuple[str, int | None]]:
        deadline = time.monotonic() + GLANCE_S
        glances = {id: one.glance() for id, one in list(self.processes.items())}
        return {id: one.result(deadline) for id, one in glances.items()}

    def warn_of_others(self, members: Iterable[str]) -> None:
        """Names the members that were added by hand, or through a copy of the directory."""
        if others := ", ".join(id for id in members if id not in self.processes):
            warn(
                f"the cluster also has {others}, which {self.directory} does not describe (is it "
                "an old copy?): restarts, upgrades, stops and deletions leave such nodes out"
            )

    def opened(self) -> None:
        self._phase = "ready"
        self.describe()

    def _description(self) -> dict[str, Any]:
        record = {
            "phase": self._phase,
            "first": self._first,
            "first_port": self._first_port,
            "wheel": self.wheel and str(self.wheel.relative_to(self.directory)),
            "ssh_config": self._ssh_config,
            "setup": dataclasses.asdict(self.setup),
            "places": {id: dataclasses.asdict(one.place) for id, one in self.processes.items()},
        }
        return super()._description() | {"machines": record}

    # ---- edits by hand ----

    def _configurations(self) -> dict[Remote, str]:
        """The text of each node's file, with the edits from the machines that answer."""

        def fetch(process: Remote) -> None:
            if process.state != "unreachable":
                process.fetch_edits()

        _each(fetch, self.processes.values())
        files = {one: one.configuration for one in self.processes.values()}
        return {one: file.read_text() for one, file in files.items() if file.exists()}

    def change(self, given: Setup) -> None:
        """Records the changeable settings of `given`, unless they are invalid."""
        before, self.setup = self.setup, dataclasses.replace(self.setup)
        try:
            self.setup.update(given)
            self._check_configuration()
            self._change_settings(given.named(), before)
        except BaseException:
            self.setup = before
            raise
        self.describe()

    def _change_settings(self, keys: Sequence[str], before: Setup) -> None:
        """Changes the files of all nodes, or of none."""
        texts = self._configurations()
        for one, text in texts.items():
            old, new = before.options(one.listen), self.setup.options(one.listen)
            texts[one] = edits.with_settings(text, keys, old, new, str(one.configuration))
        for one, text in texts.items():
            one.write_configuration(text)

    def _check_edits_for_new_node(self) -> None:
        """A new node gets the recorded settings, which must not bring a removed user back."""
        for one, text in self._configurations().items():
            recorded = self.setup.options(one.listen)
            keys = [key for key in CHANGEABLE if not edits.has(text, key, recorded.get(key))]
            if "users" in keys:
                raise PreconditionError(
                    f"`users` was edited by hand in {one.configuration}, and a new node would get "
                    "the previous users: delete the key from that file, and attach with users=... "
                    "first"
                )
            if keys:
                warn(
                    f"a new node does not get the edits of {', '.join(keys)} in {one.configuration}"
                )

    def _write_configuration(self, process: Remote) -> None:
        file = process.configuration
        if not file.exists() or not file.stat().st_size:
            if self._phase == "ready" and process.id not in self.joining:
                process.sent_hash.unlink(missing_ok=True)  # the lost copy may have had edits
            super()._write_configuration(process)
        elif (self.was_changed or process.id in self.joining) and not process.has_data():
            self._let_join(process)
        elif self._could_found_again(process):
            self._let_join(process)
            with contextlib.suppress(Error):  # the next start sends it
                process.send_files()

    def _could_found_again(self, process: Remote) -> bool:
        """Whether the cluster has outgrown the only machine that the node's file lists.

        If that machine restarted with an empty disk, it would found a second cluster.
        """
        hosts = {self.processes[id].host for id in self.ring.nodes if id in self.processes}
        listed = edits.listed_hosts(process.configuration.read_text())
        return self.was_changed and not self.joining and len(listed) == 1 < len(hosts)

    def _let_join(self, process: Remote) -> None:
        with contextlib.suppress(Error):  # the next start reports it
            process.fetch_edits()
        text = process.configuration.read_text()
        process.write_configuration(edits.with_join(text, self._join_line()))

    def check_restart(self, nodes: Iterable[str]) -> None:
        _each(Remote.edited_files, [self.processes[id] for id in nodes])

    # ---- places ----

    def _shell(self, machine: str) -> Shell:
        destination, _ = _machine.parse(machine)
        new = Shell(destination, self._ssh_config, as_root=self.setup.systemd)
        return self._shells.setdefault(destination, new)

    def _base(self) -> str:
        return re.sub("^~(/|$)", "./", self.setup.remote_directory) or BASE

    def _survey(self, machine: str) -> Survey:
        return _machine.survey(self._shell(machine), self.program(), self._base())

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
        if near and self.setup.systemd:
            raise InvalidArgumentError(
                f"systemd runs one node on each machine, and {machine} has {near[0].id}"
            )
        used = survey.used_ports.union(*((one.port, one.plain_port) for one in near))
        port = _port_of(member.address) or (port and port + len(near))
        ports = self._ports(machine, used, port, _port_of(member.plain))
        name = f"{self.setup.name}-{self.cluster_id}/{member.id}"
        directory = str(PurePosixPath(survey.home, self._base(), name))
        directory = service.DIRECTORY if self.setup.systemd else directory
        process = self._add_process(
            member.id, Place(machine, host, survey.bound_for(host), *ports, directory)
        )
        if isinstance(process, Service):
            try:
                process.check()
            except BaseException:
                del self.processes[member.id]
                raise
        return process.described(member)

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

    def _add_process(self, id: str, place: Place) -> Remote:
        arguments = id, self.directory, place, self._shell(place.machine), self.setup
        if self.setup.systemd:
            self.processes[id] = Service(*arguments, str(self.cluster_id))
        else:
            self.processes[id] = Remote(*arguments, self._ending)
        return self.processes[id]

    def _forget_certificate(self, id: str) -> None:
        """It names the host of a former node with this id."""
        for suffix in ("pem", "key"):
            (self.directory / "tls" / f"{id}.{suffix}").unlink(missing_ok=True)

    # ---- new nodes ----

    def is_free(self, id: str) -> bool:
        """The file of a former node stays if its machine did not answer: it may come back."""
        return id not in self.processes and not (self.directory / f"{id}.yaml").exists()

    def nodes_on(self, machine: str) -> list[str]:
        shell = self._shell(machine)
        return [id for id, process in self.processes.items() if process.shell is shell]

    def move_old_data(self, machine: str) -> str | None:
        """See `Cluster.move_old_data`."""
        if not self.setup.systemd:
            raise PreconditionError("without systemd, each new node gets a directory of its own")
        there, members = self.nodes_on(machine), {*self.ring.nodes, *self.joining}
        for id in members.intersection(there):
            if self.processes[id].is_in_use():
                raise PreconditionError(f"{self.processes[id]} is running, so its data is not old")
        place = Place(machine, "", "", 0, 0, service.DIRECTORY)
        shell, owner = self._shell(machine), str(self.cluster_id)
        visitor = Service("", self.directory, place, shell, self.setup, owner)
        moved = visitor.move_old_data(members.difference(there), members.intersection(there))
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
        placed = self._place(member, machine, self._survey(machine))
        self.processes[member.id].configuration.unlink(missing_ok=True)  # that of a former node
        self.joining.add(member.id)
        self._forget_certificate(member.id)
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

        _each(try_to_end, self.processes.values())

    def stop_backup(self) -> None:
        """Lets the backup service save its last moment, for which it needs the nodes."""
        if not (record := self.directory / service.BACKUP_RECORD).exists():
            return
        url, were_running = json.loads(record.read_text())["url"], []

        def latest_ms() -> int:
            return _ask(self, lambda client: backup_watch.latest_ms(client, url)) or 0

        def stop(process: Remote) -> None:
            with contextlib.suppress(UnavailableError):  # reported when its node is stopped
                were_running.append(process.stop_backup())

        before_ms = latest_ms()
        _each(stop, self.processes.values())
        if (before_ms or any(were_running)) and latest_ms() <= before_ms:
            warn(f"the backup has saved no last moment, so {url} may lack the latest writes")

    def destroy(self) -> None:
        """Removes all nodes with their data, and then the files of the cluster on this computer."""
        self.stop_backup()
        self.end_all(lambda process: process.remove(keep=False))
        for id in self.processes:
            self.processes[id].configuration.unlink(missing_ok=True)
            self.processes[id].sent_hash.unlink(missing_ok=True)
        self.processes.clear()
        if self.wheel:
            wheels.drop(self.wheel)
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


def take_down(directory: Directory, ssh_config: Directory | None, *, delete: bool) -> list[str]:
    """Stops the nodes of the cluster in `directory`, even if it never became ready; names them."""
    if "machines" not in (description_in(directory) or ()):
        raise PreconditionError(f"{directory} does not describe a cluster on other machines")
    site = Machines(Setup(), Wish(None, None, None, 0, ssh_config), "stay")
    site.lock(directory, keep=True, has_handler=True)
    try:
        site.load(description_in(directory) or {})
        names = [str(site.processes[id]) for id in site.ring.nodes]
        site.warn_of_others(_ask(site, lambda client: client.nodes) or ())
        if delete:
            site.destroy()
        else:
            site.stop_backup()
            site.end_all(lambda process: process.end(signal.SIGINT))
    finally:
        site.close()
    return names


def _ask(site: Machines, question: Callable[["Client"], _Result]) -> _Result | None:
    """What the running cluster says; None if it does not answer soon."""
    from dkv.client import connect

    seeds = [one.address for one in site.processes.values()]
    try:
        with connect(seeds[:SEEDS_MAX], tls=site.tls or "", user="") as client:
            return question(client)
    except (Error, OSError):
        return None


def _port_of(address: str) -> int:
    port = address.rpartition(":")[2]
    if address and not (port.isdecimal() and ":" in address):
        raise InvalidArgumentError(f"{address!r} is no address: write host:port")
    return int(port or 0)


def _each(action: Callable[[_Item], _Result], items: Iterable[_Item]) -> list[_Result]:
    """Acts on several machines at once. The error names all that have failed.

    Python's pool of threads cannot even be imported after the main thread has ended.
    """
    waiting = deque(enumerate(items))
    results: dict[int, _Result] = {}
    failures: dict[int, Exception] = {}

    def work(is_done: threading.Event) -> None:
        with contextlib.suppress(IndexError):
            while True:
                i, item = waiting.popleft()
                try:
                    results[i] = action(item)
                except Exception as error:
                    failures[i] = error
        is_done.set()

    started = []  # events, because Ctrl-C in `Thread.join` makes a thread seem to have ended
    try:
        for is_done in [threading.Event() for _ in range(min(AT_ONCE, len(waiting)))]:
            threading.Thread(target=work, args=[is_done], daemon=True).start()
            started.append(is_done)
        for is_done in started:
            is_done.wait()
    finally:
        waiting.clear()  # after Ctrl-C, only the actions that have begun go on
        for is_done in started:
            is_done.wait()
    errors = [failures[i] for i in sorted(failures)]
    known = [error for error in errors if isinstance(error, Error)]
    if len(known) == len(errors) > 1:
        message = "\n".join(dict.fromkeys(error.message for error in known))
        raise type(known[0])(message, nodes=[node for error in known for node in error.nodes])
    if errors:
        raise errors[0]
    return [results[i] for i in sorted(results)]
