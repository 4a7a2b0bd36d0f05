"""The commands `dkv user add`, `remove` and `list`."""

import secrets
import sys
from typing import Any
from urllib.parse import quote

import click

from dkv import tls
from dkv._commands import directory_option
from dkv.cli.deploy import attached
from dkv.cli.help import Listing
from dkv.cli.urls import application_url
from dkv.cluster import Cluster
from dkv.errors import PreconditionError


@click.group("user", cls=Listing)
@directory_option
def user_command() -> None:
    """Add, remove or list the users of a deployed cluster."""


@user_command.command("add")
@click.argument("name")
@click.option("--prefix", "prefixes", multiple=True, help="Only keys that begin with this text.")
@click.option(
    "--database",
    "databases",
    multiple=True,
    type=click.IntRange(0, 15),
    metavar="N",
    help="Only this database.",
)
@click.option("--read-only", is_flag=True, help="Allow no writes.")
@click.option("--admin", is_flag=True, help="Allow FLUSHDB, loading functions and cluster changes.")
@click.option("--password-stdin", is_flag=True, help="Read the password instead of generating it.")
@click.option("--replace", is_flag=True, help="Replace this user's password and permissions.")
@directory_option
def add(
    name: str,
    prefixes: tuple[str, ...],
    databases: tuple[int, ...],
    read_only: bool,
    admin: bool,
    password_stdin: bool,
    replace: bool,
) -> None:
    """Add a user, and print the URL for the application.

    By default the user may read and write all keys, and run scripts. You can repeat --prefix and
    --database. Only a hash of the password is stored, so save the URL.

    Standard output has only the URL for Redis clients. A dkv:// URL for dkv's Python client, which
    keeps working while a node is down, goes to standard error.

    The first user causes a rolling restart.
    """
    password = tls.read_password(sys.stdin.buffer) if password_stdin else secrets.token_hex(16)
    keys = prefixes or ("",)
    with attached() as cluster:
        if name in cluster.users and not replace:
            raise PreconditionError(
                f"the user {name!r} exists: --replace gives it a new password and permissions"
            )
        stored, database = tls.stored_password(password), min(databases, default=0)
        login = f"{quote(name, safe='')}:{quote(password, safe='')}"
        url, own = _url(cluster, login, database), application_url(cluster, login, database)
        try:
            cluster.set_user(
                name,
                stored,
                read=keys,
                write=() if read_only else keys,
                databases=databases or "all",
                admin=admin,
            )
        finally:  # the password must not get lost if only some machines have the user
            if cluster._site.setup.users.get(name, {}).get("password") == stored:
                click.echo(url)
                click.echo(f"For dkv's Python client: {own}", err=True)
        click.echo(
            f"Save these URLs: the password is not stored. Clients also need the CA certificate,\n"
            f"{cluster.tls}/authority.pem. For failover settings, see `dkv files --help`.",
            err=True,
        )


def _url(cluster: Cluster, login: str, database: int) -> str:
    node = min(cluster.nodes, key=lambda id: not cluster.alive(id))
    address = cluster.plain_address(node)
    is_encrypted = str(cluster._site.setup.listen.get("plain_tls")).lower() != "false"
    scheme = "dkv" if not address else "rediss" if is_encrypted else "redis"
    return f"{scheme}://{login}@{address or cluster.address(node)}/{database}"


@user_command.command("remove")
@click.argument("name")
@directory_option
def remove(name: str) -> None:
    """Remove a user. Its open connections lose their permissions."""
    with attached() as cluster:
        cluster.remove_user(name)
    click.echo(f"removed the user {name}")


@user_command.command("list")
@directory_option
def list_users() -> None:
    """List the users and their permissions."""
    with attached(changes=False) as cluster:
        cluster._machines().warn_of_differences(["users"])
        for name, permissions in cluster.users.items():
            click.echo(f"{name}: {_described(permissions)}")


def _described(user: dict[str, Any]) -> str:
    parts = []
    for right in ("read", "write"):
        prefixes = user.get(right, ())
        keys = "all keys" if "" in prefixes else ", ".join(f"{one}*" for one in prefixes)
        parts.append(f"{right}s {keys or 'nothing'}")
    databases = user.get("databases", [0])
    parts.append("all databases" if databases == "all" else f"databases {databases}")
    return "; ".join(parts + [flag for flag in ("scripts", "admin") if user.get(flag)])
