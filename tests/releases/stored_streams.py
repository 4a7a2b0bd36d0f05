"""Streams and HyperLogLogs for stored.py. Releases have them from 0.3.0 on."""

import hashlib
import time
from collections.abc import Iterable
from functools import partial
from typing import Any

from isolation import BrokenError
from stored_types import ENDING, LASTING, TEN_YEARS_S, has_end

import dkv

ENTRIES = 1200  # of a long stream, which has inner pages
DELIVERED_MS = 1_700_000_000_000
DENSE, SPARSE = 0, 1  # see csrc/commands/value/hyperloglog.c
ELEMENTS = {"sparse": range(100), "dense": range(50, 5000)}

# ---- streams ----


def state_of(client: "dkv.Client", key: bytes) -> dict[str, Any]:
    """All that a stream stores, as JSON."""

    def digest(rows: list[Any]) -> str:
        return f"{len(rows)} {hashlib.sha256(repr(rows).encode()).hexdigest()[:16]}"

    def group_of(group: dict[bytes, Any]) -> dict[str, Any]:
        consumers = [
            (one[b"name"], one[b"seen-time"], one[b"pending"]) for one in group[b"consumers"]
        ]
        return {
            "last id": group[b"last-delivered-id"].decode(),
            "read": group[b"entries-read"],
            "pending": digest(group[b"pending"]),
            "consumers": digest(consumers),
        }

    info = client.command("XINFO", "STREAM", key, "FULL", "COUNT", 0)
    return {
        "entries": digest(info[b"entries"]),
        "last id": info[b"last-generated-id"].decode(),
        "deleted id": info[b"max-deleted-entry-id"].decode(),
        "added": info[b"entries-added"],
        "groups": {one[b"name"].decode(): group_of(one) for one in info[b"groups"]},
    }


def deliver(client: "dkv.Client", key: bytes, consumer: str, after: str, count: int) -> list[bytes]:
    """The ids of the entries that a consumer of the group "workers" gets."""
    words = ["GROUP", "workers", consumer, "COUNT", count, "STREAMS", key, after]
    return [id for id, _ in (client.command("XREADGROUP", *words) or {key: []})[key]]


