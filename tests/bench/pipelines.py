"""The CPU time of dkv's client and of redis-py for a pipeline of 2,000 small hashes."""

import statistics
import time

import redis

import dkv

ROWS = {f"user:{i}": {"name": f"user {i}", "city": "Oslo", "visits": i} for i in range(2000)}
RUNS = 9


def with_dkv(client):
    with client.pipeline() as pipe:
        for key, row in ROWS.items():
            pipe.hash(key).update(row)


def with_redis(client):
    with client.pipeline(transaction=False) as pipe:
        for key, row in ROWS.items():
            pipe.hset(key, mapping=row)
        pipe.execute()


def cpu_ms(write, client):
    began = time.process_time()
    write(client)
    return (time.process_time() - began) * 1000


if __name__ == "__main__":
    with (
        dkv.Cluster(3) as cluster,
        cluster.client(timeout=60) as ours,
        redis.from_url(f"redis://{cluster.plain_address('n1')}", socket_timeout=60) as theirs,
    ):
        runs = [(cpu_ms(with_dkv, ours), cpu_ms(with_redis, theirs)) for _ in range(RUNS)]
    for name, times in zip(("dkv", "redis-py"), zip(*runs, strict=True), strict=True):
        print(f"{name}: {statistics.median(times):.1f} ms")
