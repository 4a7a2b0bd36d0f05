"""What the arguments of `partition` mean, in a `Cluster` and in a `World`."""

import itertools
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import TypeVar

from dkv.errors import InvalidArgumentError

_Member = TypeVar("_Member")

TOO_FEW_GROUPS = "a partition needs two groups or more, because nodes in no group reach all others"


def check_groups(groups: Sequence[object]) -> None:
    """Refuses a member in the place of a group."""
    for group in groups:
        if isinstance(group, str):
            raise InvalidArgumentError(f"a group is a set or a list of nodes: {{{group!r}}}")
        if hasattr(group, "increment") or not isinstance(group, Iterable):
            raise InvalidArgumentError("a group is a set or a list, even of one client: {client}")


def cut_paths(
    groups: Sequence[Collection[_Member]], one_way: bool
) -> Iterator[tuple[_Member, _Member]]:
    """The sender and the receiver of each path that the partition cuts."""
    pairs = (itertools.combinations if one_way else itertools.permutations)(groups, 2)
    for senders, receivers in pairs:
        yield from ((a, b) for a, b in itertools.product(senders, receivers) if a != b)


def partition_name(groups: Sequence[Sequence[str]], one_way: bool) -> str:
    """For timelines."""
    return "partition " + (" -/-> " if one_way else " | ").join(map(_named, groups))


def _named(group: Sequence[str]) -> str:
    return " ".join(group) if len(group) <= 4 else f"{group[0]} and {len(group) - 1} more"
