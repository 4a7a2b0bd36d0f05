"""The command `dkv compact`."""

import click

from dkv._commands import connected, connection_options


@click.command("compact")
@connection_options
def compact_command(connect: str | None, timeout: float) -> None:
    """Erase deleted, replaced and expired values from the files of all nodes.

    This waits until no node's files contain a value that was deleted, replaced or expired before
    the call. It may rewrite the whole log of each node. Clients can go on meanwhile. It does not
    erase the names of keys, receipts of transactions, or backups.

    It fails if a node does not answer, a snapshot stays open, or a node has set data aside.
    """
    with connected(connect, timeout) as client:
        client.compact(progress=True)
    click.echo("compacted: no node's files contain a value that was deleted, replaced or expired")
