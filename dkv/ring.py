"""The ring: which nodes hold which key.

Every node has tokens on a circle of 2**64 positions. The position of a key is the first 8 bytes of
its SHA-256, and the next N nodes clockwise hold the key. Clients and nodes compute this themselves,
so they need not ask any other node. This module needs no running cluster.
"""

import itertools
import operator
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, SupportsIndex

from dkv import _core
from dkv._sequences import refuse_table
from dkv._teams import teams_of
from dkv._views import balance as _balance
from dkv._views import display
from dkv.errors import InvalidArgumentError

if TYPE_CHECKING:
    import numpy as np
    import numpy.typing as npt
    from typing_extensions import TypeIs

    from dkv.analysis import Analysis

Key = str | bytes | bytearray | memoryview
"""A key: 1 to 16,384 bytes. A str stands for its UTF-8."""

CIRCLE = 2**64
"""The number of positions on the ring: 0 to CIRCLE − 1, and then 0 again."""

_NODES_MAX = 1024  # DKV_MEMBERS_MAX
_TOKENS = 256  # hashed tokens for each unit of weight
_TOKENS_MAX = 4096  # DKV_MEMBER_TOKENS_MAX


@dataclass(frozen=True, slots=True)
class Member:
    """A node as the cluster map describes it.

    >>> Member("n1", zone="eu-1").host
    'n1'
    """

    id: str
    """1 to 64 characters of A-Z a-z 0-9 . _ -"""

    address: str = ""
    """ "host:port" on which the node listens. Not needed to compute a ring."""

    host: str = ""
    """The machine it runs on. Default: its id. Replicas use different hosts if there are enough."""

    zone: str = ""
    """A group of hosts that may fail together, such as a rack or a data centre. "" if none."""

    token_name: str = ""
    """Token i is the SHA-256 of "<token_name>:<i>". Default: the id."""

    weight: int = 1
    """1 to 16. A node has 256 × weight tokens."""

    token_indices: Sequence[int] | None = None
    """The numbers i of its tokens, ascending. Default: 0 to 256 × weight − 1."""

    plain: str = ""
    """ "host:port" for dkv's own clients and for Redis clients. "": dkv's clients use gRPC, and
    Redis clients do not find the node."""

    def __post_init__(self) -> None:
        """Fills in the defaults, so that equivalent members are equal."""
        object.__setattr__(self, "host", self.host or self.id)
        object.__setattr__(self, "token_name", self.token_name or self.id)
        if self.token_indices is not None:
            object.__setattr__(self, "token_indices", tuple(self.token_indices))


@dataclass(frozen=True, slots=True)
class RingChange:
    """A range of positions whose nodes differ between two rings."""

    after: int
    """The range begins after this position ..."""

    upto: int
    """... and ends with this one, clockwise. If both are equal, it is the whole circle."""

    before: tuple[str, ...]
    """The nodes of the range in the old ring, owner first."""

    after_nodes: tuple[str, ...]
    """The nodes of the range in the new ring, owner first."""

    @property
    def share(self) -> float:
        """The fraction of the circle that the range covers.

        >>> RingChange(2**64 - 2**62, 2**62, ("n1",), ("n2",)).share
        0.5
        """
        return ((self.upto - self.after) % CIRCLE or CIRCLE) / CIRCLE


@dataclass(frozen=True, slots=True, repr=False)
class WhatIf(display.Tabular):
    """The effect of a change of the ring: the result of `Ring.what_if`.

    >>> Ring(3, teams=True).what_if(add=3)
    WhatIf: 50.0 % of all replicas move (the least possible: 50.0 %)
      n1  100.0 % -> 50.0 %
      n2  100.0 % -> 50.0 %
      n3  100.0 % -> 50.0 %
      n4   0.0 % -> 50.0 %
      n5   0.0 % -> 50.0 %
      n6   0.0 % -> 50.0 %
    Afterwards the fullest node, n1, holds 50.0 % of all keys: 1.00 times an even share.
    Placement: 2 teams.
    """

    ring: "Ring"
    """The ring after the change."""

    moved: float
    """The fraction of all replicas that move to another node."""

    minimum: float
    """The smallest fraction that must move to give each node its new share. A ring may move more
    because of zones and hosts."""

    per_node: Mapping[str, tuple[float, float]]
    """The fraction of all keys that each node holds, before and after the change."""

    _regroups: bool = field(default=False, compare=False)
    """Forming teams takes swaps, which `minimum` does not count. So displays leave it out."""

    def __repr__(self) -> str:
        width = max(map(len, self.per_node))
        least = f" (the least possible: {self.minimum:.1%})" * (not self._regroups)
        lines = [f"WhatIf: {self.moved:.1%} of all replicas move{least}"]
        nodes = sorted(self.per_node.items(), key=_change_of_share, reverse=True)
        for node, (before, after) in nodes[:20]:
            lines.append(f"  {node:{width}}  {before:5.1%} -> {after:5.1%}")
        if len(nodes) > 20:
            lines.append(f"  and {len(nodes) - 20} nodes whose shares change less")
        table = "\n".join(lines).replace("%", " %")
        return "\n".join([table, *self._notes()])

    def _notes(self) -> tuple[str, ...]:
        return *_balance.sentences(self.ring, "Afterwards the"), *self.ring._placement()

    def __iter__(self) -> Iterator[str]:
        return iter(self.per_node)

    def _table(self) -> display.Table:
        return display.change_table(self)


