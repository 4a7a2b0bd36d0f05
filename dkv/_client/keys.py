"""The calls of `dkv.Client` that read and write keys.

Bulk calls are in many_keys.py, listings in all_keys.py, and those about the cluster in
dkv/_admin/admin.py.
"""

from collections.abc import Callable, Coroutine, Iterable
from typing import Any, Literal, TypeVar, overload

from dkv import _net, transactions
from dkv._client import conditional, large, long_strings
from dkv._client import requests as _requests
from dkv._client.calls import (
    Default,
    Level,
    Missing,
    awaits_all,
    level_or,
    no_such_key,
)
from dkv._client.drivers import BLOCKING, complete
from dkv._client.encoding import is_about_long
from dkv._client.memoize import Decorator, Memoizer
from dkv._client.port import Port
from dkv._client.server import Scripts
from dkv._client.typed import Collections
from dkv._client.values import Bytes, Value, storable
from dkv._client.waiting import BlockingWaits
from dkv._timeout import Seconds, milliseconds, ttl_milliseconds
from dkv.channels import Subscription, _Channels
from dkv.codecs import AnyCodec, Codec, Item, _Untyped, codec_of
from dkv.errors import (
    Error,
    InvalidArgumentError,
    NotFoundError,
    WrongTypeError,
)
from dkv.events import EventClass, Events, _disable, _enable
from dkv.mappings import TypedMapping
from dkv.pipelines import Pipeline
from dkv.results import GetResult, PutResult
from dkv.ring import Key, Ring
from dkv.updates import (
    DELETE,
    IF_PRESENT,
    INCREMENT,
    PUT,
    Condition,
    Counter,
    Lock,
    condition,
    expire,
    increment_with_ttl,
    step,
)
from dkv.version import Version
from dkv.watches import Watch, _decoder

Result = TypeVar("Result")


