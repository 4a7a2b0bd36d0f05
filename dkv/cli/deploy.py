"""The commands `dkv deploy` and `dkv renew`, and what all commands for deployments share."""

import contextlib
import re
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click

import dkv
from dkv import tls
from dkv._cluster import backup_service, record
from dkv._cluster.site import description_in
from dkv._commands import directory_option, given_directory
from dkv.cli.backup import _period
from dkv.cli.common import interrupt_on_signals
from dkv.cli.up import print_nodes, ssh_config_option, warnings_as_messages
from dkv.cli.urls import application_url
from dkv.cluster import Cluster
from dkv.errors import PreconditionError


@contextlib.contextmanager
def attached() -> Iterator[Cluster]:
    """The cluster of --directory."""
    found = given_directory()
    if found is None or "dkv.connect" in click.get_current_context().meta:
        raise click.UsageError(
            "This command uses ssh, so it needs the --directory of `dkv deploy`, and no --connect."
        )
    with warnings_as_messages(), Cluster.attach(found.directory) as cluster:
        yield cluster


@click.command("deploy")
@click.argument("directory", type=click.Path(file_okay=False))
@click.argument("machines", nargs=-1, metavar="[MACHINE]...")
@click.option(
    "--wheel",
    type=click.Path(exists=True, dir_okay=False),
    help="Install this Linux wheel's server. [default: the last wheel, or this installation's]",
)
@click.option("--zones", metavar="A,B,...", help="The zone of each machine, in their order.")
@click.option(
    "--replication",
    type=click.IntRange(1, 5),
    help="Copies of each value. [default: 3, or the number of machines if that is less]",
)
@click.option(
    "--backup",
    metavar="URL",
    help="Back up continuously to s3://BUCKET/PATH, with the keys in your AWS_* variables, or to "
    "a directory that all machines share. The machines then need Python.",
)
@click.option("--backup-keep", metavar="TIME", help="As --keep of `dkv backup run`.")
@click.option("--backup-encrypt-to", metavar="AGE_KEY", multiple=True, help="As its --encrypt-to.")
@click.option(
    "--backup-caches/--backup-no-caches",
    default=None,
    help="Whether to save caches. [default: as before, or not]",
)
@click.option("--no-backup", is_flag=True, help="Remove the backup service. The archive stays.")
@ssh_config_option
def deploy_command(
    directory: str, machines: tuple[str, ...], zones: str | None, no_backup: bool, **options: Any
) -> None:
    """Set up or upgrade a production cluster over ssh.

    \b
    dkv deploy prod db1 db2 db3

    Each machine gets one node as a systemd service, with TLS. To Redis clients, the cluster looks
    like one server. `db1=10.0.0.1` also names the address for nodes and clients. DIRECTORY keeps
    the description and the certificates, and other commands take it as --directory.

    Run it again, with or without the machines, to resume after a failure, to start nodes that are
    down, or to upgrade. It never runs `dkv upgrade finish`.
    """
    backup = _wanted_backup(options, no_backup)
    if twice := [one for one in machines if machines.count(one) > 1]:
        raise click.UsageError(f"The machine {twice[0]} is named twice.")
    _check_is_no_machine(directory, machines)
    interrupt_on_signals()
    with warnings_as_messages(), _opened(directory, machines, zones, options) as cluster:
        upgraded = cluster._upgrade_outdated(options["wheel"] or _last_wheel(cluster))
        cluster._send_files()
        print_nodes(cluster)
        option = f"--directory {shlex.quote(directory)}"
        if upgraded:
            click.echo(f"\nUpgraded {', '.join(upgraded)}.")
            click.echo(f"When you trust the new version, run: dkv upgrade finish {option}")
        _set_backup(cluster, backup, no_backup)
        click.echo(f"\nKeep {cluster.directory} safe: it gives full access to the cluster.")
        if not cluster.users:
            click.echo(f"To get a URL for your application:  dkv user add NAME {option}")
        click.echo(f"To see what needs attention:        dkv doctor {option}")
        click.echo(f"For dkv's Python client:            {application_url(cluster)}")
        if cluster.tls:
            click.echo(f"{'':36}with a user's login, or with tls={str(cluster.tls)!r}")


def _check_is_no_machine(directory: str, machines: tuple[str, ...]) -> None:
    """Catches `dkv deploy db1 db2 db3`, which would install a cluster of two nodes."""
    shapes = {re.sub(r"\d+", "0", name) for name in (directory, *machines)}
    if machines and len(shapes) == 1 and not Path(directory).is_dir():
        raise click.UsageError(
            f"{directory} looks like a machine, but the first argument is the cluster's directory, "
            f"as in `dkv deploy prod db1 db2 db3`. If you mean a directory, write ./{directory}."
        )