def write_long_stream(client: "dkv.Client", key: bytes) -> None:
    """It is trimmed. Its pending entries include a claimed one and a deleted one."""

    def add(numbers: Iterable[int], tx: Any) -> None:
        for i in numbers:
            tx.command("XADD", key, f"{i}-1", "job", (b"%d" % i).ljust(30, b"."), "", b"\0")

    for first in range(1, ENTRIES + 1, 60):
        client.transaction(partial(add, range(first, first + 60)))
    client.command("XTRIM", key, "MINID", 3)
    client.command("XGROUP", "CREATE", key, "workers", 0)
    client.command("XGROUP", "CREATE", key, "äöü €", "$")
    client.command("XGROUP", "CREATECONSUMER", key, "workers", "idle")
    first, second = (deliver(client, key, name, ">", ENTRIES // 10) for name in ("ada", "bob"))
    client.command("XACK", key, "workers", *first[::3])
    claim = ["TIME", DELIVERED_MS, "RETRYCOUNT", 7]
    client.command("XCLAIM", key, "workers", "ada", 0, second[0], *claim)
    client.command("XDEL", key, second[1], f"{ENTRIES}-1")
    pending = client.command("XPENDING", key, "workers", "-", "+", ENTRIES)
    if len(pending) != len(first + second) - len(first[::3]):
        raise BrokenError(f"{key!r} has {len(pending)} pending entries")


def write_streams(client: "dkv.Client", prefix: bytes) -> dict[str, Any]:
    """Returns what each key must be later; None if it must not exist."""
    jobs, empty, deleted = (
        b" ".join([LASTING, prefix, b"stream", title]) for title in (b"jobs", b"empty", b"deleted")
    )
    expiring = b" ".join([ENDING, prefix, b"stream"])
    write_long_stream(client, jobs)
    client.command("XGROUP", "CREATE", empty, "workers", "$", "MKSTREAM")
    for key in (deleted, expiring):
        client.command("XADD", key, "*", "field", "value")
    client.command("DEL", deleted)
    client.command("EXPIRE", expiring, TEN_YEARS_S)
    ends = {jobs: None, empty: None, expiring: time.time() + TEN_YEARS_S}
    expected = {key.hex(): {"state": state_of(client, key), "end": ends[key]} for key in ends}
    return expected | {deleted.hex(): None}


def check_work(client: "dkv.Client", key: bytes, last_id: str) -> None:
    """A consumer gets its pending entries again and confirms them. New work follows the last id."""
    own = [row[0] for row in client.command("XPENDING", key, "workers", "-", "+", ENTRIES, "ada")]
    new = [id for id, _ in client.command("XRANGE", key, f"({last_id}", "+", "COUNT", 2)]
    found = [deliver(client, key, "ada", "0", ENTRIES), deliver(client, key, "ada", ">", 2)]
    if found != [own, new]:
        raise BrokenError(f"{key!r} delivers other entries")
    if own and client.command("XACK", key, "workers", *own, *new) != len(own + new):
        raise BrokenError(f"{key!r} does not know its pending entries")


def compare_streams(client: "dkv.Client", expected: dict[str, Any]) -> None:
    """Compares entries, groups, consumers and end. Then works with each stream."""
    for name, wanted in expected.items():
        key = bytes.fromhex(name)
        if not wanted or (wanted["end"] and wanted["end"] < time.time()):
            if client.command("EXISTS", key):
                raise BrokenError(f"{key!r} has returned")
            continue
        if (state := state_of(client, key)) != wanted["state"]:
            raise BrokenError(f"{key!r} is {state}, not {wanted['state']}")
        if not has_end(partial(client.command, "TTL", key), wanted["end"]):
            raise BrokenError(f"{key!r} has another end")
        ms, count = map(int, state["last id"].split("-"))
        if client.command("XADD", key, f"{ms}-*", "job", "new") != b"%d-%d" % (ms, count + 1):
            raise BrokenError(f"{key!r} does not go on after its last id")
        if group := state["groups"].get("workers"):
            check_work(client, key, group["last id"])


# ---- HyperLogLogs ----


def write_hyperloglogs(client: "dkv.Client", prefix: bytes) -> dict[str, Any]:
    """One of each encoding, and their union. Returns the count and the elements of each."""
    keys = {
        title: b"%s hyperloglog %s" % (prefix, title.encode()) for title in (*ELEMENTS, "union")
    }
    for title, elements in ELEMENTS.items():
        client.command("PFADD", keys[title], *elements)
    client.command("PFMERGE", keys["union"], keys["sparse"], keys["dense"])
    if [client.get(key, read="quorum")[4] for key in keys.values()] != [SPARSE, DENSE, DENSE]:
        raise BrokenError("the HyperLogLogs have other encodings")
    spans = ELEMENTS | {"union": range(ELEMENTS["dense"].stop)}
    return {
        key.hex(): {
            "count": client.command("PFCOUNT", key),
            "elements": [spans[title].start, spans[title].stop],
        }
        for title, key in keys.items()
    }


def compare_hyperloglogs(client: "dkv.Client", expected: dict[str, Any]) -> None:
    """Each has its count, knows its elements again, and counts new ones."""
    for name, wanted in expected.items():
        key = bytes.fromhex(name)
        if (count := client.command("PFCOUNT", key)) != wanted["count"]:
            raise BrokenError(f"{key!r} counts {count}, not {wanted['count']}")
        if client.command("PFADD", key, *range(*wanted["elements"])):
            raise BrokenError(f"{key!r} takes its elements for new ones")
        client.command("PFADD", key, *range(-100, 0))
        if client.command("PFCOUNT", key) <= count:
            raise BrokenError(f"{key!r} does not count on")
