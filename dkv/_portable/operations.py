"""The flights of reads and writes, for the blocking client and that for asyncio.

The methods check and copy their arguments at once. An operation outside its limits fails when it
runs, so that the others of the same call go on.
"""

from collections.abc import Callable
from typing import Any

from dkv import errors
from dkv._client.proposals import packed_conditions
from dkv._portable import commands
from dkv._portable.arguments import bytes_of
from dkv._portable.exchange import Flight
from dkv._portable.pacing import Bulk, in_order, paced
from dkv._portable.proto import Message
from dkv._portable.session import Request, Session, version_in
from dkv._portable.tables import C
from dkv.results import GetResult, PutResult
from dkv.version import Version

GET, PUT, DELETE, INCREMENT = 1, 2, 3, 4
VALUE, DETAILED, TTL, RECORD = range(4)


def _written(reply: Message) -> PutResult:
    return PutResult(version_in(reply), tuple(reply.get("replicas", ())))


_FRESH = 101  # as a level, see dkv/_client/calls.py
_FORMS: dict[int, Callable[[Message], Any]] = {
    VALUE: lambda reply: reply.get("value", b""),
    DETAILED: lambda reply: GetResult(reply.get("value", b""), *_written(reply)),
    TTL: lambda reply: reply.get("ttl_ms", 0) / 1000 if "expires_ms" in reply else None,
    RECORD: lambda reply: (
        reply.get("value", b""),
        version_in(reply),
        reply.get("expires_ms", 0),
        reply.get("type", 0),
    ),
}


def _version(hlc: int, origin: int) -> Message | None:
    return {"hlc": hlc, "origin": origin} if hlc or origin else None


def _news(reply: Message) -> Any:
    if not reply.get("changed"):
        return None
    state = reply.get("state", {})
    value = reply.get("value", b"") if reply.get("present") else None
    return value, reply.get("type", 0), (*version_in(state), state.get("digest", 0), True)


def _beyond_limits(request: Request) -> str:
    """Nodes check the rest of dkv_request_check."""
    fields = request.fields
    packed = len(fields.get("packed_commands", b"")) + len(fields.get("packed_conditions", b""))
    if fields.get("key") == b"":
        return f"the key is empty; it must have 1 to {C['KEY_MAX']:,} bytes"
    for what, size, most, advice in (
        ("the key has", len(request.key), C["KEY_MAX"], ""),
        ("the id has", len(fields.get("id", b"")), 256, ""),
        (
            "the value has",
            len(fields.get("value", b"")),
            C["VALUE_MAX"],
            "; a Redis client can SET up to 64 MiB",
        ),
        (
            "the commands have",
            packed,
            2 * C["VALUE_MAX"],
            ": split them, and send fewer items at once",
        ),
    ):
        if size > most:
            return f"{what} {size:,} bytes; at most {most:,}{advice}"
    return ""


def or_default(flight: Flight, default: Any) -> Flight:
    """For a key that does not exist, the result is `default`."""
    try:
        return (yield from flight)
    except errors.NotFoundError:
        return default


