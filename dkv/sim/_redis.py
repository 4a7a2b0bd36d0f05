"""Connects redis-py to a world.

Its connections get simulated sockets. As in _calls.py, wrappers let its calls enter the world, and
add them to the log. redis-py sends a command again after a lost reply, which is often why a
program fails. So each of these tries is a call of its own there.
"""

import functools
import random
import threading
import time
import weakref
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any

import redis.retry
from redis.client import Pipeline, PubSub
from redis.lock import Lock

from dkv._views.calls import Call, brief_arguments
from dkv.errors import InvalidArgumentError
from dkv.sim._patches import Patch, Patches
from dkv.sim._sockets import Socket

if TYPE_CHECKING:
    from dkv.sim.world import World

_ADDRESSES = ("host", "port", "unix_socket_path", "connection_pool", "ssl")

_Words = tuple[str, object, str]
"""The name, the key and the other arguments of a call in the log."""


class Route:
    """What the connections of one client share."""

    def __init__(self, world: "World", node: str | None) -> None:
        self.world, self.node = world, node
        self.number = world._guests.number_of(object())


def route_of(user: Any) -> Route | None:
    """That of a client, a pipeline, a subscriber or a lock. None: it belongs to no world."""
    pool = getattr(user.redis if isinstance(user, Lock) else user, "connection_pool", None)
    route = getattr(pool, "connection_kwargs", {}).get("dkv_route")
    return route if isinstance(route, Route) else None


# ---- the log ----


class _Tries:
    """One call of the program."""

    def __init__(self, route: Route, words: _Words) -> None:
        self._route, self._words = route, words
        self._call = self._begin()

    def _begin(self) -> Call:
        world = self._route.world
        return world._log.add_call(self._route.number, *self._words, world.time)

    def go_on(self) -> None:
        if self._call.end is not None:
            self._call = self._begin()

    def end(self, result: object, error: BaseException | None, *, is_lost: bool = False) -> None:
        if self._call.end is None:
            self._call.finish(self._route.world.time, result, error)
            self._call.outcome = "unknown" if is_lost else None


class _Running(threading.local):
    tries: _Tries | None = None


_running = _Running()


def _command(_: Any, name: str | bytes, *arguments: Any) -> _Words:
    text = (name if isinstance(name, str) else name.decode(errors="replace")).upper()
    if arguments and isinstance(arguments[0], str | bytes) and not text.startswith("EVAL"):
        return text, arguments[0], brief_arguments(arguments[1:], {})
    return text, None, brief_arguments(arguments, {})


def _commands(pipeline: Any, *_: Any) -> _Words:
    is_atomic = pipeline.transaction or pipeline.explicit_transaction
    queued = [arguments for arguments, _ in pipeline.command_stack[:10]]
    return "EXEC" if is_atomic else "pipeline.execute", None, brief_arguments(queued, {})


def _wrapper(describe: Callable[..., _Words] | None) -> Callable[[Any], Any]:
    """Without `describe`, the call only enters the world."""

    def logged(route: Route, words: _Words, function: Callable[[], Any]) -> Any:
        tries = _running.tries = _Tries(route, words)
        try:
            result = function()
        except Exception as error:
            tries.end(None, error)
            raise
        finally:
            _running.tries = None
        tries.end(result, None)
        return result

    def make(real: Any) -> Any:
        @functools.wraps(real)
        def call(user: Any, /, *arguments: Any, **options: Any) -> Any:
            function = functools.partial(real, user, *arguments, **options)
            if _running.tries or not (route := route_of(user)):
                return function()
            with route.world._entered():
                if not describe:
                    return function()
                return logged(route, describe(user, *arguments), function)

        return call

    return make


def _wrappers() -> Iterator[Patch]:
    yield redis.Redis, "execute_command", _wrapper(_command)
    yield Pipeline, "immediate_execute_command", _wrapper(_command)
    yield Pipeline, "execute", _wrapper(_commands)
    yield PubSub, "execute_command", _wrapper(_command)
    yield PubSub, "get_message", _wrapper(None)
    yield PubSub, "parse_response", _wrapper(None)
    yield Lock, "acquire", _wrapper(lambda lock, *_: ("lock.acquire", lock.name, ""))
    yield Lock, "release", _wrapper(lambda lock: ("lock.release", lock.name, ""))
    yield redis.retry, "sleep", lambda _: lambda seconds: time.sleep(seconds)  # imported by name


