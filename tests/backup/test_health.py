"""A backup loses nothing silently: options, vanished archives, lost files and stops."""

import errno
import fnmatch
import logging
import shutil
import threading
import time
from datetime import timedelta

import archives
import pytest
from archives import chains, command, moments, next_moment, running, save, step_files, strings
from processes import PATIENCE_S, wait_until

import dkv
from dkv import backup
from dkv._admin import backup_watch
from dkv._backup import files, process, retention, writer
from dkv._backup.history import time_text
from dkv._backup.inspection import Inspector
from dkv._backup.options import Options
from dkv._backup.targets import Directory

slow = pytest.mark.slow


def report(client, url):
    found = (one for one in backup_watch.read(client) if one.url == str(url))
    return next(found, backup_watch.Watched("", 0, False, False))


def findings(client, url):
    return " ".join(one.message for one in client.doctor().findings if str(url) in one.message)


def days_pass(monkeypatch, days):
    now = time.time
    monkeypatch.setattr(time, "time", lambda: now() + days * 86400)


def two_chains(client, url, monkeypatch, **options):
    with monkeypatch.context() as patch:
        patch.setattr(retention.Retention, "needs_successor", lambda _, __, one: one.first_ms)
        return moments(client, url, 2, **options)


# ---- options ----


def test_only_an_explicit_option_changes_the_retention(client, url, monkeypatch):
    first, _ = two_chains(client, url, monkeypatch, keep=timedelta(days=90))
    days_pass(monkeypatch, 8)
    save(client, url)
    with running(client, url):
        pass
    assert strings(url, at=first) == {b"n": b"0"}
    assert "retention 90 days" in command(None, "backup", "status", url)[1]
    save(client, url, keep=timedelta(days=2))
    assert (chains(url), backup.status(url).keep) == ([2, 3], timedelta(days=2))


@slow
def test_a_single_backup_deletes_nothing_without_a_recorded_retention(
    cluster3, client, url, monkeypatch
):
    with monkeypatch.context() as patch:
        patch.setattr(process.Process, "_next_notes", lambda _: files.Notes())
        two_chains(client, url, patch)
    days_pass(monkeypatch, 8)
    for _ in range(2):
        assert "nothing is deleted" in command(cluster3, "backup", "run", url, "--once")[1]
    assert (chains(url), backup.status(url).keep) == ([1, 2], None)


