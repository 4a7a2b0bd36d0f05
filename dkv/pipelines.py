"""Pipelines, which send many commands in one round trip; made by `Client.pipeline`."""

from collections.abc import Callable
from typing import Any, Literal, overload

from dkv import _net
from dkv._client import pipelining as _pipelining
from dkv._client import requests as _requests
from dkv._client import server as _server
from dkv._client.calls import Level, check_errors, key_bytes, key_text, like_a_put, others_succeeded
from dkv._client.drivers import complete
from dkv._client.long_strings import check_length, set_command
from dkv._client.port import levels_of
from dkv._client.queued import (
    PipelineHash,
    PipelineList,
    PipelineSet,
    PipelineSortedSet,
    PipelineStream,
    Reply,
    nothing,
)
from dkv._client.requests import argument
from dkv._client.typed import _pointing_to_put
from dkv._client.values import Value
from dkv._timeout import Seconds, ttl_milliseconds
from dkv._unpicklable import Unpicklable
from dkv.codecs import AnyCodec, Codec, Item, _Untyped
from dkv.errors import Error, InvalidArgumentError
from dkv.ring import Key

__all__ = [
    "AsyncPipeline",
    "Pipeline",
    "PipelineHash",
    "PipelineList",
    "PipelineSet",
    "PipelineSortedSet",
    "PipelineStream",
    "Reply",
]

_Errors = Literal["raise", "return"]
_Queue = list[Reply[Any]]


def __dir__() -> list[str]:
    return __all__


class _Collections:
    """A class of its own, because the methods `list` and `set` hide these types."""

    _queue: _Queue

    @overload
    def hash(self, key: Key, *, codec: Literal["bytes"] = ...) -> PipelineHash[bytes]: ...
    @overload
    def hash(self, key: Key, *, codec: Literal["str"]) -> PipelineHash[str]: ...
    @overload
    def hash(self, key: Key, *, codec: _Untyped) -> PipelineHash[Any]: ...
    @overload
    def hash(self, key: Key, *, codec: Codec[Item] | type[Item]) -> PipelineHash[Item]: ...
    def hash(self, key: Key, *, codec: AnyCodec = "bytes") -> PipelineHash[Any]:
        """The hash under `key`, whose methods join this pipeline."""
        return PipelineHash(self._queue, key, codec)

    @overload
    def set(self, key: Key, *, codec: Literal["bytes"] = ...) -> PipelineSet[bytes]: ...
    @overload
    def set(self, key: Key, *, codec: Literal["str"]) -> PipelineSet[str]: ...
    @overload
    def set(self, key: Key, *, codec: _Untyped) -> PipelineSet[Any]: ...
    @overload
    def set(self, key: Key, *, codec: Codec[Item] | type[Item]) -> PipelineSet[Item]: ...
    @_pointing_to_put
    def set(self, key: Key, *, codec: AnyCodec = "bytes") -> PipelineSet[Any]:
        """The set under `key`, whose methods join this pipeline."""
        return PipelineSet(self._queue, key, codec)

    @overload
    def sorted_set(
        self, key: Key, *, codec: Literal["bytes"] = ...
    ) -> PipelineSortedSet[bytes]: ...
    @overload
    def sorted_set(self, key: Key, *, codec: Literal["str"]) -> PipelineSortedSet[str]: ...
    @overload
    def sorted_set(self, key: Key, *, codec: _Untyped) -> PipelineSortedSet[Any]: ...
    @overload
    def sorted_set(
        self, key: Key, *, codec: Codec[Item] | type[Item]
    ) -> PipelineSortedSet[Item]: ...
    def sorted_set(self, key: Key, *, codec: AnyCodec = "bytes") -> PipelineSortedSet[Any]:
        """The sorted set under `key`, whose methods join this pipeline."""
        return PipelineSortedSet(self._queue, key, codec)

    @overload
    def list(self, key: Key, *, codec: Literal["bytes"] = ...) -> PipelineList[bytes]: ...
    @overload
    def list(self, key: Key, *, codec: Literal["str"]) -> PipelineList[str]: ...
    @overload
    def list(self, key: Key, *, codec: _Untyped) -> PipelineList[Any]: ...
    @overload
    def list(self, key: Key, *, codec: Codec[Item] | type[Item]) -> PipelineList[Item]: ...
    def list(self, key: Key, *, codec: AnyCodec = "bytes") -> PipelineList[Any]:
        """The list under `key`, whose methods join this pipeline."""
        return PipelineList(self._queue, key, codec)

    @overload
    def stream(self, key: Key, *, codec: Literal["bytes"] = ...) -> PipelineStream[bytes]: ...
    @overload
    def stream(self, key: Key, *, codec: Literal["str"]) -> PipelineStream[str]: ...
    @overload
    def stream(self, key: Key, *, codec: _Untyped) -> PipelineStream[Any]: ...
    @overload
    def stream(self, key: Key, *, codec: Codec[Item] | type[Item]) -> PipelineStream[Item]: ...
    def stream(self, key: Key, *, codec: AnyCodec = "bytes") -> PipelineStream[Any]:
        """The stream under `key`, whose methods join this pipeline."""
        return PipelineStream(self._queue, key, codec)


