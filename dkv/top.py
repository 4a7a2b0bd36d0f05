"""What a cluster is busy with: the result of `Client.top`, and what `dkv top` shows.

Nodes only count. Every rate here is the difference between two looks at their counts. Requests and
latencies come from the status, which nodes of all versions have; the rest from Admin.Top.
"""

import math
import time
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, NamedTuple

from dkv._views import display
from dkv._views.display import Column
from dkv._views.palette import SOFT, colours
from dkv._views.report import Report, Rows, json_fields, printable
from dkv._views.svg import Box, Picture, Text
from dkv.errors import (
    Error,
    InvalidArgumentError,
    PermissionDeniedError,
    UnauthenticatedError,
)
from dkv.results import NodeStatus

if TYPE_CHECKING:
    from dkv._admin.admin import Admin

__all__ = ["CommandLoad", "Connection", "HotKey", "NodeLoad", "SlowRequest", "Top"]

_KEYS_MAX = 100
_SLOW_OF_A_KIND = 3
_SLOW_AGE_MAX_S = 600
_SECONDS_MAX = 3600
_KEY_WIDTH = 32
_READS = ("get", "query")


@dataclass(frozen=True, slots=True)
class NodeLoad:
    """The requests that clients have sent to one node. None: not known."""

    node: str
    answers: bool
    requests_per_s: float | None = None
    """Like the next two, without failed requests."""

    reads_per_s: float | None = None
    writes_per_s: float | None = None
    failed_per_s: float | None = None
    p50_ms: float | None = None
    """Half of the requests took at most this long in the node. Limits double from 0.01 ms."""

    p99_ms: float | None = None
    hit_ratio: float | None = None
    """The share of reads that have found their key."""

    cpu: float | None = None
    """1 is a whole core."""

    clients: int | None = None
    version: str | None = None


@dataclass(frozen=True, slots=True)
class HotKey:
    """A key with many requests. Busy nodes estimate the numbers from a sample."""

    key: bytes
    database: int
    requests_per_s: float
    writes_per_s: float
    share: float
    """Of the requests of the cluster."""

    nodes: tuple[str, ...]
    """The nodes to which clients have sent these requests, the busiest first."""


@dataclass(frozen=True, slots=True)
class SlowRequest:
    """An entry in a node's slow log. None: it has no such field, or the user may not see it."""

    duration_ms: float
    age_s: float
    node: str
    command: str
    key: bytes | None
    """At most the first 128 bytes of its first key."""

    database: int | None
    script: str | None
    """The SHA-1 of the script."""

    commands: int
    """How many commands the request has."""

    failed: bool
    address: str | None
    user: str | None
    name: str | None


@dataclass(frozen=True, slots=True)
class CommandLoad:
    """The calls of one command in the cluster. A get counts as "get", and a put as "set"."""

    command: str
    calls_per_s: float
    failed_per_s: float
    mean_ms: float


@dataclass(frozen=True, slots=True)
class Connection:
    """The connection of a client to one node."""

    node: str
    id: int
    """For CLIENT KILL ID at that node."""

    address: str
    user: str
    name: str | None
    protocol: str
    """ "dkv" or "redis"."""

    commands_per_s: float | None
    """None if the node has too many clients to report this one both times."""

    command: str | None
    """The latest one."""

    age_s: float
    idle_s: float


class _Look(NamedTuple):
    """The counts of all nodes at one time."""

    began: float
    cluster_id: str | None
    status: Mapping[str, NodeStatus | None]
    tops: Mapping[str, dict[str, Any]]