def _change_of_share(item: tuple[str, tuple[float, float]]) -> float:
    before, after = item[1]
    return abs(after - before)


@dataclass(frozen=True, slots=True, repr=False)
class Outage:
    """What the failure of some nodes means for the keys: the result of `Ring.outage`.

    Each fraction includes those below it.

    >>> Ring(5).outage(["n1", "n2"]).without_copy
    0.0
    """

    nodes: tuple[str, ...]
    """The nodes that fail."""

    affected: float
    """The fraction of all keys that lose a copy. The level "all" fails for them."""

    without_majority: float
    """The fraction that keeps half of its copies at most. The level "quorum" fails for them, and so
    do commands and transactions."""

    without_copy: float
    """The fraction that loses every copy."""

    _notes: tuple[str, ...] = field(default=(), compare=False)

    def __repr__(self) -> str:
        shares = {
            "a copy": self.affected,
            "their majority": self.without_majority,
            "every copy": self.without_copy,
        }
        lines = (f"  {_rare(share):>8} of all keys lose {what}" for what, share in shares.items())
        title = f"Outage of {display.listed(self.nodes) or 'no node'}"
        return "\n".join([title, *lines, *self._notes])


def _rare(share: float) -> str:
    """A percentage that does not round a few keys to none."""
    return f"{100 * share:.1g} %" if 0 < share < 0.001 else display.percent(share)


Nodes = Iterable[str | Member] | Mapping[str, str | Mapping[str, Any]]
"""The nodes of a ring: ids, members, or a mapping from ids to addresses or to the other fields of
`Member`."""


