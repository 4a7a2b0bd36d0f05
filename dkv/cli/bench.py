"""The command `dkv bench`."""

import contextlib
import json
import os
import re
from typing import TYPE_CHECKING

import click
from rich.table import Table

from dkv._commands import connection_options
from dkv.cli.common import (
    EXIT_OTHER,
    console,
    progress,
)
from dkv.cluster import Cluster

if TYPE_CHECKING:
    from dkv import bench as benchmark
    from dkv.client import Level


LEVELS = click.Choice(["one", "quorum", "all"])
UNITS = {"": 1, "B": 1, "KB": 1000, "KIB": 1 << 10, "MB": 10**6, "MIB": 1 << 20}


def size_of(text: str) -> int:
    """Converts sizes such as 100, 1KB (1,000) and 1KiB (1,024) to bytes."""
    found = re.fullmatch(r"(\d+) ?([A-Z]*)", text.upper())
    if not found or found[2] not in UNITS:
        raise click.BadParameter(f"{text!r} is not a size such as 100, 1KB or 1MiB")
    return int(found[1]) * UNITS[found[2]]


@click.command()
@click.option(
    "--nodes", type=click.IntRange(1, 100), help="Measure a new cluster with this many nodes."
)
@click.option(
    "--size",
    type=size_of,
    metavar="BYTES",
    default="1KB",
    show_default=True,
    help="Size of each value.",
)
@click.option(
    "--outstanding", type=int, help="Operations in flight. [default: 64; with --threads: 1]"
)
@click.option(
    "--threads",
    default=1,
    show_default=True,
    help="Threads that share one client, each with one operation at a time.",
)
@click.option(
    "--processes", default=1, show_default=True, help="Processes, each with its own client."
)
@click.option(
    "--read-share",
    type=click.FloatRange(0, 1),
    help="Fraction of gets; the rest are puts. [default: 0]",
)
@click.option(
    "--missing",
    is_flag=True,
    help="Gets ask for keys that do not exist; --read-share defaults to 1.",
)
@click.option(
    "--transfer", is_flag=True, help="Instead of a put, read two keys and change both atomically."
)
@click.option(
    "--keys", type=int, help="Number of keys. [default: 10,000, or fewer if above 256 MB]"
)
@click.option(
    "--distribution",
    type=click.Choice(["uniform", "zipfian"]),
    help="How often each key is used. [default: uniform]",
)
@click.option(
    "--workload",
    type=click.Choice(["ycsb-a", "ycsb-b", "ycsb-c"]),
    help="A workload of YCSB, which sets --read-share and --distribution.",
)
@click.option(
    "--seconds",
    type=click.FloatRange(0.1),
    default=5,
    show_default=True,
    help="Duration of the measurement.",
)
@click.option(
    "--warmup",
    type=click.FloatRange(0),
    default=1,
    show_default=True,
    help="Seconds of load before the measurement.",
)
@click.option("--write", type=LEVELS, help="How many replicas confirm a put. [default: all]")
@click.option("--read", type=LEVELS, help="How many replicas a get asks. [default: one]")
@click.option("--grpc", is_flag=True, help="Measure a new cluster whose clients must use gRPC.")
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
@connection_options
def bench(
    nodes: int | None,
    grpc: bool,
    size: int,
    outstanding: int | None,
    threads: int,
    keys: int | None,
    read_share: float | None,
    distribution: "benchmark.Distribution | None",
    workload: str | None,
    seconds: float,
    warmup: float,
    as_json: bool,
    write: "Level | None",
    read: "Level | None",
    connect: str | None,
    timeout: float,
    **options: int,
) -> None:
    """Measure operations per second, latencies and CPU time.

    Without --connect, this starts three nodes for the measurement. First it writes all keys; their
    names begin with "bench:", and they stay in the cluster. The exit status is 5 if an operation
    failed.

    In YCSB's workloads, some keys are used much more often than others: ycsb-a has 50 % gets,
    ycsb-b 95 %, ycsb-c 100 %.

    By default, one loop keeps --outstanding operations in flight. With --threads K, K threads share
    one client and each waits for one operation at a time, like the threads of a server. With
    --processes P, P processes do the same, each with its own client.
    """
    from dkv import bench as benchmark

    if (nodes or grpc) and connect:
        option = "--nodes" if nodes else "--grpc"
        raise click.UsageError(
            f"{option} starts a new cluster, --connect uses a running one: give only one"
        )
    if workload and (read_share is not None or distribution):
        raise click.UsageError(
            "--workload sets --read-share and --distribution: do not give them as well"
        )
    reads, popular = benchmark.YCSB.get(workload or "", (float(options["missing"]), "uniform"))
    load = benchmark.Workload(
        size=size,
        outstanding=(64 if threads == 1 else 1) if outstanding is None else outstanding,
        threads=threads,
        keys=benchmark.default_keys(size) if keys is None else keys,
        read_share=reads if read_share is None else read_share,
        distribution=distribution or popular,
        timeout=timeout,
        processes=options["processes"],
        missing=bool(options["missing"]),
        transfer=bool(options["transfer"]),
    )
    with contextlib.ExitStack() as stack:
        if connect is None:
            # These are for another cluster.
            for name in ("DKV_TLS", "DKV_USER", "DKV_PASSWORD", "DKV_PASSWORD_FILE"):
                os.environ.pop(name, None)
            cluster = stack.enter_context(Cluster(nodes or 3, plain=not grpc))
            connect = ",".join(cluster.addresses.values())
        with progress("operations") as report:
            result = benchmark.run(
                connect,
                load,
                seconds=seconds,
                warmup=warmup,
                progress=report,
                write=write,
                read=read,
            )
    if as_json:
        click.echo(json.dumps(result.to_dict(), indent=2))
    else:
        print_result(result)
    if result.errors:
        raise SystemExit(EXIT_OTHER)


def print_result(result: "benchmark.Result") -> None:
    """Prints a table of latencies and the other results."""
    table = Table(box=None, padding=(0, 2, 0, 0))
    for title in ("", "operations", "p50", "p99", "p99.9", "max"):
        table.add_column(title, justify="right")
    for name, measured in (("gets", result.reads), ("puts", result.writes)):
        if measured.count:
            times = [measured.quantile_us(share) or 0 for share in (0.5, 0.99, 0.999, 1)]
            table.add_row(name, f"{measured.count:,}", *(f"{us / 1000:.3f} ms" for us in times))
    console().print(table)
    click.echo(f"{result.per_second:,.0f} operations per second, in {result.seconds:.1f} s")
    client = result.per_operation_us(result.client_cpu_s)
    nodes = result.per_operation_us(result.nodes_cpu_s)
    if client is not None:
        known = "unknown" if nodes is None else f"{nodes:.1f} µs"
        click.echo(f"CPU time per operation: client {client:.1f} µs, nodes {known}")
    for name, n in sorted(result.errors.items()):
        click.echo(f"{n:,} operations failed: {name}")
