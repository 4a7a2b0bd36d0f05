"""Checks by digests whether all replicas are identical.

For each token range that a node replicates, the node reports how many records it holds and a digest
of their keys, versions and kinds. While clients write to the cluster, replicas differ for short
moments, and the nodes do not answer at the same instant. So ranges that differ are compared again
until they have been equal once or the time is up. With hot keys that may never happen, so
_admin/spans.py also looks into them.
"""

import time
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import asdict, dataclass, field
from datetime import datetime, timezone
from typing import Any, NamedTuple, TypeAlias

from dkv._admin.spans import Look, Range, Search
from dkv._views import display
from dkv.errors import PreconditionError

REQUEST_TIMEOUT_S = 2.0
"""The timeout of one request, so that a silent node can be asked again."""

PAUSE_S = 0.02
PAUSE_MAX_S = 0.2
"""The pause between two attempts begins with `PAUSE_S` and doubles up to `PAUSE_MAX_S`."""

Ask: TypeAlias = Callable[[Collection[str], float, bool], "dict[str, Holding | None]"]
"""Asks nodes what they hold, with a timeout in seconds; None for a node that does not answer."""


@dataclass(frozen=True, slots=True)
class Difference:
    """A range of tokens, with inclusive bounds, whose replicas are not identical.

    >>> differs = dkv.Difference(first=0, last=2**60, records={"n1": 7, "n2": 8, "n3": 7})
    >>> max(differs.records, key=differs.records.get)
    'n2'
    """

    first: int
    last: int

    records: Mapping[str, int]
    """How many records each node holds. The records may differ even if the numbers are equal."""


@dataclass(frozen=True, slots=True, kw_only=True, repr=False)
class Certificate(display.Tabular):
    """The result of `Client.verify`: whether all replicas are identical.

    >>> certificate = client.verify()
    >>> certificate.converged, certificate.differences, certificate.unreachable
    (True, (), ())
    """

    epoch: int
    """The version number of the cluster map, which assigns keys to nodes."""

    intervals: int
    """How many token ranges were compared. A range that wraps around zero counts as two."""

    records: int
    """How many records exist: keys and tombstones. Each range is counted at its fullest replica."""

    tombstones: int | None
    """How many of the records mark deleted keys. None unless converged; exact if nobody writes."""

    scrubbed: datetime | None
    """When the last scrub ended, at the node where this is longest ago. A scrub reads all records
    from disk and finds damage, which digests do not detect. None if a node has not finished any."""

    not_in_sync: Mapping[str, int]
    """For each node that may have lost records that it confirmed: in how many ranges. Nodes that
    are in sync everywhere are left out."""

    unreachable: tuple[str, ...]
    """The nodes that did not answer. Their replicas were not compared."""

    differences: tuple[Difference, ...]

    held: Mapping[str, int | None] = field(default_factory=dict)
    """How many records each node holds. None for a node that did not answer."""

    @property
    def converged(self) -> bool:
        """Whether all replicas are identical. False also if a node did not answer."""
        return not self.unreachable and not self.differences

    @property
    def keys(self) -> int | None:
        """How many keys exist, without deleted ones. None unless converged."""
        return None if self.tombstones is None else self.records - self.tombstones

    def to_dict(self) -> dict[str, Any]:
        """All fields, ready for JSON."""
        fields = {"converged": self.converged, "keys": self.keys} | asdict(self)
        fields["scrubbed"] = self.scrubbed and self.scrubbed.isoformat()
        return fields

    def __iter__(self) -> Iterator[str]:
        return iter(self.held)

    def __repr__(self) -> str:
        return f"<Certificate: {display.verdict(self)}>"

    def _table(self) -> display.Table:
        return display.certificate_table(self)


class Held(NamedTuple):
    """What one node holds in one range."""

    records: int
    digest: tuple[int, int]
    in_sync: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class Holding:
    """What one node holds in all its ranges."""

    epoch: int
    map_digest: int
    tombstones: int
    scrubbed_ms: int
    ranges: Mapping[Range, Held]


def join_replies(replies: list[dict[str, Any]]) -> Holding:
    """Joins the replies of a node. Each one continues where the previous one ended."""
    last = replies[-1]
    return Holding(
        epoch=last["epoch"],
        map_digest=last["map_digest"],
        tombstones=last["tombstones"],
        scrubbed_ms=last["scrubbed_ms"],
        ranges={
            (share["first"], share["last"]): Held(
                share["records"], (share["digest_low"], share["digest_high"]), share["in_sync"]
            )
            for reply in replies
            for share in reply["shares"]
        },
    )


