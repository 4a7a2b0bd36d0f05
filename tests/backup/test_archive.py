"""An archive holds only real moments, whatever happens to its files and its writers."""

import errno
import os
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import pytest
from archives import (
    chains,
    command,
    flip_a_bit,
    moments,
    new_key,
    next_moment,
    running,
    save,
    step_files,
    strings,
)
from processes import PATIENCE_S, wait_until

import dkv
from dkv import backup
from dkv._admin import backup_watch
from dkv._backup import files, process, retention, spool, writer
from dkv._backup.chains import AHEAD_FILES, THREADS, Chain
from dkv._backup.history import History, time_text
from dkv._backup.state import State
from dkv._backup.targets import Directory

pytestmark = pytest.mark.slow

MS = timedelta(milliseconds=1)


def test_a_time_selects_the_last_moment_up_to_it(client, url):
    times = moments(client, url, 3)
    assert [strings(url, at=time)[b"n"] for time in times] == [b"0", b"1", b"2"]
    assert strings(url, at=times[2] - MS) == {b"n": b"1"}
    assert strings(url, at=timedelta(0)) == strings(url) == {b"n": b"2"}
    with pytest.raises(dkv.PreconditionError, match=f"oldest moment is {time_text(times[0])}"):
        strings(url, at=times[0] - MS)
    with pytest.raises(dkv.InvalidArgumentError, match="in the future"):
        strings(url, at=times[2] + timedelta(hours=1))
    found = backup.status(url)
    assert (found.oldest, found.latest, found.keys) == (times[0], times[2], 1)


def test_an_idle_round_writes_only_a_list(client, url):
    moments(client, url, 1)
    before = set(url.glob("*/*"))
    save(client, url)
    assert [path.suffix for path in set(url.glob("*/*")) - before] == [".list"]


def test_progress_is_shown_within_a_round(client, url):
    save(client, url)
    client.put("k", "v")
    shown = {}
    save(client, url, progress=lambda phase, _, keys: shown.update({phase: keys}))
    assert shown == {"reading lists": 0, "copying": 1, "uploading": 1, "saved": 1}


def test_the_later_step_wins_even_with_an_older_version(url, monkeypatch):
    monkeypatch.setattr(writer, "cluster_of", lambda _: "rebuilt")
    monkeypatch.setattr(process, "cluster_of", lambda _: "rebuilt")
    with dkv.Cluster(1) as a, dkv.Cluster(1) as b, a.client() as first, b.client() as second:
        assert second.put("k", "older").version < first.put("k", "newer").version
        save(first, url)
        save(second, url)
    assert strings(url) == {b"k": b"older"}


@pytest.mark.parametrize("kind", ["list", "data"])
@pytest.mark.parametrize("damage", [flip_a_bit, os.unlink, lambda path: os.truncate(path, 9)])
def test_damage_is_found_before_any_write_and_spares_earlier_moments(client, url, kind, damage):
    times = moments(client, url, 4)
    damage(path := step_files(url, 4)[kind])
    client.put("n", "live")
    for call in (backup.verify, lambda url: backup.restore(client, url, rewind=True, confirm=True)):
        with pytest.raises(dkv.DataLossError, match=f"{path.name} .* --at {time_text(times[1])}"):
            call(url)
    assert dict(client.scan()) == {b"n": b"live"}
    backup.restore(client, url, at=times[1], rewind=True, confirm=True)
    assert dict(client.scan()) == {b"n": b"1"}


def test_damage_leaves_no_threads_for_the_garbage_collector_to_join(client, url):
    moments(client, url, 2)
    flip_a_bit(step_files(url, 2)["data"])
    before = set(threading.enumerate())
    with pytest.raises(dkv.DataLossError) as kept:  # its traceback keeps the readers alive
        backup.verify(url)
    assert set(threading.enumerate()) <= before, kept


def test_a_failed_read_cancels_the_queued_ones(tmp_path, monkeypatch):
    """Otherwise, each of them would wait for a hung server."""
    asked, ending = [], threading.Event()

    class Threads(ThreadPoolExecutor):
        def shutdown(self, wait=True, **options):
            super().shutdown(wait=False, **options)
            ending.set()
            super().shutdown(wait)

    def read(_, name):
        asked.append(name)
        if name == "0":
            return b"first"
        if name != "1":
            ending.wait(PATIENCE_S)
        raise TimeoutError

    monkeypatch.setattr("dkv._backup.chains.Threads", Threads)
    monkeypatch.setattr(Chain, "read", read)
    sizes = [(str(number), 1) for number in range(AHEAD_FILES)]
    contents = Chain(Directory(tmp_path), 1).read_many(sizes)
    assert next(contents) == b"first"
    with pytest.raises(TimeoutError):
        next(contents)
    assert len(asked) <= 2 + THREADS


