"""Wraps the public methods of the client, and of the objects that it makes, while worlds exist.

For a client of a world, a wrapper enters that world. So the whole call has the world's clocks and
random numbers, also outside `with world:`, and the client's code need not know of worlds. The
wrapper also adds the call to the log, under the name that the program has used.
"""

import asyncio
import functools
import inspect
import re
import sys
from collections.abc import Awaitable, Callable, Generator, Iterator
from contextvars import ContextVar
from types import FunctionType
from typing import TYPE_CHECKING, Any

from dkv import (
    aio,
    channels,
    client,
    events,
    hashes,
    lists,
    mappings,
    pipelines,
    sets,
    snapshots,
    sorted_sets,
    streams,
    transactions,
    updates,
    watches,
)
from dkv._client import collection, memoize
from dkv._client.interruptions import _Exit
from dkv._history.recording import Recorded
from dkv._views.calls import KEYS_MAX, Call, brief_arguments
from dkv.sim._ctrl_c import Allowed
from dkv.sim._guests import client_of, world_of
from dkv.sim._patches import Patch
from dkv.sim._scheduler import here

if TYPE_CHECKING:
    from dkv.sim.world import World

_CLASSES: tuple[type, ...] = (
    *(client.Client, aio.Client, Recorded, snapshots.Snapshot, aio.Snapshot),
    *(updates.Lock, updates.AsyncLock, updates.Counter, updates.AsyncCounter),
    *(hashes.Hash, hashes.AsyncHash, lists.List, lists.AsyncList, sets.Set, sets.AsyncSet),
    *(sorted_sets.SortedSet, sorted_sets.AsyncSortedSet),
    *(streams.Stream, streams.AsyncStream, streams.Group, streams.AsyncGroup),
    *(mappings.TypedMapping, mappings.AsyncTypedMapping, watches.Watch, watches.AsyncWatch),
    *(pipelines.Pipeline, pipelines.AsyncPipeline, events.Events, events.AsyncEvents),
    *(channels.Subscription, channels.AsyncSubscription),
    *(mappings._Items, mappings._Values, collection.Items, collection.Values),
)

_SPECIAL = {
    **dict.fromkeys(("__enter__", "__aenter__"), "enter"),
    **dict.fromkeys(("__exit__", "__aexit__"), "exit"),
    **dict.fromkeys(("__next__", "__anext__"), "next"),
    **dict.fromkeys(("__iter__", "__reversed__"), "iterate"),
    **{"__getitem__": "get", "__setitem__": "set", "__delitem__": "delete"},
    **{"__contains__": "contains", "__len__": "len", "__bool__": "bool"},
}
_ITERATORS = ("builtins", "itertools")
"""The modules of those that may make requests, and have no wrappers of their own."""

_RENAMED = {
    **{"lock.enter": "lock.acquire", "lock.exit": "lock.release", "set": "put"},
    **{"memo._call": "memoize", "memo._forget": "forget", "memo._forget_on": "forget"},
}

_transaction: ContextVar[Call | None] = ContextVar("dkv.sim.transaction", default=None)
"""The one that this thread or task is running."""


@functools.lru_cache(maxsize=1024)
def _name_of(kind: type, method: str) -> str:
    name = _SPECIAL.get(method, method)
    if not issubclass(kind, client.Client | aio.Client):
        words = re.findall("[A-Z][a-z]*", re.sub("^(Async)?(Typed)?", "", kind.__name__))
        name = f"{'_'.join(words).lower()}.{name}"
    return _RENAMED.get(name, name)


def _key_of(user: Any) -> object:
    """That of a lock, a counter or a collection."""
    for name in ("_async", "_stream"):
        user = getattr(user, "__dict__", {}).get(name, user)
    known = getattr(user, "__dict__", {})
    return known.get("_key", known.get("_name"))


