"""The commands `dkv machine add`, `remove`, `replace` and `list`."""

import click

from dkv._commands import directory_option
from dkv._views import teams
from dkv.cli.deploy import attached, regroups_for_free
from dkv.cli.help import Listing
from dkv.cli.up import print_nodes
from dkv.cli.zones import zone_of, zone_option
from dkv.cluster import Cluster
from dkv.errors import InvalidArgumentError
from dkv.ring import Ring

move_option = click.option(
    "--move-old-data",
    "moves",
    is_flag=True,
    help="Move the data that an earlier node has left on the machine to another directory there.",
)


def nodes_of(cluster: Cluster, name: str) -> list[str]:
    """The node with this id, or those on the machine with this name."""
    found = [name] if name in cluster.addresses else cluster._machines().nodes_on(name)
    if not found:
        known = ", ".join(f"{id} on {cluster.machine(id)}" for id in cluster.nodes)
        raise InvalidArgumentError(f"{name} is not in this cluster: there are {known}")
    return found


def _move_old_data(cluster: Cluster, machine: str) -> None:
    """Leaves the new node of an interrupted command alone."""
    site = cluster._machines()
    if any(id in site.unfinished or id in site.joining for id in site.nodes_on(machine)):
        return
    if path := cluster.move_old_data(machine):
        click.echo(f"the old data is now in {path} on {machine}; delete it when you are sure")


@click.group("machine", cls=Listing)
@directory_option
def machine_command() -> None:
    """Add, remove, replace or list the machines of a deployed cluster.

    Clients keep working meanwhile. If a command is interrupted, run it again to resume.
    """


@machine_command.command("add")
@click.argument("machine")
@zone_option
@move_option
@directory_option
def add(machine: str, zone: str, moves: bool) -> None:
    """Add a machine, or bring a repaired or reinstalled one back.

    It gets several nodes if the cluster was deployed with --nodes-per-machine.

    A cluster without teams gets them now if all its nodes hold all keys, because then that moves no
    extra data. See `dkv plan regroup`.
    """
    with attached() as cluster:
        before = cluster.ring
        site = cluster._machines()
        if joined := [id for id in site.nodes_on(machine) if id in cluster.nodes]:
            for id in joined:
                cluster._membership.check_zone(id, zone)
        else:
            zone = zone_of(machine, zone, before)
        if moves:
            _move_old_data(cluster, machine)
        there = site.nodes_on(machine)
        if members := [id for id in there if id in cluster.nodes and id not in site.unfinished]:
            if not cluster._start_ended(members):
                click.echo(f"{machine} is already in the cluster, and running")
            cluster._send_files()
            cluster._update_backup()
            site.check_complete()
        else:
            cluster.add(machine=machine, zone=zone, regroup=regroups_for_free(cluster))
        print_nodes(cluster)
        _explain_teams(before, cluster.ring)


def _explain_teams(before: Ring, after: Ring) -> None:
    if not after.teams:
        return
    if not before.teams:
        click.echo(
            "\nRegrouped the cluster into teams, which moved no extra data. The nodes of a team "
            "hold the same keys."
        )
    for sentence in teams.advice(before, after, is_over=True):
        click.echo(f"\n{sentence}")


@machine_command.command("replace")
@click.argument("old")
@click.argument("new")
@zone_option
@move_option
@directory_option
def replace(old: str, new: str, zone: str, moves: bool) -> None:
    """Replace a running or dead machine by one that gets exactly its keys.

    OLD is a machine or a node. If it answers, its copy of the data is deleted at the end. By
    default, NEW gets the zone of OLD. In another zone, it may get other keys.
    """
    with attached() as cluster:
        nodes = nodes_of(cluster, old)
        if set(cluster._machines().nodes_on(new)) & {*cluster.nodes} - {*cluster._site.unfinished}:
            raise InvalidArgumentError(
                f"{new} is already in the cluster: `dkv machine add` brings its node back"
            )
        zone = zone_of(new, zone, cluster.ring, nodes[0])
        if moves:
            _move_old_data(cluster, new)
        _announce(cluster, nodes)
        cluster.replace(old, machine=new, zone=zone)
        print_nodes(cluster)


@machine_command.command("remove")
@click.argument("machine")
@directory_option
def remove(machine: str) -> None:
    """Move the keys of a running or dead machine to the others, and remove it.

    MACHINE can also be a node. If it answers, its copy of the data is deleted at the end.
    """
    with attached() as cluster:
        nodes = nodes_of(cluster, machine)
        _check_enough_stay(cluster, nodes)
        _announce(cluster, nodes)
        before = cluster.ring
        cluster.remove(machine)
        print_nodes(cluster)
        _explain_teams(before, cluster.ring)


def _check_enough_stay(cluster: Cluster, leaving: list[str]) -> None:
    staying = [id for id in cluster.nodes if id not in leaving]
    by_machine = cluster._shares_machines()
    count = len({*map(cluster.machine, staying)} if by_machine else staying)
    if len(staying) < len(cluster.nodes) and count < cluster.ring.replication:
        raise InvalidArgumentError(
            f"the cluster needs {cluster.ring.replication} {'machines' if by_machine else 'nodes'} "
            "for its copies: use `dkv machine replace`, or first `dkv machine add` or `dkv plan "
            "replication`"
        )


def _announce(cluster: Cluster, nodes: list[str]) -> None:
    if members := [id for id in nodes if id in cluster.nodes]:
        click.echo(
            f"moving the keys of {', '.join(members)}; then {'their' if members[1:] else 'its'} "
            f"copy on {cluster.machine(members[0])} is deleted, if that machine answers"
        )


@machine_command.command("list")
@directory_option
def list_machines() -> None:
    """List the machines, their nodes, teams and zones, and whether the nodes are running."""
    with attached(changes=False) as cluster:
        print_nodes(cluster)
