"""Measures the event `expired` with three nodes: its delay, and keys that end at once."""

import argparse
import itertools
import os
import statistics
import time
from pathlib import Path

import redis

import dkv


def cpu_s(cluster: dkv.Cluster) -> float:
    """The CPU time of all nodes."""
    stats = [Path(f"/proc/{cluster.pid(node)}/stat").read_text() for node in cluster]
    ticks = sum(int(n) for stat in stats for n in stat.rpartition(")")[2].split()[11:13])
    return ticks / os.sysconf("SC_CLK_TCK")


def delay(writer: redis.Redis, events: dkv.events.Events) -> str:
    delays = []
    for i in range(15):
        end_ms = int(time.time() * 1000) + 200
        writer.set(f"single {i}", "value", pxat=end_ms)
        assert next(events).name == "expired"
        delays.append(time.time() * 1000 - end_ms)
    return f"median {statistics.median(delays):.0f} ms, at most {max(delays):.0f} ms"


def burst(cluster: dkv.Cluster, writer: redis.Redis, events: dkv.events.Events, count: int) -> str:
    end = int(time.time()) + 3 + count // 5000
    for first in range(0, count, 1000):
        with writer.pipeline(transaction=False) as pipeline:
            for i in range(first, min(first + 1000, count)):
                pipeline.set(f"key {i}", bytes(100), exat=end)
            pipeline.execute()
    time.sleep(end - time.time())
    before = cpu_s(cluster)
    assert len(set(itertools.islice(events, count))) == count and not events.gaps
    each_us = (cpu_s(cluster) - before) / count * 1e6
    return f"{time.time() - end:.1f} s, {each_us:.0f} µs of CPU time for each, in all nodes"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--keys", type=int, default=100_000)
    count = parser.parse_args().keys
    for victim in None, "n1", "n2", "n3":
        with dkv.Cluster(3) as cluster, cluster.client() as client:
            client.enable_events("expired")
            if victim:
                cluster.kill(victim)
            url = f"redis://{cluster.plain_address('n2' if victim == 'n1' else 'n1')}"
            with redis.Redis.from_url(url) as writer, client.events(timeout=60) as events:
                print(f"delay, {victim or 'no node'} is down:", delay(writer, events))
                if not victim:
                    print(f"{count:,} keys at once:", burst(cluster, writer, events, count))


if __name__ == "__main__":
    main()
