"""`make bench-worst-day`: how long large requests take, and how long other keys wait meanwhile.

    python tests/bench/worst_day.py

Three nodes have their default settings. Redis is one server that keeps nothing on disk.
"""

import multiprocessing
import os
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import redis

import dkv

ROOT = Path(__file__).resolve().parents[2]
sys.path += [str(ROOT / "tests"), str(ROOT / "tests/redis")]
import real_redis  # noqa: E402
from test_large_requests import DRAIN, MOVE_DUE, distinct, fill  # noqa: E402


def connect(address):
    return redis.Redis.from_url(f"redis://{address}", socket_timeout=200)


def probe(addresses, stop, longest):
    clients = [connect(address) for address in addresses]
    while not stop.wait(0.005):
        for i, client in enumerate(clients):
            began = time.monotonic()
            client.incr(f"other:{i}")
            longest.value = max(longest.value, time.monotonic() - began)


def measure(addresses, name, work):
    """Another process increments other keys through all nodes."""
    spawn = multiprocessing.get_context("spawn")
    stop, longest = spawn.Event(), spawn.Value("d", 0)
    prober = spawn.Process(target=probe, args=(addresses, stop, longest), daemon=True)
    prober.start()
    while not longest.value and prober.is_alive():
        time.sleep(0.01)
    began = time.monotonic()
    work()
    seconds = time.monotonic() - began
    stop.set()
    prober.join()
    print(f"  {name}: {seconds:.1f} s; other keys waited up to {longest.value:.2f} s")


def move_with_eight_workers(addresses):
    def work(number):
        client = connect(addresses[number % len(addresses)])
        for _ in range(20):
            client.eval(MOVE_DUE, 2, "later", "ready", "+inf")
            client.lpop("ready")

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(work, range(8)))


def measure_all(addresses):
    client = connect(addresses[0])
    fill(client, "zset", "later", [distinct(i) for i in range(100_000)])
    measure(addresses, "move 100,000 jobs", lambda: move_with_eight_workers(addresses))
    measure(addresses, "read them", lambda: client.lrange("ready", 0, -1))
    for first in range(0, 20_000, 500):
        client.mset({f"job:{i}": bytes(200) for i in range(first, first + 500)})
    client.rpush("waiting", *range(20_000))
    measure(addresses, "delete 20,000 jobs", lambda: client.eval(DRAIN, 1, "waiting"))
    value = os.urandom(64 << 20)
    measure(addresses, "SET 64 MiB", lambda: client.set("long", value))
    measure(addresses, "GET it", lambda: client.get("long"))


def main():
    with tempfile.TemporaryDirectory(prefix="dkv-bench-", dir=ROOT / "build") as name:
        print("dkv")
        with dkv.Cluster(3, directory=Path(name, "nodes")) as cluster:
            measure_all([cluster.plain_address(node) for node in cluster.nodes])
        print("Redis")
        with real_redis.running(Path(name)) as port:
            measure_all([f"127.0.0.1:{port}"])


if __name__ == "__main__":
    main()