class Ring:
    """Which nodes hold which key. Immutable; rings of the same members are equal.

    >>> ring = Ring(["n1", "n2", "n3", "n4"], replication=3)
    >>> ring.replicas("some key")
    ('n4', 'n3', 'n1')
    >>> ring.owner(b"some key")
    'n4'

    A number stands for the nodes n1, n2 and so on:

    >>> Ring(4) == ring
    True

    To give nodes a zone, host, weight or token name, pass `Member` objects or a mapping:

    >>> Ring({"a": {"zone": "east"}, "b": {"zone": "east"}, "c": {"zone": "west"}}, replication=2)
    Ring(nodes=3, replication=2, intervals=768)

    The next tokens clockwise from a key's position decide which nodes hold it. Replicas are spread
    over as many zones as possible, then over as many hosts as possible. Nodes without a zone are
    spread over hosts only.

    With `teams=True`, groups of N nodes hold the same keys, which makes large clusters faster.
    Teams need equal weights; otherwise the argument has no effect.

    >>> Ring(7, teams=True).teams
    (('n1', 'n2', 'n3'), ('n4', 'n5', 'n6'), ('n7',))

    `tokens` is the number of tokens for each unit of weight, by default 256. Fewer tokens spread
    the keys less evenly. Teams choose their own tokens, so you cannot pass both.

    >>> Ring(4, tokens=8).intervals
    32

    Iterating yields a row for each node, so `pandas.DataFrame(ring)` works. `nodes` has their ids.

    Raises `InvalidArgumentError` if `replication` is not 1 to 5 or exceeds the number of nodes, and
    for invalid members.
    """

    __slots__ = ("_members", "_native")

    _members: tuple[Member, ...]
    _native: _core.Ring

    def __init__(
        self,
        nodes: int | Nodes,
        replication: int = 3,
        *,
        teams: bool = False,
        tokens: int | None = None,
    ) -> None:
        if _is_count(nodes):
            nodes = _free_ids(nodes, ())
        members = sorted(_members_of(nodes), key=lambda member: member.id)
        if tokens is not None:
            if teams:
                raise InvalidArgumentError("teams choose their own tokens: pass teams or tokens")
            members = [_with_tokens(member, tokens) for member in members]
        self._members = tuple(_in_teams(members, replication) if teams else members)
        self._native = _core.Ring(replication, [_fields_of(member) for member in self._members])

    # ---- the nodes of one key ----

    def replicas(self, key: Key) -> tuple[str, ...]:
        """The nodes that hold `key`, owner first, in the order in which reads ask them."""
        return self._native.replicas(key)

    def owner(self, key: Key) -> str:
        """The first of `replicas`: the node that a client asks first."""
        return self._native.replicas(key)[0]

    def position(self, key: Key) -> int:
        """The position of `key`: the first 8 bytes of its SHA-256, big-endian.

        >>> hex(Ring(["n1"], replication=1).position("key"))
        '0x2c70e12b7a0646f9'
        """
        return _core.position(key)

    def list_at(self, position: int) -> tuple[str, ...]:
        """The nodes that hold the keys at `position`, owner first."""
        return self._native.list_at(position)

    # ---- the nodes of many keys ----

    def owners(self, keys: Iterable[Key]) -> "npt.NDArray[np.intp]":
        """For each key, the index of its owner in `nodes`. Needs NumPy (`pip install numpy`).

        `keys` is a sequence of keys or an array with one dimension. A million keys take a fraction
        of a second. Beware of NumPy's types "S" and "U": they drop NULs at the end of a key. Lists,
        and arrays of type "V" or object, keep them.

        >>> ring = Ring(["n1", "n2", "n3", "n4"], replication=3)
        >>> ring.owners(["some key", b"another"])
        array([3, 0])
        >>> ring.owner(b"another")
        'n1'
        """
        return self._locate(keys, 1)[:, 0]

    def replica_table(self, keys: Iterable[Key]) -> "npt.NDArray[np.intp]":
        """For each key, a row with the indices of its N nodes in `nodes`, owner first.

        `keys` is the same as for `owners`.

        >>> ring = Ring(["n1", "n2", "n3", "n4"], replication=3)
        >>> ring.replica_table(["some key", b"another"])
        array([[3, 2, 0],
               [0, 3, 2]])
        >>> ring.replicas("some key")
        ('n4', 'n3', 'n1')
        """
        return self._locate(keys, self.replication)

    def _locate(self, keys: Iterable[Key], count: int) -> "npt.NDArray[np.intp]":
        from dkv import _bulk  # imported here, so that the rest needs no NumPy

        return _bulk.locate(self._native, keys, count)

    def analyze(
        self,
        data: Any,
        *,
        key: Any = None,
        size: Any = None,
        value: Any = None,
        reads: Any = None,
        writes: Any = None,
        database: Any = None,
        separator: Key = ":",
        depth: int = 1,
        largest: int = 10,
        encoding: str | None = None,
        format: str | None = None,
        header: bool | None = None,
    ) -> "Analysis":
        """Shows how your own keys would be spread, and answers further questions. Needs NumPy.

        `data` is a list of keys, a dict of keys and values, a pandas or Polars table, a `Client`,
        a `Cluster`, a `dkv.backup.Moment`, or the path of a file or a backup.

        The next six arguments name columns, and default to columns with their own names. You can
        also pass a list with an item for each row or, except for `key` and `value`, one number.

        - `size`: the bytes of the value, as a number or as text such as "1.5kB". Or pass `value`.
        - `reads`, `writes`: counts or rates. The rows of a repeated key add up, so `reads=1`
          analyzes a log of requests.
        - `database`: where the keys belong. For a cluster, export or backup, it selects one.

        For a file, "col1", "col2" and so on choose columns by number, and `encoding` names its
        encoding. The next two are detected by default, and the report's notes say how:

        - `format`: "csv", "tsv", "spaces", "jsonl", "parquet" (needs pyarrow), "lines" with one key
          each, "redis-keys" as redis-cli quotes them, or "monitor" for the output of MONITOR.
        - `header`: whether the first row names the columns.

        `separator`, `depth` and `largest` are those of `Client.usage`.
        A missing or invalid cell raises `InvalidArgumentError`, which names its column and row.

        >>> log = [f"user:{i}" for i in range(1000)] + ["home"] * 1000
        >>> report = Ring(5).analyze(log, reads=1)
        >>> report.balance[-1].cause, report.causes[0].name
        ('hot keys', b'home')
        """
        from dkv import _bulk  # noqa: F401 (it explains how to install NumPy)
        from dkv._analysis import footprint, keyset, sources, spread
        from dkv._client.calls import key_bytes
        from dkv.usage import _check

        _check(key_bytes(separator), depth, largest)
        given = {"key": key, "size": size, "value": value}
        given |= {"reads": reads, "writes": writes, "database": database}
        wanted = {role: one for role, one in given.items() if one is not None}
        notes: list[str] = []
        batches = sources.batches(
            data, wanted, notes, encoding=encoding, format=format, header=header
        )
        is_of_client = sources.known_ring(data) is self
        keys = keyset.collect(batches, key_bytes(separator), depth, notes)
        ring = (is_of_client and sources.known_ring(data)) or self
        if ring != self:  # an idle client hears of changes only now
            notes.append("The cluster has changed, so this report uses its new ring.")
        footprint.add_footprints(keys)
        return spread.spread(keys, ring, largest)

    # ---- nodes and tokens ----

    @property
    def nodes(self) -> tuple[str, ...]:
        """The ids of all nodes, ascending."""
        return self._native.nodes

    @property
    def members(self) -> tuple[Member, ...]:
        """All nodes with their fields, ascending by id."""
        return self._members

    @property
    def replication(self) -> int:
        """N: how many nodes hold each key."""
        return self._native.replication

    @property
    def teams(self) -> tuple[tuple[str, ...], ...]:
        """The groups of up to N nodes that hold the same keys. Empty if the ring has no teams.

        Nodes of other teams stand in for the members that an incomplete team lacks.
        """
        return teams_of(self._members)

    @property
    def intervals(self) -> int:
        """The number of intervals between tokens. All keys of an interval have the same nodes."""
        return self._native.intervals

    def tokens(self, node: str) -> tuple[int, ...]:
        """The positions of the tokens of `node`, ascending.

        >>> ring = Ring([Member("n1", token_indices=[0])], replication=1)
        >>> [hex(token) for token in ring.tokens("n1")]
        ['0x9da078e7cfde61cd']
        """
        return self._native.tokens(node)

    # ---- balance ----

    def shares(self) -> dict[str, float]:
        """The fraction of the circle that each node owns, and so is asked first for. The sum is 1.

        For how much each node stores, see `replica_shares`.

        >>> Ring(["n1"], replication=1).shares()
        {'n1': 1.0}
        """
        return dict(zip(self.nodes, self._native.shares(1), strict=True))

    def replica_shares(self) -> dict[str, float]:
        """The fraction of the circle of which each node holds a replica. The sum is N.

        >>> Ring(["n1", "n2"], replication=2).replica_shares()
        {'n1': 1.0, 'n2': 1.0}
        """
        return dict(zip(self.nodes, self._native.shares(self.replication), strict=True))

    def even_shares(self) -> dict[str, float]:
        """The `replica_shares` of an even ring: in proportion to the weights, but 1 at most.

        >>> Ring({"a": {}, "b": {}, "c": {"weight": 8}}, replication=2).even_shares()
        {'a': 0.5, 'b': 0.5, 'c': 1.0}
        """
        return _balance.even_shares(self)

    @property
    def balance(self) -> float:
        """How much the fullest node holds, relative to its even share. 1 is perfect.

        With three copies in three zones, a node that is alone in its zone holds every key:

        >>> zones = {"a1": "a", "a2": "a", "a3": "a", "b1": "b", "b2": "b", "c1": "c"}
        >>> Ring(Member(node, zone=zone) for node, zone in zones.items()).balance
        2.0
        """
        return _balance.fullest(self).times

    # ---- failures ----

    def outage(self, nodes: str | Iterable[str] = (), *, zones: str | Iterable[str] = ()) -> Outage:
        """Which fraction of the keys loses copies if these nodes and zones fail together.

        >>> Ring(5).outage(["n1", "n2"])
        Outage of n1 n2
            90.6 % of all keys lose a copy
            31.6 % of all keys lose their majority
             0.0 % of all keys lose every copy
        Placement: 256 tokens per node, without teams.
        `dkv deploy` forms teams, where these figures differ: try teams=True (--teams).
        """
        down = self._chosen(nodes, zones, "zones")
        ends = sorted({token for node in self.nodes for token in self.tokens(node)})
        losing: Counter[int] = Counter()  # positions by the number of copies that they lose
        for after, upto in zip([ends[-1] - CIRCLE, *ends], ends, strict=False):
            losing[len(down.intersection(self.list_at(upto)))] += upto - after

        def at_least(copies: int) -> float:
            return sum(n for lost, n in losing.items() if lost >= copies) / CIRCLE

        half = (self.replication + 1) // 2
        shares = at_least(1), at_least(half), at_least(self.replication)
        return Outage(tuple(sorted(down)), *shares, self._placement())

    def _placement(self) -> tuple[str, ...]:
        from dkv._analysis import assumed

        notes = tuple(assumed.placement(self))
        return notes if len(self.nodes) > self.replication else notes[:1]  # all hold every key

    # ---- change ----

    def with_node(self, node: str | Member, **fields: Any) -> "Ring":
        """A ring with one more node, given as a `Member`, or as an id and fields of `Member`.

        Its tokens are hashed, as in a new ring with the same `tokens`. To predict a join, use
        `what_if`.

        >>> Ring(["n1", "n2"], replication=2).with_node("n3", zone="west").nodes
        ('n1', 'n2', 'n3')
        """
        if isinstance(node, Member) and fields:
            raise TypeError("fields cannot be given together with a Member")
        new = node if isinstance(node, Member) else Member(node, **fields)
        if new.token_indices is None and (tokens := _tokens_of(self._members)):
            new = _with_tokens(new, tokens)
        return self._followed_by((*self._members, new), self.replication)

    def without_node(self, node: str) -> "Ring":
        """A ring without `node`.

        >>> Ring(["n1", "n2"], replication=1).without_node("n2").nodes
        ('n1',)
        """
        return self._followed_by(self._members_without(self._chosen([node])), self.replication)

    def what_if(
        self,
        *,
        add: int | str | Member | Nodes = (),
        zone: str | None = None,
        remove: str | Iterable[str] = (),
        remove_zones: str | Iterable[str] = (),
        replace: Mapping[str, str | Member] | None = None,
        weights: Mapping[str, int] | None = None,
        replication: int | None = None,
        regroup: bool = False,
    ) -> WhatIf:
        """Shows which fraction of the data would move, and how even the ring would be afterwards.

        - `add`: new nodes, or their number. A number gives them the next free ids, and puts each
          into the zone that has the least weight, if there are zones.
        - `zone`: the zone of the new nodes, which may be a new one.
        - `remove`, `remove_zones`: nodes, and whole zones, that leave.
        - `replace`: maps nodes to new ones, which take over their keys.
        - `weights`: new weights, by node.
        - `replication`: another number of copies.
        - `regroup`: forms as many complete teams as possible.

        `Client.plan` and `Cluster` move exactly these keys, if they make the change in one step,
        and the new nodes have the same ids, zones and hosts.

        >>> ring = Ring(5)
        >>> ring.what_if(add=1).moved  # about 1 of 6
        0.1...

        A node that takes over the tokens of another takes over its keys, and no others move:

        >>> change = ring.what_if(add=Member("n6", token_name="n5"), remove="n5")
        >>> change.per_node["n6"][1] == ring.replica_shares()["n5"]
        True
        """
        from dkv.plan import changed_ring

        leaving = self._chosen(remove, remove_zones, "remove_zones")
        if _is_count(add):
            added = self._newcomers(add, self._members_without(leaving), zone)
        else:
            added = _members_of([add] if isinstance(add, str | Member) else add)
        if zone is not None and not added:
            raise InvalidArgumentError(
                "zone is the zone of the nodes in add, but there are none; remove_zones removes one"
            )
        weights = {} if weights is None else dict(weights.items())  # also a Series of pandas
        if not (added or leaving or replace or weights or regroup) and replication is None:
            return self._change_to(self)
        ring, _ = changed_ring(
            self,
            add=[one if zone is None else _in_zone(one, zone) for one in added],
            remove=leaving,
            replace_nodes=replace,
            weights=weights,
            replication=replication,
            regroup=regroup,
            needs_addresses=False,
        )
        return self._change_to(ring, regroup)

    def _followed_by(self, members: Iterable[Member], copies: int, regroup: bool = False) -> "Ring":
        """The ring after a change, which keeps the teams if there are any."""
        if regroup or self.teams:
            members = _in_teams(members, copies, self, regroup)
        return Ring(members, copies)

    def _newcomers(self, count: int, staying: Sequence[Member], zone: str | None) -> list[Member]:
        """Nodes of weight 1. In a running cluster's ring, they get the ids of `Cluster.add`."""
        if any(one.address for one in self._members):
            ids = _free_ids(count, self.nodes)
        else:
            taken = {name for one in self._members for name in (one.id, one.token_name, one.host)}
            ids = _free_ids(count, taken, first=len(self._members) + 1)
        added: list[Member] = []
        for node in ids:
            own = _lightest_zone([*staying, *added]) if zone is None else zone
            added.append(Member(node, zone=own))
        return added

    def _change_to(self, ring: "Ring", regroups: bool = False) -> WhatIf:
        moved, net_gain = 0, dict.fromkeys((*self.nodes, *ring.nodes), 0)
        for change in self.diff(ring):
            positions = (change.upto - change.after) % CIRCLE or CIRCLE
            for node in set(change.after_nodes) - set(change.before):
                moved += positions
                net_gain[node] += positions
            for node in set(change.before) - set(change.after_nodes):
                net_gain[node] -= positions
        minimum = sum(gain for gain in net_gain.values() if gain > 0)
        before, after = self.replica_shares(), ring.replica_shares()
        per_node = {node: (before.get(node, 0.0), after.get(node, 0.0)) for node in net_gain}
        everything = CIRCLE * max(self.replication, ring.replication)
        return WhatIf(ring, moved / everything, minimum / everything, per_node, regroups)

    def diff(self, other: "Ring") -> list[RingChange]:
        """The ranges of positions whose nodes differ in `other`, the newer ring.

        The ranges are disjoint and ascending by `upto`. Adjacent ranges with the same nodes before
        and after are joined.

        >>> ring = Ring([f"n{i}" for i in range(5)], replication=3)
        >>> changes = ring.diff(ring.with_node("n5"))
        >>> round(sum(change.share for change in changes), 2)  # about 3 of 6
        0.49
        """
        return [RingChange(*change) for change in self._native.diff(other._native)]

    def _chosen(
        self, nodes: str | Iterable[str], zones: str | Iterable[str] = (), argument: str = ""
    ) -> set[str]:
        """These nodes, and those of these zones. `argument` is the caller's name for `zones`."""
        if not isinstance(nodes, Iterable) or not isinstance(zones, Iterable):
            raise TypeError('name the nodes or zones, such as "n1" or ["n1", "n2"]')
        refuse_table(nodes, "nodes", 'table["node"]')
        refuse_table(zones, "zones", 'table["zone"]')
        nodes, zones = ({one} if isinstance(one, str) else set(one) for one in (nodes, zones))
        known = {member.zone for member in self._members if member.zone}
        for node in nodes.difference(self.nodes):
            hint = f": for the zone, pass {argument}={node!r}" if argument and node in known else ""
            raise InvalidArgumentError(f"there is no node {node!r} in this ring{hint}")
        for zone in zones - known:
            has = display.listed(sorted(known)) or "none"
            raise InvalidArgumentError(f"there is no zone {zone!r} in this ring: it has {has}")
        return nodes | {member.id for member in self._members if member.zone in zones}

    def _members_without(self, leaving: Collection[str]) -> list[Member]:
        return [member for member in self._members if member.id not in leaving]

    # ---- comparison and display ----

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Ring):
            return NotImplemented
        return self.replication == other.replication and self._members == other._members

    def __hash__(self) -> int:
        return hash((self.replication, self._members))

    def __reduce__(self) -> tuple[type["Ring"], tuple[tuple[Member, ...], int]]:
        return Ring, (self._members, self.replication)

    def __repr__(self) -> str:
        return (
            f"Ring(nodes={len(self._members)}, replication={self.replication}, "
            f"intervals={self.intervals})"
        )

    def __contains__(self, node: object) -> bool:
        return node in self.nodes

    def __iter__(self) -> Iterator[Any]:
        # For pandas. With `__array__` instead, NumPy would take the rings in a list apart.
        return iter(display.as_dataclasses(display.ring_rows(self)))

    def _repr_svg_(self) -> str:
        """The picture for notebooks: the circle, and what each node holds and owns."""
        from dkv._views.svg import ring_picture, to_svg

        return to_svg(ring_picture(self))

    def _repr_png_(self) -> tuple[bytes, dict[str, int]] | None:
        """The same picture for untrusted notebooks. Needs matplotlib."""
        from dkv._views.png import to_png
        from dkv._views.svg import ring_picture

        return to_png(ring_picture(self))


