"""The tables and limits of the C code and of proto/, so that they are written only there.

setup.py stores them in tables.json. In a clone, they are read from the source files.
"""

import json
import re
from pathlib import Path
from typing import Any

_TEXT = r'(?:"(?:[^"\\]|\\.)*"\s*)+'
_HEADERS = (
    "common/model/deadlines",
    "common/model/reason",
    "common/model/record",
    "common/model/request",
    "common/model/ticket",
    "common/model/tries",
    "common/ring/cluster_map",
    "net/rpc/native",
)


def _text(literals: str) -> str:
    return "".join(json.loads(one) for one in re.findall(r'"(?:[^"\\]|\\.)*"', literals))


def _commands(table: str, subcommands: str) -> dict[str, Any]:
    rows = re.findall(r'X\("([\w.]+)",\s*\w+,' + r"\s*([^,]+)," * 6, table)
    more = re.findall(r'\{"(\w+)", "([\w-]+)", (-?\d+), (\w+),', subcommands)
    return {
        name: {
            "type": kind,
            "arity": int(arity),
            "key_at": int(key_at),
            "keys": keys,
            "flags": re.findall(r"\w+", flags),
            "subcommands": {sub: (int(n), run != "NULL") for of, sub, n, run in more if of == name},
        }
        for name, kind, arity, key_at, keys, flags, _ in rows
    }


def _messages(proto: str) -> dict[str, Any]:
    """For each message, the number, type and repetition of each field."""
    return {
        message: {
            name: (int(number), kind, bool(repeated))
            for repeated, kind, name, number in re.findall(
                r"(repeated )?(\w+) (\w+) = (\d+);", body
            )
        }
        for message, body in re.findall(r"^message (\w+) \{(\}|.*?^\})", proto, re.S | re.M)
    }


def _enums(proto: str) -> dict[str, Any]:
    """The names of the values. Those of a nested enumeration, as in Metric, have its message."""
    found = {}
    for outer, enum, body in re.findall(
        r"(?:message (\w+) \{\s*)?enum (\w+) \{(.*?)\}", proto, re.S
    ):
        names = re.findall(r"\b[A-Z]+_(\w+) = (\d+)", body)
        found[outer + enum] = {number: name.lower() for name, number in names}
    return found


def read_source(root: Path) -> dict[str, Any]:
    """All tables, from the project in `root`."""

    def source(*names: str) -> str:
        return "".join((root / name).read_text("utf-8") for name in names).replace("\\\n", "")

    headers = source(*(f"csrc/{name}.h" for name in _HEADERS))
    proto = re.sub("//.*", "", source("proto/dkv.proto", "proto/admin.proto"))
    metric = rf'\{{"(\w+)",\s*DKV_METRIC_(\w+),\s*({_TEXT}),\s*({_TEXT}),'
    constants = {
        name: _text(value) if value[0] == '"' else int(value)
        for name, value in re.findall(rf"#define DKV_(\w+) +({_TEXT}|\d+(?=u))", headers)
    }
    reason = r"\{DKV_(\w+), DKV_ERR_(\w+), DKV_REASON_(\w+)\}"
    return {
        "constants": constants,
        "reasons": [
            (constants[start], error, name)
            for start, error, name in re.findall(reason, source("csrc/common/wire/reason.c"))
        ],
        "errors": [
            (name, int(code), sentence)
            for name, code, sentence in re.findall(
                r'X\((\w+), (-\d+), "(.*?)"\)', source("csrc/common/base/err.h")
            )
        ],
        "faults": re.findall(r'  X\(\w+, "(\w+)"\)', source("csrc/simulator/campaign/campaign.h")),
        "metrics": [
            (name, kind.lower(), _text(unit), _text(meaning))
            for name, kind, unit, meaning in re.findall(metric, source("csrc/shell/host/metrics.c"))
        ],
        "commands": _commands(
            source("csrc/commands/value/table.c"), source("csrc/commands/value/subcommands.c")
        ),
        "messages": _messages(proto),
        "enums": _enums(proto),
    }


_stored = Path(__file__).with_name("tables.json")
ALL: dict[str, Any] = (
    json.loads(_stored.read_bytes()) if _stored.exists() else read_source(_stored.parents[2])
)
C: dict[str, Any] = ALL["constants"]
"""Numbers and texts of the headers, by their names without DKV_."""
