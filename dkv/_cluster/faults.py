"""The faults of a `Cluster`'s network and disks, and the record of all its faults for timelines.

Each node causes its own faults, as a file tells it: host/faults.h has the format. These files
are the state, so a fault outlasts restarts, and a program that attaches can end it. cluster.json
only names the nodes whose files `heal` could not change. A client in a partition has such lines
too, but only in memory.
"""

import contextlib
import threading
import time
from collections import defaultdict, deque
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from dkv._cluster.client_faults import CUT, DEAF, ClientFaults, blocking_client
from dkv._partitions import TOO_FEW_GROUPS, check_groups, cut_paths, partition_name
from dkv._warn import warn
from dkv.errors import Error, InvalidArgumentError, PreconditionError, UnavailableError

if TYPE_CHECKING:
    from dkv import aio
    from dkv._cluster.runner import Runner
    from dkv._cluster.site import Site
    from dkv.client import Client
    from dkv.sim import Latency

LOOK_S = 0.025  # more than DKV_FAULTS_LOOK_MS: after this time, a node obeys a new file
FIRST_VERSION = (0, 4)  # of a dkv-node that reads the file
NOTICE_S = 10.0  # the longest wait until a store has noticed its free space
PINGS_S = 0.6  # within two pings, the other nodes learn that a disk has room again
MARKS_MAX = 10_000

Lines = Mapping[str, str | None]
"""Changes of a node's file: the beginning of a line, such as "link n2", and its rest. None removes
the line."""

_OF_PATHS = (CUT, DEAF, "link")
_STATES = {"kill": "is dead", "stop": "is stopped", "restart": "restarts", "pause": "is paused"}
_MOMENTS = {"start": "starts", "wipe": "is wiped", "add": "joins"}


@dataclass(eq=False)
class Mark:
    """A fault, or something else that was done to a node. The times are `time.monotonic()`."""

    name: str
    begin: float
    end: float | None = None
    """None: it still lasts."""


