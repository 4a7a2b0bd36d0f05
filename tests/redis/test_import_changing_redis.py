"""`dkv import` with an imitation of Redis that restarts, fails over, or lets hash fields expire."""

import contextlib
import socketserver
import threading

import pytest
import redis

from dkv import errors
from dkv._transfer import _from_redis, _storing
from dkv._transfer._parts import items_in
from dkv._transfer._rows import Reading

HASHES = {b"one": [b"name", b"Ada", b"code", b"1234"], b"two": [b"code", b"5"]}


def encoded(answer):
    if isinstance(answer, Exception):
        return f"-{answer}\r\n".encode()
    if isinstance(answer, int):
        return b":%d\r\n" % answer
    if isinstance(answer, list):
        return b"*%d\r\n" % len(answer) + b"".join(map(encoded, answer))
    return b"$%d\r\n%s\r\n" % (len(answer), answer)


class Session(socketserver.StreamRequestHandler):
    def handle(self):
        with contextlib.suppress(OSError):
            while line := self.rfile.readline():
                name, *words = (self.word() for _ in range(int(line[1:])))
                if self.server.cuts:
                    self.server.cuts = False
                    return
                self.wfile.write(encoded(self.server.answer(name.decode(), words)))

    def word(self):
        return self.rfile.read(int(self.rfile.readline()[1:]) + 2)[:-2]


class Imitation(socketserver.ThreadingTCPServer):
    """Has HASHES, and lists one of them in each page."""

    daemon_threads = True

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Session)
        self.url = f"redis://127.0.0.1:{self.server_address[1]}"
        self.info = {"run_id": "first", "role": "master", "db0": "keys=2"}
        self.cuts = False
        """Whether the next command ends its connection."""

        self.code_ttl = -1
        """What HPTTL answers for the field "code"."""

    def answer(self, name, words):
        match name:
            case "INFO":
                return "".join(f"{key}:{value}\r\n" for key, value in self.info.items()).encode()
            case "SCAN":
                return [b"1", [b"one"]] if words[0] == b"0" else [b"0", [b"two"]]
            case "HGETALL":
                return HASHES[words[0]]
            case "HPTTL" if isinstance(self.code_ttl, Exception):
                return self.code_ttl
            case "HPTTL":
                return [self.code_ttl if field == b"code" else -1 for field in words[3:]]
        fixed = {"PING": b"PONG", "TYPE": b"hash", "DBSIZE": 2, "HLEN": 2, "PTTL": -1}
        return fixed.get(name, b"OK")


@pytest.fixture
def server(monkeypatch):
    monkeypatch.delenv("REDISCLI_AUTH", raising=False)
    with Imitation() as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        yield server
        server.shutdown()


@pytest.mark.slow
@pytest.mark.parametrize("options", ["", "?retry_on_timeout=True&health_check_interval=1"])
@pytest.mark.parametrize("cuts", [True, False], ids=["directly", "behind a proxy"])
@pytest.mark.parametrize("change", [{"run_id": "second"}, {"role": "slave"}], ids=str)
@pytest.mark.parametrize("pages", [1, 2])
def test_a_restart_or_a_failover_ends_the_import(pages, change, cuts, options, server):
    with _from_redis.opened(server.url + options, 60, Reading()) as source:
        records = source.records()
        for _ in range(pages):
            next(records)
        server.info |= change
        server.cuts = cuts
        with pytest.raises(errors.UnavailableError, match="has restarted or failed over"):
            next(records)


@pytest.mark.parametrize(
    ("down_s", "syncs", "said"),
    [(-1, 0, "never synchronised"), (1_700_000_000, 0, "never synchronised"), (5, 1, "copying")],
)
def test_a_replica_that_may_lack_keys_ends_the_import(down_s, syncs, said, server):
    server.info |= {"role": "slave", "master_link_status": "up"}
    with _from_redis.opened(server.url, 60, Reading()) as source:
        server.info |= {"master_link_status": "down", "master_sync_in_progress": syncs}
        server.info["master_link_down_since_seconds"] = down_s
        with pytest.raises(errors.PreconditionError, match=said):
            list(source.records())


def test_a_replica_must_keep_its_history(server):
    server.info |= {"role": "slave", "master_replid": "first"}
    with _from_redis.opened(server.url, 60, Reading()) as source:
        server.info |= {"master_replid": "promoted", "master_replid2": "first"}
        assert len(list(source.records())) == 2
        server.info |= {"master_replid": "restarted", "master_replid2": "0"}
        with pytest.raises(errors.UnavailableError, match="restarted or different primary"):
            list(source.records())


def lasting_fields(record):
    parts = record.parts or [record.value]
    items = (item for part in parts for item in items_in(record.type, part))
    return sorted(name for name, _, *end in items if not any(end))


ALL = {b"one": [b"code", b"name"], b"two": [b"code"]}


@pytest.mark.parametrize(
    ("code_ttl", "fields", "reason"),
    [
        (-1, ALL, None),
        (redis.ResponseError("ERR unknown command 'HPTTL'"), ALL, None),
        (redis.ResponseError("not supported: dkv has no fields that expire"), ALL, None),
        (-2, {b"one": [b"name"]}, None),  # it has expired between two commands
        (0, {b"one": [b"name"], b"two": []}, None),
        (60, {b"one": [b"name"], b"two": []}, None),
        (redis.ResponseError("NOPERM this user may not"), {}, "that Redis did not return"),
    ],
)
def test_no_field_that_expires_becomes_permanent(code_ttl, fields, reason, server):
    server.code_ttl = code_ttl
    with _from_redis.opened(server.url, 60, Reading()) as source:
        read = {one.key: lasting_fields(one) for one in source.records()}
    assert read == fields
    refusals = list(source.left_out.lines())
    assert refusals[0].startswith(f"2 {reason}") if reason else not refusals


def test_an_entry_that_xnack_has_released_can_be_claimed_at_once(server, client3, monkeypatch):
    """Redis 8.8 shows it without a consumer, and with the idle time -1."""
    entries = [[b"1-0", [b"f", b"v"]], [b"2-0", [b"f", b"v"]]]
    answers = {
        "SCAN": [b"0", [b"jobs"]],
        "TYPE": b"stream",
        "XLEN": 2,
        "XRANGE": entries,
        "XPENDING": [[b"1-0", b"", -1, 1], [b"2-0", b"busy", 5, 1]],
        b"GROUPS": [[b"name", b"g", b"last-delivered-id", b"2-0", b"entries-read", 2]],
        b"CONSUMERS": [[b"name", b"busy", b"idle", 5]],
        b"STREAM": [b"last-generated-id", b"2-0"],
    }
    usual = server.answer

    def answer(name, words):
        if name == "XPENDING" and b"-" not in words:
            return []
        return answers.get(words[0] if name == "XINFO" else name) or usual(name, words)

    monkeypatch.setattr(server, "answer", answer)
    with _from_redis.opened(server.url, 60, Reading()) as source:
        assert _storing.store(client3, list(source.records()), "all", as_new=True) == [True]
    assert client3.command("XAUTOCLAIM", "jobs", "g", "next", 3_600_000, 0)[1] == entries[:1]
