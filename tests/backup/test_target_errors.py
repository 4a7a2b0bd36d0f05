"""Passing errors of a target are retried, and lasting ones are reported with their cause."""

import errno
import itertools
import os
import threading
from pathlib import Path

import fake_s3
import pytest
import real_s3
from archives import running, save, strings
from fake_s3 import URL
from processes import PATIENCE_S, free_ports

from dkv import backup
from dkv._backup import process, retrying
from dkv._backup.targets import open_target


@pytest.fixture
def s3(monkeypatch):
    monkeypatch.setattr(retrying, "PAUSE_S", 0.0001)
    with fake_s3.server(monkeypatch) as server:
        yield server


@pytest.mark.slow
def test_backups_checks_and_restores_survive_failures_of_every_request(s3, client):
    def lose_the_reply(request):
        if request.command == "PUT":
            s3.objects.setdefault(request.key, request.body)
            return True
        return request.command == "HEAD" or request.reply(200, b"half a download", cut=4)

    faults = [
        lambda request: request.reply(503, "SlowDown"),
        lambda request: request.reply(429, "TooManyRequests"),
        lambda request: request.reply(409, "ConditionalRequestConflict") if request.body else True,
        lose_the_reply,
        lambda request: False,
    ]
    attempts = {}

    def fail(request):
        name = request.command, request.path
        attempts[name] = attempts.get(name, -1) + 1
        return faults[attempts[name] % len(faults)](request)

    s3.fault, s3.page_size = fail, 2
    client.put("k", "v")
    save(client, URL)
    assert backup.status(URL).keys == backup.verify(URL).keys == 1
    client.delete("k")
    backup.restore(client, URL)
    assert client.get("k") == b"v"


@pytest.mark.slow
def test_the_requests_of_a_last_moment_are_retried(s3, client, monkeypatch):
    def stop_during_trouble(phase, *_):
        if phase == "saved" and not stop.is_set():
            client.put("k", "last")
            s3.fault = lambda request: next(fails) and request.reply(503, "SlowDown")
            stop.set()

    monkeypatch.setattr(process, "LAST_S", PATIENCE_S)
    stop, fails = threading.Event(), itertools.cycle([True, False])
    backup.run(client, URL, stop=stop, progress=stop_during_trouble)
    backup.end(client, URL)  # or the next test would wait for this archive
    assert strings(URL) == {b"k": b"last"}


def test_a_directory_is_retried_too(client, url, monkeypatch):
    client.put("k", "v")
    save(client, url)

    def stale(_):
        monkeypatch.undo()
        raise OSError(errno.ESTALE, "Stale file handle")

    monkeypatch.setattr(Path, "read_bytes", stale)
    assert strings(url) == {b"k": b"v"}


@pytest.mark.slow
def test_retries_are_announced_and_end(s3, monkeypatch, caplog):
    monkeypatch.setattr(retrying, "FIRST_CONTACT_S", 0)
    with free_ports(1) as (closed,), monkeypatch.context() as patch:
        real_s3.point_at(patch, closed)
        with pytest.raises(OSError, match="cannot reach"):
            backup.status(URL)
    assert not caplog.text
    monkeypatch.setattr(retrying, "PATIENCE_S", 0.05)
    s3.fault = lambda request: request.reply(503, "SlowDown")
    with pytest.raises(OSError, match="SlowDown"):
        backup.status(URL)
    assert "waiting for the archive: the S3 server replies SlowDown" in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize(("attempts", "patience_s"), [(1, PATIENCE_S), (4, 0)])
def test_aws_max_attempts_replaces_the_time_limit(s3, monkeypatch, attempts, patience_s):
    monkeypatch.setenv("AWS_MAX_ATTEMPTS", str(attempts))
    monkeypatch.setattr(retrying, "PATIENCE_S", patience_s)
    requests = []
    s3.fault = lambda request: requests.append(request) or request.reply(503, "SlowDown")
    with pytest.raises(OSError, match="SlowDown"):
        backup.status(URL)
    assert len(requests) == attempts


@pytest.mark.parametrize("cancels", [False, True])
def test_stopping_ends_the_retries_of_other_threads(monkeypatch, cancels):
    monkeypatch.setattr(retrying, "PATIENCE_S", 100 * PATIENCE_S)
    failed = threading.Event()

    @retrying.retried
    def fail():
        failed.set()
        raise OSError(errno.EIO, "no reply")

    with retrying.until(lambda: failed.is_set() and not cancels):
        threads = retrying.Threads(1)
    future = threads.submit(fail)
    assert failed.wait(PATIENCE_S)
    threads.shutdown(wait=False, cancel_futures=cancels)
    assert future.exception(PATIENCE_S).errno == errno.EIO


@pytest.mark.slow
def test_rotated_credentials_are_picked_up_even_if_they_come_late(s3, tmp_path, monkeypatch):
    def issue(key):
        file.write_text(f"[default]\naws_access_key_id={key}\naws_secret_access_key=dummy\n")

    def rotate(request):
        if f"={key}/" in request.headers["Authorization"]:
            return False
        if len(refusals) == 1:
            issue(key)
        return request.reply(*refusals.pop())

    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(file := tmp_path / "credentials"))
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    issue("first")
    target = open_target(URL)
    target.create("a/b", b"data")
    s3.fault = rotate
    key, refusals = "second", [(400, "ExpiredToken"), (403, "InvalidAccessKeyId")]
    assert target.read("a/b") == b"data" and not refusals
    key, refusals = "third", [(403, "AccessDenied")]
    assert target.read("a/b") == b"data" and not refusals


@pytest.mark.slow
@pytest.mark.parametrize(
    ("reply", "cause"),
    [
        ((501, "NotImplemented"), "conditional writes"),  # Backblaze B2
        ((403, "SignatureDoesNotMatch"), "has worked for other requests"),
        ((400, "SomethingNew"), "SomethingNew to PutObject"),
        ((200,), "ignores If-None-Match"),
    ],
)
def test_a_server_that_can_never_work_ends_the_first_start(s3, client, reply, cause):
    s3.fault = lambda request: request.command == "PUT" and request.reply(*reply)
    with pytest.raises(Exception, match=cause), running(client, URL) as future:
        future.result(PATIENCE_S)


@pytest.mark.slow
def test_an_upload_has_only_the_checksum_that_all_servers_know(s3):
    """Google Cloud Storage answers the others with SignatureDoesNotMatch."""
    headers = {}
    s3.fault = lambda request: headers.update(request.headers)
    open_target(URL).create("a/b", b"abc")
    assert headers["Content-MD5"] == "kAFQmDzST7DWlj99KOF/cg=="
    assert not [name for name in headers if "checksum" in name.lower()]


def test_a_file_system_without_hard_links_ends_the_first_start(client, url, monkeypatch):
    def refuse(source, target):
        raise OSError(errno.ENOTSUP, "Operation not supported", source, None, target)

    monkeypatch.setattr(os, "link", refuse)
    with pytest.raises(OSError, match="with hard links"), running(client, url) as future:
        future.result(PATIENCE_S)
