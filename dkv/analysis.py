"""What a ring means for your own keys: the results of `Ring.analyze`.

Each result prints as text, and notebooks show it with a picture. `to_pandas` converts any of its
tables. As in `dkv.usage`, a *size* counts the bytes of a key and its value. A read counts for the
key's owner, and a write for each of its replicas. Each result names its placement; deployed
clusters have that of `Ring(n, teams=True)`.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from dkv._views.report import Report, Rows
from dkv.ring import Member, Nodes, Ring, WhatIf
from dkv.usage import NodeUsage, Usage

if TYPE_CHECKING:
    from dkv._analysis.keyset import KeySet
    from dkv._views.svg import Picture


@dataclass(frozen=True, slots=True, repr=False)
class _Answer(Report):
    _chart: "Picture" = field(compare=False)

    def _picture(self) -> "Picture":
        return self._chart

    def __array__(self, dtype: Any = None, copy: bool | None = None) -> Any:
        import numpy as np

        return np.array(list(self), dtype=object)


@dataclass(frozen=True, slots=True, repr=False)
class Analysis(Usage):
    """How keys are spread over a ring: a `Usage` that keeps its keys for further questions.

    >>> report = dkv.Ring(5).analyze([f"user:{i}" for i in range(1000)], size=200)
    >>> report.keys, sum(row.keys for row in report.nodes)
    (1000, 3000)
    >>> report.outage(["n1", "n2"]).without_copy
    0
    """

    nodes: Rows["NodeLoad"]
    zones: Rows["ZoneLoad"]
    balance: Rows["Balance"]
    causes: Rows["Cause"]
    ring: Ring
    notes: tuple[str, ...]
    """How the data was understood, such as which keys were repeated."""

    _keys: "KeySet" = field(compare=False)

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
    ) -> "Movement":
        """Which keys a membership change would move. The arguments are those of `Ring.what_if`."""
        from dkv._analysis.movement import movement

        change = self.ring.what_if(
            add=add,
            zone=zone,
            remove=remove,
            remove_zones=remove_zones,
            replace=replace,
            weights=weights,
            replication=replication,
            regroup=regroup,
        )
        return movement(self._keys, self.ring, change)

    def outage(
        self, nodes: str | Iterable[str] | None = None, *, zones: str | Iterable[str] | None = None
    ) -> "Failure":
        """What happens if these nodes and zones fail together. By default, the worst pair fails."""
        from dkv._analysis.failure import failure

        if nodes is None and zones is None:
            return failure(self._keys, self.ring, None)
        down = self.ring._chosen(
            () if nodes is None else nodes, () if zones is None else zones, "zones"
        )
        return failure(self._keys, self.ring, down)

    def capacity(
        self,
        *,
        disk: int | str | None = None,
        memory: int | str | None = None,
        reads: float | None = None,
        writes: float | None = None,
        growth: float = 1,
        overwrites: bool = True,
    ) -> "Capacity":
        """How many equal nodes the data needs, so that none is over 80 % full after one is lost.

        - `disk`, `memory`: what each node has, in bytes or as text such as "500GB". The index gets
          half of the memory, as it does by default.
        - `reads`, `writes`: how many a node can serve, in the unit of your data.
        - `growth`: a factor; 3 means three times as many keys, bytes and requests. The new keys
          are assumed to spread evenly over the ring.
        - `overwrites`: leaves room for a log of twice the data. Turn it off for keys that are
          written only once.

        The cluster keeps this ring's number of copies, its zones, and its use of teams. But writes
        scale only with teams, so if they are too many for one node, the answer has teams.
        """
        from dkv._analysis.capacity import capacity

        given = {"disk": disk, "memory": memory, "reads": reads, "writes": writes}
        return capacity(self._keys, self.ring, given, growth, overwrites)

    def placements(self, tokens: Iterable[int] = (4, 32, 256)) -> "Placements":
        """Compares this ring with teams, and with each number of `tokens` per unit of weight."""
        from dkv._analysis.placements import placements

        return placements(self._keys, self.ring, tokens)

    def on(self, ring: Ring) -> "Analysis":
        """The same keys on another ring, without reading or hashing them again."""
        from dkv._analysis.spread import spread

        if not isinstance(ring, Ring):
            raise TypeError(f"expected a Ring, such as dkv.Ring(5), not {type(ring).__name__}")
        return spread(self._keys, ring, len(self.largest))

    def _parts(self) -> Sequence[Rows[Any]]:
        return self.nodes, self.zones, self.balance, self.causes

    def _picture(self) -> "Picture | None":
        from dkv._analysis.spread import picture

        return picture(self) if self.keys else None


@dataclass(frozen=True, slots=True)
class NodeLoad(NodeUsage):
    """What a node holds and serves. `reads` and `writes` are None if the data has none."""

    zone: str
    team: int | None
    reads: float | None
    writes: float | None
    disk: int
    """About how many bytes its files have after each key was written once."""

    index: int
    """About how many bytes of memory its index takes."""


@dataclass(frozen=True, slots=True)
class ZoneLoad:
    """The sums for the nodes of a zone."""

    zone: str
    nodes: int
    keys: int
    size: int
    reads: float | None
    writes: float | None


@dataclass(frozen=True, slots=True)
class Balance:
    """How even one measure is."""

    measure: str
    """ "keys", "size", "reads" or "writes"."""

    node: str
    """The node with the most for its weight."""

    times: float
    """Its load, relative to an even share."""

    chance: float
    """The `times` that hashing stays below in about 99 of 100 data sets, on a perfect ring and
    without outsized keys."""

    by_chance: bool
    """Whether chance alone explains `times`."""

    cause: str
    """The main one: "none", "chance", "placement" (tokens, zones or teams), "large keys",
    "hot keys", or "key names" if the keys cluster on the ring, as those of one node do."""


@dataclass(frozen=True, slots=True)
class Cause:
    """A key or prefix that puts more than an even share on the node in `Balance`."""

    measure: str
    node: str
    kind: str
    """ "key" or "prefix"."""

    name: bytes
    amount: float
    share: float
    """Of that node's load."""


