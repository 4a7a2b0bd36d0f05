"""All exceptions of dkv, and the table that maps error codes to them.

They all derive from `Error` and are also available from `dkv` itself (`dkv.NotFoundError`). Where
Python has an exception with the same meaning, they derive from that one, too, so `except KeyError`
and `except TimeoutError` work as expected.

>>> import dkv
>>> try:
...     dkv.Ring(["n1"], replication=1).owner("")
... except ValueError as error:
...     print(f"{error.code}: {error}")
INVALID: a key must have 1 to 16,384 bytes, not 0
"""

import builtins
from collections.abc import Mapping, Sequence
from typing import ClassVar, Literal

from dkv.version import Version

__all__ = [
    "BusyError",
    "CancelledError",
    "ClockError",
    "ConditionError",
    "DataLossError",
    "EpochError",
    "Error",
    "InputOutputError",
    "InternalError",
    "InvalidArgumentError",
    "LockedError",
    "NoSpaceError",
    "NotFoundError",
    "OutOfMemoryError",
    "Outcome",
    "PermissionDeniedError",
    "PreconditionError",
    "ProtocolError",
    "Reason",
    "TimeoutError",
    "UnauthenticatedError",
    "UnavailableError",
    "WrongTypeError",
]

Outcome = Literal["applied", "not applied", "unknown"]
"""Whether a write took effect."""

Reason = Literal["NEEDS_TRANSACTION", "TOO_MUCH_WORK", "FEATURE_LEVEL"]
"""Why a node has refused a request, where the class of the error does not say that."""


class Error(Exception):
    """The base class of all exceptions of dkv."""

    code: ClassVar[str]
    """The name of the error, which is the same in every language and in the logs."""

    grpc_status: ClassVar[str]
    """The name of the gRPC status that a node returns for this error."""

    outcome: Outcome | None
    """Whether a write took effect: "applied", "not applied" or "unknown". None for other calls,
    except that any call is "not applied" if a lazy client cannot connect."""

    reason: Reason | None = None
    """Why a node has refused the request, or None. Test this attribute, and never the message."""

    version: Version | None
    """The version of the write, or None if it got none. If the outcome is unknown, the write may
    have been applied with another version, so compare values to find out."""

    nodes: tuple[str, ...]
    """The nodes that caused the error, as far as they are known. If the outcome of a write is
    unknown: those that had not confirmed it yet."""

    holding: tuple[str, ...]
    """The nodes that confirmed the write before it failed."""

    failures: Mapping[str | bytes | bytearray | memoryview, "Error"]
    """The error of each key that failed, for a call with many keys. Empty otherwise."""

    def __init__(
        self,
        message: str = "",
        *,
        outcome: Outcome | None = None,
        version: Version | None = None,
        nodes: Sequence[str] = (),
        holding: Sequence[str] = (),
    ) -> None:
        super().__init__(message)
        self.message = message
        self.outcome = outcome
        self.version = version
        self.nodes = tuple(nodes)
        self.holding = tuple(holding)
        self.failures = {}

    def __str__(self) -> str:
        # KeyError would show the message in quotes.
        return self.message


class NotFoundError(Error, KeyError):
    """The key does not exist. At least one replica that is in sync has confirmed this."""

    code = "NOT_FOUND"
    grpc_status = "NOT_FOUND"


class InvalidArgumentError(Error, ValueError):
    """An argument is outside its allowed range. Nothing was changed."""

    code = "INVALID"
    grpc_status = "INVALID_ARGUMENT"


class UnavailableError(Error):
    """Not enough replicas can be reached."""

    code = "UNAVAILABLE"
    grpc_status = "UNAVAILABLE"


class TimeoutError(Error, builtins.TimeoutError):
    """The deadline passed before the outcome was known."""

    code = "DEADLINE"
    grpc_status = "DEADLINE_EXCEEDED"


class BusyError(Error):
    """A queue is full. Try again later."""

    code = "BUSY"
    grpc_status = "RESOURCE_EXHAUSTED"


class NoSpaceError(Error):
    """A disk is full, or a cache has no room."""

    code = "NO_SPACE"
    grpc_status = "RESOURCE_EXHAUSTED"


class PreconditionError(Error):
    """The state of the node or the cluster does not allow the operation."""

    code = "PRECONDITION"
    grpc_status = "FAILED_PRECONDITION"


class UnauthenticatedError(Error):
    """The certificate or the password of the client is missing, or a node does not accept it."""

    code = "UNAUTHENTICATED"
    grpc_status = "UNAUTHENTICATED"


class PermissionDeniedError(Error, PermissionError):
    """The caller may not do this, for example because its user lacks a right."""

    code = "PERMISSION"
    grpc_status = "PERMISSION_DENIED"


class DataLossError(Error):
    """Stored data is damaged or inconsistent."""

    code = "DATA_LOSS"
    grpc_status = "DATA_LOSS"


class OutOfMemoryError(Error, MemoryError):
    """A node's index is full, or this process or the node has run out of memory."""

    code = "NO_MEMORY"
    grpc_status = "RESOURCE_EXHAUSTED"


class InputOutputError(Error):
    """The operating system reported an input/output error."""

    code = "IO"
    grpc_status = "INTERNAL"


class CancelledError(Error):
    """The operation was cancelled."""

    code = "CANCELLED"
    grpc_status = "CANCELLED"


class ClockError(Error):
    """Clocks differ by more than the allowed drift."""

    code = "CLOCK"
    grpc_status = "FAILED_PRECONDITION"


class ProtocolError(Error):
    """A message or a file does not follow its format."""

    code = "PROTOCOL"
    grpc_status = "INVALID_ARGUMENT"


class EpochError(Error):
    """Client and node, or two nodes, use different cluster maps."""

    code = "EPOCH"
    grpc_status = "ABORTED"


class LockedError(Error):
    """Another process uses the data directory."""

    code = "LOCKED"
    grpc_status = "FAILED_PRECONDITION"


class InternalError(Error):
    """A bug in dkv: please report it."""

    code = "INTERNAL"
    grpc_status = "INTERNAL"


class ConditionError(Error):
    """The condition of a write does not hold, so nothing was changed.

    `version` is the version that the key has, or None if it does not exist.
    """

    code = "CONDITION"
    grpc_status = "FAILED_PRECONDITION"


class WrongTypeError(Error, TypeError):
    """The key has another type than the call needs, as a hash has for `get`. Nothing changed."""

    code = "WRONGTYPE"
    grpc_status = "INVALID_ARGUMENT"


TABLE: dict[str, type[Error]] = {
    error.code: error
    for error in (
        NotFoundError,
        InvalidArgumentError,
        UnavailableError,
        TimeoutError,
        BusyError,
        NoSpaceError,
        PreconditionError,
        UnauthenticatedError,
        PermissionDeniedError,
        DataLossError,
        OutOfMemoryError,
        InputOutputError,
        CancelledError,
        ClockError,
        ProtocolError,
        EpochError,
        LockedError,
        InternalError,
        ConditionError,
        WrongTypeError,
    )
}
"""The exception for each error code of base/err.h. The extension modules use this table."""


def __dir__() -> list[str]:
    return __all__
