"""Backup archives that have recorded their options, for stored.py. Releases from 0.6.0 on.

    cluster/    the directory of `dkv.Cluster`, with one node and a cache
    long/       keeps a hundred years, is encrypted, and leaves out caches; it has a pack
    short/      keeps one second
    key         the secret key

Both archives have two chains. A backup without options must delete the first chain of the short
one, and nothing of the long one. The key "n" has another value in each moment.
"""

import time
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

from isolation import PATIENCE_S, BrokenError

import dkv

KEEP = {"long": timedelta(days=36500), "short": timedelta(seconds=1)}
PACKED = 128  # the steps in a pack
CACHE = 1


def save(client: "dkv.Client", url: Path, **options: Any) -> tuple[str, int]:
    """Adds a moment. Returns its time, and its value of "n"."""
    n = client.increment("n")
    return dkv.backup.run(client, url, once=True, every=0.05, **options).isoformat(), n


def outlast_short() -> None:
    """Makes all moments older than the short retention."""
    time.sleep(KEEP["short"].total_seconds() + 0.1)


def chains(url: Path) -> list[int]:
    """The numbers of the chains that have files."""
    return sorted({int(path.parent.name.removeprefix("chain-")) for path in url.glob("chain-*/*")})


def make(top: Path) -> dict[str, Any]:
    """Stores the cluster and its archives, and returns what to expect."""
    from pyrage.x25519 import Identity

    identity, long, short = Identity.generate(), top / "long", top / "short"
    top.mkdir()
    (top / "key").write_text(str(identity))
    with (
        dkv.Cluster(1, directory=top / "cluster", port=27081) as cluster,
        cluster.client(timeout=PATIENCE_S) as client,
    ):
        client.set_cache(CACHE, 1 << 20)
        with cluster.client(timeout=PATIENCE_S, database=CACHE) as cache:
            cache.put("cached", "value")
        options = {"encrypt_to": str(identity.to_public()), "caches": False}
        moments = {"long": [save(client, long, keep=KEEP["short"], **options)]}
        moments["short"] = [save(client, short, keep=KEEP["short"])]
        outlast_short()  # so the next moments begin new chains
        for name in KEEP:
            moments[name].append(save(client, top / name))
        moments["long"].append(save(client, long, keep=KEEP["long"]))
        moments["long"] += [save(client, long) for _ in range(PACKED)][:: PACKED // 4 - 1]
        assert chains(long) == chains(short) == [1, 2] and any(long.glob("*/pack-*"))
        return {"addresses": cluster.addresses, "moments": moments}


def compare(top: Path, name: str, moments: list[tuple[str, int]]) -> None:
    """An archive has its recorded options and these moments, and no earlier one."""
    is_long, status = name == "long", dkv.backup.status(top / name)
    if (status.keep, status.encrypted, status.caches) != (KEEP[name], is_long, not is_long):
        raise BrokenError(f"the {name} archive has other options: {status}")
    if status.oldest != datetime.fromisoformat(moments[0][0]):
        raise BrokenError(f"the {name} archive begins at {status.oldest}, not at {moments[0][0]}")
    for at, n in moments:
        options = {"at": datetime.fromisoformat(at), "identity": top / "key" if is_long else None}
        with dkv.backup.open(top / name, **options) as moment:
            found = moment.get("n"), dkv.backup.verify(top / name, **options).keys
        if found != (b"%d" % n, 1 if is_long else 2):
            raise BrokenError(f"the {name} archive has {found} as n and number of keys at {at}")


def check(top: Path, expected: dict[str, Any]) -> None:
    """Backups without options follow the recorded ones, before and after an upgrade."""
    moments = {name: list(expected["moments"][name]) for name in KEEP}
    for name in KEEP:
        compare(top, name, moments[name])
    with (
        dkv.Cluster(directory=top / "cluster") as cluster,
        cluster.client(timeout=PATIENCE_S) as client,
    ):
        for first in (2, 3):  # chain 3 begins in this check, so no default would delete chain 2
            outlast_short()
            del moments["short"][0]
            for name in KEEP:
                moments[name].append(save(client, top / name))
                compare(top, name, moments[name])
            found = [chains(top / name) for name in KEEP]
            if found != [[1, 2], [first, first + 1]]:
                raise BrokenError(f"the long and the short archive have the chains {found}")
            dkv.upgrade.finish(client)