# ---- membership changes ----


@dataclass(frozen=True, slots=True, repr=False)
class Movement(_Answer):
    """The result of `Analysis.what_if`."""

    ring: Ring
    """The ring after the change. `Analysis.on` describes it."""

    copies: int
    """How many copies of keys move to another node."""

    size: int
    """Their bytes."""

    minimum: int
    """The fewest bytes that could give each node its new amount."""

    effect: WhatIf
    """The same in fractions of these keys."""

    flows: Rows["Flow"]
    nodes: Rows["NodeChange"]
    keys: Rows["MovedKey"]
    """A row for each copy that moves, largest first."""

    def _parts(self) -> Sequence[Rows[Any]]:
        return self.flows, self.keys


@dataclass(frozen=True, slots=True)
class Flow:
    """The copies that one node gives up and another gains. Any replica may send the bytes."""

    source: str | None
    """None for additional copies."""

    target: str
    keys: int
    size: int


@dataclass(frozen=True, slots=True)
class NodeChange:
    """What a node holds before and after a change."""

    node: str
    keys_before: int
    keys_after: int
    size_before: int
    size_after: int


@dataclass(frozen=True, slots=True)
class MovedKey:
    """One copy in a `Flow`."""

    key: str | bytes
    """Text if you gave text, so that you can join this table with yours."""

    database: int
    size: int
    source: str | None
    target: str


# ---- failures ----


@dataclass(frozen=True, slots=True, repr=False)
class Failure(_Answer):
    """The result of `Analysis.outage`. The counts of keys are named as in `dkv.Outage`."""

    down: tuple[str, ...]
    affected: int
    without_majority: int
    without_copy: int
    losses: Rows["Loss"]
    nodes: Rows["Takeover"]
    keys: Rows["AffectedKey"]
    """The keys that lose a copy, worst first."""

    pairs: Rows["Pair"]
    """All pairs of nodes, worst first."""

    def _parts(self) -> Sequence[Rows[Any]]:
        return self.losses, self.nodes, self.keys, self.pairs


@dataclass(frozen=True, slots=True)
class Loss:
    """The keys that lose at least "a copy", "their majority" or "every copy"."""

    loses: str
    keys: int
    share: float
    size: int
    reads: float | None
    writes: float | None


@dataclass(frozen=True, slots=True)
class Takeover:
    """The reads of a surviving node. If the data has no reads, each key counts as one."""

    node: str
    before: float
    after: float


@dataclass(frozen=True, slots=True)
class AffectedKey:
    """A key with a replica that is down."""

    key: str | bytes
    database: int
    size: int
    copies_left: int
    loses: str


@dataclass(frozen=True, slots=True)
class Pair:
    """How many keys suffer if these two nodes fail together."""

    first: str
    second: str
    affected: int
    without_majority: int
    without_copy: int


# ---- capacity ----


@dataclass(frozen=True, slots=True, repr=False)
class Capacity(_Answer):
    """The result of `Analysis.capacity`."""

    nodes: int | None
    """None if no cluster is large enough."""

    resource: str
    """What decides: "disk", "memory", "reads", "writes", or "copies" if the smallest cluster
    is enough."""

    ring: Ring | None
    """A ring of that many nodes."""

    resources: Rows["Resource"]
    oversized: Rows["OversizedKey"]
    """The keys that overload a node by themselves. `resources` leaves them out."""

    def _parts(self) -> Sequence[Rows[Any]]:
        return self.resources, self.oversized


@dataclass(frozen=True, slots=True)
class Resource:
    """What one resource demands."""

    resource: str
    nodes: int | None
    """How many nodes this resource alone needs."""

    needed: float
    """By the whole cluster, with all copies and growth."""

    limit: float
    """What one node can give to the data."""

    full: float | None
    """The fraction of `limit` that the fullest node of the recommended cluster uses."""

    full_after_loss: float | None
    """The same after a node is lost, and the others have taken over."""


@dataclass(frozen=True, slots=True)
class OversizedKey:
    """A key that is too large or too hot for any number of nodes."""

    key: str | bytes
    database: int
    resource: str
    full: float
    """The fraction of a node's limit that it takes."""


# ---- placements ----


@dataclass(frozen=True, slots=True, repr=False)
class Placements(_Answer):
    """The result of `Analysis.placements`."""

    options: Rows["Placement"]
    rings: Mapping[str, Ring]
    """The ring of each option, for `Analysis.on`."""

    def _parts(self) -> Sequence[Rows[Any]]:
        return (self.options,)


@dataclass(frozen=True, slots=True)
class Placement:
    """One way to place the keys on the same nodes."""

    placement: str
    keys: float
    """The fullest node, relative to an even share. Likewise for the next three."""

    size: float
    reads: float | None
    writes: float | None
    moved_by_join: float | None
    """The fraction of the stored bytes that moves when a node joins with this placement, and the
    others keep their tokens. None if no more can join."""

    moved_by_switch: float
    """The same for a switch from the current placement."""

    risky_pairs: float
    """The fraction of all pairs of nodes whose failure costs some key its majority."""

    worst_pair: float
    """The fraction of the keys that lose their majority with the worst pair."""
