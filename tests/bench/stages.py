"""`make bench-stages`: splits the CPU time of a put and of a get into stages.

    python tests/bench/stages.py [--outstanding 64] [--size 1000] [--seconds 5]

Three nodes and a client run a load as in `dkv bench`, while Linux's perf samples the call stacks of
these processes (event cpu-clock, 2,000 times a second). Each sample is assigned to a stage: kernel
functions by their system call, other functions by their library or their folder in csrc/. The table
shows the share of each stage in the samples, multiplied by the CPU time of an operation as the
kernel has measured it. You need the right to use perf.
"""

import argparse
import os
import re
import subprocess
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from rich.console import Console
from rich.table import Table

import dkv
from dkv import bench

ROOT = Path(__file__).resolve().parents[2]
OBJECTS = ROOT / "build" / "release"
FREQUENCY = 1999

# Kernel functions: the first pattern found in the call stack decides.
KERNEL = (
    ("page faults", "asm_exc_page_fault"),
    ("fdatasync", "sys_fdatasync|sys_fsync"),
    ("log: append", "sys_pwrite|sys_ftruncate|sys_unlink|sys_openat"),
    ("log: read", "preadv|sys_pread"),
    ("kernel: TCP send", "sys_sendmsg|sys_sendto"),
    ("kernel: TCP receive", "sys_recvmsg|sys_recvfrom"),
    ("kernel: wait, wake", "sys_epoll_wait|sys_futex|sys_write|sys_read|schedule"),
)
# Functions in these libraries.
LIBRARIES = (
    ("gRPC", "libgrpc|libgpr|libabsl|libaddress|libupb|libstdc"),
    ("encode, decode", "libprotobuf-c"),
    ("hash of the key", "libcrypto"),
)
# Functions by name. XXH3 is compiled into csrc/common/base; the others are not in csrc/.
CHECKSUM = "^XXH"
NAMES = (
    ("gRPC", "^(grpc_|gpr_|absl::|std::|upb_|tcp_|tcp|combiner|pollset|cq_|call_)|::"),
    ("encode, decode", "^protobuf_c|_pack$|_unpack$|required_field|parse_|scan_"),
    (
        "malloc, memcpy",
        "malloc|calloc|realloc|^_*free|^cfree|unlink_chunk|mem(cpy|move|set|cmp)|munmap",
    ),
)
CLONE = r"\.(constprop|part|isra|cold).*"  # suffixes that compilers add to function names
FOLDERS = {
    "wire": "encode, decode",
    "gen": "encode, decode",
    "store": "store",
    "node": "node logic",
    "pubsub": "node logic",
    "replica": "node logic",
    "heal": "node logic",
    "coordinator": "node logic",
    "transaction": "node logic",
    "watch": "node logic",
    "member": "node logic",
    "model": "node logic",
    "ring": "node logic",
    "base": "node logic",
    "rpc": "rpc, host",
    "host": "rpc, host",
    "plain": "rpc, host",
    "redis": "rpc, host",
    "stats": "rpc, host",
    "server": "rpc, host",
    "client": "client",
    "py": "client",
}


def folders_of_functions():
    """Maps each function's name to its folder in csrc/."""
    found = {}
    for path in OBJECTS.rglob("*.o"):
        done = subprocess.run(
            ["nm", "--defined-only", path], capture_output=True, text=True, check=True
        )
        for line in done.stdout.splitlines():
            _, kind, name = line.split()[-3:]
            if kind in "tT":
                found.setdefault(re.sub(CLONE, "", name), path.parent.name)
    return found


def stage_of(frames, functions):
    """Returns the stage of one sample. `frames` are pairs (function, library), innermost first."""
    name, library = frames[0]
    if "kernel" in library or "vmlinux" in library or library == "[unknown]":
        stack = " ".join(frame for frame, _ in frames)
        return next((stage for stage, names in KERNEL if re.search(names, stack)), "kernel: other")
    for stage, names in LIBRARIES:
        if re.search(names, library):
            return stage
    if re.search(CHECKSUM, name):
        return "checksum"
    folder = functions.get(re.sub(CLONE, "", name))
    if folder in FOLDERS:
        return FOLDERS[folder]
    for stage, names in NAMES:
        if re.search(names, name):
            return stage
    return "other"


def stages(data, functions):
    """Counts the samples by (process id, stage)."""
    script = subprocess.run(
        ["perf", "script", "-i", data, "-F", "pid,ip,sym,dso"],
        capture_output=True,
        text=True,
        check=True,
    )
    found = Counter()
    for sample in script.stdout.split("\n\n"):
        lines = sample.strip().splitlines()
        if len(lines) < 2:
            continue
        frames = []
        for line in lines[1:]:
            _, name, library = re.fullmatch(r"\s*(\S+)\s+(.*?)\s+\((.*)\)", line).groups()
            frames.append((name, library))
        found[int(lines[0].split()[0]), stage_of(frames, functions)] += 1
    return found


def sample(addresses, workload, seconds, functions):
    """Runs a load; returns its result and the samples by stage of the client and of the nodes."""
    with ThreadPoolExecutor(1) as executor, tempfile.TemporaryDirectory() as scratch:
        running = executor.submit(bench.run, addresses, workload, seconds=seconds + 1)
        nodes = bench.local_pids(addresses)
        time.sleep(2)  # until the keys are stored and the load has warmed up
        data = Path(scratch) / "perf.data"
        pids = ",".join(map(str, [*nodes, os.getpid()]))
        command = ["perf", "record", "-q", "-F", str(FREQUENCY), "-e", "cpu-clock", "-g"]
        command += ["-o", data, "-p", pids, "--", "sleep", str(seconds - 1)]
        done = subprocess.run(command, capture_output=True, text=True)
        if done.returncode != 0:
            sys.exit(done.stderr)
        result = running.result()
        client, servers = Counter(), Counter()
        for (pid, stage), count in stages(data, functions).items():
            (servers if pid in nodes else client)[stage] += count
    return result, client, servers


def main():
    """Measures puts and gets and prints the table."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--outstanding", type=int, default=64)
    parser.add_argument("--size", type=int, default=1000)
    parser.add_argument("--seconds", type=float, default=5.0)
    arguments = parser.parse_args()
    functions = folders_of_functions()
    columns = {}
    with dkv.Cluster(3) as cluster:
        addresses = list(cluster.addresses.values())
        for op, share in (("put", 0.0), ("get", 1.0)):
            workload = bench.Workload(
                size=arguments.size, outstanding=arguments.outstanding, read_share=share, keys=1000
            )
            result, client, servers = sample(addresses, workload, arguments.seconds, functions)
            for process, counts, cpu_s in (
                ("client", client, result.client_cpu_s),
                ("nodes", servers, result.nodes_cpu_s),
            ):
                us = result.per_operation_us(cpu_s) / counts.total()
                columns[f"{op}: {process}"] = {stage: n * us for stage, n in counts.items()}
    table = Table(box=None, padding=(0, 2, 0, 0))
    table.add_column("CPU µs per operation")
    for name in columns:
        table.add_column(name, justify="right")
    names = {stage for column in columns.values() for stage in column}
    total = {name: sum(column.get(name, 0) for column in columns.values()) for name in names}
    for stage in sorted(names, key=total.get, reverse=True):
        table.add_row(stage, *(f"{column.get(stage, 0):.2f}" for column in columns.values()))
    table.add_row("all", *(f"{sum(column.values()):.2f}" for column in columns.values()))
    Console().print(table)


if __name__ == "__main__":
    main()
