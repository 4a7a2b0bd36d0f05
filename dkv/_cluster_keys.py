"""Reads and changes the cluster's settings; see csrc/model/settings.h."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from dkv._timeout import Seconds
from dkv.errors import Error

if TYPE_CHECKING:
    from dkv._keys import Keys

CONFIRM_MS = 1100
"""For so long, a node holds back the answer to a change."""

TIMEOUT_MAX_MS = 60_000


def _run(client: "Keys", command: list[Any], timeout: Seconds | None, more_ms: int = 0) -> Any:
    timeout_ms = min(client._ms(timeout) + more_ms, TIMEOUT_MAX_MS)
    (answer,) = client._native.cluster_command(command[1], [command], 0, timeout_ms)
    if isinstance(answer, Error):
        raise answer
    return answer


def read_settings(client: "Keys", timeout: Seconds | None = None) -> dict[str, str]:
    """The fields that were ever set."""
    fields = _run(client, ["HGETALL", "settings"], timeout)
    return {name.decode(): value.decode() for name, value in fields.items()}


def change_settings(
    client: "Keys", fields: Mapping[str, str], timeout: Seconds | None = None
) -> None:
    """Sets these fields together. It needs an admin, and returns when they hold for all nodes."""
    words = [word for pair in fields.items() for word in pair]
    _run(client, ["HMSET", "settings", *words], timeout, CONFIRM_MS)
