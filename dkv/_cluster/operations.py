"""Routine work on a `Cluster` with machines: users, settings, certificates, returning machines.

Each operation first records its change in the ledger, and then brings the nodes in line with it.
So after a failure, any operator can finish the work.
"""

import functools
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Literal, TypeVar, cast

from dkv import tls
from dkv._admin import restart as _restart
from dkv._cluster import authority, colocation, ledger
from dkv._cluster import setup as _setup
from dkv._cluster.backup_service import BackupService
from dkv._cluster.machines import RESTART_DUE, Machines
from dkv._cluster.membership import Membership
from dkv._cluster.remote import Remote
from dkv._cluster.site import Site
from dkv._warn import warn
from dkv.errors import InvalidArgumentError, PreconditionError, UnavailableError
from dkv.settings import Durability

if TYPE_CHECKING:
    from dkv.client import Client

RESTART_S = 300.0

_Method = TypeVar("_Method", bound=Callable[..., Any])


def exclusive(method: _Method) -> _Method:
    """For methods of `Cluster` that need the machines' current state, and no other operator."""

    @functools.wraps(method)
    def locked(self: "Operations", *arguments: Any, **options: Any) -> Any:
        self._check_open()
        with self._site.changing():
            return method(self, *arguments, **options)

    return cast(_Method, locked)


