"""Snapshots of real clusters: from Python, and in `dkv export`.

DKV_BACKUPS sets the number of backups under load.
"""

import asyncio
import collections
import concurrent.futures
import contextlib
import itertools
import os
import random
import subprocess
import sys
import threading
import time
import types

import pytest
from click.testing import CliRunner
from processes import PATIENCE_S, command_environment, run_dkv, wait_for_success, wait_until

import dkv
from dkv import cli, snapshots
from dkv._transfer import _exporting, _imports
from dkv._transfer._rows import Reading

BACKUPS = int(os.environ.get("DKV_BACKUPS", "4"))
WARNING = "this export is no snapshot, so it may contain a part of a transaction"


def run(cluster, *arguments, status=0):
    """Runs a command in this process, and returns what it has said."""
    words = [*map(str, arguments), "--connect", cluster.address("n1")]
    result = CliRunner().invoke(cli.main, words)
    assert result.exit_code == status, result.output
    return result.stderr


def records_in(file):
    with file.open("rb") as source:
        return list(_imports.read(source, Reading()))


def end_at_nodes(moment):
    request = (snapshots._Action.END, moment._handle, 0, b"", 0, 0, False)
    moment._client._native.snapshot(moment._nodes, *request, 30_000)


# ---- from Python ----


def test_a_snapshot_keeps_keys_of_every_type_and_size(client3):
    large = [b"%d" % i * 100_000 for i in range(12)]
    fields = {b"%d" % i: b"x" * 100 for i in range(200)}
    client3.put_many({"kinds:text": "old", "kinds:gone": "old"})
    client3.command("HSET", "kinds:hash", *itertools.chain(*fields.items()))
    client3.set("kinds:set").add("a")
    client3.command("ZADD", "kinds:zset", 1.5, "a")
    client3.list("kinds:list").extend(large)
    client3.command("XADD", "kinds:stream", "1-1", "name", "value")
    before = set(client3.keys("kinds:"))
    with client3.snapshot() as moment:
        client3.delete_many(before)
        client3.put_many({"kinds:text": "new", "kinds:created": "new"})
        assert set(moment.keys("kinds:")) == before
        assert dict(moment.scan(match="kinds:*t")) == {b"kinds:text": b"old"}
        assert moment.get_many(["kinds:gone", "kinds:created"]) == [b"old", None]
        assert "kinds:list" in moment and moment["kinds:text"] == moment.read("kinds:text")
        assert moment.read("kinds:hash") == fields and moment.read("kinds:list") == large
        assert moment.read("kinds:set") == {b"a"} and moment.read("kinds:zset") == {b"a": 1.5}
        assert moment.read("kinds:stream") == [("1-1", {b"name": b"value"})]
        with pytest.raises(dkv.WrongTypeError, match="holds a hash"):
            moment.get("kinds:hash")
        with pytest.raises(dkv.NotFoundError):
            moment.get("kinds:created")
        with pytest.raises(dkv.InvalidArgumentError):
            moment.get("")
    with pytest.raises(dkv.PreconditionError, match="closed"):
        moment.get("kinds:text")


def is_refused(client):
    with pytest.raises((dkv.BusyError, dkv.UnavailableError)) as caught:  # or it answers late
        client.snapshot(timeout=0.5)
    return "too many snapshots" in str(caught.value)


def test_open_snapshots_are_limited_and_closing_one_makes_room():
    with (
        dkv.Cluster(1) as cluster,
        cluster.client(timeout=30) as client,
        contextlib.ExitStack() as stack,
    ):
        moments = [stack.enter_context(client.snapshot()) for _ in range(4)]
        wait_until(lambda: is_refused(client), "a refusal")
        moments[0].close()
        stack.enter_context(client.snapshot())
        end_at_nodes(moments[1])
        with pytest.raises(dkv.PreconditionError, match="has ended"):
            list(moments[1].keys())


def test_a_snapshot_is_renewed_until_nobody_has_it(client3, monkeypatch):
    told, tell = [], snapshots._tell
    monkeypatch.setattr(snapshots, "RENEW_S", 0.01)
    monkeypatch.setattr(snapshots, "_tell", lambda *call: told.append(call) or tell(*call))
    moment = client3.snapshot()
    wait_until(lambda: len(told) > 1, "renewals")
    native, nodes, action, handle = told[0]
    assert action == snapshots._Action.RENEW and nodes == client3.nodes
    del moment
    wait_until(lambda: all(one.name != "dkv snapshot" for one in threading.enumerate()), "the end")
    tell(native, nodes, snapshots._Action.END, handle)