def _wanted_backup(options: dict[str, Any], no_backup: bool) -> backup_service.Backup | None:
    """Takes the options for backups out of `options`."""
    url, keep, keys = map(options.pop, ("backup", "backup_keep", "backup_encrypt_to"))
    caches = options.pop("backup_caches")
    if url is None:
        if keep or keys or caches is not None:
            raise click.UsageError(
                "--backup-keep, --backup-encrypt-to and --backup-caches need --backup."
            )
        return None
    if no_backup:
        raise click.UsageError("--backup contradicts --no-backup.")
    if keep is not None:
        _period(keep)
    return backup_service.wanted(url, keep, keys, caches)


def _set_backup(cluster: Cluster, wanted: backup_service.Backup | None, no_backup: bool) -> None:
    service = cluster._backup_service()
    if wanted or (service.backup and not no_backup):
        click.echo("\nSetting up the backup service, which can take a few minutes.")
    if wanted:
        service.choose(wanted)
    elif no_backup:
        service.remove()
    else:
        service.update()
    if backup := service.backup:
        places = " or ".join(str(cluster.machine(node)) for node in backup.nodes)
        click.echo(f"The backup to {backup.url} runs on {places}.")
        if wanted and "--caches" not in backup.options:
            click.echo("A new archive leaves out caches, unless you add --backup-caches.")
        if backup.url.startswith("/"):
            click.echo("Unless that directory is on shared storage, it is lost with this machine.")


def _opened(
    directory: str, machines: tuple[str, ...], zones: str | None, options: dict[str, Any]
) -> Cluster:
    """Founds the cluster, finishes its first start, or attaches to it."""
    described = description_in(directory) or {}
    phase = described.get("machines", {}).get("phase", "copying")
    named = [zone.strip() for zone in zones.split(",")] if zones else [""] * len(machines)
    if len(named) != len(machines):
        raise click.UsageError("--zones needs one zone for each MACHINE.")
    if machines and phase == "copying":
        nodes = [dkv.Member(f"n{i}", zone=zone) for i, zone in enumerate(named, 1)]
        name = re.sub("[^A-Za-z0-9._-]", "-", Path(directory).resolve().name)[:64]
        options = options | {"name": name, "systemd": True, "standalone": True}
        # The servers of earlier releases would reject the configuration key.
        options["teams"] = not re.match(r"dkv-0\.[1-5]\.", Path(options["wheel"] or "").name)
        return Cluster(nodes, directory=directory, machines=machines, **options)
    present = record.read(directory).machines
    if machines and set(machines) != set(present.values()):
        raise PreconditionError(
            f"the cluster in {directory} runs on {' '.join(sorted({*present.values()}))}: name "
            "these machines or none. To change them, use `dkv machine add`, `remove` or `replace`"
        )
    placed = {machine: described["nodes"][id].get("zone", "") for id, machine in present.items()}
    if zones and placed != dict(zip(machines, named, strict=True)):
        raise PreconditionError("the machines have other zones, and `dkv deploy` cannot move them")
    if options["replication"] not in (None, described["replication"]):
        raise PreconditionError("to change the number of copies, use `dkv plan replication`")
    if present and phase != "ready":
        return Cluster(directory=directory, **options)
    return Cluster.attach(directory, ssh_config=options["ssh_config"])


def _last_wheel(cluster: Cluster) -> Path | None:
    wheel = cluster._machines().wheel
    if wheel and not wheel.name.startswith(f"dkv-{dkv.__version__}-"):
        click.echo(f"dkv: the machines keep {wheel.name}; to upgrade them, add --wheel", err=True)
    return wheel


@click.command("renew")
@click.option(
    "--days",
    type=click.IntRange(1, tls.VALID_DAYS_MAX),
    default=tls.VALID_DAYS,
    show_default=True,
    help="How long the certificates are valid, unless their authority expires earlier.",
)
@directory_option
def renew_command(days: int) -> None:
    """Renew the certificates of a deployed cluster, without a restart."""
    with attached() as cluster:
        cluster.renew_certificates(days)
        click.echo(f"renewed the certificates of {', '.join(cluster.nodes)}")
        click.echo(f"renewed {cluster.tls}/client.pem: update any copies of this file")
