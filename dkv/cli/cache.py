"""The command `dkv cache`."""

import json
from dataclasses import asdict

import click

from dkv import caches
from dkv._commands import connected, connection_options


@click.command("cache")
@click.argument("database", type=click.IntRange(0, 15), required=False)
@click.option("--size", metavar="SIZE", help="The budget on each node's disk, such as 4GiB.")
@click.option(
    "--volatile/--all-keys",
    default=None,
    help="Evict only keys with a time to live, or any key. A new cache evicts any key.",
)
@click.option("--off", is_flag=True, help="Stop evicting. The remaining keys stay.")
@click.option("--yes", is_flag=True, help="Agree that existing keys may be evicted.")
@click.option("--json", "as_json", is_flag=True, help="Print the list as JSON.")
@connection_options
def cache_command(
    database: int | None,
    size: str | None,
    volatile: bool | None,
    off: bool,
    yes: bool,
    as_json: bool,
    connect: str | None,
    timeout: float,
) -> None:
    """Make DATABASE a cache, or list the caches.

    When a cache is above its budget, the nodes evict the least recently used keys. They never evict
    from other databases. A change needs an admin, and holds for the whole cluster.

    \b
    dkv cache 1 --size 4GiB
    dkv cache 0 --size 4GiB --volatile
    dkv cache
    dkv cache 1 --off
    """
    changes = off or size is not None or volatile is not None
    if volatile is not None and (off or as_json):
        raise click.UsageError("--volatile and --all-keys cannot be used with --off or --json")
    if off + as_json + (size is not None) > 1:
        raise click.UsageError("give only one of --size, --off and --json")
    if changes and database is None:
        raise click.UsageError("name the database, as in `dkv cache 1 --size 4GiB`")
    budget = None if size is None else caches._bytes_of(size)
    with connected(connect, timeout) as client:
        if database is None or not changes:
            _show([one for one in client.caches() if database in (None, one.database)], as_json)
            return
        old = caches._budgets(client, None).get(database)
        if not budget and not off:
            if not old:
                raise click.UsageError(f"database {database} is not a cache yet: add --size")
            budget = old.size
        consent = None if yes else "--yes"
        warning = caches._set(client, database, budget, consent, None, volatile=volatile)
    if warning:
        click.echo(f"dkv: warning: {warning}", err=True)
    if budget:
        click.echo(f"database {database} is a cache of {caches._size_text(budget)} on each node")
        if volatile or (volatile is None and old and old.volatile):
            click.echo("only keys with a time to live are evicted")
    else:
        click.echo(f"database {database} is no cache: its keys stay")


def _show(found: list[caches.Cache], as_json: bool) -> None:
    if as_json:
        click.echo(json.dumps([asdict(one) for one in found], indent=2))
    else:
        click.echo("\n".join(map(caches._sentence, found)) or "no cache")
