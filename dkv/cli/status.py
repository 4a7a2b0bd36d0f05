"""The commands that show a cluster: status, ring, verify, dashboard and alerts."""

import json
import os
import time
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import asdict
from pathlib import Path
from textwrap import fill
from typing import Any

import click
from rich.filesize import decimal
from rich.table import Table

import dkv
from dkv import _core, caches, upgrade
from dkv._admin import backup_watch
from dkv._commands import cluster_option, completed, connected, connection_options, database_option
from dkv._views import balance, trouble
from dkv._views.display import REGISTRY_TROUBLES, keys_of, state_of
from dkv.certificate import Certificate
from dkv.cli.common import EXIT_DIFFERENT, EXIT_NOT_DONE, console, counted
from dkv.cli.node_table import NodeTable
from dkv.cli.ring_report import given_options, print_report, report_options
from dkv.results import ClusterStatus, NodeStatus, PeerStatus


@click.command()
def dashboard() -> None:
    """Print a dashboard for Grafana. It shows what Prometheus reads from the nodes.

    Write it to a file, and import that in Grafana: Dashboards, New, Import.
    """
    click.echo(Path(dkv.__file__).with_name("grafana.json").read_text(), nl=False)


@click.command()
def alerts() -> None:
    """Print alert rules for Prometheus: dead nodes, full disks, refused requests and more.

    Write them to a file, and name that under `rule_files` in the configuration of Prometheus.
    """
    click.echo(Path(dkv.__file__).with_name("alerts.yml").read_text(), nl=False)


