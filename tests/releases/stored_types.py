"""Collections and receipts for stored.py. Releases have them from 0.2.0 on, trees from 0.3.0 on."""

import hashlib
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from isolation import BrokenError

import dkv

TEN_YEARS_S = 10 * 365 * 86400
MIB = 1 << 20
HAS_PAGES = hasattr(dkv.Client, "stream")
LASTING, ENDING = b"collection", b"ending collection"  # how keys begin
ADD = {"hash": "HSET", "set": "SADD", "zset": "ZADD", "list": "RPUSH"}
REMOVE = {"hash": "HDEL", "set": "SREM", "zset": "ZREM"}
ODD_NAMES = [b"", b"\0", bytes(range(256)), "äöü €\r\n".encode(), b"-1", b"007"]
ODD_SCORES = [float("-inf"), -2.5, 0.0, 0.1, 1e300, float("inf")]
# The bytes that an item needs beyond its name, with the value that `words` gives a field.
OVERHEAD = {"hash": 8 + 4, "set": 4, "zset": 4 + 8, "list": 4}

Items = list[tuple[bytes, Any]]  # a name, and its value or score, or None

# ---- ends ----


def has_end(ask_ttl: Callable[[], float | None], end: float | None) -> bool:
    """Whether a key ends at this time, or never. The answer may take any time to come."""
    before, ttl, after = time.time(), ask_ttl(), time.time()
    if ttl is None or ttl < 0:
        return end is None
    return end is not None and before + ttl - 10 < end < after + ttl + 10


# ---- collections ----


def items_of(kind: str, names: list[bytes]) -> Items:
    """Gives each name a value or a score, if the type has any. Some scores are equal."""
    if kind == "hash":
        return [(name, b"%04d" % i) for i, name in enumerate(names)]
    if kind == "zset":
        scores = ODD_SCORES + [i % 97 / 4 for i in range(len(names))]
        return list(zip(names, scores, strict=False))
    return [(name, None) for name in names]


def words(kind: str, items: Items) -> Iterator[bytes]:
    """The arguments that add these items."""
    for name, more in items:
        if kind == "zset":
            yield repr(more).encode()
        yield name
        if kind == "hash":
            yield more


def largest(kind: str) -> list[bytes]:
    """The names in a collection of exactly 1 MiB. They compress well."""
    count, rest = divmod(MIB - 4, 4096)
    sizes = [4096] * count + [rest]
    return [(b"%d" % i).ljust(size - OVERHEAD[kind], b".") for i, size in enumerate(sizes)]


