"""What is true in a simulated world, found without the code of the page."""

import re

from dkv import errors
from dkv.sim import World

SETTLED = 1.0  # seconds after its last write until the page expects all copies of a key


class Facts:
    """The state of a world at one moment."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.cuts: set[frozenset[str]] = set()
        self.clocks: dict[str, int] = {}
        self.disks: dict[str, str] = {}
        for entry in world.trace.filter("partition", "heal", "skew", "capacity", "slow_disk"):
            node = entry.node or ""
            if entry.kind == "partition":
                self.cuts.add(frozenset({node, entry.peer or ""}))
            elif entry.kind == "heal":
                self.cuts.clear()
            elif entry.kind == "skew":
                found = re.search(r"[+-]\d+", entry.text)
                assert found
                self.clocks[node] = int(found[0])
            elif entry.kind == "capacity":
                full = "at most 0 bytes" not in entry.text
                self.disks[node] = "full" if full else "ok"
            elif "up to 0 us" not in entry.text:
                self.disks[node] = "slow"
        self.clocks = {node: ms for node, ms in self.clocks.items() if ms}

    @property
    def members(self) -> set[str]:
        """The nodes that keys are read from."""
        return set(self.world.ring.nodes)

    def nodes(self, state: str) -> set[str]:
        """The members in this state."""
        return {node for node in self.members if self.world.state(node) == state}

    def last_step(self) -> str:
        """What nodes have logged about the latest cluster map; "" if it never changed."""
        form = r"the cluster map has epoch (\d+): (.*)"
        found = [re.fullmatch(form, entry.text) for entry in self.world.trace.filter("log")]
        steps = {int(one[1]): one[2] for one in found if one}
        return steps[max(steps)] if steps else ""

    def is_changing(self) -> bool:
        """Whether keys are moving to other nodes."""
        return self.last_step() not in ("", "all keys are where they belong")

    def percent_moved(self) -> int:
        """How many of the copies that move are on their new nodes. Time passes."""
        before, held = self.world.ring, {}
        for key in self.written_keys():
            held[key] = {node for node, one in self.world.versions(key).items() if one}
        for node in self.nodes("ended"):  # otherwise the change waits for it
            self.world.start(node)
        self.world.run(seconds=20)
        assert not self.is_changing()
        moving = {
            key: set(self.world.ring.replicas(key)).difference(before.replicas(key)) for key in held
        }
        moved = sum(len(nodes & held[key]) for key, nodes in moving.items())
        return 100 * moved // sum(map(len, moving.values()))

    def unreachable(self, node: str) -> set[str]:
        """The nodes to which the path from `node` is cut."""
        return {other for cut in self.cuts if node in cut for other in cut - {node}}

    def waiting(self) -> dict[bytes, set[str]]:
        """The keys that differ although they were not written just now, with the old copies."""
        recent = {
            operation.key
            for operation in self.world.history
            if operation.kind != "get"
            and (operation.answered is None or self.world.time - operation.answered <= SETTLED)
        }
        return {
            difference.key: set(difference.behind)
            for difference in self.world.differences()
            if difference.key not in recent and difference.behind  # not only copies that moved away
        }

    def written_keys(self) -> set[bytes]:
        """All keys that were ever written."""
        return {operation.key for operation in self.world.history if operation.kind == "put"}

    def can_read_all(self) -> bool:
        """Whether every key can be read. Time passes."""
        return all(self._works("get", key) for key in self.written_keys())

    def can_write_all(self, level: str = "quorum") -> bool:
        """Whether every key can be written. Time passes."""
        return all(self._works("put", key, level=level) for key in self.written_keys())

    def writes_fail(self, level: str, nodes: set[str], count: int) -> bool:
        """Whether there are keys with `count` replicas among `nodes`, and their writes fail.

        Time passes.
        """
        ring = self.world.ring
        keys = [key for key in self.written_keys() if len(nodes & set(ring.replicas(key))) >= count]
        tried = sorted(keys)[:5]
        return bool(tried) and not any(self._works("put", key, level=level) for key in tried)

    def has_failed(self, kind: str, seconds: float) -> bool:
        """Whether a get or put has failed in the last seconds."""
        return any(
            operation.kind == kind
            and operation.error not in (None, "NOT_FOUND")
            and self.world.time - operation.answered <= seconds
            for operation in self.world.history
        )

    def quorum_decides(self) -> bool:
        """Whether nodes accept writes at level quorum only if they reach two of the three copies.

        Time passes.
        """
        running = self.nodes("running")
        for key in sorted(self.written_keys())[:20]:
            for via in running:
                reached = set(self.world.ring.replicas(key)) & running - self.unreachable(via)
                if self._works("put", key, via) != (len(reached) >= 2):
                    return False
        return True

    def all_decides(self) -> bool:
        """Whether writes at level all succeed only if a replica reaches all others. Time passes."""
        running = self.nodes("running")
        for key in sorted(self.written_keys())[:10]:
            replicas = set(self.world.ring.replicas(key))
            connected = any(replicas <= running - self.unreachable(node) for node in replicas)
            if self._works("put", key, level="all") != connected:
                return False
        return True

    def _works(self, kind: str, key: bytes, via: str | None = None, level: str = "quorum") -> bool:
        try:
            if kind == "get":
                self.world.get(key)
            else:
                self.world.put(key, b"new", write=level, via=via)
        except errors.Error:
            return False
        return True
