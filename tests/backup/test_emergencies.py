"""A restore hides no loss, and its advice works exactly as it is printed."""

import json
import os
import re
import shlex
import time

import fake_s3
import pytest
from archives import command, new_key, save
from processes import PATIENCE_S, wait_until

import dkv
from dkv import backup
from dkv._admin import backup_watch
from dkv._backup.history import Census, History, time_text
from dkv._backup.writer import Writer

KEYS = {b"%d" % n: b"v" for n in range(50)}


def printed(pattern, text):
    """The words of a suggestion."""
    found = re.search(pattern, text)
    assert found, text
    return shlex.split(found[1])


# ---- an empty latest moment ----


@pytest.mark.parametrize("count", [1, pytest.param(50, marks=pytest.mark.slow)])
def test_an_emptied_moment_is_restored_only_on_request(cluster3, client, r, url, tmp_path, count):
    client.put_many(wanted := dict([*KEYS.items()][:count]))
    before = save(client, url)
    r.flushall()
    save(client, url)
    save(client, url)
    for options in (["--missing"], ["--rewind"], ["--to", tmp_path / "file"], []):
        status, text = command(cluster3, "restore", url, *options)
        assert status == 5 and time_text(before) in text
    for advice, keys in ((r"or (--at \S+)", {}), (r"add (--at \S+),", wanted)):
        assert command(cluster3, "restore", url, *printed(advice, text))[0] == 0
        assert dict(client.scan()) == keys


@pytest.mark.slow
def test_an_earlier_flush_does_not_hide_the_latest_data(cluster3, client, r, url):
    for keys in (KEYS, wanted := {b"real %d" % n: b"v" for n in range(20)}):
        client.put_many(keys)
        save(client, url)
        r.flushall()
        save(client, url)
    _, text = command(cluster3, "restore", url)
    assert command(cluster3, "restore", url, *printed(r"(--at \S+) has 20 keys", text))[0] == 0
    assert dict(client.scan()) == wanted


@pytest.mark.slow
def test_a_backup_that_dies_between_a_flush_and_its_moment_notices_it(client, r, url, monkeypatch):
    def die(writer, _):
        monkeypatch.undo()
        wait_until(lambda: writer.save(makes_moment=False).time_ms, "the deletions are saved")
        raise KeyboardInterrupt

    client.put_many(KEYS)
    before = save(client, url)
    r.flushall()
    monkeypatch.setattr(Writer, "save", die)
    with pytest.raises(KeyboardInterrupt):
        save(client, url)
    save(client, url)
    assert backup.status(url).falls == (backup.Fall(before, 50, 0),)
    with pytest.raises(dkv.PreconditionError, match=time_text(before)):
        backup.restore(client, url)


@pytest.mark.slow
def test_a_moment_that_retention_has_deleted_is_not_suggested(client, r, url):
    client.put_many(KEYS)
    save(client, url, keep=0.001)
    r.flushall()
    save(client, url)
    with pytest.raises(dkv.PreconditionError, match="0 of 50 keys"):
        backup.restore(client, url)
    save(client, url)
    assert backup.restore(client, url).applied


@pytest.mark.parametrize(
    ("counts", "moment"),
    [
        ([0, 0], None),
        ([1000, 1000, 400, 0, 0], 2),
        ([1000, 30, 200], 1),  # the application has kept writing
        ([1000, 0, *[20, 0] * 9], 1),
        ([1000, 0, 900], None),
        ([1000, 300], None),
    ],
)
def test_a_cluster_counts_as_emptied_until_it_has_refilled(counts, moment):
    history = History()
    for time_ms, keys in enumerate(counts, 1):
        history = history.with_moment(time_ms, keys, Census(keys, keys, 0, 0), keys - history.keys)
    assert next((ms for ms, _ in history.before_emptying()), None) == moment


