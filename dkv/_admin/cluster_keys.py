"""Reads and changes the cluster's settings and libraries; see csrc/common/model/settings.h."""

import io
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from dkv._timeout import Seconds
from dkv.errors import Error, InvalidArgumentError, PermissionDeniedError, PreconditionError

if TYPE_CHECKING:
    from dkv._client.keys import Keys

CONFIRM_MS = 1100
"""For so long, a node holds back the answer to a change."""

TIMEOUT_MAX_MS = 60_000

BACKUP = b"backup:"
"""Fields that begin like this belong to backup_watch.py."""


def _run(client: "Keys", command: list[Any], timeout: Seconds | None, more_ms: int = 0) -> Any:
    timeout_ms = min(client._ms(timeout) + more_ms, TIMEOUT_MAX_MS)
    (answer,) = client._native.cluster_command(command[1], [command], 0, timeout_ms)
    if isinstance(answer, Error):
        raise answer
    return answer


def read_settings(client: "Keys", timeout: Seconds | None = None) -> dict[str, str]:
    """The fields that were ever set, without the reports of backups."""
    fields = _run(client, ["HGETALL", "settings"], timeout)
    return {
        name.decode(): value.decode()
        for name, value in fields.items()
        if not name.startswith(BACKUP)
    }


def change_settings(
    client: "Keys", fields: Mapping[str, str], timeout: Seconds | None = None
) -> None:
    """Sets these fields together. It needs an admin, and returns when they hold for all nodes."""
    words = [word for pair in fields.items() for word in pair]
    _run(client, ["HMSET", "settings", *words], timeout, CONFIRM_MS)


def read_libraries(client: "Keys") -> dict[bytes, bytes]:
    """The code of each library, by its name. It needs a right only if there are some."""
    try:
        if not _run(client, ["STRLEN", "libraries"], None):
            return {}
    except (InvalidArgumentError, PreconditionError, PermissionDeniedError):
        return {}  # the answers of earlier releases and feature levels
    data, libraries = io.BytesIO(_run(client, ["GET", "libraries"], None) or b""), {}

    def number() -> int:
        return int.from_bytes(data.read(4), "little")

    while count := number():  # see csrc/commands/value/functions.h
        name, code, *_ = [data.read(number()) for _ in range(count)]
        libraries[name] = code
    return libraries


def change_libraries(client: "Keys", *words: str | bytes) -> None:
    """Does what FUNCTION does with these words."""
    _run(client, ["DKV.FUNCTION", "libraries", *words], None, CONFIRM_MS)