class Top(Report):
    """What the cluster has done during `seconds`. Each attribute but this one is a table.

    A table is a sequence of dataclasses, which `pandas.DataFrame` accepts. Notebooks show the
    tables and a picture.

    >>> before = client.top(0)
    >>> for _ in range(50):
    ...     count = client.increment("applause")
    >>> top = client.top(0, since=before)
    >>> top.hot_keys[0].key, top.commands[0].command, len(top.nodes)
    (b'applause', 'incrby', 3)
    """

    __slots__ = ("_look", "clients", "commands", "hot_keys", "nodes", "seconds", "slow")

    seconds: float
    nodes: Rows[NodeLoad]
    hot_keys: Rows[HotKey]
    """Up to 100 keys, the hottest first."""

    slow: Rows[SlowRequest]
    """Of the last ten minutes, the slowest first: up to three for each command or script."""

    commands: Rows[CommandLoad]
    clients: Rows[Connection]
    """The busiest first."""

    def __init__(self, before: _Look, after: _Look) -> None:
        self._look = after
        self.seconds = after.began - before.began
        periods = [_Period(node, before, after) for node in after.status]
        loads = [one.load() for one in periods]
        total = sum(one.requests_per_s or 0 for one in loads)
        title = f"{_rate(total)} requests per second, during {self.seconds:,.1f} s"
        self.nodes = Rows(title, loads, _NODES, "nodes", _notes(periods))
        periods = [one for one in periods if one.top]
        self.hot_keys = Rows("Hottest keys", _hot_keys(periods, total), _KEYS, "keys")
        self.slow = Rows("Slowest recent requests", _slowest(periods), _SLOW, "requests")
        self.commands = Rows("Commands", _commands(periods), _COMMANDS, "commands")
        clients = [client for one in periods for client in one.clients()]
        clients.sort(key=lambda one: (-(one.commands_per_s or 0), one.idle_s))
        self.clients = Rows("Clients", clients, _CLIENTS, "connections")

    def to_dict(self) -> dict[str, Any]:
        """All tables, for JSON. A key that is not UTF-8 is in "key_base64" instead of "key"."""
        names = ("nodes", "hot_keys", "slow", "commands", "clients")
        tables = {name: list(map(json_fields, getattr(self, name))) for name in names}
        return {"seconds": self.seconds, **tables}

    def _parts(self) -> Sequence[Rows[Any]]:
        return self.nodes, self.hot_keys, self.slow, self.commands, self.clients

    def _picture(self) -> Picture | None:
        nodes = sorted(self.nodes, key=lambda one: -(one.requests_per_s or 0))[:_BARS_MAX]
        if not any(one.requests_per_s for one in nodes):
            return None
        by_node = [(one.node, one.requests_per_s or 0, one.writes_per_s or 0) for one in nodes]
        by_key = [
            (printable(one.key, 24), one.requests_per_s, one.writes_per_s)
            for one in self.hot_keys[:_BARS_MAX]
        ]
        return _bars({"Requests per second, by node": by_node, "Hottest keys": by_key})


def measure(client: "Admin", seconds: float, since: Top | None, timeout_ms: int) -> Top:
    """See `Client.top`."""
    if not 0 <= seconds <= _SECONDS_MAX:
        raise InvalidArgumentError(f"seconds must be between 0 and 3,600, not {seconds!r}")
    if since is not None and not isinstance(since, Top):
        raise TypeError(f"since must be an earlier result of top(), not {type(since).__name__}")
    before = since._look if since is not None else _look_at(client, timeout_ms)
    has_waited = since is None and time.monotonic() - before.began >= timeout_ms / 1000
    hung = [node for node, one in before.status.items() if has_waited and not one]
    time.sleep(max(0, before.began + seconds - time.monotonic()))
    after = _look_at(client, timeout_ms, hung)
    if len({before.cluster_id, after.cluster_id} - {None}) > 1:
        raise InvalidArgumentError("since is a result of another cluster")
    return Top(before, after)


def _look_at(client: "Admin", timeout_ms: int, hung: Collection[str] = ()) -> _Look:
    began, status = time.monotonic(), client._latest(timeout_ms, hung)[1]
    answering = {node: one for node, one in status.items() if one}
    able = tuple(node for node, one in answering.items() if "commands" in one)
    tops = {}
    for node, answer in zip(able, client._native.top(able, timeout_ms), strict=True):
        if isinstance(answer, PermissionDeniedError | UnauthenticatedError):
            raise answer
        if not isinstance(answer, Error):  # else it has stopped meanwhile
            tops[node] = answer
    return _Look(began, next((one.cluster_id for one in answering.values()), None), status, tops)


# ---- differences ----


