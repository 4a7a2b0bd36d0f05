"""The commands that run a cluster: up, down and demo."""

import contextlib
import shlex
import sys
import time
import warnings
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click
from rich.table import Table
from rich.text import Text

from dkv import running
from dkv._cluster.site import description_in
from dkv._cluster.visits import take_down
from dkv._commands import CONNECT_EXAMPLE, latest
from dkv._views.roster import natural
from dkv.cli.attendant import Attendant, start_command
from dkv.cli.common import (
    console,
    counted,
    interrupt_on_signals,
)
from dkv.cli.node_table import NodeTable
from dkv.cli.urls import application_url
from dkv.cluster import Cluster

standalone_option = click.option(
    "--standalone",
    is_flag=True,
    help="Look like one Redis server, not like a Redis Cluster: for programs that were set up "
    "for a single Redis.",
)
teams_option = click.option(
    "--teams",
    is_flag=True,
    help="Let groups of as many nodes as copies hold the same keys, so that more nodes serve more "
    "requests. Only for a new cluster.",
)
ssh_config_option = click.option(
    "--ssh-config",
    type=click.Path(exists=True, dir_okay=False),
    help="A file for `ssh -F`, instead of your configuration of ssh.",
)


@click.command()
@click.option(
    "--nodes",
    type=click.IntRange(1, 100),
    help="Number of nodes. [default: those in --directory, or one for each machine, or 3]",
)
@click.option(
    "--replication",
    type=click.IntRange(1, 5),
    help="Copies of each value. [default: 3, or --nodes if that is less]",
)
@click.option(
    "--directory",
    type=click.Path(file_okay=False),
    callback=latest,
    help="Keep the data in this directory.",
)
@click.option(
    "--port",
    type=click.IntRange(0, 65000),
    default=0,
    help="Port of the first node; the others get the next ones. Ports for Redis clients are higher "
    "by 1,000, if those are free. [default: any free ports; on --machines from 7001]",
)
@click.option(
    "--tls", is_flag=True, help="Encrypt all connections, and authenticate nodes and clients."
)
@standalone_option
@teams_option
@click.option(
    "--machines",
    metavar="A,B,...",
    help="Run the nodes on these machines, through ssh and with TLS. `db1=10.0.0.1` also names the "
    "address for nodes and clients.",
)
@click.option(
    "--systemd", is_flag=True, help="Install the nodes on --machines as services; needs sudo there."
)
@click.option("--name", default="local", help="Name of the cluster, for example in logs.")
@click.option("--no-tls", is_flag=True, help="Let everybody who reaches --machines read and write.")
@click.option(
    "--remote-directory",
    metavar="PATH",
    help="Where --machines keep the nodes. [default: ~/.local/state/dkv/nodes]",
)
@ssh_config_option
@click.option(
    "--upgrade",
    is_flag=True,
    help="Restart the nodes on the machines of --directory with this version, one after the other.",
)
def up(
    nodes: int | None,
    replication: int | None,
    directory: str | None,
    port: int,
    tls: bool,
    standalone: bool = False,
    *,
    machines: str | None = None,
    no_tls: bool = False,
    upgrade: bool = False,
    **options: Any,
) -> None:
    """Run a cluster, on this machine or on others.

    By default it runs until Ctrl-C or SIGTERM, and then its data is removed. With --directory the
    data is kept, and the next `dkv up` with the same --directory continues with it. The nodes then
    also use the same ports, if they are free.

    With --machines and --directory, the command ends when the nodes are ready, and they keep
    running until `dkv down`. If it fails or is interrupted, repeat it.
    """
    if tls and no_tls:
        raise click.UsageError("--tls contradicts --no-tls.")
    encrypts = tls if tls or no_tls else None
    options |= {"directory": directory, "port": port, "tls": encrypts, "standalone": standalone}
    is_attaching = "machines" in (description_in(directory) or ())
    if upgrade and not is_attaching:
        raise click.UsageError("--upgrade needs the --directory of a cluster on other machines.")
    if machines is None and not is_attaching:
        up_here(nodes, replication, options)
        return
    interrupt_on_signals()
    named = None if machines is None else [one.strip() for one in machines.split(",")]
    with (
        warnings_as_messages(),
        Cluster(nodes, replication, machines=named, **options) as cluster,
    ):
        _mention_ignored_teams(cluster, options)
        if upgrade:
            cluster.upgrade()
        stays = directory is not None
        # Ctrl-C is the normal end from the moment at which the output offers it.
        with contextlib.nullcontext() if stays else contextlib.suppress(KeyboardInterrupt):
            print_machines(cluster, stays=stays, upgraded=upgrade)
            cluster._machines().check_running("paused", *["ended"] * (named is None))
            cluster._site.check_complete()
            while not stays:
                time.sleep(1)


def _mention_ignored_teams(cluster: Cluster, options: dict[str, Any]) -> None:
    if options.get("teams") and not cluster.ring.teams:
        click.echo(
            "dkv: --teams doesn't convert an existing cluster: use `dkv plan regroup`", err=True
        )


