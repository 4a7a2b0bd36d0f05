"""Transactions: the objects that the function of `client.transaction` gets.

The function reads without locks, and its writes stay in the client. Then one request asks the
cluster to apply them if everything that the function has read is still the same. Otherwise the
function runs again. Strings are compared by their values, so a write of the same value is no
conflict, and neither is another transaction that has only read the key. Collections and long
strings are compared by their versions.

A refusal contains the present values. The next run reads these, and needs no request if it writes
nothing. So a function that only reads usually ends after two runs, however busy its keys are.
Functions that change what they have read take turns after a conflict (dkv/_client/contention.py).
"""

import contextlib
import hashlib
import inspect
import json
import math
import time
from collections.abc import Callable, Iterable
from typing import Any, Literal, NoReturn, TypeAlias, overload

from dkv import _net
from dkv._client import large as _large
from dkv._client import requests as _requests
from dkv._client.calls import Default, Level, Missing, as_list, key_bytes, key_text, no_such_key
from dkv._client.contention import Turn
from dkv._client.drivers import BLOCKING, Driver, complete
from dkv._client.encoding import VALUE_MAX
from dkv._client.own_ids import OwnId
from dkv._client.proposals import ABSENT, SHA256, VALUE, WATCH, Conditions
from dkv._client.requests import NO_WATCH, Proposal, Watch, argument, checked
from dkv._client.values import Value
from dkv._timeout import Seconds, ttl_milliseconds, wait_seconds
from dkv._unpicklable import Unpicklable
from dkv.codecs import AnyCodec, Codec, _Untyped
from dkv.errors import (
    ConditionError,
    Error,
    InvalidArgumentError,
    NotFoundError,
    PreconditionError,
    WrongTypeError,
)
from dkv.mappings import Item, _Coded
from dkv.ring import Key

__all__ = ["AsyncTransaction", "AsyncTransactionMapping", "Transaction", "TransactionMapping"]

KEYS_MAX = 10_000
ID_MAX = 256
REMEMBER_S = 86_400

_HASH_BYTES = 32
_BYTES_TAG = "dkv.bytes"  # the only field of a JSON object that stands for bytes

_Values: TypeAlias = dict[bytes, bytes | None]


def __dir__() -> list[str]:
    return __all__


