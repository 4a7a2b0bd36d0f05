"""A hash and sorted sets with many items, for stored_teams.py. Releases from 0.6.0 on.

They grow in random order, and then lose and change items, so their pages are filled unevenly.
"""

import hashlib
import itertools
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import redis
import stored_log
from isolation import BrokenError
from stored_fields import END_MS, NEVER

COUNT, BATCH = 30_000, 10_000
HASH, SCORED, LEXICAL = KEYS = "large hash", "large zset", "large zset with one score"
NAMES = [f"item {i:05}".ljust(12 + i % 60, ".") for i in range(COUNT)]
DELETED = {*NAMES[5000:9000], *NAMES[::7]}
CHANGED = [name for name in NAMES[::11] if name not in DELETED]
EXPIRING = {name for name in NAMES[::13] if name not in DELETED}
FIRST_FIELDS = {name: f"{i}" * (20_000 if i % 5000 == 1 else 1) for i, name in enumerate(NAMES)}
FIRST_SCORES = {name: (i * 7919 % 3001 - 1500) / 3 for i, name in enumerate(NAMES)}  # with ties
NEW_FIELDS = dict.fromkeys(CHANGED, "")
NEW_SCORES = dict(zip(CHANGED, itertools.cycle([float("-inf"), 0.1, 1e300, float("inf")])))


def remaining(items: dict[str, Any]) -> dict[str, Any]:
    """Without the deleted items."""
    return {name: value for name, value in items.items() if name not in DELETED}


def write(port: redis.Redis) -> None:
    """Stores the three keys."""
    shuffled = sorted(NAMES, key=lambda name: hashlib.sha256(name.encode()).digest())
    for start in range(0, COUNT, BATCH):
        names = shuffled[start : start + BATCH]
        port.hset(HASH, mapping={name: FIRST_FIELDS[name] for name in names})
        port.zadd(SCORED, {name: FIRST_SCORES[name] for name in names})
        port.zadd(LEXICAL, dict.fromkeys(names, 0))
    port.hdel(HASH, *DELETED)
    for key in (SCORED, LEXICAL):
        port.zrem(key, *DELETED)
    port.hset(HASH, mapping=NEW_FIELDS)
    port.hpexpireat(HASH, END_MS, *EXPIRING)
    port.zadd(SCORED, NEW_SCORES)


def hash_answers(port: redis.Redis, fields: dict[str, str]) -> Iterator[tuple[str, bool]]:
    """Whether each way to read the hash finds these fields."""
    some = NAMES[::29]
    ends = [END_MS if name in EXPIRING else NEVER if name in fields else -2 for name in some]
    yield "HLEN", port.hlen(HASH) == len(fields)
    yield "HGETALL", port.hgetall(HASH) == fields
    yield "HSCAN", dict(port.hscan_iter(HASH, count=5000)) == fields
    yield "HMGET", port.hmget(HASH, some) == [fields.get(name) for name in some]
    yield "HPEXPIRETIME", port.hpexpiretime(HASH, *some) == ends


def zset_answers(port: redis.Redis, scores: dict[str, float]) -> Iterator[tuple[str, bool]]:
    """The same for the sorted set. Ranks and counts rely on the numbers in inner pages."""
    rows = sorted(scores.items(), key=lambda row: row[::-1])
    some, ranks = NAMES[::29], range(0, len(rows), 997)
    between = [name for name, score in rows if -10 < score <= 25]
    yield "ZCARD", port.zcard(SCORED) == len(rows)
    yield "ZRANGE", port.zrange(SCORED, 0, -1, withscores=True) == rows
    yield "ZREVRANGE", port.zrevrange(SCORED, 9000, 9099, True) == rows[::-1][9000:9100]
    yield "ZSCAN", dict(port.zscan_iter(SCORED, count=5000)) == scores
    yield "ZMSCORE", port.zmscore(SCORED, some) == [scores.get(name) for name in some]
    yield "ZRANK", [port.zrank(SCORED, rows[rank][0]) for rank in ranks] == [*ranks]
    yield "ZRANGEBYSCORE", port.zrangebyscore(SCORED, "(-10", 25) == between
    yield "ZCOUNT", port.zcount(SCORED, "(-10", 25) == len(between)


def answers(
    port: redis.Redis, fields: dict[str, str], scores: dict[str, float]
) -> Iterator[tuple[str, bool]]:
    """The same for all three keys."""
    yield from hash_answers(port, fields)
    yield from zset_answers(port, scores)
    names = [name for name in remaining(FIRST_SCORES) if "item 04" <= name < "item 21"]
    yield "ZRANGEBYLEX", port.zrangebylex(LEXICAL, "[item 04", "(item 21") == names
    yield "ZLEXCOUNT", port.zlexcount(LEXICAL, "-", "+") == COUNT - len(DELETED)


def compare(port: redis.Redis, *, then_change: bool = False) -> None:
    """The keys are whole. With `then_change`, they are also right after changes all over them."""
    fields, scores = remaining(FIRST_FIELDS | NEW_FIELDS), remaining(FIRST_SCORES | NEW_SCORES)
    wrong = [name for name, is_right in answers(port, fields, scores) if not is_right]
    if then_change:
        added = sorted(DELETED)[::5]
        removed = {*NAMES[15_000:18_000]} - DELETED - EXPIRING
        port.hset(HASH, mapping=dict.fromkeys(added, "back"))
        port.hdel(HASH, *removed)
        port.zadd(SCORED, dict.fromkeys(added, 7))
        port.zrem(SCORED, *removed)
        fields |= dict.fromkeys(added, "back")
        scores |= dict.fromkeys(added, 7)
        for name in removed:
            del fields[name], scores[name]
        found = answers(port, fields, scores)
        wrong += [f"{name} after changes" for name, is_right in found if not is_right]
    if wrong:
        raise BrokenError(f"large collections give wrong answers to {wrong}")


def check_files(cluster: Path) -> None:
    """The stopped nodes have all three keys as trees with inner pages."""
    stores = (stored_log.newest_records(meta.parent) for meta in cluster.glob("*/meta"))
    roots = (one for store in stores for one in store if one.type in stored_log.ROOTS)
    deep = {one.key.decode() for one in roots if stored_log.height_of(one.value) > 1}
    if lacking := {*KEYS} - deep:
        raise BrokenError(f"the files have no inner pages of {sorted(lacking)}")
