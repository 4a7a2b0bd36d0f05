"""The methods of `World` that change its members, restart them and wait for them.

They mean the same as those of `Cluster`, and use the same planning and the same tests of readiness.
A node's number in the cluster map is the index of its machine, so each new node gets a new machine.
"""

import contextlib
import dataclasses
import itertools
from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from dkv import _core
from dkv._admin import restart
from dkv._placement import by_seniority, warn_of_missing_zones
from dkv._timeout import Seconds, wait_seconds
from dkv._views.calls import Fault
from dkv.errors import (
    BusyError,
    InvalidArgumentError,
    PreconditionError,
    TimeoutError,
    UnavailableError,
)
from dkv.results import ClusterStatus, NodeStatus, PeerStatus
from dkv.ring import Member, Ring, _fields_of, _free_ids, _lightest_zone
from dkv.sim._log import Log

READY_S = 60.0
"""The default timeout of `wait_ready`."""

DECISION_S = 5.0
"""After this time, another node is asked for a change, in case the first one is cut off."""

CHANGE_S = 1800.0
"""Nobody can interrupt a simulated program, so it doesn't wait for a change for ever."""

POLL_S, POLL_MAX_S = 0.002, 0.25


class _Change(NamedTuple):
    """A call, as in the log, and the epoch before it."""

    name: str
    target: str
    epoch: int