def _members_of(nodes: Nodes) -> list[Member]:
    if isinstance(nodes, str | bytes):
        raise TypeError("nodes must be a sequence of ids or members, not a single text")
    refuse_table(nodes, "nodes", 'table.set_index("node").to_dict("index")')
    if isinstance(nodes, float):
        raise TypeError(f"a number of nodes must be an integer, not {nodes!r}")
    if isinstance(nodes, Ring):
        return list(nodes.members)
    if isinstance(nodes, Mapping):
        return [
            Member(node, fields) if isinstance(fields, str) else Member(node, **fields)
            for node, fields in nodes.items()
        ]
    return [node if isinstance(node, Member) else Member(node) for node in nodes]


def _in_teams(
    members: Iterable[Member], copies: int, before: Ring | None = None, regroup: bool = False
) -> list[Member]:
    """The members with the tokens of their teams, or without teams if their weights differ."""
    wanted = [_fields_of(member) for member in members]
    former = [_fields_of(member) for member in before.members] if before else None
    placed = _core.plan_teams(copies, wanted, before.replication if before else 0, former, regroup)
    return [Member(*fields) for fields in placed]


def _with_tokens(member: Member, tokens: int) -> Member:
    """The member with so many hashed tokens for each unit of weight."""
    if not _is_count(tokens):
        raise TypeError(f"tokens must be an integer, not {tokens!r}")
    _core.Ring(1, [_fields_of(member)])  # checks the weight
    most = _TOKENS_MAX // member.weight
    if not 1 <= tokens <= most:
        raise InvalidArgumentError(
            f"tokens must be 1 to {most:,} for node {member.id} with the weight {member.weight}, "
            f"not {tokens:,}"
        )
    indices = tuple(range(operator.index(tokens) * member.weight))
    if member.token_indices not in (None, indices):
        raise InvalidArgumentError(
            f"tokens={tokens} contradicts the token_indices of node {member.id}"
        )
    return replace(member, token_indices=None if tokens == _TOKENS else indices)


