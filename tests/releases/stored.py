"""Checks that the installed dkv opens, whole, the data that released versions have stored.

    python stored.py                   checks every stored-*.tar.xz beside this script
    python stored.py ARCHIVE...        checks these
    python stored.py --only quick      runs only the steps of `make test`; `others` runs the rest
    python stored.py --make ARCHIVE    stores data with the installed dkv

An archive has the directory of a cluster, its backups, and expected.json. Each is checked with
fresh copies: each node alone, so that the others cannot repair it; all nodes with their own
configuration files; `dkv.Cluster`; and `dkv import`. If the release had TLS, the archive has a
second cluster with certificates and users. If it had transactions, the first one also has several
databases, collections and receipts (stored_types.py), and a third one was killed in the middle of
transactions (stored_crash.py). If it had snapshots, there are also backups with the receipts.
If it had pages, there are large collections of each type, streams and HyperLogLogs
(stored_streams.py), and a fourth cluster that was killed in transactions on large collections.
If it had settings, the first cluster has long keys, and a cache, events, a library of functions and
long values (stored_settings.py); a fifth one was killed during large requests (stored_requests.py),
and a sixth one ran on machines (stored_machines.py). If it had continuous backups, an encrypted
archive follows the first cluster through its changes. If fields could expire, that cluster has such
hashes, a string in chunks and a volatile cache (stored_fields.py). From 0.5.0 on, there are also
five nodes with backups of several moments (stored_moments.py), and what `dkv deploy` has set up
(stored_deployment.py). From 0.6.0 on, there are teams in zones (stored_teams.py) with large hashes
and sorted sets (stored_large.py), payloads of DUMP (stored_dumps.py), and backup archives that have
recorded their retention (stored_retention.py). Prints the number of failures last.

The nodes need the ports in their stored files, so the check runs in a network namespace if it can.
"""

import argparse
import contextlib
import hashlib
import json
import math
import re
import shutil
import subprocess
import sys
import tarfile
import time
from collections.abc import Callable, Collection, Iterator
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import isolation
import redis
import stored_crash
import stored_deployment
import stored_dumps
import stored_fields
import stored_log
import stored_machines
import stored_moments
import stored_requests
import stored_retention
import stored_settings
import stored_streams
import stored_teams
import stored_types
from isolation import PATIENCE_S, BrokenError
from stored_settings import HAS_SETTINGS
from stored_types import HAS_PAGES, MIB, TEN_YEARS_S

import dkv
from dkv import node_program

try:
    from dkv import tls
except ImportError:  # the first release
    tls = None

HAS_TRANSACTIONS = hasattr(dkv.Client, "transaction")
HAS_ARCHIVES = hasattr(dkv, "backup")
DATABASES = (0, 1, 15) if HAS_TRANSACTIONS else ()
BALLOT_ORIGIN = 0xFFFF << 48
EXPORTS = {"backup.dkv": [], "backup.json": ["--json"]}
if hasattr(dkv.Client, "snapshot"):
    EXPORTS |= {"receipts.dkv": ["--receipts"], "receipts.json": ["--receipts", "--json"]}
CRASHED = {"crashed": "transactions", "crashed large": "transactions on large collections"}
SECURED = {f"n{i}": f"{isolation.HOST}:{27010 + i}" for i in (1, 2, 3)}
PASSWORD = "open sesame"
CERTIFICATE_DAYS = 3650  # the most that dkv allows

connect = partial(dkv.connect, timeout=PATIENCE_S)


def command(address: str, *words: Any) -> None:
    """Runs the command `dkv`."""
    line = [sys.executable, "-m", "dkv", *words, "--connect", address]
    line += ["--timeout", str(PATIENCE_S)]
    done = subprocess.run(line, capture_output=True, text=True, cwd=Path.home())
    if done.returncode:
        raise BrokenError(f"dkv {words[0]}: {done.stderr.strip()}")


