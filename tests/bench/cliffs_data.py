"""The keys and values of `make bench-cliffs`."""

import random
from collections.abc import Callable, Iterable, Iterator
from itertools import chain

Command = tuple[bytes | str | int, ...]

STRINGS = 20_000
SMALLS = 2_000  # collections of each type, with ten items each
ITEMS_PER_COMMAND = 2_000
FILLER = random.Random(1).randbytes(1 << 19).hex().encode()


def text(i: int, size: int = 100) -> bytes:
    """Different for each i, and in no order. `size` is at least 8."""
    return b"%08x" % (i * 2654435761 % 2**32) + FILLER[: size - 8]


def field(i: int) -> bytes:
    """The name of item i in a hash."""
    return text(i, 10)


# The arguments that add item i. Each item has 100 bytes.
ITEM: dict[str, Callable[[int], Command]] = {
    "HSET": lambda i: (field(i), text(i, 90)),
    "SADD": lambda i: (text(i),),
    "ZADD": lambda i: (i * 2654435761 % 1_000_003, text(i)),
    "RPUSH": lambda i: (text(i),),
}


def collection(command: str, key: str, n: int, first: int = 0) -> Iterator[Command]:
    """Adds n items, beginning with the number `first`."""
    for start in range(first, first + n, ITEMS_PER_COMMAND):
        items = range(start, min(start + ITEMS_PER_COMMAND, first + n))
        yield command, key, *(word for i in items for word in ITEM[command](i))


def small_collections(command: str, prefix: str) -> Iterator[Command]:
    for k in range(SMALLS):
        yield from collection(command, f"{prefix}{k}", 10)


def strings(prefix: str, n: int, size: int) -> Iterator[Command]:
    return (("SET", f"{prefix}{k}", text(k, size)) for k in range(n))


def data_sets(large: int) -> dict[str, Iterable[Command]]:
    """The commands that make each set of keys. Rows name the sets that they need."""
    return {
        "strings": strings("s:", STRINGS, 100),
        "100 KB": strings("100k:", 50, 100_000),
        "1 MiB": strings("1m:", 10, 1 << 20),
        "hashes": small_collections("HSET", "h:"),
        "sets": small_collections("SADD", "set:"),
        "hashes to change": small_collections("HSET", "hw:"),
        "zsets to change": small_collections("ZADD", "zw:"),
        "hash 1,000": collection("HSET", "h1k", 1000),
        "sets 1,000": chain(collection("SADD", "a1k", 1000), collection("SADD", "b1k", 1000, 900)),
        "zsets 1,000": chain(collection("ZADD", "y1k", 1000), collection("ZADD", "z1k", 1000, 500)),
        "hash 20,000": collection("HSET", "h20k", 20_000),
        "set 20,000": collection("SADD", "s20k", 20_000, 900),
        "zset 20,000": collection("ZADD", "z20k", 20_000),
        "list 20,000": collection("RPUSH", "l20k", 20_000),
        "hash to change": collection("HSET", "hw20k", 22_000),  # the last 2,000 are only read
        "zset to change": collection("ZADD", "zw20k", 20_000),
        "list to change": collection("RPUSH", "lw20k", 20_000),
        "stream": (("XADD", "x20k", f"{i + 1}-0", "f", text(i)) for i in range(20_000)),
        "group": [("XGROUP", "CREATE", "xg", "g", "$", "MKSTREAM")],
        "large hash": collection("HSET", "bighash", large),
        "large zset": collection("ZADD", "bigzset", large),
    }


# After all rows, each store must give the same answers to these.
FINAL_READS: list[Command] = [
    *(("ZRANGE", key, 0, 999, "WITHSCORES") for key in ("zw20k", "union", "zw:1")),
    *(("MGET", *(f"{prefix}:{k}" for k in range(500))) for prefix in "nrq"),
    ("ZCARD", "bigzset"),
    ("HLEN", "bighash"),
    ("HLEN", "hw20k"),
    ("XLEN", "xg"),
    ("LRANGE", "biglist", -1000, -1),
    ("LLEN", "lw20k"),
    ("GET", "w1m:1"),
]
