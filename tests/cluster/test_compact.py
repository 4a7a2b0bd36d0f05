"""`dkv compact` erases dead values from the files of real nodes."""

import asyncio
import os
import threading
import time
from pathlib import Path

import pytest
import redis
from click.testing import CliRunner
from processes import PATIENCE_S

import dkv
import dkv.aio
from dkv import cli, errors
from dkv._admin import compaction

KEPT = b"<kept>"
LIMITS = {"segment": 4 << 20}


@pytest.fixture
def cluster(tmp_path):
    with dkv.Cluster(3, directory=tmp_path, limits=LIMITS) as cluster:
        yield cluster


def found_in(cluster: dkv.Cluster, marks: set[bytes]) -> set[bytes]:
    """The marks that some node's files contain."""
    found = set()
    for node in cluster.nodes:
        for file in Path(cluster.directory, node).rglob("*"):
            try:
                content = file.read_bytes()
            except FileNotFoundError:  # its live records have moved to another file
                return found_in(cluster, marks)
            found |= {mark for mark in marks if mark in content}
    return found


def redis_of(cluster: dkv.Cluster, database: int = 0) -> redis.Redis:
    host, port = cluster.plain_address("n1").rsplit(":", 1)
    return redis.Redis(host, int(port), db=database, socket_timeout=PATIENCE_S)


def leave_dead_values(r: redis.Redis) -> set[bytes]:
    """Lets values die in all ways, between others that stay. Returns their marks."""
    marks = set()

    def mark(name: str) -> bytes:
        marks.add(f"<{name}>".encode())
        return f"<{name}>".encode()

    filler = {f"field {i}": KEPT + b"x" * 100 for i in range(2000)}
    r.set("ballast", KEPT + os.urandom(900_000))
    r.set("deleted", mark("deleted"))
    r.set("replaced", mark("replaced"))
    r.set("expired", mark("expired"), px=100)
    r.set("long", os.urandom(1_500_000) + mark("long string") * 2)
    r.hset("small", mapping={"a": KEPT, "b": mark("small hash")})
    r.hset("large", mapping=filler | {"b": mark("large hash")})
    r.hset("whole", mapping=filler | {"b": mark("deleted hash")})
    r.hset("ending", mapping=filler | {"b": mark("expired hash")})
    ending = {f"end {i}": mark("expired field") for i in range(500)}
    r.hset("fields", mapping=filler | ending)
    r.execute_command("HPEXPIRE", "fields", 100, "FIELDS", len(ending), *ending)
    r.rpush("list", *filler.values(), mark("list"), *filler.values())
    entry = r.xadd("stream", {"a": mark("stream")})
    r.xadd("stream", {"a": KEPT})
    r.pipeline().set("one", mark("locked")).set("two", mark("committed")).execute()
    r.set("more ballast", KEPT + os.urandom(900_000))

    r.pipeline().delete("one").set("two", KEPT).execute()
    r.delete("deleted")
    r.set("replaced", KEPT)
    r.set("long", KEPT)
    r.hdel("small", "b")
    r.hdel("large", "b")
    r.delete("whole")
    r.pexpire("ending", 100)
    r.lrem("list", 1, b"<list>")
    r.xdel("stream", entry)
    r.set("latest", mark("active segment"))
    r.delete("latest")
    time.sleep(0.2)
    return marks


def check_what_stays(r: redis.Redis) -> None:
    assert r.mget("replaced", "long", "two") == [KEPT] * 3
    assert not r.exists("deleted", "expired", "whole", "ending", "one", "latest")
    assert (r.hlen("large"), r.hlen("fields"), r.llen("list")) == (2000, 2000, 4000)
    assert len(r.hgetall("large")) == 2000 and r.xlen("stream") == 1


