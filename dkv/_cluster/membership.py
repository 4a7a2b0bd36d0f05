"""Adds and removes the nodes of a `Cluster`: their processes, and the change of the cluster map.

A call can be interrupted at any point, while the nodes go on with the change. The `Site` therefore
records new nodes and unfinished calls before a change begins. With that record, the same call
resumes the change, even in another program.
"""

import itertools
import math
import threading
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from dkv._admin import room
from dkv._admin.waits import NO_ANSWER
from dkv._cluster.machines import Machines
from dkv._cluster.remote import Remote
from dkv._cluster.runner import Runner
from dkv._cluster.site import Call, Site
from dkv._placement import warn_of_missing_zones
from dkv._warn import warn
from dkv.errors import Error, NoSpaceError, OutOfMemoryError, PreconditionError, UnavailableError
from dkv.plan import POLL_S, Change, Plan, await_members
from dkv.plan import wait as wait_for_change
from dkv.ring import Member, _lightest_zone

if TYPE_CHECKING:
    from dkv.client import Client

STATUS_TIMEOUT_S = 2.0
ENDED_S = 10.0  # after a new node has been down for this long, the cluster stops waiting for it
FULL_S = 10.0  # the same for a full disk or index
SILENT_S = 10.0  # after a node on another machine has not answered for this long, dkv warns
REPORT_S = 10.0  # a new node that has not reported its room by then joins unchecked
REPORTS_LEVEL = 6  # programs without this feature level pass no reports on
ROOM = "a node needs 4.5 segments of free space, by default 288 MiB"
_FULL = {
    "disk": (NoSpaceError, f"{ROOM}, and a move leaves a margin for clients"),
    "index": (OutOfMemoryError, "see limits.index_memory"),
}


