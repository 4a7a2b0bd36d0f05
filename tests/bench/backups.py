"""What snapshots cost the clients that write, and how an export grows with the number of keys."""

import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import dkv
from dkv import bench

TURNS = 3
TURN_S = 2
PAUSE_S = 0.05  # between two snapshots
KEYS = (50_000, 500_000)

# The peak that a parent gets from `wait4` can be its own, so the command reports it.
EXPORT = """
import atexit, pathlib, re
from dkv.cli import main
status = pathlib.Path("/proc/self/status")
atexit.register(lambda: print(re.search(r"VmHWM:\\s+(\\d+)", status.read_text())[1]))
main()
"""


def put(client):
    """Writes at level "all"."""
    client.put("key", bytes(100))


def transaction(client):
    """Changes two keys."""

    def transfer(tx):
        a, b = tx.get_many(["a", "b"])
        tx.put("a", int(a) - 1)
        tx.put("b", int(b) + 1)

    client.transaction(transfer)


def longest_s(call, client, end):
    """Repeats a call until `end`."""
    longest = 0.0
    while (start := time.monotonic()) < end:
        call(client)
        longest = max(longest, time.monotonic() - start)
    return longest


def waits(directory):
    """One client puts and one runs transactions. Turns with and without snapshots alternate."""
    figures = {"snapshots taken": 0}
    with (
        dkv.Cluster(3, directory=directory) as cluster,
        cluster.client() as control,
        cluster.client() as first,
        cluster.client() as second,
        ThreadPoolExecutor(2) as pool,
    ):
        control.put_many({"a": 0, "b": 0})
        clients = {put: first, transaction: second}
        for call, client in clients.items():  # opens the connections
            call(client)
        for kind in ("without", "with") * TURNS:
            end = time.monotonic() + TURN_S
            running = {call: pool.submit(longest_s, call, clients[call], end) for call in clients}
            while kind == "with" and time.monotonic() < end:
                with control.snapshot():
                    figures["snapshots taken"] += 1
                    time.sleep(PAUSE_S)
            for call, longest in running.items():
                label = f"longest {call.__name__} {kind} snapshots, ms"
                figures[label] = max(figures.get(label, 0), 1000 * longest.result())
    return figures


def exports(directory):
    """Runs `dkv export` for values of 100 bytes. The time includes the start of Python."""
    figures = {}
    with dkv.Cluster(3, directory=directory / "cluster") as cluster:
        command = [sys.executable, "-c", EXPORT, "export", directory / "backup", "--snapshot"]
        command += ["--connect", cluster.address("n1")]
        for keys in KEYS:
            load = bench.Workload(size=100, keys=keys, read_share=1)
            bench.run(cluster.addresses.values(), load, seconds=0.1, warmup=0)
            start = time.monotonic()
            done = subprocess.run(command, capture_output=True, text=True)
            figures[f"export of {keys:,} keys, s"] = time.monotonic() - start
            assert done.stderr == f"{keys:,} keys exported\n", done.stderr
            figures[f"export of {keys:,} keys, peak of the client, MiB"] = int(done.stdout) / 1024
    return figures


def backups(directory):
    """All figures."""
    return waits(directory / "waits") | exports(directory / "exports")
