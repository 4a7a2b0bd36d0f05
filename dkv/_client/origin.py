"""Keeps the arguments of `dkv.connect`, and decides which cluster they mean at present.

For a client without an address, that changes under pytest (dkv/_redirect.py):

- While a `dkv_cluster` fixture exists, it is the one in the environment.
- In the rest of such a test, it is a substitute. Clients that the test has used keep that until a
  test without the fixture begins, and those that it has created keep it for good.
- Otherwise it is the real cluster. For a client from a pickle, that is the one of its original.
"""

import contextlib
import os
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from dkv import _redirect, _workers, running
from dkv._client import addresses
from dkv._client.calls import Level, level_number, read_level
from dkv._client.cuts import Cuts
from dkv._client.encoding import LONG_MAX, VALUE_MAX
from dkv._sizes import in_bytes
from dkv._timeout import Seconds, milliseconds
from dkv.errors import Error, InvalidArgumentError, PreconditionError
from dkv.tls import Tls

if TYPE_CHECKING:
    from dkv.cluster import Cluster


class Settings(NamedTuple):
    """What the arguments and the URL say about a client's calls."""

    write: int
    read: int
    has_default_write: bool
    has_default_read: bool
    max_value: int
    database: int


class Destination(NamedTuple):
    """The cluster that a client has chosen. It has no credentials, so it can go into a pickle."""

    seeds: str
    settings: Settings
    is_encrypted: bool
    identity: int | str | None = None
    """The id of the cluster, or its name if it has none. None until the client has connected."""


@dataclass(repr=False)  # it has a password
class Origin:
    """The arguments of `dkv.connect`. Creating it checks them, as far as that needs no cluster."""

    seeds: "addresses.Seeds | Cluster | None"
    write: Level | None
    read: Level | None
    timeout: Seconds
    tls: Tls | None
    user: str | None
    password: str | None
    database: int | None
    max_value: int | str | None
    carried: Destination | None = None
    """For a client from a pickle: the destination of its original."""

    def __post_init__(self) -> None:
        if self.seeds is not None and not addresses.is_cluster(self.seeds):
            self.seeds = addresses.joined(self.seeds)
        self.follows = self.seeds is None
        if self.follows:
            _workers.follow()
        self.is_collected = self.follows and _redirect.is_collecting
        self._first_stage = _redirect.stage
        self._was_in_test = False
        self.is_simulated = _redirect.is_in_world()
        self.cuts = Cuts()
        self._pinned: tuple[addresses.Target, Settings] | None = None
        self._reached: tuple[_redirect.Stage | None, Destination] | None = None
        self.settings(), milliseconds(self.timeout)

    @property
    def _is_redirected(self) -> bool:
        return self.follows and _redirect.stage is not None

    @property
    def _url(self) -> str:
        """The text that may contain options and a login."""
        url = os.environ.get("DKV_CONNECT") if self.follows else self.seeds
        return url if isinstance(url, str) else ""

    def pin(self) -> None:
        """Remembers the real cluster, if there is one, whatever the environment says later."""
        if self.follows and not (_redirect.stage or self.is_simulated):
            with contextlib.suppress(Error):
                self._pinned = self.resolve()

    def settings(self) -> Settings:
        """Needs no cluster."""
        if self._pinned and not _redirect.stage:
            return self._pinned[1]
        if self.carried and not self._is_redirected:
            return self.carried.settings
        return self._settings_with(self._url)

    def _settings_with(self, url: str) -> Settings:
        given = {"write": self.write, "read": self.read, "max_value": self.max_value}
        options = addresses.options_of(url, **given)
        write, read = options.get("write"), options.get("read")
        max_value = in_bytes(options.get("max_value", VALUE_MAX))
        if not VALUE_MAX <= max_value <= LONG_MAX:
            raise InvalidArgumentError(
                f"max_value must be 1 MiB to 64 MiB, not {max_value:,} bytes"
            )
        return Settings(
            level_number("all" if write is None else write),
            read_level(read, write),
            write is None,
            read is None,
            max_value,
            addresses.database_of(url, self.database) or 0,
        )

    def resolve(self) -> tuple[addresses.Target, Settings]:
        """Where to connect now. In a test, this may set up a fixture."""
        if self.is_simulated and not self._is_redirected:
            raise PreconditionError(
                "this client was made for a simulated world, and never uses a real cluster: call "
                "it inside `with world:`, or use world.client()"
            )
        seeds = self._substitute() if self.follows else self.seeds
        stage = _redirect.stage if self.follows else None
        if self._pinned and seeds is None and not stage:
            return self._pinned
        if self.carried and not stage and not addresses.is_cluster(seeds):
            return self._target_of(self.carried), self.carried.settings
        self._was_in_test |= stage is not None
        tls, user, password = self.tls, self.user, self.password
        cluster = stage.cluster if stage else None
        if addresses.is_cluster(seeds):
            cluster, (seeds, defaults) = seeds, seeds._connection()
            tls, user = defaults["tls"] if tls is None else tls, user or defaults["user"]
        text = addresses.joined(running.addresses() if seeds is None else seeds)
        if cluster is not None and self._has_foreign_credentials(cluster, text):
            tls = tls and (cluster.tls or "")
            if (user or password) and not cluster.users:
                user, password = "", None
        target = addresses.target(text, tls, user, password, self.database)
        return target, self.settings()._replace(database=target.database)

    def _target_of(self, destination: Destination) -> addresses.Target:
        """Adds the credentials, which may come from the environment of this process."""
        login = addresses.login_of(self._url, self.user, self.password)
        database = destination.settings.database
        target = addresses.target(destination.seeds, self.tls, *login, database)
        if destination.is_encrypted and not any(target.files):
            raise InvalidArgumentError(
                "this client used TLS in the process that has pickled it: set DKV_TLS here too"
            )
        return target

    def arrive(self, target: addresses.Target, settings: Settings, identity: int | str) -> None:
        """Notes the cluster that has answered. A client from a pickle refuses another one."""
        bound = None if self._is_redirected else self.carried
        if bound and bound.seeds == target.seeds and bound.identity not in (None, identity):
            raise PreconditionError(
                f"this client was pickled for another cluster than the one at {target.seeds}"
            )
        destination = Destination(target.seeds, settings, any(target.files), identity)
        self._reached = _redirect.stage, destination

    def destination(self) -> Destination:
        """The cluster that its clients have reached, or else the one that they would try now."""
        if self._reached and (not self.follows or self._reached[0] is _redirect.stage):
            return self._reached[1]
        if self.carried and not self._is_redirected:
            return self.carried
        target, settings = self.resolve()
        return Destination(target.seeds, settings, any(target.files))

    def _has_foreign_credentials(self, cluster: _redirect.AnyCluster, seeds: str) -> bool:
        """Whether the client goes to a test's cluster, for which they cannot have been meant."""
        is_redirected = self.follows and addresses.belong_to(cluster, seeds)
        return is_redirected and (not cluster.tls or _redirect.stage is not self._first_stage)

    def _substitute(self) -> "Cluster | None":
        """None: the environment names the right cluster."""
        is_held = not _redirect.stage and bool(
            self._first_stage or (self._was_in_test and _redirect.is_holding)
        )
        if _redirect.substitute and not _workers.worker and (is_held or running.is_barred()):
            return _redirect.substitute()
        if is_held and (self._first_stage or self.is_collected or _workers.worker):
            raise PreconditionError("this client has used the cluster of a test, which has ended")
        return None
