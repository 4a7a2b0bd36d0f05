"""Changes single top-level keys of a node's file, and keeps the rest as the operator has left it.

dkv writes each setting as one line of JSON, so it needs no YAML parser. It can read and change a
value that was edited by hand as long as that is still JSON.
"""

import json
import re
from collections.abc import Iterable, Mapping
from typing import Any

from dkv._cluster import ledger
from dkv._cluster.setup import CHANGEABLE
from dkv.errors import PreconditionError

_OF_THE_CLUSTER = ("cluster", "cluster_id", "replication", "teams", "registry", "nodes", "join")


def _find(text: str, key: str) -> re.Match[str] | None:
    """The line of `key`, and the lines that continue it."""
    further = r"(?:\n(?:#.*)?)*\n[ \t}\]].*"
    return re.search(rf"""(?m)^["']?{key}["']? *:(.*(?:{further})*)\n?""", text)


def written(text: str, key: str) -> str:
    """The value of `key`, unparsed."""
    found = _find(text, key)
    return found[1].strip() if found else ""


def entries(text: str, key: str) -> dict[str, Any] | None:
    """The value of a changeable key as entries of a ledger; None if dkv cannot read it."""
    found = _find(text, key)
    try:
        value: Any = json.loads(found[1]) if found else "always" if key == "durability" else {}
        values = ledger.grouped({key: value})
    except (ValueError, AttributeError):
        return None
    is_valid = key != "users" or all(isinstance(user, dict) for user in values.values())
    return values if is_valid else None


def _replaced(text: str, key: str, line: str) -> str:
    if found := _find(text, key):
        return text[: found.start()] + line + text[found.end() :]
    return text.removesuffix("\n") + "\n" + line


def _with_value(text: str, key: str, value: object) -> str:
    is_needed = value or key in ("limits", "timing")
    return _replaced(text, key, f"{key}: {json.dumps(value)}\n" if is_needed else "")


def with_changes(
    text: str,
    changes: Mapping[str, Any],
    values: Mapping[str, Any],
    defaults: Mapping[str, Any],
    file: str,
) -> str:
    """Applies `changes` to single users and settings. All mappings have entries of a ledger.

    A key that the text lacks gets all its `values`. Raises `PreconditionError`, which names the
    `file`, if a key must change but cannot be read.
    """
    for key in CHANGEABLE:
        if not ledger.group(changes, key):
            continue
        if key == "durability":
            text = _with_value(text, key, changes[key])
            continue
        old = entries(text, key) if _find(text, key) else {**defaults, **values}
        if old is None:
            raise PreconditionError(
                f"`{key}` was edited by hand in {file}, and dkv can change only JSON: write that "
                "value as JSON, without comments, and try again"
            )
        new = {k: defaults.get(k) if v is None else v for k, v in {**old, **changes}.items()}
        kept = {name: one for name, one in ledger.group(new, key).items() if one is not None}
        text = _with_value(text, key, kept)
    return text


def with_settings(text: str, options: Mapping[str, Any], others: Iterable[str]) -> str:
    """Replaces all changeable keys that dkv can read, and `users` that differ in `others`."""
    if any(written(one, "users") != written(text, "users") for one in others):
        text = _with_value(text, "users", options.get("users"))
    for key in CHANGEABLE:
        if entries(text, key) is not None:
            text = _with_value(text, key, options.get(key))
    return text


def seeds(text: str) -> list[str]:
    """The addresses in `nodes` and `join`, without client ports."""
    lines = " ".join(found[1] for key in ("nodes", "join") if (found := _find(text, key)))
    lines = re.sub(r"""plain["']?: *\S+""", "", lines)
    return re.findall(r"(?:\[[\w:.]+]|[\w.-]+):\d+", lines)


def listed_hosts(text: str) -> set[str]:
    """The hosts in the addresses of `nodes`."""
    found = _find(text, "nodes")
    return set(
        re.findall(r"""address["']?: *["']?\[?([^\s"'\]]+)\]?:\d+""", found[1] if found else "")
    )


def with_cluster(text: str, *lines: str) -> str:
    """Puts these lines in the place of the keys that describe the cluster."""
    first, *others = [key for key in _OF_THE_CLUSTER if _find(text, key)] or ["join"]
    for key in others:
        text = _replaced(text, key, "")
    return _replaced(text, first, "".join(f"{line}\n" for line in lines))
