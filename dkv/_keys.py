"""The calls of `dkv.Client` that read and write keys. Those about the cluster are in client.py."""

import contextlib
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Literal, overload

from dkv import _net
from dkv._calls import (
    DELETE_NAME,
    GET_NAME,
    PUT_NAME,
    Default,
    Items,
    Level,
    Missing,
    Value,
    as_list,
    check_errors,
    key_bytes,
    key_text,
    level_or,
    raise_failures,
)
from dkv._listing import START, Form, Page, Pages, Place, place_after
from dkv._timeout import milliseconds, ttl_milliseconds
from dkv.errors import Error, NotFoundError, PreconditionError, UnavailableError
from dkv.results import GetResult, PutResult
from dkv.ring import Key, Ring
from dkv.updates import DELETE, INCREMENT, PUT, Condition, Counter, Lock, condition, step
from dkv.version import Version


class Keys:
    """The base class of `dkv.Client`, which sets the attributes."""

    _native: _net.Client
    _read: int
    _write: int
    _timeout: float

    @property
    def ring(self) -> Ring:
        """Which nodes hold which key."""
        raise NotImplementedError

    def _ms(self, timeout: float | None) -> int:
        return milliseconds(self._timeout if timeout is None else timeout)

    # ---- one key ----

    @overload
    def get(self, key: Key, *, read: Level | None = ..., timeout: float | None = ...) -> bytes: ...
    @overload
    def get(
        self, key: Key, default: Default, *, read: Level | None = ..., timeout: float | None = ...
    ) -> bytes | Default: ...
    def get(
        self,
        key: Key,
        default: Default | Missing = Missing.MISSING,
        *,
        read: Level | None = None,
        timeout: float | None = None,
    ) -> bytes | Default:
        """The value of `key`, or `default` if the key does not exist.

        With `read="one"` (the default unless `dkv.connect` was given another) this is the value of
        the first replica that answers. "quorum" and "all" compare that many replicas and return the
        newest value.

        Raises `NotFoundError` (a `KeyError`) if the key does not exist and no default is given;
        `UnavailableError` if no replica can be reached that has the key, or that can confirm that
        it does not exist.

        >>> client.get("colour", b"none yet")
        b'none yet'
        """
        try:
            return self._native.get(key, level_or(read, self._read), self._ms(timeout))
        except NotFoundError as error:
            if default is Missing.MISSING:
                error.message = f"there is no key {key_text(key)}"
                raise
            return default

    def get_versioned(
        self, key: Key, *, read: Level | None = None, timeout: float | None = None
    ) -> GetResult:
        """Like `get`, but also returns the value's version and the nodes that returned it.

        >>> client.put("shape", "round").version == client.get_versioned("shape").version
        True
        """
        return self._native.get_versioned(key, level_or(read, self._read), self._ms(timeout))

    def ttl(
        self, key: Key, *, read: Level | None = None, timeout: float | None = None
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
            error.message = f"there is no key {key_text(key)}"
            raise

    def put(
        self,
        key: Key,
        value: Value,
        *,
        ttl: float | None = None,
        if_absent: bool = False,
        if_version: Version | None = None,
        write: Level | None = None,
        timeout: float | None = None,
    ) -> PutResult:
        """Stores `value` under `key`. Returns when the replicas have it on their disks.

        `write` says how many replicas must have it. With "all", the usual default, the put fails
        while a replica is down. With "quorum", more than half are enough.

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
        if asked := condition(if_absent, if_version, ttl):
            done: PutResult = self._update(PUT, key, value, asked, write, timeout)
            return done
        level = level_or(write, self._write)
        return self._native.put(key, value, level, self._ms(timeout), ttl_milliseconds(ttl))

    def delete(
        self,
        key: Key,
        *,
        if_version: Version | None = None,
        write: Level | None = None,
        timeout: float | None = None,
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
        write: Level | None = None,
        timeout: float | None = None,
    ) -> int:
        """Adds `by` to the whole number under `key`, and returns the new value.

        A key that does not exist counts as 0. The value is stored as text, like b"42". Any number
        of clients may do this at once; each increment counts once. If the key expires, it keeps its
        time. Raises `InvalidArgumentError` if the value is no number, or would need more than 64
        bits.

        >>> client.increment("downloads"), client.increment("downloads", by=9)
        (1, 10)
        """
        done: int = self._update(INCREMENT, key, None, step(by), write, timeout)
        return done

    def _update(
        self,
        op: int,
        key: Key,
        value: Value | None,
        asked: Condition,
        write: Level | None,
        timeout: float | None,
    ) -> Any:
        return self._native.write(op, key, value, asked, level_or(write, 0), self._ms(timeout))

    def counter(self, key: Key) -> Counter:
        """The number under `key` as a `Counter`, which has the methods `add` and `value`."""
        return Counter(self, key)

    def lock(self, name: Key, *, ttl: float) -> Lock:
        """A lock that many programs can share. The key `name` exists while one of them has it.

        >>> with client.lock("reports", ttl=30) as lock:
        ...     first = lock.token

        `with` waits until the lock is free. To take it only if it is free now, call
        `lock.acquire()`, and later `lock.release()`. Each object has one owner: threads that
        compete for a lock need objects of their own.

        The lock ends after `ttl` seconds, so that a program that dies does not keep it.
        `lock.renew()` begins this time again. A program that was paused may not notice that its
        lock has ended. So send `lock.token` with each request to the thing that the lock protects.
        Each owner has a higher token than all before it: refuse requests with a lower one.
        """
        return Lock(self, name, ttl)

    def __contains__(self, key: Key) -> bool:
        """Whether `key` exists. Costs as much as reading it."""
        try:
            self.get(key)
        except NotFoundError:
            return False
        return True

    # ---- many keys ----
    # Each key is a separate operation. Its timeout begins when it is sent. One or two thousand
    # operations are in flight at once; each node gets them in batches. Nothing is atomic across
    # keys, and operations of one call on the same key may be applied in any order.

    @overload
    def get_many(
        self,
        keys: Iterable[Key],
        *,
        read: Level | None = ...,
        timeout: float | None = ...,
        errors: Literal["raise"] = ...,
    ) -> list[bytes | None]: ...
    @overload
    def get_many(
        self,
        keys: Iterable[Key],
        *,
        read: Level | None = ...,
        timeout: float | None = ...,
        errors: Literal["return"],
    ) -> list[bytes | Error | None]: ...
    def get_many(
        self,
        keys: Iterable[Key],
        *,
        read: Level | None = None,
        timeout: float | None = None,
        errors: Literal["raise", "return"] = "raise",
    ) -> list[bytes | None] | list[bytes | Error | None]:
        """The values of `keys`, in the same order. None for a key that does not exist.

        If some keys cannot be read, this raises the error of the first one; its `failures` maps
        each of these keys to its error. With `errors="return"`, the list contains the errors
        instead.

        >>> put = client.put("size", b"small")
        >>> client.get_many(["size", "weight"])
        [b'small', None]
        >>> client.get_many(["size", ""], errors="return")
        [b'small', InvalidArgumentError(...)]
        """
        check_errors(errors)
        listed = as_list(keys, "keys")
        results = self._native.get_many(listed, level_or(read, self._read), self._ms(timeout))
        return results if errors == "return" else raise_failures(GET_NAME, listed, results)

    @overload
    def put_many(
        self,
        items: Items,
        *,
        ttl: float | None = ...,
        write: Level | None = ...,
        timeout: float | None = ...,
        errors: Literal["raise"] = ...,
    ) -> list[PutResult]: ...
    @overload
    def put_many(
        self,
        items: Items,
        *,
        ttl: float | None = ...,
        write: Level | None = ...,
        timeout: float | None = ...,
        errors: Literal["return"],
    ) -> list[PutResult | Error]: ...
    def put_many(
        self,
        items: Items,
        *,
        ttl: float | None = None,
        write: Level | None = None,
        timeout: float | None = None,
        errors: Literal["raise", "return"] = "raise",
    ) -> list[PutResult] | list[PutResult | Error]:
        """Stores many values: a mapping, or pairs of key and value. Returns a result for each.

        If some puts fail, the others are still carried out. Then this raises the first error whose
        outcome is unknown, or else the first error; its `failures` maps each key that failed to its
        error. With `errors="return"`, the list contains the errors instead. `ttl` is that of `put`.

        >>> results = client.put_many({f"key {i}": b"value" for i in range(10_000)})
        >>> results[0].version
        Version(hlc=..., origin=...)
        """
        check_errors(errors)
        pairs = list(items.items()) if isinstance(items, Mapping) else as_list(items, "items")
        listed: list[Key] = []
        values: list[Value] = []
        for key, value in pairs:
            listed.append(key)
            values.append(value)
        level, ttl_ms = level_or(write, self._write), ttl_milliseconds(ttl)
        results = self._native.put_many(listed, values, level, self._ms(timeout), ttl_ms)
        return results if errors == "return" else raise_failures(PUT_NAME, listed, results)

    @overload
    def delete_many(
        self,
        keys: Iterable[Key],
        *,
        write: Level | None = ...,
        timeout: float | None = ...,
        errors: Literal["raise"] = ...,
    ) -> list[PutResult]: ...
    @overload
    def delete_many(
        self,
        keys: Iterable[Key],
        *,
        write: Level | None = ...,
        timeout: float | None = ...,
        errors: Literal["return"],
    ) -> list[PutResult | Error]: ...
    def delete_many(
        self,
        keys: Iterable[Key],
        *,
        write: Level | None = None,
        timeout: float | None = None,
        errors: Literal["raise", "return"] = "raise",
    ) -> list[PutResult] | list[PutResult | Error]:
        """Deletes many keys. Results and errors are like those of `put_many`."""
        check_errors(errors)
        listed = as_list(keys, "keys")
        results = self._native.delete_many(listed, level_or(write, self._write), self._ms(timeout))
        return results if errors == "return" else raise_failures(DELETE_NAME, listed, results)

    # ---- all keys ----

    def keys(
        self, prefix: Key = b"", *, after: Key | None = None, timeout: float | None = None
    ) -> Iterator[bytes]:
        """All keys, or those that begin with `prefix`, in the order of their positions on the ring.

        A key that exists from the beginning to the end of the listing appears exactly once. One
        that is written or deleted meanwhile may appear or not. As with `read="one"`, one replica
        lists each key: if it has missed a write at level "quorum" and has not caught up yet, the
        key may be missing. If nodes fail, other replicas continue. The client keeps at most two
        pages of 2,000 keys in memory.

        To continue an interrupted listing, pass the last key that it returned as `after`. This key
        need not exist any more. `timeout` limits the wait for each replica.

        Every key costs the cluster a read, also those without the prefix.

        >>> results = client.put_many({"fruit:apple": "red", "fruit:pear": "green", "tree": "oak"})
        >>> sorted(client.keys("fruit:"))
        [b'fruit:apple', b'fruit:pear']
        """
        return self._pages(Form.KEYS, prefix, timeout).items(_start(after))

    def scan(
        self, prefix: Key = b"", *, after: Key | None = None, timeout: float | None = None
    ) -> Iterator[tuple[bytes, bytes]]:
        """Like `keys`, but returns pairs of key and value. A page has about 1 MiB.

        >>> dict(client.scan("tree"))
        {b'tree': b'oak'}
        """
        return self._pages(Form.PAIRS, prefix, timeout).items(_start(after))

    def _pages(self, form: Form, prefix: Key = b"", timeout: float | None = None) -> Pages:
        text = key_bytes(prefix)
        timeout_ms = self._ms(timeout)

        def fetch(node: str, place: Place) -> Page:
            try:
                found = self._native.list_keys(node, *place, text, form, timeout_ms)
            except (PreconditionError, NotFoundError) as error:  # the keys have moved
                with contextlib.suppress(NotFoundError):  # the node has left the cluster
                    self._native.update(node, timeout_ms)
                raise UnavailableError(str(error)) from None
            items, token, tag, last = found
            return Page(items, None if last else Place(token, tag))

        return Pages(fetch, lambda token: self.ring.list_at(token), timeout_ms / 1000)


def _start(after: Key | None) -> Place | None:
    return START if after is None else place_after(key_bytes(after))
