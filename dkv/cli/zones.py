"""Finds out the zone of a node that joins a cluster with zones."""

import sys

import click

from dkv.ring import Ring

zone_option = click.option(
    "--zone",
    default="",
    help="Nodes in the same zone may fail together. If the cluster has zones, a terminal asks.",
)


def zone_of(new: str, given: str, ring: Ring, replaced: str | None = None) -> str:
    """The zone that was given, or else the one that the operator names on a terminal."""
    zones = {member.id: member.zone for member in ring.members if member.zone}
    if given or not zones:
        return given
    inherited = zones.get(replaced or "")
    if _is_interactive():
        question = f"The cluster has the zones {', '.join(sorted({*zones.values()}))}. "
        question += f"Which zone is {new} in?"
        return str(click.prompt(question, default=inherited, err=True)).strip()
    if inherited:
        click.echo(
            f"dkv: without --zone, {new} gets the zone {inherited} of {replaced}. If it is "
            "elsewhere, correct that with `dkv plan zone`",
            err=True,
        )
    return ""


def _is_interactive() -> bool:
    return all(one and one.isatty() for one in (sys.stdin, sys.stderr))