class Faults:
    """The part of `Cluster` that disturbs links and disks."""

    _processes: dict[str, "Runner"]
    _site: "Site[Any]"
    _closed: bool

    if TYPE_CHECKING:

        def _find(self, node: str) -> "Runner": ...
        def _check_open(self) -> None: ...
        def client(self) -> "Client": ...
        def wait_ready(self) -> None: ...

    def partition(
        self, *groups: "Collection[str | Client | aio.Client]", one_way: bool = False
    ) -> None:
        """Cuts the network between groups of nodes and clients. Those in no group reach all others.

        With `one_way` only messages from earlier to later groups are cut. Partitions add up until
        `heal`.

        >>> cluster.partition({"n1"}, {"n2", "n3"})
        >>> cluster.heal()

        This client's requests arrive, but it gets no answers:

        >>> with cluster.client() as client:
        ...     cluster.partition(cluster.nodes, {client}, one_way=True)
        ...     cluster.heal()
        """
        check_groups(groups)
        if len(groups) < 2:
            raise InvalidArgumentError(TOO_FEW_GROUPS)
        listed = [sorted(map(self._name_of, group)) for group in groups]
        changes: defaultdict[str, dict[str, str | None]] = defaultdict(dict)
        for a, b in cut_paths(listed, one_way):
            if b not in self._clients:
                changes[a][f"{CUT} {b}"] = ""
            elif a not in self._clients:
                changes[b][f"{DEAF} {a}"] = ""
        self._cause(partition_name(listed, one_way), changes)

    def _name_of(self, member: object) -> str:
        """The id of a node, or a name for a client."""
        if isinstance(member, str):
            return self._find(member).id
        client = blocking_client(member)
        if client._is_connected and client._routes.cluster_id != int(
            self._site.cluster_id or "0", 16
        ):
            raise InvalidArgumentError(f"{client!r} belongs to another cluster")
        if not self._site.setup.plain:
            raise PreconditionError(
                "a client that uses gRPC cannot be cut off: start the cluster without plain=False"
            )
        with self._faults_lock:
            for name, known in self._clients.items():
                if known.cuts is client._origin.cuts:
                    return name
            name = f"client {len(self._clients) + 1}"
            self._clients[name] = ClientFaults(client)
        return name

    def slow_link(
        self,
        a: str,
        b: str,
        *,
        latency: "Latency | None" = None,
        bytes_per_second: float | None = None,
        one_way: bool = False,
    ) -> None:
        """Delays messages between `a` and `b` by `latency` seconds, and limits the bandwidth to
        `bytes_per_second`. Without both, restores the original speed.

        `latency` is a constant, a range (low, high), or `dkv.sim.LogNormal`. With `one_way` this
        applies only to messages from `a` to `b`.

        >>> cluster.slow_link("n1", "n2", latency=0.1)
        >>> cluster.slow_link("n1", "n2")
        """
        from dkv.sim.world import _native_latency, _rate

        low, high, has_tail = (0, 0, False) if latency is None else _native_latency(latency)
        rate = _rate(bytes_per_second)
        rest = f"{low} {high} {has_tail:d} {rate}" if high or rate else None
        changes = {a: {f"link {self._find(b).id}": rest}}
        if not one_way:
            changes[b] = {f"link {a}": rest}
        self._cause(f"slow link {a} {'->' if one_way else '<->'} {b}", changes)

    def heal(self) -> None:
        """Ends all partitions and restores the speed of all links. Disks stay as they are.

        The nodes need a moment to connect again. `wait_ready` waits until they have. If a machine
        is down, this warns, and its node is healed when it starts.
        """
        self._check_faults(())
        failures = {}
        with self._changing():
            self._heal_clients()
            for node in list(self._processes):
                try:
                    self._check_faults([node])
                    self._heal(node)
                except Error as error:  # a machine that is down must not keep the others apart
                    failures[node] = error
            down = [node for node, error in failures.items() if isinstance(error, UnavailableError)]
            if down:
                self._site.unhealed.update(down)
                self._site.describe()
                parts = [
                    (id, start) for id, start in self._lasting if id in down and _paths([start])
                ]
                self._mark(parts, None)
        for node, failure in failures.items():
            if node not in down:
                raise failure
            warn(f"node {node} will be healed when it starts, or by the next `heal`: {failure}")

    def _heal_clients(self) -> None:
        for name in list(self._clients):
            self._heal(name)

    def _heal(self, node: str) -> None:
        self._edit(node, dict.fromkeys(_paths(self._lines(node))))
        if node in self._site.unhealed:
            self._site.unhealed.remove(node)
            self._site.describe()

    def _heal_late(self, nodes: Iterable[str]) -> None:
        """Heals those of the nodes that have missed a `heal`."""
        with self._faults_lock:
            for node in self._site.unhealed.intersection(nodes):
                self._heal(node)

    def slow_disk(
        self,
        node: str,
        *,
        latency: float | None = None,
        bytes_per_second: float | None = None,
    ) -> None:
        """Delays each job of the node's disk by up to `latency` seconds, and limits the disk's
        bandwidth to `bytes_per_second`. Without arguments, restores the original speed.

        >>> cluster.slow_disk("n1", latency=0.05)
        >>> cluster.slow_disk("n1")
        """
        from dkv.sim.world import _microseconds, _rate

        high = 0 if latency is None else _microseconds(latency)
        rate = _rate(bytes_per_second)
        rest = f"{high} {rate}" if high or rate else None
        self._cause(f"{node} has a slow disk", {node: {"disk": rest}})

    def fill_disk(self, node: str) -> None:
        """Makes the node's disk seem full: no file can grow until `free_disk`.

        Only this node is affected. Nothing is written to the real disk.

        >>> cluster.fill_disk("n1")
        >>> cluster.status()["n1"].full
        True
        >>> cluster.free_disk("n1")
        """
        self._cause(f"{node} has a full disk", {node: {"full": ""}})
        self._await_space(node, is_full=True)

    def free_disk(self, node: str) -> None:
        """Ends `fill_disk`. The other nodes may need a moment to notice."""
        self._cause("", {node: {"full": None}})
        self._await_space(node, is_full=False)

    def _await_space(self, node: str, *, is_full: bool) -> None:
        """Waits until a running node has asked its disk. The request wakes an idle one."""
        deadline, timeout = time.monotonic() + NOTICE_S, 0.25
        if self._find(node).state != "running":
            return
        # A node that does not answer yet will ask its disk when it starts.
        with contextlib.suppress(Error), self.client() as client:
            while time.monotonic() < deadline and node in (known := client.status(timeout=timeout)):
                if (status := known[node]) is None:
                    timeout = min(2 * timeout, 2.0)
                elif status.full == is_full:
                    return
                time.sleep(LOOK_S)

    # ---- the files ----

    def _begin_faults(self) -> None:
        self._has_faults = False  # until the cluster knows its setup
        self._faults_lock = threading.RLock()
        self._clients: dict[str, ClientFaults] = {}
        self._marks: deque[Mark] = deque(maxlen=MARKS_MAX)
        self._lasting: dict[tuple[str, str], Mark] = {}  # by node, and line or "process"

    def _check_faults(self, nodes: Iterable[str]) -> None:
        self._check_open()
        if not self._has_faults:
            raise PreconditionError(
                "the nodes on these machines were not started for experiments: start the cluster "
                "with faults=True"
            )
        for node in nodes:
            version = self._find(node).version()
            if tuple(map(int, version.split(".")[:2])) < FIRST_VERSION:
                raise PreconditionError(
                    f"node {node} runs dkv-node {version}, which cannot disturb its links or its "
                    "disk: that needs 0.4.0 or later"
                )

    def _cause(self, name: str, changes: Mapping[str, Lines]) -> None:
        """Changes the files of these nodes, and returns when they are in effect."""
        self._check_faults(one for one in changes if one not in self._clients)
        with self._changing():
            self._heal_late(changes)
            mark = Mark(name, time.monotonic())
            for node, lines in changes.items():
                self._edit(node, lines, mark)
            mark.begin = time.monotonic() + LOOK_S

    @contextlib.contextmanager
    def _changing(self) -> Iterator[None]:
        """For edits of files, which are in effect afterwards.

        Edits take time, above all through ssh. That time belongs to no mark that begins or ends.
        """
        with self._faults_lock:
            began, lasting = time.monotonic(), set(self._lasting.values())
            yield
            for mark in lasting.difference(self._lasting.values()):
                mark.end = max(mark.begin, began)
        time.sleep(LOOK_S)

    def _keeper(self, name: str) -> "Runner | ClientFaults":
        return self._clients.get(name) or self._find(name)

    def _lines(self, node: str) -> dict[str, str]:
        lines = {}
        for words in map(str.split, self._keeper(node).read_faults().splitlines()):
            length = 2 if words and words[0] in _OF_PATHS else 1
            lines[" ".join(words[:length])] = " ".join(words[length:])
        return lines

    def _edit(self, node: str, changes: Lines, mark: Mark | None = None) -> None:
        if not changes:
            return
        lines = {**self._lines(node), **changes}
        kept = (f"{start} {rest}".strip() for start, rest in lines.items() if rest is not None)
        self._keeper(node).write_faults("".join(f"{line}\n" for line in kept))
        self._mark([(node, start) for start, rest in changes.items() if rest is None], None)
        self._mark([(node, start) for start, rest in changes.items() if rest is not None], mark)

    def _disturbed(self, kind: str = "") -> set[frozenset[str]]:
        """The pairs of nodes that may be unable to connect, because of a cut or a slow link.

        Only lines that begin with `kind` count.
        """
        pairs = set()
        for node in list(self._processes) if self._has_faults else ():
            with contextlib.suppress(Error):  # its machine is down
                paths = [one for one in _paths(self._lines(node)) if one.startswith(kind)]
                pairs |= {frozenset((node, one.split()[-1])) for one in paths}
        return pairs

    def _may_stay_behind(self, node: str) -> bool:
        """Whether a cut or a full disk may keep `node` from catching up."""
        cuts = self._disturbed("cut ")
        is_full = self._has_faults and "full" in self._lines(node)
        return is_full or any(node in pair for pair in cuts)

    def _forget_faults(self, node: str) -> None:
        """For a node that leaves: a later one with its id begins without faults."""
        with self._faults_lock:
            paths = {f"{word} {node}" for word in _OF_PATHS}
            for other in [*self._processes, *self._clients] if self._has_faults else ():
                with contextlib.suppress(Error):  # its machine is down
                    lines = self._lines(other)
                    own = lines if other == node else lines.keys() & paths
                    self._edit(other, dict.fromkeys(own))
            self._site.unhealed.discard(node)
            self._mark([part for part in self._lasting if part[0] == node], None)

    def _end_faults(self, since: float) -> None:
        """Ends the faults of links and disks that began after `since`, and waits for the nodes."""
        with self._faults_lock:
            lasting = [part for part, mark in self._lasting.items() if mark.begin >= since]
            lines = [(node, start) for node, start in lasting if start != "process"]
            if self._closed or not lines:
                return
            for node, start in lines:
                self._edit(node, {start: None})
        time.sleep(LOOK_S)
        if full := [node for node, start in lines if start == "full"]:
            for node in full:
                self._await_space(node, is_full=False)
            time.sleep(PINGS_S)
        self.wait_ready()

    # ---- the record ----

    def _note(self, what: str, node: str) -> None:
        """Records that the method `what` acts on the process or the data of `node`."""
        now = time.monotonic()
        with self._faults_lock:
            if what in _STATES:
                self._mark([(node, "process")], Mark(f"{node} {_STATES[what]}", now))
            elif what in ("start", "resume"):
                self._mark([(node, "process")], None)
            if what in _MOMENTS:
                self._marks.append(Mark(f"{node} {_MOMENTS[what]}", now, now))

    def _mark(self, parts: Collection[tuple[str, str]], mark: Mark | None) -> None:
        """From now on, these parts belong to `mark`. A mark ends with the last of its parts."""
        former = {self._lasting.pop(part) for part in parts if part in self._lasting}
        if mark and parts:
            self._lasting |= dict.fromkeys(parts, mark)
            if not self._marks or self._marks[-1] is not mark:
                self._marks.append(mark)
        for ended in former.difference(self._lasting.values()):
            ended.end = time.monotonic()

    def _all_marks(self) -> list[Mark]:
        with self._faults_lock:
            return list(self._marks)


def _paths(lines: Iterable[str]) -> list[str]:
    return [start for start in lines if start.partition(" ")[0] in _OF_PATHS]
