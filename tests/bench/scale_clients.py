"""The Python clients of `make bench-scale`. They count and stop like scale_load.c.

scale_clients.py COUNTS put|get|BullMQ IN_FLIGHT KEYS ADDRESS...
"""

import os
import signal
import sys
import tempfile
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from slow_motion import shared_numbers

from dkv import _net, bench
from dkv._bench.generators import Job
from dkv._client.addresses import target

SUCCEEDED, FAILED = range(2)
VALUE_BYTES = 100
SLICE_MS = 4
WORKERS = 4

stops = threading.Event()


def run_own_clients(counts: memoryview, workload: bench.Workload, addresses: list[str]) -> None:
    """Runs one client for each node, as if each had a machine of its own."""
    job = Job(target(addresses[0], None, None, None), workload, 0, 0)
    if workload.read_share:
        job.fill(lambda *_: None)
    loads, lock = [], threading.Lock()
    for i in range(len(addresses)):
        os.environ["SLOW_MOTION_BOOT"] = str(uuid.uuid4())
        loads.append(job.load(job.open(), workload.outstanding, i + 1))

    def drive(load: _net.Load) -> None:
        while not stops.is_set():
            load.run(SLICE_MS)
            done, wrong, errors, *_ = load.result()
            load.reset()
            failed = wrong + sum(errors.values())
            with lock:
                counts[SUCCEEDED] += done - failed
                counts[FAILED] += failed

    with ThreadPoolExecutor(len(loads)) as threads:
        list(threads.map(drive, loads))


def run_queue(counts: memoryview, library: str, in_flight: int, addresses: list[str]) -> None:
    """Runs one queue with a producer and workers. Each job must run exactly once."""
    sys.path.append(str(Path(__file__).resolve().parents[1]))
    import task_queues

    del os.environ["LD_PRELOAD"]  # it does not cover the ways in which Node.js waits
    with (
        tempfile.TemporaryDirectory() as directory,
        task_queues.Queue(library, directory, addresses[0]) as queue,
    ):
        for i in range(WORKERS):
            queue.start_worker(addresses[-1 - i % len(addresses)])
        while not stops.is_set():
            while queue.added < len(queue.finished) + in_flight:
                queue.add(1)
            queue.wait_finished(len(queue.finished) + 1)
            counts[SUCCEEDED] = len(queue.finished)
        queue.wait_finished()
        counts[FAILED] = sum(times != 1 for times in queue.finished.values())


def main(path: str, name: str, in_flight: str, keys: str, *addresses: str) -> None:
    signal.signal(signal.SIGTERM, lambda *_: stops.set())
    counts = shared_numbers(Path(path))
    if name not in ("put", "get"):
        run_queue(counts, name, int(in_flight), list(addresses))
        return
    workload = bench.Workload(
        size=VALUE_BYTES,
        outstanding=int(in_flight) // len(addresses),
        keys=int(keys),
        read_share=float(name == "get"),
        timeout=20,
    )
    run_own_clients(counts, workload, list(addresses))


if __name__ == "__main__":
    main(*sys.argv[1:])
