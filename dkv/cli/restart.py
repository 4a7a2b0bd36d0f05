"""The command `dkv restart --check`."""

import click

from dkv._admin import restart
from dkv._commands import connected, connection_options
from dkv.errors import InvalidArgumentError, UnavailableError


@click.command("restart")
@click.option("--check", is_flag=True, help="Only say whether NODE may be stopped now.")
@click.argument("node")
@connection_options
def restart_command(check: bool, node: str, connect: str | None, timeout: float) -> None:
    """Say whether it is safe to restart a node now.

    It is safe if all other nodes answer, reach each other and have caught up. Then send the node
    SIGTERM and start it again, as `systemctl restart dkv-node` does. Requests that need it wait
    meanwhile. The exit status is 3 if it is not safe.
    """
    if not check:
        raise click.UsageError(
            f"dkv cannot start a process on another machine: run `dkv restart --check {node}`, and "
            "then restart the node there"
        )
    with connected(connect, timeout) as client:
        answers = restart.survey(client)
        replication = client.ring.replication
    if node not in answers:
        raise InvalidArgumentError(f"there is no node {node!r}: `dkv ring` lists the nodes")
    if found := restart.obstacles(answers, node):
        raise UnavailableError(
            f"do not stop {node} now: {restart.describe(found)}", nodes=tuple(found)
        )
    click.echo(f"{node} may be restarted now.")
    for line in restart.remarks(answers[node], replication):
        click.echo(line)