@contextlib.contextmanager
def warnings_as_messages() -> Iterator[None]:
    """Prints warnings without a place in the source."""
    with warnings.catch_warnings():
        warnings.simplefilter("always", RuntimeWarning)
        warnings.showwarning = lambda message, *_, **__: click.echo(f"dkv: {message}", err=True)
        yield


def print_nodes(cluster: Cluster) -> list[str]:
    """Prints the nodes on other machines. Returns those that have ended."""
    table = NodeTable(cluster.ring.teams, cluster.ring.members)
    for title in ("machine", "address", "client port", "state"):
        table.add_column(title)
    states = {node: cluster.state(node) for node in cluster.nodes}
    for node in sorted(cluster.nodes, key=natural):
        cells = cluster.machine(node), cluster.address(node), cluster.plain_address(node)
        table.add_node(node, *(Text(str(cell)) for cell in cells), states[node])
    console().print(table)
    return [node for node, state in states.items() if state == "ended"]


def print_machines(cluster: Cluster, *, stays: bool, upgraded: bool) -> None:
    """Prints the nodes on other machines, and how to use them."""
    if (ended := print_nodes(cluster)) and stays:
        click.echo(f"\nTo start {', '.join(ended)}, repeat this command with all --machines.")
    addresses = ",".join(map(cluster.address, cluster.nodes))
    variables = {"DKV_CONNECT": addresses, "DKV_TLS": cluster.tls}
    words = [f"{name}={shlex.quote(str(value))}" for name, value in variables.items() if value]
    click.echo(f"\nTo use the cluster:  export {' '.join(words)}\n{'':21}dkv status")
    click.echo(f"For applications:    {application_url(cluster)}\n")
    if upgraded:
        click.echo("When you trust the new version, run `dkv upgrade finish`.")
    elif stays:
        directory = shlex.quote(str(cluster.directory))
        click.echo(f"The nodes keep running. To stop them: dkv down --directory {directory}")
    else:
        click.echo("Ctrl-C stops the cluster, and removes its data.")


@click.command()
@click.option(
    "--directory",
    type=click.Path(file_okay=False),
    callback=latest,
    help="The directory of `dkv deploy` or `dkv up --machines`.",
)
@click.option("--delete", is_flag=True, help="Also remove all data, files and certificates.")
@click.option("--yes", is_flag=True, help="Delete without asking, even on a terminal.")
@ssh_config_option
def down(directory: str | None, delete: bool, ssh_config: str | None, yes: bool = False) -> None:
    """Stop a cluster on other machines.

    The data stays, and `dkv up --directory` starts the nodes again.
    """
    if directory is None:
        raise click.UsageError("Missing option '--directory'.")
    asks = delete and not yes and all(one and one.isatty() for one in (sys.stdin, sys.stderr))
    with warnings_as_messages():
        nodes = take_down(directory, ssh_config, delete=delete, confirm=_confirm if asks else None)
    for node in nodes:
        click.echo(f"{node} is {'removed' if delete else 'stopped'}")


def _confirm(nodes: list[str]) -> None:
    click.echo(f"This deletes all data of {', '.join(nodes)}, the users, and the CA.", err=True)
    click.confirm("Destroy the cluster?", abort=True, err=True)


def up_here(nodes: int | None, replication: int | None, options: dict[str, Any]) -> None:
    """Runs a cluster on this machine, with these arguments of `Cluster`."""
    directory = options["directory"]
    others = other_clusters()
    interrupt_on_signals()
    if nodes is None and not (directory and (Path(directory) / "cluster.json").exists()):
        nodes = 3
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(Cluster(nodes, replication, **options))
        _mention_ignored_teams(cluster, options)
        addresses = ",".join(cluster.addresses.values())
        orders = None
        try:
            announced = running.announce(addresses, cluster.directory, cluster.tls)
            orders = stack.enter_context(announced)
        except OSError as error:
            click.echo(
                f"dkv: other commands cannot find this cluster without --connect: {error}", err=True
            )
        with contextlib.suppress(KeyboardInterrupt):
            print_up(cluster, addresses, others, keeps=directory is not None)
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
    table = NodeTable(cluster.ring.teams, cluster.ring.members)
    for title in ("address", "process", "log"):
        table.add_column(title)
    for node in cluster.nodes:
        log = str(cluster.directory / f"{node}.log")
        table.add_node(node, cluster.address(node), str(cluster.pid(node)), log)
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
        f"To start it again:    {start_command(cluster, cluster.nodes[-1])}\n"
        f"For applications:     {application_url(cluster)}\n\n"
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
        "By default, the writes of Redis clients need only a quorum.\n"
    )


@click.command()
def demo() -> None:
    """Run a demo: five nodes, real data, a killed node."""
    from dkv.demo import run

    raise SystemExit(run())
