"""Tells writes in flight from real differences, in token ranges whose digests are never equal.

Such a range is cut into *spans*, and these again, until each span has been equal once or has so few
records that the nodes list their versions. The newest version of each key is the span's *goal*. The
span is converged when a later answer shows that every replica has reached the goal.
"""

import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple, TypeAlias

PARTS = 16
SPANS_MAX = 512
"""The limit of one request."""

SPANS_OF_RANGE = 64
"""How many spans of one range a step looks at. So a range that really differs costs little."""

Range: TypeAlias = tuple[int, int]
Versions: TypeAlias = Mapping[tuple[int, int], tuple[int, int, bool]]
"""For the hash of each key: the two parts of its version, and whether it is deleted."""


class Span(NamedTuple):
    """What one node holds in one span."""

    digest: tuple[int, int]

    versions: Versions | None
    """None if there are too many records."""


Look: TypeAlias = Callable[[tuple[str, ...], Sequence[Range], float], list[list[Span]]]
"""Asks nodes for spans, with a timeout in seconds. A node that does not tell has an empty list."""


def span_of(told: dict[str, Any]) -> Span:
    """Converts a span in the reply of a node."""
    versions = {
        (one["token"], one["tag"]): (one["time"], one["origin"], one["deleted"])
        for one in told["entries"]
    }
    is_listed = len(versions) == told["records"]
    return Span((told["digest_low"], told["digest_high"]), versions if is_listed else None)


class Search:
    """Remembers for each range its spans that have not converged, and their goals."""

    def __init__(self, look: Look) -> None:
        self._look = look
        self._open: dict[Range, dict[Range, Versions | None]] = {}

    def step(self, replicas: Mapping[Range, tuple[str, ...]], deadline: float) -> set[Range]:
        """Looks into these ranges once more. Returns those that have converged."""
        asked: dict[tuple[str, ...], list[tuple[Range, Range]]] = {}
        for whole, nodes in replicas.items():
            spans = list(self._open.setdefault(whole, {whole: None}))[-SPANS_OF_RANGE:]
            asked.setdefault(nodes, []).extend((whole, span) for span in spans)
        for nodes, pairs in asked.items():
            for at in range(0, len(pairs), SPANS_MAX):
                self._ask(nodes, pairs[at : at + SPANS_MAX], deadline - time.monotonic())
        return {whole for whole in replicas if not self._open[whole]}

    def _ask(self, nodes: tuple[str, ...], pairs: list[tuple[Range, Range]], left: float) -> None:
        if left < 0.001:
            return
        answers = self._look(nodes, [span for _, span in pairs], left)
        if all(len(answer) == len(pairs) for answer in answers):
            for (whole, span), *held in zip(pairs, *answers, strict=True):
                _judge(self._open[whole], span, held)


def _judge(spans: dict[Range, Versions | None], span: Range, held: Sequence[Span]) -> None:
    """Removes the span from `spans` if it has converged. Otherwise gives it a goal, or cuts it."""
    lists = [one.versions for one in held if one.versions is not None]
    goal = spans[span]
    if len({one.digest for one in held}) == 1:
        del spans[span]
    elif len(lists) < len(held):
        del spans[span]
        spans.update(dict.fromkeys(_parts(span)))
    elif goal is None:
        spans[span] = {
            key: max(one[key] for one in lists if key in one) for some in lists for key in some
        }
    elif _have_reached(lists, goal):
        del spans[span]


def _parts(span: Range) -> list[Range]:
    first, last = span
    size = (last - first) // PARTS + 1
    return [(at, min(at + size - 1, last)) for at in range(first, last + 1, size)]


def _have_reached(lists: Sequence[Versions], goal: Versions) -> bool:
    """A key that all replicas have forgotten is no difference."""
    return all(
        all(key in one and one[key] >= version for one in lists)
        for key, version in goal.items()
        if any(key in one for one in lists)
    )
