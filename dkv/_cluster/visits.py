"""Work on a deployment that needs no `Cluster`, because it may be unfinished or undescribed."""

import contextlib
import signal
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from dkv import tls
from dkv._cluster import authority
from dkv._cluster.machines import Machines, Wish
from dkv._cluster.setup import Setup
from dkv._cluster.site import Directory, description_in
from dkv.errors import Error, PreconditionError, UnavailableError


@contextlib.contextmanager
def _visited(
    directory: Directory, ssh_config: Directory | None, machines: Sequence[str] | None = None
) -> Iterator[Machines]:
    is_new = machines is not None and not Path(directory, "cluster.json").exists()
    if not is_new and "machines" not in (description_in(directory) or ()):
        raise PreconditionError(f"{directory} does not describe a cluster on other machines")
    site = Machines(Setup(), Wish(machines, None, None, 0, ssh_config), "stay")
    site.lock(directory, keep=True, has_handler=True)
    try:
        site._claim()
        site.load(description_in(directory))
        yield site
    finally:
        if not Path(directory, "cluster.json").exists():
            site._leave_no_trace()
        site.close()


def refresh(directory: Directory, ssh_config: Directory | None = None) -> None:
    """Updates a deployment's directory for a command that can do without ssh, if need be."""
    with contextlib.suppress(Error, OSError), _visited(directory, ssh_config) as site:
        site.refresh()


def rebuild(
    directory: Directory,
    machines: Sequence[str] | None,
    ssh_config: Directory | None,
    remote_directory: str,
) -> None:
    """Makes `directory` fit to manage the cluster on `machines`, with a new CA if it has no key."""
    with _visited(directory, ssh_config, machines) as site:
        if machines:
            site.discover(machines, remote_directory)
        with site.changing():
            if not site.sync.installed:
                site.check_restart(one.id for one in site.members)  # says why none answers
            if site.tls:
                _gain_trust(site, site.tls)


def _gain_trust(site: Machines, certificates: Path) -> None:
    is_new = not (site.directory / authority.KEY).exists()
    if is_new:
        authority.introduce(site.directory)
        site.record({})
    if authority.issued_by_others(site.directory, [tls.CLIENT]):
        tls.issue(certificates, {})
    site.issue_own_certificate()
    if missed := [one for one in site.members if is_new and not site.sync.is_current(one)]:
        raise UnavailableError(
            f"the directory is ready, but {', '.join(map(str, missed))} did not get its new CA. "
            f"When the machine is back, run `dkv deploy {site.directory}`",
            outcome="unknown",
            nodes=[one.id for one in missed],
        )


def take_down(
    directory: Directory,
    ssh_config: Directory | None,
    *,
    delete: bool,
    confirm: Callable[[list[str]], None] | None = None,
) -> list[str]:
    """Stops the nodes of the cluster in `directory`, even if it never became ready; names them.

    `confirm` gets these names first, and can raise an exception.
    """
    with _visited(directory, ssh_config) as site:
        if confirm:  # an open question must not lock other operators out
            site.refresh()
            confirm(list(map(str, site.members)))
        with site.changing():
            if known := site.ask(lambda client: client._map()):
                site.learn(known.ring, known.epoch)
            names = list(map(str, site.members))
            if delete:
                site.destroy()
            else:
                site.stop_backup()
                site.end_all(lambda process: process.end(signal.SIGINT))
                site.check_complete()
    return names
