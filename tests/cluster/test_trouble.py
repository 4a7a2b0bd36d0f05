"""Whatever makes a node refuse requests shows in the status, the log and a metric."""

import asyncio
import contextlib
import itertools
import os
import subprocess
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import redis
from click.testing import CliRunner
from processes import PATIENCE_S, wait_for_status, wait_for_success, wait_until

import dkv
import dkv.aio
from dkv import cli
from dkv._transfer import _storing
from dkv._transfer._exports import Record


def printed_status(cluster):
    """Without its line breaks."""
    arguments = ["status", "--connect", cluster.address("n1")]
    return " ".join(CliRunner().invoke(cli.main, arguments).output.split())


def assert_visible(cluster, client, cause, words):
    """Some node has counted and logged the cause, and the status shows the error."""
    refusing = {
        node: one
        for node, status in client.status(timeout=PATIENCE_S).items()
        for one in (status.refusals if status else ())
        if one.cause == cause and status[f"refused_{cause}"] == one.requests > 0
    }
    assert refusing
    for node, one in refusing.items():
        assert words in one.message
        wait_until(lambda node=node: f"({cause}): " in cluster.logs(node), f"{node} logs {cause}")
    shown = printed_status(cluster)
    assert f"refused ({cause}): " in shown and words in shown


@pytest.mark.slow
def test_an_index_warns_before_it_is_full_and_says_what_to_do():
    limits = {"index_memory": 1 << 20}
    with dkv.Cluster(1, 1, limits=limits) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        numbers = itertools.count()

        def add_keys():
            client.put_many({f"key {next(numbers)}": "" for _ in range(500)})

        client.put("old", "value")
        while (status := client.status()["n1"]).index_used_bytes < 0.8 * (1 << 20):
            assert "the index is" not in cluster.logs("n1") + printed_status(cluster)
            add_keys()
        assert status.index_limit_bytes == 1 << 20 and not status.index_full
        wait_until(lambda: "the index is 8" in cluster.logs("n1"), "the warning")
        assert "warning: the index is filling at n1 (8" in printed_status(cluster)
        assert "problem (index): the index is nearly full at n1 (8" in repr(client.doctor())

        with pytest.raises(dkv.OutOfMemoryError):
            for _ in range(100):
                add_keys()
        for write in (
            lambda: client.put("new", "value"),
            lambda: client.increment("new"),
            lambda: client.command("HSET", "new", "a", "b"),
            lambda: client.transaction(lambda tx: (tx.put("new", "1"), tx.put("old", "2"))),
        ):
            with pytest.raises(dkv.OutOfMemoryError, match=r"raise limits\.index_memory"):
                write()
        other = redis.from_url(f"redis://{cluster.plain_address('n1')}")
        with other, pytest.raises(redis.OutOfMemoryError, match=r"raise limits\.index_memory"):
            other.set("new", "value")
        assert_visible(cluster, client, "no_memory", "limits.index_memory")
        assert repr(client.status()).startswith("1 node: 1 index full")
        assert "index full: n1 refuses new keys" in printed_status(cluster)
        wait_until(lambda: "the index is full, so" in cluster.logs("n1"), "the log of the state")
        assert_visible(cluster, client, "no_memory", "only after some minutes")
        assert "key 1" not in cluster.logs("n1")

        @client.memoize(name="square")
        def square(number):
            return number * number

        with pytest.warns(RuntimeWarning, match=r"result of square \(OutOfMemoryError\)"):
            assert square(3) == 9

        client.delete("old")
        assert "deleted keys that are still in a full index: up to" in printed_status(cluster)


@pytest.mark.long
def test_a_node_with_room_gives_the_whole_advice_for_the_index_of_another():
    with dkv.Cluster(2, 2, limits={"index_memory": 1 << 20}) as cluster:
        cluster.stop("n1")
        file = Path(cluster.configuration("n1"))
        file.write_text(file.read_text().replace(str(1 << 20), str(1 << 26)))
        cluster.start("n1")
        with cluster.client(timeout=PATIENCE_S) as client:
            wait_for_success(lambda: client.put("first", "value"))
            with pytest.raises(dkv.OutOfMemoryError):
                for batch in range(100):
                    client.put_many({f"key {batch} {i}": "" for i in range(500)})
            assert not client.status()["n1"].index_full
            key = next(key for key in map(str, range(100)) if client.ring.replicas(key)[0] == "n1")
            with pytest.raises(dkv.OutOfMemoryError, match=r"n2 \(index full.*after some minutes"):
                client.put(key, "value")


