"""Records the calls of a client for a `History`.

The client gets a subclass of its class. That overrides the few methods through which all calls
reach keys, so it also sees those of collections, locks and mappings that the client made earlier.
"""

import asyncio
import functools
import inspect
import weakref
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Any

from dkv import _net, errors, updates
from dkv._client import server
from dkv._client.calls import Missing, as_list, key_bytes, keys_and_values
from dkv._client.requests import Proposal, argument
from dkv._history.record import Name, Record, Recorder
from dkv._history.steps import Content, Step, Vague, content_of
from dkv._views.calls import Call
from dkv.version import Version

_ABSENT = object()  # as the default of `get`, which no value can be mistaken for

_CONDITIONS: dict[int, Content] = {0: Vague.ANY, updates._ABSENT: None}


def _observed(start: Callable[[], Any], end: Callable[[Any], None]) -> Any:
    """Calls `start`, and `end` with its result or exception, which a future may bring later."""

    async def awaited(work: Awaitable[Any]) -> Any:
        try:
            result = await work
        except BaseException as error:
            end(error)
            raise
        end(result)
        return result

    def end_future(future: Any) -> None:  # `exception()` would silence asyncio's warning
        end(
            asyncio.CancelledError() if future.cancelled() else future._exception or future.result()
        )

    try:
        result = start()
    except BaseException as error:
        end(error)
        raise
    if isinstance(result, asyncio.Future):
        result.add_done_callback(end_future)
    elif inspect.iscoroutine(result):
        return awaited(result)
    else:
        end(result)
    return result


def _answers_for(keys: Sequence[bytes], answer: Any) -> Iterable[object]:
    """What a bulk call says about each key."""
    if not isinstance(answer, BaseException):
        return list(answer)
    failures = {key_bytes(key): error for key, error in getattr(answer, "failures", {}).items()}
    if not failures:
        return [answer] * len(keys)
    if len(set(keys)) < len(keys):  # which of the writes of a key has failed?
        failures = {key: errors.Error(str(one), outcome="unknown") for key, one in failures.items()}
    return [failures.get(key) for key in keys]


_recorders: weakref.WeakKeyDictionary[Any, Recorder] = weakref.WeakKeyDictionary()


def attach(client: Any, record: Record) -> None:
    """From now on, the client's calls go into this record, and into no other."""
    if client not in _recorders:
        client.__class__ = _recorded(client.__class__)
    if client not in _recorders or _recorders[client].record is not record:
        _recorders[client] = Recorder(record)


@functools.cache
def _recorded(kind: type) -> type:
    return type(kind.__name__, (Recorded, kind), {"__module__": kind.__module__})


