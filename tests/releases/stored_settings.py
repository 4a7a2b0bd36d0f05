"""Caches, settings, functions and long values, for stored.py. Releases from 0.4.0 on."""

import math
import time
from typing import Any

import redis
from isolation import PATIENCE_S, BrokenError
from stored_types import MIB, TEN_YEARS_S, has_end

import dkv

HAS_SETTINGS = hasattr(dkv.Client, "set_cache")
EVENTS = "notify-keyspace-events"
LONG_DATABASE, CACHE = 2, 3  # they have no other keys
BUDGETS = {CACHE: MIB, 15: 64 * MIB}  # database 15 has far less, and must lose nothing
CACHED = "c" * (MIB // 16)
LONG = "".join(f"{i:01000}" for i in range(1100))  # only Redis clients can store over 1 MiB
LONG_KEY = "hash".ljust(16384, ".")
LIBRARY = """#!lua name=stored
redis.register_function('drop', function(keys) return redis.call('del', keys[1]) end)
redis.register_function{function_name='greet', description='äöü', flags={'no-writes'},
                        callback=function(keys, words) return 'hello ' .. words[1] end}
"""


def connect(member: "dkv.Member", database: int = 0) -> redis.Redis:
    """A Redis client of this node."""
    url = f"redis://{member.plain}/{database}"
    return redis.Redis.from_url(url, protocol=2, decode_responses=True, socket_timeout=PATIENCE_S)


def overfill_cache(port: redis.Redis, prefix: str, tolerance: float = 1) -> None:
    """Writes more than the budget, and waits until the nodes have evicted the excess."""
    fitting = math.ceil(BUDGETS[CACHE] // len(CACHED) * tolerance)
    for i in range(fitting + 2):
        port.set(f"{prefix} {i}", CACHED)
    deadline = time.monotonic() + PATIENCE_S
    while len(port.keys()) >= fitting:
        if time.monotonic() > deadline:
            raise BrokenError("the nodes evict nothing from a full cache")
        time.sleep(0.02)


def write(client: "dkv.Client") -> dict[str, Any]:
    """Stores caches, classes of events, a library and long values, and returns what to expect."""
    for database, budget in BUDGETS.items():
        client.set_cache(database, budget, force=True)
    with connect(client.ring.members[0], CACHE) as port:
        overfill_cache(port, "old")
        port.delete(*port.keys()[8:])  # so no later release has a reason to evict the rest
    with connect(client.ring.members[0], LONG_DATABASE) as port:
        port.set("string", LONG * 2, ex=TEN_YEARS_S)
        expected = {"end of the string": time.time() + TEN_YEARS_S}
        port.rpush("list", "short", LONG)
        port.hset(LONG_KEY, mapping={"long": LONG, "short": "value"})
        port.sadd("set", "short", LONG)
        port.zadd("zset", {"short": 1, LONG: 2})
        port.xadd("stream", {"long": LONG}, "1-1")
        port.config_set(EVENTS, "lK")  # with `expired`, the nodes would delete the expired keys
        port.function_load(LIBRARY)
        expected |= {"events": "lK", "libraries": port.function_list(withcode=True)}
    with connect(client.ring.members[0], CACHE) as port:
        expected["cached"] = sorted(port.keys())
    return expected | {"caches": [list(pair) for pair in BUDGETS.items()]}


def compare_cache(client: "dkv.Client", expected: dict[str, Any]) -> None:
    """The cache has its keys, and no evicted one has come back."""
    with connect(client.ring.members[0], CACHE) as port:
        keys = sorted(port.keys())
        if keys != expected["cached"] or set(port.mget(keys)) != {CACHED}:
            raise BrokenError(f"the cache has other keys or values: {keys}")


def compare_settings(client: "dkv.Client", expected: dict[str, Any]) -> None:
    """The cluster has the stored budgets and classes of events, and obeys them."""
    caches = [[one.database, one.size] for one in client.caches()]
    volatile = [one.database for one in client.caches() if getattr(one, "volatile", False)]
    if volatile != expected.get("volatile", []):
        raise BrokenError(f"the settings have the volatile caches {volatile}")
    with connect(client.ring.members[0], CACHE) as port, port.pubsub() as subscriber:
        events = port.config_get(EVENTS)[EVENTS]
        if (caches, events) != (expected["caches"], expected["events"]):
            raise BrokenError(f"the settings have the caches {caches} and the events {events!r}")
        overfill_cache(port, "new", 1.1)  # the nodes have just started
        subscriber.subscribe(f"__keyspace@{CACHE}__:list")
        subscriber.get_message(timeout=PATIENCE_S)
        port.rpush("list", "item")
        if (subscriber.get_message(timeout=PATIENCE_S) or {}).get("data") != "rpush":
            raise BrokenError("a push has caused no event")


def compare_functions(client: "dkv.Client", expected: dict[str, Any]) -> None:
    """Each node lists the stored libraries, and runs a function."""
    for member in client.ring.members:
        with connect(member) as port:
            if (found := port.function_list(withcode=True)) != expected["libraries"]:
                raise BrokenError(f"{member.id} has other libraries: {found}")
            if (answer := port.fcall_ro("greet", 0, "Ada")) != "hello Ada":
                raise BrokenError(f"a stored function answers {answer!r} at {member.id}")


def compare_long_values(client: "dkv.Client", expected: dict[str, Any]) -> None:
    """A string, and an item of each type, have all their pieces."""
    with connect(client.ring.members[-1], LONG_DATABASE) as port:
        is_whole = {
            "list": port.lrange("list", 0, -1) == ["short", LONG],
            "hash": port.hgetall(LONG_KEY) == {"long": LONG, "short": "value"},
            "set": port.smembers("set") == {"short", LONG},
            "zset": port.zrange("zset", 0, -1, withscores=True) == [("short", 1), (LONG, 2)],
            "stream": port.xrange("stream") == [("1-1", {"long": LONG})],
        }
        if (end := expected["end of the string"]) > time.time():
            is_whole["string"] = port.get("string") == LONG * 2
            is_whole["expiry time"] = has_end(lambda: port.ttl("string"), end)
    if wrong := [name for name in is_whole if not is_whole[name]]:
        raise BrokenError(f"long values are missing, or have changed: {wrong}")