def digest(value: bytes) -> str:
    """Identifies a value."""
    return f"{len(value)} {hashlib.sha256(value).hexdigest()[:16]}"


# ---- making an archive ----


class Writer:
    """Writes keys, and notes what each must be later; None if it must not exist."""

    def __init__(self, client: "dkv.Client") -> None:
        self.client = client
        self.keys: dict[str, dict[str, Any] | None] = {}

    def put(self, key: bytes, value: bytes, **options: Any) -> dkv.Version:
        """Stores a value."""
        version = self.client.put(key, value, **options).version
        end = time.time() + options["ttl"] if "ttl" in options else None
        self.keys[key.hex()] = {"value": digest(value), "version": list(version), "end": end}
        return version

    def note(self, key: bytes) -> None:
        """Notes a string that commands have written."""
        value, version, _ = self.client.get_versioned(key, read="all")
        self.keys[key.hex()] = {"value": digest(value), "version": list(version), "end": None}

    def delete(self, key: bytes, **options: Any) -> None:
        """Deletes a key."""
        self.client.delete(key, **options)
        self.keys[key.hex()] = None


def write_all_kinds(writer: Writer, prefix: bytes) -> None:
    """Writes every kind of key that this version has."""
    for i in range(200):
        writer.put(b"%s plain %d" % (prefix, i), b"value %d " % i * (i % 40))
    for i in range(50):
        for round in range(3):
            writer.put(b"%s overwritten %d" % (prefix, i), b"round %d of %d" % (round, i))
        for kind in (b"deleted", b"back"):
            writer.put(b"%s %s %d" % (prefix, kind, i), b"must not return")
            writer.delete(b"%s %s %d" % (prefix, kind, i))
        writer.put(b"%s back %d" % (prefix, i), b"written after its deletion")
    writer.put(prefix + bytes(range(256)), bytes(range(255, -1, -1)))
    writer.put(prefix.ljust(1024, b"\xff"), "the longest key: äöü €\r\n".encode())
    if HAS_SETTINGS:
        writer.put(prefix.ljust(16384, b"\xfe"), b"the longest key from 0.4.0 on")
    for i in range(32):  # fills a segment, which is too well used to be merged
        writer.put(b"%s filler %d" % (prefix, i), b"%016d" % i * 8192)
    for round in range(9 if prefix == b"late" else 1):  # fills one that is merged and removed
        writer.put(b"large", (b"%s %d" % (prefix, round)).ljust(64, b".") * (MIB // 64))
    if not hasattr(writer.client, "increment"):
        return
    for i in range(20):
        writer.put(b"%s expiring %d" % (prefix, i), b"for ten years", ttl=TEN_YEARS_S + i)
        writer.put(b"%s expired %d" % (prefix, i), b"must not return")
        writer.put(b"%s expired %d" % (prefix, i), b"for a moment", ttl=0.05)
        key = b"%s conditional %d" % (prefix, i)
        version = writer.put(key, b"first", if_absent=True)
        version = writer.put(key, b"second", if_version=version)
        if i % 4 == 0:
            writer.delete(key, if_version=version)
    key = prefix + b" counter"
    for _ in range(7):
        writer.client.increment(key, 6)
    version = writer.client.get_versioned(key, read="quorum").version
    writer.keys[key.hex()] = {"value": digest(b"42"), "version": list(version), "end": None}


def write_databases(cluster: dkv.Cluster, prefix: bytes, databases: dict[int, Any]) -> None:
    """Adds to what each database must have. They use the same names for different values."""
    for number in DATABASES:
        own = databases.setdefault(number, {"keys": {}, "collections": {}})
        with cluster.client(timeout=PATIENCE_S, database=number) as client:
            is_large = (number, prefix) == (0, b"late")
            has_trees = HAS_PAGES and (number, prefix) == (1, b"early")  # they move to a new node
            own["collections"] |= stored_types.write_collections(
                client, prefix, large=is_large, trees=has_trees
            )
            if prefix == b"early":
                own["receipts"] = stored_types.write_receipts(client, "scratch")
            writer = Writer(client)
            for i in range(5) if number else ():
                writer.put(b"%s plain %d" % (prefix, i), b"in database %d" % number)
                writer.put(b"%s deleted %d" % (prefix, i), b"deleted only in database 0")
                writer.put(b"%s expiring %d" % (prefix, i), b"%d" % number, ttl=TEN_YEARS_S)
                writer.put(b"%s back %d" % (prefix, i), b"must not return")
                writer.delete(b"%s back %d" % (prefix, i))
            if has_trees:
                own["streams"] = stored_streams.write_streams(client, prefix)
                own["hyperloglogs"] = stored_streams.write_hyperloglogs(client, prefix)
                for name in own["hyperloglogs"]:
                    writer.note(bytes.fromhex(name))
            own["keys"] |= writer.keys


@contextlib.contextmanager
def started(directory: Path, addresses: dict[str, str], *, kill: bool = True) -> Iterator[None]:
    """Runs these nodes with the configuration files in `directory`."""
    with contextlib.ExitStack() as stack:
        nodes = []
        for node, address in addresses.items():
            nodes.append(isolation.Node(node_program.path(), directory / f"{node}.yaml", address))
            stack.callback(nodes[-1].stop, kill=kill)
        for one in nodes:
            one.wait()
        yield


def issue_certificates(directory: Path) -> None:
    """For the nodes, for an operator ("client"), and for the user "reports"."""
    nodes = {node: [isolation.HOST] for node in SECURED}
    tls.issue(directory, nodes, ["client", "reports"], CERTIFICATE_DAYS)


def connect_as_web(files: Path) -> "dkv.Client":
    """A client of the user who has a password."""
    authority = {"authority": files / "authority.pem"}
    return connect(list(SECURED.values()), tls=authority, user="web", password=PASSWORD)


def make_secured(directory: Path) -> dict[str, Any]:
    """Stores data in a cluster with TLS and users, and returns what to expect."""
    directory.mkdir()
    issue_certificates(directory / "tls")
    users = {
        "client": {"read": [""], "write": [""], "admin": True},
        "reports": {"read": [""]},
        "web": {"password": tls.stored_password(PASSWORD), "read": ["app:"], "write": ["app:"]},
    }
    common = {"cluster": "secured", "cluster_id": "6f1c2e07d3b9a845", "replication": 3}
    common |= {"nodes": {node: {"address": address} for node, address in SECURED.items()}}
    for node in SECURED:
        keys = common | {"node": node, "data": node, "tls": "tls", "users": users}
        lines = [f"{key}: {json.dumps(value)}\n" for key, value in keys.items()]
        (directory / f"{node}.yaml").write_text("".join(lines))
    with (
        started(directory, SECURED, kill=False),
        connect(list(SECURED.values()), tls=directory / "tls") as client,
    ):
        isolation.wait_until_met(client)
        writer = Writer(client)
        for i in range(20):
            writer.put(b"app:%d" % i, b"for the web %d" % i)
            writer.put(b"secret:%d" % i, b"not for the web %d" % i)
        writer.delete(b"app:0")
        status = client.status()
        with connect_as_web(directory / "tls") as web:
            receipts = stored_types.write_receipts(web, "app:scratch") if HAS_TRANSACTIONS else None
    return {
        "receipts": receipts,
        "addresses": SECURED,
        "stores": {node: store_id(one) for node, one in status.items()},
        "epoch": status["n1"].epoch,
        "keys": writer.keys,
        "certificates valid": [time.time(), time.time() + (CERTIFICATE_DAYS - 1) * 86400],
    }


def back_up(client: "dkv.Client", directory: Path) -> None:
    """Adds a moment to a continuous backup, whose secret key lies next to its chains."""
    from pyrage.x25519 import Identity

    if not directory.exists():
        directory.mkdir()
        (directory / "key").write_text(str(Identity.generate()))
    public = Identity.from_str((directory / "key").read_text()).to_public()
    dkv.backup.run(client, directory, once=True, encrypt_to=str(public))


def make(archive: Path, home: Path) -> None:
    """Stores data with the installed dkv, and packs it."""
    top = home / "made"
    top.mkdir()
    changes = hasattr(dkv.Cluster, "add")
    options = {"limits": {"segment": 4 * MIB}, "timing": {"forget_ms": 2000} if changes else {}}
    databases: dict[int, Any] = {}
    with dkv.Cluster(3, directory=top / "cluster", port=27001, **options) as cluster:
        with cluster.client(timeout=PATIENCE_S) as client:
            isolation.wait_until_met(client)
            writer = Writer(client)
            write_all_kinds(writer, b"early")
            write_databases(cluster, b"early", databases)
            settings = stored_settings.write(client) if HAS_SETTINGS else None
            if stored_fields.HAS_FIELD_ENDS:
                settings |= stored_fields.write(client)
            if HAS_ARCHIVES:
                back_up(client, top / "continuous")
            if changes:
                cluster.add("n4")
                cluster.remove("n3")
                now_ms = time.time() * 1000
                while not all(one.forgotten_ms > now_ms for one in client.status().values()):
                    time.sleep(0.5)
            cluster.stop("n1")
            cluster.start("n1")
        with cluster.client(timeout=PATIENCE_S) as client:
            writer.client = client
            cluster.wait_ready()
            write_databases(cluster, b"late", databases)
            write_all_kinds(writer, b"late")
            time.sleep(0.2)
            assert client.verify(timeout=PATIENCE_S).converged
            status = client.status()
            for name, words in EXPORTS.items() if changes else ():
                command(cluster.address("n1"), "export", top / name, *words)
            if HAS_ARCHIVES:
                back_up(client, top / "continuous")
        cluster.kill("n2")
        expected = {
            "made by": dkv.__version__,
            "addresses": cluster.addresses,
            "stores": {node: store_id(one) for node, one in status.items()},
            "epoch": status["n1"].epoch,
            "keys": writer.keys,
            "databases": databases,
            "settings": settings,
            "has field ends": stored_fields.HAS_FIELD_ENDS,
        }
    if tls:
        expected["secured"] = make_secured(top / "secured")
    if HAS_TRANSACTIONS:
        expected["crashed"] = stored_crash.make(top / "crashed", large=False)
    if HAS_PAGES:
        expected["crashed large"] = stored_crash.make(top / "crashed large", large=True)
    if HAS_SETTINGS:
        expected["requests"] = stored_requests.make(top / "requests")
        expected["machines"] = stored_machines.make(top / "machines")
    if HAS_ARCHIVES:
        expected["moments"] = stored_moments.make(top / "moments")
        expected["deployment"] = stored_deployment.make(top / "deployment")
    if stored_teams.HAS_TEAMS:
        expected["teams"] = stored_teams.make(top / "teams")
        expected["dumps"] = stored_dumps.make(top / "dumps")
        expected["retention"] = stored_retention.make(top / "retention")
    (top / "expected.json").write_text(json.dumps(expected, indent=0))
    with tarfile.open(archive, "w:xz", preset=9) as tar:
        for path in sorted(top.rglob("*")):
            if path.is_file() and path.suffix != ".log":
                info = tarfile.TarInfo(str(path.relative_to(top)))
                info.size = path.stat().st_size
                with path.open("rb") as file:
                    tar.addfile(info, file)
    print(f"keys stored: {len(writer.keys)}")


def store_id(status: dkv.NodeStatus) -> int:
    """The id of a node's data directory."""
    return int(status.store_id, 16) if isinstance(status.store_id, str) else status.store_id


# ---- checking an archive ----


def is_same_write(version: list[int], stored: list[int], read: str) -> bool:
    """A read of several replicas may give a conditional write a later version."""
    return version >= stored if read != "one" and stored[1] >= BALLOT_ORIGIN else version == stored


def compare(client: "dkv.Client", keys: dict[str, Any], read: str) -> None:
    """Compares value, version and end of every key."""
    wrong = []
    ttl_of = partial(client.ttl, read=read) if hasattr(client, "ttl") else lambda _: None
    for name, wanted in keys.items():
        key = bytes.fromhex(name)
        if wanted and wanted["end"] and wanted["end"] < time.time():
            wanted = None
        try:
            value, version, _ = client.get_versioned(key, read=read)
        except KeyError:
            is_right = wanted is None
        else:
            is_right = (
                wanted is not None
                and digest(value) == wanted["value"]
                and is_same_write(list(version), wanted["version"], read)
                and stored_types.has_end(partial(ttl_of, key), wanted["end"])
            )
        if not is_right:
            wrong.append(key[:40])
    if wrong:
        raise BrokenError(f"{len(wrong)} of {len(keys)} keys are wrong, such as {wrong[:3]}")


def each_database(
    client: "dkv.Client", expected: dict[str, Any]
) -> Iterator[tuple["dkv.Client", dict[str, Any]]]:
    """A client for each database of a release that had several, and what it must find."""
    seeds = [member.address for member in client.ring.members]
    for number, own in expected.get("databases", {}).items():
        with connect(seeds, database=int(number)) as other:
            yield other, own


def collections_of(own: dict[str, Any]) -> dict[str, Any]:
    """The keys of a database that are no strings."""
    return own.get("collections", {}) | own.get("streams", {})


def compare_listing(client: "dkv.Client", keys: dict[str, Any], prefix: bytes) -> None:
    """A listing has the keys with this prefix that exist, and no others."""
    wanted = {
        name
        for name, one in keys.items()
        if one and name.startswith(prefix.hex()) and (one["end"] or math.inf) > time.time()
    }
    listed = {key.hex() for key in client.keys(prefix)}
    if listed != wanted:
        raise BrokenError(f"{len(listed - wanted)} keys too many, {len(wanted - listed)} too few")


def check_cluster(
    client: "dkv.Client", expected: dict[str, Any], *, is_new: bool = False, receipts: bool = True
) -> None:
    """Compares all keys on all replicas. Then writes, which must replace the stored values."""
    isolation.wait_until_met(client)
    if not client.verify(timeout=PATIENCE_S).converged:
        raise BrokenError("the replicas differ")
    compare(client, expected["keys"], "all")
    collections = collections_of(expected.get("databases", {}).get("0", {}))
    for prefix in (b"", b"early o", b"late p") if hasattr(client, "keys") else ():
        compare_listing(client, expected["keys"] | collections, prefix)
    for other, own in each_database(client, expected):
        if other.database:
            compare(other, own["keys"], "all")
            compare_listing(other, own["keys"] | collections_of(own), b"")
        stored_types.compare_collections(other, own["collections"])
        stored_streams.compare_streams(other, own.get("streams", {}))
        stored_streams.compare_hyperloglogs(other, own.get("hyperloglogs", {}))
        if receipts:
            stored_types.compare_receipts(other, own["receipts"], "scratch")
    if settings := expected.get("settings"):
        stored_settings.compare_functions(client, settings)
        stored_settings.compare_long_values(client, settings)
        stored_settings.compare_cache(client, settings)
        if not is_new:  # a backup has no settings
            stored_settings.compare_settings(client, settings)
    if expected.get("has field ends"):
        stored_fields.compare(client)
    for node in () if is_new else expected["addresses"]:
        check_status(client, node, expected)
    if hasattr(client, "increment"):
        check_conditions(client, expected["keys"])
    keys = [bytes.fromhex(name) for name in expected["keys"]]
    client.put_many(dict.fromkeys(keys, b"new"))
    if client.get_many(keys, read="all") != [b"new"] * len(keys):
        raise BrokenError("stored values have won against later writes")


def check_conditions(client: "dkv.Client", keys: dict[str, Any]) -> None:
    """Conditional writes accept stored versions, whichever flags their times seem to have."""
    plain = {name: one for name, one in keys.items() if one and b" back " in bytes.fromhex(name)}
    for name, one in {one["version"][0] % 4: (name, one) for name, one in plain.items()}.values():
        key = bytes.fromhex(name)
        client.put(key, b"new", if_version=dkv.Version(*one["version"]))
        if client.get(key, read="all") != b"new":
            raise BrokenError(f"{key!r} has won against a conditional write")


def check_status(client: "dkv.Client", node: str, expected: dict[str, Any]) -> None:
    """The node must run on the stored directory and map, and have found no damage."""
    status = client.status()[node]
    found = status and (store_id(status), status.epoch >= expected["epoch"], status.damaged_records)
    if found != (expected["stores"][node], True, 0) or not status.in_sync:
        raise BrokenError(f"{node} has another store or map, or has found damage: {status}")


@contextlib.contextmanager
def running(top: Path, addresses: dict[str, str]) -> Iterator["dkv.Client"]:
    """Runs these nodes with their stored configuration files."""
    with started(top / "cluster", addresses), connect(list(addresses.values())) as client:
        yield client


def alone(node: str, top: Path, expected: dict[str, Any]) -> None:
    """One node has all keys. Without the others it cannot tell whether a key has expired."""

    def lasting(keys: dict[str, Any]) -> dict[str, Any]:
        return {name: one for name, one in keys.items() if not (one and one["end"])}

    with running(top, {node: expected["addresses"][node]}) as client:
        compare(client, lasting(expected["keys"]), "one")
        for other, own in each_database(client, expected):
            compare(other, lasting(own["keys"]), "one")
            stored_types.compare_names(other, collections_of(own))
        check_status(client, node, expected)


def together(top: Path, expected: dict[str, Any]) -> None:
    """All nodes, as servers."""
    with running(top, expected["addresses"]) as client:
        check_cluster(client, expected)


def from_python(top: Path, expected: dict[str, Any]) -> None:
    """All nodes, as `dkv.Cluster` and `dkv up --directory` start them."""
    nodes = list(expected["addresses"])
    with (
        dkv.Cluster(nodes, 3, directory=top / "cluster") as cluster,
        cluster.client(timeout=PATIENCE_S) as client,
    ):
        check_cluster(client, expected)


def imported(name: str, top: Path, expected: dict[str, Any]) -> None:
    """A backup, in a new cluster."""
    with (
        dkv.Cluster(3, directory=top / "new") as cluster,
        cluster.client(timeout=PATIENCE_S) as client,
    ):
        command(cluster.address("n1"), "import", top / name)
        check_cluster(client, expected, is_new=True, receipts="--receipts" in EXPORTS[name])


def restored(top: Path, expected: dict[str, Any]) -> None:
    """A continuous backup, in a new cluster. It goes through a file, which keeps the versions."""
    url, key = top / "continuous", top / "continuous/key"
    dkv.backup.verify(url, at=dkv.backup.status(url).oldest, identity=key)
    dkv.backup.export(url, top / "backup.dkv", identity=key)
    imported("backup.dkv", top, expected)
    with dkv.Cluster(1) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        dkv.backup.restore(client, url, identity=key)
        stored_settings.compare_settings(client, expected["settings"])
        if expected.get("has field ends"):
            stored_fields.compare(client)
        for other, own in each_database(client, expected):
            stored_types.compare_collections(other, own["collections"])


def crashed(name: str, top: Path, expected: dict[str, Any]) -> None:
    """A cluster that was killed in the middle of transactions."""
    addresses = expected[name]["addresses"]
    with started(top / name, addresses):
        stored_crash.check(partial(connect, list(addresses.values())), expected[name])


def crashed_in_requests(top: Path, expected: dict[str, Any]) -> None:
    """The cluster that was killed during large requests."""
    if not stored_requests.is_halfway(top / "requests"):
        raise BrokenError("the files have no interrupted requests")
    addresses = expected["requests"]["addresses"]
    with started(top / "requests", addresses), connect(list(addresses.values())) as client:
        stored_requests.check(client)


def format_of(backup: Path) -> int:
    """The highest format that a backup names."""
    lines = re.findall(rb'(?:dkv export |\{"format": )(\d+)\}?\n', backup.read_bytes())
    return max(map(int, lines))


def has_large_data(top: Path, expected: dict[str, Any]) -> None:
    """The files themselves have what the other steps are meant to open."""
    for node in expected["addresses"]:
        if lacking := {*stored_log.ROOTS.values()} - stored_log.deep_types(top / "cluster" / node):
            raise BrokenError(f"{node} has no tree with inner pages of the types {lacking}")
    for name, words in EXPORTS.items():
        lowest = 6 if expected.get("settings") else 5 if "--receipts" in words else 4
        if (number := format_of(top / name)) < lowest:
            raise BrokenError(f"{name} has only format {number}")
    left_over = stored_crash.left_over(top / "crashed large", [])["left over"]
    if not all(left_over[stage] for stage in stored_crash.LARGE_STAGES):
        raise BrokenError(f"the crash has left only these transactions: {left_over}")


def is_refused(call: Callable[[], object]) -> bool:
    """Whether the node refuses a call because of the caller."""
    try:
        call()
    except (dkv.errors.PermissionDeniedError, dkv.errors.UnauthenticatedError):
        return True
    return False


def secured(top: Path, expected: dict[str, Any]) -> None:
    """The cluster with TLS: its users keep their passwords and rights, and get no others."""
    expected, files = expected["secured"], top / "secured" / "tls"
    seeds = list(expected["addresses"].values())
    authority = {"authority": files / "authority.pem"}
    reports = authority | {"certificate": files / "reports.pem", "key": files / "reports.key"}
    with started(top / "secured", expected["addresses"]), connect(seeds, tls=files) as operator:
        isolation.wait_until_met(operator)
        with connect_as_web(files) as web:
            own = {name: one for name, one in expected["keys"].items() if b"app:".hex() in name}
            compare(web, own, "all")
            if expected.get("receipts"):
                stored_types.compare_receipts(web, expected["receipts"], "app:scratch")
            web.put("app:1", "new")
            refused = [is_refused(lambda: web.get("secret:1"))]
        with connect(seeds, tls=reports) as reader:
            others = {name: one for name, one in expected["keys"].items() if name not in own}
            compare(reader, others, "all")
            refused.append(is_refused(lambda: reader.put("app:1", "new")))
        guess = partial(connect, seeds[0], tls=authority, user="web", password="a guess")
        refused.append(is_refused(lambda: guess().close()))
        if not all(refused):
            raise BrokenError(f"a user has more rights than before; refused: {refused}")
        for node in expected["addresses"]:
            check_status(operator, node, expected)


def secured_anew(top: Path, expected: dict[str, Any]) -> None:
    """The same with new certificates, which also works when the stored ones have expired."""
    shutil.rmtree(top / "secured" / "tls")
    issue_certificates(top / "secured" / "tls")
    secured(top, expected)


class Step(NamedTuple):
    """One check of an archive."""

    title: str
    run: Callable[[Path, dict[str, Any]], None]
    needs: Collection[str]  # the directories and files at the top of the archive
    is_quick: bool = False  # `make test` has time for only a few


def step_in(
    folder: str, title: str, run: Callable[[Path, Any], None], *, is_quick: bool = False
) -> Step:
    """A check that gets only one folder, and the entry of that name in expected.json."""
    return Step(
        title, lambda top, expected: run(top / folder, expected[folder]), [folder], is_quick
    )


def steps_of(expected: dict[str, Any], names: Collection[str]) -> Iterator[Step]:
    """The checks for an archive whose files have these names."""
    for node in expected["addresses"]:
        yield Step(f"{node} alone", partial(alone, node), ["cluster"])
    yield Step("all nodes", together, ["cluster"], is_quick=True)
    yield Step("dkv.Cluster", from_python, ["cluster"])
    for name in (name for name in EXPORTS if name in names):
        yield Step(f"import {name}", partial(imported, name), [name])
    if "continuous/key" in names:
        yield Step("a continuous backup", restored, ["continuous"])
    if "secured" in expected:
        first, last = expected["secured"]["certificates valid"]
        if first < time.time() < last:
            yield Step("TLS and users", secured, ["secured"])
        yield Step("TLS and users, with new certificates", secured_anew, ["secured"])
    for name, work in CRASHED.items():
        if name in expected:
            yield Step(f"killed during {work}", partial(crashed, name), [name])
    if "requests" in expected:
        yield Step("killed during large requests", crashed_in_requests, ["requests"], is_quick=True)
        yield step_in("machines", "on machines", stored_machines.check, is_quick=True)
    if "moments" in expected:
        yield step_in("moments", "five nodes", stored_moments.check_cluster)
        yield step_in("moments", "restoring each moment", stored_moments.check_restores)
        yield step_in("moments", "continuing the backups", stored_moments.check_continuing)
        yield step_in("deployment", "dkv deploy", stored_deployment.check)
    if "teams" in expected:
        yield step_in("teams", "teams in zones", stored_teams.check_cluster)
        yield step_in("teams", "large hashes and sorted sets", stored_teams.check_large)
        yield step_in("teams", "completing a team", stored_teams.check_completing)
        yield step_in("dumps", "RESTORE", stored_dumps.check)
        yield step_in("retention", "the recorded retention", stored_retention.check)
    if "crashed large" in expected:
        needs = ["cluster", "crashed large", *EXPORTS]
        yield Step("large data in the files", has_large_data, needs)


def check(archive: Path, home: Path, only: str | None) -> int:
    """Runs the checks of one archive, and returns how many have failed."""
    with tarfile.open(archive) as tar:
        files = {one.name: tar.extractfile(one).read() for one in tar if one.isfile()}
    expected = json.loads(files["expected.json"])
    addresses = [*expected["addresses"].values()]
    for name in ("secured", *CRASHED, "requests", "machines", "moments", "teams", "retention"):
        addresses += expected.get(name, {}).get("addresses", {}).values()
    for address in addresses:  # never talk to another program's port
        isolation.reserve(int(address.rpartition(":")[2])).close()
    failures, top = 0, home / "unpacked"
    for title, run, needs, is_quick in steps_of(expected, files):
        if only and is_quick != (only == "quick"):
            continue
        for name in (name for name in files if name.partition("/")[0] in needs):
            (top / name).parent.mkdir(parents=True, exist_ok=True)
            (top / name).write_bytes(files[name])
        try:
            run(top, expected)
            result = "whole"
        except (BrokenError, dkv.Error, redis.RedisError) as error:
            failures += 1
            result = "FAILED: " + " ".join(str(error).replace(f"{top}/", "").split())
        print(f"{archive.name} ({len(expected['keys'])} keys), {title}: {result}", flush=True)
        shutil.rmtree(top)
    return failures


def main() -> int:
    """Makes or checks archives."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("archives", nargs="*", type=Path)
    parser.add_argument("--make", type=Path, metavar="ARCHIVE")
    parser.add_argument("--only", choices=["quick", "others"])
    arguments = parser.parse_args()
    archives = arguments.archives or sorted(Path(__file__).parent.glob("stored-*.tar.xz"))
    if not archives and not arguments.make:
        parser.error("there is no archive")
    isolation.own_network()
    with isolation.scratch() as home:
        if arguments.make:
            make(arguments.make, home)
            return 0
        failures = sum(check(archive, home, arguments.only) for archive in archives)
    print(f"failures: {failures}")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
