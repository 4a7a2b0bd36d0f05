"""The commands `dkv machine add`, `remove`, `replace` and `list`."""

import click

from dkv import _teams, upgrade
from dkv._commands import directory_option
from dkv._views import teams
from dkv.cli.deploy import attached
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


def node_of(cluster: Cluster, name: str) -> str:
    """The node with this id, or the only one on the machine with this name."""
    found = [name] if name in cluster.addresses else cluster._machines().nodes_on(name)
    if len(found) != 1:
        known = ", ".join(f"{id} on {cluster.machine(id)}" for id in cluster.nodes)
        what = "has several nodes, so name one" if found else "is not in this cluster"
        raise InvalidArgumentError(f"{name} {what}: there are {known}")
    return found[0]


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
            cluster._start_ended(members)
            cluster._send_files()
            cluster._update_backup()
            site.check_complete()
        else:
            cluster.add(machine=machine, zone=zone, regroup=_regroups_for_free(cluster))
        print_nodes(cluster)
        _explain_teams(before, cluster.ring)


def _regroups_for_free(cluster: Cluster) -> bool:
    if cluster.ring.teams or len(cluster.ring.nodes) > cluster.ring.replication:
        return False
    with cluster.client() as client:
        if upgrade.feature_level(client) >= _teams.FEATURE_LEVEL:
            return True
    click.echo(
        "dkv: the cluster grows without teams, because they need dkv 0.6.0 and `dkv upgrade "
        "finish`. `dkv plan regroup` can form them later, but will then move data",
        err=True,
    )
    return False


def _explain_teams(before: Ring, after: Ring) -> None:
    if not after.teams:
        return
    if not before.teams:
        click.echo(
            "\nRegrouped the cluster into teams, which moved no extra data. The nodes of a team "
            "hold the same keys."
        )
    for sentence in teams.advice(before, after):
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
        node = node_of(cluster, old)
        if set(cluster._machines().nodes_on(new)) & {*cluster.nodes} - {*cluster._site.unfinished}:
            raise InvalidArgumentError(
                f"{new} is already in the cluster: `dkv machine add` brings its node back"
            )
        zone = zone_of(new, zone, cluster.ring, node)
        if moves:
            _move_old_data(cluster, new)
        _announce(cluster, node)
        cluster.replace(node, machine=new, zone=zone)
        print_nodes(cluster)


@machine_command.command("remove")
@click.argument("machine")
@directory_option
def remove(machine: str) -> None:
    """Move the keys of a running or dead machine to the others, and remove it.

    MACHINE can also be a node. If it answers, its copy of the data is deleted at the end.
    """
    with attached() as cluster:
        node = node_of(cluster, machine)
        if node in cluster.nodes and len(cluster.nodes) <= cluster.ring.replication:
            raise InvalidArgumentError(
                f"the cluster needs {cluster.ring.replication} nodes for its copies: use `dkv "
                "machine replace`, or first `dkv machine add` or `dkv plan replication`"
            )
        _announce(cluster, node)
        before = cluster.ring
        cluster.remove(node)
        print_nodes(cluster)
        _explain_teams(before, cluster.ring)


def _announce(cluster: Cluster, node: str) -> None:
    if node in cluster.nodes:
        click.echo(
            f"moving the keys of {node}; then its copy on {cluster.machine(node)} is deleted, if "
            "that machine answers"
        )


@machine_command.command("list")
@directory_option
def list_machines() -> None:
    """List the machines, their nodes, teams and zones, and whether the nodes are running."""
    with attached(changes=False) as cluster:
        print_nodes(cluster)
