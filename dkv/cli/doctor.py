"""`dkv doctor`."""

import json

import click

from dkv import errors
from dkv._commands import cluster_option, connected, connection_options, given_directory
from dkv._timeout import milliseconds
from dkv.cli.common import EXIT_DIFFERENT, exit_status
from dkv.doctor import Diagnosis, Finding


@click.command("doctor")
@click.option("--json", "as_json", is_flag=True, help="Print the findings as JSON.")
@click.option("--skip", metavar="CHECK", multiple=True, help="Leave a check out. Can be repeated.")
@connection_options
def doctor_command(
    as_json: bool, skip: tuple[str, ...], connect: str | None, timeout: float
) -> None:
    """Find what needs attention, and say how to fix it.

    The checks are nodes, membership, clocks, certificates, disk, index, cpu, deletions, backups,
    transactions, copies, teams, settings, versions and access. They change nothing.

    The exit status is 0 if there is at most advice, 1 if there is a problem, and 3 or 5 if no node
    accepts a connection.
    """
    from dkv._admin.checks import Fixes, diagnose

    found = given_directory()
    fixes = (
        Fixes(str(found.directory), found.machines) if found else Fixes(connect=cluster_option())
    )
    status = EXIT_DIFFERENT
    try:
        with connected(connect, timeout) as client:
            diagnosis = diagnose(client, milliseconds(timeout), skip, fixes)
    except (errors.UnavailableError, errors.TimeoutError, errors.UnauthenticatedError) as error:
        fix = fixes.deploy("Start the nodes.") + " If they are running, check the network."
        if isinstance(error, errors.UnauthenticatedError):
            fix = (
                f"Check your login and TLS files. If a certificate has expired: {fixes.renew('ID')}"
            )
        diagnosis = Diagnosis([Finding("nodes", [], f"nothing was checked: {error}", fix)])
        status = exit_status(error)
    click.echo(json.dumps(diagnosis.to_dict(), indent=2) if as_json else repr(diagnosis))
    if not diagnosis.ok:
        raise SystemExit(status)