class Keys(Collections):
    """A base class of `dkv.Client`, which sets the attributes."""

    _native: _net.Client
    _read: int
    _write: int
    _has_default_write: bool
    _timeout: Seconds
    _database: int
    _max_value: int
    _channels: _Channels
    _port: Port
    _scripts: Scripts

    @property
    def database(self) -> int:
        """The number of the database whose keys this client uses."""
        return self._database

    @property
    def ring(self) -> Ring:
        """Which nodes hold which key."""
        raise NotImplementedError

    def _ms(self, timeout: Seconds | None) -> int:
        return milliseconds(self._timeout if timeout is None else timeout)

    def _as_large(
        self, work: Callable[..., Coroutine[Any, Any, Result]], error: Error, *arguments: Any
    ) -> Result:
        """Raises the error, unless this function of `long_strings` can take over."""
        if not large.is_too_large(error):
            raise error
        try:
            return complete(work(self, error, *arguments))
        except Error as failure:
            raise failure from None

    # ---- one key ----

    @overload
    def get(
        self, key: Key, *, read: Level | None = ..., timeout: Seconds | None = ...
    ) -> bytes: ...
    @overload
    def get(
        self, key: Key, default: Default, *, read: Level | None = ..., timeout: Seconds | None = ...
    ) -> bytes | Default: ...
    def get(
        self,
        key: Key,
        default: Default | Missing = Missing.MISSING,
        *,
        read: Level | None = None,
        timeout: Seconds | None = None,
    ) -> Any:
        """The value of `key`, or `default` if the key does not exist.

        With `read="one"` this is the value of the first replica that answers. "quorum" and "all"
        compare that many replicas and return the newest value. `dkv.connect` sets the default.

        Raises `NotFoundError` (a `KeyError`) if the key does not exist and no default is given;
        `UnavailableError` if no replica can be reached that has the key, or that can confirm that
        it does not exist; `WrongTypeError` if it holds a collection, such as a `hash`.

        >>> client.get("colour", b"none yet")
        b'none yet'
        """
        try:
            return self._native.get(key, level_or(read, self._read), self._ms(timeout))
        except NotFoundError as error:
            if default is Missing.MISSING:
                error.message = no_such_key(key)
                raise
            return default
        except InvalidArgumentError as error:
            return self._as_large(
                long_strings.get, error, key, default, level_or(read, self._read), timeout
            )

    def get_versioned(
        self, key: Key, *, read: Level | None = None, timeout: Seconds | None = None
    ) -> GetResult:
        """Like `get`, but also returns the value's version and the nodes that returned it.

        >>> client.put("shape", "round").version == client.get_versioned("shape").version
        True
        """
        try:
            return self._native.get_versioned(key, level_or(read, self._read), self._ms(timeout))
        except InvalidArgumentError as error:
            return self._as_large(long_strings.get_versioned, error, key, timeout)

    def ttl(
        self, key: Key, *, read: Level | None = None, timeout: Seconds | None = None
    ) -> float | None:
        """The seconds until `key` expires, or None if it never does. Costs as much as reading it.

        Raises `NotFoundError` if the key does not exist or has expired.

        >>> put = client.put("session", "data", ttl=3600)
        >>> 3000 < client.ttl("session") <= 3600
        True
        """
        try:
            return self._native.ttl(key, level_or(read, self._read), self._ms(timeout))
        except NotFoundError as error:
            error.message = no_such_key(key)
            raise
        except InvalidArgumentError as error:
            return self._as_large(long_strings.ttl, error, key, level_or(read, self._read), timeout)

    def put(
        self,
        key: Key,
        value: Value,
        *,
        ttl: Seconds | None = None,
        if_absent: bool = False,
        if_version: Version | None = None,
        write: Level | None = None,
        timeout: Seconds | None = None,
    ) -> PutResult:
        """Stores `value` under `key`. Returns when the replicas have it on their disks.

        `write` says how many replicas must have it. With "all", the usual default, the put fails
        while a replica is down. With "quorum", more than half are enough.

        A number is stored as decimal text, like b"42", which `increment` and Redis clients read.
        A value above 1 MiB needs the option `max_value` of `dkv.connect`.

        After `ttl` seconds the key expires: it no longer exists. Without `ttl` it stays, even if
        the former value had one.

        >>> sorted(client.put("greeting", b"hello").replicas)
        ['n1', 'n2', 'n3']
        >>> client.get("greeting")
        b'hello'

        With `if_absent=True` the key must not exist yet. With `if_version=v` it must still have the
        version v, which an earlier `put` or `get_versioned` has returned. Otherwise this raises
        `ConditionError` and changes nothing. Of several clients that try this at once, exactly one
        succeeds. More than half of the replicas decide, so this is also the default of `write`.

        >>> old = client.get_versioned("greeting")
        >>> new = client.put("greeting", old.value + b"!", if_version=old.version)
        >>> client.put("greeting", b"hi", if_absent=True)
        Traceback (most recent call last):
        dkv.errors.ConditionError: ...
        """
        if type(value) is not bytes and type(value) is not str:
            value = storable(value)
        if (if_absent or if_version is not None) and (
            asked := condition(if_absent, if_version, ttl)
        ):
            done: PutResult = self._update(PUT, key, value, asked, write, timeout)
            return done
        level, ttl_ms = level_or(write, self._write), ttl_milliseconds(ttl)
        try:
            return self._native.put(key, value, level, self._ms(timeout), ttl_ms)
        except InvalidArgumentError as error:
            return self._as_large(
                long_strings.put,
                error,
                key,
                value,
                long_strings.unconditional(ttl_ms),
                level,
                timeout,
            )

    def delete(
        self,
        key: Key,
        *,
        if_version: Version | None = None,
        write: Level | None = None,
        timeout: Seconds | None = None,
    ) -> PutResult:
        """Deletes `key`. Deleting a key that does not exist succeeds.

        `if_version` is that of `put`: the key is deleted only if nobody has changed it.

        >>> deleted = client.delete("greeting", write="quorum", timeout=2.5)
        >>> "greeting" in client
        False
        """
        if asked := condition(False, if_version):
            done: PutResult = self._update(DELETE, key, None, asked, write, timeout)
            return done
        return self._native.delete(key, level_or(write, self._write), self._ms(timeout))

    def increment(
        self,
        key: Key,
        by: int = 1,
        *,
        ttl: Seconds | None = None,
        write: Level | None = None,
        timeout: Seconds | None = None,
    ) -> int:
        """Adds `by` to the whole number under `key`, and returns the new value.

        A key that does not exist counts as 0. The value is stored as text, like b"42". Any number
        of clients may do this at once; each increment counts once. If the key expires, it keeps its
        time. Raises `InvalidArgumentError` if the value is no number, or would need more than 64
        bits.

        With `ttl`, a key that has no time to live gets this one. So the count ends `ttl` seconds
        after its first increment. This costs an additional read.

        >>> client.increment("downloads"), client.increment("downloads", by=9)
        (1, 10)
        """
        if ttl is not None:
            return complete(increment_with_ttl(self, BLOCKING, key, by, ttl, write, timeout))
        done: int = self._update(INCREMENT, key, None, step(by), write, timeout)
        return done

    def expire(
        self,
        key: Key,
        ttl: Seconds | None,
        *,
        write: Level | None = None,
        timeout: Seconds | None = None,
    ) -> bool:
        """Lets `key` expire after `ttl` seconds, or with None never. Returns whether it exists.

        The value stays, also if another client changes it at the same time.

        >>> put = client.put("offer", "half price")
        >>> client.expire("offer", 60), client.expire("no offer", 60)
        (True, False)
        """
        return complete(expire(self, BLOCKING, key, ttl, write, timeout))

    def _update(
        self,
        op: int,
        key: Key,
        value: Bytes | None,
        asked: Condition,
        write: Level | None,
        timeout: Seconds | None,
    ) -> Any:
        level = level_or(write, 0)
        try:
            return self._native.write(op, key, value, asked, level, self._ms(timeout))
        except InvalidArgumentError as error:
            if op == INCREMENT:
                self._as_large(long_strings.increment, error)
            if not long_strings.is_put(op, asked):
                raise
            return self._as_large(long_strings.put, error, key, value, asked, level, timeout)

    def command(
        self,
        name: str,
        /,
        *arguments: Value,
        write: Level | None = None,
        timeout: Seconds | None = None,
    ) -> Any:
        """Runs a command of Redis on its keys, or a script, atomically.

        Arguments are those of Redis, and may be anything that `put` takes. The answer is None, a
        number, bytes, text for a status such as "OK", a list, a set, a dict, or a list of pairs.
        More than half of the replicas take part, so a command sees all writes of a quorum.

        >>> client.command("HINCRBY", "user:43", "visits", 1), client.command("HGETALL", "user:43")
        (1, {b'visits': b'1'})
        >>> client.command("EVAL", "return redis.call('hlen', KEYS[1]) + ARGV[1]", 1, "user:43", 5)
        6

        An error of the command is a `WrongTypeError` or an `InvalidArgumentError`, and has changed
        nothing. Only the writes of a script before its error stay.

        BLPOP and the other blocking pops wait as in Redis. `timeout` limits each request meanwhile.
        Some commands without keys work too, such as PING, INFO, DBSIZE, FLUSHDB and SCRIPT.
        """
        return complete(_requests.run(self, BLOCKING, (name, *arguments), write, timeout))

    def _commands(
        self,
        key: bytes,
        commands: list[list[bytes]],
        watch: _requests.Watch,
        write: Level | None,
        timeout: Seconds | None,
    ) -> Any:
        """Returns the answers, and the state of the key for a later `watch`."""
        options = (awaits_all(write, self._write), watch)
        return self._native.command(key, commands, level_or(write, 0), self._ms(timeout), options)

    def pipeline(self, *, write: Level | None = None, timeout: Seconds | None = None) -> Pipeline:
        """Queues calls, and sends them in one round trip when the `with` block ends.

        >>> with client.pipeline() as pipe:
        ...     for number in range(100):
        ...         _ = pipe.hash(f"seat:{number}", codec="str").update(state="free")
        ...     seats = pipe.increment("seats", 100)
        >>> seats.value
        100

        Each call is atomic, but the pipeline is not; see `transaction`. Calls for the same key
        keep their order. If the block raises an exception, nothing is sent.

        `write` is as for `command`, except that a pipeline with a `put` or `delete` has the
        client's level. `timeout` limits the wait for each reply.

        A client with `write="quorum"` retries the calls if a node fails, and each counts once. It
        needs a round trip for every 1,000 calls or 256 KiB.
        """
        return Pipeline(self, write, timeout)

    def transaction(
        self,
        function: Callable[[transactions.Transaction], Result],
        *,
        id: Key | None = None,
        remember: Seconds = transactions.REMEMBER_S,
        write: Level | None = None,
        timeout: Seconds | None = None,
    ) -> Result:
        """Reads and writes several keys at once, all or nothing. Returns the function's result.

        >>> def transfer(tx):
        ...     tx.put("account:a", int(tx.get("account:a", 100)) - 10)
        ...     tx.put("account:b", int(tx.get("account:b", 0)) + 10)
        >>> client.transaction(transfer, id="payment-17")
        >>> client.get_many(["account:a", "account:b"])
        [b'90', b'10']

        If another client changes a key that the function has read, the function runs again, so it
        should have no other effects. With a `timeout`, no new run begins after so many seconds,
        and the call raises `ConditionError`. If the function raises an exception, nothing changes.

        With an `id` the transaction counts once, so you may repeat it after an error whose outcome
        is "unknown". For `remember` seconds, the same id changes nothing, and returns the first
        result. That must consist of bytes and of what JSON can hold. If a node has failed with a
        run, and no later run commits, the call raises `UnavailableError` with that outcome.

        A majority of each key's replicas is enough, whatever the client's level is. With
        `write="all"`, the transaction is refused while a replica is down.
        """
        result: Result = complete(
            transactions.perform(self, BLOCKING, function, id, remember, write, timeout)
        )
        return result

    def _transaction(
        self, proposal: _requests.Proposal, write: Level | None, timeout: Seconds | None
    ) -> Any:
        """Returns the answers, and whether they are those of an earlier transaction."""
        level, waits = level_or(write, 0), awaits_all(write, self._write)
        return self._native.transaction(proposal, level, self._ms(timeout), waits)

    def counter(self, key: Key) -> Counter:
        """The number under `key` as a `Counter`, which has the methods `add` and `value`."""
        return Counter(self, key)

    def lock(
        self,
        name: Key,
        *,
        ttl: Seconds | None = None,
        timeout: Seconds | None = None,
        renew: bool | None = None,
    ) -> Lock:
        """A lock that many programs can share. The key `name` exists while one of them has it.

        >>> with client.lock("reports", timeout=10) as lock:
        ...     first = lock.token

        `with` waits until the lock is free, or raises `TimeoutError` after `timeout` seconds. A
        program that has waited for long gets the lock before others. `lock.acquire()` returns False
        instead of raising, and tries only once if there is no `timeout`; call `lock.release()`
        later. Each object has one owner: threads that compete need objects of their own.

        The lock ends after `ttl` seconds, so that a program that dies does not keep it.
        `lock.renew()` begins this time again. With `renew=True` a thread does that until the lock
        is released. Without `ttl`, the lock lasts for 10 s and renews itself.

        `lock.lost` says whether the lock has ended too early. The end of the block then raises
        `ConditionError` if the lock renews itself, and otherwise gives a `RuntimeWarning`. A
        program that was paused notices this too late. So send `lock.token` with each request to the
        thing that the lock protects. Each owner has a higher token than all before it: refuse
        requests with a lower one.

        After 0.25 s, the longest waiter claims the next turn in the key `NAME.dkv-waiter`. If it
        dies, the others proceed after 1 s. A single attempt ignores such claims. Waiting for a key
        that holds unrelated data gives a `RuntimeWarning`.
        """
        return Lock(self, name, ttl, timeout, renew)

    def watch(self, *keys: Key, codec: AnyCodec = "bytes", timeout: Seconds | None = None) -> Watch:
        """Follows up to 1,000 keys: first their current states in this order, then later ones.

        >>> with client.watch("colour") as changes:
        ...     first = next(changes)
        ...     _ = client.put("colour", "red")
        ...     first.value, next(changes).value
        (None, b'red')

        A watch always reaches the latest state of a key and never goes back, also through failures
        of nodes. It may skip states. `codec` is as for `mapping`.

        The loop runs until `close` is called. If `timeout` seconds pass without a change, it raises
        `TimeoutError`. After any error, the watch can go on.

        The watch starts with the first iteration, uses no thread, and continues in both processes
        after a fork. Each change reads the whole value; see `dkv.watches.Change`.

        It raises the errors of `get` if an initial state cannot be read within the client's
        timeout, but not for later outages. It raises `BusyError` if the nodes stay at a limit for
        that long, `PermissionDeniedError` if the user loses access, `PreconditionError` if the
        client is closed, and `InvalidArgumentError` if the codec cannot decode a value.
        """
        return Watch(self, keys, _decoder(codec_of(codec)), timeout)

    def publish(
        self,
        channel: Key,
        value: Any,
        *,
        codec: AnyCodec = "bytes",
        timeout: Seconds | None = None,
    ) -> int:
        """Sends a message to the subscribers of a channel, and returns their number.

        Messages are not stored. `codec` is as for `mapping`. Redis clients share the channels.
        """
        return complete(self._channels.publish(channel, value, codec, self._ms(timeout)))

    def subscribe(
        self,
        *channels: Key,
        patterns: Key | Iterable[Key] = (),
        codec: AnyCodec = "bytes",
        timeout: Seconds | None = None,
    ) -> Subscription:
        """The messages of these channels, and of those that match `patterns`, from now on.

        >>> with client.subscribe("news", codec="str") as news:
        ...     client.publish("news", "hello"), next(news)
        (1, Message(channel='news', value='hello', pattern=None))

        Each message comes once, in the order of its publisher. If the subscription loses its node,
        it goes on at another one. It may have missed messages then, so it gives a `RuntimeWarning`
        and counts this in `gaps`.

        The loop runs until `close` is called. If `timeout` seconds pass without a message, it
        raises `TimeoutError`. After any error, the subscription can go on.
        """
        subscription = Subscription(self._channels, channels, patterns, codec, timeout)
        complete(subscription._subscribe())
        return subscription

    def enable_events(self, *classes: EventClass, timeout: Seconds | None = None) -> None:
        """Turns classes of events on, for the whole cluster and for good; by default all of them.

        Classes that are on already stay on. A change needs an admin, and takes about a second.

        This adds `K` and the classes to `notify-keyspace-events`. Like `disable_events`, it reads
        the setting and then writes it, so concurrent changes can overwrite each other.
        """
        complete(_enable(self._channels, classes, self._ms(timeout)))

    def disable_events(self, *classes: EventClass, timeout: Seconds | None = None) -> None:
        """Turns classes of events off, also for Redis clients; by default all of them."""
        complete(_disable(self._channels, classes, self._ms(timeout)))

    def events(self, prefix: Key = b"", *, timeout: Seconds | None = None) -> Events:
        """What happens to the keys that begin with `prefix`, from now on. A prefix is no pattern.

        >>> client.enable_events("expired")
        >>> with client.events("session:") as events:
        ...     _ = client.put("session:7", "ada", ttl=0.1)
        ...     next(events)
        Event(name='expired', key=b'session:7')
        >>> client.disable_events()

        The prefix can have about 1,000 bytes. Users get events only for keys that they can read.
        Raises `PreconditionError` if all events are off, or the setting lacks `K`. If they are
        turned off later, they simply stop coming.

        If the subscription may have missed some, it subscribes again, and then gives an event with
        the name "gap". `timeout` and `close` work as for `subscribe`.
        """
        events = Events(self._channels, prefix, timeout)
        complete(events._subscribe())
        return events

    def _waits(self, keys: tuple[bytes, ...]) -> BlockingWaits:
        return BlockingWaits(self._native, keys)

    def exists(
        self, key: Key, *, read: Level | None = None, timeout: Seconds | None = None
    ) -> bool:
        """Whether `key` exists, with any type, like `key in client`. Costs as much as a read."""
        try:
            self._native.get(key, level_or(read, self._read), self._ms(timeout))
        except NotFoundError:
            return False
        except Error as error:
            if not isinstance(error, WrongTypeError) and not is_about_long(error):
                raise
        return True

    # ---- as a dict ----

    def __contains__(self, key: Key) -> bool:
        return self.exists(key)

    def __getitem__(self, key: Key) -> bytes:
        return self.get(key)

    def __setitem__(self, key: Key, value: Value) -> None:
        self.put(key, value)

    def __delitem__(self, key: Key) -> None:
        """Unlike `delete`, this raises `NotFoundError` if the key does not exist."""
        if not complete(conditional.writes(self, BLOCKING, DELETE, key, None, IF_PRESENT)):
            raise NotFoundError(no_such_key(key), outcome="not applied")

    # ---- objects ----

    @overload
    def mapping(
        self, prefix: Key = ..., *, codec: Literal["bytes"] = ..., ttl: Seconds | None = ...
    ) -> TypedMapping[bytes]: ...
    @overload
    def mapping(
        self, prefix: Key = ..., *, codec: Literal["str"], ttl: Seconds | None = ...
    ) -> TypedMapping[str]: ...
    @overload
    def mapping(
        self, prefix: Key = ..., *, codec: _Untyped, ttl: Seconds | None = ...
    ) -> TypedMapping[Any]: ...
    @overload
    def mapping(
        self, prefix: Key = ..., *, codec: Codec[Item] | type[Item], ttl: Seconds | None = ...
    ) -> TypedMapping[Item]: ...
    def mapping(
        self, prefix: Key = b"", *, codec: AnyCodec = "bytes", ttl: Seconds | None = None
    ) -> TypedMapping[Any]:
        """The keys that begin with `prefix`, as a dict whose values go through a codec.

        `codec` is "bytes", "str", "json", "pickle", a type or your own; see `dkv.codecs`. Use
        "pickle" only if you trust everybody who may write these keys: reading a value can run any
        code. Each write through the mapping gives its key the time to live `ttl`.

        >>> settings = client.mapping("settings:", codec="json")
        >>> settings["sizes"] = [1, 2]
        >>> dict(settings.items())
        {'sizes': [1, 2]}
        """
        return TypedMapping(self, prefix, codec, ttl)

    def memoize(
        self,
        *,
        ttl: Seconds | None = None,
        codec: AnyCodec = "json",
        name: str | None = None,
        key: Callable[..., object] | None = None,
    ) -> Decorator:
        """A decorator that keeps the results of a function in the cluster, for `ttl` seconds.

        >>> @client.memoize(ttl=300)
        ... def square(number):
        ...     print("computing")
        ...     return number * number
        >>> square(12), square(number=12)
        computing
        (144, 144)
        >>> square.forget(12)

        If several callers in any programs miss the same result, one computes it and the others
        wait. If that one fails or dies, the next one computes. Exceptions are not kept. If the
        cluster cannot store a result, each caller computes it, and gets a `RuntimeWarning`.

        Each caller gets the result as `codec` returns it, so with "json" a tuple is a list. What
        JSON cannot hold, such as a dataclass, is stored as the type in the return annotation. With
        a type as `codec`, all results have that type. Both need the extra `dkv[types]`.

        Unless the client names its levels, calls and `forget` need a majority of the replicas.
        After `forget`, no new call gets the old result, nor one whose computation had begun.

        Arguments may be numbers, text, bytes, dates, paths, UUIDs, enums, and collections and
        dataclasses of these. 1, 1.0 and True differ; NumPy's scalars count as Python's. For others,
        such as `self`, pass `key`: a function that gets the same arguments, and returns what
        matters of them. `shop.price.forget("tea")` gets `shop`, like the method itself.

        Functions with the same `name` share results. Default: the names of module and function.
        Closures and bound methods then share results only if the values that they carry are equal,
        and interactive functions only if their code is. Lambdas, partials and callable objects have
        no default name.

        The results' keys begin with `memoize:NAME:`. Change `name` when the function changes.
        """
        return Memoizer(self, BLOCKING, ttl, codec, name, key)
