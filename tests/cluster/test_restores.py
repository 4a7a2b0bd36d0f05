"""Imports after an accident: what they say, which keys they choose, and what they leave alone."""

import errno
import io
import os
import tempfile

import pytest
from click.testing import CliRunner
from processes import PATIENCE_S

import dkv
from dkv import cli
from dkv._client import encoding
from dkv._client.encoding import Type
from dkv._transfer import _batches, _exports, _large, _storing
from dkv._transfer._exports import RECEIPTS, Record
from dkv._transfer._rows import NEW

LARGE = [b"%0100000d" % i for i in range(12)]
FALLBACK = "dkv: writing to a majority of the replicas from now on: "
KINDS = {
    "string": (["SET", "old"], ["GET"]),
    "empty": (["SET", ""], ["GET"]),
    "hash": (["HSET", "a", 1], ["HGETALL"]),
    "set": (["SADD", "a"], ["SMEMBERS"]),
    "sorted set": (["ZADD", 1.5, "a"], ["ZRANGE", 0, -1, "WITHSCORES"]),
    "list": (["RPUSH", "a", "b"], ["LRANGE", 0, -1]),
    "stream": (["XADD", "1-1", "a", 1], ["XRANGE", "-", "+"]),
    "large list": (["RPUSH", *LARGE], ["LRANGE", 0, -1]),
    "large stream": (["XADD", "1-1", "a", LARGE[0]], ["XRANGE", "-", "+"]),
}
"""For each key, the commands that write and read it."""


@pytest.fixture
def client(cluster3):
    with cluster3.client(timeout=PATIENCE_S) as client:
        client.delete_many(client.keys())
        yield client