class _Run:
    """One run of the function: what it has read, and what it wants to write."""

    def __init__(self, client: Any, driver: Driver, known: _Values | None, is_snapshot: bool):
        """`known` has values that need not be read; None: this is the first run. `is_snapshot` says
        that they came with the refusal of the run before."""
        self._client, self._driver = client, driver
        self._known, self._is_snapshot = known or {}, is_snapshot
        self._level: Level = "one" if known is None else "quorum"
        self._keys: set[bytes] = set()
        self._read: dict[bytes, bytes | None] = {}
        self._watches: dict[bytes, Watch] = {}
        self._written: dict[bytes, bytes | None] = {}
        self._changed: set[bytes] = set()  # by commands, whose results nobody knows yet
        self.commands: list[list[bytes]] = []
        self.is_over = False

    def _use(self, key: Key) -> bytes:
        if self.is_over:
            raise PreconditionError("this transaction is over: use it only inside its function")
        name = key_bytes(key)
        if name not in self._keys and len(self._keys) == KEYS_MAX:
            raise InvalidArgumentError(
                f"a transaction has at most {KEYS_MAX:,} keys", outcome="not applied"
            )
        self._keys.add(name)
        return name

    async def get_many(self, keys: Iterable[Key]) -> list[bytes | None]:
        names = [self._use(key) for key in as_list(keys, "keys")]
        for name in self._changed.intersection(names):
            raise _too_late(name)
        new = [name for name in names if name not in self._written and name not in self._read]
        found = {name: self._known[name] for name in new if name in self._known}
        if asked := [name for name in dict.fromkeys(new) if name not in found]:
            call = self._client._get_short(asked, self._level)
            found.update(zip(asked, await self._driver.result(call), strict=True))
        for name, value in found.items():
            # The function may catch a WrongTypeError, and depend on it.
            if isinstance(value, WrongTypeError) or _large.is_too_large(value):
                with contextlib.suppress(WrongTypeError):
                    value = await self._ask(name, [b"GET", name])
            if isinstance(value, Error):
                value.outcome = "not applied"
                raise value
            self._read.setdefault(name, value)  # another task may have been faster
        return [(self._written if name in self._written else self._read)[name] for name in names]

    async def get(self, key: Key, default: Any) -> Any:
        (value,) = await self.get_many([key])
        if value is None and default is Missing.MISSING:
            raise NotFoundError(no_such_key(key))
        return default if value is None else value

    def put(self, key: Key, value: Value, ttl: Seconds | None) -> None:
        stored, ttl_ms = argument(value), ttl_milliseconds(ttl)
        name = self._set(key, stored)
        self.commands.append([b"SET", name, stored, *([b"PX", b"%d" % ttl_ms] if ttl_ms else [])])

    def delete(self, key: Key) -> None:
        self.commands.append([b"DEL", self._set(key, None)])

    def _set(self, key: Key, value: bytes | None) -> bytes:
        name = self._use(key)
        self._written[name] = value
        self._changed.discard(name)
        return name

    async def command(self, words: _requests.Command) -> Any:
        command = [argument(word) for word in words]
        self._client._scripts.resolve(command)
        places, writes = _net.command_keys([command], self._client.database)
        names = {self._use(key) for _, key in places} or {self._use(_requests.key_of(command))}
        if writes or not places:
            self.commands.append(command)
            self._changed |= names
            return None
        if len(names) > 1:
            raise InvalidArgumentError("in a transaction, a command that only reads has one key")
        (name,) = names
        if name in self._changed or name in self._written:
            raise _too_late(name)
        return await self._ask(name, command)

    async def _ask(self, name: bytes, command: list[bytes]) -> Any:
        """Runs a command that only reads. The key must stay as it is, also if the command fails."""
        (answer,), watch = await _large.commands(self._client, name, [command])
        self._watches.setdefault(name, watch)
        return checked(name, answer)

    def conditions(self) -> Conditions:
        """They hold if everything that the run has read is still the same."""
        watches = [(WATCH, key, b"", watch) for key, watch in self._watches.items()]
        return (*(_expected(key, value) for key, value in _short(self._read).items()), *watches)

    def has_read_a_snapshot(self) -> bool:
        """Whether all that it has read came with one refusal, and so has existed together."""
        return self._is_snapshot and not self._watches and self._read.keys() <= self._known.keys()

    def updated_keys(self) -> set[bytes]:
        """The keys that it reads and changes. Two runs that share one of them conflict."""
        changed = self._changed.union(self._written) if self.commands else set()
        return {key for key in changed if key in self._read or key in self._watches}

    def values_afterwards(self) -> _Values:
        """As far as they are known, if the cluster has accepted the run."""
        values = self._read | self._written if self.commands else self._read
        return {key: value for key, value in _short(values).items() if key not in self._changed}

    def present_values(self, conflict: ConditionError) -> dict[bytes, bytes | None]:
        """The values that the cluster has sent with its refusal."""
        pairs = zip(_short(self._read), getattr(conflict, "_values", ()), strict=False)
        return {key: value for key, value in pairs if value is not NotImplemented}


def _short(values: _Values) -> _Values:
    """Those that a condition can compare. A long one has a watch instead."""
    return {key: value for key, value in values.items() if len(value or b"") <= VALUE_MAX}


def _too_late(key: bytes) -> PreconditionError:
    return PreconditionError(
        f"key {key_text(key)}: a transaction cannot mix commands with reads of its own writes; "
        "read the key first",
        outcome="not applied",
    )


def _expected(key: bytes, value: bytes | None) -> tuple[int, bytes, bytes, Watch]:
    if value is None:
        return ABSENT, key, b"", NO_WATCH
    if len(value) <= _HASH_BYTES:
        return VALUE, key, value, NO_WATCH
    return SHA256, key, hashlib.sha256(value).digest(), NO_WATCH


class _Writes(Unpicklable):
    """The calls that never wait."""

    def __init__(self, run: _Run) -> None:
        self._run = run

    def put(self, key: Key, value: Value, *, ttl: Seconds | None = None) -> None:
        """Stores a value when the transaction commits; see `dkv.Client.put`."""
        self._run.put(key, value, ttl)

    def delete(self, key: Key) -> None:
        """Deletes a key when the transaction commits. It need not exist."""
        self._run.delete(key)

    def __setitem__(self, key: Key, value: Value) -> None:
        self.put(key, value)

    def __delitem__(self, key: Key) -> None:
        self.delete(key)