def certify(
    ask: Ask, nodes: Collection[str], replication: int, timeout: float, look: Look | None = None
) -> Certificate:
    """Compares all replicas, and those that differ again, for up to `timeout` seconds.

    Raises `PreconditionError` if the nodes do not all use the same cluster map.
    """
    deadline = time.monotonic() + timeout
    answers = _ask_all(ask, nodes, deadline, differ=False)
    found = _by_range(answers)
    differing = _differing(found, answers, replication)
    search = Search(look) if look else None
    pause = PAUSE_S
    while differing and time.monotonic() + pause < deadline:
        time.sleep(pause)
        pause = min(2 * pause, PAUSE_MAX_S)
        nodes_to_ask = {node for one in differing for node in found[one]}
        answers |= _ask_all(ask, nodes_to_ask, deadline, differ=True)
        now = _by_range(answers)
        found |= {one: now[one] for one in differing if one in now}
        differing &= _differing(found, answers, replication)
        if search:
            complete = (one for one in differing if len(found[one]) == replication)
            replicas = {one: tuple(sorted(found[one])) for one in complete}
            differing -= search.step(replicas, min(deadline, time.monotonic() + REQUEST_TIMEOUT_S))
    return _certificate(answers, found, differing, replication)


def _ask_all(
    ask: Ask, nodes: Collection[str], deadline: float, *, differ: bool
) -> dict[str, Holding | None]:
    timeout = min(REQUEST_TIMEOUT_S, max(0.001, deadline - time.monotonic()))
    answers = ask(nodes, timeout, differ)
    _check_maps(answers)
    return answers


def _check_maps(answers: Mapping[str, Holding | None]) -> None:
    maps: dict[tuple[int, int], list[str]] = {}
    for node, answer in answers.items():
        if answer:
            maps.setdefault((answer.epoch, answer.map_digest), []).append(node)
    if len(maps) > 1:
        described = "; ".join(
            f"{', '.join(nodes)}: epoch {epoch}, digest {digest:016x}"
            for (epoch, digest), nodes in sorted(maps.items())
        )
        raise PreconditionError(
            f"the nodes use different cluster maps, so replicas cannot be compared: {described}"
        )


def _by_range(answers: Mapping[str, Holding | None]) -> dict[Range, dict[str, Held]]:
    found: dict[Range, dict[str, Held]] = {}
    for node, answer in answers.items():
        if answer:
            for one, held in answer.ranges.items():
                found.setdefault(one, {})[node] = held
    return found


def _differing(
    found: Mapping[Range, Mapping[str, Held]],
    answers: Mapping[str, Holding | None],
    replication: int,
) -> set[Range]:
    complete = None not in answers.values()
    return {
        one
        for one, held in found.items()
        if len({replica.digest for replica in held.values()}) > 1
        or (complete and len(held) != replication)
    }


def _certificate(
    answers: Mapping[str, Holding | None],
    found: Mapping[Range, Mapping[str, Held]],
    differing: set[Range],
    replication: int,
) -> Certificate:
    answered = {node: answer for node, answer in answers.items() if answer}
    unsure = {
        node: sum(not held.in_sync for held in answer.ranges.values())
        for node, answer in answered.items()
    }
    scrubbed_ms = min((answer.scrubbed_ms for answer in answered.values()), default=0)
    converged = not differing and len(answered) == len(answers)
    tombstones = sum(answer.tombstones for answer in answered.values()) // replication
    return Certificate(
        epoch=max((answer.epoch for answer in answered.values()), default=0),
        intervals=len(found),
        records=sum(max(held.records for held in replicas.values()) for replicas in found.values()),
        tombstones=tombstones if converged else None,
        scrubbed=datetime.fromtimestamp(scrubbed_ms / 1000, timezone.utc) if scrubbed_ms else None,
        not_in_sync={node: n for node, n in unsure.items() if n},
        unreachable=tuple(node for node, answer in answers.items() if not answer),
        differences=tuple(
            Difference(*one, {node: held.records for node, held in found[one].items()})
            for one in sorted(differing)
        ),
        held={
            node: sum(held.records for held in answer.ranges.values()) if answer else None
            for node, answer in answers.items()
        },
    )
