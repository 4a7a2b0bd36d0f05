"""The methods of `World` that run a program of the user."""

import contextlib
import functools
import inspect
import threading
import weakref
from collections.abc import Callable, Iterator
from types import TracebackType
from typing import TYPE_CHECKING, Any, cast

from dkv._timeout import Seconds
from dkv.errors import PreconditionError
from dkv.sim import _watchdog
from dkv.sim._chaos import SETTLING_S, Chaos
from dkv.sim._ctrl_c import Deferred
from dkv.sim._scheduler import NS, Scheduler, here

if TYPE_CHECKING:
    from concurrent.futures import Future

    from redis import Redis

    from dkv.client import Client, Level
    from dkv.sim._guests import Guests
    from dkv.sim._threads import Result
    from dkv.sim.world import World

ON_PURPOSE_S = 60
"""A `World.run` of this length does not count towards the time after which a program is stuck."""


class Programs:
    """A base class of `World`."""

    _block: contextlib.ExitStack | None = None
    _chaos: Chaos | None = None
    _spawned: "list[Result]"

    @property
    def _world(self) -> "World":
        return cast("World", self)

    @functools.cached_property
    def _scheduler(self) -> Scheduler:
        self._world._get_ready()
        return Scheduler(self._world)

    @functools.cached_property
    def _guests(self) -> "Guests":
        from dkv.sim._entering import WRAPPERS
        from dkv.sim._guests import Guests

        WRAPPERS.hold()
        weakref.finalize(self, WRAPPERS.release).atexit = False
        return Guests()

    def _entered(self) -> contextlib.AbstractContextManager[None]:
        """Inside, the calling thread is an actor, and may use `_scheduler.wait`."""
        if self._scheduler.is_inside:
            return contextlib.nullcontext()
        from dkv.sim._entering import entered_briefly

        return entered_briefly(self._world)

    def _run_for(self, seconds: float) -> None:
        if "_scheduler" not in vars(self) or not 0 < seconds < 2**63 / NS:
            self._world._native.run_for(round(seconds * NS))
            return
        with self._entered():
            if seconds >= ON_PURPOSE_S:
                self._scheduler.allow(seconds)
            self._scheduler.sleep(seconds)

    def _wait_for(self, operation: int) -> None:
        native = self._world._native
        if "_scheduler" not in vars(self):
            native.wait(operation)
        elif not native.ended({operation: None}):
            with self._entered():
                self._scheduler.wait(lambda: native.ended({operation: None}))

    def client(
        self,
        *,
        write: "Level | None" = None,
        read: "Level | None" = None,
        timeout: Seconds = 5.0,
        **options: Any,
    ) -> "Client":
        """An ordinary client of this world. The options are those of `dkv.connect`.

        Its calls take simulated time, also outside `with world:`. There, only the thread that has
        made it may use it.

        >>> from dkv.sim import World
        >>> world = World(3, seed=7)
        >>> client = world.client(write="quorum")
        >>> world.kill("n2")
        >>> with client.lock("till"):
        ...     client.increment("payments")
        1
        """
        from dkv.client import connect

        options |= {"write": write, "read": read, "timeout": timeout, "lazy": True}
        client = connect("simulated:1", **options)
        client._origin.is_simulated = True
        self._guests.connect(self._world, client)
        return client

    def redis(self, node: str | None = None, **options: Any) -> "Redis":
        """A client of redis-py, which must be installed. The options are those of `redis.Redis`.

        It connects to `node`. Without one, each connection goes to a random node that accepts it.
        Like `client`, it can be a member of a partition.

        >>> from dkv.sim import World
        >>> world = World(3, seed=7)
        >>> world.redis("n1").rpush("jobs", "resize")
        1
        >>> world.kill("n1")
        >>> world.redis(decode_responses=True).blpop("jobs")
        ('jobs', 'resize')

        The nodes have their default settings, and refuse CLUSTER, SENTINEL and SLOWLOG.
        """
        from dkv.sim._redis import connect

        return connect(self._world, node, options)

    def __enter__(self) -> "World":
        """Runs the block in this world.

        `dkv.connect`, `dkv.aio.connect` and clients that exist already go to the world, whatever
        address they name. The module `time`, `random`, `os.urandom` and what builds on them follow
        the seed. `asyncio.run`, `ThreadPoolExecutor` and `spawn` run things side by side, in an
        order that the seed chooses. All of this ends with the block, and other threads never see
        it. `datetime.now` stays real, and so do the generators of NumPy.

        Raises `RuntimeError` for what would not repeat: a call from a plain thread, a real socket,
        or a `threading.Lock` that is held during a call while another task wants it. So does a
        program that has not ended after an hour of simulated time, or that polls 100,000 times
        without success.
        """
        from dkv.sim._entering import entered, imported_names

        if here.actor or self._scheduler.has_host:
            raise PreconditionError("a simulated world is running already; worlds cannot be nested")
        self._scheduler.owner, self._scheduler.refusal = threading.current_thread(), None
        block = contextlib.ExitStack()
        try:
            with Deferred():
                block.enter_context(_watchdog.interruptible())
                block.enter_context(entered(self._world))
                block.enter_context(imported_names())
                block.enter_context(self._ending_actors())
        except BaseException:
            block.close()
            raise
        self._block = block
        return self._world

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        with Deferred():
            block, self._block = self._block, None
            assert block
            block.__exit__(kind, error, trace)

    @contextlib.contextmanager
    def _ending_actors(self) -> Iterator[None]:
        spawned = self._spawned = []
        older = list(self._scheduler.actors)  # the host, and the renewals of earlier locks
        try:
            yield
            for future in spawned:
                if future.done() and not (future.is_seen or future.cancelled()):
                    future.result()
        finally:
            self._spawned = []
            self._scheduler.end_all_but(older)
            for future in spawned:
                if not future.done():  # it has never begun
                    future.cancel()

    def spawn(
        self, function: Callable[..., Any], /, *arguments: Any, **options: Any
    ) -> "Future[Any]":
        """Runs a function or a coroutine function beside the caller, and returns its future.

        It needs `with world:`, and ends with that block at the latest. If it fails and nobody has
        asked for its result, the block raises its error.

        >>> from dkv.sim import World
        >>> with World(3) as world:
        ...     client = world.client()
        ...     futures = [world.spawn(client.increment, "visits") for _ in range(3)]
        ...     sorted(future.result() for future in futures)
        [1, 2, 3]
        """
        from dkv.sim._threads import Result, start_actor

        if not self._block:
            raise PreconditionError("spawn needs `with world:`, or dkv.sim.explore")
        call = functools.partial(function, *arguments, **options)
        future = Result(self._scheduler)
        work = functools.partial(future.fill, functools.partial(run_to_end, call))
        start_actor(self._scheduler, getattr(function, "__name__", "task"), work)
        self._spawned.append(future)
        return future

    def chaos(self) -> None:
        """Begins random faults, which follow from the seed, until `calm`.

        They come one at a time, each just after a random request. For up to 20 seconds, a node is
        killed, loses power, pauses or is cut off, or a client is cut off or loses its answers. Or
        the thread that made the request stalls for up to two minutes, and renews no locks.
        """
        self._chaos = self._chaos or Chaos(self._world)

    def calm(self) -> None:
        """Ends the faults of `chaos`, and runs the world until the nodes have noticed that."""
        if chaos := self._chaos:
            self._chaos = None
            chaos.stop()
            self._run_for(SETTLING_S)


def run_to_end(function: Callable[[], Any]) -> Any:
    """The result of a function, or of a coroutine function in a new event loop."""
    result = function()
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError("a world cannot run a generator function: remove its `yield`")
    if inspect.iscoroutine(result):
        import asyncio

        return asyncio.run(result)
    return result
