"""A cluster for stored.py that was killed during two large requests. Releases from 0.4.0 on.

Each request is a MULTI in a database of its own, which changes many keys and writes a long string.
The one with the shorter string has committed, and has unlocked only some of its keys. The other one
is still sending its string to the replicas. See csrc/core/transaction/heavy.h.
"""

import concurrent.futures
import shutil
import time
from pathlib import Path
from typing import Any

import redis
import stored_log
from isolation import PATIENCE_S, BrokenError, wait_until_met
from stored_settings import connect
from stored_types import MIB

import dkv

COMMITTED, UNDECIDED = 0, 1  # the databases
LENGTHS = {COMMITTED: MIB + 1, UNDECIDED: 8 * MIB}
COUNTERS = [f"counter {i}" for i in range(300)]  # more than a node unlocks at once
JOBS = [f"{i:0600}" for i in range(20)]  # enough for pages
TRIES = 20


def send_request(port: redis.Redis, length: int) -> None:
    """Changes, creates and deletes keys."""
    multi = port.pipeline()
    for key in COUNTERS:
        multi.incr(key)
    multi.rename("waiting", "done").set("long", "x" * length).execute()


def compare(port: redis.Redis, length: int | None) -> None:
    """The keys show the whole request with a string of this length; with None, nothing of it."""
    multi = port.pipeline().mget(COUNTERS).lrange("waiting", 0, -1).lrange("done", 0, -1)
    counts, *others = multi.get("long").execute()
    wanted = [{"1"}, [], JOBS, "x" * length] if length else [{"0"}, JOBS, [], "short"]
    if [set(counts), *others] != wanted:
        what = "part of a committed request is lost" if length else "an aborted request has written"
        raise BrokenError(f"{what}: counts {set(counts)}, lengths {[len(o or '') for o in others]}")


def is_halfway(directory: Path) -> bool:
    """Whether the log of each node shows both requests in the wanted stages."""

    def shows_both(data: Path) -> bool:
        records = stored_log.newest_records(data)
        decisions = {one.key[1:]: one.value for one in records if stored_log.is_decision(one)}
        locks = {(one.database, one.key): one for one in records if stored_log.is_staged(one)}
        first, second = (locks.get((database, b"long")) for database in (COMMITTED, UNDECIDED))
        return bool(
            first
            and decisions.get(first.value[:16]) == stored_log.ALL_STAGED
            and (COMMITTED, COUNTERS[0].encode()) not in locks
            and second
            and decisions.get(second.value[:16], b"").startswith(stored_log.RUNNING)
            and stored_log.has_scaffold(second)
        )

    return all(shows_both(directory / node) for node in ("n1", "n2", "n3"))


def crash(directory: Path) -> dict[str, Any]:
    """Kills a new cluster when the requests are halfway, or else when they have ended."""
    with (
        concurrent.futures.ThreadPoolExecutor() as pool,
        dkv.Cluster(3, directory=directory, port=27041, limits={"segment": 4 * MIB}) as cluster,
        connect(cluster.ring.members[0], COMMITTED) as first,
        connect(cluster.ring.members[1], UNDECIDED) as second,
    ):
        for port in (first, second):
            port.mset(dict.fromkeys(COUNTERS, 0) | {"long": "short"})
            port.rpush("waiting", *JOBS)
        for a, b in (("n1", "n2"), ("n1", "n3"), ("n2", "n3")):
            cluster.slow_link(a, b, latency=0.1)  # so each stage lasts long enough to be seen
        pool.submit(send_request, first, LENGTHS[COMMITTED])
        longer = pool.submit(send_request, second, LENGTHS[UNDECIDED])
        while not (longer.done() or is_halfway(directory)):
            time.sleep(0.005)
        for end in (cluster.pause, cluster.kill):
            for node in cluster.nodes:
                end(node)
        return {"addresses": cluster.addresses}


def make(directory: Path) -> dict[str, Any]:
    """Returns what to expect."""
    for _ in range(TRIES):
        expected = crash(directory)
        if is_halfway(directory):
            return expected
        shutil.rmtree(directory)
    raise BrokenError("no crash has interrupted both large requests")


def check(client: "dkv.Client") -> None:
    """The nodes complete the committed request, undo the other one, and unlock all keys."""
    wait_until_met(client)
    with connect(client.ring.members[2], COMMITTED) as port:
        compare(port, LENGTHS[COMMITTED])
    with connect(client.ring.members[2], UNDECIDED) as port:
        compare(port, None)
        send_request(port, LENGTHS[COMMITTED])
        compare(port, LENGTHS[COMMITTED])
    if not client.verify(timeout=PATIENCE_S).converged:
        raise BrokenError("the replicas differ")
