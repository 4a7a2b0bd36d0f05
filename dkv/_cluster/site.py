"""Where the nodes of a `Cluster` run, and the directory that describes them.

n1.yaml         the configuration, and so on for every node
tls/            the certificates
cluster.json    cluster id, nodes and replication: a directory belongs to one cluster
cluster.lock    locked while a program uses this directory
"""

import contextlib
import json
import os
import tempfile
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Generic, NamedTuple, TextIO, TypeVar

from dkv import settings, tls
from dkv._client.addresses import SEEDS_MAX as SEEDS_MAX
from dkv._cluster import wheels
from dkv._cluster.process import Remover
from dkv._cluster.runner import Runner
from dkv._cluster.setup import Setup
from dkv._placement import first_ring, recipe, without_tokens
from dkv.errors import InvalidArgumentError, LockedError, PreconditionError
from dkv.ring import Member, Nodes, Ring

OPTIONS = "# options"  # the line before the options in a configuration file

Directory = str | os.PathLike[str]
_Runner = TypeVar("_Runner", bound=Runner)


class Call(NamedTuple):
    """The arguments of `Cluster.add` or `Cluster.replace`, by which a repeat is recognised."""

    id: str | None
    replaced: str | None
    machine: str | None


class Site(ABC, Generic[_Runner]):
    """The nodes of a cluster and its files. `lock` comes first, then `open`, and `close` last."""

    ring: Ring
    directory: Path

    def __init__(self, setup: Setup) -> None:
        self.setup = setup
        self.processes: dict[str, _Runner] = {}
        self.joining: set[str] = set()  # new nodes whose change may not be over
        self.leaving: set[str] = set()  # the nodes that the last change was to remove
        self.unfinished: dict[str, Call] = {}  # calls that have not returned, by their new node
        self.unhealed: set[str] = set()  # nodes whose machines `heal` has not reached
        self.was_changed = False
        self.cluster_id: str | None = None
        self.is_temporary = False
        self._program: Path | None = None
        self.wheel: Path | None = None  # in the directory, see wheels.py

    def program(self) -> Path:
        """The dkv-node for nodes that have none yet."""
        self._program = self._program or wheels.program(self.wheel)
        return self._program

    def upgraded(self, program: Path, wheel: Path | None) -> None:
        """Called when all nodes run `program`, which may come from a `wheel`."""
        former, self._program, self.wheel = self.wheel, program, wheel
        if former != wheel:
            self.describe()
            if former and former.parent != program.parent:
                wheels.drop(former)

    @abstractmethod
    def open(self) -> Sequence[_Runner]:
        """Prepares the nodes and their files; returns the nodes to start."""

    @abstractmethod
    def start(self, processes: Sequence[_Runner]) -> None:
        """Starts these nodes. A node keeps a program that it already has."""

    def changing(self) -> contextlib.AbstractContextManager[None]:
        """Keeps other operators from changing the cluster during a block. Blocks can be nested."""
        return contextlib.nullcontext()

    def learn(self, ring: Ring, epoch: int) -> bool:
        """Takes the ring that the nodes report. Returns False if it is known to be outdated."""
        self.ring = ring
        return True

    def check_complete(self) -> None:
        """Follows work on all nodes. Raises `PreconditionError` if it has left a member out."""

    def each(self, action: Callable[[_Runner], None], processes: Iterable[_Runner]) -> None:
        """Acts on these nodes, perhaps at the same time."""
        for process in processes:
            action(process)

    def glance(self) -> dict[str, tuple[str, int | None]]:
        """The state and the process id of each node. The state is "unknown" if it takes long."""
        return {id: (one.state, one.pid) for id, one in list(self.processes.items())}

    def find(self, node: str) -> _Runner:
        """The node with this id. Raises `InvalidArgumentError` if there is none."""
        process = self.processes.get(node)
        if process is None:
            raise InvalidArgumentError(
                f"there is no node {node!r} in this cluster, only {', '.join(self.processes)}"
            )
        return process

    def is_free(self, id: str) -> bool:
        """Whether no node has this id, and no former node has left its data under it."""
        return id not in self.processes and not (self.directory / id).exists()

    def check_restart(self, nodes: Iterable[str]) -> None:
        """Raises `PreconditionError` if `start` would refuse one of these nodes."""

    def check_placement(self, ring: Ring, before: Ring | None = None) -> None:
        """Raises `InvalidArgumentError` if the nodes must not get this ring."""

    def opened(self) -> None:
        """Called when all nodes are ready for the first time."""

    @abstractmethod
    def add(self, member: Member, machine: str | None, replaced: str | None) -> Member:
        """Makes the process of a new node, without starting it. Returns the node as a member."""

    @abstractmethod
    def close(self) -> None:
        """Ends what must not outlive the program, and unlocks the directory."""

    @abstractmethod
    def end_by_signal(self) -> None:
        """Does the same as `close`. It may interrupt any code, even `close`: see interrupts.py."""

    # ---- the directory ----

    def lock(self, directory: Directory | None, *, keep: bool, has_handler: bool) -> None:
        """Creates and locks the directory. `has_handler`: signals will call `end_by_signal`."""
        self.directory, self._lock, self._is_new_lock = _locked_directory(directory)
        self.is_temporary = directory is None and not keep
        self._remover = Remover(self.directory) if self.is_temporary and not has_handler else None

    @property
    def is_closed(self) -> bool:
        return self._lock.closed

    @property
    def tls(self) -> Path | None:
        return self.directory / "tls" if self.setup.tls else None

    def _claim(self) -> None:
        """The first change in the directory."""
        self._lock.truncate(0)
        print(os.getpid(), file=self._lock, flush=True)

    def _leave_no_trace(self) -> None:
        if self._is_new_lock:
            Path(self._lock.name).unlink(missing_ok=True)

    def _release(self) -> None:
        import fcntl  # Windows lacks it

        if self._remover:
            self._remover.dismiss()
        fcntl.flock(self._lock, fcntl.LOCK_UN)  # forked children share the lock
        self._lock.close()

    def _read(self) -> dict[str, Any] | None:
        """Reads cluster.json, and returns its content; None in a new directory."""
        file = self.directory / "cluster.json"
        if not file.exists():
            self.cluster_id = settings.new_cluster_id()
            return None
        former = description_in(self.directory)
        if former is None:
            raise PreconditionError(f"{file} does not describe a cluster: use another directory")
        self._take(former)
        return former

    def _take(self, former: Mapping[str, Any]) -> None:
        # A cluster of the first release has no id, and its nodes may have been started without one.
        self.cluster_id = former.get("cluster_id")
        self.was_changed = former.get("was_changed", False)
        self.joining = set(former.get("joining", ()))
        self.leaving = set(former.get("leaving", ()))
        self.unfinished = {id: Call(*call) for id, call in former.get("unfinished", {}).items()}
        self.unhealed = set(former.get("unhealed", ()))

    def _description(self) -> dict[str, Any]:
        members, teams = recorded(self.ring, self.was_changed)
        return {
            "cluster_id": self.cluster_id,
            "replication": self.ring.replication,
            "nodes": described([one for one in members if one.id in self.processes]),
            "teams": teams,
            "ports": {id: process.port for id, process in self.processes.items()},
            "plain_ports": {id: process.plain_port for id, process in self.processes.items()},
            "was_changed": self.was_changed,
            "joining": sorted(self.joining),
            "leaving": sorted(self.leaving),
            "unfinished": self.unfinished,
            "unhealed": sorted(self.unhealed),
        }

    def _json(self, **instead: Any) -> str:
        return json.dumps(self._description() | instead, indent=2) + "\n"

    def describe(self, **instead: Any) -> None:
        """Writes cluster.json. Nodes would refuse their data if the id was lost."""
        file = self.directory / "cluster.json"
        unfinished = file.with_suffix(".new")
        unfinished.unlink(missing_ok=True)
        unfinished.touch(0o600 if self.setup.users else 0o666)  # it may have hashes of passwords
        unfinished.write_text(self._json(**instead))
        unfinished.replace(file)

    # ---- the files of the nodes ----

    def write_configurations(self) -> None:
        """Writes the files of all nodes, and the certificates that are missing."""
        if directory := self.tls:
            present = {file.stem for file in directory.glob("*.pem")}
            nodes = {id: [one.host] for id, one in self.processes.items() if id not in present}
            tls.issue(directory, nodes, {tls.CLIENT} - present)
        for process in self.processes.values():
            self._write_configuration(process)

    def _write_configuration(self, process: _Runner) -> None:
        certificates = process.tls_name if self.tls else None
        text = self._configuration(process, process.data_name, certificates)
        if self.setup.users:
            process.configuration.touch()
            process.configuration.chmod(0o600)
        process.configuration.write_text(text)

    def _configuration(self, process: Runner, data: Directory, tls: Directory | None) -> str:
        """The text of a node's file, with these directories."""
        own = [f"node: {_yaml(process.id)}", f"data: {_yaml(str(data))}"]
        options = self.setup.options(process.listen) | ({"tls": str(tls)} if tls else {})
        lines = [f"{key}: {_yaml(value)}" for key, value in options.items()]
        return "\n".join([*own, *self._cluster_lines(process), OPTIONS, *lines, ""])

    def _join_line(self) -> str:
        some = [self.processes[id].address for id in self.ring.nodes if id in self.processes]
        return f"join: {_yaml(','.join(some[:SEEDS_MAX]))}"

    def _cluster_lines(self, process: Runner) -> list[str]:
        """The lines that tell a node which cluster it belongs to.

        After a change, new nodes get the cluster map from the others. A node with data keeps its
        lines: if it has missed the change, it must start with the map that it knows.
        """
        if self.was_changed and process.configuration.exists() and process.has_data():
            before, found, _ = process.configuration.read_text().partition(f"{OPTIONS}\n")
            if found:
                return before.splitlines()[2:]
        if self.was_changed or process.id in self.joining:
            return [self._join_line()]
        members, teams = recipe(self.ring)
        lines = [
            f"cluster: {_yaml(self.setup.name)}",
            *([f"cluster_id: {_yaml(self.cluster_id)}"] if self.cluster_id else []),
            f"replication: {self.ring.replication}",
            *(["teams: true"] if teams else []),
            *([f"registry: {_yaml(self.setup.registry)}"] if self.setup.registry else []),
            "nodes:",
        ]
        for member in members:
            addresses = {"address": member.address}
            if member.plain:
                addresses["plain"] = member.plain
            fields = {**addresses, **described([member])[member.id]}
            lines.append(f"  {_yaml(member.id)}: {_yaml(fields)}")
        return lines


