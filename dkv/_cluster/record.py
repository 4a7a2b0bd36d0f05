"""Reads a cluster's directory for clients. It takes no lock, and needs no ssh."""

from pathlib import Path
from typing import Any, NamedTuple

from dkv._cluster.process import HOST
from dkv._cluster.site import SEEDS_MAX, Directory, description_in
from dkv.errors import PreconditionError


class Record(NamedTuple):
    """What cluster.json says about reaching the cluster."""

    directory: Path
    cluster_id: int
    """0 for a cluster of the first release."""

    seeds: str
    tls: Path | None
    machines: dict[str, str]
    """The machine of each member, as the user has written it. Empty for a local cluster."""

    users: dict[str, dict[str, Any]]
    """The users that dkv has given to these machines."""


def read(directory: Directory) -> Record:
    """Raises `PreconditionError` if `directory` describes no cluster."""
    path = Path(directory).absolute()
    if not (path / "cluster.json").exists():
        raise PreconditionError(
            f"there is no cluster in {path}: name the directory that you gave to `dkv deploy` or "
            "`dkv up`. `dkv attach` rebuilds a deployment's lost directory"
        )
    found = description_in(path) or {}
    try:
        nodes = list(found["nodes"])
        if "machines" in found:
            places = found["machines"]["places"]
            logins = found["machines"].get("logins", {})
            parts = {id: places[id]["machine"].partition("=") for id in nodes}
            machines = {
                id: "".join([logins.get(to, to), *rest]) for id, (to, *rest) in parts.items()
            }
            hosts = {id: places[id]["host"] for id in [*nodes, *found["joining"]]}
            has_tls = found["machines"]["setup"]["tls"]
            users = found["machines"]["setup"].get("users", {})
        else:
            machines, users, hosts = {}, {}, dict.fromkeys(nodes, HOST)
            has_tls = "\ntls:" in (path / f"{nodes[0]}.yaml").read_text()
        seeds = [
            f"{f'[{host}]' if ':' in host else host}:{found['ports'][id]}"
            for id, host in hosts.items()
        ]
        cluster_id = int(found.get("cluster_id") or "0", 16)
    except (LookupError, TypeError, ValueError):
        raise PreconditionError(f"{path / 'cluster.json'} is damaged or unreadable") from None
    tls = path / "tls" if has_tls else None
    return Record(path, cluster_id, ",".join(seeds[:SEEDS_MAX]), tls, machines, users)
