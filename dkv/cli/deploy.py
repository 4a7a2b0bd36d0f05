"""The commands `dkv deploy`, `attach` and `renew`, and what all commands for deployments share."""

import contextlib
import re
import shlex
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

import click

import dkv
from dkv import _teams, tls, upgrade
from dkv._cluster import authority, backup_service, colocation, record, visits
from dkv._cluster.site import description_in, members_in
from dkv._commands import directory_option, given_directory
from dkv._placement import lack_of_zones
from dkv.cli.backup import _period
from dkv.cli.common import interrupt_on_signals, tell
from dkv.cli.up import print_nodes, ssh_config_option, warnings_as_messages
from dkv.cli.urls import application_url
from dkv.cluster import Cluster
from dkv.errors import PreconditionError


@contextlib.contextmanager
def attached(*, changes: bool = True) -> Iterator[Cluster]:
    """The cluster of --directory. Other operators wait for a command that `changes` it."""
    found = given_directory()
    if found is None or "dkv.connect" in click.get_current_context().meta:
        raise click.UsageError(
            "This command uses ssh, so it needs the --directory of `dkv deploy`, and no --connect."
        )
    with (
        warnings_as_messages(),
        Cluster.attach(found.directory) as cluster,
        cluster._site.changing() if changes else contextlib.nullcontext(),
    ):
        yield cluster


def regroups_for_free(cluster: Cluster) -> bool:
    """Whether a cluster that is about to grow should get teams in the same change."""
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