@pytest.mark.long
def test_a_disk_warns_when_another_program_fills_it(tmp_path):
    """The node is idle, so only its own questions to the disk can tell it."""
    disk = tmp_path / "n1"
    disk.mkdir()
    command = ["mount", "-t", "tmpfs", "-o", "size=64m", "tmpfs", str(disk)]
    if (mounted := subprocess.run(command, capture_output=True, text=True)).returncode:
        pytest.skip(f"this user cannot mount a small disk: {mounted.stderr.strip()}")
    try:
        with (
            dkv.Cluster(1, 1, directory=tmp_path, limits={"segment": 4 << 20}) as cluster,
            cluster.client() as client,
        ):
            assert client.status()["n1"].disk_limit_bytes == pytest.approx(46 << 20, rel=0.05)
            assert "disk" not in printed_status(cluster)
            (disk / "other").write_bytes(bytes(39 << 20))
            wait_until(lambda: "the disk is 8" in cluster.logs("n1"), "the warning")
            assert "warning: the disk is filling at n1 (8" in printed_status(cluster)
            (disk / "more").write_bytes(bytes(9 << 20))
            wait_until(lambda: "disk is almost full" in cluster.logs("n1"), "the log of the state")
            with pytest.raises(dkv.NoSpaceError, match=r"n1 \(disk full\).*free space"):
                client.put("key", "value")
            assert_visible(cluster, client, "no_space", "free space on the disk")
            assert "disk full: n1 refuses new values" in printed_status(cluster)
            (disk / "more").unlink()
            wait_until(lambda: "the disk has room" in cluster.logs("n1"), "the end of the trouble")
    finally:
        subprocess.run(["umount", "--lazy", str(disk)], check=True)


@pytest.mark.long
def test_a_disk_that_hangs_is_named_and_lets_deadlines_pass(tmp_path, monkeypatch):
    """The disk is slow from the start, so the node leaves its syncs to a helper thread."""
    library, hangs = tmp_path / "hanging_disk.so", tmp_path / "hangs"
    source = Path(__file__).with_name("hanging_disk.c")
    subprocess.run(["cc", "-D_GNU_SOURCE", "-shared", "-fPIC", "-o", library, source], check=True)
    monkeypatch.setenv("LD_PRELOAD", f"{os.environ.get('LD_PRELOAD', '')} {library}")
    monkeypatch.setenv("HANGS_WHILE", str(hangs))
    listen = {"plain_write": "all"}  # by default, a SET waits two minutes for its outcome
    with dkv.Cluster(1, 1, listen=listen) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        address = cluster.plain_address("n1")
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        client.put("key", "before")
        hangs.touch()
        try:
            other = redis.from_url(f"redis://{address}", socket_timeout=PATIENCE_S)
            with other, pytest.raises(redis.ResponseError, match=r"deadline passed.*slow node or"):
                other.set("key", "meanwhile")
            wait_for_status(client, "n1", lambda status: status.disk_hangs)
            assert_visible(cluster, client, "deadline", "look for a slow node or disk")
            assert "disk hangs: n1 cannot write. Check the disk." in printed_status(cluster)
            assert "the disk of n1 hangs" in repr(client.doctor(timeout=3))
            wait_until(lambda: "has not finished a sync" in cluster.logs("n1"), "the warning")
            with pytest.raises(urllib.error.HTTPError) as caught:
                direct.open(f"http://{address}/health", timeout=PATIENCE_S)
            with caught.value as answer:
                assert (answer.code, answer.read()) == (503, b"the disk hangs\n")
        finally:
            hangs.unlink()
        wait_until(lambda: "the disk answers again" in cluster.logs("n1"), "the end of the trouble")
        wait_for_success(lambda: client.put("key", "after"))
        assert not client.status()["n1"].disk_hangs


def test_damage_is_a_cause(tmp_path):
    with (
        dkv.Cluster(1, 1, directory=tmp_path) as cluster,
        cluster.client(timeout=PATIENCE_S) as client,
    ):
        client.put("key", b"precious" * 20_000)
        cluster.stop("n1")
        cluster.start("n1")  # with an empty cache
        (path,) = (
            one for one in (tmp_path / "n1").glob("*.seg") if b"precious" in one.read_bytes()
        )
        with path.open("r+b") as file:
            file.seek(file.read().index(b"precious"))
            file.write(b"X")
        wait_for_status(client, "n1", lambda status: status.in_sync)
        with pytest.raises(dkv.DataLossError, match=r"damaged.*n1.*from a backup"):
            client.get("key")
        assert_visible(cluster, client, "damage", "check the disks")
        assert "the disk of n1 has had damaged records" in repr(client.doctor())


