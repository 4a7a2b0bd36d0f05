"""`dkv restore` brings back exactly a moment, and touches nothing outside its scope."""

import os
import pty
import subprocess
import sys
import time

import pytest
import redis_clients
from archives import command, save
from processes import PATIENCE_S, command_environment, wait_until

import dkv
from dkv import backup
from dkv._backup import planning, restoring
from dkv._backup.history import as_time
from dkv._backup.state import State
from dkv._transfer import _destination, _large

WAYS = ("rewind", "new cluster", "missing", "file", "read")
LIBRARY = "#!lua name=%s\nredis.register_function('%s', function() return %d end)"


def fill(cluster, size):
    for database in (0, 15):
        with redis_clients.connect(cluster, db=database) as r:
            for count in (3, size):
                names = [f"{n:0100}" for n in range(count)]
                r.set(f"string {count}", "".join(names), ex=10_000)
                r.rpush(f"list {count}", *names)
                r.sadd(f"set {count}", *names)
                r.hset(f"hash {count}", mapping=dict.fromkeys(names, database))
                r.zadd(f"zset {count}", {name: -n / 3 for n, name in enumerate(names)})
                r.expire(f"hash {count}", 10_000)
            r.set(b"\xff\n\0", b"")
            r.rpush("long item", "x" * 100 * size, "short")
            for n in range(5):
                r.xadd("stream", {"n": n})
            r.xgroup_create("stream", "group", 0)
            r.xreadgroup("group", "worker", {"stream": ">"}, 2)
        size = 4


def everything(cluster):
    """The value and expiry time of each key, and the groups of the streams."""
    found = {}
    for database in (0, 15):
        with (
            cluster.client(database=database, timeout=PATIENCE_S) as client,
            client.snapshot() as now,
            redis_clients.connect(cluster, db=database) as r,
        ):
            for key in r.execute_command("KEYS", "*", NEVER_DECODE=True):
                groups = key == b"stream" and (r.xinfo_groups(key), r.xpending(key, "group"))
                found[database, key] = now.read(key), r.pexpiretime(key), groups
    return found


@pytest.mark.parametrize(
    ("way", "size"),
    [
        (WAYS[0], 200),
        *(pytest.param(way, 200, marks=pytest.mark.slow) for way in WAYS[1:]),
        *(pytest.param(way, 12_000, marks=pytest.mark.slow) for way in WAYS[:1]),
        *(pytest.param(way, 12_000, marks=pytest.mark.release) for way in WAYS[1:]),
    ],
)
def test_all_types_come_back(cluster3, client, r, url, tmp_path, way, size):
    fill(cluster3, size)
    save(client, url)
    r.lpop(f"list {size}", 50)
    r.setrange(f"string {size}", 16_380, "in two chunks")
    r.delete("set 3")
    at, wanted = save(client, url), everything(cluster3)
    r.flushall()
    if way == "read":
        with backup.open(url) as moment:
            assert {key: moment.read(key) for key in moment} == {
                key: value for (database, key), (value, *_) in wanted.items() if not database
            }
            assert moment.get("set 3", None) is None
            with pytest.raises(dkv.WrongTypeError):
                moment.get(f"list {size}")
    elif way in ("rewind", "missing"):
        if way == "rewind":
            fill(cluster3, 7)
            r.mset({"list 3": "another type", f"zset {size}": "too"})
        save(client, url)
        backup.restore(client, url, at=at, confirm=True, **{way: True})
        assert everything(cluster3) == wanted
        again = backup.restore(client, url, at=at, dry_run=True, **{way: True})
        assert (again.created, again.replaced, again.deleted) == (0, 0, 0)
    else:
        with dkv.Cluster(1) as new:
            if way == "file":
                assert command(None, "restore", url, "--to", tmp_path / "f")[0] == 0
                assert "--yes" in command(None, "restore", url, "--to", tmp_path / "f")[1]
                assert command(new, "import", tmp_path / "f")[0] == 0
            else:
                assert command(new, "restore", url)[0] == 0
            assert everything(new) == wanted


