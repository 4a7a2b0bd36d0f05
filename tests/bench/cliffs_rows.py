"""The rows of `make bench-cliffs`, and their targets."""

import random
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from typing import Literal

from cliffs_data import ITEM, SMALLS, STRINGS, Command, field, text

# How a row is sent: connections, and operations that each one sends at once.
SHAPES = {"1": (1, 1), "64": (64, 1), "pipe": (1, 100), "bulk": (1, 1000)}

# How common an operation is. That is a judgement.
SOME, MANY, MOST = 1, 2, 3  # programs use it

# The most CPU time, relative to Redis, for the wheel. All rows that TARGETS lacks have the goal.
GOAL = 2.0
TARGETS = {
    "GET, 1": 2.5,
    "TTL, pipe": 4.0,
    "SCAN of 20,000 keys, 1": 2.3,
    "HGET, small, pipe": 3.0,
    "HGETALL, first read of a new hash, 64": 2.7,
    "HGETALL of 1,000, 1": 2.3,
    "SMEMBERS of 1,000, 1": 2.3,
    "SMEMBERS of 20,000, 1": 3.3,
    "SINTER of 1,000 and 1,000, 1": 8.0,
    "SINTER of 1,000 and 20,000, 1": 13.0,
    "PUBLISH to 1, pipe": 2.5,
    "MSET of 100, 1": 2.3,
    "DEL of 100, 1": 3.5,
    "EXPIRE, pipe": 2.5,
    "INCR, pipe": 3.0,
    "HSET, small, pipe": 2.8,
    "ZADD, small, pipe": 2.5,
    "ZUNIONSTORE of 1,000 and 1,000, 1": 3.5,
    "script deletes 2,000 jobs, 1": 9.0,
    "HSET loads a large hash, bulk": 2.5,
    "ZADD loads a large zset, bulk": 3.6,
    "HGET, large, 64": 2.2,
    "HGET, large, pipe": 4.0,
    "ZRANK, large, 64": 2.2,
    "HSET, large, 64": 2.2,
    "ZADD, large, 1": 2.2,
    "ZADD, large, 64": 2.8,
}

Below = Callable[[int], int]  # draws a number below its argument


@dataclass(frozen=True)
class Scan:
    """An operation that follows a cursor to its end."""

    command: Callable[[bytes], Command]  # for a cursor
    finds: int  # so many different strings ...
    prefix: bytes = b""  # ... that begin like this


@dataclass(frozen=True)
class Operation:
    what: str
    use: int
    counts: dict[str, int]  # for each of its shapes: how many operations all turns have together
    make: Callable[[int, Below], Command | list[Command]] | Scan  # from the operation's number
    needs: tuple[str, ...] = ()  # data sets
    writes: bool = False
    ignores: Literal["", "order", "numbers"] = ""  # in answers; with numbers, also the order
    before: Callable[[int], list[Command]] | None = None  # not measured
    is_first_read: bool = False  # `before` writes through another node, and nothing warms up
    makes: str = ""  # the data set that a row with the shape "bulk" leaves behind
    channel: str = ""
    listeners: int = 0


@dataclass(frozen=True)
class Row:
    op: Operation
    shape: str

    @property
    def name(self) -> str:
        return f"{self.op.what}, {self.shape}"

    @property
    def count(self) -> int:
        return self.op.counts[self.shape]

    @property
    def target(self) -> float:
        return TARGETS.get(self.name, GOAL)

    @property
    def loads(self) -> bool:
        return self.shape == "bulk"

    def numbers_below(self) -> Below:
        """The same random numbers in each run."""
        return random.Random(self.name).randrange


BUSY_READS = {"64": 16_000, "pipe": 40_000}
READS = {"1": 4000, **BUSY_READS}
WRITES = {"64": 6400, "pipe": 15_000}


