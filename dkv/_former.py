"""The names and arguments of earlier releases, so that their programs keep running.

Each one leads to its successor, and gives a `DeprecationWarning` when a program uses it. This is
the only module that knows them. The manual and the type annotations have only the present names.

Results have one form only: the present one. The recordings in tests/releases list under "accepted"
where it differs from that of an earlier release.
"""

import functools
import inspect
import warnings
from collections.abc import Callable, Iterable, Mapping
from typing import Any, TypeAlias, TypeVar

Class = TypeVar("Class", bound=type)
Arguments: TypeAlias = tuple[tuple[Any, ...], dict[str, Any]]

KINDS = {"crash": "kill"}
"""Kinds of faults in campaigns, and of entries in traces."""

WORLD_METHODS = {
    "crash": "kill",
    "divergence": "differences",
    "flip": "flip_bit",
    "replicas_holding": "versions",
    "spoil": "make_unreadable",
}

STATUS_KEYWORDS = (
    *("cluster", "node_id", "epoch", "store_id", "version", "uptime_ms", "in_sync", "clock_off"),
    *("requests", "gets", "puts", "deletes", "failed", "records", "tombstones", "live_bytes"),
    *("log_bytes", "index_bytes", "segments", "full", "damaged_records", "peers", "hints", "dirty"),
    *("heal_sessions", "heal_fetched", "heal_sent", "round_age_ms", "shares", "shares_in_sync"),
    "scrubbed_ms",
)
STATUS_ADDITIONS = {
    "registry": "",
    "registry_state": "unknown",
    "deletions_wait_for": "",
    "databases": (),
}

DICT_METHODS = (
    *("clear", "copy", "pop", "popitem", "setdefault", "update"),
    *("__delitem__", "__ior__", "__or__", "__reversed__", "__ror__", "__setitem__"),
)
"""What a dict has and a mapping lacks. `status()` returned a dict."""

OPERATION_POSITIONS = (
    *("number", "client", "kind", "key", "value", "level", "via", "invoked", "answered", "seconds"),
    *("error", "outcome", "version", "result", "holding", "missing", "detail"),
)
OPERATION_ADDITIONS = {"condition": "", "by": 0, "total": 0}

WORKLOAD_TIMEOUT_POSITION = 7


def _warn(former: str, present: str, depth: int = 1) -> None:
    """`depth`: how many functions of dkv are between this one and the program."""
    message = f"{former} is deprecated; use {present} instead"
    warnings.warn(message, DeprecationWarning, stacklevel=depth + 2)


def _alias(
    function: Callable[..., Any], name: str, former: str, present: str
) -> Callable[..., Any]:
    """`function` under another name. `former` and `present` are for the warning."""

    @functools.wraps(function)
    def alias(*args: Any, **keywords: Any) -> Any:
        _warn(former, present)
        return function(*args, **keywords)

    alias.__name__ = alias.__qualname__ = name
    alias.__doc__ = f"Deprecated: use {present} instead."
    return alias


def _translate_arguments(
    cls: Any, translate: Callable[..., Arguments], defaults: Mapping[str, Any] | None = None
) -> None:
    """Passes the arguments of `cls(...)` through `translate`, which also takes `defaults`."""
    present = cls.__init__

    @functools.wraps(present)
    def construct(self: Any, /, *args: Any, **keywords: Any) -> None:
        args, keywords = translate(*args, **keywords)
        present(self, *args, **keywords)

    signature = inspect.signature(present)
    parameters = dict(signature.parameters)
    for name, default in (defaults or {}).items():
        one = parameters.get(name) or inspect.Parameter(name, inspect.Parameter.KEYWORD_ONLY)
        parameters[name] = one.replace(default=default)
    vars(construct)["__signature__"] = signature.replace(parameters=list(parameters.values()))
    cls.__init__ = construct


# ---- dkv ----


