"""The arguments of `Cluster` that say how all nodes are set up."""

from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from typing import Any

from dkv import settings, tls
from dkv.errors import InvalidArgumentError, PreconditionError
from dkv.settings import Durability

Users = Mapping[str, Mapping[str, Any]]

_MERGED = ("limits", "timing", "listen")
CHANGEABLE = ("durability", *_MERGED, "users")
ALL_RIGHTS = {"read": [""], "write": [""], "databases": "all", "admin": True, "scripts": True}

INTERVAL_S = 0.1
"""The default of `interval`. Its identity tells an omitted argument from a caller's own 0.1."""


@dataclass
class Setup:
    """Has only values that JSON can hold, and no password.

    In `limits`, `timing` and `listen`, None stands for the default.
    """

    name: str = "local"
    registry: str | None = None
    tls: bool | None = None
    plain: bool = True
    durability: str | dict[str, int] | None = None
    limits: dict[str, int | None] = field(default_factory=dict)
    timing: dict[str, int | None] = field(default_factory=dict)
    listen: dict[str, str | list[str] | None] = field(default_factory=dict)
    users: dict[str, dict[str, Any]] = field(default_factory=dict)
    faults: bool = False
    systemd: bool = False
    remote_directory: str = ""

    def named(self) -> list[str]:
        """The changeable settings that have a value."""
        return [name for name in CHANGEABLE if getattr(self, name)]

    def update(self, given: "Setup") -> list[str]:
        """Takes the values of `given` that are not defaults. Returns the names of the new ones.

        `limits`, `timing` and `listen` change key by key, but `users` is replaced as a whole.
        """
        defaults, present = asdict(Setup()), asdict(self)
        present["durability"] = self.durability or "always"
        new = {k: v for k, v in asdict(given).items() if v not in (defaults[k], present[k])}
        for group in _MERGED:
            merged = _without_none(present[group] | new.pop(group, {}))
            if merged != _without_none(present[group]):
                new[group] = merged
        if name := min(new.keys() - CHANGEABLE, default=None):
            raise PreconditionError(
                f"this cluster was started with {name}={present[name]!r}, which cannot change: "
                "leave the argument out, or use another directory"
            )
        vars(self).update(new)
        return list(new)

    def options(self, bound: str) -> dict[str, Any]:
        """The optional keys for a node that binds the IP address `bound`; "" for its own."""
        ports = ("grpc", "plain") if self.plain else ("grpc",)
        listen = {**dict.fromkeys(ports if bound else (), bound), **_without_none(self.listen)}
        return {
            "durability": self.durability or "always",
            "limits": _without_none(self.limits),
            "timing": _without_none(self.timing),
            **({"listen": listen} if listen else {}),
            **({"users": {tls.CLIENT: ALL_RIGHTS, **self.users}} if self.users else {}),
        }


def _without_none(values: Mapping[str, Any]) -> dict[str, Any]:
    return {key: value for key, value in values.items() if value is not None}


def limits_field(limits: Mapping[str, Any] | None, *, attaches: bool) -> dict[str, int | None]:
    """Only a program that `attaches` can reset a limit with None."""
    given = dict(limits or {})
    reset = {key for key in settings.RANGES if attaches and given.get(key) is None}
    settings.checked({key: value for key, value in given.items() if key not in reset})
    return given


def durability_field(
    durability: Durability | None, interval: float, former: object
) -> str | dict[str, int] | None:
    """If the `former` durability has an interval, either argument keeps the other's value."""
    if isinstance(former, dict):
        if durability == "interval" and interval is INTERVAL_S:
            return former
        if durability is None and interval is not INTERVAL_S:
            durability = "interval"
    milliseconds = settings.interval_ms("always" if durability is None else durability, interval)
    return {"interval": milliseconds} if durability == "interval" else durability


def listen_field(
    listen: Mapping[str, str | list[str] | None] | None, standalone: bool
) -> dict[str, str | list[str] | None]:
    result = {**({"plain_mode": "standalone"} if standalone else {}), **(listen or {})}
    if standalone and str(result["plain_mode"]).lower() != "standalone":
        raise InvalidArgumentError(
            f"standalone=True contradicts the plain_mode {result['plain_mode']!r} in listen"
        )
    return result


def users_field(users: Users | None, former: Users) -> dict[str, dict[str, Any]]:
    """The users with hashes instead of passwords. A hash in `former` stays if it still fits."""
    if users is None:
        return {}
    is_nested = isinstance(users, Mapping) and all(isinstance(u, Mapping) for u in users.values())
    if not users or not is_nested:
        raise InvalidArgumentError(
            "users must map at least one name to its rights, as in "
            '{"web": {"password": "...", "read": ["app:"], "write": ["app:"]}}'
        )
    if tls.CLIENT in users:
        raise InvalidArgumentError(
            f"the user {tls.CLIENT!r} is the cluster's own, and has all rights: choose another name"
        )
    result = {}
    for name, user in users.items():
        result[name] = {k: sorted(v) if isinstance(v, tuple | set) else v for k, v in user.items()}
        password = user.get("password")
        if not isinstance(password, str | None):
            raise InvalidArgumentError(f"the password of the user {name!r} must be a str")
        if password is not None and not password.startswith("scrypt:"):
            stored = former.get(name, {}).get("password")
            fits = stored and tls._is_hash_of(stored, password)
            result[name]["password"] = stored if fits else tls.stored_password(password)
    return result