def test_a_rewind_notices_the_smallest_change_but_spares_an_equal_value(client, r, url):
    changes = [
        "PEXPIRE string 1000000",
        "LSET list 2500 2501",
        "ZINCRBY zset 0.5 2500",
        "XSETID last 9-0",
        "XGROUP SETID group g 0",
        "XCLAIM pending g worker 0 1-0 RETRYCOUNT 7",
    ]
    r.mset({"string": 1, "equal": 1})
    r.rpush("list", *range(5000))
    r.zadd("zset", {n: n for n in range(5000)})
    for key in ("last", "group", "pending"):
        r.xadd(key, {"n": 1}, "1-0")
        r.xgroup_create(key, "g", 0)
        r.xreadgroup("g", "worker", {key: ">"})
    save(client, url)
    for change in (*changes, "SET equal 1"):
        r.execute_command(*change.split())
    assert backup.restore(client, url, rewind=True, confirm=True).replaced == len(changes)
    assert not backup.restore(client, url, rewind=True).destructive


@pytest.fixture
def mistake(client, url):
    """Since the moment, one key of each group was changed, one deleted and one created."""
    client.put_many({f"{a}:{b}": "old" for a in "ab" for b in ("same", "changed", "deleted")})
    save(client, url)
    before = dict(client.scan())
    client.put_many({f"{a}:{b}": "new" for a in "ab" for b in ("changed", "created")})
    client.delete_many(["a:deleted", "b:deleted"])
    return before, dict(client.scan())


def test_nothing_is_replaced_without_confirmation(cluster3, client, url, mistake):
    before, after = mistake
    numbers = "keys to create 2 keys to replace 2 keys to delete 2"
    for options, status, text in (
        ([], 5, "is not empty"),
        (["--yes"], 5, "is not empty"),
        (["--match", "a:*"], 5, "selection is not empty"),
        (["--match", "a:"], 0, "no matching key"),
        (["--rewind"], 2, numbers),
        (["--rewind", "--dry-run", "--yes"], 0, numbers),
    ):
        done = command(cluster3, "restore", url, *options)
        assert done[0] == status and text in done[1]
    for confirm in (False, lambda plan: False):
        with pytest.raises(dkv.CancelledError):
            backup.restore(client, url, rewind=True, confirm=confirm)
    assert dict(client.scan()) == after
    version = client.get_versioned("a:same").version
    assert numbers in command(cluster3, "restore", url, "--rewind", "--yes")[1]
    assert (dict(client.scan()), client.get_versioned("a:same").version) == (before, version)


@pytest.mark.slow
def test_a_terminal_is_asked(cluster3, client, url, mistake):
    for reply, status, wanted in ((b"\n", 5, mistake[1]), (b"y\n", 0, mistake[0])):
        keyboard, terminal = pty.openpty()
        os.write(keyboard, reply)
        words = [sys.executable, "-m", "dkv", "restore", url, "--rewind"]
        env = command_environment(cluster3)
        done = subprocess.run(words, stdin=terminal, env=env, capture_output=True)
        os.close(keyboard)
        os.close(terminal)
        assert (done.returncode, dict(client.scan())) == (status, wanted)
        assert b"Restore now? [y/N]" in done.stderr


@pytest.mark.parametrize(("key", "deletions"), [("a:changed", [2]), ("late", [2, 3])])
@pytest.mark.slow
def test_a_write_during_the_question_is_undone_too(client, url, mistake, key, deletions):
    shown = []

    def stop_the_writers(plan):
        if not shown:
            client.put(key, "last write")
        shown.append(plan.deleted)
        time.sleep(restoring.FRESH_S)
        return True

    backup.restore(client, url, rewind=True, confirm=stop_the_writers)
    assert (shown, dict(client.scan())) == (deletions, mistake[0])


def test_a_pattern_limits_a_rewind(client, url, mistake):
    backup.restore(client, url, rewind=True, match="a:*", confirm=True)
    for prefix, wanted in zip((b"a:", b"b:"), mistake, strict=True):
        assert dict(client.scan(prefix)) == {k: v for k, v in wanted.items() if k[:2] == prefix}


def test_a_database_limits_a_rewind(cluster3, client, url, mistake):
    with cluster3.client(database=3) as third:
        for who, options in ((client, {"database": 3}), (third, {})):
            third.put("surplus", 1)
            assert backup.restore(who, url, rewind=True, confirm=True, **options).deleted == 1
            assert (dict(third.scan()), dict(client.scan())) == ({}, mistake[1])


