"""The results that operations return. This module needs no network."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple

from dkv import _former
from dkv._views import display
from dkv.caches import Cache
from dkv.version import Version


class PutResult(NamedTuple):
    """The result of a successful put or deletion.

    >>> put = dkv.sim.World(3, seed=1).put("key", b"value", write="quorum")
    >>> f"{len(put.replicas)} of 3 replicas hold it"
    '2 of 3 replicas hold it'
    """

    version: Version
    """The version that this write gave to the key."""

    replicas: tuple[str, ...]
    """The nodes that had confirmed the write when the call returned: as many as `write` requires,
    or more."""


class GetResult(NamedTuple):
    """A value with its version and the nodes that returned it.

    >>> world = dkv.sim.World(3, seed=1)
    >>> put = world.put("key", b"value")
    >>> value, version, replicas = world.get_versioned("key")
    >>> value, version == put.version
    (b'value', True)
    """

    value: bytes

    version: Version
    """The version of the write that stored the value."""

    replicas: tuple[str, ...]
    """The nodes that answered with this version."""


class ClientStats(NamedTuple):
    """Counts of a client since it was connected, see `Client.stats`.

    >>> before = client.stats().reads
    >>> values = client.get_many(["colour", "shape"])
    >>> client.stats().reads - before
    2
    """

    reads: int

    hedged: int
    """How often a read was also sent to another replica because one was slower than usual."""

    passed_over: int
    """How often a read was also sent to another replica because one did not answer."""


@dataclass(frozen=True, slots=True)
class PeerStatus:
    """How one node sees another."""

    id: str
    address: str

    reach: str
    """ "up", "down" (refused, broken or silent), "connecting", or "unknown" (not tried yet)."""

    declared_lost: bool = False
    """Whether an operator has declared its data lost, see `Client.declare_lost`. False again when
    the node is complete with new data."""

    left_behind: bool = False
    """Whether it is away, and the others are purging deleted keys without it."""


@dataclass(frozen=True, slots=True)
class Refusals:
    """The requests that a node has refused for one cause."""

    cause: str
    """Such as "no_memory" or "busy". The metric `refused_` + cause explains it."""

    requests: int
    """Since the start of the node."""

    age_ms: int
    """The time since the latest one."""

    message: str
    """The error of the latest one."""


@dataclass(frozen=True, slots=True)
class Newcomer:
    """The room of a node that waits to join, as it has reported it `age_ms` ago."""

    id: str
    age_ms: int
    disk_used_bytes: int
    disk_free_bytes: int
    """Of its whole disk. Both are 0 with durability `memory`."""

    segment_bytes: int
    """Its `limits.segment`; 0 stands for the default."""

    index_bytes: int
    """Its `limits.index_memory`."""

    shares_index: bool
    """Whether that is the default, which is divided among the nodes with the same `host`."""


@dataclass(frozen=True, slots=True)
class Durations:
    """How long successful requests took in a node, for one operation and level."""

    operation: str
    """ "get", "put" or "delete"."""

    level: str
    sum_us: int
    buckets: tuple[tuple[int, int], ...]
    """Pairs (microseconds, requests): how many requests took at most this long, but longer than the
    time in the pair before. 0 microseconds: these requests took longer than any limit."""

    @classmethod
    def _of(cls, fields: dict[str, Any]) -> "Durations":
        buckets = ((one["up_to_us"], one["requests"]) for one in fields.pop("buckets"))
        return cls(**fields, buckets=tuple(buckets))


@_former.node_status
class NodeStatus(display.Tabular, Mapping[str, Any]):
    """The status of one node: a mapping whose values are attributes, too.

    It contains the fields below and all metrics of the node. `dkv status --help` explains them.
    `pandas.DataFrame` accepts a list of them.

    >>> status = client.status()["n1"]
    >>> status.node_id, status.in_sync, status["full"], status.records
    ('n1', True, False, ...)
    """

    __slots__ = ("_fields",)

    cluster: str
    cluster_id: str
    """Random: tells clusters with the same name apart. 16 hexadecimal digits."""

    node_id: str
    store_id: str
    """The random id of its data directory, 16 hexadecimal digits."""

    version: str
    """The version of dkv-node."""

    registry: str
    """The registry that decides on changes of the cluster, such as "etcd://10.0.0.9:2379". Empty if
    the nodes vote on them."""

    registry_state: str
    """ "agrees", "silent" (it does not answer, so the cluster cannot change), "older" (it was
    restored from a backup), "foreign" (it has a map of another cluster), or "unknown"."""

    deletions_wait_for: str
    """The node that keeps the others from forgetting deleted keys, usually because it is down. Only
    one node names it; `deletions_delay_ms` says for how long."""

    databases: tuple[int, ...]
    """The databases in which it holds keys. Empty for version 0.1.0, which has only database 0."""

    peers: tuple[PeerStatus, ...]

    refusals: tuple[Refusals, ...]
    """One for each cause for which it has refused requests since its start."""

    caches: tuple[Cache, ...]
    """The databases from which it evicts keys, with the figures of this node alone."""

    newcomers: tuple[Newcomer, ...]
    """The nodes that wait to join, and report to this one. Each reports to only one member."""

    settings: Mapping[str, str]
    """The keys below `listen` that Redis clients notice, such as "plain_write", with their values;
    "" stands for the default. Empty without a client port, and before version 0.4.0."""

    if TYPE_CHECKING:  # the metrics of csrc/shell/host/metrics.c, which also explains them
        epoch: int
        feature_level: int
        promised_feature_level: int
        highest_feature_level: int
        founding: bool
        uptime_ms: int
        opening_ms: int
        cpu_ms: int
        in_sync: bool
        clock_off: bool
        full: bool
        index_full: bool
        disk_hangs: bool
        caught_up: bool
        ready: bool
        backup_age_ms: int
        backup_late: bool
        insecure: bool
        certificate_expires_ms: int
        users_checksum: int
        sync_interval_ms: int
        unreachable: int
        redis_clients: int
        sessions: int
        redis_batches: int
        blocked_clients: int
        tracking_clients: int
        tracked_keys: int
        tracking_notices: int
        tracking_resets: int
        channel_subscriptions: int
        published: int
        delivered: int
        slow_subscribers: int
        interrupted_subscribers: int
        requests: int
        gets: int
        puts: int
        deletes: int
        failed: int
        refused_no_memory: int
        refused_no_space: int
        refused_busy: int
        refused_connections: int
        refused_unavailable: int
        refused_deadline: int
        refused_damage: int
        refused_clock: int
        refused_feature_level: int
        refused_permission: int
        commands: int
        commands_us: int
        hits: int
        misses: int
        slow_requests: int
        waits: int
        watched_keys: int
        key_subscriptions: int
        listed_pages: int
        misses_alone: int
        leases_revoked: int
        transactions: int
        transaction_conflicts: int
        transaction_aborts: int
        transaction_takeovers: int
        transaction_waits: int
        large_requests: int
        large_requests_running: int
        large_requests_bytes: int
        requests_behind_large: int
        doubts_applied: int
        doubts_repeated: int
        request_duration_us: tuple[Durations, ...]
        records: int
        internal_records: int
        tombstones: int
        forgotten_ms: int
        deletions_delay_ms: int
        waiting_deletions: int
        left_behind_nodes: int
        live_bytes: int
        log_bytes: int
        index_bytes: int
        index_used_bytes: int
        index_limit_bytes: int
        disk_used_bytes: int
        disk_limit_bytes: int
        cache_size_bytes: int
        cache_used_bytes: int
        evicted_keys: int
        cache_waiting_writes: int
        cache_refused_writes: int
        segments: int
        snapshots: int
        pages: int
        swept_pages: int
        merged_bytes: int
        syncs: int
        damaged_records: int
        scrubbed_bytes: int
        scrubbed_ms: int
        shares: int
        shares_in_sync: int
        hints: int
        dirty: int
        heal_repairs: int
        heal_fetched: int
        heal_sent: int
        heal_fetched_pages: int
        heal_collections: int
        round_age_ms: int
        repair_speed: int

    def __init__(self, fields: Mapping[str, Any]) -> None:
        self._fields = dict(fields)

    @classmethod
    def _of(cls, reply: dict[str, Any]) -> "NodeStatus":
        """Creates it from a node's reply to Admin.Status."""
        metrics = reply.pop("metrics")
        reply |= {name: f"{reply[name]:016x}" for name in ("cluster_id", "store_id")}
        used = reply["databases"]
        reply["databases"] = tuple(bit for bit in range(used.bit_length()) if used >> bit & 1)
        reply["peers"] = tuple(PeerStatus(**peer) for peer in reply["peers"])
        reply["refusals"] = tuple(Refusals(**one) for one in reply["refusals"])
        reply["caches"] = tuple(
            Cache(volatile=one.pop("is_volatile"), **one) for one in reply["caches"]
        )
        reply["newcomers"] = tuple(Newcomer(**one) for one in reply["newcomers"])
        reply["settings"] = {one["name"]: one["value"] for one in reply["settings"]}
        return cls(reply | {metric["name"]: _value_of(metric) for metric in metrics})

    if not TYPE_CHECKING:  # a type checker would accept any name

        def __getattr__(self, name: str) -> Any:
            if not name.startswith("_") and name in self._fields:
                return self._fields[name]
            raise AttributeError(f"the status of a node has no {name!r}", name=name, obj=self)

    def __dir__(self) -> list[str]:
        return [*super().__dir__(), *self._fields]

    def __getitem__(self, name: str) -> Any:
        return self._fields[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._fields)

    def __len__(self) -> int:
        return len(self._fields)

    def __repr__(self) -> str:
        return f"<NodeStatus {self.node_id}: {display.summary(self)}>"

    def _table(self) -> display.Table:
        return display.status_table({self.node_id: self}, f"node {self.node_id}")