def test_an_archive_of_0_5_0_shows_that_by_its_falls():
    assert History(keys=0, falls=([7, 1000, 0],)).before_emptying() == [(7, 1000)]


# ---- keys that don't come back ----


def test_missing_names_the_keys_that_differ(cluster3, client, r, url, tmp_path):
    r.mset(KEYS | {"equal": 1, "deleted": 1})
    r.rpush("queue", *range(5000))
    save(client, url)
    r.flushall()
    r.mset(dict.fromkeys(KEYS, "later") | {"equal": 1})
    r.rpush("queue", "new job")
    status, text = command(cluster3, "restore", url, "--missing", "--skipped", tmp_path / "kept")
    assert status == 0 and 'stay as they are: "queue", ' in text and "and 41 more" in text
    assert {*(tmp_path / "kept").read_bytes().split()} == {b"queue", *KEYS}
    command(cluster3, "restore", url, "--missing", *printed(r"add (--prefix \S+)", text))
    assert (r.llen("queue"), r.llen("old:queue")) == (1, 5000)
    r.set("old:equal", 2)
    assert backup.restore(client, url, missing=True, prefix="old:").kept == [(0, b"old:equal")]


@pytest.mark.slow
def test_ttl_revives_only_the_keys_that_have_expired_since(cluster3, client, r, url, tmp_path):
    def check(prefix=""):
        assert all(3000 < r.ttl(prefix + key) <= 3601 for key in brief)
        assert 3000 < r.httl(prefix + "fields", "f")[0] <= 3601
        assert (r.ttl(prefix + "lasting"), r.exists(prefix + "before")) == (-1, 0)
        assert r.ttl(prefix + "later") > 9000 and r.llen(prefix + "list") == 5000

    brief, life_s, is_in_time = ("string", "list", "stream"), 1, False
    while not is_in_time:  # a busy machine needs longer lives
        r.flushall()
        r.set("before", 1, px=1)
        r.set("later", 1, ex=10_000)
        r.mset({"string": 1, "lasting": 1})
        r.rpush("list", *range(5000))
        r.xadd("stream", {"n": 1})
        r.hset("fields", "f", 1)
        end = int(time.time()) + (life_s := 2 * life_s)
        r.hexpireat("fields", end, "f")
        for key in brief:
            r.expireat(key, end)
        is_in_time = save(client, url).timestamp() < end
    wait_until(lambda: time.time() > end + 0.1 and not r.exists(*brief), "the keys expire")
    _, text = command(cluster3, "restore", url, "--missing", "--match", "*")
    assert "4 keys have expired since" in text and "no matching key" not in text
    command(cluster3, "restore", url, "--missing", *printed(r"add (--ttl \S+)", text))
    check()
    r.set("string", "for ever")
    done = backup.restore(client, url, rewind=True, ttl=3600, confirm=True)
    assert (done.revived, done.deleted) == (4, 0)
    check()
    backup.restore(client, url, prefix="copy ", ttl=3600)
    check("copy ")
    assert backup.export(url, tmp_path / "file", ttl=3600).revived == 4
    backup.import_file(client, tmp_path / "file", prefix="file ")
    check("file ")
    backup.export(url, tmp_path / "file")
    options = ("--restore", "--prefix", "import ", "--ttl", "1h")
    assert "revives expired keys" in command(cluster3, "import", tmp_path / "file", *options)[1]
    assert r.persist("import lasting")
    check("import ")
    options = ("--missing", "--prefix", "missing ", "--ttl", "1h")
    assert command(cluster3, "import", tmp_path / "file", *options)[0] == 0
    assert sorted(r.keys("missing *")) == ["missing lasting", "missing later"]


# ---- finding the archive and the cluster ----


@pytest.fixture
def prod(tmp_path):
    """A cluster with a directory, its client, and the option that selects it."""
    directory = tmp_path / "my prod"
    with (
        dkv.Cluster(1, directory=directory) as cluster,
        cluster.client(timeout=PATIENCE_S) as client,
    ):
        client.put_many(KEYS)
        yield cluster, client, ["--directory", directory]