def test_a_prefix_renames_keys_and_limits_a_rewind(client, url, mistake):
    client.put("old:b", "outside the pattern")
    wanted = dict(client.scan()) | {b"old:" + k: b"old" for k in mistake[0] if k[:2] == b"a:"}
    assert backup.restore(client, url, match="a:*", prefix="old:").created == 3
    client.put_many({"old:a:same": "new", "old:a:surplus": "new"})
    backup.restore(client, url, match="a:*", prefix="old:", rewind=True, confirm=True)
    with pytest.raises(dkv.InvalidArgumentError, match="to choose keys, use --match"):
        backup.restore(client, url, prefix="a:", rewind=True, confirm=True)
    assert dict(client.scan()) == wanted


def test_missing_spares_even_a_key_that_is_written_meanwhile(client, url, mistake):
    done = backup.restore(client, url, missing=True, confirm=lambda _: client.put("a:deleted", 1))
    assert dict(client.scan()) == mistake[0] | mistake[1] | {b"a:deleted": b"1"}
    assert done.created == 1 and (0, b"a:deleted") in done.kept


@pytest.mark.slow
def test_another_cluster_needs_its_own_flag_and_its_own_archive(url, mistake):
    with dkv.Cluster(1) as other, other.client() as client:
        client.put("precious", 1)
        assert "--other-cluster" in command(other, "restore", url, "--rewind", "--yes")[1]
        assert "another cluster" in command(other, "backup", "run", url, "--once")[1]
        assert dict(client.scan()) == {b"precious": b"1"}
        command(other, "restore", url, "--rewind", "--yes", "--other-cluster")
        assert dict(client.scan()) == mistake[0]


@pytest.mark.slow
def test_a_key_that_has_expired_since_stays_away_but_can_be_read(client, r, url):
    r.set("before", 1, px=1)
    time.sleep(0.01)
    r.set("made to last", 1, px=3000)
    r.set("since", 1, px=3000)
    ends_ms = {key: r.pexpiretime(key) for key in (b"made to last", b"since")}
    save(client, url)
    r.set("made to last", 2)
    wait_until(lambda: not r.exists("since"), "the key expires")
    done = backup.restore(client, url, rewind=True, confirm=True)
    assert (done.created, done.deleted, r.keys()) == (0, 1, [])
    with backup.open(url) as moment:
        assert {*moment} == {key for key, ms in ends_ms.items() if as_time(ms) > moment.time}


@pytest.mark.parametrize("mode", [[], ["--rewind", "--yes"], ["--missing"]])
@pytest.mark.slow
def test_an_interrupted_restore_resumes_with_its_moment(
    cluster3, client, r, url, monkeypatch, mode
):
    fill(cluster3, 5)
    save(client, url)
    wanted = everything(cluster3)
    r.flushall()

    def interrupt(*_):
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(_large, "AT_ONCE_BYTES", 0)
        patch.setattr(_large._Load, "_add", interrupt)  # leaves half a stream
        assert command(cluster3, "restore", url, *mode)[0] == 130
    assert planning.MARKER in client
    save(client, url)
    assert backup.export(url, "unused", dry_run=True).unfinished == [b"stream"]
    _, text = command(cluster3, "restore", url, "--at", "0s", "--rewind", "--dry-run")
    assert "abandons an unfinished restore" in text and "half-finished restore" in text
    status, text = command(cluster3, "restore", url, *mode)
    assert status == 0 and "resuming an interrupted restore" in text
    assert "abandons" not in text and "half-finished" not in text
    assert everything(cluster3) == wanted


@pytest.mark.slow
def test_only_a_full_rewind_frees_the_ids_of_undone_transactions(url):
    with dkv.Cluster(3) as cluster, cluster.client(timeout=PATIENCE_S) as client:

        def pay(*ids):
            for one in ids:
                client.transaction(lambda tx: tx.put("paid", int(tx.get("paid", 0)) + 1), id=one)
            return int(client.get("paid"))

        pay("before")
        wait_until(lambda: client.verify().converged, "the transaction has unlocked its keys")
        save(client, url)
        assert pay("after") == 2
        backup.restore(client, url, rewind=True, match="*", confirm=True)
        assert pay("after") == 1
        assert backup.restore(client, url, rewind=True, confirm=True).receipts == 1
        assert (pay("before"), pay("after"), pay("after")) == (1, 2, 2)


