"""The arguments of `Cluster` that go into the configuration files of all nodes."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from dkv import settings, tls
from dkv.errors import InvalidArgumentError
from dkv.settings import Durability

Users = Mapping[str, Mapping[str, Any]]

_ALL_RIGHTS = {"read": [""], "write": [""], "databases": "all", "admin": True, "scripts": True}


@dataclass
class Setup:
    """Has only values that JSON can hold, and no password."""

    name: str
    registry: str | None
    tls: bool
    plain: bool
    durability: str | dict[str, int]
    limits: Mapping[str, Any]
    timing: dict[str, int]
    listen: dict[str, str | list[str]]
    users: dict[str, dict[str, Any]]

    def options(self, bound: str) -> dict[str, Any]:
        """The optional keys for a node that binds the IP address `bound`; "" for its own."""
        ports = ("grpc", "plain") if self.plain else ("grpc",)
        listen = {**dict.fromkeys(ports if bound else (), bound), **self.listen}
        return {
            "durability": self.durability,
            "limits": self.limits,
            "timing": self.timing,
            **({"listen": listen} if listen else {}),
            **({"users": {tls.CLIENT: _ALL_RIGHTS, **self.users}} if self.users else {}),
        }


def durability_field(durability: Durability, interval: float) -> str | dict[str, int]:
    milliseconds = settings.interval_ms(durability, interval)
    return {"interval": milliseconds} if durability == "interval" else durability


def listen_field(
    listen: Mapping[str, str | list[str]] | None, standalone: bool
) -> dict[str, str | list[str]]:
    field = {**({"plain_mode": "standalone"} if standalone else {}), **(listen or {})}
    if standalone and str(field["plain_mode"]).lower() != "standalone":
        raise InvalidArgumentError(
            f"standalone=True contradicts the plain_mode {field['plain_mode']!r} in listen"
        )
    return field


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
    field = {}
    for name, user in users.items():
        field[name] = {k: sorted(v) if isinstance(v, tuple | set) else v for k, v in user.items()}
        password = user.get("password")
        if not isinstance(password, str | None):
            raise InvalidArgumentError(f"the password of the user {name!r} must be a str")
        if password is not None and not password.startswith("scrypt:"):
            stored = former.get(name, {}).get("password")
            fits = stored and tls._is_hash_of(stored, password)
            field[name]["password"] = stored if fits else tls.stored_password(password)
    return field
