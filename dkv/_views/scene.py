"""Describes a running cluster as page/scene.h describes a simulated one, for the same picture.

Some parts differ. `behind` counts only the keys that a node lacks. `differing` counts ranges of
tokens, not keys. `aim` is not known, and neither is `done` if no node joins. `roster` is added:
the table of nodes, see roster.py.
"""

from __future__ import annotations

import contextlib
import threading
import time
from collections import defaultdict
from statistics import median
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias

from dkv import _core, errors, running
from dkv._client.encoding import LONG_STRING, NAMES
from dkv._client.listing import ONE_KEY
from dkv._views.report import from_printable, printable
from dkv._views.roster import Roster, natural
from dkv.certificate import certify
from dkv.version import Version

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

    from dkv.certificate import Holding
    from dkv.client import Client, ClusterMap
    from dkv.plan import Change
    from dkv.results import NodeStatus
    from dkv.ring import Member, Ring

PARTS = 1440
"""The number of equal parts of the circle whose owners are listed."""

MOMENT_S = 0.3
"""How long a look waits for nodes that have used up the client's timeout before."""

COMPARE_S = 0.075
"""How long a look compares ranges again that differ."""

SETTLED_S = 1.0
"""After this time, replicas that still differ are waiting for a repair, not for a write."""

DRIFT_MAX_MS = 500
"""A clock that differs by less is right."""

CLIENT = 1000
ASK, ANSWER, FAILURE, COPY, CONFIRM, HEAL = range(6)

OUTCOMES = (None, "applied", "not applied", "unknown")
"""In the order of dkv_outcome."""

Message: TypeAlias = tuple[int, int, int, int, int, int, int]
Counts: TypeAlias = dict[tuple[str, str], int]
"""What a node has counted: ("requests", "n2") or ("failed", "gets"), for example."""


class Preview(NamedTuple):
    """What the page shows of a version of a key."""

    text: str | None
    """None: there is no value."""

    expires_ms: int = 0


