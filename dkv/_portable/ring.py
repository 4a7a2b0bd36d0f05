"""The ring, by the rules in csrc/common/ring/ring.h."""

import bisect
import hashlib
import operator
import struct
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from dkv._portable.arguments import Member, bytes_of, key_of, members_of, number_of
from dkv._portable.tables import C
from dkv._teams import team_of
from dkv.errors import InvalidArgumentError

CIRCLE = 2**64

Ids = tuple[str, ...]


def key_hash(key: Any, database: int, /) -> tuple[int, int]:
    """The token and the tag of a key; see "Listing keys" in proto/dkv.proto."""
    token, tag = struct.unpack_from(">QQ", hashlib.sha256(bytes_of(key, "a key")).digest())
    if not database:
        return token, tag
    return (token + database * 0x9E3779B97F4A7C15) % CIRCLE, tag % 2**59 | database << 59


def position(key: Any, /) -> int:
    """The position of a key on the ring."""
    return key_hash(key_of(key), 0)[0]


def hash_keys(keys: list[Any], separator: bytes, depth: int, /) -> bytes:
    """For each key: its position, its length, and a hash of its prefix."""
    rows = bytearray()
    for key in map(key_of, keys):
        prefix = key.removesuffix(key.split(separator, depth)[-1])
        rows += struct.pack("=3Q", position(key), len(key), key_hash(prefix, 0)[0])
    return bytes(rows)


def token_of(member: Member, index: int) -> int:
    """The position of one of its possible tokens."""
    return key_hash(f"{member.token_name}:{index}".encode(), 0)[0]


def indices_of(member: Member) -> Sequence[int]:
    """Those of its tokens."""
    return member.token_indices or range(C["TOKENS_PER_WEIGHT"] * member.weight)


def has_team(member: Member) -> bool:
    """Whether it has the tokens of a team."""
    return team_of(member.token_name, member.token_indices) is not None


class Rule:
    """Chooses preference lists. Members are numbers."""

    def __init__(self, replication: int, members: Sequence[Member]) -> None:
        self.domains = [("zone", one.zone) if one.zone else ("host", one.host) for one in members]
        kinds: list[Sequence[Any]] = [self.domains, [m.host for m in members], range(len(members))]
        self.passes = [(groups, len(set(groups))) for groups in kinds]
        self._replication = replication

    def choose(self, walk: Iterable[int]) -> list[int]:
        """The list for a walk that meets these members. Reads only as many as it needs."""
        chosen: list[int] = []
        met: dict[int, None] = {}
        rest = iter(walk)

        def from_start() -> Iterator[int]:
            yield from tuple(met)
            for member in rest:
                met[member] = None
                yield member

        for groups, n_groups in self.passes:
            if len(taken := {groups[member] for member in chosen}) < n_groups:
                for member in from_start():
                    if groups[member] not in taken:
                        taken.add(groups[member])
                        chosen.append(member)
                        if len(chosen) == self._replication:
                            return chosen
                        if len(taken) == n_groups:
                            break
        return chosen


def walk_from(marks: Sequence[tuple[int, ...]], at: int) -> Iterator[int]:
    """The members once around the ring. Each mark begins with a token and its member."""
    return (marks[i % len(marks)][1] for i in range(at, at + len(marks)))


def lists_of(rule: Rule, marks: Sequence[tuple[int, ...]]) -> list[list[int]]:
    """The list at each mark. Goes backwards, because then each walk follows from the last one."""
    walk, lists = list(dict.fromkeys(walk_from(marks, 0))), []
    for _, member, *_ in reversed(marks):
        walk.remove(member)
        walk.insert(0, member)
        lists.append(rule.choose(walk))
    return lists[::-1]


def _divided(ends: list[int], lists: list[list[int]]) -> Iterator[tuple[int, list[int]]]:
    """With teams, each replica owns a part of each interval; see add_parts in ring/ring.c."""
    for i, end in enumerate(ends):
        order, dice = list(lists[i]), end
        for left in range(len(order), 1, -1):
            dice, drawn = divmod(dice, left)
            order[drawn], order[left - 1] = order[left - 1], order[drawn]
        step = (end - ends[i - 1]) % CIRCLE // len(order)
        for part in range(len(order) if step else 1):
            yield (end - part * step) % CIRCLE, order[part:] + order[:part]


