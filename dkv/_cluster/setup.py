"""The arguments of `Cluster` that say how all nodes are set up."""

from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from typing import Any

from dkv import settings, tls
from dkv.errors import InvalidArgumentError, PreconditionError
from dkv.settings import Durability

Users = Mapping[str, Mapping[str, Any]]

_CHANGEABLE = {"durability", "limits", "timing", "listen", "users"}
_ALL_RIGHTS = {"read": [""], "write": [""], "databases": "all", "admin": True, "scripts": True}


@dataclass
class Setup:
    """Has only values that JSON can hold, and no password."""

    name: str = "local"
    registry: str | None = None
    tls: bool | None = None
    plain: bool = True
    durability: str | dict[str, int] | None = None
    limits: dict[str, int] = field(default_factory=dict)
    timing: dict[str, int] = field(default_factory=dict)
    listen: dict[str, str | list[str]] = field(default_factory=dict)
    users: dict[str, dict[str, Any]] = field(default_factory=dict)
    faults: bool = False
    systemd: bool = False
    remote_directory: str = ""

    def update(self, given: "Setup") -> list[str]:
        """Takes the values of `given` that are not defaults. Returns the names of the new ones."""
        defaults, present = asdict(Setup()), asdict(self)
        present["durability"] = self.durability or "always"
        new = {k: v for k, v in asdict(given).items() if v not in (defaults[k], present[k])}
        if name := min(new.keys() - _CHANGEABLE, default=None):
            raise PreconditionError(
                f"this cluster was started with {name}={present[name]!r}, which cannot change: "
                "leave the argument out, or use another directory"
            )
        vars(self).update(new)
        return list(new)

    def options(self, bound: str) -> dict[str, Any]:
        """The optional keys for a node that binds the IP address `bound`; "" for its own."""
        ports = ("grpc", "plain") if self.plain else ("grpc",)
        listen = {**dict.fromkeys(ports if bound else (), bound), **self.listen}
        return {
            "durability": self.durability or "always",
            "limits": self.limits,
            "timing": self.timing,
            **({"listen": listen} if listen else {}),
            **({"users": {tls.CLIENT: _ALL_RIGHTS, **self.users}} if self.users else {}),
        }


def durability_field(durability: Durability | None, interval: float) -> str | dict[str, int] | None:
    milliseconds = settings.interval_ms("always" if durability is None else durability, interval)
    return {"interval": milliseconds} if durability == "interval" else durability


def listen_field(
    listen: Mapping[str, str | list[str]] | None, standalone: bool
) -> dict[str, str | list[str]]:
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
