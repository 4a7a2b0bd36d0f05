"""Changes single top-level keys of a node's file, and keeps the rest as the operator has left it.

dkv writes each setting as one line of JSON. So it needs no YAML parser: a value that is not JSON,
or not the value that cluster.json records, was edited by hand.
"""

import json
import re
from collections.abc import Iterable, Mapping
from typing import Any

from dkv._warn import warn
from dkv.errors import PreconditionError

_OF_THE_CLUSTER = ("cluster", "cluster_id", "replication", "teams", "registry", "nodes", "join")


def _find(text: str, key: str) -> re.Match[str] | None:
    """The line of `key`, and the lines that continue it."""
    further = r"(?:\n(?:#.*)?)*\n[ \t}\]].*"
    return re.search(rf"""(?m)^["']?{key}["']? *:(.*(?:{further})*)\n?""", text)


def has(text: str, key: str, value: object) -> bool:
    """Whether `key` has this value. None stands for a missing key."""
    found = _find(text, key)
    try:
        return bool(json.loads(found[1] if found else "null") == json.loads(json.dumps(value)))
    except ValueError:
        return False


def _replaced(text: str, key: str, line: str) -> str:
    if found := _find(text, key):
        return text[: found.start()] + line + text[found.end() :]
    return text.removesuffix("\n") + "\n" + line


def with_settings(
    text: str, keys: Iterable[str], old: Mapping[str, Any], new: Mapping[str, Any], file: str
) -> str:
    """Changes `keys` from their `old` values to the `new` ones. `file` is for messages.

    Raises `PreconditionError` if that would overwrite an edit.
    """
    for key in keys:
        before, wanted = old.get(key), new.get(key)
        if has(text, key, wanted):
            continue
        if not (has(text, key, before) or has(text, key, None)):
            message = (
                f"`{key}` was edited by hand in {file}: leave the argument out to keep the edit, "
                "or delete the key from that file to use the argument"
            )
            if wanted != before:
                raise PreconditionError(message)
            warn(message)
            continue
        if not has(text, key, before):
            warn(f"`{key}` was missing from {file}; it will count again after `rolling_restart`")
        text = _replaced(text, key, "" if wanted is None else f"{key}: {json.dumps(wanted)}\n")
    return text


def listed_hosts(text: str) -> set[str]:
    """The hosts in the addresses of `nodes`."""
    found = _find(text, "nodes")
    return set(
        re.findall(r"""address["']?: *["']?\[?([^\s"'\]]+)\]?:\d+""", found[1] if found else "")
    )


def with_join(text: str, line: str) -> str:
    """Puts the `join` line in the place of the keys that describe the cluster."""
    first, *others = [key for key in _OF_THE_CLUSTER if _find(text, key)] or ["join"]
    for key in others:
        text = _replaced(text, key, "")
    return _replaced(text, first, f"{line}\n")