def test_status_does_not_take_a_lost_first_list_for_a_first_copy(client, url):
    moments(client, url, 1)
    step_files(url, 1)["list"].unlink()
    with pytest.raises(dkv.DataLossError, match=r"0000000001\.list is missing"):
        backup.status(url)


def test_a_file_from_another_archive_is_damage(client, url, tmp_path):
    moments(client, url, 2)
    moments(client, tmp_path / "other", 2)
    for path in step_files(tmp_path / "other", 3).values():
        shutil.copy(path, url / "chain-00000001")
    with pytest.raises(dkv.DataLossError, match="belongs to another chain or archive"):
        backup.verify(url)


@pytest.mark.parametrize("part", ["records", "pages"])
def test_what_a_writer_has_lost_is_found_despite_good_checksums(client, r, url, monkeypatch, part):
    r.rpush("list", *range(5000))
    encoded = writer.Writer._encoded

    def losing(self, batch, *more):
        return encoded(self, batch._replace(**{part: b""}), *more)

    monkeypatch.setattr(writer.Writer, "_encoded", losing)
    save(client, url)
    r.flushall()
    for call in (backup.verify, lambda url: backup.restore(client, url)):
        with pytest.raises(dkv.DataLossError):
            call(url)
    assert not r.keys()


def test_a_new_chain_replaces_a_damaged_one(client, url):
    times = moments(client, url, 3)
    step_files(url, 3)["data"].unlink()
    save(client, url)
    assert chains(url) == [1, 2]
    assert (strings(url), strings(url, at=times[0])) == ({b"n": b"2"}, {b"n": b"0"})
    with pytest.raises(dkv.DataLossError, match=r"chain-00000001.* on don't need this file"):
        backup.verify(url)