def _tokens_of(members: Sequence[Member]) -> int | None:
    """The argument `tokens` that has made these members, if there is one."""
    tokens = len(members[0].token_indices or ()) // members[0].weight
    is_hashed = all(one.token_indices == tuple(range(tokens * one.weight)) for one in members)
    return tokens if is_hashed else None


def _is_count(nodes: object) -> "TypeIs[int]":
    """NumPy's integers are numbers of nodes too, but its arrays are lists."""
    return isinstance(nodes, SupportsIndex) and not isinstance(nodes, bool | Iterable)


def _free_ids(count: SupportsIndex, taken: Collection[str], first: int = 1) -> list[str]:
    count = operator.index(count)
    if not 0 <= count <= _NODES_MAX:
        raise InvalidArgumentError(
            f"{count:,} is no number of nodes: a ring has 1 to {_NODES_MAX:,}"
        )
    ids = (f"n{number}" for number in itertools.count(first))
    return list(itertools.islice((one for one in ids if one not in taken), count))


def _in_zone(member: Member, zone: str) -> Member:
    if member.zone not in ("", zone):
        raise InvalidArgumentError(f"node {member.id} has the zone {member.zone!r}, not {zone!r}")
    return replace(member, zone=zone)


def _lightest_zone(members: Iterable[Member]) -> str:
    """The zone with the least weight, or "" if there are no zones."""
    zones: Counter[str] = Counter()
    for one in members:
        if one.zone:
            zones[one.zone] += one.weight
    return min(zones, key=zones.__getitem__, default="")


def _usual_replication(members: Sequence[Member]) -> int:
    """Returns the default: 3 copies, or one per node if there are fewer nodes."""
    return max(1, min(3, len(members)))


def _fields_of(
    member: Member,
) -> tuple[str, str, str, str, str, int, Sequence[int] | None, str]:
    return (
        member.id,
        member.address,
        member.host,
        member.zone,
        member.token_name,
        member.weight,
        member.token_indices,
        member.plain,
    )
