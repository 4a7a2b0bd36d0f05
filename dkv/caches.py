"""Databases from which dkv evicts keys: see `Client.set_cache` and `Client.caches`."""

import operator
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING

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


def _budgets(client: "Admin", timeout: Seconds | None) -> dict[int, int]:
    fields = read_settings(client, timeout)
    return {one: size for one in _DATABASES if (size := int(fields.get(f"cache-{one}", 0)))}


def _summed(answers: "_Answers", budgets: Mapping[int, int]) -> Iterator[Cache]:
    stated = [one for answer in answers.values() if answer for one in answer.get("caches", ())]
    for database, size in sorted(budgets.items()):
        parts = [one for one in stated if one.database == database]
        yield Cache(
            database,
            size,
            max((one.used for one in parts), default=0),
            sum(one.evicted for one in parts),
            sum(one.refused for one in parts),
        )


def _list(client: "Admin", timeout: Seconds | None) -> Rows[Cache]:
    budgets = _budgets(client, timeout)
    columns = (
        Column("database", "database", display.number),
        Column("size", "size", _size_text),
        Column("used", "used", _size_text),
        Column("evicted keys", "evicted", display.number),
        Column("refused writes", "refused", display.number),
    )
    answers = client.status(timeout=timeout) if budgets else {}
    return Rows("caches", _summed(answers, budgets), columns, "caches")


def _sentence(one: Cache) -> str:
    return (
        f"cache in database {one.database}: {_size_text(one.used)} of {_size_text(one.size)}; "
        f"evicted keys: {one.evicted:,}; refused writes: {one.refused:,}"
    )


def _sentences(answers: "_Answers") -> Iterator[str]:
    """One for each cache that the nodes know."""
    answering = filter(None, answers.values())
    budgets = {one.database: one.size for answer in answering for one in answer.get("caches", ())}
    return map(_sentence, _summed(answers, budgets))


def _check_empty(answers: "_Answers", database: int, copies: int, consent: str) -> None:
    silent = [node for node, answer in answers.items() if not answer]
    if any(database in answer.databases for answer in answers.values() if answer):
        state = "has keys"
    elif 2 * len(silent) > copies:
        state = f"may have keys at nodes that do not answer ({display.listed(silent)})"
    else:
        return
    raise PreconditionError(
        f"database {database} {state}, and a cache may lose any of them: if none is needed, "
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
) -> str | None:
    """Returns a warning, if any. `missing_consent` names the option that gives up existing keys."""
    database = operator.index(database)
    if database not in _DATABASES:
        raise InvalidArgumentError(f"there is no database {database}: the databases are 0 to 15")
    budget, warning = 0, None
    if size is not None:
        budget = _bytes_of(size)
        budgets = _budgets(client, timeout)
        answers = client.status(timeout=timeout)
        if missing_consent and database not in budgets:
            _check_empty(answers, database, client.ring.replication, missing_consent)
        warning = _warning(answers, sum((budgets | {database: budget}).values()))
    change_settings(client, {f"cache-{database:d}": str(budget)}, timeout)
    return warning
