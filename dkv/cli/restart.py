"""The command `dkv restart`."""

import click

from dkv._admin import restart
from dkv._commands import connected, connection_options, given_directory
from dkv.cli.deploy import attached
from dkv.cli.machines import nodes_of
from dkv.errors import InvalidArgumentError, UnavailableError


@click.command("restart")
@click.option("--check", is_flag=True, help="Only say whether NODE may be stopped now.")
@click.argument("node", required=False)
@connection_options
def restart_command(check: bool, node: str | None, connect: str | None, timeout: float) -> None:
    """Restart nodes one at a time, or say whether that is safe.

    With the --directory of `dkv deploy`, this restarts NODE (an id or a machine) or all nodes, each
    when it is safe, beginning with those that are down or hang. Requests that need a node wait
    meanwhile. With systemd, the nodes of a machine restart together.

    It is safe if all other nodes answer, reach each other and have caught up. A node with room also
    waits while another one lacks writes because its disk is full.

    --check only tests that for one node's id, and has the exit status 3 if not. Then restart the
    node yourself, for example with `systemctl restart dkv-node`.
    """
    if not check and given_directory():
        with attached() as cluster:
            nodes = cluster.nodes if node is None else nodes_of(cluster, node)
            cluster._restart_or_start(nodes)
            if node is None:
                cluster._machines().check_running()
                cluster._site.check_complete()
        click.echo(f"restarted {', '.join(nodes)}")
        return
    if not check or node is None:
        raise click.UsageError(
            f"give the --directory of `dkv deploy`, or run `dkv restart --check {node or 'NODE'}` "
            "and then restart the node on its machine"
        )
    with connected(connect, timeout) as client:
        answers = restart.survey(client)
        replication = client.ring.replication
    if node not in answers:
        raise InvalidArgumentError(
            f"there is no node {node!r}: --check takes a node's id, and `dkv ring` lists those"
        )
    if found := restart.obstacles(answers, node, stopping=[node]):
        raise UnavailableError(
            f"do not stop {node} now: {restart.describe(found)}", nodes=tuple(found)
        )
    click.echo(f"{node} may be restarted now.")
    for line in restart.remarks(answers[node], replication):
        click.echo(line)
