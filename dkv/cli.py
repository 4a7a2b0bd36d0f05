"""The command `dkv`: runs a cluster on this machine, and reads and writes keys from the shell.

Exit status: 0 success; 1 the key does not exist, or replicas differ; 2 wrong usage, or an argument
outside its limits; 3 failed: too few replicas can be reached, no answer in time, or busy; 4 the
outcome of the write is unknown; 5 any other error; 130 interrupted; 141 the reader of the output
has closed it. Errors are printed to standard error. Nothing was changed unless the status is 4 or
more.
"""

import contextlib
import json
import os
import re
import shlex
import sys
import time
from collections.abc import Iterator, Mapping
from dataclasses import asdict
from pathlib import Path
from textwrap import fill
from typing import TYPE_CHECKING

import click
from rich.console import Console
from rich.filesize import decimal
from rich.table import Table

import dkv
from dkv import running, upgrade
from dkv._attendant import Attendant, start_command
from dkv._changes import (
    address_of,
    apply_command,
    cancel_command,
    plan_command,
    recover_command,
)
from dkv._commands import (
    CONNECT_EXAMPLE,
    EXIT_DIFFERENT,
    EXIT_NOT_DONE,
    EXIT_OTHER,
    Commands,
    connected,
    connection_options,
    counted,
    interrupt_on_signals,
    leading_connection_options,
    progress,
)
from dkv._credentials import certificates_command, password_command
from dkv._display import REGISTRY_TROUBLES, state_of
from dkv._files import files_command
from dkv._help import TASKS
from dkv._key_commands import delete, get, incr, put, time_to_live
from dkv._ls import ls_command
from dkv._restart_command import restart_command
from dkv._transfer import export_command, import_command
from dkv._upgrade_commands import upgrade_command
from dkv.certificate import Certificate
from dkv.cluster import Cluster
from dkv.play import play_command, watch_command
from dkv.results import NodeStatus, PeerStatus

if TYPE_CHECKING:
    from dkv import bench as benchmark

# ---- commands -------------------------------------------------------------------------------


@click.group(cls=Commands, tasks=TASKS, context_settings={"help_option_names": ["-h", "--help"]})
@leading_connection_options
@click.version_option(dkv.__version__, prog_name="dkv")
def main() -> None:
    """A replicated key-value store.

    \b
    Start with:  dkv up                    runs three nodes on this machine
                 dkv put greeting hello    in another terminal
                 dkv get greeting

    \b
    Exit status: 0 success
                 1 the key does not exist, or replicas differ
                 2 wrong usage
                 3 failed: nodes unavailable, timeout or busy
                 4 the outcome of the write is unknown
                 5 any other error
    """


main.add_command(put)
main.add_command(get)
main.add_command(delete)
main.add_command(incr)
main.add_command(time_to_live)
main.add_command(ls_command)
main.add_command(export_command)
main.add_command(import_command)
main.add_command(plan_command)
main.add_command(apply_command)
main.add_command(cancel_command)
main.add_command(recover_command)
main.add_command(restart_command)
main.add_command(upgrade_command)
main.add_command(certificates_command)
main.add_command(password_command)
main.add_command(play_command)
main.add_command(watch_command)
main.add_command(files_command)


@main.command()
@click.option(
    "--nodes",
    type=click.IntRange(1, 100),
    help="Number of nodes. [default: those in --directory, or 3]",
)
@click.option(
    "--replication",
    type=click.IntRange(1, 5),
    help="Copies of each value. [default: 3, or --nodes if that is less]",
)
@click.option(
    "--directory", type=click.Path(file_okay=False), help="Keep the data in this directory."
)
@click.option(
    "--port",
    type=click.IntRange(0, 65000),
    default=0,
    help="Port of the first node; the others get the next ones. Ports for Redis clients are higher "
    "by 1,000, if those are free. [default: any free ports]",
)
@click.option(
    "--tls", is_flag=True, help="Encrypt all connections, and authenticate nodes and clients."
)
def up(
    nodes: int | None, replication: int | None, directory: str | None, port: int, tls: bool
) -> None:
    """Run a cluster on this machine until Ctrl-C or SIGTERM.

    By default the data is removed at the end. With --directory it is kept, and the next `dkv up`
    with the same --directory continues with it. The nodes then also use the same ports, if they are
    free.
    """
    others = other_clusters()
    interrupt_on_signals()
    if nodes is None and not (directory and (Path(directory) / "cluster.json").exists()):
        nodes = 3
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(
            Cluster(nodes, replication, directory=directory, port=port, tls=tls)
        )
        addresses = ",".join(cluster.addresses.values())
        orders = None
        try:
            announced = running.announce(addresses, cluster.directory, cluster.tls)
            orders = stack.enter_context(announced)
        except OSError as error:
            click.echo(
                f"dkv: other commands cannot find this cluster without --connect: {error}", err=True
            )
        print_up(cluster, addresses, others, keeps=directory is not None)
        with contextlib.suppress(KeyboardInterrupt):
            Attendant(cluster, orders).attend()
        with contextlib.suppress(OSError):  # the terminal may be closed
            click.echo("\nstopping the cluster")
    if directory is None and cluster.directory.exists():
        click.echo(f"{cluster.directory} is kept, because a node that you started is running there")