class _Mapping(_Coded[Item], Unpicklable):
    """The code that both kinds of mappings in transactions share."""

    def __init__(self, run: _Run, prefix: Key, codec: AnyCodec, ttl: Seconds | None) -> None:
        super().__init__(prefix, codec, ttl)
        self._run = run

    def put(self, key: str, value: Item, *, ttl: Seconds | None = None) -> None:
        """Like an assignment. `ttl` replaces the time to live of the mapping."""
        self._run.put(self._key(key), self._codec.dumps(value), self._ttl if ttl is None else ttl)

    def delete(self, key: str) -> None:
        """Deletes a key when the transaction commits. It need not exist."""
        self._run.delete(self._key(key))

    def __setitem__(self, key: str, value: Item) -> None:
        self.put(key, value)

    def __iter__(self) -> NoReturn:
        raise TypeError("a transaction cannot list keys: list them before, with client.mapping")

    async def _get_many(self, names: Iterable[str], default: Any) -> list[Any]:
        keys = self._keys(names)
        return self._items(keys, await self._run.get_many(keys), default)

    async def _exists(self, name: str) -> bool:
        try:
            return await self._run.get(self._key(name), None) is not None
        except WrongTypeError:
            return False

    async def _pop(self, name: str, default: Any) -> Any:
        key = self._key(name)
        stored = await self._run.get(key, default if default is Missing.MISSING else None)
        item = default if stored is None else self._item(key, stored)
        if stored is not None:
            self._run.delete(key)
        return item


class TransactionMapping(_Mapping[Item]):
    """A `dkv.mappings.TypedMapping` within a transaction. It cannot list its keys."""

    @overload
    def get(self, key: str) -> Item | None: ...
    @overload
    def get(self, key: str, default: Default) -> Item | Default: ...
    def get(self, key: str, default: Any = None) -> Any:
        """The value of `key`, or `default` if it does not exist."""
        return complete(self._get_many([key], default))[0]

    @overload
    def get_many(self, keys: Iterable[str]) -> list[Item | None]: ...
    @overload
    def get_many(self, keys: Iterable[str], default: Default) -> list[Item | Default]: ...
    def get_many(self, keys: Iterable[str], default: Any = None) -> list[Any]:
        """The values of several keys, read at once."""
        return complete(self._get_many(keys, default))

    @overload
    def pop(self, key: str) -> Item: ...
    @overload
    def pop(self, key: str, default: Default) -> Item | Default: ...
    def pop(self, key: str, default: Any = Missing.MISSING) -> Any:
        """Deletes `key` and returns its value."""
        return complete(self._pop(key, default))

    def __getitem__(self, key: str) -> Item:
        whole = self._key(key)
        return self._item(whole, complete(self._run.get(whole, Missing.MISSING)))

    def __delitem__(self, key: str) -> None:
        if key not in self:
            raise NotFoundError(no_such_key(self._key(key)))
        self.delete(key)

    def __contains__(self, key: str) -> bool:
        return complete(self._exists(key))


class AsyncTransactionMapping(_Mapping[Item]):
    """A `TransactionMapping` for asyncio. Await reads, but not `put` and `delete`."""

    @overload
    async def get(self, key: str) -> Item | None: ...
    @overload
    async def get(self, key: str, default: Default) -> Item | Default: ...
    async def get(self, key: str, default: Any = None) -> Any:
        """The value of `key`, or `default` if it does not exist."""
        return (await self._get_many([key], default))[0]

    @overload
    async def get_many(self, keys: Iterable[str]) -> list[Item | None]: ...
    @overload
    async def get_many(self, keys: Iterable[str], default: Default) -> list[Item | Default]: ...
    async def get_many(self, keys: Iterable[str], default: Any = None) -> list[Any]:
        """The values of several keys, read at once."""
        return await self._get_many(keys, default)

    @overload
    async def pop(self, key: str) -> Item: ...
    @overload
    async def pop(self, key: str, default: Default) -> Item | Default: ...
    async def pop(self, key: str, default: Any = Missing.MISSING) -> Any:
        """Deletes `key` and returns its value."""
        return await self._pop(key, default)

    async def exists(self, key: str) -> bool:
        """Whether `key` exists."""
        return await self._exists(key)


