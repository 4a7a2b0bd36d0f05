"""The commands of `dkv` that change a cluster: plan, apply, cancel, declare-lost and recover."""

import json
import shlex
from collections.abc import Callable
from dataclasses import astuple, replace
from pathlib import Path
from typing import Any

import click

import dkv
from dkv import running
from dkv._commands import connected, connection_options, given_directory, leading_connection_options
from dkv._views import differences
from dkv.cli.common import EXIT_NOT_DONE
from dkv.cli.help import Listing
from dkv.cli.zones import zone_of, zone_option
from dkv.errors import PreconditionError
from dkv.plan import Plan, await_members, begin, check_not_cancelled, wait, with_port


def plan_file() -> Path:
    """Where `dkv plan` leaves its last plan for `dkv apply`."""
    return running.directory().parent / "plan.json"


def address_of(text: str) -> tuple[str, str]:
    """The id and the address in "n1=10.0.0.1:7001"."""
    id, equals, address = text.partition("=")
    if not equals or not address:
        raise click.BadParameter(f"{text!r} is not of the form ID=HOST:PORT")
    return id, address


@click.group("plan", cls=Listing)
@leading_connection_options
def plan_command() -> None:
    """Plan a change of the cluster, and show what would move. `dkv apply` carries it out.

    \b
    dkv plan add n6=10.0.0.6:7001 --zone b     a new node
    dkv plan remove n2                         its keys move to the others
    dkv plan replace n2 with n7=10.0.0.7:7001  n7 gets exactly the keys of n2
    dkv plan weight n3 2                       twice as many keys
    dkv plan zone n3=b                         corrects the zone of n3
    dkv plan address n3=10.0.0.9:7001          n3 moves to another machine
    dkv plan replication 3                     another number of copies
    dkv plan regroup                           teams of nodes that hold the same keys
    """


def _fields(ring: dkv.Ring) -> tuple[int, list[Any]]:
    return ring.replication, [astuple(member) for member in ring.members]


def _ring(fields: tuple[int, list[Any]]) -> dkv.Ring:
    replication, members = fields
    return dkv.Ring([dkv.Member(*member) for member in members], replication)


def _identity(client: "dkv.Client") -> tuple[str, int]:
    """The name of the cluster, and the random number that tells it from others of this name."""
    cluster, *_, cluster_id = client._native.map()
    return cluster, cluster_id


def _warn_of_missing_client_ports(plan: Plan) -> None:
    if any(member.plain for member in plan.before.members):
        old = {member.id for member in plan.before.members}
        if ids := [one.id for one in plan.ring.members if not one.plain and one.id not in old]:
            click.echo(
                f"\nWithout --plain-port, {', '.join(ids)} will have no client port, which Redis "
                "clients and metrics need."
            )


def show(connect: str | None, timeout: float, make: Callable[["dkv.Client"], Plan]) -> None:
    """Prints a plan and keeps it for `dkv apply`."""
    with connected(connect, timeout) as client:
        plan = make(client)
        running = client.change()
        cluster, cluster_id = _identity(client)
    click.echo(repr(plan))
    _warn_of_missing_client_ports(plan)
    kept = {
        "cluster": cluster,
        "cluster_id": cluster_id,
        "epoch": plan.epoch,
        "before": _fields(plan.before),
        "after": _fields(plan.ring),
        "lost": plan.lost,
    }
    plan_file().parent.mkdir(parents=True, exist_ok=True)
    plan_file().write_text(json.dumps(kept))
    if running:
        click.echo(f"\nPlan this again when the running change is over: {running}")
    elif plan.ring == plan.before:
        click.echo("\nThis plan changes nothing.")
    else:
        found = given_directory()
        option = f" --directory {shlex.quote(str(found.directory))}" if found else ""
        click.echo(f"\nNothing has changed yet. To carry this out: dkv apply{option}")


plain_port_option = click.option(
    "--plain-port",
    type=click.IntRange(1, 65535),
    help="For dkv's and Redis clients, and metrics. By default the port that all other nodes use.",
)


def plain_address(address: str, port: int | None) -> str:
    """The second address of a node, on the same machine."""
    return with_port(address, port) if port else ""


def _in_zone(new: dkv.Member, zone: str, ring: dkv.Ring, replaced: str | None = None) -> dkv.Member:
    return replace(new, zone=zone_of(new.id, zone, ring, replaced))


