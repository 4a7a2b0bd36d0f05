"""Finds the reads of a key that have returned an overwritten value.

It compares only the order of calls, not versions. A write is newer than another one if it began
after that one was confirmed. Where several writes had the value, the read gets the latest.
"""

import bisect
import itertools
import math
from collections.abc import Iterator, Sequence
from operator import attrgetter
from typing import NamedTuple

from dkv._history.steps import Content, Step, Vague, is_number

_BEGAN, _ENDED = attrgetter("began"), attrgetter("ended")


class Read(NamedTuple):
    """A read, and where its value is from."""

    step: Step
    source: Step | None
    """None: no recorded write has stored the value."""
    newer: Step | None
    """Of the writes that are newer than `source`, the first that was confirmed before the read."""
    is_traced: bool
    """False if the value may be from an increment whose outcome is unknown."""


def _first_to_end(a: Step, b: Step) -> Step:
    return min(a, b, key=_ENDED)


def reads_of(steps: Sequence[Step]) -> Iterator[Read]:
    """The steps that have only returned a value, in the order in which they began."""
    writes = sorted((one for one in steps if one.writes), key=_BEGAN)
    first_confirmed = [*itertools.accumulate(reversed(writes), _first_to_end)][::-1]
    sources: dict[Content, list[tuple[int, Step]]] = {}  # with the last to end among those so far
    for write in writes:
        same = sources.setdefault(write.written, [])
        same.append((write.began, max(write, same[-1][1], key=_ENDED) if same else write))
    unknown_sum = min((began for began, _ in sources.get(Vague.ANY, [])), default=math.inf)
    for step in sorted(steps, key=_BEGAN):
        if step.writes or isinstance(step.found, Vague):
            continue
        same = sources.get(step.found, [])
        at = bisect.bisect(same, step.ended, key=lambda pair: pair[0])
        source = same[at - 1][1] if at else None
        at = bisect.bisect(writes, source.ended, key=_BEGAN) if source else 0
        is_stale = at < len(writes) and first_confirmed[at].ended < step.began
        is_traced = not (unknown_sum < step.ended and is_number(step.found))
        yield Read(step, source, first_confirmed[at] if is_stale else None, is_traced)
