"""Databases from which dkv evicts keys: see `Client.set_cache` and `Client.caches`."""

import operator
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple

from dkv._admin.cluster_keys import change_settings, read_settings
from dkv._sizes import in_bytes
from dkv._timeout import Seconds
from dkv._views import display
from dkv._views.display import Column
from dkv._views.report import Rows
from dkv.errors import InvalidArgumentError, PreconditionError

if TYPE_CHECKING:
    from dkv._admin.admin import Admin
    from dkv.results import NodeStatus

    _Answers = Mapping[str, NodeStatus | None]

_DATABASES = range(16)
_ALL_KEYS, _VOLATILE = "allkeys-lru", "volatile-lru"
_SIZES = range(1 << 20, (1 << 50) + 1)  # a smaller number has probably lost its unit


@dataclass(frozen=True, slots=True)
class Cache:
    """A database with a budget. The figures come from the nodes that answer."""

    database: int
    size: int
    """The budget: bytes of keys and values on the disk of each node."""

    used: int
    """Such bytes at the fullest node."""

    evicted: int
    """Keys, since the start of each node."""

    refused: int
    """Writes for which there was no room, likewise."""

    volatile: bool = False
    """Whether only keys with a time to live are evicted."""

    persistent: int = 0
    """In a volatile cache: the bytes of the other keys, at the node that has the most."""


class _Budget(NamedTuple):
    size: int
    volatile: bool


def _bytes_of(size: int | str) -> int:
    n_bytes = in_bytes(size)
    if n_bytes not in _SIZES:
        raise InvalidArgumentError(
            f"the size of a cache must be 1 MiB to 1024 TiB, not {n_bytes:,} bytes"
        )
    return n_bytes


def _size_text(n_bytes: int) -> str:
    """In the binary units in which budgets are usually given."""
    power = min(max(n_bytes.bit_length() - 1, 0) // 10, 4)
    return f"{round(n_bytes / 1024**power, 2):g} {('B', 'KiB', 'MiB', 'GiB', 'TiB')[power]}"


def _declared(client: "Admin", timeout: Seconds | None) -> list[_Budget]:
    """One for each database."""
    fields = read_settings(client, timeout)
    return [
        _Budget(int(fields.get(f"cache-{one}", 0)), fields.get(f"policy-{one}") == _VOLATILE)
        for one in _DATABASES
    ]


def _budgets(client: "Admin", timeout: Seconds | None) -> dict[int, _Budget]:
    return {database: one for database, one in enumerate(_declared(client, timeout)) if one.size}


def _summed(answers: "_Answers", budgets: Mapping[int, _Budget]) -> Iterator[Cache]:
    stated = [one for answer in answers.values() if answer for one in answer.get("caches", ())]
    for database, (size, volatile) in sorted(budgets.items()):
        parts = [one for one in stated if one.database == database]
        yield Cache(
            database,
            size,
            max((one.used for one in parts), default=0),
            sum(one.evicted for one in parts),
            sum(one.refused for one in parts),
            volatile,
            max((one.persistent for one in parts), default=0),
        )


def _policy(volatile: bool) -> str:
    return _VOLATILE if volatile else _ALL_KEYS


def _list(client: "Admin", timeout: Seconds | None) -> Rows[Cache]:
    budgets = _budgets(client, timeout)
    columns = (
        Column("database", "database", display.number),
        Column("size", "size", _size_text),
        Column("policy", "volatile", _policy),
        Column("used", "used", _size_text),
        Column("evicted keys", "evicted", display.number),
        Column("refused writes", "refused", display.number),
    )
    answers = client.status(timeout=timeout) if budgets else {}
    return Rows("caches", _summed(answers, budgets), columns, "caches")


def _sentence(one: Cache) -> str:
    text = (
        f"{'volatile ' * one.volatile}cache in database {one.database}: "
        f"{_size_text(one.used)} of {_size_text(one.size)}; "
        f"evicted keys: {one.evicted:,}; refused writes: {one.refused:,}"
    )
    if one.persistent > one.size:
        text += (
            f". Warning: keys without a time to live take {_size_text(one.persistent)} and exceed "
            "the budget, so the other keys get only a tenth of it. Raise it with "
            f"`dkv cache {one.database} --size`."
        )
    return text


def _sentences(answers: "_Answers") -> Iterator[str]:
    """One for each cache that the nodes know."""
    answering = filter(None, answers.values())
    budgets = {
        one.database: _Budget(one.size, one.volatile)
        for answer in answering
        for one in answer.get("caches", ())
    }
    return map(_sentence, _summed(answers, budgets))


def _check_empty(
    answers: "_Answers", database: int, copies: int, consent: str, *, volatile: bool
) -> None:
    silent = [node for node, answer in answers.items() if not answer]
    if any(database in answer.databases for answer in answers.values() if answer):
        state = "has keys"
    elif 2 * len(silent) > copies:
        state = f"may have keys at nodes that do not answer ({display.listed(silent)})"
    else:
        return
    risk = "those with a time to live" if volatile else "any of them"
    raise PreconditionError(
        f"database {database} {state}, and a cache may lose {risk}: if none is needed, "
        f"repeat this with {consent}"
    )


def _warning(answers: "_Answers", all_budgets: int) -> str | None:
    """The log of a store grows to twice its live records."""
    short = [
        node
        for node, one in answers.items()
        if one
        and one.disk_limit_bytes
        and one.disk_limit_bytes - one.disk_used_bytes < 2 * (all_budgets - one.cache_used_bytes)
    ]
    if not short:
        return None
    return (
        f"the disk of {display.listed(short)} lacks room for twice the budget, so keys may be "
        "evicted before the cache is full"
    )


def _set(
    client: "Admin",
    database: int,
    size: int | str | None,
    missing_consent: str | None,
    timeout: Seconds | None,
    *,
    volatile: bool | None,
) -> str | None:
    """Returns a warning, if any. `missing_consent` names the option that gives up existing keys."""
    database = operator.index(database)
    if database not in _DATABASES:
        raise InvalidArgumentError(f"there is no database {database}: the databases are 0 to 15")
    if not isinstance(volatile, bool | None):
        raise TypeError(f"volatile must be True, False or None, not {volatile!r}")
    if size is None and volatile:
        raise InvalidArgumentError("a volatile cache needs a size: None turns eviction off")
    n_bytes, warning = 0 if size is None else _bytes_of(size), None
    declared = _declared(client, timeout)
    old = declared[database]
    if volatile is None:
        volatile = old.volatile and bool(old.size and n_bytes)
    if n_bytes:
        answers = client.status(timeout=timeout)
        if missing_consent and not old.size:
            copies = client.ring.replication
            _check_empty(answers, database, copies, missing_consent, volatile=volatile)
        elif missing_consent and old.volatile and not volatile:
            raise PreconditionError(
                f"database {database} would also lose keys without a time to live, such as jobs: "
                f"if none is needed, repeat this with {missing_consent}"
            )
        warning = _warning(answers, sum(one.size for one in declared) - old.size + n_bytes)
    fields = {f"cache-{database:d}": str(n_bytes)}
    if volatile or old.volatile:  # earlier feature levels have no policies
        fields[f"policy-{database:d}"] = _VOLATILE if volatile else _ALL_KEYS
    change_settings(client, fields, timeout)
    return warning
