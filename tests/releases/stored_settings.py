"""Settings, functions and long values, for stored.py. Releases have them from 0.4.0 on."""

from typing import Any

import redis
from isolation import PATIENCE_S, BrokenError

import dkv

HAS_SETTINGS = hasattr(dkv.Client, "set_cache")
EVENTS = "notify-keyspace-events"
CACHE, BUDGET = 15, 64 << 20  # far more than that database has
LONG_DATABASE = 2  # has no other keys
LONG = "".join(f"{i:01000}" for i in range(2500))  # only Redis clients can store that much
LIBRARY = """#!lua name=stored
redis.register_function('drop', function(keys) return redis.call('del', keys[1]) end)
redis.register_function{function_name='greet', description='äöü', flags={'no-writes'},
                        callback=function(keys, words) return 'hello ' .. words[1] end}
"""


def connect(member: "dkv.Member", database: int = 0) -> redis.Redis:
    """A Redis client of this node."""
    url = f"redis://{member.plain}/{database}"
    return redis.Redis.from_url(url, protocol=2, decode_responses=True, socket_timeout=PATIENCE_S)


def write(client: "dkv.Client") -> dict[str, Any]:
    """Stores a budget, classes of events, a library and long values, and returns what to expect."""
    client.set_cache(CACHE, BUDGET, force=True)
    with connect(client.ring.members[0], LONG_DATABASE) as port:
        port.set("string", LONG)
        port.rpush("list", "short", LONG)
        port.config_set(EVENTS, "lK")  # with `expired`, the nodes would delete the expired keys
        port.function_load(LIBRARY)
        libraries = port.function_list(withcode=True)
    return {"caches": [[CACHE, BUDGET]], "events": "lK", "libraries": libraries}


def compare_settings(client: "dkv.Client", expected: dict[str, Any]) -> None:
    """The cluster has the stored budgets and classes of events."""
    caches = [[one.database, one.size] for one in client.caches()]
    with connect(client.ring.members[0]) as port:
        events = port.config_get(EVENTS)[EVENTS]
    if (caches, events) != (expected["caches"], expected["events"]):
        raise BrokenError(f"the settings have the caches {caches} and the events {events!r}")


def compare_functions(client: "dkv.Client", expected: dict[str, Any]) -> None:
    """Each node lists the stored libraries, and runs a function."""
    for member in client.ring.members:
        with connect(member) as port:
            if (found := port.function_list(withcode=True)) != expected["libraries"]:
                raise BrokenError(f"{member.id} has other libraries: {found}")
            if (answer := port.fcall_ro("greet", 0, "Ada")) != "hello Ada":
                raise BrokenError(f"a stored function answers {answer!r} at {member.id}")


def compare_long_values(client: "dkv.Client") -> None:
    """A string and an item have all their pieces."""
    with connect(client.ring.members[-1], LONG_DATABASE) as port:
        if port.get("string") != LONG or port.lrange("list", 0, -1) != ["short", LONG]:
            raise BrokenError("a long value is missing, or has changed")