@pytest.mark.slow
@pytest.mark.parametrize("by_address", [False, True])
def test_every_suggested_command_works(prod, tmp_path, by_address):
    (cluster, client, where), url, key = prod, tmp_path / "my archive", tmp_path / "my key"
    where = ["--connect", cluster.address("n1")] if by_address else where

    def obey(pattern, text):
        return command(None, *printed(pattern, text))

    def report_long_ago():
        backup_watch.record(client, str(url), round(1000 * (time.time() - 3600)), 10)

    assert "knows of no continuous backup" in command(None, "backup", "status", *where)[1]
    save(client, url, encrypt_to=new_key(key))
    client.delete_many(KEYS)
    save(client, url)
    report_long_ago()
    assert command(None, "backup", "verify", *where)[0] == 0
    _, text = command(None, "backup", "status", "--identity", key, *where)
    assert obey("dkv (restore .*)", text)[0] == 0 and dict(client.scan()) == KEYS

    wait_until(lambda: client.status()["n1"].get("backup_late"), "the node knows the report")
    _, text = obey("`dkv (doctor.*?)`", command(None, "status", *where)[1])
    assert obey("`dkv (backup end .*?)`", text)[0] == 0 and not backup_watch.read(client)

    report_long_ago()
    url.rename(tmp_path / "unmounted")
    _, text = command(None, "backup", "run", url, "--once", *where)
    assert obey("`dkv (backup end .*?)`", text)[0] == 0 and not backup_watch.read(client)


@pytest.mark.slow
def test_a_vanished_archive_does_not_hide_another(prod, tmp_path):
    _, client, where = prod
    moment = save(client, tmp_path / "b")
    for name in "ab":
        backup_watch.record(client, str(tmp_path / name), round(1000 * moment.timestamp()), 10)
    for check in ("status", "verify"):
        status, text = command(None, "backup", check, *where)
        assert status == 5 and f"no backup archive at {tmp_path / 'a'}" in text
        assert time_text(moment) in text


def test_a_suggested_command_shows_no_password(cluster3, client, url):
    client.put_many(KEYS)
    save(client, url)
    client.delete_many(KEYS)
    save(client, url)
    _, text = command(
        None, "backup", "status", url, "--connect", f"dkv://ada:HUSH@{cluster3.address('n1')}"
    )
    assert text.endswith("--rewind --connect URL") and "HUSH" not in text


@pytest.mark.slow
def test_a_deployment_knows_its_archive_and_credentials_even_while_down(prod, monkeypatch):
    cluster, client, where = prod
    file = cluster.directory / "backup.json"
    with fake_s3.server(monkeypatch) as s3:
        save(client, fake_s3.URL)
        client.delete_many(KEYS)
        save(client, fake_s3.URL)
        names = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_ENDPOINT_URL")
        record = {"options": {}, "variables": {one: os.environ[one] for one in names}}
        file.write_text(json.dumps(record | {"url": fake_s3.URL}))
        config = cluster.directory / "aws"  # so that even a bug reaches no other server
        config.write_text(f"[default]\nendpoint_url=http://127.0.0.1:{s3.server_port}\n")
        monkeypatch.setenv("AWS_CONFIG_FILE", str(config))
        for name in names:
            monkeypatch.delenv(name)
        cluster.kill("n1")
        _, text = command(None, "backup", "status", *where)
        cluster.start("n1")
        assert command(None, *printed("dkv (restore .*)", text))[0] == 0
        assert dict(client.scan()) == KEYS
        assert "no S3 credentials" in command(None, "backup", "status", "s3://bucket/b", *where)[1]
    file.write_text(json.dumps(record | {"url": f"{file}.elsewhere", "nodes": ["n1"]}))
    assert "elsewhere on n1; mount it" in command(None, "backup", "status", *where)[1]