class Transaction(_Writes):
    """What the function of `dkv.Client.transaction` reads and writes with.

    >>> def buy(tx: dkv.Transaction) -> int:
    ...     stock = tx.mapping("stock:", codec="json")
    ...     stock["tea"] = stock.get("tea", 10) - 1
    ...     return stock["tea"]
    >>> client.transaction(buy)
    9
    """

    @overload
    def get(self, key: Key) -> bytes: ...
    @overload
    def get(self, key: Key, default: Default) -> bytes | Default: ...
    def get(self, key: Key, default: Default | Missing = Missing.MISSING) -> Any:
        """The value of `key`, with this transaction's writes; see `dkv.Client.get`."""
        return complete(self._run.get(key, default))

    def get_many(self, keys: Iterable[Key]) -> list[bytes | None]:
        """The values of several keys, read at once. None stands for a key that does not exist."""
        return complete(self._run.get_many(keys))

    def command(self, name: str, /, *arguments: Value) -> Any:
        """A command of Redis, for collections; see `dkv.Client.command`.

        One that only reads returns its answer. One that may write returns None, and runs when the
        transaction commits; if it fails then, so does the whole transaction.

        Do your reads first. A read-only command can touch only one key, which the transaction must
        not have written, and nothing can read a key after a command has written it.
        """
        return complete(self._run.command((name, *arguments)))

    @overload
    def mapping(
        self, prefix: Key = ..., *, codec: Literal["bytes"] = ..., ttl: Seconds | None = ...
    ) -> TransactionMapping[bytes]: ...
    @overload
    def mapping(
        self, prefix: Key = ..., *, codec: Literal["str"], ttl: Seconds | None = ...
    ) -> TransactionMapping[str]: ...
    @overload
    def mapping(
        self, prefix: Key = ..., *, codec: _Untyped, ttl: Seconds | None = ...
    ) -> TransactionMapping[Any]: ...
    @overload
    def mapping(
        self, prefix: Key = ..., *, codec: Codec[Item] | type[Item], ttl: Seconds | None = ...
    ) -> TransactionMapping[Item]: ...
    def mapping(
        self, prefix: Key = b"", *, codec: AnyCodec = "bytes", ttl: Seconds | None = None
    ) -> TransactionMapping[Any]:
        """The keys that begin with `prefix`, with a codec; see `dkv.Client.mapping`."""
        return TransactionMapping(self._run, prefix, codec, ttl)

    def __getitem__(self, key: Key) -> bytes:
        return self.get(key)

    def __contains__(self, key: Key) -> bool:
        try:
            return self.get(key, None) is not None
        except WrongTypeError:
            return bool(self.command("EXISTS", key))


class AsyncTransaction(_Writes):
    """A `Transaction` for asyncio. Await reads and commands, but not `put` and `delete`.

    >>> async def buy(tx: dkv.AsyncTransaction) -> None:
    ...     tx.put("stock", int(await tx.get("stock")) - 1)
    """

    @overload
    async def get(self, key: Key) -> bytes: ...
    @overload
    async def get(self, key: Key, default: Default) -> bytes | Default: ...
    async def get(self, key: Key, default: Default | Missing = Missing.MISSING) -> Any:
        """See `Transaction.get`."""
        return await self._run.get(key, default)

    async def get_many(self, keys: Iterable[Key]) -> list[bytes | None]:
        """See `Transaction.get_many`."""
        return await self._run.get_many(keys)

    async def command(self, name: str, /, *arguments: Value) -> Any:
        """See `Transaction.command`."""
        return await self._run.command((name, *arguments))

    @overload
    def mapping(
        self, prefix: Key = ..., *, codec: Literal["bytes"] = ..., ttl: Seconds | None = ...
    ) -> AsyncTransactionMapping[bytes]: ...
    @overload
    def mapping(
        self, prefix: Key = ..., *, codec: Literal["str"], ttl: Seconds | None = ...
    ) -> AsyncTransactionMapping[str]: ...
    @overload
    def mapping(
        self, prefix: Key = ..., *, codec: _Untyped, ttl: Seconds | None = ...
    ) -> AsyncTransactionMapping[Any]: ...
    @overload
    def mapping(
        self, prefix: Key = ..., *, codec: Codec[Item] | type[Item], ttl: Seconds | None = ...
    ) -> AsyncTransactionMapping[Item]: ...
    def mapping(
        self, prefix: Key = b"", *, codec: AnyCodec = "bytes", ttl: Seconds | None = None
    ) -> AsyncTransactionMapping[Any]:
        """The keys that begin with `prefix`, with a codec; see `dkv.Client.mapping`."""
        return AsyncTransactionMapping(self._run, prefix, codec, ttl)


async def _call(function: Callable[[Any], Any], run: _Run, driver: Driver) -> Any:
    try:
        if driver is not BLOCKING:
            result = function(AsyncTransaction(run))
            return await result if inspect.isawaitable(result) else result
        result = function(Transaction(run))
        if inspect.iscoroutine(result):
            result.close()
            raise TypeError("an async function needs the client of dkv.aio")
        return result
    finally:
        run.is_over = True


