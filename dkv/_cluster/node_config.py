"""Lets dkv-node read a configuration for `Node.from_config`, so that both understand the same."""

import json
import os
import re
import subprocess
import warnings
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from dkv import node_program
from dkv.errors import InvalidArgumentError
from dkv.ring import Member, Ring, _members_of

_SHIFTS = {"": 0, "B": 0, "KiB": 10, "MiB": 20, "GiB": 30, "TiB": 40}
"""The units that dkv-node prints."""

_TOKEN_FIELDS = {"token_name", "token_indices"}


def _printed(file: str, text: str, directory: Path, node: str | None) -> dict[str, str]:
    """The values as dkv-node has understood them, by keys such as "limits.segment"."""
    program = node_program.path().absolute()
    done = subprocess.run(
        [program, "--config", file, "--print-config", *(["--node", node] if node else [])],
        input=text.encode(),
        capture_output=True,
        cwd=directory if directory.is_dir() else None,
    )
    said = re.sub(r"(?m)^dkv-node: (warning: )?(-(:\d+)?: )?", "", os.fsdecode(done.stderr))
    if done.returncode:
        raise InvalidArgumentError("; ".join(said.splitlines()))
    for line in said.splitlines():
        warnings.warn(line, RuntimeWarning, stacklevel=4)
    lines, _, data = os.fsdecode(done.stdout).partition("\n  data: ")
    pairs = (line.strip().partition(": ") for line in lines.split("\n"))
    return {key: value for key, _, value in pairs} | {"data": data.removesuffix("\n")}


def _plain(value: object) -> object:
    """For the objects that JSON lacks."""
    if isinstance(value, Mapping):
        return dict(value)
    return os.fspath(value) if isinstance(value, os.PathLike) else str(value)


def _beyond_a_file(config: dict[str, Any]) -> dict[str, Any]:
    """Takes what only a mapping can have out of `config`: None, port 0, the nodes of a `Ring`."""
    taken: dict[str, Any] = {}
    if config.get("cluster_id") is None:
        config.pop("cluster_id", None)
    listen = config.get("listen")
    if isinstance(listen, Mapping) and listen.keys() == {"grpc"}:
        listen = listen["grpc"]
    if isinstance(listen, str) and listen.endswith(":0"):
        taken["listen"] = listen
        del config["listen"]
    nodes = config.get("nodes")
    if isinstance(nodes, Mapping):
        is_ring = any(isinstance(one, Mapping) and _TOKEN_FIELDS & {*one} for one in nodes.values())
    else:
        is_ring = isinstance(nodes, list | tuple) and all(isinstance(one, Member) for one in nodes)
    if nodes and is_ring:
        taken["members"] = _members_of(nodes)
        config["nodes"] = {member.id: member.address for member in taken["members"]}
    return taken


def _member(id: str, text: str) -> Member:
    fields: dict[str, Any] = dict(field.split(" ", 1) for field in text.split(", "))
    if "token_indices" in fields:
        fields["token_indices"] = [int(index) for index in fields["token_indices"].split()]
    return Member(id, weight=int(fields.pop("weight")), **fields)


def _number(text: str) -> int:
    digits, _, unit = text.partition(" ")
    return int(digits) << _SHIFTS[unit]


def _group(values: dict[str, str], name: str) -> dict[str, str]:
    keys = [key for key in values if key.startswith(f"{name}.")]
    return {key.removeprefix(f"{name}."): values.pop(key) for key in keys}


def read(
    config: Mapping[str, Any] | str | os.PathLike[str], directory: Path, node: str | None
) -> dict[str, Any]:
    """The arguments of `Node` for a file, or for a mapping with its content."""
    taken: dict[str, Any] = {}
    if isinstance(config, Mapping):
        content = dict(config) if "join" in config else {"replication": 3, **config}
        taken = _beyond_a_file(content)
        text = json.dumps(content, ensure_ascii=False, default=_plain)  # JSON is YAML
        values = _printed("-", text, directory, node)
    else:
        values = _printed(str((directory / config).absolute()), "", directory, node)
    id = values.pop("node")
    members = [_member(*pair) for pair in _group(values, "nodes").items()]
    members = taken.get("members", members)
    interval_ms = values.pop("durability.interval", None)
    arguments = {
        "id": id,
        "data": directory / values.pop("data"),
        "cluster": values.pop("cluster", None),
        "cluster_id": values.pop("cluster_id", None),
        "listen": taken.get("listen", values.pop("listen.grpc", None)),
        "durability": values.pop("durability", "interval"),
        "limits": {name: _number(text) for name, text in _group(values, "limits").items()},
    }
    if interval_ms:
        arguments["interval"] = int(interval_ms) / 1000
    replication = values.pop("replication", "")
    teams = values.pop("teams", "") == "true"
    if values.get("tls") == "false":
        del values["tls"]
    has_port = any(member.id == id and member.plain for member in members)
    if not has_port and values.get("listen.plain") == arguments["listen"]:
        values.pop("listen.plain", None)  # `listen: 0.0.0.0` is for both ports
    if values:
        raise InvalidArgumentError(f"only dkv-node supports {', '.join(values)}")
    return arguments | {"ring": Ring(members, int(replication), teams=teams)}