class Operations:
    """The part of `Cluster` that maintains a deployment."""

    _site: Site[Any]
    _membership: Membership

    if TYPE_CHECKING:

        @property
        def nodes(self) -> tuple[str, ...]: ...
        def _check_open(self) -> None: ...
        def _start(self, processes: Sequence[Remote]) -> None: ...
        def _restart_each(self, nodes: Sequence[str], timeout: float) -> None: ...
        def alive(self, node: str) -> bool: ...
        def _restart_group(self, nodes: Sequence[str], timeout: float) -> None: ...
        def client(self) -> "Client": ...
        def wait_ready(self) -> None: ...

    # ---- users ----

    @property
    def users(self) -> dict[str, dict[str, Any]]:
        """The permissions of each user, except the cluster's own user "client"."""
        return {
            name: {key: value for key, value in user.items() if key != "password"}
            for name, user in self._site.setup.users.items()
            if name != tls.CLIENT
        }

    @exclusive
    def set_user(
        self,
        name: str,
        password: str,
        *,
        read: Iterable[str] = ("",),
        write: Iterable[str] = ("",),
        databases: Iterable[int] | Literal["all"] = "all",
        scripts: bool = True,
        admin: bool = False,
    ) -> None:
        """Adds or replaces a user on all `machines`. `read` and `write` are lists of key prefixes.

        The first user needs a rolling restart. Later, a machine that is down raises
        `UnavailableError` after the others have got the user.
        """
        site = self._machines()
        if not site.tls:
            raise PreconditionError("users need TLS, and this cluster was deployed without it")
        if name in site.processes or re.fullmatch(r"n\d+", name):
            raise InvalidArgumentError(f"the name {name!r} is reserved for a node's certificate")
        if isinstance(read, str) or isinstance(write, str):
            raise InvalidArgumentError('read and write are lists of prefixes, such as ["app:"]')
        user = {
            "password": password,
            "read": list(read),
            "write": list(write),
            "databases": databases if isinstance(databases, str) else list(databases),
            "scripts": scripts,
            "admin": admin,
        }
        users = _setup.users_field({name: user}, site.setup.users)
        if not site.setup.users:
            site.check_restart(self.nodes)
            users = {tls.CLIENT: _setup.ALL_RIGHTS, **users}
        site.change(ledger.grouped({"users": users}))
        self._send_files()
        site.check_complete()

    @exclusive
    def remove_user(self, name: str) -> None:
        """Removes a user from all `machines`. Its open connections lose their permissions."""
        site = self._machines()
        if name == tls.CLIENT:
            raise InvalidArgumentError(f"the user {name!r} is the cluster's own, and must stay")
        if name not in self.users and not site.sync.has_anywhere(f"users/{name}"):
            self._send_files()  # an earlier call may not have reached all machines
            site.check_complete()
            raise InvalidArgumentError(f"there is no user {name!r} that could be removed")
        # "client" stays: without any `users`, every certificate would have all permissions.
        site.change({f"users/{name}": None})
        self._send_files()
        site.check_complete()

    # ---- settings and certificates ----

    @exclusive
    def configure(
        self,
        *,
        durability: Durability | None = None,
        interval: float = _setup.INTERVAL_S,
        limits: Mapping[str, int | None] | None = None,
        timing: Mapping[str, int | None] | None = None,
        listen: Mapping[str, str | list[str] | None] | None = None,
    ) -> None:
        """Changes settings on all `machines`, and restarts them as `rolling_restart` does.

        The arguments are those of `Cluster`. Keys that you leave out stay, and None resets a key.
        If a setting is invalid or a machine is down, nothing changes.
        """
        site = self._machines()
        given = _setup.Setup(
            durability=_setup.durability_field(durability, interval, site.setup.durability),
            limits=_setup.limits_field(limits, attaches=True),
            timing=dict(timing or {}),
            listen=dict(listen or {}),
        )
        site.check_restart(self.nodes)
        site.change(ledger.grouped(vars(given)))
        self._restart_or_start(self.nodes)
        site.check_complete()

    @exclusive
    def renew_certificates(self, days: int = tls.VALID_DAYS, *, switch_ca: bool = False) -> None:
        """Renews the certificates of all nodes on `machines`, and client.pem, without a restart.

        Keys and the authority stay, so clients with passwords need no new files. If the directory
        has another CA than the one that issued the nodes' certificates, this needs `switch_ca`,
        and all machines. Give the applications the current authority.pem first.
        """
        site = self._machines()
        if not site.tls:
            raise PreconditionError("this cluster was deployed without TLS")
        if not 1 <= days <= tls.VALID_DAYS_MAX:
            raise InvalidArgumentError(f"days must be 1 to {tls.VALID_DAYS_MAX:,}, not {days}")
        if others := authority.issued_by_others(site.directory, self.nodes):
            if not switch_ca:
                raise PreconditionError(
                    f"the certificates of {', '.join(others)} come from another CA than this "
                    "directory's. If a colleague has switched to that CA, copy their "
                    f"{authority.KEY} into {site.directory}, and run "
                    f"`dkv attach {site.directory}`. To switch to this directory's CA instead, "
                    f"give all applications {site.directory / authority.BUNDLE}, and then run "
                    "`dkv renew` with --switch-ca",
                    nodes=others,
                )
            self._send_files()  # every node must trust the CA before one of them uses it
            site.check_complete()
        hosts = {one.id: tls.hosts(site.tls, one.id) or [one.host] for one in site.members}
        tls.issue(site.tls, hosts, valid_days=days)
        self._send_files()
        site.check_complete()

    @exclusive
    def _send_files(self) -> None:
        """Gives all nodes the current certificates and users."""
        site, silent, unconfirmed = self._machines(), [], []

        def send(process: Remote) -> None:
            try:
                site.send_files(process)
                if site.setup.users and not process.reload_users():
                    process.check_configuration(process.configuration.read_text())
                    unconfirmed.append(process.id)
            except UnavailableError:
                silent.append(process)

        try:
            site.each(send, site.members)
        finally:
            site.describe()
        if silent:
            raise UnavailableError(
                f"{', '.join(sorted(map(str, silent)))} did not answer, so the previous users and "
                "certificates still apply there. The other nodes have the change. When all "
                f"machines are back, run `dkv deploy {site.directory}`",
                outcome="unknown",
                nodes=sorted(one.id for one in silent),
            )
        if unconfirmed:
            self._start_ended(self.nodes)
            self._restart_or_start(sorted(unconfirmed))

    # ---- machines ----

    @exclusive
    def move_old_data(self, machine: str) -> str | None:
        """Makes room for a node on a repaired machine with systemd, and deletes no data.

        Moves the data of a replaced or stopped node to a new directory there, and returns its path;
        None if there was nothing to move. Then call `add`, `replace` or `start`. Raises
        `PreconditionError` if the machine has only running members, or another cluster's node.
        """
        return self._machines().move_old_data(machine)

    def _fill_machines(self, counts: Mapping[str, int], *, regroup: bool = False) -> None:
        """Adds nodes until each of these machines has this many, and divides their memory.

        The limits shrink only after the keys have moved, because the old nodes still hold them.
        """
        site = self._machines()
        with site.allowing(max(counts.values())):
            self._membership.fill(counts, regroup=regroup)
        site.divide_memory(site.most_members())
        self._restart_if_due()
        self._update_backup(only_if_moved=True)

    def _restart_if_due(self) -> None:
        """Makes divided memory limits count. That includes the defaults, which nodes divide."""
        site = self._machines()
        if site.sync.ledger.get(RESTART_DUE):
            self._restart_or_start(self.nodes)
            site.record({RESTART_DUE: None})

    def _next_to_restart(self, client: "Client", nodes: Sequence[str]) -> list[str]:
        """The first node, and those services of its machine that can restart with it."""
        site = self._site
        if not isinstance(site, Machines) or not site.setup.systemd:
            return [nodes[0]]
        there = [id for id in nodes if site.processes[id].shell is site.processes[nodes[0]].shell]
        if len(there) == 1:
            return there
        known, _ = client._latest(client._ms(_restart.STATUS_TIMEOUT_S))
        # During a membership change, a key also has replicas that the ring does not show.
        return there[:1] if known.step else colocation.restarting_together(known.ring, there)

    def _start_ended(self, nodes: Iterable[str]) -> list[str]:
        """Installs and starts those of the nodes that are not running, and returns them."""
        site = self._machines()
        if ended := [id for id in nodes if not site.find(id).is_in_use()]:
            site.check_has_data()
            self._start([site.processes[id] for id in ended])
            self.wait_ready()
        return ended

    def _restart_or_start(self, nodes: Sequence[str]) -> None:
        """Begins with nodes that have ended or hang, because the others would wait for them."""
        started = self._start_ended(nodes) + self._restart_hung(nodes)
        self._restart_each([id for id in nodes if id not in started], RESTART_S)

    def _restart_hung(self, nodes: Sequence[str]) -> list[str]:
        """Returns the restarted nodes. Fails if it would have to wait for a hung node."""
        running = [id for id in self.nodes if self.alive(id)]
        if len(running) < len(self.nodes):
            return []  # `_restart_each` refuses
        with self.client() as client:
            hung = [
                id for id, answer in client.status().items() if answer is None and id in running
            ]
            if not hung:
                return []
            is_group = self._next_to_restart(client, hung) == hung
            if not is_group or not set(hung) <= set(nodes):
                name = self._machines().find(hung[0]).shell.destination if hung[1:] else hung[0]
                fix = f"run `dkv restart {name}`" if is_group else "check those machines"
                raise UnavailableError(f"no answer from {', '.join(hung)}: first {fix}", nodes=hung)
            for id in hung:
                warn(f"{id} does not answer; restarting it as soon as the others are ready")
            _restart.wait(client, RESTART_S, without=hung)
            self._restart_group(hung, RESTART_S)
        return hung

    def _backup_service(self) -> BackupService:
        return BackupService(self._machines(), self.client)

    def _update_backup(self, *, only_if_moved: bool = False) -> None:
        if isinstance(self._site, Machines):
            self._backup_service().update(only_if_moved=only_if_moved)

    def _machines(self) -> Machines:
        self._check_open()
        if not isinstance(self._site, Machines):
            raise PreconditionError(
                "this call needs a cluster with machines: a local one takes users and settings as "
                "arguments of Cluster"
            )
        return self._site