def _locked_directory(wanted: Directory | None) -> tuple[Path, TextIO, bool]:
    """Creates the directory if it is missing and locks it. Closing the file releases the lock.

    Also returns whether that file is new.
    """
    try:
        import fcntl
    except ImportError:
        raise PreconditionError("Windows cannot manage a cluster's machines: use WSL") from None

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
        if "machines" in (description_in(directory) or ()):
            raise LockedError(
                f"another program is attached to the cluster in {directory} (process {owner}): "
                "wait until it ends, or close its Cluster; clients need only dkv.connect"
            ) from None
        raise LockedError(
            f"a cluster is already running in {directory} (process {owner}): "
            "stop it first, or use another directory"
        ) from None
    return directory, lock, is_new


def description_in(directory: Directory | None) -> dict[str, Any] | None:
    """The content of cluster.json. None for a new directory, or one that is refused later."""
    try:
        found = json.loads((Path(directory) / "cluster.json").read_text()) if directory else None
    except (OSError, ValueError):
        return None
    return found if isinstance(found, dict) else None


def check_id(member: Member) -> None:
    """Refuses an id that no ring takes, or that cannot be the name of a node's own directory."""
    Ring([member], 1)
    _refuse_dots(member)


def _refuse_dots(member: Member) -> None:
    if member.id in (".", ".."):
        raise InvalidArgumentError(f"{member.id!r} cannot name a directory: choose another id")


