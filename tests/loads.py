"""Many values, each different from all others, for the tests of sizes."""

import random
import zlib
from concurrent.futures import ThreadPoolExecutor

MIB = 1 << 20
_NOISE = random.Random(1).randbytes(MIB + (1 << 16))


def values(prefix, size, count):
    """They don't compress, and are at most 1 MiB."""
    starts = {(key := f"{prefix}{i}"): zlib.crc32(key.encode()) % (1 << 16) for i in range(count)}
    return {key: _NOISE[start : start + size] for key, start in starts.items()}


def differing(items, found):
    """The keys that did not get their values. A failed assertion should not print the values."""
    return [key for key, value in zip(items, found, strict=True) if value != items[key]]


def shared_out(items, ways):
    """Parts of a dict."""
    pairs = list(items.items())
    return [dict(pairs[i::ways]) for i in range(ways)]


def in_threads(work, items, threads):
    """Each thread works on its own part of the items. Returns all their results in one list."""
    with ThreadPoolExecutor(threads) as pool:
        return [one for part in pool.map(work, shared_out(items, threads)) for one in part]


def slow_down(cluster):
    """The disk of n1 then takes up to 50 ms for each job, and 40 ms for a MiB."""
    cluster.slow_disk("n1", latency=0.05, bytes_per_second=25 * MIB)
