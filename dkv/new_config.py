"""Writes the configuration file of a new cluster of dkv-node."""

import json
import re

from dkv import settings
from dkv.errors import InvalidArgumentError
from dkv.plan import with_port
from dkv.ring import Member, Ring

HEAD = """\
# Configuration of dkv-node, see dkv-node(8). All machines can use the same file:
# `dkv-node --config dkv.yaml --node {first}` starts the node {first}.
"""
TAIL = """
# tls: certs                      # encryption; run `dkv certificates certs --config dkv.yaml`
# durability: always              # or memory, or {interval: 100}
# limits: {requests: 65536, request_memory: 64 MiB, receive_memory: 512 MiB}
"""

PLAIN_DISTANCE = 1000


def text(
    cluster: str,
    nodes: dict[str, str],
    replication: int | None,
    data: str,
    *,
    standalone: bool = False,
    teams: bool = False,
) -> str:
    """The content of the file, with a new cluster id. `nodes` maps ids to addresses.

    Plain addresses, for Redis clients and metrics, have ports that are higher by 1,000. With
    `standalone`, the cluster looks like one server to Redis clients. For `teams`, see `dkv.Ring`.

    >>> file = text("prod", {"n1": "10.0.0.1:7001"}, None, "/var/lib/dkv/data")
    >>> '  n1: {address: "10.0.0.1:7001", plain: "10.0.0.1:8001"}' in file.splitlines()
    True
    """
    if not re.fullmatch("[A-Za-z0-9._-]{1,64}", cluster):
        raise InvalidArgumentError(
            f"a cluster name must be 1 to 64 characters of A-Z a-z 0-9 . _ -, not {cluster!r}"
        )
    plain = {id: _plain(address) for id, address in nodes.items()}
    is_free = not {*plain.values()} & {*nodes.values()}
    members = [
        Member(id, address, plain=plain[id] if is_free else "") for id, address in nodes.items()
    ]
    ring = Ring(members, replication or min(3, len(members)))
    settings_and_comments = [
        (f"cluster: {_word(cluster)}", "nodes and data of other clusters are refused"),
        (
            f'cluster_id: "{settings.new_cluster_id()}"',
            "random: tells clusters with the same name apart",
        ),
        (f"replication: {ring.replication}", "N: the number of replicas of each key, 1 to 5"),
        (f"data: {_word(data)}", "data directory; created if its parent exists"),
    ]
    if teams:
        settings_and_comments.append(("teams: true", "groups of N nodes hold the same keys"))
    if standalone:
        settings_and_comments.append(
            ("listen: {plain_mode: standalone}", "Redis clients see one server")
        )
    return "\n".join(
        [
            HEAD.format(first=next(iter(nodes))),
            *(f"{setting:<33} # {comment}" for setting, comment in settings_and_comments),
            f"\n{'nodes:':<33} # optional for each: plain, host, zone, weight",
            *(f"  {_word(member.id)}: {{{_addresses(member)}}}" for member in members),
            TAIL,
        ]
    )


def _plain(address: str) -> str:
    port = address.rpartition(":")[2]
    usable = port.isdecimal() and int(port) + PLAIN_DISTANCE < 1 << 16
    return with_port(address, int(port) + PLAIN_DISTANCE) if usable else ""


def _addresses(member: Member) -> str:
    plain = f", plain: {json.dumps(member.plain)}" if member.plain else ""
    return f"address: {json.dumps(member.address)}{plain}"


def _word(value: str) -> str:
    """YAML for `value`, quoted unless it is a simple word or path."""
    return value if re.fullmatch("/?[A-Za-z][A-Za-z0-9._/-]*", value) else json.dumps(value)
