"""What client tracking costs: the CPU time of three nodes, and the delay of a notice."""

import statistics
import subprocess
import time
from pathlib import Path

import redis

import dkv

SETS, READS, ROUNDS = 50_000, 10_000, 3


def cpu_us(cluster: dkv.Cluster) -> float:
    tasks = [Path(f"/proc/{cluster.pid(node)}/task") for node in cluster.nodes]
    files = [file for folder in tasks for file in folder.glob("*/schedstat")]
    return sum(int(file.read_text().split()[0]) for file in files) / 1000


def measure(followers: int) -> tuple[float, float, float]:
    """Microseconds of CPU time for a SET and for a GET, and from a SET's start to its notice."""
    with dkv.Cluster(3) as cluster:
        ports = [cluster.plain_address(node).rpartition(":")[2] for node in cluster.nodes]
        links = [redis.Connection("127.0.0.1", int(port), protocol=3) for port in ports]
        for link in links[:followers]:
            link.send_command("CLIENT", "TRACKING", "ON")
            link.read_response()
        reader, writer, _ = links
        began = cpu_us(cluster)
        load = f"redis-benchmark -h 127.0.0.1 -p {ports[1]} -t set -r 1000000 -n {SETS}"
        subprocess.run(load.split(), check=True, capture_output=True)
        set_us = (cpu_us(cluster) - began) / SETS
        with cluster.client() as client:
            client.put_many({str(key): b"value" for key in range(READS)})
        began = cpu_us(cluster)
        for first in range(0, READS, 50):
            gets = [("GET", key) for key in range(first, first + 50)]
            reader.send_packed_command(reader.pack_commands(gets))
            for _ in gets:
                reader.read_response()
        get_us = (cpu_us(cluster) - began) / READS
        delays = []
        for key in range(100 if followers else 0):
            began = time.perf_counter()
            writer.send_command("SET", key, "new")
            reader.read_response(push_request=True)
            delays.append((time.perf_counter() - began) * 1e6)
            writer.read_response()
        return set_us, get_us, statistics.median(delays or [0])


if __name__ == "__main__":
    rounds = [{n: measure(n) for n in (0, 1, 3)} for _ in range(ROUNDS)]
    print("nodes with tracking clients, µs per SET, µs per GET, µs until a notice")
    for n in rounds[0]:
        columns = zip(*(each[n] for each in rounds), strict=True)
        print(n, *(f"{statistics.median(column):.1f}" for column in columns), sep="\t")