def test_no_dead_value_stays_in_any_file(cluster):
    with redis_of(cluster, 3) as r:
        marks = leave_dead_values(r)
        assert found_in(cluster, marks) == marks
        result = CliRunner().invoke(cli.main, ["compact", "--connect", cluster.address("n1")])
        assert result.exit_code == 0, result.output
        assert "comparing replicas" in result.stderr and "compacted" in result.stdout
        assert found_in(cluster, marks | {KEPT}) == {KEPT}
        check_what_stays(r)


@pytest.mark.slow
def test_crashes_and_missed_deletions_hide_nothing(tmp_path):
    with dkv.Cluster(5, directory=tmp_path, limits=LIMITS) as cluster:
        with redis_of(cluster) as r, cluster.client(timeout=PATIENCE_S) as client:
            marks = leave_dead_values(r) | {b"<missed>"}
            keys = [f"missed {i}" for i in range(200)]
            client.put_many(dict.fromkeys(keys, b"<missed>"))
            cluster.kill("n3")
            client.delete_many(keys, write="quorum")
        for node in ("n1", "n2", "n4", "n5"):
            cluster.kill(node)
        for node in cluster.nodes:
            cluster.start(node)
        with redis_of(cluster) as r, cluster.client(timeout=PATIENCE_S) as client:
            client.compact(timeout=PATIENCE_S)
            assert found_in(cluster, marks) == set()
            check_what_stays(r)


@pytest.mark.slow
def test_it_ends_while_clients_write_and_a_node_restarts(cluster):
    stop = threading.Event()

    def work(client: dkv.Client, r: redis.Redis) -> None:
        while not stop.wait(0.002):
            client.put("hot", os.urandom(100), ttl=0.05, write="quorum")
            r.pipeline().hset("large", "field 7", os.urandom(50)).incr("n").execute()

    phases = []

    def note(phase: str, share: float) -> None:
        assert 0 <= share <= 1
        if phase != compaction.COMPARING and set(phases) == {compaction.COMPARING}:
            cluster.restart("n3")
        phases.append(phase)

    with redis_of(cluster) as r, cluster.client(timeout=PATIENCE_S) as client:
        marks = leave_dead_values(r)
        worker = threading.Thread(target=work, args=(client, r))
        worker.start()
        try:
            client.compact(progress=note, timeout=2 * PATIENCE_S)
            assert worker.is_alive()
        finally:
            stop.set()
            worker.join()
        assert found_in(cluster, marks) == set()
        assert phases.count(compaction.COMPARING) >= 2


def test_obstacles_are_named(cluster, monkeypatch):
    monkeypatch.setattr(compaction, "PATIENCE_S", 0.3)
    with cluster.client() as client:
        client.put("key", b"<old>")
        with client.snapshot() as snapshot:
            client.delete("key")
            with pytest.raises(errors.PreconditionError, match="open snapshot"):
                client.compact()
            assert snapshot.get("key") == b"<old>"

        aside = Path(cluster.directory, "n2", "aside-2")
        aside.mkdir()
        with pytest.raises(errors.PreconditionError, match=r"n2: .*set aside.*aside-2") as caught:
            client.compact()
        assert tuple(caught.value.nodes) == ("n2",)
        aside.rmdir()

        monkeypatch.undo()
        client.compact(timeout=PATIENCE_S)
        assert found_in(cluster, {b"<old>"}) == set()

        cluster.kill("n3")
        with pytest.raises(errors.UnavailableError, match="do not answer: n3"):
            client.compact()


def test_a_clean_log_is_not_rewritten(cluster):
    async def compact() -> None:
        async with dkv.aio.connect(cluster.address("n1")) as client:
            await client.compact(timeout=PATIENCE_S)

    with cluster.client() as client:
        client.put_many({"kept": KEPT, "gone": b"<gone>"})
        client.delete("gone")
        asyncio.run(compact())
        assert found_in(cluster, {b"<gone>"}) == set()
        files = set(Path(cluster.directory, "n1").glob("*.seg"))
        client.compact()
        assert files and files <= set(Path(cluster.directory, "n1").iterdir())
