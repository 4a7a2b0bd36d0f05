"""`make bench-cold`: gets from a slow disk, and another client that reads cached keys meanwhile.

    python tests/bench/cold.py [--seconds 3] [--delay-us 1000]

Three nodes, three copies. A tenth of the data is in memory; each other read takes a millisecond,
and the disk performs any number of reads at once (slow_disk.c). Row by row, a client has more gets
of random keys in flight. The other client always has one get in flight, of a key in memory.
"""

import argparse
import contextlib
import os
import struct
import subprocess
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from rich.console import Console
from rich.table import Table

import dkv
from dkv import bench

SOURCE = Path(__file__).with_name("slow_disk.c")
KEYS, SIZE = 20_000, 1000
RECORD_BYTES = 1080  # a little more than a value needs in the log
CACHED_KEYS = KEYS // 12  # the keys were written roughly in order
IN_FLIGHT = (16, 64, 256, 1024)


@contextlib.contextmanager
def slow_disk(delay_us: int) -> Iterator[Path]:
    """Makes the disks of all nodes that are started inside slow.

    Returns the file that contains the number of reads.
    """
    with tempfile.TemporaryDirectory(prefix="dkv-cold-") as directory:
        library, count = Path(directory, "slow_disk.so"), Path(directory, "count")
        compiler = ["cc", "-std=c2x", "-D_GNU_SOURCE", "-O2", "-shared", "-fPIC"]
        subprocess.run([*compiler, "-o", library, SOURCE, "-ldl"], check=True)
        count.write_bytes(bytes(8))
        settings = {
            "LD_PRELOAD": str(library),
            "SLOW_DISK_US": str(delay_us),
            "SLOW_DISK_CACHED": str(KEYS // 10 * RECORD_BYTES),
            "SLOW_DISK_COUNT": str(count),
        }
        os.environ.update(settings)
        try:
            yield count
        finally:
            for name in settings:
                del os.environ[name]


class ReadRate:
    """Measures the disk reads per second while a load is measured."""

    def __init__(self, count: Path) -> None:
        self._count = count
        self._samples: list[tuple[float, int]] = []

    def note(self, phase: str, share: float, done: int) -> None:
        """A `bench.Progress`."""
        if phase == "measuring":
            (reads,) = struct.unpack("Q", self._count.read_bytes())
            self._samples.append((time.monotonic(), reads))

    def per_second(self) -> float:
        """The rate between the first and the last sample."""
        (began, before), (ended, after) = self._samples[0], self._samples[-1]
        return (after - before) / (ended - began)


def measure(cluster: dkv.Cluster, in_flight: int, seconds: float, count: Path) -> list[str]:
    """Measures both clients at the same time. Returns a row of the table."""
    addresses = list(cluster.addresses.values())
    reads = ReadRate(count)
    cold = bench.Workload(SIZE, in_flight, read_share=1, keys=KEYS)
    cached = bench.Workload(SIZE, 1, read_share=1, keys=CACHED_KEYS)
    with ThreadPoolExecutor(2) as executor:
        measured = executor.submit(
            bench.run, addresses, cold, seconds=seconds, fill=False, progress=reads.note
        )
        other = bench.run(addresses, cached, seconds=seconds, fill=False)
        result = measured.result()
    if result.errors or other.errors:
        raise SystemExit(f"some gets failed: {result.errors} {other.errors}")
    cpu_us = (result.nodes_cpu_s or 0) / (result.operations + other.operations) * 1e6
    return [
        f"{in_flight:,}",
        f"{result.per_second:,.0f}",
        f"{reads.per_second() / result.per_second:.2f}",
        f"{(result.reads.quantile_us(0.99) or 0) / 1000:.1f}",
        f"{cpu_us:.0f}",
        f"{other.per_second:,.0f}",
    ]


def main() -> None:
    """Measures all rows and prints the table."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--seconds", type=float, default=3.0)
    parser.add_argument("--delay-us", type=int, default=1000, help="time of a disk read")
    arguments = parser.parse_args()
    heads = ("gets in flight", "gets/s", "disk reads per get", "99 % within ms", "node CPU µs/get")
    table = Table(*heads, "cached gets/s of another client")
    limits: dkv.Limits = {"cache_memory": 1 << 20}
    with slow_disk(arguments.delay_us) as count, dkv.Cluster(3, 3, limits=limits) as cluster:
        fill = bench.Workload(SIZE, 1, read_share=1, keys=KEYS)
        bench.run(cluster.addresses.values(), fill, seconds=0.1, warmup=0)
        for in_flight in IN_FLIGHT:
            table.add_row(*measure(cluster, in_flight, arguments.seconds, count))
    Console().print(table)


if __name__ == "__main__":
    main()