def describe_ring(
    ring: Ring,
    epoch: int = 0,
    nodes: Sequence[str] = (),
    teams: Sequence[Sequence[str]] | None = None,
) -> dict[str, Any]:
    """The ring as `dkv_scene_ring` returns it. It changes only with the cluster map.

    `nodes`: all nodes that were ever seen; by default those of the ring.
    `teams`: those after the running change; by default those of the ring.
    """
    names = list(nodes or ring.nodes)
    index = {node: i for i, node in enumerate(names)}
    middles = ((2 * i + 1) * 2**63 // PARTS for i in range(PARTS))
    shares = ring.shares()
    teams = ring.teams if teams is None else teams
    return {
        "epoch": epoch,
        "copies": ring.replication,
        "nodes": names,
        "shares": [shares.get(node, 0) for node in names],
        "owners": [index[ring.list_at(middle)[0]] for middle in middles],
        "aim": None,
        "teams": [sorted(index[node] for node in team) for team in teams],
    }


class Watch:
    """Looks at a running cluster again and again. Each look tells what has happened since.

    Nodes may join and leave. Each of them keeps its index in `nodes`.

    A node counts as silent only after the client's timeout. From then on a thread of its own asks
    it, so that it does not delay each look.
    """

    def __init__(self, client: Client) -> None:
        self.client = client
        client._native.keep_connections()  # with TLS, connecting costs more than all questions
        self._timeout_ms = client._ms(None)
        self._silent: dict[str, threading.Thread | None] = {}
        self._back: set[str] = set()
        self.nodes: list[str] = []
        self._index: dict[str, int] = {}
        self._members: dict[str, Member] = {}
        self._roster = Roster()
        self._began = time.time()
        self._counts: dict[str, Counts] = {}
        self._totals: defaultdict[tuple[str, str], int] = defaultdict(int)
        self._last_notice: defaultdict[str, int] = defaultdict(int)
        self._uptime: defaultdict[str, int] = defaultdict(int)
        self._lacking: defaultdict[str, int] = defaultdict(int)
        self._differ_since: dict[int, float] = {}
        self._held: dict[str, Version | None] = {}
        self._values: dict[Version, Preview] = {}
        self._newest: tuple[bytes, Version | None, float] = (b"", None, 0.0)
        self._known = self._follow()

    def _follow(self) -> ClusterMap:
        """Learns of new nodes from the latest cluster map."""
        self._known = known = self.client._map()
        members = sorted(known.ring.members, key=lambda member: natural(member.id))
        for member in (*members, *known.adds, *known.removes):
            if member.id not in self._index:
                self._index[member.id] = len(self.nodes)
                self.nodes.append(member.id)
            self._members[member.id] = member
        return known

    def ring(self) -> dict[str, Any]:
        """The ring of the last look, as `dkv_scene_ring` returns it."""
        return describe_ring(self._known.ring, self._known.epoch, self.nodes, self._known.teams)

    def look(self, name: str) -> dict[str, Any]:
        """The state now, as `dkv_scene_look` returns it, with the new messages.

        `name` is the selected key, as `printable` writes it.
        """
        key = from_printable(name)
        change, status = self._observe()
        known = self._follow()
        activity = self._activity(key, status)
        grown = {node: self._grown(node, answer) for node, answer in activity.items() if answer}
        self._compare(change is None, [node for node, answer in activity.items() if answer])
        ahead = self._clocks(activity)
        nodes = [
            self._node(node, status.get(node), ahead.get(node, 0), node in known.nodes)
            for node in self.nodes
        ]
        members = [(self._members[node], nodes[self._index[node]]["state"]) for node in known.nodes]
        return {
            "us": self._us(time.time()),
            "epoch": known.epoch,
            "change": self._change(change),
            "nodes": nodes,
            "roster": self._roster.describe(members, status, change),
            "cuts": [],
            "differing": sum(
                time.monotonic() - since > SETTLED_S for since in self._differ_since.values()
            ),
            "writing": 0,
            "counts": self._total(grown),
            "key": self._key(key, activity),
            "answer": None,
            "notices": self._notices(activity),
            "messages": [one for node, counts in grown.items() for one in self._sent(node, counts)],
        }

    def _observe(self) -> tuple[Change | None, Mapping[str, NodeStatus | None]]:
        """Asks the nodes that have answered last time, and those that have come back."""
        begun = [
            node for node, asking in self._silent.items() if not (asking and asking.is_alive())
        ]
        threads = [threading.Thread(target=self._ask, args=(node,), daemon=True) for node in begun]
        self._silent.update(zip(begun, threads, strict=True))
        until = time.monotonic() + MOMENT_S
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join(max(0, until - time.monotonic()))
        while self._back:
            self._silent.pop(self._back.pop(), None)
        change, status = self.client._observe(self._timeout_ms, self._silent)
        self._silent = {node: self._silent.get(node) for node, one in status.items() if not one}
        return change, status

    def _ask(self, node: str) -> None:
        with contextlib.suppress(errors.Error):  # the client may be closed
            if self.client._status((node,), self._timeout_ms)[node]:
                self._back.add(node)

    def _change(self, change: Change | None) -> dict[str, Any] | None:
        if change is None:
            return None
        silent = [node for node, why in change.waits_for.items() if why == "does not answer"]
        parts = {"adds": change.adds, "removes": change.removes, "waits": silent}
        return {
            "step": change.step,
            "done": change.done if change.adds or change.step > 2 else None,
            **{name: [self._index[node] for node in nodes] for name, nodes in parts.items()},
        }

    def _us(self, seconds: float) -> int:
        return round((seconds - self._began) * 1e6)

    def _activity(
        self, key: bytes, status: Mapping[str, NodeStatus | None]
    ) -> dict[str, dict[str, Any] | None]:
        for node, one in status.items():
            uptime = one.uptime_ms if one else 0
            if uptime < self._uptime[node]:  # it counts its notices from 1 again
                self._last_notice[node] = 0
            self._uptime[node] = uptime
        lasts = {node: self._last_notice[node] for node, one in status.items() if one}
        return self.client._activity(key, lasts, self._timeout_ms / 1000)

    # ---- nodes ----

    def _node(
        self, node: str, status: NodeStatus | None, clock_ms: int, is_member: bool
    ) -> dict[str, Any]:
        address = self._members[node].address or ""
        listens = is_member and not status and running.listens(address, MOMENT_S)
        lacking, held = self._lacking[node], status.records if status else 0
        peers = status.peers if status else ()
        state = "running" if status else "paused" if listens else "ended"
        return {
            "state": state if is_member else "out",
            "fatal": False,
            "in_sync": bool(status and status.in_sync),
            "clock_off": bool(status and status.clock_off),
            "clock_ms": clock_ms,
            "disk": "full" if status and status.full else "ok",
            "full": bool(status and status.full),
            "keys": held + lacking,
            "held": held,
            "behind": lacking,
            "dead": [
                self._index[peer.id]
                for peer in peers
                if peer.reach == "down" and peer.id in self._index
            ],
        }

    def _compare(self, is_stable: bool, answering: Collection[str]) -> None:
        """Notes how many keys each node lacks, and since when ranges of tokens differ.

        While the cluster changes, replicas cannot be compared.
        """
        self._lacking.clear()
        if not is_stable:
            self._differ_since = {}
            return

        def ask(nodes: Collection[str], _: float, differ: bool) -> dict[str, Holding | None]:
            asked = [node for node in nodes if node in answering]
            timeout = self._timeout_ms / 1000
            return dict.fromkeys(nodes) | self.client._holdings_of(asked, timeout, differ)

        ring = self._known.ring
        found = certify(ask, ring.nodes, ring.replication, COMPARE_S).differences
        now = time.monotonic()
        self._differ_since = {one.first: self._differ_since.get(one.first, now) for one in found}
        for one in found:
            if now - self._differ_since[one.first] > SETTLED_S:
                most = max(one.records.values())
                for node, records in one.records.items():
                    self._lacking[node] += most - records

    def _clocks(self, activity: dict[str, dict[str, Any] | None]) -> dict[str, int]:
        """By how many milliseconds the clocks are wrong, according to most other nodes."""
        ahead = defaultdict(list)
        for answer in activity.values():
            for peer in answer["peers"] if answer else ():
                if peer["clock_known"]:
                    ahead[peer["id"]].append(peer["clock_ahead_ms"])
        medians = {node: round(median(several)) for node, several in ahead.items()}
        return {node: ms for node, ms in medians.items() if abs(ms) > DRIFT_MAX_MS}

    # ---- the selected key ----

    def _key(self, key: bytes, activity: dict[str, dict[str, Any] | None]) -> dict[str, Any]:
        ring = self._known.ring
        replicas = ring.replicas(key)
        if self._newest[0] != key:
            self._held = {}
        for node in replicas:
            if answer := activity.get(node):
                version = Version(answer["held_hlc"], answer["held_origin"])
                self._held[node] = version if answer["held_hlc"] else None
                if answer["held_deleted"]:
                    self._values[version] = Preview(None)
        held_now = [one for one in self._held.values() if one]
        self._values = {one: self._values[one] for one in held_now if one in self._values}
        newest = max(held_now, default=None)
        if self._newest[:2] != (key, newest):
            self._newest = (key, newest, time.monotonic())
        for node, held in self._held.items():
            if held and held not in self._values and activity.get(node):
                self._read(node, key, held)
        return {
            "name": printable(key),
            "position": ring.position(key) / 2**64,
            "settled": time.monotonic() - self._newest[2] > SETTLED_S,
            "replicas": [
                {
                    "node": self._index[node],
                    "newest": self._held.get(node) == newest,
                    "value": self._text(self._held.get(node), newest),
                }
                for node in replicas
            ],
        }

    def _text(self, held: Version | None, newest: Version | None) -> str | None:
        if held is None:
            return None
        text, expires_ms = self._values.get(held, Preview("?" if held == newest else "older"))
        return None if 0 < expires_ms <= time.time() * 1000 else text

    def _read(self, node: str, key: bytes, held: Version) -> None:
        """Lists the node's own copy. Unlike a get, this repairs nothing and counts as no read."""
        try:
            found, *_ = self.client._native.list_keys(
                node, *_core.key_hash(key, 0), key, ONE_KEY, self._timeout_ms, 0
            )
        except errors.Error:
            return
        self._values[held] = Preview(None)  # it has expired, or was deleted a moment ago
        for listed, value, _, expires_ms, kind, items in found:
            if listed == key:  # its version may be later by now, or lie under a lock
                size = f" ({items:,})" if items else ""
                name = "long string" if kind == LONG_STRING else NAMES[kind] + size
                text = name if kind else _shown(value)
                self._values[held] = Preview(text, expires_ms)

    # ---- what has happened since the last look ----

    def _grown(self, node: str, answer: dict[str, Any]) -> Counts:
        """By how much the counts of a node have grown. After a restart, it counts from 0."""
        counts = {
            (what, peer["id"]): peer[what]
            for peer in answer["peers"]
            for what in ("requests", "comparisons")
        }
        for level in answer["levels"]:
            kind = "writes" if level["writes"] else "reads"
            for what in ("succeeded", "failed", "succeeded_us"):
                counts[what, kind] = counts.get((what, kind), 0) + level[what]
        before = self._counts.get(node, counts)
        self._counts[node] = counts
        return {
            one: n - before.get(one, 0) if n >= before.get(one, 0) else n
            for one, n in counts.items()
        }

    def _total(self, grown: dict[str, Counts]) -> dict[str, int]:
        for counts in grown.values():
            for one, n in counts.items():
                self._totals[one] += n
        total = {}
        for kind in ("reads", "writes"):
            failed = self._totals["failed", kind]
            total[kind] = self._totals["succeeded", kind] + failed
            total[f"failed_{kind}"] = failed
            total[f"{kind[:-1]}_us"] = self._totals["succeeded_us", kind]
        return total

    def _sent(self, node: str, counts: Counts) -> list[Message]:
        """Messages like those that the node has counted. Their exact times are not known."""
        here, us = self._index[node], self._us(time.time())
        messages: list[Message] = []

        def add(there: int, there_kind: int, back_kind: int, n: int) -> None:
            if n:
                messages.append((here, there, there_kind, 0, n, us, us))
                messages.append((there, here, back_kind, 0, n, us, us))

        for (what, which), n in counts.items():
            if what == "requests" and which in self._index:
                add(self._index[which], COPY, CONFIRM, n)
            elif what == "comparisons" and which in self._index:
                add(self._index[which], HEAL, HEAL, n)
            elif what == "succeeded":
                add(CLIENT, ANSWER, ASK, n)
            elif what == "failed":
                add(CLIENT, FAILURE, ASK, n)
        return messages

    def _notices(self, activity: dict[str, dict[str, Any] | None]) -> list[dict[str, Any]]:
        found = []
        for node, answer in activity.items():
            i = self._index[node]
            for notice in answer["notices"] if answer else ():
                self._last_notice[node] = notice["number"]
                us = self._us(notice["time_ms"] / 1000)
                if us >= 0:
                    found.append({"us": us, "node": i, "text": notice["text"], "fatal": False})
        return sorted(found, key=lambda one: one["us"])  # the page merges those close in time

    # ---- reading and writing ----

    def ask(self, verb: str, name: str, *args: str) -> dict[str, Any]:
        """Reads, writes or deletes a key; `args` are those of a step, see page/play.h.

        Returns the "answer" of csrc/simulator/page/scene.h.
        """
        client, key, began = self.client, from_printable(name), time.monotonic()
        level: Any = args[-1]
        value, detail, err, outcome = "", "", "", 0
        nodes: tuple[str, ...] = ()
        try:
            if verb == "get":
                found = client.get_versioned(key, read=level)
                value, nodes = _shown(found.value), found.replicas
            elif verb == "put":
                value, nodes = args[0], client.put(key, args[0], write=level).replicas
            else:
                nodes = client.delete(key, write=level).replicas
        except errors.Error as error:
            outcome = OUTCOMES.index(error.outcome)
            detail, err, nodes = str(error), error.code, error.holding
        return {
            "op": verb,
            "key": name,
            "level": level,
            "err": err,
            "outcome": outcome,
            "value": value,
            "detail": detail,
            "nodes": [self._index[node] for node in nodes if node in self._index],
            "us": round((time.monotonic() - began) * 1e6),
        }


def _shown(value: bytes) -> str:
    return value[:60].decode("utf-8", "replace")
