"""Finds a cluster's backup archives, and the credentials that its deployment has for them."""

import contextlib
import os
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import click

from dkv import errors
from dkv._admin import backup_watch
from dkv._commands import add_hint, connected, given_directory
from dkv.cli.common import EXIT_OTHER, tell

_OWN_SETTINGS = ("AWS_ACCESS_KEY_ID", "AWS_PROFILE", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3")


def archives(url: str | None, connect: str | None, timeout: float) -> list[str]:
    """The given archive, or those of the cluster. A deployment knows its own even while down."""
    from dkv._backup.targets import name_of
    from dkv._cluster import backup_service

    found = given_directory(fresh=True)
    service = found and backup_service.recorded(found.directory)
    if not (found and service and (url is None or name_of(url) == service.url)):
        return _reported(connect, timeout) if url is None else [url]
    if service.url.startswith("/") and not Path(service.url).exists():
        places = ", ".join(found.machines.get(node, node) for node in service.nodes)
        raise errors.PreconditionError(
            f"the archive is {service.url} on {places}; mount it on this machine, or pass the path "
            "of a copy"
        )
    if not any(name in os.environ for name in _OWN_SETTINGS):
        ctx = click.get_current_context()
        variables = {k: v for k, v in service.variables.items() if k.startswith("AWS_")}
        if bundle := service.files.get(backup_service.CA_BUNDLE):
            file = Path(ctx.with_resource(tempfile.TemporaryDirectory()), "s3.pem")
            file.write_text(bundle)
            variables[backup_service.CA_BUNDLE] = str(file)
        ctx.with_resource(_with_defaults(variables))
    return [service.url]


def for_each(urls: list[str], action: Callable[[str], None]) -> None:
    """Fails only at the end, so that a broken archive cannot hide the one that still works."""
    has_failed = False
    for url in urls:
        try:
            action(url)
        except (errors.Error, OSError) as error:
            if len(urls) == 1 or isinstance(error, BrokenPipeError):
                raise
            tell(f"{url}: {error}")
            has_failed = True
    if has_failed:
        raise SystemExit(EXIT_OTHER)


@contextlib.contextmanager
def _with_defaults(variables: dict[str, str]) -> Iterator[None]:
    added = {name: value for name, value in variables.items() if name not in os.environ}
    os.environ.update(added)
    try:
        yield
    finally:
        for name in added:
            del os.environ[name]


def _reported(connect: str | None, timeout: float) -> list[str]:
    try:
        with connected(connect, timeout) as client:
            if urls := [one.url for one in backup_watch.read(client)]:
                return urls
        raise errors.NotFoundError("the cluster knows of no continuous backup")
    except errors.Error as error:
        add_hint(error, "with the archive's URL, this command needs no cluster")
        raise