def test_a_starter_that_hangs_leaves_the_next_one_its_time(client3, monkeypatch):
    native, clock = client3._native, types.SimpleNamespace(now=0, sleep=time.sleep)
    clock.monotonic = lambda: clock.now
    answers, asked = [dkv.TimeoutError("hangs"), dkv.BusyError("busy")], []

    class Native:
        def __getattr__(self, name):
            return getattr(native, name)

        def snapshot(self, nodes, *request):
            asked.extend(nodes)
            if not answers:
                return native.snapshot(nodes, *request)
            clock.now += PATIENCE_S * (len(asked) == 1)
            return [answers.pop(0)]

    with monkeypatch.context() as patch:
        patch.setattr(snapshots, "time", clock)
        patch.setattr(client3, "_native", Native())
        client3.snapshot(timeout=PATIENCE_S).close()
    assert asked[0] != asked[1] == asked[2]


def test_asyncio_has_snapshots(cluster3):
    async def main():
        async with dkv.aio.connect(cluster3.address("n1"), database=2) as db:
            await db.put("key", "old")
            async with db.snapshot() as moment:
                await db.delete("key")
                assert await moment.get("key") == await moment.read("key") == b"old"
                assert await moment.exists("key") and await moment.get("other", 5) == 5
                assert await moment.get_many(["key"]) == [b"old"]
                assert [key async for key in moment.keys("k")] == [b"key"]
                assert [pair async for pair in moment.scan("k")] == [(b"key", b"old")]

    asyncio.run(main())


# ---- exports ----


@pytest.mark.slow
def test_an_export_that_cannot_be_a_snapshot_says_so(tmp_path):
    file = tmp_path / "backup"
    with dkv.Cluster(3) as cluster, cluster.client() as client:
        client.put("key", "value")
        cluster.kill("n3")
        assert run(cluster, "export", file, "--snapshot") == "1 key exported\n"
        cluster.kill("n2")
        file.write_bytes(b"the backup before")
        status, said = run_dkv(cluster, "export", file, "--snapshot")
        assert status == 3 and "cannot be a snapshot" in said and "majority" in said
        assert [path.read_bytes() for path in tmp_path.iterdir()] == [b"the backup before"]
        said = run(cluster, "export", file)
        assert WARNING in said and said.endswith("1 key exported\n")
        assert [record.key for record in records_in(file)] == [b"key"]


def test_an_export_tries_again_while_the_nodes_are_busy(cluster3, tmp_path, monkeypatch):
    ask, refusals = snapshots._ask, []

    def ask_a_busy_node(client, *args):
        def snapshot(*request):
            return [refusals.pop()] if refusals else client._native.snapshot(*request)

        return ask(types.SimpleNamespace(_native=types.SimpleNamespace(snapshot=snapshot)), *args)

    monkeypatch.setattr(snapshots, "_ask", ask_a_busy_node)
    clock = types.SimpleNamespace(monotonic=itertools.count(step=10).__next__, sleep=lambda _: None)
    monkeypatch.setattr(snapshots, "time", clock)  # the timeout passes with the third refusal
    export = ("export", tmp_path / "backup", "--prefix", "no", "--timeout", 30)
    busy = "too many snapshots: try again"
    refusals += [dkv.BusyError(busy) for _ in range(2)]
    assert "the export waits" not in run(cluster3, *export) and not refusals
    refusals += [dkv.BusyError(busy) for _ in range(10)]
    said = run(cluster3, *export)
    assert said.count("the export waits") == 1 and WARNING not in said and not refusals
    monkeypatch.setattr(_exporting, "BUSY_S", 0)
    refusals += [dkv.BusyError(busy) for _ in range(4)]
    assert WARNING in run(cluster3, *export) and len(refusals) == 1
    done = CliRunner().invoke(
        cli.main, ["export", "-", "--snapshot", "--connect", cluster3.address("n1")]
    )
    assert done.exit_code and done.stderr.count("try again") == 1 and not refusals


