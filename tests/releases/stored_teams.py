"""Eight nodes in three zones and three teams, for stored.py. Releases from 0.6.0 on.

The cluster began with two teams. The third one has joined later and lacks its node in zone c, so
other nodes stand in for that. Besides small keys, the cluster has those of stored_large.py.
"""

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import stored_large
from isolation import PATIENCE_S, BrokenError, wait_until_met
from stored_moments import placement
from stored_settings import connect
from stored_types import MIB

import dkv

HAS_TEAMS = hasattr(dkv.Ring, "teams")
ZONES = {f"n{i + 1}": "abc"[i % 3] for i in range(8)}
TEAMS = (("n1", "n2", "n3"), ("n4", "n5", "n6"), ("n7", "n8"))
EARLY, LATE = ({f"{when} {i}": b"%d" % i for i in range(150)} for when in ("early", "late"))
VALUES = EARLY | LATE
# The keys of one job queue, which a script changes together.
QUEUE = [f"bull:jobs:{name}" for name in ("id", "wait", "marker")]
COUNT_ALL = "for _, key in ipairs(KEYS) do redis.call('INCR', key) end"


def make(top: Path) -> dict[str, Any]:
    """Stores the cluster, and returns what to expect."""
    founders = [dkv.Member(node, zone=ZONES[node]) for team in TEAMS[:2] for node in team]
    options = {"port": 27071, "limits": {"segment": 4 * MIB}}
    with (
        dkv.Cluster(founders, 3, teams=True, directory=top, **options) as cluster,
        cluster.client(timeout=PATIENCE_S) as client,
    ):
        wait_until_met(client)
        client.put_many(EARLY)
        for node in TEAMS[2]:
            cluster.add(node, zone=ZONES[node])
        wait_until_met(client)
        client.put_many(LATE)
        with connect(client.ring.members[0]) as port:
            port.eval(COUNT_ALL, len(QUEUE), *QUEUE)
            stored_large.write(port)
        assert client.verify(timeout=PATIENCE_S).converged
        assert client.ring.teams == TEAMS
        replicas = placement(client, dict.fromkeys([*VALUES, *QUEUE, *stored_large.KEYS]))
        assert {*map(frozenset, replicas.values())} > {*map(frozenset, TEAMS[:2])}  # stand-ins
        return {"addresses": cluster.addresses, "placement": replicas}


@contextlib.contextmanager
def opened(top: Path) -> Iterator[tuple[dkv.Cluster, "dkv.Client"]]:
    """Starts the stored nodes."""
    with dkv.Cluster(directory=top) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        wait_until_met(client)
        yield cluster, client


def compare(client: "dkv.Client", read: str) -> None:
    """The cluster has the stored keys, and no others."""
    if client.get_many([*VALUES, *QUEUE], read=read) != [*VALUES.values(), *[b"1"] * len(QUEUE)]:
        raise BrokenError(f"the teams have other values at the level {read}")
    if {key.decode() for key in client.keys(b"")} != {*VALUES, *QUEUE, *stored_large.KEYS}:
        raise BrokenError("the teams list other keys")


def check_cluster(top: Path, expected: dict[str, Any]) -> None:
    """Teams, zones and replicas are the same, and the keys outlive the loss of a zone."""
    with opened(top) as (cluster, client):
        ring = client.ring
        if (ring.teams, {one.id: one.zone for one in ring.members}) != (TEAMS, ZONES):
            raise BrokenError(f"the teams or their zones have changed: {ring.teams} {ring.members}")
        if placement(client, expected["placement"]) != expected["placement"]:
            raise BrokenError("keys have other replicas than before")
        if not client.verify(timeout=PATIENCE_S).converged:
            raise BrokenError("the replicas differ")
        compare(client, "all")
        for node in (node for node in ZONES if ZONES[node] == "a"):
            cluster.kill(node)
        compare(client, "quorum")  # those of the third team now need their stand-ins


def check_large(top: Path, _expected: dict[str, Any]) -> None:
    """The large collections can be read and changed before the upgrade is finished."""
    stored_large.check_files(top)
    with opened(top) as (_, client), connect(client.ring.members[-1]) as port:
        stored_large.compare(port, then_change=True)


def check_completing(top: Path, expected: dict[str, Any]) -> None:
    """After the upgrade, a node in zone c completes the third team, and only it gets keys."""
    with opened(top) as (cluster, client):
        dkv.upgrade.finish(client)
        cluster.add("n9", zone="c")
        wait_until_met(client)
        teams = (*TEAMS[:2], (*TEAMS[2], "n9"))
        if client.ring.teams != teams:
            raise BrokenError(f"n9 does not complete the third team: {client.ring.teams}")
        for key, replicas in placement(client, expected["placement"]).items():
            if tuple(sorted(replicas)) not in teams or {*replicas} - {
                *expected["placement"][key],
                "n9",
            }:
                raise BrokenError(f"{key!r} has moved to {replicas}")
        compare(client, "all")
        with connect(client.ring.members[-1]) as port:
            stored_large.compare(port, then_change=True)
            port.eval(COUNT_ALL, len(QUEUE), *QUEUE)
            if port.mget(QUEUE) != ["2"] * len(QUEUE):
                raise BrokenError("a script does not continue from the stored values")
        if not client.verify(timeout=PATIENCE_S).converged:
            raise BrokenError("the replicas differ")