def deep() -> list[bytes]:
    """The names in a tree with inner pages, which has over 1 MiB and several parts in a backup."""
    return [(b"%d" % i).ljust(40 if i % 125 else MIB // 16, b".") for i in range(2500)]


def digest(kind: str, items: Items) -> str:
    """Identifies a collection whose items are in the order in which `read` returns them."""
    return f"{kind} {len(items)} {hashlib.sha256(repr(items).encode()).hexdigest()[:16]}"


def in_order(kind: str, items: Items) -> Items:
    """Sorts what was written as `read` must return it."""
    if kind == "zset":
        return sorted(items, key=lambda item: item[::-1])
    return items if kind == "list" else sorted(items)


def read(client: "dkv.Client", kind: str, key: bytes) -> Items:
    """Lists and sorted sets keep the order of the answer."""
    if kind == "hash":
        return sorted(client.command("HGETALL", key).items())
    if kind == "zset":
        return [tuple(pair) for pair in client.command("ZRANGE", key, 0, -1, "WITHSCORES")]
    if kind == "set":
        return items_of(kind, sorted(client.command("SMEMBERS", key)))
    return items_of(kind, client.command("LRANGE", key, 0, -1))


def write_collections(
    client: "dkv.Client", prefix: bytes, *, large: bool, trees: bool
) -> dict[str, Any]:
    """Returns what each key must be later; None if it must not exist."""
    expected: dict[str, Any] = {}

    def add(kind: str, title: bytes, names: list[bytes], parts: int = 1) -> bytes:
        start = ENDING if title.startswith((b"expiring", b"expired")) else LASTING
        key, items = b" ".join([start, prefix, kind.encode(), title]), items_of(kind, names)
        for i in range(parts):
            part = items[i * len(items) // parts : (i + 1) * len(items) // parts]
            client.command(ADD[kind], key, *words(kind, part))
        content = digest(kind, in_order(kind, items))
        expected[key.hex()] = {"type": kind, "items": content, "end": None}
        return key

    def add_trees(kind: str) -> None:
        key, items = add(kind, b"deep", deep()), items_of(kind, deep())
        for name, _ in items[1000:1010]:  # so the log has dead pages, too
            client.command(*((REMOVE[kind], key) if kind in REMOVE else ("LREM", key, 1)), name)
        del items[1000:1010]
        expected[key.hex()]["items"] = digest(kind, in_order(kind, items))
        names = [(b"%d" % i).ljust(500, b".") for i in range(12)]
        key = add(kind, b"expiring tree", names)
        client.command("EXPIRE", key, TEN_YEARS_S)
        expected[key.hex()]["end"] = time.time() + TEN_YEARS_S
        key = add(kind, b"deleted tree", names)
        client.command("DEL", key)
        expected[key.hex()] = None

    for kind in ADD:
        if trees:
            add_trees(kind)
        add(kind, b"single", [b"only"])
        add(kind, b"odd", ODD_NAMES * (2 if kind == "list" else 1), parts=3)
        key = add(kind, b"expiring", [b"for ten years"])
        client.command("EXPIRE", key, TEN_YEARS_S)
        expected[key.hex()]["end"] = time.time() + TEN_YEARS_S
        for title, name, *rest in ((b"deleted", "DEL"), (b"expired", "PEXPIRE", 50)):
            key = add(kind, title, [b"must not return"])
            client.command(name, key, *rest)
            expected[key.hex()] = None
        if large:
            add(kind, b"many", [b"%d" % i for i in range(1000)])
            add(kind, b"largest", largest(kind))
    return expected


def compare_collections(client: "dkv.Client", expected: dict[str, Any]) -> None:
    """Compares type, items and end. Then adds an item, for which the largest ones need room."""
    for name, wanted in expected.items():
        key = bytes.fromhex(name)
        kind = client.command("TYPE", key)
        if wanted and wanted["end"] and wanted["end"] < time.time():
            wanted = None
        if kind != (wanted["type"] if wanted else "none"):
            raise BrokenError(f"{key!r} has the type {kind}")
        if not wanted:
            continue
        items = read(client, kind, key)
        if digest(kind, items) != wanted["items"]:
            raise BrokenError(f"{key!r} is {digest(kind, items)}, not {wanted['items']}")
        if not has_end(partial(client.command, "TTL", key), wanted["end"]):
            raise BrokenError(f"{key!r} has another end")
        client.command(*((REMOVE[kind], key, items[0][0]) if kind in REMOVE else ("LPOP", key)))
        new = items_of(kind, [b"new"])
        client.command(ADD[kind], key, *words(kind, new))
        if read(client, kind, key) != in_order(kind, items[1:] + new):
            raise BrokenError(f"{key!r} is wrong after a change")


def compare_names(client: "dkv.Client", expected: dict[str, Any]) -> None:
    """Lists the collections without an end. One replica is enough for that."""
    listed = {key.hex() for key in client.keys(LASTING)}
    if listed != {name for name, one in expected.items() if one and not one["end"]}:
        raise BrokenError(f"database {client.database} lists other collections")


# ---- receipts ----


def write_receipts(client: "dkv.Client", key: str) -> dict[str, Any]:
    """Returns the result for each id; None if the id must count again. `key` stays absent."""
    results = {"receipt": f"of database {client.database}", "r" * 256: [1, {"long": "x" * 5000}]}
    for id, result in (results | {"expired receipt": "must not return"}).items():
        remember = TEN_YEARS_S if id in results else 0.05
        client.transaction(lambda tx, r=result: tx.delete(key) or r, id=id, remember=remember)
    until = time.time() + TEN_YEARS_S - 86400
    return {"results": results | {"expired receipt": None}, "until": until}


def compare_receipts(client: "dkv.Client", expected: dict[str, Any], key: str) -> None:
    """A transaction with a used id changes nothing, and returns the first result."""
    for id, result in expected["results"].items():
        if result and time.time() > expected["until"]:
            continue
        found = client.transaction(lambda tx: tx.put(key, "again") or "again", id=id)
        has_run = client.get(key, None, read="quorum") is not None
        if (found, has_run) != (result or "again", not result):
            raise BrokenError(f"the id {id[:20]!r} gives {str(found)[:40]!r}; written: {has_run}")
        client.delete(key)