@pytest.mark.long
def test_backups_that_begin_together_are_all_snapshots(tmp_path):
    with dkv.Cluster(3) as cluster, cluster.client(timeout=30) as client:
        client.put("key", "value")

        def export(number):
            file = tmp_path / str(number)
            return run_dkv(cluster, "export", file, "--snapshot", "--timeout", "30")

        with concurrent.futures.ThreadPoolExecutor(6) as pool:
            for status, said in pool.map(export, range(6)):
                assert status == 0 and said.endswith("1 key exported\n")


@pytest.mark.parametrize(
    ("file", "option", "takes"),
    [("-", "--json", 1), ("-", "--snapshot", 1), ("b", "--snapshot", 3), ("b", "--receipts", 3)],
)
def test_an_export_never_loses_its_snapshot_silently(
    file, option, takes, cluster3, tmp_path, monkeypatch
):
    begin, ended = _exporting.Export.begin, []

    def begin_and_end(job, waits):
        begin(job, waits)
        ended.append(job._snapshot)
        end_at_nodes(job._snapshot)

    monkeypatch.setattr(_exporting.Export, "begin", begin_and_end)
    monkeypatch.setattr("dkv.cli.exports.PAUSE_S", 0)
    monkeypatch.chdir(tmp_path)
    goes_on = option == "--json"
    only = ["--prefix", "no"] * goes_on
    said = run(cluster3, "export", file, option, *only, "--timeout", 30, status=0 if goes_on else 5)
    assert (WARNING if goes_on else "cannot be a snapshot") in said and "has ended" in said
    assert len(ended) == takes and not list(tmp_path.iterdir())


@pytest.mark.slow
@pytest.mark.parametrize(("failures", "warns"), [(2, False), (3, True)])
def test_an_export_begins_again_twice_and_then_goes_on_without_a_snapshot(
    failures, warns, cluster3, client3, tmp_path, monkeypatch
):
    keys = [b"many:%d" % i for i in range(6000)]
    client3.put_many(dict.fromkeys(keys, "value"))
    completed, ended = _exporting.Export._completed, []

    def end_after_a_page(job, items, database):
        if job._snapshot and job._snapshot not in ended and len(ended) < failures:
            ended.append(job._snapshot)
            end_at_nodes(job._snapshot)
        return completed(job, items, database)

    monkeypatch.setattr(_exporting.Export, "_completed", end_after_a_page)
    said = run(cluster3, "export", tmp_path / "backup", "--prefix", "many:")
    assert (WARNING in said) == warns and len(ended) == failures
    assert sorted(record.key for record in records_in(tmp_path / "backup")) == sorted(keys)


@pytest.mark.parametrize(
    "form", [[], pytest.param(["--json"], marks=pytest.mark.long)], ids=["compact", "readable"]
)
def test_receipts_keep_ids_used_in_another_cluster(form, cluster3, tmp_path):
    file = tmp_path / "backup"

    def pay(cluster):
        with cluster.client(database=5) as client:
            client.transaction(lambda tx: tx.put("paid", int(tx.get("paid", 0)) + 1), id="first")
            return client.get("paid")

    assert pay(cluster3) == b"1"
    assert "receipt" not in run(cluster3, "export", file, *form)
    assert max(record.format for record in records_in(file)) < 5
    assert "without --csv" in run(cluster3, "export", file, "--receipts", "--csv", status=2)
    assert run(cluster3, "export", file, "--receipts", *form).endswith(" and 1 receipt exported\n")
    assert file.read_bytes().startswith(b'{"format": 5}\n' if form else b"dkv export 7\n")
    with dkv.Cluster(2, replication=1) as other:
        assert "receipts are left out" in run(other, "import", file, "--prefix", "x", "--dry-run")
        assert " and 1 receipt imported" in run(other, "import", file, *["--restore"] * len(form))
        assert pay(other) == b"1"