def test_a_later_format_is_neither_read_nor_extended(client, url, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(files, "FORMAT", 2)
        save(client, url)
    for call in (backup.status, backup.verify, lambda url: save(client, url)):
        with pytest.raises(dkv.PreconditionError, match="has format 2"):
            call(url)


def test_encryption(client, url, tmp_path):
    right, second, wrong = (tmp_path / name for name in "abc")
    secret = os.urandom(64)
    client.put("k", secret)
    save(client, url, encrypt_to=[new_key(right), new_key(second)])
    assert not any(secret in path.read_bytes() for path in url.glob("*/*"))
    assert strings(url, identity=right) == strings(url, identity=second) == {b"k": secret}
    assert (backup.verify(url).keys, backup.verify(url, identity=right).keys) == (None, 1)
    other = new_key(wrong)
    for identity, text in ((None, "pass --identity"), (wrong, "wrong key"), (__file__, "no line")):
        with pytest.raises(dkv.InvalidArgumentError, match=text):
            backup.restore(client, url, rewind=True, identity=identity)
    client.put("k", secret)
    save(client, url)
    assert not any(secret in path.read_bytes() for path in url.glob("*/*"))
    first = backup.verify(url, identity=second).time
    save(client, url, encrypt_to=other)
    assert strings(url, identity=wrong) == strings(url, at=first, identity=right)
    flip_a_bit(step_files(url, 1, chain=2)["data"])
    with pytest.raises(dkv.DataLossError, match=time_text(first)):
        backup.verify(url)


# ---- rounds and uploads that fail ----


def test_an_unfinished_round_is_no_moment_but_its_keys_are_kept(client, url, monkeypatch):
    client.put("k", "v")
    stop, run_round = threading.Event(), writer.run_round

    def unfinished(*arguments, **options):
        outcome = run_round(*arguments, **options)
        stop.set()
        return outcome._replace(time_ms=None)

    with monkeypatch.context() as patch:
        patch.setattr(writer, "run_round", unfinished)
        assert save(client, url, stop=stop) is None
    assert backup.status(url).latest is None
    with pytest.raises(dkv.PreconditionError, match="first copy is incomplete"):
        strings(url)
    save(client, url)
    assert strings(url) == {b"k": b"v"}
    assert len([*url.glob("*/*.data")]) == 2  # the key and the settings


def test_a_round_during_which_functions_change_is_no_moment(client, url, monkeypatch):
    states = iter([State({}, {})])
    monkeypatch.setattr(State, "of", lambda _: next(states, State({}, {b"new": b"code"})))
    save(client, url)
    assert backup.export(url, "unused", dry_run=True).libraries == {"new": "create"}


@pytest.mark.parametrize("suffix", [".data", ".list"])
@pytest.mark.parametrize("is_stored", [False, True])
def test_a_failed_upload_is_retried(client, url, monkeypatch, suffix, is_stored):
    create, failed = Directory.create, set()

    def failing_once(self, name, data):
        fails = name.endswith(suffix) and name not in failed
        if is_stored or not fails:
            create(self, name, data)
        if fails:
            failed.add(name)
            raise OSError(errno.EIO, "no reply")

    monkeypatch.setattr(Directory, "create", failing_once)
    moments(client, url, 2)
    assert strings(url) == {b"n": b"1"}


def test_a_full_target_keeps_the_last_moment_and_reports_no_new_one(client, url, monkeypatch):
    (time,), create, refused = moments(client, url, 1), Directory.create, threading.Event()

    def is_reported():
        return next(one.has_moment for one in backup_watch.read(client) if one.url == str(url))

    def full(self, name, data):
        if name.endswith(".data"):
            refused.set()
            raise OSError(errno.ENOSPC, "No space left on device")
        create(self, name, data)

    monkeypatch.setattr(Directory, "create", full)
    client.put("n", "later")
    with pytest.raises(OSError, match="No space"):
        save(client, url)
    refused.clear()
    with running(client, url):
        assert refused.wait(60)
        assert backup.verify(url).time == time and not is_reported()
        monkeypatch.undo()
        wait_until(is_reported, "the cluster knows of the moment")
        assert strings(url) == {b"n": b"later"}


def test_a_full_directory_is_named(tmp_path, monkeypatch):
    def full(_):
        monkeypatch.undo()
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(os, "fsync", full)
    with pytest.raises(OSError, match=tmp_path.name):
        Directory(tmp_path).create("file", b"data")


def test_no_snapshot_is_open_during_an_upload(client, url, monkeypatch):
    create = Directory.create

    def checking(*arguments):
        wait_until(lambda: not any(one.snapshots for one in client.status().values()), "closed")
        create(*arguments)

    monkeypatch.setattr(Directory, "create", checking)
    assert moments(client, url, 1) == [backup.verify(url).time]


def test_the_ledger_forgets_what_a_temporary_file_could_not_take(client, url, monkeypatch):
    client.put("k", "v")

    def full(*_):
        monkeypatch.undo()
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(spool.Spool, "add", full)
    with running(client, url):
        next_moment(url)
    assert strings(url) == {b"k": b"v"}


# ---- two processes ----


def test_of_two_writers_the_one_that_loses_a_race_stops(client, url, monkeypatch):
    moments(client, url, 1)
    create = Directory.create

    def overtaken(*arguments):
        monkeypatch.undo()
        client.put("n", "winner")
        save(client, url)
        create(*arguments)

    monkeypatch.setattr(Directory, "create", overtaken)
    client.put("n", "loser")
    with pytest.raises(dkv.LockedError, match="another backup process"):
        save(client, url)
    assert strings(url) == {b"n": b"winner"}


@pytest.mark.parametrize("keep", [1000, 0.001], ids=["same chain", "new chain"])
def test_a_single_backup_does_not_end_a_running_one(client, url, keep):
    client.put("n", "first")
    singles = []

    def between_rounds(phase, *_):
        if phase == "saved" and not singles:
            client.put("n", "single")
            singles.append(save(client, url, keep=keep))
            client.put("n", "last")

    with running(client, url, keep=1000, progress=between_rounds) as first:
        wait_until(lambda: client.get("n") == b"last", "the single backup")
        next_moment(url)
        assert not first.done()
    assert (strings(url, at=singles[0]), strings(url)) == ({b"n": b"single"}, {b"n": b"last"})
    assert backup.verify(url).keys == 1


@pytest.mark.parametrize(("started_us", "races"), [(1, 1), (2**62, process.RACES)])
def test_a_backup_yields_to_an_earlier_one_or_to_one_that_always_wins(
    client, url, monkeypatch, started_us, races
):
    job, lost = writer.Job, []

    def overtake(phase, share, _):
        if (phase, share) == ("reading lists", 1):
            monkeypatch.setattr(process, "Job", lambda *fields: job(*fields[:-1], started_us))
            lost.append(save(client, url))

    save(client, url)
    with pytest.raises(dkv.LockedError):
        backup.run(client, url, progress=overtake)
    assert (len(lost), backup.verify(url).time) == (races, lost[-1])


def test_a_server_that_overwrites_files_is_refused(client, url, monkeypatch):
    monkeypatch.setattr(os, "link", os.replace)
    with pytest.raises(dkv.PreconditionError, match="ignores If-None-Match"):
        save(client, url)


# ---- retention ----


def test_retention_deletes_only_the_archives_own_files(client, url):
    save(client, url)
    (url / "photos").mkdir()
    others = [url / "notes", url / "photos/0000000001.list", url / "chain-00000001/my.data"]
    for path in others:
        path.write_text("mine")
    moments(client, url, 3, keep=0.001)
    assert chains(url) == [3, 4]
    assert all(path.exists() for path in others)
    assert [*(url / "chain-00000001").iterdir()] == others[2:]
    assert backup.verify(url).keys == 1


def test_a_chain_stays_until_its_successor_reaches_back_far_enough(client, url, monkeypatch):
    monkeypatch.setattr(retention, "CHANGES_MIN", 50_000)
    (first,) = moments(client, url, 1)
    client.put("large", os.urandom(60_000))
    moments(client, url, 4)
    assert chains(url) == [1, 2]
    assert strings(url, at=first) == {b"n": b"0"}


def test_the_last_whole_chain_stays(client, url):
    first, _ = moments(client, url, 2, keep=0.001)
    flip_a_bit(step_files(url, 1, chain=2)["data"])
    save(client, url, keep=0.001)
    assert chains(url) == [1, 2, 3]
    assert strings(url, at=first) == {b"n": b"0"}


def test_a_running_backup_replaces_and_deletes_chains(client, url):
    with running(client, url, keep=0.3):
        wait_until(lambda: client.increment("n") and (url / "chain-00000004").exists(), "chains")
        next_moment(url)
    assert chains(url)[0] > 1
    assert strings(url) == dict(client.scan())


def test_the_old_chain_goes_on_until_the_new_one_has_caught_up(client, url, monkeypatch):
    moments(client, url, 1)
    save_round = writer.Writer.save

    def behind(self, *progress, makes_moment=True):
        outcome = save_round(self, *progress, makes_moment=makes_moment)
        return outcome if makes_moment else outcome._replace(time_ms=None)

    monkeypatch.setattr(writer.Writer, "save", behind)
    for value in (b"before a restart", b"after it"):
        with running(client, url, keep=0.001):
            wait_until(lambda: chains(url) == [1, 2], "a second chain")
            client.put("n", value)
            assert strings(url, at=next_moment(url)) == {b"n": value}
    save(client, url)
    shutil.rmtree(url / "chain-00000001")
    assert strings(url) == {b"n": b"after it"}


def test_retention_frees_a_full_target_while_a_new_chain_waits(client, url, monkeypatch):
    moments(client, url, 2, keep=0.001)
    create, refused = Directory.create, set()

    def full(self, name, data):
        if (url / "chain-00000001").exists():
            refused.add(name.partition("/")[0])
            raise OSError(errno.ENOSPC, "No space left on device")
        create(self, name, data)

    monkeypatch.setattr(Directory, "create", full)
    monkeypatch.setattr(retention.Retention, "needs_successor", lambda _, one, __: one.number == 2)
    monkeypatch.setattr(retention.Retention, "_is_old", lambda _, ms: ms and len(refused) == 2)
    with running(client, url):
        next_moment(url)
    assert strings(url) == {b"n": b"1"}


# ---- status ----


@pytest.mark.parametrize(
    ("counts", "falls"),
    [
        ([1000, 1000, 0, 5], ((2, 1000, 0),)),
        ([1000, 1000, 999, 900, 500, 0], ((2, 1000, 0),)),  # four moments during one FLUSHALL
        (range(1000, 500, -3), ()),
        ([5, 0], ()),
    ],
)
def test_sharp_falls_name_the_moment_before_they_began(counts, falls):
    history = History()
    for time_ms, keys in enumerate(counts, 1):
        history = history.with_moment(time_ms, keys)
    assert history.falls == falls


def test_status_prints_the_command_that_undoes_a_flush(cluster3, client, r, url):
    r.mset({n: n for n in range(50)})
    before = save(client, url)
    r.flushall()
    save(client, url, keep=0.001)
    status, text = command(None, "backup", "status", url)
    assert status == 0 and "fell from 50 to 0" in text
    assert (
        f"too, use --at {time_text(before)}"
        in command(cluster3, "restore", url, "--at", "latest")[1]
    )
    assert command(cluster3, *text.partition("that: dkv ")[2].split())[0] == 0
    assert len(r.keys()) == 50
    save(client, url)
    assert backup.restore(client, url, rewind=True).fall is None
    status, text = command(None, "backup", "status", url, "--max-lag", "1ms")
    assert status == 1 and "the backup lags" in text
