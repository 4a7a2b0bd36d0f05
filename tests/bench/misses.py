"""The miss rate of a cache under a Zipf load, next to Redis's allkeys-lru.

    python tests/bench/misses.py [--keys 20000] [--cached 2000] [--reads 100000] [--rate 5000]

A client reads keys, and writes those that it misses. Both servers get the same keys at the same
pace. Redis's maxmemory is adjusted during the warm-up until it holds as many keys as dkv did.
"""

import argparse
import random
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

import redis

import dkv

sys.path.append(str(Path(__file__).resolve().parents[1]))
import real_redis

DEPTH = 50  # commands in one pipeline
VALUE = bytes(1000)
EXPONENT = 0.99  # as in YCSB
WARM_UP = 0.3  # of the reads


def run(
    client: redis.Redis, keys: list[int], rate: int, adjust: Callable[[], object] = lambda: None
) -> tuple[float, float]:
    """Returns the share of misses after the warm-up, and the mean number of cached keys."""
    began, misses, sizes = time.monotonic(), [], []
    for first in range(0, len(keys), DEPTH):
        time.sleep(max(0, began + first / rate - time.monotonic()))
        some = keys[first : first + DEPTH]
        missed = [key for key, value in zip(some, client.mget(some), strict=True) if not value]
        with client.pipeline(transaction=False) as pipeline:
            for key in missed:
                pipeline.set(key, VALUE)
            pipeline.execute()
        if first < WARM_UP * len(keys):
            adjust()
            continue
        misses.append(len(missed) / len(some))
        if len(misses) % 100 == 1:
            sizes.append(client.dbsize())
    return statistics.mean(misses), statistics.mean(sizes)


def fit(client: redis.Redis, n_keys: float) -> None:
    """Lets Redis hold about so many keys."""
    lacking = int((n_keys - client.dbsize()) * len(VALUE))
    client.config_set("maxmemory", client.info("memory")["used_memory"] + lacking)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--keys", type=int, default=20_000)
    parser.add_argument("--cached", type=int, default=2000, help="about so many keys fit")
    parser.add_argument("--reads", type=int, default=100_000)
    parser.add_argument("--rate", type=int, default=5000, help="reads a second, at most")
    options = parser.parse_args()
    weights = [(rank + 1) ** -EXPONENT for rank in range(options.keys)]
    keys = random.Random(1).choices(range(options.keys), weights, k=options.reads)
    print("| Server | Cached keys | Misses |\n|---|---|---|")
    with dkv.Cluster(3) as cluster, cluster.client() as admin:
        admin.set_cache(0, options.cached * len(VALUE))
        with redis.Redis.from_url(f"redis://{cluster.plain_address('n1')}") as client:
            misses, n_keys = run(client, keys, options.rate)
    print(f"| dkv, three nodes | {n_keys:,.0f} | {100 * misses:.1f} % |", flush=True)
    with (
        tempfile.TemporaryDirectory() as directory,
        real_redis.running(Path(directory), "--maxmemory-policy", "allkeys-lru") as port,
        redis.Redis("127.0.0.1", port) as client,
    ):
        misses, held = run(client, keys, options.rate, lambda: fit(client, n_keys))
        print(f"| Redis {client.info()['redis_version']} | {held:,.0f} | {100 * misses:.1f} % |")


if __name__ == "__main__":
    main()
