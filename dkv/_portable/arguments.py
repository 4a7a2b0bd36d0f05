"""Checks and converts arguments as csrc/py/args.c does, and makes the errors of base/err.h."""

import io
import itertools
import re
from collections.abc import Sequence
from typing import Any, NamedTuple

from dkv import errors
from dkv._client import values
from dkv._portable.tables import ALL, C
from dkv.errors import InvalidArgumentError

TOKENS_MAX = C["TOKENS_PER_WEIGHT"] * C["WEIGHT_MAX"]

_ERRORS = {code: (errors.TABLE[name], sentence) for name, code, sentence in ALL["errors"]}


def error_of(code: int, detail: str) -> errors.Error:
    """The exception for a code that a node has sent."""
    kind, sentence = _ERRORS.get(code, (errors.ProtocolError, f"unknown error {code}"))
    error = kind(detail or sentence)
    for start, name, reason in ALL["reasons"]:  # unary calls and old nodes name none
        if error.code == name and detail.startswith(start):
            error.reason = reason
    return error


def bytes_of(given: Any, what: str) -> bytes:
    """A copy of a text or a buffer. `what` is "a key" or "a value"."""
    if type(given) is bytes:
        return given
    if isinstance(given, str):
        try:
            return given.encode()
        except UnicodeEncodeError:
            raise InvalidArgumentError(f"{what} is not valid Unicode: {given!a}") from None
    try:
        (copy := io.BytesIO()).write(given)  # takes the same buffers as the extension modules
    except TypeError:
        raise TypeError(f"{what} must be str or bytes-like, not {type(given)!r}") from None
    if what == "a key":
        values.warn_if_number(given)
    return copy.getvalue()


def key_of(given: Any) -> bytes:
    """Also checks its length."""
    key = bytes_of(given, "a key")
    if not 1 <= len(key) <= C["KEY_MAX"]:
        raise InvalidArgumentError(f"a key must have 1 to {C['KEY_MAX']:,} bytes, not {len(key):,}")
    return key


def number_of(given: Any, what: str, low: int, high: int) -> int:
    """An integer in this range."""
    if not isinstance(given, int):
        raise TypeError(f"{what} must be int, not {type(given)!r}")
    if not low <= given <= high:
        raise InvalidArgumentError(f"{what} must be {low} to {high}, not {given!r}")
    return given


def is_address(text: str) -> bool:
    """Whether it has the form "host:port"."""
    found = re.fullmatch("[!-~]+:([0-9]{1,5})", text)
    return found is not None and 0 < int(found[1]) < 65536 and len(text) <= C["ADDRESS_MAX"]


class Member(NamedTuple):
    """A member as the extension modules take and return it."""

    id: str
    address: str
    host: str
    zone: str
    token_name: str
    weight: int
    token_indices: Sequence[int] | None
    plain: str


def _checked(given: Member) -> Member:
    names = {"a node id": given.id, "a host": given.host, "a zone": given.zone}
    for what, name in (names | {"a token name": given.token_name}).items():
        if b"\0" in bytes_of(name, what):
            raise InvalidArgumentError(f"{what} must not contain NUL: {name!r}")
        if not re.fullmatch(f"[A-Za-z0-9._-]{{{int(what == 'a node id')},{C['NAME_MAX']}}}", name):
            raise InvalidArgumentError(
                f"{what} must be 1 to {C['NAME_MAX']} characters of A-Z a-z 0-9 . _ -"
            )
    if not all(is_address(one) for one in (given.address, given.plain) if one):
        raise InvalidArgumentError(
            f'node {given.id}: the address must be "host:port" with a port of 1 to 65535, at most '
            f"{C['ADDRESS_MAX']} characters"
        )
    number_of(given.weight, "weight", 1, C["WEIGHT_MAX"])
    if (indices := given.token_indices) is not None:
        if len(indices) > TOKENS_MAX:
            raise InvalidArgumentError(
                f"a node can have at most {TOKENS_MAX} token indices, not {len(indices)}"
            )
        what = f"node {given.id}: the number of token indices"
        number_of(len(indices), what, 1, TOKENS_MAX)
        indices = tuple(number_of(index, "a token index", 0, 2**32 - 1) for index in indices)
        if any(a >= b for a, b in itertools.pairwise(indices)):
            raise InvalidArgumentError(
                f"node {given.id}: token indices must be in ascending order without duplicates"
            )
    return given._replace(
        host=given.host or given.id, token_name=given.token_name or given.id, token_indices=indices
    )


def members_of(replication: int, given: Sequence[Any]) -> list[Member]:
    """The members of a valid cluster map, with their defaults, in the order of their ids."""
    number_of(replication, "replication", 1, C["REPLICATION_MAX"])
    members = sorted((_checked(Member(*one)) for one in given), key=lambda member: member.id)
    for one, other in itertools.pairwise(members):
        if one.id == other.id:
            raise InvalidArgumentError(f"node {one.id} occurs twice")
    if len(members) > C["MEMBERS_MAX"]:
        raise InvalidArgumentError(f"a ring can have at most {C['MEMBERS_MAX']} nodes")
    if not members:
        raise InvalidArgumentError("a ring needs at least one node")
    if replication > len(members):
        raise InvalidArgumentError(
            f"replication {replication} needs at least {replication} nodes, not {len(members)}"
        )
    return members