@click.command("deploy")
@click.argument("directory", type=click.Path(file_okay=False))
@click.argument("machines", nargs=-1, metavar="[MACHINE]...")
@click.option(
    "--wheel",
    type=click.Path(exists=True, dir_okay=False),
    help="Install this Linux wheel's server. [default: the last wheel, or this installation's]",
)
@click.option("--downgrade", is_flag=True, help="Allow an older version than the nodes have.")
@click.option(
    "--start-empty",
    is_flag=True,
    help="After losing all disks, start an empty cluster with the same users and certificates.",
)
@click.option("--zones", metavar="A,B,...", help="The zone of each machine, in their order.")
@click.option(
    "--replication",
    type=click.IntRange(1, 5),
    help="Copies of each value. [default: 3, or the number of machines if that is less]",
)
@click.option(
    "--nodes-per-machine",
    type=click.IntRange(1, colocation.NODES_MAX),
    metavar="K",
    help="Run K nodes on each machine, to use K cores. Redis clients gain only if they spread over "
    "the nodes' ports, and a single queue gets slower. Can be raised later. [default: as before, "
    "or 1]",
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

    Each machine gets a node as a systemd service, with TLS. To Redis clients, the cluster looks
    like one server. `db1=10.0.0.1` also names the address for nodes and clients. DIRECTORY keeps
    the CA's key and a cache of the machines' state, and other commands take it as --directory.

    Run it again, with or without the machines, to resume after a failure, to start nodes that are
    down, or to upgrade. It never runs `dkv upgrade finish`.
    """
    downgrade, start_empty = options.pop("downgrade"), options.pop("start_empty")
    count = options.pop("nodes_per_machine", None)
    with warnings_as_messages():
        backup = _wanted_backup(options, no_backup)
    if start_empty and (backup or no_backup):
        raise click.UsageError("Restore the data after --start-empty, and change the backup then.")
    if twice := [one for one in machines if machines.count(one) > 1]:
        raise click.UsageError(f"The machine {twice[0]} is named twice.")
    _check_is_no_machine(directory, machines)
    interrupt_on_signals()
    if _phase(directory) != "ready":
        visits.refresh(directory, options["ssh_config"])
    phase = _phase(directory)
    with (
        warnings_as_messages(),
        _opened(directory, machines, zones, count or 1, options) as cluster,
        cluster._site.changing(),
    ):
        site = cluster._machines()
        _check_is_not_lowered(cluster, count)
        if start_empty and phase == "ready":
            site.found_again(options["wheel"] and Path(options["wheel"]))
            cluster._begin(site.members)
        site.check_has_data()
        program = _program(cluster, options["wheel"])
        upgraded, downgraded = cluster._upgrade_outdated(*program, downgrade=downgrade)
        cluster._send_files()
        site.check_running()
        _set_nodes_per_machine(cluster, count)
        if nodes := site.sync.differing("users"):
            tell(f"the users differ at {nodes}: `dkv user` changes a user on all nodes")
        print_nodes(cluster)
        option = f"--directory {shlex.quote(directory)}"
        if upgraded:
            click.echo(f"\nUpgraded {', '.join(upgraded)}.")
            click.echo(f"When you trust the new version, run: dkv upgrade finish {option}")
        if downgraded:
            click.echo(f"\nDowngraded {', '.join(downgraded)}.")
        if start_empty or phase == "founding again":
            _explain_restore(cluster, shlex.quote(directory))
        else:
            _set_backup(cluster, backup, no_backup)
        click.echo(f"\nKeep {cluster.directory} safe: it gives full access to the cluster.")
        if not cluster.users:
            click.echo(f"To get a URL for your application:  dkv user add NAME {option}")
        click.echo(f"To see what needs attention:        dkv doctor {option}")
        click.echo(f"For dkv's Python client:            {application_url(cluster)}")
        if cluster.tls:
            click.echo(f"{'':36}with a user's login, or with tls={str(cluster.tls)!r}")
        site.check_complete()


def _phase(directory: str) -> str:
    return str((description_in(directory) or {}).get("machines", {}).get("phase", "copying"))


def _check_is_not_lowered(cluster: Cluster, count: int | None) -> None:
    if count and count < (most := cluster._machines().most_members()):
        raise PreconditionError(
            f"the machines have up to {most} nodes, and --nodes-per-machine can only raise that. "
            "To shrink the cluster, remove the nodes of a team with `dkv machine remove NODE`"
        )


def _set_nodes_per_machine(cluster: Cluster, count: int | None) -> None:
    """Without a `count`, it only finishes what an interrupted command has begun."""
    site = cluster._machines()
    machines = site.members_by_machine()
    if count is None and site.setup.systemd and site.most_members() > site.nodes_per_machine:
        count = site.most_members()
    if count is None or count == 1:
        cluster._restart_if_due()
        return
    if grows := any(len(ids) < count for ids in machines.values()):
        click.echo("Adding nodes, and moving keys to them. If you interrupt this, run it again.")
    regroup = grows and regroups_for_free(cluster)
    cluster._fill_machines(dict.fromkeys(machines, count), regroup=regroup)


def _explain_restore(cluster: Cluster, directory: str) -> None:
    backup = cluster._backup_service().backup
    url = shlex.quote(backup.url) if backup else "URL"
    click.echo(f"\nThe cluster is empty. To fill it:   dkv restore {url} --directory {directory}")
    if backup:
        click.echo(f"Then, to start the backup again:    dkv deploy {directory}")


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
    directory: str,
    machines: tuple[str, ...],
    zones: str | None,
    count: int,
    options: dict[str, Any],
) -> Cluster:
    """Founds the cluster with `count` nodes per machine, finishes its first start, or attaches."""
    phase = _phase(directory)
    named = [zone.strip() for zone in zones.split(",")] if zones else [""] * len(machines)
    if len(named) != len(machines):
        raise click.UsageError("--zones needs one zone for each MACHINE.")
    if machines and phase == "copying":
        nodes = [dkv.Member(f"n{i}", zone=zone) for i, zone in enumerate(named * count, 1)]
        for sentence in lack_of_zones(nodes):
            tell(sentence)
        name = re.sub("[^A-Za-z0-9._-]", "-", Path(directory).resolve().name)[:64]
        options = options | {"name": name, "systemd": True, "standalone": True}
        # The servers of earlier releases would reject the configuration key.
        options["teams"] = not re.match(r"dkv-0\.[1-5]\.", Path(options["wheel"] or "").name)
        return Cluster(nodes, directory=directory, machines=machines, **options)
    if machines or options["replication"]:
        visits.refresh(directory, options["ssh_config"])
    present, described = record.read(directory).machines, description_in(directory) or {}
    if machines and set(machines) != set(present.values()):
        raise PreconditionError(
            f"the cluster in {directory} runs on {' '.join(sorted({*present.values()}))}: name "
            "these machines or none. To change them, use `dkv machine add`, `remove` or `replace`"
        )
    if options["replication"] not in (None, described["replication"]):
        raise PreconditionError("to change the number of copies, use `dkv plan replication`")
    wanted = dict(zip(machines, named, strict=True)) if zones else {}
    if present and phase != "ready":
        _check_zones(members_in(described["nodes"]), present, wanted)
        return Cluster(directory=directory, **options)
    with contextlib.ExitStack() as stack:
        cluster = stack.enter_context(Cluster.attach(directory, ssh_config=options["ssh_config"]))
        _check_zones(cluster.ring.members, present, wanted)  # the directory misses `dkv plan zone`
        stack.pop_all()
    return cluster


def _check_zones(
    members: Iterable[dkv.Member], machines: Mapping[str, str], wanted: Mapping[str, str]
) -> None:
    """`machines` has the machine of each node, and `wanted` the zones of machines."""
    if any(one.zone != wanted.get(machines.get(one.id, ""), one.zone) for one in members):
        raise PreconditionError(
            "the machines have other zones: to change them, use `dkv plan zone`"
        )


def _program(cluster: Cluster, given: str | None) -> tuple[Path, Path | None]:
    """The dkv-node that all nodes should run, and its wheel."""
    wheel = None if given else cluster._machines().wheel
    if wheel and not wheel.name.startswith(f"dkv-{dkv.__version__}-"):
        click.echo(f"dkv: the machines keep {wheel.name}; to upgrade them, add --wheel", err=True)
    if wheel and not wheel.exists():  # another operator has deployed it
        return cluster._machines().program(), wheel
    return cluster._program_in(given or wheel)


@click.command("attach")
@click.argument("directory", type=click.Path(file_okay=False))
@click.argument("machines", nargs=-1, metavar="[MACHINE]...")
@click.option("--remote-directory", metavar="PATH", default="", help="If `dkv up` was given one.")
@ssh_config_option
def attach_command(
    directory: str, machines: tuple[str, ...], remote_directory: str, ssh_config: str | None
) -> None:
    """Rebuild a deployed cluster's directory from its machines.

    \b
    dkv attach prod db1

    One machine is enough, and none if DIRECTORY still knows one. Also name those that you reach
    under another name or login than the operator who added them.

    If you have the CA's key, first put it into DIRECTORY/tls/authority.key. Otherwise this
    introduces a new CA. The nodes then trust both, and keep their certificates.
    """
    with warnings_as_messages():
        visits.rebuild(directory, machines or None, ssh_config, remote_directory)
        with Cluster.attach(directory) as cluster:
            print_nodes(cluster)
            if cluster.tls and authority.issued_by_others(cluster.directory, cluster.nodes):
                click.echo(
                    "\nThe nodes trust this directory's CA, but keep their certificates from "
                    f"another one.\nGive all applications {cluster.directory / authority.BUNDLE}, "
                    f"and then run:\n  dkv renew --switch-ca --directory {shlex.quote(directory)}"
                )
            cluster._site.check_complete()


@click.command("renew")
@click.option(
    "--days",
    type=click.IntRange(1, tls.VALID_DAYS_MAX),
    default=tls.VALID_DAYS,
    show_default=True,
    help="How long the certificates are valid, unless their authority expires earlier.",
)
@click.option(
    "--switch-ca",
    is_flag=True,
    help="Switch to this directory's CA, which all applications must trust by now.",
)
@directory_option
def renew_command(days: int, switch_ca: bool = False) -> None:
    """Renew the certificates of a deployed cluster, without a restart."""
    with attached() as cluster:
        cluster.renew_certificates(days, switch_ca=switch_ca)
        click.echo(f"renewed the certificates of {', '.join(cluster.nodes)}")
        click.echo(f"renewed {cluster.tls}/client.pem: update any copies of this file")