def wanted_ring(nodes: int | Nodes, replication: int | None, teams: bool) -> Ring:
    """The ring that the arguments of `Cluster` ask for."""
    ring = first_ring(nodes, replication, teams)
    for member in ring.members:
        _refuse_dots(member)
    return ring


def recorded(ring: Ring, was_changed: bool) -> tuple[Sequence[Member], bool]:
    """The members for cluster.json, and its `teams`. After a change, the nodes keep the tokens."""
    return (without_tokens(ring.members), bool(ring.teams)) if was_changed else recipe(ring)


def described(members: Sequence[Member]) -> dict[str, dict[str, Any]]:
    """The fields that decide which nodes hold a key, as in a configuration file."""
    nodes: dict[str, dict[str, Any]] = {}
    for member in members:
        nodes[member.id] = {"host": member.host, "weight": member.weight}
        if member.zone:
            nodes[member.id]["zone"] = member.zone
        if member.token_name != member.id:
            nodes[member.id]["token_name"] = member.token_name
        if member.token_indices is not None:
            nodes[member.id]["token_indices"] = list(member.token_indices)
    return nodes


def members_in(nodes: Mapping[str, Mapping[str, Any]]) -> list[Member]:
    """The opposite of `described`."""
    return [Member(id, **fields) for id, fields in nodes.items()]


def _yaml(value: Any) -> str:
    """Writes `value` as YAML. All JSON is YAML."""
    return json.dumps(value)