def node_status(cls: Class) -> Class:
    """Decorates `dkv.NodeStatus`, which took its fields as keywords."""

    def translate(*args: Any, **keywords: Any) -> Arguments:
        if args or not keywords or keywords.keys() - STATUS_KEYWORDS:
            return args, keywords
        _warn("NodeStatus(name=value)", "NodeStatus({name: value})", 2)
        if "heal_sessions" in keywords:
            keywords["heal_repairs"] = keywords.pop("heal_sessions")
        return (keywords | STATUS_ADDITIONS,), {}

    _translate_arguments(cls, translate, dict.fromkeys(("fields", *STATUS_KEYWORDS)))
    name = "heal_sessions"
    read = _alias(lambda self: self.heal_repairs, name, f"NodeStatus.{name}", "heal_repairs")
    setattr(cls, name, property(read))
    return cls


def cluster_status(cls: Class) -> Class:
    """Decorates `dkv.ClusterStatus`, which stands where programs got a dict."""

    def method(name: str) -> Callable[..., Any]:
        def call(self: Any, /, *args: Any, **keywords: Any) -> Any:
            if name == "__or__" and isinstance(args[0], Mapping):
                args = (dict(args[0]),)
            return getattr(self._answers, name)(*args, **keywords)

        return _alias(call, name, f"ClusterStatus.{name}", "dict(status)")

    for name in DICT_METHODS:
        setattr(cls, name, method(name))
    return cls


# ---- dkv.bench ----


def workload(cls: Class) -> Class:
    """Decorates `Workload`, which had the number `timeout` where it has the bool `if_absent`."""

    def translate(*args: Any, **keywords: Any) -> Arguments:
        last = args[WORKLOAD_TIMEOUT_POSITION:]
        if len(last) != 1 or isinstance(last[0], bool) or not last[0] or "timeout" in keywords:
            return args, keywords
        _warn("the timeout of a Workload by position", "timeout=", 2)
        return args[:-1], keywords | {"timeout": last[0]}

    _translate_arguments(cls, translate)
    return cls


def bench(module: dict[str, Any]) -> None:
    """Completes the globals of `dkv.bench`."""

    def constant(name: str) -> Any:
        if name != "MIXES":
            raise AttributeError(f"module 'dkv.bench' has no attribute {name!r}")
        _warn("dkv.bench.MIXES", "YCSB")
        return module["YCSB"]

    name = "usual_keys"
    module[name] = _alias(module["default_keys"], name, f"dkv.bench.{name}", "default_keys")
    module["__all__"].append(name)
    module["__getattr__"] = constant


# ---- dkv.sim ----


def kinds(names: Iterable[str]) -> list[str]:
    """The present names of kinds of faults, or of entries in traces."""
    listed = list(names)
    for name in KINDS.keys() & listed:
        _warn(f'the kind "{name}"', f'"{KINDS[name]}"', 2)
    return [KINDS.get(name, name) for name in listed]


class FaultCounts(dict[str, int]):
    """`Campaign.faults`, in which former names find their faults, too."""

    def __getitem__(self, name: str) -> int:
        return super().__getitem__(*kinds([name]))

    def __contains__(self, name: Any) -> bool:
        return super().__contains__(*kinds([name]))

    def get(self, name: str, default: Any = None, /) -> Any:
        return super().get(kinds([name])[0], default)


def world(cls: Class) -> Class:
    """Decorates `World`."""

    def translate(*args: Any, **keywords: Any) -> Arguments:
        if "acquainted" in keywords and "in_sync" not in keywords:
            _warn("World(acquainted=...)", "in_sync", 2)
            keywords["in_sync"] = keywords.pop("acquainted")
        return args, keywords

    _translate_arguments(cls, translate, {"acquainted": False})
    for name, present in WORLD_METHODS.items():
        setattr(cls, name, _alias(getattr(cls, present), name, f"World.{name}", present))
    name = "of_native"
    wrap = _alias(vars(cls)["_of_native"].__func__, name, f"World.{name}", "Campaign.world")
    setattr(cls, name, classmethod(wrap))
    return cls


def operation(cls: Class) -> Class:
    """Decorates `Operation`, which had three fields less."""

    def translate(*args: Any, **keywords: Any) -> Arguments:
        rest = OPERATION_POSITIONS[len(args) :]
        if len(args) > len(OPERATION_POSITIONS) or keywords.keys() != set(rest):
            return args, keywords
        _warn("an Operation without condition, by and total", "all its fields", 2)
        named = dict(zip(OPERATION_POSITIONS, args, strict=False))
        return (), named | keywords | OPERATION_ADDITIONS

    _translate_arguments(cls, translate)
    return cls