class Recorded:
    """The first base class of a recorded client, blocking or not."""

    database: int

    def __reduce__(self) -> Any:
        raise TypeError("cannot pickle a recorded client: its History would miss the copy's calls")

    def _real(self, method: str, /, *arguments: Any, **options: Any) -> Callable[[], Any]:
        real = getattr(super(), method)
        return lambda: real(*arguments, **options)  # a world looks at the caller's frame

    def _is_deferred(self) -> bool:
        """An asyncio client without a connection makes the same call again when it has one."""
        links = vars(self).get("_links")
        return bool(links and not links.current().turns)

    # ---- calls that have steps ----

    def _one(self, start: Callable[[], Any], key: Any, step: Callable[[Recorder], Step]) -> Any:
        if self._is_deferred():
            return start()
        recorder, name = _recorders[self], (self.database, key_bytes(key))
        recorder.begin(name, one := step(recorder))
        return _observed(start, functools.partial(recorder.end, name, one))

    def _each(self, start: Callable[[], Any], keys: list[Any], steps: Iterable[Step]) -> Any:
        recorder, keys = _recorders[self], list(map(key_bytes, keys))
        parts = [((self.database, key), step) for key, step in zip(keys, steps, strict=True)]

        def end(answer: Any) -> None:
            for part, one in zip(parts, _answers_for(keys, answer), strict=True):
                recorder.end(*part, one)

        for part in parts:
            recorder.begin(*part)
        return _observed(start, end)

    def _look(self, method: str, key: Any, *arguments: Any, **options: Any) -> Any:
        start = self._real(method, key, *arguments, **options)
        return self._one(start, key, lambda to: Step(to.call(method, key, **options)))

    def get(self, key: Any, default: Any = Missing.MISSING, **options: Any) -> Any:
        """See `dkv.Client.get`."""
        if default is Missing.MISSING or default is None or self._is_deferred():
            return self._look("get", key, default, **options)
        found = self._look("get", key, _ABSENT, **options)
        if not inspect.isawaitable(found):
            return default if found is _ABSENT else found

        async def or_default() -> Any:
            value = await found
            return default if value is _ABSENT else value

        return self._real("_begin", or_default())()

    def get_versioned(self, key: Any, **options: Any) -> Any:
        """See `dkv.Client.get_versioned`."""
        return self._look("get_versioned", key, **options)

    def exists(self, key: Any, **options: Any) -> Any:
        """See `dkv.Client.exists`."""
        if "_links" in vars(self):  # it calls `_get_short`
            return self._real("exists", key, **options)()
        return self._look("exists", key, **options)

    def _get_short(self, keys: list[Any], *arguments: Any) -> Any:
        steps = (Step(_recorders[self].call("get", key)) for key in keys)
        return self._each(self._real("_get_short", keys, *arguments), keys, steps)

    def put(self, key: Any, value: Any, **options: Any) -> Any:
        """See `dkv.Client.put`."""
        start = self._real("put", key, value, **options)
        if options.get("if_absent") or options.get("if_version") is not None:
            return start()  # it calls `_update`
        if options.get("ttl") is not None:
            return self._other(start, "put", [key], value, **options)
        written = content_of(argument(value))
        return self._one(start, key, lambda to: _write(to.call("put", key, value), written))

    def delete(self, key: Any, **options: Any) -> Any:
        """See `dkv.Client.delete`."""
        start = self._real("delete", key, **options)
        if options.get("if_version") is not None:
            return start()  # it calls `_update`
        return self._one(start, key, lambda to: _write(to.call("delete", key), None))

    def put_many(self, items: Any, **options: Any) -> Any:
        """See `dkv.Client.put_many`."""
        keys, values = keys_and_values(items)
        pairs = list(zip(keys, values, strict=True))
        start, call = self._real("put_many", pairs, **options), _recorders[self].call
        if options.get("ttl") is not None:
            return self._other(start, "put_many", keys, **options)
        steps = (_write(call("put", *pair), content_of(argument(pair[1]))) for pair in pairs)
        return self._each(start, keys, steps)

    def delete_many(self, keys: Any, **options: Any) -> Any:
        """See `dkv.Client.delete_many`."""
        keys = as_list(keys, "keys")
        steps = (_write(_recorders[self].call("delete", key), None) for key in keys)
        return self._each(self._real("delete_many", keys, **options), keys, steps)

    def _update(self, op: int, key: Any, value: Any, asked: updates.Condition, *rest: Any) -> Any:
        start = self._real("_update", op, key, value, asked, *rest)
        condition, hlc, origin, by, ttl_ms, keeps_value, _ = asked
        if keeps_value or ttl_ms:
            return self._other(start, "expire" if keeps_value else "put", [key], ttl=ttl_ms / 1000)
        version = Version(hlc, origin) if condition == updates._VERSION else None
        shown = {"if_absent": condition == updates._ABSENT or None, "if_version": version}

        def step(to: Recorder) -> Step:
            if op == updates.INCREMENT:
                return Step(to.call("increment", key, by), writes=True, by=by)
            if op == updates.PUT:
                one = _write(to.call("put", key, value, **shown), content_of(argument(value)))
            else:
                one = _write(to.call("delete", key, **shown), None)
            one.found, one.if_version = _CONDITIONS.get(condition, Vague.SOME), version
            return one

        return self._one(start, key, step)

    # ---- calls that make their keys undecided ----

    def _other(
        self, start: Callable[[], Any], name: str, keys: Any, /, *arguments: Any, **options: Any
    ) -> Any:
        names = [(self.database, key_bytes(key)) for key in keys]
        return self._gap(start, name, names, False, *arguments, **options)

    def _gap(
        self,
        start: Callable[[], Any],
        what: str,
        names: list[Name],
        is_prefix: bool,
        /,
        *arguments: Any,
        **options: Any,
    ) -> Any:
        recorder = _recorders[self]
        call = recorder.call(what, names[0][1] if len(names) == 1 else None, *arguments, **options)
        for name in names:
            if is_prefix:
                recorder.record.prefixes.setdefault(name[1], call)
            else:
                recorder.record.gaps.setdefault(name, call)

        def end(answer: Any) -> None:
            error = answer if isinstance(answer, BaseException) else None
            call.finish(recorder.record.now(), None, error)

        return _observed(start, end)

    def _run(
        self, start: Callable[[], Any], what: str, commands: Sequence[Any], *keys: bytes
    ) -> Any:
        """Commands without keys, such as FLUSHDB, count for all keys."""
        text = b" ".join(command[0] for command in commands[:5]).decode(errors="replace")
        if any(command[0].upper() in server.NAMES for command in commands):
            return self._gap(start, what, [(0, b"")], True, text)
        names = [(self.database, key) for key in keys]
        for command in commands:
            names += _net.command_keys([command], self.database)[0]
        return self._gap(start, what, list(dict.fromkeys(names)), False, text)

    def _commands(self, key: bytes, commands: list[list[bytes]], *rest: Any) -> Any:
        start = self._real("_commands", key, commands, *rest)
        return start() if self._is_deferred() else self._run(start, "command", commands, key)

    def _transaction(self, proposal: Proposal, *rest: Any) -> Any:
        start = self._real("_transaction", proposal, *rest)
        read = (key for _, key, _, _ in proposal.conditions)
        if self._is_deferred():
            return start()
        return self._run(start, "transaction", proposal.commands, *read)

    def __getattribute__(self, name: str) -> Any:
        found = super().__getattribute__(name)
        return _Port(self, found) if name == "_port" else found

    def _waits(self, keys: tuple[bytes, ...]) -> Any:
        return self._other(self._real("_waits", keys), "watch", keys)

    def ttl(self, key: Any, **options: Any) -> Any:
        """See `dkv.Client.ttl`."""
        return self._other(self._real("ttl", key, **options), "ttl", [key])

    def _listed(self, form: Any, prefix: Any, *rest: Any, **options: Any) -> Any:
        start = self._real("_listed", form, prefix, *rest, **options)
        return self._gap(start, "scan", [(0, key_bytes(prefix))], True)

    def _listing(self, method: str, prefix: Any = b"", **options: Any) -> Any:
        start = self._real(method, prefix, **options)
        if "_links" not in vars(self):  # the blocking client calls `_listed`
            return start()
        return self._gap(start, method, [(0, key_bytes(prefix))], True)

    def keys(self, *arguments: Any, **options: Any) -> Any:
        """See `dkv.Client.keys`."""
        return self._listing("keys", *arguments, **options)

    def scan(self, *arguments: Any, **options: Any) -> Any:
        """See `dkv.Client.scan`."""
        return self._listing("scan", *arguments, **options)

    def set_cache(self, *arguments: Any, **options: Any) -> Any:
        """See `dkv.Client.set_cache`. The nodes then delete keys by themselves."""
        start = self._real("set_cache", *arguments, **options)
        return self._gap(start, "set_cache", [(0, b"")], True)

    def snapshot(self, **options: Any) -> Any:
        """See `dkv.Client.snapshot`."""
        return self._gap(self._real("snapshot", **options), "snapshot", [(0, b"")], True)


def _write(call: Call, written: Content) -> Step:
    return Step(call, writes=True, written=written)


class _Port:
    """A client's way to the Redis port, for pipelines and large requests."""

    def __init__(self, client: Recorded, port: Any) -> None:
        self._client, self._port = client, port

    def __getattr__(self, name: str) -> Any:
        member = getattr(self._port, name)
        if name not in ("run", "read"):
            return member

        def send(commands: Sequence[Any], *arguments: Any, **options: Any) -> Any:
            start = functools.partial(member, commands, *arguments, **options)
            return self._client._run(start, "pipeline", commands)

        return send