def string_reads() -> Iterator[Operation]:
    strings = ("strings",)
    yield Operation("GET", MOST, READS, lambda i, below: ("GET", f"s:{below(STRINGS)}"), strings)
    yield Operation(
        "MGET of 100",
        MOST,
        {"1": 500},
        lambda i, below: ("MGET", *(f"s:{below(STRINGS)}" for _ in range(100))),
        strings,
    )
    yield Operation(
        "TTL", MANY, {"pipe": 40_000}, lambda i, below: ("TTL", f"s:{below(STRINGS)}"), strings
    )
    scan = Scan(lambda cursor: ("SCAN", cursor, "MATCH", "s:*", "COUNT", 1000), STRINGS, b"s:")
    yield Operation("SCAN of 20,000 keys", MANY, {"1": 5}, scan, strings)
    yield Operation(
        "GET of 100 KB", MANY, {"1": 1000}, lambda i, _: ("GET", f"100k:{i % 50}"), ("100 KB",)
    )
    yield Operation(
        "GET of 1 MiB", SOME, {"1": 150}, lambda i, _: ("GET", f"1m:{i % 10}"), ("1 MiB",)
    )


def small_reads() -> Iterator[Operation]:
    yield Operation(
        "HGET, small",
        MOST,
        READS,
        lambda i, below: ("HGET", f"h:{below(SMALLS)}", field(below(10))),
        ("hashes",),
    )
    yield Operation(
        "HGETALL, small",
        MOST,
        BUSY_READS,
        lambda i, below: ("HGETALL", f"h:{below(SMALLS)}"),
        ("hashes",),
        ignores="order",
    )
    yield Operation(
        "HGETALL, first read of a new hash",
        MANY,
        {"64": 6400},
        lambda i, _: ("HGETALL", f"new:{i}"),
        before=lambda i: [("HSET", f"new:{i}", "data", text(i))],
        is_first_read=True,
    )
    yield Operation(
        "SISMEMBER, small",
        MANY,
        {"64": 16_000},
        lambda i, below: ("SISMEMBER", f"set:{below(SMALLS)}", text(below(20))),
        ("sets",),
    )


def whole_reads() -> Iterator[Operation]:
    def read(what: str, use: int, count: int, command: str, *needs: str) -> Operation:
        words = tuple(command.split())
        return Operation(what, use, {"1": count}, lambda i, _: words, needs, ignores="order")

    yield read("HGETALL of 1,000", MANY, 200, "HGETALL h1k", "hash 1,000")
    yield read("SMEMBERS of 1,000", MANY, 200, "SMEMBERS a1k", "sets 1,000")
    yield read("SMEMBERS of 20,000", SOME, 15, "SMEMBERS s20k", "set 20,000")
    yield read("SINTER of 1,000 and 1,000", SOME, 200, "SINTER a1k b1k", "sets 1,000")
    yield read(
        "SINTER of 1,000 and 20,000", SOME, 100, "SINTER a1k s20k", "sets 1,000", "set 20,000"
    )
    scan = Scan(lambda cursor: ("HSCAN", "h20k", cursor, "COUNT", 1000), 40_000)
    yield Operation("HSCAN of 20,000", SOME, {"1": 10}, scan, ("hash 20,000",))


def range_reads() -> Iterator[Operation]:
    yield Operation(
        "LRANGE, 100 of 20,000",
        MANY,
        {"1": 1500},
        lambda i, below: ("LRANGE", "l20k", (at := below(19_900)), at + 99),
        ("list 20,000",),
    )
    yield Operation(
        "ZREVRANGE, top 10 of 20,000",
        MANY,
        {"64": 9600},
        lambda i, _: ("ZREVRANGE", "z20k", 0, 9, "WITHSCORES"),
        ("zset 20,000",),
    )
    yield Operation(
        "ZRANGEBYSCORE, 100 of 20,000",
        MANY,
        {"1": 1500},
        lambda i, below: ("ZRANGEBYSCORE", "z20k", below(900_000), "+inf", "LIMIT", 0, 100),
        ("zset 20,000",),
    )
    yield Operation(
        "XRANGE, 100 of 20,000",
        SOME,
        {"1": 1000},
        lambda i, below: ("XRANGE", "x20k", below(19_900), "+", "COUNT", 100),
        ("stream",),
    )