class StatusCommand(click.Command):
    """Explains the metrics in its help."""

    def format_help_text(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Adds the list of metrics to the text."""
        from dkv._net import metrics

        super().format_help_text(ctx, formatter)
        with formatter.section("Metrics, which are also fields of each node"):
            formatter.write_dl([(name, meaning) for name, _, _, meaning in metrics()])


@click.command(cls=StatusCommand)
@click.option("--json", "as_json", is_flag=True, help="Print all fields as JSON.")
@connection_options
def status(as_json: bool, connect: str | None, timeout: float) -> None:
    """Show the status of each node. The exit status is 3 if a node does not answer.

    \b
    The first table:
      team                 nodes of one team hold the same keys; only in clusters with teams
      zone                 only in clusters with zones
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

    Below the tables, it warns of an index or a disk that is 80 % full. For each cause for which
    nodes have refused requests in the last hour, it shows the latest error. It names the settings
    for Redis clients in which the nodes differ, and shows how full each cache is, and how old each
    continuous backup. `dkv doctor` checks more, and says how to fix what it finds.

    \b
    --json prints {"nodes": {"n1": {...}, ...}, "change": ..., "teams": [["n1", ...], ...],
    "zones": {"n1": "a", ...}}. `change` describes the change of the cluster that is running, or is
    null. `teams` and `zones` are empty in a cluster without them. The fields of each node:
      answers              false: no answer in time; the other fields are missing
      cluster, node_id     names of the cluster and of the node
      cluster_id           tells clusters with the same name apart
      store_id             id of its data directory
      version              version of dkv-node
      registry             decides on changes of the cluster; empty: the nodes vote
      registry_state       agrees, silent, older (restored from a backup), foreign or unknown
      deletions_wait_for   the node that keeps the others from forgetting deleted keys
      databases            those in which it holds keys
      peers                id, address, reach (up, down, connecting or unknown), declared_lost,
                           left_behind (deleted keys are purged without it)
      refusals             for each cause: cause, requests, and age_ms and message of the latest
      caches               for each cache: database, size, used, evicted, refused, volatile,
                           persistent
      newcomers            nodes that wait to join, and have told this one how much room they have
      settings             those that Redis clients notice; empty values are defaults
    """
    with connected(connect, timeout) as client:
        change, answers = client._observe(client._ms(timeout))
        ring = client.ring
        backups = [] if as_json else backup_watch.sentences(client, answers)
    if as_json:
        nodes = {node: {"answers": bool(one), **(one or {})} for node, one in answers.items()}
        zones = {member.id: member.zone for member in ring.members if member.zone}
        report = {"nodes": nodes, "change": change, "teams": answers.teams, "zones": zones}
        click.echo(json.dumps(report, indent=2, default=asdict))
    else:
        if change:
            click.echo(f"The cluster is changing: {change}\n")
        console().print(status_table(answers, ring.members))
        click.echo()
        console().print(healing_table(answers))
        if outage := trouble.lost_majority(ring, [node for node in answers if not answers[node]]):
            click.echo("\n" + fill(outage, 90))
        for sentence in backups:  # not wrapped, so that paths and commands can be copied
            click.echo("\n" + completed(sentence, cluster_option()))
        for sentence in (*caches._sentences(answers), *trouble.sentences(answers)):
            click.echo("\n" + fill(sentence, 90, break_long_words=False, break_on_hyphens=False))
        for number, line in enumerate(upgrade._describe(answers)):
            click.echo(fill(line, 90) if number else "\n" + fill(line, 90))
        has_copies = ring.replication > 1
        for line in explanations(answers, is_changing=change is not None, has_copies=has_copies):
            click.echo(line)
    if None in answers.values():
        raise SystemExit(EXIT_NOT_DONE)


def status_table(answers: ClusterStatus, members: Iterable[dkv.Member] = ()) -> Table:
    """A table with one line for each node."""
    table = NodeTable(answers.teams, members)
    table.add_column("state")
    for title in ("keys", "live data", "log", "puts", "gets", "failed", "up for"):
        table.add_column(title, justify="right")
    table.add_column("cannot reach")
    for node, answer in answers.items():
        if answer is None:
            table.add_node(node, "no answer")
            continue
        table.add_node(
            node,
            state_of(answer),
            f"{keys_of(answer):,}",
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


@click.command()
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
@click.option("--teams", is_flag=True, help="Place the keys on teams, with --nodes.")
@report_options
@database_option("The database of KEYS. [default: that in the URL of the cluster, or 0]")
@connection_options
def ring(
    keys: tuple[str, ...],
    nodes: int | None,
    replication: int,
    database: int | None,
    connect: str | None,
    timeout: float,
    teams: bool = False,
    **options: Any,
) -> None:
    """Show each node's share of the keys, or the nodes of KEYS.

    With --nodes N, this needs no cluster: it computes the ring of the nodes n1 to nN.

    With --keys FILE or --stored, it shows how your own keys, bytes and requests are spread. Further
    options predict a change or an outage, size a cluster, or compare placements. This needs NumPy.
    """
    given = given_options(options, bool(keys))
    if nodes:
        shown = dkv.Ring(nodes, replication, teams=teams)
    elif teams:
        raise click.UsageError("--teams needs --nodes. For a cluster, see `dkv plan regroup`.")
    else:
        with connected(connect, timeout, database) as client:
            shown, database = client.ring, client.database or database
    if "stored" in given:
        with connected(connect, timeout, database) as client:
            print_report(shown, client, database, given)
        return
    if "file" in given:
        print_report(shown, given["file"], database, given)
        return
    if keys:
        for key in keys:
            name = os.fsencode(key)
            replicas = shown.replicas(name)  # checks the key, too
            if database:
                replicas = shown.list_at(_core.key_hash(name, database)[0])
            click.echo(f"{key}: {' '.join(replicas)}")
        return
    table = NodeTable(shown.teams, shown.members)
    table.add_column("owner of", justify="right")
    table.add_column("replica of", justify="right")
    owned, held = shown.shares(), shown.replica_shares()
    for node in shown.nodes:
        table.add_node(node, f"{owned[node]:.2%}", f"{held[node]:.2%}")
    console().print(table)
    click.echo("\n" + "\n".join(balance.sentences(shown)))


def explanations(
    answers: Mapping[str, NodeStatus | None], *, is_changing: bool = False, has_copies: bool = True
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
    elif not_in_sync and not has_copies and not missing_nodes:
        yield (
            f"\nnot in sync: {', '.join(not_in_sync)} may have lost values that were confirmed, "
            "and no other node has a copy.\nReads of missing keys fail, and so do listings and "
            "blocking pops of empty queues.\nTo accept the loss: dkv recover --force"
        )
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
    if is_changing and any(answer.full for answer in answering.values()):
        yield "\nA change that moves keys to a full disk waits for space, or for `dkv cancel`."
    for _, message, advice in trouble.deletions(answering):
        yield "\n" + fill(f"{message} {advice}", 90)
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


@click.command()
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