class _Period:
    """One node between two looks. Without the first one, the period begins at its start."""

    def __init__(self, node: str, before: _Look, after: _Look) -> None:
        self.node = node
        self.status, self.top = after.status[node], after.tops.get(node, {})
        earlier, uptime_ms = before.status.get(node), self.status.uptime_ms if self.status else 0
        passed_ms = 1000 * (after.began - before.began)
        has_restarted = earlier is not None and uptime_ms < max(earlier.uptime_ms, passed_ms)
        self.earlier = None if has_restarted else earlier
        self.earlier_top = {} if has_restarted else before.tops.get(node, {})
        self.seconds = max(self.grown("uptime_ms"), 1) / 1000
        top_ms = self.top.get("uptime_ms", 0) - self.earlier_top.get("uptime_ms", 0)
        self.top_seconds: float = max(top_ms, 1) / 1000

    def grown(self, metric: str) -> int:
        now, then = (one.get(metric, 0) if one else 0 for one in (self.status, self.earlier))
        return max(0, int(now - then))

    def load(self) -> NodeLoad:
        if not self.status:
            return NodeLoad(self.node, answers=False)
        durations: Counter[float] = Counter()
        reads = 0
        for (operation, us), n in (_buckets(self.status) - _buckets(self.earlier)).items():
            durations[us / 1000 or math.inf] += n
            reads += n if operation in _READS else 0
        requests, lookups = durations.total(), self.grown("hits") + self.grown("misses")
        return NodeLoad(
            self.node,
            answers=True,
            requests_per_s=requests / self.seconds,
            reads_per_s=reads / self.seconds,
            writes_per_s=(requests - reads) / self.seconds,
            failed_per_s=self.grown("failed") / self.seconds,
            p50_ms=_quantile(durations, 0.5),
            p99_ms=_quantile(durations, 0.99),
            hit_ratio=self.grown("hits") / lookups if lookups else None,
            cpu=self.grown("cpu_ms") / 1000 / self.seconds,
            clients=self.top.get("connections"),
            version=self.status.version,
        )

    def pairs(self, table: str, by: str) -> Iterator[tuple[dict[str, Any], dict[str, Any]]]:
        """Each row of a table in the reply, with the same row at the first look or {}."""
        earlier = {row[by]: row for row in self.earlier_top.get(table, ())}
        return ((row, earlier.get(row[by], {})) for row in self.top[table])

    def rate(self, row: dict[str, Any], earlier: dict[str, Any], field: str) -> float:
        return max(0, int(row[field] - earlier.get(field, 0))) / self.top_seconds

    def clients(self) -> Iterator[Connection]:
        for row, earlier in self.pairs("clients", "id"):
            was_cut = len(self.earlier_top.get("clients", ())) >= _CLIENTS_MAX
            is_unknown = was_cut and not earlier and row["age_ms"] / 1000 > self.top_seconds
            yield Connection(
                self.node,
                row["id"],
                row["address"],
                row["user"],
                row["name"] or None,
                "redis" if row["speaks_redis"] else "dkv",
                None if is_unknown else self.rate(row, earlier, "commands"),
                row["command"] or None,
                row["age_ms"] / 1000,
                row["idle_ms"] / 1000,
            )


_CLIENTS_MAX = 1000
"""In the reply of one node."""

_LONGEST_MS = 0.01 * 2**19
"""The end of the last bucket that has one."""


def _buckets(status: NodeStatus | None) -> Counter[tuple[str, int]]:
    found: Counter[tuple[str, int]] = Counter()
    for one in status.get("request_duration_us", ()) if status else ():
        for us, n in one.buckets:
            found[one.operation, us] += n
    return found


def _quantile(durations: Counter[float], share: float) -> float | None:
    left = share * durations.total()
    for ms, n in sorted(durations.items()):
        if (left := left - n) <= 0:
            return min(ms, 2 * _LONGEST_MS)
    return None


def _notes(periods: Iterable[_Period]) -> Iterator[str]:
    if old := [one.node for one in periods if one.status and "commands" not in one.status]:
        yield f"No keys, commands or clients from {display.listed(old)}: that needs dkv 0.3.0."


def _hot_keys(periods: Iterable[_Period], total: float) -> list[HotKey]:
    requests: dict[tuple[bytes, int], dict[str, float]] = defaultdict(dict)
    writes: dict[tuple[bytes, int], float] = defaultdict(float)
    for period in periods:
        for row, earlier in period.pairs("keys", "entry"):
            if rate := period.rate(row, earlier, "requests"):
                requests[row["key"], row["database"]][period.node] = rate
                writes[row["key"], row["database"]] += period.rate(row, earlier, "writes")
    found = []
    for key, by_node in requests.items():
        rate = sum(by_node.values())
        nodes = tuple(sorted(by_node, key=by_node.__getitem__, reverse=True))
        found.append(HotKey(*key, rate, writes[key], rate / max(rate, total), nodes))
    return sorted(found, key=lambda one: (-one.requests_per_s, one.key))[:_KEYS_MAX]


def _slowest(periods: Iterable[_Period]) -> Iterator[SlowRequest]:
    """A slow script delays many other requests. They must not hide it."""
    rows = [(row, one.node) for one in periods for row in one.top["slow"]]
    shown: Counter[tuple[str, str]] = Counter()
    for row, node in sorted(rows, key=lambda pair: -pair[0]["duration_us"]):
        kind = row["command"], row["script"]
        if row["age_ms"] > 1000 * _SLOW_AGE_MAX_S or shown[kind] == _SLOW_OF_A_KIND:
            continue
        shown[kind] += 1
        yield SlowRequest(
            row["duration_us"] / 1000,
            row["age_ms"] / 1000,
            node,
            row["command"],
            row["key"] or None,
            row["database"] if row["key"] else None,
            row["script"] or None,
            row["commands"],
            row["failed"],
            *(row[field] or None for field in ("address", "user", "name")),
        )


