"""The state of a deployment, in a form whose copies can be merged in any order.

Every machine and every operator's directory has a copy. Each user, setting and node is an entry:

    "users/shop": [1798934400000, {"password": "scrypt:...", ...}]
    "users/contractor": [1798934460000, null]

The number is the *stamp* of the last change, and null marks a removal.

1. In a merge, the higher stamp wins. So an old copy changes nothing, and changes to different
   entries all survive, even if they reached different machines. No majority is needed, which
   matters because operators repair clusters that have lost theirs.
2. A change gets the time in milliseconds, but always more than all stamps so far. Clocks decide
   only between two changes of one entry that have no machine in common.
3. What dkv merely *observes*, such as an edit by hand, keeps the entry's stamp, so it is never
   applied to other nodes. A third field then has the value that was asked for.
4. Entries from the directory of 0.5.0 or earlier have the stamp 0.
5. A release passes on the entries that it doesn't know.
"""

import dataclasses
import json
import time
from collections.abc import Iterable, Mapping
from typing import Any

from dkv import tls
from dkv._cluster.setup import ALL_RIGHTS, CHANGEABLE, Setup

Entries = dict[str, list[Any]]

_GAP = 100  # leaves room for corrections
_SINGLE = ("cluster_id", "replication", "teams", "was_changed", "epoch")
_OF_MACHINES = ("phase", "first", "first_port", "wheel", "nodes_per_machine")
_SETS = ("joining", "leaving", "unhealed", "abandoned")
_FIXED = [one.name for one in dataclasses.fields(Setup) if one.name not in CHANGEABLE]


class Ledger:
    """One copy of the state."""

    def __init__(self, entries: Entries) -> None:
        self.entries = dict(entries)

    def get(self, name: str) -> Any:
        return self.entries.get(name, [0, None])[1]

    def stamp(self, name: str) -> int:
        return int(self.entries.get(name, [0])[0])

    def lacks(self, name: str) -> bool:
        """Whether the entry has no value, although no `change` has removed it."""
        return self.get(name) is None and self.stamp(name) < _GAP

    def values(self) -> dict[str, Any]:
        return {name: one[1] for name, one in self.entries.items() if one[1] is not None}

    def overridden(self) -> dict[str, Any]:
        """The values that were asked for, where others have been observed since."""
        return {name: one[2] for name, one in self.entries.items() if one[2:]}

    def newer_than(self, other: "Ledger") -> dict[str, Any]:
        """The changes that `other` has missed."""
        return {name: one[1] for name, one in self.entries.items() if one[0] > other.stamp(name)}

    def merge(self, other: "Ledger") -> None:
        missed = other.newer_than(self)
        self.entries = self.entries | {
            name: one
            for name, one in other.entries.items()
            if name in missed or name not in self.entries
        }

    def change(self, values: Mapping[str, Any]) -> None:
        stamp = max([time.time_ns() // 10**6, *(one[0] + _GAP for one in self.entries.values())])
        self.entries = self.entries | {name: [stamp, value] for name, value in values.items()}

    def correct(self, values: Mapping[str, Any]) -> None:
        """Like `change`, but yields to any change that this copy hasn't heard of."""
        new = {name: [self.stamp(name) + 1, value] for name, value in values.items()}
        self.entries = self.entries | new

    def observe(self, name: str, value: object) -> None:
        if value != self.get(name):
            asked = self.overridden().get(name, self.get(name))
            entry = [self.stamp(name), value, *[asked] * (asked != value)]
            self.entries = self.entries | {name: entry}


def parse(text: str) -> Ledger | None:
    """None for a missing or damaged copy, which the others then replace."""
    try:
        entries = json.loads(text)
        is_valid = all(isinstance(one[0], int) and len(one) > 1 for one in entries.values())
    except (ValueError, TypeError, LookupError, AttributeError):
        return None
    return Ledger(entries) if is_valid and "cluster_id" in entries else None


def differences(old: Mapping[str, Any], new: Mapping[str, Any]) -> dict[str, Any]:
    """The changes that lead from `old` to `new`."""
    return {name: new.get(name) for name in {**old, **new} if old.get(name) != new.get(name)}


def group_of(name: str) -> str:
    return name.partition("/")[0]


def group(values: Mapping[str, Any], name: str) -> dict[str, Any]:
    """The values below "`name`/", without that prefix."""
    return {key.partition("/")[2]: one for key, one in values.items() if group_of(key) == name}


def grouped(groups: Mapping[str, Any], names: Iterable[str] = CHANGEABLE) -> dict[str, Any]:
    """The opposite of `group`, for several `names`. The durability is a single value."""
    values = {}
    for name in filter(groups.get, names):
        if name == "durability":
            values[name] = groups[name]
        else:
            values |= {f"{name}/{key}": one for key, one in groups[name].items()}
    return values


def values_of(description: Mapping[str, Any]) -> dict[str, Any]:
    """What all operators share of the content of cluster.json."""
    record = description["machines"]
    setup = Setup(**record["setup"])
    values = {
        **{name: description.get(name) for name in _SINGLE},
        **{name: record.get(name) for name in _OF_MACHINES},
        **{f"setup/{name}": getattr(setup, name) for name in _FIXED},
        **{f"{name}/{id}": True for name in _SETS for id in description.get(name, ())},
        **grouped(description, ["nodes", "unfinished"]),
        **grouped(record, ["places"]),
        **grouped(setup.options("")),
    }
    return {name: one for name, one in json.loads(json.dumps(values)).items() if one is not None}


def settings_in(values: Mapping[str, Any]) -> dict[str, Any]:
    """The changeable fields of a `Setup`."""
    found: dict[str, Any] = {name: group(values, name) for name in CHANGEABLE}
    if len(found["users"]) > 1 and found["users"].get(tls.CLIENT) == ALL_RIGHTS:
        del found["users"][tls.CLIENT]  # `Setup.options` adds it
    return found | {"durability": values.get("durability")}


def description_of(values: Mapping[str, Any]) -> dict[str, Any]:
    """The opposite of `values_of`. It leaves out nodes whose place is unknown."""
    places = group(values, "places")
    setup = {name: one for name, one in group(values, "setup").items() if name in _FIXED}
    record = {name: values[name] for name in _OF_MACHINES if name in values}
    return {
        **{name: values[name] for name in _SINGLE if name in values},
        **{name: list(group(values, name)) for name in _SETS},
        "joining": [id for id in group(values, "joining") if id in places],
        "nodes": {id: one for id, one in group(values, "nodes").items() if id in places},
        "unfinished": group(values, "unfinished"),
        "machines": record | {"places": places, "setup": setup | settings_in(values)},
    }