@pytest.fixture
def run(cluster3, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(_batches, "PAUSE_S", 0)

    def run(*words, status=0):
        words = [*words, "--connect", cluster3.address("n1"), "--timeout", str(PATIENCE_S)]
        done = CliRunner().invoke(cli.main, words, catch_exceptions=False)
        assert done.exit_code == status, done.output
        return done.output

    return run


def fill(client, *keys):
    for key in keys:
        name, *rest = KINDS[key][0]
        client.command(name, key, *rest)


def contents(client):
    return {key: client.command(name, key, *rest) for key, (_, (name, *rest)) in KINDS.items()}


def test_an_import_that_brings_nothing_back_says_what_to_do(client, run, tmp_path):
    keys = [f"session:{i}" for i in range(20)]
    client.put_many(dict.fromkeys(keys, 1))
    run("export", "backup")
    client.put_many(dict.fromkeys(keys, 2))  # unlike deletions, these are never forgotten
    summary, which, advice = run("import", "backup", "--skipped", "skipped").splitlines()
    assert summary == "0 keys imported; 20 keys skipped" and which.count("session:") == 10
    assert "--restore" in advice and "--missing" in advice
    assert sorted((tmp_path / "skipped").read_text().split()) == sorted(keys)
    assert "overwrite SOURCE" in run("import", "backup", "--skipped", "./backup", status=2)


def test_a_prefix_that_the_keys_have_already_is_noted(client, run):
    client.put("session:1", "a")
    run("export", "backup")
    for options in (["--dry-run"], ["--restore"]):
        said = run("import", "backup", "--prefix", "session:", *options)
        assert 'get it twice: "session:session:1"' in said and "--match" in said
    assert run("import", "backup", "--prefix", "old:") == "1 key imported\n"
    assert sorted(client.keys()) == [b"old:session:1", b"session:1", b"session:session:1"]


@pytest.mark.parametrize("form", [[], ["--json"], ["--csv"]], ids=str)
def test_missing_keys_of_each_kind_come_back_with_their_ends(form, client, run):
    fill(client, *KINDS)
    for key in KINDS:
        client.command("EXPIRE", key, 3600)
    before, ends = contents(client), [client.command("PEXPIRETIME", key) for key in KINDS]
    run("export", "backup", *form)
    client.delete_many(KINDS)
    assert run("import", "backup", "--missing") == "9 keys imported\n"
    assert contents(client) == before
    assert [client.command("PEXPIRETIME", key) for key in KINDS] == ends


def test_keys_that_exist_stay_and_are_named(client, run):
    fill(client, *KINDS)
    run("export", "backup")
    client.delete_many(KINDS)
    stay = [key for key in KINDS if key != "hash"]
    for key in stay:
        client.command("RPUSH", key, "new job")
    said = run("import", "backup", "--missing", "--dry-run")
    assert said.startswith("1 key would be imported; 8 keys would be skipped; nothing was")
    assert said.count(" = ") == 1 and '"hash" = a hash' in said and "hash" not in client
    summary, which = run("import", "backup", "--missing", "--restore").splitlines()
    assert summary == "1 key imported; 8 keys skipped" and "hash" in client
    for key in stay:
        assert f'"{key}"' in which and list(client.list(key)) == [b"new job"]


@pytest.mark.parametrize("key", KINDS)
def test_a_key_that_is_written_after_the_look_stays(key, client, run, monkeypatch):
    fill(client, key)
    run("export", "backup")
    client.delete(key)
    look = _large.absence

    def look_and_write(*arguments, **options):
        if watch := look(*arguments, **options):
            client.command("RPUSH", key, "new job")
        return watch

    monkeypatch.setattr(_large, "absence", look_and_write)
    assert run("import", "backup", "--missing").startswith("0 keys imported; 1 key skipped")
    assert list(client.list(key)) == [b"new job"]


def test_a_large_key_yields_to_a_write_and_survives_a_failure(client, run, monkeypatch):
    fill(client, "large list")
    run("export", "backup")
    add, actions = _large._Load._add, []

    def act_and_add(*arguments):
        if actions:
            actions.pop()()
        add(*arguments)

    def fail():
        raise dkv.UnavailableError("a node is down")

    monkeypatch.setattr(_large._Load, "_add", act_and_add)
    client.delete("large list")
    actions.append(lambda: client.put("large list", "new"))
    assert run("import", "backup", "--missing").startswith("0 keys imported; 1 key skipped")
    assert client["large list"] == b"new"
    client.delete("large list")
    actions.append(fail)
    assert run("import", "backup", "--missing") == f"{FALLBACK}a node is down\n1 key imported\n"
    assert list(client.list("large list")) == LARGE


def test_a_large_key_that_is_deleted_during_its_import_begins_again(client, run, monkeypatch):
    fill(client, "large list")
    run("export", "backup")
    client.delete("large list")
    add, deletions = _large._Load._add, ["large list"]

    def delete_and_add(*arguments):
        if deletions:
            client.delete(deletions.pop())
        add(*arguments)

    monkeypatch.setattr(_large._Load, "_add", delete_and_add)
    assert run("import", "backup", "--missing") == "1 key imported\n"
    assert list(client.list("large list")) == LARGE and not deletions


@pytest.mark.parametrize("writer", ["the import", "another client"])
def test_after_a_timeout_the_value_shows_who_has_written(writer, client, run, monkeypatch):
    fill(client, *KINDS)
    before = contents(client)
    run("export", "backup")
    client.delete_many(KINDS)
    create, late = _storing._create, set(KINDS)

    def create_and_time_out(importer, record, write):
        if (key := record.key.decode()) not in late:
            return create(importer, record, write)
        late.remove(key)
        if writer == "the import":
            create(importer, record, write)
        else:
            client.command("RPUSH", key, "b", "a")
        error = dkv.TimeoutError("no answer")
        error.outcome = "unknown"
        raise error

    monkeypatch.setattr(_storing, "_create", create_and_time_out)
    said = run("import", "backup", "--missing")
    if writer == "the import":
        assert said == f"{FALLBACK}no answer\n{len(KINDS)} keys imported\n"
        assert contents(client) == before
    else:
        assert said.startswith(f"{FALLBACK}no answer\n0 keys imported; {len(KINDS)} keys skipped")


def test_a_sorted_set_that_needs_two_commands_is_created_whole(client, monkeypatch):
    scores = {b"%d" % i: i / 3 for i in range(100)}
    record = Record(b"scores", encoding.encode(Type.ZSET, scores), NEW, 0, Type.ZSET)
    monkeypatch.setattr(_storing, "REQUEST_BYTES", 1000)
    assert _storing.store_missing(client, [record], "all") == [True]
    assert dict(client.sorted_set("scores").items()) == scores


def write_backup(path, *records):
    with path.open("wb") as file:
        _exports.write_compact(records, file.write, lowest=_exports.RECEIPTS_FORMAT)


def test_an_expired_key_of_the_backup_does_not_end_one_that_exists(client, run, tmp_path):
    client.put("lock", "held")
    write_backup(tmp_path / "backup", Record(b"lock", b"", dkv.Version(1, 1), 1_700_000_000_000))
    assert "1 key had already expired" in run("import", "backup", "--missing", "--restore")
    assert client["lock"] == b"held"


def test_of_a_repeated_missing_key_the_first_value_stays(client, run, tmp_path):
    (tmp_path / "table").write_text("key,value\na,1\na,2\n")
    assert "the first stays" in run("import", "table", "--missing", "--ttl", "1h")
    assert client["a"] == b"1" and client.ttl("a")


def test_a_pattern_chooses_keys_by_their_names_in_the_source(client, run, tmp_path):
    version = client.put("stamp", "").version
    records = [Record(key, b"", version) for key in (b"a:1", b"a:2", b"a:*", b"b:1")]
    write_backup(tmp_path / "backup", *records, Record(b"r:1", b"", version, 1 << 47, 0, RECEIPTS))
    assert run("import", "backup", "--match", "?:[^2*]", "--dry-run").startswith("2 keys would")
    said = run("import", "backup", "--match", r"a:\*", "--prefix", "b:")
    assert said.startswith("1 key imported\n") and "receipts are left out" in said
    assert "must match whole keys" in run("import", "backup", "--match", "a:")
    assert sorted(client.keys()) == [b"b:a:*", b"stamp"]


class FullFile(io.BytesIO):
    def write(self, data):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


@pytest.mark.parametrize("command", ["export", "import"])
def test_trouble_with_the_temporary_directory_is_named(command, client, run, tmp_path, monkeypatch):
    fill(client, "large list")
    run("export", "backup")
    size = (tmp_path / "backup").stat().st_size
    monkeypatch.setattr(tempfile, "_candidate_tempdir_list", lambda: [tmp_path / "absent"])
    monkeypatch.setattr(tempfile, "tempdir", None)
    said = run(command, "backup", status=5)
    assert "no temporary directory" in said and "set TMPDIR" in said
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    monkeypatch.setattr(tempfile, "TemporaryFile", lambda **_: FullFile())
    said = run(command, "backup", status=5)
    assert f"{tmp_path} cannot take it: No space left" in said and "set TMPDIR" in said
    assert [path.stat().st_size for path in tmp_path.iterdir()] == [size]
