"""Reads what 0.5.0 and earlier have left in a directory and on machines, which had no ledger."""

import json
import re
import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from dkv._cluster import ledger
from dkv._cluster.node_files import BACKUP_UNIT, BACKUP_VARIABLES, Snapshot
from dkv._cluster.service import BACKUP_RECORD


def cache_of(directory: Path, description: Mapping[str, Any]) -> dict[str, Any]:
    """Like `Sync.cache`."""
    values = ledger.values_of(description)
    if (backup := directory / BACKUP_RECORD).exists():
        values["backup"] = json.loads(backup.read_text())
    return {
        "ledger": {name: [0, value] for name, value in values.items()},
        "hashes": {f"{file.stem}.yaml": file.read_text() for file in directory.glob("*.sent")},
    }


def backup_on(machines: Mapping[str, Snapshot], recorded: dict[str, Any] | None) -> object:
    """The backup whose services these machines have. They may not include the `recorded` ones."""
    found: dict[str, Any] | None = None
    nodes = [id for id in (recorded or {}).get("nodes", ()) if id not in machines]
    for id, machine in machines.items():
        unit = machine.files.get(BACKUP_UNIT, "").replace("%%", "%").replace("$$", "$")
        command = re.search("(?m)^ExecStart=.* backup run (.+)", unit)
        if command and "# `dkv deploy` rewrites this file" in unit:
            *words, url = shlex.split(command[1])
            options: dict[str, list[str]] = {}
            for name, _, value in (word.partition("=") for word in words):
                if name in ("--keep", "--encrypt-to"):
                    options.setdefault(name, []).append(value)
            lines = shlex.split(machine.files.get(BACKUP_VARIABLES, ""))
            variables = dict(line.split("=", 1) for line in lines if re.match(r"AWS_\w+=", line))
            nodes.insert(0, id)
            found = {"url": url, "options": options, "variables": variables, "nodes": nodes}
    return found or (recorded if nodes else None)