def other_clusters() -> list[running.Running]:
    """Returns the other clusters of `dkv up`. Reports those that were killed, and forgets them."""
    alive, ended = running.clusters()
    for one in ended:
        left = f"; you can remove {one.directory}" if Path(one.directory).exists() else ""
        click.echo(f"an earlier cluster (process {one.pid}) did not stop cleanly{left}", err=True)
        running.forget(one)
    return alive


def print_up(
    cluster: Cluster, addresses: str, others: list[running.Running], *, keeps: bool
) -> None:
    """Prints the nodes and how to use the cluster."""
    table = Table(box=None, padding=(0, 2, 0, 0))
    for title in ("node", "address", "process", "log"):
        table.add_column(title)
    for node in cluster.nodes:
        log = str(cluster.directory / f"{node}.log")
        table.add_row(node, cluster.address(node), str(cluster.pid(node)), log)
    console().print(table)
    if cluster.tls:
        click.echo(
            f"\nConnections are encrypted. Commands and Python programs of this user find the\n"
            f"certificate that they need; others need DKV_TLS={shlex.quote(str(cluster.tls))}"
        )
    copies = cluster.ring.replication
    kept = f"kept in {cluster.directory}" if keeps else "removed at the end"
    click.echo(f"\n{counted(copies, 'copy', 'copies')} of each value. The data is {kept}.\n")
    print_survival(len(cluster.nodes), copies)
    if others:
        click.echo(
            "Other clusters are running, so commands need --connect or DKV_CONNECT. The others:\n"
            f"{running.describe(others, CONNECT_EXAMPLE)}\n\n"
            f"In another terminal:  export DKV_CONNECT={addresses.split(',')[0]}\n"
            "                      dkv put greeting hello"
        )
    else:
        click.echo("In another terminal:  dkv put greeting hello")
    click.echo(
        "                      dkv get greeting\n"
        "                      dkv status\n"
        "                      dkv watch            # live in the browser\n"
        f"In Python:            client = dkv.connect({repr(addresses) if others else ''})\n"
        f"{redis_hint(cluster)}"
        f"To kill a node:       kill -9 {cluster.pid(cluster.nodes[-1])}\n"
        f"To start it again:    {start_command(cluster, cluster.nodes[-1])}\n\n"
        "Ctrl-C stops the cluster."
    )


def redis_hint(cluster: Cluster) -> str:
    """How a client of Redis connects; "" if the nodes do not speak its protocol."""
    port = cluster.plain_address(cluster.nodes[0]).rpartition(":")[2]
    if not port:
        return ""
    hint = f"With Redis clients:   redis-cli -p {port}"
    if cluster.tls:
        options = {"cacert": "authority.pem", "cert": "client.pem", "key": "client.key"}
        files = [
            f"--{option} {shlex.quote(str(cluster.tls / name))}" for option, name in options.items()
        ]
        hint += f" --tls {' '.join(files)}"
    return f"{hint}\n"