def publish(listeners: int, counts: dict[str, int]) -> Operation:
    channel = f"to{listeners}"
    return Operation(
        f"PUBLISH to {listeners}",
        MANY,
        counts,
        lambda i, _: ("PUBLISH", channel, text(i)),
        channel=channel,
        listeners=listeners,
    )


def string_writes() -> Iterator[Operation]:
    def set_100(i: int, _: Below) -> Command:
        return ("MSET", *(word for j in range(100) for word in (f"m:{i % 50}:{j}", text(i))))

    yield Operation(
        "SET", MOST, {"1": 500, **WRITES}, lambda i, below: ("SET", f"w:{below(STRINGS)}", text(i))
    )
    yield Operation(
        "SET with EX",
        MOST,
        {"pipe": 15_000},
        lambda i, below: ("SET", f"e:{below(STRINGS)}", text(i), "EX", 900),
    )
    yield Operation("MSET of 100", MANY, {"1": 150}, set_100)
    yield Operation(
        "DEL of 100",
        MANY,
        {"1": 100},
        lambda i, _: ("DEL", *(f"d:{i}:{j}" for j in range(100))),
        before=lambda i: [("SET", f"d:{i}:{j}", text(j)) for j in range(100)],
    )
    yield Operation(
        "EXPIRE",
        MANY,
        {"pipe": 10_000},
        lambda i, _: ("EXPIRE", f"t:{i}", 900),
        before=lambda i: [("SET", f"t:{i}", text(i))],
    )


def counters() -> Iterator[Operation]:
    """With many connections, two that count the same key may get each other's answers."""
    script = (
        "local n = redis.call('incr', KEYS[1]) "
        "if n == 1 then redis.call('expire', KEYS[1], 900) end return n"
    )

    def multi(i: int, below: Below) -> list[Command]:
        key = f"r:{below(STRINGS)}"
        return [("MULTI",), ("INCR", key), ("EXPIRE", key, 900), ("EXEC",)]

    yield Operation(
        "INCR", MOST, WRITES, lambda i, below: ("INCR", f"n:{below(STRINGS)}"), ignores="order"
    )
    yield Operation("MULTI with INCR and EXPIRE", MANY, {"64": 6400}, multi, ignores="order")
    yield Operation(
        "script for one key",
        MANY,
        {"64": 6400},
        lambda i, below: ("EVAL", script, 1, f"q:{below(STRINGS)}"),
        ignores="order",
    )


def small_writes() -> Iterator[Operation]:
    yield Operation(
        "HSET, small",
        MOST,
        WRITES,
        lambda i, below: ("HSET", f"hw:{below(SMALLS)}", field(below(10)), text(i, 90)),
        ("hashes to change",),
    )
    yield Operation(
        "ZADD, small",
        MANY,
        {"pipe": 15_000},
        lambda i, below: ("ZADD", f"zw:{below(SMALLS)}", i, text(below(10))),
        ("zsets to change",),
    )


def queues() -> Iterator[Operation]:
    empty = (
        "local n = 0 while true do local id = redis.call('lpop', KEYS[1]) "
        "if not id then return n end redis.call('del', 'job:' .. id) n = n + 1 end"
    )

    def add_jobs(i: int) -> list[Command]:
        ids = [f"{i}-{j}" for j in range(2000)]
        return [
            *(("HSET", f"job:{j}", "data", text(i)) for j in ids),
            ("RPUSH", f"queue:{i}", *ids),
        ]

    def consume(i: int, _: Below) -> list[Command]:
        return [
            ("XADD", "xg", f"{i + 1}-0", "f", text(i)),
            ("XREADGROUP", "GROUP", "g", "c", "COUNT", 1, "STREAMS", "xg", ">"),
            ("XACK", "xg", "g", f"{i + 1}-0"),
        ]

    yield Operation(
        "LPUSH or RPOP, 20,000",
        MOST,
        {"64": 12_800},
        lambda i, _: ("RPOP", "lw20k") if i // 64 % 2 else ("LPUSH", "lw20k", text(0)),
        ("list to change",),
        ignores="order",
    )
    yield Operation(
        "XADD with MAXLEN",
        MANY,
        {"64": 12_800},
        lambda i, _: ("XADD", "xw", "MAXLEN", "~", 1000, "*", "f", text(i)),
        ignores="numbers",
    )
    yield Operation("XADD, XREADGROUP and XACK", SOME, {"1": 300}, consume, ("group",))
    yield Operation(
        "script deletes 2,000 jobs",
        SOME,
        {"1": 5},
        lambda i, _: ("EVAL", empty, 1, f"queue:{i}"),
        before=add_jobs,
    )