@pytest.mark.long
def test_an_exporter_that_dies_leaves_nothing_pinned(tmp_path):
    def overwrite():
        for i in range(32):
            client.put(f"key {i}", random.randbytes(256 << 10))

    def open_snapshots():
        answers = sorted(client.status().items())
        return [status and status.snapshots for _, status in answers]

    with (
        dkv.Cluster(3, directory=tmp_path, limits={"segment": 4 << 20}) as cluster,
        cluster.client(timeout=30) as client,
    ):
        overwrite()
        pinned = list(tmp_path.glob("n?/00000001.seg"))
        assert len(pinned) == 3
        command = [sys.executable, "-m", "dkv", "export", "-", "--snapshot", "--timeout", "30"]
        with subprocess.Popen(
            command, env=command_environment(cluster), stdout=subprocess.PIPE
        ) as exporter:
            try:
                assert exporter.stdout.read(10) == b"dkv export"  # the rest blocks it
            finally:
                exporter.kill()
        assert open_snapshots().count(1) >= 2  # a slow node may be no witness
        for _ in range(3):
            overwrite()
        there, still_open = [path.exists() for path in sorted(pinned)], open_snapshots()
        assert all(exists for exists, count in zip(there, still_open, strict=True) if count)
        wait_until(lambda: open_snapshots() == [0, 0, 0], "the snapshot ends")
        wait_until(lambda: not any(path.exists() for path in pinned), "the space comes back")


# ---- under load ----

ACCOUNTS = 2000


def transfer(client, _):
    source, target = (f"account:{i}" for i in random.sample(range(ACCOUNTS), 2))

    def move(tx):
        a, b = map(int, tx.get_many([source, target]))
        tx.put(source, a - 7)
        tx.put(target, b + 7)

    client.transaction(move)


ADD = """
redis.call('SET', KEYS[2], 'data')
redis.call('RPUSH', KEYS[1], KEYS[2])
redis.call('XADD', KEYS[3], '*', 'job', KEYS[2])
"""
TAKE = """
local job = redis.call('LPOP', KEYS[1])
if job then redis.call('DEL', job) redis.call('INCR', KEYS[2]) end
"""


def produce(client, number):
    client.command("EVAL", ADD, 3, "queue", f"job:{number:0200}", "added")


def consume(client, _):
    client.command("EVAL", TAKE, 2, "queue", "done")


@contextlib.contextmanager
def working(client, *tasks):
    """Yields how often each task has succeeded."""
    stop, numbers, counts = threading.Event(), itertools.count(), collections.Counter()

    def work(task):
        while not stop.wait(0.002):
            with contextlib.suppress(dkv.UnavailableError, dkv.TimeoutError, dkv.BusyError):
                task(client, next(numbers))
                counts[task] += 1

    threads = [threading.Thread(target=work, args=(task,)) for task in tasks]
    for thread in threads:
        thread.start()
    try:
        yield counts
    finally:
        stop.set()
        for thread in threads:
            thread.join()


def check_restored(file, added_before):
    with dkv.Cluster(1, durability="memory") as cluster, cluster.client(timeout=30) as client:
        run(cluster, "import", file)
        assert sum(int(value) for _, value in client.scan("account:")) == 100 * ACCOUNTS
        queue = list(client.list("queue"))
        assert sorted(queue) == sorted(client.keys("job:"))
        added = client.command("XLEN", "added")
        assert added_before <= added == len(queue) + int(client.get("done", 0))


@pytest.mark.long
def test_backups_under_transfers_and_a_running_queue_are_whole(tmp_path):
    with dkv.Cluster(3) as cluster, cluster.client(write="quorum", timeout=30) as client:
        client.put_many({f"account:{i}": 100 for i in range(ACCOUNTS)}, write="all")
        for number in range(50):  # so the queue is a tree
            produce(client, -1 - number)
        added = []
        with working(client, transfer, transfer, produce, consume) as counts:
            for number in range(BACKUPS):
                dead = ("n2", "n3")[number // 4 % 2] if number % 4 == 2 else None
                if dead:
                    cluster.kill(dead)
                before = counts.copy()
                wait_until(lambda before=before: len(counts - before) == 3, "progress of all tasks")
                added.append(50 + counts[produce])
                run(cluster, "export", tmp_path / str(number), "--snapshot", "--timeout", 30)
                if dead:
                    cluster.start(dead)
                    wait_for_success(lambda: client.put("back", "", write="all"))
    for number, added_before in enumerate(added):
        check_restored(tmp_path / str(number), added_before)
