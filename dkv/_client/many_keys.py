"""The calls of `dkv.Client` that get, put or delete many keys at once.

Each key is a separate operation, and nothing is atomic across keys. The client sends them in
batches, as fast as the nodes can take them, and resends those that a busy node has refused. The
timeout of each begins when it is sent.
"""

from collections.abc import Iterable
from typing import Any, Literal, overload

from dkv._client import long_strings
from dkv._client.calls import (
    DELETE_NAME,
    GET_NAME,
    PUT_NAME,
    Items,
    Level,
    Ttls,
    as_list,
    bulk_results,
    check_errors,
    keys_and_values,
    level_or,
    ttls_milliseconds,
)
from dkv._client.drivers import complete
from dkv._client.keys import Keys
from dkv._timeout import Seconds
from dkv.errors import (
    Error,
)
from dkv.results import PutResult
from dkv.ring import Key


class ManyKeys(Keys):
    """A base class of `dkv.Client`."""

    def _get_short(
        self, keys: list[Key], read: Level | None = None, timeout: Seconds | None = None
    ) -> list[Any]:
        """Like `get_many` with `errors="return"`, but a long value is an error too."""
        return self._native.get_many(keys, level_or(read, self._read), self._ms(timeout))

    @overload
    def get_many(
        self,
        keys: Iterable[Key],
        *,
        read: Level | None = ...,
        timeout: Seconds | None = ...,
        errors: Literal["raise"] = ...,
    ) -> list[bytes | None]: ...
    @overload
    def get_many(
        self,
        keys: Iterable[Key],
        *,
        read: Level | None = ...,
        timeout: Seconds | None = ...,
        errors: Literal["return"],
    ) -> list[bytes | Error | None]: ...
    def get_many(
        self,
        keys: Iterable[Key],
        *,
        read: Level | None = None,
        timeout: Seconds | None = None,
        errors: Literal["raise", "return"] = "raise",
    ) -> list[bytes | None] | list[bytes | Error | None]:
        """The values of `keys`, in the same order. None for a key that does not exist.

        If some keys cannot be read, this raises the error of the first one; its `failures` maps
        each of these keys to its error. With `errors="return"`, the list contains the errors
        instead. A collection is a `WrongTypeError`.

        The call takes as long as its keys need. It gives up, and the remaining keys get a
        `BusyError`, once nothing has completed for `timeout`.

        >>> put = client.put("size", b"small")
        >>> client.get_many(["size", "weight"])
        [b'small', None]
        >>> client.get_many(["size", ""], errors="return")
        [b'small', InvalidArgumentError(...)]
        """
        check_errors(errors)
        listed = as_list(keys, "keys")
        results, level = self._get_short(listed, read, timeout), level_or(read, self._read)
        complete(long_strings.complete_many(self, results, listed, level, timeout))
        return bulk_results(GET_NAME, listed, results, errors)

    @overload
    def put_many(
        self,
        items: Items,
        *,
        ttl: Ttls = ...,
        write: Level | None = ...,
        timeout: Seconds | None = ...,
        errors: Literal["raise"] = ...,
    ) -> list[PutResult]: ...
    @overload
    def put_many(
        self,
        items: Items,
        *,
        ttl: Ttls = ...,
        write: Level | None = ...,
        timeout: Seconds | None = ...,
        errors: Literal["return"],
    ) -> list[PutResult | Error]: ...
    def put_many(
        self,
        items: Items,
        *,
        ttl: Ttls = None,
        write: Level | None = None,
        timeout: Seconds | None = None,
        errors: Literal["raise", "return"] = "raise",
    ) -> list[PutResult] | list[PutResult | Error]:
        """Stores many values: a mapping, a pandas Series, or pairs of key and value.

        Returns a result for each. If an item is not a pair, or has a wrong type, nothing is
        written. `ttl` is one time for all keys, a mapping from some keys to theirs, or a list with
        one for each item.
        The puts run at the same time, but those of one key in order, so its last value wins.
        Only values above 1 MiB are written after all others.

        If some puts fail, the others are still carried out. Then this raises the first error whose
        outcome is unknown, or else the first error; its `failures` maps each key that failed to its
        error. With `errors="return"`, the list contains the errors instead. As in `get_many`,
        `timeout` limits the time without progress, and not the whole call.

        >>> results = client.put_many({f"key {i}": b"value" for i in range(10_000)})
        >>> results[0].version
        Version(hlc=..., origin=...)
        """
        check_errors(errors)
        listed, values = keys_and_values(items)
        level, ttls_ms = level_or(write, self._write), ttls_milliseconds(ttl, listed)
        results = self._native.put_many(listed, values, level, self._ms(timeout), ttls_ms)
        complete(long_strings.complete_many(self, results, listed, level, timeout, values, ttls_ms))
        return bulk_results(PUT_NAME, listed, results, errors)

    @overload
    def delete_many(
        self,
        keys: Iterable[Key],
        *,
        write: Level | None = ...,
        timeout: Seconds | None = ...,
        errors: Literal["raise"] = ...,
    ) -> list[PutResult]: ...
    @overload
    def delete_many(
        self,
        keys: Iterable[Key],
        *,
        write: Level | None = ...,
        timeout: Seconds | None = ...,
        errors: Literal["return"],
    ) -> list[PutResult | Error]: ...
    def delete_many(
        self,
        keys: Iterable[Key],
        *,
        write: Level | None = None,
        timeout: Seconds | None = None,
        errors: Literal["raise", "return"] = "raise",
    ) -> list[PutResult] | list[PutResult | Error]:
        """Deletes many keys. Results and errors are like those of `put_many`."""
        check_errors(errors)
        listed = as_list(keys, "keys")
        results = self._native.delete_many(listed, level_or(write, self._write), self._ms(timeout))
        return bulk_results(DELETE_NAME, listed, results, errors)