def larger_writes() -> Iterator[Operation]:
    def set_field(i: int, below: Below) -> Command:
        return ("HSET", "hw20k", field(below(20_000)), text(i, 90))

    def mostly_read(i: int, below: Below) -> Command:
        return ("HGET", "hw20k", field(20_000 + below(2000))) if i % 10 else set_field(i, below)

    yield Operation(
        "ZUNIONSTORE of 1,000 and 1,000",
        SOME,
        {"1": 50},
        lambda i, _: ("ZUNIONSTORE", "union", 2, "y1k", "z1k"),
        ("zsets 1,000",),
    )
    yield Operation("HSET, 20,000", MANY, {"64": 9600}, set_field, ("hash to change",))
    yield Operation(
        "nine HGETs to one HSET, 20,000", MANY, {"64": 16_000}, mostly_read, ("hash to change",)
    )
    yield Operation(
        "ZINCRBY, 20,000",
        MANY,
        {"64": 6400},
        lambda i, below: ("ZINCRBY", "zw20k", 1000, text(below(20_000))),
        ("zset to change",),
        ignores="order",
    )
    yield Operation(
        "SET of 100 KB", MANY, {"1": 250}, lambda i, _: ("SET", f"w100k:{i % 50}", text(i, 100_000))
    )
    yield Operation(
        "SET of 1 MiB", SOME, {"1": 50}, lambda i, _: ("SET", f"w1m:{i % 10}", text(i, 1 << 20))
    )


def loads(large: int) -> Iterator[Operation]:
    def load(command: str, key: str, kind: str, makes: str = "") -> Operation:
        what = f"{command} loads a large {kind}"
        return Operation(
            what, MANY, {"bulk": large}, lambda i, _: (command, key, *ITEM[command](i)), makes=makes
        )

    yield Operation(
        "SET loads new keys", MANY, {"bulk": large}, lambda i, _: ("SET", f"many:{i}", text(i))
    )
    yield load("RPUSH", "biglist", "list")
    yield load("HSET", "bighash", "hash", "large hash")
    yield load("ZADD", "bigzset", "zset", "large zset")


def large_collections(large: int) -> Iterator[Operation]:
    yield Operation(
        "HGET, large",
        MANY,
        BUSY_READS,
        lambda i, below: ("HGET", "bighash", field(below(large))),
        ("large hash",),
    )
    yield Operation(
        "ZRANK, large",
        SOME,
        {"64": 12_800},
        lambda i, below: ("ZRANK", "bigzset", text(below(large))),
        ("large zset",),
    )
    yield Operation(
        "HSET, large",
        MANY,
        {"64": 9600},
        lambda i, below: ("HSET", "bighash", field(below(large)), text(i, 90)),
        ("large hash",),
        writes=True,
    )
    yield Operation(
        "ZADD, large",
        MANY,
        {"1": 500, "64": 6400},
        lambda i, below: ("ZADD", "bigzset", below(10**6), text(below(large))),
        ("large zset",),
        writes=True,
    )


def all_rows(large: int) -> list[Row]:
    """In the order in which they run. A large collection has `large` items."""
    reads = [*string_reads(), *small_reads(), *whole_reads(), *range_reads()]
    messages = [publish(1, {"pipe": 20_000}), publish(50, {"1": 500})]
    writes = [*string_writes(), *counters(), *small_writes(), *queues(), *larger_writes()]
    writes = [replace(op, writes=True) for op in [*writes, *loads(large)]]
    operations = [*reads, *messages, *writes, *large_collections(large)]
    return [Row(op, shape) for op in operations for shape in op.counts]