class _Logged:
    """One call. Those that need no time, such as `client.lock`, are left out of the log."""

    def __init__(self, world: "World", user: Any, method: str, arguments: Any, options: Any):
        kind: type = type(user)
        self.world, self._user, self._name = world, user, _name_of(kind, method)
        self._key = _key_of(user)
        if isinstance(user, memoize._Memo):
            self._key = getattr(user.function, "__name__", None)
            arguments, options = arguments if method == "_call" else (arguments, options)
        elif method.endswith("exit__"):
            arguments = ()
        elif self._key is None and arguments and isinstance(arguments[0], str | bytes):
            self._key, *arguments = arguments
        self._arguments = brief_arguments(arguments, options)

    def _begin(self) -> Call:
        world = self.world
        number = world._guests.number_of(client_of(self._user)._origin)
        if actor := here.actor:
            actor.clients.add(number)
        call = world._log.add_call(number, self._name, self._key, self._arguments, world.time)
        if self._name == "transaction":
            _transaction.set(call)
        elif self._name in ("pipeline.execute", "pipeline.exit"):
            commands = [queued._command for queued in self._user._queue[:KEYS_MAX]]
            call.note_commands(commands, (key for command in commands for key in command[1:2]))
        return call

    def _end(self, call: Call, result: object, error: BaseException | None = None) -> None:
        if _transaction.get() is call:
            _transaction.set(None)
        if isinstance(error, StopIteration | StopAsyncIteration):
            error = None
        if error is None and self._name == "lock.release" and self._user.lost:
            result = False  # as from `release`, although `__exit__` returns nothing
        if error is None and self.world.time == call.start:
            self.world._log.drop_call(call)
        elif isinstance(error, Exception | asyncio.CancelledError | None):
            call.finish(self.world.time, None if result is self._user else result, error)

    def run(self, function: Callable[[], Any]) -> Any:
        with self.world._entered():
            call = self._begin()
            try:
                with Allowed():
                    result = function()
            except BaseException as error:
                self._end(call, None, error)
                raise
            if isinstance(result, asyncio.Future):
                result.add_done_callback(functools.partial(self._end_future, call))
                return result
            self._end(call, result)
        if inspect.iscoroutine(result):
            return self.awaited(result)
        is_lazy = isinstance(result, Iterator) and type(result).__module__ in _ITERATORS
        return self._stepped(result) if is_lazy else result

    def _end_future(self, call: Call, future: Any) -> None:
        """`future.exception()` would silence the warning about an error that nobody has seen."""
        error = asyncio.CancelledError() if future.cancelled() else future._exception
        self._end(call, None if error else future.result(), error)

    async def awaited(self, work: Awaitable[Any]) -> Any:
        """The coroutines of the blocking client never wait, so they may enter the world too."""
        with self.world._entered():
            call = self._begin()
            try:
                with Allowed():
                    result = await work
            except BaseException as error:
                self._end(call, None, error)
                raise
            self._end(call, result)
            return result

    def _stepped(self, items: Iterator[Any]) -> Iterator[Any]:
        try:
            while (item := self.run(functools.partial(next, items, self))) is not self:
                yield item
        finally:
            if isinstance(items, Generator):
                items.close()


def _world_for(user: Any, method: str) -> "World | None":
    """None: the wrapper has nothing to do."""
    actor = here.actor
    caller = str(sys._getframe(2).f_globals.get("__name__")) if actor else ""
    is_inner = caller.startswith("dkv.") and not caller.startswith("dkv.sim.")
    if (is_inner and not re.match("_[a-z]", method)) or (found := client_of(user)) is None:
        return None
    return world_of(found) or (actor.world() if actor and not actor.imports else None)


def _unread(logged: _Logged, method: Any, user: Any) -> list[Any]:
    """A list with the next item, which stays there if Ctrl-C comes before the program has it."""
    unread: list[Any] = vars(user).setdefault("_unread_in_world", [])

    def take() -> Any:
        unread.extend(map(method, [user]))  # Python 3.10 looks for signals after a plain call
        if not unread:
            raise StopIteration
        return unread[0]

    if not unread:
        logged.run(take)
    return unread


def _wrapped(name: str, method: Any) -> Any:
    if isinstance(method, property):
        return method.getter(_wrapped(name, method.fget))

    def call(user: Any, /, *arguments: Any, **options: Any) -> Any:
        if (world := _world_for(user, name)) is None:
            return method(user, *arguments, **options)
        logged = _Logged(world, user, name, arguments, options)
        if name == "__next__":
            unread = _unread(logged, method, user)
            item = unread[0]
            del unread[0]  # unlike after `pop`, no signal is handled
            return item
        return logged.run(functools.partial(method, user, *arguments, **options))

    async def call_async(user: Any, /, *arguments: Any, **options: Any) -> Any:
        world, work = _world_for(user, name), method(user, *arguments, **options)
        if world is not None:
            work = _Logged(world, user, name, arguments, options).awaited(work)
        return await work

    return functools.wraps(method)(call_async if inspect.iscoroutinefunction(method) else call)


def _shown(value: bytes | None) -> bytes:
    return b"None" if value is None else value


def _noting_commands(real: Any) -> Any:
    """A transaction asks for the conditions of a run just before it sends that."""

    def conditions(run: transactions._Run) -> Any:
        if call := _transaction.get():
            reads = [[b"GET", key, b"->", _shown(value)] for key, value in run._read.items()]
            writes = [command for command in run.commands if command[0] != b"ECHO"]
            call.note_commands(reads + writes, sorted(run._keys))
        return real(run)

    return conditions


def wrappers() -> Iterator[Patch]:
    """One for each public method."""
    for kind in dict.fromkeys(base for one in _CLASSES for base in one.__mro__):
        if not kind.__module__.startswith("dkv."):
            continue
        for name, member in vars(kind).items():
            if name.startswith("_") and name not in _SPECIAL:
                continue
            if isinstance(member, _Exit):
                yield member, "_method", functools.partial(_wrapped, name)
            elif isinstance(member, FunctionType | property):
                yield kind, name, functools.partial(_wrapped, name)
    for name in ("_call", "_forget", "_forget_on"):
        yield memoize._Memo, name, functools.partial(_wrapped, name)
    yield transactions._Run, "conditions", _noting_commands
