"""Stands in for dkv._net.Client. dkv/_net.pyi describes its methods."""

import array
import time
from collections.abc import Iterable, Sequence
from typing import Any

from dkv import errors
from dkv._client.cuts import Paths
from dkv._client.routes import Routes
from dkv._portable import proto
from dkv._portable.arguments import is_address, key_of, members_of
from dkv._portable.exchange import Exchange, Flight, Job, Pool
from dkv._portable.operations import (
    DELETE,
    DETAILED,
    GET,
    PUT,
    RECORD,
    TTL,
    VALUE,
    Operations,
)
from dkv._portable.pacing import Bulk
from dkv._portable.proto import Message
from dkv._portable.session import PATIENCE_S, Session, member_in, members_in, version_in
from dkv._portable.tables import C
from dkv.node_program import needs_linux

Ids = tuple[str, ...]

_RECORD = ("key", "value", "version", "expires_ms", "type")
_LISTED = (
    ("key",),
    *(_RECORD[:n] for n in (2, 4, 5)),
    ("key", "type"),
    ("key", "type", "size", "items", "ttl_ms"),
    (*_RECORD, "items"),
)
"""The fields of a listed key in each form."""


def _login(files: Any, user: str | None, password: str | None) -> bytes:
    if user is None and password is None:
        return b""
    if user is None or password is None:
        problem = "a user needs a password, and a password needs a user"
    elif not files[2]:
        problem = "a password is only sent over encrypted connections: use `tls`, too"
    elif not ((user + password).isascii() and (user + password).isprintable()):
        problem = "names and passwords of users consist of printable ASCII characters"
    elif len(user + password) > 1000:
        problem = "the name or the password of the user is too long"
    else:
        return f"{user}\0{password}".encode()
    raise errors.InvalidArgumentError(problem)


def _lacks_members(found: Message, other: Message) -> bool:
    """See csrc/common/ring/map_mark.h."""
    return found["epoch"] + 1 < other["epoch"] and len(found["members"]) < len(other["members"])


def _first_map(session: Session, seeds: list[str], timeout_ms: int) -> tuple[str, Message]:
    """Returns a seed and its map. Waits only briefly for each seed before it asks the next."""
    answers: dict[str, Any] = {}
    exchange, end = Exchange(session.pool), time.monotonic() + timeout_ms / 1000

    def ask(seed: str) -> Flight:
        left_ms = (end - time.monotonic()) * 1000
        try:
            answers[seed] = yield from session.call_at(seed, "KV/Map", b"", "ClusterMap", left_ms)
        except errors.Error as error:
            answers[seed] = error

    def maps() -> dict[str, Message]:
        return {seed: one for seed, one in answers.items() if isinstance(one, dict)}

    for seed in seeds:
        members = next(iter(maps().values()), {}).get("members", ())
        if any(seed in (one.get("address"), one.get("plain")) for one in members):
            continue  # others may belong to another cluster
        exchange.start(Job([ask(seed)], 1, 1))
        until, had_map = min(end, time.monotonic() + PATIENCE_S), bool(members)
        while seed not in answers and time.monotonic() < until and (had_map or not maps()):
            exchange.turn(until - time.monotonic())
    while not maps() and not exchange.is_idle:
        exchange.turn(1)
    exchange.close()
    if not maps():
        refused = all(isinstance(one, errors.UnauthenticatedError) for one in answers.values())
        kind = errors.UnauthenticatedError if refused else errors.UnavailableError
        raise kind("no node answered: " + "; ".join(f"{seed}: {answers[seed]}" for seed in seeds))
    (first, found), *others = maps().items()
    for seed, other in others:
        if any(found.get(name) != other.get(name) for name in ("cluster", "cluster_id")):
            raise errors.InvalidArgumentError(
                f"{first} and {seed} belong to different clusters; name only nodes of one cluster"
            )
        if _lacks_members(found, other):
            first, found = seed, other
    return first, found


