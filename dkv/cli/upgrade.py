"""The commands `dkv upgrade finish` and `dkv upgrade cancel`."""

import click

from dkv import upgrade
from dkv._commands import connected, connection_options, leading_connection_options
from dkv.cli.help import Listing


@click.group("upgrade", cls=Listing)
@leading_connection_options
def upgrade_command() -> None:
    """Finish an upgrade to a new version of dkv.

    First install the new version with `dkv deploy`, or on one machine after the other. `dkv status`
    shows the versions. Until `finish`, any node can go back to the former version.
    """


@upgrade_command.command()
@connection_options
def finish(connect: str | None, timeout: float) -> None:
    """Turn the new formats on. Afterwards no node can go back to the former version."""
    with connected(connect, timeout) as client:
        level = upgrade.finish(client)
    click.echo(f"finished: the cluster has feature level {level}")


@upgrade_command.command()
@connection_options
def cancel(connect: str | None, timeout: float) -> None:
    """Undo a `finish` that has failed halfway, so that all nodes can go back again."""
    with connected(connect, timeout) as client:
        was_begun = upgrade.cancel(client)
        silent = [node for node, one in client.status().items() if not one]
    if not was_begun:
        click.echo("nothing to cancel: any node can go back to its former version")
    elif silent:
        click.echo(
            f"the nodes that answer can go back; these do not answer: {', '.join(silent)}. If the "
            "former version refuses their data, start them with the new one once more"
        )
    else:
        click.echo("cancelled: any node can go back to its former version")