def test_a_write_from_the_future_blames_the_clock():
    with dkv.Cluster(1, 1) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        record = Record(b"key", b"value", dkv.Version(1 << 63, 7))
        (error,) = _storing.store(client, [record], "all", as_new=False)
        assert isinstance(error, dkv.ClockError) and "check the clock" in str(error)
        assert_visible(cluster, client, "clock", "check the clock")


def test_a_dead_replica_is_a_cause_but_wrong_requests_are_none():
    with dkv.Cluster(2, 2) as cluster, cluster.client(timeout=PATIENCE_S) as client:

        def refused():
            return sum(one.requests for node in client.status().values() for one in node.refusals)

        client.put("secret", "text")
        before = refused()
        with pytest.raises(dkv.InvalidArgumentError):
            client.increment("secret")
        assert client.get("absent", None) is None
        assert refused() == before
        cluster.kill("n2")
        for _ in range(3):
            with pytest.raises(dkv.UnavailableError):
                client.put("secret", "text")
        assert_visible(cluster, client, "unavailable", "n2")
        assert "secret" not in cluster.logs("n1") + printed_status(cluster)


def test_a_full_queue_names_its_limit():
    """One client fills the queue and waits. The node refuses the other, which tries again."""
    with (
        dkv.Cluster(1, 1, limits={"requests": 16}) as cluster,
        cluster.client(timeout=PATIENCE_S) as client,
        cluster.client(timeout=PATIENCE_S) as other,
        ThreadPoolExecutor() as pool,
    ):
        cluster.slow_disk("n1", latency=0.02)

        def is_refused():
            filling = pool.submit(client.put_many, {str(i): "" for i in range(200)})
            while not filling.done():
                other.put("other", "")
            filling.result()
            return client.status()["n1"].refused_busy

        wait_until(is_refused, "a refusal")
        assert_visible(cluster, client, "busy", "raise limits.requests")
        assert repr(client.status()).startswith("1 node: 1 busy")


def test_limits_of_redis_sessions_count(cluster3, client3):
    before = client3.status()["n1"].refused_busy
    other = redis.from_url(f"redis://{cluster3.plain_address('n1')}")
    with other, pytest.raises(redis.OutOfMemoryError):
        other.execute_command("PSUBSCRIBE", *(f"*{i:01000}" for i in range(100)))
    assert client3.status()["n1"].refused_busy == before + 1


def test_open_snapshots_are_counted():
    def is_refusal_counted(client):
        with pytest.raises((dkv.BusyError, dkv.UnavailableError)):  # or it answers late
            client.snapshot(timeout=0.2)
        return client.status()["n1"].refused_busy

    with dkv.Cluster(1, 1) as cluster, cluster.client(timeout=PATIENCE_S) as client:
        assert client.status()["n1"].snapshots == 0
        with contextlib.ExitStack() as moments:
            for _ in range(4):
                moments.enter_context(client.snapshot())
            assert client.status()["n1"].snapshots == 4
            assert "open snapshots or exports: 4 at n1." in printed_status(cluster)
            wait_until(lambda: is_refusal_counted(client), "a refusal")
            assert_visible(cluster, client, "busy", "too many snapshots")
        wait_until(lambda: client.status()["n1"].snapshots == 0, "the end of the snapshots")


def test_memoize_computes_once_what_it_cannot_store():
    calls = []
    with dkv.Cluster(1, 1) as cluster, cluster.client(timeout=PATIENCE_S) as client:

        @client.memoize(name="text")
        def text(length):
            calls.append(length)
            if length < 0:
                raise dkv.BusyError("of the function itself")
            return "x" * length

        async def without_cluster():
            async with await dkv.aio.connect(cluster.address("n1")) as db:

                @db.memoize(name="answer")
                async def answer():
                    return 42

                cluster.kill("n1")
                return await answer()

        with pytest.raises(dkv.BusyError, match="itself"):
            text(-1)
        with pytest.warns(RuntimeWarning, match="InvalidArgumentError"):
            assert len(text(65 << 20)) == 65 << 20
        assert calls == [-1, 65 << 20] and not list(client.keys())
        with pytest.warns(RuntimeWarning, match="result of answer"):
            assert asyncio.run(without_cluster()) == 42
    with pytest.raises(dkv.PreconditionError):
        text(1)