def _page(reply: Message, names: Sequence[str]) -> tuple[list[Any], int, int, bool]:
    empty = {"value": b"", "dump": b""}
    rows = [
        tuple(version_in(one) if n == "version" else one.get(n, empty.get(n, 0)) for n in names)
        for one in reply.get("keys", ())
    ]
    keys = rows if len(names) > 1 else [row[0] for row in rows]
    return keys, reply.get("token", 0), reply.get("tag", 0), "last" in reply


class Client:
    """dkv/_client/gevent.py looks for the parameters `timeout_ms`, `keys` and `nodes`."""

    def __init__(
        self, seeds: str, timeout_ms: int, hedge_ms: int, tls: Any, login: Any, database: int = 0
    ) -> None:
        if seeds.startswith(C["REGISTRY_SCHEME"]):
            raise needs_linux("finding nodes through etcd, instead of by their addresses,")
        listed = list(dict.fromkeys(seed.strip(" ") for seed in seeds.split(",")))
        for seed in listed:
            if not is_address(seed):
                raise errors.InvalidArgumentError(
                    f'"{seed:.128}" is not an address of the form host:port, with a port of 1 to '
                    "65,535"
                )
        self.session = Session(Pool(tls, _login(tls, *login)))
        first, found = _first_map(self.session, listed, timeout_ms)
        listed.sort(key=lambda seed: seed != first)
        members = [member_in(one) for one in found["members"]]
        self.session.pool.routes = Routes(listed, found.get("cluster_id", 0), members)
        self.session.use(found)
        self.ops = Operations(self.session, database)
        self._run = self.session.run

    def close(self) -> None:
        self.session.pool.is_closed = True
        self.session.pool.idle.clear()

    def keep_connections(self) -> None:
        self.session.pool.keeps_calls = True

    def cut(self, requests: str, answers: str, /) -> None:
        self.session.pool.cuts.change(Paths(tuple(requests.split()), tuple(answers.split())))

    # ---- keys ----

    def get(self, key: Any, level: int, timeout_ms: int, /) -> Any:
        return self._run(self.ops.get(key, level, timeout_ms, VALUE))

    def get_versioned(self, key: Any, level: int, timeout_ms: int, /) -> Any:
        return self._run(self.ops.get(key, level, timeout_ms, DETAILED))

    def get_record(self, key: Any, level: int, timeout_ms: int, /) -> Any:
        return self._run(self.ops.get(key, level, timeout_ms, RECORD))

    def ttl(self, key: Any, level: int, timeout_ms: int, /) -> Any:
        return self._run(self.ops.get(key, level, timeout_ms, TTL))

    def put(self, key: Any, value: Any, level: int, timeout_ms: int, ttl_ms: int, /) -> Any:
        return self._run(self.ops.plain(PUT, key, value, level, timeout_ms, ttl_ms))

    def delete(self, key: Any, level: int, timeout_ms: int, /) -> Any:
        return self._run(self.ops.plain(DELETE, key, None, level, timeout_ms))

    def write(self, op: int, key: Any, value: Any, asked: Any, level: int, timeout_ms: int) -> Any:
        return self._run(self.ops.write(op, key, value, asked, level, timeout_ms))

    def command(self, key: Any, listed: Any, level: int, timeout_ms: int, *options: Any) -> Any:
        return self._run(self.ops.command(key, listed, level, timeout_ms, *options))

    def cluster_command(self, key: Any, listed: Any, level: int, timeout_ms: int, /) -> Any:
        ops = Operations(self.session, C["DATABASES"])
        return self._run(ops.command(key, listed, level, timeout_ms))

    def transaction(self, proposal: Any, level: int, timeout_ms: int, awaits_all: bool, /) -> Any:
        return self._run(self.ops.transaction(proposal, level, timeout_ms, awaits_all))

    def get_many(self, keys: Any, level: int, timeout_ms: int, /) -> Any:
        return self.session.run_all(*self.ops.many(GET, keys, None, level, timeout_ms, None))

    def put_many(self, keys: Any, values: Any, level: int, timeout_ms: int, ttls: Any, /) -> Any:
        return self.session.run_all(*self.ops.many(PUT, keys, values, level, timeout_ms, ttls))

    def delete_many(self, keys: Any, level: int, timeout_ms: int, /) -> Any:
        return self.session.run_all(*self.ops.many(DELETE, keys, None, level, timeout_ms, None))

    def copy_many(
        self,
        keys: Any,
        values: Any,
        versions: Any,
        level: int,
        timeout_ms: int,
        database: Any = None,
    ) -> Any:
        number = {None: self.ops.database, ...: C["DATABASES"]}.get(database, database)
        ops = Operations(self.session, number, Bulk())
        records = zip(keys, values, versions, strict=True)
        flights = (
            ops.copy(key, value, record, level, timeout_ms) for key, value, record in records
        )
        return self.session.run_all(flights, len(keys))

    def list_keys(
        self,
        node: str,
        token: int,
        tag: int,
        prefix: Any,
        form: int,
        timeout_ms: int,
        database: int | None = None,
        with_gaps: bool = False,
        if_current: bool = False,
    ) -> Any:
        database = self.ops.database if database is None else database
        fields = {"token": token, "tag": tag, "prefix": bytes(prefix), "database": database}
        fields |= {"with_values": "value" in _LISTED[form], "with_sizes": "items" in _LISTED[form]}
        fields |= {"any_type": form in (3, 6), "any_size": form in (3, 6), "one_token": form == 6}
        fields |= {"with_gaps": with_gaps, "if_current": if_current} | self.session.pool.mark
        request = proto.encode("ListKeysRequest", fields)
        method = "KV/ListDatabase" if database else "KV/ListKeys"
        reply = self._run(self.session.call(node, method, request, "ListKeysReply", timeout_ms))
        return *_page(reply, _LISTED[form]), array.array("Q", reply.get("gaps", ())).tobytes()

    def snapshot(
        self,
        nodes: Ids,
        action: int,
        handle: bytes,
        database: int,
        key: bytes,
        token: int,
        tag: int,
        with_values: bool,
        timeout_ms: int,
    ) -> Any:
        fields = {"action": action, "snapshot": handle, "database": database, "key": key}
        fields |= {"token": token, "tag": tag, "with_values": with_values} | self.session.pool.mark
        request = proto.encode("SnapshotRequest", fields)

        def ask(node: str) -> Flight:
            reply = yield from self.session.call(
                node, "KV/Snapshot", request, "ListKeysReply", timeout_ms
            )
            return *_page(reply, (*_RECORD, "dump")), reply.get("snapshot", b"")

        return self.session.run_all(map(ask, nodes), len(nodes))

    # ---- facts ----

    def has_users(self) -> bool:
        self.session.check_open()
        return bool(self.session.view.map["users"])

    def epoch(self) -> int:
        self.session.check_open()
        return self.session.pool.latest_epoch

    def last_seen(self) -> Any:
        self.session.check_open()
        return self.session.last_seen

    def stats(self) -> tuple[int, int, int]:
        self.session.check_open()
        return self.session.reads, 0, self.session.passed_over

    def update(self, node: str, timeout_ms: int, /) -> None:
        self._run(self.session.update(node, timeout_ms))

    def map(self) -> Any:
        if self.epoch() > self.session.view.map["epoch"]:
            self._run(self.session.look())
        view = self.session.view
        found, now = view.map, view.for_reads
        before, after = members_in(view.former), members_in(found)
        old, new = {one.id for one in before}, {one.id for one in after}
        return (
            *(found["cluster"], found["epoch"], now["replication"], members_in(now)),
            found.get("move", 0),
            [one for one in after if one.id not in old],
            [one for one in before if one.id not in new],
            (found["replication"], after),
            [one["id"] for one in found["members"] if one.get("lost")],
            "returns" in found,
            found.get("cluster_id", 0),
        )

    def _ask(self, nodes: Ids, name: str, requests: Iterable[Message], ms: int) -> list[Any]:
        def ask(node: str, fields: Message) -> Flight:
            request = proto.encode(f"{name}Request", fields)
            reply = yield from self.session.call(node, f"Admin/{name}", request, f"{name}Reply", ms)
            return proto.completed(f"{name}Reply", reply)

        return self.session.run_all(map(ask, nodes, requests), len(nodes))

    def status(self, nodes: Ids, timeout_ms: int, /) -> Any:
        return self._ask(nodes, "Status", [{}] * len(nodes), timeout_ms)

    def top(self, nodes: Ids, timeout_ms: int, /) -> Any:
        return self._ask(nodes, "Top", [{}] * len(nodes), timeout_ms)

    def compact(self, nodes: Ids, begin: bool, timeout_ms: int, /) -> Any:
        return self._ask(nodes, "Compact", [{"begin": begin}] * len(nodes), timeout_ms)

    def shares(self, nodes: Ids, firsts: Any, differ: bool, timeout_ms: int, /) -> Any:
        requests = [{"first": first, "differ": differ} for first in firsts]
        return self._ask(nodes, "Shares", requests, timeout_ms)

    def spans(self, nodes: Ids, bounds: bytes, timeout_ms: int, /) -> Any:
        request = {"first": 2**64 - 1, "bounds": array.array("Q", bounds)}
        return self._ask(nodes, "Shares", [request] * len(nodes), timeout_ms)

    def activity(self, nodes: Ids, last_notices: Any, key: Any, timeout_ms: int, /) -> Any:
        name = b"" if key is None else key_of(key)
        requests = [{"key": name, "last_notice": last} for last in last_notices]
        return self._ask(nodes, "Activity", requests, timeout_ms)

    # ---- changes; see csrc/py/net_map.c ----

    def declare_lost(self, nodes: Ids, lost: str, timeout_ms: int, /) -> Any:
        return self._ask(nodes, "DeclareLost", [{"node_id": lost}] * len(nodes), timeout_ms)

    def _tell(self, node: str, name: str, message: str, fields: Message, ms: int) -> None:
        request = proto.encode(message, fields)
        self._run(self.session.call(node, f"Admin/{name}", request, "ChangeReply", ms))

    def lose(self, node: str, lost: str, timeout_ms: int, /) -> None:
        fields = {"node_id": lost, "in_map": True}
        self._tell(node, "DeclareLost", "DeclareLostRequest", fields, timeout_ms)

    def cancel_change(self, node: str, timeout_ms: int, /) -> None:
        self._tell(node, "CancelChange", "CancelChangeRequest", {}, timeout_ms)

    def upgrade(self, node: str, cancels: bool, timeout_ms: int, /) -> None:
        self._tell(node, "Upgrade", "UpgradeRequest", {"cancel": cancels}, timeout_ms)

    def _map_of(self, node: str, ms: int) -> Message:
        found: Message = self._run(self.session.call(node, "KV/Map", b"", "ClusterMap", ms))
        return found | {"now_ms": 0, "users": 0, "takes_tickets": 0}

    def _propose(self, node: str, found: Message, epoch: int, lost: Ids, ms: int) -> None:
        members = [one | {"lost": True} if one["id"] in lost else one for one in found["members"]]
        self._tell(node, "Change", "ClusterMap", found | {"epoch": epoch, "members": members}, ms)

    def change(
        self, node: str, epoch: int, replication: int, members: Any, lost: Ids, timeout_ms: int
    ) -> None:
        wanted = members_of(replication, members)
        found: Message = self._map_of(node, timeout_ms) | {"replication": replication}
        by_id = {one["id"]: one | {"leaves": True} for one in found["members"]}
        for member in wanted:
            if member.id not in by_id:
                by_id[member.id] = {"number": found["numbers"]}
                found["numbers"] += 1
            by_id[member.id] |= member._asdict() | {"leaves": False}
        self._propose(node, found | {"members": by_id.values()}, epoch + 1, lost, timeout_ms)

    def recover(self, node: str, epoch: int, lost: Ids, timeout_ms: int, /) -> None:
        self._propose(node, self._map_of(node, timeout_ms), epoch + 2**32, lost, timeout_ms)