def _value_of(metric: dict[str, Any]) -> Any:
    if metric["type"] == "histogram":
        return tuple(map(Durations._of, metric["durations"]))
    return bool(metric["value"]) if metric["type"] == "state" else metric["value"]


@_former.cluster_status
class ClusterStatus(display.Tabular, Mapping[str, NodeStatus | None]):
    """Maps node ids to `NodeStatus`, or to None for a node that did not answer.

    `pandas.DataFrame(client.status())` has a row for each node.

    >>> status = client.status()
    >>> list(status), status["n1"].in_sync
    (['n1', 'n2', 'n3'], True)
    """

    __slots__ = ("_answers", "_teams")

    def __init__(
        self, answers: Mapping[str, NodeStatus | None], teams: tuple[tuple[str, ...], ...] = ()
    ) -> None:
        self._answers, self._teams = dict(answers), teams

    @property
    def teams(self) -> tuple[tuple[str, ...], ...]:
        """As `Ring.teams`. During a membership change, these are the teams that it leads to."""
        return self._teams

    def __getitem__(self, node: str) -> NodeStatus | None:
        return self._answers[node]

    def __iter__(self) -> Iterator[str]:
        return iter(self._answers)

    def __len__(self) -> int:
        return len(self._answers)

    def __repr__(self) -> str:
        return self._table().to_text()

    def _table(self) -> display.Table:
        return display.status_table(self._answers, teams=self._teams)