class Membership:
    """Keeps the processes and files of `site` in step with the members of the cluster.

    `connect` returns a new client, and `start` starts processes. `note(action, node)` records an
    event for timelines, and `forget(node)` drops the faults of a node that has left.
    """

    def __init__(
        self,
        site: Site[Any],
        *,
        connect: Callable[[], "Client"],
        start: Callable[[Sequence[Runner]], None],
        note: Callable[[str, str], None],
        forget: Callable[[str], None],
    ) -> None:
        self._site = site
        self._processes: dict[str, Runner] = site.processes
        self._connect = connect
        self._start = start
        self._note = note
        self._forget = forget

    def learn_ring(self) -> None:
        """Asks the nodes for their ring, which other programs can change, too, and records it."""
        with self._connect() as client:
            known, _ = client._latest(client._ms(STATUS_TIMEOUT_S))
        if not self._site.learn(known.ring, known.epoch):
            return
        if known.epoch > 1 and not known.step:  # a running change needs the nodes that leave
            self._site.was_changed = True
            self._site.joining.difference_update(self._site.ring.nodes)
            self._site.describe()

    def join(
        self,
        node: str | Member | None,
        replaced: str | None,
        machine: str | None,
        zone: str = "",
        regroup: bool = False,
    ) -> str:
        """Adds one node, or goes on with the same call if that has not returned."""
        call = Call(node.id if isinstance(node, Member) else node, replaced, machine)
        id = self._left_by(call)
        if id is None or not self._resume({id: replaced}):
            if replaced is not None:
                self._site.find(replaced)
            new = node or id or self._free_id()
            if not node and replaced is None:
                zone = zone or self._usual_zone()
            member = new if isinstance(new, Member) else Member(new)
            (id,) = self.grow([replace(member, zone=zone or member.zone)], [call], regroup)
        self._site.unfinished.pop(id, None)
        self._site.describe()
        self.check_zone(id, zone or (node.zone if isinstance(node, Member) else ""))
        return id

    def fill(self, counts: Mapping[str, int], zone: str = "", regroup: bool = False) -> list[str]:
        """Adds nodes, in one change, until each of these machines has this many. Returns them."""
        joined = self._resume_on(counts)
        lacking = {one: count - len(self._members_on(one)) for one, count in counts.items()}
        turns = range(max(lacking.values()))
        calls = [Call(None, None, one) for turn in turns for one in counts if turn < lacking[one]]
        return self._join_all(joined, calls, zone, regroup)

    def replace_all(self, nodes: Sequence[str], machine: str, zone: str) -> list[str]:
        """Replaces nodes, in one change, by new ones on `machine`. Returns these."""
        joined = self._resume_on([machine])
        calls = [Call(None, id, machine) for id in nodes if id in self._processes]
        if calls and (there := self._members_on(machine)):
            raise PreconditionError(f"machine {machine} already has the node {there[0].id}")
        return self._join_all(joined, calls, zone, regroup=False)

    def _resume_on(self, machines: Iterable[str]) -> list[str]:
        """Goes on with an interrupted change that adds nodes there. Returns the new members."""
        site, left = self._site, {}
        for id in (id for machine in machines for id in self._nodes_on(machine)):
            if id in site.unfinished or id in site.joining:
                left[id] = site.unfinished[id].replaced if id in site.unfinished else None
        return self._resume(left) if left else []

    def _join_all(
        self, joined: Sequence[str], calls: Sequence[Call], zone: str, regroup: bool
    ) -> list[str]:
        """Adds a node for each call, and ends these calls and those of the `joined` nodes."""
        interrupted = self._site.joining.copy()
        try:
            new = self.grow(self._members_for(calls, zone), calls, regroup) if calls else ()
        except Error as error:
            if error.outcome != "unknown":  # a later node may have found no place
                for id in self._site.joining - interrupted:
                    self._discard(id)
                self._site.describe()
            raise
        for id in (*joined, *new):
            self._site.unfinished.pop(id, None)
        self._site.describe()
        for id in joined:
            self.check_zone(id, zone)
        return [*joined, *new]

    def _members_for(self, calls: Sequence[Call], zone: str) -> list[Member]:
        """New nodes are like the others on their machine. Those of an interrupted call go first."""
        members: list[Member] = []
        free = self._free_ids()
        for machine in (str(call.machine) for call in calls):
            there = self._nodes_on(machine)
            self._check_none_has_left(machine, there)
            waiting = self._site.joining.difference(one.id for one in members)
            id = next((id for id in there if id in waiting), None) or next(free)
            if others := self._members_on(machine):
                like = others[0]
                self.check_zone(like.id, zone)
                members.append(Member(id, host=like.host, zone=like.zone, weight=like.weight))
            else:
                members.append(Member(id, zone=zone))
        return members

    def _nodes_on(self, machine: str) -> list[str]:
        return self._site.nodes_on(machine) if isinstance(self._site, Machines) else []

    def _members_on(self, machine: str) -> list[Member]:
        there = self._nodes_on(machine)
        return [one for one in self._site.ring.members if one.id in there]

    def check_zone(self, node: str, zone: str) -> None:
        """Raises an error if `node` has joined earlier, and not in the zone that a call names."""
        has = next(one.zone for one in self._site.ring.members if one.id == node)
        if zone and zone != has:
            where = f"in the zone {has}" if has else "without a zone"
            raise PreconditionError(
                f"{node} has already joined {where}: to change that, run `dkv plan zone "
                f"{node}={zone}`"
            )

    def grow(
        self,
        nodes: Sequence[str | Member | None],
        calls: Sequence[Call] = (),
        regroup: bool = False,
    ) -> Sequence[str]:
        """Starts new nodes and makes them members; returns their ids.

        `calls` is empty, or has one for each node. Either all of them replace a node, or none.
        """
        self.end_joining()
        interrupted = self._site.joining.copy()  # their change may have begun
        members = self._new_members(nodes, calls or [Call(None, None, None)] * len(nodes))
        ids = [member.id for member in members]
        earlier = self._site.unfinished.items()  # a new node may have the id of a replaced one
        self._site.unfinished = {id: one for id, one in earlier if one.replaced not in ids}
        self._site.unfinished.update(zip(ids, calls, strict=False))
        pairs = zip(calls, members, strict=False)
        successors = {call.replaced: new for call, new in pairs if call.replaced is not None}
        with_data = {id for id in ids if self._processes[id].has_data()}
        try:
            if isinstance(self._site, Machines):  # puts would fail if a firewall hid a new member
                self._site.each(Remote.check_port, [self._site.processes[id] for id in ids])
            self._start([self._processes[id] for id in ids if self._is_down(id)])
            for id in ids:
                self._note("add", id)
            if successors:
                self.change(replace=successors)
            else:
                self.change(add=members, regroup=regroup)
        except Error as error:
            if error.outcome != "unknown":  # otherwise the change may begin later, or goes on
                for id in self._site.joining.intersection(ids) - interrupted:  # never a member
                    self._discard(id, keep=id in with_data)
                self._site.describe()
            raise
        return ids

    def remove(self, nodes: Sequence[str]) -> None:
        """Removes nodes in one change, or goes on with the same call if that has not returned."""
        if leaving := self._site.leaving.intersection(nodes):
            with self._connect() as client:
                wait_for_change(client, progress=False, timeout=None)
            self.learn_ring()
            for id in sorted(leaving.difference(self._site.ring.nodes)):
                self._discard(id)
                self._site.describe()
        if remaining := [id for id in nodes if id in self._processes]:
            self.change(remove=remaining)

    def end_joining(self) -> None:
        """Finds out which nodes have become members since their change was interrupted."""
        if self._site.joining:
            self.learn_ring()

    def change(self, **edits: Any) -> None:
        """Carries out `edits`, which `Client.plan` takes, and ends the nodes that have left."""
        with self._connect() as client:
            plan = client.plan(**edits)
            self._site.check_placement(plan.ring, plan.before)
            new = set(plan.ring.nodes).difference(plan.before.nodes)
            if not plan.lost and not client._map().step:
                await_members(client, plan.epoch, plan.ring, self._excused(plan))
                self._check_room(plan, new)
            self._site.was_changed = True
            self._site.leaving = set(plan.before.nodes).difference(plan.ring.nodes)
            # Before the change begins, because it may be interrupted.
            self._site.describe()
            self._apply(plan, new)
            self._site.ring = client.ring
            self._site.learn(client.ring, client._map().epoch)
        self._site.joining.difference_update(self._site.ring.nodes)
        for id in set(plan.before.nodes).difference(self._site.ring.nodes):
            self._discard(id)  # but not those that were lost earlier: they may have the last copies
        self._site.write_configurations()
        self._site.describe()

    def _left_by(self, call: Call) -> str | None:
        """The new node of an earlier call that `call` repeats."""
        for id, earlier in self._site.unfinished.items():
            # Without arguments, `add` always makes `nodes` longer.
            if (
                earlier == call
                and id in self._processes
                and (any(call) or id in self._site.joining)
            ):
                return id
        if call.replaced is not None:
            self._site.find(call.replaced)
        if call.machine is not None and call.id is None:
            return self._unfinished_on(call.machine, call.replaced)
        return None

    def _unfinished_on(self, machine: str, replaced: str | None) -> str | None:
        """The node that an interrupted call has left on `machine`: a repeat adds no other."""
        there = self._nodes_on(machine)
        for id in there:
            if id in self._site.joining:
                return id
        self._check_none_has_left(machine, there)
        if there and replaced not in there:
            raise PreconditionError(
                f"machine {machine} already has the node {there[0]}: to add another, give it an id"
            )
        return None

    def _check_none_has_left(self, machine: str, there: Iterable[str]) -> None:
        known = {*self._site.ring.nodes, *self._site.joining}
        if self._site.setup.systemd and (left := [id for id in there if id not in known]):
            raise PreconditionError(
                f"machine {machine} may still have the data of {', '.join(left)}, which has left "
                "the cluster; to move it aside, run `dkv machine add` with --move-old-data"
            )

    def _resume(self, nodes: Mapping[str, str | None]) -> list[str]:
        """Goes on with the change that adds `nodes`, which map to those that they replace.

        Returns the nodes that have joined; none if the change has not begun.
        """
        with self._connect() as client:
            known = client._latest(client._ms(STATUS_TIMEOUT_S))[0].nodes
            for node in filter(self._is_down, nodes):
                # After a cancelled change, it ends with status 0 and cannot use its data again.
                if node in known or self._site.find(node).exit_status != 0:
                    self._site.write_configurations()
                    self._start([self._processes[node]])
                    self._note("start", node)
            if not (begun := [node for node in nodes if node in known]):
                return []
            wait_for_change(client, progress=self._watcher(begun), timeout=None)
        self.learn_ring()
        if joined := [node for node in begun if node in self._site.ring.nodes]:
            for node in joined:
                self._end_replaced(node, nodes[node])
            self._site.write_configurations()
        return joined

    def _end_replaced(self, node: str, replaced: str | None) -> None:
        if replaced in self._site.ring.nodes:
            self._site.unfinished.pop(node, None)
            raise PreconditionError(
                f"node {node} has joined, but has not replaced {replaced}: an earlier call began "
                f"another change. Remove {replaced}, or replace it on another machine"
            )
        if replaced in self._processes:
            self._discard(replaced)

    def _new_members(
        self, nodes: Sequence[str | Member | None], calls: Sequence[Call]
    ) -> list[Member]:
        """Describes new nodes, and prepares their processes. None: with the next free id.

        A node whose change was interrupted keeps its process.
        """
        members: list[Member] = []
        for node, (_, replaced, machine) in zip(nodes, calls, strict=True):
            new = node or Member(self._free_id(), zone=self._usual_zone(members))
            named = new if isinstance(new, Member) else Member(new)
            warn_of_missing_zones(self._site.ring, [named], replaced)
            if process := self._processes.get(named.id):
                if named.id not in self._site.joining:
                    raise PreconditionError(f"there is already a node {named.id} in this cluster")
                if process.pid is None and process.has_data():
                    raise PreconditionError(
                        f"node {named.id} has ended before its change was over: if the change "
                        "still waits for it, start it again; otherwise remove its data with `wipe`"
                    )
            members.append(self._site.add(named, machine, replaced))
        self._site.write_configurations()
        return members

    def _usual_zone(self, joining: Sequence[Member] = ()) -> str:
        """For an unnamed node, as in `Ring.what_if`. A real machine's zone cannot be guessed."""
        is_local = not isinstance(self._site, Machines)
        return _lightest_zone([*self._site.ring.members, *joining]) if is_local else ""

    def _free_id(self) -> str:
        return next(self._free_ids())

    def _free_ids(self) -> Iterator[str]:
        return filter(self._site.is_free, (f"n{i}" for i in itertools.count(1)))

    def _excused(self, plan: Plan) -> list[str]:
        """The silent nodes without which a change begins.

        An experiment stops or pauses a node, changes the cluster in the background, and brings the
        node back when it has seen the change wait.
        """
        if threading.current_thread() is threading.main_thread():
            return []
        own = self._processes
        return [id for id in plan.awaited if id in own and not own[id].should_answer]

    def _check_room(self, plan: Plan, new: Collection[str]) -> None:
        """Like `Plan.apply`, but first gives the new nodes time to report their room."""
        gained = room.gained_shares(plan.before, plan.effect)
        room.check(room.estimate(plan.effect, gained, self._await_reports(plan, new)))

    def _await_reports(self, plan: Plan, new: Collection[str]) -> room.Answers:
        """An earlier report may come from another process with the same id, which was refused."""
        began = time.monotonic()
        while True:
            waited = time.monotonic() - began
            _, status = plan.client._latest(plan.client._ms(None), hung=plan.awaited)
            fresh = {id for id, one in room.newcomers(status).items() if one.age_ms < waited * 1000}
            levels = (one.get("highest_feature_level", 1) for one in status.values() if one)
            is_futile = min(levels, default=1) < REPORTS_LEVEL or waited > REPORT_S
            if is_futile or all(id in fresh or self._is_down(id) for id in new):
                return status
            time.sleep(max(POLL_S, waited / 4))

    def _apply(self, plan: Plan, new: Collection[str]) -> None:
        plan.apply(progress=self._watcher(new), force=True)  # `change` has made the checks

    def _silence_warner(self) -> Callable[[Change], None]:
        """Says once what to do if a change keeps waiting for the same silent nodes."""
        waited_for: list[str] = []
        due = math.inf

        def check(change: Change) -> None:
            nonlocal waited_for, due
            silent = [id for id, reason in change.waits_for.items() if reason == NO_ANSWER]
            if silent != waited_for:
                waited_for, due = silent, time.monotonic() + SILENT_S
            elif silent and time.monotonic() > due:
                names = ", ".join(str(self._processes.get(id, id)) for id in silent)
                is_new = change.step == 1 and set(silent) <= set(change.adds)
                advice = ["Check the firewall, or run `dkv cancel`."] if is_new else change.advice
                warn(" ".join([f"the change waits for an answer from {names}.", *advice]))
                due = math.inf

        return check

    def _watcher(self, new: Collection[str]) -> Callable[[Change], None]:
        """Follows a change. Gives up if a new node stays down or full; warns of other such ones."""
        warn_of_silence = self._silence_warner()
        ended_at: dict[str, float] = {}
        full_at: dict[tuple[str, str], float] = {}

        def check_nodes(change: Change) -> None:
            nonlocal ended_at, full_at
            if isinstance(self._site, Machines):  # local nodes are stopped on purpose
                warn_of_silence(change)
            now = time.monotonic()
            full = [("disk", id) for id in change.full]
            full += [("index", id) for id in change.index_full]
            full_at = {one: full_at.get(one, now) for one in full}
            for part, id in [one for one, since in full_at.items() if now > since + FULL_S]:
                error, hint = _FULL[part]
                text = (
                    f"the {part} of {self._processes.get(id, id)} is full, and the change of the "
                    f"cluster waits for it ({hint})"
                )
                if id in new:
                    advice = "make room and repeat the call, or cancel the change"
                    raise error(f"{text}: {advice}", outcome="unknown", nodes=(id,))
                warn(text)  # this node may make room by itself
                full_at[part, id] = math.inf
            ended_at = {id: ended_at.get(id, now) for id in new if self._is_down(id)}
            for id, since in ended_at.items():
                if now > since + ENDED_S:
                    raise UnavailableError(
                        f"{self._processes[id]} has ended, and the change of the cluster waits for "
                        f"it: start it again, or cancel the change; its log ends with:\n"
                        f"{self._processes[id].log_end()}",
                        outcome="unknown",
                        nodes=(id,),
                    )

        return check_nodes

    def _discard(self, node: str, *, keep: bool = False) -> None:
        """Ends `node`, and removes its data unless `keep` is true."""
        self._forget(node)
        self._site.joining.discard(node)
        self._site.leaving.discard(node)
        self._site.unfinished.pop(node, None)
        self._processes.pop(node).discard(keep=keep)

    def _is_down(self, node: str) -> bool:
        return self._site.find(node).pid is None