def print_survival(nodes: int, copies: int) -> None:
    """Prints which failures each write level survives."""
    if copies == 1:
        click.echo(
            "While a node is down, its keys can be neither read nor written. With 1 copy, all\n"
            "write levels are the same.\n"
        )
        return
    confirming = {"all (default)": copies, "quorum": copies // 2 + 1, "one": 1}
    table = Table(box=None, padding=(0, 2, 0, 0))
    for title in ("write level", "puts succeed with", "confirmed puts"):
        table.add_column(title)
    for level, needed in confirming.items():
        down, lost = copies - needed, needed - 1
        table.add_row(
            level,
            f"up to {counted(down, 'node', 'nodes')} down" if down else "all nodes running",
            f"survive the loss of {counted(lost, 'disk', 'disks')}"
            if lost
            else "may be lost with 1 disk",
        )
    console().print(table)
    failing = "all" if nodes == copies else f"{copies / nodes:.0%} of"
    click.echo(
        f"\nWith 1 of {nodes} nodes down, {failing} puts at level all fail. "
        f"Gets succeed with up to {counted(copies - 1, 'node', 'nodes')} down.\n"
    )


@main.command()
def dashboard() -> None:
    """Print a dashboard for Grafana. It shows what Prometheus reads from the nodes.

    Write it to a file, and import that in Grafana: Dashboards, New, Import.
    """
    click.echo(Path(__file__).with_name("grafana.json").read_text(), nl=False)


class StatusCommand(click.Command):
    """Explains the metrics in its help."""

    def format_help_text(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Adds the list of metrics to the text."""
        from dkv._net import metrics

        super().format_help_text(ctx, formatter)
        with formatter.section("Metrics, which are also fields of each node"):
            formatter.write_dl([(name, meaning) for name, _, _, meaning in metrics()])


@main.command(cls=StatusCommand)
@click.option("--json", "as_json", is_flag=True, help="Print all fields as JSON.")
@connection_options
def status(as_json: bool, connect: str | None, timeout: float) -> None:
    """Show the status of each node. The exit status is 3 if a node does not answer.

    \b
    The first table:
      state                "good", or what is wrong with the node
      keys                 in its store, without deleted keys
      live data, log       size of the current records, and of the log files that contain them
      puts, gets, failed   requests of clients since the start
      up for               time since the start
      cannot reach         nodes to which it cannot connect

    \b
    The second table shows how far the node's replicas are identical to the others:
      in sync              token ranges in which its store has lost nothing that it confirmed
      hints                records to be sent to nodes that missed them
      to compare           comparisons to do: pairs of a token range and another node
      comparing            comparisons in progress
      fetched, sent        records that repairs have transferred since the start
      all compared         when all its keys had been compared with all other replicas
      scrubbed             when it had read and checked all records on its disk

    \b
    --json prints {"nodes": {"n1": {...}, ...}, "change": ...}. `change` describes the change of the
    cluster that is running, or is null. The fields of each node:
      answers              false: no answer in time; the other fields are missing
      cluster, node_id     names of the cluster and of the node
      cluster_id           tells clusters with the same name apart
      store_id             id of its data directory
      version              version of dkv-node
      registry             decides on changes of the cluster; empty: the nodes vote
      registry_state       agrees, silent, older (restored from a backup), foreign or unknown
      deletions_wait_for   the node that keeps the others from forgetting deleted keys
      peers                id, address, reach (up, down, connecting or unknown), declared_lost
    """
    with connected(connect, timeout) as client:
        change, answers = client._observe(client._ms(timeout))
    if as_json:
        nodes = {node: {"answers": bool(one), **(one or {})} for node, one in answers.items()}
        click.echo(json.dumps({"nodes": nodes, "change": change}, indent=2, default=asdict))
    else:
        if change:
            click.echo(f"The cluster is changing: {change}\n")
        console().print(status_table(answers))
        click.echo()
        console().print(healing_table(answers))
        for number, line in enumerate(upgrade._describe(answers)):
            click.echo(fill(line, 90) if number else "\n" + fill(line, 90))
        for line in explanations(answers, is_changing=change is not None):
            click.echo(line)
    if None in answers.values():
        raise SystemExit(EXIT_NOT_DONE)


def status_table(answers: Mapping[str, NodeStatus | None]) -> Table:
    """A table with one line for each node."""
    table = Table(box=None, padding=(0, 2, 0, 0))
    table.add_column("node")
    table.add_column("state")
    for title in ("keys", "live data", "log", "puts", "gets", "failed", "up for"):
        table.add_column(title, justify="right")
    table.add_column("cannot reach")
    for node, answer in answers.items():
        if answer is None:
            table.add_row(node, "no answer")
            continue
        table.add_row(
            node,
            state_of(answer),
            f"{answer.records - answer.tombstones:,}",
            decimal(answer.live_bytes),
            decimal(answer.log_bytes),
            f"{answer.puts:,}",
            f"{answer.gets:,}",
            f"{answer.failed:,}",
            f"{answer.uptime_ms / 1000:,.0f} s",
            " ".join(map(peer_text, (peer for peer in answer.peers if peer.reach == "down"))),
        )
    return table


def peer_text(peer: PeerStatus) -> str:
    """The text for a node that cannot be reached."""
    return f"{peer.id} (declared lost)" if peer.declared_lost else peer.id


def healing_table(answers: Mapping[str, NodeStatus | None]) -> Table:
    """A table of what each node still has to do until its replicas are identical to the others."""
    table = Table(box=None, padding=(0, 2, 0, 0))
    table.add_column("repairs")
    counts = ("hints", "to compare", "comparing", "fetched", "sent")
    for title in ("in sync", *counts, "all compared", "scrubbed"):
        table.add_column(title, justify="right")
    for node, answer in answers.items():
        if answer is None:
            continue
        table.add_row(
            node,
            share_in_sync(answer),
            f"{answer.hints:,}",
            f"{answer.dirty:,}",
            f"{answer.heal_repairs:,}",
            f"{answer.heal_fetched:,}",
            f"{answer.heal_sent:,}",
            ago(answer.round_age_ms),
            ago(answer.scrubbed_ms and max(1, int(time.time() * 1000) - answer.scrubbed_ms)),
        )
    return table


def ago(age_ms: int) -> str:
    """The text for something that ended `age_ms` ago; 0 means that it never has."""
    return f"{age_ms / 1000:,.0f} s ago" if age_ms else "not yet"


def share_in_sync(answer: NodeStatus) -> str:
    """The share of token ranges in sync. 100 % only if it is all of them."""
    if answer.shares_in_sync == answer.shares:
        return "100 %"
    return f"{min(99.9, 100 * answer.shares_in_sync / answer.shares):.1f} %"


@main.command()
@click.argument("keys", nargs=-1)
@click.option(
    "--nodes", type=click.IntRange(1, 1024), help="Compute a ring with this many nodes instead."
)
@click.option(
    "--replication",
    type=click.IntRange(1, 5),
    default=3,
    show_default=True,
    help="Copies of each value, with --nodes.",
)
@connection_options
def ring(
    keys: tuple[str, ...],
    nodes: int | None,
    replication: int,
    connect: str | None,
    timeout: float,
) -> None:
    """Show each node's share of the keys, or the nodes of KEYS.

    With --nodes N, this needs no cluster: it computes the ring of the nodes n1 to nN.
    """
    if nodes:
        shown = dkv.Ring([f"n{i + 1}" for i in range(nodes)], replication)
    else:
        with connected(connect, timeout) as client:
            shown = client.ring
    if keys:
        for key in keys:
            click.echo(f"{key}: {' '.join(shown.replicas(os.fsencode(key)))}")
        return
    table = Table(box=None, padding=(0, 2, 0, 0))
    table.add_column("node")
    table.add_column("owner of", justify="right")
    table.add_column("replica of", justify="right")
    owned, held = shown.shares(), shown.replica_shares()
    for node in shown.nodes:
        table.add_row(node, f"{owned[node]:.2%}", f"{held[node]:.2%}")
    console().print(table)


def explanations(
    answers: Mapping[str, NodeStatus | None], *, is_changing: bool = False
) -> Iterator[str]:
    """Explains the states that are not obvious."""
    answering = {node: answer for node, answer in answers.items() if answer}
    not_in_sync = [node for node, answer in answering.items() if not answer.in_sync]
    missing_nodes = missing(answers) if not_in_sync else []
    if missing_nodes and not any(one.records or one.in_sync for one in answering.values()):
        yield (
            "\nnot in sync: this is normal in a new cluster until all nodes have run. "
            f"Start {', '.join(missing_nodes)}."
        )
    elif not_in_sync and is_changing:
        yield f"\nnot in sync: {', '.join(not_in_sync)} may still lack keys that move there."
    elif not_in_sync:
        yield (
            f"\nnot in sync: {', '.join(not_in_sync)} may lack values that were confirmed, because "
            "data was\nremoved or damaged, or because the nodes have never all been running. "
            "Clients get\nthese values from other replicas. A node that is not in sync cannot "
            "confirm that a\nkey does not exist until it has been compared with all other "
            "replicas. All of them\nmust be running for this."
        )
        if missing_nodes:
            yield (
                f"Start {', '.join(missing_nodes)}. If the disk of a node is gone for good: "
                f"dkv declare-lost {missing_nodes[0]}"
            )
    if any(answer.clock_off for answer in answering.values()):
        yield "\nclock off: the node uses the time of the others instead. Check NTP there."
    if any(answer.full for answer in answering.values()):
        yield "\ndisk full: the node refuses new values. Deleting keys frees space."
        yield "A change that moves keys to this node waits for space, or for `dkv cancel`."
    for answer in answering.values():
        if answer.deletions_wait_for:
            waiting = max(one.tombstones for one in answering.values())
            began = ago(answer.deletions_delay_ms)
            why = (
                "It runs, but some nodes cannot reach it, or have not compared their records with "
                "it yet."
                if answer.deletions_wait_for in answering
                else "The other replicas of its keys keep the records of deleted keys until it is "
                "back, or was replaced or removed (dkv plan)."
            )
            yield "\n" + fill(
                f"{waiting:,} deletions wait for {answer.deletions_wait_for}; this began {began}. "
                + why,
                90,
            )
    registries = {answer.registry: answer.registry_state for answer in answering.values()}
    for registry, state in registries.items():
        if state in REGISTRY_TROUBLES:
            yield "\n" + fill(f"registry {state}: {registry} {REGISTRY_TROUBLES[state]}", 90)


def missing(answers: Mapping[str, NodeStatus | None]) -> list[str]:
    """The nodes that do not answer and for which another node still waits."""
    return [
        node
        for node, answer in answers.items()
        if answer is None
        and any(
            peer.id == node and not peer.declared_lost
            for other in answers.values()
            if other
            for peer in other.peers
        )
    ]


@main.command("declare-lost")
@click.argument("node")
@click.option("--yes", is_flag=True, help="Give up the data that only NODE held.")
@connection_options
def declare_lost(node: str, yes: bool, connect: str | None, timeout: float) -> None:
    """Tell all other nodes that the disk of NODE is gone for good.

    Use this if the disk of NODE is lost, or if NODE will never come back. A node that has lost data
    cannot confirm that a key does not exist until it has been compared with all other replicas.
    After this command, it no longer waits for NODE. The exit status is 3 if a node could not be
    reached: then repeat the command later.

    If a change of the cluster is running, it goes on without NODE, which can never come back.
    """
    if not yes:
        raise click.UsageError(
            f"this gives up all values that only {node} holds. Values on other nodes stay. "
            f"If its disk is gone for good, run: dkv declare-lost {node} --yes"
        )
    with connected(connect, timeout) as client:
        results = client.declare_lost(node, timeout=timeout)
        is_out = node in client._map().lost or node not in client._map().nodes
        change = client.change()
    informed = [one for one, error in results.items() if error is None]
    click.echo(f"{node} is declared lost, and {', '.join(informed)} will not wait for its data")
    if is_out:
        click.echo(f"no change of the cluster waits for {node} any more")
        return
    if change:
        click.echo(
            f"but the running change could go on without {node} only with a majority of the nodes, "
            f"and after `dkv upgrade finish`: {change}"
        )
    failed = {one: error for one, error in results.items() if error}
    for one, error in failed.items():
        click.echo(f"dkv: {one} could not be reached: {error}", err=True)
    if failed:
        click.echo(
            f"dkv: repeat this when they are running: dkv declare-lost {node} --yes", err=True
        )
        raise SystemExit(EXIT_NOT_DONE)


@main.command()
@click.option("--json", "as_json", is_flag=True, help="Print the certificate as JSON.")
@connection_options
def verify(as_json: bool, connect: str | None, timeout: float) -> None:
    """Check whether all replicas are identical.

    Compares digests of all keys and versions. Ranges that differ are compared again until --timeout
    has passed, because replicas differ for moments while clients write. The exit status is 0 if all
    replicas are identical, 1 if some differ, and 3 if a node does not answer.
    """
    with connected(connect, timeout) as client:
        certificate = client.verify(timeout=timeout)
    if as_json:
        click.echo(json.dumps(certificate.to_dict(), indent=2))
    else:
        for line in verdict(certificate):
            click.echo(line)
    if certificate.unreachable:
        raise SystemExit(EXIT_NOT_DONE)
    if certificate.differences:
        raise SystemExit(EXIT_DIFFERENT)


SHOWN_DIFFERENCES = 10

EPOCH_MASK = 2**32 - 1
"""The rest of an epoch says how often the cluster was recovered, and is not for people."""


def verdict(certificate: Certificate) -> Iterator[str]:
    """Describes a certificate in words."""
    ranges = f"{certificate.intervals:,} token ranges"
    epoch = f"map epoch {certificate.epoch & EPOCH_MASK}"
    if certificate.converged:
        keys = counted(certificate.keys or 0, "key", "keys")
        yield f"converged: all replicas are identical ({ranges}, {epoch})"
        yield f"{keys}; tombstones of deleted keys: {certificate.tombstones:,}"
    elif certificate.differences:
        differing = f"{len(certificate.differences):,} of {ranges}"
        yield f"not converged: replicas differ in {differing} ({epoch})"
    else:
        yield f"unknown: no difference found, but not all nodes answer ({ranges}, {epoch})"
    for one in certificate.differences[:SHOWN_DIFFERENCES]:
        held = ", ".join(f"{node} {n:,}" for node, n in sorted(one.records.items()))
        yield f"  {one.first:016x} to {one.last:016x}, records: {held}"
    if len(certificate.differences) > SHOWN_DIFFERENCES:
        yield f"  and {len(certificate.differences) - SHOWN_DIFFERENCES:,} more: see --json"
    if certificate.unreachable:
        yield f"no answer: {', '.join(certificate.unreachable)}"
    for node, n in certificate.not_in_sync.items():
        yield f"not in sync: {node}, in {n:,} of its token ranges (see dkv status)"
    if certificate.scrubbed:
        yield f"every node has checked all its records on disk since {certificate.scrubbed:%c} UTC"
    else:
        yield "disks may have undetected damage: not all nodes have finished a scrub yet"


UNITS = {"": 1, "B": 1, "KB": 1000, "KIB": 1 << 10, "MB": 10**6, "MIB": 1 << 20}


def size_of(text: str) -> int:
    """Converts sizes such as 100, 1KB (1,000) and 1KiB (1,024) to bytes."""
    found = re.fullmatch(r"(\d+) ?([A-Z]*)", text.upper())
    if not found or found[2] not in UNITS:
        raise click.BadParameter(f"{text!r} is not a size such as 100, 1KB or 1MiB")
    return int(found[1]) * UNITS[found[2]]


@main.command()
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
    reads, popular = benchmark.YCSB.get(workload or "", (0.0, "uniform"))
    load = benchmark.Workload(
        size=size,
        outstanding=(64 if threads == 1 else 1) if outstanding is None else outstanding,
        threads=threads,
        keys=benchmark.default_keys(size) if keys is None else keys,
        read_share=reads if read_share is None else read_share,
        distribution=distribution or popular,
        timeout=timeout,
        processes=options["processes"],
    )
    with contextlib.ExitStack() as stack:
        if connect is None:
            # These are for another cluster.
            for name in ("DKV_TLS", "DKV_USER", "DKV_PASSWORD", "DKV_PASSWORD_FILE"):
                os.environ.pop(name, None)
            cluster = stack.enter_context(Cluster(nodes or 3, plain=not grpc))
            connect = ",".join(cluster.addresses.values())
        with progress("operations") as report:
            result = benchmark.run(connect, load, seconds=seconds, warmup=warmup, progress=report)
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


@main.command("new-config")
@click.argument("nodes", nargs=-1, required=True, type=address_of, metavar="ID=HOST:PORT...")
@click.option("--cluster", default="dkv", show_default=True, help="Name of the cluster.")
@click.option("--replication", type=click.IntRange(1, 5), help="Default: 3, or fewer nodes.")
@click.option("--data", default="/var/lib/dkv/data", show_default=True, help="Data directory.")
def new_config(
    nodes: tuple[tuple[str, str], ...], cluster: str, replication: int | None, data: str
) -> None:
    """Write the configuration of a new cluster of dkv-node to standard output.

    Call it once for each cluster, and copy the file to all machines: it contains a random id that
    tells the cluster apart from others with the same name.

    Each node also gets a second address, whose port is higher by 1,000. It serves Redis clients,
    Prometheus and dkv's own clients, which need less CPU time there.

    \b
    dkv new-config --cluster prod n1=10.0.0.1:7001 n2=10.0.0.2:7001 n3=10.0.0.3:7001 > dkv.yaml
    """
    from dkv import new_config as file

    if len(dict(nodes)) < len(nodes):
        raise click.UsageError("each node needs an id of its own")
    click.echo(file.text(cluster, dict(nodes), replication, data), nl=False)


@main.command()
def demo() -> None:
    """Run a demo: five nodes, real data, a killed node."""
    from dkv.demo import run

    raise SystemExit(run())


class Tables(Console):
    """A console that lets `Commands` handle a closed output."""

    def on_broken_pipe(self) -> None:
        """Raises the error again, instead of exiting as `Console` does."""
        raise BrokenPipeError


def console() -> Console:
    """The console for tables. Tables are not cut to the width of a terminal if there is none."""
    return Tables() if sys.stdout.isatty() else Tables(width=200)