class Ring:
    """See dkv/_core.pyi."""

    def __init__(self, replication: int, members: Sequence[Any]) -> None:
        self.members = checked = members_of(replication, members)
        self.replication, self.nodes = replication, tuple(member.id for member in checked)
        self._tokens = [sorted(token_of(one, i) for i in indices_of(one)) for one in checked]
        marks = sorted((token, m) for m, tokens in enumerate(self._tokens) for token in tokens)
        lists = lists_of(Rule(replication, checked), marks)
        firsts = [i for i, mark in enumerate(marks) if i == 0 or mark[0] != marks[i - 1][0]]
        self._ends, self._lists = [marks[i][0] for i in firsts], [lists[i] for i in firsts]
        if has_team(checked[0]):
            parts = dict(sorted(_divided(self._ends, self._lists)))
            self._ends, self._lists = list(parts), list(parts.values())
        self.intervals = len(self._ends)

    def _find(self, token: int) -> list[int]:
        return self._lists[bisect.bisect_left(self._ends, token) % self.intervals]

    def list_at(self, position: int, /) -> Ids:
        """The nodes that hold a position, the owner first."""
        if not 0 <= operator.index(position) < CIRCLE:
            raise InvalidArgumentError(f"a position must be 0 to 2**64 - 1, not {position!r}")
        return tuple(self.nodes[member] for member in self._find(position))

    def replicas(self, key: Any, /) -> Ids:
        """The nodes that hold a key."""
        return self.list_at(position(key))

    def locate(self, keys: Sequence[Any], places: int, out: Any, /) -> None:
        """Writes the indices of the first nodes of each key to `out`."""
        row = struct.Struct(f"{number_of(places, 'places', 1, self.replication)}n")
        for i, key in enumerate(keys):
            try:
                row.pack_into(out, i * row.size, *self._find(position(key))[:places])
            except (TypeError, ValueError) as error:
                vars(error)["__notes__"] = [f"This is keys[{i}]."]
                raise

    def locate_fields(self, keys: Any, width: int, places: int, out: Any, /) -> None:
        """As `locate`, for keys in one buffer that are padded with NULs."""
        data = bytes(keys)
        fields = [data[at : at + width].rstrip(b"\0") for at in range(0, len(data), width)]
        self.locate(fields, places, out)

    def tokens(self, node: str, /) -> tuple[int, ...]:
        """Those of a node, in ascending order."""
        if node not in self.nodes:
            raise InvalidArgumentError(f"there is no node {node!r} in this ring")
        return tuple(self._tokens[self.nodes.index(node)])

    def table(self) -> bytes:
        """The end and the nodes of each interval."""
        row = struct.Struct(f"=Q{self.replication}H")
        return b"".join(row.pack(end, *self._lists[i]) for i, end in enumerate(self._ends))

    def shares(self, places: int, /) -> tuple[float, ...]:
        """For each node, the part of the ring on which it is among the first nodes."""
        number_of(places, "places", 1, self.replication)
        sums = [0] * len(self.nodes)
        for i, members in enumerate(self._lists):
            for member in members[:places]:
                sums[member] += (self._ends[i] - self._ends[i - 1]) % CIRCLE or CIRCLE
        return tuple(one / CIRCLE for one in sums)

    def diff(self, other: "Ring", /) -> list[tuple[int, int, Ids, Ids]]:
        """The ranges whose lists differ; see dkv_ring_diff."""
        if not isinstance(other, Ring):
            raise TypeError(f"a ring can only be compared with a ring, not {type(other)!r}")
        ends = sorted({*self._ends, *other._ends})
        out: list[tuple[int, int, Ids, Ids]] = []
        for i, end in enumerate(ends):
            before, after = self.list_at(end), other.list_at(end)
            if before != after:
                joins = out and out[-1][1:] == (ends[i - 1], before, after)
                out.append((out.pop()[0] if joins else ends[i - 1], end, before, after))
        if len(out) > 1 and out[-1][1:] == (out[0][0], *out[0][2:]):
            out[0] = (out.pop()[0], *out[0][1:])
        return out
