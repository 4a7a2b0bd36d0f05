"""The partitions of a world, between its nodes and its clients."""

import functools
from collections import Counter
from collections.abc import Callable, Sequence

from dkv import _core
from dkv._partitions import cut_paths
from dkv.sim._log import Log

Member = str | int
"""The id of a node, or the number of a client."""

Path = tuple[Member, Member]

REQUESTS, ANSWERS = 1, 2  # as in csrc/simulator/sim/reach.h


class Cuts:
    """Partitions may overlap: a path stays cut until all that have cut it are over."""

    def __init__(self, native: _core.World, index: dict[str, int], log: Log) -> None:
        self._native, self._index, self._log = native, index, log
        self._paths: Counter[Path] = Counter()

    def add(self, groups: Sequence[Sequence[Member]], one_way: bool) -> Callable[[], object]:
        """Begins a partition, and returns a function that ends it."""
        paths = list(cut_paths(groups, one_way))
        self._change(paths, 1)
        names = (", ".join(map(_name_of, group)) for group in groups)
        target = (" -> " if one_way else " | ").join(names)
        self._log.add_fault("partition", target, self._time())
        return functools.partial(self._remove, self._paths, paths, target)

    def heal(self) -> None:
        """Ends all."""
        self._native.heal()
        self._paths = Counter()

    def _time(self) -> float:
        return self._native.counts()[0] / 1e9

    def _remove(self, counts: object, paths: list[Path], target: str) -> None:
        if counts is self._paths:  # otherwise it has healed
            self._change(paths, -1)
            self._log.end_faults(["partition"], target, self._time())

    def _change(self, paths: list[Path], by: int) -> None:
        native, index, counts = self._native, self._index, self._paths
        for a, b in paths:
            counts[a, b] += by
            if isinstance(a, str) and isinstance(b, str):
                (native.cut if counts[a, b] else native.join)(index[a], index[b])
            elif isinstance(a, str) != isinstance(b, str):
                node, client = (a, b) if isinstance(a, str) else (b, a)
                ways = REQUESTS * bool(counts[client, node]) | ANSWERS * bool(counts[node, client])
                native.cut_client(int(client), index[str(node)], ways)


def _name_of(member: Member) -> str:
    return member if isinstance(member, str) else f"client {member}"
