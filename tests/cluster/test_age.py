"""A cluster's space, starts and listings follow its live data, and not its past.

Purging after half a second, small segments and a small index compress months into minutes. The live
data stays the same. Each third of the test writes more short-lived keys than an index can hold, and
many times more bytes than are live.
"""

import itertools
import time
from pathlib import Path
from typing import NamedTuple

import pytest
from processes import wait_until

import dkv

SEGMENT, INDEX = 4 << 20, 1 << 20
DAYS = 100  # in each third
VISITS, JOBS = 1000, 200  # keys that come and go each day: the former expire
USERS, BACKLOG, ACCOUNTS = 2000, 1000, 20
VALUE, ITEM = bytes(600), bytes(100)
ENTRIES_MAX = 1400  # a team has about 1,100 live keys and pages
LASTING_JOBS = [b"job:lasting:%d" % i for i in range(20)]
AWAY = "n3"
MERGE_PIECE = 64 << 10  # a merge reads one every 8 ms


class Costs(NamedTuple):
    """The first three are those of the node with the most."""

    entries: int
    disk_bytes: int
    start_bytes: int
    listing_bytes: int
    prefix_bytes: int


def bytes_read(cluster: dkv.Cluster, *nodes: str) -> int:
    """By these nodes since their start, from files and sockets."""
    return sum(int(Path(f"/proc/{cluster.pid(n)}/io").read_text().split()[1]) for n in nodes)


