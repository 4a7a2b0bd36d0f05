"""Decides which clients belong to a world, and gives each a number.

Those of `World.client` belong to it for good. Any other client moves in when an actor uses it, and
gets its former state back, with its real connections, when the host leaves the world.
"""

import contextlib
import functools
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from dkv import _redirect
from dkv._client import addresses, pickling
from dkv._client.aio_link import Links
from dkv._client.on_demand import OnDemand
from dkv._client.routes import Routes
from dkv.errors import InvalidArgumentError
from dkv.sim._guest import Guest
from dkv.sim._loop import check_loop
from dkv.sim._patches import Patch, for_actors
from dkv.sim._scheduler import Actor, here, refuse_stranger, stranger

if TYPE_CHECKING:
    from dkv.sim.world import World

_WAYS_TO_CLIENT = ("_client", "_async", "_stream", "_taken", "_mapping", "client")
"""The attributes that lead from a lock, a collection or the like towards its client."""


def client_of(user: Any) -> Any:
    """The blocking client that an object works through, or None."""
    while user is not None and not isinstance(user, OnDemand):
        if links := getattr(user, "_links", None):
            return links._latest.client
        user = next((getattr(user, name) for name in _WAYS_TO_CLIENT if hasattr(user, name)), None)
    return user


def world_of(client: Any) -> "World | None":
    """The world in which the client is now."""
    return getattr(vars(client).get("_native"), "world", None)


class Guests:
    """The clients of one world."""

    def __init__(self) -> None:
        self._numbers: dict[int, tuple[int, object]] = {}  # the object keeps its id taken
        self._visitors: list[tuple[Any, dict[str, Any]]] = []

    def __len__(self) -> int:
        return len(self._numbers)

    def number_of(self, owner: object) -> int:
        """The number for the `Origin` of a client, which its twins share, or for another object."""
        return self._numbers.setdefault(id(owner), (len(self._numbers) + 1, owner))[0]

    def number_of_member(self, world: "World", member: Any) -> int:
        """The number of a client that the program has named in a partition."""
        pool = getattr(member, "connection_pool", None)  # that of redis-py, see _redis.py
        route = getattr(pool, "connection_kwargs", {}).get("dkv_route")
        if route and route.world is world:
            return int(route.number)
        client = client_of(member)
        if client is None or (world_of(client) or (here.actor and here.actor.world())) is not world:
            raise InvalidArgumentError(f"{member!r} is no node or client of this world")
        return self.number_of(client._origin)

    def connect(self, world: "World", client: Any) -> None:
        """Connects a client that has no connection."""
        origin = client._origin
        if isinstance(origin.seeds, str):  # a malformed address must not pass only here
            files = {"authority": "unused"} if origin.tls is None else origin.tls
            addresses.target(origin.seeds, files, origin.user or "", origin.password)
        if not (here.actor and here.actor.imports):  # which a later run would not repeat
            self.number_of(origin)
        settings = origin.settings()
        guest = Guest(world, functools.partial(self.number_of, origin), settings.database)
        vars(client).update(_native=guest, _routes=Routes([], 0, []))
        vars(client).update(_files=(None, None, None), _login=(None, None))
        client._configure(settings)

    def move_in(self, world: "World", client: Any) -> None:
        """Connects any client, until `move_out`."""
        self._visitors.append((client, dict(vars(client))))
        client._forget_cluster()
        self.connect(world, client)
        client._renew_ports()

    def move_out(self) -> None:
        """Ends all visits."""
        while self._visitors:
            client, former = self._visitors.pop()
            if world_of(client):  # Ctrl-C may have ended `move_in`
                vars(client)["_native"].session.is_closed = True
            client.__dict__ = former


def _take_in(client: Any) -> bool:
    """Moves the client into the world of the calling thread. Returns whether there is one."""
    if actor := here.actor:
        if world_of(client) is None and not client._is_closed:
            world = actor.world()
            world._guests.move_in(world, client)
        return True
    refuse_stranger()
    return False


class _Guarded:
    """An attribute through which a client reaches its cluster."""

    def __init__(self, name: str, original: Any) -> None:
        self._name, self._original = name, original

    def __get__(self, client: Any, owner: type | None = None) -> Any:
        if client is None:
            return self
        if world_of(client) is None:
            _take_in(client)
        with contextlib.suppress(KeyError):
            return vars(client)[self._name]
        return self._original.__get__(client, owner)

    def __set__(self, client: Any, value: Any) -> None:
        vars(client)[self._name] = value


def against_pickling() -> Patch:
    """In another process, the copy of a world's client would use a real cluster."""

    def reduced(real: Any, client: Any) -> Any:
        if here.actor or world_of(client):
            raise TypeError(
                "cannot pickle a client of a simulated World, which exists only in this process: "
                "use World.spawn instead of another process"
            )
        return real(client)

    return pickling, "reduced", lambda real: functools.partial(reduced, real)


def guards() -> Iterator[Patch]:
    """They keep all clients of a program away from real clusters."""

    def connecting(real: Any) -> Any:
        return lambda client: _take_in(client) or real(client)

    def linking(real: Any) -> Any:
        """A link that is attached to its loop needs none of the guarded attributes."""

        def current(links: Links) -> Any:
            refuse_stranger()
            link = real(links)
            if here.actor and link.loop:
                check_loop(link.loop, here.actor.scheduler)
            return link

        return current

    def take_world(actor: Actor, real: Any, seeds: Any, *rest: Any) -> Any:
        """`connect` takes the running world, as it takes a `Cluster`."""
        return real("simulated:1" if seeds is actor.world() else seeds, *rest)

    yield addresses, "of_host", for_actors(take_world)
    for name in ("_native", "_port", "_channels"):
        yield OnDemand, name, functools.partial(_Guarded, name)
    yield OnDemand, "_try_connecting", connecting
    yield Links, "current", linking
    yield _redirect, "is_in_world", lambda _: lambda: bool(here.actor or stranger())
