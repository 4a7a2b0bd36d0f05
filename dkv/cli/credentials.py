"""The commands of `dkv` that make credentials: certificates and password."""

import subprocess
import sys
from pathlib import Path

import click

from dkv import node_program, tls
from dkv.errors import InvalidArgumentError


def configured_hosts(config: str) -> dict[str, list[str]]:
    """The hosts in the addresses of each node of a configuration file, which dkv-node reads."""
    command = [str(node_program.path()), "--config", config, "--print-nodes"]
    done = subprocess.run(command, capture_output=True, text=True, errors="replace")
    if done.returncode:
        raise InvalidArgumentError(done.stderr.replace("dkv-node: ", "").strip())
    return {
        node: [address.rpartition(":")[0].strip("[]") for address in addresses]
        for node, *addresses in map(str.split, done.stdout.splitlines())
    }


def wanted_hosts(
    directory: str, nodes: tuple[str, ...], config: str | None
) -> dict[str, list[str]]:
    """The nodes that get a certificate, each with all its hosts."""
    configured = configured_hosts(config) if config else {}
    wanted = {}
    for node, _, given in (text.partition("=") for text in nodes or configured):
        hosts = given.split(",") if given else tls.hosts(directory, node)
        if config and not hosts and node not in configured:
            raise InvalidArgumentError(f"{config} has no node {node}: name its host, {node}=HOST")
        wanted[node] = list(dict.fromkeys([*hosts, *configured.get(node, ())]))
    return wanted


@click.command("certificates")
@click.argument("directory", type=click.Path(file_okay=False))
@click.argument("nodes", nargs=-1, metavar="[ID[=HOST,...]]...")
@click.option(
    "--config",
    metavar="FILE",
    help="Add the hosts in this configuration of dkv-node. Without an ID: for all its nodes.",
)
@click.option("--client", "clients", multiple=True, metavar="NAME", help="Also for this client.")
@click.option(
    "--days",
    type=click.IntRange(1, tls.VALID_DAYS_MAX),
    default=tls.VALID_DAYS,
    show_default=True,
    help="How long the certificates are valid.",
)
def certificates_command(
    directory: str, nodes: tuple[str, ...], config: str | None, clients: tuple[str, ...], days: int
) -> None:
    """Make certificates for nodes and clients in DIRECTORY.

    The first call also makes an authority, and a certificate for clients. Later calls make
    certificates for more nodes or replace those that expire; running nodes notice that by
    themselves.

    \b
    dkv certificates certs --config dkv.yaml  # for all nodes of this file
    dkv certificates certs n4=10.0.0.4,db4    # for a new node, with these hosts
    dkv certificates certs n4                 # renews it, with the same hosts
    dkv certificates certs --client client    # renews the certificate of clients

    \b
    Each node needs                ID.pem, ID.key and authority.pem  (`tls: certs` in its file)
    Each client needs              client.pem, client.key and authority.pem  (DKV_TLS=certs)
    Keep in a safe place           authority.key: with it, everybody can make certificates

    Redis clients, Prometheus and gRPC clients compare the hosts in a certificate with the address
    of the node. A host may begin with a wildcard: *.db.example.org
    """
    is_new = not (Path(directory) / f"{tls.CLIENT}.pem").exists()
    hosts = wanted_hosts(directory, nodes, config)
    wanted = clients or ((tls.CLIENT,) if is_new else ())
    tls.issue(directory, hosts, wanted, days)
    for name in (*hosts, *wanted):
        click.echo(f"{Path(directory) / name}.pem")
    if without := [node for node, named in hosts.items() if not named]:
        click.echo(
            f"dkv: no hosts are known for {', '.join(without)}. Redis clients and Prometheus will "
            "accept only the id as the node's host name: add --config FILE, or write ID=HOST",
            err=True,
        )


@click.command("password")
@click.option("--password", help="Default: asked for, or the first line of standard input.")
def password_command(password: str | None) -> None:
    """Print the text for `password` in the configuration of dkv-node.

    It proves that a password is right, but nobody can compute the password from it.

    \b
    users:
      alice: {password: "scrypt:...", read: ["app:"], write: ["app:"]}
    """
    if password is None and sys.stdin.isatty():
        password = click.prompt("Password", hide_input=True, confirmation_prompt=True, err=True)
    if password is None:
        password = tls.read_password(sys.stdin.buffer)
    click.echo(tls.stored_password(password))