class Operations:
    """Those of one database. dkv/_net.pyi describes the arguments.

    With `bulk`, they all belong to this call.
    """

    def __init__(self, session: Session, database: int, bulk: Bulk | None = None) -> None:
        self.session, self.database, self._bulk = session, database, bulk

    def _flight(self, request: Request, ms: int) -> Flight:
        if why := _beyond_limits(request):
            outcome: Any = "not applied" if request.has_outcome else None
            raise errors.InvalidArgumentError(why, outcome=outcome)
        return (yield from paced(self.session, request, ms, self._bulk))

    def _of_key(self, kind: str, key: Any, fields: Message, convert: Any, writes: bool) -> Request:
        key = bytes_of(key, "a key")
        if "value" in fields:
            fields["value"] = bytes_of(fields["value"], "a value")
        return Request(kind, fields | {"key": key}, key, self.database, convert, writes)

    def get(self, key: Any, level: int, ms: int, form: int) -> Flight:
        """A read."""
        takes_any = form in (TTL, RECORD)
        fields = {"level": level, "any_type": takes_any, "any_size": takes_any}
        if level == _FRESH:
            fields |= {"level": 1, "fresh": True}
        return self._flight(self._of_key("get", key, fields, _FORMS[form], False), ms)

    def write(self, op: int, key: Any, value: Any, asked: Any, level: int, ms: int) -> Flight:
        """`asked` is a dkv.updates.Condition."""
        condition, hlc, origin, by, ttl_ms, keeps_value, keeps_end = asked
        fields = {"level": level, "condition": condition, "if_version": _version(hlc, origin)}
        convert: Any = _written
        if op == PUT:
            fields |= {"value": b"" if value is None and condition else value, "ttl_ms": ttl_ms}
            fields |= {"keeps_value": keeps_value, "keeps_end": keeps_end}
        elif op == INCREMENT:
            fields, convert = {"level": level, "by": by}, lambda reply: reply.get("number", 0)
        kind = {PUT: "put", DELETE: "delete", INCREMENT: "increment"}[op]
        return self._flight(self._of_key(kind, key, fields, convert, True), ms)

    def plain(self, op: int, key: Any, value: Any, level: int, ms: int, ttl_ms: int = 0) -> Flight:
        """A put or a delete without a condition."""
        return self.write(op, key, value, (0, 0, 0, 0, ttl_ms, False, False), level, ms)

    def copy(self, key: bytes, value: bytes, record: Any, level: int, ms: int) -> Flight:
        """A put that keeps the version, end and type of an earlier write."""
        version, kind = Version(*record[:2]), record[3] if len(record) > 3 else 0
        fields = {"level": level, "value": value, "expires_ms": record[2], "type": kind}
        request = self._of_key("typed_put" if kind else "put", key, fields, _written, True)
        if any(version):
            request = request._replace(copies=version, convert=lambda r: not r.get("has_newer"))
        return self._flight(request, ms)

    def many(
        self, op: int, keys: Any, values: Any, level: int, ms: int, ttls: Any, began_ns: int = 0
    ) -> Any:
        """The flights for some keys, and their number. `began_ns`: their call is older."""
        keys = [bytes_of(key, "a key") for key in keys]
        values = [bytes_of(value, "a value") for value in values or ()]
        ops = Operations(self.session, self.database, Bulk(began_ns / 1e9))

        def flight(i: int) -> Flight:
            if op == GET:
                return or_default(ops.get(keys[i], level, ms, VALUE), None)
            return ops.plain(op, keys[i], values and values[i], level, ms, ttls[i] if ttls else 0)

        flights = in_order(keys, flight) if op == PUT else map(flight, range(len(keys)))
        return flights, len(keys)

    def command(self, key: Any, listed: Any, level: int, ms: int, options: Any = None) -> Flight:
        """Commands on one key."""
        awaits_all, (hlc, origin, since, was_present) = options or (False, (0, 0, 0, False))
        watch = {"version": _version(hlc, origin), "since": since, "was_present": was_present}

        def convert(reply: Message) -> Any:
            answers, new = (
                commands.answers(reply.get("packed_answers", b"")),
                reply.get("watch", {}),
            )
            state = (*version_in(new), new.get("since", 0), "was_present" in new)
            return (answers, state) if options else answers

        fields = {"level": level, "packed_commands": commands.packed(listed)}
        fields |= {"awaits_all": awaits_all, "watch": watch if any(watch.values()) else None}
        writes = commands.may_write(listed)
        return self._flight(self._of_key("command", key, fields, convert, writes), ms)

    def transaction(self, proposal: Any, level: int, ms: int, awaits_all: bool) -> Flight:
        """`proposal` is a dkv._client.requests.Proposal."""
        keys = commands.command_keys(proposal.commands, self.database)[0]
        keys += ((self.database, key) for _, key, _, _ in proposal.conditions)
        fields = {
            "packed_conditions": packed_conditions(proposal.conditions, self.database),
            "packed_commands": commands.packed(proposal.commands),
            "id": proposal.id,
            "id_ttl_ms": proposal.ttl_ms,
            "conflicts": proposal.conflicts,
            "strict": proposal.is_strict,
            "database": self.database,
            "level": level,
            "awaits_all": awaits_all,
            "wants_previous": True,
        }

        def convert(reply: Message) -> Any:
            return commands.answers(reply.get("packed_answers", b"")), "is_repeated" in reply

        database, key = min(keys, default=(0, b""))
        writes = commands.may_write(proposal.commands) or bool(proposal.id and proposal.commands)
        return self._flight(Request("transaction", fields, key, database, convert, writes), ms)

    def wait(self, key: bytes, options: Any) -> Flight:
        """A waiting read; see dkv._client.waiting.Options."""
        (hlc, origin, digest, is_known), omits_value, ms = options
        known = {"version": _version(hlc, origin), "digest": digest} if is_known else None
        fields = {"known": known, "omits_value": omits_value, "any_size": True}
        return self._flight(self._of_key("wait", key, fields, _news, False), ms)