def _commands(periods: Iterable[_Period]) -> list[CommandLoad]:
    sums: dict[str, dict[str, float]] = defaultdict(lambda: defaultdict(float))
    for period in periods:
        for row, earlier in period.pairs("commands", "name"):
            for field in ("calls", "failed", "duration_us"):
                sums[row["name"]][field] += period.rate(row, earlier, field)
    found = [
        CommandLoad(name, of["calls"], of["failed"], of["duration_us"] / of["calls"] / 1000)
        for name, of in sums.items()
        if of["calls"]
    ]
    return sorted(found, key=lambda one: (-one.calls_per_s, one.command))


# ---- displays ----


def _rate(value: float) -> str:
    return f"{value:,.1f}" if 0 < value < 10 else f"{value:,.0f}"


def _unless_zero(value: float) -> str:
    return _rate(value) if value else ""


def _ms(value: float) -> str:
    return f"{value:,.2f}" if value < 10 else f"{value:,.0f}"


def _age(seconds: float) -> str:
    return display.duration(seconds) if seconds >= 1 else "0 s"


def _word(text: str) -> str:
    """Clients choose their names, and a certificate may name a user with any characters."""
    return printable(text.encode(), 24)


def _key(key: bytes) -> str:
    return printable(key, _KEY_WIDTH)


def _database(number: int) -> str:
    return str(number or "")


def _user(name: str) -> str:
    return "" if name == "default" else _word(name)


def _state(answers: bool) -> str:
    return "" if answers else "no answer"


def _script(name: str) -> str:
    return name[:8]


def _result(failed: bool) -> str:
    return "failed" if failed else ""


def _cores(cores: float) -> str:
    return f"{100 * cores:.0f} %"


_KEY = Column("key", "key", _key, is_text=True)
_DATABASE = Column("db", "database", _database)
_NODE = Column("node", "node", is_text=True)
_USER = Column("user", "user", _user, is_text=True)
_NAME = Column("name", "name", _word, is_text=True)
_ADDRESS = Column("client", "address", is_text=True)
_NODES = (
    _NODE,
    Column("state", "answers", _state, is_text=True),
    Column("reads/s", "reads_per_s", _rate),
    Column("writes/s", "writes_per_s", _rate),
    Column("failed/s", "failed_per_s", _unless_zero),
    Column("p50 ms", "p50_ms", _ms),
    Column("p99 ms", "p99_ms", _ms),
    Column("hits", "hit_ratio", display.percent),
    Column("CPU", "cpu", _cores),
    Column("clients", "clients", display.number),
)
_KEYS = (
    _KEY,
    _DATABASE,
    Column("requests/s", "requests_per_s", _rate),
    Column("writes/s", "writes_per_s", _rate),
    Column("share", "share", display.percent),
    Column("sent to", "nodes", display.listed, is_text=True),
)
_SLOW = (
    Column("ms", "duration_ms", _ms),
    Column("ago", "age_s", _age),
    _NODE,
    Column("command", "command", is_text=True),
    Column("script", "script", _script, is_text=True),
    _KEY,
    _DATABASE,
    Column("result", "failed", _result, is_text=True),
    _ADDRESS,
    _USER,
    _NAME,
)
_COMMANDS = (
    Column("command", "command", is_text=True),
    Column("calls/s", "calls_per_s", _rate),
    Column("failed/s", "failed_per_s", _unless_zero),
    Column("mean ms", "mean_ms", _ms),
)
_CLIENTS = (
    _ADDRESS,
    _NODE,
    Column("id", "id"),
    Column("commands/s", "commands_per_s", _rate),
    Column("latest", "command", is_text=True),
    Column("idle", "idle_s", _age),
    Column("protocol", "protocol", is_text=True),
    _USER,
    _NAME,
)

_BARS_MAX = 10
_ROW, _LABEL, _BAR, _NUMBER = 20, 190, 360, 70


def _bars(charts: Mapping[str, Sequence[tuple[str, float, float]]]) -> Picture:
    """A bar is a label, requests and writes. All have one scale, so keys compare with nodes."""
    read, write = colours(2)
    scale = _BAR / max(requests for bars in charts.values() for _, requests, _ in bars)
    right = _LABEL + _BAR
    boxes = [Box(right - 80, 9, 10, 10, read), Box(right - 15, 9, 10, 10, write)]
    texts = [Text(right - 66, 18, "reads"), Text(right - 1, 18, "writes")]
    y = 0
    for title, bars in charts.items():
        if bars:
            texts.append(Text(8, y + 19, title, size=14))
            y += 30
        for label, requests, writes in bars:
            reads = (requests - writes) * scale
            boxes.append(Box(_LABEL, y, reads, _ROW - 5, read))
            boxes.append(Box(_LABEL + reads, y, writes * scale, _ROW - 5, write))
            texts.append(Text(_LABEL - 6, y + 12, label, anchor="end"))
            texts.append(Text(_LABEL + requests * scale + 5, y + 12, _rate(requests), SOFT))
            y += _ROW
    return Picture(right + _NUMBER, y + 6, (0, 0), [], boxes, texts)