@pytest.mark.slow
def test_only_a_full_restore_changes_settings_and_functions(url):
    with dkv.Cluster(1) as cluster, cluster.client() as client, redis_clients.connect(cluster) as r:
        r.function_load(LIBRARY % ("kept", "f", 1))
        client.set_cache(2, "8MiB", volatile=True)
        at, before = save(client, url), State.of(client)
        r.function_load(LIBRARY % ("kept", "f", 2), replace=True)
        r.function_load(LIBRARY % ("later", "g", 3))
        client.set_cache(3, "1MiB")
        save(client, url)
        after = State.of(client)
        for scope in ({"match": "*"}, {"database": 0}, {"prefix": "x"}):
            backup.restore(client, url, at=at, rewind=True, **scope)
        backup.restore(client, url, at=at, missing=True)
        with pytest.raises(dkv.CancelledError, match="cache-3 from '1048576' to '0'"):
            backup.restore(client, url, at=at, rewind=True)
        assert State.of(client) == after
        backup.restore(client, url, at=at, rewind=True, confirm=True)
        assert (State.of(client), r.fcall("f", 0)) == (before, 1)
    with dkv.Cluster(1) as new, new.client() as client:
        backup.restore(client, url)
        assert State.of(client) == after
        assert [one.volatile for one in client.caches()] == [True, False]


@pytest.mark.slow
def test_backup_and_rewind_with_tls_while_a_node_is_down(url):
    with dkv.Cluster(3, tls=True) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        with cluster.client(database=1, write="quorum", timeout=PATIENCE_S) as other:
            cluster.kill("n1")
            other.put("kept", 1)
            save(client, url)
            other.put_many({"kept": 2, "surplus": 2})
            phases = []
            note = {"progress": lambda phase, share, keys: phases.append((phase, share))}
            backup.restore(client, url, rewind=True, confirm=True, **note)
            assert dict(other.scan()) == {b"kept": b"1"}
        assert phases[-2:] == [("deleting", 1), ("restoring", 1)]


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["rewind", "missing"])
def test_one_full_disk_does_not_stop_a_restore(cluster3, client, url, mode):
    fill(cluster3, 200)
    save(client, url)
    with dkv.Cluster(3, faults=True) as new, new.client(timeout=PATIENCE_S) as other:
        new.fill_disk("n1")
        backup.restore(other, url, other_cluster=True, **{mode: True})
        assert not backup.restore(other, url, missing=True, dry_run=True).created


def test_a_restore_stops_waiting_for_a_slow_replica(client, monkeypatch):
    monkeypatch.setattr(_destination, "SLOW_S", -1)
    levels = []
    to = _destination.Destination(lambda _: client, None, print, is_urgent=True)
    for _ in range(2):
        to._repeat(lambda some, level: levels.append(level) or some, [True])
    assert levels == ["all", "quorum"]


@pytest.mark.parametrize(
    ("words", "status", "text"),
    [
        ("restore URL --at 1/2/2027T10:00", 2, "is ambiguous"),
        ("restore URL --at 600", 2, "is not a time"),
        ("restore URL --at inf", 2, "is not a time"),
        ("restore URL --missing --rewind", 2, "only one of"),
        ("restore URL --ttl 0", 2, "ttl must be"),
        ("restore URL", 5, "no backup archive"),
        ("restore URL --identity AGE-SECRET-KEY-1HUSH", 2, "name of a file"),
        ("backup run URL --encrypt-to AGE-SECRET-KEY-1HUSH", 2, "public age key"),
        ("backup run s3://user:HUSH@bucket/path", 2, "AWS_SECRET_ACCESS_KEY"),
        ("backup run ftp://user:HUSH@127.0.0.1/path", 2, "not ftp://"),
        ("backup run URL --every 0", 2, "every must be"),
        ("backup run URL --keep 30", 2, "needs a unit"),
        ("backup run /dev/null/archive", 5, "Not a directory"),
    ],
)
def test_bad_input_is_refused_without_showing_secrets(
    cluster3, url, monkeypatch, words, status, text
):
    monkeypatch.setitem(sys.modules, "boto3", None)  # so that no URL reaches a server
    done = command(cluster3, *words.replace("URL", str(url)).split())
    assert done[0] == status and text in done[1] and "HUSH" not in done[1]
    assert not url.exists()


def test_a_missing_library_names_the_extra(monkeypatch):
    monkeypatch.setitem(sys.modules, "boto3", None)
    assert "dkv[backup]" in command(None, "backup", "status", "s3://bucket")[1]