class _Shared(_Collections, Unpicklable):
    """The code that both kinds of pipelines share; see dkv._client.drivers."""

    def __init__(self, client: Any, write: Level | None, timeout: Seconds | None) -> None:
        levels_of(client, write), client._ms(timeout)  # checks both
        self._client, self._write, self._timeout = client, write, timeout
        self._queue = []
        self._has_puts = False

    def __len__(self) -> int:
        return len(self._queue)

    def __repr__(self) -> str:
        return f"<dkv.pipelines.{type(self).__name__} with {len(self):,} queued calls>"

    def _ask(self, convert: Callable[[Any], Any] | None, *command: bytes) -> Reply[Any]:
        self._queue.append(reply := Reply(list(command), convert))
        return reply

    def get(self, key: Key) -> Reply[bytes | None]:
        """The value of `key`, or None if it does not exist."""
        return self._ask(None, b"GET", key_bytes(key))

    def exists(self, key: Key) -> Reply[bool]:
        """Whether `key` exists."""
        return self._ask(bool, b"EXISTS", key_bytes(key))

    def ttl(self, key: Key) -> Reply[float | None]:
        """The seconds until `key` expires. None if it never does, or does not exist."""
        return self._ask(lambda ms: None if ms < 0 else ms / 1000, b"PTTL", key_bytes(key))

    def put(self, key: Key, value: Value, *, ttl: Seconds | None = None) -> Reply[None]:
        """Stores a value. The pipeline then needs as many replicas as the client's puts do."""
        check_length(self._client, stored := argument(value))
        self._has_puts = True
        return self._ask(nothing, *set_command(key_bytes(key), stored, ttl_milliseconds(ttl)))

    __setitem__ = put

    def delete(self, key: Key) -> Reply[bool]:
        """Deletes `key` at the level of a `put`, and tells whether it existed."""
        self._has_puts = True
        return self._ask(bool, b"DEL", key_bytes(key))

    def increment(self, key: Key, by: int = 1) -> Reply[int]:
        """Adds `by` to the whole number under `key`, and gives the new value."""
        return self._ask(None, b"INCRBY", key_bytes(key), argument(by))

    def expire(self, key: Key, ttl: Seconds) -> Reply[bool]:
        """Lets `key` expire after `ttl` seconds, and tells whether it exists."""
        if not (ttl_ms := ttl_milliseconds(ttl)):
            raise TypeError('to remove a time to live in a pipeline, use command("PERSIST", key)')
        return self._ask(bool, b"PEXPIRE", key_bytes(key), b"%d" % ttl_ms)

    def command(self, name: str, /, *arguments: Value) -> Reply[Any]:
        """Any command of `dkv.Client.command` that does not block."""
        command = [argument(name), *map(argument, arguments)]
        if self._client._scripts.resolve(command) not in _server.NAMES:
            row = _requests.row_of(command)
            if not row.key_at:
                raise _requests.no_such_command(command[0])
            if row.timeout_at or _net.command_wanted([command]):
                raise InvalidArgumentError(
                    f"{key_text(name)} would block the pipeline: use client.command"
                )
        return self._ask(None, *command)

    def _take(self) -> _Queue:
        """Its collections keep the same queue."""
        calls, self._queue[:], self._has_puts = self._queue[:], [], False
        return calls

    async def _execute(self, errors: _Errors) -> list[Any]:
        check_errors(errors)
        client = self._client
        write = self._write or (like_a_put(client._write) if self._has_puts else None)
        if not (calls := self._take()):
            return []
        commands = [call._command for call in calls]
        try:
            answers = await _pipelining.run(client, commands, write, self._timeout)
        except Error as error:
            for call in calls:
                call._result = error
            raise
        results = list(map(self._settle, calls, answers))
        return results if errors == "return" else _without_failures(results)

    def _settle(self, call: Reply[Any], answer: Any) -> Any:
        command, call._command = call._command, []
        if isinstance(answer, Error):
            places, _ = _net.command_keys([command], self._client.database)
            answer = _requests.failure(command[0], places[0][1] if places else b"", answer)
        elif call._convert:
            try:
                answer = call._convert(answer)
            except TypeError as error:
                answer = InvalidArgumentError(f"the codec cannot read the members: {error}")
            except Error as error:
                if _requests.may_write(command[0]):
                    error.outcome = "applied"
                    error.message += f"; this item was removed: {answer!r:.200}"
                answer = error
        call._result = answer
        return answer


def _without_failures(results: list[Any]) -> list[Any]:
    """Raises the first error with an unknown outcome, or else the first one."""
    if not (failed := [result for result in results if isinstance(result, Error)]):
        return results
    first = next((error for error in failed if error.outcome == "unknown"), failed[0])
    first.message = f"{len(failed):,} of {len(results):,} calls failed; {first.message}"
    first.message += others_succeeded(len(results) - len(failed))
    raise first


class Pipeline(_Shared):
    """Queues calls, and sends them when its `with` block ends; see `dkv.Client.pipeline`."""

    def execute(self, *, errors: _Errors = "raise") -> list[Any]:
        """Sends the queued calls, and returns their results. The pipeline is empty afterwards.

        If some calls fail, the others still run, and this raises the first error with an unknown
        outcome, or else the first one. That `outcome` describes only its own call. With
        `errors="return"`, the list contains the errors instead.
        """
        return complete(self._execute(errors))

    def __enter__(self) -> "Pipeline":
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind:
            self._take()
        self.execute()


class AsyncPipeline(_Shared):
    """A `Pipeline` for `async with`. Await only `execute`, and not the calls that it queues."""

    async def execute(self, *, errors: _Errors = "raise") -> list[Any]:
        """See `Pipeline.execute`."""
        return await self._execute(errors)

    async def __aenter__(self) -> "AsyncPipeline":
        return self

    async def __aexit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind:
            self._take()
        await self.execute()