@plan_command.command("add")
@click.argument("nodes", nargs=-1, required=True, type=address_of, metavar="ID=HOST:PORT...")
@zone_option
@click.option("--host", default="", help="The machine, if it runs several nodes.")
@click.option("--weight", type=click.IntRange(1, 16), default=1, show_default=True)
@plain_port_option
@connection_options
def add(
    nodes: tuple[tuple[str, str], ...],
    zone: str,
    host: str,
    weight: int,
    plain_port: int | None,
    connect: str | None,
    timeout: float,
) -> None:
    """Plan to add nodes. Start each of them with `dkv-node --join`."""
    members = [
        dkv.Member(id, address, host, weight=weight, plain=plain_address(address, plain_port))
        for id, address in nodes
    ]

    def make(client: "dkv.Client") -> Plan:
        return client.plan(add=[_in_zone(one, zone, client.ring) for one in members])

    show(connect, timeout, make)


@plan_command.command("remove")
@click.argument("nodes", nargs=-1, required=True)
@connection_options
def remove(nodes: tuple[str, ...], connect: str | None, timeout: float) -> None:
    """Plan to remove nodes. Their keys move to the others."""
    show(connect, timeout, lambda client: client.plan(remove=nodes))


@plan_command.command("replace")
@click.argument("node")
@click.argument("with_", metavar="with", type=click.Choice(["with"]))
@click.argument("new", metavar="ID=HOST:PORT")
@click.argument("more", nargs=-1, metavar="...")
@zone_option
@plain_port_option
@connection_options
def replace_node(
    node: str,
    with_: str,
    new: str,
    more: tuple[str, ...],
    zone: str,
    plain_port: int | None,
    connect: str | None,
    timeout: float,
) -> None:
    """Plan to replace NODE, running or dead, by a new one that gets exactly its keys.

    By default, the new node gets the zone of NODE. In another zone, it may get other keys.

    \b
    To replace several nodes in one change, repeat the three words:
    dkv plan replace n2 with n7=10.0.0.7:7001 n3 with n8=10.0.0.8:7001
    """
    words = (node, with_, new, *more)
    if len(words) % 3 or set(words[1::3]) != {"with"}:
        raise click.UsageError("write NODE with ID=HOST:PORT for each node")
    heirs = {
        old: dkv.Member(id, address, plain=plain_address(address, plain_port))
        for old, (id, address) in zip(words[::3], map(address_of, words[2::3]), strict=True)
    }
    if len(heirs) < len(words) // 3:
        raise click.UsageError("a node can be replaced only once")

    def make(client: "dkv.Client") -> Plan:
        placed = {old: _in_zone(one, zone, client.ring, old) for old, one in heirs.items()}
        return client.plan(replace=placed)

    show(connect, timeout, make)


@plan_command.command("weight")
@click.argument("node")
@click.argument("weight", type=click.IntRange(1, 16))
@connection_options
def weight(node: str, weight: int, connect: str | None, timeout: float) -> None:
    """Plan to give NODE another weight. A node with weight 2 holds twice as many keys."""
    show(connect, timeout, lambda client: client.plan(weights={node: weight}))


@plan_command.command("zone")
@click.argument("nodes", nargs=-1, required=True, metavar="ID=ZONE...")
@connection_options
def change_zones(nodes: tuple[str, ...], connect: str | None, timeout: float) -> None:
    """Plan to set or correct the zones of nodes. Keys move so that their copies span the zones.

    `ID=` takes the zone of a node away.
    """
    zones = {}
    for word in nodes:
        id, equals, zone = word.partition("=")
        if not equals:
            raise click.BadParameter(f"{word!r} is not of the form ID=ZONE")
        if id in zones:
            raise click.UsageError(f"{id} can have only one zone")
        zones[id] = zone
    show(connect, timeout, lambda client: client.plan(zones=zones))


@plan_command.command("address")
@click.argument("node", type=address_of, metavar="ID=HOST:PORT")
@connection_options
def address(node: tuple[str, str], connect: str | None, timeout: float) -> None:
    """Plan to use another address for a node.

    After `dkv apply`, stop the node, move its data directory, and start it at the new address. Its
    plain address, for Redis clients, moves to the same machine and keeps its port.
    """
    show(connect, timeout, lambda client: client.plan(addresses=dict([node])))


@plan_command.command("replication")
@click.argument("copies", type=click.IntRange(1, 5))
@connection_options
def replication(copies: int, connect: str | None, timeout: float) -> None:
    """Plan to keep another number of copies of each value."""
    show(connect, timeout, lambda client: client.plan(replication=copies))


