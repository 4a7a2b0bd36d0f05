"""Five nodes with three copies, and their backups, for stored.py. Releases from 0.5.0 on.

    cluster/      the directory of `dkv.Cluster`
    plain/        a backup archive with a moment after each round of changes
    encrypted/    the same, encrypted
    key           its secret key

The cluster has one more round than its archives, so a later release that continues them must find
changes that this release has stored.
"""

import hashlib
from datetime import datetime
from pathlib import Path
from typing import Any

import redis
import stored_fields
from isolation import PATIENCE_S, BrokenError, wait_until_met
from stored_settings import LONG, connect
from stored_types import MIB, TEN_YEARS_S

import dkv

ARCHIVES = ("plain", "encrypted")
MOMENTS = 3
READS = {
    "string": lambda port, key: port.get(key),
    "list": lambda port, key: port.lrange(key, 0, -1),
    "set": lambda port, key: sorted(port.smembers(key)),
    "zset": lambda port, key: port.zrange(key, 0, -1, withscores=True),
    "stream": lambda port, key: port.xrange(key),
    "hash": lambda port, key: fields_of(port, key),
}


def change(client: "dkv.Client", round: int) -> None:
    """Creates, changes and deletes keys. Large values keep most of their earlier pages."""
    items = [f"{round} {i:0100}" for i in range(10 if round else 500)]
    with connect(client.ring.members[round]) as port:
        port.mset({f"key {round} {i}": f"value {i}" for i in range(40)})
        port.delete(*(f"key {round - 1} {i}" for i in range(10)))
        port.set("long", LONG, nx=True)
        with port.pipeline() as multi:
            multi.set("expiring", round, pxat=stored_fields.END_MS + round)
            multi.setrange("long", round * MIB // 4, f"round {round}")
            multi.rpush("list", *items).lpop("list")
            multi.sadd("set", *items)
            multi.zadd("zset", dict.fromkeys(items, round))
            multi.xadd("stream", {"round": round})
            multi.hset("hash", mapping=dict.fromkeys(items, round))
            multi.hpexpireat("hash", stored_fields.END_MS + round, *items[::2])
            multi.execute()


def fields_of(port: redis.Redis, key: str) -> list[Any]:
    """The names and values of a hash's fields, and their expiry times."""
    fields = sorted(port.hgetall(key).items())
    return [fields, port.hpexpiretime(key, *(name for name, _ in fields))]


def contents(client: "dkv.Client") -> dict[str, str]:
    """The type, the expiry time and a digest of each key."""
    found = {}
    with connect(client.ring.members[-1]) as port:
        for key in port.scan_iter():
            kind = port.type(key)
            digest = hashlib.sha256(repr(READS[kind](port, key)).encode()).hexdigest()
            found[key] = f"{kind} {port.pexpiretime(key)} {digest[:16]}"
    return found


def compare(client: "dkv.Client", wanted: dict[str, str], title: str) -> None:
    """The cluster has these contents, and no other key."""
    if wrong := sorted({key for key, _ in contents(client).items() ^ wanted.items()}):
        raise BrokenError(f"{title}: {len(wrong)} keys are wrong, such as {wrong[:3]}")


def save_moment(client: "dkv.Client", top: Path, public_key: str) -> dict[str, Any]:
    """Adds a moment to both archives. Returns its contents, and its time in each archive."""
    moment: dict[str, Any] = {"contents": contents(client)}
    for name, recipients in zip(ARCHIVES, ([], [public_key]), strict=True):
        at = dkv.backup.run(client, top / name, once=True, keep=TEN_YEARS_S, encrypt_to=recipients)
        moment[name] = at.isoformat()
    return moment


def placement(client: "dkv.Client", keys: dict[str, str]) -> dict[str, list[str]]:
    """The replicas of each key."""
    return {key: list(client.ring.replicas(key)) for key in keys}


def make(top: Path) -> dict[str, Any]:
    """Stores the cluster and its archives, and returns what to expect."""
    from pyrage.x25519 import Identity

    identity = Identity.generate()
    public_key, moments = str(identity.to_public()), []
    top.mkdir()
    (top / "key").write_text(str(identity))
    options = {"port": 27061, "limits": {"segment": 4 * MIB}}
    with (
        dkv.Cluster(5, 3, directory=top / "cluster", **options) as cluster,
        cluster.client(timeout=PATIENCE_S) as client,
    ):
        wait_until_met(client)
        stored_fields.write(client)
        for round in range(MOMENTS):
            change(client, round)
            moments.append(save_moment(client, top, public_key))
        change(client, MOMENTS)
        assert client.verify(timeout=PATIENCE_S).converged
        last = contents(client)
        return {
            "addresses": cluster.addresses,
            "public key": public_key,
            "moments": moments,
            "contents": last,
            "placement": placement(client, last),
        }


def check_cluster(top: Path, expected: dict[str, Any]) -> None:
    """All keys are whole, and on the nodes that stored them."""
    with (
        dkv.Cluster(5, 3, directory=top / "cluster") as cluster,
        cluster.client(timeout=PATIENCE_S) as client,
    ):
        wait_until_met(client)
        if placement(client, expected["contents"]) != expected["placement"]:
            raise BrokenError("keys have other replicas than before")
        if not client.verify(timeout=PATIENCE_S).converged:
            raise BrokenError("the replicas differ")
        compare(client, expected["contents"], "the cluster")
        stored_fields.compare(client)


def restore_each(top: Path, moments: list[dict[str, Any]]) -> None:
    """Restores the last moment of each archive into a new cluster, and rewinds to the others."""
    for name in ARCHIVES:
        options = {"identity": top / "key"} if name == "encrypted" else {}
        dkv.backup.verify(top / name, **options)
        with dkv.Cluster(1) as cluster, cluster.client(timeout=PATIENCE_S) as client:
            for moment in reversed(moments):
                at = datetime.fromisoformat(moment[name])
                dkv.backup.restore(client, top / name, at=at, **options)
                compare(client, moment["contents"], f"the {name} archive at {at}")
                options |= {"rewind": True, "other_cluster": True, "confirm": True}
            stored_fields.compare(client)


def check_restores(top: Path, expected: dict[str, Any]) -> None:
    """Every recorded moment can be restored."""
    restore_each(top, expected["moments"])


def check_continuing(top: Path, expected: dict[str, Any]) -> None:
    """The archives take new moments before and after an upgrade, and keep the recorded ones."""
    moments = list(expected["moments"])
    with (
        dkv.Cluster(5, 3, directory=top / "cluster") as cluster,
        cluster.client(timeout=PATIENCE_S) as client,
    ):
        wait_until_met(client)
        moments.append(save_moment(client, top, expected["public key"]))
        dkv.upgrade.finish(client)
        change(client, MOMENTS + 1)
        moments.append(save_moment(client, top, expected["public key"]))
    restore_each(top, moments)
