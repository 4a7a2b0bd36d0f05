"""Measures the CPU time and memory of `Ring.analyze`, beyond those of the table itself.

Fails if a million keys of a table take 2 s or 300 MB, or ten million ten times that. For a CSV
file, the time includes parsing, so only the memory is judged.
"""

import argparse
import multiprocessing
import re
import sys
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

import numpy as np

import dkv

SECONDS_MAX, MEGABYTES_MAX = 2, 300  # for a million keys
SOURCES = ("pandas", "polars", "csv")


def megabytes(field):
    return int(re.search(rf"{field}:\s*(\d+)", Path("/proc/self/status").read_text())[1]) * 1024e-6


def timed(call):
    began = time.process_time()
    return call(), time.process_time() - began


def measure(source, n, nodes, directory):
    random = np.random.default_rng(1)
    columns = {  # they stay alive, so that the analysis cannot reuse their memory
        "key": [f"tenant{i % 100}:user:{i}" for i in range(n)],
        "size": random.lognormal(6, 1.5, n).astype(int),
        "reads": n // np.arange(1, n + 1),
        "writes": random.poisson(1, n),
    }
    data = table = __import__("polars" if source == "csv" else source).DataFrame(columns)
    if source == "csv":
        table.write_csv(data := Path(directory) / "keys.csv")
    Path("/proc/self/clear_refs").write_text("5")  # resets the peak
    before = megabytes("VmRSS")
    report, seconds = timed(lambda: dkv.Ring(nodes).analyze(data))
    assert report.keys == n
    questions = (
        lambda: report.what_if(add=1),
        report.outage,
        lambda: report.capacity(disk="100GB", memory="8GB", growth=1e8 / n),
        report.placements,
    )
    times = [seconds, *(timed(question)[1] for question in questions)]
    return times, megabytes("VmHWM") - before


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--millions", type=int, nargs="+", default=[1, 10])
    parser.add_argument("--sources", choices=SOURCES, nargs="+", default=SOURCES)
    parser.add_argument("--nodes", type=int, default=12)
    options, has_failed = parser.parse_args(), False
    print(
        "| Keys | Source | `analyze` | `what_if` | `outage` | `capacity` | `placements` | Memory |"
    )
    print("|---" * 8 + "|")
    for millions in options.millions:
        for source in options.sources:
            with (
                tempfile.TemporaryDirectory() as directory,
                ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as process,
            ):
                job = process.submit(measure, source, millions * 10**6, options.nodes, directory)
                times, memory = job.result()
            cells = " | ".join(f"{seconds:.1f} s" for seconds in times)
            print(f"| {millions} million | {source} | {cells} | {memory:,.0f} MB |", flush=True)
            has_failed |= memory >= MEGABYTES_MAX * millions
            has_failed |= source != "csv" and times[0] >= SECONDS_MAX * millions
    return "over the limit of time or memory" if has_failed else 0


if __name__ == "__main__":
    sys.exit(main())