async def _outcome(
    function: Callable[[Any], Any], run: _Run, driver: Driver
) -> tuple[Any, Exception | None]:
    """The function's result, or its exception."""
    try:
        return await _call(function, run, driver), None
    except Exception as error:
        # Perhaps the function has seen values that never existed together, or the effects of the
        # same transaction. A request without commands finds that out.
        run.commands = []
        return None, error


def _as_json(result: Any) -> bytes:
    """The result of a function, for the receipt of its transaction."""

    def tagged(value: Any) -> dict[str, str]:
        if not isinstance(value, bytes):
            raise TypeError(f"JSON cannot hold a {type(value).__name__}")
        return {_BYTES_TAG: value.decode("latin-1")}

    try:
        return json.dumps(result, default=tagged).encode()
    except (TypeError, ValueError) as error:
        raise TypeError(
            f"with an id, the cluster keeps the function's result as JSON: {error}"
        ) from None


def _from_receipt(answers: list[Any]) -> Any:
    """A receipt that another kind of client has left has no result."""

    def untagged(fields: dict[str, Any]) -> Any:
        return fields[_BYTES_TAG].encode("latin-1") if fields.keys() == {_BYTES_TAG} else fields

    try:
        return json.loads(answers[-1], object_hook=untagged)
    except (TypeError, ValueError, IndexError):
        return None


def _checked_id(id: Key | None) -> bytes:
    if id is None:
        return b""
    if not isinstance(id, str | bytes | bytearray | memoryview):
        raise TypeError(f"the id of a transaction must be str or bytes, not {type(id).__name__}")
    name = key_bytes(id)
    if not 1 <= len(name) <= ID_MAX:
        raise InvalidArgumentError(f"an id has 1 to {ID_MAX} bytes, not {len(name):,}")
    return name


async def perform(
    client: Any,
    driver: Driver,
    function: Callable[[Any], Any],
    id: Key | None,
    remember: Seconds,
    write: Level | None,
    timeout: Seconds | None,
) -> Any:
    """The work of `Client.transaction`."""
    name, ttl_ms = _checked_id(id), ttl_milliseconds(remember, "remember")
    deadline = time.monotonic() + (math.inf if timeout is None else wait_seconds(timeout))
    known, is_snapshot, conflicts = None, False, 0
    is_in_doubt = False  # an earlier run may commit until this id has a receipt
    own = OwnId(client, lambda one: _large.transaction(client, one, write, None), ttl_ms / 1000)
    result_of = _from_receipt if name else own.result
    marks = [[b"ECHO", own.mark]] if own.id else []
    with Turn(client, driver) as turn:
        while True:
            run = _Run(client, driver, known, is_snapshot)
            result, failure = await _outcome(function, run, driver)
            if turn.is_behind(keys := run.updated_keys()):  # it would fail, or make another fail
                await turn.take(keys, deadline)
                if time.monotonic() < deadline:
                    known, is_snapshot = turn.guesses, False
                    continue
            if name and not failure:
                run.commands += [*marks, [b"ECHO", _as_json(result)]]
            elif own.id and not failure and (run.commands or is_in_doubt):
                run.commands.append(own.note(result))
            conditions = run.conditions()
            asked = Proposal(run.commands, conditions, name, ttl_ms * bool(name), conflicts, True)
            try:
                if asked.commands or ((conditions or name) and not run.has_read_a_snapshot()):
                    answers, is_repeated = await own.send(asked, bool(asked.commands))
                    if is_repeated:
                        return result_of(answers)
            except ConditionError as conflict:
                conflicts += 1
                is_in_doubt |= bool(asked.commands) and conflict.outcome == "unknown"
                is_snapshot = not await turn.take(keys, deadline)
                known = run.present_values(conflict) if is_snapshot else turn.guesses
                if time.monotonic() < deadline:
                    continue
                conflict.message = f"other clients have changed its keys in all {conflicts} runs"
                conflict.outcome = "not applied"
                if is_in_doubt:
                    return result_of(await own.give_up(conflict, name))
                raise
            except Error as error:
                is_refusal = isinstance(error, InvalidArgumentError | WrongTypeError)
                if is_refusal if error.outcome == "unknown" else is_in_doubt:
                    return result_of(await own.give_up(error, name))
                raise
            turn.leave_values(run.values_afterwards())
            if failure and is_in_doubt:
                return result_of(await own.give_up(failure, name))
            if failure:
                raise failure
            return result