@plan_command.command("regroup")
@connection_options
def regroup(connect: str | None, timeout: float) -> None:
    """Plan to form teams: groups of as many nodes as copies, which hold the same keys.

    With teams, more nodes serve more requests. If every node holds all keys, nothing moves; in a
    larger cluster, much of the data does. If the cluster has teams, this merges incomplete ones.
    """
    show(connect, timeout, lambda client: client.plan(regroup=True))


@click.command("apply")
@click.option("--force", is_flag=True, help="Begin even if a node is down or seems to lack room.")
@connection_options
def apply_command(force: bool, connect: str | None, timeout: float) -> None:
    """Carry out the last plan of `dkv plan`, and wait until all keys have moved.

    Ctrl-C ends only the waiting: the cluster goes on, and `dkv status` shows how far it is. `dkv
    apply` then waits again. If a step takes long, this prints the nodes that it waits for, and the
    commands that end the wait.
    """
    try:
        kept: dict[str, Any] = json.loads(plan_file().read_text())
    except (OSError, ValueError):
        raise PreconditionError("there is no plan: make one with `dkv plan`") from None
    with connected(connect, timeout) as client:
        if _identity(client) != (kept["cluster"], kept["cluster_id"]):
            raise PreconditionError(
                f"the last plan is for another cluster, {kept['cluster']}: make a new one"
            )
        ring = _ring(kept["after"])
        if not kept.get("begun"):
            if not (kept["lost"] or force):
                await_members(client, kept["epoch"], ring, tell=click.echo)
            begin(client, kept["epoch"], ring, kept["lost"], round(timeout * 1000), force)
            plan_file().write_text(json.dumps(kept | {"begun": True}))
            click.echo("the change has begun; Ctrl-C ends the waiting, not the change")
        wait(client, progress=True, timeout=None)
        plan_file().unlink(missing_ok=True)
        check_not_cancelled(client, _ring(kept["before"]), ring)
        echo_end("done", client)
        for sentence in differences.sentences(client.status()):
            click.echo(sentence)


def echo_end(result: str, client: "dkv.Client") -> None:
    """Prints the nodes that the cluster has after a change."""
    click.echo(f"{result}: {', '.join(client.nodes)}")
    for node in client._map().lost:
        click.echo(f"{node} is lost, but still a member: see `dkv plan replace` or `remove`")


@click.command("recover")
@click.option("--force", is_flag=True, help="Carry it out.")
@connection_options
def recover_command(force: bool, connect: str | None, timeout: float) -> None:
    """Let the remaining nodes go on alone, if most nodes are gone for good.

    Without --force, this only explains what would happen. The lost nodes must be off, and must
    never come back with their old data: otherwise there would be two clusters.
    """
    with connected(connect, timeout) as client:
        recovery = client.recover(force=force, progress=True)
        click.echo(str(recovery))
        if force:
            click.echo(f"done: {', '.join(client.nodes)}")
            return
    if not recovery.lost:
        click.echo("\nNothing has changed yet. To do this: dkv recover --force")
        return
    click.echo(
        "\nNothing has changed yet. If the lost nodes can be started again with their data, do\n"
        "that instead. Otherwise make sure that they are off and stay off: if they still ran\n"
        "somewhere, there would be two clusters, and the writes of one would be lost. Then run:\n\n"
        "    dkv recover --force"
    )


@click.command("cancel")
@connection_options
def cancel_command(connect: str | None, timeout: float) -> None:
    """Cancel the running change. The cluster returns to its former nodes and loses nothing."""
    with connected(connect, timeout) as client:
        try:
            client.cancel_change()
        except PreconditionError as error:
            if change := client.change():
                raise PreconditionError(f"{error}\nThe change goes on: {change}") from None
            raise
        wait(client, progress=True, timeout=None)
        echo_end("cancelled", client)


@click.command("declare-lost")
@click.argument("node")
@click.option("--yes", is_flag=True, help="Give up the data that only NODE held.")
@connection_options
def declare_lost(node: str, yes: bool, connect: str | None, timeout: float) -> None:
    """Tell all other nodes that the disk of NODE is gone for good.

    Use this if the disk of NODE is lost, or if NODE will never come back. A node that has lost data
    cannot confirm that a key does not exist until it has been compared with all other replicas.
    After this command, it no longer waits for NODE. If no other node has lost data, deleted keys
    are purged without NODE. The exit status is 3 if a node could not be reached: then repeat the
    command later.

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
