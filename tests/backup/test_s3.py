"""Archives on a real S3 server."""

import signal

import pytest
import real_s3
from archives import command, guide, new_key, next_moment, running, save, strings
from manual import Shell
from processes import PATIENCE_S, free_ports, wait_until

import dkv
from dkv import backup
from dkv._backup import retrying, s3
from dkv._backup.targets import open_target

pytestmark = [
    pytest.mark.long,
    pytest.mark.xdist_group("s3"),
    pytest.mark.skipif(not real_s3.IS_AVAILABLE, reason="needs SeaweedFS or micromamba"),
]


@pytest.fixture(scope="module", autouse=True)
def server(tmp_path_factory):
    with (
        pytest.MonkeyPatch.context() as patch,
        real_s3.server(tmp_path_factory.mktemp("s3"), patch) as process,
    ):
        patch.setattr(s3, "SILENCE_S", PATIENCE_S)
        patch.setattr(retrying, "FIRST_CONTACT_S", 0)
        yield process


def test_an_encrypted_archive_with_retention(cluster3, client, r, tmp_path):
    url, public = "s3://bucket/my backups/prod/", new_key(tmp_path / "key")
    target = open_target(url)
    target.create("chain-00000001/notes", b"mine")
    save(client, "s3://bucket/my backups/prod2")
    for _ in range(4):
        r.rpush("list", *range(3000))
        save(client, url, encrypt_to=public, keep=0.001)
    assert (target.files("chain-00000001"), target.files("chain-00000002")) == ({"notes": 4}, {})
    assert backup.verify("s3://bucket/my backups/prod2").keys == 0
    assert backup.verify(url, identity=tmp_path / "key").keys == 1
    r.flushall()
    assert command(cluster3, "restore", url, "--identity", tmp_path / "key")[0] == 0
    assert r.lrange("list", 0, -1) == [*map(str, range(3000))] * 4


def test_one_of_two_writers_stops(client):
    url = "s3://bucket/two"
    with running(client, url) as first, running(client, url) as second:
        wait_until(lambda: client.increment("n") and (first.done() or second.done()), "one stops")
        assert isinstance((first if first.done() else second).exception(), dkv.LockedError)
        next_moment(url)
    assert strings(url) == dict(client.scan())


def test_a_server_that_hangs_only_delays_the_backup(client, server, monkeypatch):
    url = "s3://bucket/hangs"
    with running(client, url):
        next_moment(url)
        server.send_signal(signal.SIGSTOP)
        try:
            for n in range(200):
                client.put(str(n), n)
            wait_until(lambda: not any(one.snapshots for one in client.status().values()), "closed")
            with monkeypatch.context() as patch, pytest.raises(OSError, match="Timeout"):
                patch.setattr(s3, "SILENCE_S", 0.1)
                backup.status(url)
        finally:
            server.send_signal(signal.SIGCONT)
        next_moment(url)
    assert len(strings(url)) == 200


def test_errors_name_the_cause_but_no_credentials(monkeypatch):
    def fails(url, cause):
        status, text = command(None, "backup", "status", url)
        assert status == 5 and cause in text and "dummy" not in text

    fails("s3://no-such-bucket/prod", "s3://no-such-bucket/prod; create the bucket")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "dummy-but-wrong")
    fails("s3://bucket/prod", "SignatureDoesNotMatch")
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    fails("s3://bucket/prod", "no S3 credentials")
    with free_ports(1) as (closed,):
        real_s3.point_at(monkeypatch, closed)
        fails("s3://bucket/prod", "cannot reach the S3 server")


def test_the_example_of_the_guide(cluster3, client, tmp_path, monkeypatch):
    shell = Shell(tmp_path, 0, monkeypatch)
    monkeypatch.setenv("DKV_CONNECT", cluster3.address("n1"))
    client.put("k", "v")
    *_, example = guide()
    output = shell.run(example.replace("age1...", new_key(tmp_path / "backup.key")))
    assert "is restorable; keys checked: 1" in output
