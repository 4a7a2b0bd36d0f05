"""The command `dkv new-config`."""

import click

from dkv.cli.changes import address_of
from dkv.cli.up import standalone_option, teams_option


@click.command("new-config")
@click.argument("nodes", nargs=-1, required=True, type=address_of, metavar="ID=HOST:PORT...")
@click.option("--cluster", default="dkv", show_default=True, help="Name of the cluster.")
@click.option("--replication", type=click.IntRange(1, 5), help="Default: 3, or fewer nodes.")
@click.option("--data", default="/var/lib/dkv/data", show_default=True, help="Data directory.")
@standalone_option
@teams_option
def new_config(
    nodes: tuple[tuple[str, str], ...],
    cluster: str,
    replication: int | None,
    data: str,
    standalone: bool = False,
    teams: bool = False,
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
    text = file.text(cluster, dict(nodes), replication, data, standalone=standalone, teams=teams)
    click.echo(text, nl=False)
