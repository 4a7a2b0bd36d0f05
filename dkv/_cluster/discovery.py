"""Rebuilds an operator's directory from the machines."""

import re
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

from dkv._cluster import copies, edits, ledger, node_files, service
from dkv._cluster import machine as _machine
from dkv._cluster.ledger import Ledger
from dkv._cluster.parallel import each
from dkv._cluster.remote import Place, Remote
from dkv._cluster.setup import Setup
from dkv._cluster.site import SEEDS_MAX, described, recorded
from dkv._cluster.ssh import Shell, assignments
from dkv.errors import Error, PreconditionError

_LIST = """
for file in "$etc/owner" "$etc"-[0-9]*/owner; do
    if [ -n "$etc" ] && [ -e "$file" ]; then echo "${file%/*} $(cat "$file")"; fi
done
cd; cd -- "$base" 2>/dev/null || exit 0
for file in "$PWD"/*/*/dkv.yaml; do
    node=${file%/*}; cluster=${node%/*}
    [ ! -e "$file" ] || echo "$node ${cluster##*-} ${node##*/}"
done
"""


class Found(NamedTuple):
    """A node on one of the named machines."""

    machine: str
    directory: str
    cluster_id: str
    id: str
    snapshot: node_files.Snapshot


def find(
    machines: Sequence[str], ssh_config: str | None, remote_directory: str, cluster_id: str | None
) -> list[Found]:
    """The nodes of one cluster. Without a `cluster_id`, a service goes before other nodes."""
    base = _machine.base(remote_directory)
    script = assignments(etc="" if remote_directory else service.DIRECTORY, base=base) + _LIST

    def search(machine: str) -> list[Found]:
        destination = _machine.parse(machine)[0]
        user, root = (Shell(destination, ssh_config, as_root=one) for one in (False, True))
        found = []
        try:
            for path, cluster, id in re.findall(r"(?m)^(/.*) (\w+) ([\w.-]+)$", user.run(script)):
                if cluster_id in (None, cluster):
                    shell = root if _is_of_service(path) else user
                    place = Place(machine, "", "", 0, 0, path)
                    files = node_files.read(Remote(id, Path(), place, shell, Setup(), "stay"))
                    found.append(Found(machine, path, cluster, id, files))
                    if shell is root:
                        break
        finally:
            user.close()
            root.close()
        if not found:
            of = "this directory's cluster" if cluster_id else "dkv"
            raise PreconditionError(f"machine {destination} has no node of {of}")
        return found

    nodes = [one for some in each(search, machines) for one in some]
    if len({one.cluster_id for one in nodes}) > 1:
        listed = ", ".join(f"{one.id} of {one.cluster_id} on {one.machine}" for one in nodes)
        raise PreconditionError(f"these nodes belong to different clusters: {listed}")
    return nodes


def _is_of_service(directory: str) -> bool:
    return bool(re.fullmatch(rf"{service.DIRECTORY}(-\d+)?", directory))


def complete(known: Ledger, nodes: Sequence[Found], remote_directory: str) -> dict[str, str]:
    """Adds what these nodes know to the ledger. Returns the operator's own names for machines."""
    for one in nodes:
        known.merge(one.snapshot.ledger or Ledger({}))
    unknown = [one for one in nodes if not one.snapshot.ledger and known.lacks(f"places/{one.id}")]
    if unknown:
        values = ledger.values_of(_described_by_cluster(unknown, remote_directory))
        known.merge(Ledger({name: [0, value] for name, value in values.items()}))
        known.correct({k: v for k, v in values.items() if ledger.group_of(k) == "places"})
    logins = {}
    for one in nodes:
        name, own = f"places/{one.id}", one.snapshot.ledger or known
        if (place := known.get(name)) and place == own.get(name):  # not a former node
            logins[_machine.parse(place["machine"])[0]] = _machine.parse(one.machine)[0]
    return logins


def _described_by_cluster(nodes: Sequence[Found], remote_directory: str) -> dict[str, Any]:
    """Asks a running cluster whose machines have no ledger, with the certificate of a node."""
    from dkv.client import connect

    first, files = nodes[0], nodes[0].snapshot.files
    texts = {one.id: one.snapshot.files.get(node_files.CONFIGURATION, "") for one in nodes}
    seeds = list(dict.fromkeys(seed for text in texts.values() for seed in edits.seeds(text)))
    names = {"authority.pem": node_files.AUTHORITY}
    names |= {f"client.{end}": f"certs/{first.id}.{end}" for end in ("pem", "key")}
    has_tls = node_files.AUTHORITY in files
    with tempfile.TemporaryDirectory() as folder:
        for name, there in names.items():
            copies.write(Path(folder, name), files.get(there, ""))
        try:
            with connect(seeds[:SEEDS_MAX], tls=folder * has_tls, user="") as client:
                known, answers = client._latest(client._ms(None))
        except Error as error:
            error.message += " (a cluster that dkv 0.5.0 or earlier has deployed must be running)"
            raise
    status = next(filter(None, answers.values()), None)
    members = {one.id: one for one in known.ring.members if one.id in texts}
    if not members or not status or status.cluster_id != first.cluster_id:
        raise PreconditionError(f"{first.id} on {first.machine} is no member of a running cluster")
    places = {}
    for one in nodes:
        if member := members.get(one.id):
            host, _, port = member.address.rpartition(":")
            bound = (edits.entries(texts[one.id], "listen") or {}).get("listen/grpc", "")
            ports = int(port), int(member.plain.rpartition(":")[2] or 0)
            place = Place(one.machine, host.strip("[]"), bound, *ports, one.directory)
            places[one.id] = place.recorded()
    setup = {
        "name": status.cluster,
        "registry": status.registry or None,
        "tls": has_tls,
        "plain": any(one.plain for one in members.values()),
        "systemd": first.directory == service.DIRECTORY,
        "remote_directory": remote_directory,
    }
    asked = dict.fromkeys(("machines", "nodes", "replication"))
    listed, teams = recorded(known.ring, known.epoch > 1)
    return {
        "cluster_id": first.cluster_id,
        "replication": known.ring.replication,
        "teams": teams,
        "nodes": described(listed),
        "was_changed": known.epoch > 1,
        "machines": {"phase": "ready", "first": asked, "places": places, "setup": setup},
    }
