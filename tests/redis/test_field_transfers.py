"""The expiry times of hash fields survive exports, backups, and the ways from and to Redis."""

import json
from types import SimpleNamespace

import pytest
import real_redis
import redis
from archives import command, save
from processes import wait_until
from redis_clients import connect

from dkv import backup
from dkv._transfer import _from_redis, _mirror
from dkv._transfer._destination import Destination
from dkv._transfer._exports import Record
from dkv._transfer._parts import EXPIRING_HASH, Parts
from dkv._transfer._rows import NEW, now_ms

pytestmark = pytest.mark.slow

LATE_MS = 4_000_000_000_000
HOUR_MS = 3_600_000


def fill(server):
    server.hset("mixed", mapping={"stays": 1, b"\xff": b"\0", "gone": 3})
    server.hpexpireat("mixed", LATE_MS, b"\xff")
    for key, own_ms in ("all", 0), ("outlasts", LATE_MS + HOUR_MS), ("first", LATE_MS - HOUR_MS):
        server.hset(key, "f", "v")
        server.hpexpireat(key, LATE_MS, "f")
        if own_ms:
            server.pexpireat(key, own_ms)
    server.hset("large", mapping=dict.fromkeys(range(3000), "v") | {7: "long" * 300_000})
    for rest in range(4):
        server.hpexpireat("large", LATE_MS + rest * HOUR_MS, *range(rest, 3000, 5))
    server.hset("plain", "f", "v")
    server.hpexpire("mixed", 1, "gone")
    wait_until(lambda: server.hlen("mixed") == 2, "a field expires")


def content(server, unit_ms=1):
    found = {}
    for key in server.scan_iter():
        fields = dict(sorted(server.hgetall(key).items()))
        ends = [server.pexpiretime(key), *server.hpexpiretime(key, *fields)]
        found[key] = hash(tuple(fields.items())), [round(end / unit_ms) for end in ends]
    return found


@pytest.fixture
def client(cluster3):
    with connect(cluster3, decode_responses=False) as client:
        client.flushall()
        yield client


def run(cluster, *words):
    status, output = command(cluster, *map(str, words))
    assert status == 0, output
    return output


@pytest.mark.parametrize("name", ["all.dkv", "all.jsonl", "all.csv"])
def test_exports(name, client, cluster3, tmp_path):
    fill(client)
    before = content(client)
    run(cluster3, "export", tmp_path / name)
    client.flushall()
    run(cluster3, "import", tmp_path / name, "--restore")
    assert content(client) == before and len(before) == 6


def test_continuous_backups(client, client3, tmp_path):
    fill(client)
    before = content(client)
    save(client3, tmp_path)
    with backup.open(tmp_path) as moment:
        assert moment.read("mixed") == {b"stays": b"1", b"\xff": b"\0"}
    client.delete("large", "all")
    client.persist("outlasts")
    client.hpexpireat("mixed", LATE_MS + 1, b"\xff")
    backup.restore(client3, tmp_path, rewind=True, confirm=True)
    assert content(client) == before
    assert not backup.restore(client3, tmp_path, rewind=True, dry_run=True).replaced


@real_redis.needs_7_4
@pytest.mark.parametrize("scans", [False, True])
def test_from_redis_and_back(scans, client, cluster3, tmp_path, monkeypatch):
    if scans:
        monkeypatch.setattr(_from_redis, "ITEMS_MAX", 0)
    with (
        real_redis.running(tmp_path, server=real_redis.REDIS_7_4) as port,
        redis.Redis("127.0.0.1", port) as real,
    ):
        fill(real)
        run(cluster3, "import", f"redis://127.0.0.1:{port}")
        assert content(client, HOUR_MS) == content(real, HOUR_MS)
        real.flushall()
        run(cluster3, "export", f"redis://127.0.0.1:{port}")
        assert content(real) == content(client)


@real_redis.needs_7_4
def test_an_older_redis_gets_no_field_that_it_would_keep(client, cluster3, tmp_path):
    client.hsetex("h", "f", 1, ex=3600)
    older = "--rename-command", "HPTTL", ""
    with (
        real_redis.running(tmp_path, *older, server=real_redis.REDIS_7_4) as port,
        redis.Redis("127.0.0.1", port) as real,
    ):
        status, output = command(cluster3, "export", f"redis://127.0.0.1:{port}")
        assert status and "Redis 7.4, Valkey 9 or later" in output and not real.dbsize()


def test_a_dkv_with_an_unfinished_upgrade_is_like_an_older_redis(client, cluster3, level_3):
    url = f"redis://{level_3.plain_address('n1')}"
    with connect(level_3) as older:
        older.flushall()
        older.hset("h", "f", 1)
        run(cluster3, "import", url)
        assert client.hexpire("h", 3600, "f") == [1]
        older.flushall()
        status, output = command(cluster3, "export", url)
        assert status and "for ever" in output and not older.exists("h")


@pytest.fixture
def mirror(client3):
    to = Destination(lambda _: client3, "all", print)
    return _mirror.Mirror(SimpleNamespace(databases=[0]), to, 0, b"", None)


def test_a_last_field_that_expires_first_in_redis_is_no_late_write(client, mirror, monkeypatch):
    client.hsetex("h", "f", 1, pxat=LATE_MS)
    assert not mirror.is_ending(0, b"h")
    monkeypatch.setattr(_mirror, "now_ms", lambda: LATE_MS - 1)
    assert mirror.is_ending(0, b"h")
    client.hset("h", "stays", 1)
    assert not mirror.is_ending(0, b"h")


def test_a_last_field_that_expires_in_transit_is_no_sign_of_a_wrong_clock(client, mirror):
    parts = Parts.of(EXPIRING_HASH, [(b"f", b"v", now_ms() - 1000)])
    mirror.store([Record(b"h", b"", NEW, LATE_MS, EXPIRING_HASH, 0, parts)])
    assert not client.exists("h")


def test_files_that_people_write(client, cluster3, tmp_path):
    def load(items):
        file = tmp_path / "one.jsonl"
        file.write_text(json.dumps({"key": "h", "type": "hash_with_ttls", "items": items}))
        return command(cluster3, "import", str(file))

    for wrong in {}, {"f": "v"}, {"f": ["v", -1]}, {"f": ["v", 2**48]}, {"f": [None, 1]}:
        status, output = load(wrong)
        assert status and "milliseconds since 1970 or null" in output
    assert "expired" in load({"f": ["v", 1_600_000_000_000]})[1] and not client.exists("h")
    assert load({"f": ["v", 1_600_000_000_000], "g": [1, None], "h": ["", LATE_MS]})[0] == 0
    assert client.hpexpiretime("h", "f", "g", "h") == [-2, -1, LATE_MS]
    assert json.loads(run(cluster3, "get", "h")) == {"type": "hash", "items": {"g": "1", "h": ""}}


def test_a_client_that_would_lose_the_expiry_times_is_refused(client):
    client.hsetex("h", "f", 1, ex=3600)
    *_, handle = client.execute_command("DKV.DUMP", "h")
    with pytest.raises(redis.ResponseError, match="has fields that expire"):
        client.execute_command("DKV.DUMP", "h", handle, 0, 0)
