"""`dkv files`: prints or installs the files for systemd, man, HAProxy, Helm and protoc.

setup.py copies most of them into the package, from node/ and proto/. The command also prints the
texts of library_settings.py.
"""

import re
import sys
from pathlib import Path

import click

import dkv
from dkv import errors, node_program
from dkv._client.addresses import REDIS_USER
from dkv._commands import connected, connection_options, database_option, given_directory
from dkv._kubernetes.packaging import packed_chart
from dkv.cli.library_settings import LIBRARIES, access_of, haproxy, printed

FILES = Path(dkv.__file__).with_name("files")
CHART = "chart.tgz"
PLACES = {
    ".service": "lib/systemd/system",
    ".8": "share/man/man8",
    ".cfg": "share/dkv",
    ".tgz": "share/dkv",
    ".proto": "share/dkv/proto",
}
"""Where each kind of file belongs below a prefix."""

HIDDEN = ("/home", "/root", "/run/user", "/tmp", "/var/tmp")
"""What the unit's options ProtectHome and PrivateTmp hide from the node."""


def names() -> list[str]:
    """The names of all files."""
    found = [path.name for path in FILES.glob("*") if path.suffix in PLACES]
    if not found:
        raise errors.PreconditionError(f"there are no files in {FILES}; build them with: make")
    return sorted([*found, CHART])


def content(name: str) -> bytes:
    """A file. The unit starts the dkv-node of this package, which an upgrade replaces."""
    if name == CHART:
        return packed_chart()
    text = (FILES / name).read_text(encoding="utf-8")
    if name.endswith(".service"):
        program = _unit_word(node_program.path().absolute())
        text = re.sub(r"^(Exec\w+=)\S+/dkv-node\b", lambda m: m[1] + program, text, flags=re.M)
    return text.encode()


def _unit_word(program: Path) -> str:
    """A program as the first word of a command in a unit. Warns if the unit cannot start it."""
    if any(program.resolve().is_relative_to(folder) for folder in HIDDEN):
        click.echo(
            f"dkv: the unit hides {program} from its node; install dkv in another place, such as "
            "/opt/dkv, and repeat this command",
            err=True,
        )
    word = str(program).replace("%", "%%")
    return f'"{word}"' if " " in word else word


def install(name: str, prefix: Path) -> Path:
    """Writes a file to its place below `prefix`, readable for everybody. Returns its path."""
    target = prefix / PLACES[Path(name).suffix] / name
    target.parent.mkdir(parents=True, exist_ok=True)
    target.write_bytes(content(name))
    target.chmod(0o644)
    return target


def _database_of(user: str | None, database: int | None) -> int | None:
    """Checks the options against the users of a deployment, and picks the user's database."""
    found = given_directory(fresh=bool(user))
    if not (user and found and found.machines):
        return database
    if user not in found.users:
        raise errors.InvalidArgumentError(
            f"{found.directory} has no user {user!r}: `dkv user add` creates one"
        )
    allowed = found.users[user].get("databases", [0])
    if allowed == "all" or database in allowed:
        return database
    if database is None and allowed:
        return int(min(allowed))
    raise errors.InvalidArgumentError(f"the user {user!r} may use only the databases {allowed}")


@click.command("files")
@click.argument("wanted", metavar="[NAME]...", nargs=-1)
@click.option(
    "--install",
    "prefix",
    metavar="PREFIX",
    type=click.Path(file_okay=False, path_type=Path),
    help="Write the files below this directory, such as /usr/local.",
)
@click.option(
    "--user", metavar="NAME", help="The application's user. [default: the login of this command]"
)
@click.option("--certs", metavar="DIR", help="Where the application's machine has the TLS files.")
@database_option("The application's database. [default: the user's, that in the URL, or 0]")
@connection_options
def files_command(
    wanted: tuple[str, ...],
    prefix: Path | None,
    user: str | None,
    certs: str | None,
    database: int | None,
    connect: str | None,
    timeout: float,
) -> None:
    """Print a library's failover settings, the Helm chart, or files for systemd, HAProxy and more.

    For celery, sidekiq, bullmq, rq or django, it prints settings with the addresses of a running
    cluster. They contain no password: the application reads it from DKV_PASSWORD.

    Otherwise it lists the names of the files, or prints the file NAME. With --install, it writes
    the named files or all of them, and replaces earlier ones:

    \b
    PREFIX/lib/systemd/system/dkv-node.service
    PREFIX/share/man/man8/dkv-node.8
    PREFIX/share/dkv/chart.tgz
    PREFIX/share/dkv/haproxy.cfg
    PREFIX/share/dkv/proto/*.proto

    The unit starts the dkv-node of this installation. Its first lines say what else it needs.
    haproxy.cfg gives Redis clients one address for all nodes. With --directory or --connect, it is
    printed with the nodes and the TLS setting of that cluster. chart.tgz is the Helm chart.
    """
    if LIBRARIES.keys() & wanted:
        if prefix is not None or len(wanted) > 1:
            raise click.UsageError("Name one library, without --install.")
        with connected(connect, timeout, _database_of(user, database)) as client:
            access = access_of(client, user, certs)
            if not access.user and client._native.has_users():
                click.echo(
                    "dkv: these settings give the application your certificate and its "
                    "permissions; to use a password instead, add --user NAME",
                    err=True,
                )
        click.echo(printed(wanted[0], access), nl=False)
        return
    if wanted == ("haproxy.cfg",) and connect and prefix is None:
        with connected(connect, timeout) as client:
            access = access_of(client, REDIS_USER, certs)  # its programs log in by themselves
            click.echo(haproxy(content(wanted[0]).decode(), client.ring, access), nl=False)
        return
    if (user, certs, database) != (None, None, None):
        raise click.UsageError(
            f"--user, --certs and --database need one of {', '.join(LIBRARIES)}."
        )
    known = names()
    for name in wanted:
        if name not in known:
            raise errors.InvalidArgumentError(
                f"there is no file {name!r}, only {', '.join([*known, *LIBRARIES])}"
            )
    if prefix is not None:
        for name in wanted or known:
            click.echo(install(name, prefix))
    elif len(wanted) > 1:
        raise click.UsageError("Name one file to print, or add --install.")
    elif wanted == (CHART,) and sys.stdout.isatty():
        raise click.UsageError(f"The chart is an archive: run `dkv files {CHART} > dkv.tgz`.")
    elif wanted:
        click.echo(content(wanted[0]), nl=False)
    else:
        click.echo("\n".join(known))