_WRAPPERS = Patches(_wrappers())


# ---- connections ----


class _BlockingSocket(Socket):
    """Has the methods of a `socket.socket` that redis-py calls."""

    def __init__(self, route: Route, node: str, timeout: float | None) -> None:
        super().__init__(route.world, route.number, node)
        self._world, self._node, self._timeout = route.world, node, timeout

    def wait(self, writes: bool, seconds: float | None) -> bool:
        with self._world._entered():
            return self._scheduler.wait(lambda: self.is_ready(writes), seconds)

    def recv(self, most: int) -> bytes:
        if not (self.is_ready(writes=False) or self.wait(False, self._timeout)) and self._timeout:
            raise TimeoutError("timed out")
        return super().recv(most)

    def sendall(self, data: bytes) -> None:
        with self._world._entered():
            self.send(data)

    def settimeout(self, seconds: float | None) -> None:
        self._timeout = seconds

    def gettimeout(self) -> float | None:
        return self._timeout

    def getpeername(self) -> tuple[str, int]:
        return self._node, 6379

    def getsockname(self) -> tuple[str, int]:
        return "client", self._number or 0

    def shutdown(self, _: int) -> None:
        self.close()


class _Connection(redis.Connection):
    def __init__(self, dkv_route: Route, **options: Any) -> None:
        self._route = dkv_route
        parser = vars(redis.connection)["_RESP2Parser"]  # hiredis needs a real descriptor
        super().__init__(**options | {"parser_class": parser})  # type: ignore[no-untyped-call]

    def _connect(self) -> Any:
        """Without a node, it tries all of them, as for a host name with several addresses."""
        world, failure = self._route.world, OSError()
        with world._entered():
            nodes = [self._route.node] if self._route.node else list(world.ring.nodes)
            for node in random.SystemRandom().sample(nodes, len(nodes)):
                socket = _BlockingSocket(self._route, node, self.socket_timeout)
                socket.wait(True, self.socket_connect_timeout)
                try:
                    socket.finish_connecting()
                except OSError as error:
                    failure = error
                else:
                    return socket
        raise failure

    def _greeting(self, name: str, *arguments: Any, **options: Any) -> Any:
        """These commands are no tries of the running call."""
        tries, _running.tries = _running.tries, None
        try:
            return getattr(super(), name)(*arguments, **options)
        finally:
            _running.tries = tries

    on_connect: Any = functools.partialmethod(_greeting, "on_connect")
    on_connect_check_health: Any = functools.partialmethod(_greeting, "on_connect_check_health")

    def read_response(self, *arguments: Any, **options: Any) -> Any:
        try:
            return super().read_response(*arguments, **options)
        except (redis.ConnectionError, redis.TimeoutError) as error:
            if _running.tries:
                _running.tries.end(None, error, is_lost=True)
            raise

    def send_packed_command(self, *arguments: Any, **options: Any) -> None:
        super().send_packed_command(*arguments, **options)  # type: ignore[no-untyped-call]
        if _running.tries:
            _running.tries.go_on()


def connect(world: "World", node: str | None, options: dict[str, Any]) -> redis.Redis:
    """See `World.redis`."""
    if given := [name for name in _ADDRESSES if options.get(name)]:
        raise InvalidArgumentError(f"a client of a simulated world takes a node, not {given[0]}=")
    if node is not None:
        world._of_node(node)
    _WRAPPERS.hold()
    weakref.finalize(world, _WRAPPERS.release).atexit = False
    with world._entered():
        single = options.pop("single_connection_client", False)
        client = redis.Redis(host=node or "world", **options)  # its pool gets the defaults
        pool = client.connection_pool
        pool.connection_class, pool.connection_kwargs["dkv_route"] = _Connection, Route(world, node)
        if not single:
            return client
        client.auto_close_connection_pool = False
        return client.client()  # type: ignore[no-untyped-call, no-any-return]