class Life:
    """An application, and the operator who watches its cluster."""

    def __init__(self, cluster: dkv.Cluster, client: dkv.Client) -> None:
        self.cluster, self.client = cluster, client
        self.days = itertools.count()
        self.users = {b"user:%d" % i: VALUE for i in range(USERS)}
        self.accounts = [b"account:%d" % i for i in range(ACCOUNTS)]
        self.peak_log_bytes = 0
        client.put_many(self.users | dict.fromkeys(LASTING_JOBS, VALUE))
        client.put_many(dict.fromkeys(self.accounts, b"0"))
        client.command("RPUSH", "queue", *[ITEM] * BACKLOG)

    def running(self) -> list[str]:
        return [node for node in self.cluster.nodes if self.cluster.alive(node)]

    def statuses(self) -> list[dkv.NodeStatus]:
        def all_answers() -> list[dkv.NodeStatus]:
            status = self.client.status()
            answers = [found for node in self.running() if (found := status[node])]
            return answers if len(answers) == len(self.running()) else []

        return wait_until(all_answers, "all running nodes answer")

    def entries(self) -> int:
        return max(status.records + status.pages for status in self.statuses())

    def disk_bytes(self) -> int:
        def size(file: Path) -> int:
            try:
                return file.stat().st_size
            except FileNotFoundError:  # merge has just removed it
                return 0

        folders = [self.cluster.directory / node for node in self.running()]
        return max(sum(map(size, folder.rglob("*"))) for folder in folders)

    def live_a_day(self) -> None:
        day, client = next(self.days), self.client
        client.put_many({b"visit:%d:%d" % (day, i): VALUE for i in range(VISITS)}, ttl=0.2)
        jobs = [b"job:%d:%d" % (day, i) for i in range(JOBS)]
        client.put_many(dict.fromkeys(jobs, VALUE))
        changed = {b"user:%d" % ((day * 7 + i) % USERS): VALUE + b"%d" % day for i in range(7)}
        client.put_many(changed)
        self.users |= changed
        client.delete_many(jobs)
        client.command("RPUSH", "queue", *[ITEM] * 50)
        client.command("LPOP", "queue", 50)
        for i in range(5):
            self.transfer(f"{day}:{i}", self.accounts[i], self.accounts[5 + day % (ACCOUNTS - 5)])

    def transfer(self, id: str, source: bytes, target: bytes) -> None:
        def move(tx: dkv.Transaction) -> None:
            tx.put(source, int(tx.get(source)) - 1)
            tx.put(target, int(tx.get(target)) + 1)

        self.client.transaction(move, id=id, remember=1)  # a receipt is live data until then

    def has_room(self) -> bool:
        statuses = self.statuses()
        self.peak_log_bytes = max(self.peak_log_bytes, *(s.log_bytes for s in statuses))
        return all(status.index_used_bytes < 0.85 * INDEX for status in statuses)

    def live_a_third(self, *restarted: str) -> None:
        """The days pass only as fast as the nodes purge, whatever the speed of the machine."""
        for node in restarted:
            for _ in range(DAYS // len(restarted)):
                wait_until(self.has_room, lambda: f"purging makes room: {self.statuses()}")
                self.live_a_day()
            self.cluster.restart(node)

    def check_data(self) -> None:
        client = self.client
        assert set(client.keys()) == {*self.users, *self.accounts, *LASTING_JOBS, b"queue"}
        assert dict(client.scan("user:")) == self.users
        assert sum(map(int, client.get_many(self.accounts))) == 0
        assert client.command("LLEN", "queue") == BACKLOG

    def no_node_merges(self) -> bool:
        before = bytes_read(self.cluster, *self.running())
        time.sleep(0.1)
        return bytes_read(self.cluster, *self.running()) - before < MERGE_PIECE

    def read_by_listing(self, prefix: str) -> int:
        """One merge outlasts several listings, and its reads would count as theirs."""
        wait_until(self.no_node_merges, "the nodes read nothing by themselves")
        before = bytes_read(self.cluster, *self.running())
        assert set(self.client.keys(prefix)) >= set(LASTING_JOBS)
        return bytes_read(self.cluster, *self.running()) - before

    def read_by_start(self, node: str) -> int:
        self.cluster.stop(node)
        self.cluster.start(node)
        read = bytes_read(self.cluster, node)
        wait_until(lambda: all(s.in_sync for s in self.statuses()), "all nodes are in sync")
        return read

    def costs(self) -> Costs:
        """Waits until the nodes have tidied up. Of three listings, the cheapest is the one that
        other work has disturbed least. Each has its own prefix, so each needs a search."""
        wait_until(
            lambda: self.entries() < ENTRIES_MAX and self.disk_bytes() < SEGMENT,
            lambda: f"dead data goes: {self.entries()} entries, {self.disk_bytes()} bytes",
        )
        self.check_data()
        return Costs(
            entries=self.entries(),
            disk_bytes=self.disk_bytes(),
            listing_bytes=min(self.read_by_listing("") for _ in range(3)),
            prefix_bytes=min(map(self.read_by_listing, ("jo", "job", "job:"))),
            start_bytes=max(map(self.read_by_start, ("n1", "n4"))),
        )


@pytest.mark.long
@pytest.mark.alone
def test_costs_do_not_grow_with_age() -> None:
    limits: dkv.Limits = {"segment": SEGMENT, "index_memory": INDEX}
    timing = {"forget_ms": 500, "absence_ms": 1000}
    with (
        dkv.Cluster(6, teams=True, limits=limits, timing=timing) as cluster,
        cluster.client(write="quorum", read="quorum", timeout=60) as client,
    ):
        assert ("n1", "n2", AWAY) in client.ring.teams
        life = Life(cluster, client)
        life.live_a_third("n2", "n5")
        young, young_peak = life.costs(), life.peak_log_bytes

        cluster.kill(AWAY)
        life.live_a_third("n6", "n5")
        without_one = life.costs()

        cluster.start(AWAY)
        life.live_a_third("n6", "n2")
        old = life.costs()

    print(young, without_one, old, young_peak, life.peak_log_bytes, sep="\n")
    assert life.peak_log_bytes < young_peak + 4 * SEGMENT
    # Up to a segment of dead data may await the next tidying. A start can read that three times,
    # with the scrub that follows it, and a listing reads the few expired values in it.
    slack = Costs(200, SEGMENT, 3 * SEGMENT, 600_000, 100_000)
    for later in (without_one, old):
        for name, first, now, more in zip(Costs._fields, young, later, slack, strict=True):
            assert now <= 1.25 * first + more, (name, young, later)