@slow
def test_options_outlive_the_first_files_of_their_chain(client, url, tmp_path, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(backup, "Options", lambda *given: Options(*given)._replace(caches=False))
        moments(client, url, 2, keep=1000, encrypt_to=archives.new_key(tmp_path / "key"))
    step_files(url, 1)["list"].unlink()
    save(client, url)
    head = files.decode_list(step_files(url, 1, chain=2)["list"].read_bytes())[0]
    assert (len(head.recipients), head.notes.keep_s, head.notes.caches) == (1, 1000, False)


# ---- an archive that vanishes ----


@slow
def test_a_backup_waits_for_its_unmounted_archive_and_is_late(client, url, tmp_path, monkeypatch):
    create = Directory.create

    def unmounting(*arguments):
        monkeypatch.undo()
        url.rename(tmp_path / "share")
        url.mkdir()
        create(*arguments)

    with running(client, url):
        first = next_moment(url)
        monkeypatch.setattr(Directory, "create", unmounting)
        wait_until(lambda: "has vanished" in findings(client, url), "the doctor knows")
        assert report(client, url).is_late and not any(url.iterdir())
        client.put("k", "v")
        (tmp_path / "share").rename(url)
        wait_until(lambda: not report(client, url).is_late, "the backup goes on")
    assert (chains(url), strings(url), strings(url, at=first)) == ([1], {b"k": b"v"}, {})


@slow
def test_an_archive_that_is_missing_at_the_start_needs_an_operator(cluster3, client, url):
    with running(client, url):
        pass
    shutil.rmtree(url)
    status, said = command(cluster3, "backup", "run", url, "--once")
    assert status and "has vanished" in said
    with running(client, url):
        wait_until(lambda: report(client, url).is_late, "the backup is late")
        assert not url.exists()
        assert command(cluster3, *said.split("`")[1].split()[1:])[0] == 0
        next_moment(url)
    assert not report(client, url).troubles


# ---- missing files ----


def test_the_periods_leave_half_of_the_promised_time_for_the_checks():
    assert 2 * process.BASE_S <= 30 and 2 * process.INSPECTION_S <= 3600


@slow
@pytest.mark.parametrize("kind", ["list", "data"])
@pytest.mark.parametrize(("period", "step"), [("BASE_S", 2), ("INSPECTION_S", 3)])
def test_a_missing_file_begins_a_new_chain_between_rounds(
    client, url, reads, monkeypatch, kind, period, step
):
    first, *_ = moments(client, url, 3)
    reads.clear()
    inspected, late, save_round = [], [], writer.Writer.save
    inspect_all = Inspector.inspect_all

    def saving(*arguments):
        late.append(report(client, url).is_late)
        return save_round(*arguments)

    monkeypatch.setattr(Inspector, "inspect_all", lambda *a: inspected.append(inspect_all(*a)))
    monkeypatch.setattr(writer.Writer, "save", saving)
    for name in ("BASE_S", period):
        monkeypatch.setattr(process, name, 0.05)
    with running(client, url, every=3600):
        wait_until(lambda: inspected and report(client, url).has_moment, "the first checks")
        step_files(url, step)[kind].unlink()
        wait_until(lambda: "earlier moments cannot" in findings(client, url), "a new chain")
    assert late == [False, True, False]
    assert not fnmatch.filter(reads, "chain-00000001/*.data")
    found = backup.status(url)
    assert (chains(url), found.damaged_since) == ([1, 2], first)
    assert strings(url, at=found.oldest) == {b"n": b"2"}


@slow
@pytest.mark.parametrize("kind", ["data", "list"])
def test_the_status_notices_a_missing_file_without_a_backup_process(client, url, kind):
    first, *_ = moments(client, url, 3)
    path = step_files(url, 3)[kind]
    path.unlink()
    with pytest.raises(dkv.DataLossError, match=f"{path.name} is missing") as caught:
        backup.status(url)
    assert str(caught.value).endswith(f"use --at {time_text(first)}")


@slow
def test_with_two_damaged_chains_the_error_names_that_of_the_moment(client, url):
    times = {}
    for chain in 1, 2:
        (times[chain],) = moments(client, url, 1)
        step_files(url, 1, chain)["data"].unlink()
    for at, chain in (None, 2), (times[2], 2), (times[1], 1):
        with pytest.raises(dkv.DataLossError, match=f"chain-0000000{chain}/.* is missing"):
            strings(url, at=at)


@slow
def test_a_stray_file_is_no_damage_and_hides_none(client, url):
    two = moments(client, url, 2)
    data = step_files(url, 3)["data"]
    shutil.copy(data, data.with_stem(data.stem[:10] + "f" * 22))
    save(client, url, encrypt_to=archives.new_key(url / "key"))
    assert backup.status(url).oldest == two[0]
    data.unlink()
    save(client, url)
    assert backup.status(url).oldest > two[1]


@slow
def test_a_listing_proves_that_a_chain_is_whole(client, url, reads):
    moments(client, url, 3)
    reads.clear()
    Inspector(Directory(url)).inspect_all(lambda *_: None)
    assert reads == ["chain-00000001/0000000004.list"]


@slow
def test_an_earlier_moment_never_stands_in_for_a_lost_one(client, url):
    (first,) = moments(client, url, 1)
    with running(client, url) as future:
        pass
    max(url.glob("*/*.list")).unlink()
    assert save(client, url) == backup.status(url).oldest
    with pytest.raises(dkv.DataLossError, match="has lost the moments"):
        strings(url, at=future.result())
    assert strings(url, at=first) == {b"n": b"0"}


@slow
def test_a_moment_that_overlaps_the_next_chain_is_not_lost(client, url, monkeypatch):
    save(client, url)
    save_round, stop = writer.Writer.save, threading.Event()

    def overtaken(*arguments):
        monkeypatch.undo()
        save(client, url, keep=0.001)
        client.put("k", "later")
        return save_round(*arguments)

    monkeypatch.setattr(writer.Writer, "save", overtaken)
    stop.set()
    later = backup.run(client, url, stop=stop)
    assert strings(url) == strings(url, at=later) == {b"k": b"later"}
    save(client, url, keep=1000)
    assert (chains(url), backup.status(url).damaged_since) == ([1, 2], None)
    save(client, url, keep=0.001)
    assert chains(url) == [1, 2, 3] and strings(url, at=later) == {b"k": b"later"}
    save(client, url)
    assert chains(url) == [3, 4]


@slow
def test_a_refused_deletion_is_reported_and_repeats_no_download(client, url, reads, monkeypatch):
    two_chains(client, url, monkeypatch, keep=0.001)
    monkeypatch.setattr(retention.Retention, "needs_successor", lambda *_: False)
    monkeypatch.setattr(retention, "PAUSE_S", 0.01)
    reads.clear()
    refusals = []

    def refuse(*arguments):
        refusals.append(arguments)
        raise OSError(errno.EACCES, "Permission denied")

    delete = Directory.delete
    monkeypatch.setattr(Directory, "delete", refuse)
    moments(client, url, 2)
    with running(client, url):
        wait_until(lambda: len(refusals) > 4 and "cannot delete" in findings(client, url), "told")
        monkeypatch.setattr(Directory, "delete", delete)
        wait_until(lambda: not findings(client, url), "the deletion")
    assert {reads.count(name) for name in reads if name.endswith(".data")} == {1}
    assert chains(url) == [2]


# ---- the last moment ----


def test_a_stopped_backup_saves_a_last_moment(client, url, caplog):
    caplog.set_level(logging.INFO, "dkv.backup")
    client.put("k", "first")
    with running(client, url, every=3600) as future:
        wait_until(lambda: "with 1 key\n" in caplog.text, "the first moment")
        client.put("k", "last")
    assert strings(url, at=future.result()) == {b"k": b"last"}


@slow
@pytest.mark.parametrize("options", [[], ["--next-to=n1"]], ids=["command", "service"])
def test_a_signal_lets_the_command_save_a_last_moment(cluster3, client, url, options):
    with archives.process(cluster3, url, "--every=1h", *options) as started:
        wait_until(lambda: report(client, url).has_moment, "the first moment")
        client.put("k", "last")
        started.terminate()
        assert started.wait(PATIENCE_S) == 0
    assert strings(url) == {b"k": b"last"}


@slow
def test_a_backup_says_so_if_it_cannot_save_a_last_moment(client, url, tmp_path, caplog):
    with running(client, url):
        wait_until(lambda: report(client, url).has_moment, "the first moment")
        url.rename(tmp_path / "share")
    assert "stopped without a last moment: the writes since" in caplog.text


def test_the_log_counts_expired_keys_apart(client, url, caplog):
    caplog.set_level(logging.INFO, "dkv.backup")
    client.put("lasting", 1)
    client.put("brief", 1, ttl=0.01)
    wait_until(lambda: "brief" not in client, "the key has expired")
    with running(client, url, every=3600):
        wait_until(lambda: "saved the moment" in caplog.text, "the first moment")
    assert "with 1 key, and 1 that had expired" in caplog.text and backup.verify(url).keys == 1