class Membership:
    """A base class of `World`."""

    _native: _core.World
    _log: Log
    _machines: list[str]
    """The id of each machine, including those whose nodes have been removed."""
    _index: dict[str, int]
    """The latest machine with each id."""
    _nodes: tuple[str, ...]
    _joining: tuple[str, ...] = ()
    """New nodes whose change has not begun. The members may still decide on it."""
    _unfinished: _Change | None = None
    _is_in_change = False

    if TYPE_CHECKING:

        @property
        def ring(self) -> Ring: ...
        @property
        def time(self) -> float: ...
        def state(self, node: str) -> str: ...
        def resume(self, node: str) -> None: ...
        def _of_node(self, node: str) -> int: ...
        def _run_for(self, seconds: float) -> None: ...

    # ---- the status ----

    def status(self) -> ClusterStatus:
        """The status of each node; None for one that is paused or has ended. No time passes.

        It lacks the metrics of a real node's process and ports, such as `cpu_ms`.

        >>> from dkv.sim import World
        >>> world = World(3)
        >>> world.kill("n3")
        >>> {node: status and status.records for node, status in world.status().items()}
        {'n1': 0, 'n2': 0, 'n3': None}
        """
        replies = {node: self._status_reply(node) for node in self._nodes}
        answers = {node: NodeStatus._of(one) if one else None for node, one in replies.items()}
        return ClusterStatus(answers, self.ring.teams)

    def _status_reply(self, node: str) -> dict[str, Any] | None:
        """In the form of a real node's reply."""
        if not (reply := self._native.status(self._index[node])):
            return None
        names = [field.name for field in dataclasses.fields(PeerStatus)]
        reply["peers"] = [dict(zip(names, peer, strict=True)) for peer in reply["peers"]]
        reply |= dict(reply.pop("metrics")) | {"registry": "", "registry_state": "unknown"}
        return reply | dict.fromkeys(("metrics", "refusals", "newcomers", "settings"), ())

    def wait_ready(self, timeout: Seconds | None = None) -> None:
        """Runs the world until all running nodes are connected where necessary.

        Links that are cut or slow are left out. Raises `TimeoutError` after `timeout`, by default a
        minute.
        """
        seconds = wait_seconds(READY_S if timeout is None else timeout)
        if nodes := self._wait_while(self._unconnected, seconds):
            raise TimeoutError(
                f"after {seconds:g} s, these nodes are not connected to all others: "
                f"{', '.join(nodes)}",
                nodes=nodes,
            )

    def _get_ready(self) -> None:
        """A program finds a new world connected, like a new `Cluster`, unless faults prevent it."""
        if not self.time:
            self._wait_while(self._unconnected, DECISION_S)

    def _unconnected(self) -> tuple[str, ...]:
        status = self.status()
        running = {node for node in self.ring.nodes if status[node]}
        apart = set()
        for node in running:
            cut, slow, _ = self._native.disturbances(self._of_node(node))
            apart |= {frozenset((node, self._machines[other])) for other in cut + slow}
        return restart.unconnected(status, running, apart)

    def _wait_while(self, obstacle: Callable[[], Any], seconds: float) -> Any:
        """Returns the obstacle if it is still there after `seconds`."""
        end, pause = self.time + seconds, POLL_S
        while (found := obstacle()) and (left := end - self.time) > 1e-6:
            self._run_for(min(pause, left))
            pause = min(2 * pause, POLL_MAX_S)
        return found

    @contextlib.contextmanager
    def _logged(self, name: str, target: str) -> Iterator[None]:
        self._log.faults.append(entry := Fault(name, target, self.time, None))
        try:
            yield
        finally:
            entry.end = self.time

    # ---- restarts ----

    def restart(self, node: str, *, timeout: float = 300.0) -> None:
        """Restarts `node` (SIGTERM). Requests that need it wait meanwhile, and none fails.

        Returns when the node has caught up, unless it is cut off or its disk is full. Raises
        `TimeoutError` after `timeout` seconds.
        """
        index, end = self._running(node), self.time + wait_seconds(timeout)
        if self.state(node) == "paused":
            self.resume(node)
        with self._logged("restart", node):
            self._native.leave(index)
            if self._wait_while(lambda: self.state(node) != "ended", end - self.time):
                raise TimeoutError(f"after {timeout:g} s, {node} has not stopped", nodes=(node,))
            self._native.start(index)
            self.wait_ready()
            cut, _, is_full = self._native.disturbances(index)
            if not (cut or is_full):
                self._await_catching_up([node], max(0, end - self.time))

    def rolling_restart(self, *, timeout: float = 300.0) -> None:
        """Restarts all nodes, one after the other, each when all others have caught up.

        Nodes with a full disk go first, because the others wait while one of them lacks writes.

        Raises `TimeoutError` if this takes more than `timeout` seconds for one node, and
        `PreconditionError` if a node is not running. Then it stops no further node.
        """
        nodes = restart.full_first(self.status(), self.ring.nodes)
        for node in nodes:
            for other in nodes:
                self._running(other)
            self._await_catching_up(nodes, wait_seconds(timeout), stopping=[node])
            self.restart(node, timeout=timeout)

    def _running(self, node: str) -> int:
        if self.state(node) == "ended":
            raise PreconditionError(f"node {node} is not running: start it first")
        return self._of_node(node)

    def _await_catching_up(
        self, nodes: Sequence[str], seconds: float, stopping: Sequence[str] = ()
    ) -> None:
        def obstacles() -> dict[str, str]:
            found = restart.obstacles(self.status(), stopping=stopping)
            return {node: what for node, what in found.items() if node in nodes}

        if found := self._wait_while(obstacles, seconds):
            raise TimeoutError(
                f"after {seconds:g} s, {restart.describe(found)}", nodes=tuple(found)
            )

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

        The arguments are those of `dkv.Cluster.add`, and the same keys move. Like a local cluster,
        a world takes no `machine`. Raises `UnavailableError` if a member stays down, and
        `TimeoutError` if a fault holds the change up for half an hour. The same call then resumes.

        >>> from dkv.sim import World
        >>> world = World(3)
        >>> world.add()
        'n4'
        >>> world.remove("n1")
        >>> world.nodes
        ('n2', 'n3', 'n4')
        """
        new = self._newcomer(node, machine)
        zone = zone or (new.zone if node else _lightest_zone(self.ring.members))
        new = dataclasses.replace(new, zone=zone)
        warn_of_missing_zones(self.ring, [new])
        self._change("add", new.id, add=[new], regroup=regroup)
        return new.id

    def remove(self, node: str) -> None:
        """Removes `node`, running or dead, when its keys are on other nodes. Its process ends."""
        self._of_node(node)
        self._change("remove", node, remove=node)

    def replace(
        self,
        node: str,
        new: str | Member | None = None,
        *,
        machine: str | None = None,
        zone: str = "",
    ) -> str:
        """Replaces `node`, running or dead, by a new one that gets exactly its keys."""
        self._of_node(node)
        heir = self._newcomer(new, machine)
        heir = dataclasses.replace(heir, zone=zone or heir.zone)
        warn_of_missing_zones(self.ring, [heir], node)
        self._change("replace", f"{node}, {heir.id}", replace_nodes={node: heir})
        return heir.id

    def resize(self, nodes: int) -> None:
        """Adds or removes nodes, in one change, until there are `nodes`. The last ones leave.

        With teams, the members of incomplete teams leave first, and then whole teams.
        """
        members = list(self.ring.members)
        if nodes > len(members):
            ids = _free_ids(nodes - len(members), self.ring.nodes)
            for id in ids:
                members.append(Member(id, zone=_lightest_zone(members)))
            self._change("add", ", ".join(ids), add=members[-len(ids) :])
        elif leaving := by_seniority(self.ring)[max(0, nodes) :]:
            self._change("remove", ", ".join(leaving), remove=leaving)

    def _newcomer(self, node: str | Member | None, machine: str | None) -> Member:
        if machine is not None:
            raise InvalidArgumentError(
                f"a world has only simulated machines, so {machine!r} cannot join it"
            )
        taken = self.ring.nodes
        new = node if isinstance(node, Member) else Member(node or _free_ids(1, taken)[0])
        if new.id in taken and not self._unfinished:
            raise PreconditionError(f"there is already a node {new.id} in this world")
        return new

    def _change(self, name: str, target: str, **edits: Any) -> None:
        """Carries out `edits`, which `changed_ring` takes, or resumes the same call."""
        if self._is_in_change or (self._native.is_changing() and not self._unfinished):
            raise PreconditionError("another change of the cluster is running: wait for its end")
        self._is_in_change = True
        try:
            if (earlier := self._unfinished) and self._native.epoch() > earlier.epoch:
                self._finish_change()
                if (name, target) == earlier[:2]:
                    return
            self._carry_out(name, target, edits)
        finally:
            self._is_in_change = False

    def _carry_out(self, name: str, target: str, edits: dict[str, Any]) -> None:
        from dkv.plan import changed_ring

        before, epoch = self.ring, self._native.epoch()
        after, _ = changed_ring(before, needs_addresses=False, **edits)
        with self._logged(name, target):
            self._await_members(before, after)
            for member in after.members:
                if member.id not in (*before.nodes, *self._joining):
                    self._add_machine(member)
            self._unfinished = _Change(name, target, epoch)
            self._begin_change(before, after, epoch)
            self._finish_change()
        if self.ring.nodes != after.nodes:
            raise PreconditionError("an earlier change has taken effect instead: repeat the call")

    def _finish_change(self) -> None:
        """Waits for a change that has begun."""
        for node in self._joining:
            with contextlib.suppress(UnavailableError):  # it was meant for another change
                self._native.start(self._of_node(node))
        self._joining = ()
        if self._wait_while(self._native.is_changing, CHANGE_S):
            raise TimeoutError(
                f"after {CHANGE_S:g} s, the change still waits for a node that is down, cut off or "
                "full: end that fault, and repeat the call",
                outcome="unknown",
            )
        self._unfinished = None
        for node in [node for node in self._nodes if node not in self.ring.nodes]:
            self._retire(node)

    def _await_members(self, before: Ring, after: Ring) -> None:
        """As in `Plan.apply`, only a change that removes a dead node begins without a member."""
        from dkv.plan import RETURN_S

        def silent() -> list[str]:
            return [node for node in before.nodes if self.state(node) != "running"]

        if 2 * len(silent()) >= len(before.nodes):
            why = "the cluster cannot change while half of its nodes or more do not answer"
        elif set(silent()) <= set(after.nodes) and self._wait_while(silent, RETURN_S):
            why = "the change is refused, because it needs all nodes to finish, and some are down"
        else:
            self._wait_while(self._unconnected, READY_S)  # a new cluster must set its feature level
            return
        raise UnavailableError(
            f"{why}: {', '.join(silent())}", outcome="not applied", nodes=silent()
        )

    def _begin_change(self, before: Ring, after: Ring, epoch: int) -> None:
        def is_open() -> bool:
            return self._native.epoch() == epoch

        members = [_fields_of(member) for member in after.members]
        nodes, end = itertools.cycle(before.nodes), self.time + READY_S
        while is_open():
            if self.time > end:
                raise UnavailableError(
                    "the nodes have not decided on the change, because no majority of them is "
                    "connected: repeat the call when there is one",
                    outcome="unknown",
                )
            try:
                self._native.ask_members(self._of_node(next(nodes)), after.replication, members)
            except (BusyError, PreconditionError, UnavailableError):  # it may be voting already
                self._wait_while(is_open, POLL_MAX_S)
            else:
                self._wait_while(is_open, DECISION_S)

    def _add_machine(self, member: Member) -> None:
        if member.id in self._nodes:  # in a replay or a campaign, it has left or never joined
            self._retire(member.id)
        self._native.add_machine(_fields_of(member))
        self._index[member.id] = len(self._machines)
        self._machines.append(member.id)
        self._nodes = tuple(sorted((*self._nodes, member.id)))
        self._joining += (member.id,)

    def _retire(self, node: str) -> None:
        index = self._of_node(node)
        self._native.kill(index)
        self._native.retire(index)
        self._nodes = tuple(one for one in self._nodes if one != node)
        self._log.end_faults(("kill", "power_cut", "stop", "pause", "fill_disk"), node, self.time)
